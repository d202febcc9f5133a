/**
 * Converts between numbers and text as C's `printf` and `strtod` do, and computes Lua's `^`.
 *
 * NaN is always written as "nan": its sign differs between CPUs.
 */
import {
  binaryExponent,
  formatFixed,
  formatGeneral,
  formatScientific,
  pow,
  POWERS_OF_TEN,
  scale,
  type WorkBudget,
} from '../compute/index.js';
import { allocateString } from './strings.js';

/** Lua writes numbers with "%.14g". */
const LUA_PRECISION = 14;
/** Longer strings aren't treated as numbers. This keeps a conversion short, since it can't be interrupted. */
const NUMERAL_BYTES_MAX = 16 * 1024;
/** Integers with up to this many digits are exact in a double. */
const EXACT_DIGITS_MAX = 15;

const INTEGER_STEPS = 6;
const SHORT_DECIMAL_STEPS = 16;
const FORMAT_STEPS = 30;
const PARSE_STEPS = 12;
const POWER_STEPS = 30;

/** Lua's `tostring` for a number. */
export function numberToString(n: number, budget: WorkBudget): string {
  return formatFloat(n, 'g', LUA_PRECISION, budget);
}

/**
 * C's "%.Ne", "%.Nf" or "%.Ng".
 * @param precision From 0 to 100.
 */
export function formatFloat(
  n: number,
  conversion: 'e' | 'f' | 'g',
  precision: number,
  budget: WorkBudget,
): string {
  const text = formatMagnitude(Math.abs(n), conversion, precision, budget);
  // The text is short, so it is safe to build it first and charge its memory to the budget afterward.
  allocateString(budget, text.length + 1);
  return n < 0 || Object.is(n, -0) ? `-${text}` : text;
}

function formatMagnitude(
  x: number,
  conversion: 'e' | 'f' | 'g',
  precision: number,
  budget: WorkBudget,
): string {
  budget.charge(INTEGER_STEPS);
  if (!Number.isFinite(x)) return x === Infinity ? 'inf' : 'nan';
  if (conversion === 'g' && precision >= LUA_PRECISION) {
    if (x < 1e14 && Number.isInteger(x)) return String(x);
    // JavaScript formats a number with at most 14 digits the same way as C.
    if (precision <= EXACT_DIGITS_MAX && x >= 1e-4 && x < 1e9 && Math.floor(x * 1e5 + 0.5) / 1e5 === x) {
      budget.charge(SHORT_DECIMAL_STEPS);
      return String(x);
    }
  }
  // In the worst case, V8 divides big integers once for each digit.
  const twos = Math.abs(binaryExponent(x));
  const digits = conversion === 'f' && x > 1 ? precision + (twos >> 2) : precision;
  budget.charge(FORMAT_STEPS + digits + ((twos * (digits + 8)) >> 7));
  if (conversion === 'f') return formatFixed(x, precision);
  if (conversion === 'g') return formatGeneral(x, Math.max(precision, 1));
  return formatScientific(x, precision);
}

/**
 * Lua's conversion of a string to a number: a decimal or hexadecimal numeral, "inf" or "nan", with optional spaces around
 * it. As in C, a zero byte ends the text.
 */
export function stringToNumber(text: string, budget: WorkBudget): number | undefined {
  if (text.length > NUMERAL_BYTES_MAX) return undefined;
  budget.charge(3 + text.length);
  let start = 0;
  let end = 0;
  while (end < text.length && text.charCodeAt(end) !== 0) end++;
  while (start < end && isSpace(text.charCodeAt(start))) start++;
  while (start < end && isSpace(text.charCodeAt(end - 1))) end--;
  if (start === end) return undefined;
  const isNegative = text[start] === '-';
  if (isNegative || text[start] === '+') start++;
  const size = parseMagnitude(text, start, end, budget);
  return isNegative && size !== undefined ? -size : size;
}

function isSpace(code: number): boolean {
  return code === 0x20 || (code >= 0x09 && code <= 0x0d);
}

/** The value of a hexadecimal digit, or 16 for any other character. */
function digitValue(code: number): number {
  if (code >= 0x30 && code <= 0x39) return code - 0x30;
  const letter = code | 0x20;
  return letter >= 0x61 && letter <= 0x66 ? letter - 0x57 : 16;
}

function parseMagnitude(text: string, start: number, end: number, budget: WorkBudget): number | undefined {
  const isHex = end - start > 2 && text[start] === '0' && (text.charCodeAt(start + 1) | 0x20) === 0x78;
  const radix = isHex ? 16 : 10;
  const digitsStart = isHex ? start + 2 : start;
  let at = digitsStart;
  let point = -1;
  let digits = 0;
  let value = 0;
  for (; at < end; at++) {
    const digit = digitValue(text.charCodeAt(at));
    if (digit < radix) {
      if (++digits <= EXACT_DIGITS_MAX) value = value * 10 + digit;
    } else if (point < 0 && text[at] === '.') point = at;
    else break;
  }
  if (digits === 0) return parseWord(text, start, end, budget);
  const exponent = at === end ? 0 : parseExponent(text, at, end, isHex ? 0x70 : 0x65);
  if (exponent === undefined) return undefined;
  const decimals = point < 0 ? 0 : at - point - 1;
  if (isHex) return parseHex(text, digitsStart, at, exponent - 4 * decimals, budget);
  // A single operation on two exact numbers is always rounded correctly.
  const factor = POWERS_OF_TEN[Math.abs(exponent - decimals)];
  if (digits <= EXACT_DIGITS_MAX && factor !== undefined)
    return exponent < decimals ? value / factor : value * factor;
  // In the worst case, V8 compares big integers.
  budget.charge(PARSE_STEPS + Math.min(digits, 800) + (Math.min(Math.abs(exponent - decimals), 1200) >> 3));
  return Number(text.slice(start, end));
}

/** An exponent beyond this overflows or underflows, whatever the digits are. */
const EXPONENT_MAX = 8 * NUMERAL_BYTES_MAX;

/**
 * Parses an exponent such as "e-12", which must fill the whole range. `marker` is the character code of its lowercase
 * letter.
 */
function parseExponent(text: string, start: number, end: number, marker: number): number | undefined {
  if ((text.charCodeAt(start) | 0x20) !== marker) return undefined;
  const sign = text.charAt(start + 1);
  let at = start + (sign === '-' || sign === '+' ? 2 : 1);
  if (at >= end) return undefined;
  let exponent = 0;
  for (; at < end; at++) {
    const digit = digitValue(text.charCodeAt(at));
    if (digit >= 10) return undefined;
    exponent = Math.min(10 * exponent + digit, EXPONENT_MAX);
  }
  return sign === '-' ? -exponent : exponent;
}

/** The hexadecimal digits `[start, end)`, ignoring the point, times 2^exponent. */
function parseHex(text: string, start: number, end: number, exponent: number, budget: WorkBudget): number {
  budget.charge(PARSE_STEPS + ((end - start) >> 1));
  // `high` takes the first 49 to 52 bits, and `low` the next 8. Later digits only break a tie in rounding.
  let high = 0;
  let low = 0;
  let extraDigits = 0;
  for (let at = start; at < end; at++) {
    const digit = digitValue(text.charCodeAt(at));
    if (digit === 16) continue;
    if (high < 0x1_0000_0000_0000) high = 16 * high + digit;
    else if (++extraDigits <= 2) low += scale(digit, -4 * extraDigits);
    else if (digit !== 0) low = (Math.floor(low * 256) + 0.5) / 256;
  }
  return scale(high + low, exponent + 4 * extraDigits);
}

function parseWord(text: string, start: number, end: number, budget: WorkBudget): number | undefined {
  if (end - start !== 3 && end - start !== 8) return undefined;
  budget.charge(PARSE_STEPS);
  let word = '';
  for (let at = start; at < end; at++) word += String.fromCharCode(text.charCodeAt(at) | 0x20);
  if (word === 'inf' || word === 'infinity') return Infinity;
  return word === 'nan' ? NaN : undefined;
}

/** Lua's `x ^ y`. */
export function power(x: number, y: number, budget: WorkBudget): number {
  if (y === 2) return x * x;
  if (x === 2 && Number.isInteger(y)) return scale(1, y);
  budget.charge(POWER_STEPS);
  return pow(x, y);
}
