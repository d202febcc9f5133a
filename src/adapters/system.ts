/** The system's clocks, timers and random numbers. */
import { randomFillSync } from 'node:crypto';
import { performance } from 'node:perf_hooks';
import { assert } from '../base/index.js';
import type { Clock, Entropy, Timers } from '../ports/index.js';

/** The machine's clocks. The monotonic clock has sub-millisecond resolution. */
export const systemClock: Clock = {
  wallMs: () => Date.now(),
  monoMs: () => performance.now(),
};

/** Node fires a timer immediately if its delay is longer than this (24 days), so delays are capped. */
const DELAY_MS_MAX = 2 ** 31 - 1;

const RESOLVED = Promise.resolve();
const jobs: (() => void)[] = [];
let jobsStarted = 0;

/** Runs `run` in a promise job, at a fraction of the cost of `queueMicrotask` and `process.nextTick`. */
export function afterEvent(run: () => void): void {
  if (jobs.push(run) === 1) void RESOLVED.then(runJobs);
}

function runJobs(): void {
  try {
    while (jobsStarted < jobs.length) (jobs[jobsStarted++] as () => void)();
    for (; jobsStarted > 0; jobsStarted--) jobs.pop();
  } catch (error) {
    // Rethrow from a microtask, so that the process exits right away. Node.js reports a rejected promise only after all
    // microtasks have run. Until then, a node with a broken invariant would keep sending frames and replies.
    queueMicrotask(() => {
      throw error;
    });
    void RESOLVED.then(runJobs);
  }
}

/**
 * Implements the `Timers` port with Node's event loop. `soon` is `setImmediate`, which runs after the sockets have been
 * polled.
 */
export const systemTimers: Timers = {
  after(delayMs, run) {
    const timer = setTimeout(run, Math.min(Math.max(0, Math.ceil(delayMs)), DELAY_MS_MAX));
    return () => clearTimeout(timer);
  },
  soon(run) {
    setImmediate(run);
  },
  afterEvent,
};

const BLOCK_WORDS = 256;
const U32_VALUES = 2 ** 32;

/**
 * Cryptographically secure random numbers from the OS. They are read in blocks, because a system call for four bytes is
 * expensive.
 */
export function createSystemEntropy(): Entropy {
  const block = new Uint32Array(BLOCK_WORDS);
  let used = BLOCK_WORDS;
  const u32 = (): number => {
    if (used === BLOCK_WORDS) {
      randomFillSync(block);
      used = 0;
    }
    const word = block[used] as number;
    block[used++] = 0; // each word is used once, and not left in memory
    return word;
  };
  return {
    u32,
    below(limit) {
      assert(Number.isInteger(limit) && limit > 0 && limit <= U32_VALUES, `entropy: invalid limit ${limit}`);
      // Words above the largest multiple of the limit would favor small results, so they are skipped.
      const usable = U32_VALUES - (U32_VALUES % limit);
      for (;;) {
        const word = u32();
        if (word < usable) return word % limit;
      }
    },
    bytes(count) {
      return randomFillSync(new Uint8Array(count));
    },
  };
}
