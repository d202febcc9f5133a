/**
 * Every step does a bounded amount of work, however large the table is. Work is counted rather than timed: items
 * visited, slots and frames freed, and sketch buckets moved or halved in one call.
 */
import { describe, expect, test } from 'vitest';
import { CompactTable } from '../../../src/store/table/compact-table.js';
import { FrequencySketch } from '../../../src/store/eviction/frequency-ranking.js';
import { Item } from '../../../src/store/table/item.js';
import { KeyHasher } from '../../../src/store/table/hashing.js';
import { FramePool, Arenas } from '../../../src/store/table/arenas.js';
import { RecencySketch } from '../../../src/store/eviction/recency-ranking.js';
import { SegmentStore } from '../../../src/store/table/segment-store.js';
import { MOVED_BUCKETS } from '../../../src/store/eviction/sketch-buckets.js';

/** The limit from `compact-table.ts`, plus the rest of a page. */
const DUE_ITEMS_MAX = 256 + 100;
/** How many cleared slots, and how many frames, one write reclaims. */
const RELAX_MAX = 64;

/** A table with four-byte keys. */
class Numbers {
  readonly hasher = new KeyHasher(3);
  readonly table = new CompactTable(this.hasher);
  private readonly key = new Uint8Array(4);
  private readonly value = new Uint8Array(100);
  private readonly item = new Item();
  private readonly found = new Item();
  private version = 0;

  set(n: number, expiryMs = 0): void {
    const { item } = this;
    item.hash = this.hashOf(n);
    item.version = ++this.version;
    item.expiryMs = expiryMs;
    item.setKey(this.key, 0, 4);
    item.setValue(this.value, 0, 100);
    this.table.put(item);
  }

  remove(n: number): void {
    if (this.table.find(this.hashOf(n), this.key, 0, 4, this.found)) this.table.remove(this.found);
  }

  /** Removes an item by hash and version. Returns whether it existed. */
  removeNamed(hash: number, version: number): boolean {
    if (!this.table.findVersion(hash, version, this.found)) return false;
    this.table.remove(this.found);
    return true;
  }

  private hashOf(n: number): number {
    new DataView(this.key.buffer).setUint32(0, n);
    return this.hasher.hash(this.key, 0, 4);
  }
}

/** How often a method runs while `run` does. */
function countCalls<Name extends string>(
  prototype: Record<Name, (...args: never[]) => unknown>,
  name: Name,
  run: (calls: () => number) => void,
): void {
  const original = prototype[name];
  let calls = 0;
  prototype[name] = function (this: unknown, ...args: never[]) {
    calls++;
    return original.apply(this, args);
  };
  try {
    run(() => calls);
  } finally {
    prototype[name] = original;
  }
}

describe('searching for expired items', () => {
  const COUNT = 20_000;

  test('visits a bounded number of items, even when no expired one is left', () => {
    const numbers = new Numbers();
    for (let n = 0; n < COUNT; n++) numbers.set(n, n % 2 === 0 ? 1000 : 9000);
    // Every page's expiry bound is now too early, and `due` has to discover that.
    for (let n = 0; n < COUNT; n += 2) numbers.remove(n);
    countCalls(SegmentStore.prototype, 'dueMsAt', (looked) => {
      let calls = 0;
      for (; numbers.table.nextDueMs <= 1000; calls++) {
        const before = looked();
        expect(numbers.table.due(1000, 256)).toEqual([]);
        expect(looked() - before).toBeLessThanOrEqual(DUE_ITEMS_MAX);
      }
      expect(calls).toBeGreaterThan(3);
    });
    expect(numbers.table.nextDueMs).toBe(9000);
  });

  test('finds all expired items over several calls, even if a page has few of them', () => {
    const numbers = new Numbers();
    for (let n = 0; n < COUNT; n++) numbers.set(n, n % 40 === 0 ? 1000 : 9000);
    let reaped = 0;
    countCalls(SegmentStore.prototype, 'dueMsAt', (looked) => {
      while (numbers.table.nextDueMs <= 1000) {
        const before = looked();
        const names = numbers.table.due(1000, 256);
        expect(looked() - before).toBeLessThanOrEqual(DUE_ITEMS_MAX);
        for (const { hash, version } of names) if (numbers.removeNamed(hash, version)) reaped++;
      }
    });
    expect(reaped).toBe(COUNT / 40);
    numbers.table.check();
  });
});

test('after a clear every write frees a bounded part of the cleared memory', () => {
  const numbers = new Numbers();
  for (let n = 0; n < 60_000; n++) numbers.set(n);
  numbers.table.clear();
  let most = 0;
  let all = 0;
  countCalls(Arenas.prototype, 'free', (slots) => {
    countCalls(FramePool.prototype, 'free', (frames) => {
      for (let n = 0; n < 3000; n++) {
        const before = slots() + frames();
        numbers.set(n);
        most = Math.max(most, slots() + frames() - before);
      }
      all = slots() + frames();
    });
  });
  expect(most).toBeLessThanOrEqual(2 * RELAX_MAX + RELAX_MAX / 16); // frames may empty slots of their own
  expect(all).toBeGreaterThan(100);
  numbers.table.check();
});

describe('the frequency sketch', () => {
  const SIZE = 20_000;
  const hashOf = (n: number): number => Math.imul(n + 1, 0x9e3779b1) >>> 0;

  test('is resized in slices, and keeps all frequencies meanwhile', () => {
    const sketch = new FrequencySketch(SIZE, 1e9, 1);
    for (let n = 0; n < SIZE / 4; n++) sketch.learn(hashOf(n), 9);
    const known = (): number => {
      let count = 0;
      for (let n = 0; n < SIZE / 4; n++) if (sketch.estimate(hashOf(n)) >= 9) count++;
      return count;
    };
    const before = known();
    sketch.resize(2 * SIZE);
    expect([sketch.isMoving, sketch.movedBuckets]).toEqual([true, 0]);
    let steps = 0;
    for (; sketch.isMoving; steps++) {
      const moved = sketch.movedBuckets;
      sketch.add(hashOf(0));
      expect(sketch.movedBuckets - moved).toBeLessThanOrEqual(MOVED_BUCKETS);
      if (steps % 500 === 0) expect(known()).toBe(before);
    }
    expect(steps).toBeGreaterThan(100);
    expect(known()).toBe(before);
    sketch.resize(SIZE / 2);
    while (sketch.isMoving) sketch.advance(1000);
    expect(known()).toBeGreaterThan(before / 2);
  });

  test('is halved in slices, even when another replica reports many reads at once', () => {
    const sketch = new FrequencySketch(10 * SIZE, 1000, 1);
    for (let n = 0; n < SIZE; n++) sketch.learn(hashOf(n), 8);
    sketch.advance(1_000_000);
    let most = 0;
    for (let frame = 0; frame < 100 && sketch.halvedBuckets < 50_000; frame++) {
      const before = sketch.halvedBuckets;
      sketch.advance(1_000_000);
      most = Math.max(most, sketch.halvedBuckets - before);
    }
    expect(most).toBe(8192);
    expect(sketch.halvedBuckets).toBe(50_000);
    expect(sketch.estimate(hashOf(3))).toBe(4);
  });
});

test('the recency sketch is resized and swept in slices', () => {
  const SIZE = 20_000;
  const hashOf = (n: number): number => Math.imul(n + 1, 0x9e3779b1) >>> 0;
  const sketch = new RecencySketch(SIZE);
  for (let n = 0; n < SIZE / 4; n++) sketch.touch(hashOf(n));
  for (let i = 0; i < 10; i++) sketch.tick();
  sketch.resize(2 * SIZE);
  let steps = 0;
  for (; sketch.isMoving; steps++) {
    const before = sketch.movedBuckets;
    sketch.touch(hashOf(SIZE));
    expect(sketch.movedBuckets - before).toBeLessThanOrEqual(MOVED_BUCKETS);
    expect(sketch.age(hashOf(7))).toBe(10);
  }
  expect(steps).toBeGreaterThan(100);
  for (let i = 0; i < 120; i++) sketch.tick();
  expect(sketch.age(hashOf(7))).toBe(130); // out of date, not swept yet
  for (let i = 0; i < 2 * SIZE; i++) {
    const before = sketch.sweptBuckets;
    sketch.sweep();
    expect(sketch.sweptBuckets - before).toBeLessThanOrEqual(2);
  }
  expect(sketch.age(hashOf(7))).toBe(128);
});
