/**
 * Stores the items of a table: small ones in segments, large ones in buffers of their own. The position of an item has 32
 * bits: segment number and offset, or from `LARGE_FROM` on the number of a large item.
 *
 * Two segments are open: one for writes, and one for items that compaction moves, so that new items aren't mixed with old
 * ones. All others are full. They are in the garbage lists, except for the victim of compaction, and for segments that
 * compaction found pinned by a frozen view (`parked`).
 */
import { assert } from '../../base/index.js';
import type { Digest } from './digest.js';
import { FrozenSegments } from './frozen-segments.js';
import { GarbageLists } from './garbage-lists.js';
import type { Item } from './item.js';
import { LargeItems, viewLarge } from './large-items.js';
import { ItemLayout, Segment, READ_COUNT_MAX, viewItem } from './segment.js';
import { SEGMENT_BITS, SEGMENT_BYTES, type SegmentArenas } from './segment-arenas.js';

/** Positions from here on are those of large items. */
export const LARGE_FROM = 0xf0000000;
const SEGMENTS_MAX = LARGE_FROM / SEGMENT_BYTES;
/** The most bytes of small items in one table, with garbage. Write admission keeps a shard's charge below it. */
export const SMALL_ITEMS_BYTES_MAX = SEGMENTS_MAX * SEGMENT_BYTES;
/** Segments that only compaction may use: without a free segment it couldn't free others. */
const SEGMENTS_RESERVED = 64;
/** An item with more bytes of key and value is large. An eighth of a segment, which bounds the unused space at its end. */
export const SMALL_BYTES_MAX = SEGMENT_BYTES / 8;
/** Parked segments that are checked again for each victim. */
const UNPARK_COUNT = 8;
const OFFSET_MASK = SEGMENT_BYTES - 1;

export class SegmentStore {
  readonly large = new LargeItems();
  /** Bytes of dead items in segments. */
  deadBytes = 0;
  /** Bytes written in segments, dead ones included. */
  usedBytes = 0;
  segmentCount = 0;
  /** Bytes of dead items whose segment is pinned by a frozen view. At most `deadBytes`. */
  pinnedBytes = 0;
  /** Incremented when the last view ends, which makes `pinnedBytes` of all segments void at once. */
  private pinRound = 0;
  readonly garbage: GarbageLists;
  /** Full segments that were pinned by a frozen view when compaction wanted to empty them. */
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
    private readonly arenas: SegmentArenas,
    private readonly segmentsMax = SEGMENTS_MAX,
  ) {
    assert(segmentsMax > SEGMENTS_RESERVED && segmentsMax <= SEGMENTS_MAX, `${segmentsMax} segments`);
    this.garbage = new GarbageLists(this.segments);
  }

  /**
   * Appends a new item; returns its position. When a frozen view pins so much garbage that no segment is left, a small item
   * is stored as a large one: this takes more memory, but never fails. For `versionsAhead` see `Segment.append`.
   */
  add(item: Item, digest: Digest, readCount: number, versionsAhead = 0): number {
    const contentBytes = item.keyEnd - item.keyStart + item.valueEnd - item.valueStart;
    if (contentBytes > SMALL_BYTES_MAX) return LARGE_FROM + this.large.add(item, digest, readCount);
    if (this.writing === null && !this.hasFree()) return LARGE_FROM + this.large.add(item, digest, readCount);
    let segment = (this.writing ??= this.begin());
    let before = segment.used;
    let offset = segment.append(item, readCount, versionsAhead);
    if (offset < 0) {
      if (!this.hasFree()) return LARGE_FROM + this.large.add(item, digest, readCount);
      this.close(segment);
      segment = this.writing = this.begin();
      before = 0;
      offset = segment.append(item, readCount, versionsAhead);
    }
    this.usedBytes += segment.used - before;
    return segment.number * SEGMENT_BYTES + offset;
  }

  /**
   * Overwrites the item with the same key at `position`. Returns false, and changes nothing, when the new one doesn't fit
   * exactly, or a frozen view still needs the old one. So an item that is written again and again makes no garbage.
   */
  overwrite(position: number, item: Item): boolean {
    if (position >= LARGE_FROM) return false;
    const segment = this.segments[position >>> SEGMENT_BITS] as Segment;
    if (this.views.length > 0 && this.isPinned(segment)) return false;
    const offset = position & OFFSET_MASK;
    this.layout.read(segment, offset);
    return segment.overwrite(offset, this.layout, item);
  }

  /** Appends a copy of a small item in the victim of compaction, whose parts are at `layout`; returns its position. */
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

  hasKey(position: number, bytes: Uint8Array, start: number, end: number): boolean {
    let own: Uint8Array;
    let at: number;
    if (position >= LARGE_FROM) {
      const large = this.large.at(position - LARGE_FROM);
      if (large.keyLength !== end - start) return false;
      own = large.bytes;
      at = 0;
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

  expiryMsOf(position: number): number {
    if (position >= LARGE_FROM) return this.large.at(position - LARGE_FROM).expiryMs;
    const segment = this.segments[position >>> SEGMENT_BITS] as Segment;
    this.layout.read(segment, position & OFFSET_MASK);
    return this.layout.expiryMs(segment);
  }

  /** Fills all fields of the view except the hash. */
  view(position: number, into: Item): void {
    into.position = position;
    if (position >= LARGE_FROM) {
      viewLarge(this.large.at(position - LARGE_FROM), into);
    } else {
      const segment = this.segments[position >>> SEGMENT_BITS] as Segment;
      this.layout.read(segment, position & OFFSET_MASK);
      viewItem(segment, position & OFFSET_MASK, this.layout, into);
    }
  }

  countRead(position: number): void {
    if (position >= LARGE_FROM) {
      const large = this.large.at(position - LARGE_FROM);
      if (large.readCount < READ_COUNT_MAX) large.readCount++;
      return;
    }
    (this.segments[position >>> SEGMENT_BITS] as Segment).countRead(position & OFFSET_MASK);
  }

  /** Deletes an item that was removed from the index. Its bytes stay until its segment is freed, or its last view ends. */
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
    } else segment.deletions = null;
    if (segment.list >= 0) {
      if (segment.live > 0 || this.isPinned(segment)) this.garbage.update(segment);
      else {
        this.garbage.remove(segment);
        this.free(segment);
      }
    }
  }

  /** The same for an item in the victim of compaction, which is in no list and not pinned. */
  deleteFromVictim(victim: Segment, offset: number, bytes: number): void {
    victim.markDead(offset);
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

  /** Called by the view when it ends. */
  unfreeze(view: FrozenSegments): void {
    const index = this.views.indexOf(view);
    if (index < 0) return;
    this.views.splice(index, 1);
    if (this.views.length === 0) {
      this.pinnedBytes = 0;
      this.pinRound++;
    }
    if (this.isRetired && this.views.length === 0) this.retire();
  }

  /** Called by the view when it has read the segment. */
  onPassed(number: number): void {
    const segment = this.segmentAt(number);
    if (segment === null || this.isPinned(segment)) return;
    segment.deletions = null;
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

  /** Takes the unpinned segment with about the most garbage out of the lists; null when there is none. */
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
  putBack(segment: Segment): void {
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

  /** Gives all memory back once the last view has ended. Only views may use the store from here on. Constant time. */
  retire(): void {
    this.isRetired = true;
    if (this.views.length > 0) return;
    this.arenas.retire(this.segments);
  }

  /** Memory of segments and large items. */
  get memoryBytes(): number {
    let bytes = this.segmentCount * SEGMENT_BYTES + this.large.memoryBytes;
    for (const open of [this.writing, this.compacting]) {
      if (open !== null) bytes -= SEGMENT_BYTES - this.arenas.residentBytesOf(open);
    }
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

  /** Checks some parked segments again, and puts those back into the lists that are no longer pinned. */
  private unpark(): void {
    const { parked } = this;
    for (let left = UNPARK_COUNT; left > 0 && parked.length > 0; left--) {
      this.parkedAt = (this.parkedAt + 1) % parked.length;
      const segment = parked[this.parkedAt] as Segment;
      if (this.isPinned(segment)) continue;
      parked[this.parkedAt] = parked[parked.length - 1] as Segment;
      parked.pop();
      segment.deletions = null;
      this.garbage.insert(segment);
    }
  }
}
