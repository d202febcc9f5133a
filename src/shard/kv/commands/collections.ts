/** Helpers shared by the list, hash, set and sorted set commands: partial definitions, arguments, replies and scans. */
import { copyBytes, equalBytes, Glob, MATCH_STEPS_MAX } from '../../../foundation/base/index.js';
import {
  INT64_MAX,
  INT64_MIN,
  int64At,
  integerAt,
  isWord,
  lengthOf,
  LimitError,
  patternAt,
  putArray,
  putBytes,
  putNil,
  putNullArray,
  putPairs,
  putString,
  reject,
  REPLY_TOO_LARGE,
  SYNTAX_ERROR,
  textOf,
  wordAt,
  type Arguments,
} from '../../protocol/index.js';
import { chargeOfRecord, type Members, type ValueType } from '../../store/index.js';
import { stepsForBytes, type Pausable, type RemainingWork } from '../../compute/index.js';
import type { CommandContext, ReplyContext } from './command-context.js';
import { key, type CommandDefinition, type Wait } from './command.js';
import { countAt, cursorAt, SCAN_COUNT_DEFAULT } from './keyspace.js';
import { RankSet } from './rank-set.js';
import { checkReplyBytes, putOrStream, type PutElement } from './streamed-result.js';

// Parts of definitions.

export const READS = { flags: ['readonly'], keys: [key(1, 'RO access')], returnsValues: true } as const;
export const READS_FAST = { ...READS, flags: ['readonly', 'fast'] } as const;
/** For commands whose reply contains no part of the value. */
export const INSPECTS = { flags: ['readonly', 'fast'], keys: [key(1, 'RO')] } as const;
export const ADDS = { flags: ['write', 'denyoom', 'fast'], keys: [key(1, 'RW insert')] } as const;
export const REMOVES = {
  flags: ['write'],
  keys: [key(1, 'RW delete')],
  growth: null,
  isDeleting: false,
} as const;
export const POPS = {
  ...REMOVES,
  flags: ['write', 'fast'],
  keys: [key(1, 'RW access delete')],
  returnsValues: true,
} as const;
export const UNORDERED = ['nondeterministic_output_order'];
export const RANDOM = ['nondeterministic_output'];

/** Maximum overhead of a record, on top of the arguments that it stores. */
const RECORD_HEAD_BYTES = 13;

/**
 * Returns the `growth` function for a command that adds elements. That function declares how much memory the command
 * may add. The elements start at argument `firstAt`, and each takes `step` arguments.
 */
export function addsElements(
  { trees }: ValueType,
  firstAt: number,
  step = 1,
): CommandDefinition['growth'] & {} {
  const isSorted = trees[0] === true;
  return (growth, args, keyAt) => {
    let bytes = 0;
    for (let at = firstAt; at < args.count; at += step) {
      const length = args.end(Math.min(at + step, args.count) - 1) - args.start(at);
      bytes += chargeOfRecord(isSorted ? length + RECORD_HEAD_BYTES : length, isSorted);
    }
    growth.addElements(keyAt, bytes * trees.length);
  };
}

/** The total length of every `step`th argument, starting at `firstAt`. */
export function elementBytesOf(args: Arguments, firstAt: number, step = 1): number {
  let bytes = 0;
  for (let at = firstAt; at < args.count; at += step) bytes += args.end(at) - args.start(at);
  return bytes;
}

/** The `leastGrowth` of a command whose elements may already be in the collection, if that exists. */
export function addsIfAbsent(firstAt: number, step = 1): CommandDefinition['leastGrowth'] & {} {
  return (args, exists) => (exists ? 0 : elementBytesOf(args, firstAt, step));
}

/** The growth of a command that stores a computed collection, such as SINTERSTORE. */
export const storesResult: CommandDefinition['growth'] & {} = (growth, _args, keyAt) =>
  growth.storeResult(keyAt, false);

export const storesUnion: CommandDefinition['growth'] & {} = (growth, _args, keyAt) =>
  growth.storeResult(keyAt, true);

// Arguments. All of these throw `ArgumentError`.

export const MUST_BE_POSITIVE = 'ERR value is out of range, must be positive';
const FLOAT_TEXT_BYTES_MAX = 5 * 1024;
const SHORT_FLOAT_BYTES_MAX = 20;
const MINUS = 0x2d;
const POINT = 0x2e;
const ZERO = 0x30;
const DECIMAL = /^[+-]?(\d+(\.\d*)?|\.\d+)(e[+-]?\d+)?$/i;
const HEXADECIMAL = /^[+-]?0x(?=\.?[\da-f])([\da-f]*)(?:\.([\da-f]*))?(?:p([+-]?\d+))?$/i;
const FLOAT_STEPS = 40;

/** Parses an integer that is at least `min`. Anything else is rejected with `errorText`. */
export function integerFrom(args: Arguments, at: number, min: number, errorText: string): number {
  const number = integerAt(args, at, errorText);
  return number >= min ? number : reject(errorText);
}

/** Parses the whole text like C's `strtod`, or returns NaN. The result may overflow to infinity or underflow to 0. */
export function parseFloatText(text: string): number {
  if (DECIMAL.test(text)) return Number(text);
  const sign = text.startsWith('-') ? -1 : 1;
  if (/^[+-]?inf(inity)?$/i.test(text)) return sign * Infinity;
  const [, whole, fraction = '', power = '0'] = HEXADECIMAL.exec(text) ?? [];
  if (whole === undefined) return NaN;
  let value = Number(BigInt(`0x0${whole}${fraction}`));
  // Repeated doubling or halving is exact, unlike `**`, whose result depends on the platform.
  for (
    let left = Math.max(-4096, Math.min(4096, Number(power) - 4 * fraction.length));
    left !== 0;
    left -= Math.sign(left)
  )
    value *= left > 0 ? 2 : 0.5;
  return sign * value;
}

/**
 * Parses digits with an optional minus sign and decimal point, if the digits form a safe integer. Both that integer and
 * the power of ten are then exact, so their quotient is rounded correctly. Returns NaN for any other text.
 */
export function parseShortFloat(bytes: Uint8Array, start: number, end: number): number {
  const first = start < end && bytes[start] === MINUS ? start + 1 : start;
  if (first === end || end - first > SHORT_FLOAT_BYTES_MAX) return NaN;
  let digits = 0;
  let divisor = 0;
  for (let at = first; at < end; at++) {
    const digit = (bytes[at] as number) - ZERO;
    if (digit >= 0 && digit <= 9) {
      digits = digits * 10 + digit;
      divisor *= 10;
    } else if (bytes[at] === POINT && divisor === 0 && at > first) divisor = 1;
    else return NaN;
  }
  if (digits > Number.MAX_SAFE_INTEGER) return NaN;
  return (first === start ? digits : -digits) / (divisor || 1);
}

/** Returns argument `at` as text for number parsing. If the argument is too long, returns text that doesn't parse. */
export function floatTextOf(args: Arguments, at: number): string {
  return lengthOf(args, at) > FLOAT_TEXT_BYTES_MAX ? '?' : textOf(args, at, FLOAT_TEXT_BYTES_MAX);
}

/**
 * Parses a double, rejecting NaN and out-of-range values. Infinity is allowed. Charges for the work if `c` is given.
 */
export function floatAt(
  args: Arguments,
  at: number,
  errorText = 'ERR value is not a valid float',
  c?: CommandContext,
): number {
  const short = parseShortFloat(args.bytes, args.start(at), args.end(at));
  return Number.isNaN(short) ? longFloatAt(args, at, errorText, c) : short;
}

function longFloatAt(args: Arguments, at: number, errorText: string, c?: CommandContext): number {
  const text = floatTextOf(args, at);
  c?.state.work.spend(FLOAT_STEPS + (/x/i.test(text) ? 2048 : 0) + text.length);
  const value = parseFloatText(text);
  const isOverflow = Math.abs(value) === Infinity && !/inf/i.test(text);
  const isUnderflow = value === 0 && /^[+-]?(0x[0.]*[1-9a-f]|[0.]*[1-9])/i.test(text);
  return Number.isNaN(value) || isOverflow || isUnderflow ? reject(errorText) : value;
}

/** A 64-bit integer whose sign selects a behavior, so that it can't be -2^63. */
export function negatableAt(args: Arguments, at: number): number | bigint {
  const value = int64At(args, at);
  if (value === INT64_MIN)
    reject(`ERR value is out of range, value must between -${INT64_MAX} and ${INT64_MAX}`);
  return value;
}

/** The timeout of a blocking command, which is given in seconds. Returns milliseconds; 0 means no limit. */
export function timeoutMsAt(args: Arguments, at: number): number {
  const timeoutMs = 1000 * floatAt(args, at, 'ERR timeout is not a float or out of range');
  if (timeoutMs <= -1) reject('ERR timeout is negative');
  if (timeoutMs >= 2 ** 63) reject('ERR timeout is out of range');
  return Math.max(0, Math.ceil(timeoutMs));
}

/**
 * Parses the arguments of LMPOP and similar commands: `numkeys key… end [COUNT count]`, where `end` is one of `ends`
 * (such as LEFT or RIGHT). The keys are the arguments in `[firstAt, endAt)`.
 */
export function multiPopOf(
  args: Arguments,
  numkeysAt: number,
  ends: readonly [string, string],
): { firstAt: number; endAt: number; isFirstEnd: boolean; count: number } {
  const endAt = numkeysAt + 1 + integerFrom(args, numkeysAt, 1, 'ERR numkeys should be greater than 0');
  const end = (endAt < args.count ? wordAt(args, endAt, ends) : undefined) ?? reject(SYNTAX_ERROR);
  const hasCount = endAt + 2 < args.count && isWord(args, endAt + 1, 'count');
  const count = hasCount ? integerFrom(args, endAt + 2, 1, 'ERR count should be greater than 0') : 1;
  if (args.count !== endAt + (hasCount ? 3 : 1)) reject(SYNTAX_ERROR);
  return { firstAt: numkeysAt + 1, endAt, isFirstEnd: end === ends[0], count };
}

/**
 * Returns a `waitOf` function, which says what a blocking command waits for. The command's last argument must be the
 * timeout. The keys are the arguments before the timeout, up to a maximum of `keyCount`.
 */
export function waitsForOne(condition: Wait['condition'], keyCount = Infinity): (args: Arguments) => Wait {
  return (args) => {
    const timeoutMs = timeoutMsAt(args, args.count - 1);
    return { timeoutMs, condition, firstAt: 1, endAt: Math.min(1 + keyCount, args.count - 1), count: 1 };
  };
}

/** `waitOf` for LMPOP and ZMPOP, and for their blocking forms. */
export function waitsForMany(
  condition: Wait['condition'],
  ends: readonly [string, string],
  isBlocking: boolean,
): (args: Arguments) => Wait {
  return (args) => {
    const { firstAt, endAt, count } = multiPopOf(args, isBlocking ? 2 : 1, ends);
    return { timeoutMs: isBlocking ? timeoutMsAt(args, 1) : null, condition, firstAt, endAt, count };
  };
}

/** The indexes in `[from, to)`. */
export interface IndexRange {
  from: number;
  to: number;
}

const range: IndexRange = { from: 0, to: 0 };

/** Returns the range in an object that is valid until the next call or pause. An empty range starts at 0. */
export function indexRange(from: number, to: number): IndexRange {
  range.from = from < to ? from | 0 : 0;
  range.to = from < to ? to | 0 : 0;
  return range;
}

/** Converts inclusive indexes, which count from the end if they are negative, to an `indexRange` of `size` elements. */
export function rangeOf(first: number, last: number, size: number): IndexRange {
  return indexRange(
    Math.max(0, first < 0 ? size + first : first),
    Math.min(size, (last < 0 ? size + last : last) + 1),
  );
}

/** Whether two arguments have the same bytes. */
export function isSameArgument(args: Arguments, a: number, b: number): boolean {
  return equalBytes(args.bytes, args.bytes, args.start(a), args.end(a), args.start(b), args.end(b));
}

/** Calls `pop` for the first of the keys in `[firstAt, endAt)` that exists. If there is none, replies with a null array. */
export function popFromFirst(
  c: CommandContext,
  firstAt: number,
  endAt: number,
  pop: PopFound,
): RemainingWork {
  c.command.count = 0;
  return c.repeat(pop, firstAt, endAt, isMissing, popIfFound);
}

/** Pops from the key in argument `keyAt`, which `find` has just found. */
type PopFound = (c: CommandContext, keyAt: number) => RemainingWork;

function isMissing(c: CommandContext, _pop: PopFound, at: number): boolean {
  if (c.find(at)) c.command.count = at;
  return c.command.count === 0;
}

function popIfFound(c: CommandContext, pop: PopFound): RemainingWork {
  return c.command.count === 0 ? putNullArray(c.out) : pop(c, c.command.count);
}

// Replies. A command writes its reply before it removes anything, so no data is lost if the reply is too large.

/** @throws REPLY_TOO_LARGE */
export function putElement(c: ReplyContext, bytes: Uint8Array, start: number, end: number): void {
  replyCount(c, ++c.command.replyElements);
  checkReplyBytes(c, end - start);
  putBytes(c.out, bytes, start, end);
  c.work.shortenSlice(stepsForBytes(end - start));
}

/**
 * Returns `count`, after checking it against the limit on reply elements.
 * @throws REPLY_TOO_LARGE
 */
export function replyCount(c: ReplyContext, count: number): number {
  if (count > c.replyElementsMax) throw REPLY_TOO_LARGE;
  return count;
}

export function putArgument(c: CommandContext, at: number): void {
  putBytes(c.out, c.args.bytes, c.args.start(at), c.args.end(at));
}

/** Appends a result for the current member of `members`. */
export type PutMember<M extends Members> = (c: ReplyContext, members: M) => void;

export function putMember(c: ReplyContext, { bytes, memberStart, memberEnd }: Members): void {
  putElement(c, bytes, memberStart, memberEnd);
}

/** Returns a function for `putOrStream` that calls `put` for members in the order of a scan. */
export function inOrder<M extends Members>(put: PutMember<M>): PutElement<M> {
  return (c, members, position) => {
    members.readInOrder(position);
    put(c, members);
  };
}

export const putMemberInOrder = inOrder(putMember);

/** Positions `members` on the member in argument `at`. Returns its rank, or `ABSENT`. */
export function findArgument({ args }: CommandContext, members: Members, at: number): number {
  return members.find(args.bytes, args.start(at), args.end(at));
}

// Random members.

const DRAW_STEPS = 10;

/**
 * Calls `put` for `count` distinct random members, in random order. Even for nearly all of N members, that takes only
 * about ln N draws for each.
 */
export function* putSample<M extends Members>(
  c: CommandContext,
  members: M,
  count: number,
  put: PutMember<M>,
): Pausable<void> {
  const taken = new RankSet(c.work, members.size, count);
  for (let left = count; left > 0;) {
    const rank = c.random.below(members.size);
    c.work.spend(DRAW_STEPS);
    if (!taken.has(rank)) {
      taken.add(rank);
      members.read(rank);
      put(c, members);
      left--;
    }
    if (c.shouldPause()) yield;
  }
}

/**
 * Runs HRANDFIELD, SRANDMEMBER or ZRANDMEMBER: `key [count [word]]`, where `word` is WITHVALUES or WITHSCORES. If the
 * client sends that word, `putPair` appends each member and its value.
 */
export function* runRandomMembers<M extends Members>(
  c: CommandContext,
  type: ValueType<M>,
  word = '',
  putPair: PutMember<M> = putMember,
): Pausable<void> {
  const { args, out } = c;
  if (word === '' && args.count > 3) reject(SYNTAX_ERROR);
  const exact = args.count === 2 ? 1 : negatableAt(args, 2);
  const hasValues = args.count > 3;
  if (hasValues && (args.count > 4 || !isWord(args, 3, word))) reject(SYNTAX_ERROR);
  if (hasValues && (exact > INT64_MAX / 2n || exact < -INT64_MAX / 2n)) reject('ERR value is out of range');
  const members = c.open(1, type);
  const { size } = members;
  if (size === 0) return args.count === 2 ? putNil(out) : putArray(out, 0);
  // A short request can ask for any number of repetitions, so their size stays limited.
  if (exact < 0) c.request.streams = null;
  const count = replyCount(c, exact < 0 ? -Number(exact) : Math.min(size, Number(exact)));
  const put = hasValues ? putPair : putMember;
  if (args.count > 2) (hasValues ? putPairs : putArray)(out, count);
  if (exact >= size) return yield* putOrStream(c, members, size, inOrder(put)) ?? [];
  if (exact > 1) return yield* putSample(c, members, count, put);
  for (let i = 0; i < count; i++) {
    members.read(c.random.below(size));
    put(c, members);
    if (c.shouldPause()) yield;
  }
}

// Scans.

/** A page ends once it exceeds this size. Members with the same hash stay on one page, because the cursor is a hash. */
const PAGE_BYTES_MAX = 1024 * 1024;

/**
 * HSCAN, SSCAN and ZSCAN. A small collection is returned whole. For a large collection, the cursor is the next
 * member's hash. So a scan can continue on any replica, and returns every member that exists during the whole scan.
 * `put` appends `width` results for each member.
 */
export function* runMemberScan<M extends Members>(
  c: CommandContext,
  type: ValueType<M>,
  width: number,
  put: PutMember<M>,
): Pausable<void> {
  const { args, out } = c;
  const { work } = c.state;
  const cursor = cursorAt(args, 2, 2 ** 64);
  const members = c.open(1, type);
  let countMax = SCAN_COUNT_DEFAULT;
  let pattern: Uint8Array | null = null;
  for (let at = 3; at < args.count && members.exists; at++) {
    const flag = wordAt(args, at, ['novalues', 'noscores']);
    if (flag !== undefined) {
      const owner = flag === 'novalues' ? 'hscan' : 'zscan';
      if (c.command.name !== owner)
        reject(`ERR ${flag.toUpperCase()} option can only be used in ${owner.toUpperCase()}`);
      [width, put] = [1, putMember];
    } else if (at + 1 === args.count) reject(SYNTAX_ERROR);
    else if (isWord(args, at, 'count')) countMax = countAt(args, ++at);
    else pattern = isWord(args, at, 'match') ? patternAt(args, ++at) : reject(SYNTAX_ERROR);
  }
  const glob = pattern === null ? null : new Glob(pattern);
  const { isOrdered } = members;
  const count = members.beginScan(cursor);
  const mark = out.length;
  let matched = 0;
  let nextCursor = 0;
  for (let visited = 0, lastHash = 0; visited < count; visited++) {
    const isLive = members.scanNext();
    const { bytes, memberStart, memberEnd, memberHash } = members;
    const isFull = visited >= countMax || out.length - mark > PAGE_BYTES_MAX;
    if (!isOrdered && isFull && memberHash !== lastHash) {
      nextCursor = memberHash;
      break;
    }
    lastHash = memberHash;
    // Matching one member can't pause, so its cost is limited. It takes one pass over the member, plus one more pass
    // for every 32 bytes of the pattern.
    if (pattern !== null && (memberEnd - memberStart) * (pattern.length >>> 5) > MATCH_STEPS_MAX)
      throw new LimitError('ERR the pattern is too long for a member of this size');
    const stepsBefore = glob?.steps ?? 0;
    const isMatch = isLive && (glob?.matches(bytes, memberStart, memberEnd) ?? true);
    work.spend((glob?.steps ?? 0) - stepsBefore);
    if (isMatch) {
      put(c, members);
      matched++;
    }
    if (c.shouldPause()) yield;
  }
  const page = copyBytes(out.buffer, mark, out.length);
  out.length = mark;
  putArray(out, 2);
  putString(out, String(nextCursor));
  putArray(out, width * matched);
  out.bytes(page);
}
