/**
 * Checks that memory that tables free returns to their shared pool. The tests fill and empty their own pools, and
 * shrink a table whose pages must still be found after their frames move.
 *
 * This file needs its own process, because unit tests share modules and leave tables in the pool that it measures.
 */
import { describe, expect, test } from 'vitest';
import { CompactTable } from '../../../src/shard/store/table/compact-table.js';
import { Digest, KeyHasher } from '../../../src/shard/store/table/hashing.js';
import { Item } from '../../../src/shard/store/table/item.js';
import {
  FramePool,
  FrameSlot,
  Arenas,
  SHARED_FRAMES,
  type FrameOwner,
} from '../../../src/shard/store/table/arenas.js';
import { SegmentStore } from '../../../src/shard/store/table/segment-store.js';

/** Free frames that the pool keeps: two slots' worth. */
const FREE_FRAMES_MAX = 32;

/** Owns frames, and writes a marker into each. */
class Owner implements FrameOwner {
  readonly frames = new Map<number, number>();

  constructor(private readonly pool: FramePool) {}

  add(mark: number): void {
    const frame = this.pool.allocate(this);
    this.frames.set(frame, mark);
    this.pool.wordsOf(frame)[(frame % 16) * 1024] = mark;
  }

  moveFrame(frame: number): void {
    const mark = this.frames.get(frame)!;
    expect(this.pool.wordsOf(frame)[(frame % 16) * 1024]).toBe(mark);
    this.add(mark);
    this.frames.delete(frame);
    this.pool.free(frame);
  }
}

function slotsOf(pool: FramePool): number {
  return pool.slots.filter((arena) => arena !== null).length;
}

test('arenas that grow in bulk double their buffers, and drop the unused ones afterwards', () => {
  const arenas = new Arenas();
  const buffers = new Set<Uint8Array>();
  const addArena = (): number | undefined => {
    for (const { size } = buffers; buffers.size === size;) {
      const slot = new FrameSlot();
      arenas.allocate(slot);
      buffers.add(slot.bytes);
    }
    return arenas['reserve']?.length;
  };
  arenas.growInBulk(true);
  expect(Array.from({ length: 6 }, addArena)).toEqual([0, 0, 1, 0, 3, 2]);
  arenas.growInBulk(false);
  expect(addArena()).toBeUndefined();
});

describe('frames of the index', () => {
  test('when most are free, the rest are moved together one at a time', () => {
    const pool = new FramePool(new Arenas());
    const owner = new Owner(pool);
    for (let n = 0; n < 1600; n++) owner.add(n);
    for (const [frame, mark] of [...owner.frames]) {
      if (mark % 8 === 0) continue;
      owner.frames.delete(frame);
      pool.free(frame);
    }
    expect(slotsOf(pool)).toBe(100);
    let steps = 0;
    while (pool.reclaim()) steps++;
    expect(steps).toBeLessThanOrEqual(400); // some frames move into memory that is emptied next
    expect(slotsOf(pool) * 16).toBeLessThanOrEqual(200 + FREE_FRAMES_MAX + 16);
    expect([...owner.frames.values()].sort((a, b) => a - b)).toEqual(
      Array.from({ length: 200 }, (_, n) => n * 8),
    );
  });

  test('the frames of a dropped table are freed a few at a time, and used again', () => {
    const pool = new FramePool(new Arenas());
    const owner = new Owner(pool);
    for (let n = 0; n < 300; n++) owner.add(n);
    pool.retire([...owner.frames.keys()]);
    expect(pool.usedCount).toBe(300);
    expect(pool.reclaimRetired()).toBe(true);
    expect(pool.usedCount).toBe(300 - 64);
    while (pool.reclaim());
    expect(pool.usedCount).toBe(0);
    expect(slotsOf(pool) * 16).toBeLessThanOrEqual(FREE_FRAMES_MAX);
  });
});

test('a table that shrank finds everything after its frames were moved', () => {
  const hasher = new KeyHasher(5);
  const table = new CompactTable(hasher);
  const item = new Item();
  const key = new Uint8Array(4);
  const words = new DataView(key.buffer);
  const find = (n: number): boolean => {
    words.setUint32(0, n);
    return table.find(hasher.hash(key, 0, 4), key, 0, 4, item);
  };
  for (let n = 0; n < 60_000; n++) {
    words.setUint32(0, n);
    item.hash = hasher.hash(key, 0, 4);
    item.version = n + 1;
    item.setKey(key, 0, 4);
    item.setValue(key, 0, 4);
    table.put(item);
  }
  const slotsBefore = slotsOf(SHARED_FRAMES);
  for (let n = 0; n < 60_000; n++) if (n % 10 !== 0 && find(n)) table.remove(item);
  while (table.maintain(200)) if (table.itemCount !== 6000) throw new Error('an item went');
  expect(slotsOf(SHARED_FRAMES)).toBeLessThan(slotsBefore);
  table.check();
  for (let n = 0; n < 60_000; n++) if (find(n) !== (n % 10 === 0)) throw new Error(`key ${n}`);
});

test('segments of a table that was cleared under a view go back when the view is released', () => {
  const arenas = new Arenas();
  const store = new SegmentStore(arenas);
  const item = new Item();
  const digest = new Digest();
  item.version = 1;
  digest.ofItem(item);
  store.add(item, digest, 0);
  const view = store.freeze();
  store.retire();
  expect(arenas.reclaimFreed()).toBe(false);
  view.release();
  expect(arenas.reclaimFreed()).toBe(true);
});

test('a sweep keeps no reference to memory that was moved since', () => {
  const hasher = new KeyHasher(5);
  const table = new CompactTable(hasher);
  const item = new Item();
  const key = new Uint8Array(4);
  item.hash = hasher.hash(key, 0, 4);
  item.version = 1;
  item.setKey(key, 0, 4);
  table.put(item);
  const swept = new Item();
  let length = 0;
  table.sweep(0, swept, () => (length = swept.keyBytes.length));
  expect(length).toBeGreaterThan(4); // an arena's bytes
  expect([swept.keyBytes.length, swept.valueBytes.length]).toEqual([0, 0]);
});
