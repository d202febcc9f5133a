/**
 * Whatever happens to the coordinator, the nodes that it directs and the links between them, plans finish, no group has
 * two owners or too few, and nothing is lost. These are normal runs with all checks, on clusters with spare nodes, with
 * constant admin requests and every fault that affects the coordinator, source or target.
 */
import { expect, test } from 'vitest';
import { seedsToPlay } from '../../support/runner/run-length.js';
import type { FaultKind } from '../faults/fault-plan.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import { runSimulation } from './run.js';

const SEEDS = [4101, 4102, 4103].slice(0, seedsToPlay(1, 3));

const FAULTS: readonly FaultKind[] = [
  'administer',
  'administer',
  'administer',
  'crash_coordinator',
  'crash',
  'partition',
  'one_way',
  'pause',
  'slow_disk',
  'membership',
];

test('plans finish without data loss while coordinators are killed, partitioned and contradicted', () => {
  let begun = 0;
  let changed = 0;
  for (const seed of SEEDS) {
    const { failure, marks } = runSimulation({
      seed,
      steps: 8_000,
      createNode: nodeUnderTest(null),
      faults: FAULTS,
      swarm: {
        nodes: 5,
        replicas: 3,
        shards: 4,
        faultsPerSecond: 2.5,
        thinkMsMax: 120,
        clients: { resp: 2, sdk: 3, scanners: 1 },
        memory: null,
      },
    });
    expect([seed, failure]).toEqual([seed, null]);
    begun += marks.get('plan_over') ?? 0;
    changed += marks.get('joint_left') ?? 0;
  }
  // Confirms that the runs exercised the behavior under test.
  expect(begun).toBeGreaterThan(SEEDS.length * 3);
  expect(changed).toBeGreaterThan(SEEDS.length * 3);
});
