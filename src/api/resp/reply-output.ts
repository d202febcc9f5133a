/**
 * The replies whose turn has come, as bytes for the stream. They are handed out in pieces, the next one when the client
 * has read the one before.
 */
import { ByteWriter, EMPTY_BYTES } from '../../base/index.js';
import { COPIED_WRITE_BYTES } from '../../ports/index.js';
import { OUTPUT_PIECE_BYTES } from './limits.js';

const BYTES_INITIAL = 128;

export class ReplyOutput {
  /** Where the next replies are written. */
  writer = new ByteWriter(BYTES_INITIAL);
  /** Replies that are being handed out, and how many bytes of them were handed out already. */
  private sending: Uint8Array = EMPTY_BYTES;
  private sentBytes = 0;

  get length(): number {
    return this.writer.length + this.sending.length - this.sentBytes;
  }

  /** The next piece. It must be written to the stream at once: the next reply overwrites a short one, which the stream copies. */
  take(): Uint8Array {
    if (this.sending.length === 0) {
      if (this.writer.length < COPIED_WRITE_BYTES) {
        const piece = this.writer.view();
        this.writer.reset();
        return piece;
      }
      this.sending = this.writer.view();
      this.writer = new ByteWriter(BYTES_INITIAL);
    }
    const piece = this.sending.subarray(this.sentBytes, this.sentBytes + OUTPUT_PIECE_BYTES);
    this.sentBytes += piece.length;
    if (this.sentBytes === this.sending.length) {
      this.sending = EMPTY_BYTES;
      this.sentBytes = 0;
    }
    return piece;
  }
}
