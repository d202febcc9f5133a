/** An ordered window's replies that are ready to send, as bytes for the client's stream. */
import { ByteWriter, copyBytes, EMPTY_BYTES } from '../../../foundation/base/index.js';
import { COPIED_WRITE_BYTES } from '../../../foundation/ports/index.js';

/**
 * Output is written in pieces of this size, each after the client has read the previous piece. That lets the node see
 * whether the client is still reading.
 */
const OUTPUT_PIECE_BYTES = 256 * 1024;
const BYTES_INITIAL = 128;
/** A larger buffer was reserved for a slice, and an idle connection shouldn't keep it. */
const WRITER_BYTES_KEPT_MAX = 2 * COPIED_WRITE_BYTES;

export class ReplyOutput {
  /** Where the next replies are written. */
  writer = new ByteWriter(BYTES_INITIAL);
  /** The replies that are being taken, and how many of their bytes have been taken so far. */
  private sending: Uint8Array = EMPTY_BYTES;
  private sentBytes = 0;
  /** The replies between `sending` and `writer`, and their total size. */
  private readonly backlog: Uint8Array[] = [];
  private backlogBytes = 0;
  /** The total number of bytes ever taken. */
  takenBytes = 0;

  get length(): number {
    return this.writer.length + this.backlogBytes + this.sending.length - this.sentBytes;
  }

  /**
   * Call this between replies while the client doesn't read. It keeps `writer` small, because a buffer that doubles again
   * and again leaves as much garbage as it holds.
   */
  moveToBacklog(): void {
    const { writer } = this;
    if (writer.length < OUTPUT_PIECE_BYTES) return;
    this.backlogBytes += writer.length;
    if (writer.buffer.length > 2 * OUTPUT_PIECE_BYTES) {
      this.backlog.push(writer.view());
      this.writer = new ByteWriter(BYTES_INITIAL);
    } else {
      this.backlog.push(copyBytes(writer.view()));
      writer.reset();
    }
  }

  /**
   * Returns the next piece. Write it to the stream immediately. A short piece is a view of `writer`, so the next reply
   * overwrites it. That is safe after the write, because the stream copies short pieces.
   */
  take(bytesMax = OUTPUT_PIECE_BYTES): Uint8Array {
    if (this.sending.length === 0 && this.backlogBytes > 0) {
      this.sending = this.backlog.shift() as Uint8Array;
      this.backlogBytes -= this.sending.length;
      if (this.backlogBytes + this.writer.length === 0) this.writer = new ByteWriter(BYTES_INITIAL);
    } else if (this.sending.length === 0) {
      if (this.writer.length < COPIED_WRITE_BYTES && this.writer.length <= bytesMax) {
        const piece = this.writer.view();
        if (this.writer.buffer.length > WRITER_BYTES_KEPT_MAX) this.writer = new ByteWriter(BYTES_INITIAL);
        else this.writer.reset();
        this.takenBytes += piece.length;
        return piece;
      }
      this.sending = this.writer.view();
      this.writer = new ByteWriter(BYTES_INITIAL);
    }
    const piece = this.sending.subarray(this.sentBytes, this.sentBytes + bytesMax);
    this.sentBytes += piece.length;
    this.takenBytes += piece.length;
    if (this.sentBytes === this.sending.length) {
      this.sending = EMPTY_BYTES;
      this.sentBytes = 0;
    }
    return piece;
  }
}
