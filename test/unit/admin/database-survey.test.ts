import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import type { DatabaseFacts } from '../../../src/api/index.js';
import { DatabaseSurvey, sumOf } from '../../../src/admin/database-survey.js';
import { FakeBuses } from '../api/resp/fake-bus.js';
import { ManualTime } from '../api/resp/resp-harness.js';

const golden = JSON.parse(
  readFileSync(new URL('../../golden/bus-databases-v1.json', import.meta.url), 'utf8'),
) as Record<string, string>;

/** Node N leads shards with N keys in database 0; node 3 has keys in database 5, too. */
function threeNodes(routings = [1, 1, 1]): { buses: FakeBuses; time: ManualTime; surveys: DatabaseSurvey[] } {
  const buses = new FakeBuses();
  const time = new ManualTime();
  const surveys = [1, 2, 3].map((node) => {
    const first = { database: 0, keys: node, expires: 1, averageTtlMs: 1000 * node };
    const other = { database: 5, keys: 7, expires: 0, averageTtlMs: 0 };
    const ledHere = (): DatabaseFacts[] => (node === 3 ? [first, other] : [first]);
    return new DatabaseSurvey({
      bus: buses.bus(node).withTimers(time),
      timers: time,
      ledHere,
      routingOfLed: () => routings[node - 1] ?? 0,
    });
  });
  return { buses, time, surveys };
}

const ALL = [
  { database: 0, keys: 6, expires: 3, averageTtlMs: 2000 },
  { database: 5, keys: 7, expires: 0, averageTtlMs: 0 },
];

it('adds up each node’s counts, and answers all callers that asked in the meantime', () => {
  const { buses, surveys } = threeNodes();
  const replies: (readonly DatabaseFacts[])[] = [];
  surveys[0]?.ask((found) => replies.push(found));
  surveys[0]?.ask((found) => replies.push(found));
  while (buses.deliver());
  expect(replies).toEqual([ALL, ALL]);
  expect(buses.sent).toHaveLength(4);
});

it('asks again if nodes counted on different sides of a slot migration', () => {
  const routings = [1, 1, 9];
  const { buses, time, surveys } = threeNodes(routings);
  const replies: (readonly DatabaseFacts[])[] = [];
  surveys[0]?.ask((found) => replies.push(found));
  while (buses.deliver());
  expect(replies).toEqual([]);
  routings.fill(9);
  time.advance(20);
  while (buses.deliver());
  expect(replies).toEqual([ALL]);
});

it('does not wait long for a node that is silent', () => {
  const { buses, time, surveys } = threeNodes();
  const replies: (readonly DatabaseFacts[])[] = [];
  surveys[0]?.ask((found) => replies.push(found));
  buses.cutOff.add(3);
  while (buses.deliver());
  expect(replies).toEqual([]);
  time.advance(200);
  expect(replies).toEqual([[{ database: 0, keys: 3, expires: 2, averageTtlMs: 1500 }]]);
  surveys[0]?.ask((found) => replies.push(found));
  while (buses.deliver());
  expect(replies).toHaveLength(2);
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
