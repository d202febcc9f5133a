/** The cluster's hit rate is the application's, and `doctor` says why reads miss (docs/design/cluster.md#read-reports). */
import { expect, test, vi } from 'vitest';
import { z } from 'zod';
import { ConnectedClient } from '../../../src/client/cache-client.js';
import type { CacheClient } from '../../../src/client/index.js';
import { decodeUtf8, KNOWN_VERSIONS, Prng, type Counter } from '../../../src/foundation/base/index.js';
import type { Advice, UsageResponse } from '../../../src/foundation/ports/index.js';
import { NodeStats } from '../../../src/server/monitor/node-stats.js';
import { sumByPrefix, type PrefixCounts } from '../../../src/shard/kv/index.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import { playing, type CacheWorld } from '../worlds/cache-world.js';

const REPORTED_MS = 1500;
const TTL_MS = 10_000;
const range = (count: number): number[] => [...Array(count).keys()];

async function adviceOf(world: CacheWorld): Promise<readonly Advice[]> {
  await world.sleep(REPORTED_MS);
  return new Promise((resolve, reject) =>
    world.cluster.call(world.leaderOf(1), 'advice', {}, (failure, response) =>
      response === null ? reject(new Error(failure?.message)) : resolve(response.advice),
    ),
  );
}

async function missAdviceOf(world: CacheWorld): Promise<Advice[]> {
  return (await adviceOf(world)).filter(({ kind }) => kind === 'prefix_misses');
}

/** The prefixes that have reads, from the measurements that the advice is based on. */
async function prefixesOf(world: CacheWorld): Promise<Record<string, PrefixCounts>> {
  using usage = vi.spyOn(NodeStats.prototype, 'usage');
  await adviceOf(world);
  const rows = sumByPrefix(usage.mock.results.flatMap(({ value }) => (value as UsageResponse).prefixes));
  return Object.fromEntries(
    rows.filter(({ reads }) => reads > 0).map((row) => [decodeUtf8(row.prefix), row]),
  );
}

function metricsOf({ cluster }: CacheWorld): number[] {
  const families = cluster.machines.flatMap(({ life }) => life?.metrics.list() ?? []);
  return ['cache_get_total', 'cache_get_hits_total', 'cache_get_misses_total'].map((name) =>
    families
      .filter((family) => family.name === name)
      .flatMap(({ cells }) => cells.map(({ cell }) => cell as Counter))
      .reduce((sum, { value }) => sum + value, 0),
  );
}

const OPTIONS = ['near', 'tags', 'staleWhileRevalidate', 'staleIfError', 'negativeTtl', 'throws'] as const;
type Chosen = Record<(typeof OPTIONS)[number], boolean>;
type Held = 'absent' | 'fresh' | 'stale' | 'invalidated' | 'unreadable';

/** One namespace, and a model of what its keys hold and of how the application's reads have ended. */
function modelOf(cache: CacheClient, world: CacheWorld, name: string, has: Chosen) {
  const prng = new Prng(1).stream(name);
  const rows = cache.namespace(name, {
    ttl: TTL_MS,
    schema: z.object({ id: z.number() }),
    onUnreadable: has.throws ? 'throw' : 'miss',
    near: has.near,
    ...(has.tags && { tags: [name] }),
    ...(has.staleWhileRevalidate && { staleWhileRevalidate: '1h' }),
    ...(has.staleIfError && { staleIfError: '1h' }),
    ...(has.negativeTtl && { negativeTtl: TTL_MS }),
  });
  const held: Held[] = ['absent', 'absent', 'absent'];
  /** The keys that hold a cached miss. */
  const negative = new Set<number>();
  const ended = { fresh: 0, absent: 0, stale: 0, invalidated: 0, unreadable: 0 };
  const hold = (key: number, now: Held): void => {
    held[key] = now;
    negative.delete(key);
  };
  const read = (key: number): void => void ended[held[key] as Held]++;
  const load = (key: number, finds: boolean): void => {
    const before = held[key] as Held;
    ended[before === 'stale' && has.staleWhileRevalidate ? 'fresh' : before]++;
    if (before === 'fresh' || (before === 'unreadable' && has.throws)) return;
    hold(key, finds || has.negativeTtl ? 'fresh' : 'absent');
    if (!finds && has.negativeTtl) negative.add(key);
  };
  const steps: ((key: number) => Promise<unknown>)[] = [
    (key) => (read(key), rows.get(key)),
    (key) => (read(key), rows.has(key)),
    () => (range(3).forEach(read), rows.getMany(range(3))),
    (key) => (load(key, true), rows.getOrLoad(key, () => ({ id: key }))),
    (key) => (load(key, false), rows.getOrLoad(key, () => undefined)),
    () => {
      for (const key of range(3)) load(key, true);
      return rows.getOrLoadMany(range(3), ({ keys }) => new Map(keys.map((key) => [key, { id: 1 }])));
    },
    (key) => (hold(key, 'fresh'), rows.set(key, { id: key })),
    (key) => (hold(key, 'absent'), rows.delete(key)),
    (key) => rows.update(key, () => undefined),
    (key) => rows.compareAndSet(key, 2 ** 50, { id: key }),
    (key) => (hold(key, 'unreadable'), cache.set(`${name}:${key}`, 'another shape')),
    () => {
      for (const key of range(3))
        if (has.tags && (held[key] === 'fresh' || held[key] === 'stale')) held[key] = 'invalidated';
      return cache.invalidateTag(name);
    },
  ];
  return {
    name,
    async step(): Promise<void> {
      const key = prng.below(3);
      await prng
        .pick(steps)(key)
        .catch((error: unknown) => expect(has.throws, String(error)).toBe(true));
      // Let background loads finish, and the near cache hear of the change.
      await world.sleep(50);
    },
    onTtlPassed(): void {
      const keepsStale = has.staleWhileRevalidate || has.staleIfError;
      for (const key of range(3)) {
        if (held[key] === 'unreadable') continue;
        if (!keepsStale || negative.has(key)) hold(key, 'absent');
        else if (held[key] === 'fresh') held[key] = 'stale';
      }
    },
    expected() {
      const { fresh, absent, stale, invalidated, unreadable } = ended;
      const misses = absent + stale + invalidated + unreadable;
      const causes = { staleMisses: stale, invalidatedMisses: invalidated, unreadableMisses: unreadable };
      return { reads: fresh + misses, misses, ...causes, loadingMisses: 0, tag: invalidated > 0 ? name : '' };
    },
  };
}

test(
  'with any options, each read counts once for its prefix and in the metrics, as a hit or as a miss with its cause',
  playing(async (cache, world) => {
    const models = range(2 ** OPTIONS.length).map((bits) => {
      const chosen = OPTIONS.map((option, at) => [option, ((bits >> at) & 1) === 1]);
      return modelOf(cache, world, `rows${bits}`, Object.fromEntries(chosen) as Chosen);
    });
    for (const _ of range(3)) {
      for (const _ of range(15)) await Promise.all(models.map((model) => model.step()));
      await world.sleep(TTL_MS);
      for (const model of models) model.onTtlPassed();
    }
    const expected = Object.fromEntries(models.map((model) => [`${model.name}:`, model.expected()]));
    const prefixes = await prefixesOf(world);
    expect(prefixes).toMatchObject(expected);
    expect(Object.keys(prefixes)).toHaveLength(models.length);
    const total = (field: 'reads' | 'misses'): number =>
      Object.values(expected).reduce((sum, row) => sum + row[field], 0);
    expect(metricsOf(world)).toEqual([total('reads'), total('reads') - total('misses'), total('misses')]);
  }),
);

test(
  'callers that wait for a load count one miss each, however often they poll, and also if the load fails',
  playing(async (cache, world) => {
    const clients = [cache, await world.connect()];
    const slow = (): Promise<string> => world.sleep(800).then(() => 'value');
    const failing = (): Promise<string> => slow().then(() => Promise.reject(new Error('down')));
    for (const loader of [slow, failing]) {
      const calls: Promise<unknown>[] = [];
      for (const client of [...clients, ...clients]) {
        calls.push(client.getOrLoad(`page:${loader.name}`, loader).catch(() => undefined));
        await world.sleep(100);
      }
      await Promise.all(calls);
    }
    expect(await prefixesOf(world)).toEqual({
      'page:': expect.objectContaining({ reads: 8, misses: 8, loadingMisses: 6 }),
    });
  }),
);

test(
  'a value is a miss for a reader that names a tag which it lacks, or that has another `version`',
  playing(async (cache, world) => {
    const rows = cache.namespace('rows');
    await rows.set(1, 'untagged');
    for (const _ of range(3)) await rows.getOrLoad(1, () => 'value', { tags: ['all'] });
    const releases = [
      cache.namespace('shapes', { version: '1' }),
      (await world.connect()).namespace('shapes', { version: '2' }),
    ];
    for (const _ of range(3)) for (const shapes of releases) await shapes.getOrLoad(1, () => 'value');
    expect(await prefixesOf(world)).toMatchObject({
      'rows:': { reads: 3, misses: 1, invalidatedMisses: 0, tag: '' },
      'shapes:': { reads: 6, misses: 2, unreadableMisses: 0 },
    });
  }),
);

test(
  'without a majority, a read that calls its loader is a miss, and one that gets an old copy is a hit',
  playing(async (cache, world) => {
    const rows = cache.namespace('rows', { onUnavailable: 'stale' });
    await rows.set(1, 'value');
    await world.sleep(1000);
    world.killAllBut(1);
    await world.sleep(5000);
    for (const key of [1, 2]) await Promise.all([rows.get(key), rows.getOrLoad(key, () => 'loaded')]);
    await world.sleep(10_000);
    expect(metricsOf(world)).toEqual([4, 2, 2]);
  }),
);

test(
  "the reads behind clearing, counting and locking aren't the application's",
  playing(async (cache, world) => {
    const rows = cache.namespace('rows', { ttl: '1h' });
    await rows.set(1, 'value');
    await rows.increment(2);
    await rows.clear();
    await cache.tryLock('lock:1');
    await cache.tryLock('lock:1');
    expect(await prefixesOf(world)).toEqual({});
    expect(metricsOf(world)).toEqual([0, 0, 0]);
  }),
);

test(
  'a client reports when it closes, and reports any number of prefixes',
  playing(async (cache, world) => {
    await Promise.all(range(600).map((id) => cache.getOrLoad(`user${id}:name`, () => 'x')));
    await cache.close();
    expect(metricsOf(world)).toEqual([600, 0, 600]);
  }),
);

test(
  'a report counts only for keys that its user may read',
  playing(async (cache, world) => {
    expect(world.ask(['ACL', 'SETUSER', 'default', 'resetkeys', '~own:a*'])[0]).toContain('OK');
    await world.sleep(1000);
    await cache.namespace('own').get('a1');
    ConnectedClient.depsOf(cache).dispatcher.reads.onHit('other:', '1');
    expect(Object.keys(await prefixesOf(world))).toEqual(['own:']);
    expect(metricsOf(world)).toEqual([1, 0, 1]);
  }),
);

test(
  'at cluster version 7, the nodes count the reads of values themselves, and ignore the reports',
  playing(
    async (cache, world) => {
      const rows = cache.namespace('rows', { tags: ['all'] });
      for (const _ of range(3)) await rows.getOrLoad(1, () => 'value');
      expect(await prefixesOf(world)).toEqual({ 'rows:': expect.objectContaining({ reads: 3, misses: 1 }) });
      expect(metricsOf(world)).toEqual([3, 2, 1]);
    },
    { createNode: nodeUnderTest(null, { versions: { ...KNOWN_VERSIONS, max: 7 } }) },
  ),
);

test(
  'doctor names the cause of each prefix: a tag, unreadable values, or expiry',
  playing(async (cache, world) => {
    const catalog = cache.namespace('catalog', { ttl: '30m', tags: ['sale\u001b'] });
    const prices = cache.namespace('price', { schema: z.object({}), onUnreadable: 'miss' });
    const pages = cache.namespace('page', { ttl: 100, staleIfError: '1h' });
    await Promise.all(range(50).flatMap((id) => [cache.set(`price:${id}`, 9.99), pages.set(id, 'old')]));
    await world.sleep(200);
    for (const _ of range(20)) {
      await Promise.all(range(100).map((id) => catalog.getOrLoad(id % 5, () => ({ id }))));
      await Promise.all([
        cache.invalidateTag('sale\u001b'),
        prices.getMany(range(50)),
        pages.getMany(range(50)),
      ]);
    }
    const advice = await missAdviceOf(world);
    const about = (subject: string, what: string, next: string): unknown =>
      expect.objectContaining({
        subject,
        what: expect.stringContaining(what),
        next: expect.stringContaining(next),
      });
    expect(advice).toEqual(
      expect.arrayContaining([
        about("catalog:*, with tags such as 'sale?'", '100 % had an invalidated tag', 'narrower tags'),
        about('price:*', '100 % were unreadable', '`version`'),
        about('page:*', '100 % had expired', '`staleWhileRevalidate`'),
      ]),
    );
  }),
);

test(
  "doctor explains a namespace's absent keys from the nodes' own records",
  playing(async (cache, world) => {
    const pages = cache.namespace('page', { ttl: '1s' });
    for (const _ of range(4)) {
      // Most of these callers only wait for a load, which doesn't hide its cause.
      await Promise.all(range(2000).map((id) => pages.getOrLoad(id % 400, () => 'value')));
      await world.sleep(1500);
    }
    expect(await missAdviceOf(world)).toMatchObject([
      {
        subject: 'page:*',
        what: expect.stringMatching(/^100 % of its reads miss.* ([5-9]\d|100) % had expired/),
      },
    ]);
  }),
);
