/**
 * Encoding of a normal log entry, which is the same for every state machine:
 *
 *   u8 version (1) | u64 timestampMs | u32 count | (u32 length | command)… | [wall offset]
 *   wall offset:  u64 aheadMs | [u64 lagMs | u8 isEstimated]
 *
 * `timestampMs` comes from the leader's log clock, which follows the cluster's time but never goes backward
 * (replication/group/log-clock.ts). An entry without commands only advances the group's time. The wall offset is left
 * out as far as its fields are zero, which they are unless clocks have been wrong.
 */
import { ByteWriter, readU32, ShortBytesError, writeU32, type ByteReader } from './bytes.js';
import type { ShardMs } from './ids.js';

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
export function finishEntry(w: ByteWriter, timestampMs: ShardMs, count: number): void {
  const high = Math.floor(timestampMs / 4294967296);
  w.putU32(1, high);
  w.putU32(5, timestampMs - high * 4294967296);
  w.putU32(9, count);
}

/** How a shard's time differs from the wall clock (docs/design/time.md#a-shards-time). */
export interface WallOffset {
  /** How far the shard's time plus `lagMs` is ahead of the wall clock. It shrinks to 0 over time. */
  readonly aheadMs: number;
  /** How far the shard's time stays behind the cluster's. It never decreases. */
  readonly lagMs: number;
  /** Whether the shard took writes while the cluster's time was only estimated, so that `lagMs` may be too low. */
  readonly isEstimated: boolean;
}

export const NO_WALL_OFFSET: WallOffset = { aheadMs: 0, lagMs: 0, isEstimated: false };
export const WALL_OFFSET_BYTES_MAX = 17;

export function hasWallOffset({ aheadMs, lagMs, isEstimated }: WallOffset): boolean {
  return aheadMs !== 0 || lagMs !== 0 || isEstimated;
}

/** The shard's time minus the wall-clock time. It may be negative. */
export function aheadOfWallMsOf({ aheadMs, lagMs }: WallOffset): number {
  return aheadMs - lagMs;
}

export function putWallOffset(w: ByteWriter, { aheadMs, lagMs, isEstimated }: WallOffset): void {
  w.u64(aheadMs);
  if (lagMs === 0 && !isEstimated) return;
  w.u64(lagMs);
  w.u8(isEstimated ? 1 : 0);
}

/**
 * Reads the rest of `r` as the wall offset of a shard whose time is `timestampMs`.
 * @throws ShortBytesError
 */
export function readWallOffset(r: ByteReader, timestampMs: ShardMs): WallOffset {
  if (r.remaining === 0) return NO_WALL_OFFSET;
  const aheadMs = r.u64();
  const [lagMs, flag] = r.remaining === 0 ? [0, 0] : [r.u64(), r.u8()];
  const wallMs = timestampMs + lagMs - aheadMs;
  if (r.remaining !== 0 || flag > 1 || wallMs < 0 || !Number.isSafeInteger(timestampMs + lagMs))
    throw new ShortBytesError('wall offset');
  return { aheadMs, lagMs, isEstimated: flag === 1 };
}

/** Returns a copy of the entry that also records the offset. */
export function withWallOffset(data: Uint8Array, offset: WallOffset): Uint8Array {
  const w = new ByteWriter(data.length + WALL_OFFSET_BYTES_MAX);
  w.bytes(data);
  const { aheadMs, lagMs, isEstimated } = offset;
  putWallOffset(w, { aheadMs: Math.min(aheadMs, entryStampMs(data) + lagMs), lagMs, isEstimated });
  return w.view();
}

/** Changes the timestamp of an encoded entry in place. */
export function stampEntry(data: Uint8Array, timestampMs: ShardMs): void {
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
export function entryStampMs(data: Uint8Array): ShardMs {
  return data.length < ENTRY_HEADER_BYTES ? 0 : readU32(data, 1) * 4294967296 + readU32(data, 5);
}
