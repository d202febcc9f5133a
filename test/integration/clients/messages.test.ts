/**
 * Tests pub/sub, keyspace notifications and client-side caching with ioredis and node-redis on three real processes.
 * Each client uses a different node. Later tests kill two of the nodes, one after the other.
 */
import { Cluster, Redis } from 'ioredis';
import { createClient, createCluster } from 'redis';
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest';

import {
  createNodes,
  Sandbox,
  startCluster,
  until,
  untilReady,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';

let sandbox: Sandbox;
let nodes: ServerNode[] = [];
const clients: { disconnect(): unknown }[] = [];

beforeAll(async () => {
  sandbox = new Sandbox();
  nodes = await createNodes(sandbox, 3);
  await startCluster(sandbox, nodes, 4);
});
// A node-redis Cluster client that is destroyed while it follows a failover leaves a rejection unhandled.
afterEach(async () => {
  for (const client of clients.splice(0)) await client.disconnect();
});
afterAll(() => sandbox.close());

function nodeAt(index: number): ServerNode {
  const node = nodes[index];
  if (!node) throw new Error(`no node ${index}`);
  return node;
}

function ioredisAt(index: number): Redis {
  const client = new Redis(nodeAt(index).ports.resp, '127.0.0.1');
  client.on('error', () => undefined);
  clients.push(client);
  return client;
}

async function nodeRedisAt(index: number, RESP: 2 | 3): Promise<ReturnType<typeof createClient>> {
  const client = createClient({ url: `redis://127.0.0.1:${nodeAt(index).ports.resp}`, RESP });
  client.on('error', () => undefined);
  await client.connect();
  clients.push({ disconnect: () => client.destroy() });
  return client as ReturnType<typeof createClient>;
}

it('messages reach the subscribers of every node, whatever client they use', async () => {
  const heard: string[] = [];
  const first = ioredisAt(0);
  first.on('message', (channel, message) => heard.push(`ioredis ${channel} ${message}`));
  first.on('pmessage', (pattern, channel, message) => heard.push(`ioredis ${pattern} ${channel} ${message}`));
  await first.subscribe('news');
  await first.psubscribe('n?ws');
  for (const version of [2, 3] as const) {
    const client = await nodeRedisAt(1, version);
    await client.subscribe('news', (message, channel) =>
      heard.push(`node-redis ${version} ${channel} ${message}`),
    );
  }
  const publisher = ioredisAt(2);
  expect(await publisher.publish('news', 'hello')).toBe(4);
  await until(() => heard.length === 4, 'all messages have come');
  expect(heard.sort()).toEqual([
    'ioredis n?ws news hello',
    'ioredis news hello',
    'node-redis 2 news hello',
    'node-redis 3 news hello',
  ]);
  expect(await publisher.pubsub('NUMSUB', 'news')).toEqual(['news', 3]);
});

it('Cluster clients publish and subscribe, on shard channels too', async () => {
  const heard: string[] = [];
  const hosts = nodes.map((node) => ({ host: '127.0.0.1', port: node.ports.moved }));
  const first = new Cluster(hosts);
  clients.push(first);
  first.on('error', () => undefined);
  first.on('message', (channel: string, message: string) => heard.push(`ioredis ${channel} ${message}`));
  await first.subscribe('cluster');
  const second = createCluster({
    rootNodes: hosts.map(({ port }) => ({ url: `redis://127.0.0.1:${port}` })),
  });
  second.on('error', () => undefined);
  await second.connect();
  clients.push({ disconnect: () => second.destroy() });
  await second.subscribe('cluster', (message, channel) => heard.push(`node-redis ${channel} ${message}`));
  for (const channel of ['shard:1', 'shard:2', 'shard:3']) {
    await second.sSubscribe(channel, (message) => heard.push(`node-redis ${channel} ${message}`));
    expect(await second.sPublish(channel, 'hello')).toBe(1);
  }
  expect(await first.publish('cluster', 'hello')).toBe(2);
  await until(() => heard.length === 5, 'all messages have come');
  expect(heard.sort()).toEqual([
    'ioredis cluster hello',
    'node-redis cluster hello',
    'node-redis shard:1 hello',
    'node-redis shard:2 hello',
    'node-redis shard:3 hello',
  ]);
});

it('keyspace notifications come from every shard, including for expired keys', async () => {
  const events = new Set<string>();
  const subscriber = ioredisAt(1);
  expect(await subscriber.config('SET', 'notify-keyspace-events', 'KEA')).toBe('OK');
  subscriber.on('pmessage', (_pattern, channel: string, key: string) => events.add(`${channel} ${key}`));
  await subscriber.psubscribe('__keyevent@0__:*');
  const writer = ioredisAt(2);
  const keys = Array.from({ length: 20 }, (_, i) => `event:${i}`);
  for (const key of keys) await writer.set(key, 1, 'PX', 50);
  const expected = keys.flatMap((key) => [`__keyevent@0__:set ${key}`, `__keyevent@0__:expired ${key}`]);
  await until(() => expected.every((event) => events.has(event)), 'all events have come');
});

it("node-redis' client-side cache keeps no stale value, even when a node is killed", async () => {
  const cached = createClient({
    url: `redis://127.0.0.1:${nodeAt(1).ports.resp}`,
    RESP: 3,
    clientSideCache: { ttl: 0, maxEntries: 0, evictPolicy: 'LRU' },
  });
  cached.on('error', () => undefined);
  await cached.connect();
  clients.push({ disconnect: () => cached.destroy() });
  const writer = ioredisAt(2);
  const keys = Array.from({ length: 20 }, (_, i) => `cached:${i}`);
  for (let round = 0; round < 20; round++) {
    if (round === 10) await nodeAt(0).kill();
    await until(async () => {
      const written = await Promise.allSettled(keys.map((key) => writer.set(key, round)));
      return written.every(({ status }) => status === 'fulfilled');
    }, `round ${round} is written`);
    await until(async () => {
      const values = await Promise.all(keys.map((key) => cached.get(key)));
      return values.every((value) => value === String(round));
    }, `every value is that of round ${round}`);
  }
});

it('a client whose node is killed resubscribes at another node, and misses only the messages in between', async () => {
  // While a node is down, PUBLISH needs a majority.
  nodeAt(0).start();
  await untilReady(nodeAt(0), 'the node that was killed is back');
  const heard: string[] = [];
  const subscriber = new Redis({
    host: '127.0.0.1',
    port: nodeAt(2).ports.resp,
    retryStrategy: () => {
      subscriber.options.port = nodeAt(1).ports.resp;
      return 50;
    },
  });
  subscriber.on('error', () => undefined);
  clients.push(subscriber);
  subscriber.on('message', (_channel, message) => heard.push(message));
  await subscriber.subscribe('after');
  await nodeAt(2).kill();
  const publisher = ioredisAt(1);
  await until(
    async () => (await publisher.publish('after', 'alive')) === 1,
    'the client is subscribed again',
  );
  await until(() => heard.includes('alive'), 'the message has come');
});
