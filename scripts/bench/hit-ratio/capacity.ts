/** Measures how many items a Quorate node, Redis and Memcached hold in the same resident memory. */
import { readFileSync } from 'node:fs';

import { Redis } from 'ioredis';

import { loopbackAddresses, type BenchContext, type RunningSystem } from '../bench-context.js';
import { until } from '../processes/children.js';
import { fillResp } from '../processes/drivers.js';
import { startMemcached } from '../systems/memcached.js';
import { setClusterSetting, startSingle } from '../systems/quorate.js';
import {
  BUDGETS_MS_MAX,
  countMemcachedItems,
  newDirectory,
  numberAfter,
  startEvictingRedis,
} from './caches.js';
import { SHARDS, VALUE_BYTES, type Server } from './figures.js';

export interface Capacity {
  readonly residentMib: number;
  readonly items: Readonly<Record<Server, number>>;
}

/** A server that has been filled until it evicts. */
interface Filled {
  /** The peak, because that is what a machine or a container has to provide. */
  readonly residentMib: number;
  readonly items: number;
}

const MIB = 2 ** 20;
/** The bytes of the values that are written, as a multiple of the memory limit. */
const FILL_FACTOR = 1.25;

export async function measureCapacity(context: BenchContext, memoryMaxMib: number): Promise<Capacity> {
  const { residentMib, items } = await fillQuorate(context, memoryMaxMib);
  const limitMib = Math.round(residentMib);
  const [redis, memcached] = await Promise.all([
    fillRedis(context, limitMib),
    fillMemcached(context, limitMib),
  ]);
  // Both exceed their limit by a few percent, so their items are reduced in proportion.
  const scaled = (filled: Filled): number => Math.round((filled.items * residentMib) / filled.residentMib);
  return { residentMib, items: { quorate: items, redis: scaled(redis), memcached: scaled(memcached) } };
}

async function fillQuorate(context: BenchContext, limitMib: number): Promise<Filled> {
  const directory = newDirectory(context);
  const node = await startSingle(context, directory, SHARDS, ['--memory-max', `${limitMib}mb`]);
  await setClusterSetting(context, node, directory, 'eviction.policy', 'lfu');
  const hasBudgets = async (): Promise<boolean> =>
    (await node.metrics()).join().match(/^quorate_cache_budget_bytes\S* [1-9]/gm)?.length === SHARDS;
  await until(hasBudgets, 'every shard has its budget', BUDGETS_MS_MAX);
  return fillOverResp(overfilling(context, limitMib), node, node.forwardPorts[0] as number);
}

async function fillRedis(context: BenchContext, limitMib: number): Promise<Filled> {
  const server = await startEvictingRedis(context, 'lfu', limitMib * MIB);
  return fillOverResp(overfilling(context, limitMib), server, server.port);
}

async function fillMemcached(context: BenchContext, limitMib: number): Promise<Filled> {
  const filling = overfilling(context, limitMib);
  const server = await startMemcached(filling, newDirectory(context), ['--memory-limit', String(limitMib)]);
  return measureAndStop(filling, server, await countMemcachedItems(server.address));
}

async function fillOverResp(context: BenchContext, server: RunningSystem, port: number): Promise<Filled> {
  await fillResp(context, { addresses: loopbackAddresses([port]), slotMap: false, pids: server.pids });
  const admin = new Redis(port, '127.0.0.1');
  return measureAndStop(context, server, await admin.dbsize().finally(() => admin.disconnect()));
}

async function measureAndStop(context: BenchContext, server: RunningSystem, items: number): Promise<Filled> {
  const residentMib = numberAfter('VmHWM:', readFileSync(`/proc/${server.pids[0]}/status`, 'utf8')) / 1024;
  await server.stop();
  if (items >= context.options.keys) throw new Error(`a server kept all ${items} items, so it wasn't full`);
  return { residentMib, items };
}

function overfilling(context: BenchContext, limitMib: number): BenchContext {
  const keys = Math.ceil((FILL_FACTOR * limitMib * MIB) / VALUE_BYTES);
  // A fill's timeout follows from `seconds`.
  return {
    ...context,
    options: { ...context.options, keys, valueBytes: VALUE_BYTES, seconds: limitMib / 16 },
  };
}
