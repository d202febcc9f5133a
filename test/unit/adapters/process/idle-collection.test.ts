import { expect, test } from 'vitest';
import { IdleTime } from '../../../../src/adapters/process/garbage-collection.js';

const MIB = 1024 * 1024;

function dueAt(idleTime: IdleTime, checks: number, busyShare: number, bytes: number): number[] {
  return Array.from({ length: checks }, (_, i) => i).filter(() => idleTime.isDue(busyShare, bytes));
}

test('a collection is due once after a burst of work, and never during it or in a short pause', () => {
  const idleTime = new IdleTime();
  expect(dueAt(idleTime, 20, 0.9, 100 * MIB)).toEqual([]);
  expect(dueAt(idleTime, 3, 0, 100 * MIB)).toEqual([]);
  expect(dueAt(idleTime, 1, 0.9, 100 * MIB)).toEqual([]);
  expect(dueAt(idleTime, 20, 0, 100 * MIB)).toEqual([3]);
});

test('the next one is due when memory has grown from what the last one left', () => {
  const idleTime = new IdleTime();
  dueAt(idleTime, 4, 0, 100 * MIB);
  expect(dueAt(idleTime, 10, 0, 60 * MIB)).toEqual([]);
  expect(dueAt(idleTime, 10, 0, 70 * MIB)).toEqual([]);
  expect(dueAt(idleTime, 10, 0, 80 * MIB)).toEqual([0]);
});

test('a light load that only refills the young generation causes no collection until it ends', () => {
  const idleTime = new IdleTime();
  dueAt(idleTime, 4, 0, 100 * MIB);
  dueAt(idleTime, 10, 0, 60 * MIB);
  expect(idleTime.isDue(0.05, 100 * MIB, true)).toBe(false);
  expect(idleTime.isDue(0, 100 * MIB, false)).toBe(true);
  dueAt(idleTime, 10, 0, 60 * MIB);
  expect(idleTime.isDue(0.05, 130 * MIB, true)).toBe(true);
});

test('the node settles once after each burst of work, and only after the collection if there is one', () => {
  const idleTime = new IdleTime();
  const settledAt = (busyShare: number, bytes: number): number[] =>
    [...Array(20).keys()].filter(() => !idleTime.isDue(busyShare, bytes) && idleTime.hasSettled);
  expect(settledAt(0.9, 100 * MIB)).toEqual([]);
  expect(settledAt(0, 100 * MIB)).toEqual([7]);
  expect(settledAt(0, 100 * MIB)).toEqual([]);
  expect(settledAt(0.9, 101 * MIB)).toEqual([]);
  expect(settledAt(0, 101 * MIB)).toEqual([3]);
});

test('the pool is released once in a long pause, and never in short ones', () => {
  const idleTime = new IdleTime();
  const releasedAt = (checks: number, busyShare: number): number[] =>
    [...Array(checks).keys()].filter(() => !idleTime.isDue(busyShare, MIB) && idleTime.releasesPool);
  for (let burst = 0; burst < 10; burst++) expect([releasedAt(1, 0.9), releasedAt(8, 0)]).toEqual([[], []]);
  expect([releasedAt(1, 0.9), releasedAt(60, 0)]).toEqual([[], [19]]);
});
