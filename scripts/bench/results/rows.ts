/**
 * The benchmark rows: one per system, load and shape (clients x pipeline depth). Pure data.
 *
 * A turn is one start of a system on the otherwise idle machine, and all of a turn's rows share that start. Rows marked
 * `once` are measured only in the first round.
 */
import { YCSB_LOADS, type YcsbLoad } from '../load/ycsb.js';

export const TURNS = [
  'floor',
  'etcd',
  'cluster',
  'oneshard',
  'tls',
  'acl',
  'unsampled',
  'evicting',
  'sdk',
  'redis',
  'memcached',
  'single',
  'idle',
  'idle3',
  'transfer',
  'failover',
] as const;
export type Turn = (typeof TURNS)[number];

/** `limits`: each command runs the script of a rate limiter. */
export type Load = 'writes' | 'reads' | 'limits' | 'mix' | YcsbLoad | 'other';

export interface Row {
  readonly id: string;
  readonly system: string;
  readonly turn: Turn;
  readonly load: Load;
  readonly clients: number;
  /** The number of commands that each client has in flight. */
  readonly pipeline: number;
  /** The fixed rate of an open loop; 0 for a closed loop. */
  readonly perSecond: number;
  /** Part of `--quick`. */
  readonly quick: boolean;
  readonly once: boolean;
}

/** A description of each system, keyed by the first part of a row's id. */
export const SYSTEMS: Readonly<Record<string, string>> = {
  floor: 'the floor: 3 minimal Node.js processes that replicate and sync, with all clients connected to one',
  etcd: 'etcd, 3 members, clients spread over the members',
  redis: 'Redis, one process, AOF with fsync always',
  memcached: 'memcached with four threads, no disk and no replicas; our own load generator',
  map: 'Quorate, 3 nodes, redis-benchmark --cluster (one slot per node, so only 3 of 16 shards are busy)',
  spread: 'Quorate, 3 nodes, our own load generator with the slot map, keys in all 16 shards',
  oneshard: 'Quorate, 3 nodes, one shard, our own load generator; a single leader orders all commands',
  leader: 'Quorate, 3 nodes, one shard, redis-benchmark connected to the leader',
  acl: 'Quorate, 3 nodes, like `spread`, as a user with command rules, three key patterns and quotas',
  unsampled: 'Quorate, 3 nodes, like `spread`, with `keys.sampling` off',
  evicting:
    'Quorate, 3 nodes, like `spread`, as a full cache with `lfu` that holds less than half of the keys',
  tls: 'Quorate, 3 nodes, like `spread`, with TLS for clients and between nodes',
  node: 'Quorate, 3 nodes, all clients connected to one node, which forwards two thirds of the commands',
  grpc: 'Quorate, 3 nodes, unary gRPC calls from the same Go generator as `etcd`, clients spread over the nodes',
  grpcjs: 'Quorate, 3 nodes, like `grpc`, but from Node.js with grpc-js, which uses more CPU than the nodes',
  sdk: 'Quorate, 3 nodes, the SDK: gRPC streams with the shard map',
  ioredis: 'the `redis` server with the `sdk` workload, over one ioredis connection with auto-pipelining',
  single: 'Quorate, one node, one replica, fsync',
  idle: 'Quorate, 1,000 idle shards on one node, then on three; also the time to elect new leaders after a kill -9',
  transfer: 'Quorate, 3 nodes, 64 clients: the longest write pause during leadership transfers',
  failover: 'Quorate, 3 nodes, kill -9 of each in turn under load',
};

const CLIENTS = [1, 64, 256];
const PIPELINES = [1, 16];

function row(
  system: string,
  turn: Turn,
  load: Load,
  clients: number,
  pipeline: number,
  more: Partial<Row> = {},
): Row {
  const id = `${system}.${load}.${clients}x${pipeline}`;
  return { id, system, turn, load, clients, pipeline, perSecond: 0, quick: false, once: false, ...more };
}

function grid(system: string, turn: Turn, clients: readonly number[], pipelines: readonly number[]): Row[] {
  return (['writes', 'reads'] as const).flatMap((load) =>
    pipelines.flatMap((pipeline) =>
      clients.map((count) =>
        row(system, turn, load, count, pipeline, { quick: isQuick(system, count, pipeline) }),
      ),
    ),
  );
}

function isQuick(system: string, clients: number, pipeline: number): boolean {
  if (clients !== 64) return false;
  return system === 'etcd' || system === 'map' || (['node', 'floor'].includes(system) && pipeline === 1);
}

/** One client, 64 clients, and 64 clients with a pipeline. */
function floorShapes(system: string, turn: Turn): Row[] {
  return [...grid(system, turn, [1], [1]), ...grid(system, turn, [64], PIPELINES)];
}

function fixedRates(system: string, turn: Turn): Row[] {
  return [1000, 5000].map((perSecond) =>
    row(system, turn, 'mix', 64, 1, { id: `${system}.mix.${perSecond}-per-second`, perSecond }),
  );
}

const QUICK = { quick: true };

export const ROWS: readonly Row[] = [
  ...grid('node', 'cluster', CLIENTS, PIPELINES),
  ...fixedRates('node', 'cluster'),
  ...floorShapes('leader', 'oneshard'),
  ...floorShapes('floor', 'floor'),
  ...fixedRates('floor', 'floor'),
  ...grid('etcd', 'etcd', CLIENTS, [1]),
  ...grid('map', 'cluster', CLIENTS, PIPELINES),
  ...grid('spread', 'cluster', [64], PIPELINES),
  row('spread', 'cluster', 'mix', 64, 16),
  row('spread', 'cluster', 'limits', 64, 1),
  row('spread', 'cluster', 'limits', 64, 16),
  ...grid('oneshard', 'oneshard', [64], PIPELINES),
  ...grid('tls', 'tls', [64], PIPELINES),
  ...grid('acl', 'acl', [64], PIPELINES),
  ...grid('unsampled', 'unsampled', [64], PIPELINES),
  row('evicting', 'evicting', 'writes', 64, 1),
  row('evicting', 'evicting', 'writes', 64, 16),
  row('evicting', 'evicting', 'mix', 64, 16),
  ...grid('grpc', 'cluster', CLIENTS, [1]),
  ...grid('grpcjs', 'cluster', [64], [1]),
  row('sdk', 'cluster', 'mix', 1, 1),
  row('sdk', 'cluster', 'mix', 64, 1),
  row('sdk', 'cluster', 'mix', 64, 16, QUICK),
  row('sdk', 'cluster', 'mix', 256, 16),
  row('sdk', 'cluster', 'ycsb-b', 64, 1),
  { ...row('sdk', 'sdk', 'other', 1, 1), id: 'sdk.near-hit' },
  { ...row('sdk', 'sdk', 'other', 10_000, 1), id: 'sdk.stampede' },
  { ...row('sdk', 'sdk', 'other', 1, 1), id: 'sdk.set-many' },
  row('ioredis', 'redis', 'mix', 64, 1),
  row('ioredis', 'redis', 'mix', 64, 16),
  row('ioredis', 'redis', 'mix', 256, 16),
  row('redis', 'redis', 'writes', 50, 1),
  row('redis', 'redis', 'writes', 50, 16, QUICK),
  ...YCSB_LOADS.flatMap((load) => [
    row('spread', 'cluster', load, 64, 1),
    row('redis', 'redis', load, 64, 1, { once: true }),
  ]),
  ...grid('memcached', 'memcached', [64], [1]),
  row('single', 'single', 'writes', 50, 1),
  row('single', 'single', 'writes', 50, 16, QUICK),
  ...floorShapes('single', 'single').filter(({ load }) => load === 'writes'),
  { ...row('idle', 'idle', 'other', 0, 0), id: 'idle.1000-shards', once: true },
  { ...row('idle', 'idle3', 'other', 0, 0), id: 'idle.3x1000', once: true },
  // This row must be the last in its turn, because it kills a node.
  { ...row('idle', 'idle3', 'other', 0, 0), id: 'idle.node-killed', once: true },
  { ...row('transfer', 'transfer', 'other', 64, 1), id: 'transfer.leader-moved' },
  { ...row('failover', 'failover', 'other', 0, 0), id: 'failover.leader-killed', once: true },
];

/** The shape part of a row's id. */
export function shapeOf(row: Row): string {
  return row.id.split('.').at(-1) ?? '';
}

export type Selection =
  | { readonly ok: true; readonly rows: readonly Row[] }
  | { readonly ok: false; readonly problem: string };

/**
 * Returns the rows selected by `--only`. Each word names a system, a load, a shape or a whole row. Words of the same
 * kind are combined with OR, and different kinds with AND, so `map,etcd,writes` selects the writes of both systems.
 * `sdk` also selects `ioredis`, and `ycsb` stands for its six loads. With no words, all rows are selected.
 */
export function selectRows(all: readonly Row[], words: readonly string[]): Selection {
  const known = {
    id: new Set(all.map((row) => row.id)),
    system: new Set(all.map((row) => row.system)),
    load: new Set<string>(all.map((row) => row.load)),
    shape: new Set(all.map(shapeOf)),
  };
  const asked = {
    id: new Set<string>(),
    system: new Set<string>(),
    load: new Set<string>(),
    shape: new Set<string>(),
  };
  for (const word of words.flatMap((each) => (each === 'ycsb' ? YCSB_LOADS : [each]))) {
    const kind = (['id', 'system', 'load', 'shape'] as const).find((name) => known[name].has(word));
    if (kind === undefined) {
      const systems = [...known.system].join(', ');
      return { ok: false, problem: `--only ${word}: no such row; systems are ${systems}; see --list` };
    }
    asked[kind].add(word);
  }
  if (asked.system.has('sdk')) asked.system.add('ioredis');
  const has = (set: ReadonlySet<string>, word: string): boolean => set.size === 0 || set.has(word);
  const rows = all.filter(
    (row) =>
      asked.id.has(row.id) ||
      ((asked.id.size === 0 || asked.system.size + asked.load.size + asked.shape.size > 0) &&
        has(asked.system, row.system) &&
        has(asked.load, row.load) &&
        has(asked.shape, shapeOf(row))),
  );
  if (rows.length === 0)
    return { ok: false, problem: `--only ${words.join(',')}: no row matches all of these; see --list` };
  return { ok: true, rows };
}

/** Rotates the order for each round, so that no item always runs first or after the same item. */
export function rotate<T>(items: readonly T[], round: number): T[] {
  const by = items.length === 0 ? 0 : round % items.length;
  return [...items.slice(by), ...items.slice(0, by)];
}
