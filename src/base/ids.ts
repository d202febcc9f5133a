/**
 * Types for integers with a meaning, the slot of a key, and limits for the numbers that peers send.
 *
 * At run time each type is a plain `number`, but the compiler refuses a term where an index is expected. Number
 * literals are accepted without a cast. All are safe integers, which the decoders check.
 */

declare const flavor: unique symbol;
export type Flavored<Name extends string> = number & { readonly [flavor]?: Name };

/** Position in a group's log. 0 means "before the first entry". */
export type LogIndex = Flavored<'LogIndex'>;
/** Raft term. 0 means "none yet". */
export type Term = Flavored<'Term'>;
/** A node: 1, 2, 3… in the order of joining; never reused. */
export type NodeId = Flavored<'NodeId'>;
/** A Raft group. The meta group has number 0, and shard N has number N. */
export type GroupId = Flavored<'GroupId'>;
/** A member of a group; unique for the group's whole life. 0 means "none". */
export type ReplicaId = Flavored<'ReplicaId'>;
/** 0..16383. */
export type Slot = Flavored<'Slot'>;
/** Number of a Ready, of a storage batch: grows by one. */
export type ReadyNumber = Flavored<'ReadyNumber'>;
export type BatchNumber = Flavored<'BatchNumber'>;
/** Version of the shard map; only grows. */
export type MapVersion = Flavored<'MapVersion'>;
/** Milliseconds since the Unix epoch. */
export type WallMs = Flavored<'WallMs'>;
/** Milliseconds of a monotonic clock with an arbitrary start. */
export type MonoMs = Flavored<'MonoMs'>;

export const META_GROUP: GroupId = 0;
export const SLOT_COUNT = 16384;

// The slot of a key: `crc16(tag or key) mod 16384`, as in Redis Cluster, so that its clients compute the same one.
//
// If the key has a `{`, and after it a `}` with at least one byte in between, only those bytes count (a hash tag), so
// that a client can keep keys together. The first `{` and the first `}` after it decide. With nothing between them
// the whole key counts.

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
  let crc = 0;
  for (let i = start; i < end; i++) {
    const byte = bytes[i] as number;
    if (byte === OPEN_BRACE) return slotOfKeyWithBrace(bytes, start, i, end);
    crc = ((crc << 8) & 0xffff) ^ (TABLE[(crc >>> 8) ^ byte] as number);
  }
  return crc & (SLOT_COUNT - 1);
}

function slotOfKeyWithBrace(bytes: Uint8Array, start: number, open: number, end: number): Slot {
  let close = open + 1;
  while (close < end && bytes[close] !== CLOSE_BRACE) close++;
  const hasTag = close < end && close > open + 1;
  return (hasTag ? crc16(bytes, open + 1, close) : crc16(bytes, start, end)) & (SLOT_COUNT - 1);
}

// Limits for terms, versions, indexes and ids that a peer claims. These numbers only grow, and are stored. If a node
// accepted one near the end of the range, no higher one could ever follow. So a node refuses a number that correct
// nodes can't have reached since it last heard from them. docs/decisions/0035-terms-that-leap.md has the reasons for
// each limit.

const LEAP_MAX = 2 ** 32;
const INDEX_LEAP_MAX = 2 ** 45;
const ID_LEAP_MAX = 2 ** 20;
/** No higher term or version is accepted: this leaves 2^32 further ones. */
const HIGHEST_PLAUSIBLE = Number.MAX_SAFE_INTEGER - LEAP_MAX;

/** For terms and versions. A node that knows none yet (0) accepts any number up to the limit. */
export function isImplausible(known: number, told: number): boolean {
  return told > HIGHEST_PLAUSIBLE || (known > 0 && told - known > LEAP_MAX);
}

export function isImplausibleIndex(known: LogIndex, told: LogIndex): boolean {
  return told - known > INDEX_LEAP_MAX;
}

export function isImplausibleId(highestKnown: ReplicaId, told: ReplicaId): boolean {
  return highestKnown > 0 && told - highestKnown > ID_LEAP_MAX;
}
