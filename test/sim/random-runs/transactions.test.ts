/**
 * Cross-shard transactions under random faults and slot migrations, with all of the standard checks
 * (transactions/runs.ts).
 */
import { expect, test } from 'vitest';
import { seedsToPlay } from '../../support/runner/run-length.js';
import { TRANSACTION_RUNS } from '../transactions/runs.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import { runSimulation } from './run.js';

test.each(['crashes', 'moving', 'batches', 'full'] as const)(
  'transactions across shards keep their sums, form no cycle, and leave no lock: %s',
  (name) => {
    let batched = 0;
    for (let seed = 1; seed <= seedsToPlay(1, 60); seed++) {
      const report = runSimulation({
        seed,
        steps: 200,
        createNode: nodeUnderTest(null),
        ...TRANSACTION_RUNS[name],
      });
      expect(report.failure, `npm run sim -- --transactions ${name} --seed ${seed} --steps 200`).toBe(null);
      expect(report.marks.get('cross_shard_request')).toBeGreaterThan(0);
      batched += report.marks.get('cross_shard_batched') ?? 0;
    }
    if (name === 'batches') expect(batched).toBeGreaterThan(0);
  },
);
