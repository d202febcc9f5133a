/**
 * The SCAN cursor. It is valid on every node, and no node keeps state for it
 * (docs/design/clients.md#order-and-retries). Clients parse it as a double, so it has 53 bits. These are its
 * fields (see `ScanCursor`) and their widths in bits, from the highest bit to the lowest:
 *
 *   isWidened: 1 | changeCount: 5 | firstSlot: 14 | number of slots above lastSlot: 14 | hash / CURSOR_HASH_STEP: 19
 *
 * In a cluster that has always had one shard, all fields except the hash are 0.
 */
import { SLOT_COUNT, type ScanRange } from '../../../foundation/base/index.js';

const HASH_STEPS = 2 ** 19;
/**
 * A cursor's hash is a multiple of this, and a page can end only there. A page may therefore exceed COUNT by about one key for
 * every 500,000 keys in the shard.
 */
export const CURSOR_HASH_STEP = 2 ** 32 / HASH_STEPS;
export const CURSOR_CHANGE_COUNTS = 2 ** 5;

/**
 * A decoded cursor. The slots below `firstSlot` have been scanned. In the slots from `firstSlot` to `lastSlot`, so have
 * the keys whose hash is below `hash`. If `hash` is 0, there are no such keys, and `lastSlot` is meaningless.
 */
export interface ScanCursor extends ScanRange {
  /**
   * The number of routing or placement changes so far, modulo `CURSOR_CHANGE_COUNTS`. If it differs from the cluster's
   * current count, the scan restarts. An exact multiple of that many changes between two calls goes undetected.
   */
  readonly changeCount: number;
  /** True if a scan of one node's shards now covers all shards, because keys moved between shards during the scan. */
  readonly isWidened: boolean;
}

export function cursorToNumber({ isWidened, changeCount, firstSlot, lastSlot, hash }: ScanCursor): number {
  const head = (isWidened ? CURSOR_CHANGE_COUNTS : 0) + changeCount;
  const slots = (head * SLOT_COUNT + firstSlot) * SLOT_COUNT + (SLOT_COUNT - 1 - lastSlot);
  return slots * HASH_STEPS + hash / CURSOR_HASH_STEP;
}

/** Every non-negative safe integer is a valid cursor. */
export function cursorOfNumber(number: number): ScanCursor {
  let rest = number;
  const take = (values: number): number => {
    const field = rest % values;
    rest = (rest - field) / values;
    return field;
  };
  const hash = take(HASH_STEPS) * CURSOR_HASH_STEP;
  const lastSlot = SLOT_COUNT - 1 - take(SLOT_COUNT);
  const firstSlot = take(SLOT_COUNT);
  const changeCount = take(CURSOR_CHANGE_COUNTS);
  return { isWidened: rest !== 0, changeCount, firstSlot, lastSlot: Math.max(firstSlot, lastSlot), hash };
}
