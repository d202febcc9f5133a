/**
 * Keeps large commands from blocking the event loop (docs/design/storage.md#large-values).
 *
 * The OS maps new memory when it is first written, which takes 1 to 2 ms per MiB, or ten times as long as a copy into
 * mapped memory. So a large command is shared instead of copied where possible, and otherwise its new buffer is written
 * a slice at a time.
 */
import { noteAllocation } from './allocations.js';
import { BUFFERS, POOLED_BYTES_MAX } from './buffer-pool.js';
import { ByteWriter, copyBytes, EMPTY_BYTES, type Slab } from './bytes.js';

/** A command or frame above this size is large. It must not be modified once it has been passed on. */
export const COPIED_BYTES_MAX = POOLED_BYTES_MAX;
/** How much is written in one turn of the event loop. */
export const BUFFER_SLICE_BYTES = 4 * 1024 * 1024;
const PAGE_BYTES = 4096;

export function isLarge(bytes: number): boolean {
  return bytes > COPIED_BYTES_MAX;
}

/** Returns the command `bytes[start, end)` for later use: a view if it is large, and otherwise a copy. */
export function keepCommand(bytes: Uint8Array, start: number, end: number, slab?: Slab): Uint8Array {
  if (isLarge(end - start)) return bytes.subarray(start, end);
  return slab === undefined ? copyBytes(bytes, start, end) : slab.copy(bytes, start, end);
}

/** Like `keepCommand`, for a command that is later passed to `BUFFERS.give`. */
export function holdCommand(bytes: Uint8Array, start: number, end: number, slab: Slab): Uint8Array {
  return BUFFERS.hasSize(end - start)
    ? BUFFERS.copy(bytes, start, end)
    : keepCommand(bytes, start, end, slab);
}

export interface BufferUser {
  /** Once this returns false, the buffer is dropped and never becomes ready. */
  isWanted(): boolean;
  onReady(): void;
}

/** A new buffer whose memory is being mapped. It must not be used until it is ready. */
export class PreparedBuffer {
  readonly bytes: Uint8Array;
  private writtenBytes = 0;
  private takenBytes = 0;

  constructor(
    size: number,
    private source: Uint8Array,
    private readonly sourceAt: number,
    readonly user: BufferUser,
  ) {
    this.bytes = new Uint8Array(size);
  }

  get isReady(): boolean {
    return this.writtenBytes === this.bytes.length;
  }

  writeSlice(): void {
    const { bytes, source, sourceAt, writtenBytes: from } = this;
    const to = (this.writtenBytes = Math.min(bytes.length, from + BUFFER_SLICE_BYTES));
    noteAllocation(to - from);
    for (let at = from; at < to; at += PAGE_BYTES) bytes[at] = 0;
    const start = Math.max(from, sourceAt);
    if (start < to) bytes.set(source.subarray(start - sourceAt, to - sourceAt), start);
    if (this.isReady) this.source = EMPTY_BYTES;
  }

  /** Returns a part of the buffer that hasn't been taken yet, or null if too little is left. */
  take(count: number): Uint8Array | null {
    if (this.takenBytes + count > this.bytes.length) return null;
    return this.bytes.subarray(this.takenBytes, (this.takenBytes += count));
  }
}

/** Returns a writer whose buffer comes from `memory` if possible. */
export function writerIn(memory: PreparedBuffer | undefined, capacity: number): ByteWriter {
  const buffer = memory?.take(capacity) ?? null;
  if (buffer === null) return new ByteWriter(capacity);
  const w = new ByteWriter(0);
  w.buffer = buffer;
  return w;
}

/** Prepares buffers in the order of the requests, one slice in each turn of the event loop. */
export class LargeBuffers {
  private queue: PreparedBuffer[] = [];

  constructor(private readonly soon: (run: () => void) => void) {}

  /**
   * The buffer gets a copy of `source` at `sourceAt`, and zeros elsewhere. `source` must not change until `onReady` is
   * called, which is never from inside this call.
   */
  prepare(size: number, user: BufferUser, source: Uint8Array = EMPTY_BYTES, sourceAt = 0): PreparedBuffer {
    const buffer = new PreparedBuffer(size, source, sourceAt, user);
    if (this.queue.push(buffer) === 1) this.soon(this.writeSlice);
    return buffer;
  }

  private readonly writeSlice = (): void => {
    const queue = (this.queue = this.queue.filter(({ user }) => user.isWanted()));
    const [first] = queue;
    if (first === undefined) return;
    first.writeSlice();
    if (first.isReady) queue.shift();
    if (queue.length > 0) this.soon(this.writeSlice);
    if (first.isReady) first.user.onReady();
  };
}
