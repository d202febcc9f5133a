/** What an SDK client's reads wait for, and what they don't (docs/design/requests.md#independent-reads). */
import assert from 'node:assert/strict';

import { must } from '../../../src/foundation/base/index.js';
import type { CacheClient } from '../../../src/client/index.js';
import { askRedis, sendRedis } from '../clients/resp-call.js';
import { CacheWorld } from '../worlds/cache-world.js';

const OPTIONS = { deadline: '1m', breaker: false } as const;
/** Less than `raft.diskStallMs`, so that the leader stays. */
const HANG_MS = 800;

/** No disk begins an operation for `HANG_MS`. Resolves afterward. */
async function hangDisks(world: CacheWorld): Promise<void> {
  const held: (() => void)[] = [];
  for (const { disk } of world.cluster.machines) disk.hold = (_what, resume) => held.push(resume) > 0;
  await world.sleep(HANG_MS);
  for (const { disk } of world.cluster.machines) disk.hold = null;
  for (const resume of held) resume();
}

/** Returns the names of the calls that end while the disks hang, and the results of all of them. */
async function duringHang(
  world: CacheWorld,
  begin: () => Record<string, Promise<unknown>>,
): Promise<{ early: string[]; results: Record<string, unknown> }> {
  const hang = hangDisks(world);
  const ended = new Set<string>();
  const calls = Object.entries(begin()).map(([name, call]) =>
    call.then((result) => (ended.add(name), [name, result] as const)),
  );
  await hang;
  const early = [...ended].sort();
  return { early, results: Object.fromEntries(await Promise.all(calls)) };
}

/** `via` is the node that gets all of the client's calls. */
function inOneShard(
  seed: number,
  via: 'leader' | 'follower',
  scenario: (cache: CacheClient, world: CacheWorld) => Promise<void>,
): Promise<void> {
  const world = new CacheWorld({ seed, shards: 1 });
  const node = world.cluster.machines.find((each) => (each === world.leaderOf(1)) === (via === 'leader'));
  assert.ok(node !== undefined);
  return world.play(async () => {
    const transport = world.network.cacheTransport(world.loop.owner(), () => node.settings.grpc);
    await scenario(await world.connect(OPTIONS, { transport }), world);
  });
}

/** There are more pending writes than a session accepts at once. */
export function readsPassHungWrites(seed: number, via: 'leader' | 'follower' = 'leader'): Promise<void> {
  return inOneShard(seed, via, async (cache, world) => {
    await Promise.all([cache.set('other', 1), cache.set('written', 1), cache.call('HSET', 'hash', 'f', 1)]);
    const { early, results } = await duringHang(world, () => ({
      before: cache.get('written'),
      write: cache.increment('written'),
      command: cache.call('SADD', 'set', 'x'),
      many: Promise.all(Array.from({ length: 1500 }, (_, i) => cache.set(`key${i}`, i))).then(() => 'done'),
      after: cache.get('written'),
      members: cache.call('SCARD', 'set'),
      both: cache.call('MGET', 'shared', 'written'),
      behindRead: cache.get('shared'),
      get: cache.get('other'),
      missing: cache.has('missing'),
      field: cache.call('HGET', 'hash', 'f'),
      stale: cache.get('hash:none', { consistency: 'stale' }),
      later: world.sleep(HANG_MS / 2).then(() => cache.has('hash')),
    }));
    assert.deepEqual(early, ['before', 'field', 'get', 'later', 'missing', 'stale']);
    const { before, after, members, both, get } = results;
    assert.deepEqual([before, after, members, both, get], [1, 2, 1, [null, '2'], 1]);
  });
}

/** The node stops reading a stream that has this much in flight. */
export function readsPassLargeWrite(seed: number): Promise<void> {
  return inOneShard(seed, 'leader', async (cache, world) => {
    await cache.set('other', 1);
    const { early } = await duringHang(world, () => ({
      write: cache.set('large', new Uint8Array(5 << 20)),
      first: world.sleep(100).then(() => cache.get('other')),
      second: world.sleep(600).then(() => cache.get('other')),
    }));
    assert.deepEqual(early, ['first', 'second']);
  });
}

/** A key has expired by the clock, and a read can't say so before an entry with a later time is committed. */
export function readsPassExpiringKey(seed: number, via: 'leader' | 'follower' = 'leader'): Promise<void> {
  return inOneShard(seed, via, async (cache, world) => {
    const second = await world.connect(OPTIONS);
    await Promise.all([cache.set('kept', 1), cache.set('near', 1), second.has('kept')]);
    await cache.set('expiring', 1, { ttl: 100 });
    const soon = (read: () => Promise<unknown>): Promise<unknown> => world.sleep(300).then(read);
    const { early, results } = await duringHang(world, () => ({
      expired: soon(() => cache.call('MGET', 'expiring', 'near')),
      sharesKey: soon(() => cache.get('near')),
      same: soon(() => cache.get('kept')),
      later: soon(() => soon(() => cache.get('kept'))),
      otherClient: soon(() => soon(() => second.get('near'))),
    }));
    assert.deepEqual(
      [early, results['expired']],
      [
        ['later', 'otherClient', 'same'],
        [null, '1'],
      ],
    );
  });
}

/** Unlike an SDK client's reads, a Redis connection's next read follows one that waits for a key to expire. */
export function pipelineFollowsExpiringKey(seed: number, via: 'leader' | 'follower' = 'follower'): void {
  const world = new CacheWorld({ seed, shards: 1 });
  const leader = world.leaderOf(1);
  const node = must(
    world.cluster.machines.find((each) => (each === leader) === (via === 'leader')),
    via,
  );
  askRedis(world, node, ['SET', 'expiring', '1', 'PX', '100']);
  const held: (() => void)[] = [];
  for (const { disk } of world.cluster.machines) disk.hold = (_what, resume) => held.push(resume) > 0;
  world.run(300);
  // This write is in the log before the entry that the first read waits for.
  const write = sendRedis(world, leader, [['MSET', 'first', '1', 'second', '1']]);
  world.run(20);
  const reads = sendRedis(world, node, [
    ['MGET', 'expiring', 'first'],
    ['GET', 'second'],
  ]);
  world.run(100);
  for (const { disk } of world.cluster.machines) disk.hold = null;
  for (const resume of held) resume();
  assert.deepEqual([write(), reads()], [['OK'], ['[(nil) 1]', '1']]);
}

/** A script uses a key that it doesn't declare. */
export function readsKeepOrderWithScripts(seed: number): Promise<void> {
  return inOneShard(seed, 'leader', async (cache, world) => {
    await cache.set('hidden', 0);
    const { early, results } = await duringHang(world, () => ({
      before: cache.get('hidden'),
      script: cache.eval("return redis.call('INCR', 'hidden')", { keys: ['declared'] }),
      after: cache.get('hidden'),
    }));
    assert.deepEqual([early, results], [['before'], { before: 0, script: 1, after: 1 }]);
    const reads = await Promise.all([
      cache.increment('hidden'),
      cache.eval("return redis.call('GET', 'hidden')", { keys: ['declared'], readOnly: true }),
    ]);
    assert.deepEqual(reads, [2, '2']);
    // Once the script has ended, reads are independent again.
    const next = await duringHang(world, () => ({ write: cache.set('other', 1), read: cache.get('hidden') }));
    assert.deepEqual(next.early, ['read']);
  });
}

export function namespaceReadsFollowTagsAndLeases(seed: number): Promise<void> {
  return inOneShard(seed, 'leader', async (cache, world) => {
    const users = cache.namespace<string>('users', { ttl: '1h' });
    await users.set('tagged', 'old', { tags: ['a'] });
    await users.set('other', 'kept', { tags: ['b'] });
    const { early, results } = await duringHang(world, () => ({
      invalidation: cache.invalidateTag('a'),
      tagged: users.get('tagged'),
      other: users.get('other'),
    }));
    assert.deepEqual([early, results['tagged'], results['other']], [['other'], undefined, 'kept']);

    // A loader that fails doesn't wait for the release of its lease. The next one must not find that lease, in either place.
    await cache.invalidateTag('b', { soft: true });
    for (const key of ['missing', 'other']) {
      let failures = 0;
      await users.getOrLoad(key, () => Promise.reject(new Error(`failure ${++failures}`))).catch(String);
      while (failures === 0) await world.sleep(0.1);
      // A call that found the lease would get the holder's failure, or would leave the refresh to the holder.
      await users.getOrLoad(key, () => 'new');
      await world.sleep(1000);
      assert.equal(await users.get(key), 'new', `the load of ${key} found a lease`);
    }
  });
}

/**
 * Two clients increment and read a few counters, without awaiting their calls. In each client's call order, a counter never
 * decreases.
 */
export function unawaitedCallsStayInOrder(seed: number): Promise<void> {
  const world = new CacheWorld({ seed, shards: 2 });
  const { prng } = world;
  const keys = ['{b}1', '{b}2', '{b}3', '{a}1'];
  const run = async (cache: CacheClient, writeShare: number): Promise<void> => {
    const calls: { key: string; isWrite: boolean; count: Promise<unknown> }[] = [];
    for (let i = 0; i < 1500; i++) {
      const [key, other] = [prng.pick(keys), prng.pick(keys.slice(0, 3))];
      const isWrite = prng.chance(writeShare);
      if (isWrite && prng.chance(0.05)) {
        const script = `return redis.call('INCR', '${other}')`;
        calls.push({ key: other, isWrite, count: cache.eval(script, { keys: ['{b}declared'] }) });
      } else if (!isWrite && prng.chance(0.1)) {
        const both = cache.call<string[]>('MGET', '{b}1', other);
        calls.push({ key: other, isWrite, count: both.then(([, count]) => count) });
      } else calls.push({ key, isWrite, count: isWrite ? cache.increment(key) : cache.get(key) });
      if (prng.chance(0.5)) await world.sleep(prng.pick([0.05, 0.3, 1]));
    }
    const latest = new Map<string, number>();
    for (const [i, { key, isWrite, count }] of calls.entries()) {
      const [seen, before] = [Number((await count) ?? 0), latest.get(key) ?? 0];
      assert.ok(seen >= before + Number(isWrite), `call ${i} on ${key} returned ${seen} after ${before}`);
      latest.set(key, seen);
    }
  };
  return world.play(async () => {
    const clients = [await world.connect(OPTIONS), await world.connect(OPTIONS)];
    await Promise.all(clients.map((cache, i) => run(cache, i === 0 ? 0.1 : 0.7)));
  });
}

/** The first write waits for the read, and the second one has no reason to. */
export function writesWaitForEarlierReads(seed: number): Promise<void> {
  return inOneShard(seed, 'leader', async (cache) => {
    for (let round = 0; round < 50; round++) {
      const [read, first, second] = await Promise.all([
        cache.get('a'),
        cache.set('a', round),
        cache.set('b', round),
      ]);
      assert.equal(read, round === 0 ? undefined : round - 1);
      assert.ok(first.version < second.version, 'a write overtook an earlier one on its shard');
    }
  });
}

export const ORDER_SCENARIOS = {
  readsPassHungWrites,
  readsPassLargeWrite,
  readsPassExpiringKey,
  readsKeepOrderWithScripts,
  namespaceReadsFollowTagsAndLeases,
  unawaitedCallsStayInOrder,
  writesWaitForEarlierReads,
};
