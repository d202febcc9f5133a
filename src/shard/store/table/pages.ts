/**
 * The pages of a tree (tree.ts), and how they are shared and freed. The layout exists only in memory, and may differ
 * between replicas. Numbers are little-endian.
 *
 *   page:    u32 block | u16 kind | u16 count | u32 epoch
 *   leaf:    page | u16 start of the cells | u16 used bytes | u16 blobs | u16 offset of each cell… | free space | cell…
 *   cell:    u8 length | record      or, for a long record:  u8 255 | u32 blob | u32 length | u32 digest a | u32 digest b
 *   blob:    u32 block | u16 kind | record
 *   branch:  page | padding | one array of 56 words for each `Column`
 *
 * A page or blob may have several parents, in several trees. Such a shared page is copied before it is changed.
 */
import { copyInto, EMPTY_BYTES } from '../../../foundation/base/index.js';
import { addReferences, Block, BLOCK_HEAD_BYTES, blockCounts, freeBlock, moveBytes } from './blocks.js';
import { copyWords, zeroWords } from './word-copy.js';

export const PAGE_BYTES = 2048;
export const INLINE_BYTES_MAX = 254;
export const BLOB_MARK = 255;
export const BLOB_CELL_BYTES = 17;
export const BLOB_HEAD_BYTES = 6;
export const OFFSET_BYTES = 2;
export const CHILDREN_MAX = 56;
export const Kind = { leaf: 0, branch: 1, blob: 2 } as const;

export const KIND_AT = 4;
export const COUNT_AT = 6;
export const EPOCH_AT = 8;
export const CELLS_AT = 12;
export const USED_AT = 14;
export const BLOBS_AT = 16;
export const OFFSETS_AT = 18;
export const LEAF_CAPACITY = PAGE_BYTES - OFFSETS_AT;

/**
 * The columns that a branch stores for each child, as the offsets of their arrays. In a sorted tree, three columns
 * starting at `prefix` hold the first 12 bytes of each child's first record.
 */
export const Column = {
  child: 32,
  count: 256,
  charge: 480,
  sumA: 704,
  sumB: 928,
  cellBytes: 1152,
  prefix: 1376,
} as const;
export const COLUMN_BYTES = 4 * CHILDREN_MAX;
export const PREFIX_WORDS = 3;

/** The bytes of a record are `bytes[start, end)`. */
export interface RecordView {
  bytes: Uint8Array;
  start: number;
  end: number;
}

/** The number of frozen views (point-in-time views of a table, see `Table.freeze`) created in this process. */
let epoch = 0;
/** Blocks without references, which still hold references to their children. */
const garbage: number[] = [];
const pendingReleases: (() => boolean)[] = [];
let allocatedBeforeReclaim = 0;

const scratchBytes = new Uint8Array(PAGE_BYTES);
const scratch = { bytes: scratchBytes, view: new DataView(scratchBytes.buffer) };

const CACHE_LINE_BYTES = 64;

export class Page extends Block {
  /** Keeps the compiler from removing the reads of `prefetch`. */
  prefetchedSum = 0;

  /** Reads the whole page into the CPU cache. These misses overlap, unlike those of a binary search. */
  prefetch(): void {
    const { bytes, at } = this;
    let sum = 0;
    for (let i = 0; i < PAGE_BYTES; i += CACHE_LINE_BYTES) sum ^= bytes[(at + i) | 0] as number;
    this.prefetchedSum = sum;
  }

  create(kind: number): this {
    const { view, at } = this.allocate(PAGE_BYTES);
    view.setUint16(at + KIND_AT, kind, true);
    view.setUint16(at + COUNT_AT, 0, true);
    view.setInt32(at + EPOCH_AT, epoch, true);
    view.setUint16(at + CELLS_AT, PAGE_BYTES, true);
    view.setUint16(at + USED_AT, 0, true);
    view.setUint16(at + BLOBS_AT, 0, true);
    return this;
  }

  /** Replaces the open page with a copy, and releases one reference to the original. */
  unshare(): void {
    const { number, bytes, at } = this;
    this.allocate(PAGE_BYTES);
    moveBytes(this.bytes, this.at + BLOCK_HEAD_BYTES, bytes, at + BLOCK_HEAD_BYTES, at + PAGE_BYTES);
    this.view.setInt32(this.at + EPOCH_AT, epoch, true);
    this.addReferences(0, this.count, 1);
    release(number);
  }

  /** Whether the page is older than the newest frozen view. */
  get mayBeFrozen(): boolean {
    return this.view.getInt32(this.at + EPOCH_AT, true) !== epoch;
  }

  get isLeaf(): boolean {
    return this.field(KIND_AT) === Kind.leaf;
  }

  /** The number of cells or children. */
  get count(): number {
    return this.field(COUNT_AT);
  }

  /** Acquires (1) or releases (-1) a reference to each child or blob in `[from, to)`. */
  addReferences(from: number, to: number, change: 1 | -1): void {
    const { isLeaf } = this;
    if (isLeaf && this.field(BLOBS_AT) === 0) return;
    for (let i = from; i < to; i++) {
      const number = isLeaf ? this.blobOf(i) : this.get(Column.child, i);
      if (number !== 0 && addReferences(number, change) === 0) garbage.push(number);
    }
  }

  /** Calls `visit` for each child or blob, with its size. */
  forEachReference(visit: (number: number, bytes: number, isBlob: boolean) => void): void {
    if (this.isLeaf && this.field(BLOBS_AT) === 0) return;
    for (let i = 0; i < this.count; i++) {
      if (!this.isLeaf) visit(this.get(Column.child, i), PAGE_BYTES, false);
      else if (this.blobOf(i) !== 0)
        visit(this.blobOf(i), this.view.getInt32(this.cellAt(i) + 5, true), true);
    }
  }

  /** Appends `source`'s cells or children in `[from, to)`. They must fit. Reference counts aren't changed. */
  append(source: Page, from: number, to = source.count): void {
    const { count } = this;
    const added = to - from;
    if (this.isLeaf) {
      for (let i = 0; i < added; i++) {
        const start = source.cellAt(from + i);
        const size = source.sizeOfCell(start);
        const at = this.insertCell(count + i, size, source.bytes[start] === BLOB_MARK);
        copyWords(this, at, source.bytes, source.view, start, size);
      }
      return;
    }
    for (let column: number = Column.child; column < PAGE_BYTES; column += COLUMN_BYTES) {
      const start = source.at + column + 4 * from;
      moveBytes(this.bytes, this.at + column + 4 * count, source.bytes, start, start + 4 * added);
    }
    this.addToField(COUNT_AT, added);
  }

  /** Removes and zeroes the cells or children in `[from, to)`. References are not changed. */
  remove(from: number, to: number): void {
    const { bytes, at, count } = this;
    if (this.isLeaf) {
      for (let i = from; i < to; i++) {
        const cell = this.cellAt(i);
        const size = this.sizeOfCell(cell);
        this.addToField(USED_AT, -OFFSET_BYTES - size);
        if (bytes[cell] === BLOB_MARK) this.addToField(BLOBS_AT, -1);
        zeroWords(this, cell, cell + size);
      }
      const offsets = at + OFFSETS_AT;
      if (to < count) bytes.copyWithin(offsets + 2 * from, offsets + 2 * to, offsets + 2 * count);
    } else {
      for (let column = at + Column.child; column < at + PAGE_BYTES; column += COLUMN_BYTES) {
        bytes.copyWithin(column + 4 * from, column + 4 * to, column + 4 * count);
        zeroWords(this, column + 4 * (count + from - to), column + 4 * count);
      }
    }
    this.addToField(COUNT_AT, from - to);
  }

  // Leaves.

  /** The position of a cell in `bytes`. */
  cellAt(index: number): number {
    return this.at + this.field(OFFSETS_AT + 2 * index);
  }

  hasRoomFor(cellBytes: number): boolean {
    return this.field(USED_AT) + OFFSET_BYTES + cellBytes <= LEAF_CAPACITY;
  }

  /** Reserves space for a cell, and returns its position in `bytes`. */
  insertCell(index: number, cellBytes: number, isBlob: boolean): number {
    const { bytes, view, at, count } = this;
    if (this.field(CELLS_AT) - cellBytes < OFFSETS_AT + 2 * (count + 1)) this.closeGaps();
    const offset = this.field(CELLS_AT) - cellBytes;
    const slot = at + OFFSETS_AT + 2 * index;
    if (index < count) bytes.copyWithin(slot + 2, slot, at + OFFSETS_AT + 2 * count);
    view.setUint16(slot, offset, true);
    view.setUint16(at + CELLS_AT, offset, true);
    this.addToField(COUNT_AT, 1);
    this.addToField(USED_AT, OFFSET_BYTES + cellBytes);
    if (isBlob) this.addToField(BLOBS_AT, 1);
    return at + offset;
  }

  show(index: number, into: RecordView): void {
    const cell = this.cellAt(index);
    const length = this.bytes[cell] as number;
    if (length === BLOB_MARK) {
      into.bytes = blob.open(this.view.getInt32(cell + 1, true)).bytes;
      into.start = blob.at + BLOB_HEAD_BYTES;
      into.end = into.start + this.view.getInt32(cell + 5, true);
    } else {
      into.bytes = this.bytes;
      into.start = cell + 1;
      into.end = cell + 1 + length;
    }
  }

  /** `cell` is a position in `bytes`. */
  sizeOfCell(cell: number): number {
    const length = this.bytes[cell] as number;
    return length === BLOB_MARK ? BLOB_CELL_BYTES : 1 + length;
  }

  /** The block number of the cell's blob, or 0 if the record is stored in the cell itself. */
  private blobOf(index: number): number {
    const cell = this.cellAt(index);
    return this.bytes[cell] === BLOB_MARK ? this.view.getInt32(cell + 1, true) : 0;
  }

  private closeGaps(): void {
    const { bytes, view, at, count } = this;
    let offset = PAGE_BYTES;
    for (let i = 0; i < count; i++) {
      const cell = this.cellAt(i);
      const size = this.sizeOfCell(cell);
      copyWords(scratch, (offset -= size), bytes, view, cell, size);
      view.setUint16(at + OFFSETS_AT + 2 * i, offset, true);
    }
    copyInto(bytes, at + offset, scratchBytes, offset, PAGE_BYTES);
    zeroWords(this, at + this.field(CELLS_AT), at + offset);
    zeroWords(scratch, offset, PAGE_BYTES);
    view.setUint16(at + CELLS_AT, offset, true);
  }

  // Branches.

  /** A child's word in a `Column`, as a signed integer. */
  get(column: number, index: number): number {
    return this.view.getInt32(this.at + column + 4 * index, true);
  }

  set(column: number, index: number, word: number): void {
    this.view.setInt32(this.at + column + 4 * index, word, true);
  }

  add(column: number, index: number, change: number): void {
    this.set(column, index, (this.get(column, index) + change) | 0);
  }

  /** Inserts a child, with all other columns set to 0. */
  insertChild(index: number, child: number): void {
    const { bytes, view, at, count } = this;
    for (let column = at + Column.child; column < at + PAGE_BYTES; column += COLUMN_BYTES) {
      bytes.copyWithin(column + 4 * index + 4, column + 4 * index, column + 4 * count);
      view.setInt32(column + 4 * index, 0);
    }
    this.set(Column.child, index, child);
    this.addToField(COUNT_AT, 1);
  }

  private field(offset: number): number {
    return this.view.getUint16(this.at + offset, true);
  }

  private addToField(offset: number, change: number): void {
    this.view.setUint16(this.at + offset, this.field(offset) + change, true);
  }
}

/** The space that a record takes in its leaf, with the cell's offset. */
export function cellBytesOf(length: number): number {
  return OFFSET_BYTES + (length > INLINE_BYTES_MAX ? BLOB_CELL_BYTES : 1 + length);
}

const blob = new Block();
const freed = new Page();

/** Copies a long record to a new blob, and returns its number. */
export function createBlob(bytes: Uint8Array, start: number, end: number): number {
  blob.allocate(BLOB_HEAD_BYTES + end - start).view.setUint16(blob.at + KIND_AT, Kind.blob, true);
  copyInto(blob.bytes, blob.at + BLOB_HEAD_BYTES, bytes, start, end);
  return blob.number;
}

/** Releases a reference. An unreferenced block, and everything below it, is freed later by `reclaimPages`. */
export function release(number: number): void {
  if (addReferences(number, -1) === 0) garbage.push(number);
}

/** Queues `step`, which frees or zeroes a little per call. `reclaimPages` keeps calling it until it returns false. */
export function releaseInSteps(step: () => boolean): void {
  pendingReleases.push(step);
}

/** Call when a frozen view is created. */
export function onFreeze(): void {
  epoch = (epoch + 1) | 0;
}

/**
 * Frees up to two pages for each block that was allocated since the last call, plus `extraPages`, so that garbage can't
 * pile up. A blob that is smaller than a page counts as part of one. Returns false if there was nothing to do. This moves
 * blocks, so it invalidates every `RecordView` and open page.
 */
export function reclaimPages(extraPages: number): boolean {
  let left = extraPages + 2 * (blockCounts.allocated - allocatedBeforeReclaim);
  allocatedBeforeReclaim = blockCounts.allocated;
  if (garbage.length === 0 && pendingReleases.length === 0) return false;
  if (garbage.length <= left && pendingReleases.at(-1)?.() === false) pendingReleases.pop();
  while (left > 0 && garbage.length > 0) {
    freed.open(garbage.pop() as number);
    if (freed.view.getUint16(freed.at + KIND_AT, true) !== Kind.blob) freed.addReferences(0, freed.count, -1);
    left -= Math.min(1, freeBlock(freed.number) / PAGE_BYTES);
  }
  freed.close();
  return true;
}

/** Drops the reference to the arena of the last blob that was used. */
export function forgetBlob(): void {
  blob.close();
}

/** Creates an empty view. */
export function emptyRecordView(): RecordView {
  return { bytes: EMPTY_BYTES, start: 0, end: 0 };
}
