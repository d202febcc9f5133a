/**
 * Redis Cluster clients on a cluster with one shard, where two of the three nodes lead nothing. They must count each key
 * and receive each message once, and find the new leader while the old one stays down.
 */
import { spawn, spawnSync } from 'node:child_process';
import { createInterface } from 'node:readline';
import { Cluster, Redis } from 'ioredis';
import { createCluster } from 'redis';
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';

import { createNodes, Sandbox, startCluster, until } from '../../chaos/processes/process-cluster.js';

const PYTHON = '/usr/bin/python3';
/** Writes a key for each line that it reads, and prints "done" or the error. */
const PYTHON_PROGRAM = `
import logging
import sys
from redis.cluster import ClusterNode, RedisCluster

# After a connection error, redis-py 4.3.4 tries to copy the whole client, which raises an exception.
RedisCluster.__deepcopy__ = lambda client, _: client
logging.disable()
seeds = [ClusterNode("127.0.0.1", int(port)) for port in sys.argv[1:]]
client = RedisCluster(startup_nodes=seeds, dynamic_startup_nodes=True)
for line in sys.stdin:
    try:
        client.set("key", "redis-py")
        print("done", flush=True)
    except Exception as error:
        print(repr(error), flush=True)
`;

const sandbox = new Sandbox().withFastElections();
let nodes;
beforeAll(async () => {
  nodes = await createNodes(sandbox, 3);
  await startCluster(sandbox, nodes, 1);
});
afterAll(() => sandbox.close());

function connectIoredis(options) {
  const seeds = nodes.map(({ ports }) => ({ host: '127.0.0.1', port: ports.moved }));
  const client = new Cluster(seeds, options).on('error', () => undefined);
  onTestFinished(() => client.disconnect());
  return client;
}

async function connectNodeRedis(options) {
  const rootNodes = nodes.map(({ moved }) => ({ url: `redis://${moved}` }));
  const client = createCluster({ rootNodes, ...options }).on('error', () => undefined);
  await client.connect();
  onTestFinished(() => client.destroy());
  return client;
}

async function findLeader() {
  const client = new Redis(nodes[0].ports.moved);
  const [[, , [, port]]] = await client.cluster('SLOTS');
  client.disconnect();
  return nodes.find(({ ports }) => ports.moved === port);
}

it('clients that read from replicas see every key once', async () => {
  const ioredis = connectIoredis({ scaleReads: 'slave' });
  const nodeRedis = await connectNodeRedis({ useReplicas: true });
  await ioredis.set('key', 'value');
  for (let round = 0; round < nodes.length; round++) {
    expect([await ioredis.get('key'), await nodeRedis.get('key')]).toEqual(['value', 'value']);
    expect([await ioredis.dbsize(), await ioredis.keys('*')]).toEqual([1, ['key']]);
  }
  expect([nodeRedis.masters.length, nodeRedis.replicas.length]).toEqual([1, 2]);
});

it('a subscriber on any node receives each message and notification once', async () => {
  const writer = connectIoredis();
  await writer.config('SET', 'notify-keyspace-events', 'E$');
  const received = [];
  for (const { ports } of nodes) {
    const subscriber = new Redis(ports.moved);
    onTestFinished(() => subscriber.disconnect());
    const messages = [];
    received.push(messages);
    subscriber.on('message', (_, message) => messages.push(message));
    await subscriber.subscribe('news', '__keyevent@0__:set');
  }
  const untilAllHave = (message, send) =>
    until(async () => {
      await send?.();
      return received.every((messages) => messages.includes(message));
    }, `all subscribers have "${message}"`);
  // The setting and the subscriptions take a moment to reach every node.
  await untilAllHave('first', () => writer.set('first', 1));
  await writer.set('notified', 1);
  await writer.publish('news', 'published');
  await untilAllHave('published');
  await untilAllHave('last', () => writer.set('last', 1));
  for (const messages of received)
    expect(messages.filter((message) => /ed$/.test(message)).sort()).toEqual(['notified', 'published']);
});

it('after a leader change, no idle client is told that the cluster is empty, or that it was flushed', async () => {
  const [ioredis, nodeRedis] = [connectIoredis(), await connectNodeRedis()];
  await ioredis.flushall();
  await ioredis.set('key', 'value');
  const former = await findLeader();
  const plain = new Redis(former.ports.moved);
  onTestFinished(() => plain.disconnect());
  await sandbox.run('shard', 'transfer', '1', '--endpoint', former.grpc);
  await until(async () => (await plain.role())[0] === 'slave', 'the former leader is a replica');

  await expect(nodeRedis.flushAll()).rejects.toThrow(/^CLUSTERDOWN/);
  await expect(ioredis.nodes('master')[0].keys('*')).rejects.toThrow(/^CLUSTERDOWN/);
  // This error makes ioredis load the topology again, and retry.
  expect(await ioredis.dbsize()).toBe(1);
  expect(await nodeRedis.get('key')).toBe('value');
  expect([await nodeRedis.flushAll(), await ioredis.dbsize()]).toEqual(['OK', 0]);
});

it('redis-py, ioredis and node-redis recover while the only leader stays down', async (context) => {
  if (spawnSync(PYTHON, ['-c', 'import redis']).status !== 0)
    context.skip('redis-py is not installed (apt-get install python3-redis)');
  const words = ['-c', PYTHON_PROGRAM, ...nodes.map(({ ports }) => String(ports.moved))];
  const python = spawn(PYTHON, words, { stdio: ['pipe', 'pipe', 'inherit'] });
  onTestFinished(() => python.kill());
  const lines = createInterface(python.stdout)[Symbol.asyncIterator]();
  const [ioredis, nodeRedis] = [connectIoredis(), await connectNodeRedis()];
  const writes = {
    ioredis: () => ioredis.set('key', 'ioredis'),
    'node-redis': () => nodeRedis.set('key', 'node-redis'),
    async 'redis-py'() {
      python.stdin.write('\n');
      expect((await lines.next()).value).toBe('done');
    },
  };
  const untilAllWrite = () =>
    Promise.all(
      Object.entries(writes).map(([name, write]) =>
        until(
          () =>
            write().then(
              () => true,
              () => false,
            ),
          `${name} writes`,
        ),
      ),
    );
  await untilAllWrite();
  await (await findLeader()).kill();
  await untilAllWrite();
});
