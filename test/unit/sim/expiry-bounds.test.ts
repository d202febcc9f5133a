/** A clock jump never excuses an early expiry, and excuses a late one only for as long as outages last. */
import { expect, test } from 'vitest';
import { expiryBounds } from '../../sim/faults/expiry-bounds.js';
import { checkKey } from '../../../chaos/history/check-linearizability.js';
import type { HistoryLine } from '../../../chaos/history/history-record.js';

const TTL_MS = 870;
/** Whether `output` is allowed for a key that was written at 0 and read `afterMs` later. */
function isAllowed(output: string | null, afterMs: number, bounds: ReturnType<typeof expiryBounds>): boolean {
  const line = { client: 1, key: 'k', expected: null, status: 'ok' } as const;
  const lines: HistoryLine[] = [
    { ...line, op: 'put', value: 'a', output: null, call_ns: 0, return_ns: 1e6, ttl_ms: TTL_MS },
    { ...line, op: 'get', value: null, output, call_ns: afterMs * 1e6, return_ns: (afterMs + 1) * 1e6 },
  ];
  return checkKey(lines, { bounds }).kind === 'linearizable';
}

test('a jump together with restarts excuses a key that outlives an outage, but none that expires early', () => {
  const bounds = expiryBounds(['clock_jump', 'long_crash']);
  expect(isAllowed('a', 25_000, bounds)).toBe(true);
  expect(isAllowed('a', 60_000, bounds)).toBe(false);
  expect(isAllowed(null, 100, bounds)).toBe(false);
});

test('outages excuse a late key only until they have ended, and for five seconds afterward', () => {
  const bounds = (repairedMs: number) => expiryBounds(['clock_jump', 'long_crash'], [], repairedMs);
  expect(isAllowed('a', 25_000, bounds(15_000))).toBe(true);
  expect(isAllowed('a', 25_000, bounds(10_000))).toBe(false);
  expect(isAllowed('a', 7_000, bounds(-5_000))).toBe(false);
});

test('nothing is excused by jumps without restarts, or by restarts without jumps', () => {
  for (const bounds of [expiryBounds(['clock_jump', 'clock', 'transfer']), expiryBounds(['crash'])]) {
    expect(isAllowed('a', 25_000, bounds)).toBe(false);
    expect(isAllowed(null, 100, bounds)).toBe(false);
    expect(isAllowed(null, 1_000, bounds)).toBe(true);
  }
});

test('a step of all clocks excuses only the keys that exist when the clocks jump forward', () => {
  const mayVanish = (fromMs: number, untilMs: number, offsetMs: number): boolean =>
    isAllowed(null, 100, expiryBounds(['clocks_step'], [{ fromMs, untilMs, offsetMs }]));
  expect([mayVanish(50, 5000, 3_600_000), mayVanish(-5000, 50, -3_600_000)]).toEqual([true, true]);
  expect([mayVanish(-1, 50, 3_600_000), mayVanish(50, 5000, -3_600_000)]).toEqual([false, false]);
});
