/** The history of evictions never names a key that wasn't evicted, and keeps the recent ones. */
import { expect, it } from 'vitest';

import { encodeUtf8, Prng } from '../../../../src/foundation/base/index.js';
import { EvictionHistory } from '../../../../src/shard/kv/eviction-history.js';
import { Item } from '../../../../src/shard/store/index.js';

function evict(history: EvictionHistory, name: string, hash: number, atMs: number): void {
  const [item, key] = [new Item(), encodeUtf8(name)];
  item.setKey(key, 0, key.length);
  item.hash = hash;
  history.add(item, atMs);
}

it('has the time of an eviction until the key changes again', () => {
  const history = new EvictionHistory();
  const hash = 0xfedc_ba98;
  expect(history.find(hash, encodeUtf8('a'))).toBeNull();
  evict(history, 'a', hash, 1234);
  expect(history.find(hash, encodeUtf8('a'))).toBe(1234);
  expect(history.find(hash, encodeUtf8('the same hash'))).toBeNull();
  history.forget(hash);
  expect(history.find(hash, encodeUtf8('a'))).toBeNull();
});

it('forgets the oldest evictions first', () => {
  const [history, prng] = [new EvictionHistory(), new Prng(1)];
  const hashes = Array.from({ length: 500_000 }, () => prng.below(2 ** 31));
  hashes.forEach((hash, i) => evict(history, `key:${i}`, hash, i + 1));
  const keptOf = (from: number): number =>
    hashes.slice(from, from + 1000).filter((hash, i) => history.find(hash, encodeUtf8(`key:${from + i}`)))
      .length;
  expect(keptOf(0)).toBeLessThan(10);
  expect(keptOf(400_000)).toBeGreaterThan(550);
  expect(keptOf(480_000)).toBeGreaterThan(980);
});
