/**
 * What WATCH learns about a key, and the call that manages a marker (docs/design/transactions.md#watch).
 *
 *   stamp:  u64 version or marker ID | u8 `StampKind` | u64 time of the WATCH in ms | u32 swap count of the database
 *   epochs: u64 time of the last rewind in ms | u32 swap count of each database
 */
import { ByteReader, type ByteWriter } from '../../foundation/base/index.js';
import {
  beginCall,
  DATABASE_COUNT,
  malformed,
  MARKER_COMMAND_ID,
  putDatabase,
  putNumber,
  putValue,
} from './command-encoding.js';

/** What the key was at WATCH. A missing key and a stream have a marker. */
export const StampKind = { version: 0, missing: 1, stream: 2 } as const;

export interface WatchStamp {
  /** The key's version, or the ID of its marker. */
  readonly value: number;
  readonly kind: number;
  /** In the shard's time. */
  readonly watchedMs: number;
  readonly swapCount: number;
}

export function putWatchStamp(w: ByteWriter, { value, kind, watchedMs, swapCount }: WatchStamp): void {
  w.u64(value);
  w.u8(kind);
  w.u64(watchedMs);
  w.u32(swapCount);
}

/** @throws ShortBytesError */
export function readWatchStamp(r: ByteReader): WatchStamp {
  const stamp = { value: r.u64(), kind: r.u8(), watchedMs: r.u64(), swapCount: r.u32() };
  if (stamp.kind > StampKind.stream) throw malformed('kind of a stamp');
  return stamp;
}

/**
 * Returns 0 if the stamp has no marker.
 * @throws ShortBytesError
 */
export function markerIdOf(stamp: Uint8Array): number {
  const { kind, value } = readWatchStamp(new ByteReader(stamp));
  return kind === StampKind.version ? 0 : value;
}

/** The events that change a shard's keys without giving them new versions. */
export interface WatchEpochs {
  /** When the shard, or one from which it has taken over keys, was last rewound. 0 if never. */
  readonly rewoundMs: number;
  /** How often each database was swapped. All shards that have slots agree on this. */
  readonly swapCounts: readonly number[];
}

/** The epochs of a shard that has the keys of all these shards. */
export function latestEpochsOf(all: readonly WatchEpochs[]): WatchEpochs {
  return {
    rewoundMs: Math.max(0, ...all.map(({ rewoundMs }) => rewoundMs)),
    swapCounts: Array.from({ length: DATABASE_COUNT }, (_, database) =>
      Math.max(0, ...all.map(({ swapCounts }) => swapCounts[database] as number)),
    ),
  };
}

export function putWatchEpochs(w: ByteWriter, { rewoundMs, swapCounts }: WatchEpochs): void {
  w.u64(rewoundMs);
  for (const count of swapCounts) w.u32(count);
}

/** @throws ShortBytesError */
export function readWatchEpochs(r: ByteReader): WatchEpochs {
  return { rewoundMs: r.u64(), swapCounts: Array.from({ length: DATABASE_COUNT }, () => r.u32()) };
}

/** `create` returns the key's stamp as bytes, and creates no marker if the key no longer needs one. The others return OK. */
export const MarkerAction = { create: 0, renew: 1, remove: 2 } as const;
export type MarkerAction = (typeof MarkerAction)[keyof typeof MarkerAction];

export interface MarkerName {
  readonly database: number;
  readonly key: Uint8Array;
  /** A random safe integer other than 0. */
  readonly id: number;
}

/** `w` must be empty. `owner` is a u32 that stands for the user, whose markers share a limit. */
export function encodeMarkerCall(w: ByteWriter, action: MarkerAction, marker: MarkerName, owner = 0): void {
  beginCall(w, { id: MARKER_COMMAND_ID, isWrite: true });
  putDatabase(w.buffer, 0, marker.database);
  putValue(w, marker.key);
  for (const number of [action, marker.id, owner]) putNumber(w, number);
}
