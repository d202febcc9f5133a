/** Lua's `table` library. As in Lua 5.1, it ignores the table's metamethods. */
import type { WorkBudget } from '../../compute/index.js';
import { numberToString } from '../numbers.js';
import { StringBuilder } from '../strings.js';
import type { LuaTable } from '../table.js';
import {
  Call,
  isTruthy,
  NO_RESULTS,
  typeName,
  type LuaValue,
  type Results,
  type Runtime,
  type Task,
} from '../values.js';
import { checkFunction, checkInteger, checkString, checkTable, defineLibrary } from '../library.js';

/** V8 moves about this many elements of an array in one step. */
const MOVED_ELEMENTS_PER_STEP = 8;
/** The memory needed to sort one element: two copies of it, and a boxed number. */
const SORT_ELEMENT_BYTES = 32;
/** The cost, in work budget steps, of starting and finishing a `Task` (a library function that can pause). */
const TASK_STEPS = 10;
/** The cost of suspending a task to call a function, not counting the call itself. */
const CALLBACK_STEPS = 10;
/** When two strings are both longer than this, `sort` leaves their comparison to the interpreter. */
const SORT_STRING_BYTES_MAX = 1024;

function checkWritable(runtime: Runtime, table: LuaTable): void {
  if (table.isReadOnly) throw runtime.error('Attempt to modify a readonly table');
}

function* concat(runtime: Runtime, args: LuaValue[]): Task {
  const { budget } = runtime;
  const separator = checkString(runtime, args, 1, '');
  const table = checkTable(runtime, args, 0);
  const first = checkInteger(runtime, args, 2, 1);
  const last = checkInteger(runtime, args, 3, table.length);
  const out = new StringBuilder(budget);
  budget.charge(TASK_STEPS);
  for (let i = first; i <= last; i++) {
    const value = table.get(i, budget);
    if (typeof value === 'string') out.add(value);
    else if (typeof value === 'number') out.add(numberToString(value, budget));
    else throw runtime.error(`invalid value (${typeName(value)}) at index ${i} in table for 'concat'`);
    budget.charge(1);
    if (i < last && separator !== '') out.add(separator);
    if (budget.shouldPause) yield;
  }
  return out.finish();
}

/** Charges for moving the elements after `position`, which V8 does natively. */
function chargeMove({ array }: LuaTable, position: number, budget: WorkBudget): void {
  budget.charge(TASK_STEPS + Math.floor((array.length - position) / MOVED_ELEMENTS_PER_STEP));
}

function insert(runtime: Runtime, args: LuaValue[]): Results | Task {
  const { budget } = runtime;
  const table = checkTable(runtime, args, 0);
  const { length } = table;
  if (args.length !== 2 && args.length !== 3) throw runtime.error("wrong number of arguments to 'insert'");
  const position = args.length === 2 ? length + 1 : checkInteger(runtime, args, 1);
  const value = args[args.length - 1];
  checkWritable(runtime, table);
  if (position <= length) {
    table.put(length + 1, table.get(length, budget), budget);
    const from = Math.max(position, 1);
    if (from < length) {
      // The last element has been copied already. Dropping its old place keeps any later elements where they are.
      chargeMove(table, from, budget);
      table.array.splice(length - 1, 1);
      table.array.splice(from - 1, 0, undefined);
    }
    if (position < 1) return insertBelowArray(table, length, position, value, budget);
  }
  table.put(position, value, budget);
  return NO_RESULTS;
}

/** If the position is below 1, Lua also shifts the keys between that position and 1. */
function* insertBelowArray(
  table: LuaTable,
  length: number,
  position: number,
  value: LuaValue,
  budget: WorkBudget,
): Task {
  budget.charge(TASK_STEPS);
  for (let key = Math.min(length, 1); key > position; key--) {
    budget.charge(4);
    table.put(key, table.get(key - 1, budget), budget);
    if (budget.shouldPause) yield;
  }
  table.put(position, value, budget);
  return NO_RESULTS;
}

function remove(runtime: Runtime, args: LuaValue[]): Results {
  const { budget } = runtime;
  const table = checkTable(runtime, args, 0);
  const { array, length } = table;
  const position = checkInteger(runtime, args, 1, length);
  if (position < 1 || position > length) return NO_RESULTS;
  checkWritable(runtime, table);
  const value = array[position - 1];
  if (position < length) {
    chargeMove(table, position, budget);
    array.splice(position - 1, 1);
    array.push(undefined);
  }
  table.put(length, undefined, budget);
  return value;
}

/** `a < b` for two numbers or two short strings; otherwise undefined. */
function quickLessThan(a: LuaValue, b: LuaValue, budget: WorkBudget): boolean | undefined {
  if (typeof a === 'number' && typeof b === 'number') return a < b;
  if (typeof a !== 'string' || typeof b !== 'string') return undefined;
  const bytes = Math.min(a.length, b.length);
  if (bytes > SORT_STRING_BYTES_MAX) return undefined;
  budget.charge(4 + (bytes >> 3));
  return a < b;
}

/**
 * A stable merge sort of a copy, which is written back at the end. It takes at most n log n comparisons, even if the
 * comparator is inconsistent or changes the table.
 */
function* sort(runtime: Runtime, args: LuaValue[]): Task {
  const { budget } = runtime;
  const table = checkTable(runtime, args, 0);
  const comparator = args[1] === undefined ? undefined : checkFunction(runtime, args, 1);
  const { length } = table;
  budget.charge(TASK_STEPS);
  if (length < 2) return NO_RESULTS;
  checkWritable(runtime, table);
  budget.allocate(length * SORT_ELEMENT_BYTES);
  let source = table.array.slice(0, length);
  if (budget.shouldPause) yield;
  let target = source.slice();
  for (let width = 1; width < length; width *= 2) {
    for (let start = 0; start < length; start += 2 * width) {
      const middle = Math.min(start + width, length);
      const end = Math.min(middle + width, length);
      for (let at = start, left = start, right = middle; at < end; at++) {
        let takesRight: boolean | undefined = left === middle;
        if (left < middle && right < end) {
          const a = source[right];
          const b = source[left];
          takesRight = comparator
            ? isTruthy((yield new Call(comparator, [a, b]))[0])
            : quickLessThan(a, b, budget);
          if (takesRight === undefined) {
            budget.charge(TASK_STEPS);
            takesRight = yield* runtime.lessThan(a, b);
          }
        }
        target[at] = source[takesRight ? right++ : left++];
        budget.charge(comparator ? CALLBACK_STEPS : 2);
        if (budget.shouldPause) yield;
      }
    }
    [source, target] = [target, source];
  }
  for (let at = 0; at < length; at++) {
    budget.charge(1);
    table.put(at + 1, source[at], budget);
    if (budget.shouldPause) yield;
  }
  return NO_RESULTS;
}

function* maxn(runtime: Runtime, args: LuaValue[]): Task {
  const { budget } = runtime;
  const table = checkTable(runtime, args, 0);
  budget.charge(TASK_STEPS);
  let largest = table.length;
  for (
    let at = table.nextPosition(table.array.length, budget);
    at >= 0;
    at = table.nextPosition(at + 1, budget)
  ) {
    const key = table.keyAt(at);
    if (typeof key === 'number' && key > largest) largest = key;
    budget.charge(2);
    if (budget.shouldPause) yield;
  }
  return largest;
}

function* foreach(runtime: Runtime, args: LuaValue[]): Task {
  const { budget } = runtime;
  const table = checkTable(runtime, args, 0);
  const visit = checkFunction(runtime, args, 1);
  budget.charge(TASK_STEPS);
  for (let at = table.nextPosition(0, budget); at >= 0; at = table.nextPosition(at + 1, budget)) {
    const key = table.keyAt(at);
    const result = (yield new Call(visit, [key, table.valueAt(at)]))[0];
    if (result !== undefined) return result;
    // The function may have added keys, which changes positions.
    at = table.positionOf(key, budget);
    if (at < 0) throw runtime.error("invalid key to 'next'");
    budget.charge(CALLBACK_STEPS);
    if (budget.shouldPause) yield;
  }
  return NO_RESULTS;
}

function* foreachi(runtime: Runtime, args: LuaValue[]): Task {
  const { budget } = runtime;
  const table = checkTable(runtime, args, 0);
  const visit = checkFunction(runtime, args, 1);
  budget.charge(TASK_STEPS);
  for (let key = 1, { length } = table; key <= length; key++) {
    const result = (yield new Call(visit, [key, table.get(key, budget)]))[0];
    if (result !== undefined) return result;
    budget.charge(CALLBACK_STEPS);
    if (budget.shouldPause) yield;
  }
  return NO_RESULTS;
}

export const TABLE_LIBRARY = defineLibrary({
  concat,
  foreach,
  foreachi,
  getn: (runtime, args) => checkTable(runtime, args, 0).length,
  insert,
  maxn,
  remove,
  setn: (runtime, args) => {
    checkTable(runtime, args, 0);
    throw runtime.error("'setn' is obsolete");
  },
  sort,
});
