/**
 * Encoding of results, which is used from the state machine up to the client's connection, and between nodes.
 *
 *   u8 tag, then:  ok, nil: nothing        int: i64           bytes: u32 length + bytes
 *                  array: u32 count + results                 text: u8 length + ASCII (a status such as `string`)
 *                  error: u8 KvError       failed: u8 reason number, u16 length + UTF-8 message, u32 leader's node id
 *   reply: u32 length + a reply in RESP3, of a script
 *   messages: u32 length + what a script published (script-messages.ts), and then its reply
 *
 * `error` comes from the state machine: the command was applied and refused. `failed` comes from the cluster: the
 * command was not applied, or it is unknown whether it was.
 */
import {
  ERROR_REASONS,
  writeU32,
  type ByteReader,
  type ByteWriter,
  type ErrorReason,
  type NodeId,
} from '../../base/index.js';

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
  messages: 9,
} as const;
export type Tag = (typeof Tag)[keyof typeof Tag];

/** Numbers are sent on the wire, and must never be reused. */
export const KvError = {
  notInteger: 1,
  overflow: 2,
  wrongType: 3,
  malformed: 4,
  tooLarge: 5,
  invalidExpire: 6,
  /** The value, or the amount to add, is not a decimal number. */
  notFloat: 7,
  /** The sum is infinite. */
  infinite: 8,
  /** The session has ended, or must not begin. Not applied. */
  sessionExpired: 9,
  /** There are too many sessions, or too many replies kept for this one. Not applied. */
  sessionsFull: 10,
  /** The client reported that it no longer waits for this write. Whether it was applied is not known any more. */
  sequenceAnswered: 11,
  /** The write was applied before, but its reply was too long to be kept. */
  replyNotKept: 12,
  /** The shard's log has not reached the cluster version that has this command. Not applied. */
  notServedYet: 13,
  /** The results of a transaction are too long together. A write was applied all the same, a read was not run. */
  transactionTooLarge: 14,
  /** A command of a script has a key of another shard. */
  keyOfOtherShard: 16,
  noSuchKey: 21,
  /** The value would not fit into the shard's budget. Not applied. */
  outOfMemory: 22,
  /** The request exceeded its budget of steps. Not applied. */
  tooMuchWork: 23,
  /** The eviction policy doesn't count how often keys are used. */
  frequencyNotCounted: 24,
  /** Nobody knows when a key was used last. */
  idleTimeNotMeasured: 25,
  /** The request exceeded its budget of memory. Not applied. */
  tooMuchMemory: 26,
  /** The request exceeded a budget that was reduced because of the requests before it (work/work-debt.ts). Not applied. */
  shardBusy: 27,
  /** A value is too long for LCS or DIGEST. Not applied. */
  valueTooLong: 28,
  /** The request has the digest of a script that the shard doesn't store. Not applied. */
  scriptMissing: 29,
  /** The write would take its key's prefix above the memory limit of a rule. Not applied. */
  prefixFull: 30,
  /** The shard is read-only. Not applied. */
  readOnly: 57,
  /** Applying the request threw, and an operator turned it into this error (`quorate shard skip`). Not applied. */
  skipped: 58,
} as const;
export type KvError = (typeof KvError)[keyof typeof KvError];

export function putInt(w: ByteWriter, value: number): void {
  w.u8(Tag.int);
  if (value >= 0) w.u64(value);
  else w.i64(BigInt(value));
}

export function putBigInt(w: ByteWriter, value: bigint): void {
  w.u8(Tag.int);
  w.i64(value);
}

export function putBytes(w: ByteWriter, source: Uint8Array, start = 0, end = source.length): void {
  w.u8(Tag.bytes);
  w.u32(end - start);
  w.bytes(source, start, end);
}

export function putArray(w: ByteWriter, count: number): void {
  w.u8(Tag.array);
  w.u32(count);
}

/** Tag and length of a script's reply. */
export const REPLY_HEAD_BYTES = 5;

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
  w.utf8(text);
}

export function putError(w: ByteWriter, error: KvError): void {
  w.u8(Tag.error);
  w.u8(error);
}

/** `leader` is the node to try instead; 0 when unknown. */
export function putFailed(w: ByteWriter, reason: ErrorReason, message: string, leader: NodeId): void {
  w.u8(Tag.failed);
  w.u8(ERROR_REASONS[reason].number);
  w.string16(message);
  w.u32(leader);
}

/** Moves the reader past one result. */
export function skipResult(reader: ByteReader): void {
  const tag = reader.u8();
  switch (tag) {
    case Tag.ok:
    case Tag.nil:
      return;
    case Tag.int:
      reader.skip(8);
      return;
    case Tag.bytes:
    case Tag.reply:
      reader.skip(reader.u32());
      return;
    case Tag.array: {
      const count = reader.u32();
      for (let i = 0; i < count; i++) skipResult(reader);
      return;
    }
    case Tag.text:
      reader.skip(reader.u8());
      return;
    case Tag.error:
      reader.skip(1);
      return;
    case Tag.failed:
      reader.skip(1);
      reader.skip(reader.u16());
      reader.skip(4);
      return;
    case Tag.messages:
      reader.skip(reader.u32());
      skipResult(reader);
      return;
    default:
      throw new RangeError(`unknown result tag ${tag}`);
  }
}
