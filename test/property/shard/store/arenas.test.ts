/**
 * Goal: the arenas that are used to detect mutants pass on the unmodified source. Method: many seeds of each arena. A
 * failure reports its seed.
 */
import { test } from 'vitest';
import { runLifecycleArena } from '../../../sim/mutants/lifecycle-arena.js';
import { runDiskArena } from '../../../sim/mutants/disk-arena.js';
import { seedsToPlay } from '../../../support/runner/run-length.js';

const SEEDS = seedsToPlay(40);

function playAll(arena: (seed: number) => void): void {
  for (let seed = 1; seed <= SEEDS; seed++) {
    try {
      arena(seed);
    } catch (error) {
      throw new Error(`seed ${seed}: ${String(error)}`, { cause: error });
    }
  }
}

test('a removed replica never comes back, and no member is deleted, whatever messages arrive late', () => {
  playAll(runLifecycleArena);
});

test('after crashes and lost writes the log store recovers everything that it acknowledged', () => {
  playAll(runDiskArena);
});
