/** redlock: a lock that one program has at a time. */
import { Redis } from 'ioredis';
import Redlock from 'redlock';
import { afterAll, expect, inject, it } from 'vitest';

/** Longer than any test takes. */
const LOCK_MS = 600_000;

// One cluster is one server for redlock: a majority of its nodes has a lock before it is acknowledged.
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

it('several resources are locked together', async () => {
  const [first, second] = clients.map((client) => new Redlock([client], { retryCount: 0 }));
  const lock = await first.lock(['locks:{shop}:a', 'locks:{shop}:b'], LOCK_MS);
  await expect(second.lock('locks:{shop}:b', LOCK_MS)).rejects.toThrow(Redlock.LockError);
  await lock.unlock();
});
