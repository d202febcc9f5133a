/** Crashes and disk faults on nodes that keep even short log entries in their generations' value files. */
import { expect, test } from 'vitest';

import { seedsToPlay } from '../../support/runner/run-length.js';
import { DAMAGE_KINDS } from '../faults/fault-plan.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import { runSimulation } from './run.js';

test('no data is lost or wrong', () => {
  for (let seed = 1; seed <= seedsToPlay(2, 40); seed++) {
    const report = runSimulation({
      seed,
      steps: 600,
      createNode: nodeUnderTest(null),
      faults: ['crash', 'crash_all', 'long_crash', 'disk_error', 'fsync_error', 'disk_full', ...DAMAGE_KINDS],
      swarm: {
        nodes: 3,
        shards: 2,
        faultsPerSecond: 2.5,
        valueFileBytesMin: 100,
        ...(seed % 2 === 0 && { encryption: 'changing' }),
      },
    });
    expect(report.failure, `seed ${seed}`).toBe(null);
    expect(report.faults.length).toBeGreaterThan(0);
  }
});
