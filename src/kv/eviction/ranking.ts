/** An eviction policy's ranking of keys. `evictor.ts` chooses among the keys with the lowest scores. */
import type { Item } from '../table/item.js';

/** The exclusive upper bound for scores, which start at 0. */
export const SCORE_LIMIT = 32;
/** The highest hotness; 0 means that there is nothing worth sending. */
export const HOTNESS_MAX = 15;

export interface Ranking {
  /** Memory in bytes. */
  readonly memoryBytes: number;
  /** Adapts the size of the sketches to the shard's number of items, in steps. */
  fit(itemCount: number): void;
  onRead(hash: number, hit: boolean): void;
  onWrite(hash: number, isNew: boolean): void;
  /**
   * Returns a score in `[0, SCORE_LIMIT)`. Items with the lowest scores are evicted first. `youth` is 1 for an item
   * that was just written, and near 0 for an old item.
   */
  score(item: Item, youth: number): number;
  /** How often or recently the key was used, 0 to HOTNESS_MAX, to be sent to other replicas. */
  hotness(hash: number): number;
  learn(hash: number, hotness: number): void;
  /** Called when the leader reports this many reads since its last report. */
  onRemoteReads(count: number): void;
}

/** A sketch is resized when the number of items differs by more than this factor. */
const FIT_FACTOR = 1.25;

/** Returns the new size for a sketch that was sized for `size` items, or 0 if it still fits. */
export function refit(size: number, itemCount: number): number {
  const isSmall = itemCount > size * FIT_FACTOR;
  const isLarge = itemCount * FIT_FACTOR * FIT_FACTOR < size && size > SIZE_MIN;
  return isSmall || isLarge ? Math.max(SIZE_MIN, itemCount) : 0;
}

const SIZE_MIN = 64;
