/** Finds a hash tag for any slot, so that the client can put keys of its own into the shard that it wants. */
import { encodeUtf8, SLOT_COUNT, slotOfKey, type Slot } from '../../base/index.js';

/** For each slot the lowest number, from 1, whose digits have that slot; 0 until it is found. */
const numbers = new Uint32Array(SLOT_COUNT);
let tried = 0;

/**
 * Text in braces. A key that has no braces before it belongs to the slot. Clients of all versions must find the same text,
 * because they share such keys.
 */
export function hashTagOf(slot: Slot): string {
  while (numbers[slot] === 0) numbers[slotOfKey(encodeUtf8(String(++tried)))] ||= tried;
  return `{${numbers[slot]}}`;
}
