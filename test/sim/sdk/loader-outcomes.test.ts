/** What the loaders of several processes share, and what a loader can choose (loader-scenarios.ts). */
import { describe, expect, test } from 'vitest';
import { BatchError, type LoaderContext, type ManyLoaderContext } from '../../../src/client/index.js';
import { seedsToPlay } from '../../support/runner/run-length.js';
import { all, gate, playing } from '../worlds/cache-world.js';
import { Database, fail, inProcesses, LOADER_SCENARIOS, LOOKUP_MS, POLL_MS } from './loader-scenarios.js';

const never = (): never => expect.unreachable('the loader is not to be called');

describe('W4 the waiters in other processes', () => {
  test('have a miss after two lookups', () => LOADER_SCENARIOS.sharesMiss(1));
  test('have a failure after one lookup', () => LOADER_SCENARIOS.sharesFailure(1));
  test('never get a miss from a lookup that began before their call', () =>
    LOADER_SCENARIOS.missHidesNoWrite(1));
  test('never get the failure of an earlier load', () => LOADER_SCENARIOS.oldFailureIsIgnored(1));

  test.for(Array.from({ length: seedsToPlay(3) }, (_, i) => i + 1))(
    'get no outdated result under random faults, seed %i',
    (seed) => LOADER_SCENARIOS.randomLoads(seed),
  );

  test("get the failure's message, and don't mistake it for an outage of the cluster", () =>
    inProcesses(1, 3, { onUnavailable: 'miss' }, async ([a, b], world) => {
      const first = a.getOrLoad(1, () => world.sleep(500).then(fail)).catch(String);
      await world.sleep(100);
      await expect(b.getOrLoad(1, never)).rejects.toMatchObject({
        code: 'UNAVAILABLE',
        message: 'the loader failed in another process: the database is down',
        operation: 'getOrLoad',
        details: { waitedFor: 'loader' },
      });
      expect(await first).toBe('Error: the database is down');
    }));

  test.for(['declined', 'too large'])('load side by side if the value is %s', (why) =>
    inProcesses(1, 6, {}, async (processes, world) => {
      world.set('rule:rows:*', 'max-memory=64kb');
      await world.sleep(3000);
      const database = new Database(world);
      const load = ({ skip }: LoaderContext<unknown>): Promise<string> => {
        if (why === 'declined') skip();
        return database.lookUp(() => 'x'.repeat(why === 'declined' ? 1 : 100_000));
      };
      const calls = Promise.all(processes.map((rows) => rows.getOrLoad(1, load)));
      expect(await world.timeOf(calls)).toBeLessThan(2 * (LOOKUP_MS + POLL_MS));
      expect([new Set(await calls).size, await processes[0].has(1)]).toEqual([1, false]);
    }),
  );

  test("share the next load if the loader's process dies", () =>
    inProcesses(1, 6, { loadTimeout: '2s' }, async (processes, world) => {
      const dying = await world.connect();
      void dying.getOrLoad('rows:1', () => gate().promise, { loadTimeout: '2s' });
      await world.sleep(100);
      world.loop.kill(world.ownerOf(dying));
      const database = new Database(world);
      await Promise.all(processes.map((rows) => rows.getOrLoad(1, () => database.lookUp(() => undefined))));
      expect(database.lookups).toBe(1);
    }));

  test.for([
    { rights: ['~rows:*', '~quorate:lease:rows:*'], lookups: 2 },
    { rights: ['~rows:*'], lookups: 4 },
  ])('need $lookups lookups for a miss with the permissions $rights', ({ rights, lookups }) =>
    inProcesses(1, 4, {}, async (processes, world) => {
      expect(world.ask(['ACL', 'SETUSER', 'default', 'resetkeys', ...rights])[0]).toContain('OK');
      await world.sleep(1000);
      const database = new Database(world);
      const calls = Promise.all(
        processes.map((rows) => rows.getOrLoad(1, () => database.lookUp(() => undefined))),
      );
      expect(await world.timeOf(calls)).toBeLessThan(lookups * (LOOKUP_MS + POLL_MS));
      expect([await calls, database.lookups]).toEqual([Array(4).fill(undefined), lookups]);
    }),
  );

  test(
    'leave nothing under the key, and nothing at all a few seconds later',
    playing(async (cache, world) => {
      await cache.getOrLoad('missing', () => undefined);
      await expect(cache.getOrLoad('failing', fail)).rejects.toThrow('down');
      expect(await cache.call('EXISTS', 'missing', 'failing')).toBe(0);
      await world.sleep(5100);
      expect(await all(cache.scan())).toEqual([]);
    }),
  );
});

describe('a caller with staleIfError', () => {
  const OPTIONS = { ttl: '1s', staleIfError: '1h' } as const;

  test('waits for one failure in any process, and then for none until a load succeeds', () =>
    inProcesses(1, 8, OPTIONS, async (processes, world) => {
      await processes[0].set(1, 'old');
      await world.sleep(1100);
      const database = new Database(world);
      const timeOfCalls = async (result: () => string): Promise<number> => {
        const calls = Promise.all(processes.map((rows) => rows.getOrLoad(1, () => database.lookUp(result))));
        const tookMs = await world.timeOf(calls);
        expect(new Set(await calls)).toEqual(new Set(['old']));
        return tookMs;
      };
      expect(await timeOfCalls(fail)).toBeLessThan(LOOKUP_MS + POLL_MS);
      expect(database.lookups).toBe(1);
      for (let i = 0; i < 20; i++, await world.sleep(1000)) expect(await timeOfCalls(fail)).toBeLessThan(50);
      await world.sleep(LOOKUP_MS);
      await timeOfCalls(() => 'new');
      await world.sleep(LOOKUP_MS + 100);
      expect([await processes[1].get(1), database.mostAtOnce]).toEqual(['new', 1]);
    }));

  test('gets the old value at its deadline, but not if it is aborted', () =>
    inProcesses(1, 3, OPTIONS, async ([a, b], world) => {
      await a.set(1, 'old');
      await world.sleep(1100);
      for (const rows of [a, b])
        expect(await rows.getOrLoad(1, () => gate().promise, { deadline: 100 })).toBe('old');
      const controller = new AbortController();
      void world.sleep(50).then(() => controller.abort(new Error('gone')));
      await expect(b.getOrLoad(1, never, { deadline: 100, signal: controller.signal })).rejects.toThrow(
        'gone',
      );
      expect(b.stats()).toMatchObject({ staleHits: 1, misses: 0 });
    }));
});

describe('a loader', () => {
  test('W4 loses no invalidation of a tag that it chooses', () => LOADER_SCENARIOS.chosenTagCoversLoad(1));

  test('chooses its TTL and tags, and runs twice only for a tag that is new', () =>
    inProcesses(1, 3, { ttl: '10s', refreshAhead: '5s', tags: ['given'] }, async ([a, b], world) => {
      const load = ({ setOptions }: LoaderContext<unknown>): string => {
        setOptions({ ttl: '1h', tags: ['chosen'] });
        return 'row';
      };
      for (const key of [1, 2, 3]) await a.getOrLoad(key, load);
      await a.getOrLoad(4, ({ setOptions }) => (setOptions({ ttl: '1s' }), 'brief'));
      await world.sleep(120_000);
      expect([a.stats().loads, await b.getMany([1, 4])]).toEqual([5, ['row', undefined]]);
      for (const tag of ['chosen', 'given']) {
        await (await world.connect()).invalidateTag(tag);
        expect(await b.has(1)).toBe(false);
        await b.getOrLoad(1, load);
      }
      expect(b.stats().loads).toBe(2);
      await expect(a.getOrLoad(5, ({ setOptions }) => setOptions({ ttl: -1 }))).rejects.toThrow('ttl');
    }));

  test('whose tags differ each time returns its value without storing it', () =>
    inProcesses(1, 3, {}, async ([rows]) => {
      let calls = 0;
      expect(
        await rows.getOrLoad(1, ({ setOptions }) => (setOptions({ tags: [`t${++calls}`] }), calls)),
      ).toBe(2);
      expect(await rows.has(1)).toBe(false);
    }));

  test('that skips leaves the old value, and caches no miss', () =>
    inProcesses(1, 3, { ttl: '1s', staleIfError: '1h', negativeTtl: '1h' }, async ([rows], world) => {
      await rows.set(1, 'old');
      await world.sleep(1100);
      expect(await rows.getOrLoad(1, ({ skip }) => (skip(), 'partial'))).toBe('partial');
      await rows.getOrLoad(2, ({ skip }) => skip());
      expect([await rows.getOrLoad(1, fail), await rows.getOrLoad(2, () => 'row')]).toEqual(['old', 'row']);
    }));
});

describe('getOrLoadMany', () => {
  test('W4 loads each key once if batches overlap, and none waits for another', () =>
    LOADER_SCENARIOS.overlappingBatches(1));

  test.for([false, true])('calls its loader once, with the missing and stale keys, near cache %s', (near) =>
    inProcesses(1, 3, { near, ttl: '1h', staleWhileRevalidate: '1h' }, async ([rows], world) => {
      await Promise.all([rows.set(1, 'cached'), rows.set(2, 'stale', { ttl: 1 })]);
      await world.sleep(100);
      const asked: string[][] = [];
      const load = ({ keys, setOptions, skip }: ManyLoaderContext): Map<number, string> => {
        asked.push(keys.toSorted());
        setOptions(3, { ttl: '1m' });
        skip(4);
        return new Map([2, 3, 4, 99].map((key) => [key, `row ${key}`]));
      };
      const call = rows.getOrLoadMany([5, 4, 3, '3', 2, 1], load);
      expect(await world.timeOf(call)).toBeLessThan(100);
      expect(await call).toEqual([undefined, 'row 4', 'row 3', 'row 3', 'stale', 'cached']);
      await world.sleep(100);
      expect(await rows.getMany([2, 4, 99])).toEqual(['row 2', undefined, undefined]);
      expect(await rows.ttl(3)).toBeLessThan(60_001);
      expect(await rows.getOrLoadMany([1, 3], never)).toEqual(['cached', 'row 3']);
      expect([asked, await rows.getOrLoadMany([], never)]).toEqual([[['2', '3', '4', '5']], []]);
    }),
  );

  test('gathers the keys with new tags for one more call', () =>
    inProcesses(1, 3, {}, async ([rows]) => {
      const all = Array.from({ length: 100 }, (_, i) => i);
      await rows.getOrLoadMany(all, ({ keys, setOptions }) => {
        for (const key of keys) setOptions(key, { tags: [`t${Number(key) % 50}`] });
        return new Map(keys.map((key) => [key, Number(key)]));
      });
      expect([await rows.getMany(all), rows.stats().loads]).toEqual([all, 2]);
    }));

  test('shares missing rows in few calls', () =>
    inProcesses(1, 5, {}, async (processes, world) => {
      const database = new Database(world);
      const keys = Array.from({ length: 50 }, (_, i) => i);
      const calls = Promise.all(
        processes.map((rows) => rows.getOrLoadMany(keys, () => database.lookUp(() => new Map()))),
      );
      expect(await world.timeOf(calls)).toBeLessThan(2 * LOOKUP_MS + 4 * POLL_MS);
      expect((await calls).flat()).toEqual(Array(250).fill(undefined));
      expect(Math.max(...processes.map((rows) => rows.stats().loads))).toBeLessThanOrEqual(2);
    }));

  test("rejects with its loader's error, or with each key's result", () =>
    inProcesses(1, 3, { loaderBreaker: { failures: 3 } }, async ([a, b], world) => {
      await expect(a.getOrLoadMany([1, 2, 3], fail)).rejects.toThrow(/^the database is down$/);
      await expect(a.getOrLoadMany([1], () => ['row'] as never)).rejects.toThrow('a Map');
      expect(a.stats()).toMatchObject({ loads: 2, loadErrors: 2 });

      void b.getOrLoad(1, () => world.sleep(500).then(fail)).catch(String);
      await world.sleep(100);
      const error = await a
        .getOrLoadMany([1, 2], () => new Map([[2, 'row']]))
        .catch((error: unknown) => error);
      expect(error).toBeInstanceOf(BatchError);
      expect(error).toMatchObject({ operation: 'getOrLoadMany' });
      expect((error as BatchError).results).toMatchObject([
        { error: { code: 'UNAVAILABLE' } },
        { value: 'row' },
      ]);
    }));
});

test('a near cache freezes a value from the first call on, but not the object of the loader', () =>
  inProcesses(1, 3, { near: true, ttl: '1s', staleIfError: '1h' }, async ([rows], world) => {
    const own = [2, 1];
    const values = [];
    for (let i = 0; i < 3; i++) values.push(await rows.getOrLoad(1, () => own));
    await world.sleep(1100);
    values.push(await rows.getOrLoad(1, fail));
    expect([values.map(Object.isFrozen), Object.isFrozen(own)]).toEqual([[true, true, true, true], false]);
  }));

test('a Redis client can tell a lease and a cached miss from JSON by their first bytes', () =>
  inProcesses(1, 3, { codec: 'json', negativeTtl: '1m' }, async ([rows], world) => {
    void rows.getOrLoad(1, () => gate().promise).catch(String);
    await rows.getOrLoad(2, () => undefined);
    const cache = await world.connect();
    for (const key of ['rows:1', 'rows:2'])
      expect([...(await cache.call<Uint8Array>('GETRANGE', key, 0, 1, { as: 'bytes' }))]).toEqual([
        0xff, 0x51,
      ]);
  }));

test(
  "an error names its operation and its caller, and a loader's error is unchanged",
  playing(async (cache, world) => {
    await cache.set('text', 'text');
    const own = await cache.increment('text').catch((error: unknown) => error);
    await expect(cache.getOrLoad('k', () => Promise.reject(own))).rejects.toBe(own);
    async function handleRequest(call: () => Promise<unknown>): Promise<void> {
      await call();
    }
    const expectNamed = (operation: string, call: () => Promise<unknown>): Promise<void> =>
      expect(handleRequest(call)).rejects.toMatchObject({
        operation,
        stack: expect.stringMatching(new RegExp(`Error: ${operation}: [^]*handleRequest`)),
      });
    await expectNamed('increment', () => cache.increment('text'));
    await expectNamed('getOrLoad', () => cache.getOrLoad('k', () => gate().promise, { loadTimeout: 10 }));
    const soon = { deadline: 100 };
    await cache.lock('lock');
    await expectNamed('lock', () => cache.lock('lock', soon));
    await expectNamed('update', () => cache.update('k', () => gate().promise, soon));
    await expectNamed('transaction', () => cache.transaction(() => gate().promise, soon));
    await expectNamed('list.popLeft', () => cache.list('jobs').popLeft({ wait: '1m', ...soon }));
    const rethrow = (error: unknown) => (): Promise<never> => Promise.reject(error);
    for (const call of [
      (work: () => Promise<never>) => cache.update('k', work),
      (work: () => Promise<never>) => cache.namespace('rows').update('k', work),
      (work: () => Promise<never>) => cache.transaction(work),
      (work: () => Promise<never>) => cache.withLock('free', work),
      (work: () => Promise<never>) => cache.idempotent('once', work),
    ]) {
      const error = await cache.increment('text').catch((error: unknown) => error);
      await expect(call(rethrow(error))).rejects.toBe(error);
    }
    world.killAllBut(0);
    await expectNamed('set', () => cache.set('k', 1));
    // These share the circuit breaker's error.
    await expectNamed('get', () => cache.get('k'));
    await expectNamed('delete', () => cache.namespace('rows').delete(1));
    await expectNamed('getOrLoad', () => cache.getOrLoad('k', never));
    await expect(cache.getMany(['k'])).rejects.toMatchObject({ operation: 'getMany' });
    await expect(cache.get(1 as never)).rejects.toMatchObject({ operation: 'get' });
  }),
);
