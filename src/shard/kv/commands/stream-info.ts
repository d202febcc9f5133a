/** Commands that describe a stream and its consumer groups: XPENDING and XINFO. */
import type { ByteWriter } from '../../../foundation/base/index.js';
import {
  integerAt,
  isWord,
  KvError,
  putArray,
  putError,
  putInt,
  putMap,
  putNil,
  putNullArray,
  putString,
  reject,
  SYNTAX_ERROR,
} from '../../protocol/index.js';
import {
  BLOCK_ENTRIES_MAX,
  isReleased,
  type Consumer,
  type Group,
  type Ranks,
  type Stream,
} from '../../store/index.js';
import type { Pausable, RemainingWork } from '../../compute/index.js';
import { putElement, RANDOM, READS } from './collections.js';
import type { CommandContext } from './command-context.js';
import { key, type CommandDefinition } from './command.js';
import {
  beginCounted,
  boundAt,
  findStream,
  putDeliveries,
  putEntries,
  putEntry,
  putId,
  setCount,
  STREAM_DOCS,
  streamTimeMs,
} from './stream-arguments.js';
import {
  findGroup,
  helpOf,
  idleMsOf,
  nameAt,
  putNoGroup,
  putNoKeyOrGroup,
  rejectSubcommand,
} from './stream-groups.js';

const FULL_COUNT_DEFAULT = 10;

function countOf([from, to]: Ranks): number {
  return to - from;
}

function putName(c: CommandContext, name: Uint8Array): void {
  putElement(c, name, 0, name.length);
}

/** Writes a map key and its numeric value. Pass null if the value is unknown. */
function putFigure(out: ByteWriter, label: string, value: number | null): void {
  putString(out, label);
  if (value === null) putNil(out);
  else putInt(out, value);
}

/** Writes an array with one result from `put` for each rank. A rank is a record's position in the stream's tree. */
function* putRanks(
  c: CommandContext,
  [from, to]: Ranks,
  put: (rank: number) => RemainingWork,
  countMax = Infinity,
): Pausable<void> {
  const count = Math.min(countMax, to - from);
  putArray(c.out, count);
  for (let rank = from; rank < from + count; rank++) {
    const rest = put(rank);
    if (rest !== undefined) yield* rest;
    if (c.shouldPause()) yield;
  }
}

// XPENDING.

function* runPendingSummary(c: CommandContext): Pausable<void> {
  const { out } = c;
  const found = findGroup(c, 1, 2);
  if (found === null) return putNoKeyOrGroup(c, 1, 2);
  const { group } = found;
  const { groups } = found.stream;
  const [from, to] = groups.pendingRanks(group);
  putArray(out, 4);
  putInt(out, to - from);
  if (from === to) {
    putNil(out);
    putNil(out);
    return putNullArray(out);
  }
  putId(c, groups.pendingAt(group, from).id);
  putId(c, groups.pendingAt(group, to - 1).id);
  const begunAt = beginCounted(c);
  let listed = 0;
  const [first, end] = groups.consumerRanks(group);
  for (let rank = first; rank < end; rank++) {
    const consumer = groups.consumerAt(rank);
    const count = countOf(groups.pendingRanks(group, consumer));
    if (count > 0) {
      putArray(out, 2);
      putName(c, consumer.name);
      putString(out, String(count));
      listed++;
    }
    if (c.shouldPause()) yield;
  }
  setCount(c, begunAt, listed);
}

function* runPendingRange(c: CommandContext): Pausable<void> {
  const { args, out } = c;
  if (args.count < 6 || args.count > 9) reject(SYNTAX_ERROR);
  const startAt = isWord(args, 3, 'idle') ? 5 : 3;
  const idleMsMin = startAt === 5 ? integerAt(args, 4) : 0;
  if (args.count < startAt + 3) reject(SYNTAX_ERROR);
  const countMax = integerAt(args, startAt + 2);
  const [first, last] = [boundAt(args, startAt, 'start'), boundAt(args, startAt + 1, 'end')];
  const found = findGroup(c, 1, 2);
  if (found === null) return putNoKeyOrGroup(c, 1, 2);
  const { group } = found;
  const { groups } = found.stream;
  const hasConsumer = startAt + 3 < args.count;
  const consumer = hasConsumer ? groups.findConsumer(group, nameAt(args, startAt + 3)) : null;
  if (hasConsumer && consumer === null) return putArray(out, 0);
  const nowMs = streamTimeMs(c);
  const begunAt = beginCounted(c);
  let listed = 0;
  const [from, to] = groups.pendingRanks(group, consumer, first);
  for (let rank = from; rank < to && listed < countMax; rank++) {
    const pending = groups.pendingAt(group, rank);
    if (pending.id.compare(last) > 0) break;
    if (idleMsOf(group, pending, nowMs) >= idleMsMin) {
      putArray(out, 4);
      putId(c, pending.id);
      putName(c, consumer?.name ?? groups.nameOf(group, pending.consumer));
      putInt(out, isReleased(group, pending) ? -1 : idleMsOf(group, pending, nowMs));
      putDeliveries(c, pending.deliveries);
      listed++;
    }
    if (c.shouldPause()) yield;
  }
  setCount(c, begunAt, listed);
}

// XINFO.

function inspect(describe: (c: CommandContext, stream: Stream) => RemainingWork): CommandDefinition['run'] {
  return (c) => {
    const stream = findStream(c, 2);
    return stream === null ? putError(c.out, KvError.noSuchKey) : describe(c, stream);
  };
}

/** Starts a map whose first key is `name`. */
function beginNamed(c: CommandContext, keyCount: number, name: Uint8Array): void {
  putMap(c.out, keyCount);
  putString(c.out, 'name');
  putName(c, name);
}

function putProgress(c: CommandContext, stream: Stream, group: Group): void {
  putString(c.out, 'last-delivered-id');
  putId(c, group.lastId);
  putFigure(c.out, 'entries-read', group.entriesRead);
  putFigure(c.out, 'lag', stream.lagOf(group));
}

function describeConsumers(c: CommandContext, { groups }: Stream): RemainingWork {
  const group = groups.findGroup(nameAt(c.args, 3));
  if (group === null) return putNoGroup(c);
  const nowMs = streamTimeMs(c);
  return putRanks(c, groups.consumerRanks(group), (rank) => {
    const consumer = groups.consumerAt(rank);
    beginNamed(c, 4, consumer.name);
    putFigure(c.out, 'pending', countOf(groups.pendingRanks(group, consumer)));
    putFigure(c.out, 'idle', Math.max(0, nowMs - consumer.seenMs));
    putFigure(c.out, 'inactive', consumer.activeMs < 0 ? -1 : Math.max(0, nowMs - consumer.activeMs));
  });
}

function describeGroups(c: CommandContext, stream: Stream): RemainingWork {
  const { groups } = stream;
  return putRanks(c, groups.groupRanks(), (rank) => {
    const group = groups.groupAt(rank);
    beginNamed(c, 6, group.name);
    putFigure(c.out, 'consumers', countOf(groups.consumerRanks(group)));
    putFigure(c.out, 'pending', countOf(groups.pendingRanks(group)));
    putProgress(c, stream, group);
  });
}

/** The keys `pel-count` and `pending` of a group, or of one of its consumers. */
function putPendingList(
  c: CommandContext,
  { groups }: Stream,
  group: Group,
  consumer: Consumer | null,
  countMax: number,
  releasedCount = 0,
): Pausable<void> {
  const { out } = c;
  const ranks = groups.pendingRanks(group, consumer);
  putFigure(out, 'pel-count', countOf(ranks));
  if (releasedCount > 0) putFigure(out, 'nacked-count', releasedCount);
  putString(out, 'pending');
  const put = (rank: number): void => {
    const pending = groups.pendingAt(group, rank);
    putArray(out, consumer === null ? 4 : 3);
    putId(c, pending.id);
    if (consumer === null) putName(c, groups.nameOf(group, pending.consumer));
    putInt(out, isReleased(group, pending) ? 0 : pending.deliveredMs);
    putDeliveries(c, pending.deliveries);
  };
  return putRanks(c, ranks, put, countMax);
}

function* putFullGroup(c: CommandContext, stream: Stream, group: Group, countMax: number): Pausable<void> {
  const { groups } = stream;
  const releasedCount = countOf(groups.releasedRanks(group));
  beginNamed(c, releasedCount > 0 ? 8 : 7, group.name);
  putProgress(c, stream, group);
  yield* putPendingList(c, stream, group, null, countMax, releasedCount);
  putString(c.out, 'consumers');
  yield* putRanks(c, groups.consumerRanks(group), (rank) => {
    const consumer = groups.consumerAt(rank);
    beginNamed(c, 5, consumer.name);
    putFigure(c.out, 'seen-time', consumer.seenMs);
    putFigure(c.out, 'active-time', consumer.activeMs);
    return putPendingList(c, stream, group, consumer, countMax);
  });
}

function producerFiguresOf({ producers }: Stream): Record<string, number> {
  const state = producers.readState();
  return {
    'idmp-duration': state.seconds,
    'idmp-maxsize': state.messagesMax,
    'pids-tracked': state.producers,
    'iids-tracked': countOf(producers.messageRanks()),
    'iids-added': state.added,
    'iids-duplicates': state.duplicates,
  };
}

function* describeStream(c: CommandContext, stream: Stream): Pausable<void> {
  const { args, out } = c;
  const { groups, size } = stream;
  const isFull = args.count > 3;
  const hasCount = args.count === 6 && isWord(args, 4, 'count');
  if (isFull && !(isWord(args, 3, 'full') && (args.count === 4 || hasCount))) rejectSubcommand(args, 'XINFO');
  const given = hasCount ? integerAt(args, 5) : -1;
  const countMax = given < 0 ? FULL_COUNT_DEFAULT : given || Infinity;
  const producerFigures = Object.entries(producerFiguresOf(stream));
  putMap(out, (isFull ? 9 : 10) + producerFigures.length);
  putFigure(out, 'length', size);
  // There is no radix tree. These values approximate what Redis would report.
  putFigure(out, 'radix-tree-keys', Math.ceil(size / BLOCK_ENTRIES_MAX));
  putFigure(out, 'radix-tree-nodes', Math.ceil(size / BLOCK_ENTRIES_MAX) + 1);
  putString(out, 'last-generated-id');
  putId(c, stream.lastId);
  putString(out, 'max-deleted-entry-id');
  putId(c, stream.maxDeletedId);
  putFigure(out, 'entries-added', stream.entriesAdded);
  putString(out, 'recorded-first-entry-id');
  putId(c, stream.firstId);
  for (const [label, value] of producerFigures) putFigure(out, label, value);
  if (isFull) {
    putString(out, 'entries');
    yield* putEntries(c, stream, 0, Math.min(size, countMax));
    putString(out, 'groups');
    return yield* putRanks(c, groups.groupRanks(), (rank) =>
      putFullGroup(c, stream, groups.groupAt(rank), countMax),
    );
  }
  putFigure(out, 'groups', countOf(groups.groupRanks()));
  for (const [label, index] of [
    ['first-entry', 0],
    ['last-entry', size - 1],
  ] as const) {
    putString(out, label);
    if (size === 0) putNil(out);
    else putEntry(c, stream, index);
  }
}

// Definitions.

const XINFO = {
  ...STREAM_DOCS,
  ...READS,
  keys: [key(2, 'RO access')],
  complexity: 'O(log N) for each result',
} as const;

export const STREAM_INFO_COMMANDS: readonly CommandDefinition[] = [
  {
    ...XINFO,
    id: 368,
    name: 'xpending',
    arity: -3,
    keys: READS.keys,
    tips: RANDOM,
    summary: 'Get the entries that a consumer group has delivered and that are not yet acknowledged',
    run: (c) => (c.args.count === 3 ? runPendingSummary(c) : runPendingRange(c)),
  },
  {
    ...XINFO,
    id: 369,
    name: 'xinfo|stream',
    arity: -3,
    summary: 'Describe a stream',
    run: inspect(describeStream),
  },
  {
    ...XINFO,
    id: 370,
    name: 'xinfo|groups',
    arity: 3,
    summary: 'List the consumer groups of a stream',
    run: inspect(describeGroups),
  },
  {
    ...XINFO,
    id: 371,
    name: 'xinfo|consumers',
    arity: 4,
    tips: RANDOM,
    summary: 'List the consumers of a group',
    run: inspect(describeConsumers),
  },
  helpOf(372, 'xinfo', [
    'CONSUMERS <key> <groupname>',
    "    List a group's consumers, with their pending entry counts and idle times.",
    'GROUPS <key>',
    "    List a stream's consumer groups, with their read positions and lag.",
    'STREAM <key> [FULL [COUNT <count>]',
    '    Describe a stream. FULL also lists its entries, groups and consumers.',
  ]),
];
