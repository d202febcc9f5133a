/**
 * The encoding of a shard's requests, in the log and between nodes (docs/internals/formats.md).
 *
 *   u8 op | u8 flags | u8 database | u8 routing epoch | [session fields] | operands
 *
 * The encoders write database 0 and no routing epoch. Use `putDatabase` and `putRoutingEpoch` to set these fields
 * afterward. Numbers are big-endian, `key` is u16 length + bytes, and `value` is u32 length + bytes. Operands by op:
 *
 *   call, callRead:     u16 id of the command (commands/registry.ts) | value argument…
 *   transaction, readTransaction:
 *                       u32 watchCount | watched… | u32 count | (u32 length | request)…
 *     watched:          u8 database | u64 version | key, or u8 64 + database | stamp (watch-encoding.ts) | key
 *   eval, evalRead:     script | [u32 2^32 - 1 | value function name] | u32 keyCount | u32 argumentCount
 *                       | value key… | value argument… | [value ACL rules | [value facts (scripts/script-facts.ts)]]
 *   storeScript:        script
 *     script:           20 bytes SHA-1 digest | u8 hasText | [value text]
 *   changes:            feed/changes-encoding.ts
 *   routeStatus:        nothing
 *
 * Internal commands, which never come from clients (requests/internal-commands.ts):
 *
 *   reap, evict, evictExpiring, evictForRules, demote: u32 count | (u64 hash | u64 version)…
 *   promote: u32 count | u32 hash…               setBudget: u64 version | u64 bytesMax | u64 itemsMax
 *   setRules: rules/rule-encoding.ts             setReadOnly: state/read-only.ts
 *   setWorkLimits: state/work-limits.ts          setCeiling: u64 bytes
 *   limitLeases: u64 bytes | u64 items           lowerWithheld, and the read readWithheld: withheld-encoding.ts
 *   setOwnership, seal, receive, dropOrphans, and the reads readBatch, compareCopy, listCopy: slot-migration-encoding.ts
 *   addLinks: foundation/base/linked-keys.ts                skipVersions: u64 version
 *   raiseVersion: u32 cluster version            mark, scanForRules: nothing
 *   recovered, expireSessions: u64 time on the session clock
 *   closeSessions: (u8 `SessionKind` | u64 session | u64 grantedMs | u32 owner | u8 isSettled)…
 *
 * Commands that manage a node's session in a shard (requests/pops.ts). A pop is a request that takes data out of a
 * shard, such as LPOP. It can be undone until the node acknowledges it, which confirms that the reply was delivered:
 *
 *   resolve: nothing                             acknowledge: u64 session | u64 lowestPending | u64 sequence…
 *   redeliver: u64 session | u64 heardAt         requeue: (u64 session | u64 sequence | value undo)…
 *
 * The ops for cross-shard transactions are in transaction-encoding.ts, and those for resumable connections in
 * connection-encoding.ts.
 *
 * A request with an unknown op, or with bytes left over, gets the result `malformed`.
 */
import {
  EMPTY_BYTES,
  encodeUtf8,
  hashBytes,
  readU32,
  RecentTexts,
  ShortBytesError,
  type ByteReader,
  type ByteWriter,
  decodeLatin1,
} from '../../foundation/base/index.js';
import { INT64_TEXT_BYTES_MAX, printInteger, type Arguments } from './arguments.js';

/**
 * The request types. These numbers are stored on disk, so never reuse one. Reads are below 64, writes start at 64, and
 * internal commands start at 192.
 */
export const Op = {
  /** A read-only command from the registry. */
  callRead: 1,
  /** Like `transaction`, but contains only reads. */
  readTransaction: 25,
  /** Like `eval`, but for a read-only script. */
  evalRead: 26,
  /** Returns change feed events as bytes. Never written to the log. */
  changes: 27,
  /** Returns the next keys of a slot migration as bytes. Never written to the log. */
  readBatch: 28,
  /** See requests/route-status.ts. */
  routeStatus: 29,
  /** For the next three ops, see transaction-encoding.ts. */
  readPart: 30,
  validate: 31,
  readWithRemoteKeys: 32,
  /** For the next two ops, see slot-migration-encoding.ts. Never written to the log. */
  compareCopy: 33,
  listCopy: 34,
  /** See withheld-encoding.ts. */
  readWithheld: 35,
  /** A command from the registry that may write. */
  call: 64,
  /** Returns nil if a watched key has changed, and otherwise an array with the result of each command. */
  transaction: 78,
  /** Returns the script's reply, or why it failed. A script that fails changes nothing. */
  eval: 79,
  /** See transaction-encoding.ts. */
  withRemoteKeys: 80,
  /** Returns 1 if the script is now stored, or 0 if the script table is full or the script's text is missing. */
  storeScript: 92,
  /** Returns the number of items removed. */
  reap: 192,
  /** Returns the number of items removed. */
  evict: 194,
  /** Returns the version of the current budget. */
  setBudget: 195,
  /** Returns the entry's log index. */
  mark: 200,
  /** Returns the shard's cluster version. */
  raiseVersion: 202,
  /** Returns the entry's log index. */
  recovered: 204,
  /** Returns the version of the current rules. */
  setRules: 206,
  scanForRules: 207,
  /** Returns the number of items removed. */
  evictForRules: 208,
  /** For the next five ops, see transaction-encoding.ts. */
  prepare: 210,
  decide: 211,
  finish: 212,
  resolveTransaction: 213,
  forget: 214,
  /** Returns the version of the current read-only mode. */
  setReadOnly: 220,
  /** Returns the version of the current limits. */
  setWorkLimits: 221,
  /** Limits the shard's growth through the scripts in the rest of the entry. Returns OK. */
  setCeiling: 222,
  /** Limits the shard's leases for the rest of the entry. Returns OK. */
  limitLeases: 223,
  /** See withheld-encoding.ts. */
  lowerWithheld: 224,
  /** Returns the number of items removed, not counting those that moved to disk. */
  demote: 230,
  /** Returns the number of items moved back into memory. */
  promote: 231,
  /** Makes the shard assign versions above those of the old cluster from now on. Returns OK. */
  skipVersions: 232,
  /** Returns the number of items removed. */
  evictExpiring: 233,
  /** For the next four ops, see slot-migration-encoding.ts. */
  setOwnership: 240,
  seal: 241,
  receive: 242,
  dropOrphans: 243,
  /**
   * Returns the stored reply to the write with the same session and sequence. If there is no such reply, stores and
   * returns the error `notApplied`.
   */
  resolve: 244,
  /** Returns the number of pops acknowledged. */
  acknowledge: 245,
  /** Returns the number of pops undone. */
  requeue: 246,
  /** Returns the number of pops undone. */
  redeliver: 247,
  /** For the next four ops, see connection-encoding.ts. */
  fence: 248,
  readReply: 249,
  releaseReplies: 250,
  endSession: 251,
  /**
   * Records that one read has used certain keys together. A split that put those keys in different shards could break
   * such a read. Returns OK.
   */
  addLinks: 252,
  /** Returns OK. */
  closeSessions: 253,
  /** Makes the sessions expire that were granted up to a time. Returns OK. */
  expireSessions: 254,
} as const;
export type Op = (typeof Op)[keyof typeof Op];

export function isWriteOp(op: number): boolean {
  return op >= Op.call;
}

/** Whether the command may give a key or a field an expiry. */
export function maySetExpiry(op: number): boolean {
  if (op < Op.reap) return isWriteOp(op);
  return (op >= Op.prepare && op <= Op.finish) || op === Op.receive || op === Op.scanForRules;
}

export function isCall(op: number): boolean {
  return op === Op.call || op === Op.callRead;
}

export function isTransaction(op: number): boolean {
  return op === Op.transaction || op === Op.readTransaction;
}

export function isScript(op: number): boolean {
  return op === Op.eval || op === Op.evalRead;
}

/** The same as the Redis default. */
export const DATABASE_COUNT = 16;
export const KEY_BYTES_MAX = 65_535;
/**
 * The longest value that `apply` accepts. It affects command results, so it must be a constant. The
 * `limits.valueBytesMax` setting is checked by the node that receives a request, and may differ between nodes.
 */
export const APPLY_VALUE_BYTES_MAX = 512 * 1024 * 1024;
/**
 * The longest value that a command such as APPEND or SETRANGE can build. The value must fit in a result sent between
 * nodes. Otherwise a tiny SETRANGE could create a value that can't be read.
 */
export const GROWN_VALUE_BYTES_MAX = 64 * 1024 * 1024;

// The header.

/**
 * The header's flag bits.
 *
 * - `noTouch`: the command or script doesn't count as a use of its keys (CLIENT NO-TOUCH). A nested command may have it.
 * - `withVersion`: for a single-key command, turns the result into `array(2) [result, int version]`, with version 0 for
 *   a missing key. Errors are returned unchanged.
 * - `nodeSession`: the session belongs to a node, not to an SDK client. A node acknowledges its pops
 *   (requests/pops.ts). Nodes have their own capacity for sessions and stored replies.
 * - `batch`: the transaction is part of an import or a restore. Its keys are unrelated, so they aren't recorded as
 *   keys that should stay in one shard (foundation/base/linked-keys.ts). On the ops of a cross-shard transaction, it means that
 *   several requests share the transaction, which lowers its limits (docs/design/transactions.md#batches).
 * - `uncounted`: a single read is left out of the hit rate (docs/design/cluster.md#read-reports). It has the bit of
 *   `batch`, which means nothing on a read, and a nested command can't have it.
 * - `sliced`: the caller sends long replies to its client in slices. A read may then return the handle of a stream, and
 *   other results may be larger (docs/design/requests.md#long-replies). It has no effect on a nested command. On
 *   the ops of a cross-shard transaction, it applies to the whole part.
 * - `streamed`: a `readTransaction` or `readPart` may return handles too. A single read needs only `sliced`.
 * - `connectionSession`: the session belongs to a resumable connection, and has other fields (connection-encoding.ts).
 *   With `nodeSession`, it means that the session fields of a client's blocking call follow the node's (`hasCallSession`).
 */
export const HeaderFlag = {
  noTouch: 1,
  withVersion: 2,
  session: 4,
  nodeSession: 8,
  batch: 16,
  uncounted: 16,
  sliced: 32,
  streamed: 64,
  connectionSession: 128,
} as const;
const SESSION_KINDS = HeaderFlag.nodeSession | HeaderFlag.connectionSession;
/** The length of a header without session fields. */
export const COMMAND_HEADER_BYTES = 4;
const DATABASE_AT = 2;
const ROUTING_EPOCH_AT = 3;
/**
 * A new shard's routing epoch (see `putRoutingEpoch`). Once the shard's routing epoch has changed, it never gets this
 * value again.
 */
export const FIRST_ROUTING_EPOCH = 1;

/** With `HeaderFlag.session` the session fields are left blank, and the caller fills them in with `putSessionFields`. */
export function beginCommand(w: ByteWriter, op: Op, headerFlags = 0): void {
  w.u8(op);
  w.u8(headerFlags);
  w.u16(0);
  if ((headerFlags & HeaderFlag.session) === 0) return;
  w.reserve(SESSION_FIELDS_BYTES);
  w.length += SESSION_FIELDS_BYTES;
}

/** Changes the database of the request that starts at `commandStart`. */
export function putDatabase(bytes: Uint8Array, commandStart: number, database: number): void {
  bytes[commandStart + DATABASE_AT] = database;
}

/** Sets `HeaderFlag.sliced` in the request that starts at `commandStart`. */
export function allowSlices(bytes: Uint8Array, commandStart: number): void {
  (bytes[commandStart + 1] as number) |= HeaderFlag.sliced;
}

export function isSliced(bytes: Uint8Array, commandStart: number): boolean {
  return ((bytes[commandStart + 1] as number) & HeaderFlag.sliced) !== 0;
}

/** Sets `HeaderFlag.streamed`. */
export function allowStreams(request: Uint8Array): void {
  (request[1] as number) |= HeaderFlag.streamed;
}

export function isStreamed(bytes: Uint8Array, commandStart: number): boolean {
  return ((bytes[commandStart + 1] as number) & HeaderFlag.streamed) !== 0;
}

/** Sets `HeaderFlag.noTouch`. */
export function markAsNoTouch(request: Uint8Array): void {
  (request[1] as number) |= HeaderFlag.noTouch;
}

export function isNoTouch(bytes: Uint8Array, commandStart: number): boolean {
  return ((bytes[commandStart + 1] as number) & HeaderFlag.noTouch) !== 0;
}

/** Sets `HeaderFlag.uncounted` on a single read. */
export function markAsUncounted(request: Uint8Array): void {
  (request[1] as number) |= HeaderFlag.uncounted;
}

export function isUncounted(bytes: Uint8Array, commandStart: number): boolean {
  return (
    ((bytes[commandStart + 1] as number) & HeaderFlag.uncounted) !== 0 && bytes[commandStart] === Op.callRead
  );
}

/** Sets `HeaderFlag.batch`. */
export function markAsBatch(request: Uint8Array): void {
  (request[1] as number) |= HeaderFlag.batch;
}

export function isBatch(bytes: Uint8Array, commandStart: number): boolean {
  return ((bytes[commandStart + 1] as number) & HeaderFlag.batch) !== 0;
}

/** Begins a call for some of the keys of `call`. Its result will be joined with others, so it has no `sliced` flag. */
export function beginPartOfCall(w: ByteWriter, call: Uint8Array): void {
  const start = w.length;
  w.bytes(call, 0, CALL_HEAD_BYTES);
  (w.buffer[start + 1] as number) &= ~HeaderFlag.sliced;
}

/** Copies `HeaderFlag.sliced` to a request that replaces `original`, and returns that request. */
export function slicedLike(original: Uint8Array, request: Uint8Array): Uint8Array {
  if (isSliced(original, 0)) allowSlices(request, 0);
  return request;
}

/** Whether the header of a command in a transaction has flags or a routing epoch, which only a request may have. */
export function hasRequestFields(bytes: Uint8Array, commandStart: number, allowedFlags = 0): boolean {
  return (
    ((bytes[commandStart + 1] as number) & ~(HeaderFlag.sliced | HeaderFlag.noTouch | allowedFlags)) !== 0 ||
    routingEpochOf(bytes, commandStart) !== 0
  );
}

export function databaseOf(bytes: Uint8Array, commandStart: number): number {
  return bytes[commandStart + DATABASE_AT] as number;
}

/**
 * Sets the request's routing epoch, a byte that lets a shard detect a request that was routed with an old shard map.
 * The request fails with STALE_MAP if the shard's own routing epoch is different. The value 0 skips this check
 * (docs/design/moving-keys.md#rerouting).
 */
export function putRoutingEpoch(bytes: Uint8Array, commandStart: number, routingEpoch: number): void {
  bytes[commandStart + ROUTING_EPOCH_AT] = routingEpoch;
}

export function routingEpochOf(bytes: Uint8Array, commandStart: number): number {
  return bytes[commandStart + ROUTING_EPOCH_AT] as number;
}

/** The position of the operands of the request that starts at `start`. */
export function operandsAt(bytes: Uint8Array, start: number): number {
  return start + COMMAND_HEADER_BYTES + sessionBytesOf(bytes[start + 1] as number);
}

function sessionBytesOf(flags: number): number {
  if ((flags & HeaderFlag.session) === 0) return 0;
  return (flags & SESSION_KINDS) === SESSION_KINDS ? 2 * SESSION_FIELDS_BYTES : SESSION_FIELDS_BYTES;
}

/**
 * Whether the write is a try of a blocking call whose client may look up what it took
 * (docs/design/clients.md#blocking-calls).
 */
export function hasCallSession(bytes: Uint8Array, commandStart: number): boolean {
  return ((bytes[commandStart + 1] as number) & SESSION_KINDS) === SESSION_KINDS;
}

/** Reads and checks a header, and leaves the reader at the operands. Throws `ShortBytesError`. */
export function readOp(reader: ByteReader): number {
  const op = reader.u8();
  const flags = reader.u8();
  if ((flags & SESSION_KINDS) !== 0 && (flags & HeaderFlag.session) === 0) throw malformed('no session');
  if (reader.u8() >= DATABASE_COUNT) throw malformed('database');
  reader.u8(); // any routing epoch is valid
  if ((flags & HeaderFlag.session) !== 0) reader.skip(sessionBytesOf(flags));
  return op;
}

// Operands. A request reads all of them before it changes anything, so a malformed one has no effect.

export function malformed(what: string): ShortBytesError {
  return new ShortBytesError(`command: ${what}`);
}

export function putKey(w: ByteWriter, source: Uint8Array, start = 0, end = source.length): void {
  w.u16(end - start);
  w.bytes(source, start, end);
}

export function putValue(w: ByteWriter, source: Uint8Array, start = 0, end = source.length): void {
  w.u32(end - start);
  w.bytes(source, start, end);
}

/** Skips a key, and returns where the key starts. Afterward, the reader's position is the key's end. */
export function readKey(reader: ByteReader): number {
  const length = reader.u16();
  reader.skip(length);
  return reader.position - length;
}

/** Skips a value, and returns where the value starts. Afterward, the reader's position is the value's end. */
export function readValue(reader: ByteReader): number {
  const length = reader.u32();
  reader.skip(length);
  return reader.position - length;
}

export function readFlag(reader: ByteReader): boolean {
  const flag = reader.u8();
  if (flag > 1) throw malformed(`flag ${flag}`);
  return flag === 1;
}

export function expectEnd(reader: ByteReader): void {
  if (reader.remaining !== 0) throw malformed(`${reader.remaining} bytes left over`);
}

// Calls.

/** The fields of a `Command` that the encoding needs. */
export interface CallTarget {
  readonly id: number;
  readonly isWrite: boolean;
}

export const COMMAND_ID_BYTES = 2;
/** The length of a call without session fields, up to its arguments. */
export const CALL_HEAD_BYTES = COMMAND_HEADER_BYTES + COMMAND_ID_BYTES;

/** Starts a call. Append the arguments next, without the command name, using `putValue`, `putWord` and `putNumber`. */
export function beginCall(w: ByteWriter, { id, isWrite }: CallTarget, headerFlags = 0): void {
  beginCommand(w, isWrite ? Op.call : Op.callRead, headerFlags);
  w.u16(id);
}

export function encodeCall(w: ByteWriter, command: CallTarget, args: Arguments, headerFlags = 0): void {
  beginCall(w, command, headerFlags);
  for (let at = 1; at < args.count; at++) putValue(w, args.bytes, args.start(at), args.end(at));
}

/** Appends an ASCII argument. */
export function putWord(w: ByteWriter, word: string): void {
  w.u32(word.length);
  w.latin1(word);
}

const digits = new Uint8Array(INT64_TEXT_BYTES_MAX);

/** Appends a safe integer, or any 64-bit bigint, as a decimal argument. */
export function putNumber(w: ByteWriter, value: number | bigint): void {
  putValue(w, digits, printInteger(value, digits));
}

// Sessions. Their fields identify a write, so that it is applied once even if it is sent again:
//
//   u64 session | u64 grantedMs | u32 owner | u16 distance to `previous`, or 0 | u48 sequence | u64 lowestPending

export const SESSION_FIELDS_BYTES = 36;
export const SEQUENCE_MAX = 2 ** 48 - 1;
const DISTANCE_AT = COMMAND_HEADER_BYTES + 20;
const DISTANCE_MAX = 0xffff;

/**
 * A shard keeps a session for at least this long after it has seen a grant time that is as late. Holders replace a
 * session after half of this time.
 */
export const SESSION_LIFETIME_MS = 600_000;
/** How far the grant time that a client claims may be ahead of the session clock without advancing it. */
export const GRANT_AHEAD_MS_MAX = 60_000;

export const SessionKind = { client: 0, node: 1, connection: 2 } as const;
export type SessionKind = (typeof SessionKind)[keyof typeof SessionKind];

/** All three fields together identify a session. */
export interface SessionGrant {
  /** A safe integer; never 0. */
  readonly session: number;
  /** The granting node's session clock (replication/host/session-clock.ts). */
  readonly grantedMs: number;
  /** Whose quota it uses: `ownerOf` its user, or any 30-bit number for a node's session. */
  readonly owner: number;
}

export function ownerOf(user: string): number {
  return hashBytes(encodeUtf8(user)) >>> 2;
}

/** Adds a session to a `closeSessions`. `isSettled` promises that none of its writes is still on its way. */
export function appendClosed(
  w: ByteWriter,
  kind: SessionKind,
  grant: SessionGrant,
  isSettled: boolean,
): void {
  w.u8(kind);
  w.u64(grant.session);
  w.u64(grant.grantedMs);
  w.u32(grant.owner);
  w.u8(Number(isSettled));
}

export function encodeExpireSessions(w: ByteWriter, floorMs: number): void {
  beginCommand(w, Op.expireSessions);
  w.u64(floorMs);
}

export interface SessionFields extends SessionGrant {
  /** The write's number within the session, starting at 1. */
  readonly sequence: number;
  /**
   * The client no longer waits for this shard's replies to writes with a sequence below this value. It is at most
   * `sequence`.
   */
  readonly lowestPending: number;
}

/** Decoded session fields. One object is reused, to avoid an allocation per command. */
export class SessionFieldsSlot implements SessionFields {
  session = 0;
  grantedMs = 0;
  owner = 0;
  sequence = 0;
  lowestPending = 0;
  /** The write that this one must not overtake, or 0. See `putPrevious`. */
  previous = 0;

  /** Reads the fields at the reader's position. Throws `ShortBytesError` when there are too few bytes. */
  read(reader: ByteReader): this {
    this.session = reader.u64();
    this.grantedMs = reader.u64();
    this.owner = reader.u32();
    const distance = reader.u16();
    this.sequence = reader.u16() * 2 ** 32 + reader.u32();
    this.previous = distance === 0 ? 0 : Math.max(0, this.sequence - distance);
    this.lowestPending = reader.u64();
    return this;
  }
}

/**
 * Makes the write at the start of `bytes` fail with `notApplied` unless the one that is `distance` sequence numbers earlier
 * has run or is below `lowestPending`. A greater distance than fits names a write in between, which only causes a retry.
 */
export function putPrevious(bytes: Uint8Array, distance: number): void {
  const stored = Math.min(distance, DISTANCE_MAX);
  bytes[DISTANCE_AT] = stored >>> 8;
  bytes[DISTANCE_AT + 1] = stored;
}

export function writeSessionFields(w: ByteWriter, fields: SessionFields): void {
  w.u64(fields.session);
  w.u64(fields.grantedMs);
  w.u32(fields.owner);
  w.u64(fields.sequence);
  w.u64(fields.lowestPending);
}

/** Removes the session fields of the request at `start` in place, and returns where the request then starts. */
export function dropSessionFields(bytes: Uint8Array, start: number): number {
  (bytes[start + 1] as number) &= ~HeaderFlag.session;
  bytes.copyWithin(start + SESSION_FIELDS_BYTES, start, start + COMMAND_HEADER_BYTES);
  return start + SESSION_FIELDS_BYTES;
}

/** Fills in the fields of a command that begins at `commandStart` and was encoded with `HeaderFlag.session`. */
export function putSessionFields(w: ByteWriter, commandStart: number, fields: SessionFields): void {
  const end = w.length;
  w.length = commandStart + COMMAND_HEADER_BYTES;
  writeSessionFields(w, fields);
  w.length = end;
}

/**
 * Appends a copy of the command `bytes[start, end)` with these session fields added. The original must have no session.
 */
export function appendWithSession(
  w: ByteWriter,
  bytes: Uint8Array,
  start: number,
  end: number,
  fields: SessionFields,
  headerFlags = 0,
): void {
  const commandStart = w.length;
  w.reserve(end - start + SESSION_FIELDS_BYTES);
  w.bytes(bytes, start, start + COMMAND_HEADER_BYTES);
  w.buffer[commandStart + 1] = (bytes[start + 1] as number) | HeaderFlag.session | headerFlags;
  w.length += SESSION_FIELDS_BYTES;
  w.bytes(bytes, start + COMMAND_HEADER_BYTES, end);
  putSessionFields(w, commandStart, fields);
}

/** Appends the command `bytes[start, end)` without its session's fields. */
export function appendWithoutSession(w: ByteWriter, bytes: Uint8Array, start: number, end: number): void {
  const commandStart = w.length;
  w.bytes(bytes, start, start + COMMAND_HEADER_BYTES);
  w.buffer[commandStart + 1] = (bytes[start + 1] as number) & ~(HeaderFlag.session | SESSION_KINDS);
  w.bytes(bytes, operandsAt(bytes, start), end);
}

export function hasSession(bytes: Uint8Array, commandStart: number): boolean {
  return ((bytes[commandStart + 1] as number) & HeaderFlag.session) !== 0;
}

// Transactions. Nested commands have no flags, because only the transaction itself has a session.

/** Added to the database of a watched key that has a stamp instead of a version. */
const STAMPED = 64;
const VERSION_BYTES = 8;
export const STAMP_BYTES = 21;
/** The command that manages a marker (watch-encoding.ts). */
export const MARKER_COMMAND_ID = 127;
/** Each nested command is prefixed with its u32 length. */
export const NESTED_LENGTH_BYTES = 4;
/**
 * A pseudo-database for passing a writer token in a transaction. The token identifies the one writer, such as an
 * import, that a read-only shard still accepts (docs/design/copies.md#read-only-clusters). It is sent as the version of
 * the first watched key, which is an empty key in this database.
 */
export const WRITER_DATABASE = 255;

/**
 * The API listeners reject a transaction with more commands than this. Applying it would block all other shards on
 * every node that has a replica of its shard.
 */
export const TRANSACTION_COMMANDS_MAX = 10_000;

/** Begins a transaction; `putWatchedKey` follows for each watched key, and then `beginNestedCommands`. */
export function beginTransaction(w: ByteWriter, watchCount: number, headerFlags = 0): void {
  beginCommand(w, Op.transaction, headerFlags);
  w.u32(watchCount);
}

/** `version` 0 means that the key is absent. */
export function putWatchedKey(w: ByteWriter, database: number, version: number, key: Uint8Array): void {
  w.u8(database);
  w.u64(version);
  putKey(w, key, 0, key.length);
}

/** A key of WATCH. Unlike a version, its stamp also shows changes that were undone again. */
export interface StampedKey {
  readonly database: number;
  readonly stamp: Uint8Array;
  readonly key: Uint8Array;
}

/** Like `putWatchedKey`. */
export function putStampedKey(w: ByteWriter, { database, stamp, key }: StampedKey): void {
  w.u8(STAMPED + database);
  w.bytes(stamp);
  putKey(w, key);
}

/** Whether a watched key that begins with this byte has a stamp. */
export function isStamped(firstByte: number | undefined): boolean {
  return firstByte !== undefined && firstByte >= STAMPED && firstByte < STAMPED + DATABASE_COUNT;
}

/** Returns views of the reader's bytes. Throws `ShortBytesError`. */
export function readStampedKey(r: ByteReader): StampedKey {
  const firstByte = r.u8();
  if (!isStamped(firstByte)) throw malformed('a key without a stamp');
  const stamp = r.view(STAMP_BYTES);
  return { database: firstByte - STAMPED, stamp, key: r.buffer.subarray(readKey(r), r.position) };
}

/** Skips a watched key of either form, like `readKey`. */
export function skipWatchedKey(reader: ByteReader): number {
  reader.skip(isStamped(reader.u8()) ? STAMP_BYTES : VERSION_BYTES);
  return readKey(reader);
}

/** Whether the request manages a marker. That changes no data, so it may run wherever a read may. */
export function isMarkerCall(bytes: Uint8Array, start: number, end: number): boolean {
  const at = operandsAt(bytes, start);
  return bytes[start] === Op.call && at + 2 <= end && bytes[at + 1] === MARKER_COMMAND_ID && bytes[at] === 0;
}

/**
 * Appends a writer token (see `WRITER_DATABASE`). It counts as a watched key, and must come before all other watched
 * keys.
 */
export function putWriter(w: ByteWriter, writer: number): void {
  putWatchedKey(w, WRITER_DATABASE, writer, EMPTY_BYTES);
}

/**
 * Whether the command `bytes[start, end)` is a write that a read-only cluster rejects. Such a cluster accepts only
 * internal writes and transactions that have a writer token.
 */
export function isClientWrite(bytes: Uint8Array, start: number, end: number): boolean {
  const op = bytes[start] as number;
  if (op !== Op.transaction) return isWriteOp(op) && op < Op.reap && !isMarkerCall(bytes, start, end);
  const at = operandsAt(bytes, start);
  return at + 4 >= end || readU32(bytes, at) === 0 || bytes[at + 4] !== WRITER_DATABASE;
}

/** Append the commands next (`appendCommand`), and then pass the returned position to `finishTransaction`. */
export function beginNestedCommands(w: ByteWriter): number {
  w.u32(0);
  return w.length;
}

/**
 * Finishes the transaction that begins at `start` and has `count` commands starting at `commandsAt`. Set `isRead` if
 * all commands are reads.
 */
export function finishTransaction(
  w: ByteWriter,
  start: number,
  commandsAt: number,
  count: number,
  isRead: boolean,
): void {
  w.putU32(commandsAt - 4, count);
  if (isRead) w.buffer[start] = Op.readTransaction;
}

/**
 * The position of the first nested command's length in the transaction `bytes[start, end)`. Returns `end` if the
 * transaction is malformed.
 */
export function nestedCommandsOf(bytes: Uint8Array, start: number, end: number): number {
  let at = operandsAt(bytes, start);
  if (at + 4 > end) return end;
  let watched = readU32(bytes, at);
  at += 4;
  for (; watched > 0; watched--) {
    at += 1 + (isStamped(bytes[at]) ? STAMP_BYTES : VERSION_BYTES);
    if (at + 2 > end) return end;
    at += 2 + (((bytes[at] as number) << 8) | (bytes[at + 1] as number));
  }
  return at + 4 <= end ? at + 4 : end;
}

// Scripts (docs/design/data.md#scripts). A script sent without its text must either be stored in the shard, or
// appear with its text elsewhere in the same transaction. The ACL rules are omitted if the script's user has all
// permissions.

const DIGEST_BYTES = 20;
/** Precedes a function's name. No number of keys can be this high. */
const FUNCTION_MARK = 0xffffffff;

export interface Script {
  /**
   * The SHA-1 digest of the text, as 20 characters of one byte each. A shard uses it as a name and doesn't verify it.
   */
  readonly digest: string;
  readonly text: Uint8Array;
  /** If set, the text is a library, and a request calls this function of it. */
  readonly functionName?: Uint8Array;
}

/** Begins a script. `putValue` follows for each key, and then for each argument. */
export function beginScript(
  w: ByteWriter,
  isRead: boolean,
  keyCount: number,
  argumentCount: number,
  script: Script,
  withText = true,
  headerFlags = 0,
): void {
  beginCommand(w, isRead ? Op.evalRead : Op.eval, headerFlags);
  putScript(w, script, withText);
  if (script.functionName !== undefined) {
    w.u32(FUNCTION_MARK);
    putValue(w, script.functionName);
  }
  w.u32(keyCount);
  w.u32(argumentCount);
}

/** Without the text, the command only extends how long the shard keeps a script that it already stores. */
export function encodeStoreScript(w: ByteWriter, script: Script, withText: boolean): void {
  beginCommand(w, Op.storeScript);
  putScript(w, script, withText);
}

function putScript(w: ByteWriter, { digest, text }: Script, withText: boolean): void {
  putDigest(w, digest);
  w.u8(withText ? 1 : 0);
  if (withText) putValue(w, text);
}

export function putDigest(w: ByteWriter, digest: string): void {
  for (let i = 0; i < DIGEST_BYTES; i++) w.u8(digest.charCodeAt(i));
}

/** Reads a digest, as in `Script`. Throws `ShortBytesError`. */
export function readDigest(reader: ByteReader): string {
  reader.skip(DIGEST_BYTES);
  return (recentDigests ??= new RecentTexts(DIGEST_BYTES)).decode(
    reader.buffer,
    reader.position - DIGEST_BYTES,
  );
}

let recentDigests: RecentTexts | undefined;

/** The position of `keyCount` in a script whose operands are `bytes[at, end)`. It may be past `end` if they are malformed. */
export function keyCountOfScriptAt(bytes: Uint8Array, at: number, end: number): number {
  const markAt = endOfScriptAt(bytes, at, end);
  return hasFunctionAt(bytes, markAt, end) ? markAt + 8 + readU32(bytes, markAt + 4) : markAt;
}

/** Reads the name of the function that may follow a script. */
export function readFunctionName(reader: ByteReader): string | undefined {
  if (!hasFunctionAt(reader.buffer, reader.position, reader.end)) return undefined;
  reader.skip(4);
  return decodeLatin1(reader.buffer, readValue(reader), reader.position);
}

function hasFunctionAt(bytes: Uint8Array, at: number, end: number): boolean {
  return at + 8 <= end && readU32(bytes, at) === FUNCTION_MARK;
}

/** Like `keyCountOfScriptAt`, but returns the position after the digest and the text. */
export function endOfScriptAt(bytes: Uint8Array, at: number, end: number): number {
  const textAt = at + DIGEST_BYTES + 1;
  if (textAt + 4 > end || bytes[textAt - 1] === 0) return textAt;
  return textAt + 4 + readU32(bytes, textAt);
}

/** Re-exported from `base`, because log entries are encoded the same way for every state machine. */
export {
  appendCommand,
  beginEntry,
  ENTRY_HEADER_BYTES,
  ENTRY_VERSION,
  finishEntry,
} from '../../foundation/base/index.js';

/** Whether the op runs a client's commands, so that the `work.*` settings apply to it. */
export function isSubjectToWorkSettings(op: number): boolean {
  return (
    isCall(op) ||
    isScript(op) ||
    isTransaction(op) ||
    op === Op.prepare ||
    op === Op.decide ||
    op === Op.readPart
  );
}

/** Whether a read needs no read index, and so doesn't wake a quiesced shard. The coordinator may repeat it indefinitely. */
export function acceptsAnyStaleness(op: number): boolean {
  return op === Op.readWithheld;
}

const COORDINATOR_OPS: readonly number[] = [
  Op.setOwnership,
  Op.readWithheld,
  Op.lowerWithheld,
  Op.readBatch,
  Op.compareCopy,
  Op.listCopy,
  Op.seal,
  Op.receive,
  Op.setRules,
  Op.setReadOnly,
  Op.setWorkLimits,
  Op.raiseVersion,
];

/**
 * Whether the coordinator (the meta group's leader) sends this op while it moves keys between shards. These ops never
 * come from clients, so nodes accept them even while a restore blocks client requests.
 */
export function isCoordinatorOp(op: number): boolean {
  return COORDINATOR_OPS.includes(op);
}
