/** A shard's record of keys that requests have used together across slots. */
import { expect, test } from 'vitest';
import {
  activeLinks,
  initialOwnership,
  KeyPlacements,
  LINK_KEPT_MS,
  LINKED_PREFIXES_MAX,
  NO_PLACEMENTS,
  placeCommandsOf,
  separatedLinks,
} from '../../../../src/base/index.js';
import { commandNamed, encodeAddLinks, encodeSetOwnership, HeaderFlag } from '../../../../src/kv/index.js';
import { evalCommand, scriptRunner } from '../../../support/script-engine.js';
import { applyTo, call, chunksOf, cmd, KvDriver, loadedFrom } from '../kv-driver.js';
import { encoded } from '../rules/rule-driver.js';

const OPTIONS = { scripts: scriptRunner };
const ALL_SLOTS = initialOwnership({ firstSlot: 0, lastSlot: 16383 });
const BULL = NO_PLACEMENTS.with({ prefix: 'bull:', slot: 7, isQueue: false });
const multi = (...keys: string[]): Uint8Array => cmd.transaction(keys.map((key) => cmd.set(key, 'v')));
const shown = (d: KvDriver): string[] => d.kv.links.map(({ databases, prefix }) => `${databases} ${prefix}`);

function after(...commands: Uint8Array[]): string[] {
  const d = new KvDriver(OPTIONS);
  d.apply(...commands);
  return shown(d);
}

test('transactions, scripts and atomic commands link their keys by database and common prefix', () => {
  expect(after(multi('user:1:a', 'user:1:b'))).toEqual(['1 user:1:']);
  expect(after(multi('user:1:a', 'user:1:b'), multi('user:2:a', 'user:2:b'))).toEqual(['1 user:']);
  expect(after(cmd.inDatabase(2, call('lmove', 'q:a', 'q:b', 'left', 'left')))).toEqual(['4 q:']);
  expect(after(cmd.set('a:1', 'v'), call('rename', 'a:1', 'b:1'), call('sinterstore', 's:1', 's:2'))).toEqual(
    ['1 ', '1 s:'],
  );
  expect(after(cmd.transaction([cmd.set('w:1', 'v')], [['w:2', 0]]))).toEqual(['1 w:']);
  expect(after(evalCommand("return redis.call('GET', 'bull:q:2')", ['bull:q:1']))).toEqual(['1 bull:q:']);
  expect(after(cmd.transaction([cmd.set('k:1', 'v'), cmd.inDatabase(1, cmd.set('k:2', 'v'))]))).toEqual([
    '3 k:',
  ]);
  expect(after(multi('a b:1', 'a b:2'), multi('ok:\x1b:1', 'ok:\x1b:2'))).toEqual(['1 ', '1 ok:']);
});

test('so does a script that needs the whole shard: one that declares no key, or lists keys', () => {
  expect(after(evalCommand("return redis.call('GET', 'a:1')"))).toEqual(['1 a:']);
  expect(after(evalCommand("return redis.call('KEYS', 'bull:*')", ['bull:q']))).toEqual(['1 bull:']);
  expect(
    after(evalCommand("return redis.call('KEYS', '{q}:*')", ['{q}:a']), evalCommand('return 1')),
  ).toEqual([]);
});

test('keys of one slot, commands that are divided by shard, and batches link nothing', () => {
  const batch = multi('a', 'b');
  batch[1] = HeaderFlag.batch;
  const placed = encoded((w) => encodeSetOwnership(w, { ...ALL_SLOTS, epoch: 1, placements: BULL }));
  const divided = [
    call('mset', 'a', 1, 'b', 2),
    call('del', 'a', 'b'),
    call('mget', 'a', 'b'),
    call('blpop', 'a', 'b', 0),
    call('xread', 'streams', 'a', 'b', 0, 0),
  ];
  expect(
    after(multi('{t}a', '{t}b'), multi('a', 'a'), batch, placed, multi('bull:1', 'bull:2'), ...divided),
  ).toEqual([]);
});

test("the server's own check for blocked clients, whose keys are unrelated, links nothing", () => {
  expect(commandNamed('readiness').needsOneShard).toBe(false);
});

test('a request that fails links nothing', () => {
  const failing = evalCommand("redis.call('SET', 'a:2', 1) error('no')", ['a:1']);
  expect(
    after(failing, call('rename', 'b:1', 'b:2'), cmd.transaction([cmd.set('c:1', 'v')], [['c:2', 9]])),
  ).toEqual([]);
});

test('the record is hashed, and is the same after a replay and after a snapshot', () => {
  const [d, plain] = [new KvDriver(OPTIONS), new KvDriver(OPTIONS)];
  d.run(multi('a:1', 'a:2'));
  plain.apply(cmd.set('a:1', 'v'), cmd.set('a:2', 'v'));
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
  d.read(call('sinter', 's:1', 's:2'));
  d.run(cmd.transaction([cmd.get('t:1'), cmd.get('t:2')], [], true));
  expect(d.kv.stateHash()).toBe(hash);
  d.run(encoded((w) => encodeAddLinks(w, d.kv.takeReadLinks() ?? [])));
  expect(shown(d)).toEqual(['1 s:', '1 t:']);
  d.read(call('sinter', 's:3', 's:4'));
  expect(d.kv.takeReadLinks()).toBeNull();
});

test('the record is bounded, changes at most once an hour under a steady load, and forgets by log time', () => {
  const d = new KvDriver(OPTIONS);
  const all = Array.from({ length: 100 }, (_, i) => multi(`p${i}:a`, `p${i}:b`));
  d.apply(...all);
  const { links } = d.kv;
  expect(links).toHaveLength(LINKED_PREFIXES_MAX + 1);
  expect(shown(d).at(-1)).toBe('1 ');
  d.nowMs += 3_599_999;
  d.apply(...all);
  expect(d.kv.links).toBe(links);
  d.nowMs += 1;
  d.run(multi('p1:a', 'p1:b'));
  expect(activeLinks(d.kv.links, NO_PLACEMENTS, d.nowMs + LINK_KEPT_MS - 1)).toMatchObject([
    { prefix: 'p1:' },
  ]);
  d.nowMs += LINK_KEPT_MS;
  d.run(multi('new:a', 'new:b'));
  expect(shown(d)).toEqual(['1 new:']);
});

test('a placement ends a link, and a cut separates only what may be on both sides', () => {
  const link = (databases: number, prefix: string) => ({ databases, prefix, usedMs: 0 });
  const links = [link(1, 'bull:q:'), link(1, 'bu:'), link(6, '')];
  const placements = new KeyPlacements([
    ...BULL.list,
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
