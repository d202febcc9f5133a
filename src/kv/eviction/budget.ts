/**
 * A shard's memory budget, and what each item is charged against it. Both are functions of replicated state alone, so
 * that every replica computes the same sum.
 */
import type { StoredItem } from '../table/item.js';

export interface Budget {
  /** Version of the share in the meta group's state from which the budget was taken; 0 before the first. */
  readonly version: number;
  /** The most that the items' charges may sum to; 0: no limit. */
  readonly bytesMax: number;
  /** 0: no limit. */
  readonly itemsMax: number;
}

export const NO_BUDGET: Budget = { version: 0, bytesMax: 0, itemsMax: 0 };

/** Stands for the item's header, its entry in the index and its share of garbage. */
export const ITEM_CHARGE_BYTES = 16;

/** What stays in memory of a cold item: its place in the filter (cold/cuckoo-filter.ts). */
export const COLD_ITEM_CHARGE_BYTES = 12;

export function chargeOf(keyBytes: number, valueBytes: number): number {
  return keyBytes + valueBytes + ITEM_CHARGE_BYTES;
}

export function chargeOfItem(item: StoredItem): number {
  return chargeOf(item.keyEnd - item.keyStart, item.valueEnd - item.valueStart);
}

/** No shard is larger, with or without a budget: a table has only as many segments as this needs. */
const SHARD_BYTES_MAX = 3.5 * 1024 ** 3;
const EXCESS_SHARE = 1 / 16;

/**
 * The charge at which a shard itself refuses to copy values. The leader evicts items before, so that normally the budget is
 * not exceeded at all. The limit decides results, so it must stay the same for ever.
 */
export function chargeLimit({ bytesMax }: Budget): number {
  return bytesMax === 0 ? SHARD_BYTES_MAX : Math.min(SHARD_BYTES_MAX, bytesMax * (1 + EXCESS_SHARE));
}

/** The same for the number of items in memory, of a budget that limits it. */
export function itemsLimit({ itemsMax }: Budget): number {
  return itemsMax * (1 + EXCESS_SHARE);
}
