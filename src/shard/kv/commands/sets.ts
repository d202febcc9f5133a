/** Commands on sets. Unions, intersections and differences are in set-algebra.ts. */
import { readU32 } from '../../../foundation/base/index.js';
import { putArray, putInt, putNil, putSet, reject, SYNTAX_ERROR } from '../../protocol/index.js';
import { EventName } from '../feed/feed-events.js';
import { ABSENT, SET, type Hash } from '../../store/index.js';
import type { Pausable, RemainingWork } from '../../compute/index.js';
import {
  ADDS,
  addsElements,
  addsIfAbsent,
  findArgument,
  INSPECTS,
  integerFrom,
  isSameArgument,
  MUST_BE_POSITIVE,
  POPS,
  putMember,
  putMemberInOrder,
  putSample,
  RANDOM,
  READS,
  READS_FAST,
  REMOVES,
  replyCount,
  runMemberScan,
  runRandomMembers,
  UNORDERED,
} from './collections.js';
import type { CommandContext } from './command-context.js';
import { key, type CommandDefinition } from './command.js';
import { putOrStream } from './streamed-result.js';

/** The cost of reading a popped member, finding it again, and removing it. */
const POP_STEPS = 130;
/** The size of the tag and the length that precede a member's bytes in a result. */
const BYTES_HEAD_BYTES = 5;

function addMember(c: CommandContext, set: Hash, at: number): void {
  const { args } = c;
  if (set.add(args.bytes, args.start(at), args.end(at))) c.command.count++;
}

function removeMember(c: CommandContext, set: Hash, at: number): void {
  const rank = findArgument(c, set, at);
  if (rank === ABSENT) return;
  set.removeAt(rank);
  c.command.count++;
}

/** SADD and SREM. */
function changer(change: typeof addMember, event: EventName): CommandDefinition['run'] {
  const finish = (c: CommandContext, set: Hash): void => {
    c.save(set, event);
    putInt(c.out, c.command.count);
  };
  return (c) => c.repeat(c.open(1, SET), 2, c.args.count, change, finish);
}

function putIsMember(c: CommandContext, set: Hash, at: number): void {
  putInt(c.out, findArgument(c, set, at) === ABSENT ? 0 : 1);
}

function runSmismember(c: CommandContext): RemainingWork {
  const set = c.open(1, SET);
  putArray(c.out, c.args.count - 2);
  return c.repeat(set, 2, c.args.count, putIsMember, () => undefined);
}

export function putMembers(c: CommandContext, set: Hash): Pausable<void> | undefined {
  putSet(c.out, set.size);
  return putOrStream(c, set, set.size, putMemberInOrder);
}

function runSmove(c: CommandContext): void {
  const source = c.open(1, SET);
  if (!source.exists || isSameArgument(c.args, 1, 2)) return putIsMember(c, source, 3);
  const target = c.open(2, SET);
  const rank = findArgument(c, source, 3);
  putInt(c.out, rank === ABSENT ? 0 : 1);
  if (rank === ABSENT) return;
  c.beginDraining();
  addMember(c, target, 3);
  // Redis reports the removal before the addition. But if a prefix limit could reject the new member, save the target
  // first, so that a rejection leaves the source unchanged.
  if (c.state.rules.hasLimits) c.save(target, EventName.sadd);
  source.removeAt(rank);
  c.save(source, EventName.srem);
  c.save(target, EventName.sadd);
}

function runSpop(c: CommandContext): RemainingWork {
  const { args } = c;
  if (args.count > 3) reject(SYNTAX_ERROR);
  if (args.count === 3) return popMany(c, integerFrom(args, 2, 0, MUST_BE_POSITIVE));
  const set = c.open(1, SET);
  if (!set.exists) return putNil(c.out);
  const rank = set.size === 1 ? 0 : c.random.below(set.size);
  set.read(rank);
  putMember(c, set);
  set.removeAt(rank);
  c.save(set, EventName.spop);
}

function* popMany(c: CommandContext, countMax: number): Pausable<void> {
  const { out } = c;
  const set = c.open(1, SET);
  const count = replyCount(c, Math.min(countMax, set.size));
  putSet(out, count);
  if (count === set.size) {
    yield* putOrStream(c, set, set.size, putMemberInOrder) ?? [];
    set.clear();
  } else {
    const firstAt = out.length;
    yield* putSample(c, set, count, putMember);
    c.state.work.ensure(POP_STEPS * count);
    // Each removal changes the ranks, so read each member back from the reply and find its current rank in the set.
    for (let at = firstAt; at < out.length;) {
      const start = at + BYTES_HEAD_BYTES;
      at = start + readU32(out.buffer, at + 1);
      set.removeAt(set.find(out.buffer, start, at));
      if (c.shouldPause()) yield;
    }
  }
  c.save(set, EventName.spop);
}

const GROUP = { group: 'set', since: '1.0.0', complexity: 'O(log N) for each member' } as const;

export const SET_COMMANDS: readonly CommandDefinition[] = [
  {
    ...GROUP,
    ...ADDS,
    id: 270,
    name: 'sadd',
    arity: -3,
    summary: 'Add members to a set',
    growth: addsElements(SET, 2),
    leastGrowth: addsIfAbsent(2),
    run: changer(addMember, EventName.sadd),
  },
  {
    ...GROUP,
    ...REMOVES,
    id: 271,
    name: 'srem',
    arity: -3,
    flags: ['write', 'fast'],
    summary: 'Remove members from a set',
    run: changer(removeMember, EventName.srem),
  },
  {
    ...GROUP,
    ...POPS,
    id: 272,
    name: 'spop',
    requeue: 'sadd',
    arity: -2,
    tips: RANDOM,
    summary: 'Remove and get random members of a set',
    run: runSpop,
  },
  {
    ...GROUP,
    ...REMOVES,
    id: 273,
    name: 'smove',
    arity: 4,
    flags: ['write', 'fast'],
    keys: [key(1, 'RW access delete'), key(2, 'RW insert')],
    complexity: 'O(log N)',
    summary: 'Move a member from one set to another',
    run: runSmove,
  },
  {
    ...GROUP,
    ...INSPECTS,
    id: 274,
    name: 'scard',
    arity: 2,
    complexity: 'O(1)',
    summary: 'Count the members of a set',
    run: (c) => putInt(c.out, c.open(1, SET).size),
  },
  {
    ...GROUP,
    ...INSPECTS,
    id: 275,
    name: 'sismember',
    arity: 3,
    complexity: 'O(log N)',
    summary: 'Check whether a set has a member',
    run: (c) => putIsMember(c, c.open(1, SET), 2),
  },
  {
    ...GROUP,
    ...READS_FAST,
    id: 276,
    name: 'smismember',
    arity: -3,
    since: '6.2.0',
    summary: 'Check which of several members are in a set',
    run: runSmismember,
  },
  {
    ...GROUP,
    ...READS,
    id: 277,
    name: 'smembers',
    arity: 2,
    tips: UNORDERED,
    complexity: 'O(N)',
    summary: 'Get all members of a set',
    run: (c) => putMembers(c, c.open(1, SET)),
  },
  {
    ...GROUP,
    ...READS,
    id: 278,
    name: 'srandmember',
    arity: -2,
    tips: RANDOM,
    summary: 'Get random members of a set',
    run: (c) => runRandomMembers(c, SET),
  },
  {
    ...GROUP,
    ...READS,
    id: 279,
    name: 'sscan',
    arity: -3,
    tips: RANDOM,
    since: '2.8.0',
    complexity: 'O(log N) for each call',
    summary: 'Iterate over the members of a set with a cursor',
    run: (c) => runMemberScan(c, SET, 1, putMember),
  },
];
