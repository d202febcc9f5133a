/**
 * The hostile mode: runs each program in a cold and in a warm interpreter, and checks that it throws nothing, stays within its
 * budget, gives the same result in both, and leaves nothing behind.
 */
import { createHash } from 'node:crypto';
import v8 from 'node:v8';
import vm from 'node:vm';

import { createSha1 } from '../../../src/adapters/hashes.js';
import { ByteWriter, Prng } from '../../../src/foundation/base/index.js';
import {
  putArray,
  putBytes,
  putErrorText,
  putInt,
  putNil,
  putOk,
  putString,
} from '../../../src/shard/protocol/result.js';
import { compileScript, runScript, type CompiledScript } from '../../../src/shard/lua/engine.js';
import type { ScriptHost } from '../../../src/shard/lua/host.js';
import {
  BudgetExceededError,
  SLICE_STEPS,
  WorkBudget,
  type Pausable,
} from '../../../src/shard/compute/work-budget.js';
import { elementsOf } from '../../differential/raw-client.js';
import { bytesOf } from '../mutations.js';
import { generateHostileProgram, LARGE_STEPS, limitsOf, PROBE, type Limits } from './hostile-programs.js';
import { printable, type Mode } from './mode.js';
import { ARGUMENTS, KEYS } from './programs.js';

/** A program that takes this long has found work that isn't charged. */
const HANG_MS = 120_000;
/** The warm run starts with this much of V8's stack in use, out of about 980 KiB. */
const USED_STACK_BYTES = 400 * 1024;
/** Allowed heap growth beyond the charged memory, for compiled code, the other script, and reply buffers. */
const HEAP_SLACK_BYTES = 8 * 1024 * 1024;
const SMALL_LIMITS: Limits = { steps: 50_000, memoryBytes: 1024 * 1024 };

const INPUT = new ByteWriter();
INPUT.u32(KEYS.length);
INPUT.u32(ARGUMENTS.length);
for (const text of [...KEYS, ...ARGUMENTS]) {
  INPUT.u32(text.length);
  INPUT.bytes(bytesOf(text));
}

/** A host without data. ECHO returns its argument, and SLOW pauses. */
function fakeHost(budget: WorkBudget, seed: number): ScriptHost {
  const result = new ByteWriter();
  function* slowly(): Pausable<void> {
    for (let i = 0; i < 10; i++) {
      budget.charge(100);
      if (budget.shouldPause) yield;
    }
    putInt(result, 1);
  }
  return {
    createSha1,
    onLimit: () => undefined,
    randomSeed: () => seed,
    isAllowed: () => true,
    result,
    call(args) {
      result.reset();
      const word = (i: number): Buffer => Buffer.from(args.bytes.subarray(args.start(i), args.end(i)));
      budget.charge(200);
      const name = args.end(0) - args.start(0) < 10 ? word(0).toString().toUpperCase() : '';
      if (name === 'SLOW') return slowly();
      if (name === 'ECHO' && args.count > 1) {
        const text = word(1);
        budget.chargeBytes(text.length);
        putBytes(result, text);
      } else if (name === 'NESTED') {
        putArray(result, 3);
        putArray(result, 2);
        putInt(result, 1);
        putOk(result);
        putArray(result, 0);
        putString(result, 'a');
      } else if (name === 'GET') putNil(result);
      else if (name === 'SET') putOk(result);
      else putErrorText(result, 'ERR unknown command');
      return undefined;
    },
  };
}

function compile(source: string): CompiledScript | string {
  return compileScript(bytesOf(source), '0'.repeat(40));
}

/** One execution of a script, slice by slice. */
class Run {
  /** The reply, or the limit that was hit; null until the script ends. */
  result: string | null = null;
  isOverBudget = false;
  private readonly budget: WorkBudget;
  private readonly reply = new ByteWriter();
  private readonly work: Pausable<boolean> | null = null;

  constructor(
    script: CompiledScript | string,
    private readonly limits: Limits,
    seed: number,
  ) {
    const budget = (this.budget = new WorkBudget(limits.steps, limits.memoryBytes));
    const input = { bytes: INPUT.view(), argumentsStart: 0, budget };
    if (typeof script === 'string') this.result = `-${script}\r\n`;
    else this.work = runScript(script, input, fakeHost(budget, seed), this.reply);
  }

  get steps(): number {
    return this.limits.steps - this.budget.stepsLeft;
  }

  get memoryBytes(): number {
    return this.limits.memoryBytes - this.budget.memoryBytesLeft;
  }

  /** Everything that replicas must agree on. */
  get outcome(): string {
    return `${this.steps} steps, ${this.memoryBytes} bytes, ${this.result}`;
  }

  /** @throws Error if the interpreter throws, or if a finished script exceeded its budget. */
  advance(sliceSteps: number): this {
    if (this.result !== null) return this;
    this.budget.beginSlice(sliceSteps);
    try {
      if (this.work?.next().done === false) return this;
    } catch (error) {
      if (!(error instanceof BudgetExceededError)) throw error;
      this.isOverBudget = true;
      this.result = error.message;
      return this;
    }
    const reply = (this.result = Buffer.from(this.reply.view()).toString('latin1'));
    const { steps, memoryBytes, limits } = this;
    if (!(Number.isInteger(steps) && steps <= limits.steps && memoryBytes <= limits.memoryBytes))
      throw new Error(`the script ended normally after ${printable(this.outcome)}`);
    if (reply.length > limits.memoryBytes)
      throw new Error(`a reply of ${reply.length} bytes exceeds the budget`);
    const [first, ...others] = elementsOf(`*1\r\n${reply}`);
    if (first !== reply || others.length > 0) throw new Error(`not one RESP reply: ${printable(reply)}`);
    return this;
  }

  finish(): this {
    while (this.result === null) this.advance(Infinity);
    return this;
  }
}

function cpuMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1000;
}

function elapsed(work: () => void): number {
  const startMs = performance.now();
  work();
  return performance.now() - startMs;
}

/**
 * Measures work in milliseconds. It takes the lower of CPU time, which includes V8's other threads, and elapsed time,
 * which includes other processes.
 */
function timed(work: () => void): number {
  const startCpuMs = cpuMs();
  return Math.min(elapsed(work), cpuMs() - startCpuMs);
}

v8.setFlagsFromString('--expose-gc');
const collectGarbage = vm.runInNewContext('gc') as () => void;

function heapBytes(): number {
  const { used_heap_size: used, external_memory: external } = v8.getHeapStatistics();
  return used + external;
}

function liveHeapBytes(): number {
  // The second collection waits until the first has freed its array buffers.
  collectGarbage();
  collectGarbage();
  return heapBytes();
}

/** Arguments are passed on the stack, so they fill it by the same amount whether or not V8 has optimized anything. */
function onDeepStack<T>(work: () => T): T {
  return Reflect.apply(work, undefined, new Array(USED_STACK_BYTES / 8).fill(0)) as T;
}

const WATCHED_CALL = new vm.Script('work()');
const watchedContext = vm.createContext();

/** @throws Error if the work hangs. */
function watched(work: () => void): void {
  watchedContext['work'] = work;
  WATCHED_CALL.runInContext(watchedContext, { timeout: HANG_MS, displayErrors: false });
}

/** The highest measurement so far. */
class Worst {
  private value = 0;
  private seed = 0;

  note(value: number, seed: number): void {
    if (value > this.value) [this.value, this.seed] = [value, seed];
  }

  describe(unit: string): string {
    return this.value === 0 ? 'not measured' : `${this.value.toFixed(0)} ${unit} (seed ${this.seed})`;
  }
}

export class HostileMode implements Mode {
  readonly counts = { replies: 0, errors: 0, syntaxErrors: 0, overBudget: 0 };
  readonly generate = generateHostileProgram;
  private readonly hash = createHash('sha256');
  private readonly probe = compile(PROBE);
  private readonly environment = this.probeEnvironment();
  private readonly worstStepNs = new Worst();
  private readonly worstSliceMs = new Worst();

  /** A digest of all outcomes so far. It depends only on the seeds. */
  get digest(): string {
    return this.hash.copy().digest('hex').slice(0, 16);
  }

  check(source: string, seed: number): Promise<string | null> {
    try {
      watched(() => this.attack(source, seed));
      return Promise.resolve(null);
    } catch (error) {
      return Promise.resolve((error as Partial<Error>).stack ?? `threw ${JSON.stringify(error)}`);
    }
  }

  summary(): string {
    const { replies, errors, syntaxErrors, overBudget } = this.counts;
    return (
      `${replies} replies, ${errors} errors, ${syntaxErrors} syntax errors, ${overBudget} over budget; ` +
      `slowest step ${this.worstStepNs.describe('ns')}, longest slice ${this.worstSliceMs.describe('ms')}; ` +
      `digest ${this.digest}`
    );
  }

  private attack(source: string, seed: number): void {
    const script = compile(source);
    const cold = new Run(script, limitsOf(seed), seed);
    const coldMs = timed(() => cold.finish());
    this.hash.update(cold.outcome, 'latin1');
    if (typeof script === 'string') this.counts.syntaxErrors++;
    else if (cold.isOverBudget) this.counts.overBudget++;
    else if (cold.result?.startsWith('-')) this.counts.errors++;
    else this.counts.replies++;

    const { warm, warmMs } = onDeepStack(() => this.runWarm(source, seed));
    // The duration of a short run depends more on V8's compiler and garbage collector than on the charged steps.
    const steps = Math.max(Math.min(cold.steps, limitsOf(seed).steps), LARGE_STEPS);
    this.worstStepNs.note((1e6 * Math.min(coldMs, warmMs)) / steps, seed);
    if (warm.outcome !== cold.outcome)
      throw new Error(
        `the runs differ\n  cold: ${printable(cold.outcome)}\n  warm: ${printable(warm.outcome)}`,
      );
    if (this.probeEnvironment() !== this.environment)
      throw new Error('the script changed the environment of the next script');
  }

  /**
   * Runs a cached script in random slices, interleaved with a second run of the same script and with another script.
   */
  private runWarm(source: string, seed: number): { warm: Run; warmMs: number } {
    const prng = new Prng(seed).stream('slices');
    const limits = limitsOf(seed);
    const script = compile(source);
    new Run(script, SMALL_LIMITS, seed + 1).finish();
    const others = [script, compile(this.generate(seed + 1))].map(
      (other) => new Run(other, SMALL_LIMITS, seed + 2),
    );
    const sliceStepsMax = Math.min(SLICE_STEPS, Math.ceil(limits.steps / prng.pick([1, 10, 30, 300])));
    const isLarge = limits.steps >= LARGE_STEPS;
    const baseBytes = isLarge ? liveHeapBytes() : 0;

    const warm = new Run(script, limits, seed);
    let warmMs = 0;
    while (warm.result === null) {
      const sliceSteps = prng.below(prng.chance(0.3) ? 10 : sliceStepsMax);
      const sliceMs = (isLarge ? timed : elapsed)(() => warm.advance(sliceSteps));
      warmMs += sliceMs;
      if (isLarge) this.worstSliceMs.note(sliceMs, seed);
      prng.pick(others).advance(prng.below(1000));
      const allowedBytes = baseBytes + Math.min(warm.memoryBytes, limits.memoryBytes) + HEAP_SLACK_BYTES;
      if (isLarge && warm.result === null && heapBytes() > allowedBytes && liveHeapBytes() > allowedBytes)
        throw new Error(
          `the script keeps ${heapBytes() - baseBytes} bytes, but was charged ${warm.memoryBytes}`,
        );
    }
    return { warm, warmMs };
  }

  private probeEnvironment(): string {
    const { result, outcome } = new Run(this.probe, SMALL_LIMITS, 0).finish();
    if (!result?.startsWith('$')) throw new Error(`the probe failed: ${outcome}`);
    return outcome;
  }
}
