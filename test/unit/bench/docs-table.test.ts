/** The tables of docs/reference/benchmarks.md. */
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';

import type { Conditions } from '../../../scripts/bench/processes/machine.js';
import {
  docsRows,
  docsTable,
  MEASURED_PAGES,
  saveExperiment,
  saveFigures,
  saveScaleOut,
  saveSizing,
} from '../../../scripts/bench/results/docs-table.js';
import { DEFAULT_OPTIONS, parseOptions } from '../../../scripts/bench/options.js';
import { EMPTY_SAMPLE, Results } from '../../../scripts/bench/results/samples.js';
import { WORKLOAD_NAMES } from '../../../scripts/bench/scale-out/workloads.js';
import { isComplete } from '../../../scripts/bench/suites/compare.js';

function copyOfPages(): string {
  const root = mkdtempSync(path.join(os.tmpdir(), 'quorate-docs-'));
  onTestFinished(() => rmSync(root, { recursive: true }));
  for (const file of ['docs/benchmarks', ...Object.keys(MEASURED_PAGES)])
    cpSync(file, path.join(root, file), { recursive: true });
  return root;
}

it("shows the paired ratio, and not the other system's figure", () => {
  const rows = { 'map.writes.1x1': { figure: '375', ratio: 0.9 }, 'etcd.writes.1x1': { figure: '367' } };
  const text = docsTable({ conditions: 'today', rows });
  expect(text).toContain('| writes, 1 client, cluster mode | 375 | 0.90 x etcd |');
  expect(text).not.toContain('367');
});

it('accepts a run only if every row has a result in most rounds', () => {
  const results = new Results();
  for (const round of [0, 1, 2]) {
    expect(isComplete(docsRows().slice(0, 1), results, DEFAULT_OPTIONS)).toBe(false);
    for (const { id } of docsRows()) results.add(id, round, EMPTY_SAMPLE);
  }
  expect(isComplete(docsRows(), results, DEFAULT_OPTIONS)).toBe(true);
});

it('writes the queue experiment to the README and the benchmarks page', () => {
  const root = copyOfPages();
  const run = { fault: 'kill', faults: 7, acknowledged: 5000, repeated: 3 };
  saveExperiment(root, [
    { ...run, system: 'quorate', lost: 1, repeated: 2 },
    { ...run, system: 'redis', lost: 1234 },
  ]);
  const read = (page: string): string => readFileSync(path.join(root, page), 'utf8');
  expect(read('README.md')).toContain(
    'its proxy lost 1 and repeated 2. Redis with Sentinel and fsync lost 1,234 and repeated 3.',
  );
  expect(read('docs/reference/benchmarks.md')).toContain(
    '| `kill -9`, 7 times | Redis | 5,000 | **1,234** | 3 |',
  );
});

it('writes a new measurement of local reads to the README', () => {
  const root = copyOfPages();
  const conditions = { date: '2030-01-02', commit: 'abc', node: 'v20.1.0', redis: '7.0' } as Conditions;
  saveFigures(root, 'zones', conditions, {
    'lease.read.follower.far-ms': 0.5,
    'quorum.read.follower.far-ms': 30,
  });
  expect(readFileSync(path.join(root, 'README.md'), 'utf8')).toMatch(
    /0\.50 ms with\s+`--reads lease`, and in 30\.00 ms/,
  );
});

it('replaces one scale-out measurement, in the table and in the chart', () => {
  const root = copyOfPages();
  const counts = { messages: 77.7, bytes: 5000, writes: 1, entries: 1, fsyncs: 2 };
  const busiest = { ...counts, bytes: 1.5 };
  const measured = { workload: 'queues', nodes: 48, total: counts, busiest, conditions: 'today' };
  saveScaleOut(root, 'simulator', measured, WORKLOAD_NAMES);
  const page = readFileSync(path.join(root, 'docs/reference/benchmarks.md'), 'utf8');
  expect(page).toMatch(/^\| `queues` \| [\d.]+ \| [\d.]+ \| 77\.7 \| 5,000 \(1\.5\) \| 2\.00 \|$/m);
  expect(page).toContain('`npm run bench -- scale-out --only simulator`: today.');
  expect(readFileSync(path.join(root, 'docs/benchmarks/scale-out.svg'), 'utf8')).toContain('>77.7<');
});

it('keeps the figures of other commands when one is measured again', () => {
  const root = copyOfPages();
  for (const name of ['targets', 'sizing'])
    writeFileSync(path.join(root, `docs/benchmarks/${name}.json`), '{}');
  const conditions = { date: '2030-01-02', commit: 'abc', node: 'v20.1.0', redis: '7.0' } as Conditions;
  saveFigures(root, 'targets', conditions, { 'node.writes.64x1': 1 });
  saveFigures(root, 'fill', conditions, { 'fill.written': 3.6 });
  saveFigures(root, 'targets', conditions, { 'node.writes.64x1': 12_000, 'node.writes.64x1/floor': 0.5 });
  const page = readFileSync(path.join(root, 'docs/reference/benchmarks.md'), 'utf8');
  expect(page).toContain('| writes, 64 clients | 12,000 | 0.50 | - |');
  expect(page).toContain('| fill: bytes written per byte of log | at most 3.5 |');
  expect(page).not.toContain('rate / floor');
  expect(page).toContain('`npm run bench -- fill`: 2030-01-02, commit abc');
  saveSizing(root, 'expiry', 2, conditions, { keys: 1000, writing: 3, expiring: 1 });
  expect(readFileSync(path.join(root, 'docs/reference/benchmarks.md'), 'utf8')).toBe(page);
  const guide = readFileSync(path.join(root, 'docs/operations/sizing.md'), 'utf8');
  expect(guide).toContain('| Removing them | 1.0 |');
  expect(guide).toContain('`npm run bench -- sizing --only expiry --scale 2`: 2030-01-02, commit abc');
});

it('is fully measured', () => {
  expect(parseOptions(['--docs']).ok).toBe(true);
  expect(parseOptions(['--docs', '--quick']).ok).toBe(false);
  expect(parseOptions(['--docs', '--only', 'map']).ok).toBe(false);
});
