/**
 * Encoding of the command `changes`, which reads a shard's change feed for a watch, and of its result
 * (docs/design/reads.md#watches).
 *
 *   operands:  u8 start | position | u64 epoch | u8 flags | u16 count | (u8 isPrefix | key)…
 *   result:    bytes: u8 status | position | u64 epoch | u8 hasPrepared | [u64 oldestMs | u64 newestMs] | [migration]
 *                     | (u8 kind | u8 name | [u8 database] | position | key | u8 hasValue | [value])…
 *   migration: u64 attempt | u64 epoch | u16 shareBefore | u16 shareAfter | position
 *   position:  u64 index | u64 term | u64 version
 *
 * Events include their database only if the watch covers all databases.
 *
 * An epoch is a version number for key ownership, and a slot migration's `attempt` is
 * the epoch at which it was attempted. The epoch in the operands says how far the watch has read: the watch has passed
 * a slot migration if and only if that slot migration's `attempt` is lower than this epoch. The epoch in the result is
 * the shard's current epoch.
 */
import {
  ByteReader,
  hasKey,
  slotCountOf,
  type ByteWriter,
  type MapVersion,
  type OwnedKeys,
} from '../../../foundation/base/index.js';
import { beginCommand, Op, putKey } from '../../protocol/index.js';
import type { EventKind, EventName } from './feed-events.js';
import { FEED_START, type FeedPosition } from './feed.js';

/**
 * Where the read starts. Slot migrations divide the feed into sections. `oldest` and `newest` are the start and the end
 * of the section that the watch is in.
 */
export const ChangesStart = { position: 0, newest: 1, oldest: 2 } as const;

export const ChangesFlag = { withValues: 1, allDatabases: 2 } as const;

export const ChangesStatus = {
  /** More events follow after the result's position. */
  more: 0,
  /** The position is the newest one. */
  end: 1,
  /** Some changes aren't reported. They come after the returned events and up to the returned position. */
  resync: 2,
  /** The next event is a slot migration of watched keys. */
  slotMigration: 3,
  /** Like `end`, but watched keys may already be changing in another shard. */
  sealed: 4,
  /** The events after the given position are no longer retained, or the position belongs to a different history. */
  gone: 5,
} as const;
export type ChangesStatus = (typeof ChangesStatus)[keyof typeof ChangesStatus];

/** Selects the keys whose changes are returned. */
export interface ChangesFilter {
  readonly prefixes: readonly Uint8Array[];
  readonly keys: readonly Uint8Array[];
  readonly withValues: boolean;
  /** Default: only database 0. */
  readonly allDatabases?: boolean;
}

/** Whether keys that match the filter may be in every shard, so that the watch has to read all shards. */
export function spansAllShards({ prefixes, allDatabases }: ChangesFilter): boolean {
  return prefixes.length > 0 || allDatabases === true;
}

/**
 * Measures how much of the watched key space is in a shard that owns `owned`. For a watch that spans all shards, this
 * is the shard's number of slots. Otherwise it is the number of watched keys in the shard. The shares of all shards add
 * up to a constant, so a watch can check that it has missed no shard.
 */
export function watchedShare(filter: ChangesFilter, owned: OwnedKeys): number {
  if (spansAllShards(filter)) return slotCountOf(owned);
  return filter.keys.filter((key) => hasKey(owned, 0, key, 0, key.length)).length;
}

export interface WatchedSlotMigration {
  /** See `KeysChange`. */
  readonly attempt: MapVersion;
  readonly epoch: MapVersion;
  /** The shard's `watchedShare` before and after the slot migration. */
  readonly shareBefore: number;
  readonly shareAfter: number;
  /** The position after the slot migration. */
  readonly position: FeedPosition;
}

export interface Change {
  readonly kind: EventKind;
  readonly name: EventName;
  readonly database: number;
  /** The position after this change. */
  readonly position: FeedPosition;
  readonly key: Uint8Array;
  /** Null if the value wasn't requested, is large, isn't a string, or has since been replaced or migrated. */
  readonly value: Uint8Array | null;
}

/**
 * When the oldest and the newest of a shard's unfinished cross-shard writes were prepared, according to the timestamps
 * in the shard's log.
 */
export interface PreparedTimes {
  readonly oldestMs: number;
  readonly newestMs: number;
}

export interface Changes {
  readonly status: ChangesStatus;
  readonly position: FeedPosition;
  readonly epoch: MapVersion;
  /**
   * Null if the shard has no prepared cross-shard writes. Such a write may already have been acknowledged to its
   * client, although its changes aren't in the feed yet.
   */
  readonly prepared: PreparedTimes | null;
  /** Null unless the status is `slotMigration`. */
  readonly slotMigration: WatchedSlotMigration | null;
  readonly changes: readonly Change[];
}

export function encodeChanges(
  w: ByteWriter,
  from: FeedPosition | 'newest' | 'oldest',
  { prefixes, keys, withValues, allDatabases = false }: ChangesFilter,
  epoch: MapVersion = 0,
): void {
  beginCommand(w, Op.changes);
  w.u8(typeof from === 'string' ? ChangesStart[from] : ChangesStart.position);
  putPosition(w, typeof from === 'string' ? FEED_START : from);
  w.u64(epoch);
  w.u8((withValues ? ChangesFlag.withValues : 0) | (allDatabases ? ChangesFlag.allDatabases : 0));
  w.u16(prefixes.length + keys.length);
  for (const [i, bytes] of [...prefixes, ...keys].entries()) {
    w.u8(i < prefixes.length ? 1 : 0);
    putKey(w, bytes);
  }
}

/** Reads a result that has the tag `bytes`. Keys and values are views of `bytes`. Throws `ShortBytesError`. */
export function decodeChanges(bytes: Uint8Array, start: number, end: number, allDatabases = false): Changes {
  const reader = new ByteReader(bytes, start, end);
  reader.skip(5); // tag and length
  const status = reader.u8() as ChangesStatus;
  const position = readPosition(reader);
  const epoch = reader.u64();
  const prepared = reader.u8() === 0 ? null : { oldestMs: reader.u64(), newestMs: reader.u64() };
  const slotMigration = status === ChangesStatus.slotMigration ? readSlotMigration(reader) : null;
  const changes: Change[] = [];
  while (reader.remaining > 0) {
    changes.push({
      kind: reader.u8() as EventKind,
      name: reader.u8() as EventName,
      database: allDatabases ? reader.u8() : 0,
      position: readPosition(reader),
      key: readView(reader, reader.u16()),
      value: reader.u8() === 0 ? null : readView(reader, reader.u32()),
    });
  }
  return { status, position, epoch, prepared, slotMigration, changes };
}

export function putSlotMigration(w: ByteWriter, slotMigration: WatchedSlotMigration): void {
  w.u64(slotMigration.attempt);
  w.u64(slotMigration.epoch);
  w.u16(slotMigration.shareBefore);
  w.u16(slotMigration.shareAfter);
  putPosition(w, slotMigration.position);
}

function readSlotMigration(r: ByteReader): WatchedSlotMigration {
  return {
    attempt: r.u64(),
    epoch: r.u64(),
    shareBefore: r.u16(),
    shareAfter: r.u16(),
    position: readPosition(r),
  };
}

export function putPosition(w: ByteWriter, { index, term, version }: FeedPosition): void {
  w.u64(index);
  w.u64(term);
  w.u64(version);
}

export function readPosition(reader: ByteReader): FeedPosition {
  return { index: reader.u64(), term: reader.u64(), version: reader.u64() };
}

function readView(reader: ByteReader, length: number): Uint8Array {
  reader.skip(length);
  return reader.buffer.subarray(reader.position - length, reader.position);
}
