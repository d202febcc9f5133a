import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import type { DatabaseFacts } from '../../../../src/server/api/index.js';
import { DatabaseSurvey, sumOf, type ShardCount } from '../../../../src/server/admin/database-survey.js';
import { FakeBuses } from '../api/resp/fake-bus.js';
import { ManualTime } from '../api/resp/resp-harness.js';

const golden = JSON.parse(
  readFileSync(new URL('../../../golden/bus-databases-v1.json', import.meta.url), 'utf8'),
) as Record<string, string>;

/** Shard N has N keys in database 0, and shard 3 has keys in database 5, too. */
function countOf(shard: number): ShardCount {
  const first = { database: 0, keys: shard, expires: 1, averageTtlMs: 1000 * shard };
  const other = { database: 5, keys: 7, expires: 0, averageTtlMs: 0 };
  return { shard, appliedIndex: 9, databases: shard === 3 ? [first, other] : [first] };
}

/** By default, node N has the only replica of shard N. */
function threeNodes(routings = [1, 1, 1], counts = [1, 2, 3].map((shard) => [countOf(shard)])) {
  const buses = new FakeBuses();
  const time = new ManualTime();
  const shards = [1, 2, 3].map((id) => ({ id }));
  const surveys = counts.map(
    (here, i) =>
      new DatabaseSurvey({
        bus: buses.bus(i + 1).withTimers(time),
        timers: time,
        countHere: () => here,
        map: () => ({ shards, routingVersion: routings[i] ?? 0 }),
      }),
  );
  return { buses, time, surveys };
}

const ALL = [
  { database: 0, keys: 6, expires: 3, averageTtlMs: 2000 },
  { database: 5, keys: 7, expires: 0, averageTtlMs: 0 },
];

it('adds up each node’s counts, and answers all callers that asked in the meantime', () => {
  const { buses, surveys } = threeNodes();
  const replies: (readonly DatabaseFacts[] | null)[] = [];
  surveys[0]?.ask((found) => replies.push(found));
  surveys[0]?.ask((found) => replies.push(found));
  while (buses.deliver());
  expect(replies).toEqual([ALL, ALL]);
  expect(buses.sent).toHaveLength(4);
});

it('asks again if nodes counted on different sides of a slot migration', () => {
  const routings = [1, 1, 9];
  const { buses, time, surveys } = threeNodes(routings);
  const replies: (readonly DatabaseFacts[] | null)[] = [];
  surveys[0]?.ask((found) => replies.push(found));
  while (buses.deliver());
  expect(replies).toEqual([]);
  routings.fill(9);
  time.advance(20);
  while (buses.deliver());
  expect(replies).toEqual([ALL]);
});

it.each([
  ['has no result without its shard', [countOf(2)], null],
  [
    'uses the newest of the other replicas',
    [{ ...countOf(1), appliedIndex: 8, databases: [] }, countOf(2), countOf(3)],
    ALL,
  ],
])('does not wait long for a node that is silent, and %s', (_, second, expected) => {
  const { buses, time, surveys } = threeNodes(undefined, [[countOf(1)], second, [countOf(3)]]);
  const replies: (readonly DatabaseFacts[] | null)[] = [];
  surveys[0]?.ask((found) => replies.push(found));
  buses.cutOff.add(3);
  while (buses.deliver());
  expect(replies).toEqual([]);
  time.advance(200);
  expect(replies).toEqual([expected]);
});

it('its messages are those of the golden file', () => {
  const { buses, surveys } = threeNodes();
  surveys[1]?.ask(() => undefined);
  while (buses.deliver());
  const sent = buses.sent.map(({ bytes }) => Buffer.from(bytes).toString('hex'));
  expect({ databasesQuery: sent[0], databasesQueryReply: sent.at(-1) }).toEqual(golden);
});

it('averages are weighted by the number of keys', () => {
  expect(
    sumOf([
      { database: 0, keys: 10, expires: 9, averageTtlMs: 100 },
      { database: 0, keys: 5, expires: 1, averageTtlMs: 1100 },
    ]),
  ).toEqual([{ database: 0, keys: 15, expires: 10, averageTtlMs: 200 }]);
});
