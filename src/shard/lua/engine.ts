/** Compiles and runs Redis scripts. This is the only file of the Lua engine that the rest of the state machine uses. */
import { decodeLatin1, type ByteWriter } from '../../foundation/base/index.js';
import { BudgetExceededError, WorkBudget, type Pausable } from '../compute/index.js';
import type { ScriptHost, ScriptInput } from './host.js';
import { RespType } from './codecs/resp-types.js';
import type { Chunk } from './compiler/bytecode.js';
import { compile, isCompileLimit, SCRIPT_BYTES_MAX } from './compiler/parser.js';
import { getGlobal } from './globals.js';
import { readArguments, RedisSession, writeErrorReply, writeReply } from './libraries/redis.js';
import { keepInterpreterShapes } from './samples.js';
import { STRING_BYTES_MAX } from './strings.js';
import { LuaError } from './values.js';
import { Interpreter } from './vm/interpreter.js';
import { Machine } from './vm/machine.js';
import { describeError, truncateError } from './codecs/resp-writer.js';
import { getLibraryGlobal, Registration, type FunctionInfo } from './registration.js';

export { isCompileLimit, SCRIPT_BYTES_MAX, STRING_BYTES_MAX };
export { INVALID_NAME, SCRIPT_FLAGS, VALID_NAME, type FunctionInfo } from './registration.js';

/** Only a library has a name in its first line. */
const LIBRARY_HEADER = /^#![^\n]*name=/i;
/** The limits on a library's top-level code, which FUNCTION LOAD runs without a pause. */
export const LOAD_STEPS_MAX = 2_000_000;
const LOAD_MEMORY_BYTES_MAX = 16 * 1024 * 1024;
/** The cost of setting up a run. */
const RUN_STEPS = 50;

/**
 * Immutable, so any number of runs can share it. A run uses the same amount of its work budget whether or not the
 * compiled script was cached.
 */
export class CompiledScript {
  /** @param memoryBytes An upper estimate of the memory that it retains. */
  constructor(
    readonly digest: string,
    readonly chunk: Chunk,
    readonly memoryBytes: number,
  ) {}
}

/** Returns the compiled script, or the text of the error reply as a byte string. */
export function compileScript(text: Uint8Array, digest: string): CompiledScript | string {
  keepInterpreterShapes();
  // One byte beyond the limit is enough for the compiler to reject the text.
  let source = decodeLatin1(text, 0, Math.min(text.length, SCRIPT_BYTES_MAX + 1));
  const isLibrary = LIBRARY_HEADER.test(source);
  const chunkName = isLibrary ? 'user_function' : 'user_script';
  if (source.startsWith('#!') && text.length <= SCRIPT_BYTES_MAX) {
    const lineEnd = source.indexOf('\n');
    source = lineEnd < 0 ? '' : source.slice(lineEnd);
  }
  const { result, memoryBytes } = compile(source, chunkName, 0);
  if (typeof result !== 'string')
    return new CompiledScript(digest, result, memoryBytes + text.length - source.length);
  return `ERR Error compiling ${isLibrary ? 'function' : 'script (new function)'}: ${chunkName}${result.replace(/[\r\n]/g, ' ')}`;
}

/** Runs a library's top-level code. Returns the functions that it registers, or the text of the error reply. */
export function functionsOfLibrary(text: Uint8Array): FunctionInfo[] | string {
  const script = compileScript(text, '');
  if (typeof script === 'string') return script;
  const budget = new WorkBudget(LOAD_STEPS_MAX, LOAD_MEMORY_BYTES_MAX);
  const machine = new Machine(script.chunk, getLibraryGlobal, budget, {
    randomSeed: () => 0,
    onLimit: () => undefined,
  });
  const interpreter = new Interpreter(machine);
  try {
    while (!interpreter.run()) budget.beginSlice();
    if (interpreter.error !== null)
      return `ERR Error registering functions: ${truncateError(describeError(interpreter.error.value, budget))}`;
  } catch (error) {
    if (!(error instanceof BudgetExceededError)) throw error;
    return 'ERR Error registering functions: ERR FUNCTION LOAD timeout';
  }
  const { functions } = machine.state(Registration);
  return functions.size === 0 ? 'ERR No functions registered' : [...functions.values()];
}

/**
 * Runs a script and appends its reply in RESP3. If the script fails, it appends an error reply and returns false. A
 * long run pauses by yielding. Call `input.budget.beginSlice()` before resuming the generator.
 * @throws BudgetExceededError, and anything that the host throws. Scripts can catch neither.
 */
export function* runScript(
  script: CompiledScript,
  input: ScriptInput,
  host: ScriptHost,
  reply: ByteWriter,
): Pausable<boolean> {
  input.budget.charge(RUN_STEPS);
  const { functionName } = input;
  const machine = new Machine(
    script.chunk,
    functionName === undefined ? getGlobal : getLibraryGlobal,
    input.budget,
    host,
  );
  const interpreter = new Interpreter(machine);
  machine.state(RedisSession).host = host;
  const replyStart = reply.length;
  let error: LuaError | null;
  try {
    if (functionName === undefined) machine.inputs = yield* readArguments(machine, input);
    else {
      const registration = machine.state(Registration);
      registration.wanted = functionName;
      while (!interpreter.run()) yield;
      if (interpreter.error !== null) throw interpreter.error;
      registration.isOpen = false;
      machine.callCallback(yield* readArguments(machine, input));
    }
    while (!interpreter.run()) yield;
    error = interpreter.error;
    if (error === null) yield* writeReply(machine, interpreter.result, reply);
  } catch (thrown) {
    if (!(thrown instanceof LuaError)) throw thrown;
    error = thrown;
  }
  if (error === null) return true;
  reply.length = replyStart;
  writeErrorReply(
    machine,
    error.value,
    functionName ?? script.digest,
    script.chunk.name,
    interpreter.errorLine,
    reply,
  );
  return false;
}

/** Returns the text of the reply that `runScript` appended at `start` if it is an error, whether raised or returned. */
export function errorOfReply(reply: ByteWriter, start: number): string | null {
  const isError = reply.buffer[start] === RespType.error;
  return isError ? decodeLatin1(reply.buffer, start + 1, reply.length - '\r\n'.length) : null;
}
