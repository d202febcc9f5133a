/** Namespaces, their codecs and their tags, on real nodes in simulated time. */
import { describe, expect, test } from 'vitest';
import { z } from 'zod';
import type { CodecName } from '../../../src/client/index.js';
import { all, gate, playing } from '../worlds/cache-world.js';

const INVALID = { code: 'INVALID_ARGUMENT' };

describe('values', () => {
  const cyclic: { self?: unknown } = {};
  cyclic.self = cyclic;
  const PLAIN = [null, '', 'é\u{1f600}', 1.5, false, [1, [2]], { a: { b: 'c' } }];
  const [DATE, BYTES, MAP] = [
    { at: new Date(5) },
    Uint8Array.of(0xff, 0x51, 1),
    new Map([[1n, new Set(['a'])]]),
  ];
  const CASES: [CodecName, kept: unknown[], rejected: unknown[]][] = [
    [
      'structured',
      [...PLAIN, DATE, BYTES, MAP, NaN, cyclic, [undefined], '\ud800'],
      [new (class Row {})(), () => 1],
    ],
    ['json', PLAIN, [DATE, BYTES, MAP, { n: NaN }, cyclic, [undefined], 1n]],
    [
      'msgpack',
      [...PLAIN, DATE, BYTES, NaN],
      [MAP, cyclic, 1n, new Date(NaN), '\ud800', '\ufeff', JSON.parse('{"__proto__":1}')],
    ],
    ['bytes', [BYTES, new Uint8Array(0)], ['text', {}]],
  ];

  test.for(CASES)('of the codec %s round-trip unchanged, or are rejected', ([codec, kept, rejected]) =>
    playing(async (cache) => {
      const values = cache.namespace('values', { codec });
      for (const value of kept) {
        await values.set(1, value);
        expect(await values.get(1)).toStrictEqual(value);
      }
      for (const value of [...rejected, undefined])
        await expect(values.set(1, value)).rejects.toMatchObject(INVALID);
    })(),
  );

  test(
    'are stored without the rest of a buffer that they are a view of',
    playing(async (cache) => {
      await cache.namespace('values').set(1, { view: new Uint8Array(10_000).subarray(0, 3) });
      expect((await cache.get('values:1', { as: 'raw' }))?.length).toBeLessThan(100);
    }),
  );

  test(
    'of JSON are shared with other kinds of client, and large ones are compressed',
    playing(async (cache, world) => {
      const rows = cache.namespace('rows', { codec: 'json', compressOver: '1kb' });
      await rows.set(1, { a: 1 });
      expect(world.ask(['GET', 'rows:1'], ['SET', 'rows:2', '[2]'])[0]).toContain(JSON.stringify('{"a":1}'));
      expect(await rows.get(2)).toEqual([2]);
      await rows.set(3, 'x'.repeat(100_000));
      expect((await cache.get('rows:3', { as: 'raw' }))?.length).toBeLessThan(1000);
      expect(await rows.get(3)).toHaveLength(100_000);
    }),
  );

  test(
    'with an old format, an old shape or an unknown encoding count as missing, and are reported and replaced',
    playing(async (cache, world) => {
      const codec = {
        name: 'v1',
        encode: (n: number) => Uint8Array.of(n),
        decode: ([n]: Uint8Array) => n as number,
      };
      const old = await world.connect();
      await old.namespace('rows', { codec }).set(1, 7);
      expect(await old.namespace('rows').get(1)).toBe(7);
      old.namespace('rows').close();
      await old.namespace('rows').set(2, { name: 2 });
      await old.set('rows:3', Uint8Array.of(0xff, 0x51, 0xff), { as: 'raw' });

      const rows = cache.namespace('rows', { schema: z.object({ name: z.string() }), onUnreadable: 'miss' });
      const reported: string[] = [];
      cache.on('unreadable', ({ key, error }) => reported.push(`${key}: ${(error as Error).message}`));
      for (const key of [1, 2, 3])
        expect(await rows.getOrLoad(key, () => ({ name: 'new' }))).toEqual({ name: 'new' });
      expect(reported).toEqual([
        expect.stringMatching(/^1: .*codec 'v1'/),
        expect.stringMatching(/^2: .*schema \(name: /),
        expect.any(String),
      ]);
      expect((await rows.get(1))?.name).toBe('new');
      await expect(rows.set(1, { name: 1 } as never)).rejects.toMatchObject(INVALID);
      await expect(rows.getOrLoad(4, () => ({}) as never)).rejects.toMatchObject(INVALID);
    }),
  );
});

describe('a namespace', () => {
  test(
    'has its own keys, TTLs and counters',
    playing(async (cache) => {
      const rows = cache.namespace('rows', { ttl: '100s', jitter: 0.5 });
      await cache.set('rowsy', '1');
      await Promise.all(Array.from({ length: 30 }, (_, i) => rows.set(i, i)));
      const ttls = await Promise.all(
        Array.from({ length: 30 }, async (_, i) => (await rows.getEntry(i))?.ttlMs ?? 0),
      );
      expect([
        Math.min(...ttls) > 49_000,
        Math.min(...ttls) < 65_000,
        Math.max(...ttls) > 85_000,
        Math.max(...ttls) <= 100_000,
      ]).not.toContain(false);
      await rows.clear();
      expect([await rows.get(1), await all(cache.scan())]).toEqual([undefined, ['rowsy']]);
      expect(rows.stats()).toMatchObject({ hits: 30, misses: 1 });
    }),
  );

  test(
    'keeps the calls for one key in their order, although some take several steps',
    playing(async (cache) => {
      const rows = cache.namespace('rows', { near: true });
      const written = { version: expect.any(Number) };
      const calls = [
        rows.set(1, 'a', { tags: ['t'] }),
        rows.get(1),
        rows.delete(1),
        rows.get(1),
        rows.set(1, 'b'),
        rows.get(1),
      ];
      expect(await Promise.all(calls)).toEqual([written, 'a', true, undefined, written, 'b']);
    }),
  );

  test(
    'rejects invalid options and names them',
    playing(async (cache) => {
      const wrong = {
        ttl: '5 min',
        jitter: 2,
        codec: 'xml',
        schema: {},
        near: 1,
        compressOver: '1k',
        tags: 'a',
        maxStale: -1,
        onUnavailable: 'null',
        loaderBreaker: 'on',
      };
      for (const [name, value] of Object.entries(wrong))
        expect(() => cache.namespace('n', { [name]: value })).toThrow(`${name}: `);
      expect(() => cache.namespace('n', { tll: 1 } as never)).toThrow(
        /^options: expected one of .*, got "tll"$/,
      );
      expect(() => cache.namespace('n', { ttl: '1s', refreshAhead: '1s' })).toThrow('refreshAhead');
      for (const name of ['', 'quorate', 'quorate:tag'])
        expect(() => cache.namespace(name)).toThrow('name: ');

      const rows = cache.namespace('rows', { ttl: '1m' });
      expect(cache.namespace('rows', { ttl: 60_000 })).toBe(rows);
      expect(() => cache.namespace('rows', { ttl: '2m' })).toThrow('is already open with different options');
      for (const key of [null, NaN, {}, '\ud800'])
        await expect(rows.get(key as never)).rejects.toMatchObject(INVALID);
      await expect(rows.getOrLoad(1, 'loader' as never)).rejects.toMatchObject(INVALID);
      await expect(rows.get(1, { ttl: 1 } as never)).rejects.toMatchObject(INVALID);
    }),
  );
});

describe('a tag', () => {
  test(
    'invalidates its values in all namespaces with one write, and leaves other values alone',
    playing(async (cache, world) => {
      const [rows, pages] = [
        cache.namespace('rows'),
        cache.namespace('pages', { ttl: '1h', tags: ['{user}:7'] }),
      ];
      const keys = Array.from({ length: 100 }, (_, i) => i);
      await Promise.all(
        keys.flatMap((i) => [
          rows.set(i, i, { tags: i % 2 ? ['{user}:7', 'odd'] : ['even'] }),
          pages.set(i, i),
        ]),
      );
      const watch = cache.watch({ prefix: ['', 'quorate:'] });
      await watch.ready();
      await (await world.connect()).invalidateTag('{user}:7');
      await watch.ready();
      expect(watch.pendingCount).toBe(1);
      expect(await Promise.all(keys.map((i) => rows.get(i)))).toEqual(
        keys.map((i) => (i % 2 ? undefined : i)),
      );

      // A new value with the tag doesn't bring old ones back.
      await Promise.all(keys.slice(50).map((i) => pages.set(i, i)));
      expect(await Promise.all(keys.map((i) => pages.get(i)))).toEqual(
        keys.map((i) => (i < 50 ? undefined : i)),
      );
    }),
  );

  test(
    'that is soft-invalidated keeps serving the old value while it is reloaded',
    playing(async (cache, world) => {
      const rows = cache.namespace('rows', { tags: ['t'], near: true });
      await Promise.all([rows.set(1, 'old'), rows.set(2, 'old')]);
      await rows.get(1);
      await cache.invalidateTag('t', { soft: true });
      const slow = gate<string>();
      expect([await rows.get(1), await rows.getOrLoad(1, () => slow.promise)]).toEqual([undefined, 'old']);
      slow.open('new');
      await world.sleep(100);
      expect(await rows.get(1)).toBe('new');

      await cache.invalidateTag('t');
      await cache.invalidateTag('t', { soft: true });
      expect(await rows.getOrLoad(2, () => 'new')).toBe('new');
    }),
  );

  test(
    'needs permissions only for its own prefix, even with a near cache',
    playing(async (_, world) => {
      const rights = ['~auth:*', '~quorate:tag:auth:*', '~quorate:lease:auth:*'];
      expect(world.ask(['ACL', 'SETUSER', 'default', 'resetkeys', ...rights])[0]).toContain('OK');
      await world.sleep(1000);
      const [cache, other] = [await world.connect(), await world.connect()];
      const failures: unknown[] = [];
      cache.on('notWatched', ({ error }) => failures.push(error));
      const sessions = cache.namespace('auth:sessions', { near: true, maxStale: '1m' });
      await sessions.set('s7', 'ada', { tags: ['auth:user:ada', 'auth:sessions:all'] });
      await sessions.get('s7');
      await world.sleep(3000);
      await other.invalidateTag('auth:user:ada');
      await world.sleep(100);
      expect([await sessions.get('s7'), failures]).toEqual([undefined, []]);

      await expect(cache.invalidateTag('shop:cart')).rejects.toMatchObject({ code: 'PERMISSION_DENIED' });
      await expect(all(cache.scan({ prefix: 'quorate:tag:' }))).rejects.toMatchObject({
        code: 'PERMISSION_DENIED',
      });
    }),
  );

  test(
    'whose marker was overwritten counts as invalidated, and can be used again',
    playing(async (cache) => {
      const rows = cache.namespace('rows', { tags: ['t'] });
      await rows.set(1, 'old');
      for await (const marker of cache.scan({ prefix: 'quorate:tag:' })) await cache.set(marker, 'x');
      expect([await rows.get(1), await rows.getOrLoad(1, () => 'new'), await rows.get(1)]).toEqual([
        undefined,
        'new',
        'new',
      ]);
    }),
  );

  test(
    'lives as long as its values, not forever',
    playing(
      async (cache, world) => {
        const rows = cache.namespace('rows', { tags: ['t'] });
        await rows.set(1, 'short', { ttl: '1s' });
        await rows.set(2, 'long', { ttl: '10s' });
        await cache.invalidateTag('unused', { soft: true });
        await world.sleep(9000);
        expect(await rows.get(2)).toBe('long');
        await world.sleep(12_000);
        expect(await all(cache.scan())).toEqual([]);
      },
      { shards: 1 },
    ),
  );
});
