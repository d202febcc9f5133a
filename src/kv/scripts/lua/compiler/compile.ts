/** Compiles Lua source text. This can't pause, so it has a small budget of its own. */
import { BudgetExceededError, WorkBudget } from '../../../work/work-budget.js';
import type { Chunk } from './bytecode.js';
import { CompileError } from './lexer.js';
import { Parser } from './parser.js';

/** The longest source text. */
export const SCRIPT_BYTES_MAX = 1024 * 1024;
/** Ordinary code takes about 2.5 steps per byte. Denser code reaches this limit before `SCRIPT_BYTES_MAX`. */
const COMPILE_STEPS_MAX = 3_000_000;
const COMPILE_MEMORY_BYTES_MAX = 64 * 1024 * 1024;
const SETUP_STEPS = 200;
const CHUNK_BYTES = 1024;
/** Throwing an exception is slow. */
const ERROR_STEPS = 500;

export interface Compilation {
  /** The code, or else an error message without the chunk's name, such as `:1: unexpected symbol near '+'`. */
  readonly result: Chunk | string;
  readonly steps: number;
  /** An upper estimate of what the chunk retains. */
  readonly memoryBytes: number;
}

/** @param depth The current value of the depth counter. */
export function compile(source: string, chunkName: string, depth: number): Compilation {
  if (source.length > SCRIPT_BYTES_MAX)
    return {
      result: `: script is longer than ${SCRIPT_BYTES_MAX} bytes`,
      steps: SETUP_STEPS,
      memoryBytes: 0,
    };
  const budget = new WorkBudget(COMPILE_STEPS_MAX, COMPILE_MEMORY_BYTES_MAX);
  let result: Chunk | string;
  try {
    // Constants are slices of the source, which keep it alive.
    budget.allocate(CHUNK_BYTES + source.length);
    result = new Parser(source, budget, depth).parse(chunkName);
  } catch (error) {
    if (error instanceof CompileError) result = `:${error.line}: ${error.message}`;
    else if (error instanceof BudgetExceededError) result = ': script is too complex';
    else throw error;
  }
  return {
    result,
    steps:
      COMPILE_STEPS_MAX - budget.stepsLeft + SETUP_STEPS + (typeof result === 'string' ? ERROR_STEPS : 0),
    memoryBytes: COMPILE_MEMORY_BYTES_MAX - budget.memoryBytesLeft,
  };
}
