import type { MonoMs, WallMs } from '../base/index.js';

/** Two clocks whose values must not be mixed. `wallMs` may jump. `monoMs` never goes backward and is for durations. */
export interface Clock {
  wallMs(): WallMs;
  monoMs(): MonoMs;
  /**
   * The time that a test has skipped on all nodes at once (`quorate/testing`). Absent outside such tests. `wallMs`
   * includes it, so items and sessions age accordingly. `monoMs` doesn't, so no node appears to have timed out. Skipped
   * time doesn't count as a wall clock jump.
   */
  readonly skippedMs?: number;
}

/** Cancels a timer. Does nothing if the timer has already fired or been canceled. */
export type CancelTimer = () => void;

/** Schedules work on the event loop. Callbacks never run synchronously. */
export interface Timers {
  /**
   * Runs `run` once, at least `delayMs` from now. A `periodic` timer may run after half of that time, so that the periodic
   * work of an idle process shares a few wake-ups (docs/design/requests.md#idle-nodes).
   */
  after(delayMs: number, run: () => void, kind?: 'periodic'): CancelTimer;
  /** Runs `run` once in the next event loop iteration, after pending input has been read. */
  soon(run: () => void): void;
  /**
   * Runs `run` once, right after the current event's handler and before more input is read. This is only an
   * optimization, so use `soon` if it is absent, as it is in embedded nodes and the simulator. The simulator still
   * covers every order of events, because running at once is the same as waiting and finding no other input.
   */
  afterEvent?(run: () => void): void;
}

/** Random numbers for ids, seeds and jitter. The simulator uses a seeded implementation. */
export interface Entropy {
  u32(): number;
  /** Uniform over [0, limit). */
  below(limit: number): number;
  bytes(count: number): Uint8Array;
}
