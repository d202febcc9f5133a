/**
 * Goal: the placement planner keeps its guarantees for clusters of any shape. Method: fast-check generates nodes with
 * weights, labels and roles, and places shards randomly. Each plan is simulated, and the result is checked by rules
 * that are independent of the planner.
 */
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { Prng, type NodeId } from '../../src/foundation/base/index.js';
import {
  planFirstPlacement,
  planRelocations,
  type PlacedShard,
  type PlacementNode,
  type Relocation,
  type RelocationPlan,
} from '../../src/foundation/topology/index.js';
import { expectEqual } from '../support/expect-equal.js';
import { seedsToPlay } from '../support/runner/run-length.js';

interface Cluster {
  readonly nodes: readonly PlacementNode[];
  readonly shards: readonly PlacedShard[];
  readonly replicas: number;
}

interface Shape {
  readonly labels: boolean;
  readonly weights: boolean;
  readonly roles: boolean;
}

function clusters(shape: Shape): fc.Arbitrary<Cluster> {
  // Most clusters are small, so that fast-check can shrink a failure to something readable.
  const nodeCount = fc.oneof(
    { weight: 39, arbitrary: fc.integer({ min: 1, max: 14 }) },
    fc.integer({ min: 15, max: 1000 }),
  );
  return fc
    .record({
      seed: fc.nat(),
      nodeCount,
      shardCount: fc.integer({ min: 1, max: 60 }),
      replicas: fc.integer({ min: 1, max: 5 }),
    })
    .map((drawn) => clusterOf(shape, drawn));
}

function clusterOf(
  shape: Shape,
  drawn: {
    readonly seed: number;
    readonly nodeCount: number;
    readonly shardCount: number;
    readonly replicas: number;
  },
): Cluster {
  const prng = new Prng(drawn.seed);
  const zones = prng.between(1, 5);
  const hosts = prng.between(1, 4);
  const nodes = Array.from({ length: drawn.nodeCount }, (_, i): PlacementNode => {
    const labels = [`zone=${prng.below(zones)}`, `host=${prng.below(hosts)}`].slice(
      0,
      prng.chance(0.1) ? prng.below(2) : 2,
    );
    return {
      id: i * 2 + 1,
      role: shape.roles && prng.chance(0.3) ? (prng.chance(0.5) ? 'keeps' : 'leaves') : 'takes',
      ...(shape.labels ? { labels } : {}),
      ...(shape.weights ? { weight: prng.between(1, 4) } : {}),
    };
  });
  // Few nodes have most of the replicas.
  const crowd = prng.between(1, nodes.length);
  const shards = Array.from({ length: drawn.shardCount }, (_, i): PlacedShard => {
    const size = prng.chance(0.8) ? drawn.replicas : prng.between(0, 6);
    const members = new Set<NodeId>();
    for (let r = 0; r < size; r++)
      members.add((nodes[prng.below(prng.chance(0.8) ? crowd : nodes.length)] as PlacementNode).id);
    return { id: i + 1, nodes: [...members] };
  });
  return { nodes, shards, replicas: drawn.replicas };
}

function carriedOut(shards: readonly PlacedShard[], plan: RelocationPlan): PlacedShard[] {
  const byGroup = new Map(plan.relocations.map((relocation) => [relocation.group, relocation]));
  expect(byGroup.size, 'a shard is named once').toBe(plan.relocations.length);
  return shards.map((shard) => {
    const add = byGroup.get(shard.id)?.add ?? [];
    const drop = byGroup.get(shard.id)?.drop ?? [];
    for (const node of add) expectEqual(shard.nodes.includes(node), false, 'an added node has a replica');
    for (const node of drop) expectEqual(shard.nodes.includes(node), true, 'a dropped node has a replica');
    return { id: shard.id, nodes: [...shard.nodes.filter((node) => !drop.includes(node)), ...add] };
  });
}

function movesOf(relocations: readonly Relocation[]): number {
  return relocations.reduce((sum, { add }) => sum + add.length, 0);
}

function loadsOf({ nodes }: Cluster, shards: readonly PlacedShard[]): Map<NodeId, number> {
  const loads = new Map(nodes.map(({ id }) => [id, 0]));
  for (const id of shards.flatMap((shard) => shard.nodes)) loads.set(id, (loads.get(id) ?? 0) + 1);
  return loads;
}

/** Counts the pairs of a shard's replicas that share a failure domain, widest domain first. */
function sharedPairs(nodes: ReadonlyMap<NodeId, PlacementNode>, members: readonly NodeId[]): number[] {
  const pairs = [0, 0];
  for (const [i, a] of members.entries()) {
    for (const b of members.slice(i + 1)) {
      for (const level of pairs.keys()) {
        const [ours, theirs] = [a, b].map((id) => nodes.get(id)?.labels?.slice(0, level + 1) ?? []);
        if (ours?.length === level + 1 && ours.join() === theirs?.join())
          pairs[level] = (pairs[level] ?? 0) + 1;
      }
    }
  }
  return pairs;
}

const isLess = (a: readonly number[], b: readonly number[]): boolean => {
  const at = a.findIndex((count, i) => count !== b[i]);
  return at >= 0 && (a[at] as number) < (b[at] as number);
};

const everything = clusters({ labels: true, weights: true, roles: true });
const modes = fc.constantFrom('needed' as const, 'balance' as const);

test('every shard gets its replicas, loses none that it needs, and nodes keep to their roles', async () => {
  await fc.assert(
    fc.property(everything, modes, (cluster, mode) => {
      const { nodes, shards, replicas } = cluster;
      const roles = new Map(nodes.map(({ id, role }) => [id, role]));
      const takers = nodes.filter(({ role }) => role === 'takes').length;
      const plan = planRelocations(nodes, shards, replicas, mode);
      for (const [i, { nodes: after }] of carriedOut(shards, plan).entries()) {
        const before = shards[i]?.nodes ?? [];
        const kept = before.filter((id) => roles.get(id) === 'keeps').length;
        const leaving = after.filter((id) => roles.get(id) === 'leaves');
        expect(after.length).toBeLessThanOrEqual(replicas);
        expect(after.length).toBeGreaterThanOrEqual(
          Math.min(replicas, Math.max(before.length, kept + takers)),
        );
        if (kept + takers >= replicas) expectEqual(leaving, []);
        if (leaving.length > 0) expect(plan.problems.join()).toContain(`node ${leaving[0]} is leaving`);
        for (const id of after) if (!before.includes(id)) expectEqual(roles.get(id), 'takes');
        const lost = before.filter((id) => roles.get(id) === 'keeps' && !after.includes(id));
        if (before.length <= replicas) expectEqual(lost, []);
      }
      expect(plan.problems.some((text) => text.includes('each shard should have'))).toBe(takers < replicas);
    }),
    { numRuns: seedsToPlay(100) },
  );
});

test('no replica shares a failure domain if moving it to another node would avoid that', async () => {
  await fc.assert(
    fc.property(everything, modes, (cluster, mode) => {
      const { nodes, shards, replicas } = cluster;
      const byId = new Map(nodes.map((node) => [node.id, node]));
      const takers = nodes.filter(({ role }) => role === 'takes').slice(0, 60);
      for (const { nodes: members } of carriedOut(shards, planRelocations(nodes, shards, replicas, mode))) {
        const staying = members.filter((id) => byId.get(id)?.role !== 'leaves');
        const pairs = sharedPairs(byId, staying);
        if (pairs.every((count) => count === 0)) continue;
        for (const from of staying.filter((id) => byId.get(id)?.role === 'takes')) {
          for (const { id: to } of takers) {
            if (staying.includes(to)) continue;
            const exchanged = sharedPairs(byId, [...staying.filter((id) => id !== from), to]);
            if (isLess(exchanged, pairs)) expect.fail(`${from} for ${to} of ${staying.join()}`);
          }
        }
      }
    }),
    { numRuns: seedsToPlay(100) },
  );
});

test('a plan that was carried out leaves nothing to plan', async () => {
  await fc.assert(
    fc.property(everything, modes, (cluster, mode) => {
      const { nodes, shards, replicas } = cluster;
      const after = carriedOut(shards, planRelocations(nodes, shards, replicas, mode));
      expect(planRelocations(nodes, after, replicas, mode).relocations).toEqual([]);
      if (mode === 'balance')
        expect(planRelocations(nodes, after, replicas, 'needed').relocations).toEqual([]);
    }),
    { numRuns: seedsToPlay(100) },
  );
});

test('without labels every node comes within one replica of its share', async () => {
  await fc.assert(
    fc.property(clusters({ labels: false, weights: true, roles: false }), (cluster) => {
      const { nodes, shards, replicas } = cluster;
      const shares = sharesByWeight(nodes, shards.length, Math.min(replicas, nodes.length));
      const loads = loadsOf(cluster, carriedOut(shards, planRelocations(nodes, shards, replicas, 'balance')));
      for (const [id, load] of loads)
        expect(Math.abs(load - (shares.get(id) as number))).toBeLessThan(1 + 1e-6);
    }),
    { numRuns: seedsToPlay(100) },
  );
});

test('equal nodes are balanced by the fewest moves', async () => {
  await fc.assert(
    fc.property(clusters({ labels: false, weights: false, roles: false }), (cluster) => {
      const { nodes, replicas } = cluster;
      const shards = carriedOut(cluster.shards, planRelocations(nodes, cluster.shards, replicas, 'needed'));
      const share = (shards.length * Math.min(replicas, nodes.length)) / nodes.length;
      let surplus = 0;
      let lack = 0;
      for (const load of loadsOf(cluster, shards).values()) {
        surplus += Math.max(0, load - Math.ceil(share));
        lack += Math.max(0, Math.floor(share) - load);
      }
      const { relocations } = planRelocations(nodes, shards, replicas, 'balance');
      expect(movesOf(relocations)).toBe(Math.max(surplus, lack));
    }),
    { numRuns: seedsToPlay(100) },
  );
});

/** Each node's share of replicas by weight, capped at one per shard. The excess goes to the other nodes. */
function sharesByWeight(
  nodes: readonly PlacementNode[],
  shards: number,
  replicas: number,
): Map<NodeId, number> {
  const shares = new Map<NodeId, number>();
  let left = shards * replicas;
  let weight = nodes.reduce((sum, node) => sum + (node.weight ?? 1), 0);
  for (const node of [...nodes].sort((a, b) => (b.weight ?? 1) - (a.weight ?? 1))) {
    const share = Math.min(shards, (left * (node.weight ?? 1)) / weight);
    shares.set(node.id, share);
    left -= share;
    weight -= node.weight ?? 1;
  }
  return shares;
}

/**
 * A node that has spare capacity after rounding may already hold the shard or share a domain with it. Then another
 * replica has to move.
 */
const REROUTES_MAX = 2;

const founded = fc.record({
  nodeCount: fc.oneof(
    { weight: 39, arbitrary: fc.integer({ min: 3, max: 20 }) },
    fc.integer({ min: 21, max: 1000 }),
  ),
  shards: fc.integer({ min: 1, max: 200 }),
  zones: fc.constantFrom(0, 3, 4, 6),
});

function found(nodeCount: number, shardCount: number, zones: number): Cluster {
  const nodes = Array.from({ length: nodeCount }, (_, i): PlacementNode => ({
    id: i + 1,
    role: 'takes',
    labels: zones === 0 ? [] : [`zone=${i % zones}`],
  }));
  const shards = planFirstPlacement(nodes, shardCount, 3).map((members, i): PlacedShard => ({
    id: i + 1,
    nodes: members,
  }));
  return { nodes, shards, replicas: 3 };
}

/** Replicas that move when one more node joins: at most 1.3 / (N + 1) of all. */
function expectFewMoves(nodeCount: number, shardCount: number, zones: number): void {
  const { nodes, shards } = found(nodeCount, shardCount, zones);
  const newcomer: PlacementNode = {
    id: nodeCount + 1,
    role: 'takes',
    labels: zones === 0 ? [] : [`zone=${nodeCount % zones}`],
  };
  const { relocations } = planRelocations([...nodes, newcomer], shards, 3, 'balance');
  expect(movesOf(relocations)).toBeLessThanOrEqual(
    (1.3 * 3 * shardCount) / (nodeCount + 1) + (zones > 0 ? REROUTES_MAX : 0),
  );
}

test('a new node takes its share, and few other replicas move', async () => {
  await fc.assert(
    fc.property(founded, ({ nodeCount, shards, zones }) => expectFewMoves(nodeCount, shards, zones)),
    { numRuns: seedsToPlay(100) },
  );
});

test('few replicas move even with 1,000 nodes and 10,000 shards', () => {
  for (const nodeCount of [10, 100, 1000])
    for (const zones of [0, 4]) expectFewMoves(nodeCount, 10_000, zones);
});

test('when a node leaves, only its replicas move, except for rounding', async () => {
  await fc.assert(
    fc.property(founded, fc.nat(), ({ nodeCount, shards: shardCount, zones }, pick) => {
      const cluster = found(nodeCount + 1, shardCount, zones);
      const leaver = (pick % nodeCount) + 1;
      const nodes = cluster.nodes.map((node): PlacementNode =>
        node.id === leaver ? { ...node, role: 'leaves' } : node,
      );
      const its = cluster.shards.filter((shard) => shard.nodes.includes(leaver)).length;
      expect(movesOf(planRelocations(nodes, cluster.shards, 3, 'needed').relocations)).toBe(its);
      // With four or more zones, one zone may now be needed in every shard. Other replicas then move to restore
      // balance.
      if (zones > 3) return;
      expect(movesOf(planRelocations(nodes, cluster.shards, 3, 'balance').relocations)).toBeLessThanOrEqual(
        its + REROUTES_MAX,
      );
    }),
    { numRuns: seedsToPlay(100) },
  );
});

test('the plan does not depend on the order in which nodes and shards are listed', async () => {
  await fc.assert(
    fc.property(everything, modes, ({ nodes, shards, replicas }, mode) => {
      const plan = planRelocations(nodes, shards, replicas, mode);
      expect(planRelocations([...nodes].reverse(), [...shards].reverse(), replicas, mode)).toEqual(plan);
    }),
    { numRuns: seedsToPlay(100) },
  );
});
