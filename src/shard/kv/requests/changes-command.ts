/**
 * The `changes` read. It returns the events in the shard's change feed that come after a position and match a watch's
 * filter (changes-encoding.ts). This command never goes through the Raft log, because replicas keep feeds of different
 * lengths and would compute different results.
 */
import {
  ByteWriter,
  equalBytes,
  hasKey,
  type ByteReader,
  type MapVersion,
  type OwnedKeys,
} from '../../../foundation/base/index.js';
import { expectEnd, malformed, putKey, putValue, readFlag, readKey, Tag } from '../../protocol/index.js';
import {
  ChangesFlag,
  ChangesStart,
  ChangesStatus,
  putSlotMigration,
  putPosition,
  readPosition,
  spansAllShards,
  watchedShare,
  type ChangesFilter,
} from '../feed/changes-encoding.js';
import { EventKind, FeedEvents } from '../feed/feed-events.js';
import type { ChangeFeed, FeedSlotMigration, FeedPosition } from '../feed/feed.js';
import type { ShardState } from '../state/shard-state.js';
import { isStringType, plainLengthOf, plainRangeOf, type StoredItem } from '../../store/index.js';
import type { CommandContext, LocalState } from '../commands/command-context.js';

/** Maximum feed bytes that one command scans, which is a few thousand events. */
const READ_BYTES_MAX = 128 * 1024;
/** A result ends after the first event that makes it exceed this length. */
const RESULT_BYTES_MAX = 32 * 1024;
/** Larger values are omitted, and the watcher reads them separately. */
const VALUE_BYTES_MAX = 64 * 1024;
/** Maximum number of prefixes and keys in one command. */
export const CHANGES_FILTERS_MAX = 64;

interface Selection {
  readonly status: ChangesStatus;
  readonly position: FeedPosition;
}

export function runChanges({ reader, out }: CommandContext, { state }: LocalState): void {
  const { feed } = state;
  const start = reader.u8();
  const given = readPosition(reader);
  const epoch = reader.u64();
  const filter = readFilter(reader);
  expectEnd(reader);

  const slotMigrations = feed.slotMigrations.filter(({ before, after }) =>
    movesWatchedKeys(filter, before, after),
  );
  const from = startOf(feed, start, given, epoch, slotMigrations);
  const next = slotMigrations.find(({ version }) => version > from.version);
  const selected = new ByteWriter(256);
  // `next` is the first slot migration of watched keys after `from` in this shard's feed. If
  // `next.attempt < epoch`, the watch has already moved past that slot migration in the other shards' feeds. This
  // shard's events from before the slot migration would then arrive out of order, so return the status `gone` instead.
  const { status, position } =
    next !== undefined && next.attempt < epoch
      ? { status: ChangesStatus.gone, position: from }
      : select(state, from, next, filter, selected);
  out.u8(Tag.bytes);
  out.u32(0);
  const bodyAt = out.length;
  out.u8(status);
  putPosition(out, position);
  out.u64(state.ownership.epoch);
  putPreparedTimes(out, state);
  if (next !== undefined && status === ChangesStatus.slotMigration) {
    const shares = {
      shareBefore: watchedShare(filter, next.before),
      shareAfter: watchedShare(filter, next.after),
    };
    putSlotMigration(out, { ...next, ...shares, position: feed.after(next.version) });
  }
  out.bytes(selected.buffer, 0, selected.length);
  out.putU32(bodyAt - 4, out.length - bodyAt);
}

/** Encodes the prepare times of the shard's oldest and newest unfinished cross-shard writes (`Changes.prepared`). */
function putPreparedTimes(out: ByteWriter, { transactions }: ShardState): void {
  let [oldestMs, newestMs] = [Infinity, 0];
  for (const { part, timeMs } of transactions.prepared.values())
    if (part.length > 0) [oldestMs, newestMs] = [Math.min(oldestMs, timeMs), Math.max(newestMs, timeMs)];
  out.u8(oldestMs === Infinity ? 0 : 1);
  if (oldestMs === Infinity) return;
  out.u64(oldestMs);
  out.u64(newestMs);
}

function readFilter(reader: ByteReader): ChangesFilter {
  const flags = reader.u8();
  if (flags > (ChangesFlag.withValues | ChangesFlag.allDatabases))
    throw malformed(`flags ${flags} of changes`);
  const count = reader.u16();
  if (count > CHANGES_FILTERS_MAX) throw malformed(`${count} filters of changes`);
  const prefixes: Uint8Array[] = [];
  const keys: Uint8Array[] = [];
  for (let i = 0; i < count; i++)
    (readFlag(reader) ? prefixes : keys).push(reader.buffer.subarray(readKey(reader), reader.position));
  const withValues = (flags & ChangesFlag.withValues) !== 0;
  return { prefixes, keys, withValues, allDatabases: (flags & ChangesFlag.allDatabases) !== 0 };
}

function movesWatchedKeys(filter: ChangesFilter, before: OwnedKeys, after: OwnedKeys): boolean {
  const moves = (key: Uint8Array): boolean =>
    hasKey(before, 0, key, 0, key.length) !== hasKey(after, 0, key, 0, key.length);
  return spansAllShards(filter) || filter.keys.some(moves);
}

function startOf(
  feed: ChangeFeed,
  start: number,
  position: FeedPosition,
  epoch: MapVersion,
  slotMigrations: readonly FeedSlotMigration[],
): FeedPosition {
  const { oldest } = feed;
  if (start === ChangesStart.newest) {
    const next = slotMigrations.find(({ attempt }) => attempt >= epoch);
    return next === undefined ? feed.newest : feed.before(next.version);
  }
  if (start === ChangesStart.oldest) {
    const last = slotMigrations.filter(({ attempt }) => attempt < epoch).at(-1);
    return last === undefined ? oldest : feed.after(last.version);
  }
  if (start !== ChangesStart.position) throw malformed(`start ${start} of changes`);
  // The oldest retained position may be after `position` even though no key changed in between. Equal versions show
  // that no key changed, and equal terms show that both positions are in the same leader's log. The read can then start
  // at the oldest position without missing an event.
  const isAsOldest = position.version === oldest.version && position.term === oldest.term;
  return isAsOldest && position.index < oldest.index ? oldest : position;
}

/**
 * Writes the matching events before the slot migration `next` to `out`, and returns the position where the watch
 * resumes.
 */
function select(
  state: ShardState,
  from: FeedPosition,
  next: FeedSlotMigration | undefined,
  filter: ChangesFilter,
  out: ByteWriter,
): Selection {
  const { feed, ownership } = state;
  const read = new ByteWriter(256);
  const reply = feed.read(from, READ_BYTES_MAX, read);
  // The read is linearizable, so a position ahead of this replica must come from a different history.
  if (reply.kind !== 'changes' && reply.kind !== 'end') return { status: ChangesStatus.gone, position: from };
  const event = new FeedEvents().reset(read.buffer, 0, read.length);
  while (event.next()) {
    if (event.version === next?.version) {
      const before = feed.before(event.version);
      return {
        status: ChangesStatus.slotMigration,
        position: before.version === from.version ? from : before,
      };
    }
    if (!isWanted(event, filter)) continue;
    const position = feed.after(event.version);
    if (event.kind === EventKind.swapped) return { status: ChangesStatus.resync, position };
    out.u8(event.kind);
    out.u8(event.name);
    if (filter.allDatabases === true) out.u8(event.database);
    putPosition(out, position);
    putKey(out, event.keyBytes, event.keyStart, event.keyEnd);
    putValueOf(state, filter.withValues ? event : null, out);
    if (out.length > RESULT_BYTES_MAX) return { status: ChangesStatus.more, position };
  }
  if (reply.next.version !== feed.version) return { status: ChangesStatus.more, position: reply.next };
  const isSealed =
    state.slotMigration.isSealed &&
    ownership.next !== null &&
    movesWatchedKeys(filter, ownership, ownership.next);
  return { status: isSealed ? ChangesStatus.sealed : ChangesStatus.end, position: reply.next };
}

function isWanted(event: FeedEvents, { prefixes, keys, allDatabases = false }: ChangesFilter): boolean {
  const { kind, database, keyBytes, keyStart, keyEnd } = event;
  if (kind === EventKind.slotMigration) return false;
  if (kind === EventKind.allFlushed) return true;
  if (kind === EventKind.swapped) return allDatabases || database === 0 || keyBytes[keyStart] === 0;
  if (database !== 0 && !allDatabases) return false;
  if (kind === EventKind.flushed) return true;
  for (const prefix of prefixes) {
    const prefixEnd = keyStart + prefix.length;
    if (prefixEnd <= keyEnd && equalBytes(keyBytes, prefix, keyStart, prefixEnd)) return true;
  }
  for (const key of keys) if (equalBytes(keyBytes, key, keyStart, keyEnd)) return true;
  return false;
}

function putValueOf(state: ShardState, event: FeedEvents | null, out: ByteWriter): void {
  const { found, databases } = state;
  const hasValue =
    event !== null &&
    event.version > state.swapVersion &&
    databases.findVersion(event.hash, event.version, found, (database) =>
      isEventKey(database, found, event),
    ) >= 0 &&
    isStringType(found.type) &&
    plainLengthOf(found) <= VALUE_BYTES_MAX;
  out.u8(hasValue ? 1 : 0);
  if (hasValue) putValue(out, plainRangeOf(found));
}

function isEventKey(
  database: number,
  { keyBytes, keyStart, keyEnd }: StoredItem,
  event: FeedEvents,
): boolean {
  return (
    database === event.database &&
    equalBytes(keyBytes, event.keyBytes, keyStart, keyEnd, event.keyStart, event.keyEnd)
  );
}
