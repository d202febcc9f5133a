/** An eviction policy's ranking of keys. `evictor.ts` chooses among the keys with the lowest scores. */
import type { Item } from '../table/item.js';

/** The exclusive upper bound for scores, which start at 0. */
export const SCORE_LIMIT = 32;

export interface Ranking {
  /**
   * Returns a score in `[0, SCORE_LIMIT)`. Items with the lowest scores are evicted first. `recency` is 1 for an item
   * that was just written, and near 0 for an old item.
   */
  score(item: Item, recency: number): number;
  /** Call it before `worthOf`. */
  onTime(nowMs: number): void;
  /** What the item is worth, in about uses per second. Unlike scores, these values can be compared between shards. */
  worthOf(item: Item): number;
}

/** The items that a policy ranks. See `Table.sweep`. */
export interface SweepSource {
  readonly itemCount: number;
  sweep(cursor: number, into: Item, visit: () => void): number;
}
