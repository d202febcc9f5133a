/**
 * A hash table with about 9 bytes of overhead per item. Items are stored in segments (`segment-store.ts`) and found
 * through an index (`page-index.ts`). For each item, the index holds a tag (8 bits of the key's hash) and a 32-bit
 * position. See docs/design/data.md#the-table for the rationale.
 *
 *   hash of key -> index page -> tag -> position -> segment: head | version | lengths | expiry | key | value
 *
 * The table grows and shrinks in small steps: a write splits one page or merges two, and compaction moves a few items.
 * A frozen view is a point-in-time view of the table (`freeze`). An updated item is overwritten in place if it fits and
 * no frozen view needs the old bytes. Otherwise it gets a new position and the old bytes are kept, so that views can
 * read them while writes continue.
 */
import { assert, must } from '../../../foundation/base/index.js';
import { SEGMENT_BYTES, SHARED_ARENAS, SHARED_FRAMES } from './arenas.js';
import { Digest, STRIPED_BYTES_MIN } from './hashing.js';
import { Item, ITEM_CHARGE_BYTES, savedBytesOf, STRING_TYPE } from './item.js';
import {
  BorrowedValue,
  DeferredDigests,
  isWorthBorrowing,
  PiecewiseDigest,
  type FrozenLargeItems,
  type LargeItem,
} from './large-items.js';
import { compareRecord, forgetPages, type Forest } from './tree.js';
import { dueMsOf } from './field-expiry.js';
import type { LargeBuffer, RequestHolds } from './large-buffers.js';
import { LifetimeCharges, lifetimeOf, type Lifetime } from './lifetimes.js';
import { reclaimPages } from './pages.js';
import { DuePages, PageIndex } from './page-index.js';
import { UNTIDY_TABLES, type UntidyTable } from './reclaim.js';
import {
  ItemLayout,
  LARGE_FROM,
  SegmentStore,
  SMALL_BYTES_MAX,
  type FrozenSegments,
  type Segment,
} from './segment-store.js';
import { ANY_VERSION, type FrozenItems, type ItemRef, type Table } from './table.js';
import { UnindexedItems } from './unindexed-items.js';

/** The exclusive upper bound for hashes. */
const HASH_COUNT = 2 ** 32;
/**
 * Limits a search for expired items (`due`). Once the search has inspected this many items, it finishes the current
 * page and stops. Each item may cost one or two cache misses. The limit counts items instead of pages, because a page
 * of equal hashes can hold any number of items.
 */
const DUE_ITEMS_MAX = 256;
/** Once per this many writes, a table frees some frames of dropped indexes, and checks how much garbage it has. */
const RECLAIM_WRITES = 64;

/**
 * Versions come from one counter for the whole shard. If the counter grew by n between an item's last two writes, it
 * will probably grow by about n again before the next one. An overwrite in place needs the new version to fit in the
 * item's variable-width version field. So the field is made wide enough for the version to grow by this multiple of n.
 */
const AHEAD_RATIO = 2;
/** The value of `lookupSlot` if the table has changed since the last `find`. */
const NO_LOOKUP = -2;

/** How much of an item `prefetch` loads. The CPU's own prefetcher follows a longer value. */
const PREFETCHED_ITEM_BYTES = 192;
/** A sweep loads only the start of each item, which has its key. */
const PREFETCHED_KEY_BYTES = 64;
/** Scratch space for all tables. Positions that don't fit are not prefetched. */
const prefetchedPositions = new Uint32Array(128);

/** Hashes a key to 32 bits, as a signed integer. */
export interface KeyHash {
  hash32(bytes: Uint8Array, start: number, end: number): number;
}

export class CompactTable implements Table, UntidyTable {
  itemCount = 0;
  contentBytes = 0;
  savedBytes = 0;
  charges = new LifetimeCharges();
  expiringCount = 0;
  /** The sum of the expiry times. It is kept in whole seconds so that it stays exact for any number of items. */
  private expirySeconds = 0;
  /** The sums of the items' digests, excluding the items in `unsummed` and `borrowing`. */
  private lanes = { a: 0, b: 0 };
  private readonly unsummed = new DeferredDigests();
  /** Positions of the items whose values are still served from their original buffers (`BorrowedValue`). */
  private readonly borrowing = new Set<number>();

  /** A scratch view for the table's own use. */
  private readonly scratch = new Item();
  /** A scratch view for computing the hashes that the index requests. */
  private readonly hashed = new Item();
  private store: SegmentStore;
  private index: PageIndex;
  private compaction: Compaction;
  private duePages = new DuePages();
  private unindexed: UnindexedItems;
  private writes = 0;
  private writesAtPoll = 0;
  private hasReapedSincePoll = false;
  /** The key's slot in the index page that the last `find` opened, or -1 if the key is absent. */
  private lookupSlot = NO_LOOKUP;
  private readonly views = new Set<FrozenTable>();
  /** Stores that were cleared but still have open views. */
  private cleared: SegmentStore[] = [];
  private readonly digest = new Digest();
  /**
   * The digest for items that are replaced or removed. It is separate from `digest` because each digest caches a view
   * of the last buffer it read.
   */
  private readonly oldDigest = new Digest();

  constructor(
    private readonly hasher: KeyHash,
    private readonly holds: RequestHolds | null = null,
  ) {
    this.store = new SegmentStore(SHARED_ARENAS, undefined, holds);
    this.index = this.createIndex();
    this.unindexed = new UnindexedItems(this.index);
    this.compaction = this.createCompaction();
  }

  find(hash: number, bytes: Uint8Array, start: number, end: number, into: Item): boolean {
    const slot = (this.lookupSlot = this.locate(hash | 0, bytes, start, end));
    if (slot < 0) return false;
    this.store.view(this.index.positionAt(slot) | 0, into);
    into.hash = hash >>> 0;
    return true;
  }

  findAtLookup(item: Item, into: Item): boolean {
    assert(this.lookupSlot !== NO_LOOKUP, 'the table has changed since the lookup');
    if (this.lookupSlot < 0) return false;
    this.store.view(this.index.positionAt(this.lookupSlot) | 0, into);
    into.hash = item.hash;
    return true;
  }

  prefetch(hashes: readonly number[], count: number): void {
    const { index } = this;
    this.lookupSlot = NO_LOOKUP;
    index.prefetch(hashes, 0, count);
    let found = 0;
    for (let i = 0; i < count; i++) {
      const hash = hashes[i] as number;
      index.open(hash);
      const slot = index.match(hash, 0);
      if (slot >= 0 && found < prefetchedPositions.length)
        prefetchedPositions[found++] = index.positionAt(slot);
    }
    this.store.prefetch(prefetchedPositions, found, PREFETCHED_ITEM_BYTES);
  }

  findVersion(hash: number, version: number, into: Item, isWanted?: () => boolean): boolean {
    // The hash and version come from the log, so the hash may be any number and may not match the item's key.
    if (hash >= HASH_COUNT) return false;
    const { index, store } = this;
    let found = -1;
    index.open(hash);
    for (let slot = index.match(hash, 0); slot >= 0; slot = index.match(hash, slot + 1)) {
      const position = index.positionAt(slot);
      if (store.versionOf(position) !== version && version !== ANY_VERSION) continue;
      store.view(position, into);
      if (this.hashAt(position, into) !== hash) continue;
      into.hash = hash;
      if (isWanted?.() === false) continue;
      if (found < 0 || this.breakTie(position, found) < 0) found = position;
    }
    if (found < 0) return false;
    store.view(found, into);
    into.hash = hash;
    return true;
  }

  /**
   * Orders two items with the same hash and version, regardless of their positions. Two items can have the same version
   * if one was migrated from another shard.
   */
  private breakTie(a: number, b: number): number {
    const [first, second] = [new Item(), new Item()];
    this.store.view(a, first);
    this.store.view(b, second);
    const key = { bytes: first.keyBytes, start: first.keyStart, end: first.keyEnd };
    return (
      (first.expiryMs || Number.MAX_VALUE) - (second.expiryMs || Number.MAX_VALUE) ||
      compareRecord(key, second.keyBytes, second.keyStart, second.keyEnd)
    );
  }

  put(item: Item): void {
    this.lookupSlot = this.locate(item.hash | 0, item.keyBytes, item.keyStart, item.keyEnd);
    this.putAtLookup(item);
  }

  putAtLookup(item: Item): void {
    const { index, store, digest, scratch, lookupSlot } = this;
    const { expiryMs } = item;
    const dueMs = dueMsOf(item);
    assert(lookupSlot !== NO_LOOKUP, 'put without a lookup before it');
    this.lookupSlot = NO_LOOKUP;
    // `item` may point to the old bytes, which are zeroed below.
    this.charges.add(lifetimeOf(item), contentBytesOf(item) + ITEM_CHARGE_BYTES);
    this.savedBytes += savedBytesOf(item);
    const isBorrowed = isWorthBorrowing(item);
    // The digest needs this view anyway, and it makes the copy faster.
    if (!isBorrowed && item.forest === null && item.valueEnd - item.valueStart >= STRIPED_BYTES_MIN)
      item.valueView ??= digest.viewOf(item.valueBytes);
    if (isBorrowed) {
      this.putBorrowed(item, lookupSlot);
    } else if (lookupSlot >= 0) {
      const old = index.positionAt(lookupSlot);
      store.view(old | 0, scratch);
      const { version } = scratch;
      this.uncount(scratch);
      digest.ofItem(item);
      if (item.forest !== null && scratch.forest !== null) {
        store.large.replaceForest(old - LARGE_FROM, item, digest);
      } else if (!store.overwrite(old, item)) {
        // `item` may point to the old bytes, so it must be copied before they are zeroed.
        const versionsAhead = AHEAD_RATIO * (item.version - version);
        index.setPosition(lookupSlot, store.add(item, digest, versionsAhead));
        store.delete(old);
      }
    } else {
      digest.ofItem(item);
      index.insert(item.hash | 0, store.add(item, digest));
    }
    this.itemCount++;
    this.contentBytes += contentBytesOf(item);
    if (!isBorrowed) this.count(digest);
    if (dueMs !== 0) {
      if (expiryMs !== 0) this.countExpiry(expiryMs, 1);
      this.duePages.lower(index.page, dueMs);
    }
    if (index.wantsSplit) this.split();
    this.afterWrite();
  }

  private putBorrowed(item: Item, slot: number): void {
    const { index, store, scratch } = this;
    const old = slot < 0 ? -1 : index.positionAt(slot);
    if (old >= 0) {
      store.view(old, scratch);
      this.uncount(scratch);
    }
    const value = new BorrowedValue(item);
    const position = LARGE_FROM + store.large.add(item, value.digest, value);
    this.borrowing.add(position);
    if (old < 0) return index.insert(item.hash | 0, position);
    index.setPosition(slot, position);
    store.delete(old);
  }

  get isBorrowing(): boolean {
    return this.borrowing.size > 0;
  }

  get hasBacklog(): boolean {
    return this.isBorrowing || this.unsummed.isFull;
  }

  finishPiece(): void {
    const [position] = this.borrowing;
    if (position !== undefined) this.copyPiece(position);
    else if (this.unsummed.count > 0) this.hashPiece();
  }

  private copyPiece(position: number): void {
    const large = this.store.large.at(position - LARGE_FROM);
    const value = must(large.borrowed, 'a borrowed value');
    if (!value.copyPiece(large.buffer)) return;
    this.store.large.releaseBorrowed(large);
    large.borrowed = null;
    this.borrowing.delete(position);
    this.countDeferred(large, value.digest);
  }

  canEdit(item: Item): boolean {
    // Check the item's size instead of whether it is stored as a large item, so that all replicas agree. A replica with
    // no free segment stores even a small item as a large item.
    return contentBytesOf(item) > SMALL_BYTES_MAX && item.type === STRING_TYPE;
  }

  forestToEdit(item: Item): Forest {
    return this.store.large.forestToEdit(item.position - LARGE_FROM);
  }

  *prepareEdit(position: number, offset: number, valueLength: number): Generator<undefined, void> {
    while (this.borrowing.has(position)) {
      this.copyPiece(position);
      yield;
    }
    yield* this.store.large.prepareEdit(position - LARGE_FROM, offset, valueLength);
  }

  edit(
    position: number,
    version: number,
    offset: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    valueLength: number,
  ): Lifetime {
    const { store, scratch, unsummed } = this;
    this.lookupSlot = NO_LOOKUP;
    assert(position >= LARGE_FROM, 'only a large item can be edited');
    while (this.borrowing.has(position)) this.copyPiece(position);
    store.view(position, scratch);
    this.uncount(scratch);
    store.large.edit(position - LARGE_FROM, version, offset, bytes, start, end, valueLength);
    this.itemCount++;
    if (scratch.expiryMs !== 0) this.countExpiry(scratch.expiryMs, 1);
    const length = scratch.keyEnd - scratch.keyStart + valueLength;
    this.contentBytes += length;
    // The value may be in another buffer now.
    store.view(position, scratch);
    const lifetime = lifetimeOf(scratch);
    this.charges.add(lifetime, length + ITEM_CHARGE_BYTES);
    unsummed.add(position, length);
    this.afterWrite();
    return lifetime;
  }

  get averageExpiryMs(): number {
    return this.expiringCount === 0 ? 0 : Math.round((this.expirySeconds / this.expiringCount) * 1000);
  }

  get sumA(): number {
    this.sumUpAll();
    return this.lanes.a;
  }

  get sumB(): number {
    this.sumUpAll();
    return this.lanes.b;
  }

  get isSummed(): boolean {
    return this.unsummed.count === 0 && !this.isBorrowing;
  }

  beginLoad(itemCount: number): void {
    this.unindexed.expect(itemCount);
  }

  load(item: Item, buffer?: LargeBuffer): void {
    const { digest, index, unindexed } = this;
    const { expiryMs } = item;
    const hash = item.hash | 0;
    digest.ofLoadedItem(item);
    this.count(digest);
    this.itemCount++;
    this.contentBytes += contentBytesOf(item);
    this.charges.add(lifetimeOf(item), contentBytesOf(item) + ITEM_CHARGE_BYTES);
    this.savedBytes += savedBytesOf(item);
    if (expiryMs !== 0) this.countExpiry(expiryMs, 1);
    const dueMs = dueMsOf(item);
    if (dueMs !== 0) this.duePages.lower(index.directory.pageOf(hash), dueMs);
    const position =
      buffer === undefined
        ? this.store.add(item, digest)
        : LARGE_FROM + this.store.large.adopt(item, buffer.keep(), digest);
    unindexed.add(hash, position | 0);
    if (index.wantsSplit) this.split();
    this.afterWrite();
  }

  endLoad(): void {
    this.unindexed.finish();
    this.lookupSlot = NO_LOOKUP;
  }

  remove(item: Item, isExpired = false): void {
    const { index, store } = this;
    const { position } = item;
    const hash = item.hash | 0;
    this.lookupSlot = NO_LOOKUP;
    index.open(hash);
    const slot = index.slotOf(hash, position);
    assert(store.versionOf(position) === item.version, 'the item to remove was replaced since it was found');
    this.uncount(item);
    index.removeAt(slot);
    store.delete(position);
    if (index.wantsMerge) this.merge();
    this.afterWrite(isExpired);
  }

  close(): void {
    for (const view of this.views) view.cutOff();
    this.clear();
  }

  clear(): void {
    this.lookupSlot = NO_LOOKUP;
    if (this.views.size > 0) this.cleared.push(this.store);
    const { large } = this.store;
    for (const position of this.borrowing) large.releaseBorrowed(large.at(position - LARGE_FROM));
    UNTIDY_TABLES.delete(this);
    this.store.retire();
    this.index.retire();
    this.store = new SegmentStore(SHARED_ARENAS, undefined, this.holds);
    this.index = this.createIndex();
    this.compaction = this.createCompaction();
    this.duePages = new DuePages();
    this.unindexed = new UnindexedItems(this.index);
    this.itemCount = 0;
    this.contentBytes = 0;
    this.savedBytes = 0;
    this.charges = new LifetimeCharges();
    this.expiringCount = this.expirySeconds = 0;
    this.unsummed.clear();
    this.borrowing.clear();
    this.lanes.a = this.lanes.b = 0;
  }

  scan(fromHash: number, into: Item, visit: () => boolean): void {
    for (let at = fromHash; at < HASH_COUNT; at = this.pageEnd(at)) {
      this.index.open(at);
      for (const { position, hash } of this.sortedFrom(at)) {
        this.store.view(position, into);
        into.hash = hash;
        if (!visit()) return;
      }
    }
  }

  visitHuge(into: Item, visit: () => void): void {
    for (const number of this.store.large.huge) {
      this.store.view(LARGE_FROM + number, into);
      visit();
    }
    into.release();
  }

  sweep(cursor: number, into: Item, visit: () => void): number {
    const { index, store, hasher } = this;
    index.open(cursor);
    const count = Math.min(index.count, prefetchedPositions.length);
    for (let slot = 0; slot < count; slot++) prefetchedPositions[slot] = index.positionAt(slot);
    store.prefetch(prefetchedPositions, count, PREFETCHED_KEY_BYTES);
    for (let slot = 0; slot < index.count; slot++) {
      store.view(index.positionAt(slot), into);
      into.hash = hasher.hash32(into.keyBytes, into.keyStart, into.keyEnd) >>> 0;
      visit();
    }
    // The caller keeps `into` until its next sweep, which may be much later, so `into` must not keep an arena alive.
    into.release();
    return this.pageEnd(cursor) % HASH_COUNT;
  }

  freeze(): FrozenItems {
    // A view can hold only the table's own buffers. In practice, the caller has read the sums, which copies the values.
    while (this.isBorrowing) this.finishPiece();
    this.compaction.onFreeze();
    const view = new FrozenTable(this.store.freeze(), this.store.large.freeze(), (over) => {
      this.views.delete(over);
      if (this.views.size === 0) this.cleared = [];
      this.listIfUntidy();
    });
    this.views.add(view);
    return view;
  }

  get nextDueMs(): number {
    return this.duePages.leastMs;
  }

  due(nowMs: number, countMax: number): ItemRef[] {
    const found: ItemRef[] = [];
    const { duePages, scratch } = this;
    const add = (): void => {
      if (found.length < countMax) found.push({ hash: scratch.hash, version: scratch.version });
    };
    let page = duePages.leastMs > nowMs ? -1 : duePages.nextPage(0, nowMs);
    for (let looked = 0; page >= 0 && looked < DUE_ITEMS_MAX && found.length < countMax;) {
      looked += this.visitDue(page, nowMs, scratch, add);
      page = duePages.nextPage(page + 1, nowMs);
    }
    return found;
  }

  sweepDue(cursor: number, nowMs: number, into: Item, visit: () => void): number {
    const page = this.duePages.nextPage(cursor, nowMs);
    if (page >= 0) this.visitDue(page, nowMs, into, visit);
    into.release();
    return page + 1;
  }

  maintain(itemsMax: number): boolean {
    forgetPages();
    return (
      this.compact(itemsMax) ||
      reclaimPages(itemsMax) ||
      SHARED_ARENAS.reclaimFreed() ||
      SHARED_FRAMES.reclaim()
    );
  }

  compact(itemsMax: number): boolean {
    this.releaseScratch();
    this.index.close();
    // Reset an empty table, so that it holds no partly used segments.
    if (this.itemCount === 0 && this.store.segmentCount > 0) this.clear();
    return this.compaction.idleStep(itemsMax);
  }

  get isOverdue(): boolean {
    return this.compaction.exceedsBusyLimit(UNTIDY_BYTES_MIN);
  }

  takeIsDueAtPoll(): boolean {
    const isDue = this.writes === this.writesAtPoll || (this.isOverdue && !this.hasReapedSincePoll);
    this.writesAtPoll = this.writes;
    this.hasReapedSincePoll = false;
    return isDue;
  }

  compactFor(workMax: number): number {
    if (this.holds?.isRunning === true) return 0;
    const work = this.compaction.runFor(workMax);
    if (work < workMax) UNTIDY_TABLES.delete(this);
    this.lookupSlot = NO_LOOKUP;
    this.releaseScratch();
    this.index.close();
    return work;
  }

  /** Only a shard's table knows when it may be compacted from outside. */
  private listIfUntidy(): void {
    if (this.holds !== null && this.compaction.isUntidy) UNTIDY_TABLES.add(this);
  }

  get memoryBytes(): number {
    return this.store.memoryBytes + this.index.memoryBytes + this.duePages.memoryBytes + this.clearedBytes;
  }

  get pinnedBytes(): number {
    return this.store.pinnedBytes + this.store.large.pinnedBytes + this.clearedBytes;
  }

  /** Memory of stores that were cleared, but are still read by views. */
  private get clearedBytes(): number {
    let bytes = 0;
    for (const store of this.cleared) bytes += store.memoryBytes;
    return bytes;
  }

  /** The number of items that compaction has moved. */
  get movedItems(): number {
    return this.compaction.movedItems;
  }

  /** Checks all invariants between the table's parts, over all items. For tests. */
  check(): void {
    const { index, store, scratch, hasher, digest } = this;
    let contentBytes = 0;
    let savedBytes = 0;
    let expiring = 0;
    const charges = new LifetimeCharges();
    let sumA = 0;
    let sumB = 0;
    const seen = new Set<number>();
    index.check((position, tag, page) => {
      assert(!seen.has(position), `position ${position} stands in the index twice`);
      seen.add(position);
      store.view(position, scratch);
      const hash = hasher.hash32(scratch.keyBytes, scratch.keyStart, scratch.keyEnd) >>> 0;
      assert((hash & 0xff) === tag, `tag ${tag} is not that of hash ${hash}`);
      assert(index.directory.pageOf(hash) === page, `hash ${hash} stands in page ${page}`);
      if (scratch.expiryMs !== 0) expiring++;
      if (dueMsOf(scratch) !== 0) this.duePages.check(page, dueMsOf(scratch));
      digest.ofItem(scratch);
      contentBytes += contentBytesOf(scratch);
      savedBytes += savedBytesOf(scratch);
      charges.add(lifetimeOf(scratch), contentBytesOf(scratch) + ITEM_CHARGE_BYTES);
      sumA = (sumA + digest.a) >>> 0;
      sumB = (sumB + digest.b) >>> 0;
    });
    assert(seen.size === this.itemCount, `${seen.size} items, ${this.itemCount} counted`);
    assert(
      expiring === this.expiringCount,
      `${expiring} items with an expiry, ${this.expiringCount} counted`,
    );
    assert(contentBytes === this.contentBytes, `${contentBytes} bytes, ${this.contentBytes} counted`);
    assert(savedBytes === this.savedBytes, `${savedBytes} bytes saved, ${this.savedBytes} counted`);
    assert(JSON.stringify(charges) === JSON.stringify(this.charges), 'the charges by lifetime are wrong');
    assert(sumA === this.sumA && sumB === this.sumB, 'the sum of digests is wrong');
    store.check(seen);
  }

  /** Opens the page of the hash; returns the slot of the item with this key, or -1. */
  private locate(hash: number, bytes: Uint8Array, start: number, end: number): number {
    const { index, store } = this;
    index.open(hash);
    for (let slot = index.match(hash, 0); slot >= 0; slot = index.match(hash, slot + 1)) {
      if (store.hasKey(index.positionAt(slot) | 0, bytes, start, end)) return slot;
    }
    return -1;
  }

  /** Subtracts the stored item that `view` points to from the counts and sums. */
  private uncount(view: Item): void {
    const { position } = view;
    const { oldDigest, lanes } = this;
    this.itemCount--;
    this.contentBytes -= contentBytesOf(view);
    this.savedBytes -= savedBytesOf(view);
    this.charges.add(lifetimeOf(view), -contentBytesOf(view) - ITEM_CHARGE_BYTES);
    if (view.expiryMs !== 0) this.countExpiry(view.expiryMs, -1);
    if (position >= LARGE_FROM) {
      const large = this.store.large.at(position - LARGE_FROM);
      if (!large.isSummed) {
        this.unsummed.delete(position);
        this.borrowing.delete(position);
        return;
      }
      oldDigest.a = large.digestA;
      oldDigest.b = large.digestB;
    } else oldDigest.ofItem(view);
    lanes.a = (lanes.a - oldDigest.a) >>> 0;
    lanes.b = (lanes.b - oldDigest.b) >>> 0;
  }

  /** `change` is 1 for an item that was added, and -1 for one that was removed. */
  private countExpiry(expiryMs: number, change: number): void {
    this.expiringCount += change;
    this.expirySeconds += change * Math.floor(expiryMs / 1000);
  }

  private count({ a, b }: Digest): void {
    const { lanes } = this;
    lanes.a = (lanes.a + a) >>> 0;
    lanes.b = (lanes.b + b) >>> 0;
  }

  private sumUpAll(): void {
    while (!this.isSummed) this.finishPiece();
  }

  /** Continues the deferred digest of the item that was edited first. */
  private hashPiece(): void {
    const { store, scratch, unsummed } = this;
    const position = unsummed.oldest;
    store.view(position, scratch);
    const value = (unsummed.ofOldest ??= new PiecewiseDigest(scratch));
    if (!value.hashPiece(scratch.valueBytes, scratch.valueStart, scratch.valueEnd)) return;
    unsummed.delete(position);
    this.countDeferred(store.large.at(position - LARGE_FROM), value.digest);
  }

  private countDeferred(large: LargeItem, digest: Digest): void {
    large.digestA = digest.a;
    large.digestB = digest.b;
    large.isSummed = true;
    this.count(digest);
  }

  private afterWrite(isExpiry = false): void {
    // Keys that were written together tend to expire together, so compaction would mostly move items that are about to go.
    if (isExpiry) this.compaction.isPostponed = this.hasReapedSincePoll = true;
    else this.compaction.step();
    if (++this.writes % RECLAIM_WRITES !== 0) return;
    this.releaseScratch();
    this.listIfUntidy();
    SHARED_FRAMES.reclaimRetired();
  }

  /** Drops the references to the last bytes read, which would keep a dropped arena alive. */
  private releaseScratch(): void {
    this.scratch.release();
    this.hashed.release();
    this.digest.forget();
    this.oldDigest.forget();
  }

  /** Call this before hashing all keys of the open page, so that the cache misses overlap. */
  private prefetchKeys(): void {
    const { index } = this;
    const count = Math.min(index.count, prefetchedPositions.length);
    for (let slot = 0; slot < count; slot++) prefetchedPositions[slot] = index.positionAt(slot);
    this.store.prefetch(prefetchedPositions, count, 1);
  }

  private split(): void {
    const { index, duePages } = this;
    index.openPage(index.directory.splitPage);
    this.prefetchKeys();
    const from = index.split();
    const added = index.directory.pageCount - 1;
    if (!duePages.has(from)) return;
    duePages.set(added, this.earliestIn(added));
    duePages.set(from, this.earliestIn(from));
  }

  private merge(): void {
    const { index, duePages } = this;
    const last = index.directory.pageCount - 1;
    const into = index.merge();
    duePages.move(last, into);
  }

  private earliestIn(page: number): number {
    const { index, store } = this;
    index.openPage(page);
    let earliest = Infinity;
    for (let slot = 0; slot < index.count; slot++) {
      const expiryMs = store.dueMsAt(index.positionAt(slot), this.scratch);
      if (expiryMs !== 0 && expiryMs < earliest) earliest = expiryMs;
    }
    return earliest;
  }

  /** Visits the page's due items, and records its exact earliest expiry in `duePages`. Returns its item count. */
  private visitDue(page: number, nowMs: number, into: Item, visit: () => void): number {
    const { index, store } = this;
    index.openPage(page);
    this.prefetchKeys();
    let earliest = Infinity;
    for (let slot = 0; slot < index.count; slot++) {
      const position = index.positionAt(slot);
      const expiryMs = store.dueMsAt(position, into);
      if (expiryMs === 0) continue;
      if (expiryMs < earliest) earliest = expiryMs;
      if (expiryMs > nowMs) continue;
      store.view(position, into);
      into.hash = this.hashAt(position, into);
      visit();
    }
    this.duePages.set(page, earliest);
    return index.count;
  }

  /** The first hash after the range of the page that covers this hash. */
  pageEnd(hash: number): number {
    const { directory } = this.index;
    const width = 2 ** (32 - directory.levelOf(directory.pageOf(hash)));
    return (Math.floor(hash / width) + 1) * width;
  }

  /** The open page's items starting at this hash, sorted by hash and then version. */
  private sortedFrom(hash: number): { hash: number; version: number; position: number }[] {
    const { index, store, scratch } = this;
    const list: { hash: number; version: number; position: number }[] = [];
    this.prefetchKeys();
    for (let slot = 0; slot < index.count; slot++) {
      const position = index.positionAt(slot);
      store.view(position, scratch);
      const own = this.hashAt(position, scratch);
      if (own >= hash) list.push({ hash: own, version: scratch.version, position });
    }
    return list.sort(
      (a, b) => a.hash - b.hash || a.version - b.version || this.breakTie(a.position, b.position),
    );
  }

  /**
   * The hash of the item's key. A scan needs the hashes of all keys in a page, even to visit only one item. Large items
   * may have long keys, so they cache their hashes.
   */
  private hashAt(position: number, view: Item): number {
    const large = position >= LARGE_FROM ? this.store.large.at(position - LARGE_FROM) : null;
    if (large !== null && large.keyHash >= 0) return large.keyHash;
    const hash = this.hasher.hash32(view.keyBytes, view.keyStart, view.keyEnd) >>> 0;
    if (large !== null) large.keyHash = hash;
    return hash;
  }

  private createIndex(): PageIndex {
    const { store, hashed } = this;
    return new PageIndex(SHARED_FRAMES, (position) => {
      store.view(position, hashed);
      return this.hasher.hash32(hashed.keyBytes, hashed.keyStart, hashed.keyEnd);
    });
  }

  private createCompaction(): Compaction {
    return new Compaction(this.store, this.index, (bytes, start, end) =>
      this.hasher.hash32(bytes, start, end),
    );
  }
}

function contentBytesOf(item: Item): number {
  return item.keyEnd - item.keyStart + item.valueEnd - item.valueStart;
}

/** A point-in-time view of a table. It returns the items in segments first, and then the large items. */
class FrozenTable implements FrozenItems {
  isCutOff = false;
  private isOver = false;

  constructor(
    private readonly segments: FrozenSegments,
    private readonly large: FrozenLargeItems,
    /** Called when the view has been fully read, released or cut off, and no longer pins anything. */
    private readonly onOver: (view: FrozenTable) => void,
  ) {}

  get garbageShare(): number {
    return this.segments.garbageShare;
  }

  next(into: Item): boolean {
    into.hash = 0; // the reader of a snapshot may have another hash seed
    if (this.segments.next(into) || this.large.next(into)) return true;
    this.release();
    return false;
  }

  release(): void {
    if (this.isOver) return;
    this.isOver = true;
    this.segments.release();
    this.large.release();
    this.onOver(this);
  }

  /** Called when the table is closed. The reader can see from `isCutOff` that the view is incomplete. */
  cutOff(): void {
    this.isCutOff = true;
    this.release();
  }
}

/**
 * Writes trigger compaction once garbage exceeds `BUSY_SHARE` of the live bytes plus this many bytes. The slack keeps a
 * small table from being compacted constantly.
 */
const SLACK_BYTES = SEGMENT_BYTES / 4;
const BUSY_SHARE = 1 / 8;
/**
 * The unused ends of segments take the place of garbage, down to this share. They are long only if items are large, and
 * then a segment has few items to move.
 */
const BUSY_SHARE_MIN = 1 / 32;
const IDLE_BEGIN_SHARE = 1 / 32;
const IDLE_END_SHARE = 1 / 256;
/** Less garbage is left to the table's own writes and its replica's ticks. */
const UNTIDY_BYTES_MIN = 4 * SEGMENT_BYTES;
/** Copying this many bytes, skipping 8 dead items or zeroing 1/16 of a segment takes as long as moving a small item. */
const BYTES_PER_WORK = 512;
const DEAD_ITEM_WORK = 1 / 8;
const SEGMENT_WORK = 16;
/**
 * The limits for the compaction work per write. This is more than is needed to reclaim the write's own garbage, but
 * still takes far less than a millisecond.
 */
const STEP_ITEMS_MAX = 64;
const STEP_BYTES_MAX = 64 * 1024;
/** The garbage of a mass expiry is spread over more writes, so that they don't become much slower. */
const POSTPONED_STEP_ITEMS_MAX = 16;

/**
 * Reclaims the space used by dead items. It picks the segment with roughly the most garbage (the victim), copies its
 * live items to another segment a few at a time, and frees it. Each write does enough of this work to keep garbage
 * below 1/8 of the live bytes (see also reclaim.ts). An idle table starts compacting when garbage exceeds 1/32, and stops below 1/256. The
 * two thresholds differ so that a table with occasional writes isn't rewritten after each write.
 *
 * A segment pinned by a frozen view is never a victim, since it couldn't be freed.
 */
class Compaction {
  /** The number of items moved so far. Tests use it to measure work. */
  movedItems = 0;
  /** Whether items have expired since the garbage was last within its limit. */
  isPostponed = false;
  /** The segment that is being emptied, and the offset that was reached. */
  private victim: Segment | null = null;
  private offset = 0;
  /** Whether idle compaction has started and hasn't reached its lower threshold yet. */
  private isRunning = false;
  private readonly layout = new ItemLayout();

  constructor(
    private readonly store: SegmentStore,
    private readonly index: PageIndex,
    private readonly hash: (bytes: Uint8Array, start: number, end: number) => number,
  ) {}

  /** Called after each write. */
  step(): void {
    if (this.exceedsBusyLimit(SLACK_BYTES))
      this.run(this.isPostponed ? POSTPONED_STEP_ITEMS_MAX : STEP_ITEMS_MAX, STEP_BYTES_MAX);
    else this.isPostponed = false;
  }

  exceedsBusyLimit(slackBytes: number): boolean {
    const { store } = this;
    const live = store.usedBytes - store.deadBytes;
    const garbage = store.deadBytes - slackBytes;
    return garbage > live * BUSY_SHARE_MIN && garbage + store.tailBytes > live * BUSY_SHARE;
  }

  get isUntidy(): boolean {
    const { usedBytes, deadBytes } = this.store;
    return deadBytes > (usedBytes - deadBytes) * IDLE_BEGIN_SHARE + UNTIDY_BYTES_MIN;
  }

  /** Compacts down to the idle table's lower threshold. Returns the work done, which is below `workMax` at the end. */
  runFor(workMax: number): number {
    const { store } = this;
    let work = 0;
    while (work < workMax && store.deadBytes > (store.usedBytes - store.deadBytes) * IDLE_END_SHARE) {
      const done = this.run(workMax - work, STEP_BYTES_MAX);
      if (done === 0) break;
      work += done;
    }
    return work;
  }

  /** A step while the table is idle. Returns false when there is too little garbage left. */
  idleStep(itemsMax: number): boolean {
    const { store } = this;
    const live = store.usedBytes - store.deadBytes;
    const share = this.isRunning ? IDLE_END_SHARE : IDLE_BEGIN_SHARE;
    this.isRunning =
      (this.victim !== null || store.deadBytes > live * share) && this.run(itemsMax, STEP_BYTES_MAX) > 0;
    return this.isRunning;
  }

  /** Call before freezing a view, which may pin the victim. */
  onFreeze(): void {
    if (this.victim === null) return;
    this.store.requeue(this.victim);
    this.victim = null;
  }

  /** Moves at most `itemsMax` items of the victim. Returns the work done, or 0 if there is no segment to empty. */
  private run(itemsMax: number, bytesMax: number): number {
    if (this.victim === null) {
      this.victim = this.store.takeVictim();
      this.offset = 0;
      if (this.victim === null) return 0;
    }
    const { victim, layout } = this;
    const end = Math.min(victim.used, this.offset + bytesMax);
    const { live } = victim;
    let work = 0;
    while (work < itemsMax && this.offset < end && victim.live > 0) {
      const offset = this.offset;
      layout.read(victim, offset);
      this.offset = layout.valueEnd;
      if (victim.isDead(offset)) work += DEAD_ITEM_WORK;
      else {
        this.move(victim, offset);
        work++;
      }
    }
    if (victim.live === 0) {
      this.victim = null;
      this.store.free(victim);
      work += SEGMENT_WORK;
    }
    return Math.ceil(work + (live - victim.live) / BYTES_PER_WORK);
  }

  private move(victim: Segment, offset: number): void {
    const { layout, index, store } = this;
    const position = victim.number * SEGMENT_BYTES + offset;
    const { bytes, start } = victim;
    const hash = this.hash(bytes, start + layout.keyStart, start + layout.keyEnd);
    index.open(hash);
    index.setPosition(index.slotOf(hash, position), store.appendCompacted(victim, offset, layout));
    store.deleteFromVictim(victim, offset, layout);
    this.movedItems++;
  }
}
