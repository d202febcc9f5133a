/** Event loop delay: readers don't affect each other, and old stalls are forgotten. */
import { afterEach, expect, it, vi } from 'vitest';

import { measureLoopDelay } from '../../../../src/adapters/telemetry/prom-metrics.js';

const STALL_MS = 100;

afterEach(() => vi.useRealTimers());

it('shows a stall to every reader for at least 30 s, and at most 60 s', async () => {
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] });
  const delay = measureLoopDelay();
  const pause = (): Promise<void> => new Promise((resolve) => setTimeout(resolve, 50));
  await pause();
  const end = performance.now() + STALL_MS;
  while (performance.now() < end);
  await pause();
  const isTold = (): boolean => delay.at(1) >= (STALL_MS / 1000) * 0.9;
  expect([isTold(), isTold()]).toEqual([true, true]);
  vi.advanceTimersByTime(30_000);
  expect([isTold(), isTold()]).toEqual([true, true]);
  vi.advanceTimersByTime(30_000);
  expect(isTold()).toBe(false);
  delay.stop();
  expect(vi.getTimerCount()).toBe(0);
});
