/** bentocache: an in-memory cache in each program, backed by Quorate, with a bus that announces changes. */
import { BentoCache, bentostore } from 'bentocache';
import { memoryDriver } from 'bentocache/drivers/memory';
import { redisBusDriver, redisDriver } from 'bentocache/drivers/redis';
import { Redis } from 'ioredis';
import { afterAll, beforeAll, expect, inject, it } from 'vitest';

import { until } from '../../chaos/processes/process-cluster.js';

const caches = inject('nodes').map(
  (connection) =>
    new BentoCache({
      default: 'myCache',
      prefix: 'bento',
      stores: {
        myCache: bentostore()
          .useL1Layer(memoryDriver({ maxSize: '1mb' }))
          .useL2Layer(redisDriver({ connection }))
          .useBus(redisBusDriver({ connection })),
      },
    }),
);
// A cache subscribes on first use, doesn't signal when it is ready, and would miss anything published before then.
beforeAll(async () => {
  for (const cache of caches) cache.use();
  const redis = new Redis(inject('nodes')[0].url);
  const subscribers = async () => (await redis.pubsub('NUMSUB', 'bentocache.notifications:myCache'))[1];
  await until(async () => (await subscribers()) === caches.length, 'all caches have subscribed');
  redis.disconnect();
});
afterAll(() => Promise.all(caches.map((cache) => cache.disconnectAll())));

it('a change in one program reaches the memory of the others', async () => {
  const [writer, ...readers] = caches;
  const read = (cache) => cache.getOrSet({ key: 'user', ttl: '1h', factory: () => 'from the database' });
  for (const cache of caches) expect(await read(cache)).toBe('from the database');
  await writer.set({ key: 'user', value: 'changed', ttl: '1h' });
  for (const reader of readers) await expect.poll(() => read(reader)).toBe('changed');
});

it('values with a tag are deleted together', async () => {
  const [first, second] = caches;
  await first.set({ key: 'post:1', value: 'text', tags: ['posts'] });
  await second.deleteByTag({ tags: ['posts'] });
  await expect.poll(() => first.get({ key: 'post:1' })).toBeUndefined();
  await first.namespace('users').set({ key: '1', value: 'Ada' });
  await first.namespace('users').clear();
  expect(await first.namespace('users').get({ key: '1' })).toBeUndefined();
});
