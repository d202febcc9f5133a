/** Scores are printed as by C's `%.17g`. */
import { expect, test } from 'vitest';
import { formatDouble } from '../../../src/protocol/result.js';

test.each([
  [2 ** 47 + 0.125, '140737488355328.12'],
  [-(2 ** 47) - 0.375, '-140737488355328.38'],
  [2 ** -25, '2.9802322387695312e-08'],
  [0.1, '0.10000000000000001'],
  [1e16, '10000000000000000'],
  [1e17, '1e+17'],
])('%d is printed as %s', (value, text) => {
  expect(formatDouble(value)).toBe(text);
});
