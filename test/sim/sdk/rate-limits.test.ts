/** Rate limits with several windows on one key, compared with a model that has one counter for each window length. */
import { expect, test } from 'vitest';
import type { CacheClient, Duration } from '../../../src/client/index.js';
import { seedsToPlay } from '../../support/runner/run-length.js';
import { playing } from '../worlds/cache-world.js';

const SEEDS = Array.from({ length: seedsToPlay(3, 40) }, (_, i) => i + 1);
/** Requests start at multiples of this time, and windows end halfway between them. */
const STEP_MS = 200;
const WINDOWS_MS = [100, 700, 3100, 9100];
const LIMIT = 12;

/** What the SDK of 0.1.0 sends for a rate limit. */
const countInKey = (cache: CacheClient, key: string, ttl: Duration, cost = 1) =>
  cache.increment(key, cost, { ttl });

test.for(SEEDS)('each window length counts by itself, with seed %i', (seed) =>
  playing(
    async (cache, world) => {
      const { prng, loop } = world;
      const clients = [cache, await world.connect(), await world.connect()];
      // The last key has no valid hash tag, so its counters are in different slots.
      const keys = ['plain', '{tag}ged', new Uint8Array([255, 0]), 'odd{}'];
      const model = new Map<string, { count: number; endsAt: number }>();
      let windows = WINDOWS_MS;
      for (let step = 0; step < 120; step++) {
        // A release changes the windows.
        if (step % 20 === 0) windows = [prng.pick(WINDOWS_MS), prng.pick(WINDOWS_MS)];
        const pauseMs = prng.chance(0.05) ? STEP_MS * prng.between(10, 50) : 0;
        await world.sleep(pauseMs + STEP_MS - (loop.now() % STEP_MS));
        const key = prng.pick(keys);
        const cost = prng.between(0, 3);
        const isOdd = key === 'odd{}';
        const groups = [...new Set(windows)]
          .filter((window) => !isOdd || window > STEP_MS)
          .map(async (window) => {
            const id = `${String(key)} ${window}`;
            if ((model.get(id)?.endsAt ?? 0) < loop.now())
              model.set(id, { count: 0, endsAt: loop.now() + window });
            const counter = model.get(id) as { count: number; endsAt: number };
            const callers = Array.from({ length: isOdd ? 1 : prng.between(1, 4) }, () => prng.pick(clients));
            const expected = callers
              .map(() => (counter.count += cost))
              .map((count) => [count <= LIMIT, Math.max(0, LIMIT - count)]);
            const results = await Promise.all(
              callers.map((client) => client.rateLimit(key, { limit: LIMIT, window, cost })),
            );
            expect(
              results.map(({ allowed, remaining }) => [allowed, remaining]).sort(),
              `${id} in step ${step}`,
            ).toEqual(expected.sort());
            for (const { resetMs } of results)
              expect(Math.abs(loop.now() + resetMs - counter.endsAt)).toBeLessThan(STEP_MS / 2);
          });
        await Promise.all(groups);
      }
      await world.sleep(20_000);
      expect(await Array.fromAsync(cache.scan({ as: 'bytes' }))).toEqual([]);
    },
    { seed },
  )(),
);

test(
  'a program that counts in the key shares its limit, and deleting the key resets it',
  playing(async (cache, world) => {
    const other = await world.connect();
    const countOf = async (key: string) =>
      100 - (await cache.rateLimit(key, { limit: 100, window: '1m' })).remaining;
    for (const key of ['theirs', 'ours']) {
      const turns = [() => countInKey(other, key, '1m'), () => countOf(key)];
      for (let i = 0; i < 6; i++) expect(await turns[(i + Number(key === 'ours')) % 2]?.()).toBe(i + 1);
      await other.delete(key);
      expect(await countOf(key)).toBe(1);
    }
  }),
);

test(
  "neither another program's longer window nor a counter without a TTL outlasts the window",
  playing(async (cache, world) => {
    const allows = async (key: string) => (await cache.rateLimit(key, { limit: 1, window: '1s' })).allowed;
    await allows('known');
    await world.sleep(1100);
    for (const key of ['unknown', 'known']) {
      await countInKey(cache, key, '1h', 99);
      expect([key, await allows(key), await allows(key)]).toEqual([key, true, false]);
    }
    await cache.set('endless', 99);
    expect(await cache.rateLimit('endless', { limit: 1, window: '1s' })).toMatchObject({
      allowed: false,
      resetMs: 1000,
    });
    await cache.set('text', 'stays');
    await expect(allows('text')).rejects.toMatchObject({ code: 'NOT_A_NUMBER', operation: 'rateLimit' });
    await world.sleep(1100);
    expect(await Promise.all(['unknown', 'known', 'endless'].map(allows))).toEqual([true, true, true]);
    expect(await cache.ttl('text')).toBe(Infinity);
  }),
);

test(
  'a repeated request takes one round trip, and the shortest window makes progress',
  playing(async (cache) => {
    const request = (window: number) => cache.rateLimit('busy', { limit: 1000, window });
    await Promise.all(Array.from({ length: 200 }, (_, i) => request(i % 2 === 0 ? 1 : 60_000)));
    let calls = 0;
    cache.on('call', () => calls++);
    await request(1);
    expect([(await request(60_000)).remaining, calls]).toEqual([899, 2]);
  }),
);
