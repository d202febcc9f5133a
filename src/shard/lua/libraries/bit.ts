/** The `bit` library: 32-bit operations with signed results. */
import { allocateString } from '../strings.js';
import type { LuaValue, NativeBody, Runtime, Task } from '../values.js';
import { checkNumber, defineLibrary } from '../library.js';

/** 2^52 + 2^51. Adding it rounds a number to an integer, which ends up in the low bits of the sum. */
const ROUNDING_OFFSET = 6755399441055744;
/** With more operands than this, an operation runs as a `Task`, which can pause to let other work run. */
const DIRECT_OPERANDS_MAX = 4;
const TASK_STEPS = 15;
const HEX_STEPS = 15;
const HEX_DIGITS_MAX = 8;

/** A scratch buffer. Its contents aren't kept between calls. */
const view = new DataView(new ArrayBuffer(8));

type Operation = (a: number, b: number) => number;

function checkBits(runtime: Runtime, args: LuaValue[], index: number): number {
  const number = checkNumber(runtime, args, index);
  if ((number | 0) === number || number !== number) return number | 0;
  view.setFloat64(0, number + ROUNDING_OFFSET);
  return view.getInt32(4);
}

function binary(operation: Operation): NativeBody {
  return (runtime, args) => operation(checkBits(runtime, args, 0), checkBits(runtime, args, 1));
}

/**
 * Returns a library function that applies `operation` to any number of operands. As in Redis, the function checks the
 * first operand, and then the others from the last one backward.
 */
function variadic(operation: Operation): NativeBody {
  return (runtime, args) => {
    let bits = checkBits(runtime, args, 0);
    if (args.length > DIRECT_OPERANDS_MAX) return combineMany(runtime, args, bits, operation);
    runtime.budget.charge(args.length >> 1);
    for (let i = args.length - 1; i > 0; i--) bits = operation(bits, checkBits(runtime, args, i));
    return bits;
  };
}

function* combineMany(runtime: Runtime, args: LuaValue[], first: number, operation: Operation): Task {
  const { budget } = runtime;
  budget.charge(TASK_STEPS + args.length);
  let bits = first;
  for (let i = args.length - 1; i > 0; i--) {
    if (budget.shouldPause) yield;
    bits = operation(bits, checkBits(runtime, args, i));
  }
  return bits;
}

function swapBytes(bits: number): number {
  return (bits << 24) | ((bits & 0xff00) << 8) | ((bits >>> 8) & 0xff00) | (bits >>> 24);
}

/** A negative count of digits selects upper case. */
function toHex(runtime: Runtime, args: LuaValue[]): string {
  const bits = checkBits(runtime, args, 0);
  const count = args.length > 1 ? checkBits(runtime, args, 1) : HEX_DIGITS_MAX;
  runtime.budget.charge(HEX_STEPS);
  allocateString(runtime.budget, HEX_DIGITS_MAX);
  const digits = count < 0 ? '0123456789ABCDEF' : '0123456789abcdef';
  let text = '';
  for (let i = Math.min(Math.abs(count), HEX_DIGITS_MAX) - 1; i >= 0; i--)
    text += digits.charAt((bits >>> (4 * i)) & 0xf);
  return text;
}

// The shift functions must use only the low 5 bits of the count, which is what JavaScript's shift operators do.
export const BIT_LIBRARY = defineLibrary({
  tobit: (runtime, args) => checkBits(runtime, args, 0),
  bnot: (runtime, args) => ~checkBits(runtime, args, 0),
  bswap: (runtime, args) => swapBytes(checkBits(runtime, args, 0)),
  band: variadic((a, b) => a & b),
  bor: variadic((a, b) => a | b),
  bxor: variadic((a, b) => a ^ b),
  lshift: binary((bits, count) => bits << count),
  rshift: binary((bits, count) => (bits >>> count) | 0),
  arshift: binary((bits, count) => bits >> count),
  rol: binary((bits, count) => (bits << count) | (bits >>> -count)),
  ror: binary((bits, count) => (bits >>> count) | (bits << -count)),
  tohex: toHex,
});
