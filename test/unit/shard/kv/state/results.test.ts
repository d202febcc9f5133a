/** The results of `idempotent` calls are limited instead of evicted (docs/design/memory.md#what-is-evictable). */
import { describe, expect, it } from 'vitest';
import { encodeEvict, encodeLimitLeases, encodeRaiseVersion } from '../../../../../src/shard/kv/index.js';
import { Item, type ItemRef } from '../../../../../src/shard/store/index.js';
import { chunksOf, cmd, loadedFrom, type Shown } from '../kv-driver.js';
import { encoded, type Rules } from '../rules/rule-driver.js';
import { command, range, TypesDriver } from '../types/types-driver.js';

/** These are stored bytes, so they must never change. */
const MARK = '\t\r \n\t\t \r\r\n \t\r  \t';
const LOCK = `held by ${'0'.repeat(32)}`;
const RUNNING = `${LOCK} running`.padEnd(1024);
const LIMIT = encoded((w) => encodeLimitLeases(w, { bytes: 20_000, items: 1000 }));
const FULL = '-resultsFull';

const resultOf = (length: number): string => MARK.padEnd(length, 'x');

function cache(rules: Rules = {}, initialClusterVersion = 8): TypesDriver {
  const d = new TypesDriver(rules, { initialClusterVersion, valueBytesMax: 1 << 22 });
  d.kv.setEviction('lru', 1);
  d.setBudget(1 << 30);
  return d;
}

function evictAll(d: TypesDriver): Shown {
  const all: ItemRef[] = [];
  const item = new Item();
  let cursor = 0;
  do cursor = d.kv.sweep(cursor, item, () => all.push({ hash: item.hash, version: item.version }));
  while (cursor !== 0);
  return d.run(encoded((w) => encodeEvict(w, all)));
}

const limited = (d: TypesDriver, write: Uint8Array): Shown => d.apply(LIMIT, write)[1] as Shown;
const set = (key: string, value: string): Uint8Array => cmd.set(key, value, { px: 100_000 });

/** Starts calls until one is refused, and returns their number. */
function startCalls(d: TypesDriver, prefix: string): number {
  return range(100, (i) => limited(d, cmd.cas(prefix + i, 0, RUNNING, { px: 100_000 }))).indexOf(FULL);
}

describe('eviction', () => {
  it.each([20, 50_000, 3_000_000])('skips a result of %i bytes, also after a snapshot', (length) => {
    const d = cache();
    d.apply(set('result', resultOf(length)), set('page', 'x'.repeat(length)));
    expect([evictAll(d), d.do('exists result')]).toEqual([1n, 1n]);
    const loaded = loadedFrom(chunksOf(d.kv));
    expect([loaded.evictableBytes('lru'), loaded.results]).toEqual([0, { bytes: length + 22, items: 1 }]);
    d.do('del result');
    expect(d.kv.results).toEqual({ bytes: 0, items: 0 });
  });

  it('treats a result as any other key until cluster version 8', () => {
    const d = cache({}, 7);
    expect([limited(d, set('a', resultOf(30_000))), d.kv.evictableBytes(), evictAll(d)]).toEqual([
      'OK',
      30_017,
      1n,
    ]);
    expect(startCalls(d, 'call')).toBe(-1);
    d.apply(
      set('a', resultOf(100)),
      encoded((w) => encodeRaiseVersion(w, 8)),
    );
    expect([d.kv.evictableBytes(), evictAll(d)]).toEqual([0, 0n]);
  });

  it('skips a long result in a cold tier', () => {
    const d = cache({ a: { bytesMax: 1024, diskBytesMax: 20_000, eviction: 'lru' } });
    const results = range(3, (i) => `a${i}`);
    for (const key of results) d.run(set(key, resultOf(3000)));
    for (let i = 0; i < 50; i++) {
      expect(d.run(set(`a:page${i}`, 'x'.repeat(3000)))).toBe('OK');
      d.settle();
    }
    expect(d.kv.figures().coldItems).toBeLessThan(10);
    expect(d.do('mget', results)).toEqual(results.map(() => `$${resultOf(3000)}`));
  });
});

describe('the limit', () => {
  it('admits calls to half of it, and leaves the rest to their results', () => {
    const d = cache();
    expect(startCalls(d, 'call')).toBe(9);
    expect(limited(d, set('call0', resultOf(10_000)))).toBe('OK');
    expect(limited(d, set('call1', resultOf(10_000)))).toBe(FULL);
    expect(limited(d, set('call1', resultOf(1024)))).toBe('OK');
    expect([limited(d, set('call2', RUNNING)), limited(d, set('lock', LOCK))]).toEqual(['OK', 'OK']);
  });

  it('never rejects what fits into the reservation, even if it has been exceeded', () => {
    const d = cache();
    d.apply(set('call', RUNNING), set('old', resultOf(50_000)));
    expect(limited(d, command('pexpire call 500000'))).toBe(1n);
    expect(limited(d, set('call', resultOf(1024)))).toBe('OK');
  });

  it('covers edits in place, a new TTL and several keys at once', () => {
    const d = cache();
    d.apply(
      set('result', resultOf(15_000)),
      set('page', 'x'.repeat(15_000)),
      cmd.set('lasting', resultOf(9000)),
    );
    const writes = [
      cmd.append('result', 'x'.repeat(9000)),
      cmd.setRange('page', 0, MARK),
      command('pexpire lasting 1000'),
      command('msetex 2', ['a', resultOf(3000), 'b', resultOf(3000), 'px', 1000]),
    ];
    expect(writes.map((write) => limited(d, write))).toEqual(writes.map(() => FULL));
    expect(d.kv.results).toEqual({ bytes: 15_022, items: 1 });
  });

  it("is half of an evicting prefix's own limit, and all of another one's", () => {
    const d = cache({
      a: { bytesMax: 20_000, eviction: 'lru' },
      b: { bytesMax: 200_000, eviction: 'never' },
    });
    expect([startCalls(d, 'a'), startCalls(d, 'b'), startCalls(d, 'c')]).toEqual([4, -1, 9]);
    expect(d.run(set('a0', resultOf(8000)))).toBe(FULL);
    expect(d.run(set('a:lock', LOCK))).toBe('OK');
  });
});
