/** `cache.watch` on real nodes in simulated time. A watch reports every change once and in order, or emits `resync`. */
import { expect, test } from 'vitest';
import type { ErrorReason, QuorateError } from '../../../src/foundation/base/index.js';
import type { CacheClient, Watch, WatchEvent } from '../../../src/client/index.js';
import { seedsToPlay } from '../../support/runner/run-length.js';
import { CacheWorld, playing } from '../worlds/cache-world.js';
import { endsOf, GROUP, KEY, move } from '../worlds/witnessed-moves.js';

/** Returns a function that collects the events received so far, without closing the watch. */
function readerOf<T>(watch: Watch<T>): () => Promise<WatchEvent<T>[]> {
  const iterator = watch[Symbol.asyncIterator]();
  return async () => {
    await watch.ready({ deadline: '60s' });
    const events: WatchEvent<T>[] = [];
    while (watch.pendingCount > 0) events.push((await iterator.next()).value as WatchEvent<T>);
    return events;
  };
}

const describeEvent = (event: WatchEvent<unknown>): string =>
  'key' in event ? `${event.type} ${event.key}` : event.type;

async function started(cache: CacheClient, options: { prefix?: string; key?: string; from?: string }) {
  const watch = cache.watch(options);
  await watch.ready();
  return { watch, read: readerOf(watch) };
}

test(
  'reports each change to its keys with the reason and version, and ignores other keys',
  playing(async (cache, world) => {
    await cache.set('a:before', '0');
    const { read } = await started(cache, { prefix: 'a:', key: 'b' });
    const { version } = await cache.set('a:1', '1');
    await cache.setMany([
      ['bb', '1'],
      ['a', '1'],
    ]);
    await cache.touch('a:1', '1h');
    await cache.delete('a:1');
    const events = await read();
    expect(events.map(describeEvent)).toEqual(['set a:1', 'touched a:1', 'deleted a:1']);
    expect(events[0]).toMatchObject({ version, shard: world.shardOfKey('a:1') });

    await cache.set('b', '1', { ttl: '1s' });
    await world.sleep(5000);
    expect((await read()).map(describeEvent)).toEqual(['set b', 'expired b']);
    await cache.clear({ locks: true });
    expect((await read()).map(describeEvent)).toEqual(['cleared', 'cleared', 'cleared', 'cleared']);
  }),
);

test(
  'reports evictions, and ignores other databases until one is swapped with the first',
  playing(
    async (cache, world) => {
      const { read } = await started(cache, {});
      world.ask(['SELECT', '1'], ['SET', 'other', '1'], ['FLUSHDB']);
      expect(await read()).toEqual([]);
      world.ask(['SWAPDB', '0', '1']);
      expect((await read()).map(describeEvent)).toEqual(['resync']);

      world.set('rule:e:*', 'max-memory=64kb evict=lru');
      await world.sleep(3000);
      for (let i = 0; i < 100; i++) await cache.set(`e:${i}`, 'x'.repeat(1000));
      expect((await read()).map(({ type }) => type)).toContain('evicted');
    },
    { shards: 1 },
  ),
);

test(
  'an event arrives without waiting for a probe or a timer',
  playing(async (cache, world) => {
    const { watch } = await started(cache, { prefix: 'k' });
    const events = watch[Symbol.asyncIterator]();
    for (let i = 0; i < 8; i++) {
      await cache.set(`k${i}`, '1');
      expect(await world.timeOf(events.next())).toBeLessThan(50);
      await world.sleep(130);
    }
  }),
);

test(
  'includes values that still exist, in the requested format',
  playing(async (cache) => {
    await cache.set('k', { n: 1 });
    await cache.set('k', { n: 2 });
    await cache.set('k', 'no JSON');
    await cache.set('k', 'x'.repeat(70_000));
    await cache.set('k', { n: 3 });
    const events = await readerOf(cache.watch({ key: 'k', from: 'oldest', as: 'json' }))();
    expect(events.map((event) => 'value' in event && event.value)).toEqual([
      ...Array<undefined>(4),
      { n: 3 },
    ]);
  }),
);

test(
  'resumes after any event, in another process',
  playing(async (cache, world) => {
    const { read } = await started(cache, { prefix: 'k' });
    await cache.setMany(Array.from({ length: 200 }, (_, i) => [`k${i}`, '1']));
    const events = await read();
    const other = await world.connect();
    for (const taken of [1, 77, 199, 200]) {
      const rest = await (
        await started(other, { prefix: 'k', from: events[taken - 1]?.position as string })
      ).read();
      expect(rest.map(describeEvent).sort()).toEqual(events.slice(taken).map(describeEvent).sort());
    }
  }),
);

test(
  'emits resync when its position is too old or from another cluster, and then continues',
  playing(
    async (cache) => {
      const { watch } = await started(cache, { key: 'k' });
      const from = watch.position;
      watch.close();
      for (let i = 0; i < 30; i++) await cache.set('k', i);
      for (const position of [from, from.replace(/^1_./, '1_+')]) {
        const { read } = await started(cache, { key: 'k', from: position });
        expect((await read()).map(describeEvent)).toEqual(['resync']);
        await cache.delete('k');
        await cache.set('k', '1');
        expect((await read()).map(describeEvent)).toEqual(['deleted k', 'set k']);
      }
    },
    { feed: { bytesMax: 4096, eventsMax: 20 } },
  ),
);

test(
  'a watch of quiet keys keeps up with a busy shard',
  playing(
    async (cache) => {
      const { read } = await started(cache, { key: 'quiet' });
      for (let round = 0; round < 20; round++)
        await cache.setMany(Array.from({ length: 200 }, (_, i) => [`k${i}`, '1']));
      await cache.set('quiet', '1');
      expect((await read()).map(describeEvent)).toEqual(['set quiet']);
    },
    { shards: 1, feed: { bytesMax: 65_536, eventsMax: 1500 } },
  ),
);

test(
  'a slow reader buffers a bounded number of events, and gets the rest later',
  playing(
    async (cache, world) => {
      const watch = cache.watch({ as: 'bytes' });
      await watch.ready();
      const value = new Uint8Array(50_000);
      for (let i = 0; i < 250; i++) await cache.set(`k${i}`, value);
      await world.sleep(1000);
      expect(watch.pendingCount).toBeLessThan(175);
      let count = 0;
      for await (const event of watch) {
        expect(describeEvent(event)).toBe(`set k${count}`);
        if (++count === 250) break;
      }
    },
    { shards: 1, nodes: 1 },
  ),
);

test(
  'an idle shard moves without a resync, even for a watch that was closed during the move',
  playing(
    async (cache, world) => {
      await cache.set(KEY, 'before');
      const { read } = await started(cache, { key: KEY });
      const ends = endsOf(world);
      const plan = move(world, ends);
      while (world.plan(plan)?.state !== 'done') await world.sleep(100);
      world.cluster.transfer(world.leaderOf(GROUP), GROUP, ends.to.nodeId);
      await world.sleep(1000);
      await cache.set(KEY, 'after');
      expect((await read()).map(describeEvent)).toEqual([`set ${KEY}`]);
    },
    { nodes: 4 },
  ),
);

test(
  'emits resync when a shard is recovered without its latest changes',
  playing(
    async (cache, world) => {
      const { read } = await started(cache, {});
      const [left, ...others] = world.shard(1).replicas;
      world.network.isolate(left?.node ?? 0);
      await cache.set('lost', '1');
      expect((await read()).map(describeEvent)).toEqual(['set lost']);
      for (const { node } of others) world.cluster.crash(world.machineOf(node), 'power');
      world.network.heal();
      await world.sleep(3000);
      world.manage({ action: 'recover', group: 1, replica: left?.replica ?? 0 });
      expect((await read()).map(describeEvent)).toEqual(['resync']);
    },
    { shards: 1, nodes: 5, seed: 21 },
  ),
);

test.for(Array.from({ length: seedsToPlay(2) }, (_, i) => i + 1))(
  'nothing is missed or repeated while nodes are killed, cut off and paused, seed %i',
  async (seed) => {
    const world = new CacheWorld({ seed, shards: 3 });
    const { cluster, network, prng } = world;
    await world.play(async () => {
      const [writer, watcher] = [await world.connect({ deadline: '60s' }), await world.connect()];
      const { read } = await started(watcher, { prefix: 'k' });
      const written: string[] = [];
      let isOver = false;
      const write = async (key: string): Promise<void> => {
        while (!isOver) {
          written.push(`${key} ${(await writer.set(key, '1')).version}`);
          await world.sleep(prng.below(80));
        }
      };
      const writers = Promise.all(['k1', 'k2', 'k3', 'k4'].map(write));
      for (let fault = 0; fault < 8; fault++) {
        const machine = cluster.machines[prng.below(3)]!;
        [
          () => cluster.crash(machine, 'kill'),
          () => network.isolate(machine.nodeId),
          () => cluster.pause(machine),
        ][fault % 3]?.();
        await world.sleep(500 + prng.below(4500));
        network.heal();
        cluster.resume(machine);
        cluster.start(machine);
        await world.sleep(1000);
      }
      isOver = true;
      await writers;
      const received = (await read()).map(
        (event) => `${'key' in event ? event.key : event.type} ${event.version}`,
      );
      const byKey = (list: string[]): string[] =>
        list.sort((a, b) => a.slice(0, 2).localeCompare(b.slice(0, 2)));
      expect(written.length).toBeGreaterThan(500);
      expect(byKey(received)).toEqual(byKey(written));
    });
  },
);

test(
  'closes with its signal, its loop or its client, and leaves no state on the nodes',
  playing(async (cache, world) => {
    const open = (): number =>
      world.cluster.machines.reduce((sum, { life }) => {
        return (
          sum +
          (life?.metrics
            .list()
            .find(({ name }) => name === 'watches')
            ?.read?.()[0]?.value ?? 0)
        );
      }, 0);
    const controller = new AbortController();
    const watches = [cache.watch({ signal: controller.signal }), cache.watch(), cache.watch()];
    for (const watch of watches) await watch.ready();
    const [aborted, left, closed] = watches.map((watch) => watch[Symbol.asyncIterator]());
    expect(open()).toBe(3);

    controller.abort(new Error('enough'));
    await expect(aborted?.next()).rejects.toThrow('enough');
    await cache.set('k', '1');
    await left?.next();
    await left?.return?.();
    await closed?.next();
    const last = closed?.next();
    await world.sleep(100);
    expect(open()).toBe(1);
    await cache.close();
    expect(await last).toMatchObject({ done: true });
    await world.sleep(100);
    expect(open()).toBe(0);
  }),
);

test(
  'invalid options are rejected immediately, and ready() fails if the cluster is unavailable',
  playing(async (cache, world) => {
    for (const options of [
      { from: 'yesterday' },
      { prefix: 1 },
      { key: [] },
      { as: 'text' },
      { prefixes: 'a' },
    ]) {
      expect(() => cache.watch(options as never)).toThrow(
        expect.objectContaining({ code: 'INVALID_ARGUMENT' }),
      );
    }
    world.killAllBut(1);
    await expect(cache.watch().ready()).rejects.toThrow(/did not become ready within 5000 ms \(.+\)/);
  }),
);

test.for([
  ['UNAVAILABLE UNAVAILABLE UNAVAILABLE UNAUTHENTICATED', 'ready'],
  ['PERMISSION_DENIED UNAVAILABLE '.repeat(4).trim(), 'PERMISSION_DENIED'],
] as const)('fails after repeated rejections, but not after a single rejection: %s', ([failures, outcome]) =>
  playing(async (_, world) => {
    const codes = failures.split(' ') as ErrorReason[];
    const transport = world.network.cacheTransport(world.loop.owner());
    const openWatch = transport.openWatch.bind(transport);
    transport.openWatch = (address, handler) => {
      const code = codes.shift();
      if (code === undefined) return openWatch(address, handler);
      void world.sleep(1).then(() => handler.onEnd({ code, message: 'no' }));
      return { write: () => true, close: () => undefined };
    };
    const ready = (await world.connect({}, { transport })).watch().ready();
    expect(
      await ready.then(
        () => 'ready',
        ({ code }: QuorateError) => code,
      ),
    ).toBe(outcome);
  })(),
);

test('a watch tries every other node each time before it goes back to one', () => {
  const world = new CacheWorld();
  return world.play(async () => {
    const opened = new Map<string, string[]>();
    for (const name of ['a', 'b', 'c', 'd', 'e', 'f']) {
      const transport = world.network.cacheTransport(world.loop.owner());
      const openWatch = transport.openWatch.bind(transport);
      opened.set(name, []);
      transport.openWatch = (address, handler) => (
        opened.get(name)?.push(address),
        openWatch(address, handler)
      );
      await (await world.connect({}, { transport })).watch().ready();
    }
    for (const { nodeId } of world.cluster.machines) world.network.isolate(nodeId);
    await world.sleep(30_000);
    for (const addresses of opened.values()) {
      const round = addresses.slice(0, 3);
      expect(new Set(round).size).toBe(3);
      expect(addresses.slice(3, 9)).toEqual([...round, ...round]);
    }
  });
});

test('a watch returns to its only reachable address after it has tried one other', () => {
  const world = new CacheWorld();
  return world.play(async () => {
    const endpoint = 'balancer:7600';
    const transport = world.network.cacheTransport(world.loop.owner(), (address) =>
      address === endpoint ? world.cluster.machines[0]!.settings.grpc : address,
    );
    const openWatch = transport.openWatch.bind(transport);
    const openPipeline = transport.openPipeline.bind(transport);
    const hanging = { write: () => true, close: () => undefined };
    transport.openPipeline = (address, handler) =>
      address === endpoint ? openPipeline(address, handler) : hanging;
    const opened: string[] = [];
    let breakStream = (): void => undefined;
    transport.openWatch = (address, handler) => {
      opened.push(address);
      if (address !== endpoint) return hanging;
      breakStream = () => handler.onEnd({ code: 'UNAVAILABLE', message: 'connection reset' });
      return openWatch(address, handler);
    };
    const cache = await world.connect({ endpoints: [endpoint] }, { transport });
    const { read } = await started(cache, {});
    breakStream();
    await cache.set('a', 1);
    expect((await read()).map(describeEvent)).toEqual(['set a']);
    expect(opened.map((address) => address === endpoint)).toEqual([true, false, true]);
  });
});

test('a watch reaches a healthy node although its endpoint and another node are unreachable', () => {
  const world = new CacheWorld();
  return world.play(async () => {
    const [endpoint = '', , healthy] = world.cluster.machines.map(({ settings }) => settings.grpc);
    for (let client = 0; client < 16; client++) {
      const transport = world.network.cacheTransport(world.loop.owner());
      const openWatch = transport.openWatch.bind(transport);
      const opened: string[] = [];
      transport.openWatch = (address, handler) => {
        opened.push(address);
        return address === healthy
          ? openWatch(address, handler)
          : { write: () => true, close: () => undefined };
      };
      await started(await world.connect({ endpoints: [endpoint] }, { transport }), {});
      expect(opened).toEqual([...new Set(opened)]);
    }
  });
});

test('a watch tries its second endpoint before it returns to the silent first one', () => {
  const world = new CacheWorld();
  return world.play(async () => {
    const endpoints = ['first:7600', 'second:7600'];
    for (let client = 0; client < 16; client++) {
      const transport = world.network.cacheTransport(
        world.loop.owner(),
        (address) => world.cluster.machines[endpoints.indexOf(address)]?.settings.grpc ?? address,
      );
      const openWatch = transport.openWatch.bind(transport);
      const opened: string[] = [];
      transport.openWatch = (address, handler) => {
        opened.push(address);
        if (!endpoints.includes(address)) return { write: () => true, close: () => undefined };
        return openWatch(
          address,
          address === opened[0] ? { ...handler, onMessage: () => undefined } : handler,
        );
      };
      await started(await world.connect({ endpoints }, { transport }), {});
      expect(opened).toEqual([...new Set(opened)]);
      expect(opened.length).toBeLessThanOrEqual(3);
    }
  });
});
