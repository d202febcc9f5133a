/** How early a key may expire in a chaos run. */
import { expect, it } from 'vitest';

import { expiryBounds, type Disturbance } from '../../../chaos/expiry-bounds.js';

/** The bound for a key that lived for two seconds, starting at `fromMs`. */
function earlyMs(fromMs: number, ...played: readonly Disturbance[]): number {
  const bound = expiryBounds(played).earlyMs;
  return typeof bound === 'number' ? bound : bound(fromMs, fromMs + 2_000);
}
const fault = (kind: string, untilMs: number): Disturbance => ({ kind, fromMs: 0, untilMs });

it("depends only on the clock and link faults during the key's lifetime", () => {
  expect(earlyMs(0, fault('kill', 50_000))).toBe(100);
  expect(earlyMs(0, fault('clock', 1_000), fault('kill', 50_000))).toBe(600);
  expect(earlyMs(0, fault('clock', 6_000), fault('slow-net', 4_000))).toBe(100 + 500 + 600);
  expect(earlyMs(0, fault('loss', 4_000))).toBe(100 + 600);
});

it('is small again two seconds after the faults', () => {
  expect(earlyMs(5_999, fault('clock', 4_000))).toBe(100 + 500);
  expect(earlyMs(6_000, fault('clock', 4_000))).toBe(100);
});
