/** The iterators of `pairs` and `ipairs`. A `for` loop advances them without calling them. */
import type { WorkBudget } from '../../../work/work-budget.js';
import { checkInteger, checkTable } from '../libraries/library.js';
import { LuaTable } from '../table.js';
import { LuaError, NativeFunction, NO_RESULTS, type LuaValue } from '../values.js';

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

/** Does the work of `iteratorCall` for the loop at `slot`. Returns false if the iterator has to be called after all. */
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
