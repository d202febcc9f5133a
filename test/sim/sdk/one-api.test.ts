/** The client and its namespaces have the same methods, and agree on values and on missing keys. */
import { describe, expect, test } from 'vitest';
import { z } from 'zod';
import type { BatchError, CacheClient, Namespace, Watch } from '../../../src/client/index.js';
import { all, gate, playing } from '../worlds/cache-world.js';

const WRONG_TYPE = { code: 'WRONG_TYPE' };
const VALUES = [
  ...['hello', '', '42', '-1.5', '042', '1e3', '9223372036854775807', 'true', '{"a":1}', '\ufeffx', '\ud800'],
  ...[42, -1.5, 0, -0, 1e21, 1e-7, 2 ** 60, NaN, Infinity, 5n, 2n ** 63n - 1n, 2n ** 80n, true, null],
  ...[Uint8Array.of(0x61), Uint8Array.of(0xff, 0x51, 8, 2), new Uint8Array(0)],
  ...[[1, 'a'], { at: new Date(5), bytes: Uint8Array.of(1) }, new Map([[1n, new Set(['a'])]])],
];

async function eventsOf(watch: Watch): Promise<unknown[][]> {
  await watch.ready();
  const events: unknown[][] = [];
  if (watch.pendingCount === 0) return events;
  for await (const event of watch) {
    events.push('key' in event ? [event.type, event.key, event.value] : [event.type]);
    if (watch.pendingCount === 0) break;
  }
  return events;
}

describe('a value', () => {
  test(
    'has only the bytes that its view had at the time of the call',
    playing(async (cache) => {
      const bytes = new TextEncoder().encode('1234SECRET!!');
      await cache.set('views', [new Uint16Array(bytes.buffer, 2, 1), new DataView(bytes.buffer, 0, 4)]);
      const views = (await cache.get('views')) as ArrayBufferView[];
      expect(
        views.map((view) => [view.constructor, new TextDecoder().decode(view.buffer as ArrayBuffer)]),
      ).toEqual([
        [Uint16Array, '34'],
        [DataView, '1234'],
      ]);
      const written = cache.set('bytes', bytes, { as: 'bytes' });
      bytes.fill(0);
      await written;
      expect(await cache.get('bytes')).toBe('1234SECRET!!');
    }),
  );

  test(
    'is rejected if its stored bytes would allocate memory without bounds',
    playing(async (cache) => {
      const payload = new TextEncoder().encode('[["Bytes",1],[2],{"length":3},1000]');
      // Reuse the envelope of a structured value whose payload has the same length.
      await cache.set('k', ['x'.repeat(payload.length - '[[1,-1],""]'.length), undefined]);
      const stored = (await cache.get('k', { as: 'raw' })) as Uint8Array;
      stored.set(payload, stored.length - payload.length);
      await cache.set('k', stored, { as: 'raw' });
      await expect(cache.get('k')).rejects.toThrow('bytes must be encoded as a string');
    }),
  );

  test(
    'can be incremented in a namespace although it was written with tags',
    playing(async (cache) => {
      const rows = cache.namespace('rows');
      await rows.set('n', 1, { tags: ['t'] });
      expect(await rows.increment('n')).toBe(2);
    }),
  );

  test.for([{}, { tags: ['t'], ttl: '1h', staleIfError: '1h', compressOver: 0 }] as const)(
    'reads back as written through the client, a namespace with %j and a transaction',
    (options) =>
      playing(async (cache) => {
        const rows = cache.namespace('rows', options);
        for (const value of [...VALUES, 'x'.repeat(1000)]) {
          await Promise.all([cache.set('rows:a', value), rows.set('b', value)]);
          for (const key of ['a', 'b']) {
            const reads = [
              await rows.get(key),
              await cache.get(`rows:${key}`),
              ...(await cache.getMany([`rows:${key}`])),
              await cache.getOrLoad(`rows:${key}`, () => expect.unreachable()),
              await cache.transaction((tx) => tx.get(`rows:${key}`)),
            ];
            // A namespace's tags couldn't invalidate a value that was stored without them.
            const lacksTags = key === 'a' && 'tags' in options;
            expect(reads).toStrictEqual(reads.map((_, i) => (lacksTags && i === 0 ? undefined : value)));
          }
        }
      })(),
  );

  test(
    'is shared with Redis clients if it is a string or a number, or has an explicit format',
    playing(async (cache, world) => {
      await cache.setMany(Object.entries({ g: 'hello', n: 41, j: '{"a":1}' }));
      await cache.set('zip', '10115', { as: 'string' });
      await cache.set('row', { a: 1 }, { as: 'json' });
      const replies = world.ask(
        ['GET', 'g'],
        ['INCR', 'n'],
        ['GET', 'j'],
        ['GET', 'zip'],
        ['STRLEN', 'row'],
        ['SET', 'r', 'from redis'],
      );
      const expected = ['"hello"', '42', JSON.stringify('{"a":1}'), '"10115"', '7', 'OK'];
      expect(replies).toEqual(expected.map((text) => expect.stringContaining(text)));
      expect(await cache.getMany(['n', 'r', 'zip', 'none'])).toEqual([42, 'from redis', 10115, undefined]);
      expect([await cache.get('zip', { as: 'string' }), await cache.get('row', { as: 'json' })]).toEqual([
        '10115',
        { a: 1 },
      ]);
    }),
  );

  test(
    "is never overwritten by getOrLoad just because it can't be read",
    playing(async (cache) => {
      const rows = cache.namespace('rows', { schema: z.object({ name: z.string() }) });
      await cache.setMany(Object.entries({ 'rows:1': 'plain text', 'rows:2': { name: 2 } }));
      for (const key of [1, 2])
        await expect(rows.getOrLoad(key, () => expect.unreachable())).rejects.toMatchObject(WRONG_TYPE);
      await cache.list('rows:3').pushLeft(['a']);
      await expect(cache.getOrLoad('rows:3', () => 1)).rejects.toMatchObject(WRONG_TYPE);
      expect(await cache.getMany(['rows:1', 'rows:2'])).toEqual(['plain text', { name: 2 }]);
      const error: unknown = await rows.getMany([0, 1]).catch((error: unknown) => error);
      expect((error as BatchError).results).toMatchObject([{ ok: true }, { ok: false, error: WRONG_TYPE }]);
    }),
  );
});

describe('the same methods', () => {
  const TARGETS: Record<string, (cache: CacheClient) => unknown> = {
    'the client': (cache) => cache,
    'a namespace': (cache) => cache.namespace('n'),
    'a namespace with envelopes': (cache) =>
      cache.namespace('n', { tags: ['t'], staleIfError: '1h', near: true }),
  };

  test.for(Object.keys(TARGETS))('give the same results on %s', (name) =>
    playing(async (cache, world) => {
      const keys = TARGETS[name]?.(cache) as Namespace<unknown>;
      const missing = [keys.get('k'), keys.getEntry('k'), keys.ttl('k'), keys.update('k', (value) => value)];
      expect(await Promise.all(missing)).toStrictEqual([undefined, undefined, undefined, undefined]);
      expect([await keys.has('k'), await keys.touch('k', '1s'), await keys.persist('k')]).toEqual([
        false,
        false,
        false,
      ]);
      expect(await keys.setIfPresent('k', 1)).toEqual({ applied: false, version: 0 });

      const { version } = await keys.setIfAbsent('k', null, { ttl: '1s' });
      expect(await keys.setIfAbsent('k', 2)).toEqual({ applied: false, version });
      expect([await keys.has('k'), await keys.getEntry('k')]).toMatchObject([true, { value: null, version }]);
      const next = await keys.compareAndSet('k', version, 'a', { ttl: '1s' });
      expect([next.applied, (await keys.compareAndDelete('k', version)).applied]).toEqual([true, false]);
      expect(await keys.touch('k', '5h')).toBe(true);
      await world.sleep(3000);
      expect(await keys.update('k', (text) => `${String(text)}b`)).toBe('ab');
      expect(Math.round(((await keys.ttl('k')) ?? 0) / 60_000)).toBe(300);
      expect([await keys.persist('k'), await keys.persist('k'), await keys.ttl('k')]).toEqual([
        true,
        false,
        Infinity,
      ]);
      await expect(keys.increment('k')).rejects.toMatchObject({ code: 'NOT_A_NUMBER' });

      await keys.setMany([
        ['a', 1],
        ['b', [2]],
      ]);
      expect([await keys.increment('a', 2), await keys.increment('c')]).toEqual([3, 1]);
      expect(await keys.getMany(['b', 'x', 'a'])).toStrictEqual([[2], undefined, 3]);
      expect(await keys.deleteMany(['a', 'x'])).toEqual([true, false]);
      expect((await keys.compareAndDelete('c', (await keys.getEntry('c'))?.version ?? 0)).applied).toBe(true);
      expect(await all(keys.scan())).toEqual(['b', 'k']);
    })(),
  );

  test(
    'treat a lease, a cached miss, a stale value and an invalidated value as missing',
    playing(async (cache, world) => {
      const rows = cache.namespace('rows');
      void rows.getOrLoad('lease', () => gate().promise).catch(() => undefined);
      await rows.getOrLoad('miss', () => undefined, { negativeTtl: '1h' });
      await rows.set('stale', 1, { ttl: '1s', staleIfError: '1h' });
      await rows.set('tagged', 1, { tags: ['t'] });
      await cache.update<number>('rows:tagged', (n = 0) => n + 1);
      await rows.update('tagged', () => 3, { ttl: '1h' });
      await cache.invalidateTag('t');
      await world.sleep(1500);
      for (const key of ['lease', 'miss', 'stale', 'tagged']) {
        const full = `rows:${key}`;
        const reads = [rows.get(key), rows.ttl(key), cache.get(full), cache.getEntry(full), cache.ttl(full)];
        expect(await Promise.all(reads)).toStrictEqual(reads.map(() => undefined));
        expect([await rows.has(key), await cache.has(full), await rows.touch(key, '1h')]).toEqual([
          false,
          false,
          false,
        ]);
        expect(await cache.getMany([full])).toStrictEqual([undefined]);
        expect([(await rows.setIfAbsent(key, 'new')).applied, await cache.get(full)]).toEqual([true, 'new']);
      }
    }),
  );

  test(
    "lose no update or increment of a namespace's key across processes",
    playing(async (cache, world) => {
      const counters = [cache, await world.connect()].map((client) =>
        client.namespace<number>('n', { tags: ['t'] }),
      );
      const calls = counters.flatMap((n) => [
        n.increment(1),
        n.update(1, (count = 0) => count + 1),
        n.increment(1),
      ]);
      await Promise.all(calls);
      expect(await cache.get('n:1')).toBe(6);
    }),
  );
});

test(
  'a watch has decoded values and hides leases and tag markers, both live and when it replays',
  playing(
    async (cache, world) => {
      const rows = cache.namespace('rows', { ttl: '1s', staleWhileRevalidate: '1h', tags: ['t'] });
      const [plain, typed] = [cache.watch(), rows.watch()];
      await Promise.all([plain.ready(), typed.ready()]);
      await rows.getOrLoad(1, () => world.sleep(200).then(() => ({ at: new Date(1) })));
      await rows.getOrLoad(2, () => Promise.reject(new Error('down'))).catch(() => undefined);
      await world.sleep(1500);
      await rows.getOrLoad(1, () => 'refreshed');
      await world.sleep(500);
      await rows.delete(1);
      const expected = (key: string): unknown[][] => [
        ['set', key, { at: new Date(1) }],
        ['set', key, 'refreshed'],
        ['deleted', key, undefined],
      ];
      expect([await eventsOf(plain), await eventsOf(typed)]).toEqual([expected('rows:1'), expected('1')]);
      const replayed = await eventsOf(rows.watch({ key: [1, 2], from: 'oldest' }));
      expect(replayed.map(([type]) => type)).toEqual(['set', 'set', 'deleted']);
    },
    { shards: 1 },
  ),
);

describe('warm', () => {
  test(
    'loads only missing and stale keys, and never exceeds its concurrency',
    playing(async (cache, world) => {
      const rows = cache.namespace<string>('rows', { ttl: '1h', staleWhileRevalidate: '1h' });
      const keys = Array.from({ length: 30 }, (_, i) => i);
      await rows.setMany(keys.slice(0, 10).map((key) => [key, 'fresh']));
      await rows.setMany(
        keys.slice(10, 20).map((key) => [key, 'stale']),
        { ttl: '1s' },
      );
      await world.sleep(1500);
      let [running, peak] = [0, 0];
      const loader = async ({ key }: { key: string }): Promise<string> => {
        peak = Math.max(peak, ++running);
        await world.sleep(100);
        running--;
        return `row ${key}`;
      };
      expect([await rows.warm(keys, loader, { concurrency: 3 }), peak]).toEqual([
        { loaded: 20, skipped: 10 },
        3,
      ]);
      expect(await rows.getMany(keys)).toEqual(keys.map((key) => (key < 10 ? 'fresh' : `row ${key}`)));
      expect(await cache.warm(cache.scan({ prefix: 'rows:' }), loader)).toEqual({ loaded: 0, skipped: 30 });
    }),
  );

  test(
    'stops at the first failure',
    playing(async (cache) => {
      const loader = ({ key }: { key: string }): string => (key === 'b' ? expect.unreachable('down') : key);
      await expect(cache.warm(['a', 'b', 'c'], loader, { concurrency: 1 })).rejects.toThrow('down');
      expect(await cache.getMany(['a', 'b', 'c'])).toEqual(['a', undefined, undefined]);
      await expect(cache.warm('abc', loader)).rejects.toMatchObject({ code: 'INVALID_ARGUMENT' });
    }),
  );
});

test(
  'await using releases locks and closes watches, namespaces and clients',
  playing(async (cache, world) => {
    const other = await world.connect();
    const handles = [
      await other.lock('lock'),
      await other.semaphore('s', { permits: 1 }).acquire(),
      await other.election('e').campaign('me'),
    ];
    const [watch, rows] = [other.watch(), other.namespace('rows')];
    for (const handle of [...handles, watch, rows]) await handle[Symbol.asyncDispose]();
    expect([await all(cache.scan()), await all(watch)]).toEqual([[], []]);
    await expect(rows.get(1)).rejects.toThrow('closed');
    const orphan = await other.lock('lock');
    await other[Symbol.asyncDispose]();
    await expect(other.get('k')).rejects.toThrow('closed');
    await expect(orphan[Symbol.asyncDispose]()).resolves.toBeUndefined();
  }),
);
