/**
 * Random splits, merges, boundary moves and placements, with all of the standard checks. Faults are injected at each
 * step (faults/slot-migration-faults.ts).
 */
import { expect, test } from 'vitest';
import { seedsToPlay } from '../../support/runner/run-length.js';
import type { Mark } from '../checks/marks.js';
import { SLOT_MIGRATION_RUNS } from '../slot-migrations/runs.js';
import { STEPS } from '../slot-migrations/steps.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import { runSimulation } from './run.js';

const SEEDS_MAX = 40;

test('random slot migrations under faults lose nothing, and leave nothing behind', () => {
  const runs = Object.entries(SLOT_MIGRATION_RUNS);
  const seeds = seedsToPlay(2, 200);
  const missing = new Set<Mark>(['database_flushed', 'collection_scan_continued']);
  for (const step of STEPS) missing.add(seeds > SEEDS_MAX ? `struck_${step}` : `slot_migration_${step}`);
  // Aborts are rare here. slot-migrations/crashes.test.ts covers them in every run.
  missing.delete('slot_migration_aborting');
  // Code changes affect which seed reaches which step, so run seeds until every step has been reached.
  for (let seed = 1; seed <= seeds || (seed <= SEEDS_MAX && missing.size > 0); seed++) {
    const [name, options] = runs[seed % runs.length] ?? [];
    const report = runSimulation({ seed, steps: 600, createNode: nodeUnderTest(null), ...options });
    expect(report.failure, `npm run sim -- --slot-migrations ${name} --seed ${seed}`).toBe(null);
    for (const mark of report.marks.keys()) missing.delete(mark);
  }
  expect([...missing]).toEqual([]);
});
