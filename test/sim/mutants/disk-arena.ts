/**
 * Tests the log store against its model, on a disk that crashes and is sometimes corrupted. A replica that isn't
 * suspect must have the state from some flush that is no older than the last acknowledged flush.
 */
import type { Prng } from '../../../src/base/index.js';
import { damageBatch, generationsOf, JOURNAL, STORE } from '../../unit/storage/harness.js';
import { playCrashes, type LogModel } from '../../unit/storage/log-model.js';

/** Longer than the maximum time between the watermark's fsyncs. */
const WATERMARK_SYNC_MS = 1_100;

export function runDiskArena(seed: number): void {
  playCrashes(seed, true, (model, prng) => {
    if (prng.chance(0.4)) damage(model, prng);
  });
}

export function damage(model: LogModel, prng: Prng): void {
  const { disk } = model.world;
  model.isDamaged = true;
  model.eventsLeft = Infinity;
  if (prng.chance(0.25)) {
    // The crash follows so soon that only a later batch can show the loss.
    disk.falsifyNext('journal', prng.pick(['lost', 'misdirected']));
    return model.play(prng.between(2, 6));
  }
  model.advance(WATERMARK_SYNC_MS);
  const generation = prng.pick([STORE, ...generationsOf(model.world)]);
  prng.pick([
    () => disk.corruptFile(JOURNAL),
    () => damageBatch(model.world, 'last'),
    () => disk.flipStoreBit(STORE, undefined, prng.between(1, 2)),
    () => disk.flipStoredValue(STORE, () => prng.chance(0.1)),
    () => disk.flipStoreBit(generation),
    () => disk.flipStoredValue(generation, () => prng.chance(0.3)),
  ])();
}
