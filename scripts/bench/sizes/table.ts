/** Compares each row of the `sizes` suite with Redis, and formats the result with the worst rows first. Pure. */
import { align, decimals, perOperationUs, whole } from '../results/report.js';
import type { Results, Sample } from '../results/samples.js';
import { median, ratioOf, type Spread } from '../results/statistics.js';
import { redisRowOf, type SizeRow } from './rows.js';

export interface Comparison {
  readonly row: SizeRow;
  /** The per-round ratios of Quorate to Redis, or null if no round measured both. */
  readonly rate: Spread | null;
  readonly cpu: Spread | null;
}

const rateOf = (sample: Sample): number => sample.perSecond;
const cpuUsOf = (sample: Sample): number => perOperationUs(sample.serverCpuSeconds, sample);

/** Rows without a result come first, and then those with the lowest share of Redis' rate. */
export function compareWithRedis(rows: readonly SizeRow[], results: Results): Comparison[] {
  return rows
    .map((row) => {
      const ratio = (pick: (sample: Sample) => number): Spread | null =>
        ratioOf(results.byRound(row.id, pick), results.byRound(redisRowOf(row).id, pick));
      return { row, rate: ratio(rateOf), cpu: ratio(cpuUsOf) };
    })
    .toSorted((a, b) => (a.rate?.median ?? -1) - (b.rate?.median ?? -1));
}

export function sizesTable(comparisons: readonly Comparison[], results: Results): string {
  const ratioCell = (ratio: Spread | null): string =>
    ratio === null ? '-' : `${decimals(ratio.median)} (${decimals(ratio.low)} to ${decimals(ratio.high)})`;
  const medianCell = (id: string, pick: (sample: Sample) => number): string =>
    results.of(id).length === 0 ? '-' : whole(median(results.of(id).map(pick)));
  const notesOf = (id: string): string[] => [
    ...results.whyNot(id).map((why) => `INVALID: ${why}`),
    ...new Set(results.of(id).flatMap(({ notes }) => notes)),
  ];
  return align([
    ['row', 'rate / Redis', 'CPU time / Redis', 'per second', 'Redis', 'CPU µs', 'Redis', 'notes'],
    ...comparisons.map(({ row, rate, cpu }) => {
      const redis = redisRowOf(row).id;
      return [
        row.id,
        ratioCell(rate),
        ratioCell(cpu),
        ...[rateOf, cpuUsOf].flatMap((pick) => [medianCell(row.id, pick), medianCell(redis, pick)]),
        [...notesOf(row.id), ...notesOf(redis).map((note) => `Redis: ${note}`)].join('; '),
      ];
    }),
  ]);
}
