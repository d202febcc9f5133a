import { expect, test } from 'vitest';
import { Prng } from '../../../../src/foundation/base/index.js';

test('the same seed gives the same numbers, and streams are independent', () => {
  const a = new Prng(7);
  const b = new Prng(7);
  expect([a.u32(), a.u32()]).toEqual([b.u32(), b.u32()]);
  expect(a.stream('x').u32()).toBe(new Prng(7).stream('x').u32());
});
