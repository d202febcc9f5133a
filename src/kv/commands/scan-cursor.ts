/**
 * The cursor of SCAN. It means the same at every node, and no node remembers it (docs/decisions/0112-clients-and-hand-overs.md).
 * Clients read it as a double, so it has 53 bits. From the highest on:
 *
 *   1 isWidened | 5 changeCount | 14 firstSlot | 14 slots after lastSlot | 19 hash / CURSOR_HASH_STEP
 *
 * In a cluster that has always had one shard, only the hash isn't 0.
 */
import { SLOT_COUNT, type ScanRange } from '../../base/index.js';

const HASH_STEPS = 2 ** 19;
/** A cursor's hash is a multiple of this. */
export const CURSOR_HASH_STEP = 2 ** 32 / HASH_STEPS;
export const CURSOR_CHANGE_COUNTS = 2 ** 5;

/** The slots below the range are done. Where `hash` is 0, `lastSlot` has no meaning. */
export interface ScanCursor extends ScanRange {
  /** The number of changes after which the scan would have to begin again, modulo `CURSOR_CHANGE_COUNTS`. */
  readonly changeCount: number;
  /** A scan of one node's shards has met a hand-over, and covers all shards now. */
  readonly isWidened: boolean;
}

export function cursorToNumber({ isWidened, changeCount, firstSlot, lastSlot, hash }: ScanCursor): number {
  const head = (isWidened ? CURSOR_CHANGE_COUNTS : 0) + changeCount;
  const slots = (head * SLOT_COUNT + firstSlot) * SLOT_COUNT + (SLOT_COUNT - 1 - lastSlot);
  return slots * HASH_STEPS + hash / CURSOR_HASH_STEP;
}

/** Every safe integer from 0 on is a cursor. */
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
