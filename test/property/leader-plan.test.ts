/**
 * Goal: preferred leaders are spread as evenly as the replicas allow, with few changes. Method: for random placements,
 * check that no further leadership transfer would improve the balance. For small placements, try every choice of
 * leaders.
 */
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { Prng, type NodeId } from '../../src/foundation/base/index.js';
import { planLeaders, type PlacedShard, type PlacementNode } from '../../src/foundation/topology/index.js';
import { expectEqual } from '../support/expect-equal.js';
import { seedsToPlay } from '../support/runner/run-length.js';

interface Cluster {
  readonly nodes: readonly PlacementNode[];
  readonly shards: readonly PlacedShard[];
}

function clusters(nodesMax: number, shardsMax: number): fc.Arbitrary<Cluster> {
  return fc
    .record({
      seed: fc.nat(),
      nodeCount: fc.integer({ min: 1, max: nodesMax }),
      shardCount: fc.integer({ min: 1, max: shardsMax }),
    })
    .map(({ seed, nodeCount, shardCount }) => {
      const prng = new Prng(seed);
      const nodes = Array.from({ length: nodeCount }, (_, i): PlacementNode => ({
        id: i + 1,
        role: prng.chance(0.15) ? 'leaves' : prng.chance(0.1) ? 'keeps' : 'takes',
      }));
      const shards = Array.from({ length: shardCount }, (_, i): PlacedShard => {
        const members = new Set<NodeId>();
        // Nodes with low ids get more replicas.
        for (let r = 0; r < 3; r++) members.add(1 + prng.below(1 + prng.below(nodeCount)));
        return { id: i + 1, nodes: [...members] };
      });
      return { nodes, shards };
    });
}

/** Each shard's leader after the plan, or 0 if all of the shard's nodes are leaving. */
function leadersAfter({ nodes, shards }: Cluster): NodeId[] {
  const changes = new Map(planLeaders(nodes, shards).map(({ group, node }) => [group, node]));
  const leaving = new Set(nodes.filter(({ role }) => role === 'leaves').map(({ id }) => id));
  return shards.map((shard) => {
    const leader = changes.get(shard.id) ?? shard.nodes[0] ?? 0;
    expectEqual(shard.nodes.includes(leader), true, 'the leader has a replica');
    if (changes.has(shard.id)) expectEqual(leader !== shard.nodes[0], true, 'a change names a new leader');
    if (!leaving.has(leader)) return leader;
    expectEqual(
      shard.nodes.every((id) => leaving.has(id)),
      true,
    );
    return 0;
  });
}

const countOf = (leaders: readonly NodeId[], node: NodeId): number =>
  leaders.filter((id) => id === node).length;

test('no node leads two more shards than a node that it can transfer leadership to, directly or indirectly', async () => {
  await fc.assert(
    fc.property(clusters(12, 60), (cluster) => {
      const leaders = leadersAfter(cluster);
      const stay = new Set(cluster.nodes.filter(({ role }) => role !== 'leaves').map(({ id }) => id));
      for (const from of stay) {
        const reached = new Set([from]);
        for (const node of reached) {
          expect(countOf(leaders, node)).toBeGreaterThanOrEqual(countOf(leaders, from) - 1);
          for (const [i, shard] of cluster.shards.entries()) {
            if (leaders[i] === node) for (const id of shard.nodes) if (stay.has(id)) reached.add(id);
          }
        }
      }
    }),
    { numRuns: seedsToPlay(300) },
  );
});

test('leaders that are spread evenly stay', async () => {
  await fc.assert(
    fc.property(clusters(12, 60), (cluster) => {
      const leaders = leadersAfter(cluster);
      const shards = cluster.shards.map(({ id, nodes }, i): PlacedShard => {
        const leader = leaders[i] || (nodes[0] as NodeId);
        return { id, nodes: [leader, ...nodes.filter((node) => node !== leader)] };
      });
      expect(planLeaders(cluster.nodes, shards)).toEqual([]);
    }),
    { numRuns: seedsToPlay(300) },
  );
});

test('leader zones work as if the replicas outside them were missing, except in shards that have no others', async () => {
  await fc.assert(
    fc.property(clusters(12, 60), ({ nodes: all, shards }) => {
      const nodes = all.map((node) => ({ ...node, isOutside: node.id % 3 === 1 }));
      const leaders = leadersAfter({ nodes, shards });
      const isInside = (id: NodeId): boolean => id % 3 !== 1 && all[id - 1]?.role !== 'leaves';
      const after = shards.map(({ id, nodes: members }, i): PlacedShard => {
        const leader = leaders[i] || (members[0] as NodeId);
        expect(isInside(leader)).toBe(members.some(isInside));
        return { id, nodes: [leader, ...members.filter((node) => node !== leader)] };
      });
      expect(planLeaders(nodes, after)).toEqual([]);
      const inside = after.map(({ id, nodes: members }) => ({
        id,
        nodes: members.some(isInside) ? members.filter(isInside) : members,
      }));
      expect(planLeaders(all, inside)).toEqual([]);
    }),
    { numRuns: seedsToPlay(300) },
  );
});

test('no other choice of leaders is more even, or equally even with two fewer changes', async () => {
  await fc.assert(
    fc.property(clusters(5, 7), (cluster) => {
      const stay = cluster.nodes.filter(({ role }) => role !== 'leaves').map(({ id }) => id);
      const check = (leaders: readonly NodeId[]): [number, number] => [
        stay.reduce((sum, node) => sum + countOf(leaders, node) ** 2, 0),
        leaders.filter((leader, i) => leader !== 0 && leader !== cluster.shards[i]?.nodes[0]).length,
      ];
      let best: [number, number] = [Infinity, Infinity];
      const choose = (leaders: readonly NodeId[]): void => {
        const shard = cluster.shards[leaders.length];
        if (shard === undefined) {
          const [unevenness, changes] = check(leaders);
          if (unevenness < best[0] || (unevenness === best[0] && changes < best[1]))
            best = [unevenness, changes];
          return;
        }
        const candidates = shard.nodes.filter((id) => stay.includes(id));
        for (const id of candidates.length > 0 ? candidates : [0]) choose([...leaders, id]);
      };
      choose([]);
      const [unevenness, changes] = check(leadersAfter(cluster));
      expect(unevenness).toBe(best[0]);
      expect(changes).toBeLessThanOrEqual(best[1] + 1);
    }),
    { numRuns: seedsToPlay(300) },
  );
});
