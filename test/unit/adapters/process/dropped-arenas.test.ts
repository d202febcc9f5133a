import { afterEach, expect, test, vi } from 'vitest';
import { DroppedArenas } from '../../../../src/adapters/process/garbage-collection.js';

afterEach(() => void vi.useRealTimers());

test('dropped arenas start a few markings, and can be taken back until they are freed', () => {
  vi.useFakeTimers();
  let markings = 0;
  const dropped = new DroppedArenas(() => void markings++);
  const buffers = [new ArrayBuffer(8), new ArrayBuffer(8)];
  for (const [i, buffer] of buffers.entries()) dropped.put(buffer, 1000 * (i + 1));
  vi.advanceTimersByTime(1000);
  expect([markings, dropped.residentBytes]).toEqual([1, 3000]);
  vi.advanceTimersByTime(3_600_000);
  expect(markings).toBe(5);

  expect(dropped.take(() => false)).toBeNull();
  expect(dropped.take((touchedBytes) => touchedBytes > 1000)?.buffer).toBe(buffers[1]);
  dropped.put(buffers[1]!, 2000);
  while (dropped.take(() => true) !== null);
  vi.advanceTimersByTime(3_600_000);
  expect([markings, dropped.residentBytes]).toEqual([5, 0]);
});
