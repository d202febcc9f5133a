/**
 * A reusable view of one item, so that table reads and writes don't allocate. The view is valid until the next call
 * that fills it, changes any table or reclaims memory (reclaim.ts), after which its bytes may be zeros or another item's.
 * The arenas that it points to can't be garbage collected while the view is reachable.
 */
import { copyInto, EMPTY_BYTES, type ShardMs } from '../../../foundation/base/index.js';
import { plainLengthAt } from '../../../foundation/base/compression/index.js';
import type { Forest } from './tree.js';
import { copyWords, type ViewedBytes } from './word-copy.js';

/** No item in memory has this position. */
const COLD_POSITION = -1;

/** `Item.type` of a plain string. The codes of collections are those of `ValueType`. */
export const STRING_TYPE = 0;
/** `Item.type` of a string whose value has the form of foundation/base/compression/compressed-string.ts. */
export const COMPRESSED_STRING_TYPE = 8;

export function isStringType(type: number): boolean {
  return type === STRING_TYPE || type === COMPRESSED_STRING_TYPE;
}

/**
 * The bytes charged for an item in addition to its key and value. They cover its header, its index entry and its share
 * of the space that overwritten or deleted items occupy until compaction.
 */
export const ITEM_CHARGE_BYTES = 16;

/** An item without the fields that differ between replicas. */
export type StoredItem = Omit<Item, 'position' | 'show'>;

export class Item {
  /** The table's hash of the key. */
  hash = 0;
  /**
   * The shard's version when the item was last written, at least 1. Every change in a shard raises the shard's version.
   */
  version = 0;
  /** When the item expires, in its shard's time. 0 means never. */
  expiryMs: ShardMs = 0;
  /** The item's position in the table. Set by the table, valid until the table changes. */
  position = 0;
  keyBytes: Uint8Array = EMPTY_BYTES;
  keyStart = 0;
  keyEnd = 0;
  valueBytes: Uint8Array = EMPTY_BYTES;
  valueStart = 0;
  valueEnd = 0;
  /** An existing view of all of `valueBytes`, which saves creating one. `setValue` resets it. */
  valueView: DataView | null = null;
  /**
   * Whether the value's bytes are immutable, so that the table may keep a reference to them and copy them later.
   * `setValue` resets this flag.
   */
  isValueRetainable = false;
  /** The data type. `setValue` resets it. */
  type = STRING_TYPE;
  /**
   * The B+trees that hold a large collection, or null. An item with trees has no value bytes. Its value length is set
   * to the trees' charge, which is the size that counts against the memory limit.
   */
  forest: Forest | null = null;
  /** The number of records in the first of those trees. Like the charge, it doesn't follow edits in place. */
  firstTreeCount = 0;

  /** Whether the item is on disk (shard/store/cold/). For an item that is about to be stored, this selects the tier. */
  get isCold(): boolean {
    return this.position === COLD_POSITION;
  }

  set isCold(isCold: boolean) {
    this.position = isCold ? COLD_POSITION : 0;
  }

  /** Makes this a view of the same item as `other`. */
  show(other: Item): void {
    this.hash = other.hash;
    this.version = other.version;
    this.expiryMs = other.expiryMs;
    this.position = other.position;
    this.setKey(other.keyBytes, other.keyStart, other.keyEnd);
    this.setValueOf(other);
  }

  setKey(bytes: Uint8Array, start: number, end: number): void {
    this.keyBytes = bytes;
    this.keyStart = start;
    this.keyEnd = end;
  }

  setValue(bytes: Uint8Array, start: number, end: number): void {
    this.valueBytes = bytes;
    this.valueStart = start;
    this.valueEnd = end;
    this.valueView = null;
    this.isValueRetainable = false;
    this.type = STRING_TYPE;
    this.forest = null;
  }

  setForest(
    type: number,
    forest: Forest,
    charge = forest.charge,
    firstTreeCount = forest.trees[0]?.count ?? 0,
  ): void {
    this.setValue(EMPTY_BYTES, 0, charge);
    this.type = type;
    this.forest = forest;
    this.firstTreeCount = firstTreeCount;
  }

  /** Points this item at `other`'s value, regardless of its type. */
  setValueOf(other: StoredItem): void {
    const { type, forest } = other;
    this.setValue(other.valueBytes, other.valueStart, other.valueEnd);
    this.type = type;
    this.forest = forest;
    this.firstTreeCount = other.firstTreeCount;
  }

  /** Drops the references to the key and value, so that this view doesn't keep the table's buffers alive. */
  release(): void {
    this.setKey(EMPTY_BYTES, 0, 0);
    this.setValue(EMPTY_BYTES, 0, 0);
  }
}

/** How much larger the value would be without compression. A cold value must be loaded first. */
export function savedBytesOf({ type, valueBytes, valueStart, valueEnd }: StoredItem): number {
  if (type !== COMPRESSED_STRING_TYPE) return 0;
  return Math.max(0, plainLengthAt(valueBytes, valueStart) - (valueEnd - valueStart));
}

export function copyValue(to: ViewedBytes, at: number, item: StoredItem): void {
  const { valueBytes, valueView, valueStart, valueEnd } = item;
  if (valueView === null) copyInto(to.bytes, at, valueBytes, valueStart, valueEnd);
  else copyWords(to, at, valueBytes, valueView, valueStart, valueEnd - valueStart);
}
