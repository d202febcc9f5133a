/**
 * The time limits on a cluster's steps, such as a restart or a plan. A step that exceeds its limit normally fails. A run
 * that must check safety on a starved machine only records it as slow, and keeps waiting until it is stuck.
 */
import { until } from '../processes/process-cluster.js';
import type { Delay } from '../verdict/verdict.js';

const STUCK_FACTOR = 3;
/** Whatever takes this long is stuck, even on a starved machine. */
export const STUCK_MS_MIN = 120_000;

export class StepLimits {
  private slowSteps: Delay[] | null = null;

  /** Returns the list to which slow steps are added from now on, in the time of `performance.now`. */
  tolerateSlowSteps(): readonly Delay[] {
    return (this.slowSteps ??= []);
  }

  stuckAfterMs(limitMs: number): number {
    return this.slowSteps === null ? limitMs : Math.max(STUCK_MS_MIN, STUCK_FACTOR * limitMs);
  }

  /** Call this when a step has succeeded. */
  noteIfSlow(what: string, fromMs: number, limitMs: number): void {
    const untilMs = performance.now();
    if (untilMs - fromMs <= limitMs) return;
    const text = `it took ${Math.round((untilMs - fromMs) / 1000)} s until ${what}; the limit is ${limitMs / 1000} s`;
    this.slowSteps?.push({ text, fromMs, untilMs });
  }

  async until(condition: () => boolean | Promise<boolean>, what: string, limitMs: number): Promise<void> {
    const fromMs = performance.now();
    await until(condition, what, this.stuckAfterMs(limitMs));
    this.noteIfSlow(what, fromMs, limitMs);
  }
}
