/** What the proxy sends on one stream. Short parts are collected into one write, and long ones skip the buffer. */
import { BUFFERS, ByteWriter, EMPTY_BYTES } from '../foundation/base/index.js';
import { COPIED_WRITE_BYTES, type ByteStream } from '../foundation/ports/index.js';

/** Copying this much costs about as much as a further system call. */
const DIRECT_BYTES_MIN = 64 * 1024;
/** The stream keeps no write of this size, so the bytes can be reused at once. */
const PIECE_BYTES = COPIED_WRITE_BYTES - 1;

export class Output extends ByteWriter {
  /** Set if a write has filled the stream. The owner resets it when the stream drains. */
  isFull = false;
  /** Set if a write has found the connection lost. */
  isLost = false;

  constructor(private readonly stream: ByteStream) {
    super(0, BUFFERS);
  }

  /** May send the bytes before `flush` is called. */
  override bytes(source: Uint8Array, start = 0, end = source.length): void {
    if (end - start < DIRECT_BYTES_MIN) return super.bytes(source, start, end);
    this.flush();
    this.send(source, start, end);
  }

  /** Like `bytes`, but sends nothing yet. */
  postpone(source: Uint8Array, start: number, end: number): void {
    super.bytes(source, start, end);
  }

  flush(): void {
    this.send(this.buffer, 0, this.length);
    this.reset();
    if (this.buffer.length > DIRECT_BYTES_MIN) release(this);
  }

  private send(source: Uint8Array, start: number, end: number): void {
    const { stream } = this;
    for (let at = start; at < end; at += PIECE_BYTES) {
      if (!stream.write(source.subarray(at, Math.min(end, at + PIECE_BYTES)))) this.isFull = true;
      if (stream.isLost === true) this.isLost = true;
    }
  }
}

/** Empties a writer, and gives its buffer back to the pool. */
export function release(w: ByteWriter): void {
  BUFFERS.give(w.buffer);
  w.buffer = EMPTY_BYTES;
  w.reset();
}

const IDLE_BYTES_MAX = 4096;
const REUSED_BYTES_MAX = 256 * 1024;

/** Releases the memory of an empty writer that has grown. */
export function trim(w: ByteWriter): void {
  if (w.length === 0 && w.buffer.length > IDLE_BYTES_MAX) release(w);
}

/** Releases most of a large buffer that is mostly unused, and isn't pooled. A busy connection's writers may never be empty. */
export function shrink(w: ByteWriter): void {
  if (w.buffer.length > Math.max(REUSED_BYTES_MAX, 4 * w.length))
    w.buffer = w.buffer.slice(0, w.length + IDLE_BYTES_MAX);
}
