/** How long the markers of tags last in a cluster that evicts, on real nodes in simulated time. */
import { expect, test } from 'vitest';
import type { CacheClient } from '../../../src/client/index.js';
import { playing, type CacheWorld } from '../worlds/cache-world.js';

const ITEMS_MAX = 1000;
const range = (count: number): number[] => Array.from({ length: count }, (_, i) => i);

/** In each of them, `page:` keys with a TTL may be evicted, and `order:` keys without one may not. */
const CACHES: Record<
  string,
  { settings: Record<string, string>; needsTtl?: true; protectsOnlyLasting?: true }
> = {
  'a rule for the cached prefix': { settings: { 'rule:page:*': 'evict=lfu' } },
  'another rule for the tags': {
    settings: { 'rule:page:*': 'evict=lru', 'rule:quorate:tag:*': 'evict=lfu' },
  },
  'a volatile rule': { settings: { 'rule:page:*': 'evict=volatile-lru' }, needsTtl: true },
  'a policy and an exception': { settings: { 'eviction.policy': 'lfu', 'rule:order:*': 'evict=never' } },
  'a volatile policy': {
    settings: { 'eviction.policy': 'volatile-lru' },
    needsTtl: true,
    protectsOnlyLasting: true,
  },
};

async function configure(world: CacheWorld, settings: Record<string, string>): Promise<void> {
  for (const [name, value] of Object.entries(settings)) world.set(name, value);
  world.set('memory.maxItems', String(ITEMS_MAX));
  await world.sleep(7000);
}

async function countOf(cache: CacheClient, prefix: string): Promise<number> {
  return (await Array.fromAsync(cache.scan({ prefix }))).length;
}

test.for(Object.entries(CACHES))(
  'with %s, tags neither fill the memory nor take protected values along',
  ([, setup]) =>
    playing(
      async (cache, world) => {
        const { prng } = world;
        await configure(world, setup.settings);
        const [pages, orders] = [cache.namespace<number>('page'), cache.namespace<number>('order')];
        const ttlOf = (choices: readonly boolean[]): { ttl?: '1h' } =>
          prng.pick(choices) ? { ttl: '1h' } : {};
        const writePage = (id: number, tag = `product:${id}`): Promise<unknown> => {
          const options = { tags: [tag], ...ttlOf([true, setup.needsTtl === true]) };
          return prng.below(2) === 0 ? pages.set(id, id, options) : pages.getOrLoad(id, () => id, options);
        };
        for (const id of range(60)) {
          const tags = [`customer:${id}`];
          const options = ttlOf([false, setup.protectsOnlyLasting !== true]);
          const draw = prng.below(4);
          if (draw === 0) await writePage(-id, tags[0]);
          if (draw === 1) await cache.invalidateTag(`customer:${id}`, { soft: true });
          await prng.pick<() => Promise<unknown>>([
            () => orders.set(id, id, { ...options, tags }),
            () => orders.setIfAbsent(id, id, { ...options, tags }),
            () => orders.getOrLoad(id, () => id, { ...options, tags }),
            () => orders.getOrLoad(id, ({ setOptions }) => (setOptions({ tags }), id), options),
            () => orders.set(id, id, { ttl: '1m', tags }).then(() => orders.persist(id)),
          ])();
          if (draw === 2) await writePage(-id, tags[0]);
          // Protecting a tag doesn't invalidate the values that have it.
          if (draw === 0 || draw === 2) expect(await pages.get(-id)).toBe(-id);
        }
        for (const round of range(40)) {
          await Promise.all(range(50).map((i) => writePage(1 + 50 * round + i)));
          // Memory takes time to move between shards. A single burst would leave much of it unused.
          await world.sleep(300);
        }

        expect(await orders.getMany(range(60))).toEqual(range(60));
        expect(await countOf(cache, 'page:')).toBeGreaterThan(ITEMS_MAX / 4);
        // Even the last tags make room, when no page is left.
        await pages.clear();
        for (const round of range(15))
          await Promise.all(range(50).map((i) => cache.set(`order:new:${50 * round + i}`, 'paid')));
        expect(await orders.getMany(range(60))).toEqual(range(60));
        await Promise.all(range(60).map((id) => cache.invalidateTag(`customer:${id}`)));
        expect(new Set(await orders.getMany(range(60)))).toEqual(new Set([undefined]));
      },
      { shards: 2 },
    )(),
);

test(
  'the tags of values that were protected are evicted once the cluster evicts all keys',
  playing(
    async (cache, world) => {
      const rows = cache.namespace('rows');
      await Promise.all(range(400).map((id) => rows.set(id, id, { tags: [`row:${id}`] })));
      await configure(world, { 'eviction.policy': 'lru' });
      for (const round of range(40)) await Promise.all(range(50).map((i) => cache.set(`${round}:${i}`, 'v')));
      expect(await countOf(cache, 'quorate:tag:')).toBeLessThan(40);
    },
    { shards: 1 },
  ),
);

test.for(['lru', 'lfu'])("with %s, a near cache's hits keep the tags of its values", (policy) =>
  playing(
    async (cache, world) => {
      await configure(world, { 'eviction.policy': policy });
      const hot = cache.namespace('hot', { ttl: '1h', near: true });
      let loads = 0;
      for (const round of range(50)) {
        if (round === 10) loads = 0;
        await Promise.all(range(50).map((id) => hot.getOrLoad(id, () => ++loads, { tags: [`hot:${id}`] })));
        await world.sleep(300);
        await Promise.all(
          range(100).map((i) => cache.set(`${round}:${i}`, 'v').then(() => cache.get(`${round}:${i}`))),
        );
      }
      expect(loads).toBeLessThanOrEqual(5);
    },
    { shards: 2 },
  )(),
);

test(
  "concurrent writers don't shorten each other's tags",
  playing(async (cache, world) => {
    const [long, short] = [cache.namespace('n'), (await world.connect()).namespace('n')];
    for (const id of range(20)) {
      const tags = [`t${id}`];
      await short.set('first', 1, { ttl: '1s', tags });
      await Promise.all([long.set(id, id, { tags }), short.set('second', 1, { ttl: '5s', tags })]);
    }
    await world.sleep(11_000);
    expect(await long.getMany(range(20))).toEqual(range(20));
  }),
);

test(
  "the client's touch and persist extend a value's tags, and don't undo an invalidation",
  playing(async (cache, world) => {
    const keys = ['touched', 'persisted', 'invalidated'];
    for (const key of keys) await cache.namespace('n').set(key, 1, { ttl: '2s', tags: [key] });
    await cache.invalidateTag('invalidated');
    await Promise.all([
      cache.touch('n:touched', '1m'),
      cache.persist('n:persisted'),
      cache.touch('n:invalidated', '1m'),
    ]);
    await world.sleep(10_000);
    expect(await cache.namespace('n').getMany(keys)).toEqual([1, 1, undefined]);
  }),
);
