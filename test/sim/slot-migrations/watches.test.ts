/** Change feed readers while shards split and merge: watches, near caches, messages to Redis clients, and `follow`. */
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { expect, onTestFinished, test } from 'vitest';

import { encodeUtf8, must, slotOfKey } from '../../../src/foundation/base/index.js';
import type { CacheClient, Watch } from '../../../src/client/index.js';
import { WATCH_RESPONSE } from '../../../src/foundation/cache-codec/index.js';
import { isPlanFinished } from '../../../src/cluster/meta/index.js';
import type { AdminRequest } from '../../../src/foundation/ports/index.js';
import { stateOf } from '../../support/clients/cluster-keys.js';
import { seedsToPlay } from '../../support/runner/run-length.js';
import { encodeRequest, RespReplies } from '../clients/resp-replies.js';
import { CacheWorld, playing } from '../worlds/cache-world.js';
import { FollowingWorld } from '../worlds/following-world.js';
import { merging, movingSlots, splitting } from './requests.js';

const KEYS = Array.from({ length: 6 }, (_, i) => `k${i}`);
/** Identifies a key that moves when the only shard splits. */
const MOVING = must(
  KEYS.find((key) => slotOfKey(encodeUtf8(key)) >= 8192),
  'a key',
);

/** Unlike the world's own method, this lets promise-based clients run during the slot migration. */
async function slotMigration(
  world: CacheWorld,
  adminRequest: AdminRequest,
  meanwhile?: () => Promise<void>,
): Promise<void> {
  const id = world.beginSlotMigration(adminRequest);
  await meanwhile?.();
  while (!isPlanFinished(must(world.plan(id), 'plan'))) await world.sleep(50);
  expect(world.plan(id)?.state).toBe('done');
}

/** Collects the events received so far, formatted as `key version` or as their type, and groups them by key. */
async function eventsOf(watch: Watch): Promise<string[]> {
  await watch.ready({ deadline: '60s' });
  const iterator = watch[Symbol.asyncIterator]();
  const events: string[] = [];
  while (watch.pendingCount > 0) {
    const { value, done } = await iterator.next();
    if (done !== true) events.push('key' in value ? `${value.key} ${value.version}` : value.type);
  }
  return byKey(events);
}

const byKey = (list: string[]): string[] => list.sort((a, b) => a.slice(0, 2).localeCompare(b.slice(0, 2)));

async function positionOf(cache: CacheClient, options: { prefix?: string; key?: string }): Promise<string> {
  const watch = cache.watch(options);
  await watch.ready();
  watch.close();
  return watch.position;
}

test.for(Array.from({ length: seedsToPlay(2, 30) }, (_, i) => i + 1))(
  'open and resumed watches get each event once and in order, while leaders are killed, seed %i',
  (seed) =>
    playing(
      async (cache, world) => {
        const { prng, cluster } = world;
        const writer = await world.connect({ deadline: '60s' });
        const filters = [{ prefix: 'k' }, { key: MOVING }];
        const positions = await Promise.all(filters.map((filter) => positionOf(cache, filter)));
        const open = filters.map((filter) => cache.watch(filter));
        for (const watch of open) await watch.ready();
        const written: string[] = [];
        let isOver = false;
        const writers = KEYS.map(async (key) => {
          for (; !isOver; await world.sleep(prng.below(200)))
            written.push(`${key} ${(await writer.set(key, '1')).version}`);
        });
        const wishes = [
          splitting(1, 8192),
          splitting(2, 12_000),
          movingSlots(3000, 8191, 2),
          merging(3, 2),
          merging(1, 3),
        ];
        for (const adminRequest of wishes) {
          await slotMigration(world, adminRequest, async () => {
            await world.sleep(prng.below(600));
            const machine = prng.pick(cluster.machines);
            cluster.crash(machine, 'kill');
            await world.sleep(prng.below(1500));
            cluster.start(machine);
          });
          await world.sleep(1000);
        }
        isOver = true;
        await Promise.all(writers);
        const resumed = filters.map((filter, i) => cache.watch({ ...filter, from: positions[i] }));
        const ofKey = written.filter((event) => event.startsWith(MOVING));
        expect(ofKey.length).toBeGreaterThan(30);
        for (const watches of [open, resumed]) {
          expect(await Promise.all(watches.map(eventsOf))).toEqual([byKey(written), ofKey]);
          // The position covers only the remaining shard.
          expect(watches.map(({ position }) => position.split('_').length)).toEqual([3, 3]);
        }
      },
      // Without checkpoints, a restarted replica has its whole feed again.
      { shards: 1, seed, checkpointEntries: 100_000 },
    )(),
);

test(
  'a watch gets resync only if a shard was retired before the watch had read all of its events',
  playing(
    async (cache, world) => {
      world.set('internal.retireAfterMs', '3000');
      const from = await positionOf(cache, { key: MOVING });
      const open = cache.watch({ key: MOVING });
      await open.ready();
      await slotMigration(world, splitting(1, 8192));
      const { version } = await cache.set(MOVING, 'in shard 2');
      const inShard2 = await positionOf(cache, { key: MOVING });
      await slotMigration(world, merging(1, 2));
      while (world.cluster.shardIds.length > 1) await world.sleep(500);
      const last = `${MOVING} ${(await cache.set(MOVING, 'back')).version}`;
      expect(await eventsOf(open)).toEqual([`${MOVING} ${version}`, last]);
      for (const position of [from, inShard2])
        expect(await eventsOf(cache.watch({ key: MOVING, from: position }))).toEqual(['resync']);
    },
    { shards: 1 },
  ),
);

test(
  'a near cache keeps its staleness bound even if it never learns of the new shard and its watch stalls',
  playing(
    async (other, world) => {
      const transport = world.network.cacheTransport(world.loop.owner());
      const [watchShardMap, openWatch] = [
        transport.watchShardMap.bind(transport),
        transport.openWatch.bind(transport),
      ];
      let isMapFrozen = false;
      transport.watchShardMap = (address, handler) =>
        watchShardMap(address, {
          ...handler,
          onMessage: (bytes) => void (isMapFrozen || handler.onMessage(bytes)),
        });
      transport.openWatch = (address, handler) =>
        openWatch(address, {
          ...handler,
          onMessage(bytes) {
            const shards = WATCH_RESPONSE.decode(bytes).shards.filter(({ shard }) => shard === 1);
            handler.onMessage(WATCH_RESPONSE.encode({ shards }));
          },
        });
      const rows = (await world.connect({}, { transport })).namespace('rows', { near: true, maxStale: '1s' });
      const id = `{${MOVING}}`;
      await other.namespace('rows').set(id, 'old');
      for (let i = 0; i < 3; i++) await rows.get(id).then(() => world.sleep(1500));
      expect(await rows.getEntry(id)).toMatchObject({ source: 'near' });
      isMapFrozen = true;
      await slotMigration(world, splitting(1, 8192));
      await other.namespace('rows').set(id, 'new');
      await world.sleep(1000);
      const read = rows.get(id);
      isMapFrozen = false;
      expect(await read).toBe('new');
      // The previous read began with the old map.
      await other.namespace('rows').set(id, 'newer');
      await world.sleep(1000);
      expect(await rows.get(id)).toBe('newer');
    },
    { shards: 1 },
  ),
);

test('Redis clients are notified of each write, and of nothing else', () => {
  const world = new CacheWorld({ shards: 1 });
  world.set('notify.keyspaceEvents', 'EA');
  world.fill('k', KEYS.length);
  const replies = new RespReplies();
  const pushes: string[] = [];
  const stream = world.network.connectStream(world.loop.owner(), world.cluster.addresses[1] ?? '', {
    onData(bytes) {
      for (const reply of replies.push(bytes))
        if (reply.kind === 'push')
          pushes.push(
            JSON.stringify(reply)
              .match(/invalidate|__:\w+|k\d/g)
              ?.join(' ') ?? '',
          );
    },
    onDrain: () => undefined,
    onClose: () => undefined,
  });
  for (const line of ['HELLO 3', 'CLIENT TRACKING on BCAST', 'PSUBSCRIBE __keyevent*'])
    stream.write(encodeRequest(line.split(' ')));
  world.run(1000);
  pushes.length = 0;
  for (const adminRequest of [splitting(1, 8192), merging(2, 1)]) {
    world.finish(world.beginSlotMigration(adminRequest));
    world.ask(['SET', MOVING, 'new']);
    world.run(2000);
    expect(pushes.splice(0).sort()).toEqual([`__:set ${MOVING}`, `invalidate ${MOVING}`]);
  }
});

test('a follower stays in sync while both clusters split and merge, and recopies only what overlaps a slot migration', () => {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-follow-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const world = new FollowingWorld(1);
  return world.play(async (source, target) => {
    const write = (prefix: string, value: string | null): Promise<void> =>
      world.write(
        source,
        Array.from({ length: 40 }, (_, i) => stateOf(`${prefix}${i}`, value, i % 2)),
      );
    const untilEqual = (): Promise<void> =>
      world.until(async () => isDeepStrictEqual(await world.keysOf(target), await world.keysOf(source)));
    const follow = () => world.start(`follow source:1 --state-file ${path.join(directory, 'state')}`);
    await Promise.all([write('old', '1'), write('gone', '1')]);
    let follower = follow();
    await slotMigration(world.source, splitting(1), () => write('a', '1'));
    await world.until(() => follower.notes.some((note) => note.startsWith('the copy is complete')));
    const version = (await target.getEntry('old0'))?.version;
    await slotMigration(world.target, splitting(2), () => write('b', '1'));
    await world.target.sleep(3000);
    follower.kill();

    await write('a', '2');
    await slotMigration(world.source, merging(3, 2), () => write('gone', null));
    await slotMigration(world.source, splitting(3), () => write('a', '3'));
    follower = follow();
    await slotMigration(world.target, merging(2, 1), () => write('b', '2'));
    await untilEqual();
    expect((await target.getEntry('old0'))?.version).toBe(version);

    // The flush's events are in a shard that no longer exists when the follower reads them.
    follower.kill();
    await source.clear({ locks: true });
    await slotMigration(world.source, merging(1, 4), () => write('c', '1'));
    follow();
    await untilEqual();
  });
});
