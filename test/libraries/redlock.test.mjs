/** redlock: a lock that only one program holds at a time. */
import { Redis } from 'ioredis';
import Redlock from 'redlock';
import { afterAll, expect, inject, it } from 'vitest';

/** Longer than any test takes. */
const LOCK_MS = 600_000;

// redlock treats the cluster as one server, because a lock is replicated to a majority before it is acknowledged.
const clients = inject('nodes').map(({ url }) => new Redis(url));
afterAll(() => clients.forEach((client) => client.disconnect()));

it('nobody else gets the lock until it is released', async () => {
  const [first, second] = clients.map((client) => new Redlock([client], { retryCount: 0 }));
  const lock = await first.lock('locks:account:322456', LOCK_MS);
  await expect(second.lock('locks:account:322456', LOCK_MS)).rejects.toThrow(Redlock.LockError);
  await lock.extend(2 * LOCK_MS);
  expect(await clients[2].pttl('locks:account:322456')).toBeGreaterThan(LOCK_MS);
  await lock.unlock();
  await expect(lock.unlock()).rejects.toThrow(Redlock.LockError);
  await (await second.lock('locks:account:322456', LOCK_MS)).unlock();
});

it('programs that wait for a lock get it one after the other', async () => {
  let inside = 0;
  await Promise.all(
    clients.map(async (client) => {
      const redlock = new Redlock([client], { retryCount: -1, retryDelay: 10, retryJitter: 10 });
      for (let i = 0; i < 5; i++) {
        const lock = await redlock.lock('locks:turns', LOCK_MS);
        expect(++inside).toBe(1);
        await client.get('locks:turns');
        inside--;
        await lock.unlock();
      }
    }),
  );
});

it('resources in several shards are locked together, or not at all', async () => {
  const [first, second] = clients.map((client) => new Redlock([client], { retryCount: 0 }));
  const [a, b, c, d] = ['a', 'b', 'c', 'd'].map((name) => `locks:shop:${name}`);
  const lock = await first.lock([a, b, c], LOCK_MS);
  await expect(second.lock([d, c], LOCK_MS)).rejects.toThrow(Redlock.LockError);
  expect(await clients[2].exists(a, b, c, d)).toBe(3);
  await lock.extend(2 * LOCK_MS);
  for (const key of [a, b, c]) expect(await clients[2].pttl(key)).toBeGreaterThan(LOCK_MS);
  await lock.unlock();
  await (await second.lock([d, c, b, a], LOCK_MS)).unlock();
});

it('programs that lock overlapping resources in opposite orders exclude each other', async () => {
  let inside = 0;
  await Promise.all(
    clients.map(async (client, i) => {
      const redlock = new Redlock([client], { retryCount: -1, retryDelay: 10, retryJitter: 10 });
      for (let round = 0; round < 5; round++) {
        const lock = await redlock.lock([`locks:fork:${i}`, `locks:fork:${(i + 1) % 3}`], LOCK_MS);
        expect(++inside).toBe(1);
        await client.ping();
        inside--;
        await lock.unlock();
      }
    }),
  );
});
