/**
 * Hashes all items again from their bytes in memory, to find bit rot. The digest sum that the table keeps was
 * computed when items were written, so it doesn't show bytes that changed in memory since.
 *
 * One step is bounded in bytes and items, and a large value is hashed over several steps, so that the caller can let
 * other work run in between.
 */
import type { StateRehash } from '../../ports/index.js';
import { Digest } from '../table/hashing.js';
import { Item } from '../table/item.js';
import type { ShardState } from './shard-state.js';
import type { FrozenItems } from '../table/table.js';

/** Bounds of one step: some tenths of a millisecond. A multiple of four, since values are hashed in words. */
const STEP_BYTES_MAX = 64 * 1024;
const STEP_ITEMS_MAX = 256;

export class KvRehash implements StateRehash {
  items = 0;
  private readonly expectedItems: number;
  private readonly expectedA: number;
  private readonly expectedB: number;
  private sumA = 0;
  private sumB = 0;
  private frozen: FrozenItems | null;
  private readonly item = new Item();
  private readonly digest = new Digest();
  /** Where hashing of the present item's value goes on, while `isInValue`. */
  private valueAt = 0;
  private isInValue = false;

  constructor({ databases }: ShardState) {
    this.expectedItems = databases.itemCount;
    this.expectedA = databases.sumA;
    this.expectedB = databases.sumB;
    this.frozen = databases.freeze();
  }

  get isRotten(): boolean {
    return this.items !== this.expectedItems || this.sumA !== this.expectedA || this.sumB !== this.expectedB;
  }

  get garbageShare(): number {
    return this.frozen?.garbageShare ?? 0;
  }

  drop(): void {
    this.frozen?.release();
    this.frozen = null;
  }

  step(): boolean {
    const { frozen, item } = this;
    if (frozen === null) return false;
    let bytesLeft = STEP_BYTES_MAX;
    for (let left = STEP_ITEMS_MAX; left > 0 && bytesLeft > 0; left--) {
      if (!this.isInValue) {
        if (!frozen.next(item)) {
          if (frozen.isCutOff) return true; // the caller gives up in time
          this.drop();
          return false;
        }
        bytesLeft -= item.keyEnd - item.keyStart;
        this.digest.beginItem(item);
        this.valueAt = item.valueStart;
      }
      bytesLeft -= this.valuePart();
    }
    return true;
  }

  /** Hashes as much of the value as fits into a step; returns the number of bytes. */
  private valuePart(): number {
    const { item, digest } = this;
    const from = this.valueAt;
    const wordsEnd = item.valueEnd - ((item.valueEnd - item.valueStart) & 3);
    const to = Math.min(wordsEnd, from + STEP_BYTES_MAX);
    this.isInValue = to < wordsEnd;
    this.valueAt = to;
    digest.wholeWords(item.valueBytes, from, to);
    if (!this.isInValue) {
      digest.tail(item.valueBytes, wordsEnd, item.valueEnd);
      digest.end();
      this.sumA = (this.sumA + digest.a) >>> 0;
      this.sumB = (this.sumB + digest.b) >>> 0;
      this.items++;
    }
    return to - from;
  }
}
