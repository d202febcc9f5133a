/** redis-semaphore: a mutex that renews itself, and semaphores, which are sorted sets. */
import { Redis } from 'ioredis';
import { MultiSemaphore, Mutex, RedlockMutex, Semaphore } from 'redis-semaphore';
import { afterAll, describe, expect, inject, it } from 'vitest';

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

describe.each(inject('layouts'))('$name', ({ nodes }) => {
  const own = nodes.map(({ url }) => new Redis(url));
  afterAll(() => own.forEach((client) => client.disconnect()));
  const options = { lockTimeout: 600_000, refreshInterval: 50, acquireAttemptsLimit: 1 };

  it('a semaphore admits as many holders as its limit, and renews them', async () => {
    const [first, second, third] = own.map((client) => new Semaphore(client, 'printers', 2, options));
    await first.acquire();
    await second.acquire();
    const renewedAt = async () => Number(await own[2].zscore('semaphore:printers', first.identifier));
    const before = await renewedAt();
    await expect.poll(renewedAt).toBeGreaterThan(before);
    expect(await third.tryAcquire()).toBe(false);
    await first.release();
    expect(await third.tryAcquire()).toBe(true);
    await Promise.all([second.release(), third.release()]);
  });

  it('a holder takes several permits at once', async () => {
    const [first, second] = own.map((client) => new MultiSemaphore(client, 'cores', 3, 2, options));
    await first.acquire();
    expect(await second.tryAcquire()).toBe(false);
    await first.release();
    expect(await second.tryAcquire()).toBe(true);
    await second.release();
  });
});
