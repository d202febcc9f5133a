/**
 * Commands on sorted sets. Unions, intersections and differences are in set-algebra.ts. A blocking command runs here in its
 * non-blocking form, as it does in a transaction.
 */
import {
  integerAt,
  isWord,
  lengthOf,
  reject,
  SYNTAX_ERROR,
  wordAt,
  type Arguments,
} from '../encoding/arguments.js';
import {
  formatDouble,
  putArray,
  putDouble,
  putErrorText,
  putInt,
  putNil,
  putNullArray,
  putPairs,
  putString,
} from '../encoding/result.js';
import { EventName } from '../feed/feed-events.js';
import { ABSENT } from '../types/members.js';
import { SORTED_SET, type SortedSet } from '../types/sorted-set.js';
import type { Pausable, RemainingWork } from '../work-budget.js';
import {
  ADDS,
  addsElements,
  findArgument,
  floatAt,
  floatTextOf,
  INSPECTS,
  integerFrom,
  multiPopOf,
  MUST_BE_POSITIVE,
  openFirst,
  parseFloatText,
  POPS,
  putArgument,
  putMember,
  RANDOM,
  rangeOf,
  READS,
  READS_FAST,
  REMOVES,
  replyCount,
  runMemberScan,
  runRandomMembers,
  storesResult,
  timeoutMsAt,
  waitsForMany,
  waitsForOne,
  type PutMember,
} from './collections.js';
import type { CommandContext, ReplyContext } from './command-context.js';
import { countedKeys, key, type CommandDefinition } from './command.js';
import { putOrStream } from './streamed-result.js';

/** The cost of formatting a score that isn't an integer. */
const PRINT_STEPS = 60;

function putScore(c: ReplyContext, score: number): void {
  c.work.spend(Number.isSafeInteger(score) ? 8 : PRINT_STEPS);
  replyCount(c, ++c.replyElements);
  putDouble(c.out, score);
}

function putPair(c: ReplyContext, zset: SortedSet): void {
  putMember(c, zset);
  putScore(c, zset.score);
}

function putNestedPair(c: ReplyContext, zset: SortedSet): void {
  putArray(c.out, 2);
  putPair(c, zset);
}

function putScannedPair(c: ReplyContext, zset: SortedSet): void {
  putMember(c, zset);
  c.work.spend(PRINT_STEPS);
  putString(c.out, formatDouble(zset.score));
}

/** Calls `put` for the members at the indexes in `[from, to)`. */
function* forEachIn(
  c: CommandContext,
  zset: SortedSet,
  from: number,
  to: number,
  isReversed: boolean,
  put: PutMember<SortedSet>,
): Pausable<void> {
  for (let i = 0; i < to - from; i++) {
    zset.at(isReversed ? to - 1 - i : from + i);
    put(c, zset);
    if (c.shouldPause()) yield;
  }
}

/** Replies with the members at the indexes in `[from, to)`. */
export function putRange(
  c: CommandContext,
  zset: SortedSet,
  from: number,
  to: number,
  isReversed: boolean,
  hasScores: boolean,
): Pausable<void> {
  (hasScores ? putPairs : putArray)(c.out, to - from);
  const put = hasScores ? putPair : putMember;
  return putOrStream(c, zset, to - from, (reply, each, position) => {
    each.at(isReversed ? to - 1 - position : from + position);
    put(reply, each);
  });
}

// Adding and removing members.

const ADD_OPTIONS = ['nx', 'xx', 'gt', 'lt', 'ch', 'incr'] as const;
/** Each option's bit in `c.options`. The higher bits hold the argument index of the first score. */
const Add = { nx: 1, xx: 2, gt: 4, lt: 8, ch: 16, incr: 32 } as const;
const ADD_BITS = 6;

function runZadd(c: CommandContext, given: number): RemainingWork {
  const { args } = c;
  let options = given;
  let firstAt = 2;
  for (let word; (word = wordAt(args, firstAt, ADD_OPTIONS)) !== undefined; firstAt++) options |= Add[word];
  const pairs = (args.count - firstAt) / 2;
  if (pairs === 0 || !Number.isInteger(pairs)) reject(SYNTAX_ERROR);
  if (options & Add.nx && options & Add.xx)
    reject('ERR XX and NX options at the same time are not compatible');
  const conditions = options & (Add.nx | Add.gt | Add.lt);
  if (conditions & (conditions - 1))
    reject('ERR GT, LT, and/or NX options at the same time are not compatible');
  if (options & Add.incr && pairs > 1) reject('ERR INCR option supports a single increment-element pair');
  c.options = (firstAt << ADD_BITS) | options;
  return c.repeat(pairs, 0, pairs, checkScore, addPairs);
}

function scoreOfPair(c: CommandContext, pair: number): number {
  return floatAt(c.args, (c.options >>> ADD_BITS) + 2 * pair, undefined, c);
}

function checkScore(c: CommandContext, _pairs: number, pair: number): void {
  scoreOfPair(c, pair);
}

function addPairs(c: CommandContext, pairs: number): RemainingWork {
  return c.repeat(c.open(1, SORTED_SET), 0, pairs, addPair, finishAdd);
}

/**
 * Adds or updates one member. With INCR, it also writes the reply. Otherwise it updates `c.count`, which becomes the
 * reply.
 */
function addPair(c: CommandContext, zset: SortedSet, pair: number): void {
  const { args, options, out } = c;
  const memberAt = (options >>> ADD_BITS) + 2 * pair + 1;
  const isIncrement = (options & Add.incr) !== 0;
  let score = scoreOfPair(c, pair);
  const rank = findArgument(c, zset, memberAt);
  const present = rank === ABSENT ? NaN : zset.score;
  if (options & (rank === ABSENT ? Add.xx : Add.nx)) return isIncrement ? putNil(out) : undefined;
  if (isIncrement && rank !== ABSENT) score += present;
  if (Number.isNaN(score)) return putErrorText(out, 'ERR resulting score is not a number (NaN)');
  if ((options & Add.gt && score <= present) || (options & Add.lt && score >= present))
    return isIncrement ? putNil(out) : undefined;
  if (isIncrement) putScore(c, score);
  if (score === present) return;
  zset.set(rank, score, args.bytes, args.start(memberAt), args.end(memberAt));
  if (rank === ABSENT || options & Add.ch) c.count++;
}

function finishAdd(c: CommandContext, zset: SortedSet): void {
  const isIncrement = (c.options & Add.incr) !== 0;
  c.save(zset, isIncrement ? EventName.zincr : EventName.zadd);
  if (!isIncrement) putInt(c.out, c.count);
}

function removeMember(c: CommandContext, zset: SortedSet, at: number): void {
  const { args } = c;
  const rank = findArgument(c, zset, at);
  if (rank === ABSENT) return;
  zset.remove(rank, args.bytes, args.start(at), args.end(at));
  c.count++;
}

function finishRemove(c: CommandContext, zset: SortedSet): void {
  c.save(zset, EventName.zrem);
  putInt(c.out, c.count);
}

// Single members.

function putScoreOrNil(c: CommandContext, zset: SortedSet, at: number): void {
  if (findArgument(c, zset, at) === ABSENT) putNil(c.out);
  else putScore(c, zset.score);
}

function runZmscore(c: CommandContext): RemainingWork {
  const zset = c.open(1, SORTED_SET);
  putArray(c.out, c.args.count - 2);
  return c.repeat(zset, 2, c.args.count, putScoreOrNil, () => undefined);
}

function runZrank(c: CommandContext, isReversed: boolean): void {
  const { args, out } = c;
  const zset = c.open(1, SORTED_SET);
  if (findArgument(c, zset, 2) === ABSENT) return putNil(out);
  const index = zset.indexOf(zset.score, args.bytes, args.start(2), args.end(2));
  putInt(out, isReversed ? zset.size - 1 - index : index);
}

// Ranges.

type RangeKind = 'rank' | 'score' | 'lex';
/** A parsed range. Returns the indexes `[from, to)` that it covers in a sorted set. */
type Range = (zset: SortedSet) => [from: number, to: number];
/** One end of a range: the index at which the range begins, or before which it ends. */
type Bound = (zset: SortedSet) => number;

const EXCLUSIVE = 0x28; // (
const INCLUSIVE = 0x5b; // [
const MINUS = 0x2d;
const PLUS = 0x2b;

function scoreBoundAt(c: CommandContext, at: number, isMax: boolean): Bound {
  const text = floatTextOf(c.args, at);
  const isExclusive = text.startsWith('(');
  const number = isExclusive ? text.slice(1) : text;
  c.state.work.spend(PRINT_STEPS + text.length + (/x/i.test(text) ? 2048 : 0));
  const score = number === '' ? 0 : parseFloatText(number.replace(/^[ \t-\r]+/, ''));
  if (Number.isNaN(score)) reject('ERR min or max is not a float');
  return (zset) => zset.indexOfScore(score, isMax !== isExclusive);
}

/** As in Redis, lexicographical ranges make sense only if all scores are equal. */
function lexBoundAt({ args }: CommandContext, at: number, isMax: boolean): Bound {
  const length = lengthOf(args, at);
  const mark = length === 0 ? 0 : args.bytes[args.start(at)];
  if (length === 1 && mark === MINUS) return () => 0;
  if (length === 1 && mark === PLUS) return (zset) => zset.size;
  if (mark !== EXCLUSIVE && mark !== INCLUSIVE) reject('ERR min or max not valid string range item');
  return (zset) => {
    if (zset.size === 0) return 0;
    zset.at(0);
    return zset.indexOf(
      zset.score,
      args.bytes,
      args.start(at) + 1,
      args.end(at),
      isMax === (mark === INCLUSIVE),
    );
  };
}

/**
 * Parses the range in the arguments `at` and `at + 1`. In a reversed range, ranks count from the highest member, and
 * the maximum comes before the minimum.
 */
function rangeAt(c: CommandContext, at: number, kind: RangeKind, isReversed = false): Range {
  if (kind === 'rank') {
    const [first, last] = [integerAt(c.args, at), integerAt(c.args, at + 1)];
    return ({ size }) => {
      const [from, to] = rangeOf(first, last, size);
      return isReversed ? [size - to, size - from] : [from, to];
    };
  }
  const boundAt = kind === 'score' ? scoreBoundAt : lexBoundAt;
  const min = boundAt(c, isReversed ? at + 1 : at, false);
  const max = boundAt(c, isReversed ? at : at + 1, true);
  return (zset) => {
    const from = min(zset);
    return [from, Math.max(from, max(zset))];
  };
}

interface RangeOptions {
  kind: RangeKind;
  isReversed: boolean;
  hasScores: boolean;
  offset: number;
  /** The maximum number of members to return. A negative number means no limit. */
  limit: number;
}

/**
 * Parses the options of a range command. If the command's name implies the kind of range and its direction, as
 * ZREVRANGEBYSCORE does, pass them as `fixed`.
 */
function rangeOptionsOf(
  args: Arguments,
  firstAt: number,
  isStored: boolean,
  fixed?: Pick<RangeOptions, 'kind' | 'isReversed'>,
): RangeOptions {
  const options: RangeOptions = {
    kind: 'rank',
    isReversed: false,
    hasScores: false,
    offset: 0,
    limit: -1,
    ...fixed,
  };
  for (let at = firstAt; at < args.count; at++) {
    const isKindOpen = fixed === undefined && options.kind === 'rank';
    if (!isStored && isWord(args, at, 'withscores')) options.hasScores = true;
    else if (isWord(args, at, 'limit') && at + 2 < args.count) {
      options.offset = integerAt(args, ++at);
      options.limit = integerAt(args, ++at);
    } else if (fixed === undefined && !options.isReversed && isWord(args, at, 'rev'))
      options.isReversed = true;
    else if (isKindOpen && isWord(args, at, 'bylex')) options.kind = 'lex';
    else if (isKindOpen && isWord(args, at, 'byscore')) options.kind = 'score';
    else reject(SYNTAX_ERROR);
  }
  if (options.limit !== -1 && options.kind === 'rank')
    reject('ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX');
  if (options.hasScores && options.kind === 'lex')
    reject('ERR syntax error, WITHSCORES not supported in combination with BYLEX');
  return options;
}

/**
 * Opens the key in argument `keyAt`, and parses the range that follows the key. Returns the sorted set, and the indexes
 * `[from, to)` that the range and the options select.
 */
function select(
  c: CommandContext,
  keyAt: number,
  { kind, isReversed, offset, limit }: RangeOptions,
): [SortedSet, number, number] {
  const range = rangeAt(c, keyAt + 1, kind, isReversed);
  const zset = c.open(keyAt, SORTED_SET);
  const [from, to] = range(zset);
  if (kind === 'rank') return [zset, from, to];
  if (offset < 0 || offset >= to - from) return [zset, 0, 0];
  const count = Math.min(to - from - offset, limit < 0 ? Infinity : limit);
  return isReversed ? [zset, to - offset - count, to - offset] : [zset, from + offset, from + offset + count];
}

function runRange(c: CommandContext, fixed?: Pick<RangeOptions, 'kind' | 'isReversed'>): RemainingWork {
  const options = rangeOptionsOf(c.args, 4, false, fixed);
  return putRange(c, ...select(c, 1, options), options.isReversed, options.hasScores);
}

function* runZrangestore(c: CommandContext): Pausable<void> {
  const [source, from, to] = select(c, 2, rangeOptionsOf(c.args, 5, true));
  const result = c.create(SORTED_SET);
  yield* forEachIn(c, source, from, to, false, (_, { score, bytes, memberStart, memberEnd }) => {
    result.set(result.find(bytes, memberStart, memberEnd), score, bytes, memberStart, memberEnd);
    c.onBuilt(result);
  });
  c.saveAs(result, 1, EventName.zrangestore);
  putInt(c.out, result.size);
}

function runCount(c: CommandContext, kind: RangeKind): void {
  const [from, to] = rangeAt(c, 2, kind)(c.open(1, SORTED_SET));
  putInt(c.out, to - from);
}

function* removeRange(
  c: CommandContext,
  zset: SortedSet,
  from: number,
  to: number,
  event: EventName,
): Pausable<void> {
  const rest = zset.removeRange(from, to);
  if (rest !== undefined) yield* rest;
  c.save(zset, event);
}

function runRemoveRange(c: CommandContext, kind: RangeKind, event: EventName): RemainingWork {
  const range = rangeAt(c, 2, kind);
  const zset = c.open(1, SORTED_SET);
  const [from, to] = range(zset);
  putInt(c.out, to - from);
  return removeRange(c, zset, from, to, event);
}

// Popping.

/** Calls `put` for the lowest or highest `count` members, and then removes them. */
function* pop(
  c: CommandContext,
  zset: SortedSet,
  isMin: boolean,
  count: number,
  put: PutMember<SortedSet>,
): Pausable<void> {
  const from = isMin ? 0 : zset.size - count;
  yield* forEachIn(c, zset, from, from + count, !isMin, put);
  yield* removeRange(c, zset, from, from + count, isMin ? EventName.zpopmin : EventName.zpopmax);
}

function runPop(c: CommandContext, isMin: boolean): RemainingWork {
  const { args, out } = c;
  if (args.count > 3) reject(SYNTAX_ERROR);
  const countMax = args.count === 3 ? integerFrom(args, 2, 0, MUST_BE_POSITIVE) : 1;
  const zset = c.open(1, SORTED_SET);
  const count = replyCount(c, Math.min(countMax, zset.size));
  if (args.count === 3) putPairs(out, count);
  else putArray(out, 2 * count);
  return pop(c, zset, isMin, count, putPair);
}

function* runBlockingPop(c: CommandContext, isMin: boolean): Pausable<void> {
  timeoutMsAt(c.args, c.args.count - 1);
  const zset = yield* openFirst(c, 1, c.args.count - 1, SORTED_SET);
  if (zset === null) return putNullArray(c.out);
  putArray(c.out, 3);
  putArgument(c, zset.keyAt);
  yield* pop(c, zset, isMin, 1, putPair);
}

function* runMultiPop(c: CommandContext, hasTimeout: boolean): Pausable<void> {
  const {
    firstAt,
    endAt,
    isFirstEnd,
    count: countMax,
  } = multiPopOf(c.args, hasTimeout ? 2 : 1, ['min', 'max']);
  if (hasTimeout) timeoutMsAt(c.args, 1);
  const zset = yield* openFirst(c, firstAt, endAt, SORTED_SET);
  if (zset === null) return putNullArray(c.out);
  const count = replyCount(c, Math.min(countMax, zset.size));
  putArray(c.out, 2);
  putArgument(c, zset.keyAt);
  putArray(c.out, count);
  yield* pop(c, zset, isFirstEnd, count, putNestedPair);
}

// Definitions.

const GROUP = { group: 'sorted-set', since: '1.2.0', complexity: 'O(log N)' } as const;
const FOR_EACH_MEMBER = 'O(log N) for each member';
const ADD = { ...GROUP, ...ADDS, growth: addsElements(SORTED_SET, 2, 2) } as const;
const LOOKUP = { ...GROUP, ...READS_FAST, arity: 3, since: '2.0.0' } as const;
const RANGE = { ...GROUP, ...READS, arity: -4, complexity: 'O(log N + M) for M members' } as const;
const REMOVE_RANGE = { ...GROUP, ...REMOVES, arity: 4, complexity: FOR_EACH_MEMBER } as const;
const POP = {
  ...GROUP,
  ...POPS,
  requeue: 'zadd',
  arity: -2,
  since: '5.0.0',
  complexity: FOR_EACH_MEMBER,
} as const;
const BLOCKING_POP = {
  ...POP,
  arity: -3,
  flags: ['write', 'noscript', 'blocking', 'fast'],
  keys: [key(1, 'RW access delete', -2)],
  complexity: 'O(K + log N) for K keys',
  waitOf: waitsForOne('zset'),
} as const;
const MULTI_POP = { ...POP, since: '7.0.0', complexity: 'O(K + M log N) for K keys and M members' } as const;

export const SORTED_SET_COMMANDS: readonly CommandDefinition[] = [
  {
    ...ADD,
    id: 300,
    name: 'zadd',
    arity: -4,
    keys: [key(1, 'RW update')],
    complexity: FOR_EACH_MEMBER,
    summary: 'Add members to a sorted set, or update their scores',
    run: (c) => runZadd(c, 0),
  },
  {
    ...ADD,
    id: 301,
    name: 'zincrby',
    arity: 4,
    keys: [key(1, 'RW access update')],
    summary: 'Add to the score of a member',
    run: (c) => runZadd(c, Add.incr),
  },
  {
    ...GROUP,
    ...REMOVES,
    id: 302,
    name: 'zrem',
    arity: -3,
    flags: ['write', 'fast'],
    complexity: FOR_EACH_MEMBER,
    summary: 'Remove members from a sorted set',
    run: (c) => c.repeat(c.open(1, SORTED_SET), 2, c.args.count, removeMember, finishRemove),
  },
  {
    ...GROUP,
    ...INSPECTS,
    id: 303,
    name: 'zcard',
    arity: 2,
    complexity: 'O(1)',
    summary: 'Count the members of a sorted set',
    run: (c) => putInt(c.out, c.open(1, SORTED_SET).size),
  },
  {
    ...LOOKUP,
    id: 304,
    name: 'zscore',
    since: '1.2.0',
    summary: 'Get the score of a member',
    run: (c) => putScoreOrNil(c, c.open(1, SORTED_SET), 2),
  },
  {
    ...LOOKUP,
    id: 305,
    name: 'zmscore',
    arity: -3,
    since: '6.2.0',
    complexity: FOR_EACH_MEMBER,
    summary: 'Get the scores of several members',
    run: runZmscore,
  },
  {
    ...LOOKUP,
    id: 306,
    name: 'zrank',
    summary: 'Get the index of a member, from the lowest score',
    run: (c) => runZrank(c, false),
  },
  {
    ...LOOKUP,
    id: 307,
    name: 'zrevrank',
    summary: 'Get the index of a member, from the highest score',
    run: (c) => runZrank(c, true),
  },
  {
    ...LOOKUP,
    id: 308,
    name: 'zcount',
    arity: 4,
    summary: 'Count the members in a range of scores',
    run: (c) => runCount(c, 'score'),
  },
  {
    ...LOOKUP,
    id: 309,
    name: 'zlexcount',
    arity: 4,
    since: '2.8.9',
    summary: 'Count the members in a lexicographical range',
    run: (c) => runCount(c, 'lex'),
  },
  {
    ...RANGE,
    id: 310,
    name: 'zrange',
    summary: 'Get a range of members by index, by score or lexicographically',
    run: (c) => runRange(c),
  },
  {
    ...RANGE,
    id: 311,
    name: 'zrevrange',
    summary: 'The same as ZRANGE with REV',
    run: (c) => runRange(c, { kind: 'rank', isReversed: true }),
  },
  {
    ...RANGE,
    id: 312,
    name: 'zrangebyscore',
    since: '1.0.5',
    summary: 'The same as ZRANGE with BYSCORE',
    run: (c) => runRange(c, { kind: 'score', isReversed: false }),
  },
  {
    ...RANGE,
    id: 313,
    name: 'zrevrangebyscore',
    since: '2.2.0',
    summary: 'The same as ZRANGE with BYSCORE REV',
    run: (c) => runRange(c, { kind: 'score', isReversed: true }),
  },
  {
    ...RANGE,
    id: 314,
    name: 'zrangebylex',
    since: '2.8.9',
    summary: 'The same as ZRANGE with BYLEX',
    run: (c) => runRange(c, { kind: 'lex', isReversed: false }),
  },
  {
    ...RANGE,
    id: 315,
    name: 'zrevrangebylex',
    since: '2.8.9',
    summary: 'The same as ZRANGE with BYLEX REV',
    run: (c) => runRange(c, { kind: 'lex', isReversed: true }),
  },
  {
    ...GROUP,
    id: 316,
    name: 'zrangestore',
    arity: -5,
    flags: ['write', 'denyoom'],
    keys: [key(1, 'OW update'), key(2, 'RO access')],
    since: '6.2.0',
    complexity: FOR_EACH_MEMBER,
    summary: 'Store a range of members in another key',
    growth: storesResult,
    run: runZrangestore,
  },
  {
    ...REMOVE_RANGE,
    id: 317,
    name: 'zremrangebyrank',
    since: '2.0.0',
    summary: 'Remove the members in a range of indexes',
    run: (c) => runRemoveRange(c, 'rank', EventName.zremrangebyrank),
  },
  {
    ...REMOVE_RANGE,
    id: 318,
    name: 'zremrangebyscore',
    summary: 'Remove the members in a range of scores',
    run: (c) => runRemoveRange(c, 'score', EventName.zremrangebyscore),
  },
  {
    ...REMOVE_RANGE,
    id: 319,
    name: 'zremrangebylex',
    since: '2.8.9',
    summary: 'Remove the members in a lexicographical range',
    run: (c) => runRemoveRange(c, 'lex', EventName.zremrangebylex),
  },
  {
    ...POP,
    id: 320,
    name: 'zpopmin',
    summary: 'Remove and get the members with the lowest scores',
    run: (c) => runPop(c, true),
  },
  {
    ...POP,
    id: 321,
    name: 'zpopmax',
    summary: 'Remove and get the members with the highest scores',
    run: (c) => runPop(c, false),
  },
  {
    ...BLOCKING_POP,
    id: 322,
    name: 'bzpopmin',
    summary: 'Remove and get the member with the lowest score, or wait for one',
    run: (c) => runBlockingPop(c, true),
  },
  {
    ...BLOCKING_POP,
    id: 323,
    name: 'bzpopmax',
    summary: 'Remove and get the member with the highest score, or wait for one',
    run: (c) => runBlockingPop(c, false),
  },
  {
    ...MULTI_POP,
    id: 324,
    name: 'zmpop',
    arity: -4,
    flags: ['write', 'movablekeys'],
    keys: [countedKeys(1, 'RW access delete')],
    summary: 'Remove and get members from the first non-empty sorted set',
    waitOf: waitsForMany('zset', ['min', 'max'], false),
    run: (c) => runMultiPop(c, false),
  },
  {
    ...MULTI_POP,
    id: 325,
    name: 'bzmpop',
    arity: -5,
    flags: ['write', 'blocking', 'movablekeys'],
    keys: [countedKeys(2, 'RW access delete')],
    summary: 'Remove and get members from the first non-empty sorted set, or wait for one',
    waitOf: waitsForMany('zset', ['min', 'max'], true),
    run: (c) => runMultiPop(c, true),
  },
  {
    ...GROUP,
    ...READS,
    id: 326,
    name: 'zrandmember',
    arity: -2,
    tips: RANDOM,
    since: '6.2.0',
    complexity: FOR_EACH_MEMBER,
    summary: 'Get random members of a sorted set',
    run: (c) => runRandomMembers(c, SORTED_SET, 'withscores', putPair),
  },
  {
    ...GROUP,
    ...READS,
    id: 327,
    name: 'zscan',
    arity: -3,
    tips: RANDOM,
    since: '2.8.0',
    complexity: 'O(log N) for each call',
    summary: 'Iterate over the members and scores of a sorted set with a cursor',
    run: (c) => runMemberScan(c, SORTED_SET, 2, putScannedPair),
  },
];
