/** Idle arenas skip the search for waste until something changes, and must notice every change that creates waste. */
import { expect, test } from 'vitest';
import { EMPTY_BYTES } from '../../../src/base/index.js';
import { SEGMENT_BYTES, SegmentArenas } from '../../../src/store/table/arenas.js';

test.for(['freed', 'shrunk'])('an idle arena is evacuated after most of its slots are %s', (change) => {
  const arenas = new SegmentArenas();
  const holders = Array.from({ length: 8 }, () => ({
    bytes: EMPTY_BYTES as Uint8Array,
    view: new DataView(new ArrayBuffer(0)) as DataView,
    start: 0,
    used: SEGMENT_BYTES,
  }));
  // An arena learns that a slot was written to when the slot is freed.
  for (const holder of holders) arenas.allocate(holder);
  for (const holder of holders) arenas.free(holder);
  for (const holder of holders) arenas.allocate(holder);
  expect([arenas.reclaim(), arenas.reclaim()]).toEqual([false, false]);

  const oldBytes = holders[0]?.bytes;
  for (const holder of holders.slice(1)) {
    if (change === 'freed') arenas.free(holder);
    else {
      holder.used = 0;
      arenas.noteShrunkSlot();
    }
  }
  for (let calls = 0; calls < 1000 && holders[0]?.bytes === oldBytes; calls++) arenas.reclaim();
  expect(holders[0]?.bytes === oldBytes).toBe(false);
});

test("a reused slot's resident memory includes the bytes that its previous owner wrote", () => {
  const arenas = new SegmentArenas();
  const view = new DataView(new ArrayBuffer(0)) as DataView;
  const holder = { bytes: EMPTY_BYTES as Uint8Array, view, start: 0, used: 5000 };
  arenas.allocate(holder);
  expect(arenas.residentBytesOf(holder)).toBe(5000);
  arenas.free(holder);
  holder.used = 100;
  arenas.allocate(holder);
  expect(arenas.residentBytesOf(holder)).toBe(5000);
});
