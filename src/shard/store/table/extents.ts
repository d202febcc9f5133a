/**
 * The layout of an arena, which is a large buffer (arenas.ts). Its allocated ranges (*extents*) form a list in address
 * order, and the free bytes between them are *gaps*:
 *
 *   | extent | gap | extent | extent | gap | never used |
 *   0                                      touchedBytes
 *
 * A gap belongs to the extent before it. So a freed extent merges with the gaps on both sides just by leaving the list.
 */

/** Extents start at cache lines. */
const UNIT_BYTES = 64;
/** There are 128 sizes from one power of two to the next, so rounding adds less than 1%. */
const SIZE_BITS = 7;
/** Enough for sizes below 4 GiB. */
const SIZE_CLASSES = 20 << SIZE_BITS;
const NO_CLASS = -1;
/** `Arena.extentAround` finds an extent by a range of at least this length. */
const MARK_BYTES = 256 * 1024;

/** The owner of an extent. `Arenas` sets all fields except `used` and `isPinned`, and again when it moves the extent. */
export interface Holder {
  bytes: Uint8Array;
  view: DataView;
  /** The extent's offset in both the byte array and the view. */
  start: number;
  extent: Extent | null;
  /** The number of bytes in use, starting at `start`. The others must be zeros. */
  readonly used: number;
  /** Whether the extent must stay where it is. */
  readonly isPinned?: boolean;
  /** Called after the fields above were set. */
  onPlaced?(): void;
}

export class Extent {
  previous: Extent | null = null;
  next: Extent | null = null;
  /** Null while the extent waits to be zeroed, or is the target of an unfinished move. */
  holder: Holder | null = null;
  /** While there is no holder, the number of leading bytes that may not be zeros. */
  dirtyBytes = 0;
  /** The place in `Gaps` of the gap that follows. */
  gapClass = NO_CLASS;
  gapIndex = 0;

  constructor(
    readonly arena: Arena,
    readonly start: number,
    public size: number,
  ) {}

  get end(): number {
    return this.start + this.size;
  }
}

export class Arena {
  readonly bytes: Uint8Array;
  readonly view: DataView;
  /** An empty extent at offset 0, which owns the first gap. */
  readonly head: Extent = new Extent(this, 0, 0);
  last = this.head;
  allocatedBytes = 0;
  /** False while the arena is being evacuated. Its gaps aren't used then. */
  isOpen = true;
  /** A holder that the last evacuation had to leave here. */
  blocker: Holder | null = null;
  /** For each multiple of `MARK_BYTES`, the last extent that covered it. */
  private readonly marks: (Extent | undefined)[] = [];

  constructor(
    readonly buffer: ArrayBuffer,
    /** Later bytes were never allocated, so they take no physical memory. */
    public touchedBytes: number,
  ) {
    this.bytes = new Uint8Array(buffer);
    this.view = new DataView(buffer);
  }

  /** Adds an extent directly after `previous`, where there must be room for it. */
  insertAfter(previous: Extent, size: number): Extent {
    const extent = new Extent(this, previous.end, size);
    extent.previous = previous;
    extent.next = previous.next;
    if (previous.next === null) this.last = extent;
    else previous.next.previous = extent;
    previous.next = extent;
    this.allocatedBytes += size;
    this.touchedBytes = Math.max(this.touchedBytes, extent.end);
    if (size >= MARK_BYTES)
      for (let mark = Math.ceil(extent.start / MARK_BYTES); mark * MARK_BYTES < extent.end; mark++)
        this.marks[mark] = extent;
    return extent;
  }

  /** Returns the extent before the removed one. */
  remove(extent: Extent): Extent {
    const previous = extent.previous as Extent;
    previous.next = extent.next;
    if (extent.next === null) this.last = previous;
    else extent.next.previous = previous;
    extent.previous = extent.next = null;
    this.allocatedBytes -= extent.size;
    return previous;
  }

  /** The extent that contains a range of at least `MARK_BYTES` with this start. */
  extentAround(start: number): Extent | undefined {
    return this.marks[Math.ceil(start / MARK_BYTES)];
  }
}

/** The size of the extent for this many bytes. */
export function extentSizeFor(byteCount: number): number {
  const units = Math.max(1, Math.ceil(byteCount / UNIT_BYTES));
  const shift = shiftOf(units);
  return (((units + (1 << shift) - 1) >> shift) << shift) * UNIT_BYTES;
}

function shiftOf(units: number): number {
  return Math.max(0, 31 - SIZE_BITS - Math.clz32(units));
}

/** The number of the largest extent size that fits into this many bytes. */
function classOf(byteCount: number): number {
  const units = (byteCount / UNIT_BYTES) | 0;
  const shift = shiftOf(units);
  return (shift << SIZE_BITS) + (units >> shift);
}

/** The gaps of all open arenas, by size. Finds the smallest gap that is large enough, without a search among gaps. */
export class Gaps {
  private readonly lists = new Array<Extent[] | null>(SIZE_CLASSES).fill(null);
  /** One bit for each list that isn't empty. */
  private readonly filled = new Int32Array(SIZE_CLASSES / 32);

  /** Call when the gap after the extent has changed. */
  update(extent: Extent): void {
    const { arena, next } = extent;
    const gapBytes = (next === null ? arena.touchedBytes : next.start) - extent.end;
    this.remove(extent);
    if (gapBytes === 0 || !arena.isOpen) return;
    const gapClass = (extent.gapClass = classOf(gapBytes));
    extent.gapIndex = (this.lists[gapClass] ??= []).push(extent) - 1;
    if (extent.gapIndex === 0) this.toggle(gapClass);
  }

  remove(extent: Extent): void {
    const { gapClass, gapIndex } = extent;
    if (gapClass === NO_CLASS) return;
    const list = this.lists[gapClass] as Extent[];
    const last = list.pop() as Extent;
    if (last !== extent) (list[gapIndex] = last).gapIndex = gapIndex;
    if (list.length === 0) this.toggle(gapClass);
    extent.gapClass = NO_CLASS;
  }

  /** The extent before the best gap for an extent of this size, or null. */
  find(size: number): Extent | null {
    const least = classOf(size);
    for (let word = least >> 5, mask = -1 << (least & 31); word < this.filled.length;) {
      const bits = (this.filled[word] as number) & mask;
      if (bits === 0) {
        word++;
        mask = -1;
        continue;
      }
      const list = this.lists[32 * word + 31 - Math.clz32(bits & -bits)] as Extent[];
      const extent = list[list.length - 1] as Extent;
      if (extent.arena.isOpen) return extent;
      // Closing an arena leaves its gaps in the lists, so that it takes constant time.
      this.remove(extent);
    }
    return null;
  }

  private toggle(gapClass: number): void {
    this.filled[gapClass >> 5] = (this.filled[gapClass >> 5] as number) ^ (1 << (gapClass & 31));
  }
}
