/**
 * Exact addition of decimal numbers in text form, for INCRBYFLOAT. In binary floating point, 0.1 + 0.2 isn't 0.3, and
 * how the sum is printed depends on the JavaScript engine. Replicas must agree on every digit.
 *
 * The accepted syntax is `[+-]digits[.digits][e[+-]digits]` with at least one digit before the `e`, or a name for
 * infinity (which is never a valid sum). A sum is rounded, half to even, so that it has at most 17 decimal places
 * and at most 37 significant digits.
 */
import { CLUSTER_VERSION_8 } from '../../../foundation/base/index.js';

const ZERO = 0x30;
const POINT = 0x2e;
const PLUS = 0x2b;
const MINUS = 0x2d;
const LOWER_E = 0x65;
const CASE_BIT = 0x20;

/** Longer text is not accepted, to bound the work. The longest sum has about 310 characters. */
export const TEXT_BYTES_MAX = 512;
/** Any 64-bit integer, which Redis' long doubles hold exactly, with all decimal places. */
const SIGNIFICANT_DIGITS = 37;
/** Entries from an older cluster version must give the same sums when they are replayed. */
const SIGNIFICANT_DIGITS_BEFORE_VERSION_8 = 17;
const FRACTION_DIGITS_MAX = 17;
/** The maximum number of digits before the point, which is about the range of a double. */
const INTEGER_DIGITS_MAX = 309;
/**
 * The longest text that `addDecimals` returns: an integer of `INTEGER_DIGITS_MAX` digits, with its sign. A number with
 * a fraction is shorter, since it has about 37 digits.
 */
export const SUM_TEXT_BYTES_MAX = 1 + INTEGER_DIGITS_MAX;
/** Digits this far after the decimal point never affect a sum. */
const FRACTION_DIGITS_SEEN = 340;
const EXPONENT_MAX = 99_999;

/** The number `coefficient * 10 ** exponent`. */
export interface Decimal {
  readonly coefficient: bigint;
  readonly exponent: number;
}

/** Returns null when the text is not a number, 'infinite' when the number is too large. */
export function parseDecimal(bytes: Uint8Array, start: number, end: number): Decimal | 'infinite' | null {
  if (end - start > TEXT_BYTES_MAX || end <= start) return null;
  const first = bytes[start] as number;
  const digitsAt = first === PLUS || first === MINUS ? start + 1 : start;
  if (isInfinity(bytes, digitsAt, end)) return 'infinite';
  let at = digitsAt;
  let digits = '';
  let pointAt = -1;
  for (; at < end; at++) {
    const byte = bytes[at] as number;
    if (isDigit(byte)) digits += String.fromCharCode(byte);
    else if (byte === POINT && pointAt < 0) pointAt = at;
    else break;
  }
  if (digits === '') return null;
  const fraction = pointAt < 0 ? 0 : at - pointAt - 1;
  const power = at === end ? 0 : parseExponent(bytes, at, end);
  if (power === null) return null;
  const magnitude = BigInt(digits);
  const exponent = power - fraction;
  if (magnitude === 0n || digits.length + exponent < -FRACTION_DIGITS_SEEN) {
    return { coefficient: 0n, exponent: 0 };
  }
  if (magnitude.toString().length + exponent > INTEGER_DIGITS_MAX) return 'infinite';
  return { coefficient: first === MINUS ? -magnitude : magnitude, exponent };
}

/** The rounded sum as text; null when it is too large. */
export function addDecimals(a: Decimal, b: Decimal, clusterVersion: number): string | null {
  const { coefficient: sum, exponent } = exactSum(a, b);
  const digitsMax =
    clusterVersion >= CLUSTER_VERSION_8 ? SIGNIFICANT_DIGITS : SIGNIFICANT_DIGITS_BEFORE_VERSION_8;
  const excess = Math.max(digitsOf(sum) - digitsMax, -exponent - FRACTION_DIGITS_MAX, 0);
  const text = print(roundedTo(sum, excess), exponent + excess);
  return integerDigits(text) > INTEGER_DIGITS_MAX ? null : text;
}

/** The exact sum of `a` and `sign` times `b`. */
export function exactSum(a: Decimal, b: Decimal, sign: 1n | -1n = 1n): Decimal {
  const exponent = Math.min(a.exponent, b.exponent);
  return { coefficient: scaled(a, exponent) + sign * scaled(b, exponent), exponent };
}

function scaled({ coefficient, exponent }: Decimal, to: number): bigint {
  return coefficient === 0n ? 0n : coefficient * 10n ** BigInt(exponent - to);
}

function digitsOf(value: bigint): number {
  return (value < 0n ? -value : value).toString().length;
}

/** Removes the last `count` digits, rounding half to even. */
function roundedTo(value: bigint, count: number): bigint {
  if (count === 0) return value;
  const unit = 10n ** BigInt(count);
  const quotient = value / unit;
  const rest = value % unit;
  const twice = 2n * (rest < 0n ? -rest : rest);
  if (twice < unit || (twice === unit && quotient % 2n === 0n)) return quotient;
  return value < 0n ? quotient - 1n : quotient + 1n;
}

/** Formats the number without an exponent, and without trailing zeros after the point. */
function print(coefficient: bigint, exponent: number): string {
  if (coefficient === 0n) return '0';
  if (exponent >= 0) return coefficient.toString() + '0'.repeat(exponent);
  const sign = coefficient < 0n ? '-' : '';
  const digits = (coefficient < 0n ? -coefficient : coefficient).toString().padStart(1 - exponent, '0');
  const whole = digits.slice(0, exponent);
  const fraction = digits.slice(exponent).replace(/0+$/, '');
  return sign + whole + (fraction === '' ? '' : '.' + fraction);
}

function integerDigits(text: string): number {
  const point = text.indexOf('.');
  return (point < 0 ? text.length : point) - (text.startsWith('-') ? 1 : 0);
}

function parseExponent(bytes: Uint8Array, at: number, end: number): number | null {
  if (((bytes[at] as number) | CASE_BIT) !== LOWER_E) return null;
  const sign = bytes[at + 1];
  const digitsAt = sign === PLUS || sign === MINUS ? at + 2 : at + 1;
  if (digitsAt >= end) return null;
  let value = 0;
  for (let i = digitsAt; i < end; i++) {
    const byte = bytes[i] as number;
    if (!isDigit(byte)) return null;
    value = Math.min(EXPONENT_MAX, value * 10 + byte - ZERO);
  }
  return sign === MINUS ? -value : value;
}

function isDigit(byte: number): boolean {
  return byte >= ZERO && byte < ZERO + 10;
}

function isInfinity(bytes: Uint8Array, start: number, end: number): boolean {
  return isName(bytes, start, end, 'inf') || isName(bytes, start, end, 'infinity');
}

function isName(bytes: Uint8Array, start: number, end: number, name: string): boolean {
  if (end - start !== name.length) return false;
  for (let i = 0; i < name.length; i++) {
    if (((bytes[start + i] as number) | CASE_BIT) !== name.charCodeAt(i)) return false;
  }
  return true;
}
