/** The docs, and the messages and comments of shipped code, use none of the avoided phrases. */
import { readdirSync, readFileSync } from 'node:fs';
import { expect, it } from 'vitest';

import { listPages } from '../../scripts/docs/pages.js';
import { AVOIDED_PHRASES } from './avoided-words.js';

/** A phrase that is part of an identifier or a file name doesn't count. */
const PHRASE = new RegExp(
  `(?<![\\w./-])(?:${Object.keys(AVOIDED_PHRASES).join('|')})(?![\\w/(-]|\\.\\w)`,
  'gi',
);

/** A word in capitals is an error code or a protocol's word, which must keep its spelling. */
function isProtocolWord(phrase: string): boolean {
  return /^[A-Z]+$/.test(phrase);
}

function checkText(text: string): string[] {
  return text
    .split('\n')
    .flatMap((line, i) =>
      [...line.matchAll(PHRASE)]
        .filter(([phrase]) => !isProtocolWord(phrase))
        .map(([phrase]) => `${i + 1}: "${phrase}": write "${AVOIDED_PHRASES[phrase.toLowerCase()]}"`),
    );
}

function checkFiles(files: readonly string[]): string[] {
  expect(files).not.toEqual([]);
  return files.flatMap((file) =>
    checkText(readFileSync(file, 'utf8')).map((problem) => `${file}:${problem}`),
  );
}

it('finds avoided phrases, but not in identifiers, file names or protocol words', () => {
  expect(checkText('Fine.\nA copy is Under way for good.\namend(mend_it, colour.ts, LICENCE)')).toEqual([
    '2: "Under way": write "in flight, or in progress"',
    '2: "for good": write "permanently"',
  ]);
});

it('the docs use plain English', () => {
  expect(checkFiles(listPages('.'))).toEqual([]);
});

it.each(['src', 'console', 'chaos', 'proto', 'deploy', 'examples'])('%s uses plain English', (directory) => {
  const names = readdirSync(directory, { recursive: true, encoding: 'utf8' });
  const sources = names.filter((name) => /\.(tsx?|mjs|proto|yml)$/.test(name));
  expect(checkFiles(sources.map((name) => `${directory}/${name}`))).toEqual([]);
});

it('a text that continues on the next line keeps the space between its words', () => {
  const noSpace = /(?<!\\)[a-z.,;:)]['"`] \+$/;
  expect("  'each request' +").toMatch(noSpace);
  const lines = readdirSync('src', { recursive: true, encoding: 'utf8' })
    .filter((name) => name.endsWith('.ts'))
    .flatMap((name) => readFileSync(`src/${name}`, 'utf8').split('\n'));
  expect(lines.filter((line) => noSpace.test(line))).toEqual([]);
});
