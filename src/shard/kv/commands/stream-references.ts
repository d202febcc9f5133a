/**
 * Removing stream entries with regard to the consumer groups that refer to them. KEEPREF leaves their pending entries,
 * DELREF removes those too, and ACKED removes only entries that every group has read and acknowledged.
 */
import {
  isWord,
  putArray,
  putInt,
  reject,
  SYNTAX_ERROR,
  wordAt,
  type Arguments,
} from '../../protocol/index.js';
import { EventName } from '../feed/feed-events.js';
import { StreamId, type Group, type Stream } from '../../store/index.js';
import type { Pausable } from '../../compute/index.js';
import { integerFrom, REMOVES } from './collections.js';
import type { CommandContext } from './command-context.js';
import { key, type CommandDefinition } from './command.js';
import { checkIds, findStream, idAt, STREAM_DOCS } from './stream-arguments.js';
import { allOrNothing, nameAt } from './stream-groups.js';

export const POLICIES = ['keepref', 'delref', 'acked'] as const;
export type Policy = (typeof POLICIES)[number];

const Reply = { missing: -1, deleted: 1, referenced: 2 } as const;
/** The memory of a `Group`, not counting its name. */
const GROUP_BYTES = 256;

interface References {
  /** The groups that have pending entries. */
  readonly groups: readonly Group[];
  /** Every group has read up to this ID. */
  readonly readId: StreamId;
}

function* referencesOf(c: CommandContext, stream: Stream): Pausable<References> {
  const groups: Group[] = [];
  const readId = new StreamId().fill(-1);
  const [first, end] = stream.groups.groupRanks();
  for (let rank = first; rank < end; rank++) {
    const group = stream.groups.groupAt(rank);
    if (group.lastId.compare(readId) < 0) readId.copy(group.lastId);
    const [from, to] = stream.groups.pendingRanks(group);
    if (from < to) {
      c.work.spendHeap(GROUP_BYTES + group.name.length);
      groups.push(group);
    }
    if (c.shouldPause()) yield;
  }
  return { groups, readId };
}

function* isReferenced(
  c: CommandContext,
  stream: Stream,
  { groups, readId }: References,
  id: StreamId,
): Pausable<boolean> {
  if (id.compare(readId) > 0) return true;
  for (const group of groups) {
    if (stream.groups.findPending(group, id) !== null) return true;
    if (c.shouldPause()) yield;
  }
  return false;
}

/** Removes the oldest `count` entries, and their pending entries in all groups. */
export function* trimWithReferences(c: CommandContext, stream: Stream, count: number): Pausable<void> {
  const { groups } = stream;
  const [firstId, lastId] = [stream.at(0).clone(), stream.at(count - 1).clone()];
  for (const group of (yield* referencesOf(c, stream)).groups) {
    const [from, to] = groups.pendingRanks(group, null, firstId);
    for (let rank = from, left = to - from; left > 0; left--) {
      const { id } = groups.pendingAt(group, rank);
      if (id.compare(lastId) > 0) break;
      if (stream.find(id) < 0) rank++;
      else groups.removePending(group, id);
      if (c.shouldPause()) yield;
    }
    if (c.shouldPause()) yield;
  }
  stream.trim(count);
}

/** Removes up to `countMax` of the oldest `candidates` entries, skipping those that a group still needs. */
export function* trimAcknowledged(
  c: CommandContext,
  stream: Stream,
  countMax: number,
  candidates: number,
): Pausable<void> {
  const references = yield* referencesOf(c, stream);
  const end = Math.min(candidates, stream.indexOf(references.readId, true));
  const id = new StreamId();
  // Consecutive entries are removed together, which is much cheaper.
  let [kept, run] = [0, 0];
  for (let visited = 0; visited < end && visited - kept < countMax; visited++) {
    if (yield* isReferenced(c, stream, references, id.copy(stream.at(kept + run)))) {
      stream.trim(run, kept++);
      run = 0;
    } else run++;
    if (c.shouldPause()) yield;
  }
  stream.trim(run, kept);
}

/** The IDs are the arguments in `[firstAt, endAt)`. */
function deleteOptionsOf(
  args: Arguments,
  optionsAt: number,
): { policy: Policy; firstAt: number; endAt: number } {
  let policy: Policy | undefined;
  let [firstAt, endAt] = [0, 0];
  for (let at = optionsAt; at < args.count; at++) {
    if (at + 1 < args.count && isWord(args, at, 'ids')) {
      firstAt = at + 2;
      endAt = firstAt + integerFrom(args, at + 1, 1, 'ERR Number of IDs must be a positive integer');
      if (endAt > args.count) reject('ERR The `numids` parameter must match the number of arguments');
      at = endAt - 1;
    } else if (policy !== undefined || (policy = wordAt(args, at, POLICIES)) === undefined)
      reject(SYNTAX_ERROR);
  }
  return { policy: policy ?? 'keepref', firstAt, endAt };
}

/** XDELEX, or XACKDEL if `acknowledges` is set. */
function* runDelete(c: CommandContext, acknowledges: boolean): Pausable<void> {
  const { args, out } = c;
  const stream = findStream(c, 1);
  const { policy, firstAt, endAt } = deleteOptionsOf(args, acknowledges ? 3 : 2);
  const group = acknowledges ? stream?.groups.findGroup(nameAt(args, 2)) : undefined;
  putArray(out, endAt - firstAt);
  if (stream === null || group === null) {
    for (let at = firstAt; at < endAt; at++) putInt(out, Reply.missing);
    return;
  }
  yield* checkIds(c, firstAt, endAt);
  const { groups, size } = stream;
  const references = policy === 'keepref' ? null : yield* referencesOf(c, stream);
  for (let at = firstAt; at < endAt; at++) {
    const id = idAt(args, at);
    if (group !== undefined && !groups.removePending(group, id)) putInt(out, Reply.missing);
    else if (policy === 'acked' && (yield* isReferenced(c, stream, references as References, id)))
      putInt(out, Reply.referenced);
    else {
      for (const other of policy === 'delref' ? (references as References).groups : []) {
        groups.removePending(other, id);
        if (c.shouldPause()) yield;
      }
      const index = stream.find(id);
      if (index >= 0) stream.delete(index);
      putInt(out, index >= 0 || acknowledges ? Reply.deleted : Reply.missing);
    }
    if (c.shouldPause()) yield;
  }
  c.save(stream, stream.size < size ? EventName.xdel : EventName.silent);
}

const DELETES = {
  ...STREAM_DOCS,
  ...REMOVES,
  flags: ['write', 'fast'],
  since: '8.2.0',
  complexity: 'O(log N) for each ID and group',
  // The reply has an element for each ID, and a retry must get all of them.
  isTaking: true,
} as const;

export const STREAM_REFERENCE_COMMANDS: readonly CommandDefinition[] = [
  {
    ...DELETES,
    id: 691,
    name: 'xdelex',
    arity: -5,
    summary: 'Remove entries from a stream, optionally with their pending entries or only if acknowledged',
    run: (c) => allOrNothing(c, runDelete(c, false)),
  },
  {
    ...DELETES,
    id: 692,
    name: 'xackdel',
    arity: -6,
    keys: [key(1, 'RW update delete')],
    summary: 'Acknowledge pending entries, and remove them from the stream',
    run: (c) => allOrNothing(c, runDelete(c, true)),
  },
];
