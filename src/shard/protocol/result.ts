/**
 * The encoding of command results. Results keep this form from the state machine to the client's connection, including
 * between nodes.
 *
 *   u8 tag, then:
 *     ok, nil, nullArray: nothing             int: i64                bytes: u32 length + bytes
 *     array, set: u32 count | result…         map: u32 count | (result key | result value)…
 *     pairs: like map. Clients get an array of pairs in RESP3, and a flat array in RESP2.
 *     table: like map. Clients get a map in RESP3, and an array of pairs in RESP2.
 *     text: u8 length + ASCII, a status such as `string`              double: u8 length + ASCII, as Redis prints it
 *     error: u8 KvError | for `KvError.other`: u16 length + Redis' error text | [link | u8, see `KeysApart`]
 *     failed: u8 reason number | u16 length + UTF-8 message | u32 leader's node id
 *     reply: u32 length + a script's reply in RESP3
 *     verbatim: u16 length + text for people. Only scripts get it.
 *     unacknowledged: the result of a pop, such as LPOP. The pop can be undone until the node that the client is
 *       connected to confirms delivery. The gateway removes this tag.
 *     stream: u32 node | u64 id | u32 size, the handle of a long result that this node has yet to send
 *       (docs/design/requests.md#long-replies). The size is 0 if the result is produced as it is read. The node is 0
 *       if the client's node joins the result from several others.
 *
 * `error` comes from the state machine, which processed the command and returned an error. `failed` comes from the
 * cluster: the command was not applied, or its outcome is unknown.
 */
import {
  ByteReader,
  decodeLatin1,
  ERROR_REASONS,
  putLink,
  readLink,
  copyInto,
  writeU32,
  type ByteWriter,
  type ErrorReason,
  type LinkedKeys,
  type NodeId,
} from '../../foundation/base/index.js';
import { INT64_TEXT_BYTES_MAX, printInteger } from './arguments.js';
import { formatDouble } from '../compute/index.js';

export const Tag = {
  ok: 0,
  nil: 1,
  int: 2,
  bytes: 3,
  array: 4,
  text: 5,
  error: 6,
  failed: 7,
  reply: 8,
  double: 10,
  map: 11,
  set: 12,
  nullArray: 13,
  pairs: 14,
  table: 15,
  verbatim: 16,
  unacknowledged: 21,
  stream: 22,
} as const;
export type Tag = (typeof Tag)[keyof typeof Tag];

/** The state machine's errors. These numbers are sent on the wire, and must never be reused. */
export const KvError = {
  notInteger: 1,
  overflow: 2,
  wrongType: 3,
  malformed: 4,
  tooLarge: 5,
  /** Any error without a dedicated number. Its text follows. */
  other: 6,
  /** The value, or the amount to add, is not a decimal number. */
  notFloat: 7,
  /** The sum is infinite. */
  infinite: 8,
  /**
   * The session has expired or is closed (shard/kv/sessions/sessions.ts). Not applied, unless by an earlier attempt.
   */
  sessionExpired: 9,
  /** The session or its user has no room for another session or stored reply. Not applied. */
  sessionsFull: 10,
  /**
   * The client had reported that it no longer waits for this write, so the shard has forgotten whether it was applied.
   */
  sequenceAcknowledged: 11,
  /** The write was applied earlier, but there was no space to store its reply. */
  replyDropped: 12,
  /** The shard's log has not reached the cluster version that has this command. Not applied. */
  notServedYet: 13,
  /** A transaction's combined results are too large. Not applied. */
  transactionTooLarge: 14,
  /** The value would grow beyond the limit. */
  stringTooLong: 17,
  /** RESTORE without REPLACE found the key. */
  keyExists: 18,
  noSuchKey: 21,
  /** The value would not fit into the shard's budget. Not applied. */
  outOfMemory: 22,
  /** The request did more work than its budget allows (shard/compute/work-budget.ts). Not applied. */
  tooMuchWork: 23,
  /** The eviction policy doesn't count how often keys are used. */
  frequencyNotCounted: 24,
  /** The time of a key's last access isn't tracked. */
  idleTimeNotMeasured: 25,
  /** The request exceeded its memory budget. Not applied. */
  tooMuchMemory: 26,
  /** Like `tooMuchWork`, but the budget was lower than usual because of earlier requests' work. Not applied. */
  shardBusy: 27,
  /** A value is too long for LCS or DIGEST. Not applied. */
  valueTooLong: 28,
  /** The request has the digest of a script that the shard doesn't store. Not applied. */
  scriptMissing: 29,
  /** The write would exceed the memory limit of a prefix rule. Not applied. */
  prefixFull: 30,
  /** A script built a string or table beyond the fixed limit on its size. Not applied. */
  luaValueTooLarge: 31,
  /** Like `outOfMemory`, but the budget is the largest that a shard can have. Not applied. */
  shardFull: 32,
  /** Like `outOfMemory`, but the nodes may have memory for a larger budget. Not applied. */
  shareExceeded: 33,
  /** The request would grow the shard beyond its entry's ceiling (`Op.setCeiling`). Not applied. */
  lowMemory: 34,
  /** The write would store a lease beyond its entry's limit (`Op.limitLeases`). Not applied. */
  leasesFull: 35,
  /** The write would take the results of `idempotent` calls beyond their limit. Not applied. */
  resultsFull: 39,
  /** The shard is read-only. Not applied. */
  readOnly: 57,
  /** Applying the request threw an exception, and an operator skipped it (`quorate shard skip`). Not applied. */
  skipped: 58,
  /** The write removes and returns data, and there is no space to store its reply. Not applied. */
  repliesFull: 65,
  /** No write with this sequence number has taken effect, and none ever will. */
  notApplied: 66,
  /** Like `repliesFull`, but for the shard's unacknowledged pops. Only a node's session gets it. Not applied. */
  popsFull: 67,
  /** The shard no longer accepts this attempt of a resumable connection, whose client has to resume. Not applied. */
  fenced: 68,
  /** Like `sessionExpired`, for the session of a resumable connection. */
  connectionEnded: 69,
  /** The shard can't store a resumable connection's reply: a read's is too long, or a `decide` has no room. Not applied. */
  notStored: 70,
  /** A resent command has had no effect, and can't run now, because later commands may have run. */
  notResent: 71,
  /** From the gateway: the request needs a single shard, but some of its keys have moved to another. Not applied. */
  severalShards: 80,
  /** From the leader's gateway: clients that have waited longer get the elements. Not applied, and never sent to a client. */
  othersWaiting: 81,
  /** A cross-shard transaction has locked one of the request's keys. Not applied. */
  locked: 90,
  /** The request has keys in several shards, and exceeds a limit for cross-shard requests. Not applied. */
  tooLargeAcrossShards: 91,
  /** The shard has too many unfinished cross-shard transactions. Not applied. */
  transactionsFull: 92,
  /** The shard can't know whether a watched key has changed. Not applied. */
  watchLost: 100,
  /** The shard or the user has too many markers for WATCH. Not applied. */
  markersFull: 101,
} as const;
export type KvError = (typeof KvError)[keyof typeof KvError];

/**
 * Fails a command, before it has changed anything, with an error that depends on the shard's state. It doesn't extend
 * `Error`, since capturing a stack trace would cost more than running the command.
 */
export class Rejection {
  constructor(readonly error: KvError) {}
}

export const WRONG_TYPE = new Rejection(KvError.wrongType);
export const PREFIX_FULL = new Rejection(KvError.prefixFull);
export const RESULTS_FULL = new Rejection(KvError.resultsFull);
export const LEASES_FULL = new Rejection(KvError.leasesFull);
export const LOW_MEMORY = new Rejection(KvError.lowMemory);
export const REPLY_TOO_LARGE = new Rejection(KvError.tooLarge);

/** A command's outcome: it succeeded, returned an error, definitely wasn't applied, or may have been applied. */
export const Outcome = { ok: 0, error: 1, failed: 2, unknown: 3 } as const;
export type Outcome = (typeof Outcome)[keyof typeof Outcome];

/** The outcome of a command that failed for this reason. */
export function outcomeOf(reason: ErrorReason): Outcome {
  return reason === 'OUTCOME_UNKNOWN' || reason === 'INTERNAL' ? Outcome.unknown : Outcome.failed;
}

/**
 * A request with a longer result is rejected, and changes nothing. Otherwise an MGET's result could be a thousand times
 * as large as its request. Every front end can deliver a write's result of this size.
 */
export const RESULT_BYTES_MAX = 64 * 1024 * 1024;
/** The limit for a request with `HeaderFlag.sliced`, if the shard has enough memory (`CommandContext.replyBytesMax`). */
export const SLICED_RESULT_BYTES_MAX = 256 * 1024 * 1024;
/** A result that is sent in slices may take this fraction of the memory. Every replica keeps a write's. */
const SLICED_REPLY_SHARE = 1 / 4;
const ERROR_TEXT_BYTES_MAX = 1024;

export function putOk(w: ByteWriter): void {
  w.u8(Tag.ok);
}

export function putNil(w: ByteWriter): void {
  w.u8(Tag.nil);
}

/** The null that RESP2 sends in place of an array. */
export function putNullArray(w: ByteWriter): void {
  w.u8(Tag.nullArray);
}

/** `value` is a safe integer, or any 64-bit bigint. */
export function putInt(w: ByteWriter, value: number | bigint): void {
  w.u8(Tag.int);
  if (typeof value === 'number') w.u64(value);
  else w.i64(value);
}

const doubleDigits = new Uint8Array(INT64_TEXT_BYTES_MAX);

export function putDouble(w: ByteWriter, value: number): void {
  w.u8(Tag.double);
  if (value !== 0 && Number.isSafeInteger(value)) {
    const start = printInteger(value, doubleDigits);
    w.u8(doubleDigits.length - start);
    return w.bytes(doubleDigits, start);
  }
  const text = formatDouble(value);
  w.u8(text.length);
  w.latin1(text);
}

export function putBytes(w: ByteWriter, source: Uint8Array, start = 0, end = source.length): void {
  w.reserve(5 + end - start);
  const { buffer, length } = w;
  buffer[length] = Tag.bytes;
  writeU32(buffer, length + 1, end - start);
  copyInto(buffer, length + 5, source, start, end);
  w.length = length + 5 + end - start;
}

/** A bulk string with ASCII `text`. */
export function putString(w: ByteWriter, text: string): void {
  w.u8(Tag.bytes);
  w.u32(text.length);
  w.latin1(text);
}

/** Starts an array; `count` results follow. */
export function putArray(w: ByteWriter, count: number): void {
  w.u8(Tag.array);
  w.u32(count);
}

/** Starts a set; `count` results follow. */
export function putSet(w: ByteWriter, count: number): void {
  w.u8(Tag.set);
  w.u32(count);
}

/** Starts a map; `count` pairs of results follow. */
export function putMap(w: ByteWriter, count: number): void {
  w.u8(Tag.map);
  w.u32(count);
}

/** Starts a list of `count` pairs of results, such as members with their scores. */
export function putPairs(w: ByteWriter, count: number): void {
  w.u8(Tag.pairs);
  w.u32(count);
}

/** Starts a map whose `count` pairs stay pairs in RESP2, as in the reply of XREAD. */
export function putTable(w: ByteWriter, count: number): void {
  w.u8(Tag.table);
  w.u32(count);
}

/** Tag and count of an array or a table. */
export const ARRAY_HEAD_BYTES = 5;

/** Begins the reply of a script, to be appended by the caller; returns the position for `endReply`. */
export function beginReply(w: ByteWriter): number {
  w.u8(Tag.reply);
  w.u32(0);
  return w.length;
}

export function endReply(w: ByteWriter, begunAt: number): void {
  writeU32(w.buffer, begunAt - 4, w.length - begunAt);
}

/** `text` is ASCII of at most 255 characters. */
export function putText(w: ByteWriter, text: string): void {
  w.u8(Tag.text);
  w.u8(text.length);
  w.latin1(text);
}

export function putError(w: ByteWriter, error: KvError): void {
  w.u8(Tag.error);
  w.u8(error);
}

/** `text` starts with Redis' error code. Each character is one byte. */
export function putErrorText(w: ByteWriter, text: string): void {
  const length = Math.min(text.length, ERROR_TEXT_BYTES_MAX);
  putError(w, KvError.other);
  w.u16(length);
  for (let i = 0; i < length; i++) w.u8(text.charCodeAt(i));
}

/**
 * Fails a whole request because its script needs keys of another shard. The gateway has the linked keys moved together,
 * and runs the request again. If that isn't possible, the client gets only the text.
 */
export function putKeysApart(w: ByteWriter, { text, link, wasTogether }: KeysApart): void {
  putErrorText(w, text);
  putLink(w, link);
  w.u8(Number(wasTogether));
}

export interface KeysApart {
  readonly text: string;
  readonly link: LinkedKeys;
  /** True if the linked keys already were in one slot, so that placing them won't help. */
  readonly wasTogether: boolean;
}

/** Reads the result of `putKeysApart`. Returns null for any other result. */
export function readKeysApart(bytes: Uint8Array, start: number, end: number): KeysApart | null {
  if (bytes[start] !== Tag.error || bytes[start + 1] !== KvError.other) return null;
  const reader = new ByteReader(bytes, start + 2, end);
  const text = readErrorText(reader);
  return reader.remaining === 0 ? null : { text, link: readLink(reader), wasTogether: reader.u8() === 1 };
}

/** Reads the text that follows `KvError.other`. */
export function readErrorText(reader: ByteReader): string {
  return decodeLatin1(reader.view(reader.u16()));
}

/** `leader` is the node to try instead; 0 when unknown. */
export function putFailed(w: ByteWriter, reason: ErrorReason, message: string, leader: NodeId): void {
  w.u8(Tag.failed);
  w.u8(ERROR_REASONS[reason].number);
  w.string16(message);
  w.u32(leader);
}

/** Whether the result that begins at `start` is the error `locked`. */
export function isLockedResult(bytes: Uint8Array, start: number): boolean {
  return bytes[start] === Tag.error && bytes[start + 1] === KvError.locked;
}

/** Whether the result is a session error which means that the command wasn't applied. */
export function isSessionRejection(bytes: Uint8Array, start: number): boolean {
  if (bytes[start] !== Tag.error) return false;
  const error = bytes[start + 1];
  return (
    error === KvError.sessionExpired ||
    error === KvError.sessionsFull ||
    error === KvError.repliesFull ||
    error === KvError.popsFull ||
    error === KvError.notApplied
  );
}

/** Whether a node may resend a command in a session after this result. */
export function mayBeResent(bytes: Uint8Array, start: number): boolean {
  if (bytes[start] !== Tag.error) return false;
  return bytes[start + 1] === KvError.notStored || isSessionRejection(bytes, start);
}

/** Moves the reader past one result. */
export function skipResult(reader: ByteReader): void {
  for (let missing = 1; missing > 0; missing--) missing += skipHead(reader);
}

/** Moves the reader past one element, or past the head of a collection. Returns how many results that contains. */
export function skipHead(reader: ByteReader): number {
  const tag = reader.u8();
  switch (tag) {
    case Tag.ok:
    case Tag.nil:
    case Tag.nullArray:
      break;
    case Tag.int:
      reader.skip(8);
      break;
    case Tag.bytes:
    case Tag.reply:
      reader.skip(reader.u32());
      break;
    case Tag.array:
    case Tag.set:
    case Tag.map:
    case Tag.pairs:
    case Tag.table:
      return reader.u32() * resultsIn(tag);
    case Tag.text:
    case Tag.double:
      reader.skip(reader.u8());
      break;
    case Tag.error:
      if (reader.u8() === KvError.other) reader.skip(reader.u16());
      break;
    case Tag.failed:
      reader.skip(1);
      reader.skip(reader.u16());
      reader.skip(4);
      break;
    case Tag.stream:
      reader.skip(STREAM_HANDLE_BYTES - 1);
      break;
    default:
      throw new RangeError(`unknown result tag ${tag}`);
  }
  return 0;
}

// Long results.

/** The limit on a result that is sent in slices, in a shard or node with this much memory. 0 means unlimited memory. */
export function slicedReplyBytesMaxOf(
  memoryBytes: number,
  leastBytes = RESULT_BYTES_MAX,
  mostBytes = SLICED_RESULT_BYTES_MAX,
): number {
  return Math.max(leastBytes, Math.min(mostBytes, (memoryBytes || Infinity) * SLICED_REPLY_SHARE));
}

export interface StreamHandle {
  readonly node: NodeId;
  readonly id: number;
  /** See `ResultSource.heldBytes`. */
  readonly wholeBytes: number;
}

export const STREAM_HANDLE_BYTES = 17;

export function putStreamHandle(w: ByteWriter, { node, id, wholeBytes }: StreamHandle): void {
  w.u8(Tag.stream);
  w.u32(node);
  w.u64(id);
  w.u32(wholeBytes);
}

export function readStreamHandle(bytes: Uint8Array, start: number): StreamHandle {
  const reader = new ByteReader(bytes, start + 1);
  return { node: reader.u32(), id: reader.u64(), wholeBytes: reader.u32() };
}

/** The memory that the receiver of a result has to hold. A joined stream includes the pieces that weren't streamed. */
export function heldBytesOf(bytes: Uint8Array, start: number, end: number): number {
  return end - start + (bytes[start] === Tag.stream ? readStreamHandle(bytes, start).wholeBytes : 0);
}

/** Whether a result with this tag consists of a 32-bit length and that many bytes. */
export function isStringTag(tag: number): boolean {
  return tag === Tag.bytes || tag === Tag.reply;
}

/** How many results each item of a collection with this tag has. 0 if the tag isn't a collection's. */
export function resultsIn(tag: number): number {
  if (tag === Tag.array || tag === Tag.set) return 1;
  return tag === Tag.map || tag === Tag.pairs || tag === Tag.table ? 2 : 0;
}

/** Tracks the nesting of a result that is read one head or element at a time. */
export class ResultWalk {
  /** For each open collection, its tag and the number of results that it still lacks. */
  private readonly tags: number[] = [Tag.array];
  private readonly missing = [1];

  get isDone(): boolean {
    return this.missing.length === 0;
  }

  /** If the next result would begin a pair, the tag of its collection. Otherwise -1. */
  get pairTag(): number {
    const depth = this.missing.length - 1;
    return (this.missing[depth] as number) % 2 === 0 ? (this.tags[depth] as number) : -1;
  }

  /** Call this after reading an element, or the head of a collection that contains `count` results. */
  step(tag: number, count: number): void {
    const { tags, missing } = this;
    (missing[missing.length - 1] as number)--;
    if (count > 0) {
      tags.push(tag);
      missing.push(count);
    }
    while (missing.length > 0 && missing[missing.length - 1] === 0) {
      tags.pop();
      missing.pop();
    }
  }
}

/** Whether the result of a blocking command's try has anything that the command took. */
export function hasTaken(bytes: Uint8Array, start: number): boolean {
  const tag = bytes[start];
  return tag !== Tag.nil && tag !== Tag.nullArray && tag !== Tag.error && tag !== Tag.failed;
}

/** How far a read has got. `needs_time`: see `Kv.read`. `paused`: call `continueRead`, with the command and `out` unchanged. */
export type ReadStatus = 'done' | 'needs_time' | 'paused';
