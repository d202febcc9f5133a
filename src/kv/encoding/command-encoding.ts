/**
 * Encoding of commands, as clients' requests, in the log, and between nodes: layout and encoders.
 *
 *   u8 op | u8 flags | u8 database | u8 valueType (0: bytes) | [session's fields] | operands
 *
 * Encoders write database 0; `putDatabase` changes it. From cluster version 6 on there are databases 0 to 15.
 *
 * Flags (`HeaderFlag`): `session` says that the fields of a session are there (session-fields.ts); a read ignores them.
 * `withVersion`, for commands of one key, adds the key's version to the result (commands/with-version.ts).
 *
 * Operands by op; string-encoding.ts has those on bits, and those that copy or compare. All numbers are big-endian; `key` is u16 length + bytes, `value` is u32 length + bytes:
 *
 *   get:     key                                 set:     u8 setFlags | u8 expiryKind | u64 expiryMs | key | value
 *   del, exists, mget: u32 count | key…          mset:    u32 count | (key | value)…
 *   incrby:  i64 delta | key                     expire:  u8 expireFlags | u8 expiryKind | u64 expiryMs | key
 *   ttl:     key                                 persist: key
 *   type:    key                                 dbsize, flush, flushAll: nothing
 *   swapDatabases: u8 database | u8 other
 *   getMeta, strlen, expireTime, getDel: key     append:  key | value
 *   getRange: i64 start | i64 end | key          setRange: u32 offset | key | value
 *   getEx:   u8 expiryKind | u64 expiryMs | u8 persist | key
 *   cas:     u64 expectedVersion | u8 setFlags (keepTtl alone) | u8 expiryKind | u64 expiryMs | key | value
 *   cad:     u64 expectedVersion | key
 *   scan:    u32 fromHash | u32 countMax | u8 patternGiven | u16 length + glob pattern
 *   randomKey: u32 atHash
 *   incrByFloat: key | u16 length + decimal text
 *   transaction, readTransaction: transaction-encoding.ts
 *   eval, evalRead, storeScript: script-encoding.ts
 *   changes: feed/changes-encoding.ts
 *
 * Internal commands, which only a leader proposes (commands/internal-commands.ts):
 *
 *   reap, evict, evictForRules, demote: u32 count | (u64 hash | u64 version)…
 *   promote: u32 count | u32 hash…
 *   setBudget: u64 version | u64 bytesMax | u64 itemsMax
 *   setRules: rules/rule-encoding.ts             scanForRules: nothing
 *   setReadOnly: state/read-only.ts
 *   raiseVersion: u32 cluster version            mark, recovered: nothing
 *
 * `expiryKind`: 0 none, 1 relative to the entry's timestamp, 2 absolute (ms since the epoch).
 *
 * A command of unknown op, or with bytes left over, gets the result `malformed`.
 */
import type { ByteReader, ByteWriter } from '../../base/index.js';
import { HeaderFlag, SESSION_FIELDS_BYTES } from './session-fields.js';

export { HeaderFlag } from './session-fields.js';

/**
 * Numbers are on disk, and must never be reused. Reads are below 64, writes from 64 on, internal commands from 192
 * on.
 */
export const Op = {
  get: 1,
  exists: 2,
  mget: 3,
  ttl: 4,
  type: 5,
  dbsize: 6,
  /** nil, or array(3) [bytes value, int version, int ttlMs (-1: none)]. */
  getMeta: 7,
  /** int length, 0 when absent. */
  strlen: 8,
  /** bytes, as Redis' GETRANGE. */
  getRange: 9,
  /** int: -2 absent, -1 without expiry, else ms since the epoch. */
  expireTime: 10,
  /**
   * A page of the keys in the order of their hashes: array(2) [int nextHash (2^32 at the end), array of keys]. All
   * keys with the same hash are in one page. At least `countMax` keys are visited, unless the end or a limit of the
   * work comes first (`SCAN_COUNT_MAX`, and those in scan-commands.ts); fewer may match the pattern. Error `tooLarge`
   * for a pattern longer than `SCAN_PATTERN_BYTES_MAX`.
   */
  scan: 11,
  /**
   * bytes of the first live key at or after `atHash`, wrapping around; nil when the shard is empty (or nearly all
   * keys are expired).
   */
  randomKey: 12,
  /** int: the bit at an offset; 0 beyond the value. */
  getBit: 13,
  /** int: how many bits are set in a range. */
  bitCount: 14,
  /** int: offset of the first bit that is set, or clear; -1 for none. */
  bitPos: 15,
  /** array of ints. */
  bitFieldRead: 16,
  /** The longest common subsequence of two values: bytes, int length, or array(2) [array of places, int length]. */
  lcs: 17,
  /** A property of an item that is not its value (`ItemProperty`): bytes or int; nil when the key is absent. */
  itemProperty: 18,
  /** bytes: the digest of the value, as 16 hexadecimal digits; nil when the key is absent. */
  digest: 19,
  /** As `transaction`, of reads alone. */
  readTransaction: 25,
  /** As `eval`, of a script that may only read. */
  evalRead: 26,
  /** bytes: events of the change feed. Only outside the log. */
  changes: 27,
  set: 64,
  del: 65,
  mset: 66,
  incrby: 67,
  expire: 68,
  persist: 69,
  /** Empties the command's database. */
  flush: 70,
  /**
   * array(2) [int 1 or 0, int present version]: sets the value if the key has the expected version (0: if it is
   * absent).
   */
  cas: 71,
  /** array(2) [int 1 or 0, int version now]. */
  cad: 72,
  /** int new length; the expiry stays. */
  append: 73,
  /** int new length, as Redis' SETRANGE. */
  setRange: 74,
  /** bytes or nil; the key is gone. */
  getDel: 75,
  /** bytes or nil. Sets the expiry, removes it (`persist`), or leaves it alone (kind none). */
  getEx: 76,
  /** bytes, the new value: the sum as decimal text (decimal.ts). The expiry stays. */
  incrByFloat: 77,
  /** nil when a watched key has changed, else an array with the result of each command. */
  transaction: 78,
  /** reply: what the script returned, or why it failed. Then it has changed nothing. */
  eval: 79,
  /** int: 1, or 0 when nothing was copied; error `noSuchKey`. Also renames a key, and moves it to another database. */
  copy: 80,
  /** int: 1, or 0 when one of the keys existed and nothing was set. */
  msetnx: 81,
  /** int: the bit as it was before. */
  setBit: 82,
  /** int: length of the result, which is stored under another key. */
  bitOp: 83,
  /** array: an int for each action; nil where it was not done because of an overflow. */
  bitField: 84,
  /** int: 1, or 0 when the condition didn't hold, or there was no such key. */
  delIf: 85,
  /** As `set`, with a condition on the present value. */
  setIf: 86,
  /** Empties all databases. */
  flushAll: 90,
  /** Exchanges two databases. */
  swapDatabases: 91,
  /** int: 1 if the shard has the script now, 0 if it has no room or no text for it. */
  storeScript: 92,
  reap: 192,
  /** int: items dropped. */
  evict: 194,
  /** int: the version of the budget in force. */
  setBudget: 195,
  /** int index of the entry. */
  mark: 200,
  /** int: the shard's cluster version. */
  raiseVersion: 202,
  /** int index of the entry. */
  recovered: 204,
  /** int: the version of the rules in force. */
  setRules: 206,
  scanForRules: 207,
  /** int: items dropped. */
  evictForRules: 208,
  /** int: items dropped. */
  demote: 230,
  /** int: items that came back into memory. */
  promote: 231,
  /** int: the version of the mode in force. */
  setReadOnly: 220,
} as const;
export type Op = (typeof Op)[keyof typeof Op];

export function isWriteOp(op: number): boolean {
  return op >= 64;
}

/** Whether the command came with cluster version `TRANSACTIONS_SINCE`. Builds before that don't know it. */
export function isNewOp(op: number): boolean {
  if (op === Op.setReadOnly || op === Op.demote || op === Op.promote) return true;
  if (op >= Op.setRules) return op <= Op.evictForRules;
  return (op > Op.randomKey && op < Op.set) || (op > Op.incrByFloat && op < Op.reap);
}

export const SetFlag = { ifAbsent: 1, ifPresent: 2, returnOld: 4, keepTtl: 8 } as const;
export const ExpireFlag = { ifNone: 1, ifSome: 2, ifGreater: 4, ifLess: 8 } as const;
export const ExpiryKind = { none: 0, relative: 1, absolute: 2 } as const;

/** As many as Redis has by default. */
export const DATABASE_COUNT = 16;
export const KEY_BYTES_MAX = 65_535;
/**
 * The longest value that `apply` accepts. A constant, because it decides results, and so must be the same on every
 * replica for ever. The setting `limits.valueBytesMax` is checked where requests arrive, and may differ from node to
 * node.
 */
export const APPLY_VALUE_BYTES_MAX = 512 * 1024 * 1024;

/**
 * The longest value that APPEND and SETRANGE make. Much longer than a request of a client, but still short enough to
 * be sent between nodes as a result. Otherwise a few bytes of SETRANGE could make a value that nobody can read.
 */
export const GROWN_VALUE_BYTES_MAX = 64 * 1024 * 1024;
/** The most keys that one `scan` visits, except for those with the same hash as the last one. */
export const SCAN_COUNT_MAX = 10_000;
/**
 * Longer patterns are refused (`tooLarge`): matching one key of 64 KiB against them can't be split into smaller
 * steps.
 */
export const SCAN_PATTERN_BYTES_MAX = 1024;

/**
 * With `HeaderFlag.session` the fields of the session are left blank: the caller must fill them in with
 * `putSessionFields`.
 */
export function beginCommand(w: ByteWriter, op: Op, headerFlags = 0): void {
  w.u8(op);
  w.u8(headerFlags);
  w.u8(0);
  w.u8(0);
  if ((headerFlags & HeaderFlag.session) === 0) return;
  w.reserve(SESSION_FIELDS_BYTES);
  w.length += SESSION_FIELDS_BYTES;
}

const DATABASE_AT = 2;

/** Changes the database of the command that begins at `commandStart`. */
export function putDatabase(bytes: Uint8Array, commandStart: number, database: number): void {
  bytes[commandStart + DATABASE_AT] = database;
}

export function databaseOf(bytes: Uint8Array, commandStart: number): number {
  return bytes[commandStart + DATABASE_AT] as number;
}

export function putKey(w: ByteWriter, source: Uint8Array, start = 0, end = source.length): void {
  w.u16(end - start);
  w.bytes(source, start, end);
}

export function putValue(w: ByteWriter, source: Uint8Array, start = 0, end = source.length): void {
  w.u32(end - start);
  w.bytes(source, start, end);
}

/**
 * Encodes a command with a key and no other operands: `get`, `ttl`, `type`, `persist`, `getMeta`, `strlen`,
 * `expireTime`, `getDel`. Here and below `headerFlags` are bits of `HeaderFlag`, and the key is `key[start, end)`.
 */
export function encodeKeyCommand(
  w: ByteWriter,
  op: Op,
  key: Uint8Array,
  start = 0,
  end = key.length,
  headerFlags = 0,
): void {
  beginCommand(w, op, headerFlags);
  putKey(w, key, start, end);
}

/** Begins a `set`; the caller appends key and value with `putKey` and `putValue`. */
export function beginSet(
  w: ByteWriter,
  setFlags: number,
  expiryKind: number,
  expiryMs: number,
  headerFlags = 0,
): void {
  beginCommand(w, Op.set, headerFlags);
  w.u8(setFlags);
  w.u8(expiryKind);
  w.u64(expiryMs);
}

/**
 * Begins a `cas`; the caller appends key and value with `putKey` and `putValue`. `expectedVersion` 0 means absent. Of
 * `SetFlag` only `keepTtl` is allowed, and not together with an expiry.
 */
export function beginCas(
  w: ByteWriter,
  expectedVersion: number,
  setFlags: number,
  expiryKind: number,
  expiryMs: number,
  headerFlags = 0,
): void {
  beginCommand(w, Op.cas, headerFlags);
  w.u64(expectedVersion);
  w.u8(setFlags);
  w.u8(expiryKind);
  w.u64(expiryMs);
}

export function encodeCad(
  w: ByteWriter,
  expectedVersion: number,
  key: Uint8Array,
  start = 0,
  end = key.length,
  headerFlags = 0,
): void {
  beginCommand(w, Op.cad, headerFlags);
  w.u64(expectedVersion);
  putKey(w, key, start, end);
}

/** Begins an `append`; the caller appends key and value with `putKey` and `putValue`. */
export function beginAppend(w: ByteWriter, headerFlags = 0): void {
  beginCommand(w, Op.append, headerFlags);
}

/**
 * Begins a `setRange`; the caller appends key and value with `putKey` and `putValue`. `offset` is in bytes, below
 * 2^32.
 */
export function beginSetRange(w: ByteWriter, offset: number, headerFlags = 0): void {
  beginCommand(w, Op.setRange, headerFlags);
  w.u32(offset);
}

/** `first` and `last` are offsets in bytes, both inclusive; negative ones count from the end (-1 is the last byte). */
export function encodeGetRange(
  w: ByteWriter,
  first: bigint,
  last: bigint,
  key: Uint8Array,
  start = 0,
  end = key.length,
  headerFlags = 0,
): void {
  beginCommand(w, Op.getRange, headerFlags);
  w.i64(first);
  w.i64(last);
  putKey(w, key, start, end);
}

/** With kind none the expiry is removed (`persist`) or left alone. `persist` together with an expiry is malformed. */
export function encodeGetEx(
  w: ByteWriter,
  expiryKind: number,
  expiryMs: number,
  persist: boolean,
  key: Uint8Array,
  start = 0,
  end = key.length,
  headerFlags = 0,
): void {
  beginCommand(w, Op.getEx, headerFlags);
  w.u8(expiryKind);
  w.u64(expiryMs);
  w.u8(persist ? 1 : 0);
  putKey(w, key, start, end);
}

/**
 * Encodes a `scan`. `fromHash` is 0, or `nextHash` of the page before (below 2^32); `countMax` is at least 1.
 * `pattern[start, end)` is a glob of at most `SCAN_PATTERN_BYTES_MAX` bytes; null for every key.
 */
export function encodeScan(
  w: ByteWriter,
  fromHash: number,
  countMax: number,
  pattern: Uint8Array | null,
  start = 0,
  end = pattern === null ? 0 : pattern.length,
): void {
  beginCommand(w, Op.scan);
  w.u32(fromHash);
  w.u32(countMax);
  w.u8(pattern === null ? 0 : 1);
  if (pattern === null) w.u16(0);
  else putKey(w, pattern, start, end);
}

export function encodeSwapDatabases(w: ByteWriter, database: number, other: number): void {
  beginCommand(w, Op.swapDatabases);
  w.u8(database);
  w.u8(other);
}

/** `atHash` is a random number below 2^32, which the caller draws. */
export function encodeRandomKey(w: ByteWriter, atHash: number): void {
  beginCommand(w, Op.randomKey);
  w.u32(atHash);
}

/** Begins `del`, `exists` or `mget`, to be followed by `count` keys, or `mset`, to be followed by `count` pairs. */
export function beginMany(w: ByteWriter, op: Op, count: number, headerFlags = 0): void {
  beginCommand(w, op, headerFlags);
  w.u32(count);
}

export function encodeIncrBy(
  w: ByteWriter,
  delta: bigint,
  key: Uint8Array,
  start = 0,
  end = key.length,
  headerFlags = 0,
): void {
  beginCommand(w, Op.incrby, headerFlags);
  w.i64(delta);
  putKey(w, key, start, end);
}

export function encodeExpire(
  w: ByteWriter,
  expireFlags: number,
  expiryKind: number,
  expiryMs: number,
  key: Uint8Array,
  start = 0,
  end = key.length,
  headerFlags = 0,
): void {
  beginCommand(w, Op.expire, headerFlags);
  w.u8(expireFlags);
  w.u8(expiryKind);
  w.u64(expiryMs);
  putKey(w, key, start, end);
}

/** Encodes an `incrByFloat`, which adds `amount[amountStart, amountEnd)`, a decimal number as text. */
export function encodeIncrByFloat(
  w: ByteWriter,
  key: Uint8Array,
  start: number,
  end: number,
  amount: Uint8Array,
  amountStart = 0,
  amountEnd = amount.length,
  headerFlags = 0,
): void {
  beginCommand(w, Op.incrByFloat, headerFlags);
  putKey(w, key, start, end);
  putKey(w, amount, amountStart, amountEnd);
}

/** Skips a command's header, and leaves the reader at the operands. Returns the op. */
export function readHeader(reader: ByteReader): number {
  const op = reader.u8();
  const flags = reader.u8();
  reader.skip(2);
  if (flags & HeaderFlag.session) reader.skip(SESSION_FIELDS_BYTES);
  return op;
}

/** The encoding of entries is the same for every state machine. */
export {
  ENTRY_VERSION,
  ENTRY_HEADER_BYTES,
  beginEntry,
  appendCommand,
  finishEntry,
} from '../../base/index.js';
