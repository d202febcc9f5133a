/**
 * The memory of large items, and who may still read it (docs/design/security.md#freed-memory). A buffer is an extent of
 * an arena. It is zeroed and reused after its last *reference*, and may move whenever it isn't *pinned*. A *hold* is both
 * a reference and a pin.
 */
import { assert, copyInto, EMPTY_BYTES } from '../../../foundation/base/index.js';
import { SHARED_ARENAS } from './arenas.js';
import type { Extent, Holder } from './extents.js';

const NO_VIEW = new DataView(new ArrayBuffer(0));

export class LargeBuffer implements Holder {
  bytes = EMPTY_BYTES as Uint8Array;
  view: DataView = NO_VIEW;
  start = 0;
  used = 0;
  extent: Extent | null = null;
  /** The shard whose request last read the buffer, and that request's number. */
  readBy: RequestHolds | null = null;
  readIn = 0;
  private references = 1;
  private holdCount = 0;

  /** The buffer has room for at least `byteCount` bytes, all zeros. The caller has its first reference. */
  constructor(byteCount: number) {
    SHARED_ARENAS.allocate(this, byteCount);
  }

  get capacity(): number {
    return this.extent?.size ?? 0;
  }

  get isPinned(): boolean {
    return this.holdCount > 0 || this.readBy?.requestNumber === this.readIn;
  }

  /** Copies `source[start, end)` to this offset. */
  write(at: number, source: Uint8Array, start: number, end: number): void {
    const to = at + end - start;
    assert(to <= this.capacity, 'a write beyond the end of a buffer');
    copyInto(this.bytes, this.start + at, source, start, end);
    if (to > this.used) this.used = to;
    SHARED_ARENAS.onWritten(this, at, to);
  }

  /**
   * Zeroes the bytes after `length`, and gives up the room after `capacity`. The zeroing can't be done in steps,
   * because the next command may write there again.
   */
  truncate(length: number, capacity: number): void {
    this.bytes.fill(0, this.start + length, this.start + this.used);
    this.used = length;
    SHARED_ARENAS.shrink(this, capacity);
  }

  /** Adds a reference, which needs its own `free`. */
  keep(): this {
    assert(this.references++ > 0, 'a buffer is used after it was freed');
    return this;
  }

  free(): void {
    if (--this.references === 0) SHARED_ARENAS.freeLater(this);
  }

  /** Adds a hold, which needs its own `release`. */
  hold(): this {
    this.holdCount++;
    return this.keep();
  }

  release(): void {
    this.holdCount--;
    this.free();
  }
}

/** Holds the buffer that these 256 KiB or more are part of. Returns null for other memory, such as a log entry. */
export function holdBufferOf(bytes: Uint8Array): LargeBuffer | null {
  const holder = SHARED_ARENAS.holderOf(bytes);
  assert(holder === null || holder instanceof LargeBuffer, 'a long value is in no large item');
  return holder?.hold() ?? null;
}

/** Keeps the views of large items valid that a shard's running request may have, even while the request is paused. */
export class RequestHolds {
  /** Whether a request is running or paused. */
  isRunning = false;
  /** Changes when a request ends, which removes all of its pins at once. */
  requestNumber = 0;
  /** A buffer that the request is filling. It is freed if the request ends first. */
  unfinished: LargeBuffer | null = null;
  private readonly held: LargeBuffer[] = [];

  begin(): void {
    this.isRunning = true;
  }

  /** Pins the buffer until the running request ends, if there is one. It takes no reference. */
  pin(buffer: LargeBuffer): void {
    if (!this.isRunning) return;
    buffer.readBy = this;
    buffer.readIn = this.requestNumber;
  }

  /** Holds the buffer until the running request ends, or else the next one. */
  hold(buffer: LargeBuffer): void {
    this.held.push(buffer.hold());
  }

  /** No request may be running or paused. */
  end(): void {
    this.isRunning = false;
    this.requestNumber = (this.requestNumber + 1) & 0x3fffffff;
    while (this.held.length > 0) this.held.pop()?.release();
    this.unfinished?.free();
    this.unfinished = null;
  }
}
