/** `InFlightMap` behaves like a `Map`, although it keeps replacing its own. */
import { expect, it } from 'vitest';
import { InFlightMap } from '../../../../src/foundation/base/index.js';

it('keeps its entries and their order while others come and go', () => {
  const map = new InFlightMap<number, string>();
  for (let id = 0; id < 1000; id++) {
    map.set(id, `request ${id}`);
    if (id % 400 !== 0) expect(map.delete(id)).toBe(true);
  }
  expect([...map.values()]).toEqual(['request 0', 'request 400', 'request 800']);
  expect([map.size, map.get(400), map.has(800), map.has(999)]).toEqual([3, 'request 400', true, false]);
  map.clear();
  expect(map.size).toBe(0);
});
