/**
 * A resumable walk over a table's items, for copying or removing many of them.
 *
 * A table's index divides the hash space evenly into pages, and the number of pages depends on the item count. If a
 * table were filled or emptied in hash order, its items would be bunched in one part of the hash space, in a few huge
 * pages. So the walk divides the hash space into equal ranges (stripes), and visits them in bit-reversed order, which
 * keeps the items spread out. The order depends only on the items, never on the table's layout.
 */
import type { Item } from './item.js';
import type { Table } from './table.js';

const END = 2 ** 32;
/** A stripe has 2^8 to 2^9 items when the walk begins. */
const STRIPE_ITEM_BITS = 8;
export const STRIPE_BITS_MAX = 32 - STRIPE_ITEM_BITS;
/** Starting a stripe sorts a page of the index, which costs about as much as visiting this many items. */
const STRIPE_COST_ITEMS = 32;

export class HashWalk {
  constructor(
    readonly stripeBits: number,
    /** The walk's progress, from 0 to 2^32. An item has been visited if `reorder(hash)` is below this value. */
    public position = 0,
  ) {}

  static over({ itemCount }: Pick<Table, 'itemCount'>): HashWalk {
    return new HashWalk(Math.max(0, 31 - Math.clz32(itemCount) - STRIPE_ITEM_BITS));
  }

  get isDone(): boolean {
    return this.position >= END;
  }

  /** The walk's progress, from 0 to 1. */
  get ratio(): number {
    return this.position / END;
  }

  hasPassed(hash: number): boolean {
    return this.reorder(hash) < this.position;
  }

  /**
   * Loads the next items into `into` one at a time, and calls `visit` for each. `visit` must not change the table.
   * Stops after about `itemsMax` items, or once `visit` returns false, but never between items with the same hash. For
   * a cold value, only the length is loaded.
   */
  advance(table: Table, itemsMax: number, into: Item, visit: () => boolean): void {
    const width = END / 2 ** this.stripeBits;
    for (let itemsLeft = itemsMax; itemsLeft > 0 && !this.isDone; itemsLeft -= STRIPE_COST_ITEMS) {
      const fromHash = this.reorder(this.position);
      let toHash = fromHash - (fromHash % width) + width;
      let lastHash = -1;
      const visitInStripe = (): boolean => {
        if (into.hash >= toHash) return false;
        if (itemsLeft <= 0 && into.hash !== lastHash) {
          toHash = into.hash;
          return false;
        }
        lastHash = into.hash;
        itemsLeft = visit() ? itemsLeft - 1 : 0;
        return true;
      };
      table.scan(fromHash, into, visitInStripe, false);
      this.position += toHash - fromHash;
    }
    into.release();
  }

  /** Turns a hash into its position, and a position into its hash, by reversing the top bits. */
  private reorder(hash: number): number {
    let reordered = hash & (-1 >>> this.stripeBits);
    for (let bit = 0; bit < this.stripeBits; bit++)
      reordered |= ((hash >>> (31 - bit)) & 1) << (32 - this.stripeBits + bit);
    return reordered >>> 0;
  }
}
