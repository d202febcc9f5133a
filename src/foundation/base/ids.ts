/**
 * Distinct types for IDs and other integers, the hash slot of a key, and limits on the numbers that peers send.
 *
 * At run time each type is a plain `number`, but the compiler rejects a term where an index is expected. Number
 * literals are accepted without a cast. All values are safe integers, which the decoders enforce.
 */

declare const flavor: unique symbol;
export type Flavored<Name extends string> = number & { readonly [flavor]?: Name };

/** Position in a group's log. 0 means "before the first entry". */
export type LogIndex = Flavored<'LogIndex'>;
/** Raft term. 0 means "none yet". */
export type Term = Flavored<'Term'>;
/** A node ID. IDs are assigned from 1 in the order that nodes join, and are never reused. */
export type NodeId = Flavored<'NodeId'>;
/** A Raft group. The meta group has number 0, and shard N has number N. */
export type GroupId = Flavored<'GroupId'>;
/** Identifies a member of a group, and is never reused within that group. 0 means "none". */
export type ReplicaId = Flavored<'ReplicaId'>;
/** A hash slot, from 0 to 16383. */
export type Slot = Flavored<'Slot'>;
/** Sequence numbers for a replica's `Ready` objects (the output of a Raft step) and for storage batches. */
export type ReadyNumber = Flavored<'ReadyNumber'>;
export type BatchNumber = Flavored<'BatchNumber'>;
/** The shard map's version, which only increases. */
export type MapVersion = Flavored<'MapVersion'>;
/** Milliseconds since the Unix epoch. */
export type WallMs = Flavored<'WallMs'>;
/** A time of a shard's log, such as an expiry. It follows `WallMs`, but may differ from it (shard-time.ts). */
export type ShardMs = Flavored<'ShardMs'>;
/** Milliseconds on a monotonic clock with an arbitrary origin. */
export type MonoMs = Flavored<'MonoMs'>;

export const META_GROUP: GroupId = 0;
export const SLOT_COUNT = 16384;

// A key's slot is `crc16(tag or key) mod 16384`. This matches Redis Cluster, so its clients compute the same slot.
//
// A hash tag lets a client keep keys together. The tag is the text between the key's first `{` and the first `}` after
// it. If there is no tag or it is empty, the whole key is hashed.

const OPEN_BRACE = 0x7b;
const CLOSE_BRACE = 0x7d;
/** The polynomial of CRC-16/XMODEM, which has the initial value 0 and no reflection. */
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

/**
 * A shard that may have lost acknowledged writes starts a new history, and shows this by raising its Raft term into a
 * later block of this many terms (docs/design/time.md#rewinds).
 */
export const HISTORY_TERMS = 2 ** 20;

/** The number of the history that a term belongs to. It is 0 until the group first loses writes. */
export function historyOfTerm(term: Term): number {
  return Math.floor(term / HISTORY_TERMS);
}

// Limits on the terms, versions, indexes and IDs that a peer reports. These numbers are persisted and only increase, so
// accepting one near the end of the range would leave no space for later ones. A node therefore rejects any number that
// healthy peers couldn't have reached since it was last in contact with them. See
// docs/design/raft.md#implausible-numbers.

/**
 * For terms and versions. An election takes at least one timeout, so a node that was down for a year has missed at most
 * 2^27 terms by default, or 2^31 with the lowest settings. A version grows by one per change, and a recovery adds 2^20
 * or more to both.
 */
const LEAP_MAX = 2 ** 32;
/** Ten years at 100,000 entries per second. */
const INDEX_LEAP_MAX = 2 ** 45;
/** A replica ID grows by one per move, and by 1,000 or more per recovery. */
const ID_LEAP_MAX = 2 ** 20;
/** The highest term or version that is accepted. It leaves space for 2^32 more. */
const HIGHEST_PLAUSIBLE = Number.MAX_SAFE_INTEGER - LEAP_MAX;

/**
 * Whether a term or version that a peer reports is too high to accept. `known` is this node's own value. If it is 0,
 * the node has no value yet, and accepts any number up to `HIGHEST_PLAUSIBLE`.
 */
export function isImplausible(known: number, reported: number): boolean {
  return reported > HIGHEST_PLAUSIBLE || (known > 0 && reported - known > LEAP_MAX);
}

export function isImplausibleIndex(known: LogIndex, reported: LogIndex): boolean {
  return reported - known > INDEX_LEAP_MAX;
}

export function isImplausibleId(highestKnown: ReplicaId, reported: ReplicaId): boolean {
  return highestKnown > 0 && reported - highestKnown > ID_LEAP_MAX;
}
