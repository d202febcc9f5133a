/** How many batches of cleanup a leader has in flight (docs/design/memory.md#background-work). */
import { expect, test } from 'vitest';

import {
  BackgroundWork,
  BATCH_STEPS,
  batchesInFlightMax,
} from '../../../../src/replication/shard-replica/background/background-work.js';
import type { FeedCapacity } from '../../../../src/shard/kv/index.js';

const KIB = 1024;

function batchesAfter(
  logWrites: number,
  writeSteps: number,
  isApplyBehind: boolean,
  feed: FeedCapacity | null,
): number {
  let batches = 0;
  const work = new BackgroundWork([{ isBusy: true, next: () => ({ steps: BATCH_STEPS }) }], {
    mayPropose: () => true,
    isApplyBehind: () => isApplyBehind,
    batchesMax: () => batchesInFlightMax(feed),
    takeWriteSteps: () => writeSteps,
    submit: () => void batches++,
    endEntry: () => undefined,
  });
  for (let i = 0; i < logWrites; i++) {
    work.onProposed();
    work.poll();
  }
  return batches;
}

test.each<[string, number, boolean, FeedCapacity | null]>([
  ['nothing holds it back', 64, false, null],
  ['committed entries are waiting to be applied', 1, true, null],
  ['the feed has readers', 4, false, { events: 32_768, keyBytes: 512 * KIB }],
  ['that feed has room for few events', 2, false, { events: 2048, keyBytes: 512 * KIB }],
  ['that feed is smaller than a batch', 1, false, { events: 128, keyBytes: 2 * KIB }],
])('if %s, the batches in flight stop at %i', (_, expected, isApplyBehind, feedCapacity) => {
  expect(batchesAfter(100, 0, isApplyBehind, feedCapacity)).toBe(expected);
});

test('a large write pays for no more batches than the feed has room for', () => {
  expect(batchesAfter(1, 1e9, false, null)).toBe(1 + 20);
  expect(batchesAfter(1, 1e9, false, { events: 32_768, keyBytes: 512 * KIB })).toBe(1 + 4);
});
