/**
 * A checkpoint in progress keeps overwritten items in memory (docs/design/memory.md#admission). With those items, a shard
 * may exceed its budget by `pinnedBytesMax`. Beyond that, a leader's writes wait for the checkpoint, and so do a
 * follower's committed entries.
 */
import type { Kv } from '../../../shard/kv/index.js';
import { SHARD_BYTES_MAX, type Budget } from '../../../shard/store/index.js';

/**
 * The process may exceed `memory.max` by 15%, and these items may use about half of that headroom. A node writes only one
 * checkpoint at a time.
 */
const PINNED_SHARE = 1 / 16;
const PINNED_BYTES_FREE = 4 * 1024 * 1024;

/** Returns the effective byte limit for a shard's items. */
export function shardBytesMax({ bytesMax }: Pick<Budget, 'bytesMax'>): number {
  return bytesMax === 0 ? SHARD_BYTES_MAX : Math.min(bytesMax, SHARD_BYTES_MAX);
}

export function pinnedBytesMax(budget: Budget): number {
  return shardBytesMax(budget) * PINNED_SHARE + PINNED_BYTES_FREE;
}

/** Whether the pinned items take more than they may. Any excess of the shard's own items doesn't count against them. */
export function pinsTooMuch({ budget, charge, pinnedBytes }: Kv): boolean {
  return pinnedBytes > pinnedBytesMax(budget) + Math.max(0, shardBytesMax(budget) - charge);
}
