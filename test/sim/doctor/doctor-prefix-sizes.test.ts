/** The memory of rare large values counts for their own prefix, and never for that of the small keys around them. */
import { expect, test } from 'vitest';

import { DoctorWorld } from '../worlds/doctor-world.js';

const SMALL_KEYS = 30_000;

test.each([
  [4, 1_000_000],
  [15, 200_000],
  [100, 20_000],
  [150, 4_000],
])('`top --prefixes` finds %i values of %i bytes among small keys', async (count, bytes) => {
  const world = await DoctorWorld.settled(2, 1);
  for (let first = 0; first < SMALL_KEYS; first += 1000) {
    const pairs = Array.from({ length: 1000 }, (_, i) => [`{${first}}s${100_000 + i}`, 'x'.repeat(20)]);
    world.ask(['MSET', ...pairs.flatMap(([key, value]) => [`sess:${key}`, value as string])]);
  }
  for (let i = 0; i < count; i++) world.ask(['SETRANGE', `page:${i}`, String(bytes - 1), 'x']);
  const { prefixes } = (await world.json('top --prefixes --once')) as {
    prefixes: { prefix: string; keys: number; memoryBytes: number }[];
  };
  const [pages, sessions] = ['page:', 'sess:'].map((name) => prefixes.find(({ prefix }) => prefix === name));
  expect([pages?.keys, sessions?.keys, prefixes.length]).toEqual([count, SMALL_KEYS, 2]);
  expect((pages?.memoryBytes ?? 0) / (count * bytes)).toBeCloseTo(1, 1);
  expect((sessions?.memoryBytes ?? 0) / SMALL_KEYS).toBeCloseTo(55, 0);
});
