/** A client whose cluster is replaced by another one at the same addresses, as after a restore, in simulated time. */
import { describe, expect, test } from 'vitest';
import { BulkClient, type CacheClient, type WatchEvent } from '../../../src/client/index.js';
import type { ClientTransport } from '../../../src/foundation/ports/index.js';
import { WORLD } from '../world/loop.js';
import { all, CacheWorld, gate } from '../worlds/cache-world.js';

const KEYS = [...Array(20).keys()];

interface Scenario {
  /** Connected to the old cluster. */
  readonly app: CacheClient;
  /** Connected to the new cluster. */
  readonly other: CacheClient;
  readonly world: CacheWorld;
  /** From now on the addresses of the old cluster's first `count` nodes lead to the new one. */
  readonly replace: (count?: number) => void;
}

function replacing(shards: number, play: (scenario: Scenario) => Promise<void>): Promise<void> {
  const [world, next] = [new CacheWorld({ shards: 2 }), new CacheWorld({ shards, seed: 2 })];
  const runNext = (): void => {
    next.run(1);
    world.loop.schedule(WORLD, 1, runNext);
  };
  runNext();
  const moved = new Set<string>();
  const [before, after] = [world, next].map(({ network, loop }) => network.cacheTransport(loop.owner()));
  const via = (address: string): ClientTransport => (moved.has(address) ? after : before) as ClientTransport;
  const transport: ClientTransport = {
    openPipeline: (address, handler) => via(address).openPipeline(address, handler),
    openWatch: (address, handler) => via(address).openWatch(address, handler),
    watchShardMap: (address, handler) => via(address).watchShardMap(address, handler),
    close: () => undefined,
  };
  const replace = (count = 3): void => {
    for (const machine of world.cluster.machines.slice(0, count)) {
      world.cluster.crash(machine, 'kill');
      moved.add(machine.settings.grpc);
    }
  };
  return world.play(async () => {
    const [app, other] = [await world.connect({}, { transport }), await next.connect()];
    await play({ app, other, world, replace });
  });
}

describe.for([2, 5])('after two shards are replaced by %i', (shards) => {
  test('near caches are emptied, and watches and listeners get resync', () =>
    replacing(shards, async ({ app, other, world, replace }) => {
      const [rows, otherRows] = [app.namespace('rows', { near: true }), other.namespace('rows')];
      for (const key of KEYS) await Promise.all([rows.set(key, 'old'), otherRows.set(key, 'new')]);
      await other.setMany(Array.from({ length: 200 }, (_, i) => [`filler:${i}`, '']));
      const read = async (): Promise<Set<unknown>> =>
        new Set(await Promise.all(KEYS.map((key) => rows.get(key))));
      await read();
      await world.sleep(1500);
      expect(await read()).toEqual(new Set(['old']));
      const watch = app.watch({ prefix: 'rows:' });
      const events = all(watch);
      await watch.ready();
      const resyncs: unknown[] = [];
      app.on('resync', (event) => resyncs.push(event));

      replace();
      await world.sleep(1500);
      expect([await read(), resyncs.length]).toEqual([new Set(['new']), 1]);
      await watch.ready();
      for (const key of KEYS) await otherRows.set(key, 'newer');
      await world.sleep(1100);
      expect(await read()).toEqual(new Set(['newer']));
      watch.close();
      const seen = await events;
      expect(seen.map(({ type }) => type)).toEqual([
        ...Array(shards).fill('resync'),
        ...KEYS.map(() => 'set'),
      ]);

      // The first event's position doesn't refer to the old cluster.
      const resumed = other.watch({ prefix: 'none:', from: (seen[0] as WatchEvent).position });
      await resumed.ready();
      expect(resumed.pendingCount).toBe(shards - 1);
    }));

  test('an invalidation that was called before the client noticed the replacement reaches all new shards', () =>
    replacing(shards, async ({ app, other, world, replace }) => {
      const sessions = other.namespace('sessions', { tags: ['user:ada'] });
      await Promise.all(KEYS.map((key) => sessions.set(key, 'logged in')));
      replace();
      await world.sleep(5);
      await app.invalidateTag('user:ada');
      expect(new Set(await Promise.all(KEYS.map((key) => sessions.get(key))))).toEqual(new Set([undefined]));
    }));
});

test('versions of the old cluster are not used in the new one', () =>
  replacing(2, async ({ app, other, world, replace }) => {
    // The same writes give a key the same version in both clusters.
    const versions = [await app.set('{a}n', 1), await other.set('{a}n', 100)];
    expect(versions[0]).toEqual(versions[1]);
    const slow = gate();
    const updated = app.update<number>('{a}n', (n) => slow.promise.then(() => (n ?? 0) + 1));
    const loaded = app.getOrLoad('loaded', () => slow.promise.then(() => 'value'));
    const lock = await app.lock('lock');
    await world.sleep(100);
    replace();
    await world.sleep(5);
    await expect(app.compareAndSet('{a}n', versions[0]?.version ?? 0, 0)).rejects.toThrow('was replaced');
    expect([lock.isHeld, await lock.release()]).toEqual([false, false]);
    slow.open();
    expect([await updated, await loaded, await other.has('loaded')]).toEqual([101, 'value', false]);
  }));

test('a write that the old cluster may have applied is not repeated in the new one', () =>
  replacing(2, async ({ app, other, world, replace }) => {
    await app.increment('n');
    for (const machine of world.cluster.machines) world.cluster.pause(machine);
    const write = app.increment('n');
    await world.sleep(20);
    replace();
    await expect(write).rejects.toMatchObject({ code: 'OUTCOME_UNKNOWN' });
    expect(await other.has('n')).toBe(false);
  }));

test('a client stays with its cluster when another one takes the address of a single node', () =>
  replacing(2, async ({ app, other, replace }) => {
    app.on('resync', () => expect.unreachable());
    replace(1);
    for (const key of KEYS) await app.set(`k${key}`, 'value');
    expect([(await all(app.scan())).length, await all(other.scan())]).toEqual([KEYS.length, []]);
  }));

test('a client that copies a cluster fails instead of switching', () =>
  replacing(2, async ({ app, world, replace }) => {
    const bulk = new BulkClient(app);
    const watched = expect(all(app.watch())).rejects.toMatchObject({ code: 'WRONG_CLUSTER' });
    await world.sleep(100);
    replace();
    await expect(bulk.read(0, [Buffer.from('a')])).rejects.toMatchObject({ code: 'WRONG_CLUSTER' });
    await watched;
  }));
