/**
 * The global variables. They are read-only, so all scripts share them. Only `KEYS`, `ARGV` and `_G` are created for
 * each run, and the table `_G` is only built if the script uses it.
 */
import { INPUT_NAMES } from './compiler/bytecode.js';
import { BASE_GLOBALS } from './libraries/base.js';
import { BIT_LIBRARY } from './libraries/bit.js';
import { CJSON_LIBRARY } from './libraries/cjson.js';
import { CMSGPACK_LIBRARY } from './libraries/cmsgpack.js';
import { COROUTINE_LIBRARY } from './libraries/coroutine.js';
import { checkString, defineLibrary } from './library.js';
import { MATH_LIBRARY } from './libraries/math.js';
import { OS_LIBRARY } from './libraries/os.js';
import { REDIS_LIBRARY } from './libraries/redis.js';
import { STRING_LIBRARY } from './text/string-library.js';
import { STRUCT_LIBRARY } from './libraries/struct.js';
import { TABLE_LIBRARY } from './libraries/table.js';
import { newTable, type LuaTable } from './table.js';
import type { LuaError, LuaValue, Runtime } from './values.js';
import { machineOf } from './vm/machine.js';

const SHARED_GLOBALS = new Map<string, LuaValue>([
  ...BASE_GLOBALS,
  ['bit', BIT_LIBRARY],
  ['cjson', CJSON_LIBRARY],
  ['cmsgpack', CMSGPACK_LIBRARY],
  ['coroutine', COROUTINE_LIBRARY],
  ['math', MATH_LIBRARY],
  ['os', OS_LIBRARY],
  ['redis', REDIS_LIBRARY],
  ['server', REDIS_LIBRARY],
  ['string', STRING_LIBRARY],
  ['struct', STRUCT_LIBRARY],
  ['table', TABLE_LIBRARY],
]);

export function missingGlobal(runtime: Runtime, name: string): LuaError {
  return runtime.error(`Script attempted to access nonexistent global variable '${name}'`);
}

export const GLOBALS_METATABLE = defineLibrary({
  __index(runtime, args) {
    throw missingGlobal(runtime, checkString(runtime, args, 1));
  },
});

/** The globals that differ between runs. */
class RunGlobals {
  private table: LuaTable | null = null;

  constructor(private readonly runtime: Runtime) {}

  /** The value of `_G`. */
  asTable(): LuaTable {
    if (this.table !== null) return this.table;
    const { budget } = this.runtime;
    const table = newTable(this.runtime);
    for (const [name, value] of SHARED_GLOBALS) table.put(name, value, budget);
    INPUT_NAMES.forEach((name, i) => table.put(name, machineOf(this.runtime).inputs[i], budget));
    table.put('_G', table, budget);
    table.metatable = GLOBALS_METATABLE;
    table.isReadOnly = true;
    return (this.table = table);
  }
}

/**
 * Looks up any global variable other than the `INPUT_NAMES`.
 * @throws LuaError if there is no such variable.
 */
export function getGlobal(runtime: Runtime, name: string): LuaValue {
  runtime.budget.charge(1);
  const value = SHARED_GLOBALS.get(name);
  if (value !== undefined) return value;
  if (name === '_G') return runtime.state(RunGlobals).asTable();
  throw missingGlobal(runtime, name);
}
