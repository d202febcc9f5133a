/** Which automatic placements the coordinator chooses. */
import { expect, test } from 'vitest';
import {
  ALL_SLOTS,
  areTogether,
  AUTOMATIC_PLACEMENTS_MAX,
  ByteReader,
  ByteWriter,
  describePlaced,
  KeyPlacements,
  NO_PLACEMENTS,
  ownsKeys,
  Prng,
  putPlacements,
  readPlacements,
  SLOT_COUNT,
  type LinkedKeys,
} from '../../../../src/foundation/base/index.js';
import { chooseHomes, withLink } from '../../../../src/cluster/coordinator/index.js';
import {
  SHARED_PLACEMENTS_MAX,
  USER_PLACEMENTS_MAX,
} from '../../../../src/cluster/coordinator/planning/key-placement.js';
import { linkOf } from '../../../support/links.js';

const GIB = 1024 ** 3;
const TENANT = { owner: 7, ownedPrefixes: ['t:a:', 'u'] };
const range = <T>(length: number, each: (i: number) => T): T[] => Array.from({ length }, (_, i) => each(i));
const manual = (...prefixes: string[]): KeyPlacements =>
  new KeyPlacements(prefixes.map((prefix, at) => ({ prefix, slot: at + 1, isQueue: false })));

/** Places the links one after the other in a single shard, and skips those that are refused. */
function placed(links: readonly LinkedKeys[], table = NO_PLACEMENTS, nowMs = 0): KeyPlacements {
  for (const link of links) {
    const next = withLink(table, link, nowMs);
    if (typeof next === 'string') continue;
    table = chooseHomes(
      next,
      [{ range: { shard: 1, ...ALL_SLOTS }, slots: new Map() }],
      () => 0,
    ) as KeyPlacements;
    expect(areTogether(link, table), JSON.stringify([link, table.list])).toBe(true);
  }
  return table;
}

function groupsOf({ list }: KeyPlacements): string[] {
  const slots = [...new Set(list.map(({ slot }) => slot))];
  return slots.map((slot) =>
    list
      .filter((each) => each.slot === slot)
      .map(describePlaced)
      .join(', '),
  );
}

const groupsAfter = (...links: string[]): string[] => groupsOf(placed(links.map((parts) => linkOf(parts))));

test('each queue gets its own slot, and links that overlap share one', () => {
  expect(groupsAfter('bull:a:*', 'bull:b:*')).toEqual(['prefix bull:a:', 'prefix bull:b:']);
  expect(groupsAfter('bull:a:* x', 'bull:b:* y:*', 'bull:*')).toEqual(['key x, prefix y:, prefix bull:']);
});

test('beyond the cap, placements are replaced by the longest prefix that they share', () => {
  const queues = range(SHARED_PLACEMENTS_MAX, (i) => `bull:q${i}:*`);
  expect(groupsAfter(...queues)).toHaveLength(SHARED_PLACEMENTS_MAX);
  expect(groupsAfter(...queues, 'bull:more:*')).toEqual(['prefix bull:']);
  expect(groupsAfter(...queues, 'new:*')).toEqual(['prefix new:', 'prefix bull:']);
  expect(groupsAfter('app:q:*', ...range(1000, (i) => `app:user:${i}:*`))).toEqual([
    'prefix app:q:',
    'prefix app:user:',
  ]);
  expect(groupsAfter(...range(1000, (i) => `user:${i >> 1}:${i % 2}:*`))).toEqual(['prefix user:']);
});

test('without a common prefix, scripts get their database, or all keys of their user', () => {
  const names = range(SHARED_PLACEMENTS_MAX + 1, (i) => `u${i}`);
  expect(groupsAfter(...names.map((name) => `u0 ${name}`).slice(0, -1)).join()).not.toContain('database');
  expect(groupsAfter(...names.map((name) => `u0 ${name}`))).toContain('database 0');
  expect(groupsOf(placed(names.map((name) => linkOf(`${name}:*`, TENANT))))).toEqual([
    'prefix u, prefix t:a:',
  ]);
  const full = placed(names.slice(1).map((name) => linkOf(`${name}:*`)));
  expect(withLink(full, linkOf('a b', { isForSize: true }), 0)).toMatch(/too many/);
});

test("an operator's placements never move", () => {
  const table = manual('a:', 'b:x:');
  expect(placed([linkOf('a:1:* c:*'), linkOf('b:*')], table).list.map(({ slot }) => slot)).toEqual([
    1, 2, 1, 2,
  ]);
  expect(withLink(table, linkOf('a:* b:*'), 0)).toMatch(/other placements/);
  expect(withLink(table, linkOf('a:*', { needsFirstSlot: true }), 0)).toMatch(/other placements/);
  for (const parts of ['quorate:*', '{12} a']) expect(withLink(table, linkOf(parts), 0)).toMatch(/SDK/);
});

test("a user places only its own keys, and can't move another user's", () => {
  expect(groupsOf(placed([linkOf('*', TENANT)]))).toEqual(['prefix u, prefix t:a:']);
  expect(withLink(NO_PLACEMENTS, linkOf('u1 t:b:*', TENANT), 0)).toMatch(/isn't allowed/);
  const table = placed([linkOf('x:* u1:*'), linkOf('y:* u2:*')]);
  expect(withLink(table, linkOf('x:* u3:*', TENANT), 0)).toMatch(/isn't allowed/);
  expect(withLink(table, linkOf('u1:* u2:*', TENANT), 0)).toMatch(/other placements/);
});

test('a user who takes all that it can leaves room for others, and the table has a limit', () => {
  const greedy = (owner: number) =>
    range(100, (i) => linkOf(`u${owner}-${i}:*`, { ...TENANT, owner, isForSize: true }));
  expect(placed(greedy(1)).list).toHaveLength(USER_PLACEMENTS_MAX);
  expect(withLink(placed(range(4, greedy).flat()), linkOf('t:a:*', TENANT), 0)).toBeInstanceOf(KeyPlacements);
  const full = placed(range(6, greedy).flat());
  expect(full.list).toHaveLength(AUTOMATIC_PLACEMENTS_MAX);
  expect(withLink(full, linkOf('t:a:*', { ...TENANT, ownedPrefixes: ['t:'] }), 0)).toMatch(/too many/);
});

test.each([
  ['are ten minutes old', 'big:', 600_000],
  ['have no common prefix', 'big', 0],
])('placements that were made for size are dropped if they %s', (_, prefix, ageMs) => {
  const links = range(SHARED_PLACEMENTS_MAX, (i) => linkOf(`${prefix}${i}`, { isForSize: true }));
  const groups = groupsOf(placed([linkOf('q:*')], placed(links), ageMs));
  expect(groups.filter((group) => !group.startsWith('key big'))).toEqual(['prefix q:']);
});

test('users who each stay within their cap leave room for the next ones', () => {
  const queuesOf = (owner: number) =>
    range(USER_PLACEMENTS_MAX, (i) => linkOf(`t${owner}:q${i}:*`, { owner, ownedPrefixes: [`t${owner}:`] }));
  const links = [...range(30, (i) => queuesOf(i + 1)).flat(), linkOf('bull:a:*'), linkOf('rq:*')];
  const table = placed(links);
  expect(links.filter((link) => !areTogether(link, table))).toEqual([]);
  expect(table.ofDatabase(0)).toBeUndefined();
});

test("large requests that take turns don't keep displacing each other's placements", () => {
  const links = range(USER_PLACEMENTS_MAX, (i) =>
    linkOf(`t:a:${i}:jobs t:a:${i}:waiting`, { ...TENANT, isForSize: true }),
  );
  const table = placed([...links, ...links]);
  expect(links.filter((link) => !areTogether(link, table))).toEqual([]);
  // Only then do large requests keep the wider prefixes from expiring.
  expect(table.list.filter(({ automatic }) => automatic?.isForSize !== true)).toEqual([]);
});

test('a job that renames a new large key every hour never runs out of placements', () => {
  let table = NO_PLACEMENTS;
  for (let hour = 0; hour < 100; hour++) {
    const link = linkOf(`tmp${hour} live`, { isForSize: true });
    table = placed([link], table, hour * 3_600_000);
    expect(areTogether(link, table)).toBe(true);
  }
});

test('a group goes to the shard that has most of its data and has room for the rest', () => {
  const table = withLink(NO_PLACEMENTS, linkOf('q:*'), 0) as KeyPlacements;
  const counts = [0.5, 1].map((size, shard) => ({
    range: { shard, firstSlot: shard + 1, lastSlot: shard + 1 },
    slots: new Map([[SLOT_COUNT, { keys: 1, bytes: size * GIB }]]),
  }));
  const homeWith = (...sizes: number[]) => chooseHomes(table, counts, (shard) => (sizes[shard] ?? 0) * GIB);
  expect(homeWith(1, 1)).toMatchObject({ list: [{ slot: 2 }] });
  expect(homeWith(1, 2.8)).toMatchObject({ list: [{ slot: 1 }] });
  expect(homeWith(2.8, 2.8)).toBe(SLOT_COUNT);
});

test('no sequence of links separates earlier ones, overfills the table, or places keys for the wrong user', () => {
  const prng = new Prng(1);
  const users = [
    { owner: 0, ownedPrefixes: [''] },
    { owner: 1, ownedPrefixes: ['a'] },
    { owner: 2, ownedPrefixes: ['b1:', 'a1:'] },
  ];
  const segment = (): string => `${prng.pick(['a', 'b', ''])}${prng.below(prng.pick([2, 30]))}:`;
  const part = (): string => `${range(1 + prng.below(3), segment).join('')}*`;
  for (let run = 0; run < 5; run++) {
    let table = manual('a0:b1:', 'b0:');
    const kept: LinkedKeys[] = [];
    for (let step = 0; step < 200; step++) {
      const link = linkOf(range(1 + prng.below(2), part).join(' '), {
        ...prng.pick(users),
        needsFirstSlot: prng.below(20) === 0,
      });
      const before = table;
      table = placed([link], table);
      if (areTogether(link, table)) kept.push(link);
      expect(table.list.every((each) => before.find(each) !== undefined || ownsKeys(link, each))).toBe(true);
    }
    expect(kept.filter((link) => !areTogether(link, table))).toEqual([]);
    expect(table.list.length).toBeLessThanOrEqual(AUTOMATIC_PLACEMENTS_MAX + 2);
    const w = new ByteWriter(64);
    putPlacements(w, table);
    expect(readPlacements(new ByteReader(w.view())).list).toEqual(table.list);
  }
});
