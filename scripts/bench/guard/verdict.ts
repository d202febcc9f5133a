/** Decides whether this checkout is slower than the base commit, by comparing their samples. Pure. */
import { align, perOperationUs } from '../results/report.js';
import type { Results, Sample } from '../results/samples.js';
import { ratioOf, type Spread } from '../results/statistics.js';

export interface Bounds {
  /** The highest allowed server CPU time per command, relative to the base. */
  readonly cpuRatioMax: number;
  /** The lowest allowed throughput, relative to the base. This detects added waiting, which uses no CPU time. */
  readonly rateRatioMin: number;
}

export interface RowVerdict {
  readonly row: string;
  /** The per-round ratios of this checkout to the base, or null if no round measured both. */
  readonly cpu: Spread | null;
  readonly rate: Spread | null;
  /** Why the row failed, or null if it passed. */
  readonly problem: string | null;
}

/**
 * Uses the median ratio, so one noisy round doesn't change the result. A row fails unless it was measured in most
 * rounds.
 */
export function checkRow(
  row: string,
  ours: Results,
  base: Results,
  rounds: number,
  bounds: Bounds,
): RowVerdict {
  const ratio = (pick: (sample: Sample) => number): Spread | null =>
    ratioOf(ours.byRound(row, pick), base.byRound(row, pick));
  const cpu = ratio((sample) => perOperationUs(sample.serverCpuSeconds, sample));
  const rate = ratio((sample) => sample.perSecond);
  let problem: string | null = null;
  if (cpu === null || rate === null || 2 * cpu.count <= rounds) {
    const why = [...ours.whyNot(row), ...base.whyNot(row).map((text) => `the base: ${text}`)];
    problem = [`measured in ${cpu?.count ?? 0} of ${rounds} rounds`, ...why].join('; ');
  } else if (cpu.median > bounds.cpuRatioMax) problem = `more than ${bounds.cpuRatioMax} x the CPU time`;
  else if (rate.median < bounds.rateRatioMin) problem = `less than ${bounds.rateRatioMin} x the rate`;
  return { row, cpu, rate, problem };
}

export function exitCodeOf(verdicts: readonly RowVerdict[]): number {
  return verdicts.length > 0 && verdicts.every(({ problem }) => problem === null) ? 0 : 1;
}

export function describeVerdicts(verdicts: readonly RowVerdict[]): string {
  const cell = (ratio: Spread | null): string =>
    ratio === null
      ? ''
      : `${ratio.median.toFixed(2)} x (${ratio.low.toFixed(2)} to ${ratio.high.toFixed(2)})`;
  return align([
    ['row', 'CPU time', 'rate', 'verdict'],
    ...verdicts.map(({ row, cpu, rate, problem }) => [
      row,
      cell(cpu),
      cell(rate),
      problem === null ? 'ok' : `FAILED: ${problem}`,
    ]),
  ]);
}
