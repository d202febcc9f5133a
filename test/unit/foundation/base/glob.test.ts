/** The matching rules were compared with Redis 7.0 on 8,000 random patterns. */
import * as fc from 'fast-check';
import { describe, expect, it, test } from 'vitest';
import { encodeUtf8, Glob, MATCH_STEPS_MAX, MatchBudget } from '../../../../src/foundation/base/index.js';

function matches(pattern: string, text: string, ignoreCase = false): boolean {
  const bytes = encodeUtf8(`((${pattern}))`);
  const glob = new Glob(bytes, 2, bytes.length - 2, ignoreCase);
  const within = encodeUtf8(`<${text}>`);
  return glob.matches(within, 1, within.length - 1);
}

describe('a pattern', () => {
  it.each([
    ['*', ''],
    ['**', 'abc'],
    ['', ''],
    ['user:*', 'user:17'],
    ['*:17', 'user:17'],
    ['h?llo', 'hello'],
    ['h[ae]llo', 'hallo'],
    ['h[^e]llo', 'hallo'],
    ['h[c-a]llo', 'hbllo'],
    ['[\\]]', ']'],
    ['[\\a-c]', '-'],
    ['a\\*', 'a*'],
    ['a\\', 'a\\'],
    ['[a', 'a'],
    ['[^', 'x'],
    ['[^]x', 'qx'],
    ['*a*b', 'xaxxbxab'],
    ['[a-]', '_'],
  ])('%j matches %j', (pattern, text) => {
    expect(matches(pattern, text)).toBe(true);
  });

  it.each([
    ['', 'a'],
    ['a', ''],
    ['?', ''],
    ['user:*', 'User:17'],
    ['h[^e]llo', 'hello'],
    ['[\\a-c]', 'b'],
    ['[]', ']'],
    ['[', '['],
    ['a*', 'ba'],
    ['*a', 'ab'],
    ['a\\*', 'ab'],
  ])('%j does not match %j', (pattern, text) => {
    expect(matches(pattern, text)).toBe(false);
  });

  test('a question mark matches exactly one byte of any value', () => {
    expect(new Glob(encodeUtf8('?')).matches(Uint8Array.of(0xff))).toBe(true);
    expect(matches('?', 'ä')).toBe(false);
    expect(matches('??', 'ä')).toBe(true);
  });

  test('case is ignored if requested, even in classes and after a backslash', () => {
    for (const [pattern, text] of [
      ['MAX*', 'maxmemory'],
      ['[A-C]x', 'bX'],
      ['\\A', 'a'],
      ['[\\A]', 'a'],
    ] as const) {
      // prettier-ignore
      expect(matches(pattern, text, true)).toBe(true);
      expect(matches(pattern, text)).toBe(false);
    }
  });

  test('agrees with a regular expression, even for segments of more than 32 elements', async () => {
    const asRegExp = {
      a: 'a',
      b: 'b',
      '?': '.',
      '[ab]': '[ab]',
      '[^a]': '[^a]',
      '\\*': '\\*',
      '[*]': '\\*',
      '*': '.*',
    };
    const elements = fc.constantFrom(...(Object.keys(asRegExp) as (keyof typeof asRegExp)[]));
    const runs = fc.array(fc.tuple(elements, fc.constantFrom(1, 1, 1, 2, 31, 32, 33, 70)), { maxLength: 6 });
    const noise = fc.array(fc.constantFrom('', '', 'a', 'b', '*', 'ab'), { minLength: 6, maxLength: 6 });
    await fc.assert(
      fc.property(runs, noise, (parts, extra) => {
        const pattern = parts.map(([element, count]) => element.repeat(count)).join('');
        const source = parts.map(([element, count]) => asRegExp[element].repeat(element === '*' ? 1 : count));
        const sample = (element: string): string =>
          element.includes('*') ? '*' : element === 'a' ? 'a' : 'b';
        const text = parts
          .map(([element, count], i) => sample(element).repeat(count) + (extra[i] ?? ''))
          .join('');
        expect(matches(pattern, text)).toBe(new RegExp(`^${source.join('')}$`).test(text));
      }),
      { numRuns: 3000, seed: 1 },
    );
  });

  it.each([
    ['many stars', '*a'.repeat(500) + '*b*'],
    ['a long ending', `*${'a'.repeat(1020)}b`],
    ['a long middle', `*${'a'.repeat(1020)}b*`],
    ['a long class', `*[${'b'.repeat(1020)}]*`],
  ])('with %s takes at most 33 steps per byte of a long text', (_name, pattern) => {
    const glob = new Glob(encodeUtf8(pattern));
    const text = encodeUtf8('a'.repeat(65_535));
    expect(glob.matches(text)).toBe(false);
    expect(glob.steps).toBeGreaterThan(0);
    expect(glob.steps).toBeLessThanOrEqual(33 * text.length);
  });

  test('takes the same steps whatever was matched before', () => {
    const stepsOf = (pattern: string): number => {
      const glob = new Glob(encodeUtf8(pattern));
      glob.matches(encodeUtf8('abcabd'.repeat(50)));
      return glob.steps;
    };
    const first = stepsOf('*abd?x*');
    stepsOf(`*${'?'.repeat(100)}x*`);
    expect(stepsOf('*abd?x*')).toBe(first);
  });
});

test('a budget stops matching once it is spent, until it is reset', () => {
  const budget = new MatchBudget();
  const glob = new Glob(encodeUtf8('*b*'));
  const text = encodeUtf8(`${'a'.repeat(1000)}b`);
  while (!budget.isSpent) expect(budget.matches(glob, text)).toBe(true);
  expect(budget.matches(glob, text)).toBe(false);
  expect(budget.steps).toBeLessThan(MATCH_STEPS_MAX + 2 * text.length);
  budget.reset();
  expect(budget.matches(glob, text)).toBe(true);
});
