/** No combination of lifetimes makes a cached value or miss reload on every read, or stops `refreshAhead`. */
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import type { LoaderContext, NamespaceOptions } from '../../../src/client/index.js';
import { type CacheWorld, playing } from '../worlds/cache-world.js';

const READS = 40;
const NO_LIMIT = Infinity;

interface Lifetimes {
  readonly options: NamespaceOptions<unknown> & { readonly ttl?: number; readonly negativeTtl: number };
  readonly chosenTtl: number | undefined;
  /** The TTL limits of the rules for the namespace's keys, and for its tag's marker. */
  readonly limitMs: number;
  readonly markerLimitMs: number;
  readonly result: 'row' | null | undefined;
  readonly isBatch: boolean;
}

const LIMITS = [NO_LIMIT, 2000, 5000];
const duration = fc.constantFrom(800, 2000, 5000, 60_000);
const period = fc.constantFrom(0, 0, 1999, 5000, 60_000);
const lifetimes: fc.Arbitrary<Lifetimes> = fc.record({
  options: fc
    .record(
      {
        ttl: duration,
        jitter: fc.constantFrom(0, 0.3),
        negativeTtl: fc.oneof(duration, fc.constant(0)),
        refreshAhead: fc.constantFrom(0, 500, 1999, 4000, 30_000),
        staleWhileRevalidate: period,
        staleIfError: period,
        near: fc.boolean(),
      },
      { requiredKeys: ['jitter', 'negativeTtl', 'refreshAhead', 'near'] },
    )
    .filter(({ ttl = Infinity, jitter, refreshAhead }) => refreshAhead < ttl * (1 - jitter)),
  chosenTtl: fc.option(duration, { nil: undefined, freq: 2 }),
  limitMs: fc.constantFrom(...LIMITS),
  markerLimitMs: fc.constantFrom(NO_LIMIT, ...LIMITS),
  result: fc.constantFrom('row', 'row', null, undefined),
  isBatch: fc.boolean(),
});

/** The model: the shortest time for which a loaded result is fresh. It is 0 if the result isn't cached. */
function lifetimeOf({ options, chosenTtl, limitMs, markerLimitMs, result }: Lifetimes): number {
  const { ttl = Infinity, jitter = 0, negativeTtl } = options;
  const isNegative = result === undefined || (result === null && negativeTtl > 0);
  return Math.min(isNegative ? negativeTtl : (chosenTtl ?? ttl) * (1 - jitter), limitMs, markerLimitMs);
}

async function setLimits(world: CacheWorld): Promise<void> {
  for (const limitMs of LIMITS.slice(1)) {
    world.set(`rule:limit${limitMs}:*`, `ttl=${limitMs / 1000}s`);
    world.set(`rule:quorate:tag:limit${limitMs}:*`, `ttl=${limitMs / 1000}s`);
  }
  await world.sleep(3000);
}

test(
  'two processes that read a key 40 times in its lifetime load it only a few times',
  playing(
    async (cache, world) => {
      await setLimits(world);
      const clients = [cache, await world.connect()];
      let runs = 0;
      const check = async (given: Lifetimes): Promise<void> => {
        const { options, chosenTtl, limitMs, markerLimitMs, result, isBatch } = given;
        const lifetimeMs = lifetimeOf(given);
        fc.pre(lifetimeMs > 0);
        const tags = markerLimitMs === NO_LIMIT ? [] : [`limit${markerLimitMs}:${runs}`];
        const name = `limit${limitMs}:${runs++}`;
        const spaces = clients.map((client) => client.namespace<unknown>(name, { ...options, tags }));
        const chosen = chosenTtl === undefined ? {} : { ttl: chosenTtl };
        let loads = 0;
        for (let i = 0; i < READS; i++) {
          const rows = spaces[i % 2] as (typeof spaces)[0];
          const [value] = isBatch
            ? await rows.getOrLoadMany([1], ({ setOptions }) => {
                setOptions(1, chosen);
                return (loads++, new Map([[1, result]]));
              })
            : [await rows.getOrLoad(1, ({ setOptions }) => (setOptions(chosen), loads++, result))];
          expect(value).toBe(result);
          await world.sleep(Math.min(lifetimeMs, 1000) / READS);
        }
        for (const rows of spaces) rows.close();
        // The first load, one for each process to learn the lifetime, and one for each half of the lifetime.
        expect(loads).toBeLessThanOrEqual(5);
      };
      const brief = { options: { ttl: 800, negativeTtl: 0, staleIfError: 5000 }, limitMs: 5000 };
      const usual = { chosenTtl: undefined, markerLimitMs: NO_LIMIT, result: 'row', isBatch: false } as const;
      await fc.assert(fc.asyncProperty(lifetimes, check), {
        numRuns: 100,
        endOnFailure: true,
        examples: [[{ ...usual, ...brief }]],
      });
    },
    { shards: 1 },
  ),
);

test(
  'a write returns the version that is stored, also if a rule shortens its stale period',
  playing(async (cache, world) => {
    await setLimits(world);
    const rows = cache.namespace('limit5000:rows', { ttl: '10m', staleWhileRevalidate: '10m' });
    const first = await rows.set(1, 'first');
    const second = await rows.compareAndSet(1, first.version, 'second');
    expect(second.applied).toBe(true);
    expect(await rows.getEntry(1)).toMatchObject({ value: 'second', version: second.version });
  }),
);

test.for(['negativeTtl', 'setOptions', 'rule'] as const)(
  'a result that is brief because of %s is refreshed in time, and is served by the near cache until then',
  (cause) =>
    playing(async (cache, world) => {
      await setLimits(world);
      const name = cause === 'rule' ? 'limit5000:rows' : 'rows';
      const rows = cache.namespace(name, { ttl: '10m', negativeTtl: '5s', refreshAhead: '1m', near: true });
      const load = ({ setOptions }: LoaderContext<unknown>): string | undefined => {
        if (cause === 'setOptions') setOptions({ ttl: '5s' });
        return cause === 'negativeTtl' ? undefined : 'row';
      };
      for (let i = 0; i < 110; i++) await rows.getOrLoad(1, load).then(() => world.sleep(100));
      expect(rows.stats()).toMatchObject({ misses: 1, loads: 5 });
      expect(rows.stats().nearHits).toBeGreaterThan(80);
    })(),
);

test(
  'a single read still refreshes a long-lived value in a namespace that has brief ones',
  playing(async (cache, world) => {
    const rows = cache.namespace('rows', { ttl: '20s', refreshAhead: '10s' });
    await rows.getOrLoad('brief', ({ setOptions }) => (setOptions({ ttl: '1s' }), 'row'));
    await rows.set('long', 'old');
    await world.sleep(11_000);
    await rows.getOrLoad('long', () => 'new');
    await world.sleep(100);
    expect(await rows.get('long')).toBe('new');
  }),
);
