/** async-cache-dedupe: cached function results, invalidated by references that it keeps in sets. It needs no placement rule. */
import { createCache } from 'async-cache-dedupe';
import { Redis } from 'ioredis';
import { describe, inject, it } from 'vitest';

describe.each(inject('layouts'))('$name', ({ nodes }) => {
  it('programs share results, and invalidate them by reference', async ({ expect, onTestFinished }) => {
    const clients = nodes.map(({ url }) => new Redis(url));
    onTestFinished(() => clients.forEach((client) => client.disconnect()));
    let loads = 0;
    const [first, second, third] = clients.map((client) =>
      createCache({ ttl: 600, storage: { type: 'redis', options: { client, invalidation: true } } }).define(
        'fetchUser',
        { references: (id) => [`user:${id}`, 'users'] },
        async (id) => ({ id, load: ++loads }),
      ),
    );
    expect(await first.fetchUser(1)).toEqual({ id: 1, load: 1 });
    expect(await first.fetchUser(2)).toEqual({ id: 2, load: 2 });
    expect(await second.fetchUser(1)).toEqual({ id: 1, load: 1 });

    await third.invalidateAll('user:1');
    expect(await second.fetchUser(1)).toEqual({ id: 1, load: 3 });
    expect(await second.fetchUser(2)).toEqual({ id: 2, load: 2 });
    await third.invalidateAll('user:*');
    expect(await first.fetchUser(2)).toEqual({ id: 2, load: 4 });
  });
});
