/** Decisions, comments and tests refer to the specification's rules by number, so each number must name one rule. */
import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';

test('no two rules of the specification have the same number', () => {
  const text = readFileSync('docs/internals/spec.md', 'utf8');
  const numbers = [...text.matchAll(/^\| ([A-Z]+\d+) \|/gm)].map(([, number]) => number);
  expect(numbers.length).toBeGreaterThan(100);
  expect(numbers.filter((number, i) => numbers.indexOf(number) !== i)).toEqual([]);
});
