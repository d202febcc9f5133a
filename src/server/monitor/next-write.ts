/** Judges whether a memory limit leaves room for the next write, whose size nobody knows (docs/decisions/0177-one-verdict.md). */
import { chargeOf } from '../../shard/store/index.js';

const SMALLEST_WRITE_BYTES = chargeOf(1, 1);
/** A few large collections make the average key far larger than a write, so a write counts as at most this part of a limit. */
const WRITE_RATIO_MAX = 1 / 64;
/** With this part of the limit free, a rejection says more about the write than about the memory. */
const REJECTED_RATIO_MAX = 1 / 4;

export interface Room {
  /** What is free or can be evicted. It is negative above the limit. */
  readonly freeBytes: number;
  readonly limitBytes: number;
  readonly usedBytes: number;
  readonly keys: number;
}

/** Whether a key of the average size wouldn't fit. */
export function lacksRoom(room: Room): boolean {
  return room.freeBytes < writeBytesOf(room);
}

/**
 * Returns how many bytes must be free before a write that has just been rejected may fit, or 0 if that write was
 * unusually large. `wholeBytes` is the limit of which the room's own is a share.
 */
export function neededAfterRejection(room: Room, wholeBytes = room.limitBytes): number {
  const usualBytes = Math.max(averageBytesOf(room), WRITE_RATIO_MAX * wholeBytes);
  const isUsual = room.freeBytes < Math.min(usualBytes, REJECTED_RATIO_MAX * wholeBytes);
  // Deleting one key is enough, even if it is a little smaller than the average.
  return isUsual ? room.freeBytes + writeBytesOf(room) / 2 : 0;
}

function writeBytesOf(room: Room): number {
  if (room.keys === 0) return 1;
  return Math.max(SMALLEST_WRITE_BYTES, Math.min(averageBytesOf(room), WRITE_RATIO_MAX * room.limitBytes));
}

function averageBytesOf({ usedBytes, keys }: Room): number {
  return usedBytes / Math.max(1, keys);
}
