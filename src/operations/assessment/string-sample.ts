/** Predicts how much memory a Redis database's strings take once they are compressed. */
import { WHOLE_VALUE_BYTES_MAX } from '../../client/index.js';
import { BLOCK_BYTES, COMPRESSED_BYTES_MIN } from '../../foundation/base/compression/index.js';
import { storedLengthOf } from '../compression.js';
import type { RedisCommand } from '../copies/redis/redis-connection.js';

export class StringSample {
  /** Each string that was read counts with its whole length. */
  private plainBytes = 0;
  private storedBytes = 0;

  /** It stops reading with the string that reaches `bytesLeft`. */
  constructor(private bytesLeft: number) {}

  /**
   * Null if the string needn't or can't be read. Blocks are compressed independently, so the one in the middle stands for
   * a long string.
   */
  readCommandOf(key: Uint8Array, length: number): RedisCommand | null {
    if (!hasCompressibleLength(length) || this.bytesLeft <= 0) return null;
    const count = Math.min(length, BLOCK_BYTES);
    const start = Math.floor((length - count) / 2);
    this.bytesLeft -= count;
    return ['GETRANGE', key, `${start}`, `${start + count - 1}`];
  }

  /** `part` is the reply to `readCommandOf`. A string without one shrinks like those before it. */
  storedLengthOf(length: number, part: Uint8Array | null): number {
    if (!hasCompressibleLength(length)) return length;
    if (part === null || part.length === 0)
      return Math.ceil(length * (this.storedBytes / this.plainBytes || 1));
    const stored = Math.ceil((length * storedLengthOf(part)) / part.length);
    this.plainBytes += length;
    this.storedBytes += stored;
    return stored;
  }
}

/** An import writes a longer string in pieces, so it stays plain. */
function hasCompressibleLength(length: number): boolean {
  return length >= COMPRESSED_BYTES_MIN && length <= WHOLE_VALUE_BYTES_MAX;
}
