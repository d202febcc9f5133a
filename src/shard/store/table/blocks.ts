/**
 * Memory for B+trees, in numbered, reference-counted blocks. The blocks are stored in arenas: large buffers that all
 * tables in the process share. An arena is divided into 64 KiB slots, which are unrelated to hash slots. A directory
 * maps each block's number to its slot and offset.
 *
 * Blocks of the same size fill their slots without gaps. When a block is freed, the last block of that size moves into
 * its place. So slots never fragment, and a block's address is valid only until the next `freeBlock`, or until the
 * arenas are defragmented.
 */
import { EMPTY_BYTES, must } from '../../../foundation/base/index.js';
import { SEGMENT_BYTES, SHARED_ARENAS } from './arenas.js';
import type { Extent, Holder } from './extents.js';

/** A block starts with its own number, which is used to update the directory when the block moves. */
export const BLOCK_HEAD_BYTES = 4;
export const NO_BLOCK = 0;
/** A larger block gets an extent of its own, because the sizes that fill a slot would be too far apart. */
const SHARED_BYTES_MAX = SEGMENT_BYTES / 8;
const SIZE_STEP_BYTES = 16;
const NO_VIEW: DataView = new DataView(new ArrayBuffer(0));

class Slot implements Holder {
  bytes: Uint8Array = EMPTY_BYTES;
  view = NO_VIEW;
  start = 0;
  used = 0;
  extent: Extent | null = null;
  readonly number = freeSlotNumbers.pop() ?? slots.length;

  /** `size` is null for the extent of a single large block. */
  constructor(readonly size: BlockSize | null) {
    slots[this.number] = this;
  }

  drop(): void {
    slots[this.number] = null;
    freeSlotNumbers.push(this.number);
    if (this.size === null) SHARED_ARENAS.freeLater(this);
    else SHARED_ARENAS.free(this);
  }
}

interface BlockSize {
  readonly bytes: number;
  /** The slots that hold blocks of this size. All but the last slot are full. */
  readonly slots: Slot[];
}

const slots: (Slot | null)[] = [];
const freeSlotNumbers: number[] = [];

/**
 * A request for `n` bytes gets a block of size `SIZES[Math.ceil(n / SIZE_STEP_BYTES)]`. There are up to eight sizes
 * from one power of two to the next. Each size is chosen so that its blocks fill a slot almost exactly.
 */
const SIZES: BlockSize[] = [];
for (let power = 256; power < SHARED_BYTES_MAX; power *= 2) {
  for (let wanted = power + power / 8; wanted <= 2 * power; wanted += power / 8) {
    const bytes = Math.floor(SEGMENT_BYTES / Math.floor(SEGMENT_BYTES / wanted)) & -SIZE_STEP_BYTES;
    for (const size = { bytes, slots: [] }; SIZES.length * SIZE_STEP_BYTES <= bytes;) SIZES.push(size);
  }
}

// The directory has three words per block: its slot, its offset in the slot, and its reference count. An unused entry
// holds the next free block number instead of a slot. The directory grows in parts, since copying it would stall the
// node. It never shrinks and isn't charged, so it keeps 12 bytes for each block that the process had at its peak.
const PART_BITS = 12;
const PART_MASK = (1 << PART_BITS) - 1;
const directory: Int32Array[] = [];
let numberCount = 1;
let firstFreeNumber = NO_BLOCK;

/** Blocks in use, and how many were allocated since the process started. */
export const blockCounts = { live: 0, allocated: 0 };

/** A reusable view of one block. */
export class Block {
  number = NO_BLOCK;
  /** The block starts at `at` in both `bytes` and `view`. */
  bytes: Uint8Array = EMPTY_BYTES;
  view = NO_VIEW;
  at = 0;

  open(number: number): this {
    const part = directory[number >>> PART_BITS] as Int32Array;
    const entry = 3 * (number & PART_MASK);
    const slot = slots[part[entry] as number] as Slot;
    this.number = number;
    // Most blocks are in the same arena as the previous one, and storing a reference costs more than comparing it.
    if (this.view !== slot.view) {
      this.bytes = slot.bytes;
      this.view = slot.view;
    }
    this.at = slot.start + (part[entry + 1] as number);
    return this;
  }

  /** Allocates a block with one reference, and points this view at it. `byteCount` includes `BLOCK_HEAD_BYTES`. */
  allocate(byteCount: number): this {
    const size = SIZES[Math.ceil(byteCount / SIZE_STEP_BYTES)];
    const slot = size === undefined ? createExtent(byteCount) : slotWithRoom(size);
    const number = takeNumber();
    place(number, slot, slot.used);
    slot.used += size?.bytes ?? byteCount;
    addReferences(number, 1);
    this.open(number).view.setInt32(this.at, number, true);
    blockCounts.live++;
    blockCounts.allocated++;
    return this;
  }

  /** Drops the reference to the arena, which would keep it in memory. */
  close(): void {
    this.bytes = EMPTY_BYTES;
    this.view = NO_VIEW;
  }
}

/** Returns the number of references after the change. */
export function addReferences(number: number, change: number): number {
  const part = directory[number >>> PART_BITS] as Int32Array;
  const at = 3 * (number & PART_MASK) + 2;
  return (part[at] = (part[at] as number) + change);
}

/** Frees an unreferenced block, and returns its size in bytes. This may move another block. */
export function freeBlock(number: number): number {
  const part = directory[number >>> PART_BITS] as Int32Array;
  const entry = 3 * (number & PART_MASK);
  const slot = slots[part[entry] as number] as Slot;
  const offset = part[entry + 1] as number;
  const { size } = slot;
  part[entry] = firstFreeNumber;
  firstFreeNumber = number;
  blockCounts.live--;
  if (size === null) {
    slot.drop();
    return slot.used;
  }
  const last = size.slots[size.slots.length - 1] as Slot;
  last.used -= size.bytes;
  const from = last.start + last.used;
  if (last !== slot || last.used !== offset) {
    place(last.view.getInt32(from, true), slot, offset);
    moveBytes(slot.bytes, slot.start + offset, last.bytes, from, from + size.bytes);
  }
  last.bytes.fill(0, from, from + size.bytes);
  if (last.used === 0) must(size.slots.pop(), 'a slot').drop();
  return size.bytes;
}

/** Copies a long range from one arena to the same or another one. */
export function moveBytes(
  target: Uint8Array,
  at: number,
  source: Uint8Array,
  start: number,
  end: number,
): void {
  if (target === source) target.copyWithin(at, start, end);
  else target.set(source.subarray(start, end), at);
}

function place(number: number, slot: Slot, offset: number): void {
  const part = directory[number >>> PART_BITS] as Int32Array;
  const entry = 3 * (number & PART_MASK);
  part[entry] = slot.number;
  part[entry + 1] = offset;
}

function takeNumber(): number {
  const number = firstFreeNumber;
  if (number !== NO_BLOCK) {
    firstFreeNumber = (directory[number >>> PART_BITS] as Int32Array)[3 * (number & PART_MASK)] as number;
    return number;
  }
  directory[numberCount >>> PART_BITS] ??= new Int32Array(3 << PART_BITS);
  return numberCount++;
}

function slotWithRoom(size: BlockSize): Slot {
  const last = size.slots.at(-1);
  if (last !== undefined && last.used + size.bytes <= SEGMENT_BYTES) return last;
  const slot = new Slot(size);
  SHARED_ARENAS.allocate(slot);
  size.slots.push(slot);
  return slot;
}

function createExtent(byteCount: number): Slot {
  const slot = new Slot(null);
  SHARED_ARENAS.allocate(slot, byteCount);
  return slot;
}
