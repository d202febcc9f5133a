/** Hostile scripts and transactions pause and fail while nodes crash and clocks jump (clients/hostile-client.ts). */
import { expect, test } from 'vitest';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import { runSimulation } from './run.js';

const SEEDS_MAX = 8;

test.each([
  { hasTier: false, marks: ['shard_busy', 'snapshot_installed'] },
  { hasTier: true, marks: ['demoted', 'cold_read'] },
])('replicas agree, and failed requests leave nothing behind (cold tier: $hasTier)', ({ hasTier, marks }) => {
  const missing = new Set(['work_budget_exceeded', 'memory_budget_exceeded', ...marks]);
  // Code changes affect which seed reaches which situation, so run seeds until every situation has been reached.
  for (let seed = 1; seed <= SEEDS_MAX && missing.size > 0; seed++) {
    const report = runSimulation({
      seed,
      steps: 300,
      createNode: nodeUnderTest(null),
      faults: ['long_crash', 'transfer', 'clock', 'clocks_step'],
      swarm: {
        nodes: 3,
        shards: 2,
        clients: { resp: 1, sdk: 1, scanners: 0 },
        thinkMsMax: 15,
        checkpointEntries: 16,
        network: 'usual',
        faultsPerSecond: 2.5,
        memory: null,
        hasTier,
        hasHostileClients: true,
      },
    });
    expect(report.failure).toBe(null);
    for (const mark of report.marks.keys()) missing.delete(mark);
  }
  expect([...missing]).toEqual([]);
});
