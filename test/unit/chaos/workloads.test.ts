/** What the clients in a chaos run request, and how the history records it. */
import { expect, test } from 'vitest';

import { Prng } from '../../../src/foundation/base/index.js';
import { drawConsistency } from '../../../chaos/clients/read-consistency.js';
import { largeValue, recordedValue, VALUE_BYTES_MAX } from '../../../chaos/clients/values.js';
import { draw, type ClientRequest } from '../../../chaos/clients/workloads.js';

test('every consistency level is requested, and stale reads use several bounds', () => {
  const prng = new Prng(1);
  const drawn = Array.from({ length: 500 }, () => drawConsistency(prng));
  const levels = new Set(drawn.map(({ consistency }) => consistency));
  expect([...levels].sort()).toEqual(['linearizable', 'quorum', 'stale']);
  for (const { consistency, maxStalenessMs } of drawn)
    expect(maxStalenessMs !== undefined).toBe(consistency === 'stale');
  expect(new Set(drawn.map(({ maxStalenessMs }) => maxStalenessMs)).size).toBeGreaterThan(2);
});

test('large values have the requested length and a small unique marker', () => {
  const value = largeValue('1.1', 100_000);
  expect(value).toHaveLength(100_000);
  expect(recordedValue(value).length).toBeLessThan(60);
  const swapped = value.slice(4096, 8192) + value.slice(0, 4096) + value.slice(8192);
  const others = [swapped, value.slice(1), largeValue('1.2', 100_000)];
  expect(new Set([value, ...others].map(recordedValue)).size).toBe(4);
  expect(recordedValue('1.1')).toBe('1.1');
});

test('values are written up to the largest size that servers accept', () => {
  const prng = new Prng(1);
  let count = 0;
  const sizes: number[] = [];
  for (let i = 0; i < 60; i++) {
    const drawer = { prng, nowMs: 0, unique: () => `${++count}`, versionOf: () => undefined };
    const { op, text }: ClientRequest = draw('large', drawer);
    if (op === 'put') sizes.push(text?.length ?? 0);
  }
  expect(Math.max(...sizes)).toBe(VALUE_BYTES_MAX);
  expect(Math.min(...sizes)).toBeLessThan(VALUE_BYTES_MAX / 32);
});
