/** The SDK's leases in a cluster that evicts, on real nodes in simulated time. */
import { expect, test } from 'vitest';
import { gate, playing } from '../worlds/cache-world.js';

test(
  'E451 every kind of lease outlasts the other keys through a split and a failover, and its result does not',
  playing(
    async (cache, world) => {
      // Under this policy, the leases would be the first to go.
      world.set('eviction.policy', 'volatile-ttl');
      world.set('memory.maxItems', '1000');
      await world.sleep(7000);
      let written = 0;
      const replaceAll = async (): Promise<void> => {
        for (let round = 0; round < 20; round++)
          await Promise.all(
            Array.from({ length: 100 }, () => cache.set(`page:${written++}`, 'v', { ttl: '1d' })),
          );
      };
      const ttl = '10m';
      const held = [
        await cache.lock('lock', { ttl }),
        await cache.semaphore('permits', { permits: 1, ttl }).acquire(),
        await cache.election('leader', { ttl }).campaign('me'),
      ];
      const work = gate<string>();
      const running = [
        cache.idempotent('once', () => work.promise, { lease: ttl, ttl }),
        cache.getOrLoad('row', () => work.promise, { loadTimeout: ttl, ttl }),
      ];
      const existing = async (): Promise<boolean[]> => [await cache.has('once'), await cache.has('row')];
      await replaceAll();
      world.split(1);
      world.cluster.crash(world.leaderOf(1), 'kill');
      await world.sleep(5000);
      await replaceAll();
      expect(world.number('EXISTS', 'once', 'row')).toBe(2);
      expect(await Promise.all(held.map((each) => each.release()))).toEqual([true, true, true]);

      work.open('done');
      await Promise.all(running);
      expect(await existing()).toEqual([true, true]);
      await replaceAll();
      expect(await existing()).toEqual([false, false]);
    },
    { shards: 1 },
  ),
);
