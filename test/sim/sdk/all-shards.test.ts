/** Scans, deleting by prefix, clearing, and calls for many keys, on real nodes in simulated time. */
import { expect, test } from 'vitest';
import { all, playing } from '../worlds/cache-world.js';

test(
  'a scan returns the keys of all shards in byte order, across several pages and a leader failure',
  playing(
    async (cache, world) => {
      const keys = Array.from({ length: 12_000 }, (_, i) => `k:${i}`);
      const progress: number[] = [];
      await cache.setMany(
        [...keys, 'j', 'k'].map((key) => [key, '']),
        { onProgress: ({ done }) => progress.push(done) },
      );
      expect([progress.length, progress[0], progress.at(-1)]).toEqual([13, 1000, 12_002]);
      keys.sort();
      const scanned = all(cache.scan({ prefix: 'k:' }));
      world.cluster.crash(world.leaderOf(1), 'kill');
      expect(await scanned).toEqual(keys);
      expect(await all(cache.scan({ prefix: 'k:', limit: 3, after: keys[99] as string }))).toEqual(
        keys.slice(100, 103),
      );
      expect((await all(cache.scan({ prefix: 'k:', order: 'none' }))).sort()).toEqual(keys);

      expect([await cache.deletePrefix('k:'), await all(cache.scan())]).toEqual([12_000, ['j', 'k']]);
      await cache.clear();
      expect(await all(cache.scan())).toEqual([]);
    },
    { shards: 2 },
  ),
);

test(
  'a prefix is not treated as a pattern, and keys may contain any bytes',
  playing(async (cache) => {
    await cache.setMany(
      ['a*b', 'axb', '[a]\\', Uint8Array.of(0xff, 0), Uint8Array.of(0xff)].map((key) => [key, '']),
    );
    expect([await all(cache.scan({ prefix: 'a*' })), await all(cache.scan({ prefix: '[a]\\' }))]).toEqual([
      ['a*b'],
      ['[a]\\'],
    ]);
    expect(await all(cache.scan({ prefix: Uint8Array.of(0xff), as: 'bytes' }))).toEqual([
      Uint8Array.of(0xff),
      Uint8Array.of(0xff, 0),
    ]);
    await expect(cache.deletePrefix('')).rejects.toThrow('clear()');
    await expect(all(cache.scan({ limit: 0 }))).rejects.toThrow('limit');
    await expect(all(cache.scan({ prefix: 'x'.repeat(2000) }))).rejects.toMatchObject({ code: 'TOO_LARGE' });
  }),
);

test(
  'a clear with locks takes effect in call order, and empties the near caches in its process',
  playing(async (cache) => {
    await Promise.all([cache.set('before', '1'), cache.clear({ locks: true }), cache.set('after', '1')]);
    expect(await all(cache.scan())).toEqual(['after']);

    const rows = cache.namespace('rows', { near: true });
    await rows.set(1, 'old');
    await rows.get(1);
    await cache.clear();
    expect(await rows.get(1)).toBeUndefined();
  }),
);

test(
  'a value that is larger than a gRPC message can be read, and is deleted by a clear',
  playing(
    async (cache, world) => {
      for (let i = 0; i < 17; i++) world.ask(['APPEND', 'large', 'x'.repeat(1024 * 1024)]);
      expect((await cache.get('large', { as: 'bytes' }))?.length).toBe(17 * 1024 * 1024);
      await cache.set('small', '1');
      await cache.lock('lock');
      await cache.clear();
      expect(await all(cache.scan())).toEqual(['lock']);
    },
    { shards: 1, nodes: 1 },
  ),
);
