/**
 * An ordered window's replies that are ready to send, as bytes for the client's stream. They pass through these places,
 * and each large buffer goes back to the pool once its last piece has been written:
 *
 *   writer -> backlog -> sending -> the stream, which copies what it can't send at once
 */
import { allocateBytes, BUFFERS, ByteWriter, EMPTY_BYTES } from '../../../foundation/base/index.js';
import { COPIED_WRITE_BYTES } from '../../../foundation/ports/index.js';

/**
 * Output is written in pieces of this size, each after the client has read the previous piece. That lets the node see
 * whether the client is still reading. The stream keeps no piece, because it is short enough to be copied.
 */
const OUTPUT_PIECE_BYTES = COPIED_WRITE_BYTES / 2;
const BYTES_INITIAL = 128;
/** The largest buffer that an idle connection keeps. */
const KEPT_BYTES_MAX = 8 * 1024;
/** A buffer joins the backlog once it is this full, so that a slow client holds little more memory than it is charged. */
const FULL_RATIO = 3 / 4;

export class ReplyOutput {
  /** Where the next replies are written. */
  readonly writer = new ByteWriter(0, BUFFERS);
  /** The writer's buffer whenever it has given up a large one. */
  private readonly shortBuffer = allocateBytes(BYTES_INITIAL);
  /** The replies that are being taken, and how many of their bytes have been taken so far. */
  private sending: Uint8Array = EMPTY_BYTES;
  private sentBytes = 0;
  /** The replies between `sending` and `writer`, and their total size. */
  private readonly backlog: Uint8Array[] = [];
  private backlogBytes = 0;
  /** The total number of bytes ever taken. */
  takenBytes = 0;

  constructor() {
    this.writer.buffer = this.shortBuffer;
  }

  get length(): number {
    return this.writer.length + this.backlogBytes + this.sending.length - this.sentBytes;
  }

  /** Call this between replies. It keeps `writer` from growing further, which would copy all that it holds. */
  moveToBacklog(): void {
    const { length, buffer } = this.writer;
    if (length < OUTPUT_PIECE_BYTES / 2 || length < FULL_RATIO * buffer.length) return;
    this.backlogBytes += length;
    this.backlog.push(this.takeWritten());
  }

  /** Returns the next piece. Write it to the stream immediately, and then call `onWritten`. */
  take(bytesMax = OUTPUT_PIECE_BYTES): Uint8Array {
    const { writer } = this;
    if (this.sending.length === 0 && this.backlogBytes > 0) {
      this.sending = this.backlog.shift() as Uint8Array;
      this.backlogBytes -= this.sending.length;
    } else if (this.sending.length === 0) {
      // The writer keeps a short buffer for the next replies.
      if (writer.buffer.length <= KEPT_BYTES_MAX && writer.length <= bytesMax) {
        const piece = writer.view();
        writer.reset();
        this.takenBytes += piece.length;
        return piece;
      }
      this.sending = this.takeWritten();
    }
    const piece = this.sending.subarray(this.sentBytes, this.sentBytes + bytesMax);
    this.sentBytes += piece.length;
    this.takenBytes += piece.length;
    return piece;
  }

  /** The piece that `take` returned is no longer in use. */
  onWritten(): void {
    if (this.sentBytes > 0 && this.sentBytes === this.sending.length) this.endSending();
  }

  /** Drops all replies, because the client is gone. */
  clear(): void {
    this.endSending();
    for (const bytes of this.backlog.splice(0)) BUFFERS.give(bytes);
    this.backlogBytes = 0;
    BUFFERS.give(this.takeWritten());
  }

  private endSending(): void {
    BUFFERS.give(this.sending);
    this.sending = EMPTY_BYTES;
    this.sentBytes = 0;
  }

  /** Takes over the writer's bytes with their buffer. */
  private takeWritten(): Uint8Array {
    const { writer, shortBuffer } = this;
    const bytes = writer.buffer === shortBuffer ? writer.take() : writer.view();
    writer.buffer = shortBuffer;
    writer.reset();
    return bytes;
  }
}
