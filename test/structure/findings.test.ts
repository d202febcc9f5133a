/**
 * Every finding of `quorate doctor` needs a simulator test whose title starts with `finding` and the kinds that it
 * covers. That test creates the situation, follows the advice, and checks the result, so `doctor` never gives untested
 * advice.
 */
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';

import { FINDING_KINDS } from '../../src/operations/findings/finding.js';

const DIRECTORY = path.resolve(import.meta.dirname, '..', 'sim', 'doctor');
const TITLE = /test(?:\.each\(.*?\))?\(\s*['"`]finding ([a-z_, ]+): /g;

/** The kinds of findings that the test titles name. */
function playedIn(source: string): string[] {
  return [...source.matchAll(TITLE)].flatMap(([, kinds = '']) => kinds.split(', '));
}

it('every doctor finding has a test, and every test names an existing finding', () => {
  const files = readdirSync(DIRECTORY).filter((name) => /^doctor-.*\.test\.ts$/.test(name));
  const played = new Set(files.flatMap((name) => playedIn(readFileSync(path.join(DIRECTORY, name), 'utf8'))));
  expect([...played].sort()).toEqual([...FINDING_KINDS].sort());
});

it('only test titles count', () => {
  expect(playedIn("test('finding node_down, disk_full: it is fixed', () => {})")).toEqual([
    'node_down',
    'disk_full',
  ]);
  expect(playedIn("test(\n  'finding node_down: it is fixed',")).toEqual(['node_down']);
  expect(playedIn("// 'finding node_down: later'; test.skip('finding node_down: later')")).toEqual([]);
});
