/** Goal: the initial placement is complete and even for every cluster size. Method: many seeded random sizes. */
import { expect, test } from 'vitest';
import { Prng } from '../../src/foundation/base/index.js';
import { SHARED_SHARDS_MAX } from '../../src/foundation/topology/copysets.js';
import {
  planFirstPlacement,
  planRelocations,
  type PlacedShard,
} from '../../src/foundation/topology/index.js';
import { expectEqual } from '../support/expect-equal.js';
import { seedsToPlay } from '../support/runner/run-length.js';

function spread(counts: Iterable<number>): number {
  const list = [...counts];
  return Math.max(...list) - Math.min(...list);
}

function countsOf(ids: readonly number[], seen: Iterable<number>): Map<number, number> {
  const counts = new Map(ids.map((id) => [id, 0]));
  for (const id of seen) counts.set(id, (counts.get(id) ?? Number.NaN) + 1);
  return counts;
}

test('the replica counts and preferred leader counts of any two nodes differ by at most one', () => {
  const prng = new Prng(11);
  for (let round = 0; round < seedsToPlay(300); round++) {
    const ids = Array.from({ length: prng.between(1, 20) }, (_, i) => i * 3 + 1);
    const shards = prng.between(1, 80);
    const replicas = prng.between(1, 5);
    const plan = planFirstPlacement(
      ids.map((id) => ({ id })),
      shards,
      replicas,
    );
    const size = `${ids.length} nodes, ${shards} shards, ${replicas} replicas`;
    expect(plan).toHaveLength(shards);
    for (const nodes of plan) {
      expectEqual(nodes.length, Math.min(replicas, ids.length));
      expectEqual(new Set(nodes).size, nodes.length);
    }
    expect(spread(countsOf(ids, plan.flat()).values()), size).toBeLessThanOrEqual(1);
    const leaders = plan.map((nodes) => nodes[0] as number);
    expect(spread(countsOf(ids, leaders).values()), size).toBeLessThanOrEqual(1);
  }
});

test('with enough domains no shard has two replicas in one, however uneven they are', () => {
  const prng = new Prng(12);
  for (let round = 0; round < seedsToPlay(200); round++) {
    const replicas = prng.between(1, 4);
    const domainCount = prng.between(replicas, 6);
    const nodes = Array.from({ length: prng.between(domainCount, 15) }, (_, i) => ({
      id: i + 1,
      labels: [`rack=${i < domainCount ? i : prng.below(domainCount)}`],
    }));
    for (const placed of planFirstPlacement(nodes, prng.between(1, 60), replicas)) {
      expectEqual(placed.length, replicas);
      expectEqual(new Set(placed.map((id) => nodes[id - 1]?.labels[0])).size, replicas);
    }
  }
});

test('the plan is a function of the nodes, not of their order', () => {
  const nodes = Array.from({ length: 7 }, (_, i) => ({ id: i + 1 }));
  expect(planFirstPlacement([...nodes].reverse(), 64, 3)).toEqual(planFirstPlacement(nodes, 64, 3));
});

test('a large cluster is planned quickly', () => {
  const nodes = Array.from({ length: 300 }, (_, i) => ({ id: i + 1 }));
  const plan = planFirstPlacement(nodes, 4096, 3);
  const ids = nodes.map((node) => node.id);
  expect(spread(countsOf(ids, plan.flat()).values())).toBeLessThanOrEqual(1);
  expect(
    spread(
      countsOf(
        ids,
        plan.map((list) => list[0] as number),
      ).values(),
    ),
  ).toBeLessThanOrEqual(1);
});

function zonedNodes(count: number, zones: number) {
  return Array.from({ length: count }, (_, i) => ({
    id: i + 1,
    role: 'takes' as const,
    labels: zones === 0 ? [] : [`zone=${i % zones}`],
  }));
}

/** For each node, the number of nodes that it shares a shard with. */
function peerCounts(ids: readonly number[], plan: readonly (readonly number[])[]): number[] {
  return ids.map((id) => new Set(plan.filter((members) => members.includes(id)).flat()).size - 1);
}

test.each([
  [6, 0],
  [9, 3],
  [48, 0],
  [48, 3],
])('%i nodes in %i zones form separate sets of three, at once or shard by shard', (count, zones) => {
  const nodes = zonedNodes(count, zones);
  const ids = nodes.map(({ id }) => id);
  const shards: PlacedShard[] = [];
  for (let id = 1; id <= 2 * count; id++) {
    const { relocations } = planRelocations(nodes, [...shards, { id, nodes: [] }], 3, 'balance');
    expect(relocations.map(({ group }) => group)).toEqual([id]);
    shards.push({ id, nodes: relocations[0]?.add ?? [] });
  }
  for (const plan of [planFirstPlacement(nodes, 2 * count, 3), shards.map((shard) => shard.nodes)])
    expect(peerCounts(ids, plan)).toEqual(ids.map(() => 2));
});

test('a node with many shards shares them with many nodes', () => {
  const nodes = zonedNodes(30, 0);
  const ids = nodes.map(({ id }) => id);
  const replicasPerNode = 64;
  const plan = planFirstPlacement(nodes, (30 * replicasPerNode) / 3, 3);
  expect(Math.min(...peerCounts(ids, plan))).toBeGreaterThan(replicasPerNode / SHARED_SHARDS_MAX);
});
