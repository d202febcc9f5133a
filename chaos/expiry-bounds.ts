/**
 * How far from its time a key may go, by what was done to clocks and links while it lived. One machine has one true clock,
 * and at most one node's clock is wrong at a time, so most clocks are right and docs/internals/spec.md (T4) holds:
 *
 *  - a leader whose clock is ahead stamps by it up to 500 ms, by the median of the others from there on;
 *  - one that is behind the others, or hears them late, lets its shards' time go at 90 % while that lasts. When the
 *    time catches up again, keys written meanwhile go early by what was lacking.
 *
 * Of a key that lived while none of that was on only what commands take on their way is forgiven.
 */
import { CLOCK_OFFSET_MAX_MS } from '../src/host/index.js';
import type { ExpiryBounds } from './history/check-key-model.js';

/** For commands on their way, and their entries. */
const USUAL_MS = 100;
const LATE_MS = 10_000;
const SLOWED_BY = 0.1;
/** A node that is behind gives its leaderships away after 2 s; a fault that ended is heard of with the next frames. */
const AFTERWARDS_MS = 2_000;

export interface Disturbance {
  readonly kind: string;
  readonly fromMs: number;
  readonly untilMs: number;
}

export function expiryBounds(played: readonly Disturbance[]): ExpiryBounds {
  const timely = played.filter(({ kind }) => ['clock', 'slow-net', 'loss'].includes(kind));
  const earlyMs = (fromMs: number, untilMs: number): number => {
    const on = timely.filter((fault) => fault.fromMs < untilMs && fault.untilMs + AFTERWARDS_MS > fromMs);
    const slowedMs = (kind: string): number => {
      const lasted = on.filter((fault) => fault.kind === kind).map((f) => f.untilMs - f.fromMs);
      return lasted.length === 0 ? 0 : SLOWED_BY * (Math.max(...lasted) + AFTERWARDS_MS);
    };
    const clockMs = slowedMs('clock');
    const aheadMs = clockMs === 0 ? 0 : Math.max(CLOCK_OFFSET_MAX_MS, clockMs);
    return USUAL_MS + slowedMs('slow-net') + slowedMs('loss') + aheadMs;
  };
  return { earlyMs, lateMs: LATE_MS };
}
