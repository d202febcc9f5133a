/** What a client sees when a shard loses acknowledged writes (docs/design/time.md#rewinds). */
import { expect, test } from 'vitest';

import type { CacheClient, WatchEvent } from '../../../src/client/index.js';
import { CacheWorld } from '../worlds/cache-world.js';

const SHARD = 1;

/** Runs `writeLost`, and then makes the shard lose those writes. */
type Rewind = (world: CacheWorld, writeLost: () => Promise<void>) => Promise<void>;

const recoverFromLaggingReplica: Rewind = async (world, writeLost) => {
  const { replicas } = world.shard(SHARD);
  const lagging = replicas.find(({ node }) => node !== world.leaderOf(SHARD).nodeId);
  const machine = world.machineOf(lagging?.node ?? 0);
  world.cluster.crash(machine, 'kill');
  await writeLost();
  world.loop.afterEvent = () => undefined;
  for (const other of replicas)
    if (other !== lagging) world.cluster.crash(world.machineOf(other.node), 'power');
  world.cluster.start(machine);
  await world.sleep(3000);
  const recover = { action: 'recover', group: SHARD, replica: lagging?.replica ?? 0 } as const;
  expect(world.manage(recover)).toMatchObject({ plan: { kind: 'recover' } });
};

const losePower: Rewind = async (world, writeLost) => {
  const { cluster } = world;
  // A graceful restart syncs the earlier writes.
  for (const machine of cluster.machines) {
    await new Promise<void>((resolve) => cluster.stop(machine, resolve));
    cluster.start(machine);
    await world.sleep(2000);
  }
  await writeLost();
  world.loop.afterEvent = () => undefined;
  for (const machine of cluster.machines) cluster.crash(machine, 'power');
  for (const machine of cluster.machines) cluster.start(machine);
};

async function nextToken(cache: CacheClient): Promise<number> {
  const lock = await cache.lock('tokens', { ttl: '1s', wait: '30s' });
  await lock.release();
  return lock.token;
}

test.each([
  ['`shard recover` from a lagging replica', recoverFromLaggingReplica, { nodes: 7, seed: 3 }],
  ['a power loss on all nodes without fsync', losePower, { sync: false, seed: 1 }],
])('%s: versions and tokens increase, and clients are told', (_name, rewind, options) => {
  const world = new CacheWorld({ shards: 1, ...options });
  return world.play(async () => {
    const cache = await world.connect({ deadline: '20s' });
    const resyncs: (number | undefined)[] = [];
    cache.on('resync', ({ shard }) => resyncs.push(shard));
    const near = cache.namespace<string>('near', { near: true });
    const watch = cache.watch({ prefix: 'balance' });
    const events: WatchEvent['type'][] = [];
    void (async () => {
      for await (const { type } of watch) events.push(type);
    })();
    await watch.ready();
    const keptLock = await cache.lock('kept', { ttl: '5m' });
    await near.set('a', 'kept');
    await world.sleep(1000);

    let [lostLock, lostToken, lostVersion] = [keptLock, 0, 0];
    await rewind(world, async () => {
      for (let i = 0; i < 20; i++) lostToken = await nextToken(cache);
      await near.set('a', 'lost');
      expect(await near.get('a')).toBe('lost');
      lostLock = await cache.lock('lost', { ttl: '5m' });
      lostVersion = (await cache.set('balance', 'lost')).version;
      expect(resyncs).toEqual([]);
    });
    await world.sleep(10_000);

    expect(await cache.get('balance')).toBeUndefined();
    expect(resyncs).toEqual([SHARD]);
    expect(events).toContain('resync');
    expect(await near.get('a')).toBe('kept');
    expect([keptLock.isHeld, lostLock.isHeld]).toEqual([true, false]);
    expect((await cache.set('balance', 'new')).version).toBeGreaterThan(lostVersion);
    expect(await cache.compareAndSet('balance', lostVersion, 'stale')).toMatchObject({ applied: false });
    expect(await nextToken(cache)).toBeGreaterThan(lostToken);
    await cache.close();
  });
});
