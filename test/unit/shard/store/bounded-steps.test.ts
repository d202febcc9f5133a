/**
 * Every step does a bounded amount of work, however large the table is. Work is counted rather than timed: items
 * visited, and slots and frames freed in one call.
 */
import { describe, expect, test } from 'vitest';
import { CompactTable } from '../../../../src/shard/store/table/compact-table.js';
import { UseTable } from '../../../../src/shard/store/eviction/use-table.js';
import { Item } from '../../../../src/shard/store/table/item.js';
import { KeyHasher } from '../../../../src/shard/store/table/hashing.js';
import { FramePool, Arenas } from '../../../../src/shard/store/table/arenas.js';
import { SegmentStore } from '../../../../src/shard/store/table/segment-store.js';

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

test('the table of uses is resized in slices, and keeps all usages meanwhile', () => {
  const PAGES = 1024;
  const hashes = Array.from({ length: 20 * PAGES }, (_, n) => n * 209_715);
  let sweeps = 0;
  const source = {
    itemCount: hashes.length,
    sweep(page: number, into: Item, visit: () => void): number {
      sweeps++;
      for (into.hash of hashes.slice(20 * page, 20 * page + 20)) visit();
      return (page + 1) % PAGES;
    },
  };
  const uses = new UseTable('lfu', source, 1);
  for (const hash of hashes) uses.merge(hash, 50);
  const knownCount = (): number => hashes.filter((hash) => uses.usageOf(hash) === 50).length;
  source.itemCount *= 2;
  for (let step = 0; sweeps < PAGES; step++) {
    const before = sweeps;
    uses.onTime(step);
    expect(sweeps - before).toBeLessThanOrEqual(256);
    expect(knownCount()).toBe(hashes.length);
  }
  expect(uses.memoryBytes).toBeLessThan(5 * source.itemCount);
});
