import { expect, test } from 'vitest';
import { DeferredDeletes } from '../../../../src/storage/log/log-state.js';

test('returns every dead entry once, a slice at a time', () => {
  const dead = new DeferredDeletes();
  dead.add(1, 1, 4);
  dead.add(2, 5, 6);
  dead.add(1, 4, 6);
  dead.add(1, 9, 9);
  const seen: string[] = [];
  const visit = (group: number, index: number): void => void seen.push(`${group}:${index}`);
  expect(dead.take(4, visit)).toBe(4);
  expect(dead.isEmpty).toBe(false);
  expect(dead.take(10, visit)).toBe(2);
  expect(seen).toEqual(['1:1', '1:2', '1:3', '1:4', '1:5', '2:5']);
  expect(dead.isEmpty).toBe(true);
});

test('returns the entries of one group at once', () => {
  const dead = new DeferredDeletes();
  dead.add(1, 1, 3);
  dead.add(2, 1, 2);
  dead.add(1, 7, 8);
  const seen: number[] = [];
  dead.takeGroup(1, (_, index) => seen.push(index));
  expect(seen).toEqual([1, 2, 7]);
  expect(dead.take(9, () => undefined)).toBe(1);
});
