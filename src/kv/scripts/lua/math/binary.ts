/** Exact operations on the binary exponent of a number. */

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
