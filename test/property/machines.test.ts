/**
 * Goal: one server's processes never hold two replicas of the same shard, and share their machine's replicas evenly.
 * Method: fast-check generates machines in zones. Shards are placed, some nodes leave or join, and the plan is
 * simulated.
 */
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { MACHINE_LABEL, type NodeId } from '../../src/foundation/base/index.js';
import {
  planFirstPlacement,
  planRelocations,
  type PlacementNode,
} from '../../src/foundation/topology/index.js';

const SHARDS = 12;

const machines = fc.array(
  fc.record({
    zone: fc.constantFrom('a', 'b'),
    processes: fc.array(fc.constantFrom('stays', 'stays', 'leaves', 'comes'), { minLength: 1, maxLength: 4 }),
  }),
  { minLength: 1, maxLength: 5 },
);

test('no plan puts two replicas of a shard on one machine, and each shard has as many replicas as possible', async () => {
  await fc.assert(
    fc.property(machines, fc.integer({ min: 1, max: 4 }), (drawn, replicas) => {
      const nodes = drawn.flatMap(({ zone, processes }, machine) =>
        processes.map((fate, i) => ({
          id: 10 * (machine + 1) + i,
          labels: [`zone=${zone}`, `${MACHINE_LABEL}${machine}`],
          fate,
        })),
      );
      const machinesOf = (ids: readonly NodeId[]): number =>
        new Set(ids.map((id) => Math.floor(id / 10))).size;
      const idsBut = (fate: string): NodeId[] =>
        nodes.filter((node) => node.fate !== fate).map(({ id }) => id);
      const founders = nodes.filter(({ fate }) => fate !== 'comes');
      fc.pre(founders.length > 0);
      const placed = planFirstPlacement(founders, SHARDS, replicas).map((members, i) => ({
        id: i + 1,
        nodes: members,
      }));
      const atFirst = Math.min(replicas, machinesOf(idsBut('comes')));
      for (const shard of placed)
        expect([shard.nodes.length, machinesOf(shard.nodes)]).toEqual([atFirst, atFirst]);

      const later = nodes.map((node): PlacementNode => ({
        ...node,
        role: node.fate === 'leaves' ? 'leaves' : 'takes',
      }));
      const { relocations } = planRelocations(later, placed, replicas, 'balance');
      const atLast = Math.max(atFirst, Math.min(replicas, machinesOf(idsBut('leaves'))));
      for (const { id, nodes: before } of placed) {
        const { add = [], drop = [] } = relocations.find(({ group }) => group === id) ?? {};
        const after = [...before.filter((node) => !drop.includes(node)), ...add];
        expect([after.length, machinesOf(after)]).toEqual([atLast, atLast]);
      }
    }),
    { numRuns: 300, seed: 53 },
  );
});

test.each([1, 2, 3])('%i machines of four processes get even shares of three wanted replicas', (count) => {
  const nodes = Array.from({ length: 4 * count }, (_, i) => ({
    id: i + 1,
    labels: [`${MACHINE_LABEL}${i >> 2}`],
  }));
  const replicas = planFirstPlacement(nodes, SHARDS, 3).flat();
  expect(nodes.map(({ id }) => replicas.filter((node) => node === id).length)).toEqual(nodes.map(() => 3));
});
