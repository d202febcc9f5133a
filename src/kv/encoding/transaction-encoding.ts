/**
 * Encoding of transactions: several commands of one shard that run one after the other, with nothing between them, if
 * the watched keys still have the versions that a client saw.
 *
 *   u64 wallMs | u32 watchCount | (u8 database | u64 version | key)… | u32 commandCount | (u32 length | command)…
 *
 * `wallMs` is 0, or the leader's wall clock when the shard's time is ahead of it (relative-expiry.ts).
 * The commands have no flags: only the transaction itself has a session. With `readTransaction` all of them are reads.
 *
 * The first watched key may have the database 255 and no bytes. Then its version is the token of a writer, and it is compared with the
 * writer of the read-only shard (docs/decisions/0057-read-only-cluster.md).
 */
import { EMPTY_BYTES, readU32, type ByteWriter } from '../../base/index.js';
import { beginCommand, isWriteOp, Op, putKey } from './command-encoding.js';
import { operandsAt } from './session-fields.js';

const WALL_CLOCK_BYTES = 8;
/** u8 database | u64 version. */
const WATCHED_FIXED_BYTES = 9;
/** Each command follows its u32 length. */
export const NESTED_LENGTH_BYTES = 4;

/** The database of the watched key that stands for the writer. */
export const WRITER_DATABASE = 255;

/** A longer transaction is refused by the front ends, since it would hold up all other shards of the replicas. */
export const TRANSACTION_COMMANDS_MAX = 10_000;

/** Begins a transaction; `putWatchedKey` follows for each watched key, and then `beginNestedCommands`. */
export function beginTransaction(w: ByteWriter, watchCount: number, headerFlags = 0): void {
  beginCommand(w, Op.transaction, headerFlags);
  w.u64(0);
  w.u32(watchCount);
}

/** `version` 0 means that the key is absent. */
export function putWatchedKey(
  w: ByteWriter,
  database: number,
  version: number,
  key: Uint8Array,
  start = 0,
  end = key.length,
): void {
  w.u8(database);
  w.u64(version);
  putKey(w, key, start, end);
}

/** Counts as a watched key, and must be the first. */
export function putWriter(w: ByteWriter, writer: number): void {
  putWatchedKey(w, WRITER_DATABASE, writer, EMPTY_BYTES);
}

/** Whether the command `bytes[start, end)` is a write that a read-only cluster refuses: neither internal, nor of a writer. */
export function isClientWrite(bytes: Uint8Array, start: number, end: number): boolean {
  const op = bytes[start] as number;
  if (op !== Op.transaction) return isWriteOp(op) && op < Op.reap;
  const at = operandsAt(bytes, start) + WALL_CLOCK_BYTES;
  return at + 4 >= end || readU32(bytes, at) === 0 || bytes[at + 4] !== WRITER_DATABASE;
}

/** To be followed by the commands (`appendCommand`) and `finishTransaction`, which gets the returned position. */
export function beginNestedCommands(w: ByteWriter): number {
  w.u32(0);
  return w.length;
}

/**
 * Ends the transaction that began at `start`, with `count` commands from `commandsAt` on. `isRead`: all of them are
 * reads.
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
 * The position of the first nested command's length in the transaction `bytes[start, end)`, which may be malformed: then
 * it is `end`.
 */
export function nestedCommandsOf(bytes: Uint8Array, start: number, end: number): number {
  let at = operandsAt(bytes, start) + WALL_CLOCK_BYTES;
  if (at + 4 > end) return end;
  let watched = readU32(bytes, at);
  at += 4;
  for (; watched > 0 && at + WATCHED_FIXED_BYTES + 2 <= end; watched--) {
    at += WATCHED_FIXED_BYTES;
    at += 2 + (((bytes[at] as number) << 8) | (bytes[at + 1] as number));
  }
  return watched === 0 && at + 4 <= end ? at + 4 : end;
}

export function isTransaction(op: number): boolean {
  return op === Op.transaction || op === Op.readTransaction;
}
