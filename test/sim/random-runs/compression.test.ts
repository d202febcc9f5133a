/** Random faults on nodes that store every string compressed. */
import { expect, test } from 'vitest';

import { COMPRESS_ALL } from '../../../src/foundation/base/compression/index.js';
import { seedsToPlay } from '../../support/runner/run-length.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import { runSimulation } from './run.js';

test('no data is lost or wrong', () => {
  for (let seed = 1; seed <= seedsToPlay(4, 40); seed++) {
    const report = runSimulation({
      seed,
      steps: 600,
      createNode: nodeUnderTest(null),
      swarm: {
        nodes: 3,
        shards: 2,
        faultsPerSecond: 2,
        hasTier: seed % 2 === 0,
        compressedBytesMin: COMPRESS_ALL,
      },
    });
    expect(report.failure, `seed ${seed}`).toBe(null);
    expect(report.faults.length).toBeGreaterThan(0);
  }
});
