/** Helpers shared by library functions: argument checks, and the read-only tables that hold the functions. */
import { WorkBudget } from '../compute/index.js';
import { numberToString, stringToNumber } from './numbers.js';
import { LuaTable } from './table.js';
import {
  LuaFunction,
  NativeFunction,
  typeName,
  type LuaError,
  type LuaValue,
  type NativeBody,
  type Results,
  type Runtime,
  type Task,
} from './values.js';

/**
 * The maximum number of values that a function such as `unpack` or `string.byte` may return. Redis has the same limit.
 */
export const RESULTS_MAX = 8000;

/** A read-only table that all scripts share. JavaScript functions among the members become Lua functions. */
export function defineLibrary(members: Readonly<Record<string, NativeBody | LuaValue>>): LuaTable {
  const library = new LuaTable();
  const budget = new WorkBudget();
  for (const [name, member] of Object.entries(members))
    library.put(name, typeof member === 'function' ? new NativeFunction(name, member) : member, budget);
  library.isReadOnly = true;
  return library;
}

// In the functions below, `index` starts at 0, and a wrong argument throws a `LuaError`.

function typeError(runtime: Runtime, args: LuaValue[], index: number, expected: string): LuaError {
  const actual = index < args.length ? typeName(args[index]) : 'no value';
  return runtime.argumentError(index, `${expected} expected, got ${actual}`);
}

/** Accepts any value, even nil, as long as it was passed. */
export function checkAny(runtime: Runtime, args: LuaValue[], index: number): LuaValue {
  if (index >= args.length) throw runtime.argumentError(index, 'value expected');
  return args[index];
}

/** A number, or a string that converts to one. */
export function checkNumber(runtime: Runtime, args: LuaValue[], index: number): number {
  const value = args[index];
  if (typeof value === 'number') return value;
  const number = typeof value === 'string' ? stringToNumber(value, runtime.budget) : undefined;
  if (number === undefined) throw typeError(runtime, args, index, 'number');
  return number;
}

/** A number, truncated to a safe integer. NaN becomes 0. With a `fallback` the argument is optional. */
export function checkInteger(runtime: Runtime, args: LuaValue[], index: number, fallback?: number): number {
  if (fallback !== undefined && args[index] === undefined) return fallback;
  const number = Math.trunc(checkNumber(runtime, args, index)) || 0;
  return Math.min(Math.max(number, Number.MIN_SAFE_INTEGER), Number.MAX_SAFE_INTEGER);
}

/** A string, or a number converted to one. With a `fallback` the argument is optional. */
export function checkString(runtime: Runtime, args: LuaValue[], index: number, fallback?: string): string {
  const value = args[index];
  if (typeof value === 'string') return value;
  if (typeof value === 'number') return numberToString(value, runtime.budget);
  if (value === undefined && fallback !== undefined) return fallback;
  throw typeError(runtime, args, index, 'string');
}

export function checkTable(runtime: Runtime, args: LuaValue[], index: number): LuaTable {
  const value = args[index];
  if (!(value instanceof LuaTable)) throw typeError(runtime, args, index, 'table');
  return value;
}

export function checkFunction(runtime: Runtime, args: LuaValue[], index: number): LuaFunction {
  const value = args[index];
  if (!(value instanceof LuaFunction)) throw typeError(runtime, args, index, 'function');
  return value;
}

/** The maximum number of arguments to convert to numbers without a pause. */
const CONVERSIONS_MAX = 16;

/**
 * Wraps a function that takes a variable number of numeric arguments. In a call with many arguments, the wrapper
 * converts the strings to numbers beforehand, so that it can pause whenever the time slice is used up.
 */
export function withManyNumbers(body: (runtime: Runtime, args: LuaValue[]) => Results): NativeBody {
  function* convertFirst(runtime: Runtime, args: LuaValue[]): Task {
    const { budget } = runtime;
    for (let i = 0; i < args.length; i++) {
      const value = args[i];
      budget.charge(1);
      if (typeof value !== 'string') continue;
      const number = stringToNumber(value, budget);
      // Stop at a string that isn't a number. The wrapped function reports the error.
      if (number === undefined) break;
      args[i] = number;
      if (budget.shouldPause) yield;
    }
    return body(runtime, args);
  }
  return (runtime, args) =>
    args.length > CONVERSIONS_MAX ? convertFirst(runtime, args) : body(runtime, args);
}
