/** Client behavior while the cluster is unavailable, on real nodes in simulated time. */
import { expect, onTestFinished, test, vi } from 'vitest';
import { DECISIONS, type Decision } from '../../../src/replication/shard-replica/memory/decide.js';
import { WriteAdmission } from '../../../src/replication/shard-replica/memory/write-admission.js';
import { CacheWorld, playing } from '../worlds/cache-world.js';

const KEYS = ['a', 'b', 'c', 'd', 'e', 'f'];

test.for([0, 1])(
  'with %i of three nodes, only the first call waits for its deadline, and calls recover automatically',
  (left) =>
    playing(async (_, world) => {
      const lines: string[] = [];
      const logger = { info: (line: string) => lines.push(line), warn: (line: string) => lines.push(line) };
      const cache = await world.connect({ logger });
      const away = new Set<number>();
      cache.on('unavailable', ({ shard }) => away.add(shard));
      cache.on('available', ({ shard }) => away.delete(shard));
      await cache.set('a', '1');
      const killed = world.killAllBut(left);
      await world.sleep(2000);
      expect(await world.timeOf(cache.get('a'))).toBeGreaterThan(4900);
      for (const key of KEYS) expect(await world.timeOf(cache.set(key, '2'))).toBeLessThan(5);
      await expect(cache.get('b')).rejects.toMatchObject({
        code: 'UNAVAILABLE',
        details: { breaker: 'open' },
      });
      expect(away.size).toBe(4);

      for (const machine of killed) world.cluster.start(machine);
      await world.sleep(6000);
      expect([away.size, await cache.get('a', { as: 'string' })]).toEqual([0, '1']);
      expect(lines.join('\n')).toMatch(/isn't responding[^]*is responding again/);
      expect(lines.length).toBeLessThan(10);
    })(),
);

// The client hears of the new leader only if it moves to the third node, or gets its maps from a node that isn't cut off.
test.for([1, 2, 3, 4, 5, 6])('a leader that is cut off delays the calls only once (seed %i)', (seed) =>
  playing(
    async (cache, world) => {
      await cache.setMany(KEYS.map((key) => [key, '1']));
      world.network.isolate(world.leaderOf(world.shardOfKey('a')).nodeId);
      let delayed = 0;
      for (let i = 0; i < 10; i++) {
        if ((await world.timeOf(cache.set('a', String(i)))) > 500) delayed++;
        await world.sleep(300);
      }
      expect([delayed, await cache.get('a', { as: 'string' })]).toEqual([1, '9']);
    },
    { seed },
  )(),
);

test(
  'a watch does not return to the node that it has just left',
  playing(async (_, world) => {
    const [first] = world.cluster.machines;
    const cache = await world.connect({ endpoints: [first!.settings.grpc] });
    world.network.isolate(first!.nodeId);
    await world.sleep(3000);
    const watches = Array.from({ length: 12 }, () => cache.watch({ key: 'a' }).ready());
    expect(await world.timeOf(Promise.all(watches))).toBeLessThan(2500);
    await Promise.all(watches);
  }),
);

test(
  'a write to a full cluster fails at once, and the calls behind it run',
  playing(
    async (cache, world) => {
      world.set('memory.maxItems', '4');
      await world.sleep(7000);
      const replies = world.ask(...Array.from({ length: 10 }, (_, i) => ['SET', `k${i}`, 'old']));
      expect(replies.at(-1)).toContain('OOM');
      const calls = Promise.allSettled([cache.set('a', '1'), cache.get('a'), cache.set('k0', 'new')]);
      expect(await world.timeOf(calls)).toBeLessThan(500);
      expect(await calls).toMatchObject([
        { reason: { code: 'OUT_OF_MEMORY' } },
        { status: 'fulfilled' },
        { status: 'fulfilled' },
      ]);
      expect(await cache.call('GET', 'k0')).toBe('new');
    },
    { shards: 1, nodes: 1 },
  ),
);

test(
  'a short deadline, full memory or the loss of a leader does not open a breaker',
  playing(async (cache, world) => {
    cache.on('unavailable', () => events.push('unavailable'));
    const events: string[] = [];
    await expect(cache.set('a', '1', { deadline: 1 })).rejects.toThrow();
    world.set('memory.maxItems', '4');
    await world.sleep(3000);
    world.cluster.crash(world.leaderOf(world.shardOfKey('a')), 'power');
    await cache.set('a', '1');
    await world.sleep(10_000);
    const keys = Array.from({ length: 100 }, (_, i) => `k${i}`);
    await expect(
      cache.setMany(
        keys.map((key) => [key, '1']),
        { deadline: '8s' },
      ),
    ).rejects.toMatchObject({ code: 'OUT_OF_MEMORY' });
    expect(events).toEqual([]);

    // The call doesn't wait for free memory just to store a loader's value.
    const loaded = cache.getOrLoad('loaded', () => 'value');
    expect(await world.timeOf(loaded)).toBeLessThan(2500);
    expect(await loaded).toBe('value');
  }),
);

/** For the next `forMs`, makes the writes to the key's shard wait as they do for evictions, and fail after `waitMs`. */
async function slowEvictions(world: CacheWorld, key: string, forMs: number, waitMs = 3000): Promise<void> {
  world.set('memory.maxItems', '1000');
  await world.sleep(3000);
  interface Admission {
    readonly replica: { readonly group: number };
    readonly estimator: { readonly need: { readonly checksItself: boolean; readonly waitedMs: number } };
    admitAll(this: Admission): boolean;
    decideOn(this: Admission): Decision;
  }
  const prototype = WriteAdmission.prototype as unknown as Admission;
  const [shard, endMs] = [world.shardOfKey(key), world.loop.now() + forMs];
  onTestFinished(() => void vi.restoreAllMocks());
  vi.spyOn(prototype, 'admitAll').mockReturnValue(false);
  vi.spyOn(prototype, 'decideOn').mockImplementation(function (this: Admission) {
    if (this.replica.group !== shard || world.loop.now() >= endMs) return DECISIONS.fits;
    if (this.estimator.need.waitedMs < waitMs) return DECISIONS.evictions;
    return this.estimator.need.checksItself ? DECISIONS.scriptChecksItself : DECISIONS.tooSlow;
  });
}

test.for([
  { slow: 'a', waitMs: 3000 },
  { slow: 'a', waitMs: 0 },
  { slow: 'quorate:tag:t', waitMs: 3000 },
])('getOrLoad calls its loader if writes to $slow wait $waitMs ms in vain', ({ slow, waitMs }) =>
  playing(async (cache, world) => {
    await slowEvictions(world, slow, Infinity, waitMs);
    const errors: unknown[] = [];
    cache.on('notStored', ({ error }) => errors.push(error));
    expect(await cache.getOrLoad('a', () => 'value', { tags: ['t'] })).toBe('value');
    expect(errors).toMatchObject([{ code: waitMs === 0 ? 'OVERLOADED' : 'NOT_APPLIED' }]);
  })(),
);

test(
  'a short overload does not keep getOrLoad from storing its value',
  playing(async (cache, world) => {
    await slowEvictions(world, 'a', 300, 0);
    await cache.getOrLoad('a', () => 'first');
    expect(await cache.getOrLoad('a', () => 'second')).toBe('first');
  }),
);

test(
  "a write with tags is retried until its deadline, unlike a loader's",
  playing(async (cache, world) => {
    await slowEvictions(world, 'quorate:tag:t', 3500);
    const rows = cache.namespace('rows', { tags: ['t'] });
    await rows.set('a', 1);
    expect(await rows.get('a')).toBe(1);
  }),
);

// The other shard's lock is resolved as abandoned during the wait, which aborts the attempt.
test.for([
  { slow: 'a', forMs: 2500 },
  { slow: 'b', forMs: 2500 },
  { slow: 'a', forMs: 3500 },
  { slow: 'b', forMs: 3500 },
])('a cross-shard transaction runs once after evictions delay $slow by $forMs ms', ({ slow, forMs }) =>
  playing(async (cache, world) => {
    expect(world.shardOfKey('a')).not.toBe(world.shardOfKey('b'));
    await slowEvictions(world, slow, forMs);
    const script = "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])";
    const done = cache.call('EVAL', script, 2, 'a', 'b');
    expect(await world.timeOf(done)).toBeGreaterThan(forMs - 100);
    expect(await done).toBe(1);
    expect(await cache.getMany(['a', 'b'], { as: 'string' })).toEqual(['1', '1']);
  })(),
);

test(
  'a replica without a majority serves reads that allow any staleness, even behind a pending write',
  playing(async (cache, world) => {
    await cache.setMany(KEYS.map((key) => [key, key]));
    await cache.set('short', '1', { ttl: '2s' });
    await world.sleep(500);
    world.killAllBut(1);
    await world.sleep(3000);
    const writes = Promise.allSettled(KEYS.map((key) => cache.set(key, 'lost')));
    await world.sleep(100);
    const anyAge = { consistency: 'stale', maxStaleness: 'any', as: 'string', deadline: '1s' } as const;
    expect(await cache.getMany([...KEYS, 'short'], anyAge)).toEqual([...KEYS, undefined]);
    await writes;
  }),
);

test(
  'a namespace throws, misses or returns stale copies, as configured',
  playing(async (cache, world) => {
    const rows = cache.namespace('rows', { near: true, tags: ['t'] });
    await Promise.all([rows.set('near', 1), rows.set('far', 2)]);
    await rows.get('near');
    await world.sleep(500);
    world.killAllBut(1);
    await world.sleep(2000);
    const [miss, stale] = [{ onUnavailable: 'miss' }, { onUnavailable: 'stale' }] as const;
    await expect(rows.get('near')).rejects.toMatchObject({ code: 'DEADLINE_EXCEEDED' });
    await expect(rows.getOrLoad('near', () => 0)).rejects.toMatchObject({ code: 'UNAVAILABLE' });
    expect([await rows.get('near', miss), await rows.getOrLoad('near', () => 'loaded', miss)]).toEqual([
      undefined,
      'loaded',
    ]);
    expect(await rows.getEntry('far', stale)).toMatchObject({
      value: 2,
      source: 'replica',
      stalenessMs: Infinity,
    });
    expect([
      await rows.getOrLoad('far', () => 0, stale),
      await rows.getOrLoad('new', () => 3, stale),
    ]).toEqual([2, 3]);

    world.cluster.crash(world.cluster.machines[0]!, 'kill');
    await world.sleep(1000);
    const entry = rows.getEntry('near', stale);
    expect(await world.timeOf(entry)).toBeLessThan(5);
    expect(await entry).toMatchObject({
      value: 1,
      source: 'near',
      stalenessMs: expect.toSatisfy((ms) => ms > 8000),
    });
    expect(await rows.get('far', stale)).toBeUndefined();
    await expect(rows.set('near', 5)).rejects.toMatchObject({ code: 'UNAVAILABLE' });
  }),
);

test.for(['miss', 'stale'] as const)(
  'with %s a read-only cluster lets a loader run, and stores nothing',
  (onUnavailable) =>
    playing(async (cache, world) => {
      const rows = cache.namespace('rows', { onUnavailable, tags: ['t'] });
      await rows.set('old', 'old', { ttl: '1s', staleIfError: '1h' });
      world.set('readOnly', 'maintenance');
      await world.sleep(3000);
      const events: unknown[] = [];
      cache.on('notStored', ({ error }) => events.push(error));
      for (const key of ['old', 'absent']) expect(await rows.getOrLoad(key, () => 'loaded')).toBe('loaded');
      expect(events).toMatchObject(Array(2).fill({ code: 'READ_ONLY' }));
      expect(await cache.has('rows:absent')).toBe(false);
    })(),
);

test('a lazy client can be created before its cluster, and its calls wait for the cluster', async () => {
  const world = new CacheWorld();
  await world.play(async () => {
    const killed = world.killAllBut(0);
    const cache = await world.connect({ lazy: true });
    const events: string[] = [];
    for (const name of ['connected', 'disconnected'] as const) cache.on(name, () => events.push(name));
    const watch = cache.watch({ key: 'k' });
    await expect(cache.get('k')).rejects.toMatchObject({
      code: 'DEADLINE_EXCEEDED',
      cause: { message: expect.stringContaining('the stream broke') },
    });
    await expect(cache.get('k')).rejects.toThrow(/the cluster isn't responding \(.*: .+\)/);
    await expect(cache.clear({ locks: true })).rejects.toThrow('no cluster was found');

    for (const machine of killed) world.cluster.start(machine);
    await watch.ready({ deadline: '30s' });
    await cache.namespace('rows').set(1, 1, { tags: ['t'] });
    expect(events).toEqual(['disconnected', 'connected']);
  });
});

test(
  'even during an outage, a caller does not get the value of a loader that started before its call',
  playing(async (cache, world) => {
    const rows = cache.namespace('rows', { onUnavailable: 'miss' });
    world.killAllBut(0);
    await rows.get(1);
    const first = rows.getOrLoad(1, () => world.sleep(1000).then(() => 'old'));
    await world.sleep(500);
    expect(await Promise.all([first, rows.getOrLoad(1, () => 'new')])).toEqual(['old', 'new']);
  }),
);

test(
  'a logger that throws does not affect calls',
  playing(async (_, world) => {
    const log = (): never => expect.unreachable('the disk of the log is full');
    const cache = await world.connect({ logger: { info: () => undefined, warn: log } });
    await cache.set('rows:k', 'not JSON');
    const rows = cache.namespace('rows', { codec: 'json', onUnreadable: 'miss' });
    expect(await rows.getOrLoad('k', () => 'value')).toBe('value');
  }),
);
