/** A writer for one short-lived message after another, which borrows a buffer from the pool for a large message. */
import { allocateBytes } from './allocations.js';
import { BUFFERS } from './buffer-pool.js';
import { ByteWriter, type Slab } from './bytes.js';
import { holdCopy } from './held-bytes.js';

const SHORT_BUFFER_BYTES = 8 * 1024;

export class ScratchWriter {
  readonly writer = new ByteWriter(0, BUFFERS);
  private readonly shortBuffer = allocateBytes(SHORT_BUFFER_BYTES);

  constructor() {
    this.writer.buffer = this.shortBuffer;
  }

  /** Like `release`, but returns `view` in a form that stays valid until it is passed to `BUFFERS.give`. */
  takeOver(view: Uint8Array, slab: Slab): Uint8Array {
    const isShort = view.buffer === this.shortBuffer.buffer;
    if (!isShort) BUFFERS.hold(view);
    this.release();
    return isShort ? holdCopy(view, 0, view.length, slab) : view;
  }

  /** Empties the writer. A view of its bytes stays valid only if it is held, or too large for the pool. */
  release(): void {
    const { writer, shortBuffer } = this;
    writer.reset();
    if (writer.buffer === shortBuffer) return;
    BUFFERS.give(writer.buffer);
    writer.buffer = shortBuffer;
  }
}
