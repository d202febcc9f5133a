/** Loads that store nothing must not harm other readers of the key, or leave anything behind. */
import { expect, test } from 'vitest';
import { playing } from '../worlds/cache-world.js';

const ENDINGS = {
  'finds nothing': (): undefined => undefined,
  fails: (): never => {
    throw new Error('the database is down');
  },
};

test.for(Object.entries(ENDINGS))(
  'a load that names a new tag and %s leaves the value and the cached miss of other readers',
  ([, end]) =>
    playing(async (cache, world) => {
      const old = cache.namespace('rows', { ttl: '1h', negativeTtl: '1h' });
      const next = (await world.connect()).namespace('rows', { ttl: '1h', tags: ['new'] });
      await old.set(1, 'kept');
      await old.getOrLoad(2, () => undefined);
      for (const id of [1, 2]) await next.getOrLoad(id, end).catch(() => undefined);
      await world.sleep(100);
      expect([await old.get(1), await old.getOrLoad(2, () => 'reloaded')]).toEqual(['kept', undefined]);

      // A write still revokes the lease, and a load that succeeds still replaces the value.
      await next.getOrLoad(1, () => old.set(1, 'written').then(() => 'outdated'));
      expect(await old.get(1)).toBe('written');
      await next.getOrLoad(1, () => 'tagged');
      expect([await old.get(1), await next.get(1)]).toEqual(['tagged', 'tagged']);
    })(),
);

test.for(Object.entries(ENDINGS).flatMap(([how, end]) => [false, true].map((is) => [how, is, end] as const)))(
  'two versions both get answers for a popular key whose loader %s (beside a third shape: %s)',
  ([, hasShape, end]) =>
    playing(async (cache, world) => {
      if (hasShape) await (await world.connect()).namespace('rows').set(1, 'third');
      const spaces = [cache, await world.connect()].map((client, version) =>
        client.namespace('rows', { version, ttl: '1h', wait: '2s' }),
      );
      const calls: Promise<unknown>[] = [];
      for (let step = 0; step < 250; step++) {
        for (const rows of spaces) {
          const call = rows.getOrLoad(1, () => world.sleep(100).then(end));
          calls.push(call.catch((error: { code?: string }) => error.code));
        }
        await world.sleep(20);
      }
      expect(new Set(await Promise.all(calls))).not.toContain('DEADLINE_EXCEEDED');
    })(),
);

test(
  'a user without access to separate leases can still replace a value that lacks a tag',
  playing(async (cache, world) => {
    const rows = cache.namespace('rows');
    await rows.set(1, 'old');
    expect(world.ask(['ACL', 'SETUSER', 'default', 'resetkeys', '~rows:*', '~quorate:tag:*'])[0]).toContain(
      'OK',
    );
    await world.sleep(1000);
    expect([await rows.getOrLoad(1, () => 'new', { tags: ['t'] }), await rows.get(1)]).toEqual([
      'new',
      'new',
    ]);
  }),
);

test.for([{}, { ttl: '30d' }, { negativeTtl: '1m' }] as const)(
  'the tags of a load last about as long as what it stores, with %o',
  (options) =>
    playing(async (cache, world) => {
      const rows = cache.namespace('rows', options);
      let count = 0;
      const loaders: Parameters<typeof rows.getOrLoad>[1][] = [
        ...Object.values(ENDINGS),
        ({ skip }) => (skip(), 'declined'),
        ({ setOptions }) => (setOptions({ tags: [`changing:${count++}`] }), 'not stored'),
        ({ setOptions }) => (setOptions({ ttl: '1m', tags: ['brief'] }), 'brief'),
        ({ setOptions }) => (setOptions({ tags: ['chosen'] }), 'chosen'),
        () => 'given',
      ];
      for (const [id, loader] of loaders.entries())
        await rows.getOrLoad(id, loader, { tags: [`row:${id}`] }).catch(() => undefined);

      await world.sleep(50_000);
      expect(await rows.get(4)).toBe('brief');
      expect(await rows.getOrLoad(0, () => -1, { tags: ['row:0'], ttl: 1000 })).toBe(
        'negativeTtl' in options ? undefined : -1,
      );
      await world.sleep(80_000);
      const markers = await Array.fromAsync(cache.scan({ prefix: 'quorate:tag:' }));
      expect(markers.toSorted()).toEqual(['chosen', 'row:5', 'row:6'].map((tag) => `quorate:tag:${tag}`));
      expect(await rows.getMany([5, 6])).toEqual(['chosen', 'given']);
    })(),
);

test.for([false, true])('extending a tag keeps an invalidation during the load (soft: %s)', (soft) =>
  playing(async (cache) => {
    const rows = cache.namespace('rows', { tags: ['t'] });
    await rows.getOrLoad(1, () => cache.invalidateTag('t', { soft }).then(() => 'outdated'));
    expect(await rows.get(1)).toBeUndefined();
  })(),
);
