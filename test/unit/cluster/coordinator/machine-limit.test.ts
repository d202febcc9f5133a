/** How the nodes on one machine report the memory limit that they share. */
import { expect, it } from 'vitest';
import { MACHINE_LABEL } from '../../../../src/foundation/base/index.js';
import { partOfMachineLimit } from '../../../../src/cluster/coordinator/memory-shares.js';
import type { MetaState } from '../../../../src/cluster/meta/index.js';

const LIMIT = 6_000_000;

/** Nodes 1 to 3 are one server, and node 4 is alone. Shard n is on nodes n and 4. Returns the nodes' parts. */
function partsOf(shareBytes: number[], bytesMax = LIMIT): number[] {
  const nodes = [1, 2, 3, 4];
  const state = {
    profiles: nodes.map((node) => ({ node, labels: node < 4 ? [`${MACHINE_LABEL}a`] : [] })),
    shards: [1, 2].map((id) => ({ id, replicas: [{ node: id }, { node: 4 }] })),
    shares: shareBytes.map((bytes, i) => ({ group: i + 1, bytesMax: bytes })),
  } as unknown as MetaState;
  return nodes.map((node) => partOfMachineLimit(state, node, bytesMax));
}

it("a server's processes divide its limit by their shards' shares, and evenly before there are any", () => {
  const parts = partsOf([4_000_000, 1_000_000]);
  expect(parts.map((bytes) => Math.round(bytes / 1000))).toEqual([4800, 1200, 0, 6000]);
  expect(partsOf([])).toEqual([LIMIT / 3, LIMIT / 3, LIMIT / 3, LIMIT]);
});

it('a part is 0, which means no limit, only without a limit', () => {
  expect(partsOf([2 ** 33, 2 ** 33])[2]).toBe(1);
  expect(partsOf([], 0)).toEqual([0, 0, 0, 0]);
});
