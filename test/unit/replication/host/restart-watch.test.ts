/** When a node counts as restarting, and for how long. */
import { expect, test } from 'vitest';
import { RestartWatch } from '../../../../src/replication/host/host.js';

test('a restart lasts from the process’s exit until the node has reconnected and had time to catch up', () => {
  const watch = new RestartWatch();
  expect(watch.isUnderWay(1000)).toBe(false);
  watch.onProcessEnded(5000);
  expect(watch.isUnderWay(5000)).toBe(true);
  watch.onBack(7000);
  expect([watch.isUnderWay(9999), watch.isUnderWay(10_000)]).toEqual([true, false]);
});

test('a node that stays down is not waited for', () => {
  const watch = new RestartWatch();
  watch.onProcessEnded(0);
  expect([watch.isUnderWay(9999), watch.isUnderWay(10_000)]).toEqual([true, false]);
});

test('a restart soon after another also counts, since only the time spent waiting is used up', () => {
  const watch = new RestartWatch();
  for (const atMs of [5_000, 22_000]) {
    watch.onProcessEnded(atMs);
    watch.onBack(atMs + 1_000);
    expect([watch.isUnderWay(atMs + 3_999), watch.isUnderWay(atMs + 4_000)]).toEqual([true, false]);
  }
});

test('each node of a rolling restart counts', () => {
  const watch = new RestartWatch();
  for (let node = 0; node < 5; node++) {
    const atMs = node * 9_000;
    watch.onProcessEnded(atMs);
    watch.onBack(atMs + 2_500);
    expect(watch.isUnderWay(atMs + 5_499)).toBe(true);
  }
});

test('endlessly flapping nodes count as restarting for at most half of each minute', () => {
  const watch = new RestartWatch();
  let seconds = 0;
  for (let second = 0; second < 600; second++) {
    if (second % 4 === 0) watch.onProcessEnded(second * 1000);
    if (second % 4 === 1) watch.onBack(second * 1000);
    if (watch.isUnderWay(second * 1000)) seconds++;
  }
  expect(seconds).toBeGreaterThan(200);
  expect(seconds).toBeLessThanOrEqual(300);
});
