/** The cold tier of one shard: what goes to disk and comes back, the limits, and the bytes of its commands and snapshots. */
import { readFileSync } from 'node:fs';
import { describe, expect, test } from 'vitest';
import { encodeUtf8, must } from '../../../../../src/foundation/base/index.js';
import {
  encodeEvict,
  encodePromote,
  encodeSetBudget,
  type KvOptions,
} from '../../../../../src/shard/kv/index.js';
import { growthOf } from '../../../../support/growth.js';
import { Op } from '../../../../../src/shard/protocol/index.js';
import type { ItemRef } from '../../../../../src/shard/store/index.js';
import { checkRuleUsage } from '../../../../sim/checks/rule-usage.js';
import { call, chunksOf, cmd, loadedFrom } from '../kv-driver.js';
import { encoded, RuleDriver, type Rules } from '../rules/rule-driver.js';
import { CountingStore } from './counting-store.js';

/** With this value, each key that `fill` writes is charged 100 bytes. */
const VALUE = 'v'.repeat(78);
const keyOf = (number: number): string => `k:${String(number).padStart(4, '0')}`;
const numbers = (count: number): number[] => Array.from({ length: count }, (_, i) => i);

class TierDriver extends RuleDriver {
  constructor(
    rules: Rules,
    readonly store = new CountingStore(),
    options: Partial<KvOptions> = {},
  ) {
    super(rules, { cold: { store }, ...options });
  }

  get usage() {
    return must(this.kv.rules.list[0], 'rule').usage;
  }

  /** Returns how many writes were accepted. */
  fill(count: number, value = VALUE): number {
    return numbers(count).filter((i) => {
      const result = this.run(cmd.set(keyOf(i), value));
      this.settle();
      return result === 'OK';
    }).length;
  }

  isCold(key: string): boolean {
    return this.kv.isCold(encodeUtf8(key));
  }

  coldKeys(count: number): string[] {
    return numbers(count)
      .map(keyOf)
      .filter((key) => this.isCold(key));
  }

  promote(): void {
    this.run(encoded((w) => encodePromote(w, must(this.kv.coldTier, 'tier').takeWanted())));
    this.settle();
  }

  victims(bytes: number): ItemRef[] {
    const victims: ItemRef[] = [];
    must(this.kv.evictor, 'evictor').choose(bytes, 512, victims);
    return victims;
  }

  setBudget(bytesMax: number): void {
    this.run(encoded((w) => encodeSetBudget(w, { version: 1, bytesMax, itemsMax: 0 })));
  }
}

describe('limits', () => {
  test('keys beyond max-memory go to disk, and writes are rejected only when the disk is full too', () => {
    const shard = new TierDriver({ 'k:': { bytesMax: 1000, diskBytesMax: 5000 } });
    expect(shard.fill(70)).toBe(60);
    expect([shard.usage.bytesInMemory, shard.usage.coldBytes]).toEqual([1000, 5000]);
    expect(shard.kv.figures()).toMatchObject({ items: 60, coldItems: 50 });
    expect(shard.kv.charge).toBe(1000 + 50 * 12);
    expect(
      shard.run(
        cmd.mset([
          [keyOf(0), 'x'],
          [keyOf(99), VALUE],
        ]),
      ),
    ).toBe('-prefixFull');
    expect(numbers(60).filter((i) => shard.read(cmd.get(keyOf(i))) !== `$${VALUE}`)).toEqual([]);
  });

  test('a rule that evicts drops the cold keys that were written first', () => {
    const shard = new TierDriver({ 'k:': { bytesMax: 1000, diskBytesMax: 5000, eviction: 'lru' } });
    expect(shard.fill(300)).toBe(300);
    expect([shard.usage.bytesInMemory, shard.usage.coldBytes]).toEqual([1000, 5000]);
    const kept = numbers(300).filter((i) => shard.read(cmd.get(keyOf(i))) !== null);
    expect(Math.min(...kept)).toBeGreaterThan(150);
    expect(shard.store.recordCount).toBe(50);
  });

  test('writes that come faster than the leader demotes go straight to disk', () => {
    const shard = new TierDriver({ 'k:': { bytesMax: 1000, diskBytesMax: 50_000 } });
    const results = shard.apply(...numbers(200).map((i) => cmd.set(keyOf(i), VALUE)));
    expect(new Set(results)).toEqual(new Set(['OK']));
    expect([shard.usage.bytesInMemory, shard.usage.coldBytes]).toEqual([2000, 18_000]);
  });

  test("a longer prefix uses a shorter prefix's disk quota, and its own limit covers both tiers", () => {
    const shard = new TierDriver({
      k: { bytesMax: 300, diskBytesMax: 50_000 },
      'k:': { bytesMax: 2000, eviction: 'lru' },
    });
    expect(shard.fill(100)).toBe(100);
    expect(shard.usedBytes('k:')).toBeLessThanOrEqual(2000);
    expect(shard.usage.coldBytes).toBeGreaterThan(1000);
    checkRuleUsage(shard.kv);
  });

  test('a full shard demotes keys even if eviction is off, and then drops no key when the disk is full', () => {
    const shard = new TierDriver({ 'k:': { diskBytesMax: 1000 } });
    shard.fill(50);
    shard.setBudget(2000);
    const victims = shard.victims(3000);
    const command = encoded((w) => shard.kv.encodeEviction(victims, w));
    expect([victims.length, command[0], shard.run(command)]).toEqual([30, Op.demote, 0n]);
    expect(shard.kv.figures()).toMatchObject({ items: 50, coldItems: 10 });
    expect(shard.kv.evictor).toBe(null);
    // If the cluster's policy evicts, it removes the keys that are still in memory.
    expect(shard.run(encoded((w) => encodeEvict(w, victims)))).toBe(20n);
    expect(shard.kv.figures()).toMatchObject({ items: 30, coldItems: 10 });
  });

  test('writes go straight to disk once the shard is a sixteenth above its budget, as long as their filter fits', () => {
    const shard = new TierDriver({ 'k:': { diskBytesMax: 50_000 } });
    shard.setBudget(1600);
    const mayGo = (command: Uint8Array): boolean => shard.kv.mayWriteToDisk(growthOf(command));
    const pair = cmd.mset([
      ['k:a', ''],
      ['b', ''],
    ]);
    expect([cmd.set('k:a', ''), cmd.set('b', ''), pair].map(mayGo)).toEqual([true, false, false]);
    shard.setRules({ '': { diskBytesMax: 50_000 } });
    expect(mayGo(pair)).toBe(true);
    shard.fill(160);
    expect([shard.kv.itemCount, shard.kv.figures().coldItems, mayGo(pair)]).toEqual([17, 143, false]);
  });

  test('without their rule cold keys stay readable, and come back when they are written or used', () => {
    const shard = new TierDriver({ 'k:': { bytesMax: 1000, diskBytesMax: 5000 } });
    shard.fill(30);
    shard.setRules({});
    const [written = '', used = '', other = ''] = shard.coldKeys(30);
    expect(shard.run(cmd.append(written, 'x'))).toBe(79n);
    for (const key of [used, used, other]) expect(shard.read(cmd.get(key))).toBe(`$${VALUE}`);
    shard.promote();
    expect([written, used, other].map((key) => shard.isCold(key))).toEqual([false, false, true]);
  });

  test('a new rule counts cold keys, and shortens their expiries in place', () => {
    const shard = new TierDriver({ k: { bytesMax: 1000, diskBytesMax: 500_000 } });
    shard.apply(...numbers(1500).map((i) => cmd.set(keyOf(i), VALUE)));
    shard.settle();
    shard.setRules({ 'k:': { ttlMs: 1000 } });
    shard.settle();
    expect([shard.usage.items, shard.usage.coldItems]).toEqual([1500, 1490]);
    shard.nowMs += 1000;
    expect(shard.reap(2000)).toBe(1500n);
    expect([shard.usage.bytes, shard.usage.coldBytes, shard.store.recordCount]).toEqual([0, 0, 0]);
  });
});

describe('use', () => {
  test('a key is promoted on its second use, keeps its version, and emits no event', () => {
    const shard = new TierDriver({ 'k:': { bytesMax: 1000, diskBytesMax: 5000, eviction: 'lru' } });
    shard.fill(40);
    const [once = '', twice = '', counter = ''] = shard.coldKeys(40);
    shard.run(cmd.set(counter, '1'));
    expect([shard.run(cmd.incrby(counter, 1n)), shard.isCold(counter)]).toEqual([2n, true]);
    shard.read(cmd.versioned(cmd.get(once)));
    shard.read(cmd.get(twice));
    const before = [shard.read(cmd.getMeta(twice)), shard.kv.lastVersion, shard.kv.feed.eventCount];
    shard.promote();
    expect([once, twice, counter].map((key) => shard.isCold(key))).toEqual([true, false, false]);
    expect([shard.read(cmd.getMeta(twice)), shard.kv.lastVersion, shard.kv.feed.eventCount]).toEqual(before);
    expect(shard.usage.bytesInMemory).toBeLessThanOrEqual(1000);
  });

  test('an absent key costs no disk read, a cold key costs one, and a scan reads no long values', () => {
    const shard = new TierDriver({ 'k:': { bytesMax: 1000, diskBytesMax: 1_000_000 } });
    shard.fill(100, 'v'.repeat(5000));
    shard.run(cmd.set('k:short', VALUE.repeat(20)));
    shard.settle();
    shard.store.reads = shard.store.readBytes = 0;
    for (let i = 0; i < 1000; i++) shard.read(cmd.get(`k:absent ${i}`));
    expect(shard.store.reads).toBe(0);
    shard.read(cmd.get('k:short'));
    expect(shard.store.reads).toBe(1);
    expect(shard.read(cmd.scan(0, 1000))?.[1 as never]).toHaveLength(101);
    expect(shard.store.readBytes).toBeLessThan(10_000);
  });

  test('a shard without a rule for the disk has no tier', () => {
    const shard = new TierDriver({ 'k:': { bytesMax: 1000, eviction: 'lru' } });
    shard.fill(30);
    expect([shard.kv.coldTier, shard.store.recordCount]).toEqual([null, 0]);
  });
});

describe('snapshots', () => {
  test('replicas that differ only in the tier of a key have different hashes', () => {
    const hashes = [0, 1].map((which) => {
      const shard = new TierDriver({ 'k:': { diskBytesMax: 5000 } });
      shard.fill(2);
      shard.setBudget(100);
      shard.run(encoded((w) => encodeEvict(w, shard.victims(200).slice(which, which + 1), 'none')));
      return shard.kv.stateHash();
    });
    expect(hashes[0]).not.toBe(hashes[1]);
  });

  test('a snapshot that lacks a chunk of cold items is rejected, and leaves no record behind', () => {
    const shard = new TierDriver({ 'k:': { bytesMax: 1000, diskBytesMax: 50_000 } });
    shard.fill(100);
    const store = new CountingStore();
    expect(() => loadedFrom(chunksOf(shard.kv, 1000).slice(0, -1), { cold: { store } })).toThrow(
      'items instead of 100',
    );
    expect(store.recordCount).toBe(0);
  });

  test('closing a shard aborts its snapshot and deletes its records', () => {
    const shard = new TierDriver({ 'k:': { bytesMax: 1, diskBytesMax: 50_000 } });
    shard.fill(100);
    const source = shard.kv.snapshot();
    for (let chunks = 0; chunks < 3; chunks++) source.next(1000);
    shard.fill(100, 'other');
    shard.kv.close();
    expect(() => source.next(1000)).toThrow('the table was closed');
    expect(shard.store.recordCount).toBe(0);
  });
});

describe('the bytes match test/golden/kv-cold-v1.json', () => {
  const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');
  const golden = JSON.parse(
    readFileSync(new URL('../../../../golden/kv-cold-v1.json', import.meta.url), 'utf8'),
  ) as { 'kv snapshot': string[]; 'kv state hash': string };

  test('this build writes the same bytes as the sample', () => {
    const shard = new TierDriver({ 'k:': { diskBytesMax: 2000 } }, undefined, { initialClusterVersion: 7 });
    shard.apply(cmd.set('k:1', 'one'), cmd.set('k:2', 'two', { px: 5000 }));
    shard.run(cmd.inDatabase(2, cmd.set('k:3', 'three')));
    shard.setBudget(200);
    const victims = shard.victims(200).sort((a, b) => a.version - b.version);
    shard.run(encoded((w) => encodeEvict(w, victims, 'none')));
    for (let uses = 0; uses < 2; uses++) shard.read(cmd.get('k:1'));
    shard.promote();
    const written = {
      'kv entries': shard.log.map(hex),
      'kv snapshot': chunksOf(shard.kv).map(hex),
      'kv state hash': shard.kv.stateHash(),
    };
    expect(written).toEqual(golden);
  });

  test('the sample can be read', () => {
    const kv = loadedFrom(golden['kv snapshot'].map((text) => Uint8Array.from(Buffer.from(text, 'hex'))));
    expect(kv.stateHash()).toBe(golden['kv state hash']);
    expect(kv.figures()).toMatchObject({ items: 3, coldItems: 2 });
  });
});

test('small values on disk earn the steps for reading them', () => {
  const options = { cold: { store: new CountingStore() }, limits: { requestStepsMax: 50_000 } };
  const shard = new RuleDriver({ 'k:': { bytesMax: 1000, diskBytesMax: 50_000 } }, options);
  const keys = numbers(60).map(keyOf);
  for (const key of keys) {
    shard.run(cmd.set(key, VALUE));
    shard.settle();
  }
  expect(shard.read(call('mget', ...keys))).toEqual(keys.map(() => `$${VALUE}`));
});
