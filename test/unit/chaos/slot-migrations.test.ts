/** The slot migrations that a chaos run chooses fit the shards, and move only whole ranges. */
import { expect, test } from 'vitest';

import { chooseSlotMigration } from '../../../chaos/cluster/slot-migrations.js';
import { rangesOf } from '../../../chaos/slot-ranges.js';
import { NO_SLOTS, Prng } from '../../../src/foundation/base/index.js';

const META = { id: 0, firstSlot: 0, lastSlot: 0 };
const SHARDS = [
  META,
  { id: 4, firstSlot: 0, lastSlot: 8191 },
  { id: 2, firstSlot: 8192, lastSlot: 16_383 },
  { id: 3, ...NO_SLOTS },
];
const RANGES = rangesOf(SHARDS, true);

test.each([
  [
    'split',
    [
      { group: 4, at: 4096 },
      { group: 2, at: 12_288 },
    ],
  ],
  [
    'merge',
    [
      { group: 2, source: 4 },
      { group: 4, source: 2 },
    ],
  ],
  [
    'move-slots',
    [
      { firstSlot: 4096, lastSlot: 8191, to: 2 },
      { firstSlot: 8192, lastSlot: 12_287, to: 4 },
    ],
  ],
] as const)('%s chooses each request that fits, and no other', (kind, expected) => {
  const prng = new Prng(1);
  const chosen = Array.from({ length: 50 }, () =>
    JSON.stringify(chooseSlotMigration(kind, SHARDS, RANGES, prng)),
  );
  const distinct = [...new Set(chosen)].map((text): unknown => JSON.parse(text));
  expect(distinct).toHaveLength(expected.length);
  for (const request of expected) expect(distinct).toContainEqual(expect.objectContaining(request));
});

test('a single shard is not merged, and a shard with a single range is not split', () => {
  const whole = [META, { id: 1, firstSlot: 0, lastSlot: 16_383 }];
  expect(chooseSlotMigration('merge', whole, RANGES, new Prng(1))).toBe(null);
  expect(chooseSlotMigration('move-slots', whole, RANGES, new Prng(1))).toBe(null);
  expect(chooseSlotMigration('split', SHARDS, rangesOf(SHARDS, false), new Prng(1))).toBe(null);
});
