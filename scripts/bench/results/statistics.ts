/**
 * Medians, spreads and ratios over a few rounds. Pure.
 *
 * With five rounds, one outlier would dominate a mean, and a standard deviation would be misleading. So this module
 * uses medians, and reports the spread as the minimum and maximum.
 */

export interface Spread {
  readonly median: number;
  readonly low: number;
  readonly high: number;
  readonly count: number;
}

/** The middle value, or the mean of the two middle values. Throws on an empty list. */
export function median(values: readonly number[]): number {
  if (values.length === 0) throw new Error('cannot take the median of an empty list');
  const sorted = [...values].sort((a, b) => a - b);
  const middle = sorted.length >> 1;
  const upper = sorted[middle] as number;
  return sorted.length % 2 === 1 ? upper : ((sorted[middle - 1] as number) + upper) / 2;
}

/** The smallest value that at least this share of all values doesn't exceed (`share` in 0..1). */
export function quantile(values: readonly number[], share: number): number {
  if (values.length === 0) throw new Error('cannot take a quantile of an empty list');
  const sorted = [...values].sort((a, b) => a - b);
  const at = Math.min(sorted.length - 1, Math.max(0, Math.ceil(share * sorted.length) - 1));
  return sorted[at] as number;
}

export function spreadOf(values: readonly number[]): Spread {
  return {
    median: median(values),
    low: Math.min(...values),
    high: Math.max(...values),
    count: values.length,
  };
}

/**
 * Computes ratios within each round, so that a temporary disturbance affects both sides. Returns null if no round has
 * both values.
 */
export function ratioOf(
  ours: ReadonlyMap<number, number>,
  theirs: ReadonlyMap<number, number>,
): Spread | null {
  const ratios: number[] = [];
  for (const [round, value] of ours) {
    const other = theirs.get(round);
    if (other !== undefined && other > 0) ratios.push(value / other);
  }
  return ratios.length === 0 ? null : spreadOf(ratios);
}

/**
 * Returns how many operations take about `seconds` at this rate. The count is at least `window`, the total in flight
 * across all clients, and at most `countMax`, so that a wrong rate can't make a run endless.
 */
export function planCount(perSecond: number, seconds: number, window: number, countMax = 20_000_000): number {
  const wanted = Number.isFinite(perSecond) ? Math.round(perSecond * seconds) : window;
  return Math.min(countMax, Math.max(window, wanted));
}
