/** Every kind of stream finds another node within one bound (docs/design/clients.md#reaching-a-node). */
import { describe, expect, test } from 'vitest';

import { must, type QuorateError } from '../../../src/foundation/base/index.js';
import type { CacheClient } from '../../../src/client/index.js';
import type {
  ClientStream,
  ClientStreamHandler,
  ClientTransport,
} from '../../../src/foundation/ports/index.js';
import type { Machine } from '../world/cluster.js';
import { CacheWorld, gate } from '../worlds/cache-world.js';

/** The default deadline. */
const RECOVERY_MS_MAX = 5000;
const OPTIONS = { deadline: '1m', breaker: false } as const;
const HANGING: ClientStream = { write: () => true, close: () => undefined };

/** What happens to the leader's node. */
const FAULTS: Record<string, (world: CacheWorld, machine: Machine) => void> = {
  dies: ({ cluster }, machine) => cluster.crash(machine, 'kill'),
  freezes: ({ cluster }, machine) => cluster.pause(machine),
  'is cut off': ({ network }, machine) => network.isolate(machine.nodeId),
};
/** What becomes of a connection to an advertised address. */
const ADVERTISED = ['reachable', 'refused', 'dropped'] as const;

interface Client {
  readonly cache: CacheClient;
  readonly key: string;
  /** Resolves when a node other than the faulty one sends a map. */
  readonly hasOtherMap: Promise<void>;
}

/** Each opens its stream, and returns what completes after the fault. `direct` is a client that the fault doesn't hinder. */
const STREAMS: Record<string, (client: Client) => Promise<(direct: CacheClient) => Promise<unknown>>> = {
  read: async ({ cache, key }) => (await cache.get(key), () => cache.get(key)),
  write: async ({ cache, key }) => (await cache.set(key, 1), () => cache.set(key, 2)),
  'large write': async ({ cache, key }) => (
    await cache.set(key, 1),
    () => cache.set(key, new Uint8Array(300_000))
  ),
  'shard map': async ({ cache, key, hasOtherMap }) => (
    await cache.get(key),
    () => Promise.all([cache.get(key), hasOtherMap])
  ),
  watch: async ({ cache, key }) => {
    const watch = cache.watch({ key });
    await watch.ready();
    return (direct) => Promise.all([watch[Symbol.asyncIterator]().next(), direct.set(key, 1)]);
  },
  'waiting pop': async ({ cache, key }) => {
    await cache.get(key);
    const popped = cache.list(key).popLeft({ wait: '1m' });
    return async (direct) => {
      await direct.list(key).pushRight(['job']);
      expect(await popped).toBe('job');
    };
  },
};

/** The client starts at `faulty`. Unless the advertised addresses are reachable, it has a second endpoint, at `healthy`. */
async function connect(
  world: CacheWorld,
  advertised: (typeof ADVERTISED)[number],
  faulty: Machine,
  healthy: Machine,
): Promise<Omit<Client, 'key'>> {
  const endpoints = advertised === 'reachable' ? [faulty.settings.grpc] : ['one:7600', 'two:7600'];
  let first = '';
  const resolve = (address: string): string => {
    if (advertised === 'reachable') return address;
    if (!endpoints.includes(address)) return 'nowhere:7600';
    return (address === (first ||= address) ? faulty : healthy).settings.grpc;
  };
  const inner = world.network.cacheTransport(world.loop.owner(), resolve);
  const drops = (address: string): boolean => advertised === 'dropped' && !endpoints.includes(address);
  const otherMap = gate();
  const transport: ClientTransport = {
    openPipeline: (address, handler) => (drops(address) ? HANGING : inner.openPipeline(address, handler)),
    openWatch: (address, handler) => (drops(address) ? HANGING : inner.openWatch(address, handler)),
    watchShardMap: (address, handler) => {
      const onMessage: ClientStreamHandler['onMessage'] = (bytes) => {
        if (resolve(address) !== faulty.settings.grpc) otherMap.open();
        handler.onMessage(bytes);
      };
      return drops(address) ? HANGING : inner.watchShardMap(address, { ...handler, onMessage });
    },
    close: () => inner.close(),
  };
  return {
    cache: await world.connect({ ...OPTIONS, endpoints }, { transport }),
    hasOtherMap: otherMap.promise,
  };
}

describe.each([3, 9, 48])('with %i nodes', (nodes) => {
  test.each(Object.keys(FAULTS))("every stream recovers in time if the leader's node %s", async (fault) => {
    const world = new CacheWorld({ shards: 1, nodes });
    const faulty = world.leaderOf(1);
    const healthy = must(
      world.cluster.machines.findLast((each) => each !== faulty),
      'another node',
    );
    await world.play(async () => {
      const transport = world.network.cacheTransport(world.loop.owner(), () => healthy.settings.grpc);
      const direct = await world.connect({ ...OPTIONS, endpoints: [healthy.settings.grpc] }, { transport });
      // Each case has its own client, so that none learns of the fault from another.
      const cases = await Promise.all(
        ADVERTISED.flatMap((advertised) =>
          Object.entries(STREAMS).map(async ([stream, open]) => {
            const key = `${stream}, ${advertised}`;
            return {
              key,
              finish: await open({ ...(await connect(world, advertised, faulty, healthy)), key }),
            };
          }),
        ),
      );
      await world.sleep(300);
      const beganMs = world.loop.now();
      FAULTS[fault]?.(world, faulty);
      const times = await Promise.all(
        cases.map(({ key, finish }) =>
          finish(direct).then(() => ({ key, ms: Math.round(world.loop.now() - beganMs) })),
        ),
      );
      expect(times.filter(({ ms }) => ms > RECOVERY_MS_MAX)).toEqual([]);
    });
  });
});

test.each(['its advertised address', 'another name'])(
  'a watch leaves a frozen node along with the calls, if it has reached the node by %s',
  (how) => {
    const world = new CacheWorld({ shards: 1 });
    const faulty = world.leaderOf(1);
    const { grpc } = faulty.settings;
    const endpoint = how === 'another name' ? 'alias:7600' : grpc;
    const transport = world.network.cacheTransport(world.loop.owner(), (address) =>
      address === endpoint ? grpc : address,
    );
    return world.play(async () => {
      const cache = await world.connect({ endpoints: [endpoint] }, { transport });
      const watch = cache.watch({ key: 'k' });
      await Promise.all([watch.ready(), cache.get('k')]);
      world.cluster.pause(faulty);
      await cache.set('k', 1);
      expect(await world.timeOf(watch[Symbol.asyncIterator]().next())).toBeLessThan(500);
    });
  },
);

/** The endpoint leads each new stream to the node that `target` returns. The advertised addresses drop packets. */
function connectBalanced(
  world: CacheWorld,
  target: (stream: 'map' | 'other') => Machine,
): Promise<CacheClient> {
  const inner = world.network.cacheTransport(world.loop.owner());
  const transport: ClientTransport = {
    openPipeline: (address, handler) =>
      address === 'lb:443' ? inner.openPipeline(target('other').settings.grpc, handler) : HANGING,
    openWatch: (address, handler) =>
      address === 'lb:443' ? inner.openWatch(target('other').settings.grpc, handler) : HANGING,
    watchShardMap: (address, handler) =>
      address === 'lb:443' ? inner.watchShardMap(target('map').settings.grpc, handler) : HANGING,
    close: () => inner.close(),
  };
  return world.connect({ ...OPTIONS, endpoints: ['lb:443'] }, { transport });
}

describe.each(['freezes', 'is cut off'])('behind a load balancer, if a node %s', (fault) => {
  test('a client that only watches recovers in time, although the node has just answered a probe', () => {
    const world = new CacheWorld({ shards: 1, nodes: 9 });
    let target = world.leaderOf(1);
    return world.play(async () => {
      const writer = await world.connect(OPTIONS);
      const watch = (await connectBalanced(world, () => target)).watch({ key: 'k' });
      await watch.ready();
      FAULTS[fault]?.(world, target);
      target = must(
        world.cluster.machines.find((each) => each !== target),
        'another node',
      );
      const seen = Promise.all([watch[Symbol.asyncIterator]().next(), writer.set('k', 1)]);
      expect(await world.timeOf(seen)).toBeLessThan(RECOVERY_MS_MAX);
    });
  });

  test("calls follow a split, although that node has the client's stream of maps", async () => {
    const world = new CacheWorld({ shards: 1, nodes: 9 });
    const healthy = world.leaderOf(1);
    const faulty = must(
      world.cluster.machines.findLast((each) => each !== healthy),
      'another node',
    );
    // The first new stream goes there too.
    const mapNodes = [faulty, faulty];
    const cache = await world.play(() =>
      connectBalanced(world, (stream) => (stream === 'map' ? (mapNodes.shift() ?? healthy) : healthy)),
    );
    FAULTS[fault]?.(world, faulty);
    world.split(1);
    await world.play(() => Promise.all(Array.from({ length: 20 }, (_, i) => cache.set(`k${i}`, 1))));
  });
});

/** Like nginx, the route stops passing on a stream's data beyond this size. */
const STREAM_BYTES_MAX = 1 << 20;

const PROXIES = [
  ['hangs', 'an endpoint'],
  ['closes', 'an endpoint'],
  ['hangs', 'an advertised address'],
  ['closes', 'an advertised address'],
] as const;

async function connectThroughProxy(
  world: CacheWorld,
  how: (typeof PROXIES)[number][0],
  where: (typeof PROXIES)[number][1],
  route = { bytesMax: STREAM_BYTES_MAX, opened: 0, broken: 0 },
): Promise<CacheClient> {
  const { grpc } = world.leaderOf(1).settings;
  const isEndpoint = where === 'an endpoint';
  const inner = world.network.cacheTransport(world.loop.owner(), (address) =>
    isEndpoint ? (address === 'ingress:443' ? grpc : 'nowhere:7600') : address,
  );
  const transport: ClientTransport = {
    openPipeline: (address, handler) => {
      const onOpen = (): void => (route.opened++, handler.onOpen());
      const stream = inner.openPipeline(address, { ...handler, onOpen });
      let sentBytes = 0;
      let isBroken = false;
      const write = (bytes: Uint8Array): boolean => {
        if (isBroken) return true;
        if ((sentBytes += bytes.length) <= route.bytesMax) return stream.write(bytes);
        isBroken = true;
        route.broken++;
        stream.close();
        if (how === 'closes')
          void world.sleep(1).then(() => handler.onEnd({ code: 'UNAVAILABLE', message: 'reset' }));
        return true;
      };
      return { write, close: () => stream.close() };
    },
    openWatch: (address, handler) => inner.openWatch(address, handler),
    watchShardMap: (address, handler) => inner.watchShardMap(address, handler),
    close: () => inner.close(),
  };
  return world.connect({ endpoints: [isEndpoint ? 'ingress:443' : grpc] }, { transport });
}

describe.each([
  [30, 200_000],
  [8, 700_000],
  [600, 10_000],
])('a burst of %i writes of %i bytes', (count, bytes) => {
  test.each(PROXIES)('passes a proxy whose stream %s at %s', (how, where) => {
    const world = new CacheWorld({ shards: 2 });
    return world.play(async () => {
      const route = { bytesMax: STREAM_BYTES_MAX, opened: 0, broken: 0 };
      const cache = await connectThroughProxy(world, how, where, route);
      const entries = Array.from({ length: count }, (_, i) => [`k${i}`, new Uint8Array(bytes)] as const);
      const burst = cache.setMany(entries);
      const counts: Promise<unknown>[] = [];
      const reads: Promise<unknown>[] = [];
      for (let i = 0; i < 20; i++, await world.sleep(100)) {
        counts.push(cache.increment('count'));
        reads.push(cache.get('other'));
      }
      await Promise.all([burst, ...reads]);
      expect(await Promise.all(counts)).toEqual(counts.map((_, i) => i + 1));
      expect(await cache.get(`k${count - 1}`)).toHaveLength(bytes);
      // Each address has to break one stream to show its limit.
      expect(route.broken).toBeLessThanOrEqual(where === 'an endpoint' ? 1 : world.cluster.machines.length);
    });
  });
});

test('a client stops replacing its streams a minute after one has broken', () => {
  const world = new CacheWorld({ shards: 1 });
  return world.play(async () => {
    const route = { bytesMax: STREAM_BYTES_MAX, opened: 0, broken: 0 };
    const cache = await connectThroughProxy(world, 'closes', 'an endpoint', route);
    const streamsOpenedByWrites = async (): Promise<number> => {
      const { opened } = route;
      for (let i = 0; i < 12; i++) await cache.set('k', new Uint8Array(200_000));
      return route.opened - opened;
    };
    await streamsOpenedByWrites();
    route.bytesMax = Infinity;
    expect(await streamsOpenedByWrites()).toBeGreaterThan(2);
    await world.sleep(60_000);
    await cache.get('k');
    expect(await streamsOpenedByWrites()).toBe(0);
  });
});

test.each(PROXIES)(
  'a write that is too large for a proxy fails alone, if the stream %s at %s',
  (how, where) => {
    const world = new CacheWorld({ shards: 1 });
    return world.play(async () => {
      const cache = await connectThroughProxy(world, how, where);
      await cache.set('fits', new Uint8Array(400_000));
      const large = cache.set('large', new Uint8Array(2_000_000)).catch((error: QuorateError) => error);
      const sameKey = cache.set('large', 'small');
      const counts: Promise<unknown>[] = [];
      const waits: Promise<number>[] = [];
      for (let i = 0; i < 40; i++, await world.sleep(100)) {
        const count = cache.increment('count');
        counts.push(count);
        waits.push(world.timeOf(count), world.timeOf(cache.get('other')));
      }
      expect(await large).toMatchObject({
        code: 'OUTCOME_UNKNOWN',
        message: expect.stringContaining('a proxy may limit the size of requests'),
      });
      expect(await Promise.all(counts)).toEqual(counts.map((_, i) => i + 1));
      await sameKey;
      expect(await cache.get('large')).toBe('small');
      // An advertised address is trusted at first, so there the calls wait for the write's attempts.
      if (where === 'an endpoint') expect(Math.max(...(await Promise.all(waits)))).toBeLessThan(200);
    });
  },
);

test('a large write on trial keeps its order with scripts that use its key without declaring it', () => {
  const world = new CacheWorld({ shards: 1 });
  const { grpc } = world.leaderOf(1).settings;
  const transport = world.network.cacheTransport(world.loop.owner(), (address) =>
    address === 'ingress:443' ? grpc : 'nowhere:7600',
  );
  return world.play(async () => {
    const cache = await world.connect({ endpoints: ['ingress:443'] }, { transport });
    const length = (): Promise<unknown> =>
      cache.eval("return redis.call('STRLEN', 'large')", { keys: ['declared'], readOnly: true });
    const set = (bytes: number): Promise<unknown> => cache.set('large', 'x'.repeat(bytes)).then(() => 'set');
    const [, first] = await Promise.all([set(300_000), length()]);
    expect(first).toBeGreaterThanOrEqual(300_000);
    expect(await Promise.all([length(), set(400_000), length()])).toEqual([
      first,
      'set',
      Number(first) + 100_000,
    ]);
  });
});
