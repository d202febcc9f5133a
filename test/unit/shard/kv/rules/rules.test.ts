/** Key prefix rules in one shard's state machine: limits, TTLs and eviction. */
import { describe, expect, it } from 'vitest';
import { encodeUtf8 } from '../../../../../src/foundation/base/index.js';
import { encodeEvict, encodeSetBudget } from '../../../../../src/shard/kv/index.js';
import type { ItemRef } from '../../../../../src/shard/store/index.js';
import { KeyHasher } from '../../../../../src/shard/store/table/hashing.js';
import { evalCommand } from '../../../../support/script-engine.js';
import { call, cmd } from '../kv-driver.js';
import { encoded, RuleDriver, setRules, type Rules } from './rule-driver.js';

/** A write whose item has a charge of 100. */
const set100 = (key: string, options = {}): Uint8Array => cmd.set(key, '1'.repeat(84 - key.length), options);
const keys = (prefix: string, count: number): string[] => Array.from({ length: count }, (_, i) => prefix + i);
const fill = (shard: RuleDriver, names: string[], options = {}): unknown =>
  shard.apply(...names.map((key) => set100(key, options)));
const existing = (shard: RuleDriver, names: string[]): number =>
  Number(shard.read(cmd.many('exists', names)));

function keysWithSameHash(prefix: string, hashSeed: number): [string, string] {
  const hasher = new KeyHasher(hashSeed);
  const keyOfHash = new Map<number, string>();
  for (let i = 0; ; i++) {
    const key = prefix + i;
    const hash = hasher.hash(encodeUtf8(key), 0, key.length);
    const other = keyOfHash.get(hash);
    if (other !== undefined) return [other, key];
    keyOfHash.set(hash, key);
  }
}

describe('a full prefix', () => {
  function full(): RuleDriver {
    const shard = new RuleDriver({ 'a:': { bytesMax: 200 } });
    expect(fill(shard, ['a:0', 'a:1', 'b:0'])).toEqual(['OK', 'OK', 'OK']);
    return shard;
  }

  it.each(
    Object.entries({
      set: cmd.set('a:2', ''),
      'set with the old value': cmd.set('a:0', 'x'.repeat(82), { flags: 'get' }),
      'set with a version': cmd.versioned(cmd.set('a:2', '')),
      'set in another database': cmd.inDatabase(9, cmd.set('a:0', '')),
      cas: cmd.cas('a:2', 0, ''),
      incrby: cmd.incrby('a:2', 1n),
      incrByFloat: cmd.incrByFloat('a:2', '1.5'),
      append: cmd.append('a:0', 'x'),
      setRange: cmd.setRange('a:0', 81, 'x'),
      setBit: call('setbit', 'a:0', 9999, 1),
      bitOp: call('bitop', 'or', 'a:2', 'b:0'),
      copy: call('copy', 'a:0', 'a:2'),
      'a rename into it': call('renamenx', 'b:0', 'a:2'),
      mset: cmd.mset([
        ['b:1', ''],
        ['a:2', ''],
      ]),
      'a transaction': cmd.transaction([cmd.set('b:1', ''), cmd.incrby('a:2', 1n)]),
      'a transaction that copies': cmd.transaction([cmd.set('b:1', ''), call('copy', 'b:0', 'a:2')]),
    }),
  )('rejects %s, and changes nothing', (_, command) => {
    const shard = full();
    const hash = shard.kv.stateHash();
    expect([shard.run(command), shard.kv.stateHash()]).toEqual(['-prefixFull', hash]);
  });

  it('rejects all of several writes when only one of two keys with the same hash fits', () => {
    const shard = new RuleDriver({ 'a:': { bytesMax: 150 } });
    const names = keysWithSameHash('a:', shard.kv.hashSeed);
    const mset = call('mset', ...names.flatMap((key) => [key, '1'.repeat(84 - key.length)]));
    for (const command of [mset, cmd.transaction(names.map((key) => set100(key)))])
      expect([shard.run(command), existing(shard, names)]).toEqual(['-prefixFull', 0]);
  });

  it('accepts writes that need no more memory, and writes to other prefixes', () => {
    const commands = [set100('a:0'), call('renamenx', 'a:1', 'a:2'), set100('a'), set100('b:1')];
    expect(full().apply(...commands)).toEqual(['OK', 1n, 'OK', 'OK']);
    expect(full().run(cmd.transaction(commands))).toEqual(['OK', 1n, 'OK', 'OK']);
  });

  it('fails a script, whose earlier writes are undone with their usage', () => {
    const shard = full();
    const hash = shard.kv.stateHash();
    const text = "redis.call('DEL', 'a:0') redis.call('SET', 'a:2', '') redis.call('COPY', 'b:0', 'a:3')";
    expect(shard.run(evalCommand(text))).toBe('-prefixFull');
    expect([shard.usedBytes('a:'), shard.kv.stateHash()]).toEqual([200, hash]);
  });

  it('rejects a late copy of a rejected write in a session, even if memory is free by then', () => {
    const write = cmd.inSession(set100('a:2'), { sequence: 1 });
    expect(full().apply(write, cmd.flushAll(), write)).toEqual(['-prefixFull', 'OK', '-prefixFull']);
  });

  it('stays full while the keys of another rule are counted, in bounded steps', () => {
    const shard = full();
    fill(shard, keys('c:', 5000));
    shard.setRules({ 'a:': { bytesMax: 200 }, 'c:': { bytesMax: 1000 } });
    expect(shard.run(set100('a:2'))).toBe('-prefixFull');
    expect([shard.settle(), shard.usedBytes('c:')]).toEqual([4, 500_000]);
  });
});

it('a value that a transaction edits many times counts once, and so do edits in place', () => {
  const shard = new RuleDriver({ a: { bytesMax: 100_020 } });
  const edits = [1, 2, 3].map((i) => call('setbit', 'a', 800_000 - i, 1));
  expect(shard.run(cmd.transaction(edits))).toEqual([0n, 0n, 0n]);
  expect(shard.apply(cmd.append('a', 'xyz'), cmd.append('a', 'x'))).toEqual([100_003n, '-prefixFull']);
});

it('older rules change nothing', () => {
  const shard = new RuleDriver();
  expect(shard.apply(setRules(7, {}), setRules(6, { a: { bytesMax: 1 } }), set100('a'))).toEqual([
    7n,
    7n,
    'OK',
  ]);
});

describe('eviction', () => {
  it.each(['lru', 'lfu'] as const)(
    '%s keeps a prefix at its limit, with the keys that are read',
    (eviction) => {
      const shard = new RuleDriver({ 'a:': { bytesMax: 20_000, eviction }, 'a:lock': { eviction: 'never' } });
      const staying = [...keys('b:', 300), ...keys('a:lock', 10)];
      const hot = keys('a:hot', 20);
      fill(shard, [...staying, ...hot]);
      for (let round = 0; round < 100; round++) {
        expect(shard.read(cmd.many('touch', hot))).toBe(20n);
        expect(fill(shard, keys(`a:${round}:`, 10))).toEqual(Array(10).fill('OK'));
        shard.settle();
      }
      expect([shard.usedBytes('a:'), existing(shard, staying)]).toEqual([20_000, 310]);
    },
  );

  it("a prefix at its limit keeps the keys that another replica's clients read", () => {
    const rules = { 'a:': { bytesMax: 20_000, eviction: 'lru' } } as const;
    const [leader, follower] = [new RuleDriver(rules), new RuleDriver(rules)];
    const hot = keys('a:hot', 20);
    for (const shard of [leader, follower]) fill(shard, hot);
    for (let round = 0; round < 40; round++) {
      follower.read(cmd.many('touch', hot));
      for (const [table, uses] of follower.kv.useTables())
        leader.kv.useTables().get(table)?.onRemoteReads(uses.takeReads());
      for (const shard of [leader, follower]) {
        fill(shard, keys(`a:${round}:`, 10));
        shard.settle();
      }
    }
    expect([leader.usedBytes('a:'), existing(leader, hot)]).toEqual([20_000, 20]);
  });

  it('volatile evicts only keys with an expiry; without any, writes stop at the overdraft', () => {
    const shard = new RuleDriver({ a: { bytesMax: 500, eviction: 'volatile-lru' } });
    expect(fill(shard, keys('a', 11))).toEqual([...Array<string>(10).fill('OK'), '-prefixFull']);
    shard.settle();
    shard.run(cmd.expire('a3', { px: 9000 }));
    shard.settle();
    expect([shard.usedBytes('a'), existing(shard, ['a3'])]).toEqual([900, 0]);
  });

  it.each([
    ['none', 20],
    ['lru', 0],
  ] as const)('a full shard with the policy %s evicts only what the rules allow', (policy, othersLeft) => {
    const shard = new RuleDriver({ lock: { eviction: 'never' }, page: { eviction: 'lfu' } });
    shard.kv.setEviction(policy, 1);
    shard.run(encoded((w) => encodeSetBudget(w, { version: 1, bytesMax: 100, itemsMax: 0 })));
    const groups = ['lock', 'page', 'other'].map((prefix) => keys(prefix, 20));
    fill(shard, groups.flat());
    const victims: ItemRef[] = [];
    shard.kv.evictor?.choose(6000, 60, victims);
    expect(shard.run(encoded((w) => encodeEvict(w, victims)))).toBe(BigInt(victims.length));
    expect(groups.map((names) => existing(shard, names))).toEqual([20, 0, othersLeft]);
  });
});

describe('the policy volatile', () => {
  function full(rules: Rules): RuleDriver {
    const shard = new RuleDriver(rules);
    shard.kv.setEviction('volatile-lru', 1);
    shard.run(encoded((w) => encodeSetBudget(w, { version: 1, bytesMax: 100, itemsMax: 0 })));
    return shard;
  }

  it('evicts only keys with an expiry, unless a rule or PERSIST protects them', () => {
    const shard = full({ lock: { eviction: 'never' } });
    const [lasting, expiring, locks] = [keys('user', 20), keys('page', 20), keys('lock', 20)];
    fill(shard, lasting);
    fill(shard, [...expiring, ...locks], { px: 60_000 });
    const victims: ItemRef[] = [];
    shard.kv.evictor?.choose(6000, 60, victims);
    shard.run(cmd.persist('page0'));
    shard.run(encoded((w) => shard.kv.encodeEviction(victims, w)));
    expect([lasting, expiring, locks].map((names) => existing(shard, names))).toEqual([20, 1, 20]);
  });
});
