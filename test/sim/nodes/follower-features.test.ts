/** What users rely on still holds when a follower serves their reads (docs/decisions/0187-local-reads.md). */
import { describe, expect, test } from 'vitest';
import { encodeUtf8, must } from '../../../src/foundation/base/index.js';
import { UNARY_REQUESTS } from '../../../src/foundation/cache-codec/index.js';
import type { RpcHandlers, RpcServer } from '../../../src/foundation/ports/index.js';
import { FakeCaller } from '../../support/access.js';
import { show } from '../clients/resp-call.js';
import { Connection } from '../clients/resp-connection.js';
import { startTier } from '../clients/rule-client.js';
import type { CreateSimNode, Machine } from '../world/cluster.js';
import { startSimProxy } from '../world/proxy.js';
import { CacheWorld } from '../worlds/cache-world.js';
import { HttpWorld } from '../worlds/http-world.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import type { PlainWorld } from '../worlds/plain-world.js';

type Reads = 'quorum' | 'lease';

/** How the nil reply of EXEC is shown. */
const ABORTED = '[]';
const STEADY = { delayMs: [1, 1], loss: 0, duplicate: 0, reorder: 0, resetChance: 0 } as const;

function forwardsOf({ life }: Machine): number {
  return must(life, 'a running node').metrics.sum('forward_total');
}

function followerOf(world: PlainWorld, shards = [1]): Machine {
  const leaders = shards.map((shard) => world.leaderOf(shard));
  return must(
    world.cluster.machines.find((machine) => !leaders.includes(machine)),
    'a follower',
  );
}

/** With three shards, the keys b and a are in shards 1 and 3. `follower` leads neither. */
class FollowerWorld extends CacheWorld {
  readonly leader: Machine;
  readonly follower: Machine;
  readonly atLeader: Connection;
  readonly atFollower: Connection;

  constructor(reads: Reads, shards = 1, options: ConstructorParameters<typeof CacheWorld>[0] = {}) {
    super({ shards, reads, network: STEADY, ...options });
    this.set('rebalance', 'manual');
    this.leader = this.leaderOf(1);
    this.follower = followerOf(this, [1, shards]);
    this.atLeader = this.open(this.leader);
    this.atFollower = this.open(this.follower);
  }

  open({ settings }: Machine, listener = 0): Connection {
    return new Connection(this, settings.resp[listener]?.address ?? '');
  }

  /** Fails if the follower's node forwards a command meanwhile. */
  locally<T>(work: () => T): T {
    const before = forwardsOf(this.follower);
    const result = work();
    expect(forwardsOf(this.follower) - before, 'forwarded commands').toBe(0);
    return result;
  }

  /** Keeps the follower from applying entries, until the returned function is called. */
  stallFollower(): () => void {
    const { disk } = this.follower;
    const held: (() => void)[] = [];
    disk.hold = (_what, resume) => held.push(resume) > 0;
    return () => {
      disk.hold = null;
      for (const resume of held) resume();
    };
  }

  /** Writes at the leader, and lets the followers apply it. */
  prepare(...commands: string[]): void {
    this.atLeader.ask(...commands);
    this.run(300);
  }

  /** An SDK client all of whose streams end at the follower. */
  connectToFollower(): ReturnType<CacheWorld['connect']> {
    const transport = this.network.cacheTransport(this.loop.owner(), () => this.follower.settings.grpc);
    return this.connect({}, { transport });
  }
}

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

  test('WATCH at a follower that has writes to apply aborts exactly if its key changes', () => {
    const world = new FollowerWorld(reads);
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

  const UNDECLARED = "EVAL_RO return(redis.call('get',ARGV[1])) 0 k";
  test.each([
    ['', ['GET k']],
    [' BCAST', ['GET k']],
    [' OPTIN', ['CLIENT CACHING YES', 'GET k']],
    [' REDIRECT', ['GET k']],
    ['', [UNDECLARED]],
  ])('E467 CLIENT TRACKING ON%s invalidates what %j has read during a write', (mode, read) => {
    const world = new FollowerWorld(reads, 1, { network: { ...STEADY, delayMs: [0.2, 3] } });
    const { atLeader, atFollower, prng } = world;
    const target = mode === ' REDIRECT' ? world.open(world.leader) : atFollower;
    const id = mode === ' REDIRECT' ? ` ${target.ask('CLIENT ID')}` : '';
    target.ask(mode === ' REDIRECT' ? 'SUBSCRIBE __redis__:invalidate' : 'HELLO 3');
    atFollower.ask(`CLIENT TRACKING ON${mode}${id}`);
    let cached: string | null = null;
    target.onPush = () => (cached = null);
    let keptCount = 0;
    for (let round = 0; round < 300; round++) {
      world.follower.disk.slowSyncFactor = 1 + prng.below(8);
      atLeader.send(['INCR other']);
      world.run(prng.below(6));
      atLeader.send([`SET k ${round}`]);
      world.run(round % 10 === 0 ? 50 : prng.below(8));
      // Two connections have no order, so with REDIRECT, a reply counts only if no invalidation has overtaken it.
      cached = 'pending';
      atFollower.send(
        read,
        (reply) => (cached = target === atFollower || cached !== null ? show(reply) : null),
      );
      world.run(100);
      expect([null, String(round)]).toContain(cached);
      if (cached !== null) keptCount++;
      atLeader.ask('DEL k');
      world.run(30);
    }
    expect(keptCount).toBeGreaterThan(0);
  });

  test('E467 a read that is sent with CLIENT TRACKING ON is tracked', () => {
    const world = new FollowerWorld(reads, 3);
    const { atLeader, atFollower } = world;
    atFollower.ask('HELLO 3');
    world.prepare('SET b old');
    let cached: string | null = null;
    atFollower.onPush = () => (cached = null);
    // Tracking begins after the slow write, which is in another shard than the read.
    const slow = world.leaderOf(3);
    world.cluster.pause(slow);
    atFollower.send(['SET a 1', 'CLIENT TRACKING ON', 'GET b'], (reply) => (cached = show(reply)));
    world.run(20);
    atLeader.send(['SET b new']);
    world.run(100);
    world.cluster.resume(slow);
    world.run(1000);
    expect(cached).toBe('new');
  });

  test('a read at a follower counts for eviction at the leader', () => {
    const world = new FollowerWorld(reads);
    world.set('eviction.policy', 'lru');
    world.set('memory.maxItems', '200');
    world.run(3000);
    const [hot, unused] = [world.fill('hot', 20), world.fill('unused', 20)];
    world.run(300);
    for (let round = 0; round < 30; round++) {
      for (const key of hot) world.locally(() => world.atFollower.ask(`GET ${key}`));
      world.run(300);
      world.prepare(`MSET ${Array.from({ length: 20 }, (_, i) => `new${round}:${i} v`).join(' ')}`);
    }
    expect([hot, unused].map((keys) => world.number('EXISTS', ...keys))).toEqual([20, 0]);
  });

  test('E468 OBJECT IDLETIME counts the reads at all replicas', () => {
    const world = new FollowerWorld(reads);
    const { atLeader, atFollower } = world;
    const connections = world.cluster.machines.map((machine) => world.open(machine));
    const idleTimes = (key: string): number[] =>
      connections.flatMap((each) => [
        Number(each.ask(`OBJECT IDLETIME ${key}`)),
        Number(each.ask('MULTI', `OBJECT IDLETIME ${key}`, 'EXEC').slice(1, -1)),
        Number(each.ask(`EVAL_RO return(redis.call('OBJECT','IDLETIME',KEYS[1])) 1 ${key}`)),
      ]);
    world.prepare('MSET k 1 unused 1');
    for (const [reader, use] of [
      [atFollower, 'GET k'],
      [atFollower, 'TOUCH k'],
      [atLeader, 'GET k'],
    ] as const) {
      world.run(10_000);
      world.locally(() => reader.ask(use, 'EXISTS unused'));
      expect(Number(reader.ask('OBJECT IDLETIME k'))).toBeLessThanOrEqual(1);
      world.run(10_000);
      reader.ask(use);
      world.run(300);
      expect(Math.max(...idleTimes('k'))).toBeLessThanOrEqual(1);
      expect(Math.min(...idleTimes('unused'))).toBeGreaterThanOrEqual(20);
    }
  });

  test('E468 reads at a follower bring a cold key back into memory', () => {
    const world = new FollowerWorld(reads);
    world.until('the rule', 30_000, startTier(world.cluster, 'max-memory=4kb max-disk=1gb'));
    const keys = world.fill('key', 100, 200);
    world.run(20_000);
    const kv = must(world.leader.life?.kvs[0], 'shard');
    const key = must(
      keys.find((each) => kv.isCold(encodeUtf8(each))),
      'a cold key',
    );
    world.locally(() => world.atFollower.ask(`GET ${key}`));
    world.run(1000);
    expect(kv.isCold(encodeUtf8(key))).toBe(true);
    world.locally(() => world.atFollower.ask(`GET ${key}`));
    world.run(1000);
    expect(kv.isCold(encodeUtf8(key))).toBe(false);
  });

  test('a blocked XREAD at a follower gets an entry that is deleted at once', () => {
    const world = new FollowerWorld(reads);
    let reply = '';
    world.atFollower.send(['XREAD BLOCK 0 STREAMS s $'], (each) => (reply = show(each)));
    world.run(300);
    world.prepare('XADD s 1-1 f v', 'DEL s');
    expect(reply).toBe('[[s [[1-1 [f v]]]]]');
  });

  test('E469 a read across shards stays at followers that have other keys to apply', () => {
    const world = new FollowerWorld(reads, 3);
    const { atLeader, atFollower } = world;
    world.prepare('MSET a 1 b 1');
    world.stallFollower();
    atLeader.ask('INCR {a}other', 'INCR {b}other');
    expect(world.locally(() => atFollower.ask('MGET a b'))).toBe('[1 1]');
    expect(world.locally(() => atFollower.ask('MULTI', 'GET a', 'STRLEN b', 'EXEC'))).toBe('[1 1]');
    atLeader.ask('MSET a 2 b 2');
    expect(atFollower.ask('MGET a b')).toBe('[2 2]');
  });

  test.each([1, 2])(
    'E469 reads across shards see whole transactions, and each acknowledged one (seed %i)',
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
