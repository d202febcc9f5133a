/** Lua's `math` library. Every result is the same on all CPUs and Node versions; see shard/compute/portable-math.ts. */
import {
  acos,
  asin,
  atan,
  atan2,
  binaryExponent,
  cos,
  cosh,
  exp,
  HUGE_ANGLE,
  log,
  log10,
  scale,
  sin,
  sinh,
  tan,
  tanh,
} from '../../compute/index.js';
import { power } from '../numbers.js';
import { NO_RESULTS, type LuaValue, type NativeBody, type Results, type Runtime } from '../values.js';
import { checkInteger, checkNumber, defineLibrary, withManyNumbers } from '../library.js';

const SERIES_STEPS = 30;
const HUGE_ANGLE_STEPS = 300;
const RADIANS_PER_DEGREE = Math.PI / 180;

function unary(compute: (x: number) => number, steps = 0): NativeBody {
  return (runtime, args) => {
    runtime.budget.charge(steps);
    return compute(checkNumber(runtime, args, 0));
  };
}

function periodic(compute: (x: number) => number, steps: number): NativeBody {
  return (runtime, args) => {
    const x = checkNumber(runtime, args, 0);
    runtime.budget.charge(Math.abs(x) < HUGE_ANGLE ? steps : HUGE_ANGLE_STEPS);
    return compute(x);
  };
}

/** `min` and `max`. As in Lua, NaN is the result only if it's the first argument. */
function extreme(sign: 1 | -1): (runtime: Runtime, args: LuaValue[]) => number {
  return (runtime, args) => {
    runtime.budget.charge(args.length >> 1);
    let best = checkNumber(runtime, args, 0);
    for (let i = 1; i < args.length; i++) {
      const x = checkNumber(runtime, args, i);
      if (sign * x > sign * best) best = x;
    }
    return best;
  };
}

function fmod(runtime: Runtime, args: LuaValue[]): number {
  const x = checkNumber(runtime, args, 0);
  const y = checkNumber(runtime, args, 1);
  // `%` finds the exact remainder by long division, so its running time grows with the number of bits in the quotient.
  runtime.budget.charge(4 + (Math.max(0, binaryExponent(x) - binaryExponent(y)) >> 2));
  return x % y;
}

function modf(runtime: Runtime, args: LuaValue[]): Results {
  const x = checkNumber(runtime, args, 0);
  const whole = Math.trunc(x);
  runtime.budget.charge(4);
  if (whole !== x) return [whole, x - whole];
  return [whole, x < 0 || Object.is(x, -0) ? -0 : 0];
}

function frexp(runtime: Runtime, args: LuaValue[]): Results {
  const x = checkNumber(runtime, args, 0);
  const exponent = binaryExponent(x);
  runtime.budget.charge(10);
  return [scale(x, -exponent), exponent];
}

const HALF_STATE = 0x100_0000;
const INT32_MAX = 0x7fff_ffff;

/**
 * POSIX's `lrand48`, so that `math.randomseed` gives the same sequence as in Redis. Each step multiplies the 48-bit
 * state by 0x5deece66d and adds 11. The state is kept in two 24-bit halves, so that the products are exact.
 */
class RandomNumbers {
  private high: number;
  private low: number;

  constructor(runtime: Runtime) {
    // Seed all 48 bits. With 32, two of 65,000 runs would be likely to draw the same numbers.
    const seed = runtime.host.randomSeed();
    this.high = Math.floor(seed / HALF_STATE);
    this.low = seed % HALF_STATE;
  }

  seed(seed: number): void {
    this.high = seed >>> 8;
    this.low = ((seed & 0xff) << 16) | 0x330e;
  }

  /** Returns a number in [0, 1). */
  next(): number {
    const low = this.low * 0xece66d + 11;
    this.high = (this.high * 0xece66d + this.low * 0x5de + Math.floor(low / HALF_STATE)) & (HALF_STATE - 1);
    this.low = low & (HALF_STATE - 1);
    return (((this.high << 7) | (this.low >> 17)) % INT32_MAX) / INT32_MAX;
  }
}

function random(runtime: Runtime, args: LuaValue[]): number {
  runtime.budget.charge(4);
  const unit = runtime.state(RandomNumbers).next();
  if (args.length === 0) return unit;
  if (args.length > 2) throw runtime.error('wrong number of arguments');
  const low = args.length === 2 ? checkInteger(runtime, args, 0) : 1;
  const high = checkInteger(runtime, args, args.length - 1);
  if (low > high) throw runtime.argumentError(args.length - 1, 'interval is empty');
  return Math.floor(unit * (high - low + 1)) + low;
}

export const MATH_LIBRARY = defineLibrary({
  abs: (runtime, args) => Math.abs(checkNumber(runtime, args, 0)),
  acos: unary(acos, 2 * SERIES_STEPS),
  asin: unary(asin, 2 * SERIES_STEPS),
  atan: unary(atan, 2 * SERIES_STEPS),
  atan2: (runtime, args) => {
    runtime.budget.charge(2 * SERIES_STEPS);
    return atan2(checkNumber(runtime, args, 0), checkNumber(runtime, args, 1));
  },
  ceil: (runtime, args) => Math.ceil(checkNumber(runtime, args, 0)),
  cos: periodic(cos, SERIES_STEPS),
  cosh: unary(cosh, SERIES_STEPS),
  deg: unary((x) => x / RADIANS_PER_DEGREE),
  exp: unary(exp, SERIES_STEPS),
  floor: (runtime, args) => Math.floor(checkNumber(runtime, args, 0)),
  fmod,
  frexp,
  huge: Infinity,
  ldexp: (runtime, args) => scale(checkNumber(runtime, args, 0), checkInteger(runtime, args, 1)),
  log: unary(log, SERIES_STEPS),
  log10: unary(log10, SERIES_STEPS),
  max: withManyNumbers(extreme(1)),
  min: withManyNumbers(extreme(-1)),
  mod: fmod,
  modf,
  pi: Math.PI,
  pow: (runtime, args) => power(checkNumber(runtime, args, 0), checkNumber(runtime, args, 1), runtime.budget),
  rad: unary((x) => x * RADIANS_PER_DEGREE),
  random,
  randomseed: (runtime, args) => {
    runtime.state(RandomNumbers).seed(checkInteger(runtime, args, 0));
    return NO_RESULTS;
  },
  sin: periodic(sin, SERIES_STEPS),
  sinh: unary(sinh, SERIES_STEPS),
  sqrt: unary(Math.sqrt, 2),
  tan: periodic(tan, 2 * SERIES_STEPS),
  tanh: unary(tanh, SERIES_STEPS),
});
