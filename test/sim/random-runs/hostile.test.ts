/** Hostile scripts and transactions pause and fail while nodes crash and clocks jump (clients/hostile-client.ts). */
import { expect, test } from 'vitest';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import { runSimulation } from './run.js';

test.each([false, true])(
  'replicas agree, and failed requests leave nothing behind (cold tier: %s)',
  (hasTier) => {
    const report = runSimulation({
      seed: 1,
      steps: 300,
      createNode: nodeUnderTest(null),
      faults: ['long_crash', 'transfer', 'clock', 'clocks_step'],
      swarm: {
        nodes: 3,
        shards: 2,
        clients: { resp: 1, sdk: 1, scanners: 0 },
        network: 'usual',
        faultsPerSecond: 2.5,
        memory: null,
        hasTier,
        hasHostileClients: true,
      },
    });
    expect(report.failure).toBe(null);
    expect([...report.marks.keys()]).toEqual(
      expect.arrayContaining([
        'work_budget_exceeded',
        'memory_budget_exceeded',
        'shard_busy',
        'snapshot_installed',
      ]),
    );
  },
);
