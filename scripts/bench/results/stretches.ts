/** What clients saw during cluster changes: one table row per interval, compared with the last quiet interval. */
import type { CheckedLoad } from '../load/checked-load.js';
import { spreadOf } from './statistics.js';

export interface Stretch {
  readonly what: string;
  readonly seconds: number;
  readonly operationsPerSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  /** The p99 as a multiple of the preceding quiet interval's p99. */
  readonly besideQuiet: number;
  /** Like `p99Ms` and `besideQuiet`, but for writes only. */
  readonly writesP99Ms: number;
  readonly writesBesideQuiet: number;
  /** The highest latency of any command, measured from its scheduled time. */
  readonly slowestMs: number;
  /** The longest time in which no write at all was acknowledged. */
  readonly pauseMs: number;
  readonly errors: number;
}

const HEADER = [
  'what',
  'seconds',
  'operations/s',
  'p50 ms',
  'p99 ms',
  'vs. quiet',
  'p99 of writes ms',
  'vs. quiet',
  'slowest command ms',
  'longest time without a write ms',
  'errors',
];

export class Stretches {
  readonly rows: Stretch[] = [];
  /** The last quiet interval's p99, for all commands and for writes only. */
  private quiet: { readonly p99Ms: number; readonly writesP99Ms: number } | null = null;

  constructor(private readonly load: CheckedLoad) {
    console.log(`| ${HEADER.join(' | ')} |\n|${'---|'.repeat(HEADER.length)}`);
  }

  /** Measures the baseline for the following intervals. */
  async measureQuiet(what: string, action: () => Promise<unknown>): Promise<void> {
    this.quiet = null;
    await this.measure(what, action);
  }

  async measure(what: string, action: () => Promise<unknown>): Promise<void> {
    const { load } = this;
    load.clear();
    const beganMs = performance.now();
    await action();
    const seconds = (performance.now() - beganMs) / 1000;
    const { latencies, operations, errors, pauseMs } = load;
    const p99Ms = latencies.quantileMs(0.99);
    const writesP99Ms = load.writeLatencies.quantileMs(0.99);
    this.quiet ??= { p99Ms, writesP99Ms };
    const row: Stretch = {
      what,
      seconds,
      operationsPerSecond: operations / seconds,
      p50Ms: latencies.quantileMs(0.5),
      p99Ms,
      besideQuiet: p99Ms / this.quiet.p99Ms,
      writesP99Ms,
      writesBesideQuiet: writesP99Ms / this.quiet.writesP99Ms,
      slowestMs: latencies.maxMs,
      pauseMs,
      errors,
    };
    this.rows.push(row);
    console.log(describe(row));
  }

  /** Stops the load and prints any incorrect replies. Returns true if there were none. */
  async close(): Promise<boolean> {
    await this.load.stop();
    const { violations } = this.load;
    for (const violation of violations.slice(0, 10)) console.log(`VIOLATION ${violation}`);
    const isGood = violations.length === 0;
    console.log(
      isGood ? 'no lost writes, duplicate writes or stale reads' : `${violations.length} violations`,
    );
    return isGood;
  }
}

function describe(row: Stretch): string {
  const figures = [
    row.what,
    row.seconds.toFixed(1),
    row.operationsPerSecond.toFixed(0),
    row.p50Ms.toFixed(1),
    row.p99Ms.toFixed(1),
    `${row.besideQuiet.toFixed(2)} x`,
    row.writesP99Ms.toFixed(1),
    `${row.writesBesideQuiet.toFixed(2)} x`,
    row.slowestMs.toFixed(0),
    row.pauseMs.toFixed(0),
    String(row.errors),
  ];
  return `| ${figures.join(' | ')} |`;
}

/** Summarizes several runs of the same intervals, with one line per interval. Each run used its own cluster. */
export function summarize(runs: readonly (readonly Stretch[])[]): string[] {
  const describeRatio = (i: number, ratio: (row: Stretch) => number): string => {
    const { median, low, high } = spreadOf(runs.map((rows) => (rows[i] ? ratio(rows[i]) : Number.NaN)));
    return `${median.toFixed(2)} x quiet (${low.toFixed(2)} to ${high.toFixed(2)})`;
  };
  return (runs[0] ?? []).map(
    ({ what }, i) =>
      `${what}: p99 ${describeRatio(i, (row) => row.besideQuiet)}, of writes ${describeRatio(i, (row) => row.writesBesideQuiet)}; medians of ${runs.length} runs`,
  );
}
