/** The system's clocks, timers and random numbers. */
import { randomFillSync } from 'node:crypto';
import { performance } from 'node:perf_hooks';
import { assert } from '../foundation/base/index.js';
import type { Clock, Entropy, Timers } from '../foundation/ports/index.js';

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

/** Periodic timers run at multiples of this time. */
const WAKE_UP_MS = 250;

/** The time in whole milliseconds, as Node's timers count it. */
function timerClockMs(): number {
  const [seconds, nanoseconds] = process.hrtime();
  return seconds * 1000 + Math.floor(nanoseconds / 1e6);
}

/** Each process has its own phase. Nodes on one machine would otherwise tick together, and split their votes more often. */
const PHASE_MS = timerClockMs();

/** Shortens a delay so that it ends at a shared wake-up, but by at most half. The next one then gets there. */
export function alignedDelayMs(delayMs: number, nowMs = timerClockMs() - PHASE_MS): number {
  // Node may run a timer a millisecond early.
  const alignedMs = Math.floor((nowMs + delayMs + 1) / WAKE_UP_MS) * WAKE_UP_MS - nowMs;
  return Math.max(alignedMs, Math.ceil(delayMs / 2));
}

/** Calls `run` about every `periodMs` at a shared wake-up, without keeping the process alive. */
export function repeatInBackground(periodMs: number, run: () => void): void {
  setTimeout(() => {
    run();
    repeatInBackground(periodMs, run);
  }, alignedDelayMs(periodMs)).unref();
}

/** The event loop counts as busy if its utilization is at least this fraction. */
const BUSY_SHARE_MIN = 0.05;

/**
 * Calls `sample` every `periodMs` while the event loop is busy, and otherwise only at the shared wake-ups. Its arguments
 * are how late the call is, and how long it was meant to wait. The returned function stops the sampling.
 */
export function sampleWhileBusy(
  periodMs: number,
  sample: (lateMs: number, delayMs: number) => void,
): () => void {
  let timer: NodeJS.Timeout;
  let isBusy = false;
  let last = performance.eventLoopUtilization();
  let lastMs = performance.now();
  const schedule = (fromMs: number): void => {
    const delayMs = isBusy ? periodMs : alignedDelayMs(WAKE_UP_MS);
    timer = setTimeout(() => {
      const nowMs = performance.now();
      if (!isBusy || nowMs - lastMs >= WAKE_UP_MS) {
        const now = performance.eventLoopUtilization();
        isBusy = now.active - last.active >= BUSY_SHARE_MIN * (nowMs - lastMs);
        [last, lastMs] = [now, nowMs];
      }
      schedule(nowMs);
      sample(Math.max(0, nowMs - fromMs - delayMs), delayMs);
    }, delayMs).unref();
  };
  schedule(lastMs);
  return () => clearTimeout(timer);
}

/**
 * Implements the `Timers` port with Node's event loop. `soon` is `setImmediate`, which runs after the sockets have been
 * polled.
 */
export const systemTimers: Timers = {
  after(delayMs, run, kind) {
    const wholeMs = Math.min(Math.max(0, Math.ceil(delayMs)), DELAY_MS_MAX);
    const timer = setTimeout(run, kind === 'periodic' ? alignedDelayMs(wholeMs) : wholeMs);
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
      const bytes = new Uint8Array(count);
      for (let i = 0, word = 0; i < count; i++, word >>>= 8) bytes[i] = i % 4 === 0 ? (word = u32()) : word;
      return bytes;
    },
  };
}
