/**
 * The storage for `FrequencySketch` and `RecencySketch`: 16-bit cells, grouped in buckets. Buckets are ordered by the
 * hash's leading bits, so each bucket covers a range of hashes.
 *
 * Resizing is incremental. The new cells are filled from the front, a few buckets at a time, and a hash whose new
 * bucket isn't filled yet is looked up in the old cells. This avoids copying everything in one step, which would be 40
 * MB for ten million items. Both arrays stay allocated until the resize finishes.
 */

/** Buckets filled by one call of `moveSlice`. */
export const MOVED_BUCKETS = 16;

export const BUCKET_CELLS = 8;
const CELLS_PER_ITEM = 2;

/** The number of buckets in a sketch for this many items. */
export function bucketsFor(itemCount: number): number {
  return Math.max(1, Math.ceil((itemCount * CELLS_PER_ITEM) / BUCKET_CELLS));
}

export class SketchBuckets {
  /** The bucket that `open` last selected. It consists of `bucketCells` elements of `cells`, starting at `first`. */
  cells: Uint16Array;
  first = 0;
  /** The number of buckets. During a resize, this is the old number. */
  count: number;
  /** The number of buckets filled by all resizes so far. Tests use it to measure work. */
  movedBuckets = 0;
  private held: Uint16Array;
  /** The cells that are being filled, or null if no resize is in progress. */
  private next: Uint16Array | null = null;
  private nextCount = 0;
  /** New buckets below this number are filled. */
  private filled = 0;

  constructor(
    count: number,
    private readonly bucketCells: number,
  ) {
    this.count = count;
    this.held = this.cells = new Uint16Array(count * bucketCells);
  }

  get memoryBytes(): number {
    return this.held.byteLength + (this.next === null ? 0 : this.next.byteLength);
  }

  get isMoving(): boolean {
    return this.next !== null;
  }

  /** Points `cells` and `first` at the bucket for this hash, which must be unsigned. */
  open(hash: number): void {
    if (this.next !== null) {
      const bucket = Math.floor((hash * this.nextCount) / 4294967296);
      if (bucket < this.filled) {
        this.cells = this.next;
        this.first = bucket * this.bucketCells;
        return;
      }
    }
    this.cells = this.held;
    this.first = Math.floor((hash * this.count) / 4294967296) * this.bucketCells;
  }

  /** All cells. Incomplete during a resize. */
  get all(): Uint16Array {
    return this.held;
  }

  /** Starts resizing to this number of buckets, unless another resize is in progress. Returns whether it started. */
  resize(count: number): boolean {
    if (this.next !== null || count === this.count) return false;
    this.next = new Uint16Array(count * this.bucketCells);
    this.nextCount = count;
    this.filled = 0;
    return true;
  }

  /**
   * Fills some more buckets. Each gets a copy of the old bucket at the same place in the range of hashes. Cells can't
   * be rehashed, because they don't store full hashes. So growing duplicates some cells, and shrinking loses some.
   */
  moveSlice(): void {
    const { next, held, count, nextCount, bucketCells } = this;
    if (next === null) return;
    const end = Math.min(nextCount, this.filled + MOVED_BUCKETS);
    for (let bucket = this.filled; bucket < end; bucket++) {
      const old = Math.floor(((bucket + 0.5) * count) / nextCount) * bucketCells;
      const to = bucket * bucketCells;
      for (let i = 0; i < bucketCells; i++) next[to + i] = held[old + i] as number;
    }
    this.movedBuckets += end - this.filled;
    this.filled = end;
    if (end < nextCount) return;
    this.held = this.cells = next;
    this.count = nextCount;
    this.next = null;
  }
}
