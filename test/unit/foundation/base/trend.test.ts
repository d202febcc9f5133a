/** Which shapes of usage count as sustained growth. */
import { expect, it } from 'vitest';
import { Prng, Trend } from '../../../../src/foundation/base/index.js';

const MINUTE_MS = 60_000;
const DAY = 1440;

/** The estimated growth per minute after each minute, for a limit of 3,500. */
function ratesOf(minutes: number, amountAt: (minute: number) => number): number[] {
  const trend = new Trend();
  return Array.from({ length: minutes }, (_, minute) => {
    const amount = amountAt(minute);
    trend.add(amount, minute * MINUTE_MS);
    return MINUTE_MS * trend.sustainedPerMs(3500 - amount, 6 * MINUTE_MS);
  });
}

it.each([5, 47, 300, DAY])('a queue that drains every %i minutes grows only in its first cycle', (period) => {
  const sawtooth = (minute: number): number => (2000 * (minute % period)) / period;
  const wave = (minute: number): number => 1000 - 1000 * Math.cos((2 * Math.PI * minute) / period);
  for (const shape of [sawtooth, wave]) expect(Math.max(...ratesOf(5 * period, shape).slice(period))).toBe(0);
});

it('noise and single steps are not growth', () => {
  const prng = new Prng(1);
  expect(Math.max(...ratesOf(DAY, () => 2000 + prng.below(40)))).toBe(0);
  expect(Math.max(...ratesOf(200, (minute) => (minute < 50 ? 100 : 3000)))).toBe(0);
});

it('growth after a quiet day is found within minutes, and forgotten after it ends', () => {
  const rates = ratesOf(DAY + 120, (minute) => 20 * Math.min(60, Math.max(0, minute - DAY)));
  for (const rate of rates.slice(DAY + 6, DAY + 60)) expect(rate).toBeCloseTo(20);
  expect(rates.at(-1)).toBe(0);
});

it('slow growth is found beneath a larger cycle', () => {
  for (const rate of ratesOf(DAY, (minute) => minute + 30 * (minute % 10)).slice(600))
    expect(rate).toBeCloseTo(1, 0);
});

it('the history stays small, and the plain rates stay exact', () => {
  const trend = new Trend();
  for (let minute = 0; minute < 5 * DAY; minute++) trend.add(2 * minute * MINUTE_MS, minute * MINUTE_MS);
  expect([trend.latestPerMs, trend.averagePerMs]).toEqual([2, 2]);
  expect(trend.spanMs / MINUTE_MS / DAY).toBeCloseTo(3, 0);
  expect(trend['periods'].length).toBeLessThan(300);
});
