/** Runs a Lua script for a test. All strings are byte strings, with one code unit per byte. */
import { createSha1 } from '../../../../src/adapters/hashes.js';
import { ByteWriter } from '../../../../src/foundation/base/index.js';
import { putOk } from '../../../../src/shard/protocol/result.js';
import { compileScript, runScript, type CompiledScript } from '../../../../src/shard/lua/engine.js';
import type { ScriptHost } from '../../../../src/shard/lua/host.js';
import {
  BudgetExceededError,
  SLICE_STEPS,
  WORK_LIMITS,
  WorkBudget,
} from '../../../../src/shard/compute/work-budget.js';

export interface LuaOptions {
  readonly keys?: readonly string[];
  readonly argv?: readonly string[];
  readonly seed?: number;
  readonly steps?: number;
  readonly memoryBytes?: number;
  readonly sliceSteps?: number;
  /** Appends a command's result. By default, every command replies OK. */
  readonly call?: (result: ByteWriter, args: string[]) => void;
  /** Replaces `call`. */
  readonly host?: ScriptHost;
}

export interface LuaOutcome {
  /** The reply in RESP3. Empty if the budget was exceeded. */
  readonly reply: string;
  readonly isOk: boolean;
  readonly exceeded: BudgetExceededError['resource'] | null;
  readonly steps: number;
  readonly memoryBytes: number;
  readonly pauses: number;
}

export const DIGEST = '0'.repeat(40);

const textOf = (bytes: Uint8Array): string => Buffer.from(bytes).toString('latin1');

function encodeArguments(keys: readonly string[], argv: readonly string[]): Uint8Array {
  const out = new ByteWriter();
  out.u32(keys.length);
  out.u32(argv.length);
  for (const argument of [...keys, ...argv]) {
    out.u32(argument.length);
    out.bytes(Buffer.from(argument, 'latin1'));
  }
  return out.buffer.subarray(0, out.length);
}

function hostOf(call: NonNullable<LuaOptions['call']>, seed: number): ScriptHost {
  const result = new ByteWriter();
  return {
    result,
    call(args) {
      const words = Array.from({ length: args.count }, (_, i) =>
        textOf(args.bytes.subarray(args.start(i), args.end(i))),
      );
      result.reset();
      call(result, words);
    },
    createSha1,
    onLimit: () => undefined,
    randomSeed: () => seed,
    isAllowed: () => true,
  };
}

/** Starts a script. The generator yields at each of its pauses, so that a test can interleave runs. */
export function* startLua(
  source: string | CompiledScript,
  options: LuaOptions = {},
): Generator<void, LuaOutcome> {
  const {
    steps = WORK_LIMITS.requestStepsMax,
    memoryBytes = WORK_LIMITS.requestMemoryBytesMax,
    sliceSteps = SLICE_STEPS,
  } = options;
  const script = typeof source === 'string' ? compileScript(Buffer.from(source, 'latin1'), DIGEST) : source;
  if (typeof script === 'string')
    return { reply: `-${script}\r\n`, isOk: false, exceeded: null, steps: 0, memoryBytes: 0, pauses: 0 };
  const budget = new WorkBudget(steps, memoryBytes);
  const bytes = encodeArguments(options.keys ?? [], options.argv ?? []);
  const host = options.host ?? hostOf(options.call ?? putOk, options.seed ?? 1);
  const out = new ByteWriter();
  const run = runScript(script, { bytes, argumentsStart: 0, budget }, host, out);
  let pauses = 0;
  const outcome = (isOk: boolean, exceeded: LuaOutcome['exceeded']): LuaOutcome => ({
    reply: exceeded === null ? textOf(out.buffer.subarray(0, out.length)) : '',
    isOk,
    exceeded,
    steps: steps - budget.stepsLeft,
    memoryBytes: budget.usedBytes,
    pauses,
  });
  try {
    for (; ; pauses++) {
      budget.beginSlice(sliceSteps);
      const step = run.next();
      if (step.done === true) return outcome(step.value, null);
      yield;
    }
  } catch (error) {
    if (!(error instanceof BudgetExceededError)) throw error;
    return outcome(false, error.resource);
  }
}

export function runLua(source: string | CompiledScript, options: LuaOptions = {}): LuaOutcome {
  const run = startLua(source, options);
  for (;;) {
    const step = run.next();
    if (step.done === true) return step.value;
  }
}

/**
 * Returns all of a script's results, converted by `tostring` and separated by ", ". If the script fails, returns
 * "error: " and the message without the prefix `user_script:1: `. If it exceeds its budget, returns "exceeded: " and
 * the resource.
 */
export function evalLua(source: string, options: LuaOptions = {}): string {
  const { reply, isOk, exceeded } = runLua(
    `return (function(...) local all = {...} for i = 1, select('#', ...) do all[i] = tostring(all[i]) end ` +
      `return table.concat(all, ', ') end)((function(...) ${source}\nend)())`,
    options,
  );
  if (exceeded !== null) return `exceeded: ${exceeded}`;
  if (isOk) return reply.slice(reply.indexOf('\n') + 1, -2);
  const message = reply.slice(1, -2).replace(/ script: 0{40}.*$/, '');
  return `error: ${message.replace(/^ERR (user_script:1: )?/, '')}`;
}
