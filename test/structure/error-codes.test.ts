/**
 * The system's error codes are plain strings, so the compiler doesn't notice one that is misspelled, or that a change of
 * wording has damaged. Such a code never matches, and nothing shows it until the error happens.
 */
import dns from 'node:dns';
import { globSync, readFileSync } from 'node:fs';
import { constants } from 'node:os';
import { getSystemErrorMap } from 'node:util';
import { expect, it } from 'vitest';

const KNOWN: ReadonlySet<unknown> = new Set([
  ...Object.keys(constants.errno),
  ...[...getSystemErrorMap().values()].map(([code]) => code),
  ...Object.values(dns),
]);
/** The words that begin like a system's error code. Other words with an E are mostly Redis commands. */
const CODE = /\bE(?:ADDR|AI_|BAD|CONN|HOST|NET|NO(?!UGH)|REF|REJ|SERV|TIME)[A-Z_]*\b/g;
/** A part of a regular expression such as `E(HOST|NET)UNREACH`. */
const ALTERNATIVES = /\b(E[A-Z_]*)\((?:\?:)?([A-Z_|]+)\)([A-Z_]*)/g;

function unknownCodesIn(text: string): string[] {
  const expanded = text.replaceAll(ALTERNATIVES, (_, start: string, middles: string, end: string) =>
    middles.replaceAll(/\w+/g, (middle) => start + middle + end),
  );
  return (expanded.match(CODE) ?? []).filter((code) => !KNOWN.has(code));
}

it('finds an error code that no system has, also in a regular expression', () => {
  expect(unknownCodesIn("/^(ECONN(RESET|REJECTED)|E(HOST|NET)UNREACH)$/, 'ENOENTRY', 'EXEC'")).toEqual([
    'ECONNREJECTED',
    'ENOENTRY',
  ]);
});

it.each(['src', 'chaos', 'deploy', 'scripts'])('%s names only error codes that exist', (directory) => {
  const files = globSync(`${directory}/**/*.{ts,mjs,sh,yml,yaml}`, { exclude: ['**/node_modules'] });
  expect(files).not.toEqual([]);
  expect(
    files.flatMap((file) => unknownCodesIn(readFileSync(file, 'utf8')).map((code) => `${file}: ${code}`)),
  ).toEqual([]);
});
