/** A shard's record of the keys that scripts need in one shard. */
import { expect, test } from 'vitest';
import {
  activeLinks,
  initialOwnership,
  KeyPlacements,
  LINK_KEPT_MS,
  NO_PLACEMENTS,
  placeCommandsOf,
  separatedLinks,
  type KeyPlacement,
  type LinkedKeys,
} from '../../../../../src/foundation/base/index.js';
import { Permissions } from '../../../../../src/shard/kv/acl/index.js';
import { encodeAddLinks, linkOfDeclaredKeys } from '../../../../../src/shard/kv/index.js';
import { encodeSetOwnership } from '../../../../../src/shard/protocol/index.js';
import { OWNER_LINKS_MAX } from '../../../../../src/shard/kv/state/key-links.js';
import { linkOf } from '../../../../support/links.js';
import { evalCommand, scriptRunner } from '../../../../support/script-engine.js';
import { applyTo, call, chunksOf, cmd, KvDriver, loadedFrom } from '../kv-driver.js';
import { encoded } from '../rules/rule-driver.js';

const OPTIONS = { scripts: scriptRunner };
const ALL_SLOTS = initialOwnership({ firstSlot: 0, lastSlot: 16383 });
const BULL = { prefix: 'bull:', slot: 7, isQueue: false };
const READ_ARGUMENTS = "return redis.call('EXISTS', unpack(ARGV))";
const multi = (...keys: string[]): Uint8Array => cmd.transaction(keys.map((key) => cmd.set(key, 'v')));
/** A script that declares only its first key. */
const script = (declared: string, ...used: string[]): Uint8Array =>
  evalCommand(READ_ARGUMENTS, [declared], used);
const place = (...list: KeyPlacement[]): Uint8Array =>
  encoded((w) => encodeSetOwnership(w, { ...ALL_SLOTS, epoch: 1, placements: new KeyPlacements(list) }));
const partsOf = (link: LinkedKeys | null): string | undefined =>
  link?.parts.map(({ prefix, isExact }) => (isExact ? prefix : `${prefix}*`)).join(' ');
const shown = (d: KvDriver): string[] => d.kv.links.map((link) => `${link.databases} ${partsOf(link)}`);
const range = <T>(length: number, each: (i: number) => T): T[] => Array.from({ length }, (_, i) => each(i));

function after(...commands: Uint8Array[]): string[] {
  const d = new KvDriver(OPTIONS);
  d.apply(...commands);
  return shown(d);
}

test('a script with undeclared keys links their prefixes, or their names if they have none', () => {
  expect(after(script('bull:a:id', 'bull:a:1:lock'), script('bull:b:id', 'bull:b:1'))).toEqual([
    '1 bull:a:*',
    '1 bull:b:*',
  ]);
  expect(after(cmd.inDatabase(2, script('query:1', 'index:users', 'count')))).toEqual([
    '4 query:* index:* count',
  ]);
  expect(after(cmd.transaction([cmd.set('other:1', 'v'), script('{a}x', '{b}y', '{1}z')]))).toEqual([
    '1 {a}* {b}* {1}z',
  ]);
  expect(after(script('ok:\x1b:1', 'ok:\x1b:2'), script('a', '\x1b'))).toEqual(['1 ok:*', '1 *']);
  expect(after(script('bull:a:id', 'bull:b:1:deps', 'bull:b:wait', 'bull:a:1'))).toEqual([
    '1 bull:a:* bull:b:*',
  ]);
  expect(after(script('u:{1}:a:b', 'v:1:a', 'v:1'))).toEqual(['1 u:{1}* v:*']);
  expect(after(script('a:q:1', ...range(20, (i) => `a:u:${i}:x`), 'total'))).toEqual(['1 a:q:* a:u:* total']);
  expect(after(script('b_one_settings', 'b_one_jobs'))).toEqual(['1 b_one_settings b_one_jobs']);
  expect(after(script('a', ...range(20, String)))).toEqual(['1 *']);
});

test('so does a script that needs the whole shard: one that declares no key, or lists keys', () => {
  expect(after(evalCommand("return redis.call('GET', 'a:1')"))).toEqual(['1 a:*']);
  expect(after(evalCommand("return redis.call('KEYS', 'bull:*')", ['bull:q']))).toEqual(['1 bull:*']);
  expect(after(evalCommand("return redis.call('KEYS', 'job*')", ['job:1']))).toEqual(['1 job*']);
  expect(after(evalCommand("return redis.call('KEYS', 'q*')", ['q1']))).toEqual(['1 *']);
  expect(after(evalCommand("return redis.call('DBSIZE')", ['bull:q']))).toEqual(['1 *']);
  expect(
    after(evalCommand("return redis.call('KEYS', '{q}:*')", ['{q}:a']), evalCommand('return 1')),
  ).toEqual([]);
});

test('declared keys, keys of one slot and requests that fail link nothing', () => {
  expect(
    after(
      multi('a', 'b'),
      call('rename', 'a', 'c'),
      evalCommand(READ_ARGUMENTS, ['a', 'b'], ['a', 'b']),
      script('{t}a', '{t}b'),
      evalCommand("redis.call('SET', 'a:2', 1) error('no')", ['a:1']),
      place(BULL),
      script('bull:1', 'bull:2'),
      evalCommand(READ_ARGUMENTS, [], ['bull:2']),
    ),
  ).toEqual([]);
});

test('an automatic placement is renewed only by the kind of request that needs it', () => {
  const automatic = { isForSize: false, owner: 0, sinceMs: 0 };
  const placed = place(
    { ...BULL, automatic },
    { ...BULL, prefix: 'big', isExact: true, automatic: { ...automatic, isForSize: true } },
  );
  expect(after(placed, multi('bull:1', 'bull:2'), script('bull:1', 'bull:1'), cmd.set('big', 'v'))).toEqual(
    [],
  );
  expect(after(placed, script('bull:q:1', 'bull:q:2'), call('sunionstore', 'big', 'x'))).toEqual([
    '1 bull:*',
    '1 big',
  ]);
});

test('the record is hashed, and is the same after a replay and after a snapshot', () => {
  const [d, plain] = [new KvDriver(OPTIONS), new KvDriver(OPTIONS)];
  d.run(script('a:1', 'a:2'));
  plain.run(script('a:1', 'a:1'));
  expect(d.kv.stateHash()).not.toBe(plain.kv.stateHash());
  const copy = loadedFrom(chunksOf(d.kv), OPTIONS);
  expect([copy.links, copy.stateHash()]).toEqual([d.kv.links, d.kv.stateHash()]);
  const replayed = new KvDriver(OPTIONS).kv;
  applyTo(replayed, d.log[0] as Uint8Array, 1);
  expect(replayed.stateHash()).toBe(d.kv.stateHash());
});

test('a read changes no state, but leaves its link for the node to propose', () => {
  const d = new KvDriver(OPTIONS);
  d.run(cmd.set('a', 'v'));
  const hash = d.kv.stateHash();
  const read = (prefix: string): Uint8Array =>
    evalCommand(READ_ARGUMENTS, [`${prefix}1`], [`${prefix}2`], { isRead: true });
  d.read(read('s:'));
  d.read(read('t:'));
  expect(d.kv.stateHash()).toBe(hash);
  d.run(encoded((w) => encodeAddLinks(w, d.kv.takeReadLinks() ?? [])));
  expect(shown(d)).toEqual(['1 s:*', '1 t:*']);
  d.read(read('s:more'));
  expect(d.kv.takeReadLinks()).toBeNull();
});

test('the record is bounded, changes at most once an hour under a steady load, and forgets by log time', () => {
  const d = new KvDriver(OPTIONS);
  const all = range(100, (i) => script(`p${i}:a`, `p${i}:b`));
  d.apply(...all);
  const { links } = d.kv;
  expect(links).toHaveLength(OWNER_LINKS_MAX);
  d.nowMs += 3_599_999;
  d.apply(...all);
  expect(d.kv.links).toBe(links);
  d.nowMs += 1;
  d.run(script('p1:a', 'p1:b'));
  expect(activeLinks(d.kv.links, NO_PLACEMENTS, d.nowMs + LINK_KEPT_MS - 1).map(partsOf)).toEqual(['p1:*']);
  d.nowMs += LINK_KEPT_MS;
  d.run(script('new:a', 'new:b'));
  expect(shown(d)).toEqual(['1 new:*']);
});

test('a placement ends a link, and a cut separates only what may be on both sides', () => {
  const links = [linkOf('bull:q:*'), linkOf('bu:*'), linkOf('*', { databases: 6 })];
  const placements = new KeyPlacements([
    BULL,
    ...[1, 2].map((database) => ({ database, prefix: '', slot: 100 * database, isQueue: false })),
  ]);
  const active = activeLinks(links, placements, 0);
  expect(active).toEqual(links.slice(1));
  expect(separatedLinks(active, placements, { firstSlot: 0, lastSlot: 150 })).toEqual(active);
  expect(separatedLinks(active, placements, { firstSlot: 0, lastSlot: 250 })).toEqual([links[1]]);
  expect(separatedLinks(active, placements, { firstSlot: 1, lastSlot: 0 })).toEqual([]);
  expect(links.flatMap(placeCommandsOf)).toEqual(
    ['bullmq', 'prefix bu:', 'database 1', 'database 2'].map((words) => `quorate place ${words}`),
  );
});

test('declared keys are linked by name or hash tag, or by prefix if there are many, but never by database', () => {
  const linked = (...keys: string[]) =>
    partsOf(
      linkOfDeclaredKeys(
        keys.map((key) => ({ database: 0, bytes: Buffer.from(key) })),
        linkOf('*'),
      ),
    );
  expect(linked('set:a', 'x:{b}later')).toBe('set:a x:{b}*');
  expect(linked('all', ...range(20, (i) => `day:${i}`))).toBe('all day:*');
  expect(linked(...range(20, String))).toBeUndefined();
});

test.each([
  ['+@all ~*', ['']],
  ['+@all ~b:* %W~a:* %R~* ~c:*:x ~d', ['a:', 'b:']],
  ['+@read +eval_ro ~*\n+set ~own:*', ['own:']],
])('a user with the rules %j owns the prefixes %j', (rules, prefixes) => {
  expect(Permissions.parse(rules).linkOwner.ownedPrefixes).toEqual(prefixes);
});
