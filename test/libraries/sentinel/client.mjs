/**
 * A client that knows only Sentinel addresses. Usage: client.mjs LIBRARY PORT...
 *
 * For each line that it reads, it sends the line through the cluster, as a value or a job, and prints `done LINE`.
 */
import { createInterface } from 'node:readline';

const [library, ...ports] = process.argv.slice(2);
const sentinels = ports.map((port) => ({ host: '127.0.0.1', port: Number(port) }));
const name = 'mymaster';
const done = (line) => void process.stdout.write(`done ${line}\n`);
const report = (error) => void process.stderr.write(`${error}\n`);

const writeAndRead = (client) => async (line) => {
  await client.set(library, line);
  done(await client.get(library));
};

async function ioredis(options) {
  const { Redis } = await import('ioredis');
  return writeAndRead(new Redis({ sentinels, name, ...options }).on('error', report));
}

async function nodeRedis(RESP) {
  const { createSentinel } = await import('redis');
  const client = createSentinel({ sentinelRootNodes: sentinels, name, RESP }).on('error', report);
  await client.connect();
  return writeAndRead(client);
}

const LIBRARIES = {
  ioredis,
  'ioredis-detector': () => ioredis({ failoverDetector: true }),
  'node-redis-resp2': () => nodeRedis(2),
  'node-redis-resp3': () => nodeRedis(3),
  async bullmq() {
    const { Queue, Worker } = await import('bullmq');
    const connection = { sentinels, name };
    new Worker('jobs', async ({ data }) => done(data), { connection }).on('error', report);
    const queue = new Queue('jobs', { connection }).on('error', report);
    return (line) => queue.add('job', line);
  },
};

const send = await LIBRARIES[library]();
for await (const line of createInterface({ input: process.stdin })) await send(line).catch(report);
