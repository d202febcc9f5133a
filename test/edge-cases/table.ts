/**
 * Parses docs/internals/edge-cases.md. Its tables are the only list of edge cases. Each row has the required behavior,
 * and either the test files or `later: FEATURE`. Invariant: every number from 1 to the highest has exactly one row,
 * or is listed as retired.
 */

export interface CaseRow {
  readonly number: number;
  /** The required behavior. */
  readonly what: string;
  /** Test files relative to `test/`, without `.test.ts`. Empty for a `later` row. */
  readonly files: readonly string[];
  /** The feature that will add the tests, or null if the row is already covered. */
  readonly later: string | null;
}

export interface CaseTable {
  readonly rows: readonly CaseRow[];
  readonly problems: readonly string[];
}

const ROW = /^\| *E(\d+) *\|(.*)\|(.*)\|$/;
const LATER = /^later: (\S.*)$/;
const RETIRED = /^Retired numbers: (.*)$/m;
const FILE = /^`([^`]+)`$/;

export function readTable(text: string): CaseTable {
  const rows = new Map<number, CaseRow>();
  const problems: string[] = [];
  for (const [i, line] of text.split('\n').entries()) {
    // A line with a number in its first cell must parse as a row, so that a typo can't hide an edge case.
    if (!/^\| *E?\d/.test(line)) continue;
    const match = ROW.exec(line.trimEnd());
    const row = match === null ? null : readRow(match);
    if (row === null)
      problems.push(`line ${i + 1} is not a valid row: | E<number> | what must hold | files or later |`);
    else if (rows.has(row.number)) problems.push(`E${row.number} has two rows`);
    else rows.set(row.number, row);
  }
  const last = Math.max(0, ...rows.keys());
  if (last === 0) problems.push('there are no rows');
  const retired: readonly string[] = RETIRED.exec(text)?.[1]?.match(/E\d+/g) ?? [];
  for (let number = 1; number <= last; number++) {
    if (rows.has(number) === retired.includes(`E${number}`))
      problems.push(`E${number} ${rows.has(number) ? 'is retired, but has a row' : 'has no row'}`);
  }
  return { rows: [...rows.values()].sort((a, b) => a.number - b.number), problems };
}

function readRow(match: RegExpExecArray): CaseRow | null {
  const [number, what, last] = [Number(match[1]), match[2]?.trim() ?? '', match[3]?.trim() ?? ''];
  if (what === '') return null;
  const later = LATER.exec(last)?.[1] ?? null;
  if (later !== null) return { number, what, files: [], later };
  const files = last.split(',').map((cell) => FILE.exec(cell.trim())?.[1]);
  return files.includes(undefined) ? null : { number, what, files: files as string[], later: null };
}

/** Returns the page with each covered row's files replaced by the result of `filesOf`. Other lines are unchanged. */
export function withFiles(text: string, filesOf: (number: number) => readonly string[]): string {
  return text
    .split('\n')
    .map((line) => {
      const match = ROW.exec(line.trimEnd());
      const row = match === null ? null : readRow(match);
      if (row === null || row.later !== null) return line;
      const files = filesOf(row.number);
      if (files.length === 0) return line; // marked as covered but has no tests, so a person must decide
      return `| E${row.number} | ${row.what} | ${files.map((file) => `\`${file}\``).join(', ')} |`;
    })
    .join('\n');
}
