import { expect, test } from 'vitest';
import { ShardMap } from '../../../../src/foundation/topology/index.js';
import type { NodeEntry, ShardEntry } from '../../../../src/foundation/topology/index.js';

const node = (id: number, state: NodeEntry['state'] = 'up'): NodeEntry => ({
  id,
  addresses: {
    grpc: `h${id}:7600`,
    peer: `h${id}:7650`,
    resp: `h${id}:7379`,
    respMoved: `h${id}:7479`,
    respSentinel: `h${id}:7529`,
    http: `h${id}:7700`,
  },
  instanceId: `instance-${id}`,
  state,
});
const shard = (id: number, firstSlot: number, lastSlot: number, nodes = [1, 2, 3]): ShardEntry => ({
  id,
  firstSlot,
  lastSlot,
  replicas: nodes.map((on, i) => ({ id: id * 10 + i, node: on })),
});
const example = (): ShardMap =>
  new ShardMap(7, [node(1), node(2, 'draining'), node(3)], [shard(1, 0, 8191), shard(2, 8192, 16000)]);

test('is searched by slot, shard and node', () => {
  const map = example();
  expect([0, 8191, 8192, 16000].map((slot) => map.shardIdOfSlot(slot))).toEqual([1, 1, 2, 2]);
  expect(map.shardIdOfSlot(16001)).toBe(-1);
  expect(map.shardIdOfSlot(16383)).toBe(-1);
  expect(map.shard(2)?.lastSlot).toBe(16000);
  expect(map.shard(3)).toBeNull();
  expect(map.node(2)?.state).toBe('draining');
  expect(map.node(9)).toBeNull();
});

test('contradictions are rejected', () => {
  const nodes = [node(1), node(2), node(3)];
  expect(() => new ShardMap(1, [node(1), node(1)], [])).toThrow('node 1 is listed twice');
  expect(() => new ShardMap(1, nodes, [shard(1, 0, 5), shard(2, 5, 9)])).toThrow('slot 5');
  expect(() => new ShardMap(1, nodes, [shard(1, 0, 5), shard(1, 6, 9)])).toThrow('shard 1 is listed twice');
  expect(() => new ShardMap(1, nodes, [shard(1, 0, 16384)])).toThrow('slots 0 to 16384');
  expect(() => new ShardMap(1, nodes, [shard(1, 0, 5, [4])])).toThrow('unknown node 4');
});
