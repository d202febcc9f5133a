/** The memory that a node uses in addition to its tables, as a function of memory.max. */
import { expect, it, test } from 'vitest';
import { feedBytesMax, memoryPlan, tailBytesMax } from '../../../../src/foundation/settings/index.js';

const MIB = 1024 * 1024;
const SIZES = [1, 16, 64, 256, 1024, 4096, 16_384, 1_048_576].map((mib) => mib * MIB);

it.each(SIZES)(
  'with %d bytes, two store buffers, tails, feeds and pending requests leave free memory',
  (memoryMax) => {
    const plan = memoryPlan(memoryMax);
    const sum =
      2 * plan.journalBytes +
      Math.min(plan.tailsBytes, 17 * tailBytesMax(plan, 17)) +
      16 * feedBytesMax(plan, 16, MIB) +
      plan.inflightBytesMax;
    expect(sum).toBeLessThanOrEqual(44 * MIB + memoryMax * 0.08);
  },
);

test('more memory never gives less of anything', () => {
  for (const [i, size] of SIZES.slice(1).entries()) {
    const [less, more] = [memoryPlan(SIZES[i] as number), memoryPlan(size)];
    expect(more.journalBytes).toBeGreaterThanOrEqual(less.journalBytes);
    expect(more.tailsBytes).toBeGreaterThan(less.tailsBytes);
    expect(more.feedsBytes).toBeGreaterThan(less.feedsBytes);
    expect(more.inflightBytesMax).toBeGreaterThanOrEqual(less.inflightBytesMax);
    expect(more.inputBytesMax).toBeGreaterThanOrEqual(less.inputBytesMax);
    expect(more.poolBytesMax).toBeGreaterThanOrEqual(less.poolBytesMax);
  }
});

it.each([0, 'auto'] as const)('without a limit (%s) each part is as large as it gets', (memoryMax) => {
  const plan = memoryPlan(memoryMax);
  expect(plan.journalBytes).toBe(16 * MIB);
  expect([tailBytesMax(plan, 17), tailBytesMax(plan, 10_000)]).toEqual([4 * MIB, 4 * MIB]);
  expect([plan.inflightBytesMax, plan.poolBytesMax]).toEqual([Infinity, 64 * 1024 * 1024]);
  expect(plan.inputBytesMax).toBe(256 * MIB);
});

test('the journal is larger where memory is not tight', () => {
  const buffers = [1, 2, 4, 7, 16].map((gib) => memoryPlan(gib * 1024 * MIB).journalBytes / MIB);
  expect(buffers).toEqual([4, 4, 16, 16, 16]);
});

test('a tail keeps at least one entry, however many groups share the memory', () => {
  expect(tailBytesMax(memoryPlan(64 * MIB), 100_000)).toBe(MIB / 4);
  expect(tailBytesMax(memoryPlan(64 * MIB), 17)).toBe(Math.floor((68 * MIB) / 12 / 17));
});

test('a feed gets its share, capped by the setting, and always a minimum', () => {
  expect(feedBytesMax(memoryPlan(64 * MIB), 17, MIB)).toBe(Math.floor((4.25 * MIB) / 17));
  expect(feedBytesMax(memoryPlan(64 * MIB), 10_000, MIB)).toBe(4096);
  expect(feedBytesMax(memoryPlan(64 * MIB), 1, MIB)).toBe(MIB);
  expect(feedBytesMax(memoryPlan(64 * MIB), 10_000, 0)).toBe(0);
  expect(feedBytesMax(memoryPlan('auto'), 10_000, MIB)).toBe(MIB);
});
