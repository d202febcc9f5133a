/** A node fits in the memory of its machine or container, or reports that it doesn't. */
import { expect, it } from 'vitest';

import {
  checkMemory,
  defaultMemoryMax,
  nodeSettingsSchema,
  workMemoryRoom,
} from '../../../../src/foundation/settings/index.js';

const MIB = 1024 * 1024;

function check(availableMib: number, max = 'auto', processes = 1): ReturnType<typeof checkMemory> {
  return checkMemory(nodeSettingsSchema.parse({ memory: { max } }), processes, availableMib * MIB);
}

it('has the default limits that the documentation lists', () => {
  const limits = [320, 512, 768, 1024, 2048].map((mib) =>
    Math.floor(defaultMemoryMax('disk', mib * MIB) / MIB),
  );
  expect(limits).toEqual([55, 222, 384, 500, 1365]);
});

it('leaves at least half of the memory to the application of an embedded node', () => {
  expect(defaultMemoryMax('disk', 4096 * MIB, true)).toBe(2048 * MIB);
});

it.each([
  ['disk', 1.15],
  ['memory', 2.5],
] as const)(
  'leaves memory for the process, and from 1 GiB on for scripts, with storage %s',
  (storage, factor) => {
    let before = 0;
    for (let mib = 320; mib <= 4096; mib += 16) {
      const max = defaultMemoryMax(storage, mib * MIB);
      const scriptBytes = mib < 1024 ? 0 : 192 * MIB;
      expect(max * factor + 256 * MIB + scriptBytes).toBeLessThanOrEqual(mib * MIB);
      expect(max).toBeGreaterThanOrEqual(before);
      before = max;
    }
  },
);

it('has the room for a request that the documentation lists, which is 256 MiB from 1 GiB on', () => {
  const roomMib = (mib: number, max = 'auto'): number =>
    workMemoryRoom(nodeSettingsSchema.parse({ memory: { max } }), mib * MIB) / MIB;
  expect([320, 512, 768, 1024, 2048].map((mib) => roomMib(mib))).toEqual([32, 32, 114, 256, 256]);
  expect([roomMib(512, '32mb'), roomMib(512, '0'), roomMib(1024, '1gb')]).toEqual([128, 32, 256]);
});

it('never defaults to 0, which means no limit', () => {
  expect(defaultMemoryMax('disk', 256 * MIB)).toBe(16 * MIB);
});

it('refuses to start below the minimum, whatever memory.max is', () => {
  for (const max of ['auto', '8mb'])
    expect(check(128, max).problem).toMatch(/only 128 MiB .+ at least 320 MiB/);
  expect(check(320).problem).toBeNull();
});

it('warns where scripts or memory.max do not fit', () => {
  expect(check(512).warnings).toEqual([]);
  expect(check(1024, '512mb').warnings).toEqual([expect.stringContaining('lower work.memoryMax')]);
  expect(check(1024, '1gb').warnings).toEqual([expect.stringContaining('at most 667 MiB')]);
  expect([check(1024).warnings, check(1024, '1gb', 4).warnings]).toEqual([[], []]);
});
