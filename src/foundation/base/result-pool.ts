/** The pool for the buffers of long results (shard/protocol/result-buffers.ts). */
import { BufferPool, BUFFERS } from './buffer-pool.js';

/** A longer result leaves its writer together with its buffer, so that its receivers don't have to copy it. */
export const LONG_RESULT_BYTES = 1024 * 1024;
/** Enough for a value of the default `limits.valueBytesMax`. */
export const REUSED_RESULT_BUFFER_BYTES_MAX = 16 * 1024 * 1024;

/**
 * `BUFFERS` ends at 2 MiB, because larger commands and frames are passed on without holds. A long result never becomes
 * either, so it can be reused at any size. While it is in use, this pool keeps what `BUFFERS` leaves of its allowance.
 * It may always keep half of that allowance, or buffers of sizes that are no longer needed could crowd it out.
 */
class ResultBufferPool extends BufferPool {
  private isInUse = false;

  override hasSize(count: number): boolean {
    return count > LONG_RESULT_BYTES && count <= REUSED_RESULT_BUFFER_BYTES_MAX;
  }

  override give(view: Uint8Array): void {
    this.isInUse = true;
    this.keptBytesMax = Math.max(BUFFERS.keptBytesMax / 2, BUFFERS.keptBytesMax - BUFFERS.keptBytes);
    super.give(view);
  }

  /** Empties the pool if nothing has been given back since the last call. */
  clearIfIdle(): void {
    if (!this.isInUse) this.clear();
    this.isInUse = false;
  }
}

/** Shared by all nodes of the process. Its sizes are close together, because a client is charged only for the result. */
export const RESULT_BUFFERS = new ResultBufferPool(16);
