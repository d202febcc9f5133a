/** The regression guard fails for a slower checkout, but not for one noisy round. */
import { describe, expect, it } from 'vitest';

import {
  describeVerdicts,
  exitCodeOf,
  checkRow,
  type RowVerdict,
} from '../../../scripts/bench/guard/verdict.js';
import { Results } from '../../../scripts/bench/results/samples.js';

const ROW = 'spread.writes.64x1';
const BOUNDS = { cpuRatioMax: 1.15, rateRatioMin: 0.75 };
/** Microseconds per command and commands per second, or null if the row was rejected in that round. */
type Round = readonly [cpuUs: number, perSecond: number] | null;

function resultsOf(rounds: readonly Round[]): Results {
  const results = new Results();
  rounds.forEach((round, number) => {
    if (round === null) return results.reject(ROW, 'a node has ended');
    const [cpuUs, perSecond] = round;
    const rest = { seconds: 1, p50Ms: 1, p99Ms: 1, clientCpuSeconds: 1, errors: 0, notes: [] };
    results.add(ROW, number, {
      ...rest,
      operations: perSecond,
      perSecond,
      serverCpuSeconds: (cpuUs * perSecond) / 1e6,
    });
  });
  return results;
}

/** The machine is half as fast in the last round. */
const BASE = resultsOf([
  [100, 1000],
  [100, 1000],
  [200, 500],
]);
const check = (...ours: Round[]): RowVerdict => checkRow(ROW, resultsOf(ours), BASE, 3, BOUNDS);

describe('the guard', () => {
  it('passes a checkout within the bounds, even if one round was noisy', () => {
    expect(exitCodeOf([check([110, 900], [300, 300], [220, 450])])).toBe(0);
  });

  it('fails a checkout that needs more CPU time, at the same rate', () => {
    const verdict = check([120, 1000], [120, 1000], [240, 500]);
    expect(exitCodeOf([check([100, 1000], [100, 1000], [200, 500]), verdict])).toBe(1);
    expect(describeVerdicts([verdict])).toMatch(/1\.20 x .* FAILED: more than 1\.15 x the CPU time/);
  });

  it('fails a checkout that waits more, with the same CPU time', () => {
    expect(check([100, 700], [100, 700], [200, 350]).problem).toBe('less than 0.75 x the rate');
  });

  it('fails when a row was not measured in most rounds, or there is no row', () => {
    expect(check([100, 1000], null, null).problem).toBe('measured in 1 of 3 rounds; a node has ended');
    expect(exitCodeOf([check(null, null, null)])).toBe(1);
    expect(exitCodeOf([])).toBe(1);
  });
});
