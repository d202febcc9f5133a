/** redis-semaphore: a mutex that renews itself. Its other semaphores need sorted sets. */
import { Redis } from 'ioredis';
import { Mutex, RedlockMutex } from 'redis-semaphore';
import { afterAll, expect, inject, it } from 'vitest';

const clients = inject('nodes').map(({ url }) => new Redis(url));
afterAll(() => clients.forEach((client) => client.disconnect()));

it('a mutex keeps its key for as long as its holder lives', async () => {
  const options = { lockTimeout: 600_000, refreshInterval: 50, acquireAttemptsLimit: 1 };
  const [held, wanted] = clients.map((client) => new Mutex(client, 'report', options));
  await held.acquire();
  expect(await clients[2].pexpire('mutex:report', 300_000)).toBe(1);
  await expect.poll(() => clients[2].pttl('mutex:report')).toBeGreaterThan(300_000);
  expect(await wanted.tryAcquire()).toBe(false);
  await held.release();
  expect(await wanted.tryAcquire()).toBe(true);
  await wanted.release();
});

it('the mutex for several servers', async () => {
  const mutex = new RedlockMutex([clients[0]], 'single', { lockTimeout: 600_000 });
  await mutex.acquire();
  await mutex.release();
});
