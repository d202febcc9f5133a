/**
 * Stores items larger than a few kilobytes. Each item has its own buffer (large-buffers.ts), and is found by its number
 * in an array called the directory. An item caches its digest (a hash of its content), so that removing the item doesn't need another pass
 * over megabytes of data.
 *
 * After an append, a value gets spare space at its end, so that the next append can reuse the buffer and copy only the
 * new bytes. A frozen view (a point-in-time view of the table) can still read an older version from that buffer,
 * because an append writes only past that version's end. A write to the middle of a value also reuses the buffer,
 * unless a frozen view may need the old bytes. In that case the value is copied first.
 *
 * The directory is divided into parts. `freeze` captures the list of parts, and a part that a view may use is copied
 * before it is changed (copy-on-write). A `LargeItem` never changes, except for what is filled in
 * later: its key's hash, its digest (see `DeferredDigests`) and its value's bytes (see `BorrowedValue`).
 *
 * A large collection is also a large item, with its key in the buffer and its elements in B+trees (tree.ts). Unlike
 * other items, such an item and its trees are changed in place, unless a view may need them.
 */
import { assert, BUFFERS } from '../../../foundation/base/index.js';
import { Digest, DIGEST_BLOCK_BYTES } from './hashing.js';
import { STRING_TYPE, type Item } from './item.js';
import { holdBufferOf, LargeBuffer, type RequestHolds } from './large-buffers.js';
import { onFreeze, PAGE_BYTES, releaseInSteps } from './pages.js';
import type { Forest } from './tree.js';

const PART_BITS = 8;
const PART_ITEMS = 1 << PART_BITS;
/** The exclusive upper bound for item numbers. */
const LARGE_ITEMS_MAX = 2 ** 28;

/** The spare space after an extended value, as a fraction of its length. No budget counts it. */
const SPARE_RATIO = 1 / 16;

/** A collection of at least this size is *huge*. A shard has at most a few thousand of them. */
export const HUGE_COLLECTION_BYTES = 1024 * 1024;

export class LargeItem {
  /** The hash of the key, once a scan has computed it; else -1. */
  keyHash = -1;
  /** False until the digest has been computed and added to the table's sum of all item digests. */
  isSummed = true;
  /**
   * Set while the value is still served from its original buffer. `buffer` then has only the key, and perhaps the
   * beginning of the value.
   */
  borrowed: BorrowedValue | null = null;
  type = STRING_TYPE;
  /**
   * The trees of a large collection, and the bytes that they counted against the memory limit when the item was last
   * stored.
   */
  forest: Forest | null = null;
  forestBytes = 0;
  /** See `Item.firstTreeCount`. */
  firstTreeCount = 0;
  /**
   * A reference count. The directory holds one reference, and so does each view that keeps the item after its removal.
   * The trees and the buffer are released with the last reference.
   */
  private users = 1;

  constructor(
    public version: number,
    public expiryMs: number,
    /** Key, value and spare space. The item has one reference to it, and may share it with its other versions. */
    readonly buffer: LargeBuffer,
    /** The bytes of key and value. */
    readonly length: number,
    readonly keyLength: number,
    public digestA: number,
    public digestB: number,
    /** The number of frozen views that had been created when the buffer was allocated. */
    readonly epoch: number,
  ) {}

  get spareBytes(): number {
    return this.buffer.capacity - this.length;
  }

  get contentBytes(): number {
    return this.length + this.forestBytes;
  }

  addUsers(change: 1 | -1): void {
    if ((this.users += change) > 0) return;
    this.forest?.release();
    this.buffer.free();
  }
}

interface Part {
  readonly items: (LargeItem | null)[];
  /**
   * The number of frozen views that had been created when this copy of the part was made. Once another view is created,
   * this copy must not change, because that view may use it.
   */
  readonly epoch: number;
}

export class LargeItems {
  count = 0;
  contentBytes = 0;
  /** The total spare space after the items. */
  spareBytes = 0;
  /** Bytes of removed items that are still in a frozen view; counted once for each view. */
  pinnedBytes = 0;
  /** The numbers of the huge collections. */
  readonly huge = new Set<number>();
  /** The part of `contentBytes` that is in trees. */
  private forestBytes = 0;
  private isRetired = false;
  private readonly views: FrozenLargeItems[] = [];
  private epoch = 0;
  private parts: Part[] = [];
  private free: number[] = [];

  constructor(private readonly holds: RequestHolds | null) {}

  /** Copies the item, or only its key if its value is `borrowed`. */
  add(item: Item, digest: Digest, borrowed: BorrowedValue | null = null): number {
    const buffer = new LargeBuffer(bufferBytesOf(item));
    buffer.write(0, item.keyBytes, item.keyStart, item.keyEnd);
    if (borrowed === null && item.forest === null)
      buffer.write(buffer.used, item.valueBytes, item.valueStart, item.valueEnd);
    return this.adopt(item, buffer, digest, borrowed);
  }

  /** Like `add`, but takes over one reference to a buffer that has the item's bytes. */
  adopt(item: Item, buffer: LargeBuffer, digest: Digest, borrowed: BorrowedValue | null = null): number {
    const keyLength = item.keyEnd - item.keyStart;
    const { forest } = item;
    const large = new LargeItem(
      item.version,
      item.expiryMs,
      buffer,
      bufferBytesOf(item),
      keyLength,
      digest.a,
      digest.b,
      this.epoch,
    );
    large.borrowed = borrowed;
    large.isSummed = borrowed === null;
    large.type = item.type;
    let number = this.free.pop();
    if (number === undefined) {
      number = this.parts.length * PART_ITEMS;
      assert(number < LARGE_ITEMS_MAX, 'too many large items');
      this.parts.push({ items: new Array<LargeItem | null>(PART_ITEMS).fill(null), epoch: this.epoch });
      for (let i = PART_ITEMS - 1; i > 0; i--) this.free.push(number + i);
    }
    if (forest !== null) {
      large.forest = forest.clone();
      large.firstTreeCount = item.firstTreeCount;
      this.setForestBytes(number, large, item.valueEnd);
    }
    this.writablePart(number)[number & (PART_ITEMS - 1)] = large;
    this.count++;
    this.contentBytes += large.length;
    this.spareBytes += large.spareBytes;
    return number;
  }

  /** Call when the item has its own copy of its borrowed value, or is dropped. */
  releaseBorrowed({ borrowed }: LargeItem): void {
    if (borrowed === null || borrowed.source === null) return;
    this.holds?.hold(borrowed.source);
    borrowed.source.release();
  }

  get memoryBytes(): number {
    return this.contentBytes + this.spareBytes + this.pinnedBytes;
  }

  at(number: number): LargeItem {
    const item = this.parts[number >>> PART_BITS]?.items[number & (PART_ITEMS - 1)];
    assert(item, 'a large item is not there');
    return item;
  }

  /**
   * Replaces the item with a new version that has these bytes at `offset` in the value. A shorter value is padded with
   * zeros. The caller computes the digest.
   */
  edit(
    number: number,
    version: number,
    offset: number,
    source: Uint8Array,
    start: number,
    end: number,
    valueLength: number,
  ): void {
    const old = this.at(number);
    const { expiryMs, keyLength, spareBytes } = old;
    const at = keyLength + offset;
    const length = keyLength + valueLength;
    let { buffer, epoch } = old;
    if (this.canEditInPlace(old, at, length)) buffer.keep();
    else {
      buffer = bufferFor(old, length);
      copyRange(old, buffer, 0, length);
      epoch = this.epoch;
      this.pin(number, old);
    }
    buffer.write(at, source, start, end);
    // Undoing an edit also gives back the room that the value has grown into.
    if (length < old.length || version < old.version) buffer.truncate(length, withSpare(length));
    const item = new LargeItem(version, expiryMs, buffer, length, keyLength, 0, 0, epoch);
    item.isSummed = false;
    this.replaceString(number, old, spareBytes, item);
  }

  /** False if an edit at `at` doesn't fit into the item's buffer, or would overwrite bytes that a view may need. */
  private canEditInPlace(old: LargeItem, at: number, length: number): boolean {
    const overwrites = at < Math.min(old.length, length);
    return length <= old.buffer.capacity && !(overwrites && this.isShown(old));
  }

  /** See `Table.prepareEdit`. */
  *prepareEdit(number: number, offset: number, valueLength: number): Generator<undefined, void> {
    const { holds } = this;
    const old = this.at(number);
    const { version, expiryMs, length, keyLength, digestA, digestB } = old;
    if (this.canEditInPlace(old, keyLength + offset, keyLength + valueLength)) return;
    const buffer = bufferFor(old, keyLength + valueLength);
    if (holds !== null) holds.unfinished = buffer;
    for (let at = 0; at < length; at += PIECE_BYTES) {
      copyRange(old, buffer, at, at + PIECE_BYTES);
      yield;
    }
    if (holds !== null) holds.unfinished = null;
    const item = new LargeItem(version, expiryMs, buffer, length, keyLength, digestA, digestB, this.epoch);
    item.isSummed = old.isSummed;
    this.pin(number, old);
    this.replaceString(number, old, old.spareBytes, item);
  }

  private replaceString(number: number, old: LargeItem, oldSpareBytes: number, item: LargeItem): void {
    // The request needs no hold. It can't rely on the old bytes, because most edits overwrite them.
    old.addUsers(-1);
    item.keyHash = old.keyHash;
    this.writablePart(number)[number & (PART_ITEMS - 1)] = item;
    this.contentBytes += item.length - old.length;
    this.spareBytes += item.spareBytes - oldSpareBytes;
  }

  /** Returns a large collection's trees, which aren't shared with any view and so may be changed. */
  forestToEdit(number: number): Forest {
    return this.unshared(number).forest as Forest;
  }

  /** Replaces a large collection with a new version. Its trees are cloned, unless they came from `forestToEdit`. */
  replaceForest(number: number, item: Item, digest: Digest): void {
    const forest = item.forest as Forest;
    const isEdited = forest === this.at(number).forest && !this.isShown(this.at(number));
    const clone = isEdited ? null : forest.clone();
    const large = this.unshared(number);
    // Count the old pages that views may still need. `takeCopiedBytes` covers the pages that were copied before an
    // edit, such as the removal of a few records. Removing many records drops whole pages without copying them, so
    // those bytes are added separately.
    const droppedBytes = large.forestBytes - item.valueEnd;
    const replacedBytes = forest.takeCopiedBytes() + (droppedBytes > PAGE_BYTES ? droppedBytes : 0);
    for (const view of this.views) this.pinnedBytes += view.keepPages(replacedBytes);
    if (clone !== null) {
      large.forest?.release();
      large.forest = clone;
    }
    large.version = item.version;
    large.expiryMs = item.expiryMs;
    large.type = item.type;
    large.firstTreeCount = item.firstTreeCount;
    large.digestA = digest.a;
    large.digestB = digest.b;
    this.setForestBytes(number, large, item.valueEnd);
  }

  private isShown(item: LargeItem): boolean {
    return this.views.length > 0 && item.epoch !== this.epoch;
  }

  /** The large collection with this number. If a view may need it, it is first replaced with a clone. */
  private unshared(number: number): LargeItem {
    const old = this.at(number);
    if (!this.isShown(old)) return old;
    const { version, expiryMs, buffer, length, digestA, digestB } = old;
    const item = new LargeItem(
      version,
      expiryMs,
      buffer.keep(),
      length,
      length,
      digestA,
      digestB,
      this.epoch,
    );
    item.type = old.type;
    item.forest = (old.forest as Forest).clone();
    item.forestBytes = old.forestBytes;
    item.firstTreeCount = old.firstTreeCount;
    this.pin(number, old, 0);
    old.addUsers(-1);
    this.writablePart(number)[number & (PART_ITEMS - 1)] = item;
    return item;
  }

  private setForestBytes(number: number, item: LargeItem, bytes: number): void {
    if (bytes >= HUGE_COLLECTION_BYTES) this.huge.add(number);
    else if (item.forestBytes >= HUGE_COLLECTION_BYTES) this.huge.delete(number);
    this.forestBytes += bytes - item.forestBytes;
    this.contentBytes += bytes - item.forestBytes;
    item.forestBytes = bytes;
  }

  /** Frees all items incrementally once the last view has finished. After this call, only views may be used. */
  retire(): void {
    this.isRetired = true;
    if (this.views.length > 0 || this.count === 0) return;
    const { parts } = this;
    this.forestBytes = 0;
    releaseInSteps(() => {
      for (const item of parts.pop()?.items ?? []) item?.addUsers(-1);
      return parts.length > 0;
    });
  }

  remove(number: number): void {
    const item = this.at(number);
    this.contentBytes -= item.contentBytes;
    this.forestBytes -= item.forestBytes;
    this.huge.delete(number);
    this.spareBytes -= item.spareBytes;
    this.pin(number, item);
    this.holds?.hold(item.buffer);
    this.releaseBorrowed(item);
    item.addUsers(-1);
    this.writablePart(number)[number & (PART_ITEMS - 1)] = null;
    this.count--;
    this.free.push(number);
  }

  /** Called when the item is removed from the directory. Counts its bytes for each view that still needs it. */
  private pin(number: number, item: LargeItem, bytes = item.contentBytes): void {
    for (const view of this.views) {
      if (view.keep(number, item, bytes)) this.pinnedBytes += bytes;
    }
  }

  freeze(): FrozenLargeItems {
    this.epoch++;
    onFreeze();
    const view = new FrozenLargeItems(
      this.parts.map((part) => part.items),
      this.forestBytes,
      (bytes, isOver) => {
        this.pinnedBytes -= bytes;
        if (!isOver) return;
        this.views.splice(this.views.indexOf(view), 1);
        if (this.isRetired) this.retire();
      },
    );
    this.views.push(view);
    return view;
  }

  private writablePart(number: number): (LargeItem | null)[] {
    const index = number >>> PART_BITS;
    const part = this.parts[index] as Part;
    if (part.epoch === this.epoch) return part.items;
    const items = part.items.slice();
    this.parts[index] = { items, epoch: this.epoch };
    return items;
  }
}

/** A large collection has only its key in its buffer. */
function bufferBytesOf(item: Item): number {
  return item.keyEnd - item.keyStart + (item.forest === null ? item.valueEnd - item.valueStart : 0);
}

/** A new buffer for the version of `old` that has this length. */
function bufferFor(old: LargeItem, length: number): LargeBuffer {
  return new LargeBuffer(length > old.length ? withSpare(length) : length);
}

function withSpare(length: number): number {
  return length + Math.ceil(length * SPARE_RATIO);
}

/** Copies the bytes that the item has in `[from, to)` to the same offsets in `target`. */
function copyRange({ buffer, length }: LargeItem, target: LargeBuffer, from: number, to: number): void {
  target.write(from, buffer.bytes, buffer.start + from, buffer.start + Math.min(to, length));
}

export class FrozenLargeItems {
  /** The number of the item that was returned last. The view no longer needs those before it. */
  private number = -1;
  /** The removed items that this view keeps in memory, by number, and the bytes that they count as. */
  private readonly kept = new Map<number, { readonly item: LargeItem; readonly bytes: number }>();
  /** Holds the buffer of the item that was returned last, because a long value is read in several steps. */
  private shown: LargeBuffer | null = null;
  /** The estimated bytes of pages that collections have replaced, but that this view still needs. */
  private keptPageBytes = 0;
  private isOver = false;

  constructor(
    private readonly parts: (readonly (LargeItem | null)[] | null)[],
    /** The bytes that all trees in the view count against the memory limit. */
    private readonly forestBytes: number,
    /** Called when the view releases this many bytes. `isOver` is true if the view has finished. */
    private readonly onPassed: (bytes: number, isOver: boolean) => void,
  ) {}

  /** Called before the item is removed. Returns whether this view still needs it. */
  keep(number: number, item: LargeItem, bytes: number): boolean {
    if (number < this.number || this.kept.has(number)) return false;
    const shown = this.parts[number >>> PART_BITS]?.[number & (PART_ITEMS - 1)];
    // After an append, the view has an older version of the string in the same buffer.
    if (item.forest === null ? shown?.buffer !== item.buffer : shown !== item) return false;
    item.addUsers(1);
    this.kept.set(number, { item, bytes });
    return true;
  }

  /**
   * Called when a collection has replaced some of its tree pages, with their total size. Returns how many of those
   * bytes the view may be keeping in memory.
   */
  keepPages(bytes: number): number {
    const kept = Math.min(bytes, this.forestBytes - this.keptPageBytes);
    this.keptPageBytes += kept;
    return kept;
  }

  next(into: Item): boolean {
    this.releaseShown();
    this.onPassed(this.letGo(this.number), false);
    while (++this.number < this.parts.length * PART_ITEMS) {
      const part = this.number >>> PART_BITS;
      if (part > 0) this.parts[part - 1] = null; // frees items that were read
      const large = this.parts[part]?.[this.number & (PART_ITEMS - 1)];
      if (!large) continue;
      this.shown = large.buffer.hold();
      viewLarge(large, into);
      return true;
    }
    this.release();
    return false;
  }

  release(): void {
    if (this.isOver) return;
    this.isOver = true;
    this.releaseShown();
    let bytes = this.keptPageBytes;
    for (const number of this.kept.keys()) bytes += this.letGo(number);
    this.parts.length = 0;
    this.onPassed(bytes, true);
  }

  /** Releases the removed item with this number, if there is one. Returns the bytes that it counted as. */
  private letGo(number: number): number {
    const kept = this.kept.get(number);
    if (kept === undefined) return 0;
    this.kept.delete(number);
    kept.item.addUsers(-1);
    return kept.bytes;
  }

  private releaseShown(): void {
    this.shown?.release();
    this.shown = null;
  }
}

/** Makes `into` describe the large item. Sets every field except the hash. */
export function viewLarge(large: LargeItem, into: Item): void {
  into.version = large.version;
  into.expiryMs = large.expiryMs;
  const { bytes, start } = large.buffer;
  into.setKey(bytes, start, start + large.keyLength);
  if (large.forest !== null)
    return into.setForest(large.type, large.forest, large.forestBytes, large.firstTreeCount);
  if (large.borrowed === null) into.setValue(bytes, start + large.keyLength, start + large.length);
  else into.setValue(large.borrowed.bytes, 0, large.borrowed.bytes.length);
  into.type = large.type;
}

/** One step copies and hashes this many bytes, in a few tenths of a millisecond. */
export const PIECE_BYTES = 64 * DIGEST_BLOCK_BYTES;

/** A value that fits in a single piece is copied immediately instead of being borrowed. */
export function isWorthBorrowing(item: Item): boolean {
  // A long reply may go on reading a borrowed value, and a pooled buffer would by then hold other bytes.
  return (
    item.isValueRetainable && item.valueEnd - item.valueStart > PIECE_BYTES && !BUFFERS.has(item.valueBytes)
  );
}

/** Computes the digest of a large string one piece at a time. The value may move meanwhile, but not change. */
export class PiecewiseDigest {
  /** The item's digest, once all pieces are hashed. */
  readonly digest = new Digest();
  hashedBytes = 0;

  constructor(item: Item) {
    this.digest.beginItem(item);
    this.digest.forget();
  }

  /** `bytes[start, end)` is the whole value. Returns true after the last piece. */
  hashPiece(bytes: Uint8Array, start: number, end: number): boolean {
    const { digest, hashedBytes: from } = this;
    const to = (this.hashedBytes = Math.min(end - start, from + PIECE_BYTES));
    const wordsEnd = start + to - (to & 3);
    digest.wholeWords(bytes, start + from, wordsEnd);
    digest.forget();
    if (start + to < end) return false;
    digest.tail(bytes, wordsEnd, end);
    digest.end();
    return true;
  }
}

/**
 * A large value that the table serves from its original buffer, usually a log entry, until the table has its own copy.
 * The value is copied and hashed one piece at a time, so that no step takes long, regardless of the value's size.
 */
export class BorrowedValue extends PiecewiseDigest {
  readonly bytes: Uint8Array;
  /** The original buffer, which is held, if it belongs to another item. That item may be in another table. */
  readonly source: LargeBuffer | null;

  constructor(item: Item) {
    super(item);
    this.bytes = item.valueBytes.subarray(item.valueStart, item.valueEnd);
    this.source = holdBufferOf(this.bytes);
  }

  /** Appends the next piece to `target`. Returns true after the last piece. */
  copyPiece(target: LargeBuffer): boolean {
    const { bytes, hashedBytes: from } = this;
    target.write(target.used, bytes, from, Math.min(bytes.length, from + PIECE_BYTES));
    return this.hashPiece(bytes, 0, bytes.length);
  }
}

/**
 * The limit for the total size of values with deferred digests between two entries, which is about 10 ms of hashing. A
 * single larger value is allowed if it is the only one.
 */
const DEFERRED_DIGEST_BYTES_MAX = 16 * 1024 * 1024;

/**
 * Large items that were edited, and whose digests haven't been computed yet. Without deferral, writing one byte to an 8
 * MiB value would cost a pass over the whole value. The total size of these items is bounded, so that computing the sum
 * of all the table's digests takes bounded time.
 */
export class DeferredDigests {
  /** The unfinished digest of the oldest item, if hashing it has begun. */
  ofOldest: PiecewiseDigest | null = null;
  private bytes = 0;
  /** Maps positions to lengths, oldest first. */
  private readonly lengths = new Map<number, number>();

  get count(): number {
    return this.lengths.size;
  }

  get isFull(): boolean {
    return this.bytes > DEFERRED_DIGEST_BYTES_MAX && this.count > 1;
  }

  /** The position of the oldest item. At least one item must be deferred. */
  get oldest(): number {
    return this.lengths.keys().next().value as number;
  }

  add(position: number, length: number): void {
    this.lengths.set(position, length);
    this.bytes += length;
  }

  delete(position: number): void {
    if (this.ofOldest !== null && position === this.oldest) this.ofOldest = null;
    this.bytes -= this.lengths.get(position) ?? 0;
    this.lengths.delete(position);
  }

  clear(): void {
    this.ofOldest = null;
    this.lengths.clear();
    this.bytes = 0;
  }
}
