/** The tables of docs/reference/benchmarks.md. */
import { copyFileSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';

import type { Conditions } from '../../../scripts/bench/processes/machine.js';
import {
  benchmarksPage,
  docsRows,
  docsTable,
  saveFigures,
  saveSizing,
} from '../../../scripts/bench/results/docs-table.js';
import { parseOptions } from '../../../scripts/bench/options.js';
import { ROWS, selectRows } from '../../../scripts/bench/results/rows.js';

it('has at most 25 lines, each with a command that measures it and its peer', () => {
  const lines = docsTable({ conditions: 'today', rows: {} }).split('\n');
  const commands = lines.flatMap((line) => /`--only (\S+)`/.exec(line)?.[1] ?? []);
  expect(lines.length).toBeLessThan(25);
  expect(commands.length).toBeGreaterThan(10);
  const measured = commands.flatMap((command) => {
    const selection = selectRows(ROWS, command.split(','));
    return selection.ok ? selection.rows : [];
  });
  expect(new Set(measured)).toEqual(new Set(docsRows()));
});

it('shows the ratio beside both figures', () => {
  const rows = { 'map.writes.1x1': { figure: '375', ratio: 1.1 }, 'etcd.writes.1x1': { figure: '367' } };
  expect(docsTable({ conditions: 'today', rows })).toContain('| writes, 1 client | 375 | 367 |  | 1.10 x |');
});

it('keeps the figures of other commands when one is measured again', () => {
  const root = mkdtempSync(path.join(os.tmpdir(), 'quorate-docs-'));
  onTestFinished(() => rmSync(root, { recursive: true }));
  for (const directory of ['docs/benchmarks', 'docs/operations', 'docs/reference'])
    mkdirSync(path.join(root, directory), { recursive: true });
  for (const file of [
    'docs/reference/benchmarks.md',
    'docs/operations/sizing.md',
    'docs/benchmarks/newest.json',
  ])
    copyFileSync(file, path.join(root, file));
  for (const name of ['targets', 'sizing'])
    writeFileSync(path.join(root, `docs/benchmarks/${name}.json`), '{}');
  const conditions = { date: '2030-01-02', commit: 'abc', node: 'v20.1.0', redis: '7.0' } as Conditions;
  saveFigures(root, 'targets', conditions, { 'node.writes.64x1': 1 });
  saveFigures(root, 'fill --only counts', conditions, { 'fill.written': 3.6 });
  saveFigures(root, 'targets', conditions, { 'node.writes.64x1': 12_000, 'node.writes.64x1/floor': 0.5 });
  const page = readFileSync(path.join(root, 'docs/reference/benchmarks.md'), 'utf8');
  expect(page).toContain('| writes, 64 clients | 12,000 | 0.50 | - |');
  expect(page).toContain('| 3.60 | at most 3.5 | 2 | missed |');
  expect(page).toContain('`npm run bench -- fill --only counts`: 2030-01-02, commit abc');
  saveSizing(root, 'expiry', 2, conditions, { keys: 1000, writing: 3, expiring: 1 });
  expect(benchmarksPage(root)).toBe(page);
  const guide = readFileSync(path.join(root, 'docs/operations/sizing.md'), 'utf8');
  expect(guide).toContain('| Removing them | 1.0 |');
  expect(guide).toContain('`npm run bench -- sizing --only expiry --scale 2`: 2030-01-02, commit abc');
});

it('is fully measured', () => {
  expect(parseOptions(['--docs']).ok).toBe(true);
  expect(parseOptions(['--docs', '--quick']).ok).toBe(false);
  expect(parseOptions(['--docs', '--only', 'map']).ok).toBe(false);
});
