/** Prefix rules change, reject writes and evict keys while nodes crash and leaders change (clients/rule-client.ts). */
import { expect, test } from 'vitest';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import { runSimulation } from './run.js';

test.each([false, true])(
  'replicas agree on rules and their usage under faults, and other keys are left alone (indexes: %s)',
  (hasIndexes) => {
    const report = runSimulation({
      seed: 1,
      steps: 1000,
      createNode: nodeUnderTest(null),
      faults: ['crash', 'partition', 'transfer'],
      swarm: {
        nodes: 3,
        shards: 2,
        thinkMsMax: 120,
        network: 'usual',
        faultsPerSecond: 1,
        memory: null,
        hasRules: true,
        hasIndexes,
      },
    });
    expect(report.failure).toBe(null);
    expect([...report.marks.keys()]).toEqual(expect.arrayContaining(['prefix_full', 'evicted_by_rule']));
  },
);
