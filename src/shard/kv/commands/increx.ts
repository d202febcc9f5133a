/** INCREX: adds to a number within bounds, and sets its expiry. This is a rate limiter in one command. */
import { encodeUtf8 } from '../../../foundation/base/index.js';
import {
  hasWord,
  INT64_MAX,
  INT64_MIN,
  INT64_TEXT_BYTES_MAX,
  KvError,
  parseInt64,
  putArray,
  putBytes,
  putError,
  putInt,
  reject,
  rejectOverLimit,
  SYNTAX_ERROR,
  Tag,
  wordAt,
} from '../../protocol/index.js';
import { EventName } from '../feed/feed-events.js';
import { KEEP_EXPIRY, NO_EXPIRY, valueTooLongText, type CommandContext } from './command-context.js';
import { key, type CommandDefinition } from './command.js';
import {
  addDecimals,
  exactSum,
  parseDecimal,
  SUM_TEXT_BYTES_MAX,
  TEXT_BYTES_MAX,
  type Decimal,
} from './decimal.js';
import { DECIMAL_STEPS, expiryAt, STEPS_PER_DIGIT, UNITS, ZERO } from './strings.js';

const WORDS = ['byint', 'byfloat', 'lbound', 'ubound', 'saturate', 'enx', 'persist', ...UNITS] as const;
const FLOAT_OPTION = ['byfloat'];
const CROSSED_BOUNDS = "ERR LBOUND can't be greater than UBOUND";
const MINUS = 0x2d;
const DOUBLE_BYTES_MAX = 255;

const integer = (value: number | bigint): Decimal => ({ coefficient: BigInt(value), exponent: 0 });
const [ONE, LOWEST, HIGHEST] = [integer(1), integer(INT64_MIN), integer(INT64_MAX)];
const isBelow = (a: Decimal, b: Decimal): boolean => exactSum(a, b, -1n).coefficient < 0n;

interface Options {
  readonly isFloat: boolean;
  readonly amount: Decimal;
  /** Null means no bound. */
  readonly lower: Decimal | null;
  readonly upper: Decimal | null;
  readonly saturates: boolean;
  readonly expiryMs: number;
  /** With ENX, a key that already has an expiry keeps it. */
  readonly keepsExpiry: boolean;
}

function parseNumber(
  c: CommandContext,
  isFloat: boolean,
  bytes: Uint8Array,
  start: number,
  end: number,
): Decimal | 'infinite' | null {
  if (!isFloat) {
    const value = parseInt64(bytes, start, end);
    return value === null ? null : integer(value);
  }
  const value = parseDecimal(bytes, start, end);
  const zeros = value === null || value === 'infinite' ? 0 : Math.abs(value.exponent);
  c.work.spend(DECIMAL_STEPS + STEPS_PER_DIGIT * (Math.min(end - start, TEXT_BYTES_MAX) + zeros));
  return value;
}

function numberAt(c: CommandContext, isFloat: boolean, at: number, name: string): Decimal | 'infinite' {
  const { args } = c;
  return (
    parseNumber(c, isFloat, args.bytes, args.start(at), args.end(at)) ??
    reject(`ERR ${name} is not ${isFloat ? 'a valid float' : 'an integer or out of range'}`)
  );
}

function optionsOf(c: CommandContext): Options {
  const { args } = c;
  let amount: Decimal | null = null;
  let unit: (typeof UNITS)[number] | 'persist' | null = null;
  let [isFloat, saturates, keepsExpiry] = [false, false, false];
  let [lowerAt, upperAt, timeAt] = [0, 0, 0];
  for (let at = 2; at < args.count; at++) {
    const word = wordAt(args, at, WORDS);
    if (word === 'saturate' && !saturates) saturates = true;
    else if (word === 'enx' && !keepsExpiry && unit !== 'persist') keepsExpiry = true;
    else if (word === 'persist' && !keepsExpiry && unit === null) unit = word;
    else if (++at === args.count) reject(SYNTAX_ERROR);
    else if (word === 'lbound' && lowerAt === 0) lowerAt = at;
    else if (word === 'ubound' && upperAt === 0) upperAt = at;
    else if ((word === 'byint' || word === 'byfloat') && amount === null) {
      isFloat = word === 'byfloat';
      const given = numberAt(c, isFloat, at, 'Increment');
      amount = given === 'infinite' ? reject('ERR BYFLOAT increment cannot be Infinity') : given;
    } else if (unit === null) {
      unit = wordAt(args, at - 1, UNITS) ?? reject(SYNTAX_ERROR);
      timeAt = at;
    } else reject(SYNTAX_ERROR);
  }
  let lower = lowerAt !== 0 ? numberAt(c, isFloat, lowerAt, 'LBOUND') : isFloat ? null : LOWEST;
  let upper = upperAt !== 0 ? numberAt(c, isFloat, upperAt, 'UBOUND') : isFloat ? null : HIGHEST;
  if (lower === 'infinite') lower = args.bytes[args.start(lowerAt)] === MINUS ? null : reject(CROSSED_BOUNDS);
  if (upper === 'infinite') upper = args.bytes[args.start(upperAt)] === MINUS ? reject(CROSSED_BOUNDS) : null;
  if (lower !== null && upper !== null && isBelow(upper, lower)) reject(CROSSED_BOUNDS);
  if (keepsExpiry && unit === null) reject('ERR ENX flag requires an expiration');
  const expiryMs = unit === null ? KEEP_EXPIRY : unit === 'persist' ? NO_EXPIRY : expiryAt(c, timeAt, unit);
  return { isFloat, amount: amount ?? ONE, lower, upper, saturates, expiryMs, keepsExpiry };
}

function print({ state }: CommandContext, value: Decimal, isFloat: boolean): Uint8Array {
  const text = isFloat ? addDecimals(value, ZERO, state.clusterVersion) : String(value.coefficient);
  return encodeUtf8(text ?? reject('ERR increment would produce NaN or Infinity'));
}

function putNumber(c: CommandContext, value: Decimal, isFloat: boolean): void {
  const { out } = c;
  if (!isFloat) return putInt(out, value.coefficient);
  const text = print(c, value, true);
  if (text.length > DOUBLE_BYTES_MAX) return putBytes(out, text);
  out.u8(Tag.double);
  out.u8(text.length);
  out.bytes(text);
}

/** Replies with the value, and the amount that was really added. */
function runIncrex(c: CommandContext): void {
  const { isFloat, amount, lower, upper, saturates, expiryMs, keepsExpiry } = optionsOf(c);
  c.work.spend(DECIMAL_STEPS);
  const exists = c.findString(1);
  const before = exists ? parseNumber(c, isFloat, c.foundValue, 0, c.foundLength) : ZERO;
  if (before === null) return putError(c.out, isFloat ? KvError.notFloat : KvError.notInteger);
  if (before === 'infinite') reject('ERR value cannot be Infinity');
  const sum = exactSum(before, amount);
  const bounded =
    lower !== null && isBelow(sum, lower) ? lower : upper !== null && isBelow(upper, sum) ? upper : sum;
  const isApplied = saturates || bounded === sum;
  const after = isApplied ? bounded : before;
  const added = exactSum(after, before, -1n);
  if (!isFloat && (added.coefficient < INT64_MIN || added.coefficient > INT64_MAX))
    reject('ERR applied increment would overflow');
  putArray(c.out, 2);
  putNumber(c, after, isFloat);
  putNumber(c, added, isFloat);
  if (!isApplied) return;
  const text = print(c, after, isFloat);
  if (text.length > c.valueBytesMax) rejectOverLimit(valueTooLongText(c.valueBytesMax));
  const hadExpiry = exists && c.state.found.expiryMs !== 0;
  const isKept = expiryMs === KEEP_EXPIRY || (hadExpiry ? keepsExpiry : expiryMs === NO_EXPIRY);
  const name = isFloat ? 'incrbyfloat' : 'incrby';
  const event = isKept
    ? EventName[name]
    : EventName[`${name} ${expiryMs === NO_EXPIRY ? 'persist' : 'expire'}`];
  c.store(exists, isKept ? KEEP_EXPIRY : expiryMs, text, 0, text.length, event);
}

export const INCREX_COMMAND: CommandDefinition = {
  id: 690,
  name: 'increx',
  arity: -2,
  flags: ['write', 'denyoom', 'fast'],
  keys: [key(1, 'RW access update')],
  group: 'string',
  since: '8.8.0',
  leastGrowth: () => 1,
  summary: 'Add to a number within bounds, and set its expiry',
  growth: (growth, args) =>
    growth.extend(1, hasWord(args, 2, FLOAT_OPTION) ? SUM_TEXT_BYTES_MAX : INT64_TEXT_BYTES_MAX),
  run: runIncrex,
};
