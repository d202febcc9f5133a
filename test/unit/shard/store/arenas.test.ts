/** The allocator: gaps are reused by every size, and arenas with many gaps are evacuated in bounded steps. */
import { expect, test } from 'vitest';

import { EMPTY_BYTES } from '../../../../src/foundation/base/index.js';
import type { ArenaRecycler, DroppedArena } from '../../../../src/foundation/ports/index.js';
import { Arenas } from '../../../../src/shard/store/table/arenas.js';
import type { Holder } from '../../../../src/shard/store/table/extents.js';

const MIB = 1 << 20;

interface Marked extends Holder {
  isPinned: boolean;
  readonly mark: number;
}

/** Only the ends of the extent are written, which keeps the tests cheap. */
function allocate(arenas: Arenas, used: number, mark = 1): Marked {
  const view = new DataView(new ArrayBuffer(0));
  const holder: Marked = { bytes: EMPTY_BYTES, view, start: 0, extent: null, used, isPinned: false, mark };
  arenas.allocate(holder, used);
  expect(endsOf(holder)).toEqual([0, 0]);
  holder.bytes[holder.start] = holder.bytes[holder.start + used - 1] = mark;
  return holder;
}

const endsOf = ({ bytes, start, used }: Holder) => [bytes[start], bytes[start + used - 1]];
const gapBytesOf = ({ figures }: Arenas): number => figures.activeBytes - figures.allocatedBytes;

function beQuiet(arenas: Arenas): void {
  for (let poll = 0; poll < 20; poll++) arenas.onPoll();
}

/** Never frees anything, like a garbage collector that doesn't run. */
class Hoarder implements ArenaRecycler {
  readonly dropped: DroppedArena[] = [];

  get residentBytes(): number {
    return this.dropped.reduce((sum, { touchedBytes }) => sum + touchedBytes, 0);
  }

  put(buffer: ArrayBuffer, touchedBytes: number): void {
    this.dropped.push({ buffer, touchedBytes });
  }

  take(isWanted: (touchedBytes: number) => boolean): DroppedArena | null {
    const index = this.dropped.findIndex(({ touchedBytes }) => isWanted(touchedBytes));
    return index < 0 ? null : this.dropped.splice(index, 1)[0]!;
  }
}

test('neighboring gaps merge, and take extents of any size', () => {
  const arenas = new Arenas();
  const holders = Array.from({ length: 100 }, () => allocate(arenas, 20_000));
  const { activeBytes } = arenas.figures;
  for (const [i, holder] of holders.entries()) if (i % 10 !== 0) arenas.freeLater(holder);
  while (arenas.reclaimFreed());
  for (const size of [65_536, 65_536, 20_000, 9000, 100]) for (let i = 0; i < 10; i++) allocate(arenas, size);
  expect(arenas.figures.activeBytes).toBe(activeBytes);
});

test('a few gaps are kept while there are writes, and given back when there are none', () => {
  const arenas = new Arenas();
  const [kept, ...others] = Array.from({ length: 8 }, (_, i) => allocate(arenas, MIB, i + 1));
  for (const holder of others) arenas.free(holder);
  expect(arenas.defragment(MIB)).toBe(false);
  beQuiet(arenas);
  while (arenas.defragment(MIB));
  expect([arenas.figures.activeBytes, endsOf(kept!)]).toEqual([MIB, [1, 1]]);
});

test('writes that fit into no gap pay for evacuation, and reuse its arenas without a garbage collection', () => {
  const arenas = new Arenas();
  arenas.recycler = new Hoarder();
  const holders = Array.from({ length: 1320 }, (_, i) => allocate(arenas, 100 * 1024, 1 + (i % 255)));
  const kept = holders.filter((_, i) => i % 2 === 0);
  for (const [i, holder] of holders.entries()) if (i % 2 === 1) arenas.free(holder);
  const { residentBytes } = arenas.figures;
  for (let i = 0; i < 330; i++) {
    allocate(arenas, 200 * 1024);
    arenas.defragmentForWrites(Infinity);
  }
  // Only the first evacuation needs a new arena. Without any, it would grow by 64 MiB.
  expect(arenas.figures.residentBytes - residentBytes).toBeLessThan(34 * MIB);
  expect(kept.filter((holder) => endsOf(holder).some((end) => end !== holder.mark))).toEqual([]);
});

test.for(['written', 'freed', 'pinned'])(
  'a long extent is moved in pieces, and may be %s meanwhile',
  (change) => {
    const arenas = new Arenas();
    const other = allocate(arenas, 4 * MIB);
    const holder = allocate(arenas, 4 * MIB);
    const { bytes } = holder;
    arenas.free(other);
    beQuiet(arenas);
    arenas.defragment(MIB);
    expect([holder.bytes === bytes, arenas.figures.isDefragmenting]).toEqual([true, true]);
    if (change === 'freed') arenas.freeLater(holder);
    else if (change === 'pinned') holder.isPinned = true;
    else {
      bytes[holder.start] = 2;
      arenas.onWritten(holder, 0, 1);
    }
    while (arenas.defragment(MIB));
    if (change === 'freed') return void expect(arenas.figures.activeBytes).toBe(0);
    expect(holder.bytes === bytes).toBe(change === 'pinned');
    holder.isPinned = false;
    while (arenas.defragment(MIB));
    expect([holder.bytes === bytes, gapBytesOf(arenas)]).toEqual([false, 0]);
    expect(endsOf(holder)).toEqual([change === 'written' ? 2 : 1, 1]);
  },
);

test('an extent that is larger than an arena gets its own, which ends with it', () => {
  const arenas = new Arenas();
  const holder = allocate(arenas, 34 * MIB);
  expect(arenas.holderOf(holder.bytes.subarray(5 * MIB + 1, 6 * MIB))).toBe(holder);
  arenas.free(holder);
  expect(arenas.figures.activeBytes).toBe(0);
});
