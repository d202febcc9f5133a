/** An eviction policy's ranking of keys. `evictor.ts` chooses among the keys with the lowest scores. */
import type { Item } from '../table/item.js';

/** The exclusive upper bound for scores, which start at 0. */
export const SCORE_LIMIT = 32;
/** The maximum of `Ranking.hotness`. Keys with a hotness of 0 aren't reported to other replicas. */
export const HOTNESS_MAX = 15;

export interface Ranking {
  /** Memory in bytes. */
  readonly memoryBytes: number;
  /**
   * Incrementally resizes the ranking's sketches (its compact tables of key statistics) to suit the shard's item count.
   */
  fit(itemCount: number): void;
  onRead(hash: number, hit: boolean): void;
  onWrite(hash: number, isNew: boolean): void;
  /**
   * Returns a score in `[0, SCORE_LIMIT)`. Items with the lowest scores are evicted first. `recency` is 1 for an item
   * that was just written, and near 0 for an old item.
   */
  score(item: Item, recency: number): number;
  /** How often or recently the key was used, 0 to HOTNESS_MAX, to be sent to other replicas. */
  hotness(hash: number): number;
  learn(hash: number, hotness: number): void;
  /** Called when the leader reports this many reads since its last report. */
  onRemoteReads(count: number): void;
}

/**
 * A sketch grows when the item count exceeds `size * FIT_FACTOR`, and shrinks when the count falls below
 * `size / FIT_FACTOR ** 2`.
 */
const FIT_FACTOR = 1.25;

/** Returns the new size for a sketch that was sized for `size` items, or 0 if it still fits. */
export function refit(size: number, itemCount: number): number {
  const isSmall = itemCount > size * FIT_FACTOR;
  const isLarge = itemCount * FIT_FACTOR * FIT_FACTOR < size && size > SIZE_MIN;
  return isSmall || isLarge ? Math.max(SIZE_MIN, itemCount) : 0;
}

const SIZE_MIN = 64;
