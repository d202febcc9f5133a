/** The SDK while keys are placed: routing, calls on whole shards, fencing tokens, watches, and bulk copies. */
import { expect, test } from 'vitest';

import { META_GROUP } from '../../../src/foundation/base/index.js';
import { BulkClient } from '../../../src/client/index.js';
import type { PlaceRequest } from '../../../src/foundation/ports/index.js';
import { stateOf } from '../../support/clients/cluster-keys.js';
import { all, playing, type CacheWorld } from '../worlds/cache-world.js';

function place(world: CacheWorld, request: PlaceRequest): Promise<void> {
  return new Promise((resolve, reject) => {
    world.cluster.call(world.leaderOf(META_GROUP), 'place', request, (failure) =>
      failure === null ? resolve() : reject(new Error(failure.message)),
    );
  });
}

test(
  'writes that hit the fence or use an old map are retried, and are applied once in the primary shard',
  playing(async (cache, world) => {
    const placing = place(world, { action: 'add', prefix: 'jobs:', shard: 1 });
    expect(world.shardOfKey('jobs:{a}')).not.toBe(1);
    // A lookup of an absent key is also fenced, and leaves no stray key behind.
    let isPlaced = false;
    void placing.finally(() => (isPlaced = true));
    while (!isPlaced) {
      expect(await cache.delete('jobs:{a}')).toBe(false);
      await world.sleep(20);
    }
    await placing;
    expect(await Promise.all([cache.increment('jobs:{a}'), cache.increment('jobs:{a}')])).toEqual([1, 2]);
    expect(await cache.call('RENAME', 'jobs:{a}', 'jobs:{b}')).toBe('OK');
  }),
);

test(
  'a key that moves to another shard gets higher versions, and its watcher follows it',
  playing(async (cache, world) => {
    const key = 'lock:{a}';
    let version = 0;
    for (let i = 0; i < 20; i++) ({ version = 0 } = await cache.set(key, 'held'));
    await cache.delete(key);
    const watch = cache.watch({ key });
    await watch.ready();
    const events = watch[Symbol.asyncIterator]();
    await place(world, { action: 'add', prefix: 'lock:', shard: 1 });
    expect((await cache.set(key, 'again')).version).toBeGreaterThan(version);
    expect((await events.next()).value).toMatchObject({ type: 'set', key, shard: 1 });
    watch.close();
  }),
);

test(
  'scans, clears and bulk copies reach every shard although database 0 is placed in one shard',
  playing(async (_, world) => {
    await place(world, { action: 'add', database: 0, prefix: '', shard: 3 });
    await place(world, { action: 'add', prefix: 'p:', shard: 2 });
    const cache = await world.connect();
    const bulk = new BulkClient(cache);
    const keys = Array.from({ length: 20 }, (_, i) => `${i % 2 === 0 ? 'p' : 'x'}:${i}`);
    expect(
      await bulk.write([0, 1].flatMap((database) => keys.map((key) => stateOf(key, 'v', database)))),
    ).toEqual([]);
    const countsIn = (database: number): Promise<number[]> =>
      Promise.all(bulk.shards.map(async (shard) => (await all(bulk.keysOf(shard, database))).flat().length));
    expect(await countsIn(0)).toEqual([0, 0, 20, 0]);
    const counts = await countsIn(1);
    expect([counts.reduce((sum, count) => sum + count), (counts[1] ?? 0) >= 10]).toEqual([20, true]);
    expect((await all(cache.scan())).length).toBe(20);
    await cache.clear();
    expect(await countsIn(0)).toEqual([0, 0, 0, 0]);
  }),
);
