/** One instance of the Lua engine with its memory. The arguments of a command are read directly from there. */
import { assert, ByteWriter } from '../../base/index.js';
import type { ScriptArguments, ScriptEnd, ScriptHost, ScriptInput } from '../../kv/index.js';

/** Below it is the stack, which needn't be restored. */
const DATA_START = 1024 * 1024;
const LOOP_COPY_MAX = 64;
/** A larger buffer for the replies of commands isn't kept. */
const REPLY_KEPT_BYTES_MAX = 256 * 1024;

/**
 * Iterations of all loops of the engine in one compilation or run (scripts/lua/count-loops.mjs). It ends work for which no
 * steps are charged. It decides which scripts fail, so it may change only with the cluster version.
 */
const ITERATIONS_MAX = 100_000_000;

/** Numbers of scripts/lua/engine.c. */
const STOP_REASONS: Readonly<Record<number, ScriptEnd>> = { 1: 'tooLong', 2: 'tooLarge' };

/** The exception of an error in Lua, which `pcall` may catch. */
const RAISED = new Error('an error in Lua');

/** Ends a script: no code of it runs any more. */
export class ScriptStopped extends Error {
  constructor(readonly end: ScriptEnd) {
    super(`the script was ended: ${end}`);
  }
}

interface EngineExports {
  readonly memory: { readonly buffer: ArrayBuffer };
  readonly __stack_pointer: { value: number };
  readonly iterationsLeft: { value: number };
  readonly __indirect_function_table: { get(index: number): (state: number, data: number) => void };
  _initialize(): void;
  open(): void;
  /** The position of a buffer of at least this size, for what is passed to the engine. */
  input(bytes: number): number;
  compile(length: number, steps: number): number;
  run(steps: number, seed: number): number;
  /** The position of the table with start and end of each argument. */
  arguments(): number;
  /** The end of the memory that is in use. */
  top(): number;
  output(): number;
  outputLength(): number;
}

/** Node.js has it, but its types don't. */
declare const WebAssembly: {
  readonly RuntimeError: new () => Error;
  readonly Module: new (code: Uint8Array) => object;
  readonly Instance: new (module: object, imports: object) => { readonly exports: unknown };
};

export function compileEngine(code: Uint8Array): object {
  return new WebAssembly.Module(code);
}

export class LuaInstance implements ScriptArguments {
  readonly bytes: Uint8Array;
  count = 0;
  private readonly words: Uint32Array;
  /** Where the arguments of the present command are in `words`. */
  private argumentsAt = 0;
  private readonly engine: EngineExports;
  private readonly stackStart: number;
  private host: ScriptHost | null = null;
  private reply = new ByteWriter(1024);

  constructor(code: object) {
    const refuse = (): void => assert(false, 'the Lua engine asked for the operating system');
    const imports = {
      host: {
        protect: (run: number, state: number, data: number): void => this.protect(run, state, data),
        raise: (): never => {
          throw RAISED;
        },
        stop: (reason: number): never => {
          const end = STOP_REASONS[reason];
          assert(end, `the Lua engine is broken: ${reason}`);
          throw new ScriptStopped(end);
        },
        command: (count: number, version: 2 | 3): number => this.command(count, version),
      },
      wasi_snapshot_preview1: { fd_close: refuse, fd_seek: refuse, fd_write: refuse },
    };
    this.engine = new WebAssembly.Instance(code, imports).exports as EngineExports;
    this.engine._initialize();
    this.stackStart = this.engine.__stack_pointer.value;
    this.bytes = new Uint8Array(this.engine.memory.buffer);
    this.words = new Uint32Array(this.engine.memory.buffer);
  }

  start(index: number): number {
    return this.words[this.argumentsAt + 2 * index] as number;
  }

  end(index: number): number {
    return this.words[this.argumentsAt + 2 * index + 1] as number;
  }

  /** Builds the environment of scripts. Not needed if an image is restored. */
  open(): void {
    this.engine.open();
  }

  get usedBytes(): number {
    return this.engine.top() - DATA_START;
  }

  /** A copy of the memory. */
  image(): Uint8Array {
    return this.bytes.slice(DATA_START, this.engine.top());
  }

  restore(image: Uint8Array): void {
    const imageEnd = DATA_START + image.length;
    const usedEnd = this.engine.top();
    if (usedEnd > imageEnd) this.bytes.fill(0, imageEnd, usedEnd);
    this.bytes.set(image, DATA_START);
    this.engine.__stack_pointer.value = this.stackStart;
    this.engine.iterationsLeft.value = ITERATIONS_MAX;
  }

  /** How the script ended, if the error is a trap of WebAssembly; else null. After a trap the instance must not be used. */
  endByTrap(error: unknown): ScriptEnd | null {
    if (!(error instanceof WebAssembly.RuntimeError)) return null;
    return this.engine.iterationsLeft.value === 0 ? 'tooLong' : 'trapped';
  }

  /** Returns false if there is an error in the script; it is the output. */
  compile(bytes: Uint8Array, start: number, end: number, stepsMax: number): boolean {
    this.putInput(bytes, start, end);
    return this.engine.compile(end - start, stepsMax) === 0;
  }

  /** Runs the script that was compiled. */
  run(input: ScriptInput, host: ScriptHost, stepsMax: number, reply: ByteWriter): ScriptEnd {
    this.host = host;
    this.putInput(input.bytes, input.argumentsStart, input.end);
    const failed = this.engine.run(stepsMax, input.seed) !== 0;
    this.takeOutput(reply);
    return failed ? 'failed' : 'done';
  }

  takeOutput(reply: ByteWriter): void {
    const at = this.engine.output();
    reply.bytes(this.bytes, at, at + this.engine.outputLength());
  }

  private putInput(bytes: Uint8Array, start: number, end: number): void {
    let at = this.engine.input(end - start);
    // A view costs more than the copy of a few bytes.
    if (end - start > LOOP_COPY_MAX) this.bytes.set(bytes.subarray(start, end), at);
    else for (let i = start; i < end; i++) this.bytes[at++] = bytes[i] as number;
  }

  /** Runs a function of the engine; an error in Lua ends that function alone. */
  private protect(run: number, state: number, data: number): void {
    const { __indirect_function_table: functions, __stack_pointer: stack } = this.engine;
    const stackBefore = stack.value;
    try {
      functions.get(run)(state, data);
    } catch (error) {
      if (error !== RAISED) throw error;
      stack.value = stackBefore;
    }
  }

  /** Returns the length of the reply, which is in the engine's input buffer. */
  private command(count: number, version: 2 | 3): number {
    const { reply, host } = this;
    assert(host, 'a command without a script');
    this.count = count;
    this.argumentsAt = this.engine.arguments() / 4;
    reply.reset();
    host.call(this, version, reply);
    this.putInput(reply.buffer, 0, reply.length);
    if (reply.buffer.length > REPLY_KEPT_BYTES_MAX) this.reply = new ByteWriter(1024);
    return reply.length;
  }
}
