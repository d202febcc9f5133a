/** Event loop delay: readers don't affect each other, and old stalls are forgotten. */
import { afterEach, expect, it, vi } from 'vitest';

import { measureLoopDelay } from '../../../../src/adapters/telemetry/prom-metrics.js';
import { realWorld } from '../../../conformance/world.js';

const STALL_MS = 100;

afterEach(() => vi.useRealTimers());

it('shows a stall to every reader for at least 30 s, and at most 60 s', async () => {
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] });
  const delay = measureLoopDelay();
  const isTold = (): boolean => delay.at(1) >= (STALL_MS / 1000) * 0.9;
  // A stall counts only between two samples, so the first one may come too early.
  await realWorld.until('a stall is recorded', () => {
    if (isTold()) return true;
    const end = performance.now() + STALL_MS;
    while (performance.now() < end);
    return false;
  });
  expect([isTold(), isTold()]).toEqual([true, true]);
  vi.advanceTimersByTime(30_000);
  expect([isTold(), isTold()]).toEqual([true, true]);
  vi.advanceTimersByTime(30_000);
  expect(isTold()).toBe(false);
  delay.stop();
  expect(vi.getTimerCount()).toBe(0);
});
