/** Calls that wait for elements, from the SDK and over HTTP, on real nodes in simulated time. */
import { expect, test } from 'vitest';
import { REDELIVER_AFTER_MS } from '../../../src/replication/shard-replica/background/redelivery.js';
import { seedsToPlay } from '../../support/runner/run-length.js';
import { CacheWorld, playing } from '../worlds/cache-world.js';
import { HttpWorld } from '../worlds/http-world.js';

const FOREVER = { wait: Infinity };

test(
  'BL10 a caller that pushes and then pops queues behind the call that waits',
  playing(async (cache, world) => {
    const permits = cache.list('permits');
    for (let round = 0; round < 5; round++) {
      const waiting = permits.popLeft(FOREVER);
      await world.sleep(100);
      const [, again] = await Promise.all([permits.pushRight(['token']), permits.popLeft({ wait: 50 })]);
      expect(again).toBeUndefined();
      expect(await waiting).toBe('token');
    }
  }),
);

test(
  'every waiting method outlasts the default deadline, and returns what arrives',
  playing(async (cache, world) => {
    const scored = (member: string, score: number) => ({ member, score });
    const stream = cache.stream('s');
    await stream.createGroup('g');
    const results = Promise.all([
      cache.list('a').popLeft(FOREVER),
      cache.list('b').popRight({ wait: '1m', count: 2 }),
      cache.list('c').move('target', FOREVER),
      cache.sortedSet('d').popMin(FOREVER),
      cache.sortedSet('e').popMax({ ...FOREVER, count: 2 }),
      stream.read('0', FOREVER),
      stream.readGroup('g', 'me', FOREVER),
      cache.call('BLPOP', 'other', 'f', 0),
    ]);
    await world.sleep(12_000);
    expect([cache.pendingCount, await cache.has('a')]).toEqual([8, false]);
    for (const key of ['a', 'b', 'c', 'f']) await cache.list(key).pushRight(['x', 'y', 'z']);
    for (const key of ['d', 'e']) await cache.sortedSet(key).add([scored('x', 1), scored('y', 2)]);
    const entries = [{ id: await stream.add({ f: 'v' }), fields: { f: 'v' } }];
    expect(await results).toEqual([
      ...['x', ['z', 'y'], 'x', scored('x', 1), [scored('y', 2), scored('x', 1)]],
      ...[entries, entries, ['f', 'x']],
    ]);
    expect(await stream.read('0')).toEqual(entries);

    const wait = { wait: 100 };
    const [list, set] = [cache.list('none'), cache.sortedSet('none')];
    expect(
      await Promise.all([
        ...[
          list.popLeft(wait),
          list.move('target', wait),
          set.popMin(wait),
          cache.call('BLPOP', 'none', 0.1),
        ],
        ...[
          list.popLeft({ ...wait, count: 1 }),
          set.popMin({ ...wait, count: 1 }),
          stream.readGroup('g', 'me', wait),
        ],
      ]),
    ).toEqual([undefined, undefined, undefined, null, [], [], []]);
    await expect(list.popLeft({ ...FOREVER, deadline: 100 })).rejects.toMatchObject({
      code: 'DEADLINE_EXCEEDED',
    });
    await expect(cache.list('s').popLeft(FOREVER)).rejects.toMatchObject({ code: 'WRONG_TYPE' });
    await expect(cache.call('BLPOP', 'a', -1)).rejects.toThrow('timeout is negative');
  }),
);

test(
  'a waiting pop comes after earlier calls on its key, and callers are served in order',
  playing(async (cache, world) => {
    const list = cache.list('q');
    await list.pushRight(['old']);
    const [, , popped] = await Promise.all([
      cache.deleteMany(['q']),
      list.pushRight(['new']),
      list.popLeft(FOREVER),
    ]);
    expect(popped).toBe('new');

    const pops = [];
    for (const client of [cache, await world.connect(), cache]) {
      pops.push(client.list('q').popLeft(FOREVER));
      await world.sleep(200);
    }
    for (const [i, pop] of pops.entries()) {
      await list.pushRight([String(i)]);
      expect(await pop).toBe(String(i));
    }
  }),
);

test(
  "a client's waiting pops keep their order if they can't be sent at once",
  playing(async (cache, world) => {
    const jobs = ['a', 'b', 'c', 'd', 'e', 'f'];
    // A new client has no stream yet. The second time, the pops wait for the earlier call on their key.
    const list = (await world.connect()).list('q');
    for (const hasEarlierCall of [false, true]) {
      const earlier = hasEarlierCall ? list.size() : null;
      const abort = new AbortController();
      const aborted = Promise.allSettled([
        list.popLeft({ ...FOREVER, signal: abort.signal }),
        list.popLeft({ ...FOREVER, deadline: 1 }),
      ]);
      const pops = jobs.map(() => list.popLeft(FOREVER));
      abort.abort();
      await Promise.all([earlier, world.sleep(500)]);
      expect(await aborted).toMatchObject([
        { reason: abort.signal.reason as unknown },
        { reason: { code: 'DEADLINE_EXCEEDED' } },
      ]);
      for (const job of jobs) {
        await cache.list('q').pushRight([job]);
        await world.sleep(50);
      }
      expect(await Promise.all(pops)).toEqual(jobs);
    }
  }),
);

test.each(['kill', 'stop', 'pause'] as const)('a wait continues on another node: %s', (fault) =>
  playing(async (cache, world) => {
    const job = cache.list('q').popLeft(FOREVER);
    const timed = world.timeOf(cache.list('{q}2').popLeft({ wait: '20s' }));
    await world.sleep(1000);
    const leader = world.leaderOf(world.shardOfKey('q'));
    if (fault === 'kill') world.cluster.crash(leader, 'kill');
    else if (fault === 'stop') world.cluster.stop(leader, () => undefined);
    else world.cluster.pause(leader);
    await world.sleep(12_000);
    await (await world.connect({ deadline: '30s' })).list('q').pushRight(['x']);
    expect(await job).toBe('x');
    expect(Math.round((await timed) / 1000)).toBe(20);
  })(),
);

test(
  'a pop that is aborted or closed at any moment either returns its element or leaves it in the list',
  playing(async (cache, world) => {
    const list = cache.list('q');
    const outcomes = new Set<string>();
    for (let delayMs = 0; delayMs < 40; delayMs++) {
      const worker = await world.connect();
      const abort = new AbortController();
      const popped = worker
        .list('q')
        .popLeft({ ...FOREVER, signal: abort.signal })
        .catch(() => undefined);
      await world.sleep(100);
      const pushed = list.pushRight(['x']);
      await world.sleep(delayMs);
      if (delayMs % 2 === 0) abort.abort();
      else await worker.close();
      const [job] = await Promise.all([popped, pushed]);
      await world.sleep(200);
      const left = await list.popLeft({ count: 2 });
      expect([job, left]).toEqual(job === undefined ? [undefined, ['x']] : ['x', []]);
      outcomes.add(job ?? 'left');
      await worker.close();
    }
    expect(outcomes).toEqual(new Set(['x', 'left']));
  }),
);

test.each(Array.from({ length: seedsToPlay(2, 10) }, (_, i) => i + 1))(
  'under a redeliver rule, every job is delivered while nodes are killed and calls are aborted (seed %i)',
  async (seed) => {
    const world = new CacheWorld({ seed, shards: 2 });
    world.set('rule:q*', 'redeliver=true');
    await world.play(async () => {
      const producer = await world.connect({ deadline: '1m' });
      const undelivered = new Set<string>();
      const aborts = new Set<AbortController>();
      let isOver = false;
      const work = async (): Promise<void> => {
        const queue = (await world.connect()).list('q');
        while (!isOver) {
          const abort = new AbortController();
          aborts.add(abort);
          try {
            undelivered.delete((await queue.popLeft({ ...FOREVER, signal: abort.signal })) as string);
          } catch (error) {
            if (error !== abort.signal.reason) throw error;
          }
          aborts.delete(abort);
        }
      };
      const workers = Promise.all([work(), work(), work(), work()]);
      await world.sleep(500);
      for (let round = 0; round < 6; round++) {
        const jobs = Array.from({ length: 40 }, (_, i) => `${round}-${i}`);
        for (const job of jobs) undelivered.add(job);
        await producer.list('q').pushRight(jobs);
        for (let i = 0; i < 4; i++) {
          await world.sleep(world.prng.below(10));
          [...aborts][world.prng.below(4)]?.abort();
        }
        const leader = world.leaderOf(world.shardOfKey('q'));
        world.cluster.crash(leader, 'kill');
        await world.sleep(1000);
        world.cluster.start(leader);
        await world.sleep(2500);
      }
      await world.sleep(2 * REDELIVER_AFTER_MS);
      isOver = true;
      for (const abort of aborts) abort.abort();
      await workers;
      expect([...undelivered]).toEqual([]);
    });
  },
);

test('an HTTP pop keeps its element only if the response is written', async () => {
  const world = new HttpWorld(1, 1, 1);
  const begin = async () => {
    const call = world.begin('POST /v1/call', { command: 'BLPOP', args: ['q', '0'] });
    const endMs = world.loop.now() + 6000;
    await world.runUntil(() => world.loop.now() > endMs);
    expect(call.status).toBe(0);
    return call;
  };
  const lengthLater = (): number => {
    world.run(200);
    return world.number('LLEN', 'q');
  };
  (await begin()).leave();
  world.run(10);
  world.ask(['RPUSH', 'q', 'x']);
  expect(lengthLater()).toBe(1);

  for (const isWritten of [false, true]) {
    world.ask(['DEL', 'q']);
    const call = await begin();
    world.ask(['RPUSH', 'q', 'x']);
    await world.runUntil(() => call.status !== 0);
    expect(call.json).toMatchObject({ items: [{ value: 'q' }, { value: 'x' }] });
    call.onWritten?.(isWritten);
    expect(lengthLater()).toBe(isWritten ? 0 : 1);
  }
});
