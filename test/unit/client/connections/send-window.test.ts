/** How much may be in flight on a stream: less for a slow node, more for a fast one, and few reads of large values. */
import { describe, expect, it } from 'vitest';
import { SendWindow } from '../../../../src/client/connections/node-link.js';

/** Adds operations until the window is full, then completes them. */
function fill(window: SendWindow, bytes = 100, isRead = false): number {
  let count = 0;
  while (!window.isFull) {
    window.add(bytes, isRead);
    count++;
  }
  for (let i = 0; i < count; i++) window.remove(bytes, isRead);
  return count;
}

describe("a stream's send window", () => {
  it('grows while it is too small and responses are fast, and shrinks when they are slow', () => {
    const window = new SendWindow();
    const first = fill(window);
    window.noteRoundTrip(10);
    expect(fill(window)).toBe(2 * first);
    window.noteRoundTrip(1000);
    expect(fill(window)).toBe(first);
    for (let i = 0; i < 20; i++) window.noteRoundTrip(1000);
    expect(fill(window)).toBeGreaterThan(0);
    expect(fill(window)).toBeLessThan(first / 4);
  });

  it('does not mistake a distant node for a slow one', () => {
    const window = new SendWindow();
    const first = fill(window);
    for (let i = 0; i < 10; i++) window.noteRoundTrip(450);
    expect(fill(window)).toBeGreaterThanOrEqual(first);
  });

  it('reopens when half of it is free, and always admits one operation', () => {
    const window = new SendWindow();
    let count = 0;
    for (; !window.isFull; count++) window.add(100, false);
    let left = count;
    while (!window.remove(100, false)) left--;
    expect(left).toBeLessThanOrEqual(count / 2 + 1);
    const other = new SendWindow();
    other.add(16 * 1024 * 1024, false);
    expect([other.isFull, other.remove(16 * 1024 * 1024, false), other.isFull]).toEqual([true, true, false]);
  });

  it('admits few reads once values are large', () => {
    const window = new SendWindow();
    for (let i = 0; i < 100; i++) window.noteValue(1024 * 1024);
    expect(fill(window, 100, true)).toBeLessThanOrEqual(3);
    expect(fill(window, 100, false)).toBeGreaterThan(1000);
  });
});
