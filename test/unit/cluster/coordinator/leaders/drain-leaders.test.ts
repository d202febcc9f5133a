/**
 * A draining node's moves wait until it leads no group, but they don't wait for leaderships that can't be transferred.
 */
import { beforeEach, expect, it } from 'vitest';
import { must } from '../../../../../src/foundation/base/index.js';
import { Coordinator, planToLeave } from '../../../../../src/cluster/coordinator/index.js';
import { encodeBeginPlan, type MetaState } from '../../../../../src/cluster/meta/index.js';
import { FakedCoordinatorWorld } from '../../../../support/loop/coordinator-world.js';
import { makeState } from '../../../../support/loop/meta.js';

const LEAVING = 1;

let faked: FakedCoordinatorWorld;
let coordinator: Coordinator;
let nowMs: number;

function run(ms: number): void {
  for (const endMs = nowMs + ms; nowMs < endMs; nowMs += 250) coordinator.poll(nowMs, () => nowMs);
}

/** Node 1 leads every group that it has a replica of, and is about to leave. */
function drain(state: MetaState, kind: 'drain' | 'remove' = 'drain'): void {
  faked = new FakedCoordinatorWorld(state);
  coordinator = new Coordinator(faked.world, faked.metrics);
  nowMs = 0;
  for (const { id, replicas } of [{ id: 0, ...state.metaGroup }, ...state.shards])
    if (replicas.some(({ node }) => node === LEAVING)) faked.leaders.set(id, LEAVING);
  const granted = planToLeave(state, coordinator.factsAt(0), LEAVING, kind);
  if (!('plan' in granted)) throw new Error(granted.rejection.message);
  faked.apply(encodeBeginPlan(must(granted.plan, 'a plan')));
}

const begun = (): number[] =>
  faked.moves(1).flatMap(({ group, phase }) => (phase === 'planned' ? [] : [group]));

beforeEach(() => drain(makeState(4, 8)));

it('no move begins before the last leadership is transferred', () => {
  for (const kind of ['drain', 'remove'] as const) {
    drain(makeState(4, 8), kind);
    expect(faked.leaders.size).toBeGreaterThan(2);
    run(1000);
    expect(begun()).toEqual([]);
    const [last = 0] = faked.leaders.keys();
    for (const group of faked.leaders.keys()) if (group !== last) faked.leaders.set(group, 2);
    run(1000);
    expect(begun()).toEqual([]);
    faked.leaders.set(last, 2);
    run(250);
    expect(begun().length).toBeGreaterThan(0);
  }
});

it('a leadership that can’t be transferred delays the moves for a few seconds', () => {
  run(3000);
  const [taken = 0] = faked.leaders.keys();
  faked.leaders.set(taken, 2);
  run(4500);
  expect(begun()).toEqual([]);
  run(1000);
  expect(begun().length).toBeGreaterThan(0);
});

it('a leadership that the node gets later delays nothing', () => {
  faked.settings = { ...faked.settings, movesPerNodeMax: 1 };
  const groups = [...faked.leaders.keys()];
  faked.leaders.clear();
  run(250);
  expect(begun().length).toBe(1);
  for (const group of groups) faked.leaders.set(group, LEAVING);
  faked.settings = { ...faked.settings, movesPerNodeMax: 9 };
  run(250);
  expect(begun().length).toBe(faked.moves(1).length);
});

it('a node that is down delays nothing', () => {
  faked.dead.add(LEAVING);
  run(250);
  expect(begun().length).toBeGreaterThan(0);
});

it('a shard with one replica is not waited for, and its move does not wait', () => {
  drain(makeState(4, 8, 1));
  faked.leaders.set(0, LEAVING);
  faked.settings = { ...faked.settings, movesPerNodeMax: 9 };
  run(250);
  const shards = faked.moves(1).flatMap(({ group }) => (group === 0 ? [] : [group]));
  expect(shards.length).toBeGreaterThan(0);
  expect(begun()).toEqual(shards);
  faked.leaders.set(0, 2);
  run(250);
  expect(begun().length).toBe(faked.moves(1).length);
});
