/** Exponentials, logarithms, powers and hyperbolic functions, with the special cases of C. See double-double.ts. */
import { binaryExponent, powerOfTwo, scale } from './binary.js';
import {
  add,
  divide,
  fixedInverseTangent,
  fromFixed,
  INVERSE_ODD_NUMBERS,
  inverseFactorials,
  multiply,
  ONE,
  series,
  subtract,
  times,
  wide,
  type Wide,
} from './double-double.js';

/** ln 2 = 2 atanh(1/3). */
const LN_2 = fromFixed(2n * fixedInverseTangent(3n, 1n));
const LN_10 = wideLog(10);
/** The series of (e^x - 1)/x, for |x| <= ln(2)/2. */
const EXP_SERIES = inverseFactorials(1, 1, 18);
/** Beyond this, e^x overflows or underflows by a wide margin. */
const EXP_ARGUMENT_MAX = 800;
/** Beyond this, e^-x is negligible next to e^x. */
const HYPERBOLIC_ARGUMENT_MAX = 40;
/** Below this, x^2 is negligible next to 1. */
export const TINY = powerOfTwo(-30);

/** e^x * 2^shift. */
function scaledExp(x: Wide, shift: number): number {
  const twos = Math.floor(x.high / LN_2.high + 0.5);
  return scale(add(ONE, reducedExpMinusOne(x, twos)).high, twos + shift);
}

/** e^x / 2^twos - 1. */
function reducedExpMinusOne(x: Wide, twos: number): Wide {
  const rest = add(x, multiply(LN_2, wide(-twos)));
  return multiply(rest, series(EXP_SERIES, rest));
}

/** e^x - 1, which keeps its precision near 0. */
function expMinusOne(x: number): Wide {
  const twos = Math.floor(x / LN_2.high + 0.5);
  const reduced = reducedExpMinusOne(wide(x), twos);
  return twos === 0 ? reduced : subtract(times(add(ONE, reduced), powerOfTwo(twos)), ONE);
}

/** For a finite x > 0. With x = m 2^e and m near 1, ln x = e ln 2 + 2 atanh((m - 1)/(m + 1)). */
function wideLog(x: number): Wide {
  let twos = binaryExponent(x);
  if (scale(x, -twos) < Math.SQRT1_2) twos--;
  const mantissa = scale(x, -twos);
  const ratio = divide(wide(mantissa - 1), add(wide(mantissa), ONE));
  const atanh = multiply(ratio, series(INVERSE_ODD_NUMBERS, multiply(ratio, ratio)));
  return add(multiply(LN_2, wide(twos)), times(atanh, 2));
}

export function exp(x: number): number {
  if (Math.abs(x) < EXP_ARGUMENT_MAX) return Math.abs(x) < TINY * TINY ? 1 : scaledExp(wide(x), 0);
  return x < 0 ? 0 : x * Infinity;
}

export function log(x: number): number {
  if (x > 0) return x === Infinity ? x : wideLog(x).high;
  return x === 0 ? -Infinity : NaN;
}

export function log10(x: number): number {
  return x > 0 && x < Infinity ? divide(wideLog(x), LN_10).high : log(x);
}

export function sinh(x: number): number {
  const size = Math.abs(x);
  if (size < TINY) return x;
  if (!(size < HYPERBOLIC_ARGUMENT_MAX)) return x < 0 ? -cosh(x) : cosh(x);
  const grown = expMinusOne(size);
  return add(grown, divide(grown, add(grown, ONE))).high / (x < 0 ? -2 : 2);
}

export function cosh(x: number): number {
  const size = Math.abs(x);
  if (size < TINY) return 1;
  if (!(size < EXP_ARGUMENT_MAX)) return size * Infinity;
  if (size > HYPERBOLIC_ARGUMENT_MAX) return scaledExp(wide(size), -1);
  const grown = add(expMinusOne(size), ONE);
  return add(grown, divide(ONE, grown)).high / 2;
}

export function tanh(x: number): number {
  if (!(Math.abs(x) >= TINY)) return x;
  const grown = expMinusOne(2 * Math.min(Math.abs(x), HYPERBOLIC_ARGUMENT_MAX));
  return divide(grown, add(grown, wide(2))).high * (x < 0 ? -1 : 1);
}

/** Up to this exponent, a power of a mantissa stays far from underflow. */
const SQUARING_EXPONENT_MAX = 512;

export function pow(x: number, y: number): number {
  if (y === 0 || x === 1) return 1;
  if (x !== x || y !== y) return NaN;
  const size = Math.abs(x);
  const isInteger = Math.floor(y) === y;
  const sign = isInteger && (x < 0 || 1 / x < 0) && Math.floor(y / 2) !== y / 2 ? -1 : 1;
  if (size === 0 || size === Infinity) return sign * (size > 1 === y > 0 ? Infinity : 0);
  if (x < 0 && !isInteger) return NaN;
  if (size === 1) return sign;
  if (y === 0.5) return Math.sqrt(x);
  if (isInteger && Math.abs(y) <= SQUARING_EXPONENT_MAX) return sign * powBySquaring(size, y);
  const logarithm = wideLog(size);
  const estimate = logarithm.high * y;
  if (Math.abs(estimate) > EXP_ARGUMENT_MAX || Math.abs(estimate) < TINY * TINY) return sign * exp(estimate);
  return sign * scaledExp(multiply(logarithm, wide(y)), 0);
}

/** Exact up to 106 bits, so a result halfway between two doubles is rounded like a literal. */
function powBySquaring(x: number, y: number): number {
  const twos = binaryExponent(x);
  let square = wide(scale(x, -twos));
  let product = ONE;
  for (let rest = Math.abs(y); rest > 0; rest >>= 1) {
    if (rest & 1) product = multiply(product, square);
    if (rest > 1) square = multiply(square, square);
  }
  return scale((y < 0 ? divide(ONE, product) : product).high, twos * y);
}
