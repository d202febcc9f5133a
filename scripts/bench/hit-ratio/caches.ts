/** Quorate, Redis and Memcached as caches that hold a given number of items. */
import { once } from 'node:events';
import { mkdtempSync } from 'node:fs';
import path from 'node:path';

import { Redis } from 'ioredis';

import { loopbackAddresses, type BenchContext } from '../bench-context.js';
import { openSocket } from '../load/open-socket.js';
import { keyName } from '../load/random.js';
import { connectIoredis, connectMemcached, connectSdk, type SharedClient } from '../load/shared-clients.js';
import { until } from '../processes/children.js';
import { sdkFileOf } from '../processes/drivers.js';
import { startMemcached } from '../systems/memcached.js';
import { setClusterSetting, startCluster, startSingle } from '../systems/quorate.js';
import { startRedis, type RunningRespServer } from '../systems/single-process.js';
import { SHARDS, VALUE_BYTES, type Policy } from './figures.js';
import { BATCH_REQUESTS, replayBatch } from './replay.js';

export interface EmptyCache {
  readonly client: SharedClient;
  countItems(): Promise<number>;
  close(): Promise<void>;
}

/** Returns an empty cache. The previous one must have been closed. */
export type OpenCache = () => Promise<EmptyCache>;

export const VALUE = Buffer.alloc(VALUE_BYTES, 'x');
export const BUDGETS_MS_MAX = 120_000;
const MEMCACHED_PAGE_BYTES = 2 ** 20;

export function newDirectory(context: BenchContext): string {
  return mkdtempSync(path.join(context.scratch, 'cache-'));
}

/** The nodes run until the suite ends. */
export async function quorateCache(
  context: BenchContext,
  policy: Policy,
  items: number,
  nodes: 1 | 3,
): Promise<OpenCache> {
  const directory = newDirectory(context);
  const start = nodes === 1 ? startSingle : startCluster;
  const cluster = await start(context, directory, SHARDS, ['--memory-max-items', String(items)]);
  await setClusterSetting(context, cluster, directory, 'eviction.policy', policy);
  const open = async (): Promise<EmptyCache> => {
    const client = await connectSdk(sdkFileOf(context), loopbackAddresses(cluster.grpcPorts));
    const admin = new Redis(cluster.forwardPorts[0] as number, '127.0.0.1');
    const close = async (): Promise<void> => {
      await admin.flushall();
      await Promise.all([client.close(), admin.quit()]);
    };
    return { client, countItems: () => admin.dbsize(), close };
  };
  const cache = await open();
  const isLimited = async (): Promise<boolean> => {
    await writeItems(cache.client, 2 * items);
    return (await cache.countItems()) <= items;
  };
  await until(isLimited, 'every shard has its limit', BUDGETS_MS_MAX).finally(() => cache.close());
  return open;
}

/** Redis without persistence. Latency tracking is off, because it allocates memory at each command's first use. */
export function startEvictingRedis(
  context: BenchContext,
  policy: Policy,
  memoryBytes: number,
): Promise<RunningRespServer> {
  // prettier-ignore
  return startRedis(context, newDirectory(context), ['--appendonly', 'no', '--latency-tracking', 'no',
    '--maxmemory', String(memoryBytes), '--maxmemory-policy', `allkeys-${policy}`]);
}

/** Redis can't limit its items, so it gets the memory that it uses with that many. */
export function redisCache(context: BenchContext, policy: Policy, items: number): OpenCache {
  return async () => {
    const server = await startEvictingRedis(context, policy, 0);
    const client = await connectIoredis(`127.0.0.1:${server.port}`);
    const admin = new Redis(server.port, '127.0.0.1');
    await writeItems(client, items);
    await admin.config('SET', 'maxmemory', numberAfter('used_memory:', await admin.info('memory')));
    await admin.flushall();
    const close = async (): Promise<void> => {
      await Promise.all([client.close(), admin.quit()]);
      await server.stop();
    };
    return { client, countItems: () => admin.dbsize(), close };
  };
}

/** Memcached can't limit its items either, so it gets one size class, whose chunks divide its pages into that many. */
export function memcachedCache(context: BenchContext, items: number): OpenCache {
  const pages = Math.max(2, Math.ceil(items / 1024));
  const chunkBytes = 8 * Math.round((pages * MEMCACHED_PAGE_BYTES) / items / 8);
  const flags = ['--memory-limit', String(pages), '--extended', `slab_sizes=${chunkBytes}`];
  const withoutKeys = { ...context, options: { ...context.options, keys: 0 } };
  return async () => {
    const server = await startMemcached(withoutKeys, newDirectory(context), flags);
    const client = connectMemcached(server.address);
    const close = async (): Promise<void> => {
      client.close();
      await server.stop();
    };
    // A cache this small may find all of its eviction candidates busy. The value then isn't cached, as for any application.
    const set = (key: string, value: Buffer): Promise<unknown> =>
      client.set(key, value).catch((error: unknown) => {
        if (!String(error).includes('out of memory storing object')) throw error;
      });
    return {
      client: { get: (key) => client.get(key), set, close: () => client.close() },
      countItems: () => countMemcachedItems(server.address),
      close,
    };
  };
}

export async function countMemcachedItems(address: string): Promise<number> {
  const socket = openSocket(address, '');
  let stats = '';
  socket.on('data', (chunk) => (stats += chunk.toString('latin1'))).write('stats\r\nquit\r\n');
  await once(socket, 'close');
  return numberAfter('STAT curr_items ', stats);
}

export function numberAfter(label: string, text: string): number {
  const digits = new RegExp(`^${label}\\s*(\\d+)`, 'm').exec(text)?.[1];
  if (digits === undefined)
    throw new Error(`"${label}" is missing from ${JSON.stringify(text.slice(0, 200))}`);
  return Number(digits);
}

/** Uses the batches of a replay, so that Redis' buffers grow as they will then. No trace has these keys. */
async function writeItems(client: SharedClient, count: number): Promise<void> {
  const keys = Array.from({ length: count }, (_, i) => keyName(i));
  for (let at = 0; at < count; at += BATCH_REQUESTS)
    await replayBatch(client, keys.slice(at, at + BATCH_REQUESTS), VALUE);
}
