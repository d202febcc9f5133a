/** Backups and archives that are taken during cross-shard transactions, faults and slot migrations (backup-run.ts). */
import { expect, test } from 'vitest';
import { seedsToPlay } from '../../support/runner/run-length.js';
import { runBackups } from './backup-run.js';

test.each(Array.from({ length: seedsToPlay(1, 60) }, (_, i) => i + 1))(
  'every restored cut has the right totals, and no effect without its cause: seed %i',
  async (seed) => {
    expect(await runBackups(seed)).toBeGreaterThan(1);
  },
);
