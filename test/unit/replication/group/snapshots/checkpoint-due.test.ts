/** When a checkpoint is due, based on the bytes, entries and work since the previous checkpoint started. */
import { expect, test } from 'vitest';
import { NO_SIZE } from '../../../../../src/replication/group/machine.js';
import {
  CheckpointDue,
  ReplicaCheckpoints,
  staggered,
} from '../../../../../src/replication/group/snapshots/replica-checkpoints.js';

const LIMITS = { bytes: 1000, entries: 10 };

function applied(due: CheckpointDue, count: number, bytes: number, tookMs = 0): boolean {
  for (let i = 0; i < count; i++) due.onApplied(bytes, tookMs);
  return due.isDue(LIMITS);
}

test('is due above the byte limit, or above the previous checkpoint’s size if that is larger', () => {
  const due = new CheckpointDue();
  expect(due.hasNewEntries).toBe(false);
  expect([applied(due, 2, 500), due.hasNewEntries]).toEqual([false, true]);
  expect(applied(due, 1, 1)).toBe(true);
  due.clear(5000);
  expect([applied(due, 5, 1000), due.hasNewEntries]).toEqual([false, true]);
  expect(applied(due, 1, 1)).toBe(true);
});

test('is due above the entry limit, however small the entries are', () => {
  const due = new CheckpointDue();
  expect(applied(due, 10, 0)).toBe(false);
  expect(applied(due, 1, 0)).toBe(true);
});

test('many small entries make a checkpoint due, but the log does not count as long', () => {
  const due = new CheckpointDue();
  expect([applied(due, 11, 1), due.isLogLong(LIMITS)]).toEqual([true, false]);
  expect([applied(due, 1, 1000), due.isLogLong(LIMITS)]).toEqual([true, true]);
});

test('the entry limit differs between a shard’s replicas, and between a node’s shards', () => {
  const groups = Array.from({ length: 16 }, (_, i) => i + 1);
  const limits = groups.map((group) => [1, 2, 3].map((replica) => staggered(10_000, group, replica)));
  for (const ofGroup of limits) expect(new Set(ofGroup).size).toBe(3);
  expect(new Set(limits.map(([first]) => first)).size).toBeGreaterThanOrEqual(12);
  expect(limits.flat().filter((limit) => limit <= 7_500 || limit > 10_000)).toEqual([]);
});

test('is due once a replay would take more than a second', () => {
  const due = new CheckpointDue();
  expect(applied(due, 4, 1, 250)).toBe(false);
  expect(applied(due, 1, 1, 1)).toBe(true);
});

test.each([
  ['time', 4, 0, 1000],
  ['entries', 40, 0, 0],
])('a state of 256 MiB has four times the limit on %s', (_, count, bytes, tookMs) => {
  const due = new CheckpointDue();
  applied(due, count, bytes, tookMs);
  expect(due.isDue(LIMITS, 2 ** 28)).toBe(false);
  applied(due, 1, bytes, tookMs);
  expect(due.isDue(LIMITS, 2 ** 28)).toBe(true);
});

/** A shard of 64 MiB that is dropping orphaned keys. `started` has `isRoutine` for each checkpoint. */
function migratingShard() {
  const size = {
    ...NO_SIZE,
    bytes: 2 ** 26,
    isDroppingMigrated: true,
  };
  const clock = { nowMs: 0, monoMs: () => clock.nowMs };
  const replica = { group: 1, id: 1, size };
  const limits = { ...LIMITS, logBytesMax: 0 };
  const checkpoints = new ReplicaCheckpoints(replica as never, { clock } as never, null as never, limits);
  const started: unknown[] = [];
  checkpoints.start = (isRoutine) => void started.push(isRoutine);
  const apply = (bytes: number, tookMs: number): unknown[] => {
    clock.nowMs += tookMs;
    checkpoints.onApplied(bytes, tookMs);
    checkpoints.maybeStart();
    return started;
  };
  return { size, apply };
}

test('a slot migration postpones a checkpoint, also between two slices', () => {
  const { size, apply } = migratingShard();
  expect(apply(1, 1500)).toEqual([]);
  size.isDroppingMigrated = false;
  expect(apply(1, 1000)).toEqual([]);
  expect(apply(1, 1000)).toEqual([false]);
});

test('the log and its replay time stay bounded during a slot migration', () => {
  expect(migratingShard().apply(1001, 0)).toEqual([true]);
  expect(migratingShard().apply(1, 4001)).toEqual([true]);
});

test('entries applied while a checkpoint is being written count toward the next one', () => {
  const due = new CheckpointDue();
  applied(due, 3, 400, 400);
  due.begin();
  applied(due, 2, 300, 10);
  expect(due.end(100)).toBe(1200);
  expect([due.bytes, due.hasNewEntries, due.isDue(LIMITS)]).toEqual([600, true, false]);
  expect(applied(due, 1, 401)).toBe(true);
});

test('the gain is the time to replay the log divided by the time to write a checkpoint', () => {
  const due = new CheckpointDue();
  expect(due.gain(0)).toBe(0);
  applied(due, 10, 100, 10);
  // So few bytes can't take this long, so the machine must have been busy with something else.
  expect(due.gain(0)).toBeLessThan(0.01);
  applied(due, 10, 100_000, 10);
  // The replay takes 100 ms. A checkpoint takes 15 ms per file plus 50 ms per million bytes of state.
  expect(due.gain(0)).toBeCloseTo(100 / 15, 1);
  expect(due.gain(1_000_000)).toBeCloseTo(100 / 65, 1);
  expect(due.gain(10_000_000)).toBeLessThan(0.5);
});

test('a checkpoint is far behind when a new one would be less work for a follower than the log', () => {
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
