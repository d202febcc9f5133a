import { expect, it } from 'vitest';
import { Backoff } from '../../../../src/foundation/base/index.js';

const backoff = new Backoff(50, 1000);

it('doubles the delay after each failure, up to the limit', () => {
  const delaysMs = [0, 1, 2, 3, 5, 6, 5000].map((failures) => backoff.delayMs(failures));
  expect(delaysMs).toEqual([50, 50, 100, 200, 800, 1000, 1000]);
});

it('randomizes the second half of the delay', () => {
  expect(backoff.jitteredMs(3, { below: () => 0 })).toBe(100);
  expect(backoff.jitteredMs(3, { below: (limit) => limit - 1 })).toBe(200);
});
