/**
 * The interface of the table that holds a shard's items; `CompactTable` and `TieredTable` implement it.
 * Keys and values are bytes. A table
 * asks no clock: an expired item stays until it is removed.
 */
import type { Item } from './item.js';
import type { Forest } from './tree.js';

/** Refers to one version of one item without its key. After a hand-over, it may in very rare cases fit two items. */
export interface ItemRef {
  readonly hash: number;
  readonly version: number;
}

/** A view of a table as it was at one moment. */
export interface FrozenItems {
  /** Fills `into` with the next item; false at the end. */
  next(into: Item): boolean;
  /** Share of the view's bytes that are garbage in the table, and only kept for the view: about 0 to 1. */
  readonly garbageShare: number;
  /** Ends the view, and frees what it kept. Not needed after the last item. */
  release(): void;
  /** The table was closed before all items were read: the view is incomplete. */
  readonly isCutOff: boolean;
}

export interface Table {
  readonly itemCount: number;
  /** Bytes of all keys and values. */
  readonly contentBytes: number;
  /** Items with an expiry, … */
  readonly expiringCount: number;
  /** … and the average of their expiries, in milliseconds since the epoch; 0 without any. */
  readonly averageExpiryMs: number;
  /** The two lanes of the sum of all items' digests. */
  readonly sumA: number;
  readonly sumB: number;
  /** False when `sumA` and `sumB` would have to hash edited or borrowed values first. */
  readonly isSummed: boolean;
  /** Whether a value is still shown from the bytes that it came in: see `copyBorrowedPiece`. */
  readonly isBorrowing: boolean;
  /** All memory of the table, in bytes. */
  readonly memoryBytes: number;
  /** The part of `memoryBytes` that is garbage, but still needed by frozen views. */
  readonly pinnedBytes: number;

  /**
   * Finds the item with this key (and its `hash`, signed or unsigned), and fills `into`. Without `needsValue`, a cold value
   * may have only its length.
   */
  find(
    hash: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    into: Item,
    needsValue?: boolean,
  ): boolean;
  /** Loads what `find` will read for the first `count` hashes into the CPU cache. Ends the last lookup. */
  prefetch(hashes: readonly number[], count: number): void;
  /** Finds an item by hash and version, and fills `into`. `isWanted` sees each match in `into`, a cold value only as its length. */
  findVersion(hash: number, version: number, into: Item, isWanted?: () => boolean): boolean;
  /** Inserts the item, or replaces the one with its key. Copies the bytes and clones trees, but may borrow a large value that is lasting. */
  put(item: Item): void;
  /**
   * The same as `put`, without another search: the item's key must be that of the last `find`, with no change since.
   */
  putAtLookup(item: Item): void;
  /** Copies and hashes the next piece of a borrowed value, if there is one. Changes no item. */
  copyBorrowedPiece(): void;
  /** Whether `editAtLookup` can be used for the item that `find` has just found: only for large strings. */
  canEdit(item: Item): boolean;
  /**
   * The trees of the large collection that `find` has just found, to be changed in place. The table's figures stay as they
   * are until the item is stored again with these trees, or removed.
   */
  forestToEdit(item: Item): Forest;
  /**
   * Writes bytes over the value that `find` has just found, from `offset` on, as a new version. A gap before the offset is
   * filled with zeros. `valueLength` is the new length: it is less than the old one only to undo an edit of the same entry.
   * Costs only the bytes that are written, as a rule.
   */
  editAtLookup(
    version: number,
    offset: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    valueLength: number,
  ): void;
  /** Prepares an empty table for this many items. */
  beginLoad(itemCount: number): void;
  /** Copies an item whose key is known to be absent. Until `endLoad`, only the table's counts and sums may be read. */
  load(item: Item): void;
  endLoad(): void;
  /** Removes the item that `find` has just found. */
  remove(item: Item): void;
  /** Removes all items. Frozen views still show them. */
  clear(): void;
  /** Frees all memory, and ends all frozen views. The table must not be used again. */
  close(): void;
  /** Counts a read of the item that `find` has just found, up to 3. An item that is overwritten keeps its count. */
  countRead(item: Item): void;
  /**
   * Visits items by hash, then by version, from `fromHash` on: fills `into` and calls `visit`, until that returns false. The
   * order depends on the items alone, not on the table's layout. `visit` must not change the table. The work is
   * proportional to the items visited, one page of the index, and the number of empty pages on the way. Without `needsValues`
   * a value may have only its length, which spares the disk of a cold tier.
   */
  scan(fromHash: number, into: Item, visit: () => boolean, needsValues?: boolean): void;
  /**
   * Visits all items of one page of the index, in no order: fills `into` and calls `visit`, which must not change the table.
   * `cursor` is 0 for the first page, then what the last call returned, which is 0 after the last page. A page has about 50
   * items, and may be empty. `into` is released at the end.
   */
  sweep(cursor: number, into: Item, visit: () => void): number;
  /** A view of the present items, in no order, while the table goes on changing. Takes little time. */
  freeze(): FrozenItems;

  /** At most `countMax` items with an expiry at or before `nowMs`. Its work is bounded, so it may return fewer than there are. */
  due(nowMs: number, countMax: number): ItemRef[];
  /** Some expired items, from where the last call stopped. Unlike `due`, it gets past items that the caller leaves in place. */
  dueInTurn(nowMs: number): ItemRef[];
  /** A lower bound of when the next item expires; Infinity when no item has an expiry. */
  readonly nextDueMs: number;

  /**
   * Gives memory back while the table is idle, by moving at most `itemsMax` items. Returns false when there was nothing to
   * do. Changes no item.
   */
  maintain(itemsMax: number): boolean;
  /** The same without the memory that all tables share. */
  compact(itemsMax: number): boolean;
  /** `maintain` has begun to compact this table, and has not finished. */
  readonly isCompacting: boolean;
}
