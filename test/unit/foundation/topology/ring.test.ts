import { expect, test } from 'vitest';
import {
  buildRing,
  firstOnRing,
  type Ring,
  type RingNode,
} from '../../../../src/foundation/topology/index.js';

const nodesUpTo = (count: number): RingNode[] => Array.from({ length: count }, (_, i) => ({ id: i + 1 }));

/** The ids of the shard's first `count` nodes on the ring. */
function firstNodes(ring: Ring, shard: number, count: number): number[] {
  const met: number[] = [];
  firstOnRing(ring, shard, (index) => met.push(ring.nodes[index]?.id ?? 0) === count);
  return met;
}

test('the ring does not depend on the order in which nodes are listed', () => {
  const nodes = nodesUpTo(9);
  const a = buildRing(nodes);
  const b = buildRing([...nodes].reverse());
  for (let shard = 1; shard < 50; shard++) {
    expect(firstNodes(a, shard, 3)).toEqual(firstNodes(b, shard, 3));
  }
});

test('a shard’s candidates include each node once', () => {
  const ring = buildRing(nodesUpTo(3));
  expect(new Set(firstNodes(ring, 1, 3)).size).toBe(3);
  expect(firstNodes(ring, 1, 5)).toHaveLength(3);
  expect(firstNodes(buildRing([]), 1, 3)).toEqual([]);
});

test('a new node takes about its share of the replicas, and none moves between the others', () => {
  const shards = 2000;
  for (const count of [3, 5, 10, 20]) {
    const before = buildRing(nodesUpTo(count));
    const after = buildRing(nodesUpTo(count + 1));
    let moved = 0;
    for (let shard = 1; shard <= shards; shard++) {
      const old = firstNodes(before, shard, 3);
      for (const node of firstNodes(after, shard, 3)) {
        if (old.includes(node)) continue;
        expect(node).toBe(count + 1);
        moved++;
      }
    }
    expect(moved / (shards * 3)).toBeGreaterThan(0.7 / (count + 1));
    expect(moved / (shards * 3)).toBeLessThan(1.3 / (count + 1));
  }
});

test('a weight scales the share', () => {
  const ring = buildRing([{ id: 1, weight: 3 }, { id: 2 }]);
  let first = 0;
  for (let shard = 1; shard <= 4000; shard++) if (firstNodes(ring, shard, 1)[0] === 1) first++;
  expect(first / 4000).toBeGreaterThan(0.68);
  expect(first / 4000).toBeLessThan(0.82);
});

test('a node listed twice is rejected', () => {
  expect(() => buildRing([{ id: 1 }, { id: 1 }])).toThrow('twice');
});
