/**
 * Checks that the edge case page matches the test titles, by reading the test sources without running them. This is a
 * cheap version of `npm run check -- edge-cases --list`, which immediately catches an edge case that lost its test.
 */
import { readdirSync, readFileSync, statSync } from 'node:fs';
import path from 'node:path';
import { expect, test } from 'vitest';

import { check, numbersOfTitle, type FoundTest } from '../edge-cases/check.js';
import { shortFile } from '../edge-cases/reporter.js';
import { readTable } from '../edge-cases/table.js';

const root = path.resolve(import.meta.dirname, '..', '..');
/** Test files whose titles are generated at load time, and the files that those titles come from. */
const TITLES_ELSEWHERE: Readonly<Record<string, string>> = {
  'conformance/ordered-store': 'test/conformance/ordered-store.ts',
  'conformance/peer-network': 'test/conformance/peer-network.ts',
  'unit/server/api/resp/recorded-replies': 'test/data/resp',
  'unit/replication/raft/scripts': 'test/data/raft',
};
/** A string or script heading that starts with edge case numbers: `'E67 …`, `# E18 E25: …`, `== E94 …`. */
const TITLE = /(?:['"`]|^# |^== )((?:[A-Z]+\d+[:,]? )+)/gm;
/** These files test the edge case tooling, and are full of strings that look like titles. */
const ABOUT_PAGES: readonly string[] = ['structure/edge-cases', 'unit/edge-cases/check'];

function filesBelow(directory: string): string[] {
  return readdirSync(directory, { recursive: true, encoding: 'utf8' }).map((name) =>
    path.join(directory, name),
  );
}

/** Returns the files in a directory, or just the file if `place` is a file. */
function filesAt(place: string): string[] {
  return statSync(place).isFile() ? [place] : filesBelow(place);
}

function titlesIn(file: string): string[] {
  return [...readFileSync(file, 'utf8').matchAll(TITLE)].map((match) => match[1] ?? '');
}

function foundTests(): FoundTest[] {
  const found: FoundTest[] = [];
  for (const file of filesBelow(path.join(root, 'test')).filter((name) => name.endsWith('.test.ts'))) {
    const short = shortFile(path.relative(root, file));
    if (ABOUT_PAGES.includes(short)) continue;
    const elsewhere = TITLES_ELSEWHERE[short];
    const sources = elsewhere === undefined ? [file] : [file, ...filesAt(path.join(root, elsewhere))];
    for (const title of sources.flatMap(titlesIn)) {
      if (numbersOfTitle(title).length === 0) continue;
      found.push({ file: short, titles: [title], state: 'not run', note: '' });
    }
  }
  return found;
}

const page = (): string => readFileSync(path.join(root, 'docs', 'internals', 'edge-cases.md'), 'utf8');

test('every edge case has tests in the files that its row lists, and every numbered test has a row', () => {
  const verdict = check(readTable(page()), foundTests(), { only: null, isRun: false });
  expect(verdict.problems).toEqual([]);
  expect(verdict.cases.length).toBeGreaterThan(100);
});

test('detects a missing row, and a row that lists a file without a test', () => {
  const verdictOf = (text: string): readonly string[] =>
    check(readTable(text), foundTests(), { only: null, isRun: false }).problems;
  expect(verdictOf(page().replace(/^\| E20 \|.*$/m, ''))).toContain('E20 has no row');
  const renamed = page().replace(
    /(^\| E20 \|.*)`unit\/replication\/raft\/election\/transfer`/m,
    '$1`unit/replication/raft/nothing`',
  );
  expect(verdictOf(renamed)).toContain('E20: unit/replication/raft/nothing has no test for it');
});
