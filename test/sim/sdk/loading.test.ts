/** `getOrLoad` and `wrap`, with several processes on real nodes in simulated time. */
import { describe, expect, test } from 'vitest';
import type { LoaderContext } from '../../../src/client/index.js';
import { all, gate, playing } from '../worlds/cache-world.js';

const never = (): never => expect.unreachable('the loader is not to be called');
const fail = (): never => {
  throw new Error('the database is down');
};

describe('a missing value', () => {
  test(
    'is loaded once for thousands of callers in three processes',
    playing(async (cache, world) => {
      const clients = [cache, await world.connect(), await world.connect()];
      let loads = 0;
      const load = async (): Promise<number> => {
        await world.sleep(300);
        return ++loads;
      };
      const calls: Promise<unknown>[] = [];
      for (let wave = 0; wave < 10; wave++) {
        for (const client of clients)
          for (let i = 0; i < 300; i++) calls.push(client.getOrLoad('k', load, { ttl: '1m' }));
        await world.sleep(40);
      }
      expect(new Set(await Promise.all(calls))).toEqual(new Set([1]));
      expect([loads, await all(cache.scan())]).toEqual([1, ['k']]);
    }),
  );

  test.for(['set', 'delete', 'DEL', 'tag'] as const)(
    'is not stored by a loader that was overtaken by a %s',
    (change) =>
      playing(async (cache, world) => {
        const other = await world.connect();
        const [rows, otherRows] = [cache.namespace('rows', { tags: ['t'] }), other.namespace('rows')];
        const slow = gate<string>();
        const first = rows.getOrLoad(1, () => slow.promise);
        await world.sleep(100);
        if (change === 'set') await otherRows.set(1, 'new');
        else if (change === 'delete') await otherRows.delete(1);
        else if (change === 'tag') await other.invalidateTag('t');
        else world.ask(['DEL', 'rows:1']);

        // This call starts after the change, so it must not share the load that started before the change.
        const second = rows.getOrLoad(1, () => 'new');
        await world.sleep(100);
        slow.open('old');
        expect([await first, await second, await otherRows.get(1)]).toEqual(['old', 'new', 'new']);
      })(),
  );

  test(
    'is loaded by the next process when the first one dies, with a higher token',
    playing(async (cache, world) => {
      const dying = await world.connect();
      const tokens: number[] = [];
      void dying.getOrLoad('k', ({ token }) => new Promise(() => tokens.push(token)));
      await world.sleep(100);
      world.loop.kill(world.ownerOf(dying));
      await expect(cache.getOrLoad('k', never, { wait: '1s' })).rejects.toMatchObject({
        code: 'DEADLINE_EXCEEDED',
      });
      expect(await cache.getOrLoad('k', ({ token }) => tokens.push(token))).toBe(2);
      expect(tokens[1]).toBeGreaterThan(tokens[0] as number);
    }),
  );

  test(
    'is not loaded under a lease that expired before the loader could start',
    playing(async (cache, world) => {
      const [slow, other] = [await world.connect({ deadline: '60s' }), gate<string>()];
      const options = { tags: ['t'], loadTimeout: '3s' } as const;
      const stop = slow.on('call', ({ operation }) => {
        if (operation !== 'lease') return;
        stop();
        world.network.hideClient(world.ownerOf(slow));
      });
      const first = slow.getOrLoad('k', never, options);
      await world.sleep(5500);
      const second = cache.getOrLoad('k', () => other.promise, { tags: ['t'] });
      await world.sleep(100);
      world.network.showClient(world.ownerOf(slow));
      void world.sleep(5000).then(() => other.open('value'));
      expect(await Promise.all([first, second])).toEqual(['value', 'value']);
    }),
  );

  test(
    'is returned although its prefix is full',
    playing(async (cache, world) => {
      world.set('rule:rows:*', 'max-memory=64kb');
      await world.sleep(3000);
      const events: unknown[] = [];
      cache.on('notStored', ({ error }) => events.push(error));
      const large = 'x'.repeat(100_000);
      expect(await cache.namespace('rows').getOrLoad(1, () => large)).toBe(large);
      expect(events).toMatchObject([{ code: 'PREFIX_FULL' }]);
      expect(await cache.has('rows:1')).toBe(false);
    }),
  );
});

describe('a loader', () => {
  test(
    'that throws fails all waiting callers, and the next call retries immediately',
    playing(async (cache, world) => {
      const rows = cache.namespace('rows');
      const calls = await Promise.allSettled([rows.getOrLoad(1, fail), rows.getOrLoad(1, never)]);
      expect(calls).toMatchObject(Array(2).fill({ reason: { message: 'the database is down' } }));
      expect(await world.timeOf(rows.getOrLoad(1, () => 'back'))).toBeLessThan(200);
      expect(rows.stats()).toMatchObject({ loads: 2, loadErrors: 1 });
    }),
  );

  test(
    'that hangs is aborted at its timeout, and its late value is not stored',
    playing(async (cache, world) => {
      const rows = cache.namespace<string>('rows', { loadTimeout: '1s' });
      let signal: AbortSignal | undefined;
      const hang = async (context: LoaderContext<string>): Promise<string> => {
        ({ signal } = context);
        await world.sleep(2000);
        return 'late';
      };
      await expect(rows.getOrLoad(1, hang)).rejects.toThrow('the loader did not finish within 1000 ms');
      expect(signal?.aborted).toBe(true);
      await world.sleep(2000);
      expect(await rows.get(1)).toBeUndefined();
    }),
  );

  test(
    'that finds nothing is called again, unless misses are cached',
    playing(async (cache, world) => {
      const rows = cache.namespace<string | null>('rows', { ttl: '1h' });
      expect(await rows.getOrLoad(1, () => undefined)).toBeUndefined();
      expect(await rows.getOrLoad(1, () => undefined, { negativeTtl: '1s' })).toBeUndefined();
      expect(await rows.getOrLoad(2, () => null, { negativeTtl: '1s' })).toBeNull();
      expect([await rows.getOrLoad(1, never), await rows.getOrLoad(2, never)]).toEqual([undefined, null]);
      await world.sleep(1100);
      expect([await rows.getOrLoad(1, () => 'a'), await rows.getOrLoad(2, () => 'b')]).toEqual(['a', 'b']);
    }),
  );

  test(
    'continues for other callers when the caller that started it is aborted',
    playing(async (cache, world) => {
      const [controller, slow] = [new AbortController(), gate<string>()];
      const aborted = cache.getOrLoad('k', () => slow.promise, { signal: controller.signal });
      const other = cache.getOrLoad('k', never);
      await world.sleep(100);
      controller.abort(new Error('gone'));
      await expect(aborted).rejects.toThrow('gone');
      slow.open('value');
      expect(await other).toBe('value');
    }),
  );

  test(
    'that fails repeatedly is not called for a while',
    playing(async (cache, world) => {
      const rows = cache.namespace('rows', { loaderBreaker: { failures: 2, pause: '5s' } });
      for (const key of [1, 2]) await expect(rows.getOrLoad(key, fail)).rejects.toThrow('down');
      await expect(rows.getOrLoad(3, never)).rejects.toMatchObject({
        code: 'UNAVAILABLE',
        details: { breaker: 'loader' },
      });
      await world.sleep(5000);
      const tried = await Promise.allSettled(
        [4, 5].map((key) => rows.getOrLoad(key, () => world.sleep(100).then(() => key))),
      );
      expect(tried.map(({ status }) => status).sort()).toEqual(['fulfilled', 'rejected']);
      expect(await rows.getOrLoad(6, () => 6)).toBe(6);
    }),
  );
});

describe('a stale value', () => {
  test(
    'is returned at once while one process loads the new one',
    playing(async (cache, world) => {
      const options = { ttl: '1s', staleWhileRevalidate: '5s' } as const;
      const [a, b] = [cache.namespace('rows', options), (await world.connect()).namespace('rows', options)];
      await a.set(1, 'old');
      await world.sleep(1500);
      expect(await a.get(1)).toBeUndefined();
      const slow = gate<string>();
      expect(
        await a.getOrLoad(1, ({ stale }) => slow.promise.then((value) => `${value} after ${String(stale)}`)),
      ).toBe('old');
      await world.sleep(100);
      expect([await a.getOrLoad(1, never), await b.getOrLoad(1, never)]).toEqual(['old', 'old']);
      await world.sleep(100);
      slow.open('new');
      await world.sleep(100);
      expect(await b.getOrLoad(1, never)).toBe('new after old');
      expect([a.stats().loads, b.stats().loads, await all(cache.scan())]).toEqual([1, 0, ['rows:1']]);

      await world.sleep(6000);
      expect(await a.getOrLoad(1, () => 'newest')).toBe('newest');
    }),
  );

  test(
    'is not restored by a refresh after a delete, and is removed when the loader finds nothing',
    playing(async (cache, world) => {
      const rows = cache.namespace('rows', { ttl: '1s', staleWhileRevalidate: '1m' });
      await Promise.all([rows.set(1, 'old'), rows.set(2, 'old')]);
      await world.sleep(1500);
      await rows.getOrLoad(1, () => world.sleep(500).then(() => 'refreshed'));
      await rows.getOrLoad(2, () => undefined);
      await world.sleep(100);
      await rows.delete(1);
      await world.sleep(1000);
      expect(await all(cache.scan())).toEqual([expect.stringMatching(/^quorate:lease:rows:outcome-/)]);
    }),
  );

  test(
    'is served for the configured time when the loader fails',
    playing(async (cache, world) => {
      const rows = cache.namespace('rows', { ttl: '1s', staleIfError: '5s' });
      await rows.set(1, 'old');
      await world.sleep(2000);
      expect(await rows.getOrLoad(1, fail)).toBe('old');
      expect(rows.stats()).toMatchObject({ staleHits: 1, loadErrors: 1 });
      await world.sleep(5000);
      await expect(rows.getOrLoad(1, fail)).rejects.toThrow('down');
    }),
  );

  test.for([false, true])('is refreshed before it expires while it is in use, near cache %s', (near) =>
    playing(async (cache, world) => {
      const rows = cache.namespace('rows', { ttl: '2s', refreshAhead: '1s', near });
      for (let i = 0; i < 50; i++) {
        await rows.getOrLoad(1, () => world.sleep(200).then(() => i));
        await world.sleep(100);
      }
      expect(rows.stats().misses).toBe(1);
      expect(rows.stats().loads).toBeOneOf([4, 5, 6]);
    })(),
  );

  test(
    'is fresh for its whole ttl even if a rule shortens its stale time',
    playing(async (cache, world) => {
      world.set('rule:rows:*', 'ttl=1m');
      await world.sleep(3000);
      const rows = cache.namespace('rows', { ttl: '10s', staleIfError: '1h' });
      await rows.getOrLoad(1, () => 'value');
      await world.sleep(9000);
      expect(await rows.get(1)).toBe('value');
      await world.sleep(2000);
      expect([await rows.get(1), await rows.getOrLoad(1, fail)]).toEqual([undefined, 'value']);

      // The first call stores the value, so the set succeeds even if the later calls that adjust its stale time fail.
      const controller = new AbortController();
      cache.on('call', () => controller.abort());
      await rows.set(2, 'value', { signal: controller.signal });
    }),
  );
});

describe('wrap', () => {
  const NAMED = { name: 'users' };

  class Users {
    reads = 0;
    readonly #names = new Map([[1, 'Ada']]);
    async getUser(id: number): Promise<string | undefined> {
      this.reads++;
      return this.#names.get(id);
    }
    async listUsers(filter: { from: number; to: number }): Promise<string[]> {
      this.reads++;
      return [...this.#names].filter(([id]) => id >= filter.from && id <= filter.to).map(([, name]) => name);
    }
    async setUser(id: number, name: string): Promise<void> {
      this.#names.set(id, name);
      if (name === '') throw new Error('written, and then failed');
    }
    count(): number {
      return this.#names.size;
    }
  }

  test(
    'caches the reads of an object, and its writes invalidate single results and lists in all processes',
    playing(async (cache, world) => {
      const store = new Users();
      const [a, b] = [cache, await world.connect()].map((client) =>
        client.wrap(
          store,
          {
            getUser: { ttl: '1h' },
            listUsers: { ttl: '1h' },
            setUser: { invalidates: { getUser: (id) => [id], listUsers: 'all' }, writeThrough: true },
          },
          NAMED,
        ),
      ) as [Users, Users];
      expect([await a.getUser(1), await b.getUser(1)]).toEqual(['Ada', 'Ada']);
      expect([await a.listUsers({ from: 1, to: 9 }), await b.listUsers({ from: 1, to: 9 })]).toEqual([
        ['Ada'],
        ['Ada'],
      ]);
      expect([a.reads, a.count(), a instanceof Users]).toEqual([2, 1, true]);

      await a.setUser(2, 'Grace');
      expect(store.reads).toBe(3);
      expect([await b.getUser(1), await b.getUser(2), store.reads]).toEqual(['Ada', 'Grace', 3]);
      expect(await b.listUsers({ from: 1, to: 9 })).toEqual(['Ada', 'Grace']);
      await expect(a.setUser(1, '')).rejects.toThrow('then failed');
      expect(await b.getUser(1)).toBe('');
    }),
  );

  test(
    'loads with the arguments as they were at the call',
    playing(async (cache) => {
      const users = cache.wrap(new Users(), { listUsers: {} }, NAMED);
      const filter = { from: 1, to: 9 };
      const first = users.listUsers(filter);
      filter.from = 5;
      expect([await first, await users.listUsers({ from: 1, to: 9 })]).toEqual([['Ada'], ['Ada']]);
    }),
  );

  test(
    'does not report a write as rejected when only its invalidation failed',
    playing(async (cache) => {
      const users = cache.wrap(new Users(), { getUser: {}, setUser: { invalidates: ['getUser'] } }, NAMED);
      await cache.close();
      await expect(users.setUser(2, 'Grace')).rejects.toMatchObject({ code: 'INCOMPLETE' });
      expect(users.count()).toBe(2);
    }),
  );

  test(
    'a read-only process is notified of writes by another process',
    playing(async (cache, world) => {
      const [store, filter] = [new Users(), { from: 1, to: 9 }];
      const reader = (await world.connect()).wrap(store, { listUsers: {} }, NAMED);
      const writer = cache.wrap(store, { listUsers: {}, setUser: { invalidates: ['listUsers'] } }, NAMED);
      await reader.listUsers(filter);
      await writer.setUser(2, 'Grace');
      expect(await reader.listUsers(filter)).toEqual(['Ada', 'Grace']);
    }),
  );

  test(
    'rejects usage that would give wrong results',
    playing(async (cache) => {
      const wrapped = cache.wrap(new Users(), { getUser: {}, setUser: { invalidates: ['getUser'] } }, NAMED);
      expect(() => cache.wrap(new Users(), { getUser: {} }, NAMED)).toThrow("another object's getUser()");
      expect(() => cache.wrap(new Users(), { setUser: { invalidates: ['listUsers'] } }, NAMED)).toThrow(
        'cached methods',
      );
      expect(() => cache.wrap(new Users(), { getUsers: {} } as never, NAMED)).toThrow('store.getUsers');
      expect(() => cache.wrap(new Users(), { listUsers: { ttl: 'long' } } as never, NAMED)).toThrow('ttl');
      await expect(wrapped.getUser(new Map() as never)).rejects.toThrow("the option 'key'");
    }),
  );
});
