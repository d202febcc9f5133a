/**
 * A large value that the table shows from the bytes that it came in, usually a log entry, until it has a copy of its own. The
 * copy and the item's digest are made a piece at a time, so that no step takes long, however large the value is.
 */
import { Digest } from './digest.js';
import type { Item } from './item.js';

/** One step copies and hashes this much, in some tenths of a millisecond. A multiple of four, since values are hashed in words. */
const PIECE_BYTES = 256 * 1024;

/** A value of a single piece is copied at once. */
export function isWorthBorrowing(item: Item): boolean {
  return item.isValueLasting && item.valueEnd - item.valueStart > PIECE_BYTES;
}

export class BorrowedValue {
  readonly bytes: Uint8Array;
  /** The item's digest, once all pieces are copied. */
  readonly digest = new Digest();
  private copiedBytes = 0;

  constructor(item: Item) {
    this.bytes = item.valueBytes.subarray(item.valueStart, item.valueEnd);
    this.digest.beginItem(item);
  }

  /** Copies the next piece to the value that begins at `valueStart` of `target`. Returns true when that was the last one. */
  copyPiece(target: Uint8Array, valueStart: number): boolean {
    const { bytes, digest, copiedBytes: from } = this;
    const to = (this.copiedBytes = Math.min(bytes.length, from + PIECE_BYTES));
    const wordsEnd = to - (to & 3);
    target.set(bytes.subarray(from, to), valueStart + from);
    digest.wholeWords(bytes, from, wordsEnd);
    if (to < bytes.length) return false;
    digest.tail(bytes, wordsEnd, to);
    digest.end();
    return true;
  }
}
