/**
 * The B+tree that holds every large collection, outside the JavaScript heap (docs/design/data.md#collections).
 *
 * A tree is a sequence of records, which are byte strings, addressed by rank. In a sorted tree the caller keeps them in
 * ascending byte order, and can search for them. `clone` takes constant time, since pages are shared until they change.
 *
 * Each branch stores totals for each subtree: the number of records, their charge against the memory limit, and the
 * sums of their digests (hashes). Whole subtrees can therefore be removed without reading their records. These totals
 * depend only on the records, never on how they are divided into pages.
 *
 * Whatever the edits were, a branch's leaves have a minimum average fill, so a tree takes at most 9/8 of its charge
 * (docs/design/data.md#collections).
 */
import { copyInto, EMPTY_BYTES, readU32 } from '../../../foundation/base/index.js';
import { addReferences, NO_BLOCK } from './blocks.js';
import { Digest, STRIPED_BYTES_MIN } from './hashing.js';
import {
  BLOB_CELL_BYTES,
  BLOB_MARK,
  cellBytesOf,
  CHILDREN_MAX,
  Column,
  COLUMN_BYTES,
  createBlob,
  emptyRecordView,
  forgetBlob,
  INLINE_BYTES_MAX,
  Kind,
  LEAF_CAPACITY,
  OFFSET_BYTES,
  OFFSETS_AT,
  Page,
  PAGE_BYTES,
  PREFIX_WORDS,
  release,
  type RecordView,
} from './pages.js';
import { copyWords } from './word-copy.js';

/** A branch has one word for the charge of each subtree. */
export const TREE_CHARGE_MAX = 2 ** 32 - 1;
/** Two neighboring branches are merged if they have at most this many children. */
const MERGED_CHILDREN_MAX = 50;
/** A branch has at most one leaf more than its cells would need if each leaf held this many bytes. */
const FILL_BYTES_MIN = { sorted: ((2 * LEAF_CAPACITY) / 3) | 0, unsorted: ((5 * LEAF_CAPACITY) / 6) | 0 };
/** A leaf with fewer bytes has room for any cell. Repacking stops there, which leaves some room for insertions. */
const REPACKED_BYTES = LEAF_CAPACITY - cellBytesOf(INLINE_BYTES_MAX);
/** The JavaScript objects of one large collection. */
const FOREST_OBJECT_BYTES = 768;
/** A range of up to this many records is removed one by one, which avoids rehashing the rest of their page. */
const FEW_RECORDS = 8;
/** In a larger tree, a leaf in the middle is rarely in the CPU cache. */
const CACHED_RECORDS_MAX = 8192;
/** A subtree with fewer records is almost always a leaf. Reading the page's kind would already miss the cache. */
const LEAF_RECORDS_MAX = 256;
/** The bits for each level in `Tree.foundPath`, and for all levels. */
const CHILD_BITS = 6;
const PATH_BITS_MAX = 30;

/**
 * A record's charge against the memory limit. It covers the record's cell (its bytes in a leaf page), and a share of the
 * free space that `FILL_BYTES_MIN` allows. The charge affects command results, so changing it requires a new cluster
 * version. A list or stream that changes only at its ends has full pages, so it is charged up to a sixth more than it
 * takes.
 */
export function chargeOfRecord(length: number, isSorted: boolean): number {
  if (length > INLINE_BYTES_MAX) return length + (length >>> 4) + 48;
  // The cell times 3/2 or 19/16, rounded up.
  return isSorted ? (3 * (length + 3) + 1) >>> 1 : (19 * (length + 3) + 15) >>> 4;
}

/** The charge of a large collection with these trees, or with `scale` times as many such records. */
export function chargeOfTrees(trees: readonly Summary[], scale = 1): number {
  let sum = FOREST_OBJECT_BYTES;
  for (let i = 0; i < trees.length; i++) {
    const { charge, cellBytes, isSorted } = trees[i] as Summary;
    // One leaf may be almost empty, and a tree that may have two leaves needs a branch.
    sum += scale * charge + (scale * cellBytes < fillBytesMinOf(isSorted) ? PAGE_BYTES : 2 * PAGE_BYTES);
  }
  return sum;
}

function fillBytesMinOf(isSorted: boolean): number {
  return isSorted ? FILL_BYTES_MIN.sorted : FILL_BYTES_MIN.unsorted;
}

/**
 * The count, charge and digest sums of a sequence of records. A record's digest has two 32-bit words, `a` and `b`,
 * which `sumA` and `sumB` add up. For unsorted records, `sumB` also includes each record's rank times its `a`, so that
 * the sum depends on their order.
 */
export class Summary {
  count = 0;
  charge = 0;
  sumA = 0;
  sumB = 0;
  /** The space that the records take in leaves. */
  cellBytes = 0;

  constructor(public isSorted: boolean) {}

  reset(isSorted: boolean): this {
    this.isSorted = isSorted;
    this.count = this.charge = this.sumA = this.sumB = this.cellBytes = 0;
    return this;
  }

  /** Adds the totals of the records that follow in the sequence. */
  append(count: number, charge: number, sumA: number, sumB: number, cellBytes: number): void {
    this.sumB = (this.sumB + sumB + (this.isSorted ? 0 : Math.imul(this.count, sumA))) | 0;
    this.sumA = (this.sumA + sumA) | 0;
    this.count += count;
    this.charge += charge;
    this.cellBytes += cellBytes;
  }

  /** Adds the next record, which has this length and digest. */
  appendRecord(length: number, { a, b }: Digest): void {
    this.append(1, chargeOfRecord(length, this.isSorted), a, b, cellBytesOf(length));
  }

  copy(other: Summary): void {
    this.reset(other.isSorted).append(other.count, other.charge, other.sumA, other.sumB, other.cellBytes);
  }
}

// Edits never pause, so all trees share these arrays. `path[0]` is the root, and `indexes[level]` is the child or cell
// chosen at each level.
const path: Page[] = [];
const indexes: number[] = [];
const left = new Page();
const right = new Page();
const probed = new Page();
const repacked = new Page();
const total = new Summary(false);
const shown = emptyRecordView();
/** The digest of the record that is being inserted (`added`), and of a record in a page (`stored`). */
const added = new Digest();
const stored = new Digest();
/** Set by `childAt` to the number of records in all children before the child that it returns. */
let skipped = 0;

function pageAt(level: number): Page {
  return (path[level] ??= new Page());
}

export interface TreeObserver {
  /** The edit removes `removedCount` records at `rank`, and then inserts one there unless `insertedBytes` is -1. */
  beforeEdit(tree: Tree, rank: number, removedCount: number, insertedBytes: number): void;
  /** Called instead of `beforeEdit` before all records are removed. */
  beforeRelease(): void;
}

export class Tree extends Summary {
  root = NO_BLOCK;
  /** A clone starts without an observer. */
  observer: TreeObserver | null = null;
  /**
   * An edit copies a shared page before changing it. This counts the bytes of such pages whose originals may still be
   * needed by a frozen (point-in-time) view of the shard's table. The table reads and resets this count.
   */
  copiedBytes = 0;
  /**
   * The leaf of the last search, which has the ranks in `[foundFrom, foundTo)`. The next edit is usually there. `foundPath`
   * has the index of the child at each level, with the root's in the lowest bits. Any edit sets `foundTo` to 0.
   */
  foundFrom = 0;
  foundTo = 0;
  foundPath = 0;

  /** Each clone must be released. */
  clone(): Tree {
    const tree = new Tree(this.isSorted);
    tree.copy(this);
    tree.root = this.root;
    if (this.root !== NO_BLOCK) addReferences(this.root, 1);
    return tree;
  }

  /** Removes all records in constant time. */
  release(): void {
    this.observer?.beforeRelease();
    if (this.root !== NO_BLOCK) release(this.root);
    this.root = NO_BLOCK;
    this.foundTo = 0;
    this.reset(this.isSorted);
  }

  /** Copies `bytes[start, end)` to a new record with this rank, from 0 to `count`. The bytes must not be in this tree. */
  insert(rank: number, bytes: Uint8Array, start: number, end: number): void {
    const length = end - start;
    const isBlob = length > INLINE_BYTES_MAX;
    const cellBytes = isBlob ? BLOB_CELL_BYTES : 1 + length;
    this.observer?.beforeEdit(this, rank, 0, length);
    if (this.root === NO_BLOCK) this.root = left.create(Kind.leaf).number;
    let depth = this.descend(rank);
    for (; !pageAt(depth).hasRoomFor(cellBytes); depth = this.descend(rank)) this.split(depth, rank);
    const leaf = pageAt(depth);
    const index = indexes[depth] as number;
    const at = leaf.insertCell(index, cellBytes, isBlob);
    added.ofRecord(bytes, start, end);
    leaf.bytes[at] = isBlob ? BLOB_MARK : length;
    if (isBlob) {
      leaf.view.setInt32(at + 1, createBlob(bytes, start, end), true);
      leaf.view.setInt32(at + 5, length, true);
      leaf.view.setInt32(at + 9, added.a, true);
      leaf.view.setInt32(at + 13, added.b, true);
    } else writeRecord(leaf, at + 1, bytes, start, end);
    if (this.isSorted || rank === 0 || rank === this.count) {
      this.addOnPath(depth, 1, length, added.a, added.b, rank === 0);
    } else {
      for (let level = depth; level > 0; level--)
        this.describe(pageAt(level - 1), indexes[level - 1] as number, pageAt(level));
      this.copy(this.summarize(pageAt(0)));
    }
    this.rebalance(depth);
  }

  /** Like `remove` and `insert` at this rank. In a sorted tree, a short record of the same length is overwritten. */
  replace(rank: number, bytes: Uint8Array, start: number, end: number): void {
    const depth = this.descend(rank);
    const leaf = pageAt(depth);
    const index = indexes[depth] as number;
    if (!this.isSorted || end - start > INLINE_BYTES_MAX || leaf.bytes[leaf.cellAt(index)] !== end - start) {
      this.remove(rank, rank + 1);
      return this.insert(rank, bytes, start, end);
    }
    if (this.observer !== null) {
      this.observer.beforeEdit(this, rank, 1, end - start);
      // The observer may have cloned the tree, whose pages are then shared.
      this.descend(rank);
    }
    digestCell(leaf, index);
    writeRecord(leaf, leaf.cellAt(index) + 1, bytes, start, end);
    added.ofRecord(bytes, start, end);
    this.addOnPath(depth, 0, 0, (added.a - stored.a) | 0, (added.b - stored.b) | 0, false);
  }

  /** Removes the records with the ranks in `[from, to)`. */
  remove(from: number, to: number): void {
    if (from >= to) return;
    if (to - from === this.count) return this.release();
    this.observer?.beforeEdit(this, from, to - from, -1);
    const isAtEnd = from === 0 || to === this.count;
    if (to - from <= FEW_RECORDS && (this.isSorted || isAtEnd)) {
      while (to > from && this.removeQuickly(from === 0 ? 0 : to - 1)) to--;
      if (to === from) return;
    }
    this.foundTo = 0;
    this.root = this.openToEdit(pageAt(0), this.root);
    this.removeBelow(0, from, to);
    this.copy(this.summarize(pageAt(0)));
    this.shorten();
  }

  /**
   * Removes a record from a sorted tree, or from either end of an unsorted tree. Returns false, without removing it, if
   * it is the only record in its page.
   */
  private removeQuickly(rank: number): boolean {
    const depth = this.descend(rank);
    const leaf = pageAt(depth);
    const index = indexes[depth] as number;
    if (leaf.count === 1) return false;
    const length = digestCell(leaf, index);
    leaf.addReferences(index, index + 1, -1);
    leaf.remove(index, index + 1);
    this.addOnPath(depth, -1, length, -stored.a | 0, -stored.b | 0, rank === 0);
    this.rebalance(depth);
    return true;
  }

  /** Removes some of the records below `path[level]`, which is open for editing. */
  private removeBelow(level: number, from: number, to: number): void {
    const page = pageAt(level);
    if (page.isLeaf) {
      page.addReferences(from, to, -1);
      return page.remove(from, to);
    }
    const first = childAt(page, from);
    let index = first;
    for (let offset = from - skipped, count = to - from; count > 0; offset = 0) {
      const available = page.get(Column.count, index);
      const taken = Math.min(count, available - offset);
      count -= taken;
      if (taken === available) {
        page.addReferences(index, index + 1, -1);
        page.remove(index, index + 1);
      } else {
        const child = pageAt(level + 1);
        page.set(Column.child, index, this.openToEdit(child, page.get(Column.child, index)));
        this.removeBelow(level + 1, offset, offset + taken);
        this.describe(page, index++, child);
      }
    }
    if (hasLeaves(page)) this.repack(page);
    else this.mergeAroundPair(page, first);
  }

  /** Opens `path` down to the leaf with this rank, and copies the pages that are shared. Returns the leaf's level. */
  private descend(rank: number): number {
    let level = 0;
    let page = pageAt(0);
    let { count, foundPath } = this;
    const isFound = rank >= this.foundFrom && rank < this.foundTo;
    this.foundTo = 0;
    this.root = this.openToEdit(page, this.root);
    for (; !page.isLeaf; foundPath >>= CHILD_BITS) {
      const parent = page;
      let index = foundPath & ((1 << CHILD_BITS) - 1);
      if (!isFound) {
        index = childAt(parent, rank, count);
        rank -= skipped;
        count = parent.get(Column.count, index);
      }
      indexes[level] = index;
      page = pageAt(++level);
      const child = parent.get(Column.child, index);
      if (this.openToEdit(page, child) !== child) parent.set(Column.child, index, page.number);
    }
    indexes[level] = isFound ? rank - this.foundFrom : rank;
    return level;
  }

  /** Returns the number of the page, which is a copy if the original is shared. */
  private openToEdit(page: Page, number: number): number {
    page.open(number);
    if (addReferences(number, 0) === 1) return number;
    if (page.mayBeFrozen) this.copiedBytes += PAGE_BYTES;
    page.unshare();
    return page.number;
  }

  /**
   * Adds to the totals along `path`, for one record of this length that was added (`count` is 1), removed (-1) or
   * replaced (0). In an unsorted tree, the record must be first or last.
   */
  private addOnPath(
    depth: number,
    count: number,
    length: number,
    a: number,
    b: number,
    isFirst: boolean,
  ): void {
    const { isSorted } = this;
    const charge = Math.imul(count, chargeOfRecord(length, isSorted));
    const cellBytes = Math.imul(count, cellBytesOf(length));
    let isNewFirst = isSorted && indexes[depth] === 0;
    for (let level = depth - 1; level >= 0; level--) {
      const page = path[level] as Page;
      const index = indexes[level] as number;
      const { view } = page;
      const at = page.at + 4 * index;
      const oldCount = view.getInt32(at + Column.count, true);
      const oldSumA = view.getInt32(at + Column.sumA, true);
      const shift = isSorted ? 0 : shiftOf(oldCount, oldSumA, count, a, isFirst);
      view.setInt32(at + Column.count, oldCount + count, true);
      view.setInt32(at + Column.charge, (view.getInt32(at + Column.charge, true) + charge) | 0, true);
      view.setInt32(
        at + Column.cellBytes,
        (view.getInt32(at + Column.cellBytes, true) + cellBytes) | 0,
        true,
      );
      view.setInt32(at + Column.sumA, (oldSumA + a) | 0, true);
      view.setInt32(at + Column.sumB, (view.getInt32(at + Column.sumB, true) + b + shift) | 0, true);
      if (isNewFirst) setPrefix(page, index, pageAt(level + 1));
      isNewFirst &&= index === 0;
    }
    const shift = isSorted ? 0 : shiftOf(this.count, this.sumA, count, a, isFirst);
    this.count += count;
    this.charge += charge;
    this.cellBytes += cellBytes;
    this.sumA = (this.sumA + a) | 0;
    this.sumB = (this.sumB + b + shift) | 0;
  }

  /**
   * Splits the full page `path[level]`. If its parent is also full, splits the parent instead, and the caller must try
   * again. The totals higher up in the tree stay the same.
   */
  private split(level: number, rank: number): void {
    const page = pageAt(level);
    if (level === 0) {
      this.root = left.create(Kind.branch).number;
      left.insertChild(0, page.number);
      return this.describe(left, 0, page);
    }
    const parent = pageAt(level - 1);
    const index = indexes[level - 1] as number;
    if (parent.count === CHILDREN_MAX) return this.split(level - 1, rank);
    // When a tree grows at either end, the split leaves the old page full.
    const isLast = rank === this.count;
    right.create(page.isLeaf ? Kind.leaf : Kind.branch);
    if (page.isLeaf && (isLast || rank === 0))
      return parent.insertChild(isLast ? index + 1 : 0, right.number);
    const kept = isLast ? page.count - 1 : rank === 0 ? 1 : page.count >>> 1;
    right.append(page, kept);
    page.remove(kept, page.count);
    parent.insertChild(index + 1, right.number);
    this.describe(parent, index + 1, right);
    // Subtracting the moved records saves hashing the others.
    addFigures(parent, index, total, -1);
    if (!this.isSorted)
      parent.add(Column.sumB, index, Math.imul(-parent.get(Column.count, index), total.sumA));
    if (page.isLeaf) return;
    // One half may have got all the sparse leaves.
    this.repackChild(parent, index);
    this.repackChild(parent, index + 1);
    this.mergeAroundPair(parent, index);
  }

  /** Restores the minimum fill after an edit of the leaf `path[depth]`. */
  private rebalance(depth: number): void {
    if (depth === 0) return;
    let level = depth - 2;
    const parent = path[depth - 1] as Page;
    const cellBytes =
      level < 0 ? this.cellBytes : (path[level] as Page).get(Column.cellBytes, indexes[level] as number);
    if (!this.isSparse(parent, cellBytes)) return;
    this.repack(parent);
    while (level >= 0 && this.mergeAround(pageAt(level), indexes[level] as number)) level--;
    this.shorten();
  }

  /** Whether a branch has too many leaves for this many bytes of cells. */
  private isSparse(branch: Page, cellBytes: number): boolean {
    return cellBytes < (branch.count - 1) * fillBytesMinOf(this.isSorted);
  }

  /**
   * Frees leaves of a branch that is open for editing, until it isn't sparse. Its totals stay the same. This work
   * depends on the layout of pages, which may differ between replicas, so it isn't charged to the work budget.
   */
  private repack(branch: Page): void {
    const { cellBytes } = sumOfChildren(branch, 0, branch.count, this.isSorted);
    while (this.isSparse(branch, cellBytes))
      for (let index = startOfShortestRun(branch); this.fillLeaf(branch, index);) index++;
  }

  private repackChild(parent: Page, index: number): void {
    const number = parent.get(Column.child, index);
    if (!hasLeaves(repacked.open(number)) || !this.isSparse(repacked, parent.get(Column.cellBytes, index)))
      return;
    parent.set(Column.child, index, this.openToEdit(repacked, number));
    this.repack(repacked);
  }

  /** Fills a leaf to `REPACKED_BYTES` from the next one. Returns false if that leaf was emptied, and is gone. */
  private fillLeaf(parent: Page, index: number): boolean {
    right.open(parent.get(Column.child, index + 1));
    let count = 0;
    for (let bytes = parent.get(Column.cellBytes, index); bytes < REPACKED_BYTES && count < right.count;)
      bytes += OFFSET_BYTES + right.sizeOfCell(right.cellAt(count++));
    if (count === right.count) {
      this.merge(parent, index);
      return false;
    }
    parent.set(Column.child, index, this.openToEdit(left, parent.get(Column.child, index)));
    parent.set(Column.child, index + 1, this.openToEdit(right, right.number));
    const moved = this.summarize(right, count);
    if (!this.isSorted) parent.add(Column.sumB, index, Math.imul(left.count, moved.sumA));
    addFigures(parent, index, moved, 1);
    addFigures(parent, index + 1, moved, -1);
    left.append(right, 0, count);
    right.remove(0, count);
    if (this.isSorted) setPrefix(parent, index + 1, right);
    else parent.add(Column.sumB, index + 1, Math.imul(-count, parent.get(Column.sumA, index + 1)));
    return true;
  }

  private mergeAroundPair(parent: Page, index: number): void {
    if (index + 1 < parent.count) this.mergeAround(parent, index + 1);
    this.mergeAround(parent, Math.min(index, parent.count - 1));
  }

  /** Merges a branch with the neighbors that fit. Returns whether there were any. */
  private mergeAround(parent: Page, index: number): boolean {
    const { count } = parent;
    while (index > 0 && this.mergeBranches(parent, index - 1)) index--;
    while (index + 1 < parent.count && this.mergeBranches(parent, index));
    return parent.count < count;
  }

  private mergeBranches(parent: Page, index: number): boolean {
    const { count } = left.open(parent.get(Column.child, index));
    if (count + right.open(parent.get(Column.child, index + 1)).count > MERGED_CHILDREN_MAX) return false;
    this.merge(parent, index);
    if (hasLeaves(left)) this.repackChild(parent, index);
    else this.mergeAroundPair(new Page().open(left.number), count - 1);
    return true;
  }

  /** Appends `right`, which must be the next child, to the child at `index`. */
  private merge(parent: Page, index: number): void {
    parent.set(Column.child, index, this.openToEdit(left, parent.get(Column.child, index)));
    left.append(right, 0);
    right.addReferences(0, right.count, 1);
    release(right.number);
    setFigures(parent, index, sumOfChildren(parent, index, index + 2, this.isSorted));
    parent.remove(index + 1, index + 2);
  }

  /** Drops roots that have only one child. */
  private shorten(): void {
    while (!left.open(this.root).isLeaf && left.count === 1) {
      this.root = left.get(Column.child, 0);
      addReferences(this.root, 1);
      release(left.number);
    }
  }

  /** Recomputes all columns that `parent` stores for a child, and leaves the child's totals in `total`. */
  private describe(parent: Page, index: number, child: Page): void {
    setFigures(parent, index, this.summarize(child));
    if (this.isSorted) setPrefix(parent, index, child);
  }

  /** The totals of the page's first `count` cells or children. */
  private summarize(page: Page, count = page.count): Summary {
    if (!page.isLeaf) return sumOfChildren(page, 0, count, this.isSorted);
    total.reset(this.isSorted);
    for (let i = 0; i < count; i++) total.appendRecord(digestCell(page, i), stored);
    return total;
  }
}

/** Computes a cell's digest into `stored`, and returns the length of its record. */
function digestCell(leaf: Page, index: number): number {
  const { bytes, view } = leaf;
  const at = leaf.cellAt(index);
  const length = bytes[at] as number;
  if (length === BLOB_MARK) {
    stored.a = view.getInt32(at + 9, true);
    stored.b = view.getInt32(at + 13, true);
    return view.getInt32(at + 5, true);
  }
  stored.use(bytes, view);
  stored.ofRecord(bytes, at + 1, at + 1 + length);
  return length;
}

function hasLeaves(branch: Page): boolean {
  return probed.open(branch.get(Column.child, 0)).isLeaf;
}

/** Finds the fewest neighboring leaves whose cells fit into one leaf less. In a sparse branch, all its leaves do. */
function startOfShortestRun(branch: Page): number {
  const { count } = branch;
  for (let length = 2; length < count; length++) {
    for (let end = 0, bytes = 0; end < count; end++) {
      bytes += branch.get(Column.cellBytes, end);
      if (end < length - 1) continue;
      if (bytes <= (length - 1) * REPACKED_BYTES) return end + 1 - length;
      bytes -= branch.get(Column.cellBytes, end + 1 - length);
    }
  }
  return 0;
}

/** A long record is copied through the view that its digest needs anyway. */
function writeRecord(leaf: Page, at: number, bytes: Uint8Array, start: number, end: number): void {
  if (end - start < STRIPED_BYTES_MIN) copyInto(leaf.bytes, at, bytes, start, end);
  else copyWords(leaf, at, bytes, added.viewOf(bytes), start, end - start);
}

/**
 * The rank-dependent part of the change to `sumB` when the first or last record is added (`sign` is 1) or removed (-1),
 * which changes `sumA` by `a`. At the front, the ranks of all other records shift by one. At the end, the record's rank
 * is the number of other records.
 */
function shiftOf(count: number, sumA: number, sign: number, a: number, isFirst: boolean): number {
  if (isFirst) return sign > 0 ? sumA : -(sumA + a) | 0;
  return Math.imul(sign > 0 ? count : count - 1, a);
}

/**
 * The branch's child that contains this rank, or the last child if the rank is just past the last record. Sets
 * `skipped`. If the branch's record `count` is given, the search starts from the nearer end.
 */
function childAt(branch: Page, rank: number, count = -1): number {
  if (count < 0 || rank === 0 || rank < count >>> 1) {
    let index = 0;
    let before = 0;
    for (let next = 0; rank > 0 && (next = before + branch.get(Column.count, index)) <= rank; index++)
      before = next;
    skipped = before;
    return index;
  }
  let index = branch.count;
  do count -= branch.get(Column.count, --index);
  while (count > rank);
  skipped = count;
  return index;
}

function sumOfChildren(branch: Page, from: number, to: number, isSorted: boolean): Summary {
  total.reset(isSorted);
  for (let i = from; i < to; i++) {
    total.append(
      branch.get(Column.count, i),
      branch.get(Column.charge, i) >>> 0,
      branch.get(Column.sumA, i),
      branch.get(Column.sumB, i),
      branch.get(Column.cellBytes, i) >>> 0,
    );
  }
  return total;
}

/** Adds (1) or subtracts (-1) totals. The caller accounts for the ranks that change. */
function addFigures(branch: Page, index: number, summary: Summary, sign: 1 | -1): void {
  branch.add(Column.count, index, sign * summary.count);
  branch.add(Column.charge, index, Math.imul(sign, summary.charge));
  branch.add(Column.sumA, index, Math.imul(sign, summary.sumA));
  branch.add(Column.sumB, index, Math.imul(sign, summary.sumB));
  branch.add(Column.cellBytes, index, Math.imul(sign, summary.cellBytes));
}

function setFigures(branch: Page, index: number, { count, charge, sumA, sumB, cellBytes }: Summary): void {
  branch.set(Column.cellBytes, index, cellBytes | 0);
  branch.set(Column.count, index, count);
  branch.set(Column.charge, index, charge | 0);
  branch.set(Column.sumA, index, sumA);
  branch.set(Column.sumB, index, sumB);
}

/**
 * A branch in a sorted tree stores the first 12 bytes of each child's first record. These bytes are enough to decide
 * most comparisons.
 */
function setPrefix(branch: Page, index: number, child: Page): void {
  const { isLeaf } = child;
  if (isLeaf) child.show(0, shown);
  for (let word = 0; word < PREFIX_WORDS; word++) {
    const column = Column.prefix + word * COLUMN_BYTES;
    branch.set(
      column,
      index,
      isLeaf ? wordAt(shown.bytes, shown.start + 4 * word, shown.end) : child.get(column, 0),
    );
  }
}

/** Reads four bytes, padded with zeros after `end`, as a signed integer that has the same sort order as the bytes. */
function wordAt(bytes: Uint8Array, at: number, end: number): number {
  if (at + 4 <= end) return readU32(bytes, at) ^ 0x80000000;
  let word = 0;
  for (let i = at; i < at + 4; i++) word = (word << 8) | (i < end ? (bytes[i] as number) : 0);
  return word ^ 0x80000000;
}

/**
 * Returns a negative number, zero or a positive number if the record is less than, equal to or greater than
 * `bytes[start, end)`.
 */
export function compareRecord(record: RecordView, bytes: Uint8Array, start: number, end: number): number {
  const { bytes: own, start: from } = record;
  const length = Math.min(record.end - from, end - start);
  for (let i = 0; i < length; i++) {
    const difference = (own[from + i] as number) - (bytes[start + i] as number);
    if (difference !== 0) return difference;
  }
  return record.end - from - (end - start);
}

/** Reads a tree. Reading nearby ranks needs no search. Call `reset` again after the tree has changed. */
export class TreeReader {
  tree = NO_TREE;
  /** The leaf that was read last, which has the ranks in `[from, to)`. */
  private leaf = NO_BLOCK;
  private from = 0;
  private to = 0;

  reset(tree: Tree): this {
    this.tree = tree;
    this.from = this.to = 0;
    return this;
  }

  /** Points `into` at the record with this rank. The view is valid until any tree changes or `reclaimPages` runs. */
  read(rank: number, into: RecordView): void {
    if (rank >= this.from && rank < this.to) probed.open(this.leaf);
    else {
      let { count } = this.tree;
      let from = 0;
      for (probed.open(this.tree.root); !probed.isLeaf;) {
        const index = childAt(probed, rank - from, count);
        from += skipped;
        count = probed.get(Column.count, index);
        probed.open(probed.get(Column.child, index));
      }
      this.setLeaf(from);
    }
    probed.show(rank - this.from, into);
  }

  /**
   * In a sorted tree, the number of records that sort before `bytes[start, end)`. Queues add at the end and remove at
   * the start, so on a page at either edge of the tree, the search tries that edge first.
   */
  rankOf(bytes: Uint8Array, start: number, end: number): number {
    const { tree } = this;
    const { root, count: treeCount } = tree;
    if (root === NO_BLOCK) return 0;
    const first = wordAt(bytes, start, end);
    const second = wordAt(bytes, start + 4, end);
    const third = wordAt(bytes, start + 8, end);
    let from = 0;
    let count = treeCount;
    let foundPath = 0;
    let pathBits = 0;
    for (probed.open(root); !probed.isLeaf; pathBits += CHILD_BITS) {
      const { view, at, count: childCount } = probed;
      // Finds the last child whose first record sorts before the bytes, or else the first child.
      let low = 0;
      let high = childCount - 1;
      let middle = from + count === treeCount ? high : from === 0 ? 1 : childCount >>> 1;
      for (; low < high; middle = (low + high + 1) >>> 1) {
        const prefixAt = at + Column.prefix + 4 * middle;
        const word = view.getInt32(prefixAt, true);
        let isBefore = +(word < first);
        if (word === first) {
          const order =
            compareWords(view.getInt32(prefixAt + COLUMN_BYTES, true), second) ||
            compareWords(view.getInt32(prefixAt + 2 * COLUMN_BYTES, true), third) ||
            compareRecord(firstRecordBelow(probed.get(Column.child, middle)), bytes, start, end);
          isBefore = +(order < 0);
        }
        low = select(isBefore, middle, low);
        high = select(isBefore, high, middle - 1);
      }
      foundPath |= low << pathBits;
      const countsAt = at + Column.count;
      if (2 * low < childCount) for (let i = 0; i < low; i++) from += view.getInt32(countsAt + 4 * i, true);
      else {
        from += count;
        for (let i = low; i < childCount; i++) from -= view.getInt32(countsAt + 4 * i, true);
      }
      count = view.getInt32(countsAt + 4 * low, true);
      probed.open(view.getInt32(at + Column.child + 4 * low, true));
      if (treeCount > CACHED_RECORDS_MAX && count < LEAF_RECORDS_MAX && from > 0 && from + count < treeCount)
        probed.prefetch();
    }
    this.setLeaf(from);
    tree.foundFrom = from;
    tree.foundTo = pathBits <= PATH_BITS_MAX ? this.to : 0;
    tree.foundPath = foundPath;
    const guess = from + count === treeCount ? count - 1 : from === 0 ? 0 : count >>> 1;
    return from + searchLeaf(probed, guess, first, bytes, start, end);
  }

  private setLeaf(from: number): void {
    this.leaf = probed.number;
    this.from = from;
    this.to = from + probed.count;
  }
}

/** The number of the leaf's records that sort before `bytes[start, end)`, whose `wordAt(start)` is `first`. */
function searchLeaf(
  leaf: Page,
  guess: number,
  first: number,
  bytes: Uint8Array,
  start: number,
  end: number,
): number {
  const { view, at } = leaf;
  let low = 0;
  for (let high = leaf.count, middle = guess; low < high; middle = (low + high) >>> 1) {
    const cell = at + view.getUint16(at + OFFSETS_AT + 2 * middle, true);
    const length = view.getUint8(cell);
    const word = length < 4 || length === BLOB_MARK ? first : view.getInt32(cell + 1) ^ 0x80000000;
    let isBefore = +(word < first);
    if (word === first) {
      leaf.show(middle, shown);
      isBefore = +(compareRecord(shown, bytes, start, end) < 0);
    }
    low = select(isBefore, middle + 1, low);
    high = select(isBefore, high, middle);
  }
  return low;
}

/** `bit ? a : b` without a jump, which the CPU would mispredict in half of a binary search's steps. */
function select(bit: number, a: number, b: number): number {
  return b ^ ((a ^ b) & (0 - bit));
}

function compareWords(a: number, b: number): number {
  return a < b ? -1 : a > b ? 1 : 0;
}

function firstRecordBelow(number: number): RecordView {
  for (left.open(number); !left.isLeaf;) left.open(left.get(Column.child, 0));
  left.show(0, shown);
  return shown;
}

const NO_TREE = new Tree(false);

/**
 * Clears the scratch objects that all trees share. They still point to the last bytes used, and could otherwise keep an
 * unused arena or log entry in memory.
 */
export function forgetPages(): void {
  for (const page of [...path, left, right, probed, repacked]) page.close();
  forgetBlob();
  shown.bytes = EMPTY_BYTES;
  added.forget();
  stored.forget();
}

/** The trees of one large collection. The table stores it as the value of an item. */
export class Forest {
  constructor(readonly trees: Tree[]) {}

  /** The collection's charge against the memory limit. */
  get charge(): number {
    return chargeOfTrees(this.trees);
  }

  /** The number of records in the largest tree. */
  get recordCount(): number {
    let count = 0;
    for (let i = 0; i < this.trees.length; i++) count = Math.max(count, (this.trees[i] as Tree).count);
    return count;
  }

  /** Takes constant time. Each clone must be released. */
  clone(): Forest {
    return new Forest(this.trees.map((tree) => tree.clone()));
  }

  release(): void {
    for (const tree of this.trees) tree.release();
  }

  /** Returns `Tree.copiedBytes` of all trees, and resets it. */
  takeCopiedBytes(): number {
    let bytes = 0;
    for (const tree of this.trees) {
      bytes += tree.copiedBytes;
      tree.copiedBytes = 0;
    }
    return bytes;
  }
}

/** Visiting this many pages takes a few milliseconds at most. */
const MEASURED_PAGES_PER_STEP = 1024;

/**
 * Returns how many bytes each group of forests would free, if they were released in this order. It visits only the pages
 * that would be freed, and yields regularly. The forests must not be changed or released until it has finished. Pages
 * that other forests release in the meantime may be left out.
 */
export function* bytesOnlyHeldBy(groups: readonly (readonly Forest[])[]): Generator<undefined, number[]> {
  /** For each shared block, how many of its references would have been released. */
  const released = new Map<number, number>();
  const pages: number[] = [];
  let freedBytes = 0;
  const visit = (number: number, bytes: number, isBlob: boolean): void => {
    const references = addReferences(number, 0);
    const count = references === 1 ? 1 : (released.get(number) ?? 0) + 1;
    if (count < references) return void released.set(number, count);
    freedBytes += bytes;
    if (!isBlob) pages.push(number);
  };
  const sizes: number[] = [];
  let pageCount = 0;
  for (const forests of groups) {
    freedBytes = 0;
    for (const { trees } of forests) {
      for (const { root } of trees) if (root !== NO_BLOCK) visit(root, PAGE_BYTES, false);
      if (++pageCount % MEASURED_PAGES_PER_STEP === 0) yield;
    }
    while (pages.length > 0) {
      probed.open(pages.pop() as number).forEachReference(visit);
      if (++pageCount % MEASURED_PAGES_PER_STEP === 0) yield;
    }
    sizes.push(freedBytes);
  }
  return sizes;
}

/** Visits the records of all of a forest's trees, in order. The forest must not change during the walk. */
export class ForestWalk {
  /** The index of the tree that the last returned record belongs to. */
  treeIndex = 0;
  private rank = 0;
  private readonly reader = new TreeReader();

  constructor(private readonly forest: Forest) {}

  /** Points `into` at the next record. Returns false at the end. */
  next(into: RecordView): boolean {
    for (const { trees } = this.forest; this.treeIndex < trees.length; this.treeIndex++, this.rank = 0) {
      const tree = trees[this.treeIndex] as Tree;
      if (this.rank === tree.count) continue;
      if (this.rank === 0) this.reader.reset(tree);
      this.reader.read(this.rank++, into);
      return true;
    }
    return false;
  }
}
