/**
 * Stores a table's items: small items in segments, and large items in their own buffers. An item's position has 32
 * bits. A position below `LARGE_FROM` is a segment number and an offset. Any other position is `LARGE_FROM` plus the
 * number of a large item.
 *
 * Two segments are open: one for writes, and one for items that compaction moves, so that new items aren't mixed with
 * old items. All other segments are full. Full segments are kept in `GarbageLists`, ordered by their share of deleted
 * items (garbage). The segment that compaction is emptying (the victim) isn't in these lists.
 *
 * A frozen view (`FrozenSegments`) shows the store as of one point in time. A segment is pinned while a frozen view
 * still has to read it. Compaction skips a pinned segment, and moves it from the lists to `parked`.
 */
import { assert, copyInto, EMPTY_BYTES } from '../../../foundation/base/index.js';
import { SEGMENT_BITS, SEGMENT_BYTES, type Arenas } from './arenas.js';
import type { Extent, Holder } from './extents.js';
import type { Digest } from './hashing.js';
import { copyValue, STRING_TYPE, type Item } from './item.js';
import { dueMsOf, EXPIRING_HASH_TYPE } from './field-expiry.js';
import type { RequestHolds } from './large-buffers.js';
import { LargeItems, viewLarge } from './large-items.js';
import { releaseInSteps } from './pages.js';
import { copyWords, zeroWords } from './word-copy.js';

/** Positions at or above this value refer to large items. */
export const LARGE_FROM = 0xf0000000;
const SEGMENTS_MAX = LARGE_FROM / SEGMENT_BYTES;
/**
 * The maximum size of a table's small items, including garbage. A shard's leader rejects writes before the shard's
 * counted memory reaches this size (replication/shard-replica/memory/decide.ts).
 */
export const SMALL_ITEMS_BYTES_MAX = SEGMENTS_MAX * SEGMENT_BYTES;
/** Segments reserved for compaction, which needs a free segment in order to free others. */
const SEGMENTS_RESERVED = 64;
/**
 * An item whose key and value exceed this size is large. It is an eighth of a segment, which bounds the unused space at
 * a segment's end.
 */
export const SMALL_BYTES_MAX = SEGMENT_BYTES / 8;
/** The number of parked segments that are rechecked each time compaction picks a victim. */
const UNPARK_COUNT = 8;
/** After a view is released early, each step visits this many of the segments that it hadn't read. */
const UNREAD_SEGMENTS_PER_STEP = 4;
const OFFSET_MASK = SEGMENT_BYTES - 1;
const CACHE_LINE_BYTES = 64;

export class SegmentStore {
  readonly large: LargeItems;
  /** Bytes of dead items in segments. */
  deadBytes = 0;
  /** Bytes written in segments, dead ones included. */
  usedBytes = 0;
  segmentCount = 0;
  /** Bytes of dead items whose segment is pinned by a frozen view. At most `deadBytes`. */
  pinnedBytes = 0;
  /** Keeps the compiler from removing the reads of `prefetch`. */
  prefetchedSum = 0;
  /** Incremented when the last view finishes, which invalidates every segment's `pinnedBytes` at once. */
  private pinRound = 0;
  readonly garbage: GarbageLists;
  /** Full segments that were pinned by a frozen view when compaction tried to empty them. */
  private readonly parked: Segment[] = [];
  /** Index of the parked segment that is checked next. */
  private parkedAt = 0;

  private readonly segments: (Segment | null)[] = [];
  private readonly freeNumbers: number[] = [];
  private writing: Segment | null = null;
  private compacting: Segment | null = null;
  private epoch = 0;
  private readonly views: FrozenSegments[] = [];
  private isRetired = false;
  private readonly layout = new ItemLayout();

  constructor(
    private readonly arenas: Arenas,
    private readonly segmentsMax = SEGMENTS_MAX,
    private readonly holds: RequestHolds | null = null,
  ) {
    assert(segmentsMax > SEGMENTS_RESERVED && segmentsMax <= SEGMENTS_MAX, `${segmentsMax} segments`);
    this.large = new LargeItems(holds);
    this.garbage = new GarbageLists(this.segments);
  }

  /**
   * Appends a new item and returns its position. If a frozen view pins so much garbage that no segment is left, a small
   * item is stored as a large item. That uses more memory, but never fails. For `versionsAhead`, see `Segment.append`.
   */
  add(item: Item, digest: Digest, versionsAhead = 0): number {
    const contentBytes = item.keyEnd - item.keyStart + item.valueEnd - item.valueStart;
    if (contentBytes > SMALL_BYTES_MAX || item.forest !== null)
      return LARGE_FROM + this.large.add(item, digest);
    if (this.writing === null && !this.hasFree()) return LARGE_FROM + this.large.add(item, digest);
    let segment = (this.writing ??= this.begin());
    let before = segment.used;
    let offset = segment.append(item, versionsAhead);
    if (offset < 0) {
      if (!this.hasFree()) return LARGE_FROM + this.large.add(item, digest);
      this.close(segment);
      segment = this.writing = this.begin();
      before = 0;
      offset = segment.append(item, versionsAhead);
    }
    this.usedBytes += segment.used - before;
    return segment.number * SEGMENT_BYTES + offset;
  }

  /**
   * Overwrites the item with the same key at `position`, so that a frequently updated item creates no garbage. Returns
   * false, and changes nothing, if the new item doesn't fit exactly or a frozen view still needs the old item.
   */
  overwrite(position: number, item: Item): boolean {
    if (position >= LARGE_FROM || item.forest !== null) return false;
    const segment = this.segments[position >>> SEGMENT_BITS] as Segment;
    if (this.views.length > 0 && this.isPinned(segment)) return false;
    const offset = position & OFFSET_MASK;
    this.layout.read(segment, offset);
    return segment.overwrite(offset, this.layout, item);
  }

  /**
   * Appends a copy of a small item from the compaction victim, and returns its position. `layout` locates the item's
   * parts.
   */
  appendCompacted(from: Segment, fromOffset: number, layout: ItemLayout): number {
    let segment = (this.compacting ??= this.begin());
    let before = segment.used;
    let offset = segment.appendFrom(from, fromOffset, layout);
    if (offset < 0) {
      this.close(segment);
      segment = this.compacting = this.begin();
      before = 0;
      offset = segment.appendFrom(from, fromOffset, layout);
    }
    this.usedBytes += segment.used - before;
    return segment.number * SEGMENT_BYTES + offset;
  }

  /** Reads the first `byteCount` bytes at each of `count` positions, so that they are in the CPU cache. */
  prefetch(positions: Uint32Array, count: number, byteCount: number): void {
    let sum = 0;
    for (let i = 0; i < count; i++) {
      const position = positions[i] as number;
      if (position >= LARGE_FROM) continue;
      const { bytes, start } = this.segments[position >>> SEGMENT_BITS] as Segment;
      for (let ahead = 0; ahead < byteCount; ahead += CACHE_LINE_BYTES)
        sum ^= bytes[start + ((position + ahead) & OFFSET_MASK)] as number;
    }
    this.prefetchedSum = sum;
  }

  /** The position may be signed, here and in `view`, because V8 allocates memory for an argument above 2^31. */
  hasKey(signed: number, bytes: Uint8Array, start: number, end: number): boolean {
    const position = signed >>> 0;
    let own: Uint8Array;
    let at: number;
    if (position >= LARGE_FROM) {
      const large = this.large.at(position - LARGE_FROM);
      if (large.keyLength !== end - start) return false;
      own = large.buffer.bytes;
      at = large.buffer.start;
    } else {
      const segment = this.segments[position >>> SEGMENT_BITS] as Segment;
      const { layout } = this;
      layout.read(segment, position & OFFSET_MASK);
      if (layout.keyEnd - layout.keyStart !== end - start) return false;
      own = segment.bytes;
      at = segment.start + layout.keyStart;
    }
    for (let i = start; i < end; i++) if (own[at++] !== bytes[i]) return false;
    return true;
  }

  versionOf(position: number): number {
    if (position >= LARGE_FROM) return this.large.at(position - LARGE_FROM).version;
    return (this.segments[position >>> SEGMENT_BITS] as Segment).versionAt(position & OFFSET_MASK);
  }

  /** The item's `dueMsOf`. It may overwrite `scratch`. */
  dueMsAt(position: number, scratch: Item): number {
    if (position < LARGE_FROM) {
      const segment = this.segments[position >>> SEGMENT_BITS] as Segment;
      this.layout.read(segment, position & OFFSET_MASK);
      if (this.layout.type !== EXPIRING_HASH_TYPE) return this.layout.expiryMs(segment);
    }
    this.view(position, scratch);
    return dueMsOf(scratch);
  }

  /** Fills all fields of `into` except the hash. */
  view(signed: number, into: Item): void {
    const position = signed >>> 0;
    into.position = position;
    if (position >= LARGE_FROM) {
      const large = this.large.at(position - LARGE_FROM);
      this.holds?.pin(large.buffer);
      viewLarge(large, into);
    } else {
      const segment = this.segments[position >>> SEGMENT_BITS] as Segment;
      this.layout.read(segment, position & OFFSET_MASK);
      viewItem(segment, position & OFFSET_MASK, this.layout, into);
    }
  }

  /**
   * Deletes an item that was removed from the index. A small item's key and value are zeroed at once, unless its
   * segment is pinned.
   */
  delete(position: number): void {
    if (position >= LARGE_FROM) return this.large.remove(position - LARGE_FROM);
    const segment = this.segments[position >>> SEGMENT_BITS] as Segment;
    const offset = position & OFFSET_MASK;
    assert(!segment.isDead(offset), 'an item is deleted twice');
    this.layout.read(segment, offset);
    const bytes = this.layout.valueEnd - offset;
    segment.markDead(offset);
    segment.dead += bytes;
    this.deadBytes += bytes;
    if (this.views.length > 0 && this.isPinned(segment)) {
      (segment.deletions ??= []).push(offset, this.epoch);
      this.pin(segment, bytes);
    } else segment.zeroItem(this.layout);
    if (segment.list >= 0) {
      if (segment.live > 0 || this.isPinned(segment)) this.garbage.update(segment);
      else {
        this.garbage.remove(segment);
        this.free(segment);
      }
    }
  }

  /** Like `delete`, for an item in the compaction victim, which isn't pinned or in any list. */
  deleteFromVictim(victim: Segment, offset: number, layout: ItemLayout): void {
    const bytes = layout.valueEnd - offset;
    victim.markDead(offset);
    victim.zeroItem(layout);
    victim.dead += bytes;
    this.deadBytes += bytes;
  }

  segmentAt(number: number): Segment | null {
    return this.segments[number] ?? null;
  }

  isPinned(segment: Segment): boolean {
    for (const view of this.views) {
      if (segment.createdEpoch < view.epoch && segment.number >= view.cursor) return true;
    }
    return false;
  }

  freeze(): FrozenSegments {
    this.epoch++;
    const ends = new Map<number, number>();
    for (const open of [this.writing, this.compacting]) if (open !== null) ends.set(open.number, open.used);
    const view = new FrozenSegments(this, this.epoch, this.segments.length, ends);
    this.views.push(view);
    return view;
  }

  /** Called by the view when it finishes. It hasn't read the segments from `unreadFrom` to its cursor. */
  unfreeze(view: FrozenSegments, unreadFrom: number): void {
    const index = this.views.indexOf(view);
    if (index < 0) return;
    this.views.splice(index, 1);
    if (this.views.length === 0) {
      this.pinnedBytes = 0;
      this.pinRound++;
    }
    if (this.isRetired && this.views.length === 0) this.retire();
    else if (unreadFrom < view.cursor) this.zeroDeletedInSteps(unreadFrom, view.cursor);
  }

  private zeroDeletedInSteps(number: number, end: number): void {
    releaseInSteps(() => {
      for (let left = UNREAD_SEGMENTS_PER_STEP; left > 0; left--) {
        const segment = this.segmentAt(number++);
        if (segment !== null && !this.isPinned(segment)) this.zeroDeleted(segment);
      }
      return number < end;
    });
  }

  /** Zeroes the items that were deleted while the segment was pinned. It must not be pinned anymore. */
  private zeroDeleted(segment: Segment): void {
    const { deletions } = segment;
    if (deletions === null) return;
    segment.deletions = null;
    for (let i = 0; i < deletions.length; i += 2) {
      this.layout.read(segment, deletions[i] as number);
      segment.zeroItem(this.layout);
    }
  }

  /** Called by the view when it has read the segment. */
  onPassed(number: number): void {
    const segment = this.segmentAt(number);
    if (segment === null || this.isPinned(segment)) return;
    this.zeroDeleted(segment);
    this.unpin(segment);
    if (this.isRetired) {
      // Only views use a retired store: no index refers to it, and nothing is written to it.
      if (segment === this.writing) this.writing = null;
      if (segment === this.compacting) this.compacting = null;
      this.drop(segment);
    } else if (segment.list >= 0 && segment.live === 0) {
      this.garbage.remove(segment);
      this.free(segment);
    }
  }

  /**
   * Removes the unpinned segment with roughly the most garbage from the lists, and returns it. Returns null if there is
   * none.
   */
  takeVictim(): Segment | null {
    this.unpark();
    for (let segment = this.garbage.most(); segment !== null; segment = this.garbage.most()) {
      this.garbage.remove(segment);
      if (!this.isPinned(segment)) return segment;
      this.parked.push(segment);
    }
    return null;
  }

  /** Puts the victim back into the lists. */
  requeue(segment: Segment): void {
    this.garbage.insert(segment);
  }

  /** Frees a segment that has no live item and is in no list. */
  free(segment: Segment): void {
    assert(segment.live === 0, `segment ${segment.number} has ${segment.live} live bytes`);
    this.unpin(segment);
    this.drop(segment);
  }

  private drop(segment: Segment): void {
    this.usedBytes -= segment.used;
    this.deadBytes -= segment.dead;
    this.segmentCount--;
    this.segments[segment.number] = null;
    this.freeNumbers.push(segment.number);
    this.arenas.free(segment);
  }

  /**
   * Releases all memory once the last view has finished. After this call, only views may use the store. Takes constant
   * time.
   */
  retire(): void {
    this.isRetired = true;
    if (this.views.length > 0) return;
    this.arenas.retire(this.segments);
    this.large.retire();
  }

  /** The bytes at the ends of full segments, which were too few for the next item. */
  get tailBytes(): number {
    return this.segmentBytes - this.usedBytes;
  }

  /** Memory of segments and large items. */
  get memoryBytes(): number {
    // The arenas may have freed the segments already.
    if (this.isRetired && this.views.length === 0) return this.large.memoryBytes;
    return this.segmentBytes + this.large.memoryBytes;
  }

  /** All of each full segment, and the written part of each open one. */
  private get segmentBytes(): number {
    const { writing, compacting } = this;
    let bytes = this.segmentCount * SEGMENT_BYTES;
    if (writing !== null) bytes -= SEGMENT_BYTES - writing.used;
    if (compacting !== null) bytes -= SEGMENT_BYTES - compacting.used;
    return bytes;
  }

  /** Checks all counts, and that exactly the items at `positions` are live. For tests. */
  check(positions: ReadonlySet<number>): void {
    let [used, dead, count, live, pinned] = [0, 0, 0, 0, 0];
    for (const segment of this.segments) {
      if (segment === null) continue;
      let deadHere = 0;
      for (let offset = 0; offset < segment.used; offset = this.layout.valueEnd) {
        this.layout.read(segment, offset);
        if (segment.isDead(offset)) deadHere += this.layout.valueEnd - offset;
        else {
          live++;
          const position = segment.number * SEGMENT_BYTES + offset;
          assert(positions.has(position), `the item at ${position} is live, but not in the index`);
        }
      }
      assert(
        deadHere === segment.dead,
        `segment ${segment.number}: ${deadHere} dead bytes, not ${segment.dead}`,
      );
      used += segment.used;
      dead += deadHere;
      if (segment.pinRound === this.pinRound) pinned += segment.pinnedBytes;
      count++;
    }
    assert(used === this.usedBytes && dead === this.deadBytes, 'bytes of segments are counted wrongly');
    assert(
      pinned === this.pinnedBytes && pinned <= dead,
      `${pinned} pinned bytes, ${this.pinnedBytes} counted`,
    );
    assert(this.views.length > 0 || pinned === 0, 'bytes are pinned by no view');
    assert(count === this.segmentCount, `${count} segments, ${this.segmentCount} counted`);
    const inAll = live + this.large.count;
    assert(inAll === positions.size, `${inAll} live items, ${positions.size} in the index`);
  }

  private pin(segment: Segment, bytes: number): void {
    if (segment.pinRound !== this.pinRound) {
      segment.pinRound = this.pinRound;
      segment.pinnedBytes = 0;
    }
    segment.pinnedBytes += bytes;
    this.pinnedBytes += bytes;
  }

  private unpin(segment: Segment): void {
    if (segment.pinRound !== this.pinRound) return;
    this.pinnedBytes -= segment.pinnedBytes;
    segment.pinnedBytes = 0;
  }

  private hasFree(): boolean {
    return this.segmentCount < this.segmentsMax - SEGMENTS_RESERVED;
  }

  private begin(): Segment {
    const number = this.freeNumbers.pop() ?? this.segments.length;
    assert(number < this.segmentsMax, `more than ${this.segmentsMax} segments in one table`);
    const segment = new Segment(number, this.epoch);
    this.arenas.allocate(segment);
    this.segments[number] = segment;
    this.segmentCount++;
    return segment;
  }

  private close(segment: Segment): void {
    this.garbage.insert(segment);
    if (segment.live > 0 || this.isPinned(segment)) return;
    this.garbage.remove(segment);
    this.free(segment);
  }

  /** Rechecks some parked segments, and moves those that are no longer pinned back into the garbage lists. */
  private unpark(): void {
    const { parked } = this;
    for (let left = UNPARK_COUNT; left > 0 && parked.length > 0; left--) {
      this.parkedAt = (this.parkedAt + 1) % parked.length;
      const segment = parked[this.parkedAt] as Segment;
      if (this.isPinned(segment)) continue;
      parked[this.parkedAt] = parked[parked.length - 1] as Segment;
      parked.pop();
      this.garbage.insert(segment);
    }
  }
}

const LIST_COUNT = 256;
const NONE = -1;

/**
 * Full segments ordered by their share of garbage, in 256 doubly linked lists. It takes constant time to find a segment
 * with nearly the most garbage, or to move a segment to its new list when one of its items is deleted.
 */
class GarbageLists {
  /** First segment of each list. */
  private readonly first = new Int32Array(LIST_COUNT).fill(NONE);
  /** All higher lists are empty. While the only garbage is in an open segment, every write looks for a victim. */
  private highest = 0;

  constructor(private readonly segments: readonly (Segment | null)[]) {}

  insert(segment: Segment): void {
    assert(segment.list === NONE, 'a segment is in two lists');
    const list = listOf(segment);
    const next = this.first[list] as number;
    segment.list = list;
    segment.previous = NONE;
    segment.next = next;
    if (next !== NONE) this.at(next).previous = segment.number;
    this.first[list] = segment.number;
    this.highest = Math.max(this.highest, list);
  }

  remove(segment: Segment): void {
    const { list, previous, next } = segment;
    assert(list !== NONE, 'a segment is in no list');
    if (previous === NONE) this.first[list] = next;
    else this.at(previous).next = next;
    if (next !== NONE) this.at(next).previous = previous;
    segment.list = NONE;
  }

  /** Moves a segment to the right list after one of its items is deleted. */
  update(segment: Segment): void {
    if (listOf(segment) === segment.list) return;
    this.remove(segment);
    this.insert(segment);
  }

  /** A segment with roughly the most garbage, or null if all segments have less than 1/256 garbage. */
  most(): Segment | null {
    for (; this.highest > 0; this.highest--) {
      const number = this.first[this.highest] as number;
      if (number !== NONE) return this.at(number);
    }
    return null;
  }

  private at(number: number): Segment {
    return this.segments[number] as Segment;
  }
}

function listOf(segment: Segment): number {
  const list = ((segment.dead * LIST_COUNT) / segment.used) | 0;
  return list < LIST_COUNT ? list : LIST_COUNT - 1;
}

/** Scratch space for `FrozenSegments.open`, with one bit for each offset at which an item was deleted since the freeze. */
const deletedSince = new Uint8Array(SEGMENT_BYTES / 8);

/**
 * A point-in-time view of a store's segments. The segments that existed at the freeze are pinned until the view has
 * read them: the store keeps the bytes of items deleted from them, and records when each item was deleted. So an item
 * is in the view if it is live, or was deleted after the freeze.
 */
export class FrozenSegments {
  /** Segments below this number have been read, and are no longer pinned. */
  cursor = 0;
  /** The offsets of the items to return from the segment at the cursor, and how many have been returned. */
  private offsets: number[] = [];
  private shown = 0;
  private isOpen = false;
  private readonly layout = new ItemLayout();
  /** Bytes of segments and large items at the time of the freeze. */
  private readonly bytes: number;

  constructor(
    private readonly store: SegmentStore,
    /** The number of this freeze. Segments whose `createdEpoch` is at least this number aren't in the view. */
    readonly epoch: number,
    /** Segment numbers in use at the time of the freeze are below this. */
    private readonly numberEnd: number,
    /** The used size of each segment that wasn't full at the freeze. */
    private readonly ends: ReadonlyMap<number, number>,
  ) {
    this.bytes = store.usedBytes + store.large.contentBytes;
  }

  /** See `FrozenItems.garbageShare`. */
  get garbageShare(): number {
    const { store } = this;
    return this.bytes === 0 ? 0 : (store.pinnedBytes + store.large.pinnedBytes) / this.bytes;
  }

  next(into: Item): boolean {
    while (this.cursor < this.numberEnd) {
      const segment = this.store.segmentAt(this.cursor);
      if (segment !== null && segment.createdEpoch < this.epoch) {
        if (!this.isOpen) this.open(segment);
        if (this.shown < this.offsets.length) {
          const offset = this.offsets[this.shown++] as number;
          this.layout.read(segment, offset);
          viewItem(segment, offset, this.layout, into);
          return true;
        }
      }
      this.pass();
    }
    this.release();
    return false;
  }

  release(): void {
    const unreadFrom = this.cursor;
    this.cursor = this.numberEnd;
    this.offsets = [];
    this.shown = 0;
    this.isOpen = false;
    this.store.unfreeze(this, unreadFrom);
  }

  private pass(): void {
    this.isOpen = false;
    this.offsets.length = 0;
    this.shown = 0;
    this.cursor++;
    this.store.onPassed(this.cursor - 1);
  }

  /**
   * Lists all of the segment's items that are in the view. Later deletions don't matter, because the bytes stay until
   * the view has read the segment.
   */
  private open(segment: Segment): void {
    this.isOpen = true;
    const end = this.ends.get(segment.number) ?? segment.used;
    const { offsets, layout } = this;
    const deletions = segment.deletions ?? [];
    deletedSince.fill(0);
    for (let i = 0; i < deletions.length; i += 2) {
      const offset = deletions[i] as number;
      if ((deletions[i + 1] as number) >= this.epoch)
        deletedSince[offset >>> 3] = (deletedSince[offset >>> 3] as number) | (1 << (offset & 7));
    }
    for (let offset = 0; offset < end; offset = layout.valueEnd) {
      layout.read(segment, offset);
      if (!segment.isDead(offset) || (deletedSince[offset >>> 3] as number) & (1 << (offset & 7)))
        offsets.push(offset);
    }
  }
}

const DEAD = 4;
const HAS_EXPIRY = 8;
const HAS_KEY_LENGTH = 16;
const HAS_VALUE_LENGTH = 32;
const FORM_SHIFT = 6;
/** In a two-byte value length, this bit means that a type byte follows. */
const HAS_TYPE = 0x4000;

/** The length of an item's version field in each of its four encodings, which are called forms (see `Segment`). */
const FORM_BYTES = [2, 3, 4, 7] as const;
/**
 * An item's version is stored as its difference from the version of the segment's first item. A difference from
 * `-BIAS_n` to `BIAS_n - 1` fits into n bytes. `BIAS_n` is added to it, so that the stored number isn't negative.
 */
const BIAS_2 = 2 ** 15;
const BIAS_3 = 2 ** 23;
const BIAS_4 = 2 ** 31;
const LONG_EXPIRY = 0xff;
/** 2020-01-01: expiries of 5 bytes are counted from here. */
const EXPIRY_BASE_MS = 1_577_836_800_000;
const LONG_EXPIRY_MIN_MS = EXPIRY_BASE_MS + LONG_EXPIRY * 2 ** 32;
const SHORT_EXPIRY_BYTES = 5;
const LONG_EXPIRY_BYTES = 8;

const NO_VIEW = new DataView(new ArrayBuffer(0));

/**
 * A 64 KiB segment, to which items are appended as in a log. A live item can change in only two ways. Its first byte
 * (`dead`) can be updated, or the whole item can be overwritten by a new version with the same layout.
 *
 *   u8 head       bits 0-1 unused | 2 dead | 3 has expiry | 4 key length follows | 5 value length follows
 *                 | 6-7 version form
 *   version       2, 3 or 4 bytes: difference from the version of the segment's first item, in offset binary;
 *                 7 bytes: the version itself
 *   key length    1 byte if below 128, else 2; omitted if the segment's first item has the same length
 *   value length  like the key length; unless it is a plain string, always 2 bytes with bit 14 set, then u8 type
 *   expiry        in ms, if any: 5 bytes counted from 2020; 8 bytes starting with 0xff if outside 2020 to late 2054
 *   key | value
 *
 * So an item with the same lengths as the segment's first item, and without an expiry, has as little as 3 bytes of
 * overhead. A frequently overwritten item gets a version field that is up to two bytes longer, so that later versions
 * fit in place.
 *
 * Offsets are relative to the segment's beginning, which is at `start` in the arena's `bytes`. `Arenas` may move
 * the segment.
 */
export class Segment implements Holder {
  bytes = EMPTY_BYTES as Uint8Array;
  view: DataView = NO_VIEW;
  start = 0;
  /** Bytes written: items are in [0, used). */
  used = 0;
  /** Bytes of dead items. At most `used`. */
  dead = 0;
  /** The first item's lengths and version, which the other items' headers refer to. */
  keyLength = -1;
  valueLength = -1;
  baseVersion = 0;
  /**
   * While a frozen view pins the segment, this holds two numbers for each deleted item: its offset, and the number of
   * freezes before its deletion.
   */
  deletions: number[] | null = null;
  /** Bytes of dead items that a frozen view needs. Valid only if `pinRound` matches the store's. */
  pinnedBytes = 0;
  pinRound = -1;
  /** The neighbors in the garbage list, or -1. Set only by `GarbageLists`. */
  previous = -1;
  next = -1;
  /** The garbage list that the segment is in; -1 while it is open, being emptied, or parked. */
  list = -1;
  extent: Extent | null = null;

  constructor(
    readonly number: number,
    /** The number of freezes before the segment was created. Only views from later freezes contain it. */
    readonly createdEpoch: number,
  ) {}

  get live(): number {
    return this.used - this.dead;
  }

  /**
   * Appends the item; returns its offset, or -1 when it doesn't fit. The version field is made long enough to hold
   * `item.version + versionsAhead`, so that `overwrite` can later store a newer version in place.
   */
  append(item: Item, versionsAhead = 0): number {
    const keyLength = item.keyEnd - item.keyStart;
    const valueLength = item.valueEnd - item.valueStart;
    const { expiryMs, version } = item;
    const expiryBytes = expiryBytesOf(expiryMs);
    const bodyBytes = expiryBytes + keyLength + valueLength;
    const offset = this.used;
    const form = this.formFor(version, versionsAhead);
    let at = this.appendHead(version, form, expiryBytes > 0, keyLength, valueLength, item.type, bodyBytes);
    if (at < 0) return -1;
    const { bytes } = this;
    if (expiryBytes > 0) at = putExpiry(bytes, at, expiryMs);
    const { keyBytes, keyEnd, valueBytes, valueStart } = item;
    // In a checkpoint, the value directly follows the key, so a single copy is enough.
    if (keyEnd === valueStart && keyBytes === valueBytes && item.valueView !== null)
      copyWords(this, at, keyBytes, item.valueView, item.keyStart, keyLength + valueLength);
    else {
      copyInto(bytes, at, keyBytes, item.keyStart, keyEnd);
      copyValue(this, at + keyLength, item);
    }
    return offset;
  }

  /**
   * Appends a copy of the item at offset `from` in another segment. `layout` describes that item. Returns the new
   * offset, or -1 if the item doesn't fit.
   */
  appendFrom(other: Segment, from: number, layout: ItemLayout): number {
    const bodyStart = layout.bodyStart;
    const bodyBytes = layout.valueEnd - bodyStart;
    const keyLength = layout.keyEnd - layout.keyStart;
    const valueLength = layout.valueEnd - layout.keyEnd;
    const offset = this.used;
    const hasExpiry = layout.keyStart > bodyStart;
    const version = other.versionAt(from);
    const form = this.formFor(version, 0);
    const at = this.appendHead(version, form, hasExpiry, keyLength, valueLength, layout.type, bodyBytes);
    if (at < 0) return -1;
    copyWords(this, at, other.bytes, other.view, other.start + bodyStart, bodyBytes);
    return offset;
  }

  /**
   * Overwrites the item at `offset`, which `layout` describes, with a new item for the same key. Returns false, and
   * changes nothing, if any part of the new item has a different length. `item` may point to the old value.
   */
  overwrite(offset: number, layout: ItemLayout, item: Item): boolean {
    const { keyEnd, valueEnd, bodyStart } = layout;
    const { version, expiryMs, valueStart } = item;
    if (item.valueEnd - valueStart !== valueEnd - keyEnd || item.type !== layout.type) return false;
    if (expiryBytesOf(expiryMs) !== layout.keyStart - bodyStart) return false;
    const { bytes, start } = this;
    const form = (bytes[start + offset] as number) >>> FORM_SHIFT;
    if (formOf(version - this.baseVersion) > form) return false;
    putVersion(bytes, start + offset + 1, form, version, this.baseVersion);
    if (expiryMs !== 0) putExpiry(bytes, start + bodyStart, expiryMs);
    copyValue(this, start + keyEnd, item);
    return true;
  }

  versionAt(offset: number): number {
    const { bytes } = this;
    const at = this.start + offset;
    const high = ((bytes[at + 1] as number) << 8) | (bytes[at + 2] as number);
    const form = (bytes[at] as number) >>> FORM_SHIFT;
    if (form === 0) return this.baseVersion + high - BIAS_2;
    const b3 = bytes[at + 3] as number;
    if (form === 1) return this.baseVersion + high * 256 + b3 - BIAS_3;
    const first = high * 65536 + b3 * 256 + (bytes[at + 4] as number);
    if (form === 2) return this.baseVersion + first - BIAS_4;
    const low = (bytes[at + 5] as number) * 65536 + (bytes[at + 6] as number) * 256;
    return first * 2 ** 24 + low + (bytes[at + 7] as number);
  }

  isDead(offset: number): boolean {
    return ((this.bytes[this.start + offset] as number) & DEAD) !== 0;
  }

  markDead(offset: number): void {
    const at = this.start + offset;
    this.bytes[at] = (this.bytes[at] as number) | DEAD;
  }

  /** Zeroes a dead item's key and value. Its other fields are still needed to find the next item. */
  zeroItem({ keyStart, valueEnd }: ItemLayout): void {
    zeroWords(this, this.start + keyStart, this.start + valueEnd);
  }

  private formFor(version: number, versionsAhead: number): number {
    const { baseVersion } = this;
    if (this.used === 0) return formOf(versionsAhead);
    const least = formOf(version - baseVersion);
    return versionsAhead === 0 ? least : Math.max(least, formOf(version + versionsAhead - baseVersion));
  }

  /** Writes everything before an item's body; returns the index in `bytes` for the body, or -1 when the item doesn't fit. */
  private appendHead(
    version: number,
    form: number,
    hasExpiry: boolean,
    keyLength: number,
    valueLength: number,
    type: number,
    bodyBytes: number,
  ): number {
    if (this.used === 0) {
      this.keyLength = keyLength;
      this.valueLength = valueLength;
      this.baseVersion = version;
    }
    const keyLengthBytes = keyLength === this.keyLength ? 0 : keyLength < 128 ? 1 : 2;
    let valueLengthBytes = valueLength === this.valueLength ? 0 : valueLength < 128 ? 1 : 2;
    if (type !== STRING_TYPE) valueLengthBytes = 3;
    const headBytes = 1 + (FORM_BYTES[form] as number) + keyLengthBytes + valueLengthBytes;
    if (this.used + headBytes + bodyBytes > SEGMENT_BYTES) return -1;
    const { bytes } = this;
    let at = this.start + this.used;
    bytes[at] =
      (hasExpiry ? HAS_EXPIRY : 0) |
      (keyLengthBytes > 0 ? HAS_KEY_LENGTH : 0) |
      (valueLengthBytes > 0 ? HAS_VALUE_LENGTH : 0) |
      (form << FORM_SHIFT);
    putVersion(bytes, at + 1, form, version, this.baseVersion);
    at += 1 + (FORM_BYTES[form] as number);
    if (keyLengthBytes > 0) at = putLength(bytes, at, keyLength);
    if (valueLengthBytes > 0)
      at = putLength(bytes, at, type === STRING_TYPE ? valueLength : valueLength | HAS_TYPE);
    if (type !== STRING_TYPE) bytes[at++] = type;
    this.used += headBytes + bodyBytes;
    return at;
  }
}

/** Offsets of an item's parts in its segment. One object is reused for many items. */
export class ItemLayout {
  /** The body is copied unchanged when the item moves: expiry if any, key, value. */
  bodyStart = 0;
  keyStart = 0;
  keyEnd = 0;
  valueEnd = 0;
  type = STRING_TYPE;

  read(segment: Segment, offset: number): void {
    const { bytes, start } = segment;
    const head = bytes[start + offset] as number;
    let at = start + offset + 1 + (FORM_BYTES[head >>> FORM_SHIFT] as number);
    let keyLength = segment.keyLength;
    let valueLength = segment.valueLength;
    this.type = STRING_TYPE;
    if (head & HAS_KEY_LENGTH) {
      keyLength = bytes[at++] as number;
      if (keyLength >= 128) keyLength = ((keyLength & 127) << 8) | (bytes[at++] as number);
    }
    if (head & HAS_VALUE_LENGTH) {
      valueLength = bytes[at++] as number;
      if (valueLength >= 128) valueLength = ((valueLength & 127) << 8) | (bytes[at++] as number);
      if (valueLength >= HAS_TYPE) {
        valueLength -= HAS_TYPE;
        this.type = bytes[at++] as number;
      }
    }
    this.bodyStart = at - start;
    if (head & HAS_EXPIRY) at += bytes[at] === LONG_EXPIRY ? LONG_EXPIRY_BYTES : SHORT_EXPIRY_BYTES;
    this.keyStart = at - start;
    this.keyEnd = at - start + keyLength;
    this.valueEnd = at - start + keyLength + valueLength;
  }

  /** The item's expiry, or 0 if it has none. */
  expiryMs(segment: Segment): number {
    if (this.bodyStart === this.keyStart) return 0;
    const { bytes } = segment;
    const at = segment.start + this.bodyStart;
    const top = bytes[at] as number;
    if (top !== LONG_EXPIRY) return EXPIRY_BASE_MS + top * 2 ** 32 + segment.view.getUint32(at + 1);
    const high = ((bytes[at + 1] as number) << 16) | segment.view.getUint16(at + 2);
    return high * 2 ** 32 + segment.view.getUint32(at + 4);
  }
}

/** Fills all fields of `into` except the hash, which isn't stored. */
function viewItem(segment: Segment, offset: number, layout: ItemLayout, into: Item): void {
  const { bytes, start } = segment;
  into.version = segment.versionAt(offset);
  into.expiryMs = layout.expiryMs(segment);
  into.setKey(bytes, start + layout.keyStart, start + layout.keyEnd);
  into.setValue(bytes, start + layout.keyEnd, start + layout.valueEnd);
  into.type = layout.type;
  into.valueView = segment.view;
}

function formOf(difference: number): number {
  if (difference >= -BIAS_2 && difference < BIAS_2) return 0;
  if (difference >= -BIAS_3 && difference < BIAS_3) return 1;
  return difference >= -BIAS_4 && difference < BIAS_4 ? 2 : 3;
}

function putVersion(bytes: Uint8Array, at: number, form: number, version: number, base: number): void {
  if (form === 0) {
    const field = version - base + BIAS_2;
    bytes[at] = field >>> 8;
    bytes[at + 1] = field;
  } else if (form === 1) {
    const field = version - base + BIAS_3;
    bytes[at] = field >>> 16;
    bytes[at + 1] = field >>> 8;
    bytes[at + 2] = field;
  } else if (form === 2) {
    putU32(bytes, at, version - base + BIAS_4);
  } else {
    const high = Math.floor(version / 2 ** 24);
    putU32(bytes, at, high);
    const low = version - high * 2 ** 24;
    bytes[at + 4] = low >>> 16;
    bytes[at + 5] = low >>> 8;
    bytes[at + 6] = low;
  }
}

function expiryBytesOf(expiryMs: number): number {
  if (expiryMs === 0) return 0;
  return isShort(expiryMs) ? SHORT_EXPIRY_BYTES : LONG_EXPIRY_BYTES;
}

function isShort(expiryMs: number): boolean {
  return expiryMs >= EXPIRY_BASE_MS && expiryMs < LONG_EXPIRY_MIN_MS;
}

function putExpiry(bytes: Uint8Array, at: number, expiryMs: number): number {
  let end = at;
  const isLong = !isShort(expiryMs);
  const field = isLong ? expiryMs : expiryMs - EXPIRY_BASE_MS;
  const high = Math.floor(field / 2 ** 32);
  if (isLong) {
    bytes[end++] = LONG_EXPIRY;
    bytes[end++] = high >>> 16;
    bytes[end++] = high >>> 8;
  }
  bytes[end++] = high;
  putU32(bytes, end, field - high * 2 ** 32);
  return end + 4;
}

function putLength(bytes: Uint8Array, at: number, length: number): number {
  if (length < 128) {
    bytes[at] = length;
    return at + 1;
  }
  bytes[at] = 128 | (length >>> 8);
  bytes[at + 1] = length;
  return at + 2;
}

function putU32(bytes: Uint8Array, at: number, value: number): void {
  bytes[at] = value >>> 24;
  bytes[at + 1] = value >>> 16;
  bytes[at + 2] = value >>> 8;
  bytes[at + 3] = value;
}
