/** Lua's `coroutine` library. The interpreter switches between coroutines when a task yields `Resume` or `Suspend`. */
import {
  LuaError,
  NATIVE_FUNCTION_BYTES,
  NativeFunction,
  type LuaValue,
  type Runtime,
  type Task,
} from '../values.js';
import { Closure, machineOf, Resume, Suspend, Thread } from '../vm/machine.js';
import { defineLibrary } from '../library.js';

function create(runtime: Runtime, [body]: LuaValue[]): Thread {
  if (!(body instanceof Closure)) throw runtime.argumentError(0, 'Lua function expected');
  return machineOf(runtime).newThread(body);
}

function checkCoroutine(runtime: Runtime, value: LuaValue): Thread {
  if (!(value instanceof Thread)) throw runtime.argumentError(0, 'coroutine expected');
  return value;
}

function* resume(runtime: Runtime, args: LuaValue[]): Task {
  const coroutine = checkCoroutine(runtime, args.shift());
  if (coroutine.status !== 'suspended') return [false, `cannot resume ${coroutine.status} coroutine`];
  try {
    const results = yield new Resume(coroutine, args, args);
    return [true, ...results];
  } catch (error) {
    if (!(error instanceof LuaError)) throw error;
    return [false, error.value];
  }
}

function* resumeWrapped(runtime: Runtime, coroutine: Thread, args: LuaValue[]): Task {
  if (coroutine.status !== 'suspended') throw runtime.error(`cannot resume ${coroutine.status} coroutine`);
  try {
    return yield new Resume(coroutine, args, args);
  } catch (error) {
    if (!(error instanceof LuaError)) throw error;
    throw machineOf(runtime).raise(1, error.value);
  }
}

function wrap(runtime: Runtime, args: LuaValue[]): NativeFunction {
  const coroutine = create(runtime, args);
  runtime.budget.allocate(NATIVE_FUNCTION_BYTES);
  return new NativeFunction(
    'wrap',
    (_, values) => resumeWrapped(runtime, coroutine, values),
    runtime.newId(),
    [coroutine],
  );
}

function* suspend(runtime: Runtime, args: LuaValue[]): Task {
  if (machineOf(runtime).thread.frame?.canYield !== true)
    throw new LuaError('attempt to yield across metamethod/C-call boundary');
  return yield new Suspend(undefined, args, args);
}

export const COROUTINE_LIBRARY = defineLibrary({
  create,
  resume,
  wrap,
  yield: suspend,
  status: (runtime, args) => checkCoroutine(runtime, args[0]).status,
  running(runtime) {
    const { thread } = machineOf(runtime);
    return thread.resumer === null ? undefined : thread;
  },
});
