/** Redis' text for a double, and C's `%e`, `%f` and `%g` for finite numbers that aren't negative. */
import { scale } from './portable-math.js';

/** 10^0 to 10^22: all powers of ten that are exact in a double. */
export const POWERS_OF_TEN = [1];
while (POWERS_OF_TEN.length <= 22) POWERS_OF_TEN.push(10 * (POWERS_OF_TEN.at(-1) as number));

/** Redis prints integers up to this size with all their digits. */
const EXACT_INTEGER_MAX = 2 ** 62;

/** Formats any double as Redis does: with the fewest digits that identify it, and an exponent only where Redis has one. */
export function formatDouble(value: number): string {
  if (!Number.isFinite(value)) return value > 0 ? 'inf' : value < 0 ? '-inf' : 'nan';
  if (Object.is(value, -0)) return '-0';
  if (Number.isSafeInteger(value)) return String(value);
  const size = Math.abs(value);
  if (Number.isInteger(value) && size <= EXACT_INTEGER_MAX) return BigInt(value).toString();
  if (size >= 1e-3 && size < 1e4) return String(value);
  const scientific = value.toExponential();
  const exponentAt = scientific.indexOf('e');
  const digits = scientific.slice(value < 0 ? 1 : 0, exponentAt).replace('.', '');
  const zeros = Number(scientific.slice(exponentAt + 1)) - digits.length + 1;
  if (zeros < -6 || zeros > 7) return scientific;
  return zeros < 0 ? String(value) : (value < 0 ? '-' : '') + digits + '0'.repeat(zeros);
}

export function formatScientific(x: number, precision: number): string {
  const [mantissa, exponent] = toScientific(x, precision);
  return mantissa + formatExponent(exponent);
}

export function formatFixed(x: number, decimals: number): string {
  if (x < 1e21) return roundTieToEven(x.toFixed(decimals), x, decimals);
  return BigInt(x).toString() + (decimals > 0 ? '.' + '0'.repeat(decimals) : '');
}

export function formatGeneral(x: number, precision: number): string {
  const [mantissa, exponent] = toScientific(x, precision - 1);
  let end = mantissa.length;
  while (end > 2 && mantissa[end - 1] === '0') end--;
  const first = mantissa.charAt(0);
  const rest = mantissa.slice(2, end);
  if (exponent < -4 || exponent >= precision)
    return (rest === '' ? first : `${first}.${rest}`) + formatExponent(exponent);
  if (exponent < 0) return '0.000'.slice(0, 1 - exponent) + first + rest;
  if (rest.length <= exponent) return first + rest.padEnd(exponent, '0');
  return `${first}${rest.slice(0, exponent)}.${rest.slice(exponent)}`;
}

function toScientific(x: number, decimals: number): [mantissa: string, exponent: number] {
  const text = x.toExponential(decimals);
  const end = decimals === 0 ? 1 : decimals + 2;
  let exponent = 0;
  for (let at = end + 2; at < text.length; at++) exponent = 10 * exponent + text.charCodeAt(at) - 0x30;
  if (text[end + 1] === '-') exponent = -exponent;
  return [roundTieToEven(text.slice(0, end), x, decimals - exponent), exponent];
}

function formatExponent(exponent: number): string {
  const size = Math.abs(exponent);
  return `e${exponent < 0 ? '-' : '+'}${size < 10 ? '0' : ''}${size}`;
}

/**
 * Corrects `digits` to match C, which rounds a tie to an even digit while JavaScript rounds it up. `digits` is
 * JavaScript's text for `x`, rounded to a multiple of 10^-decimals.
 */
function roundTieToEven(digits: string, x: number, decimals: number): string {
  const last = digits.charCodeAt(digits.length - 1);
  if (last % 2 === 0) return digits;
  // It's a tie if 2 * x * 10^decimals, which equals x * 2^(decimals + 1) * 5^decimals, is an odd integer.
  const odd = scale(x, decimals + 1);
  if (!Number.isInteger(odd) || Number.isInteger(odd / 2)) return digits;
  if (decimals < 0 && odd % scale(POWERS_OF_TEN[-decimals] ?? Infinity, decimals) !== 0) return digits;
  return digits.slice(0, -1) + String.fromCharCode(last - 1);
}
