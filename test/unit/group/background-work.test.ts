/** How many batches of cleanup a leader has in flight (docs/decisions/0167-background-work.md). */
import { expect, test } from 'vitest';

import { BackgroundWork, BATCH_STEPS } from '../../../src/group/writes/background-work.js';
import type { FeedCapacity } from '../../../src/kv/index.js';

const KIB = 1024;

test.each<[string, number, boolean, FeedCapacity | null]>([
  ['nothing holds it back', 64, false, null],
  ['committed entries are waiting to be applied', 1, true, null],
  ['the feed has readers', 4, false, { events: 32_768, keyBytes: 512 * KIB }],
  ['that feed has room for few events', 2, false, { events: 2048, keyBytes: 512 * KIB }],
  ['that feed is smaller than a batch', 1, false, { events: 128, keyBytes: 2 * KIB }],
])('if %s, the batches in flight stop at %i', (_, expected, isApplyBehind, feedCapacity) => {
  let batches = 0;
  const work = new BackgroundWork([{ isBusy: true, next: () => ({ steps: BATCH_STEPS }) }], {
    mayPropose: () => true,
    isApplyBehind: () => isApplyBehind,
    feedCapacity: () => feedCapacity,
    takeWriteSteps: () => 0,
    submit: () => void batches++,
    endEntry: () => undefined,
  });
  for (let i = 0; i < 100; i++) {
    work.onProposed();
    work.poll();
  }
  expect(batches).toBe(expected);
});
