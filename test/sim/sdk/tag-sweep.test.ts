/** The sweep of protected markers without a TTL, on real nodes in simulated time. */
import { expect, test } from 'vitest';
import { BulkClient, type CacheClient } from '../../../src/client/index.js';
import { encodeUtf8, FLAG_TTL_MS, isFlagTtl } from '../../../src/foundation/base/index.js';
import { CopyCounts } from '../../../src/operations/copies/copy-counts.js';
import { Target } from '../../../src/operations/copies/target.js';
import { playing, type CacheWorld } from '../worlds/cache-world.js';

/** Long enough for a pause, the rounds that flag and release a marker, and its last TTL. */
const SWEPT_MS = 200_000;
const range = (count: number): number[] => Array.from({ length: count }, (_, i) => i);

async function tagsIn(cache: CacheClient): Promise<string[]> {
  const markers = await Array.fromAsync(cache.scan({ prefix: 'quorate:tag:' }));
  return markers.map((key) => key.slice('quorate:tag:'.length)).sort();
}

async function untilMarker(
  cache: CacheClient,
  world: CacheWorld,
  state: 'flagged' | 'released',
): Promise<void> {
  for (;;) {
    const ttlMs = await cache.call<number>('PTTL', 'quorate:tag:t');
    expect(ttlMs).not.toBe(-2);
    if (ttlMs > 0 && isFlagTtl(ttlMs) === (state === 'flagged')) return;
    await world.sleep(500);
  }
}

/** Leaves the tag `t` without a TTL and without a value. */
async function orphanTag(cache: CacheClient): Promise<void> {
  await cache.namespace('n').set('gone', 1, { tags: ['t'] });
  await cache.delete('n:gone');
}

test.for([1, 2, 3])('tags last as long as their values, and no longer (seed %i)', (seed) =>
  playing(
    async (cache, world) => {
      const { prng, cluster } = world;
      world.set('rule:page:*', 'evict=lru');
      await cache.call('RPUSH', 'queue', 'a collection has no tags');
      await cache.set('damaged', Uint8Array.of(0xff, 0x51, 0x12, 0x7f), { as: 'raw' });
      const spaces = [
        cache.namespace<number>('session'),
        cache.namespace<number>('page'),
        cache.namespace<number>('shaped', { version: '2', codec: 'structured' }),
      ];
      const model = new Map<string, { id: number; space: number; tags: string[]; value: number }>();
      for (const step of range(100)) {
        const [space, id] = [prng.below(3), prng.below(4)];
        const namespace = spaces[space]!;
        const call = { deadline: '14s' } as const;
        await namespace.delete(id, call);
        model.delete(`${space}:${id}`);
        if (prng.below(2) === 0) {
          const tags = [...new Set([`t${prng.below(25)}`, `t${prng.below(25)}`])];
          const options = { tags, ...call, ...(prng.below(2) === 0 && { ttl: '1h' as const }) };
          // Each marker has no TTL and is protected, so only the sweep can remove it.
          await spaces[0]!.set('first', 0, { tags, ...call });
          await spaces[0]!.delete('first', call);
          await (prng.below(2) === 0
            ? namespace.set(id, step, options)
            : namespace.getOrLoad(id, () => step, options));
          model.set(`${space}:${id}`, { id, space, tags, value: step });
        }
        const crashed = prng.below(15) === 0 ? prng.pick(cluster.machines) : null;
        if (crashed !== null) cluster.crash(crashed, 'kill');
        await world.sleep(prng.below(5000));
        if (crashed !== null) cluster.start(crashed);
      }
      await world.sleep(SWEPT_MS);
      for (const { space, id, value } of model.values()) expect(await spaces[space]!.get(id)).toBe(value);
      expect(await tagsIn(cache)).toEqual(
        [...new Set([...model.values()].flatMap(({ tags }) => tags))].sort(),
      );
    },
    { shards: 3, seed },
  )(),
);

test(
  'a full cluster gets back the room of tags whose values are gone',
  playing(
    async (cache, world) => {
      world.set('memory.maxItems', '400');
      await world.sleep(3000);
      const sessions = cache.namespace('session');
      await expect(async () => {
        for (const id of range(500)) {
          await sessions.set(id, id, { tags: [`user:${id}`] });
          await sessions.delete(id);
        }
      }).rejects.toMatchObject({ code: 'OUT_OF_MEMORY' });
      await world.sleep(SWEPT_MS);
      expect(await tagsIn(cache)).toEqual([]);
      await Promise.all(range(100).map((id) => sessions.set(id, id, { tags: [`user:${id}`] })));
    },
    { shards: 1 },
  ),
);

test.for([
  ['flagged', undefined],
  ['flagged', '1h'],
  ['released', undefined],
  ['released', '1h'],
] as const)('a writer keeps a %s marker for its value (TTL %s)', ([state, ttl]) =>
  playing(
    async (cache, world) => {
      await orphanTag(cache);
      await untilMarker(cache, world, state);
      await cache.namespace('n').set('new', 1, { tags: ['t'], ...(ttl && { ttl }) });
      // It doesn't depend on a later round.
      const ttlMs = await cache.call<number>('PTTL', 'quorate:tag:t');
      if (state === 'released' && ttl !== undefined) expect(ttlMs).toBeGreaterThan(3_600_000);
      else expect(ttlMs).toBe(-1);
      await world.sleep(SWEPT_MS);
      expect(await cache.namespace('n').get('new')).toBe(1);
    },
    { shards: 1 },
  )(),
);

test.for(['flagged', 'released'] as const)(
  'a value that a Redis client puts back keeps its %s marker',
  (state) =>
    playing(
      async (cache, world) => {
        await cache.namespace('n').set('moved', 1, { tags: ['t'] });
        const stored = await cache.call<Uint8Array>('GETDEL', 'n:moved', { as: 'bytes' });
        await untilMarker(cache, world, state);
        await cache.call('SET', 'n:moved', stored);
        if (state === 'flagged')
          expect(await cache.namespace('n').getEntry('moved')).toMatchObject({ ttlMs: null });
        await world.sleep(SWEPT_MS);
        expect(await cache.namespace('n').getEntry('moved')).toMatchObject({ value: 1, ttlMs: null });
      },
      { shards: 1 },
    )(),
);

test(
  'a long load takes its marker again',
  playing(
    async (cache, world) => {
      await orphanTag(cache);
      const load = () => untilMarker(cache, world, 'released').then(() => 1);
      await cache.namespace('n').getOrLoad('slow', load, { tags: ['t'], loadTimeout: '5m' });
      expect(await cache.call('PTTL', 'quorate:tag:t')).toBe(-1);
    },
    { shards: 1 },
  ),
);

test.for([
  ['released', 'keeps it'],
  ['removed', 'fails'],
])('a write that is delayed until its marker is %s %s', ([state]) =>
  playing(
    async (cache, world) => {
      await orphanTag(cache);
      const slow = await world.connect();
      await slow.set('session', 'open');
      // The marker's read ends, and the value's write is held up.
      const stop = slow.on('call', () => (stop(), world.network.hideClient(world.ownerOf(slow))));
      const write = slow.namespace('n').set('slow', 1, { tags: ['t'], deadline: '10m' });
      write.catch(() => undefined);
      await untilMarker(cache, world, 'released');
      if (state === 'removed') await world.sleep(100_000);
      world.network.showClient(world.ownerOf(slow));
      if (state === 'removed')
        return void (await expect(write).rejects.toMatchObject({ code: 'INCOMPLETE' }));
      await write;
      expect(await cache.call('PTTL', 'quorate:tag:t')).toBe(-1);
    },
    { shards: 1 },
  )(),
);

test(
  'a marker that is merged into a cluster waits for its values',
  playing(
    async (cache, world) => {
      await cache.namespace('n').set('late', 1, { tags: ['t'] });
      const entries = [];
      for (const key of ['quorate:tag:t', 'n:late']) {
        const value = await cache.call<Uint8Array>('GETDEL', key, { as: 'bytes' });
        entries.push({ database: 0, key: encodeUtf8(key), value, expiresAtMs: 0 });
      }
      const options = { writer: 0, choice: null, isEmpty: false, sample: null };
      const target = new Target(new BulkClient(await world.connect()), new CopyCounts(), options);
      await target.write(entries.slice(0, 1), false);
      await world.sleep(SWEPT_MS);
      expect(await cache.call<number>('PTTL', 'quorate:tag:t')).toBeGreaterThan(FLAG_TTL_MS);
      await target.write(entries.slice(1), false);
      expect(await cache.namespace('n').getEntry('late')).toMatchObject({ value: 1, ttlMs: null });
    },
    { shards: 1 },
  ),
);

test(
  'a value in another database keeps its tag',
  playing(
    async (cache, world) => {
      await cache.namespace('n').set('parked', 1, { tags: ['t'] });
      world.ask(['MOVE', 'n:parked', '1']);
      await world.sleep(SWEPT_MS);
      world.ask(['SELECT', '1'], ['MOVE', 'n:parked', '0']);
      expect(await cache.namespace('n').get('parked')).toBe(1);
    },
    { shards: 1 },
  ),
);

test(
  "a round isn't a use of the keys that stay",
  playing(
    async (cache, world) => {
      world.set('rule:page:*', 'evict=lru');
      await world.sleep(3000);
      await cache.namespace('page').set('a', 1, { tags: ['evictable'] });
      await cache.namespace('n').set('a', 1, { tags: ['protected'] });
      await world.sleep(SWEPT_MS);
      for (const key of ['page:a', 'n:a', 'quorate:tag:evictable', 'quorate:tag:protected'])
        expect(world.number('OBJECT', 'IDLETIME', key), key).toBeGreaterThan((0.75 * SWEPT_MS) / 1000);
    },
    { shards: 1 },
  ),
);
