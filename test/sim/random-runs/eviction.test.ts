/**
 * A cluster with a budget of a few items or a few KiB, under crashes, partitions and leadership transfers. Evictions
 * happen constantly. Replica hashes must be equal at every index (checked after every event), and no client may see
 * evidence of a lost write.
 */
import { expect, test } from 'vitest';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import { runSimulation } from './run.js';
import type { Swarm } from './swarm.js';

const SWARM: Partial<Swarm> = {
  nodes: 3,
  shards: 2,
  replicas: 3,
  thinkMsMax: 40,
  network: 'usual',
  faultsPerSecond: 1,
};

test.each([
  [1, { bytesMax: 0, itemsMax: 4 }],
  [2, { bytesMax: 3600, itemsMax: 0 }],
])('replicas stay equal under pressure and faults (seed %i)', (seed, memory) => {
  const report = runSimulation({
    seed,
    steps: 2500,
    createNode: nodeUnderTest(null),
    faults: ['crash', 'partition', 'isolate_leader', 'transfer', 'strike_acknowledgement'],
    swarm: { ...SWARM, memory },
  });
  expect(report.failure).toBe(null);
  expect(report.marks.get('evicted') ?? 0).toBeGreaterThan(1);
});
