/** The subset of Lua's basic functions that Redis provides. */
import { compile, isCompileLimit, SCRIPT_BYTES_MAX } from '../compiler/parser.js';
import { numberToString } from '../numbers.js';
import { allocateString, copyOfString, StringBuilder } from '../strings.js';
import { LuaTable } from '../table.js';
import {
  Call,
  DEPTH_MAX,
  DepthCost,
  isTruthy,
  LuaError,
  LuaFunction,
  NativeFunction,
  NO_RESULTS,
  NULL_USERDATA,
  typeName,
  type LuaValue,
  type NativeBody,
  type Results,
  type Runtime,
  type Shortcut,
  type Task,
} from '../values.js';
import { metamethod, metatableOf, NEXT, NEXT_ELEMENT, rawEqual, toNumber } from '../vm/operators.js';
import { machineOf } from '../vm/machine.js';
import { checkAny, checkFunction, checkInteger, checkString, checkTable, RESULTS_MAX } from '../library.js';

/** How much of a chunk's name is shown in runtime errors and in syntax errors, as in Lua 5.1. */
const RUNTIME_NAME_BYTES = 59;
const SYNTAX_NAME_BYTES = 79;
/** The longest text that `tonumber` converts in a base other than 10. */
const BASE_NUMERAL_BYTES_MAX = 64 * 1024;
const ADDRESS_STEPS = 10;
const TWO_TO_THE_64 = 18446744073709551616;

// Errors.

function assert(runtime: Runtime, args: LuaValue[]): Results {
  if (isTruthy(checkAny(runtime, args, 0))) return args;
  throw runtime.error(checkString(runtime, args, 1, 'assertion failed!'));
}

function raise(runtime: Runtime, args: LuaValue[]): never {
  const level = checkInteger(runtime, args, 1, 1);
  throw level > 0 ? machineOf(runtime).raise(level, args[0]) : new LuaError(args[0]);
}

/** Returns the value of a Lua error. Scripts can't catch any other kind of exception. */
function caught(error: unknown): LuaValue {
  if (!(error instanceof LuaError)) throw error;
  return error.value;
}

function* pcall(runtime: Runtime, args: LuaValue[]): Task {
  checkAny(runtime, args, 0);
  try {
    return [true, ...(yield new Call(args.shift(), args, args))];
  } catch (error) {
    // As in Redis, if the error is a table with an `err` field, as from `redis.call`, return just that field's text.
    const value = caught(error);
    const text = value instanceof LuaTable ? yield* runtime.index(value, 'err') : undefined;
    return [false, typeof text === 'string' || typeof text === 'number' ? text : value];
  }
}

/**
 * Unlike in Lua, the handler runs after the stack is unwound. Without the `debug` library, scripts can barely observe
 * the difference.
 */
function* xpcall(runtime: Runtime, args: LuaValue[]): Task {
  checkAny(runtime, args, 1);
  let value: LuaValue;
  try {
    return [true, ...(yield new Call(args[0], NO_RESULTS, args))];
  } catch (error) {
    value = caught(error);
  }
  // An error in the handler goes to the handler again, which counts as recursion.
  const handler = args[1];
  let { depth } = machineOf(runtime);
  for (; handler instanceof LuaFunction && depth <= DEPTH_MAX; depth += DepthCost.native) {
    try {
      return [false, (yield new Call(handler, [value]))[0]];
    } catch (error) {
      value = caught(error);
    }
  }
  return [false, 'error in error handling'];
}

// Tables.

function unpack(runtime: Runtime, args: LuaValue[]): Results {
  const table = checkTable(runtime, args, 0);
  const first = checkInteger(runtime, args, 1, 1);
  const count = checkInteger(runtime, args, 2, table.length) - first + 1;
  if (count + args.length > RESULTS_MAX) throw runtime.error('too many results to unpack');
  const values: LuaValue[] = [];
  runtime.budget.charge(2 * Math.max(count, 0));
  for (let i = 0; i < count; i++) values.push(table.get(first + i, runtime.budget));
  return values;
}

function select(runtime: Runtime, args: LuaValue[]): Results {
  if (typeof args[0] === 'string' && args[0].startsWith('#')) return args.length - 1;
  const index = checkInteger(runtime, args, 0);
  const start = index < 0 ? args.length + index : index;
  if (start < 1) throw runtime.argumentError(0, 'index out of range');
  return args.slice(start);
}

function checkWritable(table: LuaTable): void {
  if (table.isReadOnly) throw new LuaError('Attempt to modify a readonly table');
}

function rawset(runtime: Runtime, args: LuaValue[]): LuaTable {
  const table = checkTable(runtime, args, 0);
  const key = checkAny(runtime, args, 1);
  const value = checkAny(runtime, args, 2);
  checkWritable(table);
  if (key === undefined || key !== key)
    throw new LuaError(`table index is ${key === undefined ? 'nil' : 'NaN'}`);
  table.put(key, value, runtime.budget);
  return table;
}

function getmetatable(runtime: Runtime, args: LuaValue[]): LuaValue {
  const value = checkAny(runtime, args, 0);
  return metamethod(value, '__metatable', runtime.budget) ?? metatableOf(value) ?? undefined;
}

function setmetatable(runtime: Runtime, args: LuaValue[]): LuaTable {
  const table = checkTable(runtime, args, 0);
  const metatable = args[1];
  if (args.length < 2 || (metatable !== undefined && !(metatable instanceof LuaTable)))
    throw runtime.argumentError(1, 'nil or table expected');
  if (metamethod(table, '__metatable', runtime.budget) !== undefined)
    throw runtime.error('cannot change a protected metatable');
  checkWritable(table);
  table.metatable = metatable ?? null;
  return table;
}

// Conversions.

function* firstResult(call: Call): Task {
  return (yield call)[0];
}

function tostring(runtime: Runtime, args: LuaValue[]): Results | Task {
  const value = checkAny(runtime, args, 0);
  if (typeof value === 'string') return value;
  if (typeof value === 'number') return numberToString(value, runtime.budget);
  if (typeof value !== 'object') return value === undefined ? 'nil' : String(value);
  if (value === NULL_USERDATA) return 'userdata: (nil)';
  const handler = metamethod(value, '__tostring', runtime.budget);
  if (handler !== undefined) return firstResult(new Call(handler, [value]));
  runtime.budget.charge(ADDRESS_STEPS);
  const text = `${value.type}: 0x${value.id.toString(16).padStart(8, '0')}`;
  allocateString(runtime.budget, text.length);
  return text;
}

const toDecimalNumber: Shortcut = (runtime, values, start, end) =>
  end === start + 1 ? toNumber(values[start], runtime.budget) : null;

function tonumber(runtime: Runtime, args: LuaValue[]): LuaValue {
  const base = checkInteger(runtime, args, 1, 10);
  if (base === 10) return toNumber(checkAny(runtime, args, 0), runtime.budget);
  const text = checkString(runtime, args, 0);
  if (base < 2 || base > 36) throw runtime.argumentError(1, 'base out of range');
  if (text.length > BASE_NUMERAL_BYTES_MAX) return undefined;
  runtime.budget.charge(8 + 4 * text.length);
  return parseUnsigned(text.toLowerCase(), base);
}

/** Works like C's 64-bit `strtoul`: a number that is too large saturates, and a negative number wraps around. */
function parseUnsigned(text: string, base: number): number | undefined {
  const isSpace = (at: number): boolean => ' \t\n\v\f\r'.includes(text.charAt(at));
  let at = 0;
  let end = text.length;
  while (at < end && isSpace(at)) at++;
  while (at < end && isSpace(end - 1)) end--;
  const isNegative = text[at] === '-';
  if (isNegative || text[at] === '+') at++;
  if (base === 16 && text.startsWith('0x', at)) at += 2;
  if (at >= end) return undefined;
  // Computing in two 32-bit halves keeps the value exact until it is rounded once, at the end.
  const half = 0x1_0000_0000;
  let high = 0;
  let low = 0;
  for (; at < end; at++) {
    const digit = '0123456789abcdefghijklmnopqrstuvwxyz'.indexOf(text.charAt(at));
    if (digit < 0 || digit >= base) return undefined;
    low = low * base + digit;
    high = Math.min(high * base + Math.floor(low / half), half);
    low >>>= 0;
  }
  if (high === half) return TWO_TO_THE_64;
  return isNegative && high + low > 0 ? (half - high) * half - low : high * half + low;
}

// Loading code.

/** How a chunk's name appears in error messages, in at most `limit` bytes. */
function displayName(name: string, limit: number): string {
  if (name.startsWith('=')) return name.slice(1, 1 + limit);
  if (name.startsWith('@'))
    return name.length - 1 > limit - 7 ? `...${name.slice(7 - limit)}` : name.slice(1);
  const firstLine = name.slice(0, limit - 16).split(/[\n\r]/, 1)[0] as string;
  return `[string "${firstLine}${firstLine.length < name.length ? '...' : ''}"]`;
}

function loadSource(runtime: Runtime, source: string, name: string): Results {
  const machine = machineOf(runtime);
  // The compiled code refers to these strings, which could keep much longer ones alive.
  const { result, steps, memoryBytes } = compile(
    source.length > SCRIPT_BYTES_MAX ? source : copyOfString(source),
    copyOfString(displayName(name, RUNTIME_NAME_BYTES)),
    machine.depth,
  );
  // The script's budget is charged only after compiling. While the compiler runs, it has a separate budget.
  runtime.budget.charge(steps);
  runtime.budget.retain(memoryBytes);
  if (typeof result === 'string' && isCompileLimit(result)) runtime.host.onLimit(`load${result}`);
  return typeof result === 'string'
    ? [undefined, displayName(name, SYNTAX_NAME_BYTES) + result]
    : machine.load(result);
}

function loadstring(runtime: Runtime, args: LuaValue[]): Results {
  const source = checkString(runtime, args, 0);
  return loadSource(runtime, source, checkString(runtime, args, 1, source));
}

function* load(runtime: Runtime, args: LuaValue[]): Task {
  const name = checkString(runtime, args, 1, '=(load)');
  const reader = checkFunction(runtime, args, 0);
  const source = new StringBuilder(runtime.budget);
  try {
    while (source.length <= SCRIPT_BYTES_MAX) {
      const [piece] = yield new Call(reader, NO_RESULTS);
      if (piece === undefined || piece === '') break;
      if (typeof piece === 'string') source.add(piece);
      else if (typeof piece === 'number') source.add(numberToString(piece, runtime.budget));
      else throw runtime.error('reader function must return a string');
    }
  } catch (error) {
    return [undefined, caught(error)];
  }
  return loadSource(runtime, source.finish(), name);
}

// Memory. Scripts can't see or control V8's collector, which differs between replicas.

/** The memory that the request's scripts have allocated so far, in KiB, including garbage. */
function allocatedKib(runtime: Runtime): number {
  return runtime.budget.allocatedBytes / 1024;
}

function collectgarbage(runtime: Runtime, args: LuaValue[]): LuaValue {
  const option = checkString(runtime, args, 0, 'collect');
  checkInteger(runtime, args, 1, 0);
  if (option === 'count') return allocatedKib(runtime);
  // True means that a garbage collection cycle has finished. A script may loop until it gets true.
  if (option === 'step') return true;
  if (option === 'collect' || option === 'stop' || option === 'restart') return 0;
  // Both options return the previous value, which is always Lua's default here.
  if (option === 'setpause' || option === 'setstepmul') return 200;
  throw runtime.argumentError(0, `invalid option '${option}'`);
}

const FUNCTIONS: Readonly<Record<string, NativeBody>> = {
  assert,
  collectgarbage,
  error: raise,
  gcinfo: (runtime) => Math.floor(allocatedKib(runtime)),
  getmetatable,
  ipairs: (runtime, args) => [NEXT_ELEMENT, checkTable(runtime, args, 0), 0],
  load,
  loadstring,
  pairs: (runtime, args) => [NEXT, checkTable(runtime, args, 0), undefined],
  pcall,
  rawequal: (runtime, args) =>
    rawEqual(checkAny(runtime, args, 0), checkAny(runtime, args, 1), runtime.budget),
  rawget: (runtime, args) => checkTable(runtime, args, 0).get(checkAny(runtime, args, 1), runtime.budget),
  rawset,
  select,
  setmetatable,
  tostring,
  type: (runtime, args) => typeName(checkAny(runtime, args, 0)),
  unpack,
  xpcall,
};

export const BASE_GLOBALS = new Map<string, LuaValue>([
  ...Object.entries(FUNCTIONS).map(([name, body]) => [name, new NativeFunction(name, body)] as const),
  ['next', NEXT],
  ['tonumber', new NativeFunction('tonumber', tonumber).withShortcut(toDecimalNumber)],
  ['_VERSION', 'Lua 5.1'],
]);
