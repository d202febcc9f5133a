import { expect, test } from 'vitest';
import { Prng } from '../../../../src/base/index.js';
import { EntrySizes } from '../../../../src/storage/log/log-state.js';

test('has the same sums as a plain array, whatever is dropped from either end', () => {
  const prng = new Prng(3);
  const sizes = new EntrySizes();
  const model: number[] = [];
  for (let i = 0; i < 5_000; i++) {
    const what = prng.below(10);
    if (what < 7) {
      const bytes = prng.below(10_000);
      sizes.push(bytes);
      model.push(bytes);
    } else {
      const count = prng.below(model.length + 1) >> 3;
      if (what === 7) {
        sizes.dropFirst(count);
        model.splice(0, count);
      } else {
        sizes.dropLast(count);
        model.splice(model.length - count, count);
      }
    }
    expect(sizes.length).toBe(model.length);
    expect(sizes.bytes).toBe(model.reduce((sum, bytes) => sum + bytes, 0));
  }
});
