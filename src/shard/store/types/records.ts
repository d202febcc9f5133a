/**
 * The records of a collection: a sequence of byte strings that is either packed into an item's value, or stored in a
 * tree (table/tree.ts). Data types decide what a record means, and use both forms through this one class.
 *
 *   packed value:  (length | record)…      length: one byte if it is below 128, else two bytes with the top bit set
 *
 * A record's rank is its position, counted from 0. Costs are in steps, the unit of a request's work budget
 * (shard/compute/work-budget.ts). The limits and the costs affect command results, so changing them requires a new
 * cluster version.
 */
import { copyInto, EMPTY_BYTES } from '../../../foundation/base/index.js';
import { copyValue, type StoredItem } from '../table/item.js';
import type { RecordView } from '../table/pages.js';
import { compareRecord, TreeReader, type Tree } from '../table/tree.js';
import type { ViewedBytes } from '../table/word-copy.js';
import { stepsForBytes, type WorkBudget } from '../../compute/index.js';

/** The limits of an ordinary packed value. */
export const SHORT_PACKED_COUNT_MAX = 128;
export const SHORT_PACKED_BYTES_MAX = 4096;
/**
 * The limits of a packed value with more records than that. Its type must allow it. A command copies the value and
 * usually searches it from the start, so at these limits it is slower than a tree, but far smaller.
 */
export const PACKED_COUNT_MAX = 512;
export const PACKED_BYTES_MAX = 8192;

/**
 * In a tree, the cost of reading a neighbor of the record that was read last. Reading a more distant record costs
 * `SEEK_STEPS`.
 */
const NEXT_STEPS = 3;
const SEEK_STEPS = 25;
const SEARCH_STEPS = 50;
const EDIT_STEPS = 40;
/**
 * The cost of recomputing the checksums of a tree page, after editing the middle of a list or removing a long range.
 */
export const PAGE_STEPS = 300;
const SHORT_RANGE_MAX = 8;
const NO_BYTES: ViewedBytes = { bytes: EMPTY_BYTES, view: new DataView(EMPTY_BYTES.buffer) };

/** The collection that records belong to. */
export interface RecordsOwner {
  readonly work: WorkBudget;
  /** Called before each change. It may call `useTree` to switch to a tree that can be changed. */
  beforeEdit(): void;
}

/**
 * `bytes[start, end)` is the current record, which is the one that was read last. It becomes invalid when the
 * collection changes or the command pauses, and must then be read again.
 */
export class Records implements RecordView {
  bytes: Uint8Array = EMPTY_BYTES;
  start = 0;
  end = 0;
  /** Null while the records are packed. */
  tree: Tree | null = null;
  /** A copy of the packed value. Record `i`, with its length, is `packed[offsets[i], offsets[i + 1])`. */
  private packed: Uint8Array = EMPTY_BYTES;
  private viewed = NO_BYTES;
  private readonly offsets = [0];
  private packedCount = 0;
  private readonly reader = new TreeReader();
  private lastRank = 0;

  constructor(private readonly owner: RecordsOwner) {}

  get count(): number {
    return this.tree === null ? this.packedCount : this.tree.count;
  }

  get packedBytes(): number {
    return this.offsets[this.packedCount] as number;
  }

  /** Starts with the item's packed value, or with an empty one. */
  usePacked(item: StoredItem | null): void {
    const { offsets } = this;
    this.tree = null;
    this.packedCount = this.lastRank = 0;
    if (item === null) return;
    const length = item.valueEnd - item.valueStart;
    this.reserve(length);
    const { packed } = this;
    copyValue(this.viewed, 0, item);
    let count = 0;
    for (let at = 0; at < length; offsets[++count] = at) {
      const first = packed[at] as number;
      at += first < 128 ? 1 + first : 2 + (((first & 127) << 8) | (packed[at + 1] as number));
    }
    this.packedCount = count;
    this.owner.work.spend(count + (stepsForBytes(length) >>> 2));
  }

  /** Sets the value of `item` to the packed value. */
  showPacked(item: StoredItem): void {
    item.setValue(this.packed, 0, this.packedBytes);
    item.valueView = this.viewed.view;
  }

  useTree(tree: Tree): void {
    this.tree = tree;
    this.reader.reset(tree);
  }

  /** Drops the references to trees and their memory. */
  close(): void {
    this.tree = null;
    this.bytes = EMPTY_BYTES;
    this.packedCount = this.lastRank = 0;
  }

  /**
   * Whether a record of this length leaves a packed value within its limits. It replaces the record at `replacedRank`,
   * unless that is negative. `countMax` is one of the two limits on the number of records.
   */
  fitsPacked(length: number, replacedRank: number, countMax: number): boolean {
    const { offsets } = this;
    const count = this.packedCount + (replacedRank < 0 ? 1 : 0);
    if (count > countMax) return false;
    const bytesMax = count > SHORT_PACKED_COUNT_MAX ? PACKED_BYTES_MAX : SHORT_PACKED_BYTES_MAX;
    const freedBytes =
      replacedRank < 0 ? 0 : (offsets[replacedRank + 1] as number) - (offsets[replacedRank] as number);
    return this.packedBytes - freedBytes + 2 + length <= bytesMax;
  }

  /**
   * Moves to the first packed record that starts with `bytes[0, length)`, and returns its rank, or -1. `length` must not
   * be 0.
   */
  findPacked(bytes: Uint8Array, length: number): number {
    const { packed, offsets, packedCount } = this;
    const first = bytes[0];
    let comparedBytes = 0;
    let rank = 0;
    for (; rank < packedCount; rank++) {
      let at = offsets[rank] as number;
      at += 1 + ((packed[at] as number) >>> 7);
      if (packed[at] !== first || at + length > (offsets[rank + 1] as number)) continue;
      // Names tend to differ at their ends.
      let last = length - 1;
      while (last > 0 && packed[at + last] === bytes[last]) last--;
      comparedBytes += length - last;
      if (last === 0) break;
    }
    const { work } = this.owner;
    work.spend((rank >>> 1) + (comparedBytes >>> 3));
    work.onVisited(rank, offsets[rank] as number);
    if (rank === packedCount) return -1;
    this.read(rank);
    return rank;
  }

  /** Moves to the record with this rank, which must be less than `count`. */
  read(rank: number): this {
    this.peek(rank);
    this.owner.work.onVisited(1, this.end - this.start);
    return this;
  }

  /** Like `read`, but earns no steps. */
  peek(rank: number): this {
    const { work } = this.owner;
    if (this.tree === null) {
      work.spend(1);
      this.readPacked(rank);
    } else {
      work.spend(Math.abs(rank - this.lastRank) <= 1 ? NEXT_STEPS : SEEK_STEPS);
      this.lastRank = rank;
      this.reader.read(rank, this);
    }
    return this;
  }

  /** Like `peek`, for a record in a tree that is close to the one that was read last. It costs as much as a neighbor. */
  peekNearby(rank: number): this {
    this.owner.work.spend(NEXT_STEPS);
    this.reader.read(rank, this);
    return this;
  }

  /** Moves to a record in the packed value. This works even after `useTree`. */
  readPacked(rank: number): this {
    const at = this.offsets[rank] as number;
    this.bytes = this.packed;
    this.start = at + ((this.packed[at] as number) < 128 ? 1 : 2);
    this.end = this.offsets[rank + 1] as number;
    return this;
  }

  /** Returns the number of records that sort before `bytes[start, end)`. The records must be sorted. */
  rankOf(bytes: Uint8Array, start: number, end: number): number {
    this.owner.work.spend(SEARCH_STEPS + ((end - start) >>> 1));
    if (this.tree !== null) return (this.lastRank = this.reader.rankOf(bytes, start, end));
    let low = 0;
    for (let high = this.packedCount; low < high;) {
      const middle = (low + high) >>> 1;
      if (compareRecord(this.readPacked(middle), bytes, start, end) < 0) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  /** Whether the current record starts with `bytes[start, end)`. */
  startsWith(bytes: Uint8Array, start: number, end: number): boolean {
    const { bytes: own, start: from } = this;
    if (this.end - from < end - start) return false;
    let same = 0;
    while (start + same < end && own[from + same] === bytes[start + same]) same++;
    if (same >= 8) this.owner.work.spend(same >>> 3);
    return start + same === end;
  }

  /**
   * Inserts a copy of `bytes[start, end)`, which must not be one of these records. `rank` is from 0 to `count`. If the
   * records are packed, the new record must fit (see `Collection.makeRoom`).
   */
  insert(rank: number, bytes: Uint8Array, start: number, end: number): void {
    const length = end - start;
    this.owner.beforeEdit();
    const { tree, offsets } = this;
    this.owner.work.spend(EDIT_STEPS + stepsForBytes(length) + this.extraStepsOf(rank, rank));
    if (tree !== null) {
      tree.insert(rank, bytes, start, end);
      return this.useTree(tree);
    }
    for (let i = this.packedCount++; i >= rank; i--) offsets[i + 1] = offsets[i] as number;
    this.writePacked(rank, bytes, start, end);
  }

  /** Like `insert`, but replaces the record with this rank. */
  replace(rank: number, bytes: Uint8Array, start: number, end: number): void {
    this.owner.beforeEdit();
    const { tree } = this;
    this.owner.work.spend(2 * (EDIT_STEPS + this.extraStepsOf(rank, rank + 1)) + stepsForBytes(end - start));
    this.owner.work.onVisited(1, 0);
    if (tree === null) return this.writePacked(rank, bytes, start, end);
    tree.replace(rank, bytes, start, end);
    this.useTree(tree);
  }

  /** Overwrites the space of the record with this rank, and moves the later records if its size changes. */
  private writePacked(rank: number, bytes: Uint8Array, start: number, end: number): void {
    const { offsets, packedBytes, packedCount } = this;
    const length = end - start;
    const at = offsets[rank] as number;
    const recordAt = at + (length < 128 ? 1 : 2);
    const next = offsets[rank + 1] as number;
    const shift = recordAt + length - next;
    this.reserve(packedBytes + shift);
    const { packed } = this;
    if (shift !== 0) {
      if (next < packedBytes) packed.copyWithin(next + shift, next, packedBytes);
      for (let i = rank + 1; i <= packedCount; i++) offsets[i] = (offsets[i] as number) + shift;
    }
    packed[at] = 128 | (length >>> 8);
    packed[recordAt - 1] = length;
    copyInto(packed, recordAt, bytes, start, end);
  }

  /** Removes the records with the ranks in `[from, to)`. In a tree this takes about the same time for any number of them. */
  remove(from: number, to: number): void {
    if (from >= to) return;
    this.owner.beforeEdit();
    const { tree, offsets } = this;
    this.owner.work.spend(EDIT_STEPS + this.extraStepsOf(from, to));
    this.owner.work.onVisited(to - from, 0);
    if (tree !== null) {
      tree.remove(from, to);
      return this.useTree(tree);
    }
    const size = (offsets[to] as number) - (offsets[from] as number);
    if (to < this.packedCount)
      this.packed.copyWithin(offsets[from] as number, offsets[to] as number, this.packedBytes);
    for (let i = to; i <= this.packedCount; i++) offsets[i - to + from] = (offsets[i] as number) - size;
    this.packedCount -= to - from;
  }

  private extraStepsOf(from: number, to: number): number {
    const { tree } = this;
    if (tree === null) return 0;
    if (to - from > SHORT_RANGE_MAX) return 2 * PAGE_STEPS;
    return tree.isSorted || from === 0 || to === tree.count
      ? EDIT_STEPS * Math.max(0, to - from - 1)
      : PAGE_STEPS;
  }

  private reserve(byteCount: number): void {
    if (byteCount <= this.packed.length) return;
    const larger = new Uint8Array(Math.min(PACKED_BYTES_MAX, 2 * byteCount));
    larger.set(this.packed);
    this.packed = larger;
    this.viewed = { bytes: larger, view: new DataView(larger.buffer) };
  }
}
