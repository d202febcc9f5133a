import { expect, test } from 'vitest';
import { SLOT_COUNT } from '../../../../src/foundation/base/index.js';
import { compareAddresses, planGenesis } from '../../../../src/cluster/coordinator/index.js';
import { makeInstance, makeState } from '../../../support/loop/meta.js';

function counts(values: Iterable<number>): number[] {
  const map = new Map<number, number>();
  for (const value of values) map.set(value, (map.get(value) ?? 0) + 1);
  return [...map.values()];
}

test('node ids follow the addresses, whatever order the instances came in', () => {
  const instances = [makeInstance(10), makeInstance(2), makeInstance(1)];
  const plan = (list: typeof instances): ReturnType<typeof planGenesis> =>
    planGenesis({ clusterId: 'c', instances: list, shards: 8, replicas: 3 });
  const state = plan(instances);
  expect(state.nodes.map((node) => [node.id, node.addresses.grpc])).toEqual([
    [1, '127.0.0.1:7601'],
    [2, '127.0.0.1:7602'],
    [3, '127.0.0.1:7610'],
  ]);
  expect(plan([...instances].reverse())).toEqual(state);
});

test('ports are compared as numbers, hosts before ports', () => {
  expect(compareAddresses('a:900', 'a:1000')).toBeLessThan(0);
  expect(compareAddresses('b:1', 'a:2')).toBeGreaterThan(0);
  expect(compareAddresses('[::1]:80', '[::1]:80')).toBe(0);
});

test.each([1, 2, 3, 5])('with %i nodes slots, replicas and leaders are complete and even', (nodes) => {
  const state = makeState(nodes, 16, 3);
  expect(state.shards).toHaveLength(16);
  let next = 0;
  for (const shard of state.shards) {
    expect(shard.firstSlot).toBe(next);
    next = shard.lastSlot + 1;
    expect(shard.replicas.map((r) => r.replica)).toEqual(shard.replicas.map((_, i) => i + 1));
    expect(new Set(shard.replicas.map((r) => r.node)).size).toBe(Math.min(3, nodes));
  }
  expect(next).toBe(SLOT_COUNT);
  expect(state.shards.map((shard) => shard.id)).toEqual(Array.from({ length: 16 }, (_, i) => i + 1));
  const replicas = counts(state.shards.flatMap((shard) => shard.replicas.map((r) => r.node)));
  const leaders = counts(state.shards.map((shard) => shard.replicas[0]?.node ?? 0));
  for (const list of [replicas, leaders]) {
    expect(list).toHaveLength(nodes);
    expect(Math.max(...list) - Math.min(...list)).toBeLessThanOrEqual(1);
  }
});

test.each([
  [1, 1],
  [2, 1],
  [3, 3],
  [5, 3],
])('with %i nodes the meta group has %i voters', (nodes, voters) => {
  const metaReplicas = makeState(nodes).metaGroup.replicas;
  expect(metaReplicas).toHaveLength(voters);
  expect(new Set(metaReplicas.map((r) => r.node)).size).toBe(voters);
  expect(metaReplicas.map((r) => r.replica)).toEqual(metaReplicas.map((_, i) => i + 1));
});

test('the first map has version 1, and the next node the next id', () => {
  const state = makeState(3);
  expect(state).toMatchObject({ clusterId: 'cluster-a', mapVersion: 1, nextNodeId: 4, replicas: 3 });
  expect(state.nodes.every((node) => node.state === 'up')).toBe(true);
});

test('with fewer nodes than replicas, the requested number is stored for later', () => {
  const state = makeState(2, 4, 3);
  expect(state.replicas).toBe(3);
  expect(state.shards.every((shard) => shard.replicas.length === 2)).toBe(true);
});

test('a cluster needs at least one node', () => {
  expect(() => planGenesis({ clusterId: 'c', instances: [], shards: 1, replicas: 1 })).toThrow();
});

test('nodes keep their labels and weights, and replicas are spread by labels', () => {
  const instances = [1, 2, 3, 4].map((i) => {
    const instance = makeInstance(i);
    return {
      ...instance,
      profile: { ...instance.profile, labels: [`zone=${i < 3 ? 'a' : 'b'}`], weight: 50 * i },
    };
  });
  const state = planGenesis({ clusterId: 'c', instances, shards: 16, replicas: 2 });
  expect(state.profiles).toEqual(instances.map(({ profile }, i) => ({ node: i + 1, ...profile })));
  for (const { replicas } of state.shards) {
    expect(replicas.filter(({ node }) => node < 3)).toHaveLength(1);
  }
});

test('the meta group begins with voters in as many failure domains as possible', () => {
  const metaNodesOf = (zones: string): number[] => {
    const instances = [...zones].map((zone, i) => {
      const instance = makeInstance(i + 1);
      return { ...instance, profile: { ...instance.profile, labels: [`zone=${zone}`] } };
    });
    const state = planGenesis({ clusterId: 'c', instances, shards: 1, replicas: 3 });
    return state.metaGroup.replicas.map(({ node }) => node).sort();
  };
  expect(metaNodesOf('aaabc').slice(1)).toEqual([4, 5]);
  expect(metaNodesOf('abcab')).toEqual([1, 2, 3]);
});
