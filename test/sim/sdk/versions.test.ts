/** Releases with different values of the namespace option `version` share a namespace. */
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { decodeSdkValue } from '../../../src/adapters/sdk/browser.js';
import type { NamespaceOptions } from '../../../src/client/index.js';
import { gate, playing } from '../worlds/cache-world.js';

const VERSIONS = [undefined, 2, 'three'] as const;

const releaseOptions = fc.record(
  {
    codec: fc.constantFrom('structured', 'json', 'msgpack'),
    ttl: fc.constantFrom(3_600_000, 7_200_000),
    tags: fc.subarray(['a', 'b']),
    near: fc.constant(true),
    compressOver: fc.constant(0),
    staleWhileRevalidate: fc.constant(60_000),
    refreshAhead: fc.constant(60_000),
  },
  { requiredKeys: [] },
);
const steps = fc.array(
  fc.record({
    by: fc.nat(2),
    does: fc.oneof(
      { weight: 3, arbitrary: fc.constant('load') },
      fc.constantFrom('get', 'set', 'update', 'touch', 'delete', 'a', 'b'),
    ),
  }),
  { minLength: 8, maxLength: 20 },
);

test(
  'a key holds the two latest shapes, until a write drops the other or an invalidation drops both',
  playing(async (cache, world) => {
    const clients = [await world.connect(), await world.connect(), await world.connect()] as const;
    let count = 0;
    const releases = fc.tuple(releaseOptions, releaseOptions, releaseOptions);
    const property = fc.asyncProperty(releases, steps, async (options, list) => {
      const name = `n${count++}`;
      const spaces = clients.map((client, i) =>
        client.namespace<string>(name, {
          ...options[i],
          ...(i > 0 && { version: VERSIONS[i] }),
          maxStale: 0,
        } as NamespaceOptions<string>),
      );
      let model: { by: number; value: string }[] = [];
      for (const [step, { by, does }] of list.entries()) {
        const rows = spaces[by]!;
        const own = model.find((shape) => shape.by === by);
        const next = { by, value: `${by} ${step} `.repeat(20) };
        if (does === 'load') {
          expect(await rows.getOrLoad(1, () => next.value)).toBe((own ?? next).value);
          if (own === undefined) model = [next, ...model.slice(0, 1)];
        } else if (does === 'get') expect(await rows.get(1)).toBe(own?.value);
        else if (does === 'set') {
          await rows.set(1, next.value);
          model = [next];
        } else if (does === 'update') {
          await rows.update(1, (value) => (expect(value).toBe(own?.value), next.value));
          model = [next];
        } else if (does === 'touch') {
          expect(await rows.touch(1, '1h')).toBe(own !== undefined);
          if (own !== undefined) model = [own];
        } else if (does === 'delete') {
          await cache.call('DEL', `${name}:1`);
          model = [];
        } else {
          await cache.invalidateTag(does);
          if (model.some((shape) => options[shape.by]?.tags?.includes(does as 'a'))) model = [];
        }
        // The client's own methods know nothing of shapes, like older SDKs.
        const plain = model.find((shape) => shape.by === 0)?.value;
        const as = options[0].codec === 'json' ? ({ as: 'json' } as const) : {};
        expect([await cache.get(`${name}:1`, as), await cache.has(`${name}:1`)]).toEqual([
          plain,
          plain !== undefined,
        ]);
      }
      for (const rows of spaces) rows.close();
    });
    await fc.assert(property, { numRuns: 120 });
  }),
);

test.for([
  [10_000, 60_000],
  [60_000, 10_000],
  [10_000, undefined],
  [undefined, 10_000],
] as const)('each shape keeps its own TTL, with %s and then %s ms', (ttls) =>
  playing(async (cache, world) => {
    const clients = [cache, await world.connect()];
    const spaces = clients.map((client, i) =>
      client.namespace('rows', { version: i, ...(ttls[i] && { ttl: ttls[i] }) }),
    );
    for (const [i, rows] of spaces.entries()) await rows.getOrLoad(1, () => i);
    for (const [sleepMs, atMs] of [
      [9000, 9000],
      [2000, 11_000],
      [50_000, 61_000],
    ] as const) {
      await world.sleep(sleepMs);
      expect(await Promise.all(spaces.map((rows) => rows.get(1)))).toEqual(
        ttls.map((ttl, i) => ((ttl ?? Infinity) > atMs ? i : undefined)),
      );
    }
  })(),
);

test.for([0, 1])('a shape outlives the tags of a shorter one (release %i loads first)', (first) =>
  playing(async (cache, world) => {
    const spaces = [
      cache.namespace('rows', { ttl: '1h', tags: ['long'] }),
      (await world.connect()).namespace('rows', { ttl: 300, loadTimeout: 500, version: 2, tags: ['short'] }),
    ];
    for (const i of [first, 1 - first]) await spaces[i]!.getOrLoad(1, () => i);
    await world.sleep(10_000);
    expect(await Promise.all(spaces.map((rows) => rows.get(1)))).toEqual([0, undefined]);
  })(),
);

test(
  "an update or a touch leaves nothing of the other shape's lifetime",
  playing(async (cache, world) => {
    const old = cache.namespace<number>('rows', { version: 1 });
    const next = (await world.connect()).namespace<number>('rows', { version: 2, ttl: '10s', tags: ['t'] });
    for (const key of [1, 2, 3]) for (const rows of [old, next]) await rows.getOrLoad(key, () => 1);
    await next.update(1, (value) => world.sleep(3000).then(() => value! + 1));
    await next.increment(2);
    for (const key of [2, 3]) expect(await next.touch(key, '5s')).toBe(true);
    expect(await next.getMany([1, 2, 3])).toEqual([2, 2, 1]);
    await world.sleep(8000);
    expect(await cache.call('EXISTS', 'rows:1', 'rows:2', 'rows:3')).toBe(0);
  }),
);

test.for([
  ['1m', '1h'],
  ['1h', '1m'],
  ['1m', undefined],
  [undefined, '1m'],
] as const)(
  "the client's touch and persist change only the shape without a version, with %s beside %s",
  (ttls) =>
    playing(async (cache, world) => {
      const spaces = [cache, await world.connect()].map((client, i) =>
        client.namespace('rows', {
          tags: [`t${i}`],
          ...(i > 0 && { version: i }),
          ...(ttls[i] && { ttl: ttls[i] }),
        }),
      );
      const read = (key: number) => Promise.all([cache.get(`rows:${key}`), spaces[1]!.get(key)]);
      for (const key of [1, 2, 3, 4])
        for (const [i, rows] of spaces.entries()) await rows.getOrLoad(key, () => i);
      expect([await cache.touch('rows:1', '90s'), await cache.persist('rows:2')]).toEqual([true, true]);
      await Promise.all([cache.touch('rows:4', '90s'), cache.touch('rows:4', '90s')]);
      await world.sleep(80_000);
      for (const key of [1, 2, 4]) expect(await read(key)).toEqual([0, undefined]);
      // Neither shape returns after it has expired.
      const isAlive = ttls[0] !== '1m';
      expect(await cache.touch('rows:3', '1000d')).toBe(isAlive);
      expect(await read(3)).toEqual(isAlive ? [0, undefined] : [undefined, 1]);
      await world.sleep(20_000);
      expect(await cache.getMany(['rows:1', 'rows:2'])).toEqual([undefined, 0]);
    })(),
);

test(
  'concurrent callers load once per release, and keep their misses and failures apart',
  playing(async (_cache, world) => {
    const open = async (version: number) =>
      (await world.connect()).namespace('rows', { version, ttl: '1m', negativeTtl: '1m' });
    const spaces = [await open(1), await open(2), await open(1), await open(2)] as const;
    const load = (key: string, values: unknown[]) =>
      Promise.all(
        spaces.map((rows, i) => rows.getOrLoad(key, () => world.sleep(50).then(() => values[i % 2]))),
      );
    for (let round = 0; round < 3; round++) {
      expect(await load('both', ['old', 'new'])).toEqual(['old', 'new', 'old', 'new']);
      expect(await load('one', ['old', undefined])).toEqual(['old', undefined, 'old', undefined]);
    }
    expect(spaces.reduce((sum, rows) => sum + rows.stats().loads, 0)).toBe(4);

    const started = gate();
    const failing = spaces[1].getOrLoad('broken', async () => {
      started.open();
      await world.sleep(200);
      throw new Error('a bug in the new release');
    });
    failing.catch(() => undefined);
    await started.promise;
    expect(await spaces[0].getOrLoad('broken', () => 'old')).toBe('old');
  }),
);

test(
  'a load that finds nothing leaves the other shape, and a delete during a load removes both',
  playing(async (cache, world) => {
    const [old, next] = [cache.namespace('rows'), (await world.connect()).namespace('rows', { version: 2 })];
    await old.set(1, 'old');
    expect([await next.getOrLoad(1, () => undefined), await old.get(1)]).toEqual([undefined, 'old']);
    await next.getOrLoad(1, () => old.delete(1).then(() => 'outdated'));
    expect([await old.get(1), await next.get(1)]).toEqual([undefined, undefined]);
  }),
);

test(
  'a shape that does not fit beside the other replaces it',
  playing(async (cache, world) => {
    const [old, next] = [cache.namespace('rows'), (await world.connect()).namespace('rows', { version: 2 })];
    const large = 'x'.repeat(7 * 2 ** 20);
    await old.set(1, large);
    await next.getOrLoad(1, () => large);
    expect([await old.has(1), await next.has(1)]).toEqual([false, true]);
  }),
);

test(
  'a change of codec, a counter, a watch and the console all follow the version',
  playing(async (cache, world) => {
    const old = cache.namespace('rows', { codec: 'json' });
    const next = (await world.connect()).namespace('rows', { version: 2 });
    await old.set(1, false);
    await using watch = next.watch();
    await watch.ready();
    expect([await next.getOrLoad(1, () => false), await old.get(1)]).toEqual([false, false]);
    for await (const event of watch) {
      expect(event).toMatchObject({ type: 'set', key: '1', value: false });
      break;
    }
    const stored = (await cache.get('rows:1', { as: 'raw' })) as Uint8Array;
    expect(await decodeSdkValue(stored)).toMatchObject({ value: false, versions: ['2', ''] });
    expect([await next.increment(2), await next.increment(2), await next.get(2)]).toEqual([1, 2, 2]);
    for (const version of ['', 1.5, null])
      expect(() => cache.namespace('n', { version } as never)).toThrow('version: ');
  }),
);

test.for([
  ['no other option', { ttl: '10s' }, false],
  ['a stale period', { ttl: '10s', staleWhileRevalidate: '5s' }, false],
  ['refreshes', { ttl: '12s', refreshAhead: '2s' }, false],
  ['a rule that limits the TTL', { ttl: '1h', staleIfError: '1h' }, true],
] as const)(
  'each release loads about once per TTL, and the shape of a release that has ended disappears, with %s',
  ([, options, hasRule]) =>
    playing(async (cache, world) => {
      if (hasRule) world.set('rule:rows:*', 'ttl=10s');
      await world.sleep(3000);
      const old = cache.namespace('rows', { ...options, version: 1 });
      const next = (await world.connect()).namespace('rows', { ...options, version: 2 });
      for (let second = 0; second < 60; second++) {
        if (second < 30) expect(await old.getOrLoad(1, () => 'old')).toBe('old');
        if (second > 3) expect(await next.getOrLoad(1, () => 'new')).toBe('new');
        await world.sleep(1000);
      }
      expect(old.stats().loads).toBeLessThanOrEqual(4);
      expect(next.stats().loads).toBeLessThanOrEqual(7);
      await next.getOrLoad(1, () => 'new');
      const stored = (await cache.get('rows:1', { as: 'raw' })) as Uint8Array;
      expect((await decodeSdkValue(stored)).versions).toEqual(['2']);
    })(),
);
