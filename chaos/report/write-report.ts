/** Writes a run's output directory. docs/operations/chaos.md describes each file. */
import { copyFileSync, openSync, closeSync, readdirSync, rmSync, writeFileSync, writeSync } from 'node:fs';
import path from 'node:path';

import { makeDirectory, syncFile } from '../../src/adapters/platform/index.js';

import { encodeHistory, toHistoryLine } from '../history/history-record.js';
import type { Evidence } from '../evidence.js';
import type { Report } from './report.js';
import { pausesOf, summaryOf } from './summary.js';
import { timelineOf } from './timeline.js';

const LINES_AT_ONCE = 10_000;

export function writeReport(directory: string, run: Evidence, report: Report): void {
  const inDirectory = (name: string): string => path.join(directory, name);
  const files: string[] = [];
  const newFile = (name: string): string => {
    files.push(inDirectory(name));
    return inDirectory(name);
  };
  makeDirectory(inDirectory('logs'));
  // Delete the node logs of an earlier run, which may have had more nodes. Keep other files, which belong to the user.
  for (const name of readdirSync(inDirectory('logs')))
    if (/^node-\d+\.log$/.test(name)) rmSync(inDirectory(`logs/${name}`));
  const details = report.checks.flatMap(({ name, problems }) =>
    problems.filter((problem) => problem.includes('\n')).map((problem) => `\n${name}: ${problem}`),
  );
  writeFileSync(
    newFile('summary.txt'),
    `${[...summaryOf(report), '', ...pausesOf(report), ...details].join('\n')}\n`,
  );
  writeFileSync(newFile('timeline.html'), timelineOf(report));
  const verdict = { ...report.verdict, checks: report.checks };
  writeFileSync(newFile('verdict.json'), `${JSON.stringify(verdict, null, 2)}\n`);
  writeFileSync(newFile('faults.json'), `${JSON.stringify(report.faults, null, 2)}\n`);
  writeHistory(newFile('history.jsonl'), run);
  for (const [i, file] of run.logFiles.entries()) copyFileSync(file, newFile(`logs/node-${i + 1}.log`));
  for (const file of files) syncFile(file);
}

/** Writes in chunks, because a long run's history exceeds the maximum string length. */
function writeHistory(file: string, { history, evictions }: Evidence): void {
  const operations = [...history.operations, ...evictions];
  const fd = openSync(file, 'w');
  try {
    for (let from = 0; from < operations.length; from += LINES_AT_ONCE) {
      const page = operations.slice(from, from + LINES_AT_ONCE);
      writeSync(fd, encodeHistory(page.map((operation) => toHistoryLine(operation))));
    }
  } finally {
    closeSync(fd);
  }
}
