/**
 * Encoding of the command `changes`, which reads a shard's change feed for a watch, and of its result
 * (docs/decisions/0048-watch.md).
 *
 *   operands:  u8 start | position | u8 flags | u16 count | (u8 isPrefix | key)…
 *   result:    bytes: u8 status | position | (u8 kind | u8 name | [u8 database] | position | key | u8 hasValue | [value])…
 *   position:  u64 index | u64 term | u64 version
 *
 * Events have their database only if the changes of all databases are wanted.
 */
import { ByteReader, type ByteWriter } from '../../base/index.js';
import { beginCommand, Op, putKey } from '../encoding/command-encoding.js';
import type { EventKind, EventName } from './feed-events.js';
import { FEED_START, type FeedPosition } from './feed.js';

/** Where the read begins. Only `position` uses the position in the operands. */
export const ChangesStart = { position: 0, newest: 1, oldest: 2 } as const;

export const ChangesFlag = { withValues: 1, allDatabases: 2 } as const;

export const ChangesStatus = {
  /** More events follow behind the result's position. */
  more: 0,
  /** The position is the newest one. */
  end: 1,
  /** Events between those of the result and its position are missing. */
  resync: 2,
} as const;
export type ChangesStatus = (typeof ChangesStatus)[keyof typeof ChangesStatus];

/** The keys whose changes are wanted. */
export interface ChangesFilter {
  readonly prefixes: readonly Uint8Array[];
  readonly keys: readonly Uint8Array[];
  readonly withValues: boolean;
  /** Default: only database 0. */
  readonly allDatabases?: boolean;
}

export interface Change {
  readonly kind: EventKind;
  readonly name: EventName;
  readonly database: number;
  /** The position behind this change. */
  readonly position: FeedPosition;
  readonly key: Uint8Array;
  /** Null if it was not asked for, is large, isn't a string, or was replaced since. */
  readonly value: Uint8Array | null;
}

export interface Changes {
  readonly status: ChangesStatus;
  readonly position: FeedPosition;
  readonly changes: readonly Change[];
}

export function encodeChanges(
  w: ByteWriter,
  from: FeedPosition | 'newest' | 'oldest',
  { prefixes, keys, withValues, allDatabases = false }: ChangesFilter,
): void {
  beginCommand(w, Op.changes);
  w.u8(typeof from === 'string' ? ChangesStart[from] : ChangesStart.position);
  putPosition(w, typeof from === 'string' ? FEED_START : from);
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
  return { status, position, changes };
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
