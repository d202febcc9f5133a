/**
 * Lua's operators, with coercions and metamethods. They never run Lua code: when a metamethod has to run, they return the
 * `Call` whose first result is the operator's result.
 *
 * Parameters named `…Operand` hold an operand as it is encoded in the bytecode, not its value. They are used only to
 * look up the variable's name for an error message.
 */
import type { WorkBudget } from '../../compute/index.js';
import { Op, type VariableName } from '../compiler/bytecode.js';
import { checkInteger, checkTable, defineLibrary } from '../library.js';
import { numberToString, power, stringToNumber } from '../numbers.js';
import { allocateString, STRING_BYTES_MAX } from '../strings.js';
import { LuaTable } from '../table.js';
import { STRING_LIBRARY } from '../text/string-library.js';
import {
  Call,
  isTruthy,
  LuaError,
  LuaFunction,
  NativeFunction,
  NO_RESULTS,
  typeName,
  type LuaValue,
  type Runtime,
  type Task,
} from '../values.js';

export interface OperatorRuntime extends Runtime {
  variableName(operand: number): VariableName | undefined;
  /**
   * Creates an error (see `Machine.raise`). Level 0 prefixes the message with the running function's source position.
   * If a library function applied the operator, there is no such position, so the message gets no prefix.
   */
  raise(level: number, value: LuaValue): LuaError;
}

/** An operand without a name. */
export const UNNAMED = 0;

/** The longest chain of `__index` or `__newindex` tables. */
const CHAIN_MAX = 100;
const METAMETHOD_LOOKUP_STEPS = 3;
const CONCAT_STEPS = 3;
/** V8 compares strings about this fast. */
const COMPARED_BYTES_PER_STEP = 8;
/**
 * When `+` joins two strings, V8 doesn't copy their bytes until the result is read. A result longer than this is copied
 * immediately instead, so that the copying happens at the time when the work budget is charged for it.
 */
const DEFERRED_CONCAT_BYTES_MAX = 128;

const STRING_METATABLE = defineLibrary({ __index: STRING_LIBRARY });

export function metatableOf(value: LuaValue): LuaTable | null {
  if (value instanceof LuaTable) return value.metatable;
  return typeof value === 'string' ? STRING_METATABLE : null;
}

export function metamethod(value: LuaValue, event: string, budget: WorkBudget): LuaValue {
  const metatable = metatableOf(value);
  if (metatable === null) return undefined;
  budget.charge(METAMETHOD_LOOKUP_STEPS);
  return metatable.get(event, budget);
}

export function operandError(
  runtime: OperatorRuntime,
  action: string,
  value: LuaValue,
  operand: number,
): LuaError {
  const variable = runtime.variableName(operand);
  const type = `a ${typeName(value)} value`;
  const subject = variable === undefined ? type : `${variable.origin} '${variable.name}' (${type})`;
  return runtime.raise(0, `attempt to ${action} ${subject}`);
}

export function getIndex(
  runtime: OperatorRuntime,
  object: LuaValue,
  key: LuaValue,
  operand: number,
): LuaValue | Call {
  const { budget } = runtime;
  for (let links = 0; links < CHAIN_MAX; links++) {
    const value = object instanceof LuaTable ? object.get(key, budget) : undefined;
    if (value !== undefined) return value;
    const handler = metamethod(object, '__index', budget);
    if (handler === undefined) {
      if (object instanceof LuaTable) return undefined;
      throw operandError(runtime, 'index', object, links === 0 ? operand : UNNAMED);
    }
    if (handler instanceof LuaFunction) return new Call(handler, [object, key]);
    object = handler;
  }
  throw runtime.raise(0, 'loop in gettable');
}

export function setIndex(
  runtime: OperatorRuntime,
  object: LuaValue,
  key: LuaValue,
  value: LuaValue,
  operand: number,
): Call | void {
  const { budget } = runtime;
  for (let links = 0; links < CHAIN_MAX; links++) {
    if (!(object instanceof LuaTable))
      throw operandError(runtime, 'index', object, links === 0 ? operand : UNNAMED);
    const handler = metamethod(object, '__newindex', budget);
    // A nil or NaN key skips the handler and goes to `set`, which rejects it.
    if (handler === undefined || key === undefined || key !== key || object.get(key, budget) !== undefined)
      return object.set(key, value, runtime);
    if (handler instanceof LuaFunction) return new Call(handler, [object, key, value]);
    object = handler;
  }
  throw runtime.raise(0, 'loop in settable');
}

export function toNumber(value: LuaValue, budget: WorkBudget): number | undefined {
  if (typeof value === 'number') return value;
  return typeof value === 'string' ? stringToNumber(value, budget) : undefined;
}

function binaryMetamethod(a: LuaValue, b: LuaValue, event: string, budget: WorkBudget): Call | undefined {
  const handler = metamethod(a, event, budget) ?? metamethod(b, event, budget);
  return handler === undefined ? undefined : new Call(handler, [a, b]);
}

interface Arithmetic {
  readonly event: string;
  apply(a: number, b: number, budget: WorkBudget): number;
}

const ARITHMETIC: Readonly<Record<number, Arithmetic>> = {
  [Op.add]: { event: '__add', apply: (a, b) => a + b },
  [Op.subtract]: { event: '__sub', apply: (a, b) => a - b },
  [Op.multiply]: { event: '__mul', apply: (a, b) => a * b },
  [Op.divide]: { event: '__div', apply: (a, b) => a / b },
  [Op.modulo]: { event: '__mod', apply: modulo },
  [Op.power]: { event: '__pow', apply: power },
  [Op.negate]: { event: '__unm', apply: (a) => -a },
};

export function modulo(a: number, b: number): number {
  return a - Math.floor(a / b) * b;
}

export function arithmetic(
  runtime: OperatorRuntime,
  op: number,
  a: LuaValue,
  b: LuaValue,
  aOperand: number,
  bOperand: number,
): number | Call {
  const { budget } = runtime;
  const operator = ARITHMETIC[op] as Arithmetic;
  budget.charge(1);
  const x = toNumber(a, budget);
  const y = toNumber(b, budget);
  if (x !== undefined && y !== undefined) return operator.apply(x, y, budget);
  const call = binaryMetamethod(a, b, operator.event, budget);
  if (call !== undefined) return call;
  const action = 'perform arithmetic on';
  throw x === undefined
    ? operandError(runtime, action, a, aOperand)
    : operandError(runtime, action, b, bOperand);
}

function isText(value: LuaValue): value is string | number {
  return typeof value === 'string' || typeof value === 'number';
}

/**
 * @param isTail True if the result is used only by another concatenation (`Op.concatTail`). The result's bytes are then
 * charged to the work budget by that concatenation, not by this one.
 */
export function concat(
  runtime: OperatorRuntime,
  isTail: boolean,
  a: LuaValue,
  b: LuaValue,
  aOperand: number,
  bOperand: number,
): string | Call {
  const { budget } = runtime;
  budget.charge(CONCAT_STEPS);
  if (isText(a) && isText(b)) {
    const left = typeof a === 'string' ? a : numberToString(a, budget);
    const right = typeof b === 'string' ? b : numberToString(b, budget);
    const length = left.length + right.length;
    allocateString(budget, isTail && length <= STRING_BYTES_MAX ? 0 : length);
    return isTail || length <= DEFERRED_CONCAT_BYTES_MAX ? left + right : [left, right].join('');
  }
  const call = binaryMetamethod(a, b, '__concat', budget);
  if (call === undefined)
    throw isText(a)
      ? operandError(runtime, 'concatenate', b, bOperand)
      : operandError(runtime, 'concatenate', a, aOperand);
  // `b` may come from a call with `isTail`, which didn't charge its bytes. The metamethod may keep `b`, so charge them
  // now.
  if (typeof b === 'string') allocateString(budget, b.length);
  return call;
}

/** Calls a comparison's metamethod, and returns whether its result is as expected. */
const TEST_RESULT = new NativeFunction('?', function* (_runtime, [handler, a, b, expected]): Task {
  return isTruthy((yield new Call(handler, [a, b]))[0]) === expected;
});

/** Comparisons use a metamethod only if both values have the same one. */
function comparison(
  a: LuaValue,
  b: LuaValue,
  event: string,
  expected: boolean,
  budget: WorkBudget,
): Call | undefined {
  const handler = metamethod(a, event, budget);
  if (handler === undefined || !rawEqual(handler, metamethod(b, event, budget), budget)) return undefined;
  return new Call(TEST_RESULT, [handler, a, b, expected]);
}

function chargeComparison(a: string, b: string, budget: WorkBudget): void {
  budget.charge(Math.floor(Math.min(a.length, b.length) / COMPARED_BYTES_PER_STEP));
}

export function rawEqual(a: LuaValue, b: LuaValue, budget: WorkBudget): boolean {
  if (typeof a === 'string' && typeof b === 'string' && a.length === b.length) chargeComparison(a, b, budget);
  return a === b;
}

/** `(a == b) == expected` */
export function equal(a: LuaValue, b: LuaValue, expected: boolean, budget: WorkBudget): boolean | Call {
  if (rawEqual(a, b, budget)) return expected;
  if (!(a instanceof LuaTable && b instanceof LuaTable)) return !expected;
  return comparison(a, b, '__eq', expected, budget) ?? !expected;
}

/** `a < b` or `a <= b` */
export function less(runtime: OperatorRuntime, a: LuaValue, b: LuaValue, orEqual: boolean): boolean | Call {
  const { budget } = runtime;
  if (typeof a === 'number' && typeof b === 'number') return orEqual ? a <= b : a < b;
  if (typeof a === 'string' && typeof b === 'string') {
    chargeComparison(a, b, budget);
    return orEqual ? a <= b : a < b;
  }
  const call = orEqual
    ? (comparison(a, b, '__le', true, budget) ?? comparison(b, a, '__lt', false, budget))
    : comparison(a, b, '__lt', true, budget);
  if (call !== undefined) return call;
  const [aType, bType] = [typeName(a), typeName(b)];
  throw runtime.raise(
    0,
    `attempt to compare ${aType === bType ? `two ${aType} values` : `${aType} with ${bType}`}`,
  );
}

// The iterators of `pairs` and `ipairs`. A `for` loop advances them without calling them.

const ITERATION_STEPS = 2;

/** The position of the entry after `key`, or -1. */
function positionAfter(table: LuaTable, key: LuaValue, budget: WorkBudget): number {
  if (key === undefined) return table.nextPosition(0, budget);
  const position = table.positionOf(key, budget);
  if (position < 0) throw new LuaError("invalid key to 'next'");
  return table.nextPosition(position + 1, budget);
}

export const NEXT = new NativeFunction('next', (runtime, args) => {
  const table = checkTable(runtime, args, 0);
  const position = positionAfter(table, args[1], runtime.budget);
  return position < 0 ? undefined : [table.keyAt(position), table.valueAt(position)];
});

export const NEXT_ELEMENT = new NativeFunction('ipairs', (runtime, args) => {
  const index = checkInteger(runtime, args, 1) + 1;
  const value = checkTable(runtime, args, 0).get(index, runtime.budget);
  return value === undefined ? NO_RESULTS : [index, value];
});

/**
 * A fast path for the instruction `Op.iteratorCall`: advances the `for` loop whose iterator is in `stack[slot]`.
 * Returns false if the iterator has to be called normally.
 */
export function iterateDirectly(stack: LuaValue[], slot: number, count: number, budget: WorkBudget): boolean {
  const iterator = stack[slot];
  const table = stack[slot + 1];
  const previous = stack[slot + 2];
  if (count > 2 || !(table instanceof LuaTable)) return false;
  let key: LuaValue;
  let value: LuaValue;
  if (iterator === NEXT) {
    const position = positionAfter(table, previous, budget);
    if (position >= 0) {
      key = table.keyAt(position);
      value = table.valueAt(position);
    }
  } else if (iterator === NEXT_ELEMENT && typeof previous === 'number' && (previous | 0) === previous) {
    value = table.get(previous + 1, budget);
    if (value !== undefined) key = previous + 1;
  } else {
    return false;
  }
  budget.charge(ITERATION_STEPS);
  stack[slot + 3] = key;
  if (count === 2) stack[slot + 4] = value;
  return true;
}
