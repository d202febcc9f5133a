/** Histories are linearizable when nodes read at their neighbors (docs/design/reads.md#neighbors). */
import { expect, test } from 'vitest';
import { seedsToPlay } from '../../support/runner/run-length.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import { runSimulation } from './run.js';

test.each(['lease', 'quorum'] as const)('C2d six nodes in three zones, with reads: %s', (reads) => {
  let neighborReads = 0;
  for (let seed = 1; seed <= seedsToPlay(1, 40); seed++) {
    const { failure, marks } = runSimulation({
      seed,
      steps: 300,
      createNode: nodeUnderTest(null),
      faults: [
        'crash',
        'pause',
        'partition',
        'one_way',
        'slow_fsync',
        'transfer',
        'membership',
        'slot_migration',
      ],
      swarm: {
        reads,
        nodes: 6,
        replicas: 3,
        zones: 3,
        clients: { resp: 6, readers: 3, sdk: 1, scanners: 1 },
        hasCrossShardClients: true,
        thinkMsMax: 15,
        memory: null,
      },
    });
    expect(failure, `seed ${seed}`).toBe(null);
    neighborReads += marks.get('neighbor_read') ?? 0;
  }
  expect(neighborReads).toBeGreaterThan(0);
});
