/** Verdicts against the targets, and the report. Missed, missing and rejected results must be shown as such. */
import { describe, expect, it } from 'vitest';

import { align, peerOf, perOperationUs, rowTable } from '../../../scripts/bench/results/report.js';
import { floorTables, programTables } from '../../../scripts/bench/results/figure-tables.js';
import { PROGRAM_NAMES, programFiguresOf, SETUPS } from '../../../scripts/bench/results/program-figures.js';
import { selectPrograms } from '../../../scripts/bench/programs/measure.js';
import { ROWS } from '../../../scripts/bench/results/rows.js';
import type { Row } from '../../../scripts/bench/results/rows.js';
import { Results } from '../../../scripts/bench/results/samples.js';
import type { Sample } from '../../../scripts/bench/results/samples.js';
import { figuresOf, checkTargets, TARGET_ROW_SETS, TARGETS } from '../../../scripts/bench/results/targets.js';
import type { Verdict } from '../../../scripts/bench/results/targets.js';
import { ycsbFiguresOf, ycsbTables } from '../../../scripts/bench/results/ycsb-figures.js';

function sample(perSecond: number, more: Partial<Sample> = {}): Sample {
  const figures = {
    operations: 1000,
    seconds: 1,
    p50Ms: 1,
    p99Ms: 2,
    clientCpuSeconds: 0.5,
    serverCpuSeconds: 2,
  };
  return { ...figures, perSecond, errors: 0, notes: [], ...more };
}

function row(id: string): Row {
  const found = ROWS.find((candidate) => candidate.id === id);
  if (found === undefined) throw new Error(`no row ${id}`);
  return found;
}

function verdict(results: Results, figure: string): Verdict | undefined {
  return checkTargets(figuresOf(results)).find((candidate) => candidate.figure === figure);
}

describe('a target', () => {
  it.each([
    [749, 'missed'],
    [750, 'reached'],
    [899, 'reached'],
    [900, 'goal reached'],
  ])('for a rate is evaluated against the floor: %i of 1000', (ours, state) => {
    const results = new Results();
    results.add('leader.writes.64x1', 0, sample(ours));
    results.add('floor.writes.64x1', 0, sample(1000));
    expect(verdict(results, 'leader.writes.64x1/floor')?.state).toBe(state);
  });

  it.each([
    [2.7, 'missed'],
    [2.6, 'reached'],
  ])('for a latency is an upper limit: a p99 of %f ms', (p99Ms, state) => {
    const results = new Results();
    results.add('node.mix.5000-per-second', 0, sample(1, { p99Ms }));
    results.add('floor.mix.5000-per-second', 0, sample(1, { p99Ms: 2 }));
    expect(verdict(results, 'node.mix.5000-per-second.p99/floor')?.state).toBe(state);
  });

  it('pairs the two sides within rounds', () => {
    const results = new Results();
    for (const [round, rate] of [10, 30, 80].entries()) results.add('node.reads.64x1', round, sample(rate));
    for (const [round, rate] of [20, 200, 100].entries())
      results.add('floor.reads.64x1', round, sample(rate));
    expect(verdict(results, 'node.reads.64x1/floor')?.measured).toBe(0.5);
  });

  it('is not measured without the floor', () => {
    const results = new Results();
    results.add('node.writes.64x1', 0, sample(1000));
    expect(verdict(results, 'node.writes.64x1/floor')?.state).toBe('not measured');
  });

  it('gets its figure from the suite targets or programs, or else from the suite zones or fill', () => {
    const results = new Results();
    for (const { id } of TARGET_ROW_SETS.flat()) results.add(id, 0, sample(1000));
    for (const setup of SETUPS)
      for (const program of PROGRAM_NAMES) results.add(`${setup}.${program}`, 0, sample(1000));
    for (const id of ['sdk.ycsb-b.fast', 'sdk.ycsb-b.slow', 'sdk.ycsb-c.fast'])
      results.add(id, 0, sample(1000, { reads: { p50Ms: 1, p99Ms: 2 } }));
    const figures = { ...figuresOf(results), ...programFiguresOf(results), ...ycsbFiguresOf(results) };
    const missing = TARGETS.filter(({ figure }) => !(figure in figures)).map(({ figure }) => figure);
    expect(missing).toEqual([
      'lease.lone-read/redis',
      'lease.lone-write/quorum',
      'fill.written',
      'fill.compacted',
      'fill.rate/small',
      'restart.cpu/redis',
      'memory.per-key',
    ]);
    expect(floorTables(figures) + programTables(figures)).not.toContain('| - |');
  });
});

describe('the rows of real programs', () => {
  it('show the ratio to Redis, and the CPU time of each replica', () => {
    const results = new Results();
    results.add('redis.bullmq', 0, sample(4000, { serverCpuSeconds: 0.25 }));
    results.add('cluster.bullmq', 0, sample(1000, { serverCpuSeconds: 2, leaderCpuSeconds: 0.8 }));
    const tables = programTables(programFiguresOf(results));
    expect(tables).toContain('| BullMQ job | 4,000 | - | - | - | 0.25 x |');
    expect(tables).toContain('| BullMQ job | 250 | - | - | - | 8.00 x | 800 | 600 |');
  });

  it("don't show Quorate ahead if it is behind in most rounds", () => {
    const results = new Results();
    for (const [round, rate] of [1000, 1873, 3000].entries())
      results.add('redis.sidekiq', round, sample(rate));
    for (const [round, rate] of [880, 1920, 2400].entries())
      results.add('single.sidekiq', round, sample(rate));
    expect(programTables(programFiguresOf(results))).toContain(
      '| Sidekiq job | 1,873 | - | 0.88 x | - | - |',
    );
  });

  it('are selected by setup and by program', () => {
    expect(selectPrograms('bullmq', SETUPS)).toEqual({ setups: SETUPS, programs: ['bullmq'] });
    expect(selectPrograms('single', SETUPS)).toEqual({ setups: ['single'], programs: PROGRAM_NAMES });
    expect(() => selectPrograms('redis', ['single'])).toThrow('"redis" is not one of single, bullmq');
  });
});

describe('the table of rows', () => {
  it('shows median, spread, ratio and CPU of each operation', () => {
    const results = new Results();
    for (const [round, rate] of [3000, 5000, 4000].entries()) {
      results.add('map.writes.64x1', round, sample(rate));
      results.add('etcd.writes.64x1', round, sample(2000));
    }
    const table = rowTable([row('map.writes.64x1')], results);
    expect(table).toContain('4,000 (3,000 to 5,000)');
    expect(table).toContain('2.00 x etcd');
    expect(table).toMatch(/ 500 +2,000$/m);
  });

  it('shows the ratio to the floor first', () => {
    const results = new Results();
    results.add('node.writes.64x1', 0, sample(1000));
    results.add('floor.writes.64x1', 0, sample(4000));
    results.add('etcd.writes.64x1', 0, sample(500));
    expect(rowTable([row('node.writes.64x1')], results)).toContain('0.25 x floor, 2.00 x etcd');
  });

  it('shows what was rejected and why, next to what was measured', () => {
    const results = new Results();
    results.reject('map.reads.64x1', 'not linearizable: 0 of 10 reads');
    results.add('map.writes.64x1', 0, sample(1, { notes: ['the target rate was not reached'] }));
    const table = rowTable([row('map.reads.64x1'), row('map.writes.64x1')], results);
    expect(table).toContain('map.reads.64x1: not linearizable: 0 of 10 reads');
    expect(table).toContain('map.writes.64x1: the target rate was not reached');
    expect(rowTable([row('map.reads.64x1')], new Results())).toBe('Nothing was measured.');
  });

  it('shows a single figure with its unit', () => {
    const results = new Results();
    results.add(
      'idle.1000-shards',
      0,
      sample(0, { operations: 0, figure: { value: 2.5, unit: '% of a core' } }),
    );
    expect(rowTable([row('idle.1000-shards')], results)).toContain('2.50 % of a core (2.50 to 2.50)');
  });

  it('compares pipelined rows with the same number of clients for etcd, which cannot pipeline', () => {
    expect(peerOf(row('node.reads.64x16'))).toBe('etcd.reads.64x1');
    expect(peerOf(row('single.writes.50x16'))).toBe('redis.writes.50x16');
    expect(peerOf(row('etcd.reads.64x1'))).toBeNull();
    expect(perOperationUs(2, sample(1))).toBe(2000);
  });

  it('pads columns and leaves no trailing spaces', () => {
    expect(
      align([
        ['a', 'bb', ''],
        ['ccc', 'd', 'e'],
      ]),
    ).toBe('a    bb\nccc  d   e');
  });
});

it('the ycsb suite pairs its ratios by round, and shows reads and writes apart', () => {
  const results = new Results();
  const add = (id: string, round: number, perSecond: number, readMs: number, more = {}): void =>
    results.add(id, round, sample(perSecond, { reads: { p50Ms: readMs, p99Ms: 9 }, ...more }));
  const writes = { p50Ms: 12, p99Ms: 30 };
  add('sdk.ycsb-c.fast', 0, 1000, 1);
  add('sdk.ycsb-c.fast', 1, 3000, 1);
  add('sdk.ycsb-b.fast', 0, 600, 2, { writes });
  add('sdk.ycsb-b.slow', 0, 200, 3, { writes });
  const figures = ycsbFiguresOf(results);
  expect(figures).toMatchObject({ 'sdk.ycsb-b/ycsb-c': 0.6, 'sdk.ycsb-b.slow.read-p50/fast': 1.5 });
  const [fast, slow] = ycsbTables(figures).split('Slow disk');
  expect(fast).toContain('| C: only reads | Quorate, SDK | 2,000 | 1.00 | 9.00 |  |  |');
  expect(slow).toContain('| B: 5% writes | Quorate, SDK | 200 | 3.00 | 9.00 | 12.00 | 30.00 |');
});
