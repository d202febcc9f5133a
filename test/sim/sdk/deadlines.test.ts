/** Deadlines and signals apply to calls that wait or take several steps. Runs on real nodes in simulated time. */
import { expect, test } from 'vitest';
import type { CacheClient, CallOptions } from '../../../src/client/index.js';
import { all, gate, playing, type CacheWorld } from '../worlds/cache-world.js';

type Calls = Record<string, (options: CallOptions) => Promise<unknown>>;

/** Returns the names of the calls that a deadline or a signal fails to reject after 200 ms. */
async function notEndingInTime(world: CacheWorld, calls: Calls): Promise<string[]> {
  const controller = new AbortController();
  void world.sleep(200).then(() => controller.abort());
  const names = Object.entries(calls).flatMap(([name, call]) =>
    [{ deadline: 200 }, { signal: controller.signal }].map(async (options) => {
      const outcome = call(options);
      const ms = await world.timeOf(outcome);
      const isRejected = await outcome.then(
        () => false,
        () => true,
      );
      return isRejected && ms > 150 && ms < 220
        ? []
        : [`${name} with ${Object.keys(options).join()}: ${ms} ms`];
    }),
  );
  return (await Promise.all(names)).flat();
}

function pauseAll({ cluster }: CacheWorld): void {
  for (const machine of cluster.machines) cluster.pause(machine);
}

function callsThatWait(cache: CacheClient): Calls {
  return {
    getOrLoad: (options) => cache.namespace('rows').getOrLoad(1, () => 1, options),
    lock: (options) => cache.lock('lock', options),
    withLock: (options) => cache.withLock('lock', () => 1, options),
    idempotent: (options) => cache.idempotent('once', () => 1, options),
    update: (options) => cache.update('n', () => 1, options),
  };
}

test(
  'every call settles in time while the cluster is paused, even if it is queued behind a write to its key',
  playing(async (cache, world) => {
    const rows = cache.namespace('rows', { tags: ['t'] });
    const held = await cache.lock('held', { ttl: '3s' });
    const watch = cache.watch();
    pauseAll(world);
    // The lock's renewal is in flight by now.
    await world.sleep(1100);
    void Promise.allSettled([rows.set(1, 1), cache.update('n', () => 1)]);
    const calls: Calls = {
      ...callsThatWait(cache),
      get: (options) => rows.get(1, options),
      set: (options) => rows.set(1, 2, options),
      delete: (options) => rows.delete(1, options),
      clearNamespace: (options) => rows.clear(options),
      clear: (options) => cache.clear(options),
      clearWithLocks: (options) => cache.clear({ ...options, locks: true }),
      deletePrefix: (options) => cache.deletePrefix('a', options),
      scan: (options) => all(cache.scan(options)),
      invalidateTag: (options) => cache.invalidateTag('t', options),
      tryLock: (options) => cache.tryLock('lock', options),
      release: (options) => held.release(options),
      rateLimit: (options) => cache.rateLimit('limit', { ...options, limit: 1, window: '1m' }),
      transaction: (options) => cache.transaction((tx) => tx.get('a'), options),
      ready: (options) => watch.ready(options),
    };
    expect(await notEndingInTime(world, calls)).toEqual([]);
  }),
);

test(
  'every call settles in time while it waits for another caller or for its own function',
  playing(async (cache, world) => {
    const [other, hang] = [await world.connect(), () => gate().promise];
    void Promise.allSettled([
      other.namespace('rows').getOrLoad(1, hang),
      other.idempotent('once', hang),
      cache.update('n', hang),
    ]);
    await other.lock('lock');
    await world.sleep(100);
    const calls: Calls = {
      ...callsThatWait(cache),
      loader: (options) => cache.getOrLoad('own', hang, options),
      change: (options) => cache.update('own', hang, options),
      transaction: (options) => cache.transaction(hang, options),
    };
    expect(await notEndingInTime(world, calls)).toEqual([]);
  }),
);

test(
  "queued writes share the client's deadline, and a write that timed out neither runs nor lets later writes overtake",
  playing(async (cache, world) => {
    const rows = cache.namespace('rows');
    pauseAll(world);
    expect(await world.timeOf(Promise.allSettled([1, 2, 3].map((n) => rows.set('a', n))))).toBeLessThan(5050);

    for (const machine of world.cluster.machines) world.cluster.resume(machine);
    const patient = (await world.connect({ deadline: '30s' })).namespace('rows');
    const first = patient.set('b', 'first', { tags: ['t'] });
    const late = patient.set('b', 'late', { deadline: 1 });
    const read = patient.get('b');
    await expect(late).rejects.toMatchObject({ code: 'DEADLINE_EXCEEDED' });
    expect([await first, await read, await patient.get('b')]).toEqual([{ version: 1 }, 'first', 'first']);
  }),
);

test.for(['miss', 'stale'] as const)('with %s, the fallback completes within the deadline', (onUnavailable) =>
  playing(async (cache, world) => {
    const rows = cache.namespace('rows', { onUnavailable });
    pauseAll(world);
    const calls = Promise.all([
      rows.get(1, { deadline: 300 }),
      rows.getOrLoad(2, () => 'loaded', { deadline: 300 }),
    ]);
    expect(await world.timeOf(calls)).toBeLessThan(320);
    expect(await calls).toEqual([undefined, 'loaded']);
  })(),
);

test.for([200, 5000])(
  'calls that time out behind a cross-shard write on their key after %i ms say so',
  (deadline) =>
    playing(async (cache, world) => {
      const write = (): Promise<unknown> => cache.eval('return 1', { keys: ['a', 'b'] });
      await write();
      pauseAll(world);
      void write().catch(() => undefined);
      const calls = [1, 2, 3].map(() => cache.increment('a', 1, { deadline }).catch(String));
      for (const error of await Promise.all(calls))
        expect(error).toMatch(/the deadline passed after waiting for earlier calls on its keys/);
    })(),
);
