/** How much a shard may have in flight: less for a slow node, more for a fast one, and few reads of large values. */
import { describe, expect, it } from 'vitest';
import { InFlight, SendWindows } from '../../../../src/client/connections/send-windows.js';

/** Adds operations until the shard's window is full. */
function fill(windows: SendWindows, isRead = false): InFlight {
  const shard = new InFlight();
  while (windows.admits(shard)) windows.add(shard, 100, isRead);
  return shard;
}

/** The number of operations that a window holds. */
function sizeOf(windows: SendWindows, isRead = false): number {
  const shard = fill(windows, isRead);
  const { count } = shard;
  while (shard.count > 0) windows.remove(shard, 100, isRead);
  return count;
}

describe("a shard's send window", () => {
  it('grows while it is too small and responses are fast, and shrinks when they are slow', () => {
    const windows = new SendWindows();
    const first = sizeOf(windows);
    windows.noteRoundTrip(10);
    expect(sizeOf(windows)).toBe(2 * first);
    windows.noteRoundTrip(1000);
    expect(sizeOf(windows)).toBe(first);
    for (let i = 0; i < 20; i++) windows.noteRoundTrip(1000);
    expect(sizeOf(windows)).toBeGreaterThan(0);
    expect(sizeOf(windows)).toBeLessThan(first / 4);
  });

  it('does not mistake a distant node for a slow one', () => {
    const windows = new SendWindows();
    const first = sizeOf(windows);
    for (let i = 0; i < 10; i++) windows.noteRoundTrip(450);
    expect(sizeOf(windows)).toBeGreaterThanOrEqual(first);
  });

  it('reopens when half of it is free, and always admits one operation', () => {
    const windows = new SendWindows();
    const shard = fill(windows);
    const { count } = shard;
    while (!windows.remove(shard, 100, false));
    expect(shard.count).toBe(count / 2);
    const [other, large] = [new SendWindows(), new InFlight()];
    other.add(large, 16 * 1024 * 1024, false);
    expect(other.admits(new InFlight())).toBe(false);
    expect([other.remove(large, 16 * 1024 * 1024, false), other.admits(large)]).toEqual([true, true]);
  });

  it('is left open by shards that never respond, even after it has shrunk', () => {
    const windows = new SendWindows();
    for (let i = 0; i < 5; i++) {
      sizeOf(windows);
      windows.noteRoundTrip(10);
    }
    expect([1, 2, 3].map(() => fill(windows).count)).toEqual([4096, 2048, 1024]);
    for (let i = 0; i < 20; i++) windows.noteRoundTrip(1000);
    expect(sizeOf(windows)).toBe(32);
  });

  it('admits few reads once values are large', () => {
    const windows = new SendWindows();
    for (let i = 0; i < 100; i++) windows.noteValue(1024 * 1024);
    expect(sizeOf(windows, true)).toBeLessThanOrEqual(3);
    expect(sizeOf(windows)).toBeGreaterThan(1000);
  });
});
