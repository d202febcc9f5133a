/** Prints the coverage of each directory of src/, and writes the reports that show the uncovered lines. */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import coverage, { type CoverageSummary, type Totals } from 'istanbul-lib-coverage';
import reporting from 'istanbul-lib-report';
import reports from 'istanbul-reports';

import { DIRECTORY, HITS_FILE, readSources } from './probes.js';

const PERCENT_TO_EXCEED = 90;

function format({ covered, total, pct }: Totals): string {
  return `${covered}/${total} ${pct.toFixed(2).padStart(7)}%`.padStart(26);
}

/** Returns whether enough lines are covered. */
export function report(): boolean {
  const hits = readFileSync(HITS_FILE);
  const coverageMap = coverage.createCoverageMap();
  const rows = new Map<string, CoverageSummary>();
  for (const { file, statements, offset } of readSources()) {
    const directories = path.relative('.', path.dirname(file)).split(path.sep);
    if (statements.length === 0 || directories.includes('generated')) continue;
    const ofFile = coverage.createFileCoverage(file);
    statements.forEach((range, i) => {
      ofFile.statementMap[i] = range;
      ofFile.s[i] = hits.readUInt8(offset + i);
    });
    coverageMap.addFileCoverage(ofFile);
    const name = `src/${directories[1] ?? '*.ts'}`;
    rows.set(name, rows.get(name)?.merge(ofFile.toSummary()) ?? ofFile.toSummary());
  }

  const all = coverageMap.getCoverageSummary();
  console.log(`\n${'Lines'.padStart(44)}${'Statements'.padStart(26)}`);
  for (const [name, { lines, statements }] of rows.set('Total', all))
    console.log(`${name.padEnd(18)}${format(lines)}${format(statements)}`);

  const context = reporting.createContext({ dir: DIRECTORY, coverageMap });
  reports.create('text', { file: 'files.txt', maxCols: 0 }).execute(context);
  reports.create('html', { subdir: 'html' }).execute(context);
  console.log(
    '\nGenerated code is excluded. For the uncovered lines, see files.txt or html/ in build/coverage.',
  );
  const isEnough = 100 * all.lines.covered > PERCENT_TO_EXCEED * all.lines.total;
  console.log(
    `${isEnough ? 'ok' : 'FAILED'} coverage: ${all.lines.pct}% of lines; more than ${PERCENT_TO_EXCEED}% are required`,
  );
  return isEnough;
}
