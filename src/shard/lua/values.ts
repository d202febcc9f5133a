/**
 * Lua's values, and the interface between the interpreter and its libraries.
 *
 * nil is `undefined`. A string is a JavaScript string whose code units are bytes (0 to 255).
 */
import type { WorkBudget } from '../compute/index.js';

export type LuaValue = undefined | boolean | number | string | LuaObject;

/** A value with an identity: a table, a function, a coroutine, or the userdata `cjson.null`. */
export abstract class LuaObject {
  /** The number of the last traversal that has visited it (vm/collector.ts). */
  mark = 0;

  /**
   * @param id Takes the place of the object's memory address in `tostring` and in hash tables. It comes from
   * `Runtime.newId`, or is `SHARED_ID` for the library objects that all scripts share.
   */
  constructor(readonly id: number) {}

  abstract get type(): 'table' | 'function' | 'thread' | 'userdata';

  /** An upper estimate of V8's memory for it, not counting the values that it refers to. */
  abstract get memoryBytes(): number;
}

export const SHARED_ID = 0;

export abstract class LuaFunction extends LuaObject {
  get type(): 'function' {
    return 'function';
  }
}

class LightUserdata extends LuaObject {
  get type(): 'userdata' {
    return 'userdata';
  }

  get memoryBytes(): number {
    return 0;
  }
}

/** `cjson.null`, the only userdata. */
export const NULL_USERDATA: LuaObject = new LightUserdata(SHARED_ID);

/** What a function returns: exactly one value, or an array of any number of values. */
export type Results = LuaValue | readonly LuaValue[];
export const NO_RESULTS: readonly LuaValue[] = [];

/** Yielded by a `Task` to call a Lua value. */
export class Call {
  /**
   * @param kept The only values, apart from `callee`, that the task refers to while it waits. The task must not copy
   *   strings from this array into variables. If it is null, the script's garbage isn't collected during the call.
   */
  constructor(
    readonly callee: LuaValue,
    readonly args: readonly LuaValue[],
    readonly kept: LuaValue[] | null = null,
  ) {}
}

/**
 * Library code that calls back into Lua or may take long. The interpreter drives it, so V8's stack doesn't grow.
 *
 * - `yield new Call(f, args)` evaluates to the results of the call, or throws its `LuaError`.
 * - `if (budget.shouldPause) yield;` lets the node do other work.
 */
export type Task<T = Results> = Generator<Call | undefined, T, LuaValue[]>;

/** A library function. It owns `args`. If it returns a `Task` (a generator), that task finishes the call. */
export type NativeBody = (runtime: Runtime, args: LuaValue[]) => Results | Task;

/**
 * Handles a library function's usual calls, without a frame or an array of arguments. The arguments are
 * `values[start, end)`, and `isUsed` is false if the caller discards the result. Returns null if the body has to run.
 */
export type Shortcut = (
  runtime: Runtime,
  values: readonly LuaValue[],
  start: number,
  end: number,
  isUsed: boolean,
) => LuaValue | Task | null;

/** An upper estimate of V8's memory for a library function that a script creates, including its JavaScript closures. */
export const NATIVE_FUNCTION_BYTES = 384;

export class NativeFunction extends LuaFunction {
  shortcut: Shortcut | null = null;

  constructor(
    /** The function's name in error messages. */
    readonly name: string,
    readonly body: NativeBody,
    id = SHARED_ID,
    /** The only Lua values that `body` refers to. It must read strings from this array on every call. */
    readonly captured: LuaValue[] = [],
  ) {
    super(id);
  }

  get memoryBytes(): number {
    return NATIVE_FUNCTION_BYTES;
  }

  withShortcut(shortcut: Shortcut): this {
    this.shortcut = shortcut;
    return this;
  }
}

/** A Lua error, which `pcall` catches. Not an `Error`, since capturing V8's stack trace is slow. */
export class LuaError {
  constructor(readonly value: LuaValue) {}
}

/** The limit for the depth counter, which tracks every kind of recursion. */
export const DEPTH_MAX = 20_000;
/** What one level of recursion adds to the counter. */
export const DepthCost = {
  /** A call of a Lua function. Its frame is on the heap. */
  call: 1,
  /** A level of nested data, on an explicit stack. */
  data: 10,
  /** Anything that recurses on V8's stack, a call from library code back into Lua, and a resumed coroutine. */
  native: 100,
} as const;

/** The running script, as library functions see it. */
export interface Runtime {
  readonly budget: WorkBudget;
  /** See `ScriptHost`. */
  readonly host: { randomSeed(): number; onLimit(message: string): void };
  /** Returns an id that is unique within this run. */
  newId(): number;
  /** An error with this message, prefixed with the position of the Lua code that called the running library function. */
  error(message: string): LuaError;
  /** Like `error`, for a limit that Redis doesn't have. See `ScriptHost.onLimit`. */
  limitError(message: string): LuaError;
  /** The error `bad argument #N to 'NAME' (problem)` for the running library function. `index` starts at 0. */
  argumentError(index: number, problem: string): LuaError;
  /**
   * Adds a `DepthCost` to the depth counter. When the library function fails, the interpreter restores the counter, so
   * `leave` needs no `finally`.
   * @throws LuaError "stack overflow" above `DEPTH_MAX`.
   */
  enter(cost: number): void;
  leave(cost: number): void;
  /** `value[key]`, with metamethods. */
  index(value: LuaValue, key: LuaValue): Task<LuaValue>;
  /** `a < b`, with metamethods. */
  lessThan(a: LuaValue, b: LuaValue): Task<boolean>;
  /** A library's state for this run, such as the settings of `cjson`: the one instance of that class, created on first use. */
  state<T>(kind: new (runtime: Runtime) => T): T;
}

/** The result of Lua's `type`. */
export function typeName(value: LuaValue): string {
  if (value === undefined) return 'nil';
  return typeof value === 'object' ? value.type : typeof value;
}

export function isTruthy(value: LuaValue): boolean {
  return value !== undefined && value !== false;
}
