/**
 * The memory shared by all tables in a process (docs/design/data.md#the-allocator). It consists of large buffers
 * (arenas), from which extents of any size are allocated (extents.ts). An extent of 64 KiB is a slot, unrelated to the
 * cluster's hash slots, and holds a segment of items, blocks of trees, or 4 KiB frames for the tables' indexes. Other
 * extents hold one large item or record each. Bytes that no holder uses are zeros (docs/design/security.md#freed-memory).
 */
import { assert, EMPTY_BYTES, must } from '../../../foundation/base/index.js';
import type { ArenaRecycler } from '../../../foundation/ports/index.js';
import { Arena, extentSizeFor, Gaps, type Extent, type Holder } from './extents.js';

export const SEGMENT_BITS = 16;
/** Don't write `2 ** SEGMENT_BITS`. V8 would represent it as a double, along with every offset computed from it. */
export const SEGMENT_BYTES = 1 << SEGMENT_BITS;
const MIB = 1024 * 1024;
/** See `Arenas` for the reason. A larger extent gets an arena of its own size. */
const ARENA_BYTES = 33 * MIB;
/** Zeroing this much takes about 0.1 ms. */
const ZEROED_BYTES = MIB;
/** What visiting an extent costs, in bytes that could have been zeroed instead. */
const VISIT_BYTES = 1024;

/**
 * Arenas are evacuated while all gaps together exceed this share of the allocated bytes, plus the slack. While tables
 * are being written to, gaps are likely to be filled again, so more of them are kept.
 */
const BUSY_GAPS = { share: 1 / 16, slackBytes: 16 * MIB };
const QUIET_GAPS = { share: 1 / 64, slackBytes: 2 * MIB };
/** Tables count as quiet after this many polls without an allocation, which take five seconds. */
const QUIET_POLLS = 20;
/** An arena with a smaller share of gaps isn't worth evacuating. */
const ARENA_GAPS_MIN = 1 / 32;
/**
 * The work that each byte of new memory pays for while there are too many gaps. The worst arena then has gaps of at
 * least 1/16 of its extents, so copying and zeroing 16 bytes each wins back at least one.
 */
export const DEFRAG_WORK_RATIO = 32;

export interface ArenaFigures {
  /** The size of all extents. */
  readonly allocatedBytes: number;
  /** The extents and the gaps between them. */
  readonly activeBytes: number;
  /** `activeBytes`, plus the dropped arenas that the garbage collector hasn't freed yet. */
  readonly residentBytes: number;
  readonly isDefragmenting: boolean;
  /** The extents that were moved since the process started. */
  readonly movedCount: number;
}

/**
 * Allocates extents from 33 MiB arenas that all tables in the process share.
 *
 * Arenas are this large because the C library maps blocks above 32 MiB directly from the operating system, and returns
 * them when they are freed. Smaller blocks come from its heap, which fragments. A new extent goes into the smallest gap
 * that fits, whatever was there before. When there are too many gaps, the arena with the most is *evacuated*: its
 * extents are moved to other arenas a few at a time, and the arena is dropped.
 *
 * Only `defragment` and `defragmentForWrites` move extents.
 */
export class Arenas {
  /** Receives the dropped arenas. Without it, they wait for whichever garbage collection comes next. */
  recycler: ArenaRecycler | null = null;
  /** The size of all extents. Only this class changes it. */
  allocatedBytes = 0;
  /** The work that `defragmentForWrites` has to do, in bytes. Only this class changes it. */
  debtBytes = 0;
  private readonly arenas: Arena[] = [];
  private readonly gaps = new Gaps();
  /** Freed extents that still have to be zeroed. */
  private readonly unzeroed: Extent[] = [];
  /** Slots of dropped tables that are not freed yet. */
  private readonly retired: (Holder | null)[][] = [];
  /** In the arena that is being evacuated, the extent before the one that is moved next. */
  private cursor: Extent | null = null;
  /** Where that next extent is being copied to. Its `dirtyBytes` have been copied. */
  private target: Extent | null = null;
  private quietPolls = 0;
  private touchedBytes = 0;
  private movedCount = 0;
  /**
   * Buffers for the next arenas, or null unless `growInBulk` is on. They were never written to, so they take no
   * physical memory.
   */
  private reserve: ArrayBuffer[] | null = null;

  get figures(): ArenaFigures {
    const { allocatedBytes, touchedBytes, movedCount } = this;
    return {
      allocatedBytes,
      activeBytes: touchedBytes,
      residentBytes: touchedBytes + (this.recycler?.residentBytes ?? 0),
      isDefragmenting: this.cursor !== null,
      movedCount,
    };
  }

  /**
   * Turns bulk allocation of arenas on or off. It is used during node startup. V8's garbage collector marks the whole
   * heap each time the total size of buffers grows by 64 MiB. Creating many buffers at once triggers only one such
   * pass. So while this is on, the number of buffers is doubled whenever they run out. The cost is that each doubling
   * blocks the event loop for longer than creating one arena would.
   */
  growInBulk(isOn: boolean): void {
    this.reserve = isOn ? [] : null;
  }

  /** Gives the holder an extent of zeros. It first reclaims some freed memory, so that this can't pile up. */
  allocate(holder: Holder, byteCount = SEGMENT_BYTES): void {
    const size = extentSizeFor(byteCount);
    this.quietPolls = 0;
    this.reclaimFreed(2 * Math.min(size, ZEROED_BYTES));
    const { touchedBytes } = this;
    const hadTooManyGaps = this.hasTooManyGaps;
    place(holder, this.takeExtent(size, true));
    if (hadTooManyGaps && this.touchedBytes > touchedBytes) this.debtBytes += DEFRAG_WORK_RATIO * size;
  }

  /** Zeroes and frees the holder's extent. */
  free(holder: Holder): void {
    const extent = this.detach(holder);
    extent.arena.bytes.fill(0, extent.start, extent.start + extent.dirtyBytes);
    this.remove(extent);
  }

  /** Like `free`, in constant time. `reclaimFreed` does the work. */
  freeLater(holder: Holder): void {
    this.unzeroed.push(this.detach(holder));
  }

  /** Like `freeLater` for each holder, in constant time. The array is emptied meanwhile. */
  retire(holders: (Holder | null)[]): void {
    if (holders.length > 0) this.retired.push(holders);
  }

  /** Gives up the part of the holder's extent after `byteCount`, which must be at least `used`. */
  shrink(holder: Holder, byteCount: number): void {
    const extent = must(holder.extent, 'the extent of a holder');
    const freedBytes = Math.max(0, extent.size - extentSizeFor(byteCount));
    if (extent === this.cursor?.next) this.cancelMove();
    extent.size -= freedBytes;
    extent.arena.allocatedBytes -= freedBytes;
    this.allocatedBytes -= freedBytes;
    this.gaps.update(extent);
  }

  /** An extent larger than a slot is moved in pieces, so its holder must report each range that it has changed. */
  onWritten(holder: Holder, from: number, to: number): void {
    const { target } = this;
    if (target !== null && holder.extent === this.cursor?.next)
      copy(holder, target, from, Math.min(to, target.dirtyBytes));
  }

  /** The holder of the extent that `bytes` is part of, or null if they are in no arena. They must be 256 KiB or more. */
  holderOf({ buffer, byteOffset }: Uint8Array): Holder | null {
    const arena = this.arenas.find((each) => each.buffer === buffer);
    if (arena === undefined) return null;
    return must(
      arena.extentAround(byteOffset)?.holder,
      'the holder of bytes that are used after they were freed',
    );
  }

  /** Zeroes about `bytesMax` of freed memory, and makes it available. Returns false if there was nothing to do. */
  reclaimFreed(bytesMax = ZEROED_BYTES): boolean {
    if (this.unzeroed.length === 0 && this.retired.length === 0) return false;
    this.zeroFreed(bytesMax);
    return true;
  }

  /** Returns the part of `bytesMax` that is left, which is positive only if all freed memory is available. */
  private zeroFreed(bytesMax: number): number {
    const { unzeroed, retired } = this;
    let left = bytesMax;
    for (; left > 0 && unzeroed.length > 0; left -= VISIT_BYTES) {
      const extent = unzeroed[unzeroed.length - 1] as Extent;
      const count = Math.min(extent.dirtyBytes, left);
      const end = extent.start + extent.dirtyBytes;
      extent.arena.bytes.fill(0, end - count, end);
      left -= count;
      if ((extent.dirtyBytes -= count) === 0) this.remove(unzeroed.pop() as Extent);
    }
    for (; left > 0 && retired.length > 0; left -= VISIT_BYTES) {
      const holder = retired.at(-1)?.pop();
      if (holder === undefined) retired.pop();
      else if (holder !== null) {
        left -= holder.used;
        this.free(holder);
      }
    }
    return left;
  }

  /** Call four times a second. */
  onPoll(): void {
    if (this.quietPolls < QUIET_POLLS) this.quietPolls++;
  }

  /**
   * Copies and zeroes about `bytesMax` in order to return memory to the system. Returns false if there was nothing to
   * do.
   */
  defragment(bytesMax: number): boolean {
    // A recycled arena would add gaps again, so this could go on forever.
    return this.evacuate(bytesMax, false);
  }

  /** Like `defragment`, but only as far as recent allocations have taken new memory because no gap was large enough. */
  defragmentForWrites(bytesMax: number): void {
    if (this.debtBytes === 0) return;
    const paidBytes = Math.min(this.debtBytes, bytesMax);
    this.debtBytes = this.evacuate(paidBytes, true) ? this.debtBytes - paidBytes : 0;
  }

  private evacuate(bytesMax: number, mayRecycle: boolean): boolean {
    let left = bytesMax;
    // Zeroing comes first, so every extent that the cursor reaches has a holder.
    while ((left = this.zeroFreed(left)) > 0) {
      const cursor = this.cursor ?? this.chooseArena();
      if (cursor === null) break;
      if (cursor.next === null) this.endEvacuation(cursor.arena);
      else left -= this.movePiece(cursor.next, left, mayRecycle);
      left -= VISIT_BYTES;
    }
    return left < bytesMax;
  }

  private get hasTooManyGaps(): boolean {
    const { share, slackBytes } = this.quietPolls < QUIET_POLLS ? BUSY_GAPS : QUIET_GAPS;
    return this.touchedBytes - this.allocatedBytes > this.allocatedBytes * share + slackBytes;
  }

  /** Starts to evacuate the arena with the largest share of gaps, if that is needed. Returns the cursor. */
  private chooseArena(): Extent | null {
    if (!this.hasTooManyGaps) return null;
    let worst: Arena | null = null;
    let worstShare = ARENA_GAPS_MIN;
    for (const arena of this.arenas) {
      const share = 1 - arena.allocatedBytes / arena.touchedBytes;
      if (share <= worstShare || arena.blocker?.isPinned === true) continue;
      worst = arena;
      worstShare = share;
    }
    return worst && this.beginEvacuation(worst);
  }

  private beginEvacuation(arena: Arena): Extent {
    arena.isOpen = false;
    arena.blocker = null;
    return (this.cursor = arena.head);
  }

  /** Drops the arena. If pinned extents are left, it opens the arena again instead, so that its gaps are used. */
  private endEvacuation(arena: Arena): void {
    this.cursor = null;
    if (arena.allocatedBytes === 0) return this.drop(arena);
    arena.isOpen = true;
    for (let extent: Extent | null = arena.head; extent !== null; extent = extent.next)
      this.gaps.update(extent);
  }

  /** Copies the next piece of the extent, or all of a slot. Returns the number of bytes. */
  private movePiece(source: Extent, bytesMax: number, mayRecycle: boolean): number {
    const holder = must(source.holder, 'the holder of an extent');
    const from = this.target?.dirtyBytes ?? 0;
    const to = Math.min(holder.used, from + Math.max(bytesMax, SEGMENT_BYTES));
    // A pin that comes and goes while the middle pieces are copied does no harm.
    if (holder.isPinned === true && (this.target === null || to === holder.used)) {
      this.cancelMove();
      source.arena.blocker = holder;
      this.cursor = source;
      return 0;
    }
    const target = (this.target ??= this.takeExtent(source.size, mayRecycle));
    copy(holder, target, from, to);
    target.dirtyBytes = Math.max(from, to);
    if (to === holder.used) {
      this.target = null;
      this.freeLater(holder);
      place(holder, target);
      this.movedCount++;
    }
    return Math.max(0, to - from);
  }

  private cancelMove(): void {
    if (this.target !== null) this.unzeroed.push(this.target);
    this.target = null;
  }

  private detach(holder: Holder): Extent {
    const extent = must(holder.extent, 'the extent of a holder that is freed');
    if (extent === this.cursor?.next) this.cancelMove();
    extent.dirtyBytes = holder.used;
    extent.holder = holder.extent = null;
    return extent;
  }

  /** Turns a zeroed extent into a gap. */
  private remove(extent: Extent): void {
    const { arena } = extent;
    this.gaps.remove(extent);
    const previous = arena.remove(extent);
    this.gaps.update(previous);
    this.allocatedBytes -= extent.size;
    if (extent === this.cursor) this.cursor = previous;
    // Smaller extents must not settle in an oversized arena.
    if (arena.allocatedBytes === 0 && arena.isOpen && arena.bytes.length > ARENA_BYTES) this.drop(arena);
  }

  private drop(arena: Arena): void {
    this.gaps.remove(arena.head);
    this.arenas.splice(this.arenas.indexOf(arena), 1);
    this.touchedBytes -= arena.touchedBytes;
    this.recycler?.put(arena.buffer, arena.touchedBytes);
  }

  private takeExtent(size: number, mayRecycle: boolean): Extent {
    const previous = this.gaps.find(size) ?? this.arenaWithRoom(size, mayRecycle).last;
    const { arena } = previous;
    const { touchedBytes } = arena;
    const extent = arena.insertAfter(previous, size);
    this.gaps.remove(previous);
    this.gaps.update(extent);
    this.allocatedBytes += size;
    this.touchedBytes += arena.touchedBytes - touchedBytes;
    return extent;
  }

  /** An arena with this many bytes after its last extent. */
  private arenaWithRoom(size: number, mayRecycle: boolean): Arena {
    for (let i = this.arenas.length - 1; i >= 0; i--) {
      const arena = this.arenas[i] as Arena;
      if (arena.isOpen && arena.last.end + size <= arena.bytes.length) return arena;
    }
    const arena = (mayRecycle ? this.recycle(size) : null) ?? new Arena(this.takeBuffer(size), 0);
    this.arenas.push(arena);
    this.touchedBytes += arena.touchedBytes;
    return arena;
  }

  /** Takes back a dropped arena, unless extents of this size would leave much of its physical memory unused. */
  private recycle(size: number): Arena | null {
    if (size > ARENA_BYTES) return null;
    const recycled = this.recycler?.take(
      (touchedBytes) =>
        touchedBytes <= size || (touchedBytes <= ARENA_BYTES && touchedBytes % size <= ARENA_BYTES / 16),
    );
    return recycled ? new Arena(recycled.buffer, recycled.touchedBytes) : null;
  }

  private takeBuffer(size: number): ArrayBuffer {
    if (size > ARENA_BYTES) return new ArrayBuffer(size);
    const create = (): ArrayBuffer => new ArrayBuffer(ARENA_BYTES);
    if (this.reserve?.length === 0) this.reserve = Array.from({ length: this.arenas.length }, create);
    return this.reserve?.pop() ?? create();
  }
}

function place(holder: Holder, extent: Extent): void {
  extent.holder = holder;
  holder.extent = extent;
  holder.bytes = extent.arena.bytes;
  holder.view = extent.arena.view;
  holder.start = extent.start;
  holder.onPlaced?.();
}

function copy({ bytes, start }: Holder, target: Extent, from: number, to: number): void {
  if (from < to) target.arena.bytes.set(bytes.subarray(start + from, start + to), target.start + from);
}

/** Shared by all tables of the process. It holds no state that affects results. */
export const SHARED_ARENAS = new Arenas();

export const FRAME_WORDS = 1024;
export const FRAME_BYTES = FRAME_WORDS * 4;
const SLOT_FRAMES = SEGMENT_BYTES / FRAME_BYTES;
const ALL_FREE = (1 << SLOT_FRAMES) - 1;
/**
 * The address of a 4-byte word is `frame * FRAME_WORDS + offset`. It must fit in 32 bits, which limits a process's
 * indexes to 16 GiB.
 */
const SLOTS_MAX = 2 ** 18;
/** The pool keeps two slots' worth of free frames, plus 1/128 of the frames in use. */
const FREE_FRAMES_MIN = 2 * SLOT_FRAMES;
const FREE_SHARE = 1 / 128;
/** The number of dropped tables' frames that one `reclaimRetired` call frees. This takes microseconds. */
const RECLAIMED_FRAMES = 64;
const NO_VIEW = new DataView(new ArrayBuffer(0));
const NO_WORDS = new Int32Array(0);

export interface FrameOwner {
  /** Moves the frame's content to another frame, and frees this one. */
  moveFrame(frame: number): void;
}

/**
 * A slot that is divided into frames. It may move between two calls to a table, so don't keep a reference to `words`.
 */
export class FrameSlot implements Holder {
  bytes = EMPTY_BYTES as Uint8Array;
  view: DataView = NO_VIEW;
  start = 0;
  extent: Extent | null = null;
  readonly used = SEGMENT_BYTES;
  words: Int32Array = NO_WORDS;
  /** Bit mask of the free frames. */
  free = ALL_FREE;
  readonly owners = new Array<FrameOwner | null>(SLOT_FRAMES).fill(null);

  onPlaced(): void {
    this.words = new Int32Array(this.bytes.buffer, this.start, SEGMENT_BYTES / 4);
  }
}

/**
 * Allocates 4 KiB frames for the index's blocks. All tables in the process share the pool. Frames are parts of 64 KiB
 * slots, and a frame's number is slot * 16 + its position in the slot. A slot without used frames is released. When too
 * many frames are free, the emptiest slot's used frames are moved to other slots, one at a time.
 */
export class FramePool {
  /** Indexed by slot number, with null for dropped slots. `PageBlocks` reads this directly. */
  readonly slots: (FrameSlot | null)[] = [];
  /** Frames in use. */
  usedCount = 0;
  /** Numbers of the slots with a free frame, except the one that is being emptied. */
  private readonly open: number[] = [];
  private readonly dropped: number[] = [];
  /** The number of the slot that is being emptied, or -1. */
  private evacuating = -1;
  /** Frames of dropped tables that are not freed yet. */
  private readonly retired: number[][] = [];

  constructor(private readonly arenas: Arenas) {}

  wordsOf(frame: number): Int32Array {
    return this.at(Math.floor(frame / SLOT_FRAMES)).words;
  }

  /** Allocates a frame and returns its number. The frame's bytes aren't zeroed. */
  allocate(owner: FrameOwner): number {
    const number = this.open.at(-1) ?? this.makeSlot();
    const slot = this.at(number);
    const mask = slot.free;
    const place = 31 - Math.clz32(mask & -mask);
    slot.free = mask & (mask - 1);
    slot.owners[place] = owner;
    if (slot.free === 0) this.open.pop();
    this.usedCount++;
    return number * SLOT_FRAMES + place;
  }

  free(frame: number): void {
    const number = Math.floor(frame / SLOT_FRAMES);
    const place = frame % SLOT_FRAMES;
    const slot = this.at(number);
    const mask = slot.free;
    assert((mask & (1 << place)) === 0, `frame ${frame} is free already`);
    this.usedCount--;
    slot.free = mask | (1 << place);
    slot.owners[place] = null;
    if (number === this.evacuating) {
      if (slot.free === ALL_FREE) this.drop(number);
      return;
    }
    if (mask === 0) this.open.push(number);
    // Keep the last slot in the list, so that repeatedly allocating and freeing a frame doesn't create a slot each
    // time.
    else if (slot.free === ALL_FREE && this.open.at(-1) !== number) {
      this.close(number);
      this.drop(number);
    }
  }

  /** Queues these frames to be freed incrementally (`reclaimRetired`). */
  retire(frames: number[]): void {
    if (frames.length > 0) this.retired.push(frames);
  }

  /** Frees some frames of dropped tables. Returns false when there are none. */
  reclaimRetired(): boolean {
    const frames = this.retired.at(-1);
    if (frames === undefined) return false;
    for (let left = RECLAIMED_FRAMES; left > 0 && frames.length > 0; left--)
      this.free(frames.pop() as number);
    if (frames.length === 0) this.retired.pop();
    return true;
  }

  /** Does one step of releasing memory, moving at most one frame. Returns false if there was nothing to do. */
  reclaim(): boolean {
    if (this.reclaimRetired()) return true;
    if (this.evacuating < 0) return this.choose();
    const slot = this.at(this.evacuating);
    const place = 31 - Math.clz32(~slot.free & ALL_FREE);
    const owner = must(slot.owners[place], 'the owner of a frame');
    owner.moveFrame(this.evacuating * SLOT_FRAMES + place);
    return true;
  }

  /**
   * Chooses the slot with the most free frames for evacuation, or drops it immediately if it is empty. Returns false if
   * too few frames are free.
   */
  private choose(): boolean {
    const slotCount = this.slots.length - this.dropped.length;
    const freeCount = slotCount * SLOT_FRAMES - this.usedCount;
    if (freeCount <= FREE_FRAMES_MIN + this.usedCount * FREE_SHARE) return false;
    let most = -1;
    let mostFree = 0;
    for (const number of this.open) {
      const free = countBits(this.at(number).free);
      if (free <= mostFree) continue;
      most = number;
      mostFree = free;
    }
    if (most < 0) return false;
    this.close(most);
    if (mostFree === SLOT_FRAMES) this.drop(most);
    else this.evacuating = most;
    return true;
  }

  private at(number: number): FrameSlot {
    return this.slots[number] as FrameSlot;
  }

  private makeSlot(): number {
    const number = this.dropped.pop() ?? this.slots.length;
    assert(number < SLOTS_MAX, 'the index is full');
    const slot = new FrameSlot();
    this.arenas.allocate(slot);
    this.slots[number] = slot;
    this.open.push(number);
    return number;
  }

  private close(number: number): void {
    const last = must(this.open.pop(), 'an open slot');
    if (last !== number) this.open[this.open.indexOf(number)] = last;
  }

  private drop(number: number): void {
    this.arenas.free(this.at(number));
    this.slots[number] = null;
    this.dropped.push(number);
    if (this.evacuating === number) this.evacuating = -1;
  }
}

/**
 * The number of set bits in a 16-bit mask. It avoids a loop, since `FramePool.choose` may call it hundreds of times in
 * a row.
 */
function countBits(mask: number): number {
  const pairs = mask - ((mask >>> 1) & 0x5555);
  const fours = (pairs & 0x3333) + ((pairs >>> 2) & 0x3333);
  const eights = (fours + (fours >>> 4)) & 0x0f0f;
  return (eights + (eights >>> 8)) & 0x1f;
}

export const SHARED_FRAMES = new FramePool(SHARED_ARENAS);
