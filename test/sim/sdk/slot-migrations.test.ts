/** The SDK and all scans while shards split, merge and get placements. */
import { describe, expect, test } from 'vitest';

import {
  ALL_SLOTS,
  decodeUtf8,
  EMPTY_BYTES,
  hasSlots,
  META_GROUP,
} from '../../../src/foundation/base/index.js';
import { ConnectedClient } from '../../../src/client/cache-client.js';
import { BulkClient, type CacheClient } from '../../../src/client/index.js';
import { scanPages } from '../../../src/client/keys/scan-pages.js';
import type { AdminRequest, PlaceRequest } from '../../../src/foundation/ports/index.js';
import { stateOf } from '../../support/clients/cluster-keys.js';
import { encodeRequest, RespReplies, type RespReply } from '../clients/resp-replies.js';
import { merging, movingSlots, splitting } from '../slot-migrations/requests.js';
import { all, playing, type CacheWorld } from '../worlds/cache-world.js';

/** Resolves when the plan is done. Unlike with `world.split`, the clients' promises settle meanwhile. */
async function manage(world: CacheWorld, adminRequest: AdminRequest): Promise<void> {
  const request = { ...adminRequest, dryRun: false, forwarded: false };
  await new Promise<void>((resolve, reject) =>
    world.cluster.call(world.leaderOf(META_GROUP), 'manage', request, (failure) =>
      failure === null ? resolve() : reject(new Error(failure.message)),
    ),
  );
  await untilPlansAreDone(world);
}

async function untilPlansAreDone(world: CacheWorld): Promise<void> {
  do await world.sleep(10);
  while (world.checkers.truth.state?.plans.some(({ state }) => state !== 'done') === true);
}

async function place(world: CacheWorld, request: PlaceRequest): Promise<void> {
  await new Promise<void>((resolve, reject) =>
    world.cluster.call(world.leaderOf(META_GROUP), 'place', request, (failure) =>
      failure === null ? resolve() : reject(new Error(failure.message)),
    ),
  );
  await untilPlansAreDone(world);
}

/** Returns the shard ids in slot order. */
function shardsOf(world: CacheWorld): number[] {
  const shards = (world.checkers.truth.state?.shards ?? []).filter(hasSlots);
  return shards.toSorted((a, b) => a.firstSlot - b.firstSlot).map(({ id }) => id);
}

function split(world: CacheWorld, at: number): Promise<void> {
  const shard = world.checkers.truth.state?.shards.find(
    ({ firstSlot, lastSlot }) => firstSlot < at && at <= lastSlot,
  );
  return manage(world, splitting(shard?.id ?? 0, at));
}

/** Merges the shard at position `from` into the shard at position `into`. */
function merge(world: CacheWorld, from: number, into: number): Promise<void> {
  const [source = 0, group = 0] = [from, into].map((position) => shardsOf(world)[position]);
  return manage(world, merging(group, source));
}

/** Returns every kind of change for a cluster that starts with one shard. Keys move to both lower and higher slots. */
function changesOf(world: CacheWorld): (() => Promise<void>)[] {
  return [
    () => split(world, 8000),
    () => split(world, 3000),
    () => merge(world, 0, 1),
    () => manage(world, movingSlots(8000, 11_999, shardsOf(world)[0] ?? 0)),
    () => place(world, { action: 'add', prefix: 'k:1', shard: shardsOf(world)[0] ?? 0 }),
    () => split(world, 14_000),
    () => place(world, { action: 'remove', prefix: 'k:1' }),
    () => merge(world, 2, 1),
  ];
}

/** Repeats each of `works` until all changes are complete. */
async function duringChanges(world: CacheWorld, ...works: (() => Promise<void>)[]): Promise<void> {
  let isOver = false;
  const change = async (): Promise<void> => {
    for (const each of changesOf(world)) await each();
    isOver = true;
  };
  const repeat = async (work: () => Promise<void>): Promise<void> => {
    while (!isOver) await work();
  };
  await Promise.all([change(), ...works.map(repeat)]);
}

const ONE_SHARD = { shards: 1 };
const KEYS = Array.from({ length: 300 }, (_, i) => `k:${i}`).sort();
const fill = (cache: CacheClient): Promise<unknown> => cache.setMany(KEYS.map((key) => [key, key]));

describe('calls', () => {
  test(
    'get no error, and keep their order on each key',
    playing(async (cache, world) => {
      const counting = ['k:1', 'k:2', 'k:3', 'k:4'].map((key) => {
        let count = 0;
        return async () => {
          const calls = [cache.increment(key), cache.increment(key), cache.get(key, { as: 'json' })];
          // This call is sent in a later turn, while the earlier calls are still in flight.
          await world.sleep(1);
          calls.push(cache.increment(key));
          const [first, second, read, third] = await Promise.all(calls);
          expect([first, second, third]).toEqual([count + 1, count + 2, count + 3]);
          expect(read).toBeGreaterThanOrEqual(count + 2);
          count += 3;
        };
      });
      await duringChanges(world, ...counting);
    }, ONE_SHARD),
  );

  test(
    "keep a semaphore's permits and an election's leader exclusive, with increasing tokens",
    playing(async (cache, world) => {
      const [permits, terms]: [number[], number[]] = [[], []];
      const holders = { permits: 0, leaders: 0 };
      const usePermit = (floor = Math.max(0, ...permits)): Promise<void> =>
        cache.semaphore('k:1', { permits: 2 }).withPermit(async ({ token }) => {
          expect(++holders.permits).toBeLessThanOrEqual(2);
          expect(token).toBeGreaterThan(floor);
          permits.push(token);
          await world.sleep(20);
          holders.permits--;
        });
      const lead = async (): Promise<void> => {
        const leadership = await cache.election('k:1:leader').campaign('me');
        expect([++holders.leaders, leadership.token > (terms.at(-1) ?? 0)]).toEqual([1, true]);
        terms.push(leadership.token);
        await world.sleep(20);
        holders.leaders--;
        expect(await leadership.release()).toBe(true);
      };
      await duringChanges(world, usePermit, usePermit, usePermit, lead, lead);
      expect([permits.length > 20, new Set(permits).size, terms.length > 10]).toEqual([
        true,
        permits.length,
        true,
      ]);
    }, ONE_SHARD),
  );

  test.each([
    ['a split', (world: CacheWorld) => split(world, 12_000)],
    ['a merge', (world: CacheWorld) => merge(world, 1, 0)],
    ['a placement', (world: CacheWorld) => place(world, { action: 'add', prefix: 'a', shard: 1 })],
  ])('an increment whose response is lost before %s is applied once', (_, change) =>
    playing(
      async (other, world) => {
        const cache = await world.connect({ deadline: '1m', breaker: false });
        await cache.set('a', 0);
        let hasReply = false;
        const applied = cache.increment('a').finally(() => (hasReply = true));
        await world.sleep(2);
        world.network.hideClient(world.ownerOf(cache));
        await world.sleep(100);
        expect([await other.get('a', { as: 'json' }), hasReply]).toEqual([1, false]);
        const lost = cache.increment('a{a}');
        await change(world);
        world.network.showClient(world.ownerOf(cache), 1);
        expect([await applied, await lost, await cache.getMany(['a', 'a{a}'], { as: 'json' })]).toEqual([
          1,
          1,
          [1, 1],
        ]);
      },
      { shards: 2 },
    )(),
  );

  test(
    'a clear removes every earlier key and keeps every later key',
    playing(async (cache, world) => {
      const keys = KEYS.slice(0, 12);
      await duringChanges(world, async () => {
        const before = cache.setMany(keys.map((key) => [`${key}:before`, '']));
        const cleared = cache.clear({ locks: true });
        await Promise.all([before, cleared, cache.setMany(keys.map((key) => [key, '']))]);
        expect(await all(cache.scan())).toEqual(keys);
        // A clear restarts the copy.
        await world.sleep(world.prng.below(60));
      });
    }, ONE_SHARD),
  );

  test(
    'with several keys stay atomic, whether or not their keys share a shard',
    playing(async (cache, world) => {
      const keys = KEYS.slice(0, 6);
      let round = 0;
      await duringChanges(
        world,
        async () => void (await cache.call('MSET', ...keys.flatMap((key) => [key, round]))),
        async () => {
          round++;
          await cache.transaction((tx) => keys.forEach((key) => tx.set(key, round)));
        },
        async () => expect(new Set(await cache.call<string[]>('MGET', ...keys)).size).toBe(1),
      );
    }, ONE_SHARD),
  );

  test(
    'of the bulk client are regrouped by shard',
    playing(async (cache, world) => {
      const bulk = new BulkClient(cache);
      const keys = KEYS.slice(0, 20);
      let round = 0;
      await duringChanges(world, async () => {
        const states = keys.map((key) => stateOf(key, String(round), 2));
        expect(await bulk.write(states)).toEqual([]);
        const found = await bulk.read(2, (await all(bulk.keysOf(ALL_SLOTS, 2))).flat());
        expect(found.map(({ value }) => decodeUtf8(value ?? EMPTY_BYTES))).toEqual(
          keys.map(() => String(round)),
        );
        round++;
      });
    }, ONE_SHARD),
  );
});

test(
  'a lock whose key moves to a shard with lower versions is renewed, and the next token is higher',
  playing(
    async (cache, world) => {
      for (let i = 0; i < 20; i++) await cache.set('{a}busy', 'x');
      const lock = await cache.lock('{a}lock', { ttl: '1s' });
      await merge(world, 1, 0);
      await world.sleep(2000);
      expect([lock.isHeld, await cache.tryLock('{a}lock'), await lock.release()]).toEqual([
        true,
        undefined,
        true,
      ]);
      const next = await cache.lock('{a}lock');
      await next.release();
      await split(world, 100);
      expect(next.token).toBeGreaterThan(lock.token);
      expect((await cache.lock('{a}lock')).token).toBeGreaterThan(next.token);
    },
    { shards: 2 },
  ),
);

test(
  'a tagged value stays valid across slot migrations, and an invalidated one stays invalid',
  playing(async (cache, world) => {
    const rows = cache.namespace('k');
    const ids = Array.from({ length: 20 }, (_, id) => id);
    await split(world, 8000);
    await Promise.all(ids.map((id) => rows.set(id, id, { tags: [id % 2 === 0 ? 'even' : 'odd'] })));
    await merge(world, 1, 0);
    await cache.invalidateTag('odd');
    for (const change of changesOf(world).slice(0, 5)) {
      await change();
      expect(await Promise.all(ids.map((id) => rows.get(id)))).toEqual(
        ids.map((id) => (id % 2 === 0 ? id : undefined)),
      );
    }
  }, ONE_SHARD),
);

test(
  'a loader stores its value although the shard splits while it holds the lease',
  playing(async (cache, world) => {
    const rows = cache.namespace('a', { loadTimeout: '1m' });
    await rows.set('{a}', 'old', { tags: ['t'] });
    await cache.invalidateTag('t', { soft: true });
    const load = (): Promise<string> => split(world, 8000).then(() => 'new');
    expect(await rows.getOrLoad('{a}', load)).toBe('old');
    while (shardsOf(world).length === 1) await world.sleep(100);
    await untilPlansAreDone(world);
    await world.sleep(200);
    expect(await rows.get('{a}')).toBe('new');
  }, ONE_SHARD),
);

function askRedis(world: CacheWorld, command: string[]): Promise<RespReply> {
  const replies = new RespReplies();
  const address = world.prng.pick(world.cluster.machines).settings.resp[0]?.address ?? '';
  return new Promise((resolve) => {
    const stream = world.network.connectStream(world.loop.owner(), address, {
      onData(bytes) {
        const [reply] = replies.push(bytes);
        if (reply === undefined) return;
        stream.destroy();
        resolve(reply);
      },
      onDrain: () => undefined,
      onClose: () => undefined,
    });
    stream.write(encodeRequest(command));
  });
}

function textsOf(reply: RespReply): string[] {
  if (reply.kind === 'error') throw new Error(reply.text);
  return reply.kind === 'array'
    ? reply.items.flatMap(textsOf)
    : [reply.kind === 'bulk' ? (reply.text ?? '') : ''];
}

async function* sdkPages(cache: CacheClient, count: number): AsyncGenerator<string[]> {
  const query = { name: 'scan', slots: ALL_SLOTS, database: 0, prefix: EMPTY_BYTES, count, pagesAtOnce: 2 };
  for await (const keys of scanPages(ConnectedClient.depsOf(cache), query, undefined))
    yield keys.map((key) => decodeUtf8(key));
}

async function* redisPages(world: CacheWorld, count: number): AsyncGenerator<string[]> {
  let cursor = '0';
  do {
    const texts = textsOf(await askRedis(world, ['SCAN', cursor, 'COUNT', String(count)]));
    cursor = texts.shift() ?? '';
    yield texts;
  } while (cursor !== '0');
}

async function* httpPages(world: CacheWorld, count: number, range = ''): AsyncGenerator<string[]> {
  for (let from = ''; ;) {
    const { http } = world.prng.pick(world.cluster.machines.filter(({ life }) => life !== null)).settings;
    const body = await new Promise<string>((resolve) =>
      world.network.httpGet(world.loop.owner(), http, `/v1/keys?count=${count}${range}${from}`, (response) =>
        resolve(Buffer.from((response?.body ?? '') as string).toString()),
      ),
    );
    const page = JSON.parse(body) as { keys: { key: string }[]; cursor: string | null };
    expect(page).toEqual({ keys: expect.any(Array), cursor: page.cursor });
    yield page.keys.map(({ key }) => key);
    if (page.cursor === null) return;
    from = `&cursor=${page.cursor}`;
  }
}

test.each([false, true])(
  'range scans return each key once and in order, through moves and a failover (rule: %s)',
  (hasRule) =>
    playing(async (cache, world) => {
      await fill(cache);
      if (hasRule) world.set('rule:k:*', 'ordered=true');
      const expected = KEYS.filter((key) => key >= 'k:10' && key < 'k:8');
      const range = '&start=k:10&end=k:8';
      const paused = httpPages(world, 100, range);
      const found: string[] = (await paused.next()).value;
      await duringChanges(
        world,
        async () => {
          expect(await all(cache.scan({ start: 'k:10', end: 'k:8', limit: 100 }))).toEqual(
            expected.slice(0, 100),
          );
          await world.sleep(100);
        },
        async () => {
          const pages = await all(httpPages(world, 60, `${range}&direction=descending`));
          expect(pages.flat()).toEqual(expected.toReversed());
          await world.sleep(100);
        },
      );
      world.cluster.crash(world.leaderOf(shardsOf(world)[0] ?? 0), 'kill');
      expect([...found, ...(await all(paused)).flat()]).toEqual(expected);
    }, ONE_SHARD)(),
);

describe('scans return every key (exactly once for the SDK and KEYS)', () => {
  test(
    'wherever their cursors are when the keys move',
    playing(async (cache, world) => {
      await fill(cache);
      const scans: { pages: AsyncGenerator<string[]>; found: string[]; mayRepeat: boolean }[] = [];
      // Two scans of each kind start before every change, so each change finds scans at many positions.
      for (const change of changesOf(world)) {
        for (const count of [25, 70]) {
          scans.push({ pages: sdkPages(cache, count), found: [], mayRepeat: false });
          scans.push({ pages: redisPages(world, count), found: [], mayRepeat: true });
          scans.push({ pages: httpPages(world, count), found: [], mayRepeat: true });
        }
        for (const { pages, found } of scans) found.push(...((await pages.next()).value ?? []));
        await change();
      }
      for (const { pages, found, mayRepeat } of scans) {
        found.push(...(await all(pages)).flat());
        expect((mayRepeat ? [...new Set(found)] : found).sort()).toEqual(KEYS);
      }
    }, ONE_SHARD),
  );

  test(
    'while the keys move',
    playing(async (cache, world) => {
      await fill(cache);
      const checking = (scan: () => Promise<Iterable<string>>) => async () => {
        expect([...(await scan())].sort()).toEqual(KEYS);
        await world.sleep(10);
      };
      await duringChanges(
        world,
        checking(async () => (await all(sdkPages(cache, 60))).flat()),
        checking(async () => new Set((await all(redisPages(world, 60))).flat())),
        checking(async () => new Set((await all(httpPages(world, 60))).flat())),
        checking(async () => textsOf(await askRedis(world, ['KEYS', '*']))),
      );
    }, ONE_SHARD),
  );
});
