/** Which of the nodes' limits comes first, and how it is described. */
import { expect, it } from 'vitest';
import { MACHINE_LABEL } from '../../../../src/foundation/base/index.js';
import { rankLimits, withTimeLeft } from '../../../../src/server/monitor/forecasts.js';
import { describeLimit } from '../../../../src/operations/limit-text.js';
import type { LimitUsage } from '../../../../src/foundation/ports/index.js';

function rank(...limits: Partial<LimitUsage>[]): string[] {
  const usual = {
    kind: 'memory',
    node: 1,
    shard: 0,
    slot: 0,
    prefix: '',
    used: 100,
    max: 1000,
    growthPerHour: 0,
  };
  const profiles = [2, 3].map((node) => ({ node, labels: [`${MACHINE_LABEL}a`] })) as never;
  return rankLimits(
    limits.map((limit) => withTimeLeft({ ...usual, ...limit })),
    { profiles },
  ).map(describeLimit);
}

it('a nearly full limit comes before a distant one, and a growing limit before a fuller one', () => {
  expect(
    rank(
      { kind: 'shard', shard: 4 },
      { kind: 'shards', used: 800 },
      { kind: 'disk', growthPerHour: 5 },
      { kind: 'keys', used: 990 },
    ),
  ).toEqual([
    'the number of keys on node 1 (990 of 1000, not counting evictable keys)',
    'the disk of node 1 (900 B left), reached in about 8 days',
    'the number of shards (800 of 1000)',
    "the size of shard 4, which isn't split automatically (100 B of 1000 B)",
  ]);
});

it("a server's processes share their memory, and a slot's replicas count once", () => {
  const slot = { kind: 'slot', slot: 7, database: 0 };
  expect(
    rank({ node: 2 }, { node: 3, growthPerHour: 1600 }, slot, { ...slot, node: 2, growthPerHour: 600 }),
  ).toEqual([
    'the data limit of node 2 (200 B of 1000 B, not counting evictable keys), reached in about 30 min',
    "the size of database 0 in slot 7, which can't be split (100 B of 1000 B), reached in about 1 h 30 min",
  ]);
});
