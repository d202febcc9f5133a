/**
 * The read `changes`: the events of the shard's change feed behind a position, as far as a watch wants them
 * (changes-encoding.ts). Replicas keep feeds of different lengths, so this command never runs in the log.
 */
import { ByteWriter, type ByteReader } from '../../base/index.js';
import { expectEnd, malformed, putKey, putValue, readFlag, readKey } from '../encoding/command-encoding.js';
import { Tag } from '../encoding/result.js';
import {
  ChangesFlag,
  ChangesStart,
  ChangesStatus,
  putPosition,
  readPosition,
} from '../feed/changes-encoding.js';
import { EventKind, FeedEvents } from '../feed/feed-events.js';
import type { ChangeFeed, FeedPosition } from '../feed/feed.js';
import type { ShardState } from '../state/shard-state.js';
import { STRING_TYPE } from '../table/item.js';
import type { CommandContext, LocalState } from '../commands/command-context.js';

/** Bytes of the feed that one command goes through: some thousand events. */
const READ_BYTES_MAX = 128 * 1024;
/** A result ends with the event that takes it past this length. */
const RESULT_BYTES_MAX = 32 * 1024;
/** A larger value is left out, and the watcher reads it by itself. */
const VALUE_BYTES_MAX = 64 * 1024;
/** Prefixes and keys of one command. */
export const CHANGES_FILTERS_MAX = 64;

interface KeyFilter {
  readonly isPrefix: boolean;
  readonly bytes: Uint8Array;
}

export function runChanges({ reader, out }: CommandContext, { state }: LocalState): void {
  const from = readStart(reader, state.feed);
  const flags = reader.u8();
  if (flags > (ChangesFlag.withValues | ChangesFlag.allDatabases))
    throw malformed(`flags ${flags} of changes`);
  const filters = readFilters(reader);
  expectEnd(reader);

  const selected = new ByteWriter(256);
  const { status, position } = select(state, from, filters, flags, selected);
  out.u8(Tag.bytes);
  out.u32(0);
  const bodyAt = out.length;
  out.u8(status);
  putPosition(out, position);
  out.bytes(selected.buffer, 0, selected.length);
  out.putU32(bodyAt - 4, out.length - bodyAt);
}

function readStart(reader: ByteReader, feed: ChangeFeed): FeedPosition {
  const start = reader.u8();
  const position = readPosition(reader);
  if (start === ChangesStart.newest) return feed.newest;
  if (start === ChangesStart.oldest) return feed.oldest;
  if (start !== ChangesStart.position) throw malformed(`start ${start} of changes`);
  // The window may begin behind the position although nothing has changed. One term is one leader's log.
  const { oldest } = feed;
  const isAsOldest = position.version === oldest.version && position.term === oldest.term;
  return isAsOldest && position.index < oldest.index ? oldest : position;
}

function readFilters(reader: ByteReader): KeyFilter[] {
  const count = reader.u16();
  if (count > CHANGES_FILTERS_MAX) throw malformed(`${count} filters of changes`);
  return Array.from({ length: count }, () => ({
    isPrefix: readFlag(reader),
    bytes: reader.buffer.subarray(readKey(reader), reader.position),
  }));
}

/** Writes the wanted events to `out`, and returns where the watch goes on. */
function select(
  state: ShardState,
  from: FeedPosition,
  filters: readonly KeyFilter[],
  flags: number,
  out: ByteWriter,
): { status: ChangesStatus; position: FeedPosition } {
  const { feed } = state;
  const withValues = (flags & ChangesFlag.withValues) !== 0;
  const allDatabases = (flags & ChangesFlag.allDatabases) !== 0;
  const read = new ByteWriter(256);
  const answer = feed.read(from, READ_BYTES_MAX, read);
  // The read is linearizable: a position that is ahead of this replica is one of another history.
  if (answer.kind !== 'changes' && answer.kind !== 'end') {
    return { status: ChangesStatus.resync, position: feed.newest };
  }
  const event = new FeedEvents().reset(read.buffer, 0, read.length);
  while (event.next()) {
    if (!isWanted(event, filters, allDatabases)) continue;
    const position = feed.recent(feed.version - event.version);
    if (event.kind === EventKind.swapped) return { status: ChangesStatus.resync, position };
    out.u8(event.kind);
    out.u8(event.name);
    if (allDatabases) out.u8(event.database);
    putPosition(out, position);
    putKey(out, event.keyBytes, event.keyStart, event.keyEnd);
    putValueOf(state, withValues ? event : null, out);
    if (out.length > RESULT_BYTES_MAX) return { status: ChangesStatus.more, position };
  }
  const isAtEnd = answer.next.version === feed.version;
  return { status: isAtEnd ? ChangesStatus.end : ChangesStatus.more, position: answer.next };
}

function isWanted(event: FeedEvents, filters: readonly KeyFilter[], allDatabases: boolean): boolean {
  const { kind, database, keyBytes, keyStart, keyEnd } = event;
  if (kind === EventKind.allFlushed) return true;
  if (kind === EventKind.swapped) return allDatabases || database === 0 || keyBytes[keyStart] === 0;
  if (database !== 0 && !allDatabases) return false;
  if (kind === EventKind.flushed) return true;
  const length = keyEnd - keyStart;
  for (const { isPrefix, bytes } of filters) {
    if (isPrefix ? length < bytes.length : length !== bytes.length) continue;
    let same = 0;
    while (same < bytes.length && bytes[same] === keyBytes[keyStart + same]) same++;
    if (same === bytes.length) return true;
  }
  return false;
}

function putValueOf(state: ShardState, event: FeedEvents | null, out: ByteWriter): void {
  const { found, databases } = state;
  const hasValue =
    event !== null &&
    databases.findVersion(event.hash, event.version, found) >= 0 &&
    found.type === STRING_TYPE &&
    found.valueEnd - found.valueStart <= VALUE_BYTES_MAX;
  out.u8(hasValue ? 1 : 0);
  if (hasValue) putValue(out, found.valueBytes, found.valueStart, found.valueEnd);
}
