/** The SDK's leases and `idempotent` results in a cluster that evicts, on real nodes in simulated time. */
import { expect, test } from 'vitest';
import { gate, playing, type CacheWorld } from '../worlds/cache-world.js';

test(
  'every kind of lease outlasts the other keys through a split and a failover, and a loaded value does not',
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
      expect(await existing()).toEqual([true, false]);
    },
    { shards: 1 },
  ),
);

async function startCache(world: CacheWorld, name = 'eviction.policy', value = 'lfu'): Promise<void> {
  world.set(name, value);
  world.set('memory.max', '1mb');
  await world.sleep(7000);
}

const range = (count: number): number[] => Array.from({ length: count }, (_, i) => i);
const codeOf = (error: { code: string }): string => error.code;

test.for([
  ['eviction.policy', 'lfu'],
  ['rule:rows:*', 'evict=lfu'],
] as const)('with %s, calls are refused before their results crowd out locks and loads', ([name, value]) =>
  playing(
    async (cache, world) => {
      await startCache(world, name, value);
      const runs: number[] = [];
      const receipt = 'r'.repeat(3000);
      const pay = (i: number): Promise<string> =>
        cache.idempotent(`order:${i}`, () => (runs.push(i), receipt)).catch(codeOf);
      const rows = cache.namespace('rows', { ttl: '10m', tags: ['all'] });
      const outcomes: string[] = [];
      for (const round of range(15)) {
        outcomes.push(...(await Promise.all(range(10).map((i) => pay(10 * round + i)))));
        await Promise.all(range(20).map((i) => rows.getOrLoad(20 * round + i, () => receipt + receipt)));
      }
      expect(new Set(outcomes)).toEqual(new Set([receipt, 'OUT_OF_MEMORY']));
      const paid = range(150).filter((i) => outcomes[i] === receipt);
      expect(new Set(await Promise.all(paid.map(pay)))).toEqual(new Set([receipt]));
      expect(runs.sort((a, b) => a - b)).toEqual(paid);

      expect([await rows.has(0), await rows.has(299)]).toEqual([false, true]);
      await cache.invalidateTag('all');
      expect(await rows.getOrLoad(299, () => 'new')).toBe('new');
      expect(await rows.get(299)).toBe('new');
      expect(await cache.withLock('lock', () => cache.tryLock('lock'))).toBeUndefined();
      expect((await cache.rateLimit('limit', { limit: 1, window: '1m' })).allowed).toBe(true);
    },
    { shards: 1 },
  )(),
);

test(
  'a function whose result has no room never runs again',
  playing(
    async (cache, world) => {
      await startCache(world);
      let runs = 0;
      const call = (key: string, length: number): Promise<string> =>
        cache.idempotent(key, () => (runs++, 'r'.repeat(length)), { lease: '1s' }).catch(codeOf);
      const callAll = async (): Promise<string[]> => [
        await call('over the limit', 600_000),
        await call('over the memory', 1_200_000),
        await call('large', 100_000).then(({ length }) => String(length)),
      ];
      expect(await callAll()).toEqual(['INCOMPLETE', 'INCOMPLETE', '100000']);
      await world.sleep(5000);
      expect([await callAll(), runs]).toEqual([['INCOMPLETE', 'INCOMPLETE', '100000'], 3]);
    },
    { shards: 1 },
  ),
);

test(
  'results of release 0.1.0, which have no mark, and new ones are the same JSON',
  playing(async (cache) => {
    await cache.set('old', '[[1],"paid"]', { ttl: '1h' });
    expect(await cache.idempotent('old', () => 'again')).toBe('paid');
    await cache.idempotent('new', () => 'paid');
    expect(JSON.parse((await cache.get<string>('new')) ?? '')).toEqual([[1], 'paid']);
  }),
);

test(
  "a function doesn't run again because a node near its container's limit rejects overwrites",
  playing(
    async (cache, world) => {
      let residentBytes = 0;
      const machine = world.leaderOf(1);
      machine.processMemory = {
        limitBytes: () => 2 ** 30,
        residentBytes: () => residentBytes,
        collectGarbage: () => undefined,
        makeRoom: () => true,
      };
      world.cluster.crash(machine, 'kill');
      world.cluster.start(machine);
      await world.sleep(5000);
      const work = gate<string>();
      const first = cache.idempotent('once', () => work.promise, { lease: '3s' }).catch(codeOf);
      await world.sleep(500);
      residentBytes = 2 ** 30 - 2 ** 20;
      await world.sleep(15_000);
      expect([world.ask(['SET', 'page', 'v']).join(), world.number('EXISTS', 'once')]).toEqual([
        expect.stringContaining('OOM'),
        1,
      ]);
      work.open('paid');
      expect(await first).toBe('INCOMPLETE');
      residentBytes = 0;
      await world.sleep(15_000);
      const second = cache.idempotent('once', () => 'again', { wait: '1s' });
      await expect(second).rejects.toMatchObject({ code: 'DEADLINE_EXCEEDED' });
    },
    { shards: 1 },
  ),
);
