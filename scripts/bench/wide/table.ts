/** Formats the results of the `wide` suite. Pure. */
import { align, decimals, whole } from '../results/report.js';
import type { RowResult } from './measure.js';

export const SLOW_SHARE = 0.5;

/** A row that failed counts as 0. */
export const shareOf = ({ outcome }: RowResult): number => ('share' in outcome ? outcome.share : 0);

/** The worst rows come first. */
export function rowTable(results: readonly RowResult[]): string {
  const lines = results
    .toSorted((a, b) => shareOf(a) - shareOf(b))
    .map(({ name, callers, outcome }) => {
      if ('failure' in outcome) return [name, `FAILED: ${outcome.failure}`];
      const { share, shares, quorate, redis } = outcome;
      const figures = (['perSecond', 'serverUs', 'clientUs'] as const).flatMap((field) => [
        quorate[field],
        redis[field],
      ]);
      return [
        name,
        share.toFixed(2),
        `${Math.min(...shares).toFixed(2)} to ${Math.max(...shares).toFixed(2)}`,
        String(callers),
        ...figures.map((figure) => (figure < 10 ? decimals(figure) : whole(figure))),
      ];
    });
  const head = [
    'row',
    'rate / Redis',
    'its range',
    'callers',
    'per second',
    'Redis',
    'server CPU µs',
    'Redis',
    'client CPU µs',
    'Redis',
  ];
  return align([head, ...lines]);
}

/** One line for each interface, and one for all rows. */
export function summaryTable(results: readonly RowResult[]): string {
  const groups = [...Map.groupBy(results, ({ via }): string => via), ['all', results] as const];
  const lines = groups.map(([via, rows]) => {
    const shares = rows.map(shareOf);
    return [
      via,
      geometricMean(shares).toFixed(2),
      `${shares.filter((share) => share < SLOW_SHARE).length} of ${rows.length}`,
    ];
  });
  return align([['interface', 'geometric mean', `rows under ${SLOW_SHARE}`], ...lines]);
}

export function geometricMean(shares: readonly number[]): number {
  return Math.exp(shares.reduce((sum, share) => sum + Math.log(share), 0) / shares.length);
}
