import { expect, test } from 'vitest';
import { ReplicationLag } from '../../../../src/replication/group/replication-lag.js';

test('a follower’s lag is the age of the first tick whose entries it lacks', () => {
  const lag = new ReplicationLag();
  lag.note(10, 1000);
  lag.note(10, 1050);
  lag.note(12, 1100);
  lag.note(15, 1150);
  expect(lag.of(15, 1200)).toBe(0);
  expect(lag.of(12, 1200)).toBe(0.05);
  expect(lag.of(10, 1200)).toBe(0.1);
  expect(lag.of(0, 1200)).toBe(0.2);
  lag.clear();
  expect(lag.of(0, 1200)).toBe(0);
});

test('the history is bounded, and covers one minute', () => {
  const lag = new ReplicationLag();
  for (let i = 1; i <= 20_000; i++) lag.note(i, i * 50);
  const nowMs = 20_000 * 50;
  expect(lag.of(19_900, nowMs)).toBe(4.95);
  expect(lag.of(19_200, nowMs)).toBeCloseTo(40, 0);
  expect(lag.of(0, nowMs)).toBeGreaterThan(60);
  expect(lag.of(0, nowMs)).toBeLessThan(65);
});
