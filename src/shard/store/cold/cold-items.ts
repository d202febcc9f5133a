/**
 * One database's cold items, which are stored on disk instead of in memory. They keep their versions and expiry times,
 * and moving an item to disk doesn't change the checksum of the shard's state. Every call is synchronous and may read
 * from disk.
 *
 * On disk, one record holds all items whose keys have the same hash (cold-records.ts).
 */
import { equalBytes } from '../../../foundation/base/index.js';
import type { ColdStore } from '../../../foundation/ports/index.js';
import { Digest } from '../table/hashing.js';
import type { Item } from '../table/item.js';
import type { FrozenItems, ItemRef } from '../table/table.js';
import { isDue } from '../table/field-expiry.js';
import { compareRecord } from '../table/tree.js';
import { ColdRecords, NO_ITEMS } from './cold-records.js';
import { END_OF_HASHES } from './cuckoo-filter.js';
import { FrozenColdItems } from './frozen-cold-items.js';

/** The number of records that one `sweep` reads. */
const SWEEP_RECORDS = 8;
/** The number of records that one `sweepDue` reads. */
const DUE_RECORDS = 64;
const NO_HASH = -1;

/**
 * The order of the items within a record. Two items may have the same version if one was moved here from another shard.
 * Even then, their order must not depend on which item a replica stored first.
 */
function inRecordOrder(a: Item, b: Item): number {
  return (
    a.version - b.version ||
    (a.expiryMs || Number.MAX_VALUE) - (b.expiryMs || Number.MAX_VALUE) ||
    compareRecord({ bytes: a.keyBytes, start: a.keyStart, end: a.keyEnd }, b.keyBytes, b.keyStart, b.keyEnd)
  );
}

export class ColdItems {
  itemCount = 0;
  /** Bytes of all keys and values. */
  contentBytes = 0;
  expiringCount = 0;
  /** The sum of the expiries in whole seconds. */
  expirySeconds = 0;
  /** The sum of all items' digests, as two 32-bit lanes (see `Digest`). */
  sumA = 0;
  sumB = 0;

  private readonly records: ColdRecords;
  private readonly views = new Set<FrozenColdItems>();
  private isRetired = false;
  private readonly digest = new Digest();
  /** Caches the last record read, because a command may look up its key several times. */
  private lastHash = NO_HASH;
  private lastItems = NO_ITEMS;
  /** The hashes that `sweep` visits next, in descending order. */
  private sweepHashes: number[] = [];
  /** `sweep` reuses `sweepHashes` only if it is called with this cursor. */
  private sweepCursor = NO_HASH;

  constructor(private readonly store: ColdStore) {
    this.records = new ColdRecords(store.createSpace());
  }

  get memoryBytes(): number {
    return this.records.filter.memoryBytes;
  }

  /** Whether any frozen (point-in-time) view of these items is being read. */
  get isFrozen(): boolean {
    return this.views.size > 0;
  }

  /**
   * The items with this hash, sorted by version. For a long value, only the length is loaded until `withValue` is
   * called.
   */
  withHash(hash: number): readonly Item[] {
    if (hash !== this.lastHash) {
      this.lastItems = this.records.read(hash);
      this.lastHash = hash;
    }
    return this.lastItems;
  }

  /** Loads the value of an item that `withHash` has returned since the last change. */
  withValue(item: Item): Item {
    return this.records.loadValue(item);
  }

  /** The item with the key `bytes[start, end)`, or null if there is none. `hash` is the key's hash. */
  find(hash: number, bytes: Uint8Array, start: number, end: number, needsValue = true): Item | null {
    for (const item of this.withHash(hash)) {
      if (equalBytes(bytes, item.keyBytes, start, end, item.keyStart, item.keyEnd))
        return needsValue ? this.withValue(item) : item;
    }
    return null;
  }

  /** Inserts the item, or replaces the one with its key. Copies the bytes. */
  put(item: Item): void {
    this.replace(item.hash, this.find(item.hash, item.keyBytes, item.keyStart, item.keyEnd), item);
  }

  /** Removes the item with the same key, if there is one. */
  remove({ hash, keyBytes, keyStart, keyEnd }: Item): void {
    const old = this.find(hash, keyBytes, keyStart, keyEnd);
    if (old !== null) this.replace(hash, old, null);
  }

  /**
   * Yields the items starting at this hash, sorted by hash and then version, in the same form as `withHash`. The items
   * must not change during the iteration.
   */
  *from(fromHash: number): Generator<Item, void> {
    const { filter } = this.records;
    for (let at = fromHash; at < END_OF_HASHES; at = filter.pageEnd(at)) {
      for (const hash of filter.hashesIn(at, filter.pageEnd(at))) yield* this.records.read(hash);
    }
  }

  /** Like `Table.sweep`, but visits only a few items. For a long value, `into` gets only the length. */
  sweep(cursor: number, into: Item, visit: () => void): number {
    const { filter } = this.records;
    const end = filter.pageEnd(cursor);
    if (cursor !== this.sweepCursor) this.sweepHashes = [...filter.hashesIn(cursor, end)].reverse();
    for (const hash of this.sweepHashes.splice(-SWEEP_RECORDS)) {
      for (const item of this.records.read(hash)) {
        into.show(item);
        visit();
      }
    }
    into.release();
    this.sweepCursor = this.sweepHashes.at(-1) ?? NO_HASH;
    return this.sweepCursor === NO_HASH ? end % END_OF_HASHES : this.sweepCursor;
  }

  /** Like `Table.due`, but expiry times are rounded up to a whole second. */
  due(nowMs: number, countMax: number): ItemRef[] {
    return this.dueAmong(this.records.filter.due(nowMs, countMax), nowMs).slice(0, countMax);
  }

  /** Like `Table.sweepDue`, with a hash as the cursor. For a long value, `into` gets only the length. */
  sweepDue(cursor: number, nowMs: number, into: Item, visit: () => void): number {
    const { hashes, end } = this.records.filter.dueFrom(cursor, nowMs);
    for (const item of this.dueAmong(hashes.slice(0, DUE_RECORDS), nowMs)) {
      into.show(item);
      visit();
    }
    into.release();
    return hashes[DUE_RECORDS] ?? end % END_OF_HASHES;
  }

  private dueAmong(hashes: readonly number[], nowMs: number): Item[] {
    return hashes.flatMap((hash) => this.records.read(hash)).filter((item) => isDue(item, nowMs));
  }

  get nextDueMs(): number {
    return this.records.filter.nextDueMs;
  }

  freeze(): FrozenItems {
    const unpin = this.store.pin?.();
    const view = new FrozenColdItems(this.records, this.store, (over) => {
      this.views.delete(over);
      if (this.isRetired && !this.isFrozen) this.records.drop();
      unpin?.();
    });
    this.views.add(view);
    return view;
  }

  /** Drops the references to the last record read, which may hold a long value. */
  forget(): void {
    this.lastHash = NO_HASH;
    this.lastItems = NO_ITEMS;
    this.digest.forget();
  }

  /** Deletes the items as soon as no frozen view needs them. Afterward, only `cutOffViews` may be called. */
  retire(): void {
    this.isRetired = true;
    if (!this.isFrozen) this.records.drop();
  }

  cutOffViews(): void {
    for (const view of this.views) view.cutOff();
  }

  private replace(hash: number, old: Item | null, item: Item | null): void {
    const { records } = this;
    const before = this.withHash(hash);
    for (const view of this.views) view.beforeChange(hash, before);
    const after = before.filter((each) => each !== old);
    if (old !== null) {
      this.count(old, -1);
      records.deleteValue(old);
    }
    if (item !== null) {
      this.count(item, 1);
      after.push(item);
    }
    after.sort(inRecordOrder);
    if (after.length === 0) records.delete(hash);
    else records.write(hash, after, item === null ? NO_ITEMS : [item]);
    this.forget();
  }

  private count(item: Item, change: 1 | -1): void {
    const { digest } = this;
    digest.ofItem(item);
    this.sumA = (this.sumA + change * digest.a) >>> 0;
    this.sumB = (this.sumB + change * digest.b) >>> 0;
    this.itemCount += change;
    this.contentBytes += change * (item.keyEnd - item.keyStart + item.valueEnd - item.valueStart);
    if (item.expiryMs === 0) return;
    this.expiringCount += change;
    this.expirySeconds += change * Math.floor(item.expiryMs / 1000);
  }
}
