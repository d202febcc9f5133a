/** Judges whether a memory limit leaves room for the next write, whose size nobody knows (docs/design/cluster.md#health). */
import type { Kv } from '../../shard/kv/index.js';
import { chargeOf, chargeOfItem, Item } from '../../shard/store/index.js';

const SMALLEST_WRITE_BYTES = chargeOf(1, 1);
/** A few huge keys make the average far larger than a write, so the average alone counts only up to this part of a limit. */
const WRITE_RATIO_MAX = 1 / 64;
/** With this part of the limit free, a rejection says more about the write than about the memory. */
const REJECTED_RATIO_MAX = 1 / 4;
/** Fewer large values than this are exceptions, and say nothing about the next write. */
const USUAL_KEYS_MIN = 3;
/** Bounds the search for a prefix's keys among the other keys of a shard to a few milliseconds. */
const SEARCHED_KEYS_MAX = 32_768;

export interface Room {
  /** What is free or can be evicted. It is negative above the limit. */
  readonly freeBytes: number;
  readonly limitBytes: number;
  readonly usedBytes: number;
  readonly keys: number;
}

/**
 * Whether a key of the usual size wouldn't fit. `findWrites` returns the result of `findWriteSizes`. It is called only
 * if the room has a few dozen keys at most, and is almost full.
 */
export function lacksRoom(room: Room, findWrites: () => readonly number[]): boolean {
  if (room.freeBytes < writeBytesOf(room)) return true;
  if (room.keys < USUAL_KEYS_MIN || room.freeBytes >= averageBytesOf(room)) return false;
  const writes = findWrites();
  const tooLarge = writes.filter((bytes) => bytes > room.freeBytes).length;
  return tooLarge >= USUAL_KEYS_MIN && tooLarge > writes.length / 2;
}

/** For each of the room's keys that a bounded search finds, the size of a write like the one that made it. */
export function findWriteSizes(kv: Kv, room: Room, isInRoom: (item: Item) => boolean): number[] {
  const item = new Item();
  const sizes: number[] = [];
  let [cursor, searched] = [0, 0];
  const visit = (): void => {
    searched++;
    // A large collection grows by small writes.
    if (isInRoom(item)) sizes.push(item.forest === null ? chargeOfItem(item) : SMALLEST_WRITE_BYTES);
  };
  do cursor = kv.sweep(cursor, item, visit);
  while (cursor !== 0 && sizes.length < room.keys && searched < SEARCHED_KEYS_MAX);
  return sizes;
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
