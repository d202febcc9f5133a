import { describe, expect, it } from 'vitest';
import {
  applyMetaCommand,
  decodeMetaState,
  encodeAdmit,
  encodeAdvance,
  encodeBeginPlan,
  encodeMetaState,
  encodePrefer,
  encodeReport,
  encodeSetting,
  encodePlanAction,
  groupOn,
  type MetaOutcome,
  type MetaState,
  type MovePhase,
  type NewMove,
  type NewPlan,
  type Plan,
} from '../../../../src/cluster/meta/index.js';
import { makeState } from '../../../support/loop/meta.js';

/** Four nodes and four shards with three replicas each. Node 4 has no replica of some shards. */
const START = makeState(4);
const SHARD = START.shards[0]?.id ?? 0;

function must(state: MetaState, command: Uint8Array): MetaState {
  const { state: after, rejection } = applyMetaCommand(state, command, 500);
  expect(rejection).toBeUndefined();
  return after;
}

function rejectionOf(state: MetaState, command: Uint8Array): string {
  const outcome = applyMetaCommand(state, command, 500);
  expect(outcome.state).toBe(state);
  return outcome.rejection ?? 'not rejected';
}

function planOf(state: MetaState, id = 1): Plan {
  const plan = state.plans.find((known) => known.id === id);
  if (plan === undefined) throw new Error(`no plan ${id}`);
  return plan;
}

/** Moves the shard's first replica to the node that has no replica of the shard. */
function moveOf(state: MetaState, group = SHARD): NewMove {
  const shard = state.shards.find(({ id }) => id === group);
  const from = shard?.replicas[0];
  const to = state.nodes.find(({ id }) => !shard?.replicas.some(({ node }) => node === id));
  if (from === undefined || to === undefined) throw new Error('nothing to move');
  const drop = [{ node: from.node, replica: from.replica }];
  return { group, staysLearner: false, add: [{ node: to.id, replica: 0 }], drop };
}

function begin(state: MetaState, plan: Partial<NewPlan> = {}): MetaOutcome {
  const moves = plan.moves ?? [moveOf(state)];
  const whole: NewPlan = { id: 0, kind: 'migrate', node: 0, note: 'by hand', ...plan, moves };
  return applyMetaCommand(state, encodeBeginPlan(whole), 100);
}

function advance(from: MovePhase, to: MovePhase, replicas: number[] = []): Uint8Array {
  return encodeAdvance({ plan: 1, move: 0, from, to, replicas, note: '' });
}

describe('plans', () => {
  it('go through their phases, each only from the one before it', () => {
    let { state } = begin(START);
    expect(planOf(state)).toMatchObject({ state: 'running', begunMs: 100, endedMs: 0 });
    const steps: [MovePhase, MovePhase, number[]][] = [
      ['planned', 'adding', [4]],
      ['adding', 'adding', [5]],
      ['adding', 'catching_up', []],
      ['catching_up', 'switching', []],
      ['switching', 'cleaning', []],
      ['cleaning', 'done', []],
    ];
    for (const [from, to, replicas] of steps) {
      expect(rejectionOf(state, advance(to, 'done'))).toMatch(/can't go from|not rejected/);
      state = must(state, advance(from, to, replicas));
    }
    expect(planOf(state).moves[0]).toMatchObject({ phase: 'done', sinceMs: 500, add: [{ replica: 5 }] });
    state = must(state, encodePlanAction(1, 'end'));
    expect(planOf(state)).toMatchObject({ state: 'done', endedMs: 500 });
    expect(must(state, encodePlanAction(1, 'end'))).toBe(state);
    expect(decodeMetaState(encodeMetaState(state))).toEqual(state);
  });

  it('a group is changed by one plan at a time, and a second request is told which one', () => {
    const { state } = begin(START);
    expect(begin(state).rejection).toBe(`shard ${SHARD} is already being changed by plan 1`);
    expect(begin(state).state).toBe(state);
  });

  it('are rejected if they name an unknown replica or node, or a replica that already exists', () => {
    const good = moveOf(START);
    const problem = (change: Partial<NewMove>): string =>
      begin(START, { moves: [{ ...good, ...change }] }).rejection ?? 'none';
    expect(problem({ group: 99 })).toBe('there is no shard 99');
    expect(problem({ add: [{ node: 77, replica: 0 }] })).toBe('there is no node 77');
    const there = START.shards[0]?.replicas[1]?.node ?? 0;
    expect(problem({ add: [{ node: there, replica: 0 }] })).toBe(
      `node ${there} already has a replica of shard ${SHARD}`,
    );
    expect(problem({ drop: [{ node: there, replica: 9 }] })).toMatch(/has no replica 9/);
    expect(problem({ add: [], drop: [] })).toMatch(/nothing to change/);
  });

  it('when paused neither begin nor switch over, and continue when resumed', () => {
    let { state } = begin(START);
    state = must(state, encodePlanAction(1, 'pause'));
    expect(rejectionOf(state, advance('planned', 'adding', [4]))).toBe('plan 1 is paused');
    state = must(must(state, encodePlanAction(1, 'resume')), advance('planned', 'adding', [4]));
    state = must(must(state, advance('adding', 'catching_up')), encodePlanAction(1, 'pause'));
    expect(rejectionOf(state, advance('catching_up', 'switching'))).toBe('plan 1 is paused');
  });

  it('when aborted are undone before the switch-over, and completed after it', () => {
    const shards = START.shards.slice(0, 3).map(({ id }) => moveOf(START, id));
    let { state } = begin(START, { moves: shards });
    const step = (move: number, from: MovePhase, to: MovePhase, replicas: number[] = []): void => {
      state = must(state, encodeAdvance({ plan: 1, move, from, to, replicas, note: '' }));
    };
    for (const move of [1, 2]) {
      step(move, 'planned', 'adding', [4]);
      step(move, 'adding', 'catching_up');
    }
    step(2, 'catching_up', 'switching');
    state = must(state, encodePlanAction(1, 'abort'));
    expect(planOf(state).moves.map(({ phase }) => phase)).toEqual(['aborted', 'aborting', 'switching']);
    expect(rejectionOf(state, encodePlanAction(1, 'end'))).toMatch(/isn't finished/);
    step(1, 'aborting', 'aborted');
    step(2, 'switching', 'cleaning');
    step(2, 'cleaning', 'done');
    state = must(state, encodePlanAction(1, 'end'));
    expect(planOf(state).state).toBe('aborted');
    expect(rejectionOf(state, encodePlanAction(1, 'pause'))).toBe('plan 1 is already aborted');
  });

  it('are kept after they finish only if they are among the most recent', () => {
    let state = START;
    for (let i = 1; i <= 40; i++) {
      state = begin(state).state;
      state = must(must(state, encodePlanAction(i, 'abort')), encodePlanAction(i, 'end'));
    }
    expect(state.plans.map(({ id }) => id)).toEqual(Array.from({ length: 32 }, (_, i) => i + 9));
  });
});

describe('nodes that are drained', () => {
  const drain = (state: MetaState, node: number, kind: 'drain' | 'remove' = 'drain'): MetaOutcome =>
    begin(state, { kind, node, moves: [] });

  it('have a plan of their own, and requesting it twice gives the same one', () => {
    const { state, planId } = drain(START, 2);
    expect(state.nodes.map((node) => node.state)).toEqual(['up', 'draining', 'up', 'up']);
    expect(drain(state, 2)).toEqual({ state, nodeId: 0, planId });
    expect(begin(state, { moves: [{ ...moveOf(START), add: [{ node: 2, replica: 0 }] }] }).rejection).toBe(
      "node 2 is draining, so it can't get replicas",
    );
  });

  it('are rejected if too few nodes would remain, or if they don’t exist', () => {
    const { state } = drain(START, 2);
    expect(drain(state, 3).rejection).toMatch(/without node 3, there would be 2 nodes for 3 replicas/);
    expect(drain(must(state, encodeSetting('replicas', '2')), 3).rejection).toBeUndefined();
    expect(drain(START, 9).rejection).toBe("there is no node 9; the cluster's nodes are 1, 2, 3, 4");
    expect(drain(makeState(1, 4, 1), 1).rejection).toMatch(/there would be 0 nodes/);
  });

  it('are active again when the drain is undone or its plan aborted', () => {
    const { state } = drain(START, 2);
    const back = must(state, encodeAdmit(2));
    expect(back.nodes[1]?.state).toBe('up');
    expect(planOf(back).state).toBe('aborting');
    expect(must(state, encodePlanAction(1, 'abort')).nodes[1]?.state).toBe('up');
  });

  it('are removed at the end of the plan, once they have no replica', () => {
    let { state } = drain(START, 4, 'remove');
    expect(rejectionOf(state, encodePlanAction(1, 'end'))).toMatch(/node 4 still has a replica of group/);
    for (;;) {
      const group = groupOn(state, 4);
      if (group === null) break;
      const shard = state.shards.find(({ id }) => id === group);
      const replicas = (shard?.replicas ?? []).filter(({ node }) => node !== 4);
      state = must(state, encodeReport(group, { configurationVersion: 5, highestId: 9, replicas }));
    }
    state = must(state, encodePlanAction(1, 'end'));
    expect(state.nodes[3]?.state).toBe('removed');
    expect(rejectionOf(state, encodeAdmit(4))).toMatch(/can't come back under the same id/);
  });
});

it('the preferred leader is first in the map', () => {
  const shard = START.shards[1];
  const wanted = shard?.replicas[2]?.node ?? 0;
  const state = must(START, encodePrefer([{ group: shard?.id ?? 0, node: wanted }]));
  expect(state.shards[1]?.replicas[0]?.node).toBe(wanted);
  expect(state.mapVersion).toBe(START.mapVersion + 1);
  expect(must(state, encodePrefer([{ group: shard?.id ?? 0, node: wanted }]))).toBe(state);
  expect(must(state, encodePrefer([{ group: 1, node: 99 }]))).toBe(state);
});
