/**
 * A shard's memory budget, and what each item is charged against it. Both are functions of replicated state alone, so
 * that every replica computes the same sum.
 */
import { ITEM_CHARGE_BYTES, type StoredItem } from '../table/item.js';

export interface Budget {
  /**
   * The meta group assigns each shard a share of memory. This is the version of that assignment, or 0 before the first
   * one.
   */
  readonly version: number;
  /** The limit for the sum of the items' charges. 0 means no limit. */
  readonly bytesMax: number;
  /** The limit for the number of items in memory. 0 means no limit. */
  readonly itemsMax: number;
}

export const NO_BUDGET: Budget = { version: 0, bytesMax: 0, itemsMax: 0 };

/**
 * The memory that an item still uses after it has moved to disk (the cold tier): its slot in the filter
 * (cold/cuckoo-filter.ts).
 */
export const COLD_ITEM_CHARGE_BYTES = 12;

export function chargeOf(keyBytes: number, valueBytes: number): number {
  return keyBytes + valueBytes + ITEM_CHARGE_BYTES;
}

export function chargeOfItem(item: StoredItem): number {
  return chargeOf(item.keyEnd - item.keyStart, item.valueEnd - item.valueStart);
}

/** The maximum size of a shard, with or without a budget. A table has only enough segments for this size. */
export const SHARD_BYTES_MAX = 3.5 * 1024 ** 3;
const EXCESS_SHARE = 1 / 16;

/** Whether `SHARD_BYTES_MAX` is what limits the shard. A budget grows in steps of at least 1/64, so it may stop short. */
export function isLargestBudget({ bytesMax }: Budget): boolean {
  return bytesMax === 0 || bytesMax >= SHARD_BYTES_MAX * (63 / 64);
}

/**
 * The total charge at which the state machine itself rejects commands that copy values. This check is needed because
 * the leader can only estimate how much memory they need. The leader evicts items before this point, so the budget
 * normally isn't exceeded at all. This limit affects command results, so it must never change.
 */
export function chargeLimit({ bytesMax }: Budget): number {
  return bytesMax === 0 ? SHARD_BYTES_MAX : Math.min(SHARD_BYTES_MAX, bytesMax * (1 + EXCESS_SHARE));
}

/** Like `chargeLimit`, for the number of items in memory. It applies only if the budget has an `itemsMax`. */
export function itemsLimit({ itemsMax }: Budget): number {
  return itemsMax * (1 + EXCESS_SHARE);
}
