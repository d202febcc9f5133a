/** How early or late a key may expire in a chaos run. */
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

it('a blackout delays only the keys that live through it, by its length', () => {
  const blackout = (fromMs: number, untilMs: number): Disturbance => ({ kind: 'blackout', fromMs, untilMs });
  const bound = expiryBounds([
    blackout(50_000, 58_000),
    blackout(50_100, 60_000),
    blackout(70_000, 75_000),
  ]).lateMs;
  const lateMs = (fromMs: number): number =>
    typeof bound === 'number' ? bound : bound(fromMs, fromMs + 2_000);
  expect([0, 40_000, 49_000, 75_000].map(lateMs)).toEqual([10_000, 20_000, 25_000, 10_000]);
});
