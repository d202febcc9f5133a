/** The longest common subsequence, compared with the textbook algorithm. */
import { expect, test } from 'vitest';
import { Prng } from '../../../../../src/foundation/base/index.js';
import { call, cmd, KvDriver } from '../kv-driver.js';

/** Breaks ties as Redis does: backtracking drops a byte from `a` only if that is strictly better. */
function textbook(a: string, b: string): string {
  const table = Array.from({ length: a.length + 1 }, () => new Array<number>(b.length + 1).fill(0));
  const at = (i: number, j: number): number => table[i]?.[j] as number;
  for (let i = 1; i <= a.length; i++) {
    for (let j = 1; j <= b.length; j++) {
      const isSame = a[i - 1] === b[j - 1];
      (table[i] as number[])[j] = isSame ? at(i - 1, j - 1) + 1 : Math.max(at(i - 1, j), at(i, j - 1));
    }
  }
  let text = '';
  for (let i = a.length, j = b.length; i > 0 && j > 0;) {
    if (a[i - 1] === b[j - 1]) {
      text = (a[i - 1] as string) + text;
      i--;
      j--;
    } else if (at(i - 1, j) > at(i, j - 1)) i--;
    else j--;
  }
  return text;
}

test('the string and its length match the textbook algorithm for any input lengths', () => {
  const prng = new Prng(3);
  const draw = (): string =>
    Array.from({ length: prng.pick([0, 1, 5, 31, 32, 33, 64, 100]) }, () =>
      prng.pick(['a', 'b', 'c', 'd']),
    ).join('');
  for (let round = 0; round < 600; round++) {
    const [a, b] = [draw(), draw()];
    const d = new KvDriver();
    d.apply(cmd.set('a', a), cmd.set('b', b));
    const expected = textbook(a, b);
    expect(d.read(call('lcs', 'a', 'b')), `${a} ${b}`).toBe(`$${expected}`);
    expect(d.read(call('lcs', 'a', 'b', 'len'))).toBe(BigInt(expected.length));
  }
});

test('match positions cover the runs that are contiguous in both values, from last to first', () => {
  const d = new KvDriver();
  d.apply(cmd.set('a', 'ohmytext'), cmd.set('b', 'mynewtext'));
  const text = [[4n, 7n], [5n, 8n], 4n];
  const my = [[2n, 3n], [0n, 1n], 2n];
  expect(d.read(call('lcs', 'a', 'b', 'idx', 'withmatchlen'))).toEqual(['$matches', [text, my], '$len', 6n]);
  expect(d.read(call('lcs', 'a', 'b', 'idx', 'minmatchlen', 3))).toEqual([
    '$matches',
    [text.slice(0, 2)],
    '$len',
    6n,
  ]);
});

test('an absent value counts as empty; values that are too long together are rejected', () => {
  const d = new KvDriver({ valueBytesMax: 2 ** 20 });
  d.apply(cmd.set('long', new Uint8Array(2 ** 14)), cmd.set('longer', new Uint8Array(2 ** 12 + 1)));
  expect(d.read(call('lcs', 'long', 'absent'))).toBe('$');
  expect(d.read(call('lcs', 'absent', 'long', 'idx'))).toEqual(['$matches', [], '$len', 0n]);
  expect(d.read(call('lcs', 'long', 'longer', 'len'))).toBe('-valueTooLong');
});
