/**
 * The clock of a group's leader, with which it stamps entries. Items expire by these stamps, so the clock
 * never goes back.
 *
 * A leadership begins with the last stamp of the log or the wall clock, whichever is later. From there the
 * clock follows the monotonic clock, so that a backward jump of the wall clock has no effect. While it is
 * ahead of the wall clock it runs at 90 % of its speed. It follows a forward step of the wall clock only if
 * the median of the peers' clocks agrees (`trustedWallMs`).
 */
import type { MonoMs, WallMs } from '../base/index.js';
import type { Clock } from '../ports/index.js';
import type { HostServices } from './host-services.js';

/** The speed while the clock is ahead of the wall clock. */
const SLOWED_RATE = 0.9;
/** A smaller difference comes from scheduling, and is no step of the wall clock. */
const STEP_MS = 50;
/** The clocks of nodes may differ by this much even if their time service works. */
const CLOCKS_APART_MS_MAX = 500;

/**
 * By how many milliseconds the time of a group's log is ahead of the wall clock that most nodes go by; 0 when
 * the difference is no more than clocks may differ.
 *
 * `trustedWallMs` is never ahead of that wall clock. So the peers' clocks are compared only if the log's time
 * is ahead of it.
 */
export function aheadOfMostClocks(
  logTimeMs: number,
  trustedWallMs: WallMs,
  { clock, clockOffsets }: Pick<HostServices, 'clock' | 'clockOffsets'>,
): number {
  if (aheadOf(trustedWallMs, logTimeMs) === 0) return 0;
  return aheadOf(clockOffsets.clusterWallMs(clock.wallMs(), clock.monoMs()), logTimeMs);
}

function aheadOf(wallMs: WallMs, logTimeMs: number): number {
  const aheadMs = Math.round(logTimeMs - wallMs);
  return aheadMs > CLOCKS_APART_MS_MAX ? aheadMs : 0;
}

/** The monotonic time that a `LogClock` follows. */
export function logMonoMs(clock: Clock): MonoMs {
  return clock.monoMs() + (clock.skippedMs ?? 0);
}

export class LogClock {
  private currentMs = 0;
  private lastMonoMs: MonoMs = 0;

  /** A leadership begins. `lastStampMs` is the stamp of the last applied entry. */
  restart(lastStampMs: number, wallMs: WallMs, monoMs: MonoMs): void {
    this.currentMs = Math.max(lastStampMs, wallMs);
    this.lastMonoMs = monoMs;
  }

  /**
   * The present time in milliseconds. `trustedWallMs` is the wall clock, or the median of the peers' clocks
   * when it is ahead of that. `appliedStampMs` is the stamp of the last applied entry: entries of earlier
   * leaders may be applied after this leadership began.
   */
  now(monoMs: MonoMs, trustedWallMs: WallMs, appliedStampMs = 0): number {
    if (appliedStampMs > this.currentMs) this.currentMs = appliedStampMs;
    const elapsedMs = Math.max(0, monoMs - this.lastMonoMs);
    this.lastMonoMs = monoMs;
    const aheadMs = this.currentMs + elapsedMs - trustedWallMs;
    if (aheadMs > STEP_MS) this.currentMs = Math.max(this.currentMs + elapsedMs * SLOWED_RATE, trustedWallMs);
    else if (aheadMs < -STEP_MS) this.currentMs = trustedWallMs;
    else this.currentMs += elapsedMs;
    return Math.floor(this.currentMs);
  }
}
