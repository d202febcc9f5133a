/**
 * How early or late a key may expire, given a run's clock faults.
 *
 * A jump of one clock excuses nothing, whichever nodes are down (docs/design/guarantees.md, T4). Keys may only expire late
 * by the length of the outages, because a shard's time can miss them (T5).
 */
import type { ExpiryBounds } from '../../../chaos/history/check-key-model.js';
import { GRACE_MS } from '../../../chaos/verdict/excuses.js';
import type { FaultKind } from './fault-plan.js';
import { CLOCK_OFFSET_MS_MAX } from './fault-world.js';

/** Expiry tolerance: two clocks off in opposite directions, plus a margin for drift and command latency. */
const USUAL = { earlyMs: 2 * CLOCK_OFFSET_MS_MAX + 150, lateMs: 2 * CLOCK_OFFSET_MS_MAX + 5_000 };
/** With only these faults, no node restarts, so every node keeps the time that a majority last agreed on. */
const FAULTS_WITHOUT_RESTARTS: ReadonlySet<FaultKind> = new Set([
  'clock',
  'clock_jump',
  'clock_drift',
  'transfer',
  'slow_disk',
]);

/** The maximum duration of a run's faults. */
const OUTAGES_MS_MAX = 40_000;

/** A period in which all clocks were wrong by the same amount. */
export interface ClockStep {
  readonly fromMs: number;
  readonly untilMs: number;
  readonly offsetMs: number;
}

/**
 * A key that exists when all clocks jump forward expires with that jump, as in Redis. No other key may lose time to a
 * step. `repairedMs` is when the last fault ended.
 */
export function expiryBounds(
  kinds: readonly FaultKind[],
  steps: readonly ClockStep[] = [],
  repairedMs = Infinity,
): ExpiryBounds {
  const { earlyMs } = USUAL;
  const forwardJumpsMs = steps.map((step) => (step.offsetMs > 0 ? step.fromMs : step.untilMs));
  const sawJump = (fromMs: number, untilMs: number): boolean =>
    forwardJumpsMs.some((atMs) => fromMs <= atMs && atMs <= untilMs);
  const mayDisagree = kinds.includes('clock') || kinds.includes('clock_jump');
  const mayMissOutages =
    steps.length > 0 || (mayDisagree && !kinds.every((kind) => FAULTS_WITHOUT_RESTARTS.has(kind)));
  const outagesMsAfter = (fromMs: number): number =>
    Math.min(OUTAGES_MS_MAX, Math.max(0, repairedMs + GRACE_MS - fromMs));
  return {
    earlyMs: steps.length === 0 ? earlyMs : (from, until) => (sawJump(from, until) ? Infinity : earlyMs),
    lateMs: (fromMs) => USUAL.lateMs + (mayMissOutages ? outagesMsAfter(fromMs) : 0),
  };
}
