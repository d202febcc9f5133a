/** When a checkpoint is due: by bytes, entries and work since the last one that was begun. */
import { expect, test } from 'vitest';
import { CheckpointDue, staggered } from '../../../../src/group/snapshots/replica-checkpoints.js';

const LIMITS = { bytes: 1000, entries: 10 };

function applied(due: CheckpointDue, count: number, bytes: number, tookMs = 0): boolean {
  for (let i = 0; i < count; i++) due.onApplied(bytes, tookMs);
  return due.isDue(LIMITS);
}

test('past the bytes, or the size of the last one if that is more', () => {
  const due = new CheckpointDue();
  expect(due.hasNewEntries).toBe(false);
  expect([applied(due, 2, 500), due.hasNewEntries]).toEqual([false, true]);
  expect(applied(due, 1, 1)).toBe(true);
  due.clear(5000);
  expect([applied(due, 5, 1000), due.hasNewEntries]).toEqual([false, true]);
  expect(applied(due, 1, 1)).toBe(true);
});

test('past the entries, however small', () => {
  const due = new CheckpointDue();
  expect(applied(due, 10, 0)).toBe(false);
  expect(applied(due, 1, 0)).toBe(true);
});

test('many small entries make a checkpoint due, but not the log long', () => {
  const due = new CheckpointDue();
  expect([applied(due, 11, 1), due.isLogLong(LIMITS)]).toEqual([true, false]);
  expect([applied(due, 1, 1000), due.isLogLong(LIMITS)]).toEqual([true, true]);
});

test('the replicas of a shard, and the shards of a node, have different limits of entries', () => {
  const groups = Array.from({ length: 16 }, (_, i) => i + 1);
  const limits = groups.map((group) => [1, 2, 3].map((replica) => staggered(10_000, group, replica)));
  for (const ofGroup of limits) expect(new Set(ofGroup).size).toBe(3);
  expect(new Set(limits.map(([first]) => first)).size).toBeGreaterThanOrEqual(12);
  expect(limits.flat().filter((limit) => limit <= 7_500 || limit > 10_000)).toEqual([]);
});

test('once replaying would take more than a second', () => {
  const due = new CheckpointDue();
  expect(applied(due, 4, 1, 250)).toBe(false);
  expect(applied(due, 1, 1, 1)).toBe(true);
});

test('what is applied while one is written counts for the next', () => {
  const due = new CheckpointDue();
  applied(due, 3, 400, 400);
  due.begin();
  applied(due, 2, 300, 10);
  expect(due.end(100)).toBe(1200);
  expect([due.bytes, due.hasNewEntries, due.isDue(LIMITS)]).toEqual([600, true, false]);
  expect(applied(due, 1, 401)).toBe(true);
});

test('gain: how much longer than writing a checkpoint it would take to replay the log instead', () => {
  const due = new CheckpointDue();
  expect(due.gain(0)).toBe(0);
  applied(due, 10, 100, 10);
  // So few bytes don't take so long: the machine was busy with something else.
  expect(due.gain(0)).toBeLessThan(0.01);
  applied(due, 10, 100_000, 10);
  // 100 ms of replaying beside 15 ms for a file, and 50 ms for each million bytes of state.
  expect(due.gain(0)).toBeCloseTo(100 / 15, 1);
  expect(due.gain(1_000_000)).toBeCloseTo(100 / 65, 1);
  expect(due.gain(10_000_000)).toBeLessThan(0.5);
});

test('far behind: so much of the log that a new one is the smaller load for a follower', () => {
  const due = new CheckpointDue();
  const mebibyte = 1024 * 1024;
  due.clear(100 * mebibyte);
  applied(due, 25, mebibyte);
  expect(due.isFarBehind).toBe(false);
  applied(due, 1, mebibyte);
  expect(due.isFarBehind).toBe(true);
  due.clear(0);
  applied(due, 4, mebibyte);
  expect(due.isFarBehind).toBe(false);
});
