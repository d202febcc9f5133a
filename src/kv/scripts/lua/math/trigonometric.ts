/** Trigonometric functions and their inverses, with the special cases of C. See double-double.ts. */
import { binaryExponent, powerOfTwo, scale } from './binary.js';
import {
  add,
  divide,
  FIXED_BITS,
  fixedInverseTangent,
  fromFixed,
  INVERSE_ODD_NUMBERS,
  inverseFactorials,
  multiply,
  ONE,
  series,
  splitFixed,
  squareRoot,
  subtract,
  times,
  wide,
  type Wide,
} from './double-double.js';
import { TINY } from './exponential.js';

/** Machin's formula: pi/4 = 4 atan(1/5) - atan(1/239). */
const FIXED_HALF_PI = 8n * fixedInverseTangent(5n, -1n) - 2n * fixedInverseTangent(239n, -1n);
const HALF_PI_PARTS = splitFixed(FIXED_HALF_PI);
const HALF_PI = fromFixed(FIXED_HALF_PI);
const PI = times(HALF_PI, 2);

/** The series of sin(x)/x and of cos(x), in -x^2, for |x| <= pi/4. */
const SIN_SERIES = inverseFactorials(1, 2, 12);
const COS_SERIES = inverseFactorials(0, 2, 12);

/** From here on, an angle is reduced with big integers, which is slower. It has at most 12 bits after the point. */
export const HUGE_ANGLE = powerOfTwo(40);
const HUGE_ANGLE_FRACTION_BITS = 12;

/** An angle as `quarters * pi/2 + rest`, with |rest| <= pi/4. Only `quarters` modulo 4 matters. */
interface ReducedAngle {
  readonly quarters: number;
  readonly rest: Wide;
}

/** For a finite x >= 0. */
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

/** The largest argument for which the series of atan is long enough. */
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
