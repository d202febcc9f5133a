/**
 * Most keys are on disk while nodes crash and receive snapshots, and leaders change. Every history must still be
 * linearizable.
 */
import { expect, test } from 'vitest';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import { runSimulation } from './run.js';
import type { Swarm } from './swarm.js';

test.each<[string, Partial<Swarm>]>([
  ["a rule's memory", { memory: null, hasRules: true }],
  ["the nodes' memory", { memory: { bytesMax: 0, itemsMax: 6 } }],
])('keys that exceed %s move to disk and back, and none is lost', (_name, limits) => {
  const report = runSimulation({
    seed: 1,
    steps: 1000,
    createNode: nodeUnderTest(null),
    faults: ['crash', 'long_crash', 'partition', 'transfer'],
    swarm: {
      nodes: 3,
      shards: 2,
      thinkMsMax: 120,
      network: 'usual',
      faultsPerSecond: 1,
      hasTier: true,
      ...limits,
    },
  });
  expect(report.failure).toBe(null);
  expect([...report.marks.keys()]).toEqual(expect.arrayContaining(['demoted', 'promoted', 'cold_read']));
  expect(report.marks.has('evicted')).toBe(false);
  expect(Math.min(report.crashes, report.snapshots)).toBeGreaterThan(0);
});
