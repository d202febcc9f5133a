/**
 * Reports whether the workload of a running Redis or Valkey fits Quorate. It changes nothing on the server, and the
 * report contains no values (docs/design/copies.md#exports).
 */
import { setMaxListeners } from 'node:events';

import { defaultMemoryMax, policyOfRedisName, readKeyspaceEvents } from '../foundation/settings/index.js';
import { assessCommands, checkLibraries } from './assessment/commands.js';
import { Concerns, DEFAULT_LIMITS, type Concern, type Support } from './assessment/concerns.js';
import { assessKeys, type KeyCensus } from './assessment/keys.js';
import { assessTraffic } from './assessment/traffic.js';
import { lineOf } from './bytes-text.js';
import type { AdminPorts } from './cluster.js';
import { listOf, RedisConnection, textOf, type ConnectionSettings } from './copies/redis/redis-connection.js';
import { RedisServers } from './copies/redis/redis-servers.js';

const GIB = 1024 ** 3;
const REPLICAS = 3;
/** Covers the estimate's error, and leaves memory for splits and some growth. */
const HEADROOM = 1.5;

export interface AssessOptions extends ConnectionSettings {
  readonly address: string;
  readonly support: Support;
  readonly clock: Pick<AdminPorts, 'monoMs' | 'sleep'>;
  /** How many keys to sample, on all servers together. */
  readonly sampleKeys: number;
  /** How long to run MONITOR. With 0, it isn't run. */
  readonly monitorMs: number;
  /** The memory of the largest machine to plan for. */
  readonly machineBytesMax: number;
}

export interface ServerFacts {
  readonly address: string;
  readonly version: string;
  /** The command statistics cover at most this time. */
  readonly uptimeSeconds: number;
  readonly connections: number;
  readonly commandsPerSecond: number;
}

export interface Sizing {
  /** The estimated memory for one replica of the data. */
  readonly dataBytes: number;
  readonly replicas: number;
  readonly nodes: number;
  /** The memory of each node's machine, with the default `memory.max`. */
  readonly machineBytes: number;
}

export interface Assessment {
  readonly verdict: 'fits' | 'needs changes' | 'unknown';
  readonly servers: readonly ServerFacts[];
  readonly keys: number;
  readonly sampledKeys: number;
  readonly sampledTypes: Readonly<Record<string, number>>;
  /** The names of the commands in the servers' statistics. */
  readonly commands: readonly string[];
  /** Null unless MONITOR was requested. */
  readonly monitoredCommands: number | null;
  readonly concerns: readonly Concern[];
  readonly sizing: Sizing;
  /** The predicted saving from compressed strings in one replica. `sizing` already reflects it. */
  readonly compressionSavedBytes: number;
  /** The cluster settings that match the server's configuration. */
  readonly settings: Readonly<Record<string, string>>;
}

export async function assess(options: AssessOptions): Promise<Assessment> {
  const ended = new AbortController();
  setMaxListeners(0, ended.signal);
  try {
    return await assessServers(
      // No expiry times are copied, so any clock will do.
      await RedisServers.find(options.address, options, ended.signal, () => options.clock.monoMs()),
      options,
      ended.signal,
    );
  } finally {
    ended.abort();
  }
}

async function assessServers(
  source: RedisServers,
  options: AssessOptions,
  ended: AbortSignal,
): Promise<Assessment> {
  const { primaries, upstream } = source;
  const concerns = new Concerns(options.support);
  const census: KeyCensus = { keys: 0, sampledKeys: 0, dataBytes: 0, uncompressedBytes: 0, types: new Map() };
  const commands = new Set<string>();
  const servers: ServerFacts[] = [];
  if (upstream !== null)
    concerns.add('unchecked', "the primary's commands, because this server is a replica", lineOf(upstream));
  for (const address of primaries) {
    const connection = await source.at(address);
    servers.push(await factsOf(connection));
    for (const name of await assessCommands(connection, concerns)) commands.add(name);
    // From Redis 7.2 on, this keeps the sampled keys from counting as recently used.
    await connection.callIfAllowed('CLIENT', 'NO-TOUCH', 'ON');
    await assessKeys(connection, options.sampleKeys / primaries.length, census, concerns);
  }
  checkLibraries(await source.libraries(), concerns);
  const settings = await settingsOf(await source.at(options.address), concerns);
  const monitored =
    options.monitorMs === 0
      ? null
      : await Promise.all(primaries.map((address) => monitor(address, options, ended, concerns)));
  const sizing = sizingOf(census.dataBytes, options.machineBytesMax);
  const connections = servers.reduce((sum, server) => sum + server.connections, 0);
  if (connections > (sizing.nodes - 1) * DEFAULT_LIMITS.connectionsMax)
    concerns.add('warning', 'more connections than the nodes accept while one is down', options.address, {
      limit: 'connections',
      count: connections,
    });
  const worst = concerns.list()[0]?.severity;
  return {
    verdict: worst === 'blocker' ? 'needs changes' : worst === 'unchecked' ? 'unknown' : 'fits',
    servers,
    keys: census.keys,
    sampledKeys: census.sampledKeys,
    sampledTypes: Object.fromEntries(census.types),
    commands: [...commands].sort(),
    monitoredCommands: monitored?.reduce((sum, seen) => sum + seen, 0) ?? null,
    concerns: concerns.list(),
    sizing,
    compressionSavedBytes: census.uncompressedBytes - census.dataBytes,
    settings,
  };
}

async function factsOf(connection: RedisConnection): Promise<ServerFacts> {
  const info = await connection.info('default');
  const valkey = info.get('valkey_version');
  return {
    address: connection.address,
    version: lineOf(
      valkey === undefined ? `Redis ${info.get('redis_version') ?? ''}`.trim() : `Valkey ${valkey}`,
    ),
    uptimeSeconds: Number(info.get('uptime_in_seconds')) || 0,
    connections: Number(info.get('connected_clients')) || 0,
    commandsPerSecond: Number(info.get('instantaneous_ops_per_sec')) || 0,
  };
}

async function settingsOf(connection: RedisConnection, concerns: Concerns): Promise<Record<string, string>> {
  const memory = await connection.info('memory');
  // Without a memory limit, Redis never evicts, whatever its policy.
  const policy =
    memory.get('maxmemory') === '0'
      ? 'none'
      : closestPolicy(memory.get('maxmemory_policy'), connection.address, concerns);
  const [, classes] = listOf(await connection.callIfAllowed('CONFIG', 'GET', 'notify-keyspace-events'));
  const events = classes === undefined ? null : readKeyspaceEvents(textOf(classes));
  if (events === null)
    concerns.add(
      'warning',
      'notify-keyspace-events is hidden or has unknown classes; if you use it, set notify.keyspaceEvents',
      connection.address,
    );
  return {
    ...(policy !== 'none' && { 'eviction.policy': policy }),
    ...(events !== null && events !== '' && { 'notify.keyspaceEvents': events }),
  };
}

/** Warns if the policy differs from the server's. It never evicts keys that the server's policy keeps. */
function closestPolicy(name: string | undefined, address: string, concerns: Concerns): string {
  const same = policyOfRedisName(name ?? '');
  if (same !== undefined) return same;
  const closest = policyOfRedisName(name?.replace(/-.*/, '-lru') ?? '') ?? 'none';
  const what =
    name === undefined
      ? 'maxmemory-policy is hidden; if the server evicts keys, set eviction.policy'
      : `maxmemory-policy ${name} isn't supported; the closest eviction.policy is ${closest}`;
  concerns.add('warning', what, address);
  return closest;
}

/** Returns the number of commands seen. */
async function monitor(
  address: string,
  options: AssessOptions,
  ended: AbortSignal,
  concerns: Concerns,
): Promise<number> {
  const done = new AbortController();
  const stop = (): void => done.abort();
  ended.addEventListener('abort', stop);
  try {
    const connection = await RedisConnection.open(address, options, done.signal);
    if ((await connection.callIfAllowed('MONITOR')) === undefined) {
      concerns.add('unchecked', 'the sizes of commands, because MONITOR is rejected', address);
      return 0;
    }
    void options.clock.sleep(options.monitorMs).then(stop);
    return await assessTraffic(connection, done.signal, concerns);
  } finally {
    stop();
  }
}

/** The fewest nodes that hold the data, and then the smallest machines, in whole GiB. Pure. */
export function sizingOf(dataBytes: number, machineBytesMax: number): Sizing {
  const totalBytes = REPLICAS * HEADROOM * dataBytes;
  const nodes = Math.max(REPLICAS, Math.ceil(totalBytes / defaultMemoryMax('disk', machineBytesMax)));
  let machineBytes = GIB;
  while (nodes * defaultMemoryMax('disk', machineBytes) < totalBytes) machineBytes += GIB;
  return { dataBytes, replicas: REPLICAS, nodes, machineBytes: Math.min(machineBytes, machineBytesMax) };
}
