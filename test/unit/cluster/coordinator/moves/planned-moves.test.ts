/** Moves that are waiting to start, and what may happen to their nodes in the meantime. */
import { expect, it } from 'vitest';
import { must } from '../../../../../src/foundation/base/index.js';
import { Coordinator } from '../../../../../src/cluster/coordinator/index.js';
import {
  isMoveFinished,
  REPLACED_NODES_ENTRY,
  type MetaState,
  type Move,
} from '../../../../../src/cluster/meta/index.js';
import type { OrderResponse } from '../../../../../src/foundation/ports/index.js';
import { FakedCoordinatorWorld } from '../../../../support/loop/coordinator-world.js';
import { makeState } from '../../../../support/loop/meta.js';

const NOBODY: OrderResponse = {
  members: { configurationVersion: 0, highestId: 0, replicas: [] },
  isJoint: false,
  leader: 0,
  learners: [],
  pausedMs: 0,
};

/** Groups don't respond, so started moves never finish, and the other moves wait for them. */
function makeWorld(state: MetaState): { faked: FakedCoordinatorWorld; pollUntil: (ms: number) => void } {
  const faked = new FakedCoordinatorWorld(state);
  faked.settings = { ...faked.settings, movesPerNodeMax: 1 };
  const coordinator = new Coordinator(faked.world, faked.metrics);
  let nowMs = 0;
  const pollUntil = (ms: number): void => {
    for (; nowMs <= ms; nowMs += 250) coordinator.poll(nowMs, () => nowMs);
  };
  return { faked, pollUntil };
}

/** Moves each replica of node 1 to the only node without a replica of that shard. */
function movesOff(state: MetaState): Pick<Move, 'group' | 'staysLearner' | 'add' | 'drop'>[] {
  return state.shards.flatMap(({ id, replicas }) => {
    const from = replicas.find(({ node }) => node === 1);
    if (from === undefined) return [];
    const to = must(
      state.nodes.find((node) => replicas.every((replica) => replica.node !== node.id)),
      'a node without it',
    );
    const drop = [{ node: 1, replica: from.replica }];
    return [{ group: id, staysLearner: false, add: [{ node: to.id, replica: 0 }], drop }];
  });
}

it('a move whose target died before it began is aborted after a while, and its shard is free for another move', () => {
  const { faked, pollUntil } = makeWorld(makeState(4));
  faked.begin({ kind: 'repair', moves: movesOff(faked.state) });
  pollUntil(1000);
  const waiting = faked.moves(1).findIndex(({ phase }) => phase === 'planned');
  const target = must(faked.moves(1)[waiting]?.add[0], 'a target').node;
  faked.dead.add(target);
  pollUntil(25_000);
  expect(faked.moves(1)[waiting]?.phase).toBe('planned');
  pollUntil(35_000);
  expect(faked.moves(1)[waiting]).toMatchObject({
    phase: 'aborted',
    note: `node ${target} isn't responding`,
  });
  expect(faked.moves(1).some((move) => !isMoveFinished(move))).toBe(true);
});

it('a move whose target is replaced before it began is aborted as soon as the target is down', () => {
  const { faked, pollUntil } = makeWorld(makeState(4));
  faked.begin({ kind: 'repair', moves: movesOff(faked.state) });
  pollUntil(1000);
  const waiting = faked.moves(1).findIndex(({ phase }) => phase === 'planned');
  const target = must(faked.moves(1)[waiting]?.add[0], 'a target').node;
  const { nodes } = faked.state;
  faked.state = {
    ...faked.state,
    nodes: [...nodes, { ...must(nodes[target - 1], 'the target'), id: 5 }],
    settings: [{ name: REPLACED_NODES_ENTRY, value: String(target) }],
  };
  faked.dead.add(target);
  pollUntil(2000);
  expect(faked.moves(1)[waiting]?.phase).toBe('aborted');
});

it('a move whose target is drained before it began is aborted as well', () => {
  const { faked, pollUntil } = makeWorld(makeState(4));
  faked.begin({ kind: 'rebalance', moves: movesOff(faked.state) });
  pollUntil(1000);
  const waiting = faked.moves(1).findIndex(({ phase }) => phase === 'planned');
  const target = must(faked.moves(1)[waiting]?.add[0], 'a target').node;
  const nodes = faked.state.nodes.map((node) =>
    node.id === target ? { ...node, state: 'draining' as const } : node,
  );
  faked.state = { ...faked.state, nodes };
  pollUntil(35_000);
  expect(faked.moves(1)[waiting]).toMatchObject({
    phase: 'aborted',
    note: `node ${target} is draining, so it can't get replicas`,
  });
});

it('a repair continues on another node when its target dies, while the plan’s other moves keep running', () => {
  const { faked, pollUntil } = makeWorld(makeState(5, 10));
  faked.settings = { ...faked.settings, repairAfterMs: 1000 };
  faked.reply = () => ({ code: 'UNAVAILABLE', message: 'not now' });
  faked.dead.add(1);
  pollUntil(6000);
  const waiting = must(
    faked.moves(1).find(({ phase }) => phase === 'planned'),
    'a move that waits',
  );
  const target = must(waiting.add[0], 'a target').node;
  faked.dead.add(target);
  pollUntil(50_000);
  const later = faked.state.plans.flatMap(({ moves }) => moves).filter((move) => !isMoveFinished(move));
  const successor = later.find(({ group }) => group === waiting.group);
  expect(faked.state.plans[0]?.state).toBe('running');
  expect(successor?.add.map(({ node }) => node)).not.toContain(target);
  expect(successor?.add.length).toBeGreaterThan(0);
});

it('a replica is removed without a successor only when the others have a live quorum', () => {
  const { faked, pollUntil } = makeWorld(makeState(3, 1));
  const replicas = must(faked.state.shards[0], 'a shard').replicas;
  const drop = replicas.filter(({ node }) => node === 2).map(({ node, replica }) => ({ node, replica }));
  faked.dead.add(3);
  faked.begin({ kind: 'replicas', moves: [{ group: 1, staysLearner: false, add: [], drop }] });
  pollUntil(25_000);
  expect(faked.moves(1)[0]?.phase).toBe('planned');
  pollUntil(35_000);
  expect(faked.moves(1)[0]).toMatchObject({
    phase: 'aborted',
    note: 'too few of the remaining replicas are responding',
  });
  faked.dead.clear();
  faked.begin({ kind: 'replicas', moves: [{ group: 1, staysLearner: false, add: [], drop }] });
  pollUntil(36_000);
  expect(faked.moves(2)[0]?.phase).toBe('switching');
});

it('moves that are starting count toward a node’s limit', () => {
  const { faked, pollUntil } = makeWorld(makeState(4));
  faked.begin({ kind: 'repair', moves: movesOff(faked.state) });
  const held: (() => void)[] = [];
  faked.held = held;
  pollUntil(1000);
  expect(held.length).toBe(1);
  for (const commit of held.splice(0)) commit();
  pollUntil(2000);
  expect(faked.moves(1).filter(({ phase }) => phase === 'adding').length).toBe(1);
  expect(held).toEqual([]);
});

it('a node that rejected a shard’s data gets no replicas for a while', () => {
  const { faked, pollUntil } = makeWorld(makeState(5, 20));
  faked.settings = { ...faked.settings, repairAfterMs: 1000 };
  const openMoves = (): Move[] =>
    faked.state.plans.flatMap(({ moves }) => moves).filter((move) => !isMoveFinished(move));
  faked.dead.add(1);
  faked.reply = () => ({ code: 'UNAVAILABLE', message: 'not now' });
  pollUntil(6000);
  const rejected = must(
    openMoves().find(({ phase }) => phase === 'adding'),
    'a move that has begun',
  );
  const placement = must(rejected.add[0], 'a target');
  expect(openMoves().filter(({ add }) => add[0]?.node === placement.node).length).toBeGreaterThan(1);
  const learner = {
    replica: placement.replica,
    isReplicating: false,
    entriesBehind: 9,
    sentBytes: 0,
    totalBytes: 9,
  };
  faked.reply = ({ group }) => {
    const phase = openMoves().find((move) => move.group === group)?.phase;
    if (group !== rejected.group) return { code: 'UNAVAILABLE', message: 'not now' };
    if (phase === 'aborting') return NOBODY;
    const members = { configurationVersion: 9, highestId: 9, replicas: [{ ...placement, isLearner: true }] };
    return { ...NOBODY, members, learners: [{ ...learner, rejection: 'no room' }] };
  };
  pollUntil(60_000);
  expect(faked.moves(1).find(({ group }) => group === rejected.group)).toMatchObject({
    phase: 'aborted',
    note: `node ${placement.node} rejected the data: no room`,
  });
  expect(openMoves().map(({ group }) => group)).toContain(rejected.group);
  expect(openMoves().flatMap(({ add }) => add.map(({ node }) => node))).not.toContain(placement.node);
});
