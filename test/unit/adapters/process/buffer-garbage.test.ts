/**
 * When a collection of dead buffers is triggered: once after growth, and again only after that collection has finished.
 */
import { expect, test } from 'vitest';
import { BufferGrowth, ResidentGrowth } from '../../../../src/adapters/process/garbage-collection.js';

const MIB = 1024 * 1024;
const MADE = 64 * MIB;

test('the growth since the lowest size counts, not the size', () => {
  const growth = new BufferGrowth(20 * MIB);
  expect(growth.isDue(500 * MIB, 0)).toBe(false);
  expect(growth.isDue(450 * MIB, 50)).toBe(false);
  expect(growth.isDue(470 * MIB, 100)).toBe(false);
  expect(growth.isDue(470 * MIB + 1, 150)).toBe(true);
});

test('it is not repeated before the last one has ended, nor too soon after', () => {
  const growth = new BufferGrowth(20 * MIB);
  growth.isDue(100 * MIB, 0);
  expect(growth.isDue(121 * MIB, 1000)).toBe(true);
  expect(growth.isDue(121 * MIB + MADE, 1050)).toBe(false);
  expect(growth.isDue(150 * MIB + MADE, 3000)).toBe(false);
  // After the collection, growth is measured from the remaining size.
  expect(growth.isDue(110 * MIB, 3050)).toBe(false);
  expect(growth.isDue(131 * MIB, 3100)).toBe(true);
  expect(growth.isDue(90 * MIB, 3150)).toBe(false);
  expect(growth.isDue(120 * MIB, 3200)).toBe(false);
  expect(growth.isDue(120 * MIB, 3600)).toBe(true);
});

test('a busy process releases memory only near its bound, and again only after it has grown', () => {
  const growth = new ResidentGrowth(400 * 2 ** 20);
  const sizesMib = [100, 299, 300, 310, 270, 299, 301, 316, 317];
  expect(sizesMib.filter((mib) => growth.isDue(mib * 2 ** 20))).toEqual([300, 301, 317]);
});
