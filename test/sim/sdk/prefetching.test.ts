/** Prefetching, warming and statistics, on real nodes in simulated time. */
import { describe, expect, test } from 'vitest';
import { must } from '../../../src/foundation/base/index.js';
import type { Namespace } from '../../../src/client/index.js';
import { gate, playing } from '../worlds/cache-world.js';

const upTo = (count: number): number[] => [...Array(count).keys()];
const fill = (rows: Namespace<unknown>, count: number, value = 'old') =>
  rows.setMany(upTo(count).map((key) => [key, value]));
const sourceOf = async (rows: Namespace<unknown>, key: number) => (await rows.getEntry(key))?.source;
const next = (key: string): number[] => [Number(key) + 1];

/** A schema that holds up the first read of the value `old`. */
function slowSchema() {
  const [reached, released] = [gate(), gate()];
  let isFirst = true;
  const validate = async (value: unknown) => {
    if (value === 'old' && isFirst) {
      isFirst = false;
      reached.open();
      await released.promise;
    }
    return { value };
  };
  return { schema: { '~standard': { validate } }, reached: reached.promise, release: released.open };
}

describe('prefetching related keys', () => {
  test(
    'stays one step ahead of the application, follows changes, and counts each used value once',
    playing(async (cache, world) => {
      const other = (await world.connect()).namespace('rows');
      await fill(other, 9);
      const rows = cache.namespace('rows', { near: true, prefetch: next });
      await rows.getOrLoad(0, () => 'loaded');
      await world.sleep(3000);
      expect(rows.stats()).toMatchObject({ hits: 1, nearEntries: 2, prefetched: { fetched: 1, used: 0 } });
      expect([await sourceOf(rows, 1), await sourceOf(rows, 1)]).toEqual(['near', 'near']);
      await world.sleep(100);
      await other.set(2, 'new');
      await world.sleep(100);
      expect(await rows.get(2)).toBe('new');
      await world.sleep(100);
      expect(rows.stats().prefetched).toEqual({ fetched: 3, used: 1, dropped: 0, errors: 0 });

      rows.resetStats();
      expect(await sourceOf(rows, 3)).toBe('near');
      expect(rows.stats()).toMatchObject({ hits: 1, prefetched: { fetched: 0, used: 0 } });
    }),
  );

  test(
    'makes no call wait, and keeps no value that was overtaken',
    playing(async (cache, world) => {
      const other = await world.connect();
      const changes: Record<string, (rows: Namespace<unknown>) => Promise<unknown>> = {
        own: (rows) => rows.set(1, 'new'),
        foreign: ({ name }) => other.namespace(name).set(1, 'new'),
        read: (rows) => rows.get(1),
      };
      for (const [name, change] of Object.entries(changes)) {
        const { schema, reached, release } = slowSchema();
        await other.namespace(name).setMany(['first', 'old'].entries());
        const rows = cache.namespace(name, { near: true, schema, prefetch: next });
        await rows.get(0);
        await reached;
        await change(rows);
        await world.sleep(100);
        release();
        await world.sleep(100);
        expect([await rows.get(1), rows.stats().prefetched.fetched]).toEqual([
          name === 'read' ? 'old' : 'new',
          0,
        ]);
      }
    }),
  );

  test(
    'skips a key that the namespace is writing',
    playing(async (cache, world) => {
      const { schema, release } = slowSchema();
      const rows = cache.namespace('rows', { near: true, schema, prefetch: next });
      await fill(rows, 2, 'older');
      void rows.set(1, 'old');
      await rows.get(0);
      await world.sleep(500);
      const read = rows.get(1);
      release();
      expect(await read).toBe('old');
    }),
  );

  test(
    'is bounded, and ends when the namespace is closed',
    playing(async (cache, world) => {
      let calls = 0;
      const rows = cache.namespace('rows', { near: true, prefetch: () => upTo(300) });
      await fill(rows, 1);
      await rows.get(0);
      world.network.hideClient(world.ownerOf(cache));
      await world.sleep(1500);
      expect([cache.pendingCount, rows.stats().prefetched.dropped]).toEqual([8, 44]);
      const warming = rows.warmNear();
      rows.close();
      expect(cache.pendingCount).toBe(0);
      await expect(warming).rejects.toThrow('closed');
      await world.sleep(1);
      cache.on('call', () => calls++);
      await world.sleep(6000);
      expect([calls, rows.stats().prefetched.errors]).toEqual([0, 0]);
    }),
  );

  test(
    'reports failures only as events',
    playing(async (cache, world) => {
      const failed: string[] = [];
      cache.on('notPrefetched', ({ key }) => failed.push(key));
      const rows = cache.namespace<string>('rows', {
        near: true,
        prefetch: (_, value) => JSON.parse(value) as string[],
      });
      const values = ['not JSON', '"no array"', '["list", "missing"]'];
      await rows.setMany(values.entries());
      await cache.call('LPUSH', 'rows:list', 'x');
      expect(await rows.getMany(upTo(3))).toEqual(values);
      await world.sleep(500);
      expect(failed.sort()).toEqual(['0', '1', 'list']);
      expect(rows.stats()).toMatchObject({ misses: 0, prefetched: { fetched: 0, errors: 3 } });

      const mistaken = cache.namespace('async', {
        near: true,
        prefetch: () => Promise.reject(new Error('late')) as never,
      });
      await mistaken.getOrLoad(0, () => 'loaded');
      await world.sleep(100);
      expect(mistaken.stats().prefetched.errors).toBe(1);

      expect(() => cache.namespace('rows', { near: true, prefetch: next })).toThrow('different options');
      expect(() => cache.namespace('far', { prefetch: next })).toThrow('near');
      await expect(cache.namespace('far').warmNear()).rejects.toThrow('near');
    }),
  );
});

describe('warming a near cache', () => {
  test(
    'fetches the most read keys of its namespace, which stay cached until they are invalidated',
    playing(async (cache, world) => {
      const old = cache.namespace('rows', { tags: ['rows:all'] });
      await Promise.all([fill(old, 20), cache.set('secret:15', 'x')]);
      // Wait until the nodes sample every access again.
      await world.sleep(1000);
      for (const key of [...upTo(20), ...upTo(10), ...upTo(10), 99, 99, 99, 99]) {
        await Promise.all([old.get(key), cache.get('secret:15')]);
        await world.sleep(50);
      }
      for (const rules of [
        'admin on nopass ~* +@all',
        'default resetkeys %R~rows:* ~quorate:tag:rows:* -@all +get +del',
      ])
        expect(world.ask(['ACL', 'SETUSER', ...rules.split(' ')])[0]).toContain('OK');
      await world.sleep(1000);

      const started = await world.connect({ lazy: true });
      const rows = started.namespace('rows', { near: true, prefetch: (key) => (key === '9' ? [10] : []) });
      expect(await rows.warmNear({ limit: 10 })).toBe(10);
      await world.sleep(3000);
      for (const key of upTo(9)) expect(await sourceOf(rows, key)).toBe('near');
      expect(rows.stats()).toMatchObject({ hits: 9, nearEntries: 10, warmed: { fetched: 10, used: 9 } });
      await cache.invalidateTag('rows:all');
      await world.sleep(100);
      expect(await rows.get(9)).toBeUndefined();

      await expect(started.namespace('secret', { near: true }).warmNear()).rejects.toMatchObject({
        code: 'PERMISSION_DENIED',
      });
    }),
  );

  test(
    'finds keys that only other near caches serve',
    playing(
      async (cache, world) => {
        const old = cache.namespace('rows', { near: true, maxStale: '10m' });
        await fill(old, 3);
        await old.getMany(upTo(3));
        for (let i = 0; i < 15; i++) await old.get(1).then(() => world.sleep(5000));
        expect(old.stats().nearHits).toBe(15);
        const rows = (await world.connect()).namespace('rows', { near: true });
        expect([await rows.warmNear(), await sourceOf(rows, 1)]).toEqual([1, 'near']);
      },
      { shards: 1 },
    ),
  );

  test(
    'does not wait long for a node that hangs, and counts a value that is larger than the cache',
    playing(async (cache, world) => {
      const rows = cache.namespace('rows', { near: { bytesMax: '4kb' } });
      await fill(rows, 1, 'x'.repeat(5000));
      await world.sleep(1000);
      await rows.get(0);
      expect([await rows.warmNear(), rows.stats().warmed.dropped]).toEqual([0, 1]);
      const empty = cache.namespace('empty', { near: true });
      await empty.warmNear();
      const unwatched = world.cluster.machines.find(
        ({ life }) => life?.metrics.gaugeValues('watches')[0] === 0,
      );
      world.cluster.pause(must(unwatched, 'a node without watches'));
      expect(await empty.warmNear({ deadline: '2s' })).toBe(0);
    }),
  );

  test(
    'evicts nothing, stops when the cache is full, and works while a node is down',
    playing(async (cache, world) => {
      await fill(cache.namespace('rows'), 60, 'x'.repeat(1000));
      await world.sleep(1000);
      await cache.namespace('rows').getMany(upTo(59));
      world.killAllBut(2);
      await world.sleep(5000);
      const started = await world.connect();
      const rows = started.namespace('rows', { near: { bytesMax: '6kb' }, maxStale: '1m' });
      await rows.get(59);
      let reads = 0;
      started.on('call', () => reads++);
      await rows.warmNear();
      expect([rows.stats().nearEntries, await sourceOf(rows, 59)]).toEqual([3, 'near']);
      expect(reads).toBeLessThanOrEqual(4 + 8);

      world.network.hideClient(world.ownerOf(started));
      await expect(rows.warmNear({ deadline: 100 })).rejects.toMatchObject({ code: 'DEADLINE_EXCEEDED' });
    }),
  );
});

test(
  'wrap counts the hits and misses of each method, until they are reset',
  playing(async (cache) => {
    const echo = async (id: number): Promise<number> => id;
    const users = cache.wrap(
      { get: echo, list: echo, put: echo },
      { get: {}, list: {}, put: { invalidates: { get: (id): [number] => [id] }, writeThrough: true } },
      { name: 'wrapped', near: true },
    );
    const wrapped = cache.namespace('wrapped');
    await users.put(2);
    for (const id of [1, 1, 1, 2]) await users.get(id);
    await users.list(1);
    const { methods } = wrapped.stats();
    wrapped.resetStats();
    await users.get(1);
    expect(methods).toEqual({ get: { hits: 3, misses: 1 }, list: { hits: 0, misses: 1 } });
    expect(wrapped.stats()).toMatchObject({
      ...{ hits: 1, misses: 0, loads: 0 },
      methods: { get: { hits: 1, misses: 0 }, list: { hits: 0, misses: 0 } },
    });
  }),
);
