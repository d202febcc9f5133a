/**
 * Estimates how fast an amount grows (docs/design/memory.md#limits-and-forecasts). Splits use the plain rate, because they
 * must react to a burst. Forecasts use the sustained rate, which ignores bursts and cycles.
 */
import type { MonoMs } from './ids.js';

/** Each third of the history covers a daily cycle. */
export const TREND_HISTORY_MS = 3 * 86_400_000;
/** A period is at most this fraction of its age long, so the history has only a few hundred of them. */
const PERIOD_RATIO = 1 / 24;
/** Each step between the thirds of a window must account for this fraction of the growth. */
const STEP_RATIO_MIN = 1 / 5;
/** Growth is extrapolated to at most this multiple of the time for which it was observed. */
const REACH_FACTOR = 50;

/** Consecutive samples. `atMs` and `amount` are those of the first. */
interface Period {
  readonly atMs: MonoMs;
  readonly amount: number;
  low: number;
  high: number;
}

export class Trend {
  /** Oldest first. The last two have one sample each. */
  private readonly periods: Period[] = [];

  constructor(private readonly historyMs = TREND_HISTORY_MS) {}

  add(amount: number, nowMs: MonoMs): void {
    const { periods } = this;
    for (let i = periods.length - 3; i >= 0; i--) {
      const period = periods[i] as Period;
      const endMs = periods[i + 2]?.atMs ?? nowMs;
      if (endMs - period.atMs > (nowMs - endMs) * PERIOD_RATIO) continue;
      const [next] = periods.splice(i + 1, 1) as [Period];
      period.low = Math.min(period.low, next.low);
      period.high = Math.max(period.high, next.high);
    }
    periods.push({ atMs: nowMs, amount, low: amount, high: amount });
    while (nowMs - (periods[1]?.atMs ?? nowMs) >= this.historyMs) periods.shift();
  }

  /** The time from the first sample to the last. */
  get spanMs(): number {
    return (this.periods.at(-1)?.atMs ?? 0) - (this.periods[0]?.atMs ?? 0);
  }

  /** The growth between the last two samples. */
  get latestPerMs(): number {
    return this.perMsSince(this.periods.at(-2));
  }

  /** The growth between the first sample and the last. */
  get averagePerMs(): number {
    return this.perMsSince(this.periods[0]);
  }

  /**
   * The growth in the shortest window that shows a steady rise, and is long enough to predict when `left` more will
   * have been added. Returns 0 if there is no such window.
   */
  sustainedPerMs(left: number, windowMsMin: number): number {
    const { spanMs } = this;
    if (spanMs < windowMsMin) return 0;
    for (let windowMs = windowMsMin; ; windowMs = Math.min(2 * windowMs, spanMs)) {
      const perMs = this.steadyPerMs(windowMs);
      if (perMs * windowMs * REACH_FACTOR > left) return perMs;
      if (windowMs === spanMs) return 0;
    }
  }

  private perMsSince(first: Period | undefined): number {
    const last = this.periods.at(-1);
    if (first === undefined || last === undefined) return 0;
    return Math.max(0, last.amount - first.amount) / Math.max(1, last.atMs - first.atMs);
  }

  /** Compares the lowest amounts in the window's thirds, because a queue or a log returns to its low in every cycle. */
  private steadyPerMs(windowMs: number): number {
    const startMs = (this.periods.at(-1)?.atMs ?? 0) - windowMs;
    const thirds: (Period | undefined)[] = [];
    let earlierHigh = -Infinity;
    for (const period of this.periods) {
      if (period.atMs < startMs) {
        earlierHigh = Math.max(earlierHigh, period.high);
        continue;
      }
      const third = (thirds[Math.min(2, Math.floor((3 * (period.atMs - startMs)) / windowMs))] ??= {
        ...period,
      });
      third.low = Math.min(third.low, period.low);
      third.high = Math.max(third.high, period.high);
    }
    const [first, middle, last] = thirds;
    // Below an earlier peak, the rise may be part of a cycle that is longer than the window.
    if (!first || !middle || !last || last.low <= earlierHigh) return 0;
    const growth = last.low - first.low;
    const leastStep = Math.min(middle.low - first.low, last.low - middle.low, last.high - middle.high);
    return growth > 0 && leastStep >= growth * STEP_RATIO_MIN ? growth / (last.atMs - first.atMs) : 0;
  }
}
