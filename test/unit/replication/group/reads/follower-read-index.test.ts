import { expect, test } from 'vitest';
import { FollowerReadIndex } from '../../../../../src/replication/group/reads/read-index.js';

test('the newest applied index is used for reads', () => {
  const known = new FollowerReadIndex();
  expect(known.applied(100).asOfMs).toBe(-Infinity);
  known.learn(5, 10, 4);
  expect(known.applied(4).asOfMs).toBe(-Infinity);
  expect(known.confirmed).toEqual({ index: 5, asOfMs: 10 });
  expect(known.applied(5)).toEqual({ index: 5, asOfMs: 10 });
  known.learn(7, 20, 5);
  known.learn(6, 30, 5);
  expect(known.applied(5)).toEqual({ index: 5, asOfMs: 10 });
  expect(known.applied(6)).toEqual({ index: 6, asOfMs: 30 });
});

test('an index that was requested earlier but confirmed later is ignored', () => {
  const known = new FollowerReadIndex();
  known.learn(5, 10, 9);
  known.learn(9, 9, 9);
  expect(known.applied(9)).toEqual({ index: 5, asOfMs: 10 });
});

test('the applied index advances even if every new index is still unapplied when it arrives', () => {
  const known = new FollowerReadIndex();
  const ages: number[] = [];
  // Applying always lags ten entries behind the confirmed index. Each entry takes a millisecond.
  for (let i = 0; i < 1000; i++) {
    known.learn(i, i, i - 10);
    ages.push(i - known.applied(i - 10).asOfMs);
  }
  expect(Math.max(...ages.slice(20))).toBeLessThanOrEqual(20);
});
