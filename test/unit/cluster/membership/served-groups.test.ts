/**
 * Which groups a node can serve. Local replicas decide first. For other groups, it depends on the last known leader and
 * on which nodes are alive.
 */
import { beforeEach, describe, expect, it } from 'vitest';
import { META_GROUP } from '../../../../src/foundation/base/index.js';
import { ClusterView } from '../../../../src/cluster/membership/cluster-view.js';
import { ServedGroups, type ServedGroupsDeps } from '../../../../src/cluster/membership/served-groups.js';
import { makeState } from '../../../support/loop/meta.js';

const GRACE_MS = 3000;

interface FakeReplica {
  leaderNode: number;
  suspect: string | null;
}

let nowMs: number;
let alive: Set<number>;
let replicas: Map<number, FakeReplica>;
let view: ClusterView;
let served: ServedGroups;

/** This is node 1 of five. Shards 1 and 2 have three replicas each, and the first has one on this node. */
beforeEach(() => {
  nowMs = 1000;
  alive = new Set([2, 3, 4, 5]);
  const state = makeState(5, 2);
  const on = (...nodes: number[]): { replica: number; node: number; isLearner: boolean }[] =>
    nodes.map((node, i) => ({ replica: i + 1, node, isLearner: false }));
  const [first, second] = state.shards.map((shard, i) => ({
    ...shard,
    replicas: i === 0 ? on(1, 2, 3) : on(3, 4, 5),
  }));
  const metaGroup = { ...state.metaGroup, replicas: on(1, 2, 3) };
  view = new ClusterView({ ...state, metaGroup, shards: [first, second] } as typeof state, () => undefined);
  replicas = new Map([META_GROUP, 1].map((group) => [group, { leaderNode: 2, suspect: null }]));
  view.hints.update(2, 5, 1, 4);
  const configuration = { voters: [1, 2, 3], outgoing: [], learners: [], learnersNext: [], homes: [] };
  served = new ServedGroups({
    nodeId: 1,
    view,
    host: {
      replica: (group: number) => {
        const replica = replicas.get(group);
        return replica === undefined ? null : { ...replica, id: 1, configuration };
      },
      isNodeDown: (node: number) => !alive.has(node),
    } as unknown as ServedGroupsDeps['host'],
    isAlive: (node) => alive.has(node),
    nowMs: () => nowMs,
    leaderlessGraceMs: GRACE_MS,
  });
  served.poll();
});

/** The groups that are still unserved after a normal election would have finished. */
function unservedLater(): number[] {
  served.changed();
  served.poll();
  nowMs += GRACE_MS;
  served.poll();
  return served.unserved();
}

describe('a group with a local replica', () => {
  it('is served while the replica has a leader, and counts as unserved only after the time of an election', () => {
    expect([served.leaderless(), unservedLater()]).toEqual([[], []]);
    replicas.set(1, { leaderNode: 0, suspect: null });
    served.changed();
    expect([served.leaderless(), served.unserved()]).toEqual([[1], []]);
    nowMs += GRACE_MS - 1;
    expect(served.unserved()).toEqual([]);
    nowMs += 1;
    expect(served.unserved()).toEqual([1]);
    replicas.set(1, { leaderNode: 3, suspect: null });
    served.poll();
    expect(served.leaderless()).toEqual([]);
  });

  it('is served without a connection to its leader if another node can reach the leader', () => {
    view.hints.update(1, 5, 1, 2);
    replicas.set(1, { leaderNode: 0, suspect: null });
    // Frames from the last known leader arrive, but none of them claims the leadership.
    expect(unservedLater()).toEqual([1]);
    alive.delete(2);
    expect(unservedLater()).toEqual([]);
    for (const node of [3, 4, 5])
      view.reachability.merge({ node, bootNumber: 1, sequence: 1, unreachable: [2] });
    expect(unservedLater()).toEqual([1]);
  });

  it('is served while the replica is suspect and has no leader', () => {
    view.hints.update(1, 5, 1, 2);
    replicas.set(1, { leaderNode: 0, suspect: 'its log is damaged' });
    expect(unservedLater()).toEqual([]);
  });
});

describe('a group without a local replica', () => {
  it('is served while its leader and a majority of its nodes are alive', () => {
    alive = new Set([2, 3, 4]);
    const miss = (...unreachable: number[]): void => {
      for (const node of [2, 3, 4, 5])
        view.reachability.merge({ node, bootNumber: unreachable.length, sequence: 1, unreachable });
    };
    miss(5);
    expect([served.hasMajority(2), unservedLater()]).toEqual([true, []]);
    alive = new Set([2, 4]);
    miss(3, 5);
    expect(unservedLater()).toEqual([2]);
    expect([served.hasMajority(1), served.hasMajority(2)]).toEqual([true, false]);
  });

  it('is not served once its leader is dead and no other is known, or when this node was its last known leader', () => {
    alive.delete(4);
    for (const node of [2, 3, 5])
      view.reachability.merge({ node, bootNumber: 1, sequence: 1, unreachable: [4] });
    expect(unservedLater()).toEqual([2]);
    view.hints.update(2, 6, 1, 5);
    expect(unservedLater()).toEqual([]);
    view.hints.update(2, 7, 1, 1);
    expect(unservedLater()).toEqual([2]);
  });
});
