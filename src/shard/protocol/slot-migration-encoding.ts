/**
 * The commands that the coordinator sends to shards during a slot migration, and their
 * results. See docs/design/moving-keys.md#slot-migrations. Each attempt at a slot migration has its own number, the epoch.
 * Near the end of the copy, the source shard is sealed: it stops serving the keys that move.
 *
 *   setOwnership:  ownership (foundation/base/ownership.ts)
 *                  result: array [int epoch, int isDropping, int unacknowledgedCount, int hasSameKeys,
 *                          int sessionFloorMs, int aheadOfWallMs] (`OwnershipStatus`)
 *   readBatch:     u64 epoch | u64 token | u32 copyBytesMax | record… (from the results of the next two commands)
 *                  result: a batch as bytes, or nil if this replica can't continue the copy
 *   compareCopy:   u64 epoch | offer…
 *                  result: the offers that the target can't match as bytes, or nil if the attempt can't succeed
 *   listCopy:      u64 epoch | u64 cursor
 *                  result: u64 next cursor and a `listed` record for each orphaned key as bytes, or nil likewise
 *   seal:          u64 epoch | u8 maySeparate
 *                  result: int `MigrationOutcome`
 *   receive:       u64 epoch | u64 number | u8 isLast | [summary] | record…
 *                  result: int `MigrationOutcome`, or once the last `receive` has been applied, as bytes:
 *                          counts | i64 aheadOfWallMs
 *   dropOrphans:   nothing
 *                  result: int 1 if more orphaned keys (keys that the shard stores but doesn't own) are left
 *
 *   batch:    u64 token | u8 `BatchState` | u32 copied bytes | u32 copied keys | u16 ratio
 *             | [i64 aheadOfWallMs | summary] | record…
 *   summary:  u64 lastVersion | u64 timestampMs | u64 clockUs | counts | links (foundation/base/linked-keys.ts)
 *             | fences (connection-encoding.ts) | epochs (watch-encoding.ts) | amounts (withheld-encoding.ts)
 *   counts:   u64 keys for each database | u32 sum of their versions
 *   record:   u32 length | u8 `RecordKind` | u8 database | key
 *             | [u64 version | u64 expiryMs | u8 type | u8 usage (shard/store/eviction/use-rates.ts) | value, or edit…]
 *   marker:   a record whose key is followed by u64 id | u32 owner | u8 isSet (state/key-watches.ts)
 *   offer:    a record whose key is followed by u64 version | u32 digest | u32 digest
 *   edit:     u8 `Edit` | its operands
 *             or, as a short form of `insert`: u8 length (below `Edit.insert`) | the bytes to insert into the tree
 */
import {
  ByteReader,
  type ByteWriter,
  putLinks,
  putOwnership,
  readLinks,
  type LinkedKeys,
  type MapVersion,
  type Ownership,
} from '../../foundation/base/index.js';
import { beginCommand, DATABASE_COUNT, malformed, Op, putKey, readKey } from './command-encoding.js';
import { Tag } from './result.js';
import { putFences, readFences, type Fence } from './connection-encoding.js';
import { putWatchEpochs, readWatchEpochs, type WatchEpochs } from './watch-encoding.js';
import { putAmounts, readAmounts, type RuleAmounts } from './withheld-encoding.js';

/** Counts the keys that move to another shard. */
export class KeyCounts {
  readonly keys: number[] = new Array<number>(DATABASE_COUNT).fill(0);
  /** The sum of the keys' versions, modulo 2^32. Used to detect a copy that missed a change. */
  versionSum = 0;

  get keyCount(): number {
    return this.keys.reduce((sum, count) => sum + count, 0);
  }

  keysIn(database: number): number {
    return this.keys[database] as number;
  }

  count(database: number, version: number, change: 1 | -1): void {
    this.keys[database] = this.keysIn(database) + change;
    this.versionSum = (this.versionSum + change * (version >>> 0)) >>> 0;
  }

  add(other: KeyCounts): this {
    other.keys.forEach((count, database) => (this.keys[database] = this.keysIn(database) + count));
    this.versionSum = (this.versionSum + other.versionSum) >>> 0;
    return this;
  }

  equals(other: KeyCounts): boolean {
    return this.versionSum === other.versionSum && this.keys.every((count, i) => count === other.keys[i]);
  }

  encode(w: ByteWriter): void {
    for (const count of this.keys) w.u64(count);
    w.u32(this.versionSum);
  }

  /** @throws ShortBytesError */
  static read(r: ByteReader): KeyCounts {
    const keyCounts = new KeyCounts();
    for (let database = 0; database < DATABASE_COUNT; database++) keyCounts.keys[database] = r.u64();
    keyCounts.versionSum = r.u32();
    return keyCounts;
  }
}

/**
 * The totals at the end of a slot migration's copy. In a `readBatch` result, they describe the source shard at the time
 * when it was sealed. In a `receive` command, `lastVersion` and `timestampMs` are lower bounds for the receiving
 * shard's future versions and time. A shard can both receive and send keys in one slot migration. The `keyCounts` in a
 * `receive` command counts the keys that the shard sends, if any.
 */
export interface Summary {
  readonly lastVersion: number;
  readonly timestampMs: number;
  /** The shard's latest tick (state/request-clock.ts). */
  readonly clockUs: number;
  readonly keyCounts: KeyCounts;
  /** Keys that requests have used together. A target shard merges these links into its own. */
  readonly links: readonly LinkedKeys[];
  /** The fences of resumable connections, which the target must enforce too. */
  readonly fences: readonly Fence[];
  readonly watchEpochs: WatchEpochs;
  /** See `Rule.fullness`. */
  readonly fullness: RuleAmounts;
}

export function putSummary(
  w: ByteWriter,
  { lastVersion, timestampMs, clockUs, keyCounts, links, fences, watchEpochs, fullness }: Summary,
): void {
  w.u64(lastVersion);
  w.u64(timestampMs);
  w.u64(clockUs);
  keyCounts.encode(w);
  putLinks(w, links);
  putFences(w, fences);
  putWatchEpochs(w, watchEpochs);
  putAmounts(w, fullness);
}

/** @throws ShortBytesError */
export function readSummary(r: ByteReader): Summary {
  const [lastVersion, timestampMs, clockUs] = [r.u64(), r.u64(), r.u64()];
  // Leave half of the safe integer range for later versions and timestamps.
  if (Math.max(lastVersion, timestampMs) > 2 ** 52) throw malformed('summary of a slot migration');
  return {
    lastVersion,
    timestampMs,
    clockUs,
    keyCounts: KeyCounts.read(r),
    links: readLinks(r),
    fences: readFences(r),
    watchEpochs: readWatchEpochs(r),
    fullness: readAmounts(r),
  };
}

// Records.

/**
 * A large collection is stored as trees, and is sent in several records. `newTrees` starts the target shard's copy of
 * the collection, and `editTrees` modifies that copy. `offer` and `listed` never reach a log (state/kept-copy.ts).
 */
export const RecordKind = {
  remove: 0,
  put: 1,
  newTrees: 2,
  editTrees: 3,
  offer: 4,
  listed: 5,
  marker: 6,
} as const;
export const RECORD_LENGTH_BYTES = 4;

/**
 * The edits of a large collection's tree. Each edit applies at the current position. `seek` sets that position, and
 * `insert` advances it.
 *
 *   insert: u32 length | record      seek: u8 tree | u32 rank      remove: u32 count
 *   check: u32 count | u32 sumA | u32 sumB
 */
export const Edit = { insert: 252, seek: 253, remove: 254, check: 255 } as const;

/** Returns the position to pass to `endRecord`. */
export function beginRecord(
  w: ByteWriter,
  kind: number,
  database: number,
  bytes: Uint8Array,
  start: number,
  end: number,
): number {
  w.u32(0);
  const at = w.length;
  w.u8(kind);
  w.u8(database);
  putKey(w, bytes, start, end);
  return at;
}

export function endRecord(w: ByteWriter, at: number): void {
  w.putU32(at - RECORD_LENGTH_BYTES, w.length - at);
}

/** Calls `visit` for each record, with its database and its key, which is `records[keyStart, keyEnd)`. */
export function forEachRecord(
  records: Uint8Array,
  visit: (start: number, end: number, database: number, keyStart: number, keyEnd: number) => void,
): void {
  for (const r = new ByteReader(records); r.remaining > 0;) {
    const start = r.position;
    const end = start + RECORD_LENGTH_BYTES + r.u32();
    r.skip(1);
    visit(start, end, r.u8(), readKey(r), r.position);
    r.position = end;
  }
}

// Commands.

/** This command never lowers a shard's epoch, so a delayed or duplicate delivery is harmless. */
export function encodeSetOwnership(w: ByteWriter, ownership: Ownership): void {
  beginCommand(w, Op.setOwnership);
  putOwnership(w, ownership);
}

export interface OwnershipStatus {
  /** The current epoch. */
  readonly epoch: MapVersion;
  /** Whether the shard still has to drop orphaned keys, which are keys that it stores but doesn't own. */
  readonly isDropping: boolean;
  /**
   * The number of client sessions with unconfirmed pops, unfinished cross-shard transactions, and stored replies. A pop
   * (such as LPOP) may be undone until its delivery to the client is confirmed.
   */
  readonly unacknowledgedCount: number;
  /** Whether the shard owns the keys that `setOwnership` specified, regardless of that command's epoch. */
  readonly hasSameKeys: boolean;
  /** The sessions that were granted up to this time have expired in the shard. */
  readonly sessionFloorMs: number;
  /** The shard's time minus the wall-clock time. */
  readonly aheadOfWallMs: number;
}

/** Reads the result of `setOwnership`; null if it is a failure. */
export function readOwnershipStatus(result: Uint8Array): OwnershipStatus | null {
  const r = new ByteReader(result);
  if (r.u8() !== Tag.array || r.u32() !== 6) return null;
  const next = (): number => {
    r.skip(1);
    return Number(r.i64());
  };
  return {
    epoch: next(),
    isDropping: next() === 1,
    unacknowledgedCount: next(),
    hasSameKeys: next() === 1,
    sessionFloorMs: next(),
    aheadOfWallMs: next(),
  };
}

/**
 * @param token The previous batch's token, which acknowledges that batch. 0 for the first request.
 * @param copyBytesMax The approximate limit for keys that are sent for the first time. Changes to keys that were
 *   already sent don't count toward it.
 */
export function encodeReadBatch(w: ByteWriter, epoch: MapVersion, token: number, copyBytesMax: number): void {
  beginCommand(w, Op.readBatch);
  w.u64(epoch);
  w.u64(token);
  w.u32(copyBytesMax);
}

/** Starts a `compareCopy` command. The caller appends the offers. */
export function beginCompareCopy(w: ByteWriter, epoch: MapVersion): void {
  beginCommand(w, Op.compareCopy);
  w.u64(epoch);
}

/** A cursor of `listCopy` starts at 0. From the top, it has a database, and a walk's stripe bits (5 bits) and position (32). */
export const LIST_COPY_DATABASE = 2 ** 37;
export const LIST_COPY_END = DATABASE_COUNT * LIST_COPY_DATABASE;

export function encodeListCopy(w: ByteWriter, epoch: MapVersion, cursor: number): void {
  beginCommand(w, Op.listCopy);
  w.u64(epoch);
  w.u64(cursor);
}

/**
 * `behind`: every key has been sent once, but changes are pending. `caughtUp`: no changes are pending. `complete`: no
 * changes are pending and the shard is sealed.
 */
export const BatchState = { copying: 0, behind: 1, caughtUp: 2, complete: 3 } as const;
export const BATCH_RATIO_MAX = 0xffff;

export interface Batch {
  readonly token: number;
  readonly state: number;
  /** These two fields count only the keys in `records` that are sent for the first time. */
  readonly copiedBytes: number;
  readonly copiedKeys: number;
  /** The fraction of the shard that the copy has visited, from 0 to 1. */
  readonly ratio: number;
  /** Null unless the state is `complete`. */
  readonly summary: Summary | null;
  /** The summary's timestamp minus the wall-clock time, or 0 without a summary. */
  readonly aheadOfWallMs: number;
  readonly records: Uint8Array;
}

/** Reads the result of `readBatch`; null if it isn't a batch. `records` is a view of `result`. */
export function readBatch(result: Uint8Array): Batch | null {
  const r = new ByteReader(result);
  if (r.u8() !== Tag.bytes) return null;
  r.skip(4);
  const head = { token: r.u64(), state: r.u8(), copiedBytes: r.u32(), copiedKeys: r.u32() };
  const ratio = r.u16() / BATCH_RATIO_MAX;
  const [aheadOfWallMs, summary] =
    head.state === BatchState.complete ? [Number(r.i64()), readSummary(r)] : [0, null];
  return { ...head, ratio, aheadOfWallMs, summary, records: r.view(r.remaining) };
}

/**
 * @param maySeparate Seal the shard even if the slot migration separates linked keys, which are keys that an atomic
 * request has used together.
 */
export function encodeSeal(w: ByteWriter, epoch: MapVersion, maySeparate = false): void {
  beginCommand(w, Op.seal);
  w.u64(epoch);
  w.u8(maySeparate ? 1 : 0);
}

/**
 * Starts a `receive` command. The caller appends the records.
 *
 * @param number The command's position among the `receive` commands sent to this shard in this attempt, from 0.
 * @param last If not null, this is the last command. It seals the receiving shard too, so that a command such as
 *   FLUSHDB can't change the copy before the commit.
 */
export function beginReceive(w: ByteWriter, epoch: MapVersion, number: number, last: Summary | null): void {
  beginCommand(w, Op.receive);
  w.u64(epoch);
  w.u64(number);
  w.u8(last === null ? 0 : 1);
  if (last !== null) putSummary(w, last);
}

/**
 * - `dropping`: the shard is still dropping orphaned keys, or a transaction has locked the whole shard. Nothing was
 *   done, and the command may be retried.
 * - `full`: the shard is at its memory limit. Nothing was done, and the command may be retried.
 * - `broken`: this attempt can't succeed.
 * - `linked`: the shard wasn't sealed, because the slot migration would separate linked keys.
 * - `behind`: the shard wasn't prepared, because its time is too far behind the summary's.
 */
export const MigrationOutcome = { done: 0, dropping: 1, full: 2, broken: 3, linked: 4, behind: 5 } as const;

/** What a prepared shard has received, and its time minus the wall-clock time. */
export interface PreparedCopy {
  readonly keyCounts: KeyCounts;
  readonly aheadOfWallMs: number;
}

/**
 * Reads the result of `seal` or `receive`. Returns a `MigrationOutcome`, or null if the command failed. For the last `receive`,
 * returns a `PreparedCopy`.
 */
export function readMigrationOutcome(result: Uint8Array): number | PreparedCopy | null {
  const r = new ByteReader(result);
  const tag = r.u8();
  if (tag === Tag.int) return r.u64();
  if (tag !== Tag.bytes) return null;
  r.skip(4);
  return { keyCounts: KeyCounts.read(r), aheadOfWallMs: Number(r.i64()) };
}

export function encodeDropOrphans(w: ByteWriter): void {
  beginCommand(w, Op.dropOrphans);
}
