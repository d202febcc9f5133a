/**
 * Encoding of a normal log entry, which is the same for every state machine:
 *
 *   u8 version (1) | u64 timestampMs | u32 count | (u32 length | command)… | [u64 aheadOfWallMs]
 *
 * `timestampMs` comes from the leader's log clock, which follows the wall clock but never goes backward
 * (group/log-clock.ts). An entry without commands only advances the group's time. `aheadOfWallMs` is there only while
 * the log clock is ahead of the leader's wall clock.
 */
import { ByteWriter, readU32, writeU32 } from './bytes.js';

export const ENTRY_VERSION = 1;
export const ENTRY_HEADER_BYTES = 13;

/**
 * The largest encoded command that a node accepts: 64 MiB of arguments (`limits.commandBytesMax`) plus their lengths.
 * This limit and the next one stay below the frame limit of the links between nodes.
 */
export const ENCODED_COMMAND_BYTES_MAX = 70 * 1024 * 1024;
/** The largest entry that a leader appends. It allows for the largest command plus its session fields and headers. */
export const APPENDED_ENTRY_BYTES_MAX = 72 * 1024 * 1024;

/** Starts an entry in an empty writer. `finishEntry` fills in the timestamp and count later. */
export function beginEntry(w: ByteWriter): void {
  w.u8(ENTRY_VERSION);
  w.u64(0);
  w.u32(0);
}

/** Appends one encoded command. */
export function appendCommand(w: ByteWriter, command: Uint8Array, start: number, end: number): void {
  w.u32(end - start);
  w.bytes(command, start, end);
}

/** Fills in the timestamp and count of the entry in the writer. */
export function finishEntry(w: ByteWriter, timestampMs: number, count: number): void {
  const high = Math.floor(timestampMs / 4294967296);
  w.putU32(1, high);
  w.putU32(5, timestampMs - high * 4294967296);
  w.putU32(9, count);
}

/** Returns a copy of the entry that also records how far the log clock is ahead of the wall clock. */
export function withWallClock(data: Uint8Array, aheadOfWallMs: number): Uint8Array {
  const w = new ByteWriter(data.length + 8);
  w.bytes(data);
  w.u64(Math.min(Math.round(aheadOfWallMs), entryStampMs(data)));
  return w.view();
}

/** Changes the timestamp of an encoded entry in place. */
export function stampEntry(data: Uint8Array, timestampMs: number): void {
  const high = Math.floor(timestampMs / 4294967296);
  writeU32(data, 1, high);
  writeU32(data, 5, timestampMs - high * 4294967296);
}

/** Whether one of an encoded entry's commands starts with this byte. */
export function hasCommand(data: Uint8Array, op: number): boolean {
  let left = data.length < ENTRY_HEADER_BYTES ? 0 : readU32(data, 9);
  for (let at = ENTRY_HEADER_BYTES; left > 0 && at + 4 < data.length; at += 4 + readU32(data, at), left--)
    if (data[at + 4] === op) return true;
  return false;
}

/** Returns an encoded entry's timestamp, or 0 for an empty entry. */
export function entryStampMs(data: Uint8Array): number {
  return data.length < ENTRY_HEADER_BYTES ? 0 : readU32(data, 1) * 4294967296 + readU32(data, 5);
}
