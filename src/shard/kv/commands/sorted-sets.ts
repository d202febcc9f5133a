/**
 * Commands on sorted sets. Unions, intersections and differences are in set-algebra.ts. A blocking command runs here in its
 * non-blocking form, as it does in a transaction.
 */
import {
  hasWord,
  integerAt,
  isWord,
  lengthOf,
  putArray,
  putDouble,
  putErrorText,
  putInt,
  putNil,
  putNullArray,
  putPairs,
  putString,
  reject,
  SYNTAX_ERROR,
  wordAt,
  wrongArityText,
  type Arguments,
} from '../../protocol/index.js';
import { EventName } from '../feed/feed-events.js';
import { ABSENT, PACKED_BYTES_MAX, SORTED_SET, type SortedSet } from '../../store/index.js';
import { formatDouble, type Pausable, type RemainingWork } from '../../compute/index.js';
import {
  ADDS,
  addsElements,
  elementBytesOf,
  findArgument,
  floatAt,
  floatTextOf,
  indexRange,
  INSPECTS,
  integerFrom,
  multiPopOf,
  MUST_BE_POSITIVE,
  parseFloatText,
  parseShortFloat,
  popFromFirst,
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
  type IndexRange,
  type PutMember,
} from './collections.js';
import type { CommandContext, ReplyContext } from './command-context.js';
import { countedKeys, key, type CommandDefinition } from './command.js';
import { putOrStream } from './streamed-result.js';

/** The cost of formatting a score that isn't an integer. */
const PRINT_STEPS = 60;

function putScore(c: ReplyContext, score: number): void {
  c.work.spend(Number.isSafeInteger(score) ? 8 : PRINT_STEPS);
  replyCount(c, ++c.command.replyElements);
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
): Pausable<void> | undefined {
  (hasScores ? putPairs : putArray)(c.out, to - from);
  const put = hasScores ? putPairAt : putMemberAt;
  return putOrStream(c, zset, to - from, put, isReversed ? to - 1 : from, isReversed ? -1 : 1);
}

function putMemberAt(c: ReplyContext, zset: SortedSet, index: number): void {
  zset.at(index);
  putMember(c, zset);
}

function putPairAt(c: ReplyContext, zset: SortedSet, index: number): void {
  zset.at(index);
  putPair(c, zset);
}

// Adding and removing members.

const ADD_OPTIONS = ['nx', 'xx', 'gt', 'lt', 'ch', 'incr'] as const;
/** Each option's bit in `c.command.options`. The higher bits hold the argument index of the first score. */
const Add = { nx: 1, xx: 2, gt: 4, lt: 8, ch: 16, incr: 32 } as const;
const ADD_BITS = 6;
const OPTION_BYTES_MAX = 4;

function runZadd(c: CommandContext, given: number): RemainingWork {
  const { args } = c;
  let options = given;
  let firstAt = 2;
  for (
    let word;
    lengthOf(args, firstAt) <= OPTION_BYTES_MAX && (word = wordAt(args, firstAt, ADD_OPTIONS)) !== undefined;
    firstAt++
  )
    options |= Add[word];
  const pairs = (args.count - firstAt) / 2;
  if (pairs === 0 || !Number.isInteger(pairs)) reject(SYNTAX_ERROR);
  if (options & Add.nx && options & Add.xx)
    reject('ERR XX and NX options at the same time are not compatible');
  const conditions = options & (Add.nx | Add.gt | Add.lt);
  if (conditions & (conditions - 1))
    reject('ERR GT, LT, and/or NX options at the same time are not compatible');
  if (options & Add.incr && pairs > 1) reject('ERR INCR option supports a single increment-element pair');
  c.command.options = (firstAt << ADD_BITS) | options;
  return c.repeat(pairs, 0, pairs, checkScore, addPairs);
}

function scoreOfPair(c: CommandContext, pair: number): number {
  return floatAt(c.args, (c.command.options >>> ADD_BITS) + 2 * pair, undefined, c);
}

function checkScore(c: CommandContext, _pairs: number, pair: number): void {
  scoreOfPair(c, pair);
}

function addPairs(c: CommandContext, pairs: number): RemainingWork {
  return c.repeat(c.open(1, SORTED_SET), 0, pairs, addPair, finishAdd);
}

/**
 * Adds or updates one member. With INCR, it also writes the reply. Otherwise it updates `c.command.count`, which becomes the
 * reply.
 */
function addPair(c: CommandContext, zset: SortedSet, pair: number): void {
  const { args, out } = c;
  const { options } = c.command;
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
  if (rank === ABSENT || options & Add.ch) c.command.count++;
}

function finishAdd(c: CommandContext, zset: SortedSet): void {
  const isIncrement = (c.command.options & Add.incr) !== 0;
  c.save(zset, isIncrement ? EventName.zincr : EventName.zadd);
  if (!isIncrement) putInt(c.out, c.command.count);
}

function removeMember(c: CommandContext, zset: SortedSet, at: number): void {
  const { args } = c;
  const rank = findArgument(c, zset, at);
  if (rank === ABSENT) return;
  zset.remove(rank, args.bytes, args.start(at), args.end(at));
  c.command.count++;
}

function finishRemove(c: CommandContext, zset: SortedSet): void {
  c.save(zset, EventName.zrem);
  putInt(c.out, c.command.count);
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
  if (args.count > 4) reject(wrongArityText(c.command.name));
  const hasScore = args.count === 4 && (isWord(args, 3, 'withscore') || reject(SYNTAX_ERROR));
  const zset = c.open(1, SORTED_SET);
  if (findArgument(c, zset, 2) === ABSENT) return hasScore ? putNullArray(out) : putNil(out);
  const { score } = zset;
  const index = zset.indexOf(score, args.bytes, args.start(2), args.end(2));
  if (hasScore) putArray(out, 2);
  putInt(out, isReversed ? zset.size - 1 - index : index);
  if (hasScore) putScore(c, score);
}

// Ranges.

type RangeKind = 'rank' | 'score' | 'lex';

const EXCLUSIVE = 0x28; // (
const INCLUSIVE = 0x5b; // [
const MINUS = 0x2d;
const PLUS = 0x2b;

/** The first byte of an argument, or 0 if it is empty. */
function markAt(args: Arguments, at: number): number {
  return lengthOf(args, at) === 0 ? 0 : (args.bytes[args.start(at)] as number);
}

function scoreBoundAt(c: CommandContext, at: number): number {
  const { args } = c;
  const skipped = markAt(args, at) === EXCLUSIVE ? 1 : 0;
  const short = parseShortFloat(args.bytes, args.start(at) + skipped, args.end(at));
  if (!Number.isNaN(short)) return short;
  if (isWord(args, at, '-inf')) return -Infinity;
  if (isWord(args, at, '+inf')) return Infinity;
  const text = floatTextOf(args, at);
  const number = text.startsWith('(') ? text.slice(1) : text;
  c.state.work.spend(PRINT_STEPS + text.length + (/x/i.test(text) ? 2048 : 0));
  const score = number === '' ? 0 : parseFloatText(number.replace(/^[ \t-\r]+/, ''));
  return Number.isNaN(score) ? reject('ERR min or max is not a float') : score;
}

function checkLexBound(args: Arguments, at: number): void {
  const mark = markAt(args, at);
  if (lengthOf(args, at) === 1 && (mark === MINUS || mark === PLUS)) return;
  if (mark !== EXCLUSIVE && mark !== INCLUSIVE) reject('ERR min or max not valid string range item');
}

/**
 * As in Redis, lexicographical ranges are defined only if all scores are equal. In a small set they also work if the
 * scores rise with the members.
 */
function indexOfLexBound(zset: SortedSet, args: Arguments, at: number, isMax: boolean): number {
  const mark = markAt(args, at);
  if (mark === MINUS) return 0;
  if (mark === PLUS) return zset.size;
  const start = args.start(at) + 1;
  // No packed member is this long, so the rest of the bound can't matter.
  const end = zset.isPacked ? Math.min(args.end(at), start + PACKED_BYTES_MAX) : args.end(at);
  for (let index = 0; ;) {
    zset.at(index);
    const { score } = zset;
    index = zset.indexOf(score, args.bytes, start, end, isMax === (mark === INCLUSIVE));
    if (!zset.isPacked || index === zset.size || index < zset.indexOfScore(score, true)) return index;
  }
}

/** The arguments of a range command. They are used before the command can pause, so all calls share one object. */
class RangeQuery {
  isReversed = false;
  hasScores = false;
  private kind: RangeKind = 'rank';
  private offset = 0;
  /** The maximum number of members to return. A negative number means no limit. */
  private limit = -1;
  /** The arguments with the two bounds, and their values unless they are lexicographical. */
  private minAt = 0;
  private maxAt = 0;
  private min = 0;
  private max = 0;

  /**
   * Parses the range and the options that follow the key in argument `keyAt`, and opens the key. If the command's name
   * implies the kind of range and its direction, as ZREVRANGEBYSCORE does, pass them. In a reversed range, ranks count
   * from the highest member, and the maximum comes before the minimum.
   */
  open(c: CommandContext, keyAt: number, kind?: RangeKind, isReversed = false): SortedSet {
    const { args } = c;
    this.kind = kind ?? 'rank';
    this.isReversed = isReversed;
    this.readOptions(args, keyAt + 3, keyAt > 1, kind !== undefined);
    const isSwapped = this.isReversed && this.kind !== 'rank';
    this.minAt = keyAt + (isSwapped ? 2 : 1);
    this.maxAt = keyAt + (isSwapped ? 1 : 2);
    if (this.kind === 'lex') {
      checkLexBound(args, this.minAt);
      checkLexBound(args, this.maxAt);
    } else {
      this.min = this.kind === 'rank' ? integerAt(args, this.minAt) : scoreBoundAt(c, this.minAt);
      this.max = this.kind === 'rank' ? integerAt(args, this.maxAt) : scoreBoundAt(c, this.maxAt);
    }
    return c.open(keyAt, SORTED_SET);
  }

  /** The indexes that the range and the options select. */
  select({ args }: CommandContext, zset: SortedSet): IndexRange {
    const { isReversed, offset, limit } = this;
    const { size } = zset;
    if (this.kind === 'rank') {
      const range = rangeOf(this.min, this.max, size);
      return isReversed ? indexRange(size - range.to, size - range.from) : range;
    }
    if (size === 0 || offset < 0) return indexRange(0, 0);
    const from = this.indexOfBound(zset, args, false);
    const to = this.indexOfBound(zset, args, true);
    const count = Math.min(to - from - offset, limit < 0 ? size : limit);
    const first = isReversed ? to - offset - count : from + offset;
    return indexRange(first, first + count);
  }

  /** The index at which the range begins, or before which it ends. */
  private indexOfBound(zset: SortedSet, args: Arguments, isMax: boolean): number {
    const at = isMax ? this.maxAt : this.minAt;
    if (this.kind === 'lex') return indexOfLexBound(zset, args, at, isMax);
    return zset.indexOfScore(isMax ? this.max : this.min, isMax !== (markAt(args, at) === EXCLUSIVE));
  }

  private readOptions(args: Arguments, firstAt: number, isStored: boolean, isFixed: boolean): void {
    this.hasScores = false;
    this.offset = 0;
    this.limit = -1;
    for (let at = firstAt; at < args.count; at++) {
      const isKindOpen = !isFixed && this.kind === 'rank';
      if (!isStored && isWord(args, at, 'withscores')) this.hasScores = true;
      else if (isWord(args, at, 'limit') && at + 2 < args.count) {
        this.offset = integerAt(args, ++at);
        this.limit = integerAt(args, ++at);
      } else if (!isFixed && !this.isReversed && isWord(args, at, 'rev')) this.isReversed = true;
      else if (isKindOpen && isWord(args, at, 'bylex')) this.kind = 'lex';
      else if (isKindOpen && isWord(args, at, 'byscore')) this.kind = 'score';
      else reject(SYNTAX_ERROR);
    }
    if (this.limit !== -1 && this.kind === 'rank')
      reject('ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX');
    if (this.hasScores && this.kind === 'lex')
      reject('ERR syntax error, WITHSCORES not supported in combination with BYLEX');
  }
}

const query = new RangeQuery();

function runRange(c: CommandContext, kind?: RangeKind, isReversed = false): RemainingWork {
  const zset = query.open(c, 1, kind, isReversed);
  const { from, to } = query.select(c, zset);
  return putRange(c, zset, from, to, query.isReversed, query.hasScores);
}

function* runZrangestore(c: CommandContext): Pausable<void> {
  const source = query.open(c, 2);
  const { from, to } = query.select(c, source);
  const result = c.create(SORTED_SET);
  yield* forEachIn(c, source, from, to, false, (_, { score, bytes, memberStart, memberEnd }) => {
    result.set(result.find(bytes, memberStart, memberEnd), score, bytes, memberStart, memberEnd);
    c.onBuilt(result);
  });
  c.saveAs(result, 1, EventName.zrangestore);
  putInt(c.out, result.size);
}

function runCount(c: CommandContext, kind: RangeKind): void {
  const { from, to } = query.select(c, query.open(c, 1, kind));
  putInt(c.out, to - from);
}

function removeRange(
  c: CommandContext,
  zset: SortedSet,
  from: number,
  to: number,
  event: EventName,
): RemainingWork {
  const rest = zset.removeRange(from, to);
  return rest === undefined ? c.save(zset, event) : saveAfter(c, zset, rest, event);
}

function* saveAfter(
  c: CommandContext,
  zset: SortedSet,
  work: Pausable<void>,
  event: EventName,
): Pausable<void> {
  yield* work;
  c.save(zset, event);
}

function runRemoveRange(c: CommandContext, kind: RangeKind, event: EventName): RemainingWork {
  const zset = query.open(c, 1, kind);
  const { from, to } = query.select(c, zset);
  putInt(c.out, to - from);
  return removeRange(c, zset, from, to, event);
}

// Popping.

/** Calls `put` for the lowest or highest `count` members, and then removes them. */
function pop(
  c: CommandContext,
  zset: SortedSet,
  isMin: boolean,
  count: number,
  put: PutMember<SortedSet>,
): RemainingWork {
  if (count === 0) return;
  if (count > 1) return popMany(c, zset, isMin, count, put);
  const index = isMin ? 0 : zset.size - 1;
  zset.at(index);
  put(c, zset);
  return removeRange(c, zset, index, index + 1, isMin ? EventName.zpopmin : EventName.zpopmax);
}

function* popMany(
  c: CommandContext,
  zset: SortedSet,
  isMin: boolean,
  count: number,
  put: PutMember<SortedSet>,
): Pausable<void> {
  const from = isMin ? 0 : zset.size - count;
  yield* forEachIn(c, zset, from, from + count, !isMin, put);
  const rest = removeRange(c, zset, from, from + count, isMin ? EventName.zpopmin : EventName.zpopmax);
  if (rest !== undefined) yield* rest;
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

function blockingPopper(isMin: boolean): CommandDefinition['run'] {
  const popFound = (c: CommandContext, keyAt: number): RemainingWork => {
    const zset = c.openFound(keyAt, SORTED_SET);
    putArray(c.out, 3);
    putArgument(c, keyAt);
    return pop(c, zset, isMin, 1, putPair);
  };
  return (c) => {
    timeoutMsAt(c.args, c.args.count - 1);
    return popFromFirst(c, 1, c.args.count - 1, popFound);
  };
}

function runMultiPop(c: CommandContext, hasTimeout: boolean): RemainingWork {
  const {
    firstAt,
    endAt,
    isFirstEnd,
    count: countMax,
  } = multiPopOf(c.args, hasTimeout ? 2 : 1, ['min', 'max']);
  if (hasTimeout) timeoutMsAt(c.args, 1);
  return popFromFirst(c, firstAt, endAt, (_, keyAt) => {
    const zset = c.openFound(keyAt, SORTED_SET);
    const count = replyCount(c, Math.min(countMax, zset.size));
    putArray(c.out, 2);
    putArgument(c, zset.keyAt);
    putArray(c.out, count);
    return pop(c, zset, isFirstEnd, count, putNestedPair);
  });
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
  flags: ['write', 'blocking', 'fast'],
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
    leastGrowth: (args, exists) =>
      exists || hasWord(args, 2, ['xx']) ? null : elementBytesOf(args, 3 + (args.count % 2), 2),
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
    arity: -3,
    summary: 'Get the index of a member, from the lowest score',
    run: (c) => runZrank(c, false),
  },
  {
    ...LOOKUP,
    id: 307,
    name: 'zrevrank',
    arity: -3,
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
    run: (c) => runRange(c, 'rank', true),
  },
  {
    ...RANGE,
    id: 312,
    name: 'zrangebyscore',
    since: '1.0.5',
    summary: 'The same as ZRANGE with BYSCORE',
    run: (c) => runRange(c, 'score'),
  },
  {
    ...RANGE,
    id: 313,
    name: 'zrevrangebyscore',
    since: '2.2.0',
    summary: 'The same as ZRANGE with BYSCORE REV',
    run: (c) => runRange(c, 'score', true),
  },
  {
    ...RANGE,
    id: 314,
    name: 'zrangebylex',
    since: '2.8.9',
    summary: 'The same as ZRANGE with BYLEX',
    run: (c) => runRange(c, 'lex'),
  },
  {
    ...RANGE,
    id: 315,
    name: 'zrevrangebylex',
    since: '2.8.9',
    summary: 'The same as ZRANGE with BYLEX REV',
    run: (c) => runRange(c, 'lex', true),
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
    run: blockingPopper(true),
  },
  {
    ...BLOCKING_POP,
    id: 323,
    name: 'bzpopmax',
    summary: 'Remove and get the member with the highest score, or wait for one',
    run: blockingPopper(false),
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
