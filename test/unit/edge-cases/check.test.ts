/** The edge case list is checked against the tests. On small pages with fake tests, every mismatch is reported. */
import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { check, numbersOfTitle, type FoundTest, type TestState } from '../../edge-cases/check.js';
import { readTable, withFiles } from '../../edge-cases/table.js';

const PAGE = `# Edge cases

| number | what must hold | tests |
|---|---|---|
| E1 | one thing | \`unit/a\`, \`unit/b\` |
| E2 | another | later: sessions |
| E3 | a third | \`unit/c\` |
`;

function found(title: string, file: string, state: TestState = 'passed', note = ''): FoundTest {
  return { file, titles: ['a describe', title], state, note };
}

const GOOD = [found('E1 holds', 'unit/a'), found('E1 holds too', 'unit/b'), found('E3 holds', 'unit/c')];
const RUN = { only: null, isRun: true };

function verdictOf(tests: readonly FoundTest[], page = PAGE, options: Parameters<typeof check>[2] = RUN) {
  return check(readTable(page), tests, options);
}

describe('names', () => {
  it.each([
    ['E67 a second process', [67]],
    ['E113: an event loop', [113]],
    ['R2 R3 E61 power lost', [61]],
    ['E2 E3, E5: all of them', [2, 3, 5]],
    ['a seed of E67', []],
    ['E67', [67]],
    ['Every one', []],
    ['e67 lower case', []],
  ])('%j has the numbers %j', (title, numbers) => {
    expect(numbersOfTitle(title)).toEqual(numbers);
  });
});

describe('the page', () => {
  it('is read row by row', () => {
    expect(readTable(PAGE)).toEqual({
      rows: [
        { number: 1, what: 'one thing', files: ['unit/a', 'unit/b'], later: null },
        { number: 2, what: 'another', files: [], later: 'sessions' },
        { number: 3, what: 'a third', files: ['unit/c'], later: null },
      ],
      problems: [],
    });
  });

  it.each([
    ['| E1 | one thing | `unit/a` |\n| E3 | a third | `unit/c` |', 'E2 has no row'],
    ['Retired numbers: E2.\n| E1 | one | `unit/a` |\n| E4 | four | `unit/c` |', 'E3 has no row'],
    ['Retired numbers: E1.\n| E1 | one thing | `unit/a` |', 'E1 is retired, but has a row'],
    ['| E1 | one thing | `unit/a` |\n| E1 | again | `unit/c` |', 'E1 has two rows'],
    ['| E1 | one thing | unit/a |', 'line 1 is not a valid row'],
    ['| E1 | one thing | later: |', 'line 1 is not a valid row'],
    ['| E1 |  | `unit/a` |', 'line 1 is not a valid row'],
    ['| 1 | one thing | `unit/a` |', 'line 1 is not a valid row'],
    ['# nothing here', 'there are no rows'],
  ])('%j is reported: %s', (page, problem) => {
    expect(readTable(page).problems.join('\n')).toContain(problem);
  });

  it('gets the names of the files that have the tests, and nothing else is touched', () => {
    const updated = withFiles(PAGE, (number) => (number === 1 ? ['unit/x'] : []));
    expect(updated).toBe(PAGE.replace('`unit/a`, `unit/b`', '`unit/x`'));
  });

  it('in docs/ has a row for every number, and each states what must hold', () => {
    const table = readTable(
      readFileSync(new URL('../../../docs/internals/edge-cases.md', import.meta.url), 'utf8'),
    );
    expect(table.problems).toEqual([]);
    expect(table.rows.length).toBeGreaterThanOrEqual(126);
  });
});

describe('a verdict', () => {
  it('passes when every covered row has passing tests, and later rows have none', () => {
    const verdict = verdictOf(GOOD);
    expect(verdict.problems).toEqual([]);
    expect(verdict.ok).toBe(true);
    expect(verdict.cases.map(({ number, state }) => [number, state])).toEqual([
      [1, 'passed'],
      [2, 'later: sessions'],
      [3, 'passed'],
    ]);
    expect(verdict.cases[0]?.tests.map((test) => test.name)).toEqual([
      'a describe > E1 holds',
      'a describe > E1 holds too',
    ]);
  });

  it.each([
    ['a failure', [...GOOD, found('E1 fails', 'unit/a', 'failed')], 'E1 failed', 'failed'],
    ['a test that did not run', [...GOOD, found('E1 x', 'unit/a', 'not run')], 'E1 did not run', 'not run'],
    ['a skip without a reason', [...GOOD, found('E1 x', 'unit/a', 'skipped')], 'E1 did not run', 'not run'],
    ['no test at all', GOOD.slice(2), 'E1 is marked as covered, but no test has its number', 'not run'],
    ['a stale file', GOOD.slice(1), 'E1: unit/a has no test for it', 'passed'],
    ['a file not named', [...GOOD, found('E1 x', 'unit/d')], 'E1: unit/d has a test for it', 'passed'],
  ])('fails with %s', (_, tests, problem, state) => {
    const verdict = verdictOf(tests);
    expect(verdict.ok).toBe(false);
    expect(verdict.problems.join('\n')).toContain(problem);
    expect(verdict.cases[0]?.state).toBe(state);
  });

  it('fails for a test of a later row, and for a number without a row', () => {
    expect(verdictOf([...GOOD, found('E2 x', 'unit/d')]).problems).toEqual([
      'E2 is marked as later, but unit/d has a test for it',
    ]);
    expect(verdictOf([...GOOD, found('E9 x', 'unit/d')]).problems).toEqual(['E9 has no row']);
  });

  it("passes and gives the reason when all of a row's tests were skipped with a reason", () => {
    const tests = [...GOOD.slice(0, 2), found('E3 x', 'unit/c', 'skipped', 'strace is not installed')];
    const verdict = verdictOf(tests);
    expect(verdict.ok).toBe(true);
    expect(verdict.cases[2]?.state).toBe('skipped: strace is not installed');
    const some = verdictOf([...GOOD, found('E3 x', 'unit/c', 'skipped', 'no strace')]);
    expect(some.cases[2]?.state).toBe('passed');
  });

  it('for selected numbers checks only those', () => {
    const verdict = verdictOf([found('E3 x', 'unit/c')], PAGE, { only: [3], isRun: true });
    expect(verdict.ok).toBe(true);
    expect(verdict.cases.map(({ number }) => number)).toEqual([3]);
    expect(verdictOf([], PAGE, { only: [77], isRun: true }).problems).toEqual(['E77 has no row']);
  });

  it('for a listing ignores tests that did not run, but still checks the page against the tests', () => {
    const listed = GOOD.map((test): FoundTest => ({ ...test, state: 'not run' }));
    expect(verdictOf(listed, PAGE, { only: null, isRun: false }).ok).toBe(true);
    expect(verdictOf(listed.slice(1), PAGE, { only: null, isRun: false }).ok).toBe(false);
  });
});
