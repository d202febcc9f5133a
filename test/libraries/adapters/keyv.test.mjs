/**
 * Tests what Keyv's test kit doesn't cover in `quorate/keyv`. Also tests cache-manager on top of it, which has no test
 * kit.
 */
import { createCache } from 'cache-manager';
import Keyv from 'keyv';
import Keyv6 from 'keyv-6';
import { describe, expect, it } from 'vitest';

import { KeyvQuorate } from '../../../src/roots/stores/keyv.js';
import { closedClient, connected } from './client.mjs';

const HOUR_MS = 3_600_000;
const [cache, other] = [await connected(), await connected()];
const keyvOf = (client, namespace, options) =>
  new Keyv({ store: new KeyvQuorate(client), namespace, throwOnErrors: true, ...options });

describe('Keyv', () => {
  it('the cluster expires a value, even with a TTL below one millisecond', async () => {
    const keyv = keyvOf(cache, 'ends', { useKeyPrefix: false });
    const written = await keyv.setMany([
      { key: 'soon', value: 1, ttl: 0.5 },
      { key: 'past', value: 1, ttl: -5 },
      { key: 'later', value: 2, ttl: HOUR_MS },
      { key: 'never', value: 3, ttl: 0 },
    ]);
    expect(written).toEqual([true, true, true, true]);
    await expect
      .poll(() => keyv.hasMany(['soon', 'past', 'later', 'never']))
      .toEqual([false, false, true, true]);
    expect(await cache.ttl('ends:later')).toSatisfy((ms) => ms > HOUR_MS / 2 && ms <= HOUR_MS);
    expect(await cache.ttl('ends:never')).toBe(Infinity);
  });

  it.each([true, false])(
    'iterates and clears only its namespace (useKeyPrefix: %s)',
    async (useKeyPrefix) => {
      const keyv = keyvOf(cache, 'many', { useKeyPrefix });
      const entries = Array.from({ length: 1100 }, (_, i) => ({ key: `a:${i}`, value: i }));
      await keyv.setMany(entries);
      await cache.set('many-more', 'stays');
      const seen = [];
      for await (const [key, value] of keyv.iterator()) seen.push({ key, value });
      expect(seen.sort((a, b) => a.value - b.value)).toEqual(entries);
      await keyv.clear();
      expect([await keyv.has('a:0'), await cache.has('many-more')]).toEqual([false, true]);
    },
  );

  it("passes on the client's errors, and rejects a client that was not awaited", async () => {
    const keyv = keyvOf(await closedClient(), 'away');
    keyv.on('error', () => undefined);
    await expect(keyv.get('a')).rejects.toMatchObject({ name: 'QuorateError' });
    await expect(keyv.delete('a')).rejects.toMatchObject({ name: 'QuorateError' });
    expect(() => new KeyvQuorate(Promise.resolve(cache))).toThrow('await connect');
  });
});

describe('Keyv 6', () => {
  it('stores values with a TTL, and iterates and clears only its namespace', async () => {
    // keyv-kit.test.mjs clears the prefix `keyv:`, which this version would use in the same cluster.
    const store = new KeyvQuorate(cache);
    store.namespace = 'six';
    const [people, pages] = ['people', 'pages'].map((namespace) => new Keyv6({ store, namespace }));
    await people.set('7', { name: 'Ada' }, HOUR_MS);
    await pages.setMany([{ key: 'home', value: 1 }]);
    expect(await people.getMany(['7', 'home'])).toEqual([{ name: 'Ada' }, undefined]);
    expect(await cache.ttl('six:people::7')).toSatisfy((ms) => ms > HOUR_MS / 2 && ms <= HOUR_MS);
    await people.clear();
    expect(await people.has('7')).toBe(false);
    expect(await Array.fromAsync(pages.iterator())).toEqual([['home', 1]]);
  });

  it("passes on the client's errors", async () => {
    const keyv = new Keyv6({ store: new KeyvQuorate(await closedClient()) });
    await expect(keyv.get('a')).rejects.toMatchObject({ name: 'QuorateError' });
  });
});

describe('cache-manager', () => {
  const managers = (namespace) =>
    [cache, other].map((client) => createCache({ stores: [keyvOf(client, namespace)] }));

  it('get, set, ttl and del; mget, mset and mdel; clear and disconnect', async () => {
    const [first, second] = managers('manager');
    const beforeMs = Date.now();
    await first.set('a', { name: 'Ada' }, HOUR_MS);
    expect(await second.get('a')).toEqual({ name: 'Ada' });
    expect(await second.ttl('a')).toBeGreaterThanOrEqual(beforeMs + HOUR_MS);
    await second.del('a');
    expect(await first.get('a')).toBeUndefined();

    await first.mset(['b', 'c', 'd'].map((key, value) => ({ key, value })));
    await first.mdel(['c']);
    expect(await second.mget(['b', 'c', 'd'])).toEqual([0, undefined, 2]);
    await second.clear();
    expect(await first.mget(['b', 'd'])).toEqual([undefined, undefined]);

    await first.disconnect();
    expect(await cache.has('manager:a')).toBe(false);
  });

  it('wrap takes what another process has computed, and refreshes it for both', async () => {
    const [first, second] = managers('wrapped');
    let computed = 0;
    const compute = async () => ++computed;
    expect(await first.wrap('row', compute, HOUR_MS)).toBe(1);
    expect(await second.wrap('row', compute, HOUR_MS)).toBe(1);
    const refreshed = new Promise((resolve) => second.on('refresh', resolve));
    expect(await second.wrap('row', compute, HOUR_MS, 2 * HOUR_MS)).toBe(1);
    expect(await refreshed).toEqual({ key: 'row', value: 2 });
    expect(await first.get('row')).toBe(2);
  });

  it('fills a store in memory from the cluster', async () => {
    const memory = new Keyv();
    await keyvOf(other, 'tiers').set('row', 'shared');
    const manager = createCache({ stores: [memory, keyvOf(cache, 'tiers')] });
    expect(await manager.wrap('row', () => 'computed')).toBe('shared');
    expect(await memory.get('row')).toBe('shared');
  });

  it('without the cluster a read misses, and a delete rejects only with throwOnErrors', async () => {
    const client = await closedClient();
    const [strict, lax] = [true, false].map((throwOnErrors) =>
      createCache({ stores: [keyvOf(client, 'away', { throwOnErrors })] }),
    );
    expect(await strict.get('a')).toBeUndefined();
    await expect(strict.del('a')).rejects.toMatchObject({ name: 'QuorateError' });
    await expect(strict.wrap('a', () => 1)).rejects.toMatchObject({ name: 'QuorateError' });
    expect([await lax.del('a'), await lax.wrap('a', () => 1)]).toEqual([true, 1]);
  });
});
