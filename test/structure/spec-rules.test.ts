/** Design pages, comments and tests refer to the guarantees by number, so each number must name one rule. */
import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';

test('no two guarantees have the same number', () => {
  const text = readFileSync('docs/design/guarantees.md', 'utf8');
  // A rule begins with its numbers, as in `- **C2, C2c.**`.
  const numbers = [...text.matchAll(/^- \*\*(.+?)\.\*\*/gm)].flatMap(([, list = '']) => list.split(', '));
  expect(numbers.length).toBeGreaterThan(100);
  expect(numbers.filter((number) => !/^[A-Z]+\d+[a-z]?$/.test(number))).toEqual([]);
  expect(numbers.filter((number, i) => numbers.indexOf(number) !== i)).toEqual([]);
});
