/** An assertion for loops with thousands of rounds, where `expect` would cost more than the code under test. */
import { isDeepStrictEqual } from 'node:util';
import { expect } from 'vitest';

/** Like `expect(actual, what).toEqual(expected)`. */
export function expectEqual(actual: unknown, expected: unknown, what?: string): void {
  if (!isDeepStrictEqual(actual, expected)) expect(actual, what).toEqual(expected);
}
