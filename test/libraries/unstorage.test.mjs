/** unstorage: its Redis driver. */
import { Redis } from 'ioredis';
import { createStorage } from 'unstorage';
import redisDriver from 'unstorage/drivers/redis';
import { expect, inject, it } from 'vitest';

it('stores items with a TTL, and lists them by base', async () => {
  const [{ url }] = inject('nodes');
  const storage = createStorage({ driver: redisDriver({ base: 'unstorage', url }) });
  await storage.setItem('users:ada', { name: 'Ada' });
  await storage.setItem('users:eve', { name: 'Eve' }, { ttl: 6000 });
  expect(await storage.getItem('users:ada')).toEqual({ name: 'Ada' });
  expect((await storage.getKeys('users')).sort()).toEqual(['users:ada', 'users:eve']);
  const redis = new Redis(url);
  expect(await redis.ttl('unstorage:users:eve')).toBeGreaterThan(5000);
  redis.disconnect();
  await storage.clear();
  expect(await storage.getKeys()).toEqual([]);
  await storage.dispose();
});
