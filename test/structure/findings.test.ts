/**
 * Whatever `quorate doctor` may find is played: a test in the simulator, whose title begins with `finding` and the kinds that it is
 * about, brings the situation about, follows the advice, and sees what comes of it. So no advice is given that nobody tried.
 */
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';

import { FINDING_KINDS } from '../../src/operations/findings/finding.js';

const FOLDER = path.resolve(import.meta.dirname, '..', 'sim', 'doctor');
const TITLE = /test\(\s*['"`]finding ([a-z_, ]+): /g;

/** The kinds that titles of tests name. */
function playedIn(source: string): string[] {
  return [...source.matchAll(TITLE)].flatMap(([, kinds = '']) => kinds.split(', '));
}

it('every finding of the doctor is played, and every test is about one that there is', () => {
  const files = readdirSync(FOLDER).filter((name) => /^doctor-.*\.test\.ts$/.test(name));
  const played = new Set(files.flatMap((name) => playedIn(readFileSync(path.join(FOLDER, name), 'utf8'))));
  expect([...played].sort()).toEqual([...FINDING_KINDS].sort());
});

it('a title counts only where it is a test’s', () => {
  expect(playedIn("test('finding node_down, disk_full: it is mended', () => {})")).toEqual([
    'node_down',
    'disk_full',
  ]);
  expect(playedIn("test(\n  'finding node_down: it is mended',")).toEqual(['node_down']);
  expect(playedIn("// 'finding node_down: later'; test.skip('finding node_down: later')")).toEqual([]);
});
