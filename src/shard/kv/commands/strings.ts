/** Commands on strings. LCS is in lcs.ts, and the commands on bits are in bitmaps.ts and bitfield.ts. */
import {
  CLUSTER_VERSION_8,
  EMPTY_BYTES,
  encodeUtf8,
  equalBytes,
  type ShardMs,
} from '../../../foundation/base/index.js';
import {
  GROWN_VALUE_BYTES_MAX,
  hasWord,
  INT64_MAX,
  INT64_MIN,
  INT64_TEXT_BYTES_MAX,
  int64At,
  integerAt,
  KvError,
  lengthOf,
  printInteger,
  putArray,
  putBytes,
  putError,
  putInt,
  putNil,
  putOk,
  putString,
  reject,
  rejectOverLimit,
  STRING_TOO_LONG,
  SYNTAX_ERROR,
  textOf,
  wordAt,
  WRONG_TYPE,
  wrongArityText,
  type Arguments,
} from '../../protocol/index.js';
import { isStringType } from '../../store/index.js';
import type { Pausable, RemainingWork } from '../../compute/index.js';
import {
  EXPIRY_MS_MAX,
  invalidExpireText,
  KEEP_EXPIRY,
  NO_EXPIRY,
  type CommandContext,
} from './command-context.js';
import { countedKeys, key, keysFrom, storesAll, type CommandDefinition, type Growth } from './command.js';
import { addDecimals, parseDecimal, SUM_TEXT_BYTES_MAX, TEXT_BYTES_MAX, type Decimal } from './decimal.js';
import { expireFound, int32At, persistFound } from './keys.js';
import { runGetManyWithMeta, runGetWithMeta } from './get-with-meta.js';
import { runMget } from './mget.js';
import { xxh3, xxh3InPieces } from './xxh3.js';
import { forEachPiece, LONG_VALUE_BYTES } from '../long-values.js';
import { EventName } from '../feed/feed-events.js';

// Options of SET and related commands.

export const UNITS = ['ex', 'px', 'exat', 'pxat'] as const;
const COMPARISONS = ['ifeq', 'ifne', 'ifdeq', 'ifdne'] as const;
const CONDITIONS = ['nx', 'xx', ...COMPARISONS] as const;
const EXPIRY_OPTIONS = [...UNITS, 'keepttl'] as const;
const SET_OPTIONS = [...EXPIRY_OPTIONS, ...CONDITIONS, 'get'] as const;
const GETEX_OPTIONS = [...UNITS, 'persist'] as const;
type Option = (typeof SET_OPTIONS | typeof GETEX_OPTIONS)[number];

/**
 * The options last parsed by `readOptions`. All shards share this object. Copy what you need before the command pauses
 * (yields), because another shard may overwrite the object in the meantime.
 */
const options = {
  condition: undefined as Option | undefined,
  /** The argument to compare with, for the comparison options. */
  comparedAt: 0,
  returnsOld: false,
  /** The expiry, in the form that `CommandContext.store` expects. */
  expiryMs: NO_EXPIRY,
  persists: false,
};

/**
 * Parses the options starting at argument `first`. As in Redis, an option may be repeated, but conflicting options are
 * an error.
 */
function readOptions(c: CommandContext, first: number, allowed: readonly Option[]): typeof options {
  const { args } = c;
  let condition: Option | undefined;
  let expiry: Option | undefined;
  let timeAt = 0;
  options.comparedAt = 0;
  options.returnsOld = false;
  for (let at = first; at < args.count; at++) {
    const option = wordAt(args, at, allowed) ?? reject(SYNTAX_ERROR);
    if (option === 'get') {
      options.returnsOld = true;
    } else if (isOneOf(option, CONDITIONS)) {
      if ((condition ?? option) !== option || options.comparedAt !== 0) reject(SYNTAX_ERROR);
      condition = option;
      if (isOneOf(option, COMPARISONS)) options.comparedAt = ++at;
    } else {
      if ((expiry ?? option) !== option) reject(SYNTAX_ERROR);
      expiry = option;
      if (isOneOf(option, UNITS)) timeAt = ++at;
    }
    if (at === args.count) reject(SYNTAX_ERROR);
  }
  options.condition = condition;
  options.persists = expiry === 'persist';
  if (timeAt !== 0) options.expiryMs = expiryAt(c, timeAt, expiry as Option);
  else options.expiryMs = expiry === 'keepttl' ? KEEP_EXPIRY : NO_EXPIRY;
  return options;
}

function isOneOf(option: Option, list: readonly Option[]): boolean {
  return list.includes(option);
}

export function expiryAt(c: CommandContext, at: number, unit: Option): ShardMs {
  const timeMs = integerAt(c.args, at) * (unit === 'ex' || unit === 'exat' ? 1000 : 1);
  if (timeMs <= 0 || timeMs > EXPIRY_MS_MAX) reject(invalidExpireText(c.command.name));
  return c.expiryOf(timeMs, unit === 'exat' || unit === 'pxat');
}

// Comparisons of a value, or of its digest, with an argument.

/** Digesting a longer value would take more than about 40 ms. */
export const DIGESTED_BYTES_MAX = 16 * 1024 * 1024;
/** Digesting a value takes this many times as long as counting its bits with BITCOUNT. */
const DIGEST_COST = 4;
const DIGEST_DIGITS = 16;

/** The XXH3 digest of the value that was found, in hexadecimal; null if the value is too long. */
function digestOfFound(c: CommandContext): string | null {
  if (c.foundLength > DIGESTED_BYTES_MAX) return null;
  c.chargeBytes(c.foundLength * DIGEST_COST);
  return digestText(xxh3(c.foundValue, 0, c.foundLength));
}

function digestText(digest: bigint): string {
  return digest.toString(16).padStart(DIGEST_DIGITS, '0');
}

function needsLongDigest(c: CommandContext): boolean {
  return c.foundLength > LONG_VALUE_BYTES && c.foundLength <= DIGESTED_BYTES_MAX;
}

function* longDigestOf(c: CommandContext, value: Uint8Array): Pausable<string> {
  c.chargeBytes(value.length * DIGEST_COST);
  return digestText(yield* xxh3InPieces(c.work, value));
}

/** Looks up the key in argument 1. For IFDEQ and IFDNE, first checks that argument `comparedAt` is a valid digest. */
function findToCompare(c: CommandContext, condition: Option | undefined, comparedAt: number): boolean {
  if ((condition === 'ifdeq' || condition === 'ifdne') && !/^[0-9a-f]{16}$/i.test(textOf(c.args, comparedAt)))
    reject(`ERR a digest must have exactly ${DIGEST_DIGITS} hexadecimal characters`);
  return comparedAt === 0 ? c.find(1) : c.findString(1);
}

/** Whether the condition holds for the key that was looked up; null if its value is too long to digest. */
function holds(c: CommandContext, exists: boolean, condition: Option, comparedAt: number): boolean | null {
  if (condition === 'nx' || condition === 'xx') return exists === (condition === 'xx');
  const wantsEqual = condition === 'ifeq' || condition === 'ifdeq';
  if (!exists) return !wantsEqual;
  const { args } = c;
  if (condition === 'ifdeq' || condition === 'ifdne') {
    const digest = digestOfFound(c);
    return digest === null ? null : (digest === textOf(args, comparedAt).toLowerCase()) === wantsEqual;
  }
  const length = c.foundLength;
  c.chargeBytes(Math.min(length, lengthOf(args, comparedAt)));
  const isEqual =
    length === lengthOf(args, comparedAt) &&
    equalBytes(c.foundValue, args.bytes, 0, length, args.start(comparedAt), args.end(comparedAt));
  return isEqual === wantsEqual;
}

/** Whether the condition needs a pass over the value that was found, and that value is long. */
function isLongComparison(c: CommandContext, condition: Option | undefined, comparedAt: number): boolean {
  if (condition === 'ifdeq' || condition === 'ifdne') return needsLongDigest(c);
  if (condition !== 'ifeq' && condition !== 'ifne') return false;
  return c.foundLength > LONG_VALUE_BYTES && c.foundLength === lengthOf(c.args, comparedAt);
}

/** Like `holds`, for a long comparison. Passes the outcome to `finish`. */
function* compareInPieces(
  c: CommandContext,
  condition: Option | undefined,
  comparedAt: number,
  finish: (isMet: boolean) => RemainingWork,
): Pausable<void> {
  // A script may pause before a generator starts.
  c.findAgain();
  const { args, foundValue } = c;
  const start = args.start(comparedAt);
  let isEqual: boolean;
  if (condition === 'ifdeq' || condition === 'ifdne') {
    isEqual = (yield* longDigestOf(c, foundValue)) === textOf(args, comparedAt).toLowerCase();
  } else {
    c.chargeBytes(foundValue.length);
    isEqual = yield* forEachPiece(c.work, 0, foundValue.length, (from, to) =>
      equalBytes(foundValue, args.bytes, from, to, start + from, start + to),
    );
  }
  c.findAgain();
  const rest = finish(isEqual === (condition === 'ifeq' || condition === 'ifdeq'));
  if (rest !== undefined) yield* rest;
}

function deleteIf(c: CommandContext, condition: Option, comparedAt: number): RemainingWork {
  const exists = findToCompare(c, condition, comparedAt);
  if (exists && isLongComparison(c, condition, comparedAt))
    return compareInPieces(c, condition, comparedAt, finishDelete.bind(null, c));
  finishDelete(c, exists && holds(c, true, condition, comparedAt));
}

function finishDelete(c: CommandContext, isMet: boolean | null): void {
  if (isMet === null) return putError(c.out, KvError.valueTooLong);
  if (isMet) c.deleteFound();
  putInt(c.out, isMet ? 1 : 0);
}

function runDelex(c: CommandContext): RemainingWork {
  if (c.args.count === 2) return deleteIf(c, 'xx', 0);
  if (c.args.count !== 4) reject(wrongArityText(c.command.name));
  return deleteIf(c, wordAt(c.args, 2, COMPARISONS) ?? reject(SYNTAX_ERROR), 3);
}

function* putLongDigest(c: CommandContext, value: Uint8Array): Pausable<void> {
  putString(c.out, yield* longDigestOf(c, value));
}

function runDigest(c: CommandContext): RemainingWork {
  if (!c.findString(1)) return putNil(c.out);
  if (needsLongDigest(c)) return putLongDigest(c, c.foundValue);
  const digest = digestOfFound(c);
  if (digest === null) putError(c.out, KvError.valueTooLong);
  else putString(c.out, digest);
}

// Whole values.

function putValueOrNil(c: CommandContext, exists: boolean): RemainingWork {
  return exists ? c.putFoundRange() : putNil(c.out);
}

function runSet(c: CommandContext): RemainingWork {
  c.checkValue(2);
  const { condition, comparedAt, returnsOld, expiryMs } = readOptions(c, 3, SET_OPTIONS);
  const exists = findToCompare(c, condition, comparedAt);
  // A closure would make every SET allocate a context.
  if (exists && isLongComparison(c, condition, comparedAt))
    return compareInPieces(c, condition, comparedAt, finishSet.bind(null, c, true, returnsOld, expiryMs));
  const isMet = condition === undefined || holds(c, exists, condition, comparedAt);
  return finishSet(c, exists, returnsOld, expiryMs, isMet);
}

function finishSet(
  c: CommandContext,
  exists: boolean,
  returnsOld: boolean,
  expiryMs: number,
  isMet: boolean | null,
): RemainingWork {
  if (isMet === null) return putError(c.out, KvError.valueTooLong);
  if (returnsOld && exists && !isStringType(c.state.found.type)) throw WRONG_TYPE;
  let rest: RemainingWork = undefined;
  if (returnsOld && exists) rest = c.putFoundRange();
  else if (returnsOld || !isMet) putNil(c.out);
  else putOk(c.out);
  if (isMet) c.storeArgument(exists, expiryMs, 2);
  return rest;
}

const READING_OPTIONS: readonly string[] = ['get', ...COMPARISONS];
const READ_AND_WRITTEN: readonly string[] = ['RW', 'access', 'update'];
const OVERWRITTEN: readonly string[] = ['OW', 'update'];

function runSetnx(c: CommandContext): void {
  c.checkValue(2);
  const exists = c.find(1);
  if (!exists) c.storeArgument(false, NO_EXPIRY, 2);
  putInt(c.out, exists ? 0 : 1);
}

function runSetex(c: CommandContext, unit: Option): void {
  c.checkValue(3);
  const expiryMs = expiryAt(c, 2, unit);
  c.storeArgument(c.find(1), expiryMs, 3);
  putOk(c.out);
}

function runGetset(c: CommandContext): RemainingWork {
  c.checkValue(2);
  const exists = c.findString(1);
  const rest = putValueOrNil(c, exists);
  c.storeArgument(exists, NO_EXPIRY, 2);
  return rest;
}

function runGetex(c: CommandContext): RemainingWork {
  const { expiryMs, persists } = readOptions(c, 2, GETEX_OPTIONS);
  if (!c.findString(1)) return putNil(c.out);
  const rest = c.putFoundRange();
  if (persists) persistFound(c);
  else if (expiryMs !== NO_EXPIRY) expireFound(c, expiryMs);
  return rest;
}

// Several keys.

function doNothing(): void {
  // The result is complete.
}

function runMset(c: CommandContext): RemainingWork {
  for (let at = 2; at < c.args.count; at += 2) c.checkValue(at);
  c.checkLeasePairs(1, c.args.count, NO_EXPIRY);
  putOk(c.out);
  return c.forEachKey(2, storePair, doNothing);
}

function storePair(c: CommandContext, keyAt: number): void {
  c.storeArgument(c.find(keyAt), NO_EXPIRY, keyAt + 1);
}

/** Sets the pairs of keys and values in the arguments `[first, end)` if the condition holds for all keys. Returns 1 or 0. */
function* setAll(
  c: CommandContext,
  first: number,
  end: number,
  condition: Option | undefined,
  expiryMs: number,
): Pausable<void> {
  for (let at = first; at < end; at += 2) c.checkValue(at + 1);
  for (let at = first; at < end && condition !== undefined; at += 2) {
    if (!holds(c, c.find(at), condition, 0)) return putInt(c.out, 0);
    if (c.shouldPause()) yield;
  }
  c.checkLeasePairs(first, end, expiryMs);
  for (let at = first; at < end; at += 2) {
    c.storeArgument(c.find(at), expiryMs, at + 1, EventName['expire set']);
    if (c.shouldPause()) yield;
  }
  putInt(c.out, 1);
}

// Parts of a value.

/** As in Redis, a negative offset counts from the end, and an offset before the start counts as 0. */
export function toOffset(index: number | bigint, length: number): number {
  return Math.max(0, index < 0 ? length + Number(index) : Number(index));
}

function runGetrange(c: CommandContext): RemainingWork {
  const first = int64At(c.args, 2);
  const last = int64At(c.args, 3);
  if (!c.findString(1) || (first < 0 && last < 0 && first > last)) return putBytes(c.out, EMPTY_BYTES);
  const from = toOffset(first, c.foundLength);
  const end = Math.min(toOffset(last, c.foundLength) + 1, c.foundLength);
  if (from >= end) return putBytes(c.out, EMPTY_BYTES);
  return c.putFoundRange(from, end);
}

function runAppend(c: CommandContext): RemainingWork {
  const exists = c.findString(1);
  return splice(c, exists, exists ? c.foundLength : 0, 2, EventName.append);
}

function offsetOf(args: Arguments): number {
  const offset = integerAt(args, 2);
  return offset >= 0 ? offset : reject('ERR offset is out of range');
}

/** If there are no bytes to write, returns the current length regardless of the offset. */
function runSetrange(c: CommandContext): RemainingWork {
  const offset = offsetOf(c.args);
  const exists = c.findString(1);
  if (lengthOf(c.args, 3) === 0) return putInt(c.out, exists ? c.foundLength : 0);
  return splice(c, exists, offset, 3, EventName.setrange);
}

function growthOfSetrange(growth: Growth, args: Arguments): void {
  if (lengthOf(args, 3) === 0) return;
  const length = offsetOf(args) + lengthOf(args, 3);
  if (length <= GROWN_VALUE_BYTES_MAX) growth.extend(1, length, STRING_TOO_LONG);
}

/** Redis has the same error for a string that would grow beyond this size. */
const REDIS_STRING_BYTES_MAX = 512 * 1024 * 1024;

/** Writes argument `partAt` over the value at `offset`, and returns the new length. */
function splice(
  c: CommandContext,
  exists: boolean,
  offset: number,
  partAt: number,
  event: EventName,
): RemainingWork {
  const { args } = c;
  const oldLength = exists ? c.foundLength : 0;
  const end = offset + lengthOf(args, partAt);
  if (end > c.grownBytesMax) {
    if (end <= REDIS_STRING_BYTES_MAX && c.state.canRollBack) rejectOverLimit(STRING_TOO_LONG);
    return putError(c.out, KvError.stringTooLong);
  }
  const rest = c.storePart(exists, offset, args.bytes, args.start(partAt), args.end(partAt), event);
  putInt(c.out, Math.max(oldLength, end));
  return rest;
}

// Counters. A missing key counts as 0, and the expiry is preserved.

const digits = new Uint8Array(INT64_TEXT_BYTES_MAX);

function incrementBy(c: CommandContext, delta: number | bigint): void {
  const exists = c.findString(1);
  const present = exists ? c.foundInteger : 0;
  if (present === null) return putError(c.out, KvError.notInteger);
  const sum = addInt64(present, delta);
  if (sum === null) return putError(c.out, KvError.overflow);
  c.store(exists, KEEP_EXPIRY, digits, printInteger(sum, digits), digits.length, EventName.incrby);
  putInt(c.out, sum);
}

/**
 * Returns the sum, or null if it overflows 64 bits. The result is a bigint if either operand is a bigint, or if the
 * sum isn't a safe integer.
 */
export function addInt64(a: number | bigint, b: number | bigint): number | bigint | null {
  if (typeof a === 'number' && typeof b === 'number' && Number.isSafeInteger(a + b)) return a + b;
  const sum = BigInt(a) + BigInt(b);
  return sum >= INT64_MIN && sum <= INT64_MAX ? sum : null;
}

function runDecrby(c: CommandContext): void {
  const delta = int64At(c.args, 2);
  incrementBy(c, delta === INT64_MIN ? reject('ERR decrement would overflow') : -delta);
}

export const ZERO: Decimal = { coefficient: 0n, exponent: 0 };
/** The cost of exact arithmetic with several hundred digits. */
export const DECIMAL_STEPS = 200;
export const STEPS_PER_DIGIT = 8;

/**
 * Returns the sum of `present` and the number in argument `amountAt` as text, or an error. A null `present` counts as
 * 0.
 */
export function addFloat(
  c: CommandContext,
  present: Uint8Array | null,
  amountAt: number,
): Uint8Array | KvError {
  const { args } = c;
  const { work } = c.state;
  const textBytes =
    Math.min(lengthOf(args, amountAt), TEXT_BYTES_MAX) + Math.min(present?.length ?? 0, TEXT_BYTES_MAX);
  work.spend(STEPS_PER_DIGIT * textBytes);
  const before = present === null ? ZERO : parseDecimal(present, 0, present.length);
  const amount = parseDecimal(args.bytes, args.start(amountAt), args.end(amountAt));
  if (before === null || amount === null) return KvError.notFloat;
  if (before === 'infinite' || amount === 'infinite') return KvError.infinite;
  work.spend(DECIMAL_STEPS + STEPS_PER_DIGIT * (Math.abs(before.exponent) + Math.abs(amount.exponent)));
  const sum = addDecimals(before, amount, c.state.clusterVersion);
  if (sum === null) return KvError.infinite;
  return sum.length > c.valueBytesMax ? KvError.tooLarge : encodeUtf8(sum);
}

function runIncrbyfloat(c: CommandContext): void {
  const exists = c.findString(1);
  const text = addFloat(c, exists ? c.foundValue : null, 2);
  if (typeof text === 'number') return putError(c.out, text);
  c.store(exists, KEEP_EXPIRY, text, 0, text.length, EventName.incrbyfloat);
  putBytes(c.out, text);
}

// Versions, for the SDK. They are unique within a shard and never reused, so an equal version means that the key has not
// changed. Version 0 means that the key is absent.

function runCompareAndSet(c: CommandContext): void {
  c.checkValue(2);
  const expected = integerAt(c.args, 3);
  const { expiryMs } = readOptions(c, 4, EXPIRY_OPTIONS);
  const exists = c.find(1);
  const version = exists ? c.state.found.version : 0;
  if (version !== expected) return putCompared(c, false, version);
  if (!exists && expiryMs >= 0) c.checkNewCall(2);
  putCompared(c, true, c.storeArgument(exists, expiryMs, 2) ? c.state.lastVersion : 0);
}

function runCompareAndDelete(c: CommandContext): void {
  const expected = integerAt(c.args, 2);
  const exists = c.find(1);
  const version = exists ? c.state.found.version : 0;
  if (version !== expected) return putCompared(c, false, version);
  if (exists) c.deleteFound();
  putCompared(c, true, 0);
}

function putCompared({ out }: CommandContext, isEqual: boolean, versionNow: number): void {
  putArray(out, 2);
  putInt(out, isEqual ? 1 : 0);
  putInt(out, versionNow);
}

// Definitions.

/** Estimates the memory growth of a command that stores a value. The value is `offset` arguments after the key. */
function storesValue(offset: number): CommandDefinition['growth'] & {} {
  return (growth, args, keyAt) => {
    // If the argument count is wrong, the last key may have no value.
    if (keyAt + offset < args.count) growth.replace(keyAt, lengthOf(args, keyAt + offset));
  };
}

const storesIfAbsent = (_args: Arguments, exists: boolean): number | null => (exists ? null : Infinity);
const NEEDS_ABSENT = ['nx', 'ifne', 'ifdne'];
const NEEDS_PRESENT = ['xx', 'ifeq', 'ifdeq'];

function leastGrowthOfSet(args: Arguments, exists: boolean): number | null {
  return hasWord(args, 3, exists ? NEEDS_ABSENT : NEEDS_PRESENT) ? null : Infinity;
}

const STRING = { group: 'string', since: '1.0.0' } as const;
const LINEAR = 'O(N) for a value of N bytes';
const READ = { ...STRING, flags: ['readonly', 'fast'], keys: [key(1, 'RO access')] } as const;
const WRITE = { ...STRING, flags: ['write', 'denyoom', 'fast'], keys: [key(1, 'RW access update')] } as const;
const SETEX = {
  ...STRING,
  arity: 4,
  flags: ['write', 'denyoom'],
  keys: [key(1, 'OW update')],
  growth: storesValue(2),
  leastGrowth: storesAll,
  metric: 'put',
} as const;
const DELETE = {
  ...STRING,
  flags: ['write', 'fast'],
  keys: [key(1, 'RW access delete')],
  growth: null,
} as const;
const GETRANGE = {
  ...READ,
  arity: 4,
  flags: ['readonly'],
  complexity: LINEAR,
  returnsValues: true,
  run: runGetrange,
} as const;
const GET_OPTION = ['get'];
const COUNTER = {
  ...WRITE,
  growth: (growth: Growth) => growth.extend(1, INT64_TEXT_BYTES_MAX),
  leastGrowth: () => 1,
} as const;
const MSET = {
  ...STRING,
  arity: -3,
  flags: ['write', 'denyoom'],
  since: '1.0.1',
  complexity: 'O(N) for N keys',
  growth: storesValue(1),
} as const;

export const STRING_COMMANDS: readonly CommandDefinition[] = [
  {
    ...READ,
    id: 1,
    name: 'get',
    arity: 2,
    summary: 'Get the value of a key',
    metric: 'get',
    returnsValues: true,
    run: (c) => putValueOrNil(c, c.findString(1)),
  },
  {
    ...STRING,
    id: 2,
    name: 'set',
    compressed: { id: 30, valueOffset: 1 },
    arity: -3,
    flags: ['write', 'denyoom'],
    keys: [key(1, 'RW access update variable_flags')],
    keyFlags: (args) => (hasWord(args, 3, READING_OPTIONS) ? READ_AND_WRITTEN : OVERWRITTEN),
    leastGrowth: leastGrowthOfSet,
    summary: 'Set the value of a key',
    growth: storesValue(1),
    metric: 'put',
    isTaking: (args) => hasWord(args, 3, GET_OPTION),
    run: runSet,
  },
  {
    ...WRITE,
    id: 3,
    name: 'setnx',
    compressed: { id: 31, valueOffset: 1 },
    arity: 3,
    keys: [key(1, 'OW insert')],
    leastGrowth: storesIfAbsent,
    summary: 'Set the value of a key unless it exists',
    growth: storesValue(1),
    metric: 'put',
    run: runSetnx,
  },
  {
    ...SETEX,
    id: 4,
    name: 'setex',
    compressed: { id: 32, valueOffset: 2 },
    since: '2.0.0',
    summary: 'Set the value of a key, and its time to live in seconds',
    run: (c) => runSetex(c, 'ex'),
  },
  {
    ...SETEX,
    id: 5,
    name: 'psetex',
    compressed: { id: 33, valueOffset: 2 },
    since: '2.6.0',
    summary: 'Set the value of a key, and its time to live in milliseconds',
    run: (c) => runSetex(c, 'px'),
  },
  {
    ...WRITE,
    id: 6,
    name: 'getset',
    compressed: { id: 34, valueOffset: 1 },
    arity: 3,
    leastGrowth: storesAll,
    summary: 'Set the value of a key, and get the previous one',
    growth: storesValue(1),
    metric: 'put',
    returnsValues: true,
    isTaking: true,
    run: runGetset,
  },
  {
    ...WRITE,
    id: 7,
    name: 'getex',
    arity: -2,
    flags: ['write', 'fast'],
    since: '6.2.0',
    summary: 'Get the value of a key, and set or remove its expiry',
    growth: null,
    metric: 'get',
    returnsValues: true,
    isTaking: true,
    run: runGetex,
  },
  {
    ...DELETE,
    id: 8,
    name: 'getdel',
    arity: 2,
    since: '6.2.0',
    summary: 'Get the value of a key, and delete it',
    metric: 'get',
    returnsValues: true,
    run(c) {
      if (!c.findString(1)) return putNil(c.out);
      const rest = c.putFoundRange();
      c.deleteFound();
      return rest;
    },
  },
  {
    ...READ,
    id: 9,
    name: 'mget',
    arity: -2,
    keys: [keysFrom(1, 'RO access')],
    tips: ['request_policy:multi_shard'],
    complexity: 'O(N) for N keys',
    summary: 'Get the values of several keys atomically',
    acrossShards: 'array',
    metric: 'get',
    returnsValues: true,
    run: runMget,
  },
  {
    ...MSET,
    id: 10,
    name: 'mset',
    compressed: { id: 35, valueOffset: 1 },
    keys: [keysFrom(1, 'OW update', 2)],
    tips: ['request_policy:multi_shard', 'response_policy:all_succeeded'],
    leastGrowth: storesAll,
    summary: 'Set several keys atomically',
    acrossShards: 'ok',
    metric: 'put',
    run: runMset,
  },
  {
    ...MSET,
    id: 11,
    name: 'msetnx',
    compressed: { id: 36, valueOffset: 1 },
    keys: [keysFrom(1, 'OW insert', 2)],
    // A client that split it by shard could set some of the keys although another one exists.
    tips: [],
    leastGrowth: storesIfAbsent,
    summary: 'Set several keys unless any of them exists',
    run: (c) => setAll(c, 1, c.args.count, 'nx', NO_EXPIRY),
  },
  {
    ...COUNTER,
    id: 12,
    name: 'incr',
    arity: 2,
    summary: 'Add one to an integer',
    run: (c) => incrementBy(c, 1),
  },
  {
    ...COUNTER,
    id: 13,
    name: 'decr',
    arity: 2,
    summary: 'Subtract one from an integer',
    run: (c) => incrementBy(c, -1),
  },
  {
    ...COUNTER,
    id: 14,
    name: 'incrby',
    arity: 3,
    summary: 'Add to an integer',
    run: (c) => incrementBy(c, int64At(c.args, 2)),
  },
  { ...COUNTER, id: 15, name: 'decrby', arity: 3, summary: 'Subtract from an integer', run: runDecrby },
  {
    ...WRITE,
    id: 16,
    name: 'incrbyfloat',
    arity: 3,
    since: '2.6.0',
    leastGrowth: () => 1,
    summary: 'Add to a decimal number',
    // A short argument such as 1e300 may stand for a long number.
    growth: (growth) => growth.extend(1, SUM_TEXT_BYTES_MAX),
    run: runIncrbyfloat,
  },
  {
    ...WRITE,
    id: 17,
    name: 'append',
    editsString: true,
    arity: 3,
    keys: [key(1, 'RW insert')],
    since: '2.0.0',
    complexity: LINEAR,
    leastGrowth: storesAll,
    summary: 'Append to a value',
    growth: (growth, args) => growth.append(1, lengthOf(args, 2)),
    run: runAppend,
  },
  {
    ...READ,
    id: 18,
    name: 'strlen',
    arity: 2,
    keys: [key(1, 'RO')],
    since: '2.2.0',
    summary: 'Get the length of a value',
    run: (c) => putInt(c.out, c.findString(1) ? c.foundLength : 0),
  },
  { ...GETRANGE, id: 19, name: 'getrange', since: '2.4.0', summary: 'Get a part of a value' },
  { ...GETRANGE, id: 20, name: 'substr', summary: 'Get a part of a value; the old name of GETRANGE' },
  {
    ...STRING,
    id: 21,
    name: 'setrange',
    editsString: true,
    arity: 4,
    flags: ['write', 'denyoom'],
    keys: [key(1, 'RW update')],
    since: '2.2.0',
    complexity: LINEAR,
    leastGrowth: storesAll,
    summary: 'Overwrite a part of a value',
    growth: growthOfSetrange,
    run: runSetrange,
  },
  {
    ...DELETE,
    id: 22,
    name: 'delex',
    arity: -2,
    since: '8.4.0',
    complexity: LINEAR,
    summary: 'Delete a key, optionally only if its value or digest does or does not match',
    metric: 'delete',
    run: runDelex,
  },
  {
    ...DELETE,
    id: 23,
    name: 'delifeq',
    arity: 3,
    since: '9.0.0',
    complexity: LINEAR,
    summary: "Delete a key if it has this value; Valkey's name for DELEX with IFEQ",
    metric: 'delete',
    run: (c) => deleteIf(c, 'ifeq', 2),
  },
  {
    ...READ,
    id: 24,
    name: 'digest',
    arity: 2,
    since: '8.4.0',
    complexity: LINEAR,
    summary: 'Get the XXH3 digest of a value, for comparing long values',
    metric: 'get',
    run: runDigest,
  },
  {
    ...READ,
    id: 25,
    name: 'get-with-meta',
    isInternal: true,
    arity: -2,
    summary:
      'KEY [BYTES | STORED]: nil, or [the value or its first BYTES bytes, version, time to live in milliseconds or -1]. With STORED, a compressed value is returned as it is, and its plain length is a fourth element',
    run: runGetWithMeta,
  },
  {
    ...READ,
    id: 39,
    name: 'get-many-with-meta',
    clusterVersion: CLUSTER_VERSION_8,
    isInternal: true,
    arity: -2,
    keys: [keysFrom(1, 'RO access')],
    summary:
      'KEY…: for each key, the result of get-with-meta with STORED. Any key but the last may get the integer 0 instead, and has to be read by itself',
    run: runGetManyWithMeta,
  },
  {
    ...WRITE,
    id: 26,
    name: 'compare-and-set',
    compressed: { id: 37, valueOffset: 1 },
    isInternal: true,
    arity: -4,
    // Version 0 means that the key is absent.
    leastGrowth: (args, exists) => (exists === (textOf(args, 3) === '0') ? null : Infinity),
    summary:
      'KEY VALUE VERSION [expiry option]: [1 if the key had that version and was set, else 0; its version now]',
    growth: storesValue(1),
    run: runCompareAndSet,
  },
  {
    ...DELETE,
    id: 27,
    name: 'compare-and-delete',
    isInternal: true,
    arity: 3,
    summary: 'KEY VERSION: [1 if the key had that version and is gone, else 0; its version now]',
    run: runCompareAndDelete,
  },
  {
    ...MSET,
    id: 29,
    name: 'msetex',
    compressed: { id: 38, valueOffset: 1 },
    arity: -4,
    flags: ['write', 'denyoom', 'movablekeys'],
    keys: [countedKeys(1, 'OW update', 2)],
    tips: ['request_policy:multi_shard', 'response_policy:all_succeeded'],
    since: '8.4.0',
    leastGrowth: leastGrowthOfSet,
    summary: 'Set several keys, with a common expiry or condition',
    run(c) {
      const count = int32At(c.args, 1, 'ERR invalid numkeys value');
      if (count <= 0) reject('ERR invalid numkeys value');
      const end = 2 + 2 * count;
      if (end > c.args.count) reject('ERR wrong number of key-value pairs');
      const { condition, expiryMs } = readOptions(c, end, ['nx', 'xx', ...EXPIRY_OPTIONS]);
      return setAll(c, 2, end, condition, expiryMs);
    },
  },
];
