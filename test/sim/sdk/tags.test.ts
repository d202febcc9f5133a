/** What invalidating a tag reaches, and how many round trips a tagged read takes, on real nodes in simulated time. */
import { expect, test } from 'vitest';
import type { CacheClient, Namespace } from '../../../src/client/index.js';
import { ConnectedClient } from '../../../src/client/cache-client.js';
import type { Prng } from '../../../src/foundation/base/index.js';
import { gate, playing, type CacheWorld } from '../worlds/cache-world.js';

const TAGS = ['a', 'b', 'c', 'd'];
const KEYS = ['x', 'y'];
const MAX_STALE_MS = 200;
const LACKS_TAG = {
  code: 'WRONG_TYPE',
  message: expect.stringContaining("without one of the namespace's tags"),
};

const range = (count: number): number[] => Array.from({ length: count }, (_, i) => i);
const someOf = (prng: Prng, odds: number): string[] => TAGS.filter(() => prng.below(odds) === 0);

interface Release {
  readonly cache: CacheClient;
  readonly space: Namespace<number>;
  readonly tags: readonly string[];
}

async function releaseOf(world: CacheWorld, name: string): Promise<Release> {
  const { prng } = world;
  const cache = await world.connect();
  const tags = someOf(prng, 5);
  const space = cache.namespace<number>(name, {
    tags,
    codec: prng.pick(['structured', 'json', 'msgpack'] as const),
    onUnavailable: prng.pick(['throw', 'stale'] as const),
    ...prng.pick([{}, { near: true, maxStale: MAX_STALE_MS }]),
    ...prng.pick([
      {},
      { ttl: 3_600_000 },
      { ttl: 3_600_000, staleWhileRevalidate: 60_000, staleIfError: 60_000 },
    ]),
  });
  return { cache, space, tags };
}

test.for([1, 2, 3])(
  'no read returns a value from before an invalidation of its own or a named tag (seed %i)',
  (seed) =>
    playing(
      async (_, world) => {
        const { prng } = world;
        // Each value is the logical time at which it was made.
        let now = 0;
        const invalidatedAt = new Map<string, number>();
        const storedWith = new Map<number, readonly string[]>();
        const make = (tags: readonly string[]): number => (storedWith.set(++now, tags), now);
        let hits = 0;
        const check = (value: unknown, named: readonly string[], calledAt: number): void => {
          if (typeof value !== 'number') return;
          if (value <= calledAt) hits++;
          for (const tag of [...named, ...(storedWith.get(value) ?? [])])
            expect(value, `tag ${tag}`).toBeGreaterThan(invalidatedAt.get(tag) ?? 0);
        };
        for (const round of range(12)) {
          const name = `n${round}`;
          const releases = [await releaseOf(world, name), await releaseOf(world, name)];
          const read = async (key: string): Promise<void> => {
            const { cache, space, tags: own } = prng.pick(releases);
            const [tags, chosen, calledAt] = [someOf(prng, 3), someOf(prng, 8), now];
            const named = [...own, ...tags];
            await prng.pick([
              async () => check(await space.get(key), own, calledAt),
              async () => check((await space.getMany([key]))[0], own, calledAt),
              async () => check(await cache.get(`${name}:${key}`), [], calledAt),
              async () => check((await cache.getMany([`${name}:${key}`]))[0], [], calledAt),
              () =>
                space
                  .update(key, (value) => void check(value, own, calledAt))
                  .catch((error: unknown) => expect(error).toMatchObject(LACKS_TAG)),
              async () => check(await space.getOrLoad(key, () => make(named), { tags }), named, calledAt),
              async () => {
                const loaded = space.getOrLoad(
                  key,
                  ({ setOptions }) => (setOptions({ tags: chosen }), make([...named, ...chosen])),
                  { tags },
                );
                check(await loaded, named, calledAt);
              },
            ])();
          };
          for (let step = 0; step < 60; step++) {
            const { cache, space, tags: own } = prng.pick(releases);
            const [key, tags, draw] = [prng.pick(KEYS), someOf(prng, 3), prng.below(10)];
            if (draw === 0) await space.set(key, make([...own, ...tags]), { tags });
            else if (draw === 1) await cache.set(`${name}:${key}`, make([]));
            else if (draw < 4) {
              const tag = prng.pick(TAGS);
              await cache.invalidateTag(tag);
              invalidatedAt.set(tag, now);
              await world.sleep(MAX_STALE_MS);
            } else await Promise.all(range(1 + prng.below(4)).map(() => read(key)));
          }
          for (const { cache } of releases) await cache.close();
        }
        expect(hits).toBeGreaterThan(200);
      },
      { seed, shards: 2 },
    )(),
);

test(
  "a caller doesn't take a value without its tag from another caller that waited for it",
  playing(async (cache, world) => {
    const work = gate<string>();
    const other = (await world.connect()).getOrLoad('k', () => work.promise);
    await world.sleep(100);
    const first = cache.getOrLoad('k', () => 'unused');
    await world.sleep(100);
    await cache.invalidateTag('t');
    const second = cache.getOrLoad('k', () => 'new', { tags: ['t'] });
    await world.sleep(500);
    work.open('old');
    expect(await Promise.all([other, first, second])).toEqual(['old', 'old', 'new']);
  }),
);

test.for([1, 16])('two releases that each name %i other tags load a value once each', (count) =>
  playing(async (cache, world) => {
    const releases = [cache, await world.connect()].map((client, i) =>
      client.namespace('pages', { ttl: '1h', tags: range(count).map((tag) => `${i}:${tag}`) }),
    );
    let loads = 0;
    const readAll = async (): Promise<number> => {
      for (const i of range(10)) await releases[i % 2]?.getOrLoad('home', () => ++loads);
      return loads;
    };
    expect(await readAll()).toBe(2);
    await cache.invalidateTag('0:0');
    expect(await readAll()).toBe(4);
  })(),
);

test.for([[[]], [['a']]])(
  "a value with the tags %j isn't absent for the writes of a namespace with another tag",
  ([tags]) =>
    playing(async (cache, world) => {
      const old = cache.namespace<number>('n', { ttl: '1m', staleIfError: '1h', tags: tags ?? [] });
      const next = (await world.connect()).namespace<number>('n', { tags: ['b'], near: true });
      const { version } = await old.set('k', 10);
      expect(await next.setIfAbsent('k', 1)).toEqual({ applied: false, version });
      await expect(next.compareAndSet('k', 0, 1)).rejects.toMatchObject(LACKS_TAG);
      await expect(next.increment('k')).rejects.toMatchObject(LACKS_TAG);
      await expect(next.update('k', () => expect.unreachable())).rejects.toMatchObject(LACKS_TAG);
      expect(await next.touch('k', '2m')).toBe(true);
      expect([await old.get('k'), await next.get('k')]).toEqual([10, undefined]);

      for (const write of [
        () => next.setIfPresent('k', 1),
        (seen: number) => next.compareAndSet('k', seen, 1),
        (seen: number) => next.compareAndDelete('k', seen),
      ])
        expect(await write((await old.set('k', 10)).version)).toMatchObject({ applied: true });

      await Promise.all([old.set('k', 10), old.set('l', 10)]);
      await world.sleep(61_000);
      expect([await next.increment('k'), (await next.setIfAbsent('l', 1)).applied]).toEqual([1, true]);
    })(),
);

test(
  "a value isn't missed because its tag's marker was read before the write created it",
  playing(async (cache, world) => {
    const writer = (await world.connect()).namespace('n');
    await writer.set('k', 1, { tags: ['t'] });
    await cache.namespace('n').get('k');
    await writer.set('k', 2);
    await cache.invalidateTag('t');
    // The client still expects the tag. Hold back its read of the value, as a slow shard would.
    const { runner } = ConnectedClient.depsOf(cache);
    const [run, written] = [runner.run.bind(runner), gate()];
    runner.run = (name, ...rest) =>
      name === 'get' ? written.promise.then(() => run(name, ...rest)) : run(name, ...rest);
    const read = cache.namespace('n').get('k');
    await world.sleep(100);
    await writer.set('k', 3, { tags: ['t'] });
    written.open();
    expect(await read).toBe(3);
  }),
);

test(
  'a read asks for the tags that the caller or the client knows without waiting for the value',
  playing(async (writer, world) => {
    const tags = ['a', 'b'];
    await writer.namespace('n').set('k', 1, { tags });
    const cache = await world.connect();
    /** The number of times that the client starts calls after it has had a response. */
    const roundTripsOf = async (client: CacheClient, read: () => Promise<unknown>): Promise<number> => {
      const { runner } = ConnectedClient.depsOf(client);
      const start = runner.start.bind(runner);
      const times = new Set([world.loop.now()]);
      runner.start = (...args) => (times.add(world.loop.now()), start(...args));
      await read();
      runner.start = start;
      return times.size;
    };
    const space = cache.namespace('n');
    expect(await roundTripsOf(cache, () => space.getOrLoad('k', () => 2, { tags }))).toBe(1);
    expect(await roundTripsOf(writer, () => writer.namespace('n').get('k'))).toBe(1);
    const reads: ((client: CacheClient) => Promise<unknown>)[] = [
      (client) => client.namespace('n').get('k'),
      (client) => client.namespace('n').getMany(['k']),
      (client) => client.get('n:k'),
      (client) => client.getEntry('n:k'),
      (client) => client.has('n:k'),
      (client) => client.getMany(['n:k']),
    ];
    for (const read of reads) {
      const client = await world.connect();
      const counts = [];
      for (let i = 0; i < 3; i++) counts.push(await roundTripsOf(client, () => read(client)));
      expect(counts).toEqual([2, 1, 1]);
    }
    await writer.invalidateTag('a');
    expect(await roundTripsOf(cache, () => space.get('k'))).toBe(1);
  }),
);

test('reads that start together share one read of a marker, unless an invalidation comes between them', () =>
  playing(async (_, world) => {
    const cache = await world.connect();
    const space = cache.namespace<number>('shared', { tags: ['a'] });
    await space.setMany(range(20).map((i) => [i, i]));
    let markerReads = 0;
    cache.on('call', ({ operation }) => void (operation === 'tag' && markerReads++));
    expect(await space.getMany(range(20))).toEqual(range(20));
    expect(markerReads).toBe(1);
    const [before, , after] = await Promise.all([space.get(1), cache.invalidateTag('a'), space.get(2)]);
    expect([before, after]).toEqual([1, undefined]);
  }));
