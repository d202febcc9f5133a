/** Conversions between numbers and text. The expected values come from glibc. */
import { describe, expect, it } from 'vitest';
import { formatFloat, numberToString, stringToNumber } from '../../../../src/shard/lua/numbers.js';
import { WorkBudget } from '../../../../src/shard/compute/work-budget.js';

describe('numbers', () => {
  it.each<[number, string]>([
    [-0, '-0'],
    [99_999_999_999_999, '99999999999999'],
    [1e14, '1e+14'],
    [0.0001, '0.0001'],
    [0.00001, '1e-05'],
    [0.1 + 0.2, '0.3'],
    [-1 / 3, '-0.33333333333333'],
    [10_000_000_000_000.5, '10000000000000'],
    [Number.MIN_VALUE, '4.9406564584125e-324'],
    [-Infinity, '-inf'],
    [NaN, 'nan'],
  ])('writes %d as %s', (n, text) => {
    expect(numberToString(n, new WorkBudget())).toBe(text);
  });

  it.each<[number, 'e' | 'f' | 'g', number, string]>([
    [0.5, 'f', 0, '0'],
    [1.5, 'f', 0, '2'],
    [0.125, 'f', 2, '0.12'],
    [0.375, 'f', 2, '0.38'],
    [1.005, 'f', 2, '1.00'],
    [1e23, 'f', 1, '99999999999999991611392.0'],
    [250, 'e', 0, '2e+02'],
    [270, 'e', 0, '3e+02'],
    [9.5, 'e', 0, '1e+01'],
    [0, 'e', 2, '0.00e+00'],
    [0.1, 'g', 17, '0.10000000000000001'],
    [999_999.5, 'g', 6, '1e+06'],
    [1200, 'g', 6, '1200'],
    [25, 'g', 0, '2e+01'],
  ])('formats %d with %s and precision %d as %s', (n, conversion, precision, text) => {
    expect(formatFloat(n, conversion, precision, new WorkBudget())).toBe(text);
  });

  it.each<[string, number]>([
    [' \t12\n', 12],
    ['-0', -0],
    ['+.5', 0.5],
    ['5.', 5],
    ['1E-2', 0.01],
    ['9007199254740993', 9_007_199_254_740_992],
    ['1e99999999999999999999', Infinity],
    ['-0XfF', -255],
    ['0x1.8p1', 3],
    ['0x20000000000001', 9_007_199_254_740_992],
    ['0x20000000000001.0001', 9_007_199_254_740_994],
    ['-Infinity', -Infinity],
    ['nan', NaN],
    ['7\0x', 7],
  ])('reads %j as %d', (text, n) => {
    expect(stringToNumber(text, new WorkBudget())).toBe(n);
  });

  it('rejects anything else', () => {
    for (const text of [
      '',
      ' ',
      '-',
      '.',
      '1e',
      '1e+',
      '0x',
      '1 2',
      '1..',
      '0b1',
      '- 1',
      '1\xa0',
      '1'.repeat(20_000),
    ])
      expect(stringToNumber(text, new WorkBudget())).toBeUndefined();
  });
});
