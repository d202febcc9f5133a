/** What users rely on still holds when a follower serves their reads (docs/design/reads.md#linearizable-reads). */
import { describe, expect, test } from 'vitest';
import { encodeUtf8, must } from '../../../src/foundation/base/index.js';
import { UNARY_REQUESTS } from '../../../src/foundation/cache-codec/index.js';
import type { RpcHandlers, RpcServer } from '../../../src/foundation/ports/index.js';
import { FakeCaller } from '../../support/access.js';
import { show } from '../clients/resp-call.js';
import { Connection } from '../clients/resp-connection.js';
import { FEATURE_SCENARIOS, trackedRead, UNDECLARED } from '../local-reads/feature-scenarios.js';
import { AT_NEIGHBOR, followerOf, FollowerWorld, forwardsOf, STEADY } from '../local-reads/follower-world.js';
import type { CreateSimNode, Machine } from '../world/cluster.js';
import { startSimProxy } from '../world/proxy.js';
import { HttpWorld } from '../worlds/http-world.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';

/** How the nil reply of EXEC is shown. */
const ABORTED = '[]';

describe.each(['quorum', 'lease'] as const)('with reads: %s', (reads) => {
  test('a follower serves Redis clients, also after READONLY and through the proxy', () => {
    const world = new FollowerWorld(reads, 1, { moreListeners: ['7380,routing=moved'] });
    const cluster = world.open(world.follower, 1);
    const proxy = startSimProxy(world, { seeds: [world.follower.settings.resp[0]?.address ?? ''] });
    const proxied = Array.from({ length: 6 }, () => new Connection(world, proxy.address));
    for (const connection of proxied) connection.ask('PING');
    const script = "EVAL_RO return(redis.call('get',KEYS[1])) 1 k";
    // A script's first use stores it.
    for (const connection of [world.atFollower, ...proxied]) connection.ask(script);
    world.prepare('SET k 1');
    expect(cluster.ask('GET k')).toContain('MOVED');
    const all = (): number => world.cluster.machines.reduce((sum, each) => sum + forwardsOf(each), 0);
    const before = all();
    expect(cluster.ask('READONLY', 'GET k')).toBe('1');
    for (const connection of [world.atFollower, ...proxied]) {
      expect(connection.ask('GET k')).toBe('1');
      expect(connection.ask('MULTI', 'GET k', 'EXEC')).toBe('[1]');
      expect(connection.ask(script)).toBe('1');
      expect(connection.ask('SCAN 0')).toBe('[0 [k]]');
    }
    expect(all()).toBe(before);
  });

  test('a follower serves HTTP', async () => {
    const world = new HttpWorld(1, 1, 3, { reads, network: STEADY });
    world.ask(['SET', 'k', 'value']);
    world.run(300);
    const follower = followerOf(world);
    const before = forwardsOf(follower);
    expect((await world.request('GET /v1/keys/k', {}, follower)).text).toContain('value');
    expect(forwardsOf(follower)).toBe(before);
  });

  test('a follower serves unary gRPC calls', () => {
    const handlers = new Map<string, RpcHandlers>();
    const createNode: CreateSimNode = (ports, ...rest) => {
      const listen: RpcServer['listen'] = (address, given, done) => {
        handlers.set(address, given);
        ports.rpcServer.listen(address, given, done);
      };
      return nodeUnderTest(null)({ ...ports, rpcServer: { listen } }, ...rest);
    };
    const world = new FollowerWorld(reads, 1, { createNode });
    world.prepare('SET k value');
    let response: Uint8Array | null = null;
    world.locally(() => {
      handlers.get(world.follower.settings.grpc)?.logIn(new FakeCaller('127.0.0.1:1'), '', ({ cache }) => {
        const request = UNARY_REQUESTS.Get.encode({ key: encodeUtf8('k') });
        cache?.unary('Get', request, 1000, (_failure, bytes) => (response = bytes?.slice() ?? null));
      });
      world.run(50);
    });
    expect(Buffer.from(response ?? []).toString()).toContain('value');
  });

  test('a follower serves a Pipeline, and a near cache that it has filled sees later writes', async () => {
    const world = new FollowerWorld(reads);
    await world.play(async () => {
      const [reader, writer] = [await world.connectToFollower(), await world.connect()];
      const rows = reader.namespace<number>('rows', { near: true, maxStale: '1s' });
      const written = writer.namespace<number>('rows');
      await written.set('k', 0);
      await writer.set('plain', 1);
      // This starts the watch.
      await rows.get('k');
      await world.sleep(1500);
      const before = forwardsOf(world.follower);
      expect([await reader.get('plain'), await reader.get('plain', { consistency: 'quorum' })]).toEqual([
        1, 1,
      ]);
      expect(forwardsOf(world.follower)).toBe(before);
      for (let round = 1; round <= 30; round++) {
        await written.set('k', -1);
        await world.sleep(20);
        await Promise.all([written.set('k', round), world.sleep(round / 3).then(() => rows.get('k'))]);
        await world.sleep(100);
        expect([await rows.get('k'), await rows.get('k')]).toEqual([round, round]);
      }
      expect(rows.stats().nearHits).toBeGreaterThanOrEqual(30);
    });
  });

  test('the SDK prefetches at a follower', async () => {
    const world = new FollowerWorld(reads);
    const followers = world.cluster.machines.filter((machine) => machine !== world.leader);
    const touched: number[] = [];
    for (const { life } of followers)
      must(life?.kvs[0], 'shard').followerReads.send = (report) => touched.push(...report.touched);
    await world.play(async () => {
      await (await world.connect()).namespace('rows').setMany([
        ['first', 1],
        ['next', 1],
      ]);
      const rows = (await world.connect()).namespace('rows', { near: true, prefetch: () => ['next'] });
      await rows.get('first');
      await world.sleep(2000);
      expect([rows.stats().prefetched.fetched, touched.length]).toEqual([1, 1]);
    });
  });

  test.each([
    ['follower', {}],
    ['neighbor', AT_NEIGHBOR],
  ])('WATCH at a %s that has writes to apply aborts exactly if its key changes', (_place, layout) => {
    const world = new FollowerWorld(reads, 1, layout);
    const { atLeader, atFollower } = world;
    const commit = (): string => atFollower.ask('MULTI', 'SET done 1', 'EXEC');
    const rounds: [before: string, after: string, reply: string][] = [
      ['INCR other', 'INCR other', '[OK]'],
      ['INCR other', 'INCR k', ABORTED],
      ['INCR k', 'INCR other', '[OK]'],
      ['SWAPDB 0 1', 'INCR other', '[OK]'],
      ['INCR other', 'SWAPDB 0 1', ABORTED],
    ];
    for (const [before, after, reply] of rounds) {
      world.prepare('SELECT 1', 'SET k 1', 'SELECT 0', 'SET k 1');
      const resume = world.stallFollower();
      atLeader.ask(before);
      const watch = (): string => atFollower.ask('WATCH k', 'GET k');
      expect(before === 'INCR other' ? world.locally(watch) : watch()).toBe(atLeader.ask('GET k'));
      atLeader.ask(after);
      resume();
      expect(commit(), `${before}, WATCH, ${after}`).toBe(reply);
    }
  });

  test.each([
    ['', ['GET k']],
    [' BCAST', ['GET k']],
    [' OPTIN', ['CLIENT CACHING YES', 'GET k']],
    [' REDIRECT', ['GET k']],
    ['', [UNDECLARED]],
  ])('CLIENT TRACKING ON%s invalidates what %j has read during a write', (mode, read) =>
    trackedRead(reads, mode, read),
  );

  test.each(['GET k', UNDECLARED])('CLIENT TRACKING invalidates what %s has read at a neighbor', (read) =>
    trackedRead(reads, '', [read], AT_NEIGHBOR),
  );

  test('a read at a neighbor counts for eviction at the leader', () =>
    FEATURE_SCENARIOS.eviction(reads, AT_NEIGHBOR));

  test('a read that is sent with CLIENT TRACKING ON is tracked', () =>
    FEATURE_SCENARIOS.trackingBegins(reads));

  test('an invalidation follows the late reply to an earlier read', () => FEATURE_SCENARIOS.lateReply(reads));

  test('a read at a follower counts for eviction at the leader', () => FEATURE_SCENARIOS.eviction(reads));

  test('OBJECT IDLETIME counts the reads at all replicas', () => FEATURE_SCENARIOS.idleTimes(reads));

  test('reads at a follower bring a cold key back into memory', () => FEATURE_SCENARIOS.coldKey(reads));

  test('a key’s time keeps running at a follower while the shard’s time is ahead', () =>
    FEATURE_SCENARIOS.fastShardClock(reads));

  test('a blocked XREAD earns a follower no lease, and gets an entry that is deleted at once', () =>
    FEATURE_SCENARIOS.blockedRead(reads));

  test('a read across shards stays at followers that have other keys to apply', () =>
    FEATURE_SCENARIOS.readAcrossShards(reads));

  test.each([1, 2])(
    'reads across shards see whole transactions, and each acknowledged one (seed %i)',
    (seed) => {
      const world = new FollowerWorld(reads, 3, { seed, network: { ...STEADY, delayMs: [0.2, 3] } });
      const { prng } = world;
      world.prepare('MSET a 0 b 0');
      let [newest, readCount] = [0, 0];
      const violations: string[] = [];
      const loop = (machine: Machine, commands: string[], restMs: number): void => {
        const connection = world.open(machine);
        const owner = world.loop.owner();
        const next = (): void => {
          const least = newest;
          connection.send(commands, (reply) => {
            const [a = NaN, b] = show(reply).slice(1, -1).split(' ').map(Number);
            if (a !== b || a < least) violations.push(`${show(reply)} after ${least}`);
            newest = Math.max(newest, a);
            readCount++;
            world.loop.schedule(owner, prng.below(restMs), next);
          });
        };
        next();
      };
      loop(world.leader, ['MULTI', 'INCR a', 'INCR b', 'EXEC'], 120);
      for (const machine of world.cluster.machines) {
        loop(machine, ['MGET a b'], 8);
        loop(machine, ['MULTI', 'GET b', 'GET a', 'EXEC'], 8);
      }
      for (let round = 0; round < 20; round++) {
        for (const { disk } of world.cluster.machines) disk.slowSyncFactor = 1 + prng.below(6);
        world.atLeader.send(['INCR {a}other', 'INCR {b}other']);
        world.run(250);
      }
      expect(violations).toEqual([]);
      expect(newest).toBeGreaterThan(20);
      expect(readCount).toBeGreaterThan(500);
    },
  );
});
