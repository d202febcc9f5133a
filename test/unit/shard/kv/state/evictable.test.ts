/** Which keys each policy may evict, and the count of their bytes. */
import { describe, expect, it } from 'vitest';
import { concatBytes, joined, Prng, RESULT_MARK } from '../../../../../src/foundation/base/index.js';
import { drawLockValue, withHolder } from '../../../../../src/client/keys-and-values.js';
import { LOADING } from '../../../../../src/client/namespaces/value-coder.js';
import { encodeEntry } from '../../../../../src/client/value-forms.js';
import { encodeEvict, type Kv } from '../../../../../src/shard/kv/index.js';
import { EvictableItems } from '../../../../../src/shard/kv/state/evictable.js';
import {
  chargeOfItem,
  Item,
  POLICY_PARTS,
  type EvictionPolicy,
  type ItemRef,
} from '../../../../../src/shard/store/index.js';
import { chunksOf, loadedFrom } from '../kv-driver.js';
import { encoded, SCAN_FOR_RULES, type Rules } from '../rules/rule-driver.js';
import { range, stateOf, TypesDriver } from '../types/types-driver.js';

const POLICIES = ['lru', 'lfu', 'volatile-lru', 'volatile-lfu', 'volatile-ttl'] as const;
const LOCK = drawLockValue({
  bytes: (count: number) => new Uint8Array(count).fill(0xa7),
  u32: () => 0,
} as never);
/** A lock, a leadership with the longest name and token, and a loader's placeholder. */
const LEASES = [LOCK, withHolder(LOCK, 2 ** 53 - 1, '€'.repeat(256)), joined(encodeEntry(LOADING))];

function evicting(policy: EvictionPolicy, rules: Rules = {}): TypesDriver {
  const d = new TypesDriver(rules);
  d.kv.setEviction(policy, 1);
  d.setBudget(1 << 30);
  return d;
}

function evict(d: TypesDriver, count: number): void {
  for (let left = count; left > 0;) {
    const victims: ItemRef[] = [];
    d.kv.evictor?.choose(Infinity, Math.min(left, 10), victims);
    if (victims.length === 0) return;
    left -= Number(d.run(encoded((w) => d.kv.encodeEviction(victims, w))));
  }
}

function eachItem(kv: Kv, visit: (item: Item) => void): void {
  const item = new Item();
  let cursor = 0;
  do cursor = kv.sweep(cursor, item, () => visit(item));
  while (cursor !== 0);
}

const names = (prefix: string, count: number): string[] => range(count, (i) => prefix + i);
const existing = (d: TypesDriver, keys: string[]): number => Number(d.do('exists', keys));

function takeLeases(d: TypesDriver, prefix: string): string[] {
  LEASES.forEach((value, i) => d.do(`set ${prefix}${i}`, [value, 'px', 10_000]));
  return names(prefix, LEASES.length);
}

describe('leases', () => {
  it.each(POLICIES)('%s evicts everything else, and then nothing', (policy) => {
    const d = evicting(policy);
    const leases = takeLeases(d, 'lease');
    for (const key of names('page', 100)) d.do(`set ${key} value ex 100`);
    evict(d, Infinity);
    expect([existing(d, leases), d.kv.itemCount, d.kv.evictableBytes()]).toEqual([3, 3, 0]);
    expect(d.kv.evictor?.isSearching).toBe(false);
  });

  it('a command that names one skips it, also after a snapshot', () => {
    const d = evicting('lru');
    const leases = takeLeases(d, 'lease');
    const all: ItemRef[] = [];
    eachItem(d.kv, ({ hash, version }) => all.push({ hash, version }));
    expect(d.run(encoded((w) => encodeEvict(w, all)))).toBe(0n);
    expect([existing(d, leases), loadedFrom(chunksOf(d.kv)).evictableBytes('lru')]).toEqual([3, 0]);
  });

  it('the value that replaces one, one without a TTL and a long value are ordinary keys', () => {
    const d = evicting('lru');
    takeLeases(d, 'lease');
    d.do('set lease0 result ex 100');
    d.do('append lease1', ['x'.repeat(200)]);
    d.do('persist lease2');
    evict(d, Infinity);
    expect(d.kv.itemCount).toBe(0);
  });

  it.each([
    ['in memory', {}],
    ['on disk', { diskBytesMax: 1024 }],
  ])("count against their prefix's limit, and its rule doesn't evict them %s", (_, tier) => {
    const d = evicting('lru', { a: { bytesMax: 1024, eviction: 'lru', ...tier } });
    const taken = names('a', 200).filter((key) => {
      const reply = d.do(`set ${key}`, [LOCK, 'px', 10_000]);
      d.settle();
      return !JSON.stringify(reply).includes('prefixFull');
    });
    expect(taken.length).toBeLessThan(100);
    expect(existing(d, taken)).toBe(taken.length);
    expect(d.usedBytes('a')).toBeLessThanOrEqual(d.kv.rules.list[0]?.ceilingBytes ?? 0);
  });
});

describe('the volatile policies', () => {
  it('volatile-ttl evicts the keys that expire soonest, however old or busy they are', () => {
    const d = evicting('volatile-ttl');
    const [counters, pages] = [names('quota', 200), names('page', 3000)];
    for (const key of counters) d.do(`set ${key} 7 ex ${48 * 3600}`);
    for (const key of pages) d.do(`set ${key} value ex ${24 * 3600}`);
    d.do('mget', pages);
    const valueOf = (count: number): number => d.kv.evictor?.marginalValue(0, 1, count) ?? 0;
    expect([valueOf(1), valueOf(3190)].map((seconds) => Math.round(seconds / 3600))).toEqual([24, 48]);
    evict(d, 2000);
    expect([existing(d, counters), existing(d, pages)]).toEqual([200, 1000]);
  });

  it('volatile-ttl keeps its order if most pages have no key that expires', () => {
    const d = evicting('volatile-ttl');
    for (let i = 0; i < 60; i++) d.do('mset', names(`user${i}:`, 2000));
    const [counters, pages] = [names('quota', 40), names('page', 300)];
    for (const key of counters) d.do(`set ${key} 7 ex ${48 * 3600}`);
    for (const key of pages) d.do(`set ${key} value ex ${24 * 3600}`);
    evict(d, 150);
    expect([existing(d, counters), existing(d, pages)]).toEqual([40, 150]);
  });

  it('volatile-ttl values the keys of an idle shard by the time that they have left', () => {
    const d = evicting('volatile-ttl');
    d.do('set page value ex 3600');
    const valueAt = (nowMs: number): number => Math.round(d.kv.evictor?.marginalValue(nowMs, 1, 1) ?? 0);
    expect([valueAt(5000), valueAt(3_005_000)]).toEqual([3600, 600]);
  });

  it('volatile-lfu evicts the least frequently used keys that expire', () => {
    const d = evicting('volatile-lfu');
    const [lasting, hot, cold] = [names('user', 100), names('hot', 100), names('cold', 1000)];
    for (const key of lasting) d.do(`set ${key} value`);
    for (const key of [...hot, ...cold]) d.do(`set ${key} value ex 100`);
    evict(d, 1);
    for (let i = 0; i < 8; i++) d.do('mget', hot);
    d.do('mget', cold);
    evict(d, 500);
    expect(existing(d, lasting)).toBe(100);
    expect(existing(d, hot)).toBeGreaterThanOrEqual(95);
    expect(d.do('object|freq freq hot1')).toBeTypeOf('bigint');
  });

  it('they still evict beside a cold tier, but never a key that failed to move to disk', () => {
    const d = evicting('volatile-lru', { cold: { diskBytesMax: 1 } });
    const [cold, pages] = [names('cold', 20), names('page', 20)];
    for (const key of cold) d.do(`set ${key} value`);
    for (const key of pages) d.do(`set ${key} value ex 100`);
    const all: ItemRef[] = [];
    eachItem(d.kv, ({ hash, version }) => all.push({ hash, version }));
    d.run(encoded((w) => d.kv.encodeEviction(all, w)));
    expect([existing(d, cold), existing(d, pages), d.kv.figures().coldItems]).toEqual([20, 0, 1]);
  });
});

describe('a change of the policy', () => {
  it.each([
    ['lru', 'lfu'],
    ['volatile-lfu', 'lru'],
  ] as const)('from %s to %s keeps the hot keys', (former, policy) => {
    const d = evicting(former);
    const [hot, cold] = [names('hot', 100), names('cold', 1000)];
    for (const key of [...hot, ...cold]) d.do(`set ${key} value`);
    d.do('mget', hot);
    d.kv.setEviction(policy, 1);
    evict(d, 500);
    expect(existing(d, hot)).toBeGreaterThanOrEqual(95);
  });
});

describe('several databases', () => {
  it.each(POLICIES)('%s compares the keys of one with those of another', (policy) => {
    const d = evicting(policy);
    const [pages, sessions] = [names('page', 8000), names('session', 8000)];
    for (const key of pages) d.do(`set ${key} value ex 100`);
    d.do('swapdb 0 1');
    for (const key of sessions) d.do(`set ${key} value ex 10000`);
    d.do('mget', sessions);
    evict(d, 4000);
    expect(existing(d, sessions)).toBeGreaterThan(7900);
  });
});

describe('the count of evictable bytes', () => {
  const RULES: Rules[] = [
    {},
    { a: { eviction: 'never' }, ab: { eviction: 'lru' }, b: { eviction: 'volatile-lru' } },
    { a: { eviction: 'lfu', ttlMs: 50_000 }, ab: { bytesMax: 12_000 }, b: { eviction: 'never' } },
    { a: { bytesMax: 2000, diskBytesMax: 1 << 20 }, b: { eviction: 'volatile-lru', bytesMax: 20_000 } },
  ];

  function recount(kv: Kv, policy: EvictionPolicy): number {
    const evictable = new EvictableItems(stateOf(kv), POLICY_PARTS[policy].scope);
    let sum = 0;
    eachItem(kv, (item) => {
      if (evictable.has(item) || kv.rules.ruleOf(item)?.hasDiskRoom === true) sum += chargeOfItem(item);
    });
    return sum;
  }

  it.each([1, 2, 3])('is exact after any change, seed %i', (seed) => {
    const prng = new Prng(seed);
    const d = new TypesDriver();
    const fields = range(300, (i) => `m${i}`);
    const anyKey = (): string => prng.pick(['a', 'ab', 'b', 'c']) + prng.below(3);
    const changes: ((key: string) => unknown)[] = [
      (key) => d.do(`set ${key} value`),
      (key) => d.do(`set ${key} value px ${prng.pick([300, 100_000])}`),
      (key) => d.do(`set ${key}`, [prng.pick(LEASES), 'px', 100_000]),
      (key) => d.do(`setrange ${key} ${prng.pick([0, 9000, 11_000])} x`),
      (key) =>
        d.do(`set ${key}`, [concatBytes([RESULT_MARK, new Uint8Array(prng.pick([9, 9000]))]), 'px', 100_000]),
      (key) => d.do(`setrange ${key} 0`, [RESULT_MARK]),
      (key) => d.script(`redis.pcall('setrange', '${key}', 0, 'x') error('undo')`),
      (key) => d.do(`pexpire ${key} 100000`),
      (key) => d.do(`persist ${key}`),
      (key) => d.do(`del ${key}`),
      (key) => d.do(`rename ${key} ${anyKey()}`),
      (key) => d.do(`move ${key} 1`),
      (key) => [d.do(`del ${key}`), d.fill('hash', key, prng.pick([2, 300]))],
      (key) => d.do(`hexpire ${key} 100 fields 300`, fields),
      (key) => d.do(`hpersist ${key} fields 1 m0`),
      (key) => d.do(`hdel ${key}`, prng.chance(0.5) ? ['m0'] : fields),
      (key) =>
        d.script(
          `redis.pcall('hpersist', '${key}', 'fields', 1, 'm1') redis.pcall('append', '${key}', 'x') ` +
            `redis.pcall('pexpire', '${key}', 5000) ${prng.pick(['', "redis.call('flushdb')"])} error('undo')`,
        ),
      () => d.do(prng.chance(0.1) ? 'flushdb' : 'swapdb 0 1'),
      () => prng.chance(0.3) && [d.setRules(prng.pick(RULES)), d.run(SCAN_FOR_RULES)],
      () => d.settle(),
    ];
    for (let step = 0; step < 1500; step++) {
      d.nowMs += 10;
      prng.pick(changes)(anyKey());
      const kv = step % 100 === 0 ? loadedFrom(chunksOf(d.kv)) : d.kv;
      for (const policy of ['none', 'lru', 'volatile-ttl'] as const)
        if (kv.evictableBytes(policy) !== recount(kv, policy))
          expect([step, policy, kv.evictableBytes(policy)]).toEqual([step, policy, recount(kv, policy)]);
    }
  });
});
