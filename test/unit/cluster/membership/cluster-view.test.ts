import { expect, test } from 'vitest';
import { META_GROUP } from '../../../../src/foundation/base/index.js';
import { applyMetaCommand, type MetaState } from '../../../../src/cluster/meta/index.js';
import { ClusterView } from '../../../../src/cluster/membership/cluster-view.js';
import { makeRegistration, makeState } from '../../../support/loop/meta.js';
import { makeMessage } from '../../../support/raft/builders.js';

function viewOf(state: MetaState): { view: ClusterView; changes: number[] } {
  const changes: number[] = [];
  return { view: new ClusterView(state, (next) => changes.push(next.mapVersion)), changes };
}

function withNode(state: MetaState, i: number): MetaState {
  return applyMetaCommand(state, makeRegistration(`late-${i}`, i)).state;
}

test('shows shards and replicas with their nodes', () => {
  const state = makeState(3, 4);
  const { view } = viewOf(state);
  expect(view.version).toBe(1);
  for (const shard of state.shards) {
    expect(view.map.shardIdOfSlot(shard.firstSlot)).toBe(shard.id);
    expect(view.map.shardIdOfSlot(shard.lastSlot)).toBe(shard.id);
    expect(view.replicasOf(shard.id)).toEqual(shard.replicas);
    for (const { replica, node } of shard.replicas) expect(view.nodeOf(shard.id, replica)).toBe(node);
    expect(view.preferredLeader(shard.id)).toBe(shard.replicas[0]?.replica);
  }
  expect(view.replicasOf(META_GROUP)).toEqual(state.metaGroup.replicas);
  expect(view.nodeOf(META_GROUP, 1)).toBe(1);
});

test('a node that is being drained is no preferred leader: the next replica is', () => {
  const state = makeState(4, 8);
  const nodes = state.nodes.map((node) => (node.id === 1 ? { ...node, state: 'draining' as const } : node));
  const { view } = viewOf({ ...state, nodes });
  expect(state.shards.some(({ replicas }) => replicas[0]?.node === 1)).toBe(true);
  for (const { id, replicas } of state.shards) {
    const [first, second] = replicas;
    expect(view.preferredLeader(id)).toBe((first?.node === 1 ? second : first)?.replica);
  }
});

test('unknown groups and replicas give 0 or nothing', () => {
  const { view } = viewOf(makeState(1, 1));
  expect([view.nodeOf(1, 9), view.nodeOf(77, 1), view.preferredLeader(77)]).toEqual([0, 0, 0]);
  expect(view.replicasOf(77)).toEqual([]);
});

test('a newer map replaces the old one, and the callback is called once', () => {
  const state = makeState(3);
  const { view, changes } = viewOf(state);
  const newer = withNode(state, 9);
  expect(view.update(newer)).toBe(true);
  expect(view.map.node(4)?.addresses.grpc).toBe('127.0.0.1:7609');
  expect(view.update(newer)).toBe(false);
  expect(changes).toEqual([2]);
});

test('a lower version never replaces a higher one', () => {
  const state = makeState(3);
  const { view, changes } = viewOf(withNode(withNode(state, 9), 10));
  expect(view.update(withNode(state, 9))).toBe(false);
  expect(view.update(state)).toBe(false);
  expect(view.state.nodes).toHaveLength(5);
  expect(changes).toEqual([]);
});

test('a map of another cluster is ignored, however new', () => {
  const { view } = viewOf(makeState(3));
  const foreign = { ...makeState(5, 4, 3, 'cluster-b'), mapVersion: 99 };
  expect(view.update(foreign)).toBe(false);
  expect(view.state.clusterId).toBe('cluster-a');
});

test('a map of an impossible version is ignored, and one that contradicts itself changes nothing', () => {
  const { view, changes } = viewOf(makeState(3, 4));
  const { state } = view;
  expect(view.update({ ...state, mapVersion: 2 ** 53 - 1 })).toBe(false);
  const [first] = state.shards;
  if (first === undefined) throw new Error('no shard');
  expect(() => view.update({ ...state, mapVersion: 2, shards: [first, first] })).toThrow('listed twice');
  expect([view.version, changes]).toEqual([1, []]);
});

test('no replica is created for an unknown group, or under an id far above the known ones', () => {
  const { view } = viewOf(makeState(3, 4));
  const shard = view.state.shards[0]?.id ?? 0;
  const isPossible = (group: number, fields: object): boolean =>
    view.isPossible(group, { ...makeMessage('heartbeat'), ...fields });
  expect([isPossible(shard, { to: 9 }), isPossible(META_GROUP, { to: 9 })]).toEqual([true, true]);
  expect(isPossible(999, { to: 1 })).toBe(false);
  expect(isPossible(shard, { to: 2 ** 32 - 1 })).toBe(false);
  expect(isPossible(shard, { to: 9, configurationVersion: 2 ** 50 })).toBe(false);
});
