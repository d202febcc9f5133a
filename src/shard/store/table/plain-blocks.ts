/**
 * The blocks of compressed strings that were read lately, so that hot values aren't decompressed at every read
 * (docs/design/data.md#compressed-strings).
 *
 * An entry keeps the compressed block too, and is used only if that is equal. So nothing has to be invalidated, and no
 * result can depend on the cache, even though versions repeat between shards and after a rollback.
 */
import { EMPTY_BYTES, equalBytes } from '../../../foundation/base/index.js';
import { decompressBlockInto } from '../../../foundation/base/compression/index.js';

const MIB = 1024 * 1024;
const DEFAULT_BYTES_MAX = 2 * MIB;
/** An entry is zeroed after ten seconds, because its key may have been deleted (docs/design/security.md#freed-memory). */
const AGE_POLLS_MAX = 40;
/** An entry's object takes about 100 bytes of the heap, so the ring counts small entries as this large. */
const ENTRY_BYTES_MIN = 1024;
/** Zeroing this much takes about a millisecond. */
const ZEROED_BYTES_MAX = 8 * MIB;

interface Entry {
  readonly id: number;
  /** The ring has the compressed block in `[start, plainStart)`, and then the plain one up to `end`. */
  readonly start: number;
  readonly plainStart: number;
  readonly end: number;
  readonly poll: number;
  newer: Entry | null;
}

export class PlainBlocks {
  /** A server sets this to its share of the node's memory (foundation/settings/memory.ts). */
  bytesMax = DEFAULT_BYTES_MAX;
  /** The number of blocks that had to be decompressed. */
  missCount = 0;
  /** It exists only while there are entries, which replace the oldest ones. */
  private ring: Uint8Array = EMPTY_BYTES;
  private readonly byId = new Map<number, Entry>();
  private oldest: Entry | null = null;
  private newest: Entry | null = null;
  private pollCount = 0;

  /**
   * Returns the plain bytes of a block, which are valid until the next call. `id` is any 30-bit number that is usually
   * the same for the same block.
   */
  plainOf(id: number, stored: Uint8Array, plainLength: number): Uint8Array {
    if (stored.length === plainLength) return stored;
    const found = this.byId.get(id);
    if (
      found !== undefined &&
      found.end - found.plainStart === plainLength &&
      equalWords(this.ring.subarray(found.start, found.plainStart), stored)
    )
      return this.ring.subarray(found.plainStart, found.end);
    const { start, plainStart, end } = this.add(id, stored.length, plainLength);
    const plain = this.ring.subarray(plainStart, end);
    this.ring.set(stored, start);
    decompressBlockInto(plain, stored);
    this.missCount++;
    return plain;
  }

  /** Call four times a second. */
  onPoll(): void {
    this.pollCount++;
    for (let left = ZEROED_BYTES_MAX; left > 0 && this.oldest !== null;) {
      if (this.pollCount - this.oldest.poll < AGE_POLLS_MAX) break;
      left -= this.drop(this.oldest);
    }
    if (this.oldest === null) this.ring = EMPTY_BYTES;
  }

  private add(id: number, storedLength: number, plainLength: number): Entry {
    if (this.ring === EMPTY_BYTES) this.ring = new Uint8Array(this.bytesMax);
    const { newest } = this;
    const length = storedLength + plainLength;
    let start = newest === null ? 0 : Math.max(newest.end, newest.start + ENTRY_BYTES_MIN);
    if (start + length > this.ring.length) {
      this.dropWithin((newest as Entry).end, Infinity);
      start = 0;
    }
    this.dropWithin(start, start + Math.max(length, ENTRY_BYTES_MIN));
    const plainStart = start + storedLength;
    const entry = { id, start, plainStart, end: start + length, poll: this.pollCount, newer: null };
    if (this.newest === null) this.oldest = entry;
    else this.newest.newer = entry;
    this.newest = entry;
    this.byId.set(id, entry);
    return entry;
  }

  private dropWithin(from: number, to: number): void {
    while (this.oldest !== null && this.oldest.start >= from && this.oldest.start < to)
      this.drop(this.oldest);
  }

  /** Returns the size of the entry, which must be the oldest. */
  private drop(entry: Entry): number {
    this.ring.fill(0, entry.start, entry.end);
    if (this.byId.get(entry.id) === entry) this.byId.delete(entry.id);
    this.oldest = entry.newer;
    if (this.oldest === null) this.newest = null;
    return entry.end - entry.start;
  }
}

/** Like `equalBytes`, but four times as fast for long arrays. */
function equalWords(a: Uint8Array, b: Uint8Array): boolean {
  const { length } = a;
  if (length !== b.length) return false;
  const [first, second] = [
    new DataView(a.buffer, a.byteOffset, length),
    new DataView(b.buffer, b.byteOffset, length),
  ];
  let at = 0;
  for (; at + 4 <= length; at += 4) if (first.getInt32(at, true) !== second.getInt32(at, true)) return false;
  return equalBytes(a, b, at, length, at, length);
}

/** Shared by all tables of the process. */
export const PLAIN_BLOCKS = new PlainBlocks();
