/** What the key of a held lock contains: a fixed text, and random digits that name its owner. */
import { encodeUtf8, equalBytes, toHex } from '../../base/index.js';
import type { Entropy } from '../../ports/index.js';

const OWNER_PREFIX = 'held by ';
const PREFIX_BYTES = encodeUtf8(OWNER_PREFIX);
const RANDOM_BYTES = 16;

export function drawLockValue(entropy: Entropy): Uint8Array {
  return encodeUtf8(OWNER_PREFIX + toHex(entropy.bytes(RANDOM_BYTES)));
}

export function isLockValue(value: Uint8Array): boolean {
  const { length } = PREFIX_BYTES;
  return value.length === length + 2 * RANDOM_BYTES && equalBytes(value.subarray(0, length), PREFIX_BYTES);
}
