import type { MonoMs, WallMs } from '../base/index.js';

/**
 * Two clocks, whose times must not be mixed: `wallMs` may jump; `monoMs` never goes back, and is for durations.
 */
export interface Clock {
  wallMs(): WallMs;
  monoMs(): MonoMs;
  /**
   * The time that a test has skipped, on all nodes at the same moment (`quorate/testing`); absent elsewhere. `wallMs` includes it,
   * so items and sessions age by it. `monoMs` does not, so no node seems to have been silent. It is no step of the wall clock.
   */
  readonly skippedMs?: number;
}

/** Cancels a timer. Does nothing if it has fired or was cancelled. */
export type CancelTimer = () => void;

/** The event loop. Callbacks never run within the call that registered them. */
export interface Timers {
  /** Runs `run` once, at least `delayMs` from now. */
  after(delayMs: number, run: () => void): CancelTimer;
  /** Runs `run` once, after pending input was read (one turn of the event loop). */
  soon(run: () => void): void;
  /**
   * Runs `run` once, right after the handler of the present event, and before more input is read. Only an optimization: where it
   * is absent, use `soon`.
   */
  afterEvent?(run: () => void): void;
}

/** Unpredictable numbers, for ids, seeds and jitter; seeded in the simulator. */
export interface Entropy {
  u32(): number;
  /** Uniform over [0, limit). */
  below(limit: number): number;
  bytes(count: number): Uint8Array;
}
