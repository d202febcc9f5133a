/**
 * Computes how far from its deadline a key may expire, given the clock and network faults during its lifetime. All
 * nodes share the machine's real clock, and at most one node's clock is wrong at a time. Most clocks are therefore
 * correct, and rule T4 in docs/design/guarantees.md applies:
 *
 * - A wrong clock lets a key expire at most 500 ms early.
 * - While the other nodes' messages reach a leader late, its shards' time runs at 90% speed. When the time catches up,
 *   keys written during that period expire early by the accumulated lag.
 * - A shard's time may leave out a blackout, so the keys that lived through it expire that much later (T5).
 *
 * If no such fault was active during a key's lifetime, the only tolerance is for command latency.
 */
import { CLOCK_OFFSET_MAX_MS } from '../src/foundation/base/index.js';
import type { ExpiryBounds } from './history/check-key-model.js';
import { excusedParts, faultsExcusing } from './verdict/excuses.js';

/** The tolerance for the latency of commands and their log entries. */
const USUAL_MS = 100;
const LATE_MS = 10_000;
const SLOWED_BY = 0.1;
/**
 * How long a fault can affect expiry after it has ended. A node whose clock is behind transfers its leaderships after
 * 2 s, and nodes only notice that a fault has ended when they receive new messages.
 */
const AFTERWARDS_MS = 2_000;

export interface Disturbance {
  readonly kind: string;
  readonly fromMs: number;
  readonly untilMs: number;
}

/** How many milliseconds from its deadline a key that lived during this time may expire. */
export type ExpiryTolerance = (fromMs: number, untilMs: number) => number;

export function expiryBounds(played: readonly Disturbance[]): Record<keyof ExpiryBounds, ExpiryTolerance> {
  const timely = played.filter(({ kind }) => ['clock', 'slow-net', 'loss'].includes(kind));
  const earlyMs = (fromMs: number, untilMs: number): number => {
    const on = faultsExcusing(timely, { fromMs, untilMs }, AFTERWARDS_MS);
    const slowedMs = (kind: string): number => {
      const lasted = on.filter((fault) => fault.kind === kind).map((f) => f.untilMs - f.fromMs);
      return lasted.length === 0 ? 0 : SLOWED_BY * (Math.max(...lasted) + AFTERWARDS_MS);
    };
    const clockMs = on.some(({ kind }) => kind === 'clock') ? CLOCK_OFFSET_MAX_MS : 0;
    return USUAL_MS + slowedMs('slow-net') + slowedMs('loss') + clockMs;
  };
  const blackouts = played.filter(({ kind }) => kind === 'blackout');
  const lateMs = (fromMs: number, untilMs: number): number => {
    let totalMs = LATE_MS;
    for (const part of excusedParts(blackouts, { fromMs, untilMs: Infinity }, 0))
      if (part.fromMs < untilMs + totalMs) totalMs += part.untilMs - part.fromMs;
    return totalMs;
  };
  return { earlyMs, lateMs };
}
