/**
 * The memory shared by all tables in a process. It consists of large buffers (arenas), which are divided into 64 KiB
 * slots, unrelated to the cluster's hash slots. A slot holds either a segment of items, or 4 KiB frames for the tables'
 * indexes. Bytes that no slot uses are zeros (docs/decisions/0154-zeroed-memory.md).
 */
import { assert, EMPTY_BYTES, must } from '../../base/index.js';

export const SEGMENT_BITS = 16;
/** Don't write `2 ** SEGMENT_BITS`. V8 would represent it as a double, along with every offset computed from it. */
export const SEGMENT_BYTES = 1 << SEGMENT_BITS;
/** The number of slots in an arena, which makes it 33 MiB. See `SegmentArenas` for the reason. */
const ARENA_SLOTS = 528;
/** The number of dropped tables' slots that one `reclaimRetired` call frees. Zeroing them takes about 0.1 ms. */
const RECLAIMED_SLOTS = 16;
/**
 * To evacuate an arena is to move its used slots to other arenas and then drop it. An arena's waste is the physical
 * memory that it holds but doesn't use. An arena is worth evacuating if its waste is more than this share of its
 * physical memory, and at least `WASTE_BYTES_MIN`.
 */
const WASTE_SHARE = 1 / 256;
const WASTE_BYTES_MIN = 2 * SEGMENT_BYTES;
/**
 * While tables are being written to, free slots will soon be needed again. So this many are kept, plus one for every 16
 * used slots. Evacuating an arena to release only a few slots wouldn't pay off, because the evacuation occupies an
 * extra arena until the old one is garbage collected.
 */
const BUSY_FREE_SLOTS = ARENA_SLOTS / 2;
const BUSY_FREE_SHARE = 1 / 16;
/** Tables count as idle after this many `reclaim` calls without an allocation, which takes a few seconds. */
const QUIET_CALLS = 256;

/** The owner of a slot. The slot may move between any two calls, in which case `SegmentArenas` updates these fields. */
export interface SlotHolder {
  bytes: Uint8Array;
  view: DataView;
  /** The slot's offset in both the byte array and the view. */
  start: number;
  /** The number of bytes in use, starting at `start`. Only these are copied when the slot moves. */
  readonly used: number;
  /** Called after the fields above were set. */
  onPlaced?(): void;
}

interface Arena {
  readonly bytes: Uint8Array;
  readonly view: DataView;
  readonly holders: (SlotHolder | null)[];
  /** For each slot, the number of leading bytes that may have been written to. */
  readonly dirtyBytes: number[];
  /** Free slots that were written to. */
  readonly free: number[];
  /** The first slot that has never been used. All later slots are unused too. */
  fresh: number;
  heldCount: number;
}

/**
 * Allocates 64 KiB slots for segments and for the index, from 33 MiB arenas that all tables in the process share.
 *
 * Arenas are this large because the C library maps blocks above 32 MiB directly from the operating system, and returns
 * them when they are freed. Smaller blocks come from its heap, which fragments. A slot that was never written to uses
 * no physical memory. A free slot that was written to is reused for the next segment. When there are many such slots,
 * an arena is evacuated: its slots are copied one by one to other arenas, and the arena is dropped.
 *
 * A resizable `ArrayBuffer` could return pages in place, but each access to it takes two to ten times as long.
 */
export class SegmentArenas {
  private readonly arenas: Arena[] = [];
  /** The arena whose slots are being moved to other arenas. No new slots are allocated from it. */
  private evacuating: Arena | null = null;
  /** The slot of `evacuating` that is moved next. */
  private evacuatingSlot = 0;
  /** Calls of `reclaim` since the last allocation. */
  private quietCalls = 0;
  /** Slots of dropped tables that are not freed yet. */
  private readonly retired: (SlotHolder | null)[][] = [];
  /**
   * The state of the search for an arena to evacuate: how many arenas are left to check, and the arena with the most
   * waste so far.
   */
  private search: { left: number; most: Arena | null; share: number } | null = null;
  /**
   * False if the last search found no waste, and no slot has been allocated, freed or shrunk since that search began.
   */
  private mayHaveWaste = false;
  /**
   * Buffers for the next arenas, or null unless `growInBulk` is on. They were never written to, so they take no
   * physical memory.
   */
  private reserve: ArrayBuffer[] | null = null;

  /**
   * Turns bulk allocation of arenas on or off. It is used during node startup. V8's garbage collector marks the whole
   * heap each time the total size of buffers grows by 64 MiB. Creating many buffers at once triggers only one such
   * pass. So while this is on, the number of buffers is doubled whenever they run out. The cost is that each doubling
   * blocks the event loop for longer than creating one arena would.
   */
  growInBulk(isOn: boolean): void {
    this.reserve = isOn ? [] : null;
  }

  /** Gives the holder a slot. */
  allocate(holder: SlotHolder): void {
    this.quietCalls = 0;
    this.allocateSlot(holder);
  }

  private allocateSlot(holder: SlotHolder): void {
    const arena = this.arenaWithRoom();
    const slot = arena.free.pop() ?? arena.fresh++;
    arena.holders[slot] = holder;
    arena.heldCount++;
    this.mayHaveWaste = true;
    place(holder, arena, slot);
  }

  free(holder: SlotHolder): void {
    const arena = this.arenaOf(holder);
    const slot = holder.start / SEGMENT_BYTES;
    assert(arena.holders[slot] === holder, `slot ${slot} is another's`);
    arena.dirtyBytes[slot] = dirtyBytesOf(arena, slot, holder);
    arena.bytes.fill(0, holder.start, holder.start + holder.used);
    arena.holders[slot] = null;
    arena.free.push(slot);
    arena.heldCount--;
    this.mayHaveWaste = true;
    // Keep one empty arena, so that repeatedly allocating and freeing a slot doesn't create an arena each time.
    if (arena.heldCount === 0 && (arena === this.evacuating || this.hasOtherEmpty(arena))) this.drop(arena);
  }

  /** A holder must call this when its `used` decreases, and must zero the bytes that it gives up. */
  noteShrunkSlot(): void {
    this.mayHaveWaste = true;
  }

  /** Physical memory of the holder's slot, in bytes. */
  residentBytesOf(holder: SlotHolder): number {
    const arena = this.arenaOf(holder);
    return dirtyBytesOf(arena, holder.start / SEGMENT_BYTES, holder);
  }

  /** Queues these slots to be freed incrementally (`reclaimRetired`). */
  retire(holders: (SlotHolder | null)[]): void {
    if (holders.length > 0) this.retired.push(holders);
  }

  /** Frees some slots of dropped tables. Returns false when there are none. */
  reclaimRetired(): boolean {
    const list = this.retired.at(-1);
    if (list === undefined) return false;
    for (let left = RECLAIMED_SLOTS; left > 0; left--) {
      const holder = list.pop();
      if (holder === undefined) {
        this.retired.pop();
        break;
      }
      if (holder !== null) this.free(holder);
    }
    return true;
  }

  /**
   * Called periodically while tables are being written to. Frees dropped tables' slots, and evacuates an arena when
   * many slots are free.
   */
  reclaimWhileBusy(): void {
    if (this.reclaimRetired()) return;
    let held = 0;
    let free = 0;
    for (const arena of this.arenas) {
      held += arena.heldCount;
      free += arena.free.length;
    }
    const isMuch = free > held * BUSY_FREE_SHARE + BUSY_FREE_SLOTS;
    if (this.evacuating !== null || (isMuch && this.choose() === 'chosen')) this.move();
  }

  /**
   * Does one step of releasing memory for an idle table, copying at most one slot. Returns false if there was nothing
   * to do.
   */
  reclaim(): boolean {
    if (this.reclaimRetired()) return true;
    this.quietCalls++;
    if (this.evacuating === null) {
      const choice = this.choose();
      if (choice !== 'chosen') return choice === 'looking';
      // The calling table is idle, but other tables may be busy. Evacuating while they are busy would make dropped
      // arenas pile up until the garbage collector runs, so wait until all tables are idle.
      if (this.quietCalls < QUIET_CALLS) {
        this.evacuating = null;
        return true;
      }
    }
    this.move();
    return true;
  }

  private move(): void {
    const arena = must(this.evacuating, 'an arena to be moved');
    while (arena.holders[this.evacuatingSlot] === null) this.evacuatingSlot++;
    const holder = arena.holders[this.evacuatingSlot] as SlotHolder;
    const { bytes, start, used } = holder;
    arena.holders[this.evacuatingSlot++] = null;
    arena.heldCount--;
    this.allocateSlot(holder);
    holder.bytes.set(bytes.subarray(start, start + used), holder.start);
    bytes.fill(0, start, start + used);
    if (arena.heldCount === 0) this.drop(arena);
  }

  private arenaWithRoom(): Arena {
    // Start with the last arena, which is the most likely to have a free slot.
    for (let i = this.arenas.length - 1; i >= 0; i--) {
      const arena = this.arenas[i] as Arena;
      if (arena !== this.evacuating && arena.free.length > 0) return arena;
    }
    for (const arena of this.arenas) if (arena !== this.evacuating && arena.fresh < ARENA_SLOTS) return arena;
    const buffer = this.takeBuffer();
    const arena: Arena = {
      bytes: new Uint8Array(buffer),
      view: new DataView(buffer),
      holders: new Array<SlotHolder | null>(ARENA_SLOTS).fill(null),
      dirtyBytes: new Array<number>(ARENA_SLOTS).fill(0),
      free: [],
      fresh: 0,
      heldCount: 0,
    };
    this.arenas.push(arena);
    return arena;
  }

  private takeBuffer(): ArrayBuffer {
    const create = (): ArrayBuffer => new ArrayBuffer(ARENA_SLOTS * SEGMENT_BYTES);
    if (this.reserve?.length === 0) this.reserve = Array.from({ length: this.arenas.length }, create);
    return this.reserve?.pop() ?? create();
  }

  private arenaOf(holder: SlotHolder): Arena {
    const arena = this.arenas.find((each) => each.bytes === holder.bytes);
    assert(arena, 'a slot of no arena');
    return arena;
  }

  private hasOtherEmpty(than: Arena): boolean {
    return this.arenas.some((arena) => arena !== than && arena.heldCount === 0);
  }

  private drop(arena: Arena): void {
    this.arenas.splice(this.arenas.indexOf(arena), 1);
    if (this.evacuating === arena) this.evacuating = null;
    if (this.search?.most === arena) this.search = null;
  }

  /**
   * Checks one more arena. After checking them all, chooses the arena with the largest share of waste, if it is worth
   * evacuating.
   */
  private choose(): 'looking' | 'chosen' | 'none' {
    if (this.search === null) {
      if (!this.mayHaveWaste) return 'none';
      this.mayHaveWaste = false;
      this.search = { left: this.arenas.length, most: null, share: WASTE_SHARE };
    }
    const { search } = this;
    const arena = this.arenas[--search.left];
    if (arena !== undefined) {
      const share = wasteShareOf(arena);
      if (share > search.share) Object.assign(search, { most: arena, share });
    }
    if (search.left > 0) return 'looking';
    this.search = null;
    const { most } = search;
    if (most === null) return 'none';
    this.mayHaveWaste = true;
    if (most.heldCount === 0) {
      this.drop(most);
      return 'looking';
    }
    this.evacuating = most;
    this.evacuatingSlot = 0;
    return 'chosen';
  }
}

/** The share of the arena's physical memory that is unused; 0 when it is less than `WASTE_BYTES_MIN`. */
function wasteShareOf(arena: Arena): number {
  let touched = 0;
  let used = 0;
  for (let slot = 0; slot < arena.fresh; slot++) {
    const holder = arena.holders[slot] ?? null;
    touched += holder === null ? (arena.dirtyBytes[slot] as number) : dirtyBytesOf(arena, slot, holder);
    if (holder !== null) used += holder.used;
  }
  return touched - used < WASTE_BYTES_MIN ? 0 : (touched - used) / touched;
}

function place(holder: SlotHolder, arena: Arena, slot: number): void {
  holder.bytes = arena.bytes;
  holder.view = arena.view;
  holder.start = slot * SEGMENT_BYTES;
  holder.onPlaced?.();
}

function dirtyBytesOf(arena: Arena, slot: number, holder: SlotHolder): number {
  return Math.max(arena.dirtyBytes[slot] as number, holder.used);
}

/** Shared by all tables of the process. It holds no state that affects results. */
export const SHARED_ARENAS = new SegmentArenas();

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
export class FrameSlot implements SlotHolder {
  bytes = EMPTY_BYTES as Uint8Array;
  view: DataView = NO_VIEW;
  start = 0;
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

  constructor(private readonly segmentArenas: SegmentArenas) {}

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
    this.segmentArenas.allocate(slot);
    this.slots[number] = slot;
    this.open.push(number);
    return number;
  }

  private close(number: number): void {
    const last = must(this.open.pop(), 'an open slot');
    if (last !== number) this.open[this.open.indexOf(number)] = last;
  }

  private drop(number: number): void {
    this.segmentArenas.free(this.at(number));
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
