/**
 * Math functions that return the same bits on every machine, and handle special cases as C does.
 *
 * V8's `Math.exp`, `Math.pow` and so on differ between versions and CPUs, so replicas can't use them. These functions
 * use only operations that IEEE 754 specifies exactly. They compute 70 bits or more and round once at the end.
 */

// Exact operations on the binary exponent of a number.

const EXPONENT_MIN = -1074;
const EXPONENT_MAX = 1023;

const POWERS_OF_TWO = new Float64Array(EXPONENT_MAX - EXPONENT_MIN + 1);
for (let i = 0, value = Number.MIN_VALUE; i < POWERS_OF_TWO.length; i++, value *= 2) POWERS_OF_TWO[i] = value;

/** 2^exponent, for an integer from -1074 to 1023. */
export function powerOfTwo(exponent: number): number {
  return POWERS_OF_TWO[exponent - EXPONENT_MIN] as number;
}

const bits = new DataView(new ArrayBuffer(8));

/** The `e` with 2^(e-1) <= |x| < 2^e, as in C's `frexp`. It's 0 for zero, infinity and NaN. */
export function binaryExponent(x: number): number {
  if (x === 0 || !Number.isFinite(x)) return 0;
  bits.setFloat64(0, x);
  const biased = (bits.getUint16(0) >> 4) & 0x7ff;
  return biased === 0 ? binaryExponent(x * powerOfTwo(64)) - 64 : biased - 1022;
}

/** x * 2^exponent, rounded once, as in C's `ldexp`. The exponent is any integer. */
export function scale(x: number, exponent: number): number {
  if (exponent > EXPONENT_MAX) {
    const rest = Math.min(exponent - EXPONENT_MAX, 2 * EXPONENT_MAX);
    return x * powerOfTwo(EXPONENT_MAX) * powerOfTwo(rest >> 1) * powerOfTwo(rest - (rest >> 1));
  }
  if (exponent >= EXPONENT_MIN) return x * powerOfTwo(exponent);
  // The first product is exact, unless the result is 0 anyway.
  return x * powerOfTwo(Math.max(exponent - EXPONENT_MIN, EXPONENT_MIN)) * Number.MIN_VALUE;
}

// Double-double arithmetic: a number is the unevaluated sum of two doubles, which gives about 106 bits of precision.
// Operands must be finite and below 2^995 in magnitude.

export interface Wide {
  /** The value, rounded to a double. */
  readonly high: number;
  readonly low: number;
}

function wide(high: number, low = 0): Wide {
  return { high, low };
}

const ONE = wide(1);

/** `large + small`, exactly. */
function normalize(large: number, small: number): Wide {
  const high = large + small;
  return wide(high, small - (high - large));
}

/** The rounding error of `sum = a + b`. */
function sumError(a: number, b: number, sum: number): number {
  const part = sum - a;
  return a - (sum - part) + (b - part);
}

/** 2^27 + 1, which splits a double into two halves whose products are exact. */
const SPLITTER = 134_217_729;

/** The rounding error of `product = a * b`. */
function productError(a: number, b: number, product: number): number {
  const aHigh = a * SPLITTER - (a * SPLITTER - a);
  const bHigh = b * SPLITTER - (b * SPLITTER - b);
  const aLow = a - aHigh;
  const bLow = b - bHigh;
  return aHigh * bHigh - product + aHigh * bLow + aLow * bHigh + aLow * bLow;
}

export function add(a: Wide, b: Wide): Wide {
  const high = a.high + b.high;
  const low = a.low + b.low;
  const carry = sumError(a.high, b.high, high) + low;
  const sum = high + carry;
  return normalize(sum, carry - (sum - high) + sumError(a.low, b.low, low));
}

function subtract(a: Wide, b: Wide): Wide {
  return add(a, times(b, -1));
}

/** `a * factor`, where the factor is a power of two or its negative. */
export function times(a: Wide, factor: number): Wide {
  return wide(a.high * factor, a.low * factor);
}

function multiply(a: Wide, b: Wide): Wide {
  const high = a.high * b.high;
  return normalize(high, productError(a.high, b.high, high) + (a.high * b.low + a.low * b.high));
}

function divide(a: Wide, b: Wide): Wide {
  const quotient = a.high / b.high;
  const product = quotient * b.high;
  const rest = a.high - product - productError(quotient, b.high, product) + a.low - quotient * b.low;
  return normalize(quotient, rest / b.high);
}

function squareRoot(a: Wide): Wide {
  if (a.high === 0) return a;
  const root = Math.sqrt(a.high);
  const square = root * root;
  return normalize(root, (a.high - square - productError(root, root, square) + a.low) / (2 * root));
}

/**
 * The number of leading terms of a series that are computed in double-double arithmetic. The later terms are so small
 * that doubles are precise enough.
 */
const WIDE_TERMS = 7;

/** c[0] + c[1] x + c[2] x^2 + …, where each term is smaller than the one before. */
function series(coefficients: readonly Wide[], x: Wide): Wide {
  let high = 0;
  let low = 0;
  let i = coefficients.length - 1;
  for (; i >= WIDE_TERMS; i--) high = high * x.high + (coefficients[i] as Wide).high;
  for (; i >= 0; i--) {
    const coefficient = coefficients[i] as Wide;
    const product = high * x.high;
    low = productError(high, x.high, product) + high * x.low + low * x.high + coefficient.low;
    high = coefficient.high + product;
    low += product - (high - coefficient.high);
  }
  return normalize(high, low);
}

/** 1/first!, 1/(first + stride)!, … */
function inverseFactorials(first: number, stride: number, count: number): Wide[] {
  return Array.from({ length: count }, (_, i) => {
    let factorial = ONE;
    for (let n = 2; n <= first + i * stride; n++) factorial = multiply(factorial, wide(n));
    return divide(ONE, factorial);
  });
}

/** 1, 1/3, 1/5, …: the series of atanh(x)/x in x^2, and of atan(x)/x in -x^2. Enough for |x| <= 0.2. */
const INVERSE_ODD_NUMBERS = Array.from({ length: 18 }, (_, i) => divide(ONE, wide(2 * i + 1)));

/** Bits after the point in fixed-point numbers: enough to reduce the largest double modulo pi/2. */
const FIXED_BITS = 1200n;
/** The number of those bits that matter for a `Wide`. */
const KEPT_BITS = 240;

/**
 * atanh(1/n) if `sign` is 1, and atan(1/n) if it's -1, in fixed point. The constants ln 2 and pi are derived from this
 * function.
 */
function fixedInverseTangent(n: bigint, sign: bigint): bigint {
  let sum = 0n;
  for (let term = (1n << FIXED_BITS) / n, odd = 1n; term !== 0n; term /= sign * n * n, odd += 2n)
    sum += term / odd;
  return sum;
}

/** Doubles of decreasing magnitude whose sum is the fixed-point number. */
function splitFixed(fixed: bigint): [number, number, number] {
  let rest = fixed >> (FIXED_BITS - BigInt(KEPT_BITS));
  const next = (): number => {
    const part = Number(rest);
    rest -= BigInt(part);
    return part * powerOfTwo(-KEPT_BITS);
  };
  return [next(), next(), next()];
}

function fromFixed(fixed: bigint): Wide {
  const [high, low] = splitFixed(fixed);
  return wide(high, low);
}

// Exponentials, logarithms, powers and hyperbolic functions.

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
const TINY = powerOfTwo(-30);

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

/** The natural logarithm of a finite x > 0. With x = m 2^e and m near 1, ln x = e ln 2 + 2 atanh((m - 1)/(m + 1)). */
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

/** The largest |y| for `powBySquaring`, so that mantissa^|y| can't come close to underflowing. */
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

/**
 * x^y for an integer y. The product is exact up to 106 bits, so even a result halfway between two doubles is rounded
 * correctly. For example, 10^23 equals the literal 1e23.
 */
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

// Trigonometric functions and their inverses.

/** Machin's formula: pi/4 = 4 atan(1/5) - atan(1/239). */
const FIXED_HALF_PI = 8n * fixedInverseTangent(5n, -1n) - 2n * fixedInverseTangent(239n, -1n);
const HALF_PI_PARTS = splitFixed(FIXED_HALF_PI);
const HALF_PI = fromFixed(FIXED_HALF_PI);
const PI = times(HALF_PI, 2);

/** The series of sin(x)/x and of cos(x), in -x^2, for |x| <= pi/4. */
const SIN_SERIES = inverseFactorials(1, 2, 12);
const COS_SERIES = inverseFactorials(0, 2, 12);

/**
 * Angles of this size or larger are reduced with big integers, which is slower. They have at most 12 fractional bits.
 */
export const HUGE_ANGLE = powerOfTwo(40);
const HUGE_ANGLE_FRACTION_BITS = 12;

/** An angle as `quarters * pi/2 + rest`, with |rest| <= pi/4. Only `quarters` modulo 4 matters. */
interface ReducedAngle {
  readonly quarters: number;
  readonly rest: Wide;
}

/** Reduces a finite angle x >= 0. */
function reduce(x: number): ReducedAngle {
  if (x < HUGE_ANGLE) {
    const quarters = Math.floor(x / HALF_PI.high + 0.5);
    let rest = wide(x);
    if (quarters > 0)
      for (const part of HALF_PI_PARTS) rest = add(rest, multiply(wide(part), wide(-quarters)));
    return { quarters: quarters & 3, rest };
  }
  const whole = Math.floor(x);
  const fraction = BigInt(scale(x - whole, HUGE_ANGLE_FRACTION_BITS));
  const fixed = (BigInt(whole) << FIXED_BITS) + (fraction << (FIXED_BITS - BigInt(HUGE_ANGLE_FRACTION_BITS)));
  const quarters = (fixed + (FIXED_HALF_PI >> 1n)) / FIXED_HALF_PI;
  return { quarters: Number(quarters & 3n), rest: fromFixed(fixed - quarters * FIXED_HALF_PI) };
}

/** The sine of the angle plus `extraQuarters * pi/2`. */
function wideSin({ quarters, rest }: ReducedAngle, extraQuarters: number): Wide {
  const quadrant = quarters + extraQuarters;
  const square = times(multiply(rest, rest), -1);
  const value = quadrant & 1 ? series(COS_SERIES, square) : multiply(rest, series(SIN_SERIES, square));
  return times(value, quadrant & 2 ? -1 : 1);
}

export function sin(x: number): number {
  if (!Number.isFinite(x)) return NaN;
  return Math.abs(x) < TINY ? x : wideSin(reduce(Math.abs(x)), x < 0 ? 2 : 0).high;
}

export function cos(x: number): number {
  if (!Number.isFinite(x)) return NaN;
  return Math.abs(x) < TINY ? 1 : wideSin(reduce(Math.abs(x)), 1).high;
}

export function tan(x: number): number {
  if (!Number.isFinite(x)) return NaN;
  if (Math.abs(x) < TINY) return x;
  const angle = reduce(Math.abs(x));
  return divide(wideSin(angle, x < 0 ? 2 : 0), wideSin(angle, 1)).high;
}

/** The largest argument for which the atan series has enough terms. */
const ATAN_SERIES_ARGUMENT_MAX = 0.2;

/** The angle of the point (x, y) in the first quadrant. */
function angleOf(y: Wide, x: Wide): Wide {
  if (y.high > x.high) return subtract(HALF_PI, angleOf(x, y));
  let tangent = divide(y, x);
  let factor = 1;
  // Halve the angle, at most twice.
  for (; tangent.high > ATAN_SERIES_ARGUMENT_MAX; factor *= 2)
    tangent = divide(tangent, add(ONE, squareRoot(add(ONE, multiply(tangent, tangent)))));
  return times(multiply(tangent, series(INVERSE_ODD_NUMBERS, times(multiply(tangent, tangent), -1))), factor);
}

/** sqrt(1 - x^2). */
function otherLeg(x: number): Wide {
  return squareRoot(multiply(add(ONE, wide(x)), add(ONE, wide(-x))));
}

export function asin(x: number): number {
  if (!(Math.abs(x) <= 1)) return NaN;
  return Math.abs(x) < TINY ? x : angleOf(wide(Math.abs(x)), otherLeg(x)).high * (x < 0 ? -1 : 1);
}

export function acos(x: number): number {
  if (!(Math.abs(x) <= 1)) return NaN;
  if (Math.abs(x) < TINY * TINY) return HALF_PI.high;
  const angle = angleOf(otherLeg(x), wide(Math.abs(x)));
  return (x < 0 ? subtract(PI, angle) : angle).high;
}

export function atan(x: number): number {
  return atan2(x, 1);
}

export function atan2(y: number, x: number): number {
  if (x !== x || y !== y) return NaN;
  const angle = firstQuadrantAngle(Math.abs(y), Math.abs(x));
  return (x < 0 || 1 / x < 0 ? subtract(PI, angle) : angle).high * (y < 0 || 1 / y < 0 ? -1 : 1);
}

function firstQuadrantAngle(y: number, x: number): Wide {
  if (y === 0) return wide(0);
  if (y === x) return times(HALF_PI, 0.5);
  if (y / x < TINY * TINY) return wide(y / x);
  if (x / y < TINY * TINY) return HALF_PI;
  const twos = binaryExponent(x);
  return angleOf(wide(scale(y, -twos)), wide(scale(x, -twos)));
}
