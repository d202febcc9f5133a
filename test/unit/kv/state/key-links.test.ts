/** A shard's record of keys that scripts have used together across slots without declaring them. */
import { expect, test } from 'vitest';
import {
  activeLinks,
  foundingOwnership,
  KeyPlacements,
  LINK_KEPT_MS,
  LINKED_PREFIXES_MAX,
  NO_PLACEMENTS,
  placeCommandsOf,
  separatedLinks,
} from '../../../../src/base/index.js';
import { encodeAddLinks, encodeSetOwnership } from '../../../../src/kv/index.js';
import { evalCommand, scriptRunner } from '../../../support/script-engine.js';
import { applyTo, call, chunksOf, cmd, KvDriver, loadedFrom } from '../kv-driver.js';
import { encoded } from '../rules/rule-driver.js';

const OPTIONS = { scripts: scriptRunner };
const ALL_SLOTS = foundingOwnership({ firstSlot: 0, lastSlot: 16383 });
const BULL = NO_PLACEMENTS.with({ prefix: 'bull:', slot: 7, isQueue: false });
const WRITE = "redis.call('MSET', KEYS[1], 'v', ARGV[1], 'v')";
const linking = (declared: string, undeclared: string): Uint8Array =>
  evalCommand(WRITE, [declared], [undeclared]);
const reading = (declared: string, undeclared: string): Uint8Array =>
  evalCommand("redis.call('GET', ARGV[1])", [declared], [undeclared], { isRead: true });
const shown = (d: KvDriver): string[] => d.kv.links.map(({ databases, prefix }) => `${databases} ${prefix}`);

function after(...commands: Uint8Array[]): string[] {
  const d = new KvDriver(OPTIONS);
  d.apply(...commands);
  return shown(d);
}

test('a script that uses undeclared keys links its keys by database and common prefix', () => {
  expect(after(linking('user:1:a', 'user:1:b'))).toEqual(['1 user:1:']);
  expect(after(linking('user:1:a', 'user:1:b'), linking('user:2:a', 'user:2:b'))).toEqual(['1 user:']);
  expect(after(cmd.inDatabase(2, linking('q:a', 'q:b')))).toEqual(['4 q:']);
  expect(after(linking('a:1', 'b:1'), linking('s:1', 's:2'))).toEqual(['1 ', '1 s:']);
  const inOtherDatabase = "redis.call('SELECT', 1) redis.call('GET', KEYS[1])";
  expect(after(evalCommand(inOtherDatabase, ['k:1', 'k:2']))).toEqual(['3 k:']);
  expect(after(linking('a b:1', 'a b:2'), linking('ok:\x1b:1', 'ok:\x1b:2'))).toEqual(['1 ', '1 ok:']);
});

test("each script in a transaction has its own link, without the other commands' keys", () => {
  const commands = [linking('a:1', 'a:2'), cmd.set('x', 'v'), linking('b:1', 'b:2'), cmd.set('y', 'v')];
  expect(after(cmd.transaction(commands))).toEqual(['1 a:', '1 b:']);
});

test('so does a script that needs the whole shard: one that declares no key, or lists keys', () => {
  expect(after(evalCommand("return redis.call('GET', 'a:1')"))).toEqual(['1 a:']);
  expect(after(evalCommand("return redis.call('KEYS', 'bull:*')", ['bull:q']))).toEqual(['1 bull:']);
  expect(
    after(evalCommand("return redis.call('KEYS', '{q}:*')", ['{q}:a']), evalCommand('return 1')),
  ).toEqual([]);
});

test('keys of one slot link nothing', () => {
  const placed = encoded((w) => encodeSetOwnership(w, { ...ALL_SLOTS, epoch: 1, placements: BULL }));
  expect(after(linking('{t}a', '{t}b'), placed, linking('bull:1', 'bull:2'))).toEqual([]);
});

test('requests that declare their keys link nothing, since they work across shards', () => {
  expect(
    after(
      cmd.transaction([cmd.set('a', 'v'), cmd.set('b', 'v')], [['w', 0]]),
      call('rename', 'a', 'c'),
      call('mset', 'a', 1, 'b', 2),
      evalCommand("redis.call('MSET', KEYS[2], 1, KEYS[1], 2)", ['a', 'b', 'c']),
    ),
  ).toEqual([]);
});

test('a script that fails links nothing', () => {
  const failing = evalCommand("redis.call('SET', 'a:2', 1) error('no')", ['a:1']);
  expect(
    after(failing, cmd.transaction([failing]), cmd.transaction([linking('c:1', 'c:2')], [['c:2', 9]])),
  ).toEqual([]);
});

test('the record is hashed, and is the same after a replay and after a snapshot', () => {
  const [d, plain] = [new KvDriver(OPTIONS), new KvDriver(OPTIONS)];
  d.run(linking('a:1', 'a:2'));
  plain.run(evalCommand(WRITE, ['a:1', 'a:2'], ['a:2']));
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
  d.read(reading('s:1', 's:2'));
  d.read(reading('t:1', 't:2'));
  expect(d.kv.stateHash()).toBe(hash);
  d.run(encoded((w) => encodeAddLinks(w, d.kv.takeReadLinks() ?? [])));
  expect(shown(d)).toEqual(['1 s:', '1 t:']);
  d.read(reading('s:3', 's:4'));
  expect(d.kv.takeReadLinks()).toBeNull();
});

test('the record is bounded, changes at most once an hour under a steady load, and forgets by log time', () => {
  const d = new KvDriver(OPTIONS);
  const all = Array.from({ length: 100 }, (_, i) => linking(`p${i}:a`, `p${i}:b`));
  d.apply(...all);
  const { links } = d.kv;
  expect(links).toHaveLength(LINKED_PREFIXES_MAX + 1);
  expect(shown(d).at(-1)).toBe('1 ');
  d.nowMs += 3_599_999;
  d.apply(...all);
  expect(d.kv.links).toBe(links);
  d.nowMs += 1;
  d.run(linking('p1:a', 'p1:b'));
  expect(activeLinks(d.kv.links, NO_PLACEMENTS, d.nowMs + LINK_KEPT_MS - 1)).toMatchObject([
    { prefix: 'p1:' },
  ]);
  d.nowMs += LINK_KEPT_MS;
  d.run(linking('new:a', 'new:b'));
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
