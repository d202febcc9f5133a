/** The `wide` suite's choice of rows, and its tables. */
import { expect, test } from 'vitest';

import type { RowResult } from '../../../scripts/bench/wide/measure.js';
import { selectGroups } from '../../../scripts/bench/wide/rows.js';
import { wideFigures, wideSummary } from '../../../scripts/bench/wide/figures.js';
import { rowTable, summaryTable } from '../../../scripts/bench/wide/table.js';

const namesOf = (pattern: string, scale = 1): string[] =>
  selectGroups(pattern, scale).flatMap(({ rows }) => rows.map(({ name }) => name));

const RATE = { perSecond: 1000, serverUs: 20, clientUs: 10 };
const resultOf = (name: string, share: number): RowResult => ({
  name,
  via: 'sdk',
  callers: 1,
  outcome: { share, shares: [share], quorate: RATE, redis: RATE },
});

test('every row has a name of its own, and a pattern selects rows whatever their case and scale', () => {
  const all = namesOf('');
  expect(new Set(all).size).toBe(all.length);
  expect(namesOf('^http sinter', 2)).toEqual(['http SINTER, 100 members', 'http SINTER, 10,000 members']);
});

test.each(['nothing like this', '('])('the pattern %j is a usage error', (pattern) => {
  expect(() => selectGroups(pattern, 1)).toThrow('--only');
});

test('failed rows come first, and then the slowest', () => {
  const failed: RowResult = { name: 'broken', via: 'http', callers: 1, outcome: { failure: 'status 500' } };
  const results = [resultOf('fast', 0.8), resultOf('slow', 0.2), failed];
  const lines = rowTable(results).split('\n').slice(1);
  expect(lines.map((line) => line.split(/ +/, 2).join(' '))).toEqual([
    'broken FAILED:',
    'slow 0.20',
    'fast 0.80',
  ]);
  expect(summaryTable(results)).toMatch(/^sdk +0\.40 +1 of 2$/m);
});

test("the docs' headline has the geometric mean for each number of shards", () => {
  const rows = (share: number): RowResult[] => [
    resultOf('resp a', share),
    resultOf('resp b', share / 4),
    resultOf('sdk a', share),
  ];
  const summary = wideSummary({ ...wideFigures(1, rows(0.8)), ...wideFigures(4, rows(0.4)) });
  expect(summary.match(/0\.\d+/g)).toEqual(['0.40', '0.80', '0.20', '0.40']);
});
