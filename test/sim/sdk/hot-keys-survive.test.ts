/**
 * Hot keys aren't evicted, wherever they were read and whatever has happened to their shard since
 * (docs/design/memory.md#eviction). They are the oldest keys, so a leader that knows nothing of their reads evicts them
 * first.
 */
import { describe, expect, test } from 'vitest';
import { encodeUtf8, must } from '../../../src/foundation/base/index.js';
import { BulkClient, type CacheClient } from '../../../src/client/index.js';
import { whatIsAwake } from '../checks/converge.js';
import { playing, type CacheWorld } from '../worlds/cache-world.js';

const ITEMS = 1000;
const HOT_COUNT = 100;
const HOT = Array.from({ length: HOT_COUNT }, (_, i) => `hot:${i}`);

type Step = (cache: CacheClient, world: CacheWorld) => Promise<unknown> | unknown;

const readHot: Step = (cache) => Promise.all(HOT.map((key) => cache.get(key)));

/** The limit is set only after the reads. Then a third of the keys have to go. */
function keepsHotKeys(policy: string, read: Step, disturb: Step = () => undefined): () => Promise<void> {
  return playing(
    async (cache, world) => {
      world.set('eviction.policy', policy);
      await world.sleep(1000);
      await Promise.all(HOT.map((key) => cache.set(key, 'value')));
      // These reads fill a near cache, and are too old to keep the keys.
      if (read === readNear) await read(cache, world);
      world.fill('old:', 800);
      await world.sleep(1000);
      await read(cache, world);
      await world.sleep(1000);
      await disturb(cache, world);
      world.set('memory.maxItems', String(ITEMS));
      await world.sleep(15_000);
      expect(world.number('DBSIZE'), 'the keys fit').toBeGreaterThanOrEqual(HOT_COUNT + 800);
      world.fill('new:', 500);
      expect(world.number('DBSIZE')).toBeLessThanOrEqual(ITEMS);
      expect(HOT.filter((key) => world.number('EXISTS', key) === 1).length).toBeGreaterThanOrEqual(95);
    },
    { shards: 1 },
  );
}

const readNear: Step = (cache) => {
  const hot = cache.namespace('hot', { near: true, maxStale: '1h' });
  return Promise.all(HOT.map((_, i) => hot.get(i)));
};

describe.each(['lru', 'lfu'])('with %s, hot keys survive', (policy) => {
  test('a first limit', keepsHotKeys(policy, readHot));

  test(
    'if they are read behind a write',
    keepsHotKeys(policy, (_, world) => world.ask(['SET', 'other', '1'], ...HOT.map((key) => ['GET', key]))),
  );

  test(
    'if they are read by a script that may write',
    keepsHotKeys(policy, (_, world) =>
      world.ask(['EVAL', "for _, key in ipairs(KEYS) do redis.call('GET', key) end", `${HOT_COUNT}`, ...HOT]),
    ),
  );

  test(
    'if they are read at a follower, and the group still quiesces',
    keepsHotKeys(policy, async (_, world) => {
      const follower = must(
        world.cluster.machines.find((machine) => machine !== world.leaderOf(1)),
        'follower',
      );
      const reader = await world.connect({ endpoints: [follower.settings.grpc] });
      await Promise.all(HOT.map((key) => reader.get(key, { consistency: 'stale' })));
      world.until('quiesced', 30_000, () => whatIsAwake(world.cluster));
    }),
  );

  test(
    'if all other keys are then exported or inspected',
    keepsHotKeys(policy, readHot, async (cache) => {
      const others = Array.from({ length: 800 }, (_, i) => `old:${i}`);
      for (let round = 0; round < 3; round++) {
        await new BulkClient(cache).read(0, others.map(encodeUtf8));
        await Promise.all(others.flatMap((key) => [cache.has(key), cache.ttl(key)]));
      }
    }),
  );

  test('if they are read from a near cache', keepsHotKeys(policy, readNear));

  test(
    'a failover',
    keepsHotKeys(policy, readHot, (_, world) => world.cluster.crash(world.leaderOf(1), 'kill')),
  );

  test(
    'a rolling restart',
    keepsHotKeys(policy, readHot, async (_, world) => {
      for (const machine of world.cluster.machines) {
        world.cluster.crash(machine, 'kill');
        await world.sleep(2000);
        world.cluster.start(machine);
        await world.sleep(4000);
      }
    }),
  );

  test(
    'a split',
    keepsHotKeys(policy, readHot, (_, world) => world.split(1)),
  );

  test(
    'a split and a merge',
    keepsHotKeys(policy, readHot, (_, world) => world.merge(1, world.split(1))),
  );

  test(
    'a split that moves thousands of them in one entry',
    playing(
      async (_, world) => {
        world.set('eviction.policy', policy);
        await world.sleep(1000);
        const hot = world.fill('hot:', 1000);
        world.fill('old:', 4000);
        world.ask(['MGET', ...hot]);
        await world.sleep(1000);
        world.split(1);
        world.set('memory.maxItems', '3500');
        await world.sleep(15_000);
        expect(world.number('DBSIZE')).toBeLessThanOrEqual(3500);
        expect(world.number('EXISTS', ...hot)).toBeGreaterThanOrEqual(950);
      },
      { shards: 1 },
    ),
  );
});
