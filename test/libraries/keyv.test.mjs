/**
 * @keyv/redis: a key-value store with namespaces. The keys must not start with `keyv:`, because
 * adapters/keyv-kit.test.mjs clears that prefix in the same cluster.
 */
import KeyvRedis, { createKeyv } from '@keyv/redis';
import Keyv from 'keyv';
import { expect, inject, it } from 'vitest';

const [node, other] = inject('nodes');

it('stores values in bulk and with a TTL', async () => {
  const keyv = createKeyv(node.url);
  keyv.on('error', (error) => expect.fail(String(error)));
  await keyv.set('keyv-redis:a', { name: 'Ada' });
  expect(await keyv.get('keyv-redis:a')).toEqual({ name: 'Ada' });
  await keyv.setMany([
    { key: 'keyv-redis:b', value: 1 },
    { key: 'keyv-redis:c', value: 2, ttl: 20 },
  ]);
  expect(await keyv.getMany(['keyv-redis:b', 'keyv-redis:none'])).toEqual([1, undefined]);
  await expect.poll(() => keyv.has('keyv-redis:c')).toBe(false);
  expect(await keyv.deleteMany(['keyv-redis:a', 'keyv-redis:b'])).toBe(true);
  await keyv.disconnect();
});

it('clears one namespace without affecting others', async () => {
  const users = new Keyv({ store: new KeyvRedis(node.url), namespace: 'users' });
  const cache = new Keyv({ store: new KeyvRedis(other.url), namespace: 'cache' });
  await users.set('1', 'Ada');
  await cache.set('1', 'row');
  await cache.clear();
  expect([await users.get('1'), await cache.get('1')]).toEqual(['Ada', undefined]);
  const seen = [];
  for await (const [key, value] of users.iterator()) seen.push([key, value]);
  expect(seen).toEqual([['1', 'Ada']]);
  await users.disconnect();
  await cache.disconnect();
});
