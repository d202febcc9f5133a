/**
 * How early or late a key may expire, given a run's clock faults.
 *
 * A leader that sees at least three clocks follows the majority. With fewer, it may trust its own clock
 * (docs/internals/spec.md, T5). If clocks jump while nodes are down, a group's time can therefore run ahead of true
 * time, or start behind it, by one jump. A group's time never goes back, and it stalls while it is ahead and there is
 * no leader. A key written during that period lasts at most until true time catches up. The error is thus bounded by
 * the distance between the forward and backward jumps. A separate test checks that leaders follow the majority (E106).
 */
import type { ExpiryBounds } from '../../../chaos/history/check-key-model.js';
import type { FaultKind } from './fault-plan.js';
import { CLOCK_OFFSET_MS_MAX } from './fault-world.js';

/** Expiry tolerance: two clocks off in opposite directions, plus a margin for drift and command latency. */
const USUAL = { earlyMs: 2 * CLOCK_OFFSET_MS_MAX + 150, lateMs: 2 * CLOCK_OFFSET_MS_MAX + 5_000 };
/** With only these faults, every node still sees every clock. */
const FAULTS_WITH_VISIBLE_CLOCKS: ReadonlySet<FaultKind> = new Set([
  'clock',
  'clock_jump',
  'clock_drift',
  'transfer',
  'slow_disk',
  'clocks_step',
]);

/**
 * The maximum duration of a run's faults. If all clocks pushed a group's time ahead, that time stalls while there is no
 * leader.
 */
const OUTAGES_MS_MAX = 40_000;

/** The largest clock errors that jumps caused, ahead and behind. Neither value is negative. */
export interface Jumps {
  readonly aheadMs: number;
  readonly behindMs: number;
}

/** A period in which all clocks were wrong by the same amount. */
export interface ClockStep {
  readonly fromMs: number;
  readonly untilMs: number;
}

/** A key that existed while all clocks stepped may expire at any time, because no clock was correct. */
export function expiryBounds(
  kinds: readonly FaultKind[],
  { aheadMs, behindMs }: Jumps,
  steps: readonly ClockStep[] = [],
): ExpiryBounds {
  const areInSight = kinds.every((kind) => FAULTS_WITH_VISIBLE_CLOCKS.has(kind));
  const jumpsMs = areInSight ? 0 : aheadMs + behindMs;
  const earlyMs = USUAL.earlyMs + jumpsMs;
  const sawStep = (fromMs: number, untilMs: number): boolean =>
    steps.some((step) => step.fromMs <= untilMs && fromMs <= step.untilMs);
  return {
    earlyMs: steps.length === 0 ? earlyMs : (from, until) => (sawStep(from, until) ? Infinity : earlyMs),
    lateMs: USUAL.lateMs + jumpsMs + (steps.length === 0 ? 0 : OUTAGES_MS_MAX),
  };
}
