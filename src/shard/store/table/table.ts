/**
 * The interface of the table that holds a shard's items, implemented by `CompactTable` and `TieredTable`. Keys and
 * values are bytes. A table never reads a clock, so an expired item stays until it is removed.
 */
import type { Item } from './item.js';
import type { LargeBuffer } from './large-buffers.js';
import type { Lifetime, LifetimeCharges } from './lifetimes.js';
import type { Forest } from './tree.js';

/**
 * Identifies one version of one item without using its key. In very rare cases it matches two items, because an item
 * that was migrated from another shard may have the same hash and version as an item that was already here.
 */
export interface ItemRef {
  readonly hash: number;
  readonly version: number;
}

/** Makes `findVersion` consider all items with the hash. */
export const ANY_VERSION = -1;

/** A point-in-time view of a table. */
export interface FrozenItems {
  /** Fills `into` with the next item; false at the end. */
  next(into: Item): boolean;
  /**
   * The fraction of the view's bytes that the table no longer needs and keeps only for frozen views. Roughly 0 to 1.
   */
  readonly garbageShare: number;
  /** Closes the view, and frees the memory that it pinned. Not needed after the last item has been read. */
  release(): void;
  /** Whether the table was closed before all items were read, leaving the view incomplete. */
  readonly isCutOff: boolean;
}

export interface Table {
  readonly itemCount: number;
  /** Bytes of all keys and values. */
  readonly contentBytes: number;
  /** How much larger the values in memory would be without compression. It is only reported, and decides nothing. */
  readonly savedBytes: number;
  /** The charges of the items in memory. */
  readonly charges: LifetimeCharges;
  /** The number of items with an expiry. */
  readonly expiringCount: number;
  /** The average expiry time of those items, in milliseconds since the epoch, or 0 if there are none. */
  readonly averageExpiryMs: number;
  /** The sum of all items' digests, as two 32-bit lanes (see `Digest`). */
  readonly sumA: number;
  readonly sumB: number;
  /**
   * Whether `sumA` and `sumB` are up to date. If not, the table has to hash the edited or borrowed values (see
   * `isBorrowing`) when either sum is read.
   */
  readonly isSummed: boolean;
  /**
   * Whether any value is borrowed, which means that it is still served from the buffer passed to `put`. See
   * `finishPiece`.
   */
  readonly isBorrowing: boolean;
  /** Whether any value is borrowed, or too many edited values haven't been hashed. See `finishPiece`. */
  readonly hasBacklog: boolean;
  /** All memory of the table, in bytes. */
  readonly memoryBytes: number;
  /** The part of `memoryBytes` that is garbage, but still needed by frozen views. */
  readonly pinnedBytes: number;

  /**
   * Finds the item with this key and `hash` (signed or unsigned), and fills `into`. If `needsValue` is false, the table
   * may skip reading a cold value and set only its length.
   */
  find(
    hash: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    into: Item,
    needsValue?: boolean,
  ): boolean;
  /**
   * Loads the memory that `find` will read for the first `count` hashes into the CPU cache. Invalidates the last
   * lookup.
   */
  prefetch(hashes: readonly number[], count: number): void;
  /**
   * Finds an item by hash and version, and fills `into`. Each match is first put in `into`, and `isWanted` is called to
   * accept or skip it. During that call, a cold (on-disk) value has only its length set.
   */
  findVersion(hash: number, version: number, into: Item, isWanted?: () => boolean): boolean;
  /**
   * Inserts the item, or replaces the item with the same key. Copies the item's bytes, and clones the B+trees of a
   * large collection. If `isValueRetainable` is set, a large value may be borrowed instead of copied.
   */
  put(item: Item): void;
  /**
   * Like `put`, but skips the search. The item's key must be the key of the last `find`, and the table must not have
   * changed since.
   */
  putAtLookup(item: Item): void;
  /** Finds the item that `putAtLookup` would replace, under the same conditions. */
  findAtLookup(item: Item, into: Item): boolean;
  /** Copies and hashes the next piece of a borrowed value, or else hashes a piece of an edited one. Changes no item. */
  finishPiece(): void;
  /** Whether `edit` can be used on the item that `find` has just found. True only for large strings. */
  canEdit(item: Item): boolean;
  /**
   * The trees of the large collection that `find` has just found, to be changed in place. The table's counts and sums
   * aren't updated until the item is stored again with these trees, or removed.
   */
  forestToEdit(item: Item): Forest;
  /**
   * Copies the value in advance, if `edit` would have to. It yields after each piece, and changes no item. Until it has
   * finished, the table must not be changed or frozen. A large string keeps its position meanwhile, and during edits.
   */
  prepareEdit(position: number, offset: number, valueLength: number): Iterable<undefined>;
  /**
   * Overwrites part of the value at this `Item.position`, starting at `offset`, as a new version. A gap before the
   * offset is filled with zeros. `valueLength` is the new length, which may be shorter than the old length only when
   * a failed transaction or script undoes its own edit. The cost is usually proportional to the bytes written.
   * Returns the item's lifetime afterward.
   */
  edit(
    position: number,
    version: number,
    offset: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    valueLength: number,
  ): Lifetime;
  /** Prepares an empty table for this many items. */
  beginLoad(itemCount: number): void;
  /**
   * Copies an item whose key is known to be absent. Until `endLoad`, only the table's counts and sums may be read. For
   * a large string, the caller may pass a `buffer` with the key and the value, which the table keeps instead of a copy.
   */
  load(item: Item, buffer?: LargeBuffer): void;
  endLoad(): void;
  /**
   * Removes the item that `find` has just found. Removing an expired item doesn't compact the table, because items that
   * were written together tend to expire together, and would be moved just before they are removed.
   */
  remove(item: Item, isExpired?: boolean): void;
  /** Removes all items. Frozen views still show them. */
  clear(): void;
  /** Frees all memory, and cuts off all frozen views. The table must not be used again. */
  close(): void;
  /**
   * Visits items in order of hash and then version, starting at `fromHash`. Fills `into` and calls `visit` for each
   * item, until `visit` returns false. `visit` must not change the table. The order depends only on the items, not on
   * the table's layout. The cost is the items visited, plus one index page and any empty pages along the way. If
   * `needsValues` is false, the table may set only each value's length, which avoids disk reads in a cold tier.
   */
  scan(fromHash: number, into: Item, visit: () => boolean, needsValues?: boolean): void;
  /**
   * Visits all items in one index page, in no particular order. Fills `into` and calls `visit`, which must not change
   * the table. Pass 0 as `cursor` for the first page, and then the previous call's result, which is 0 after the last
   * page. A page has about 50 items, and may be empty. `into` is released at the end.
   */
  sweep(cursor: number, into: Item, visit: () => void): number;
  /** The first hash after the index page that has this hash. The last page ends at 2^32. */
  pageEnd(hash: number): number;
  /** Visits the collections in memory that have at least `HUGE_COLLECTION_BYTES`. Doesn't set `into.hash`. */
  visitHuge(into: Item, visit: () => void): void;
  /** A view of the current items, in no particular order, that stays valid while the table changes. Cheap to create. */
  freeze(): FrozenItems;

  /** Returns up to `countMax` items that are due (`dueMsOf`) at `nowMs`. The work is bounded, so some may be left out. */
  due(nowMs: number, countMax: number): ItemRef[];
  /**
   * Like `sweep`, but visits only the items that are due at `nowMs`, in the next page that may have some. The cursors
   * differ from those of `sweep`, and are below 2^33. A pass may miss items if the table changes in between.
   */
  sweepDue(cursor: number, nowMs: number, into: Item, visit: () => void): number;
  /** A lower bound for the next expiry of an item or a hash field. Infinity if there is none. */
  readonly nextDueMs: number;

  /**
   * Releases memory while the table is idle, by moving at most `itemsMax` items. Returns false if there was nothing to
   * do. Doesn't change any item.
   */
  maintain(itemsMax: number): boolean;
  /** Like `maintain`, but only compacts this table. `maintain` also frees memory that any table has dropped. */
  compact(itemsMax: number): boolean;
}
