/**
 * Double-double arithmetic: a number is the unevaluated sum of two doubles, which gives about 106 bits of precision.
 *
 * V8's `Math.exp`, `Math.pow` and so on differ between versions and CPUs, so replicas can't use them. The functions in this
 * folder use only operations that IEEE 754 specifies exactly. They compute 70 bits or more and round once at the end.
 *
 * Operands must be finite and below 2^995 in magnitude.
 */
import { powerOfTwo } from './binary.js';

export interface Wide {
  /** The value, rounded to a double. */
  readonly high: number;
  readonly low: number;
}

export function wide(high: number, low = 0): Wide {
  return { high, low };
}

export const ONE = wide(1);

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

export function subtract(a: Wide, b: Wide): Wide {
  return add(a, times(b, -1));
}

/** `a * factor`, where the factor is a power of two or its negative. */
export function times(a: Wide, factor: number): Wide {
  return wide(a.high * factor, a.low * factor);
}

export function multiply(a: Wide, b: Wide): Wide {
  const high = a.high * b.high;
  return normalize(high, productError(a.high, b.high, high) + (a.high * b.low + a.low * b.high));
}

export function divide(a: Wide, b: Wide): Wide {
  const quotient = a.high / b.high;
  const product = quotient * b.high;
  const rest = a.high - product - productError(quotient, b.high, product) + a.low - quotient * b.low;
  return normalize(quotient, rest / b.high);
}

export function squareRoot(a: Wide): Wide {
  if (a.high === 0) return a;
  const root = Math.sqrt(a.high);
  const square = root * root;
  return normalize(root, (a.high - square - productError(root, root, square) + a.low) / (2 * root));
}

/** The later terms of every series here are so small that doubles are precise enough for them. */
const WIDE_TERMS = 7;

/** c[0] + c[1] x + c[2] x^2 + …, where each term is smaller than the one before. */
export function series(coefficients: readonly Wide[], x: Wide): Wide {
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
export function inverseFactorials(first: number, stride: number, count: number): Wide[] {
  return Array.from({ length: count }, (_, i) => {
    let factorial = ONE;
    for (let n = 2; n <= first + i * stride; n++) factorial = multiply(factorial, wide(n));
    return divide(ONE, factorial);
  });
}

/** 1, 1/3, 1/5, …: the series of atanh(x)/x in x^2, and of atan(x)/x in -x^2. Enough for |x| <= 0.2. */
export const INVERSE_ODD_NUMBERS = Array.from({ length: 18 }, (_, i) => divide(ONE, wide(2 * i + 1)));

/** Bits after the point in fixed-point numbers: enough to reduce the largest double modulo pi/2. */
export const FIXED_BITS = 1200n;
/** Of those, the bits that matter for a `Wide`. */
const KEPT_BITS = 240;

/** atanh(1/n) if `sign` is 1, and atan(1/n) if it's -1, in fixed point. Constants are derived from these. */
export function fixedInverseTangent(n: bigint, sign: bigint): bigint {
  let sum = 0n;
  for (let term = (1n << FIXED_BITS) / n, odd = 1n; term !== 0n; term /= sign * n * n, odd += 2n)
    sum += term / odd;
  return sum;
}

/** Doubles of decreasing magnitude whose sum is the fixed-point number. */
export function splitFixed(fixed: bigint): [number, number, number] {
  let rest = fixed >> (FIXED_BITS - BigInt(KEPT_BITS));
  const next = (): number => {
    const part = Number(rest);
    rest -= BigInt(part);
    return part * powerOfTwo(-KEPT_BITS);
  };
  return [next(), next(), next()];
}

export function fromFixed(fixed: bigint): Wide {
  const [high, low] = splitFixed(fixed);
  return wide(high, low);
}
