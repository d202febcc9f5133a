/** SCAN's pages and RANDOMKEY. test/property/shard/kv/scan.test.ts checks that a whole scan misses no key. */
import { describe, expect, test } from 'vitest';
import { KeyHasher } from '../../../../../src/shard/store/table/hashing.js';
import { SCAN_COUNT_MAX } from '../../../../../src/shard/kv/index.js';
import { chunksOf, cmd, DEFAULTS, KvDriver, loadedFrom, toBytes, type Bytes } from '../kv-driver.js';

const END = 2 ** 32;

interface KeysPage {
  readonly nextHash: number;
  readonly keys: string[];
}

function page(d: KvDriver, fromHash: number, countMax: number, pattern: Bytes | null = null): KeysPage {
  const shown = d.read(cmd.scan(fromHash, countMax, pattern));
  if (!Array.isArray(shown) || !Array.isArray(shown[1])) throw new Error(`page ${String(shown)}`);
  return { nextHash: Number(shown[0]), keys: shown[1].map((key) => String(key).slice(1)) };
}

function hashOf(key: string): number {
  const bytes = toBytes(key);
  return new KeyHasher(DEFAULTS.hashSeed).hash(bytes, 0, bytes.length);
}

/** The keys 0 to `count` - 1 in the order of their hashes. */
function inOrder(count: number): string[] {
  return Array.from({ length: count }, (_, i) => `${i}`).sort((a, b) => hashOf(a) - hashOf(b));
}

function filled(count: number, px?: number): KvDriver {
  const d = new KvDriver();
  d.apply(...Array.from({ length: count }, (_, i) => cmd.set(`${i}`, 'v', px === undefined ? {} : { px })));
  return d;
}

describe('a page of keys', () => {
  test('is empty and the last one in an empty shard', () => {
    expect(page(new KvDriver(), 0, 10)).toEqual({ nextHash: END, keys: [] });
    expect(page(new KvDriver(), END - 1, 10)).toEqual({ nextHash: END, keys: [] });
  });

  test('has keys in the order of their hashes, and the hash of the next item', () => {
    const d = filled(2000);
    const all = inOrder(2000);
    expect(page(d, 0, 2000)).toEqual({ nextHash: END, keys: all });
    expect(page(d, 0, 7)).toEqual({ nextHash: hashOf(all[7]!), keys: all.slice(0, 7) });
    const from = hashOf(all[700]!);
    expect(page(d, from, 600)).toEqual({ nextHash: hashOf(all[1300]!), keys: all.slice(700, 1300) });
    expect(page(d, from + 1, 1)).toEqual({ nextHash: hashOf(all[702]!), keys: [all[701]] });
    expect(page(d, hashOf(all[1999]!), 5)).toEqual({ nextHash: END, keys: [all[1999]] });
    expect(page(d, hashOf(all[1999]!) + 1, 5)).toEqual({ nextHash: END, keys: [] });
  });

  test('does not end between two keys with the same hash', () => {
    const d = new KvDriver();
    const [one, other] = ['63930', '70248'] as const; // found by search
    const hash = hashOf(one);
    expect(hashOf(other)).toBe(hash);
    d.apply(cmd.set(other, 'v'), cmd.set(one, 'v'), cmd.set('behind', 'v'));
    expect(hashOf('behind')).toBeGreaterThan(hash);
    // Keys are ordered by version, regardless of their order in the table.
    expect(page(d, 0, 1)).toEqual({ nextHash: hashOf('behind'), keys: [other, one] });
    expect(page(d, hash, 1).keys).toEqual([other, one]);
    d.run(cmd.set(other, 'w'));
    expect(page(d, 0, 1).keys).toEqual([one, other]);
    expect(page(d, hash + 1, 1)).toEqual({ nextHash: END, keys: ['behind'] });
  });

  test('visits at most `count` keys, of which fewer may match', () => {
    const d = filled(500);
    const all = inOrder(500);
    const { nextHash, keys } = page(d, 0, 100, '1*');
    expect(nextHash).toBe(hashOf(all[100]!));
    expect(keys).toEqual(all.slice(0, 100).filter((key) => key.startsWith('1')));
    expect(page(d, 0, 500, '[12]?').keys).toEqual(all.filter((key) => /^[12].$/.test(key)));
    expect(page(d, 0, 500, '').keys).toEqual([]);
    expect(page(d, 0, 500, 'no*').keys).toEqual([]);
  });

  test('a pattern matches bytes and is case-sensitive', () => {
    const d = new KvDriver();
    d.apply(cmd.set('Ab', ''), cmd.set(Uint8Array.of(0xff, 0x61), ''), cmd.set('', ''));
    expect(page(d, 0, 10, 'a*').keys).toEqual([]);
    expect(page(d, 0, 10, 'A*').keys).toEqual(['Ab']);
    expect(page(d, 0, 10, Uint8Array.of(0xff, 0x3f)).keys).toEqual(['\xffa']);
    expect(page(d, 0, 10, '').keys).toEqual(['']);
  });

  test('a count above the limit counts as the limit', () => {
    const d = filled(SCAN_COUNT_MAX + 5);
    expect(page(d, 0, 0xffff_ffff).keys).toHaveLength(SCAN_COUNT_MAX);
  });

  test('many long keys end a page early', () => {
    const d = new KvDriver();
    for (let i = 0; i < 100; i++) d.run(cmd.set(`${i}`.padEnd(60_000, 'x'), ''));
    const first = page(d, 0, 100);
    expect(first.keys).toHaveLength(18); // the smallest count whose keys exceed 1 MiB
    expect(first.nextHash).toBeLessThan(END);
    expect(page(d, first.nextHash, 100).keys[0]).not.toBe(first.keys[17]);
  });

  test('a pattern that takes long to match ends a page early', () => {
    const d = new KvDriver();
    for (let i = 0; i < 40; i++) d.run(cmd.set(`${i}`.padEnd(8000, 'a'), ''));
    const slow = '*a' + 'a?'.repeat(50) + 'b*'; // 4 steps for each of the key's bytes
    const first = page(d, 0, 40, slow);
    expect(first.keys).toEqual([]);
    expect(first.nextHash).toBeGreaterThan(0);
    expect(first.nextHash).toBeLessThan(END);
    expect(page(d, 0, 40, '*a').nextHash).toBe(END);
  });

  test('a pattern over 1024 bytes is rejected', () => {
    const d = filled(3);
    expect(d.read(cmd.scan(0, 10, 'x'.repeat(1025)))).toBe('-ERR pattern is longer than 1024 bytes');
    expect(page(d, 0, 10, '*'.repeat(1024)).keys).toHaveLength(3);
  });

  test('a count of 0 and an out-of-range hash are rejected', () => {
    const d = filled(3);
    for (const command of [cmd.scan(0, 0), cmd.scan(END, 1), cmd.scan(-1, 1), cmd.randomKey(END)])
      expect(d.read(command)).toBe('-ERR syntax error');
  });

  test('expired keys are not listed, and a key that has expired only by the clock needs a later applied time', () => {
    const d = filled(10, 100);
    d.run(cmd.set('lives', 'v'));
    expect(page(d, 0, 20).keys).toHaveLength(11);
    expect(d.read(cmd.scan(0, 20), d.nowMs + 99)).toHaveLength(2);
    expect(d.read(cmd.scan(0, 20), d.nowMs + 100)).toBe('needs_time');
    expect(d.read(cmd.scan(0, 20, 'l*'), d.nowMs + 100)).toEqual([BigInt(END), ['$lives']]);
    d.nowMs += 100;
    d.apply();
    expect(page(d, 0, 20)).toEqual({ nextHash: END, keys: ['lives'] });
    expect(d.read(cmd.dbsize())).toBe(11n);
  });

  test('expired items count as visited, so that the work for a page is bounded', () => {
    const d = filled(100, 1);
    d.nowMs += 1;
    d.apply();
    expect(page(d, 0, 30)).toEqual({ nextHash: hashOf(inOrder(100)[30]!), keys: [] });
  });

  test('is the same on every replica, however its table grew, even after loading a snapshot', () => {
    const d = filled(3000);
    for (let i = 0; i < 3000; i += 2) d.run(cmd.many('del', [`${i}`]));
    const froms = [0, 2 ** 30, hashOf('77'), 2 ** 31 + 5];
    const before = froms.map((from) => page(d, from, 33, '*1*'));
    d.kv = loadedFrom(chunksOf(d.kv));
    expect(froms.map((from) => page(d, from, 33, '*1*'))).toEqual(before);
  });
});

describe('randomKey', () => {
  test('is the next key in hash order, wrapping around at the end; nil in an empty shard', () => {
    const d = filled(300);
    const all = inOrder(300);
    expect(d.read(cmd.randomKey(0))).toBe('$' + all[0]);
    expect(d.read(cmd.randomKey(hashOf(all[150]!)))).toBe('$' + all[150]);
    expect(d.read(cmd.randomKey(hashOf(all[150]!) + 1))).toBe('$' + all[151]);
    expect(d.read(cmd.randomKey(hashOf(all[299]!) + 1))).toBe('$' + all[0]);
    expect(new KvDriver().read(cmd.randomKey(5))).toBeNull();
  });

  test('skips any number of expired keys, and asks for a later applied time as other reads do', () => {
    const d = filled(12_000, 100);
    const behind = hashOf('lives') + 1;
    d.run(cmd.set('lives', 'v'));
    expect(d.read(cmd.randomKey(behind), d.nowMs + 100)).toBe('needs_time');
    d.nowMs += 100;
    d.apply();
    expect(d.read(cmd.randomKey(behind))).toBe('$lives');
    d.run(cmd.set('lives', 'v', { px: 1 }));
    d.nowMs += 1;
    d.apply();
    expect(d.read(cmd.randomKey(behind))).toBeNull();
  });
});
