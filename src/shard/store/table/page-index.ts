/**
 * A table's index. For each item it stores a tag (the last 8 bits of the key's hash) and the item's 32-bit position in
 * the table's storage (segment-store.ts). Items are kept unordered in pages of about 48, and a page is searched by
 * comparing four tags at a time. The index grows by splitting one page, and shrinks by merging two (`PageDirectory`).
 * Each non-empty page is stored in a block of memory, which has one slot per item (`PageBlocks`).
 *
 * Most methods work on the most recently opened page. The index doesn't store keys, so a split gets the hashes from the
 * table.
 */
import { assert } from '../../../foundation/base/index.js';
import { FRAME_BYTES, FRAME_WORDS, type FrameOwner, type FramePool, type FrameSlot } from './arenas.js';

/**
 * The target for the average number of items per page. A typical page then has 32 to 64 items. Smaller pages use more
 * memory, and larger pages take longer to search.
 */
const PAGE_ITEMS = 48;
/**
 * Two pages are merged when the average falls below this. It is far below `PAGE_ITEMS`, so that pages aren't repeatedly
 * split and merged.
 */
const PAGE_ITEMS_MIN = 24;
/**
 * The maximum number of pages that `expect` creates: an 8 MiB directory, enough for 50 million items. Further pages
 * come from splits.
 */
const EXPECTED_PAGES_MAX = 2 ** 20;
/** `expect` leaves room for the keys that the log after a checkpoint adds, because a split hashes a whole page again. */
const EXPECTED_PAGE_ITEMS = 42;
/** A block is replaced with the next smaller size when that size would leave this many free slots. */
const SPARE_ON_SHRINK = 2;
const NO_WORDS = new Int32Array(0);
/** Scratch space of `prefetch`: each page's buffer, and the positions of its first and last word. */
const prefetchedWords: Int32Array[] = [];
const prefetchedFirsts: number[] = [];
const prefetchedLasts: number[] = [];

export class PageIndex {
  itemCount = 0;
  /** The open page's number and item count. */
  page = 0;
  count = 0;
  /** Keeps the compiler from removing the reads of `prefetch`. */
  prefetchedSum = 0;

  readonly directory = new PageDirectory();
  private readonly blocks: PageBlocks;
  /** Size class, capacity and words of the open page. */
  private size = 0;
  private capacity = 0;
  private words: Int32Array = NO_WORDS;
  private tagsAt = 0;
  private positionsAt = 0;
  /** Items that a split or merge moves from one page to another. The arrays are reused, and never shrink. */
  private readonly movedTags: number[] = [];
  private readonly movedPositions: number[] = [];
  private movedCount = 0;
  /** The number of items that `expect` was called with, as far as its pages can hold them. */
  private expected = 0;

  constructor(
    frames: FramePool,
    /** Hash of the key of the item at a position. */
    private readonly hashOf: (position: number) => number,
  ) {
    this.blocks = new PageBlocks(frames, (page, address) => this.directory.setAddress(page, address));
  }

  open(hash: number): void {
    this.openPage(this.directory.pageOf(hash));
  }

  openPage(page: number): void {
    const { directory, blocks } = this;
    const shape = directory.shapeOf(page);
    this.page = page;
    this.count = countIn(shape);
    const size = (this.size = sizeIn(shape));
    if (size === 0) {
      this.capacity = 0;
      return;
    }
    const address = directory.addressOf(page);
    const words = (this.words = blocks.wordsOf(size, address));
    const capacity = (this.capacity =
      size === SINGLE ? capacityOfSingle(words) : (CAPACITIES[size] as number));
    this.tagsAt = blocks.offsetOf(size, address) + 1;
    this.positionsAt = this.tagsAt + tagWords(capacity);
  }

  /**
   * Reads the pages of `hashes[start, end)`, so that they are in the CPU cache. Only misses that are a few instructions
   * apart overlap, so finding the pages and reading them are separate loops.
   */
  prefetch(hashes: readonly number[], start: number, end: number): void {
    let count = 0;
    for (let i = start; i < end; i++) {
      this.open(hashes[i] as number);
      if (this.count === 0) continue;
      prefetchedWords[count] = this.words;
      prefetchedFirsts[count] = this.tagsAt;
      prefetchedLasts[count++] = this.positionsAt + this.count - 1;
    }
    let sum = 0;
    for (let i = 0; i < count; i++) {
      const words = prefetchedWords[i] as Int32Array;
      const first = prefetchedFirsts[i] as number;
      const last = prefetchedLasts[i] as number;
      const third = ((last - first) * 11) >> 5;
      sum ^= (words[first] as number) ^ (words[(first + third) | 0] as number);
      sum ^= (words[(last - third) | 0] as number) ^ (words[last] as number);
    }
    for (let i = 0; i < count; i++) prefetchedWords[i] = NO_WORDS;
    this.prefetchedSum = sum;
  }

  /** Searches the open page from `slot` on. Returns the first slot that may have `hash`'s tag, or -1. */
  match(hash: number, slot: number): number {
    const { words, tagsAt, count } = this;
    const pattern = Math.imul(hash & 0xff, 0x01010101);
    // Masks out the slots before `slot` in the first word.
    let ignored = ~(-1 << ((slot & 3) * 8));
    for (let at = slot & ~3; at < count; at += 4) {
      const differing = (words[tagsAt + (at >> 2)] as number) ^ pattern;
      // The lowest set bit marks a zero byte. Higher bits may be false positives, which only cost a key comparison.
      const zeros = (differing - 0x01010101) & ~differing & 0x80808080 & ~ignored;
      if (zeros !== 0) {
        const found = at + ((31 - Math.clz32(zeros & -zeros)) >> 3);
        return found < count ? found : -1;
      }
      ignored = 0;
    }
    return -1;
  }

  /** Position of the item in a slot of the open page. */
  positionAt(slot: number): number {
    return (this.words[this.positionsAt + slot] as number) >>> 0;
  }

  setPosition(slot: number, position: number): void {
    this.words[this.positionsAt + slot] = position;
  }

  /** Slot in the open page of the item with this position and hash, which must be there. */
  slotOf(hash: number, position: number): number {
    for (let slot = this.match(hash, 0); slot >= 0; slot = this.match(hash, slot + 1)) {
      if (this.positionAt(slot) === position) return slot;
    }
    throw this.lost(position);
  }

  /**
   * Prepares an empty index for this many items. Creates their pages, and sizes the first blocks to about what they
   * will need. Returns how many of the items it is prepared for.
   */
  expect(itemCount: number): number {
    const { directory } = this;
    assert(this.itemCount === 0, 'items are expected by an index that has some');
    const pages = Math.min(EXPECTED_PAGES_MAX, Math.ceil(itemCount / EXPECTED_PAGE_ITEMS));
    while (directory.pageCount < pages) directory.add();
    return (this.expected = Math.min(itemCount, pages * PAGE_ITEMS));
  }

  /** Adds an item to the open page, which must be the page for the item's hash. */
  insert(hash: number, position: number): void {
    if (this.count === this.capacity) {
      const count = this.capacity === 0 ? this.firstCount() : this.count + 1;
      this.resize(classFor(count), count);
    }
    this.append(hash & 0xff, position);
    this.directory.setShape(this.page, this.count, this.size);
    this.itemCount++;
  }

  /** Adds `count` items to a page. They are pairs of a hash and a position, starting at `pairs[2 * first]`. */
  insertAll(page: number, pairs: Int32Array, first: number, count: number): void {
    this.openPage(page);
    const needed = Math.max(this.count + count, this.capacity === 0 ? this.firstCount() : 0);
    if (needed > this.capacity) this.resize(classFor(needed), needed);
    for (let at = 2 * first, end = at + 2 * count; at < end; at += 2)
      this.append((pairs[at] as number) & 0xff, pairs[at + 1] as number);
    this.directory.setShape(page, this.count, this.size);
    this.itemCount += count;
  }

  /**
   * The item count to size the open page's first block for. After `expect`, this is a likely lower bound for the page's
   * final count: the mean minus one standard deviation. About five out of six pages end up with at least that many
   * items.
   */
  private firstCount(): number {
    if (this.itemCount >= this.expected) return 1;
    const mean = this.expected / (1 << this.directory.levelOf(this.page));
    return Math.max(1, Math.floor(mean - Math.sqrt(mean)));
  }

  /** Removes an item of the open page. */
  removeAt(slot: number): void {
    const last = --this.count;
    this.itemCount--;
    this.setTag(slot, this.tagAt(last));
    this.setPosition(slot, this.positionAt(last));
    this.directory.setShape(this.page, last, this.size);
    this.maybeShrink();
  }

  /** Whether pages are so full on average that one should be split. */
  get wantsSplit(): boolean {
    const pages = this.directory.pageCount;
    return this.itemCount > pages * PAGE_ITEMS && pages < PAGES_MAX;
  }

  /** Whether pages are so empty on average that two should be merged. */
  get wantsMerge(): boolean {
    const pages = this.directory.pageCount;
    return pages > 1 && this.itemCount < pages * PAGE_ITEMS_MIN;
  }

  /** Splits `directory.splitPage`; returns its number. The new page is the last one. */
  split(): number {
    const { directory, movedTags, movedPositions } = this;
    const from = directory.splitPage;
    const bit = directory.splitBit;
    this.openPage(from);
    let kept = 0;
    let moved = 0;
    for (let slot = 0; slot < this.count; slot++) {
      const position = this.positionAt(slot);
      const tag = this.tagAt(slot);
      if ((this.hashOf(position) & bit) !== 0) {
        movedTags[moved] = tag;
        movedPositions[moved++] = position;
      } else {
        this.setTag(kept, tag);
        this.setPosition(kept++, position);
      }
    }
    this.movedCount = moved;
    this.count = kept;
    directory.setShape(from, kept, this.size);
    const size = classFor(kept);
    if (size !== this.size) this.resize(size, kept);
    this.openPage(directory.add());
    this.appendMoved();
    return from;
  }

  /** Merges the last page into the page that it was split from, and returns that page's number. */
  merge(): number {
    const { directory, movedTags, movedPositions } = this;
    this.openPage(directory.pageCount - 1);
    for (let slot = 0; slot < this.count; slot++) {
      movedTags[slot] = this.tagAt(slot);
      movedPositions[slot] = this.positionAt(slot);
    }
    this.movedCount = this.count;
    if (this.size !== 0) {
      const address = directory.addressOf(this.page);
      directory.setShape(this.page, 0, 0);
      this.blocks.release(this.size, address);
    }
    directory.removeLast();
    this.openPage(directory.splitPage);
    this.appendMoved();
    return this.page;
  }

  /** Closes the open page, whose words would otherwise keep a dropped arena alive. */
  close(): void {
    this.words = NO_WORDS;
    this.count = 0;
    this.size = 0;
    this.capacity = 0;
  }

  /** Queues the memory to be released incrementally. The index must not be used again. */
  retire(): void {
    this.blocks.retire();
  }

  get memoryBytes(): number {
    return this.blocks.memoryBytes + this.directory.memoryBytes;
  }

  private appendMoved(): void {
    const { movedTags, movedPositions, movedCount } = this;
    const count = this.count + movedCount;
    if (count > this.capacity) this.resize(classFor(count), count);
    for (let i = 0; i < movedCount; i++) this.append(movedTags[i] as number, movedPositions[i] as number);
    this.directory.setShape(this.page, this.count, this.size);
  }

  private append(tag: number, position: number): void {
    const slot = this.count++;
    this.setTag(slot, tag);
    this.setPosition(slot, position);
  }

  private maybeShrink(): void {
    const { count, size } = this;
    if (count === 0) this.resize(0, 0);
    else if (size === SINGLE) {
      if (count < this.capacity / 2) this.resize(classFor(count), count);
    } else if (size > 1 && count <= (CAPACITIES[size - 1] as number) - SPARE_ON_SHRINK) {
      this.resize(size - 1, count);
    }
  }

  /** Moves the items of the open page to a block of another class (0: no block). */
  private resize(size: number, count: number): void {
    const { page, directory, blocks, words: from, tagsAt, positionsAt } = this;
    const oldSize = this.size;
    const oldAddress = directory.addressOf(page);
    const kept = this.count;
    const address = size === 0 ? 0 : blocks.allocate(size, count, page);
    directory.setAddress(page, address);
    directory.setShape(page, kept, size);
    this.openPage(page);
    if (size !== 0) {
      const to = this.words;
      for (let i = (kept + 3) >> 2; i-- > 0;) to[this.tagsAt + i] = from[tagsAt + i] as number;
      for (let i = 0; i < kept; i++) to[this.positionsAt + i] = from[positionsAt + i] as number;
    }
    if (oldSize === 0) return;
    blocks.release(oldSize, oldAddress);
    this.openPage(page); // `release` may have moved the new block, if it has the same class
  }

  private tagAt(slot: number): number {
    return ((this.words[this.tagsAt + (slot >> 2)] as number) >>> ((slot & 3) * 8)) & 0xff;
  }

  private setTag(slot: number, tag: number): void {
    const at = this.tagsAt + (slot >> 2);
    const shift = (slot & 3) * 8;
    this.words[at] = ((this.words[at] as number) & ~(0xff << shift)) | (tag << shift);
  }

  private lost(position: number): Error {
    assert(false, `the item at ${position} is not in page ${this.page}`);
  }

  /** Checks all invariants between directory, pages and blocks, and visits every item. For tests. */
  check(visit: (position: number, tag: number, page: number) => void): void {
    let items = 0;
    for (let page = 0; page < this.directory.pageCount; page++) {
      this.openPage(page);
      assert(this.count <= this.capacity, `page ${page} has ${this.count} items in ${this.capacity} places`);
      assert(
        (this.count === 0) === (this.size === 0),
        `page ${page} of ${this.count} has class ${this.size}`,
      );
      if (this.size !== 0)
        assert(this.words[this.tagsAt - 1] === page, `the block of page ${page} is another's`);
      items += this.count;
      for (let slot = 0; slot < this.count; slot++) visit(this.positionAt(slot), this.tagAt(slot), page);
    }
    assert(items === this.itemCount, `${items} items in pages, ${this.itemCount} counted`);
    this.blocks.check();
  }
}

/** Per-page data is stored in parts of 512 pages. */
const PART_BITS = 9;
const PART_PAGES = 1 << PART_BITS;
/** Initial size of the first part, which is doubled until it has `PART_PAGES`. */
const FIRST_PAGES = 8;
/** The number of bits for a block's size class. */
const CLASS_BITS = 6;
/**
 * The maximum number of pages. The hash's first 24 bits select the page, and its last 8 bits are the tag. With more
 * pages, the two would overlap, and tags would be less useful for telling a page's items apart.
 */
const PAGES_MAX = 2 ** 24;

/**
 * Maps a hash to its page by linear hashing, and a page to its block. The page number is the hash's leading bits in
 * reverse order. With P pages and 2^L <= P < 2^(L+1), the page number comes from the first L bits, or L + 1 bits for
 * pages that have already been split. A page's hashes share their leading bits, so they form a range. Reversing the
 * bits gives a new page the next unused number, so pages are added and removed at the end, one at a time.
 *
 * An entry has two words: one for the block's address, and one for the item count and size class. Entries are stored in
 * parts of 512, so that the directory can grow without being copied in full.
 */
class PageDirectory {
  /** 2^level <= pageCount < 2^(level+1). */
  pageCount = 1;
  private level = 0;
  private readonly parts: Int32Array[] = [new Int32Array(FIRST_PAGES * 2)];

  /** The page number for this hash, which may be signed or unsigned. */
  pageOf(hash: number): number {
    const bits = reverseBits(hash);
    const page = bits & ((1 << this.level) - 1);
    return page < this.pageCount - (1 << this.level) ? bits & ((2 << this.level) - 1) : page;
  }

  /** How many leading bits of the hash a page's items share. */
  levelOf(page: number): number {
    const half = 1 << this.level;
    return page >= half || page < this.pageCount - half ? this.level + 1 : this.level;
  }

  addressOf(page: number): number {
    return (this.parts[page >>> PART_BITS] as Int32Array)[(page & (PART_PAGES - 1)) * 2] as number;
  }

  setAddress(page: number, address: number): void {
    (this.parts[page >>> PART_BITS] as Int32Array)[(page & (PART_PAGES - 1)) * 2] = address;
  }

  /** Item count and size class in one word: see `countIn` and `sizeIn`. */
  shapeOf(page: number): number {
    return (this.parts[page >>> PART_BITS] as Int32Array)[(page & (PART_PAGES - 1)) * 2 + 1] as number;
  }

  setShape(page: number, count: number, size: number): void {
    (this.parts[page >>> PART_BITS] as Int32Array)[(page & (PART_PAGES - 1)) * 2 + 1] =
      (count << CLASS_BITS) | size;
  }

  /** The page that is split next. After `removeLast`, this is the page that the last page is merged into. */
  get splitPage(): number {
    return this.pageCount - (1 << this.level);
  }

  /** Items of `splitPage` whose hash has this bit move to the new page. */
  get splitBit(): number {
    return 1 << (31 - this.level);
  }

  /** Adds a page, without a block, for the upper half of the hashes of `splitPage`; returns its number. */
  add(): number {
    const page = this.pageCount++;
    assert(page < PAGES_MAX, 'too many pages');
    const part = page >>> PART_BITS;
    if (part === this.parts.length) this.parts.push(new Int32Array(PART_PAGES * 2));
    const words = this.parts[part] as Int32Array;
    if ((page & (PART_PAGES - 1)) * 2 >= words.length) {
      const larger = new Int32Array(words.length * 2);
      larger.set(words);
      this.parts[part] = larger;
    }
    this.setAddress(page, 0);
    this.setShape(page, 0, 0);
    if (this.pageCount === 2 << this.level) this.level++;
    return page;
  }

  /** Removes the last page. Its hashes then belong to the page that is `splitPage` after the call. */
  removeLast(): void {
    assert(this.pageCount > 1, 'the last page stays');
    this.pageCount--;
    if (this.pageCount < 1 << this.level) this.level--;
    const parts = Math.ceil(this.pageCount / PART_PAGES);
    if (this.parts.length > parts) this.parts.pop();
  }

  get memoryBytes(): number {
    const whole = this.parts.length - 1;
    return whole * PART_PAGES * 8 + (this.parts[whole] as Int32Array).byteLength;
  }
}

function countIn(shape: number): number {
  return shape >>> CLASS_BITS;
}

function sizeIn(shape: number): number {
  return shape & ((1 << CLASS_BITS) - 1);
}

function reverseBits(hash: number): number {
  let x = hash;
  x = ((x >>> 1) & 0x55555555) | ((x & 0x55555555) << 1);
  x = ((x >>> 2) & 0x33333333) | ((x & 0x33333333) << 2);
  x = ((x >>> 4) & 0x0f0f0f0f) | ((x & 0x0f0f0f0f) << 4);
  x = ((x >>> 8) & 0x00ff00ff) | ((x & 0x00ff00ff) << 8);
  return (x >>> 16) | (x << 16);
}

/** Size classes differ by at least this many items, so that a growing page doesn't move to another block too often. */
const CLASS_STEP_MIN = 3;
/** Block sizes in items, by class; class 0 is a page without a block. */
const CAPACITIES = capacities();
const SINGLE = CAPACITIES.length;
const CAPACITY_MAX = CAPACITIES[SINGLE - 1] as number;
const SLOT_BITS = 14;
const SLOT_MASK = (1 << SLOT_BITS) - 1;

/** Number of words for the tags of a block. */
function tagWords(capacity: number): number {
  return (capacity + 3) >> 2;
}

function blockWords(capacity: number): number {
  return 1 + tagWords(capacity) + capacity;
}

/** The smallest class for this many items. */
function classFor(count: number): number {
  if (count > CAPACITY_MAX) return SINGLE;
  let size = 0;
  while ((CAPACITIES[size] as number) < count) size++;
  return size;
}

/**
 * The index's memory, with one block for each non-empty page.
 *
 *   block: page number | tags, four per word | positions, one per word
 *
 * Blocks are stored in frames, which are 4 KiB pieces of the shared arenas (arenas.ts). There are about thirty size
 * classes of blocks, each about an eighth larger than the previous one, and chosen so that a whole number of blocks
 * fills a frame. Each class fills its own frames without gaps: when a block is freed, the last block of its class moves
 * into its place. So at most one frame per class is partly empty. A page with more than 800 items, which only equal
 * hashes can cause, has its own array (class `SINGLE`).
 *
 * A block's address is the index of its first word, counted across all memory in the frame pool. The address is a
 * signed 32-bit integer, and is invalid after any call that frees a block.
 */
class PageBlocks implements FrameOwner {
  private readonly frames: number[][] = CAPACITIES.map(() => []);
  /** Number of blocks in each class. */
  private readonly counts = CAPACITIES.map(() => 0);
  private readonly singles: (Int32Array | null)[] = [];
  private readonly freeSingles: number[] = [];
  private frameCount = 0;
  private singleBytes = 0;

  constructor(
    private readonly pool: FramePool,
    /** Called when a page's block has moved to this address. */
    private readonly onMoved: (page: number, address: number) => void,
  ) {}

  /** The array that holds the block at this address; the block begins at `offsetOf`. */
  wordsOf(size: number, address: number): Int32Array {
    if (size === SINGLE) return this.singles[address] as Int32Array;
    return (this.pool.slots[address >>> SLOT_BITS] as FrameSlot).words;
  }

  offsetOf(size: number, address: number): number {
    return size === SINGLE ? 0 : address & SLOT_MASK;
  }

  /**
   * Returns the address of a new block of class `size` for `page`. `count` matters only for class `SINGLE`. The block
   * isn't zeroed.
   */
  allocate(size: number, count: number, page: number): number {
    if (size === SINGLE) return this.allocateSingle(count, page);
    const frames = this.frames[size] as number[];
    const index = this.counts[size] as number;
    this.counts[size] = index + 1;
    const perFrame = blocksPerFrame(size);
    const frame = Math.floor(index / perFrame);
    if (frame === frames.length) {
      frames.push(this.pool.allocate(this));
      this.frameCount++;
    }
    const address = this.addressOf(size, index);
    this.wordsOf(size, address)[this.offsetOf(size, address)] = page;
    return address;
  }

  release(size: number, address: number): void {
    if (size === SINGLE) {
      this.singleBytes -= (this.singles[address] as Int32Array).length * 4;
      this.singles[address] = null;
      this.freeSingles.push(address);
      return;
    }
    const index = (this.counts[size] as number) - 1;
    this.counts[size] = index;
    const last = this.addressOf(size, index);
    if (last !== address) {
      const from = this.wordsOf(size, last);
      const at = this.offsetOf(size, last);
      const to = this.wordsOf(size, address);
      const target = this.offsetOf(size, address);
      const words = blockWords(CAPACITIES[size] as number);
      for (let i = 0; i < words; i++) to[target + i] = from[at + i] as number;
      this.onMoved(to[target] as number, address);
    }
    const frames = this.frames[size] as number[];
    if (index % blocksPerFrame(size) === 0) {
      this.pool.free(frames.pop() as number);
      this.frameCount--;
    }
  }

  /** Queues all frames to be released incrementally. The blocks must not be used again. */
  retire(): void {
    for (const frames of this.frames) this.pool.retire(frames);
  }

  /** Called by the pool to reclaim the frame. Moves the frame's blocks to another frame. */
  moveFrame(frame: number): void {
    const size = this.frames.findIndex((frames) => frames.includes(frame));
    const frames = this.frames[size];
    assert(frames, `frame ${frame} is another's`);
    const index = frames.indexOf(frame);
    const from = this.pool.wordsOf(frame);
    const start = (frame * FRAME_WORDS) & SLOT_MASK;
    const to = this.pool.allocate(this);
    this.pool.wordsOf(to).set(from.subarray(start, start + FRAME_WORDS), (to * FRAME_WORDS) & SLOT_MASK);
    frames[index] = to;
    const first = index * blocksPerFrame(size);
    const end = Math.min(this.counts[size] as number, first + blocksPerFrame(size));
    for (let at = first; at < end; at++) {
      const address = this.addressOf(size, at);
      this.onMoved(this.wordsOf(size, address)[this.offsetOf(size, address)] as number, address);
    }
    this.pool.free(frame);
  }

  get memoryBytes(): number {
    return this.frameCount * FRAME_BYTES + this.singleBytes;
  }

  /** Checks that there are exactly as many frames as the blocks need. For tests. */
  check(): void {
    for (const [size, frames] of this.frames.entries()) {
      const needed = size === 0 ? 0 : Math.ceil((this.counts[size] as number) / blocksPerFrame(size));
      assert(frames.length === needed, `${frames.length} frames of class ${size} instead of ${needed}`);
    }
  }

  private addressOf(size: number, index: number): number {
    const perFrame = blocksPerFrame(size);
    const frame = Math.floor(index / perFrame);
    const place = (index - frame * perFrame) * blockWords(CAPACITIES[size] as number);
    return (((this.frames[size] as number[])[frame] as number) * FRAME_WORDS + place) | 0;
  }

  private allocateSingle(count: number, page: number): number {
    const capacity = Math.ceil((count * 9) / 32) * 4;
    const words = new Int32Array(blockWords(capacity));
    words[0] = page;
    this.singleBytes += words.length * 4;
    const address = this.freeSingles.pop() ?? this.singles.length;
    this.singles[address] = words;
    return address;
  }
}

/** The capacity, in items, of an array of class `SINGLE`. Always a multiple of 4. */
function capacityOfSingle(words: Int32Array): number {
  return ((words.length - 1) * 4) / 5;
}

const PER_FRAME = CAPACITIES.map((capacity) => Math.floor(FRAME_WORDS / blockWords(capacity)));

function blocksPerFrame(size: number): number {
  return PER_FRAME[size] as number;
}

function capacities(): number[] {
  const list = [0];
  for (let perFrame = Math.floor(FRAME_WORDS / blockWords(4)); perFrame >= 1; perFrame--) {
    const words = Math.floor(FRAME_WORDS / perFrame);
    // The largest capacity that fits: one word of every five is for tags.
    let capacity = Math.floor(((words - 1) * 4) / 5);
    while (blockWords(capacity + 1) <= words) capacity++;
    while (blockWords(capacity) > words) capacity--;
    if (capacity >= (list.at(-1) as number) + CLASS_STEP_MIN) list.push(capacity);
  }
  return list;
}

/**
 * Finds the index pages that have expired items. It keeps a lower bound for each page's earliest expiry, and the
 * minimum of these bounds for each part of 512 pages. A bound is made exact when its page is visited. A part without
 * expiries uses no memory.
 */
export class DuePages {
  /** Indexed by part. Null while none of the part's pages has an item with an expiry. */
  private readonly parts: (Float64Array | null)[] = [];
  /** The minimum bound in each part. */
  private readonly minimums: number[] = [];
  private least = Infinity;
  /** Whether `least` may be too low or too high. */
  private isStale = false;

  /** Records that an item with this expiry was added to the page. */
  lower(page: number, expiryMs: number): void {
    const part = page >>> PART_BITS;
    while (this.parts.length <= part) {
      this.parts.push(null);
      this.minimums.push(Infinity);
    }
    const bounds = (this.parts[part] ??= new Float64Array(PART_PAGES).fill(Infinity));
    const at = page & (PART_PAGES - 1);
    if (expiryMs < (bounds[at] as number)) bounds[at] = expiryMs;
    if (expiryMs < (this.minimums[part] as number)) this.minimums[part] = expiryMs;
    if (expiryMs < this.least) this.least = expiryMs;
  }

  /** Sets the page's earliest expiry. Infinity means that it has none. */
  set(page: number, earliestMs: number): void {
    const part = page >>> PART_BITS;
    const bounds = this.parts[part] ?? null;
    if (bounds === null) {
      if (earliestMs !== Infinity) this.lower(page, earliestMs);
      return;
    }
    const at = page & (PART_PAGES - 1);
    const before = bounds[at] as number;
    if (before === earliestMs) return;
    bounds[at] = earliestMs;
    if (earliestMs < before) this.lower(page, earliestMs);
    else if (before === this.minimums[part]) this.recompute(part, bounds);
  }

  /** Records that all items of page `from` have moved to page `to`. */
  move(from: number, to: number): void {
    const bound = this.parts[from >>> PART_BITS]?.[from & (PART_PAGES - 1)] ?? Infinity;
    if (bound === Infinity) return;
    this.lower(to, bound);
    this.set(from, Infinity);
  }

  /** Whether bounds are stored for the part that contains this page. If not, none of the page's items has an expiry. */
  has(page: number): boolean {
    return (this.parts[page >>> PART_BITS] ?? null) !== null;
  }

  /** Checks that the page's bound isn't later than `expiryMs`, the expiry of one of its items. For tests. */
  check(page: number, expiryMs: number): void {
    const bound = this.parts[page >>> PART_BITS]?.[page & (PART_PAGES - 1)] ?? Infinity;
    assert(bound <= expiryMs, `the bound ${bound} of page ${page} is above ${expiryMs}`);
    assert((this.minimums[page >>> PART_BITS] as number) <= bound, `the part of page ${page} is due later`);
    assert(this.leastMs <= bound, `page ${page} is due before all`);
  }

  /** The first page, starting at `from`, whose bound is at or before `nowMs`, or -1 if there is none. */
  nextPage(from: number, nowMs: number): number {
    for (
      let part = from >>> PART_BITS, at = from & (PART_PAGES - 1);
      part < this.parts.length;
      part++, at = 0
    ) {
      if ((this.minimums[part] as number) > nowMs) continue;
      const bounds = this.parts[part] as Float64Array;
      for (; at < PART_PAGES; at++) if ((bounds[at] as number) <= nowMs) return part * PART_PAGES + at;
    }
    return -1;
  }

  /** No item expires before this. */
  get leastMs(): number {
    if (this.isStale) {
      this.isStale = false;
      this.least = Infinity;
      for (const each of this.minimums) if (each < this.least) this.least = each;
    }
    return this.least;
  }

  get memoryBytes(): number {
    let bytes = 0;
    for (const part of this.parts) if (part !== null) bytes += part.byteLength;
    return bytes;
  }

  private recompute(part: number, bounds: Float64Array): void {
    let least = Infinity;
    for (const each of bounds) if (each < least) least = each;
    this.minimums[part] = least;
    this.isStale = true;
    if (least === Infinity) this.parts[part] = null;
  }
}
