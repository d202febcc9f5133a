/**
 * Goal: the compact table preserves items of all sizes, up to the largest key and value. Method: seeded random
 * operations on a few hundred keys are compared byte for byte with a map. Most sizes are at or near the thresholds
 * where an item's encoding changes.
 */
import { describe, expect, it } from 'vitest';
import { Prng } from '../../../../src/foundation/base/index.js';
import { KEY_BYTES_MAX } from '../../../../src/shard/protocol/command-encoding.js';
import { CompactTable } from '../../../../src/shard/store/table/compact-table.js';
import { Item } from '../../../../src/shard/store/table/item.js';
import { KeyHasher } from '../../../../src/shard/store/table/hashing.js';
import { SEGMENT_BYTES } from '../../../../src/shard/store/table/arenas.js';
import { LARGE_FROM } from '../../../../src/shard/store/table/segment-store.js';
import type { FrozenItems } from '../../../../src/shard/store/table/table.js';
import { seedsToPlay } from '../../../support/runner/run-length.js';

/** An item is large if its key and value together exceed this size. `compare` fails if `segment-store.ts` disagrees. */
const SMALL_BYTES_MAX = SEGMENT_BYTES / 8;
const VALUE_BYTES_MAX = 8 * 1024 * 1024;
const KEY_COUNT = 400;
const STEPS = 8000;
/** Extra bytes, so that keys and values can start at different offsets in the noise. */
const NOISE_SLACK = 2 ** 20;
/** A bug that leaves an item due forever must fail the test instead of hanging it. */
const REAP_ROUNDS_MAX = 10_000;

interface Key {
  readonly name: string;
  readonly bytes: Uint8Array;
  readonly hash: number;
}

interface Entry {
  readonly version: number;
  readonly expiryMs: number;
  readonly value: Uint8Array;
}

/** The items that a frozen view has yet to return. */
interface Moment {
  readonly view: FrozenItems;
  readonly left: Map<string, Entry>;
}

function nameOf(bytes: Uint8Array, start = 0, end = bytes.length): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset + start, end - start).toString('latin1');
}

function compare(item: Item, entry: Entry | undefined): void {
  const { keyStart, keyEnd, valueBytes, valueStart, valueEnd, version, expiryMs } = item;
  const sizes = `the item with ${keyEnd - keyStart} bytes of key and ${valueEnd - valueStart} of value`;
  if (entry === undefined) throw new Error(`${sizes} must not be there`);
  if (version !== entry.version || expiryMs !== entry.expiryMs)
    throw new Error(
      `${sizes} has version ${version}, expiry ${expiryMs}, not ${entry.version}, ${entry.expiryMs}`,
    );
  if (Buffer.compare(valueBytes.subarray(valueStart, valueEnd), entry.value) !== 0)
    throw new Error(`${sizes} has another value than the ${entry.value.length} bytes that were written`);
}

class Exercise {
  /** The cases that the run reached. A run that misses one is incomplete. */
  readonly reached = new Set<string>();
  private readonly prng: Prng;
  private readonly hasher: KeyHasher;
  private readonly table: CompactTable;
  private readonly items = new Map<string, Entry>();
  private readonly moments: Moment[] = [];
  /** Keys and values are slices of this. It doesn't repeat, so bytes from a wrong offset are detected. */
  private readonly noise: Uint8Array;
  private readonly keys: readonly Key[];
  private readonly found = new Item();
  private version = 0;
  private nowMs = Date.UTC(2026, 0);

  constructor(seed: number) {
    this.prng = new Prng(seed);
    this.hasher = new KeyHasher(seed);
    this.table = new CompactTable(this.hasher);
    const words = new Uint32Array((VALUE_BYTES_MAX + NOISE_SLACK) / 4);
    for (let i = 0; i < words.length; i++) words[i] = this.prng.u32();
    this.noise = new Uint8Array(words.buffer);
    this.keys = Array.from({ length: KEY_COUNT }, () => this.randomKey());
  }

  run(): void {
    for (let step = 0; step < STEPS; step++) this.step();
    while (this.moments.length > 0) this.readMoment();
    this.checkAll();
    while (this.table.maintain(1000));
    this.checkAll();
  }

  private step(): void {
    const { prng, table } = this;
    const key = prng.pick(this.keys);
    const movedBefore = table.movedItems;
    this.nowMs++;
    if (prng.chance(0.6)) this.put(key);
    else this.look(key, prng.chance(0.5));
    if (prng.chance(0.02)) table.maintain(prng.between(1, 100));
    if (table.movedItems > movedBefore) this.reached.add('moved by compaction');
    if (prng.chance(0.02)) this.reap();
    if (this.moments.length < 2 && prng.chance(0.002)) this.freeze();
    if (this.moments.length > 0) this.readMoment();
    if (prng.chance(0.001)) this.clear();
  }

  /** Often keeps the old length, so that the item can be overwritten in place. */
  private put(key: Key): void {
    const { prng, found, noise } = this;
    const oldPosition = this.look(key, false) ? found.position : -1;
    const oldLength = found.valueEnd - found.valueStart;
    const isAsLong = oldPosition >= 0 && prng.chance(0.5);
    const length = isAsLong ? oldLength : this.randomLength(key.bytes.length);
    const start = prng.below(NOISE_SLACK);
    const item = new Item();
    item.hash = key.hash;
    item.version = this.version += prng.chance(0.01) ? prng.between(1, 2 ** 24) : 1;
    item.expiryMs = this.randomExpiryMs();
    item.setKey(key.bytes, 0, key.bytes.length);
    item.setValue(noise, start, start + length);
    this.table.put(item);
    const { version, expiryMs } = item;
    this.items.set(key.name, { version, expiryMs, value: noise.subarray(start, start + length) });
    this.look(key, false);
    if (found.position === oldPosition) this.reached.add('overwritten in place');
  }

  /** Checks that a lookup agrees with the model. Removes the item if `remove` is set. */
  private look({ name, bytes, hash }: Key, remove: boolean): boolean {
    const { table, items, found } = this;
    const isThere = table.find(hash, bytes, 0, bytes.length, found);
    if (!isThere && items.has(name)) throw new Error(`a key of ${bytes.length} bytes is missing`);
    if (!isThere) return false;
    compare(found, items.get(name));
    const isLarge = bytes.length + found.valueEnd - found.valueStart > SMALL_BYTES_MAX;
    if (found.position >= LARGE_FROM !== isLarge) throw new Error('items are large from another size on');
    if (remove) this.remove(name);
    return true;
  }

  /** Removes the item that the last lookup found. */
  private remove(name: string): void {
    this.table.remove(this.found);
    this.items.delete(name);
  }

  /** Removes the expired items by hash and version, as replicas do. */
  private reap(): void {
    const { table, found, items, nowMs } = this;
    for (let round = 0; table.nextDueMs <= nowMs; round++) {
      if (round === REAP_ROUNDS_MAX) throw new Error('what is due does not end');
      for (const { hash, version } of table.due(nowMs, 5)) {
        if (!table.findVersion(hash, version, found)) throw new Error('an item that is due is not there');
        const name = nameOf(found.keyBytes, found.keyStart, found.keyEnd);
        compare(found, items.get(name));
        if (found.expiryMs === 0 || found.expiryMs > nowMs) throw new Error('an item was due too early');
        this.remove(name);
        this.reached.add('expired');
      }
    }
    for (const { expiryMs } of items.values())
      if (expiryMs !== 0 && expiryMs <= nowMs) throw new Error('an item that is due was not told');
  }

  private freeze(): void {
    this.moments.push({ view: this.table.freeze(), left: new Map(this.items) });
  }

  /** Reads a few more items from the oldest view. */
  private readMoment(): void {
    const { view, left } = this.moments[0] as Moment;
    const item = new Item();
    for (let count = this.prng.below(4); count > 0; count--) {
      if (!view.next(item)) {
        if (left.size > 0) throw new Error(`a view ended without ${left.size} of its items`);
        this.moments.shift();
        this.reached.add('view read to its end');
        return;
      }
      const name = nameOf(item.keyBytes, item.keyStart, item.keyEnd);
      compare(item, left.get(name));
      left.delete(name);
    }
  }

  private clear(): void {
    if (this.moments.length > 0) this.reached.add('cleared under a view');
    this.table.clear();
    this.items.clear();
  }

  private checkAll(): void {
    for (const key of this.keys) this.look(key, false);
    this.table.check();
    expect(this.table.itemCount).toBe(this.items.size);
  }

  /** Some keys are prefixes of other keys. */
  private randomKey(): Key {
    const { prng } = this;
    const limits = prng.chance(0.8) ? [1, 16, 64, 128, 512] : [SMALL_BYTES_MAX, KEY_BYTES_MAX];
    const length = this.near(prng.pick(limits), 1, KEY_BYTES_MAX);
    const start = prng.below(100);
    const bytes = this.noise.subarray(start, start + length);
    return { name: nameOf(bytes), bytes, hash: this.hasher.hash(bytes, 0, length) };
  }

  /** A value length, usually chosen so that the value, or the key plus the value, is at a limit. */
  private randomLength(keyLength: number): number {
    const { prng } = this;
    const near = (length: number): number => this.near(length, 0, VALUE_BYTES_MAX);
    if (prng.chance(0.5)) return near(prng.pick([0, 16, 64, 128, 512]));
    if (prng.chance(0.7)) return near(SMALL_BYTES_MAX - keyLength);
    if (prng.chance(0.6)) return prng.below(SMALL_BYTES_MAX);
    return near(prng.chance(0.9) ? SEGMENT_BYTES - keyLength : VALUE_BYTES_MAX);
  }

  private near(limit: number, min: number, max: number): number {
    return Math.min(max, Math.max(min, limit + this.prng.between(-2, 2)));
  }

  /** Returns no expiry, a time in the near future, or a time long ago, which takes more bytes to encode. */
  private randomExpiryMs(): number {
    const { prng } = this;
    if (prng.chance(0.7)) return 0;
    return prng.chance(0.9) ? this.nowMs + prng.below(2000) : prng.between(1, 1e12);
  }
}

describe('the compact table keeps every byte', () => {
  it.each([31, 32].slice(0, seedsToPlay(2)))(
    'of items at and near the sizes where their encoding changes, seed %i',
    (seed) => {
      const exercise = new Exercise(seed);
      exercise.run();
      expect([...exercise.reached].sort()).toEqual([
        'cleared under a view',
        'expired',
        'moved by compaction',
        'overwritten in place',
        'view read to its end',
      ]);
    },
  );
});
