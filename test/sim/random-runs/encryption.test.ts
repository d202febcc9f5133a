/** Crashes and disk faults on nodes that encrypt their data, turn encryption on, and rotate their master keys. */
import { expect, test } from 'vitest';

import { seedsToPlay } from '../../support/runner/run-length.js';
import { DAMAGE_KINDS } from '../faults/fault-plan.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import { runSimulation } from './run.js';

test.each(['on', 'changing'] as const)('no data is lost or wrong while encryption is %s', (encryption) => {
  for (let seed = 1; seed <= seedsToPlay(2, 30); seed++) {
    const report = runSimulation({
      seed,
      steps: 600,
      createNode: nodeUnderTest(null),
      faults: [
        'crash',
        'crash_all',
        'long_crash',
        'rolling_restart',
        'disk_error',
        'fsync_error',
        'disk_full',
        ...DAMAGE_KINDS,
      ],
      swarm: { nodes: 3, shards: 2, faultsPerSecond: 2.5, hasTier: seed % 2 === 0, encryption },
    });
    expect(report.failure, `seed ${seed}`).toBe(null);
    expect(report.faults.length).toBeGreaterThan(0);
  }
});
