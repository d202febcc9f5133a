/**
 * Computes a verdict for each edge case from the table rows and the tests. It reports a covered row without a test, a
 * `later` row with a test, and a wrong file name, so that the table stays accurate. Pure.
 */
import type { CaseRow, CaseTable } from './table.js';

export type TestState = 'passed' | 'failed' | 'skipped' | 'not run';

export interface FoundTest {
  /** The path relative to `test/`, without `.test.ts`. */
  readonly file: string;
  /** The titles of the enclosing `describe` blocks, and the test's own title. */
  readonly titles: readonly string[];
  readonly state: TestState;
  /** Why the test was skipped, or empty if it gave no reason. */
  readonly note: string;
}

export type CaseState = 'passed' | 'failed' | 'not run' | `skipped: ${string}` | `later: ${string}`;

export interface CaseReport {
  readonly number: number;
  readonly what: string;
  readonly state: CaseState;
  readonly tests: readonly { name: string; file: string; state: TestState; note: string }[];
}

export interface Verdict {
  readonly cases: readonly CaseReport[];
  readonly problems: readonly string[];
  /** True if every required test ran and passed, and the page is accurate. */
  readonly ok: boolean;
}

/**
 * The edge case numbers at the start of a title: `E67 …`, `E18 E25: …`, or after row numbers from formats.md, `R2 R3
 * E61 …`.
 */
export function numbersOfTitle(title: string): number[] {
  const numbers: number[] = [];
  for (const word of title.split(' ')) {
    const match = /^([A-Z]+)(\d+)[:,]?$/.exec(word);
    if (match === null) break;
    if (match[1] === 'E') numbers.push(Number(match[2]));
  }
  return numbers;
}

export function numbersOfTest(test: Pick<FoundTest, 'titles'>): number[] {
  return [...new Set(test.titles.flatMap(numbersOfTitle))];
}

/**
 * `only` selects edge case numbers, or all of them if null. If `isRun` is false, only the page is checked, and test
 * results are ignored.
 */
export function check(
  table: CaseTable,
  tests: readonly FoundTest[],
  options: { readonly only: readonly number[] | null; readonly isRun: boolean },
): Verdict {
  const { only, isRun } = options;
  const byNumber = new Map<number, FoundTest[]>();
  for (const test of tests) {
    for (const number of numbersOfTest(test)) {
      const list = byNumber.get(number);
      if (list) list.push(test);
      else byNumber.set(number, [test]);
    }
  }
  const isAsked = (number: number): boolean => only === null || only.includes(number);
  const problems = [...table.problems];
  const known = new Set(table.rows.map((row) => row.number));
  for (const number of [...byNumber.keys(), ...(only ?? [])]) {
    if (!known.has(number) && isAsked(number)) problems.push(`E${number} has no row`);
  }
  const cases: CaseReport[] = [];
  for (const row of table.rows) {
    if (!isAsked(row.number)) continue;
    const found = byNumber.get(row.number) ?? [];
    problems.push(...problemsOf(row, found));
    const state = row.later !== null ? (`later: ${row.later}` as const) : stateOf(found);
    if (isRun && state === 'failed') problems.push(`E${row.number} failed`);
    if (isRun && state === 'not run' && found.length > 0) problems.push(`E${row.number} did not run`);
    cases.push({ number: row.number, what: row.what, state, tests: found.map(asReported) });
  }
  return { cases, problems: [...new Set(problems)], ok: problems.length === 0 };
}

function problemsOf(row: CaseRow, found: readonly FoundTest[]): string[] {
  if (row.later !== null) {
    return found.length === 0
      ? []
      : [`E${row.number} is marked as later, but ${found[0]?.file} has a test for it`];
  }
  if (found.length === 0) return [`E${row.number} is marked as covered, but no test has its number`];
  const files = filesOf(found);
  return [
    ...row.files
      .filter((file) => !files.includes(file))
      .map((file) => `E${row.number}: ${file} has no test for it`),
    ...files
      .filter((file) => !row.files.includes(file))
      .map((file) => `E${row.number}: ${file} has a test for it but isn't listed (--update adds it)`),
  ];
}

export function filesOf(tests: readonly FoundTest[]): string[] {
  return [...new Set(tests.map((test) => test.file))].sort();
}

/**
 * An edge case has the worst state among its tests, and is skipped only if none of them ran. A skip without a reason
 * counts as not run.
 */
function stateOf(tests: readonly FoundTest[]): CaseState {
  if (tests.some((test) => test.state === 'failed')) return 'failed';
  const isMissing = (test: FoundTest): boolean =>
    test.state === 'not run' || (test.state === 'skipped' && test.note === '');
  if (tests.length === 0 || tests.some(isMissing)) return 'not run';
  const skipped = tests.find((test) => test.state === 'skipped');
  return skipped !== undefined && tests.every((test) => test.state === 'skipped')
    ? `skipped: ${skipped.note}`
    : 'passed';
}

function asReported(test: FoundTest): CaseReport['tests'][number] {
  return { name: test.titles.join(' > '), file: test.file, state: test.state, note: test.note };
}
