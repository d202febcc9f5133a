/**
 * The requests of a cross-shard transaction (docs/design/transactions.md#across-shards). Operands by op:
 *
 *   prepare:             id | u8 flags | u64 map version | u32 primary | part
 *   decide:              id | u8 flags | u64 map version | u16 count | u32 participant… | part
 *   finish:              id | u8 isCommitted
 *   resolveTransaction:  id                         forget: id…
 *   readPart:            [u16 shard count] | part   validate: stamp
 *   withRemoteKeys, readWithRemoteKeys, only inside a part:
 *                        u32 length | remoteKeys | u32 count | own key… | request
 *                        With `HeaderFlag.batch`, the request is a part of `eval`s, and its result is an array.
 *
 *   id:     u64 coordinator | u64 sequence
 *   part:   (u32 length | request)…                 fills the rest of the enclosing request
 *   stamp:  u64 version | u64 untilMs | u8 isWholeShard | u32 lock…
 *   remoteKeys: a part that consists of `import-key` calls (see `beginWithRemoteKeys`)
 *   own key: u8 database | key
 *
 * A part is the share of the transaction that one shard runs. Its requests are calls, scripts or transactions, with no
 * flags set in their headers. The part's result is an array with the result of each request. A request fails if it
 * returns an error, or if it is a transaction that returns nil because a watched key has changed. The part then has no
 * effect, and its result is just that error or nil.
 */
import {
  readU32,
  type ByteReader,
  type ByteWriter,
  type GroupId,
  type MapVersion,
} from '../../foundation/base/index.js';
import {
  beginCommand,
  HeaderFlag,
  isStreamed,
  malformed,
  NESTED_LENGTH_BYTES,
  Op,
  operandsAt,
  putKey,
  putValue,
} from './command-encoding.js';
import { readStreamHandle, STREAM_HANDLE_BYTES, type StreamHandle } from './result.js';

export interface TransactionId {
  /**
   * The id of the process that runs the transaction, which is called its coordinator. Each process picks its id at
   * random.
   */
  readonly coordinator: number;
  /**
   * Increases with each attempt. It is based on the current time in microseconds, so different coordinators have
   * similar sequences.
   */
  readonly sequence: number;
}

export const PartFlag = {
  /** The whole transaction only reads. */
  read: 1,
  /** The leader holds the request while its keys are locked, instead of rejecting it. */
  waits: 2,
  /** The transaction has already locked the keys with an earlier `prepare`. */
  holdsLocks: 4,
  /**
   * The part stores elements popped from a queue, as LMOVE does. It may exceed memory limits, so that workers can still
   * empty a queue when memory is full.
   */
  drains: 8,
  /** All requests of the batch have the same keys in this shard, so it waits for locks as long as one request would. */
  sameKeys: 16,
  /** The part's calls and transactions only lock the keys that they may use. Those are then read with `readPart`. */
  locksOnly: 32,
  /** The `decide` has the replies to store for resumable connections in place of a part (connection-encoding.ts). */
  replies: 64,
  /** With `replies`: they are `(session fields | value result)…`, for the sessions of gRPC clients. */
  ofClients: 128,
} as const;

export interface PartHead {
  readonly id: TransactionId;
  /** `PartFlag`s. */
  readonly flags: number;
  /**
   * The version of the coordinator's shard map. If a map is at least this new and doesn't list one of the participating
   * shards, then that shard no longer exists.
   */
  readonly mapVersion: MapVersion;
}

/** The size limit for the values that a cross-shard command reads or writes outside the shard that runs it. */
export const REMOTE_KEY_BYTES_MAX = 16 * 1024 * 1024;

const ID_BYTES = 16;
const HEAD_BYTES = ID_BYTES + 9;

export function putTransactionId(w: ByteWriter, { coordinator, sequence }: TransactionId): void {
  w.u64(coordinator);
  w.u64(sequence);
}

export function readTransactionId(reader: ByteReader): TransactionId {
  return { coordinator: reader.u64(), sequence: reader.u64() };
}

function putPartHead(w: ByteWriter, { id, flags, mapVersion }: PartHead): void {
  putTransactionId(w, id);
  w.u8(flags);
  w.u64(mapVersion);
}

export function readPartHead(reader: ByteReader): PartHead {
  const head = { id: readTransactionId(reader), flags: reader.u8(), mapVersion: reader.u64() };
  if (head.flags >= PartFlag.ofClients && (head.flags & PartFlag.replies) === 0)
    throw malformed('flags of a part');
  return head;
}

/**
 * Starts a `prepare`. Call `appendCommand` next for each request. The result is the part's result, the error `locked`,
 * or an int if the coordinator should retry.
 */
export function beginPrepare(w: ByteWriter, head: PartHead, primary: GroupId): void {
  beginCommand(w, Op.prepare);
  putPartHead(w, head);
  w.u32(primary);
}

/**
 * Starts a `decide`, which commits the transaction in its primary shard (the shard that records the outcome). Call
 * `appendCommand` next for each request. If there are no requests, the primary shard commits the part that it has
 * prepared.
 *
 * If the transaction commits, the result is an array with the result of each request. Any other result means that it
 * didn't commit. If a request failed, the result is that request's error or nil. If the transaction had already been
 * aborted, the result is an int: the highest sequence that can no longer commit in this shard
 * (`ShardTransactions.floor`). If a gRPC client's session rejects its request or already has its reply, the result is bytes
 * that hold that error or reply.
 */
export function beginDecide(w: ByteWriter, head: PartHead, participants: readonly GroupId[]): void {
  beginCommand(w, Op.decide);
  putPartHead(w, head);
  putShards(w, participants);
}

/**
 * Starts a `readPart`. Call `appendCommand` next for each request. The result is the part's failure, or
 * `array [the part's result, the encoded ReadStamp, handle…]`.
 *
 * Unless `shardCount` is 0, the request has `HeaderFlag.streamed`, and that many shards share the limit on a whole result.
 * Beyond its share, the part's commands return streams, also inside a transaction. Their handles are repeated at the end,
 * where `handlesOfPart` finds them without parsing the rest.
 */
export function beginReadPart(w: ByteWriter, shardCount = 0): void {
  beginCommand(w, Op.readPart, shardCount === 0 ? 0 : HeaderFlag.streamed);
  if (shardCount !== 0) w.u16(shardCount);
}

/** The handles in the result `bytes[start, end)` of a `readPart` that succeeded. */
export function handlesOfPart(bytes: Uint8Array, start: number, end: number): StreamHandle[] {
  const handles: StreamHandle[] = [];
  for (let left = readU32(bytes, start + 1) - 2; left > 0; left--)
    handles.push(readStreamHandle(bytes, end - left * STREAM_HANDLE_BYTES));
  return handles;
}

export function putShards(w: ByteWriter, shards: readonly GroupId[]): void {
  w.u16(shards.length);
  for (const shard of shards) w.u32(shard);
}

export function readShards(reader: ByteReader): GroupId[] {
  const shards: GroupId[] = [];
  for (let left = reader.u16(); left > 0; left--) shards.push(reader.u32());
  return shards;
}

/** The result is OK, even if the shard has no such part. */
export function encodeFinish(w: ByteWriter, id: TransactionId, isCommitted: boolean): void {
  beginCommand(w, Op.finish);
  putTransactionId(w, id);
  w.u8(isCommitted ? 1 : 0);
}

/** The result is 1 if the transaction is committed, or 0 if it never will be. */
export function encodeResolveTransaction(w: ByteWriter, id: TransactionId): void {
  beginCommand(w, Op.resolveTransaction);
  putTransactionId(w, id);
}

/** Drops commit records. All their participants must have finished. */
export function encodeForget(w: ByteWriter, ids: readonly TransactionId[]): void {
  beginCommand(w, Op.forget);
  for (const id of ids) putTransactionId(w, id);
}

/**
 * Starts a request that also uses remote keys, which are copies of keys from other shards. The caller appends the
 * request. The result is `array(2) [the request's result, bytes]`. The bytes encode a part whose requests write the
 * changed remote keys back to their own shards.
 * @param remoteKeys A part that consists of `import-key` calls.
 */
export function beginWithRemoteKeys(
  w: ByteWriter,
  isRead: boolean,
  remoteKeys: Uint8Array,
  ownKeys: readonly { readonly database: number; readonly bytes: Uint8Array }[],
): void {
  beginCommand(w, isRead ? Op.readWithRemoteKeys : Op.withRemoteKeys);
  putValue(w, remoteKeys);
  w.u32(ownKeys.length);
  for (const { database, bytes } of ownKeys) {
    w.u8(database);
    putKey(w, bytes);
  }
}

/** The `PartFlag`s of a `prepare` or `decide`, or 0 if the request is truncated. */
export function partFlagsOf(bytes: Uint8Array, start: number, end: number): number {
  const at = operandsAt(bytes, start) + ID_BYTES;
  return at < end ? (bytes[at] as number) : 0;
}

/** Reads the `TransactionId.coordinator` of a `prepare`, without validating the request. */
export function coordinatorOf(prepare: Uint8Array): number {
  const at = operandsAt(prepare, 0);
  return readU32(prepare, at) * 2 ** 32 + readU32(prepare, at + 4);
}

/** Whether the `finish` at `bytes[start]` ends the transaction of this `prepare`. */
export function isFinishOf(prepare: Uint8Array, bytes: Uint8Array, start: number): boolean {
  const prepareAt = operandsAt(prepare, 0);
  const finishAt = operandsAt(bytes, start);
  for (let i = ID_BYTES - 1; i >= 0; i--) if (prepare[prepareAt + i] !== bytes[finishAt + i]) return false;
  return true;
}

/** Returns null if the `finish` is malformed. */
export function finishedIdOf(bytes: Uint8Array, start: number, end: number): TransactionId | null {
  const at = operandsAt(bytes, start);
  const u64At = (from: number): number => readU32(bytes, from) * 2 ** 32 + readU32(bytes, from + 4);
  return at + ID_BYTES > end ? null : { coordinator: u64At(at), sequence: u64At(at + 8) };
}

/** Whether the request is a `prepare` or `decide` of a transaction that only reads. */
export function isStepOfRead(bytes: Uint8Array, start: number, end: number): boolean {
  const op = bytes[start];
  return (op === Op.prepare || op === Op.decide) && (partFlagsOf(bytes, start, end) & PartFlag.read) !== 0;
}

/** Where the part of a `prepare`, `decide` or `readPart` begins. It may be past `end` if the request is malformed. */
export function partAt(bytes: Uint8Array, start: number, end: number): number {
  const at = operandsAt(bytes, start);
  if (bytes[start] === Op.readPart) return isStreamed(bytes, start) ? at + 2 : at;
  const countAt = at + HEAD_BYTES;
  if (bytes[start] === Op.prepare || countAt + 2 > end) return countAt + 4;
  if ((partFlagsOf(bytes, start, end) & PartFlag.replies) !== 0) return end;
  return countAt + 2 + 4 * (((bytes[countAt] as number) << 8) | (bytes[countAt + 1] as number));
}

/** Visits the requests of a part or transaction in `bytes[at, end)`. Stops at the first truncated request. */
export function forEachNested(
  bytes: Uint8Array,
  at: number,
  end: number,
  visit: (bytes: Uint8Array, start: number, end: number) => void,
): void {
  while (at + NESTED_LENGTH_BYTES < end) {
    const start = at + NESTED_LENGTH_BYTES;
    at = start + readU32(bytes, at);
    if (at <= end && at > start) visit(bytes, start, at);
  }
}

/** Returns a `Map` key for a database and a key of at most `KEY_BYTES_MAX` bytes. */
export function keyIdOf(database: number, bytes: Uint8Array, start: number, end: number): string {
  return (
    String.fromCharCode(database) +
    (Reflect.apply(String.fromCharCode, null, bytes.subarray(start, end)) as string)
  );
}
