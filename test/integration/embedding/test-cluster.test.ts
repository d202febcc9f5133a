/** Tests `quorate/testing` with real nodes in the test's process. The tests share one cluster, and leave it healthy. */
import { existsSync, readdirSync, readlinkSync } from 'node:fs';
import { Redis } from 'ioredis';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';

import { testCluster } from '../../../src/roots/testing.js';
import type { LogEntry, TestCluster, TestClusterOptions, TestNode } from '../../../src/roots/testing.js';
import type { CacheClient } from '../../../src/roots/sdk.js';
import { stableTestCluster } from '../../support/processes/stable-leaders.js';

const PATIENT = { deadline: '60s' } as const;
const AS_STRING = { as: 'string' } as const;

async function withRedis<T>(
  { redisUrl }: Pick<TestNode, 'redisUrl'>,
  use: (redis: Redis) => Promise<T>,
): Promise<T> {
  const redis = new Redis(redisUrl, { retryStrategy: () => null }).on('error', () => undefined);
  try {
    return await use(redis);
  } finally {
    redis.disconnect();
  }
}

/** The sum of a metric over all its rows and all nodes. */
async function sumOf({ nodes }: TestCluster, metric: string): Promise<number> {
  const pages = await Promise.all(
    nodes.map(async ({ httpUrl }) => (await fetch(`${httpUrl}/metrics`)).text()),
  );
  const rows = pages.join('\n').matchAll(new RegExp(`^quorate_${metric}(?:\\{.*\\})? (\\S+)$`, 'gm'));
  return [...rows].reduce((sum, [, value]) => sum + Number(value), 0);
}

describe('a test cluster', () => {
  let cluster: TestCluster;
  let cache: CacheClient;

  beforeAll(async () => {
    cluster = await testCluster({ ...PATIENT, shards: 4 });
    cache = await cluster.connect(PATIENT);
  });
  afterEach(() => cluster.ready());
  afterAll(() => cluster.close());

  it('has three nodes, which serve the SDK and Redis clients', async () => {
    expect(cluster.nodes.map(({ id, isRunning }) => [id, isRunning])).toEqual([
      [1, true],
      [2, true],
      [3, true],
    ]);
    await cache.set('greeting', 'hello');
    for (const node of cluster.nodes)
      expect(await withRedis(node, (redis) => redis.get('greeting'))).toBe('hello');
    expect(await withRedis(cluster, (redis) => redis.eval('return 6 * 7', 0))).toBe(42);
  });

  it('closes the connections of a killed leader, and continues without it', async () => {
    await cache.set('k', 'before');
    const leader = await cluster.leaderOf('k');
    await withRedis(leader, async (redis) => {
      await redis.ping();
      const pending = expect(redis.get('k')).rejects.toThrow('Connection is closed');
      await cluster.kill(leader);
      await pending;
    });
    expect(leader.isRunning).toBe(false);
    expect(cluster.redisUrl).not.toBe(leader.redisUrl);
    expect(await cluster.leaderOf('k')).not.toBe(leader);
    expect(await cache.get('k', AS_STRING)).toBe('before');
    await cache.set('k', 'after');
    await cluster.restart(leader.id);
    await cluster.ready();
    expect(await withRedis(leader, (redis) => redis.get('k'))).toBe('after');
  });

  it('keeps its data when all nodes are killed in the middle of writes', async () => {
    // Each key gets one write, because if several writes to a key are lost in flight, the client resends only the last.
    const keys = Array.from({ length: 200 }, (_, i) => `count:${i}`);
    const counts = keys.map((key) => cache.increment(key));
    await counts[0];
    await Promise.all(cluster.nodes.map((node) => cluster.restart(node)));
    await Promise.all(counts);
    expect(await Promise.all(keys.map((key) => cache.get(key, AS_STRING)))).toEqual(keys.map(() => '1'));
  });

  it('elects another leader when one is cut off, which learns nothing until the partition is healed', async () => {
    await cache.set('p', 'old');
    const isolated = await cluster.leaderOf('p');
    cluster.partition(isolated);
    const leader = await cluster.leaderOf('p');
    expect(leader).not.toBe(isolated);
    await withRedis(leader, (redis) => redis.set('p', 'new'));
    await expect(withRedis(isolated, (redis) => redis.get('p'))).rejects.toThrow(
      /TRYAGAIN|CLUSTERDOWN|TIMEOUT/,
    );
    cluster.heal();
    await cluster.ready();
    await expect.poll(() => withRedis(isolated, (redis) => redis.get('p')), { timeout: 60_000 }).toBe('new');
  });

  it('shuts down a node gracefully', async () => {
    const leader = await cluster.leaderOf('k');
    await cluster.stop(leader);
    expect(leader.isRunning).toBe(false);
    await cache.set('k', 'stopped');
    await cluster.restart(leader);
  });

  it('rejects an unknown node, and a node on both sides of a partition', async () => {
    await expect(cluster.kill(4)).rejects.toThrow(
      'node: expected one of cluster.nodes, or an id from 1 to 3',
    );
    expect(() => cluster.partition([1, 2], [2, 3])).toThrow('a node can be on only one side');
  });
});

describe('the clock of a test cluster', () => {
  const log: LogEntry[] = [];
  let cluster: TestCluster;
  let cache: CacheClient;

  beforeAll(async () => {
    // Only the clock may cause an election, not a busy machine or a transfer to the preferred leader.
    cluster = await stableTestCluster({ ...PATIENT, shards: 1, log: (entry) => log.push(entry) });
    cache = await cluster.connect(PATIENT);
  });
  afterAll(() => cluster.close());

  it('expires only the keys whose TTL has passed', async () => {
    await cache.set('short', 'v', { ttl: '10m' });
    await cache.set('long', 'v', { ttl: '1h' });
    await cache.set('dated', 'v', { expireAt: cluster.clock.now() + 1_200_000 });
    await cluster.clock.advance('10m');
    expect(await cache.getMany(['short', 'long', 'dated'], AS_STRING)).toEqual([undefined, 'v', 'v']);
    await cluster.clock.advance('10m');
    expect(await cache.getMany(['long', 'dated'], AS_STRING)).toEqual(['v', undefined]);
    expect(await withRedis(cluster, (redis) => redis.ttl('long'))).toBeLessThanOrEqual(2400);
  });

  it('causes no election, no write without a session, and no warning about clocks', async () => {
    const elections = await sumOf(cluster, 'raft_elections_total');
    expect(elections).toBeGreaterThan(0);
    for (let day = 1; day <= 3; day++) {
      await cluster.clock.advance('1d');
      expect(await cache.increment('days')).toBe(day);
      for (const node of cluster.nodes) await withRedis(node, (redis) => redis.incr('forwarded'));
      // Each of the three replicas has a new session for the client and for the two forwarding nodes. The old sessions
      // are closed.
      const sessions = (): Promise<number> => cache.set('k', 'v').then(() => sumOf(cluster, 'sessions'));
      await expect.poll(sessions, { timeout: 60_000 }).toBe(9);
    }
    // A node would evaluate a clock jump after one second. This item expires later than that in real time.
    await cache.set('second', 'v', { ttl: '1500ms' });
    await expect.poll(() => cache.get('second'), { timeout: 60_000 }).toBeUndefined();
    expect(await sumOf(cluster, 'raft_elections_total')).toBe(elections);
    expect(log.filter(({ event }) => event.includes('clock'))).toEqual([]);
    expect(log.map(({ event }) => event)).toContain('node is a cluster member');
  });

  it('also advances for clients, whose timers fire', async () => {
    await Promise.all(cluster.nodes.map((node) => cluster.kill(node)));
    const waiting = expect(cache.get('k', { deadline: '1h' })).rejects.toMatchObject({
      name: 'QuorateError',
    });
    await cluster.clock.advance('1h');
    await waiting;
  });
});

describe('testCluster', () => {
  const openFiles = (): string[] =>
    readdirSync('/proc/self/fd').flatMap((name) =>
      existsSync(`/proc/self/fd/${name}`) ? [readlinkSync(`/proc/self/fd/${name}`)] : [],
    );

  it('leaves no file, socket or client behind', async () => {
    const before = openFiles();
    const cluster = await testCluster({ ...PATIENT, nodes: 2, shards: 4 });
    const cache = await cluster.connect(PATIENT);
    await cache.set('k', 'v');
    const directory =
      openFiles()
        .map((file) => /^.*\/quorate-test-[^/]+/.exec(file)?.[0])
        .find(Boolean) ?? '';
    expect(existsSync(directory)).toBe(true);
    await cluster[Symbol.asyncDispose]();
    expect(existsSync(directory)).toBe(false);
    await expect
      .poll(() => openFiles().filter((file) => !before.includes(file)), { timeout: 60_000 })
      .toEqual([]);
    await expect(cache.get('k')).rejects.toMatchObject({ code: 'UNAVAILABLE' });
    await expect(cluster.restart(1)).rejects.toThrow('the test cluster is closed');
  });

  it.each<[object, string]>([
    [{ nodes: 0 }, 'nodes: expected an integer from 1 to 9, got 0'],
    [{ nodes: 1, replicas: 3 }, 'replicas: expected an integer from 1 to 1, got 3'],
    [{ node: 3 }, 'unknown option node'],
    [{ settings: { memory: { maxx: 1 } } }, 'unknown setting memory.maxx; did you mean memory.max?'],
    [{ settings: { grpc: '127.0.0.1:7600' } }, "grpc can't be set in a test cluster"],
  ])('rejects %j', async (options, message) => {
    await expect(testCluster(options as TestClusterOptions)).rejects.toMatchObject({
      code: 'INVALID_ARGUMENT',
      message: expect.stringContaining(message) as string,
    });
  });
});
