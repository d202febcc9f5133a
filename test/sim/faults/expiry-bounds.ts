/**
 * How far from its time a key may go, by what a run did to the clocks.
 *
 * With at least three clocks in sight a leader heeds the majority. With fewer it may believe its own (docs/internals/spec.md, T5):
 * where clocks jump while nodes are down, a group's time may get ahead of true time, or start behind it, by a jump. It
 * never goes back, and while nobody leads, a time that is ahead stands still; so a key that was written when it was
 * ahead stays until true time has caught up, at the latest. Hence nothing comes earlier or later than jumps forward
 * and back are apart. That a majority's word is heeded is a test of its own (E106).
 */
import type { ExpiryBounds } from '../../../chaos/history/check-key-model.js';
import type { FaultKind } from './fault-plan.js';
import { CLOCK_OFFSET_MS_MAX } from './fault-world.js';

/** Slack of expiry: two clocks off in opposite directions, and some for rates and for the way of a command. */
const USUAL = { earlyMs: 2 * CLOCK_OFFSET_MS_MAX + 150, lateMs: 2 * CLOCK_OFFSET_MS_MAX + 5_000 };
/** With these faults alone every node goes on hearing every clock. */
const CLOCKS_IN_SIGHT: ReadonlySet<FaultKind> = new Set([
  'clock',
  'clock_jump',
  'clock_drift',
  'transfer',
  'slow_disk',
  'clocks_step',
]);

/** As long as the faults of a run last: while nobody leads, a time that all clocks put ahead stands still. */
const OUTAGES_MS_MAX = 40_000;

/** The furthest that any clock was off by a jump, each way; both 0 or more. */
export interface Jumps {
  readonly aheadMs: number;
  readonly behindMs: number;
}

/** All clocks were off together between these two moments. */
export interface ClockStep {
  readonly fromMs: number;
  readonly untilMs: number;
}

/** What lived while all clocks stepped may have gone at any moment: there was nobody who knew better. */
export function expiryBounds(
  kinds: readonly FaultKind[],
  { aheadMs, behindMs }: Jumps,
  steps: readonly ClockStep[] = [],
): ExpiryBounds {
  const areInSight = kinds.every((kind) => CLOCKS_IN_SIGHT.has(kind));
  const jumpsMs = areInSight ? 0 : aheadMs + behindMs;
  const earlyMs = USUAL.earlyMs + jumpsMs;
  const sawStep = (fromMs: number, untilMs: number): boolean =>
    steps.some((step) => step.fromMs <= untilMs && fromMs <= step.untilMs);
  return {
    earlyMs: steps.length === 0 ? earlyMs : (from, until) => (sawStep(from, until) ? Infinity : earlyMs),
    lateMs: USUAL.lateMs + jumpsMs + (steps.length === 0 ? 0 : OUTAGES_MS_MAX),
  };
}
