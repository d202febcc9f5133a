/**
 * The slot of a key: `crc16(tag or key) mod 16384`, as in Redis Cluster, so that its clients compute the same one.
 *
 * If the key has a `{`, and after it a `}` with at least one byte in between, only those bytes count (a hash tag), so
 * that a client can keep keys together. The first `{` and the first `}` after it decide. With nothing between them
 * the whole key counts.
 */
import { SLOT_COUNT, type Slot } from './ids/cluster-ids.js';

const OPEN_BRACE = 0x7b;
const CLOSE_BRACE = 0x7d;
/** CRC-16/XMODEM: this polynomial, initial value 0, nothing reflected. */
const POLYNOMIAL = 0x1021;

const TABLE = buildTable();

function buildTable(): Uint16Array {
  const table = new Uint16Array(256);
  for (let byte = 0; byte < 256; byte++) {
    let crc = byte << 8;
    for (let bit = 0; bit < 8; bit++) crc = crc & 0x8000 ? (crc << 1) ^ POLYNOMIAL : crc << 1;
    table[byte] = crc; // the typed array keeps the low 16 bits
  }
  return table;
}

/** Checksum of `bytes[start, end)`. */
export function crc16(bytes: Uint8Array, start = 0, end = bytes.length): number {
  let crc = 0;
  for (let i = start; i < end; i++) {
    crc = ((crc << 8) & 0xffff) ^ (TABLE[(crc >>> 8) ^ (bytes[i] as number)] as number);
  }
  return crc;
}

/** Slot of the key `bytes[start, end)`. */
export function slotOfKey(bytes: Uint8Array, start = 0, end = bytes.length): Slot {
  for (let open = start; open < end; open++) {
    if (bytes[open] !== OPEN_BRACE) continue;
    for (let close = open + 1; close < end; close++) {
      if (bytes[close] !== CLOSE_BRACE) continue;
      if (close === open + 1) break; // `{}`: no tag
      return crc16(bytes, open + 1, close) % SLOT_COUNT;
    }
    break;
  }
  return crc16(bytes, start, end) % SLOT_COUNT;
}
