/**
 * Measures how old a fact is, such as "this copy is current" or "this lock is ours".
 *
 * The monotonic clock stops while the machine is suspended, and the wall clock can be set back. So this clock follows the
 * monotonic clock, and also adds every jump by which the wall clock gets ahead of it. Setting the wall clock forward
 * looks the same as a suspension. Use this clock only where too high an age is safe, and not for deadlines or timers.
 */
import type { Clock } from '../foundation/ports/index.js';

/** A time of an `AgeClock`. It must not be mixed with the monotonic clock's times. */
export type AgeMs = number;

/** The wall clock counts whole milliseconds, so a smaller difference means nothing. */
const JUMP_MS_MIN = 2;

export class AgeClock {
  /** How far the wall clock was ahead of the monotonic clock after the last jump. */
  private leadMs: number;
  private jumpedMs = 0;

  constructor(private readonly clock: Clock) {
    this.leadMs = clock.wallMs() - clock.monoMs();
  }

  /** Never goes backward. */
  nowMs(): AgeMs {
    const monoMs = this.clock.monoMs();
    if (Math.abs(this.clock.wallMs() - monoMs - this.leadMs) >= JUMP_MS_MIN) this.onJump();
    return monoMs + this.jumpedMs;
  }

  /** Reads both clocks again, because the process may just have been descheduled between the two readings. */
  private onJump(): void {
    const leadMs = this.clock.wallMs() - this.clock.monoMs();
    this.jumpedMs += Math.max(0, leadMs - this.leadMs);
    this.leadMs = leadMs;
  }
}
