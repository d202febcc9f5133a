/** The near cache, on real nodes in simulated time. It serves most reads, and no read is staler than its bound. */
import { describe, expect, test } from 'vitest';
import { encodeUtf8 } from '../../../src/foundation/base/index.js';
import type { ClientPorts } from '../../../src/client/index.js';
import { WATCH_RESPONSE } from '../../../src/foundation/cache-codec/index.js';
import { seedsToPlay } from '../../support/runner/run-length.js';
import { CacheWorld, playing } from '../worlds/cache-world.js';

describe('a near cache', () => {
  test(
    'serves reads locally while nothing changes, and is notified of changes long before its bound',
    playing(async (cache, world) => {
      const other = await world.connect();
      const [rows, otherRows] = [
        cache.namespace('rows', { near: true, maxStale: '5s' }),
        other.namespace('rows'),
      ];
      const changes = {
        set: () => otherRows.set(1, 'new'),
        delete: () => otherRows.delete(1),
        tag: () => other.invalidateTag('t'),
        softTag: () => other.invalidateTag('t', { soft: true }),
        clear: () => other.clear(),
        clearWithLocks: () => other.clear({ locks: true }),
        redis: () => world.ask(['DEL', 'rows:1']),
      };
      for (const [name, change] of Object.entries(changes)) {
        await otherRows.set(1, 'old', { tags: ['t'] });
        await world.sleep(100);
        for (let i = 0; i < 4; i++) await rows.get(1).then(() => world.sleep(4000));
        expect([name, await rows.getEntry(1)]).toMatchObject([name, { value: 'old', source: 'near' }]);
        await change();
        await world.sleep(100);
        expect([name, await rows.get(1)]).toEqual([name, name === 'set' ? 'new' : undefined]);
      }
    }),
  );

  test(
    'reflects local writes immediately, expires values by TTL, and lets a read request a stricter bound',
    playing(async (cache, world) => {
      const rows = cache.namespace<{ n: number[] }>('rows', { near: true, ttl: '3s' });
      for (let n = 0; n < 3; n++) {
        await rows.set(1, { n: [n] });
        expect([await rows.get(1), await rows.getEntry(1)]).toMatchObject([{ n: [n] }, { source: 'near' }]);
      }
      const shared = await rows.get(1);
      expect(() => shared?.n.push(1)).toThrow(TypeError);
      await world.sleep(100);
      expect(await rows.getEntry(1, { maxStale: 0 })).toMatchObject({ source: 'cluster', stalenessMs: 0 });
      await world.sleep(2910);
      expect(await rows.get(1)).toBeUndefined();
    }),
  );

  test.for(['set', 'tag'] as const)(
    'does not keep a value whose read was overtaken by the event of a %s',
    (change) =>
      playing(async (other, world) => {
        const transport = world.network.cacheTransport(world.loop.owner());
        const openPipeline = transport.openPipeline.bind(transport);
        transport.openPipeline = (address, handler) =>
          openPipeline(address, {
            ...handler,
            borrowsMessages: false,
            onMessage: (bytes) => void world.sleep(200).then(() => handler.onMessage(bytes)),
          });
        const rows = (await world.connect({}, { transport })).namespace('rows', { near: true });
        const otherRows = other.namespace('rows', { tags: ['t'] });
        await Promise.all([otherRows.set(1, 'old'), otherRows.set(2, 'starts the watch')]);
        await rows.get(2);
        await world.sleep(500);

        // The response with the value takes 200 ms, and the response with the tag marker takes another 200 ms.
        const read = rows.get(1);
        await world.sleep(300);
        await (change === 'set' ? otherRows.set(1, 'new') : other.invalidateTag('t'));
        expect(await read).toBe('old');
        await world.sleep(2000);
        expect(await rows.get(1)).toBe(change === 'set' ? 'new' : undefined);
      })(),
  );

  test(
    'stays within its size limit, and keeps entries that are in use',
    playing(async (cache) => {
      const rows = cache.namespace('rows', { near: { bytesMax: '20kb' } });
      await rows.set('large', 'x'.repeat(30_000));
      for (let i = 0; i < 100; i++) await rows.set(i, 'x'.repeat(1000));
      for (const key of ['large', ...Array(100).keys()]) {
        await rows.get(key);
        await rows.get(0);
        expect(rows.stats().nearBytes).toBeLessThanOrEqual(20 * 1024);
      }
      expect(rows.stats().nearHits).toBe(101);
      const late = Promise.all([rows.set(0, 'x'), rows.get(0)]);
      rows.close();
      await late;
      expect(rows.stats()).toMatchObject({ nearEntries: 0, nearBytes: 0 });
    }),
  );
});

const MAX_STALE_MS = 300;
const KEYS = 6;

/**
 * One process increments keys, either with a set or in a database whose cached value it then deletes or invalidates.
 * Two other processes read. Returns how many reads got a count that was staler than the bound when the read started.
 */
async function readUnderFaults(
  seed: number,
  portsOf: (world: CacheWorld) => Partial<ClientPorts> = () => ({}),
) {
  const feed = seed % 2 === 0 ? { bytesMax: 4096, eventsMax: 8 } : { bytesMax: 65_536, eventsMax: 1000 };
  const world = new CacheWorld({ seed, shards: 2, feed });
  const { cluster, network, loop, prng } = world;
  return world.play(async () => {
    const writer = await world.connect({ deadline: '60s', breaker: false });
    const readers = [
      await world.connect({ deadline: '1s' }, portsOf(world)),
      await world.connect({ deadline: '1s' }),
    ];
    const database = Array<number>(KEYS).fill(0);
    /** The time at which the change to the next count was acknowledged, by key and count. */
    const replacedAt = database.map((): number[] => []);
    const found = { tooOld: 0, nearHits: 0 };
    let isOver = false;

    const write = async (key: number): Promise<void> => {
      while (!isOver) {
        await world.sleep(prng.below(1500));
        const count = (database[key] = (database[key] as number) + 1);
        const rows = writer.namespace('rows');
        await [() => rows.set(key, count), () => rows.delete(key), () => writer.invalidateTag(`t${key}`)][
          key % 3
        ]?.();
        replacedAt[key]?.push(loop.now());
      }
    };
    const read = async (reader: (typeof readers)[number]): Promise<void> => {
      const rows = reader.namespace<number>('rows', {
        near: true,
        maxStale: MAX_STALE_MS,
        loadTimeout: '200ms',
        ...(reader === readers[1] && { prefetch: () => [...database.keys()] }),
      });
      const load = (key: number): Promise<number> =>
        ((count) => world.sleep(prng.below(60)).then(() => count))(database[key] as number);
      while (!isOver) {
        const [key, calledAt] = [prng.below(KEYS), loop.now()];
        const tags = key % 3 === 2 ? [`t${key}`] : [];
        void rows
          .getOrLoad(key, () => load(key), { tags })
          .then(
            (count) =>
              (found.tooOld += Number(calledAt - (replacedAt[key]?.[count] ?? Infinity) > MAX_STALE_MS)),
            () => undefined,
          );
        await world.sleep(prng.below(20));
      }
      found.nearHits += rows.stats().nearHits;
    };
    const clients = Promise.all([...database.map((_, key) => write(key)), ...readers.map(read)]);

    for (let fault = 0; fault < 10; fault++) {
      const [machine, owner] = [cluster.machines[prng.below(3)]!, world.ownerOf(readers[prng.below(2)]!)];
      [
        () => cluster.crash(machine, 'kill'),
        () => network.isolate(machine.nodeId),
        () => cluster.pause(machine),
        () => network.hideClient(owner),
        () => loop.pause(owner),
      ][fault % 5]?.();
      await world.sleep(200 + prng.below(3000));
      network.heal();
      network.showClient(owner, 0.5);
      loop.resume(owner);
      cluster.resume(machine);
      cluster.start(machine);
      await world.sleep(1000);
    }
    isOver = true;
    await clients;
    return found;
  });
}

describe('while nodes and clients are killed, cut off and paused', () => {
  test.for(Array.from({ length: seedsToPlay(4) }, (_, i) => i + 1))(
    'no read is staler than its bound, seed %i',
    async (seed) => {
      const { tooOld, nearHits } = await readUnderFaults(seed);
      expect(tooOld).toBe(0);
      expect(nearHits).toBeGreaterThan(1500);
    },
  );

  test('the check detects a near cache that misses a change', async () => {
    const lost = String(encodeUtf8('rows:0'));
    const { tooOld } = await readUnderFaults(1, ({ network, loop }) => {
      const transport = network.cacheTransport(loop.owner());
      const openWatch = transport.openWatch.bind(transport);
      transport.openWatch = (address, handler) =>
        openWatch(address, {
          ...handler,
          onMessage(bytes) {
            const shards = WATCH_RESPONSE.decode(bytes).shards.map((changes) => ({
              ...changes,
              events: changes.events.filter(({ key }) => String(key) !== lost),
            }));
            handler.onMessage(WATCH_RESPONSE.encode({ shards }));
          },
        });
      return { transport };
    });
    expect(tooOld).toBeGreaterThan(0);
  });
});
