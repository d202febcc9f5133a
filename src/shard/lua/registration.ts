/**
 * The environment of a function library's top-level code (docs/design/data.md#functions). That code has no inputs
 * and can't call commands, so it registers the same functions every time that it runs.
 */
import { WorkBudget } from '../compute/index.js';
import { getGlobal, GLOBALS_METATABLE, missingGlobal } from './globals.js';
import { fail, REDIS_LIBRARY } from './libraries/redis.js';
import { defineLibrary } from './library.js';
import { numberToString } from './numbers.js';
import { LuaTable } from './table.js';
import { LuaFunction, NO_RESULTS, type LuaValue, type Results, type Runtime } from './values.js';
import { machineOf } from './vm/machine.js';

/** The flags that Redis accepts for scripts and functions. Only `no-writes` has an effect here. */
export const SCRIPT_FLAGS = ['no-writes', 'allow-oom', 'allow-stale', 'no-cluster', 'allow-cross-slot-keys'];
/** Matches the name of a library or a function. */
export const VALID_NAME = /^\w+$/;
export const INVALID_NAME =
  'Library names can only contain letters, numbers, or underscores(_) and must be at least one character long';

const REGISTER = 'redis.register_function';
const REGISTER_STEPS = 20;

/** The strings have one character per byte. */
export interface FunctionInfo {
  readonly name: string;
  readonly description: string | null;
  /** In the order of `SCRIPT_FLAGS`. */
  readonly flags: readonly string[];
}

/** What the top-level code has registered in this run. */
export class Registration {
  /** False once the top-level code has finished. */
  isOpen = true;
  /** The function that the run is going to call. If it is null, the run collects `functions` instead. */
  wanted: string | null = null;
  /** Keyed by the name in lowercase. */
  readonly functions = new Map<string, FunctionInfo>();
}

function registerFunction(runtime: Runtime, args: LuaValue[]): Results {
  const { isOpen, wanted, functions } = runtime.state(Registration);
  if (!isOpen) fail(runtime, `${REGISTER} can only be called on FUNCTION LOAD command`);
  if (args.length < 1 || args.length > 2) fail(runtime, `wrong number of arguments to ${REGISTER}`);
  const [info, callback] = args.length === 1 ? readNamed(runtime, args[0]) : readPositional(runtime, args);
  const { name } = info;
  runtime.budget.charge(REGISTER_STEPS + name.length);
  if (name === wanted) machineOf(runtime).callback = callback;
  if (wanted !== null) return NO_RESULTS;
  if (!VALID_NAME.test(name)) fail(runtime, INVALID_NAME);
  if (functions.has(name.toLowerCase())) fail(runtime, 'Function already exists in the library');
  runtime.budget.charge(info.description?.length ?? 0);
  functions.set(name.toLowerCase(), info);
  return NO_RESULTS;
}

function readPositional(runtime: Runtime, [given, callback]: LuaValue[]): [FunctionInfo, LuaFunction] {
  const name = stringOf(runtime, given, 'first argument');
  if (!(callback instanceof LuaFunction)) fail(runtime, `second argument to ${REGISTER} must be a function`);
  return [{ name, description: null, flags: [] }, callback];
}

function readNamed(runtime: Runtime, table: LuaValue): [FunctionInfo, LuaFunction] {
  if (!(table instanceof LuaTable))
    fail(
      runtime,
      `calling ${REGISTER} with a single argument is only applicable to Lua table (representing named arguments).`,
    );
  const { budget } = runtime;
  let name: string | null = null;
  let description: string | null = null;
  let callback: LuaFunction | null = null;
  let flags: string[] = [];
  for (let at = table.nextPosition(0, budget); at >= 0; at = table.nextPosition(at + 1, budget)) {
    const key = wordOf(runtime, table.keyAt(at));
    const value = table.valueAt(at);
    if (key === 'function_name') name = stringOf(runtime, value, 'function_name argument given');
    else if (key === 'description') description = stringOf(runtime, value, 'description argument given');
    else if (key === 'flags') flags = flagsOf(runtime, value);
    else if (key !== 'callback') fail(runtime, `unknown argument given to ${REGISTER}`);
    else if (value instanceof LuaFunction) callback = value;
    else fail(runtime, `callback argument given to ${REGISTER} must be a function`);
  }
  if (name === null) fail(runtime, `${REGISTER} must get a function name argument`);
  if (callback === null) fail(runtime, `${REGISTER} must get a callback argument`);
  return [{ name, description, flags }, callback];
}

function flagsOf(runtime: Runtime, list: LuaValue): string[] {
  if (!(list instanceof LuaTable))
    fail(runtime, `flags argument to ${REGISTER} must be a table representing function flags`);
  const given = new Set<string>();
  for (let i = 1; ; i++) {
    const value = list.get(i, runtime.budget);
    if (value === undefined) return SCRIPT_FLAGS.filter((flag) => given.has(flag));
    const flag = wordOf(runtime, value);
    if (!SCRIPT_FLAGS.includes(flag)) fail(runtime, 'unknown flag given');
    given.add(flag);
  }
}

/** Returns a string in lowercase, and '' for any other value. */
function wordOf({ budget }: Runtime, value: LuaValue): string {
  if (typeof value !== 'string') return '';
  budget.charge(value.length);
  return value.toLowerCase();
}

function stringOf(runtime: Runtime, value: LuaValue, what: string): string {
  if (typeof value === 'number') return numberToString(value, runtime.budget);
  return typeof value === 'string' ? value : fail(runtime, `${what} to ${REGISTER} must be a string`);
}

const SHARED_MEMBERS =
  'log LOG_DEBUG LOG_VERBOSE LOG_NOTICE LOG_WARNING REDIS_VERSION REDIS_VERSION_NUM'.split(' ');
const REGISTRATION_LIBRARY = defineLibrary({
  register_function: registerFunction,
  ...Object.fromEntries(SHARED_MEMBERS.map((name) => [name, REDIS_LIBRARY.get(name, new WorkBudget())])),
});
REGISTRATION_LIBRARY.metatable = GLOBALS_METATABLE;

/** Like `getGlobal`, for a library. As in Redis, its top-level code sees only a part of `redis`. */
export function getLibraryGlobal(runtime: Runtime, name: string): LuaValue {
  if (!runtime.state(Registration).isOpen) return getGlobal(runtime, name);
  if (name === 'redis' || name === 'server') return REGISTRATION_LIBRARY;
  throw missingGlobal(runtime, name);
}
