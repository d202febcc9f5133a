/**
 * The clock that a group's leader uses to timestamp entries. Items expire according to these timestamps, so the clock
 * never goes backward.
 *
 * A new leader starts from the log's last timestamp or the wall clock, whichever is later. From then on the log clock
 * follows the monotonic clock, so a backward jump of the wall clock has no effect. While the log clock is ahead of the
 * wall clock, it runs at 90% speed. The log clock follows a forward jump of the wall clock only if the median of the
 * peers' clocks agrees (`trustedWallMs`).
 */
import type { MonoMs, WallMs } from '../base/index.js';
import type { Clock } from '../ports/index.js';
import type { HostServices } from './host-services.js';

/** The clock's relative speed while it is ahead of the wall clock. */
const SLOWED_RATE = 0.9;
/** A difference from the wall clock of up to this much is scheduling jitter, and doesn't count as a wall clock jump. */
const STEP_MS = 50;
/** The clock skew that nodes can have even when time synchronization is working. */
const CLOCK_SKEW_MS_MAX = 500;

/**
 * Returns how many milliseconds a group's log time is ahead of the wall clock time that most nodes agree on, or 0 if
 * the difference is within normal clock skew.
 *
 * `trustedWallMs` is this node's wall clock, or the median of the peers' clocks if this node is far ahead of them. The
 * agreed time (`clusterWallMs`) also corrects a clock that is far behind, so it is never earlier than `trustedWallMs`.
 * If the log time isn't ahead of `trustedWallMs`, the result is therefore 0, and the agreed time needn't be computed.
 */
export function aheadOfClusterTimeMs(
  logTimeMs: number,
  trustedWallMs: WallMs,
  { clock, clockOffsets }: Pick<HostServices, 'clock' | 'clockOffsets'>,
): number {
  if (aheadOf(trustedWallMs, logTimeMs) === 0) return 0;
  return aheadOf(clockOffsets.clusterWallMs(clock.wallMs(), clock.monoMs()), logTimeMs);
}

function aheadOf(wallMs: WallMs, logTimeMs: number): number {
  const aheadMs = Math.round(logTimeMs - wallMs);
  return aheadMs > CLOCK_SKEW_MS_MAX ? aheadMs : 0;
}

/**
 * Returns the monotonic time that a `LogClock` follows. It includes any time that a test has skipped
 * (`Clock.skippedMs`).
 */
export function logMonoMs(clock: Clock): MonoMs {
  return clock.monoMs() + (clock.skippedMs ?? 0);
}

export class LogClock {
  private currentMs = 0;
  private lastMonoMs: MonoMs = 0;

  /** Called when this replica becomes leader. `lastStampMs` is the timestamp of the last applied entry. */
  restart(lastStampMs: number, wallMs: WallMs, monoMs: MonoMs): void {
    this.currentMs = Math.max(lastStampMs, wallMs);
    this.lastMonoMs = monoMs;
  }

  /**
   * Returns the current log time in milliseconds. `trustedWallMs` is the wall clock, or the median of the peers' clocks
   * if this node is far ahead of them. `appliedStampMs` is the timestamp of the last applied entry. `appliedStampMs` is
   * needed because entries from earlier leaders may be applied after this replica became leader.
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
