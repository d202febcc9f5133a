/**
 * One system's turn: start it, measure its rows, and stop it. If a row fails, the reason is recorded and the other rows
 * still run.
 */
import { mkdirSync, rmSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

import type { BenchContext, RunningSystem } from './bench-context.js';
import { cpuSecondsOf, until } from './processes/children.js';
import {
  driveApplication,
  driveFromGo,
  driveGrpcJs,
  driveRedisBenchmark,
  driveResp,
  driveSdk,
  driveSdkCase,
  driveYcsb,
  fillEtcd,
  fillResp,
  runRedisBenchmark,
  warmSecondsOf,
} from './processes/drivers.js';
import type { Driven } from './processes/drivers.js';
import { parseFailover } from './processes/parse-output.js';
import { readCountersOf, findReadProblem } from './processes/read-proof.js';
import { figureOf } from './results/report.js';
import { rotate } from './results/rows.js';
import type { Row, Turn } from './results/rows.js';
import { EMPTY_SAMPLE, type Results, type Sample } from './results/samples.js';
import { startEtcd } from './systems/etcd.js';
import { driveFullCache, fillCache, FULL_CACHE_FLAGS } from './systems/full-cache.js';
import { startMemcached } from './systems/memcached.js';
import { measureTransferPause } from './transfer-pause.js';
import { leaderPortOf, spreadTarget, startCluster, startSingle } from './systems/quorate.js';
import type { RunningQuorate } from './systems/quorate.js';
import { startRedis } from './systems/single-process.js';
import { startFloor } from './systems/floor.js';
import { isYcsb } from './load/ycsb.js';
import { keyName } from './load/random.js';

export interface Round {
  readonly context: BenchContext;
  readonly number: number;
  readonly results: Results;
  readonly print: (line: string) => void;
  /** False once the time limit is reached. The remaining rows are skipped. */
  readonly hasTime: () => boolean;
}

type Measure = (row: Row) => Promise<Sample>;

/** The turns that load a Node.js server, and so need a warm-up. */
const WARMED_TURNS: ReadonlySet<Turn> = new Set([
  'cluster',
  'oneshard',
  'tls',
  'acl',
  'evicting',
  'single',
  'floor',
]);
const IDLE_SHARDS = 1000;
const IDLE_SETTLE_MS = 8000;
/** Shorter intervals are too imprecise, because the OS counts CPU time in 10 ms ticks. */
const IDLE_SECONDS_MIN = 10;
const REELECTION_MS_MAX = 30_000;
/** How long the background load runs. It outlasts all of a round's leader transfers and baseline intervals. */
const TRANSFER_LOAD_SECONDS = 14;
const FAILOVER_MS_MAX = 240_000;
const NODES = 3;
const COMMAND_MS_MAX = 20_000;

export async function runTurn(round: Round, turn: Turn, rows: readonly Row[]): Promise<void> {
  const directory = path.join(round.context.scratch, `${turn}-${round.number}`);
  mkdirSync(directory, { recursive: true });
  try {
    await TURN_OF[turn](round, rotate(rows, round.number), directory);
  } catch (error) {
    const why = error instanceof Error ? error.message : String(error);
    round.print(`${turn}: ${why}`);
    for (const row of rows) if (round.results.of(row.id).length === 0) round.results.reject(row.id, why);
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

const TURN_OF: Readonly<
  Record<Turn, (round: Round, rows: readonly Row[], directory: string) => Promise<void>>
> = {
  etcd: etcdTurn,
  cluster: clusterTurn,
  oneshard: (round, rows, directory) => clusterTurn(round, rows, directory, 1),
  tls: tlsTurn,
  acl: aclTurn,
  unsampled: (...turn) => turnAfter(['config', 'set', 'keys.sampling', 'off'], ...turn),
  evicting: (round, rows, directory) => clusterTurn(round, rows, directory, 16, FULL_CACHE_FLAGS),
  sdk: sdkTurn,
  redis: redisTurn,
  memcached: memcachedTurn,
  single: singleTurn,
  floor: floorTurn,
  idle: idleTurn,
  idle3: idleClusterTurn,
  transfer: transferTurn,
  failover: failoverTurn,
};

async function measureRows(
  round: Round,
  rows: readonly Row[],
  system: RunningSystem,
  measure: Measure,
): Promise<void> {
  await warmUp(
    round,
    rows.filter((row) => WARMED_TURNS.has(row.turn)),
    measure,
  );
  for (const row of rows) await measureRow(round, row, system, measure);
}

/** Adds the row's sample to the results, or the reason why it has none. */
export async function measureRow<AnyRow extends Pick<Row, 'id'>>(
  round: Round,
  row: AnyRow,
  system: RunningSystem,
  measure: (row: AnyRow) => Promise<Sample>,
): Promise<void> {
  if (!round.hasTime())
    return round.results.reject(row.id, `round ${round.number + 1} skipped: the time limit was reached`);
  try {
    cpuSecondsOf(system.pids); // detects an exited process before it can distort a figure
    const sample = await measure(row);
    round.results.add(row.id, round.number, sample);
    round.print(`${row.id}: ${describe(sample)}`);
  } catch (error) {
    const why = error instanceof Error ? error.message : String(error);
    round.results.reject(row.id, why);
    round.print(`${row.id}: INVALID, ${why}`);
  }
}

/**
 * Runs rows without recording them, until V8 has compiled the server. It runs at least one row per system, because each
 * system uses different code paths. A failure is ignored here and reported when the row is measured.
 */
async function warmUp(round: Round, all: readonly Row[], measure: Measure): Promise<void> {
  const { warmSeconds } = round.context.options;
  const closedLoop = all.filter((row) => row.perSecond === 0);
  const rows = [...new Map([...all, ...closedLoop].map((row) => [row.system, row])).values()];
  if (warmSeconds === 0 || rows.length === 0) return;
  const endMs = performance.now() + warmSeconds * 1000;
  for (let i = 0; (i < rows.length || performance.now() < endMs) && round.hasTime(); i++) {
    const sample = await measure(rows[i % rows.length] as Row).catch(() => null);
    if (sample === null) return;
  }
}

async function etcdTurn(round: Round, rows: readonly Row[], directory: string): Promise<void> {
  const { context } = round;
  const etcd = await startEtcd(context, directory);
  try {
    if (rows.some((row) => row.load === 'reads')) await fillEtcd(context, etcd.endpoints);
    await measureRows(
      round,
      rows,
      etcd,
      async (row) => (await driveFromGo(context, row, etcd.pids, etcd.endpoints)).sample,
    );
  } finally {
    await etcd.stop();
  }
}

async function redisTurn(round: Round, rows: readonly Row[], directory: string): Promise<void> {
  const { context } = round;
  const redis = await startRedis(context, directory);
  const target = { port: redis.port, cluster: false, keys: context.options.keys };
  const addresses = addressesOf([redis.port]);
  const drive = (row: Row): Promise<Driven> => {
    if (row.system === 'ioredis') return driveSdk(context, row, redis.pids, addresses);
    if (isYcsb(row.load))
      return driveYcsb(context, row, { address: addresses[0] ?? '', protocol: 'resp', pids: redis.pids });
    return driveRedisBenchmark(context, row, redis.pids, target);
  };
  try {
    if (rows.some((row) => row.load === 'mix' || isYcsb(row.load)))
      await fillResp(context, { addresses, slotMap: false, pids: redis.pids });
    await measureRows(round, rows, redis, async (row) => (await drive(row)).sample);
  } finally {
    await redis.stop();
  }
}

async function memcachedTurn(round: Round, rows: readonly Row[], directory: string): Promise<void> {
  const memcached = await startMemcached(round.context, directory);
  const target = { address: memcached.address, protocol: 'memcached', pids: memcached.pids } as const;
  try {
    await measureRows(
      round,
      rows,
      memcached,
      async (row) => (await driveYcsb(round.context, row, target)).sample,
    );
  } finally {
    await memcached.stop();
  }
}

async function singleTurn(round: Round, rows: readonly Row[], directory: string): Promise<void> {
  const node = await startSingle(round.context, directory, 16);
  const port = node.forwardPorts[0] ?? 0;
  try {
    await measureRows(round, rows, node, (row) => measurePlainRow(round, row, port, node.pids));
  } finally {
    await node.stop();
  }
}

async function floorTurn(round: Round, rows: readonly Row[], directory: string): Promise<void> {
  const floor = await startFloor(round.context, directory);
  const { port, pids } = floor;
  try {
    await fillResp(round.context, { addresses: addressesOf([port]), slotMap: false, pids });
    await measureRows(round, rows, floor, (row) => measurePlainRow(round, row, port, pids));
  } finally {
    await floor.stop();
  }
}

export async function measurePlainRow(
  round: Round,
  row: Row,
  port: number,
  pids: readonly number[],
): Promise<Sample> {
  return (await drivePlain(round.context, row, port, pids)).sample;
}

/**
 * Runs a standalone client against one address. redis-benchmark can't send at a fixed rate, so those rows use our own
 * generator.
 */
function drivePlain(
  context: BenchContext,
  row: Row,
  port: number,
  pids: readonly number[],
  beforeMeasuring?: () => Promise<void>,
): Promise<Driven> {
  if (row.perSecond > 0)
    return driveResp(context, row, { addresses: addressesOf([port]), slotMap: false, pids });
  const target = { port, cluster: false, keys: context.options.keys };
  return driveRedisBenchmark(context, row, pids, target, beforeMeasuring);
}

async function idleTurn(round: Round, rows: readonly Row[], directory: string): Promise<void> {
  const { context } = round;
  const node = await startSingle(context, directory, IDLE_SHARDS);
  try {
    await sleep(IDLE_SETTLE_MS);
    await measureRows(round, rows, node, () => measureIdle(context, node.pids));
  } finally {
    await node.stop();
  }
}

/** Measures the idle CPU usage per node. */
async function measureIdle(context: BenchContext, pids: readonly number[]): Promise<Sample> {
  const seconds = Math.max(IDLE_SECONDS_MIN, context.options.seconds);
  const before = cpuSecondsOf(pids);
  await sleep(seconds * 1000);
  const used = (cpuSecondsOf(pids) - before) / pids.length;
  return figureSample((100 * used) / seconds, '% of a core', used);
}

async function idleClusterTurn(round: Round, rows: readonly Row[], directory: string): Promise<void> {
  const { context } = round;
  const cluster = await startCluster(context, directory, IDLE_SHARDS);
  try {
    await sleep(IDLE_SETTLE_MS);
    await measureRows(round, rows, cluster, (row) =>
      row.id === 'idle.node-killed' ? measureKilledNode(cluster) : measureIdle(context, cluster.pids),
    );
  } finally {
    await cluster.stop();
  }
}

/** Measures the time from the kill until the surviving nodes lead and serve every group, including the meta group. */
async function measureKilledNode(cluster: RunningQuorate): Promise<Sample> {
  const pid = cluster.pids[NODES - 1] ?? 0;
  const ledBefore = (await cluster.ledGroups()).reduce((sum, count) => sum + count, 0);
  if (ledBefore !== IDLE_SHARDS + 1) throw new Error(`only ${ledBefore} groups had a leader before the kill`);
  process.kill(pid, 'SIGKILL');
  const killedAtMs = performance.now();
  let led = 0;
  await until(
    async () => {
      led = (await cluster.ledGroups(NODES - 1)).reduce((sum, count) => sum + count, 0);
      return led === IDLE_SHARDS + 1;
    },
    'every group has a leader again',
    REELECTION_MS_MAX,
  );
  return figureSample(performance.now() - killedAtMs, 'ms until every group has a leader again', 0);
}

/** The load continues until the last transfer finishes. */
async function transferTurn(round: Round, rows: readonly Row[], directory: string): Promise<void> {
  const cluster = await startCluster(round.context, directory);
  const { pids, grpcPorts, forwardPorts } = cluster;
  const addresses = addressesOf(forwardPorts);
  const context = { ...round.context, options: { ...round.context.options, seconds: TRANSFER_LOAD_SECONDS } };
  try {
    await measureRows(round, rows, cluster, async (row) => {
      const load = driveResp(context, { ...row, load: 'writes' }, { addresses, slotMap: false, pids });
      const target = { grpc: addressesOf(grpcPorts)[0] ?? '', resp: addresses[0] ?? '', nodes: NODES };
      const [pauses] = await Promise.all([measureTransferPause(target), load]);
      const { pauseMs, medianMs, baselineMs, baselineMedianMs } = pauses;
      round.print(
        `${row.id}: median pause ${medianMs.toFixed(1)} ms; without a transfer the longest was ` +
          `${baselineMs.toFixed(1)} ms, the median ${baselineMedianMs.toFixed(1)} ms`,
      );
      return figureSample(pauseMs, 'ms, longest write pause', 0);
    });
  } finally {
    await cluster.stop();
  }
}

/** Measured by the test that kills nodes under load, which defines when a shard is writable again. */
async function failoverTurn(round: Round, rows: readonly Row[]): Promise<void> {
  const { children, root } = round.context;
  const none: RunningSystem = { pids: [], stop: () => Promise.resolve() };
  await measureRows(round, rows, none, async () => {
    const vitest = path.join(root, 'node_modules', 'vitest', 'vitest.mjs');
    const args = ['run', '--project', 'integration', 'test/integration/nodes/cluster.test.ts'];
    const { out } = await children.run(
      'failover test',
      [process.execPath, vitest, ...args],
      FAILOVER_MS_MAX,
      root,
    );
    const timesMs = parseFailover(out);
    return figureSample(Math.max(...timesMs), `ms, the slowest of ${timesMs.length} kills`, 0);
  });
}

async function clusterTurn(
  round: Round,
  rows: readonly Row[],
  directory: string,
  shards = 16,
  flags: readonly string[] = [],
): Promise<void> {
  const cluster = await startCluster(round.context, directory, shards, flags);
  try {
    await measureCluster(round, rows, cluster);
  } finally {
    await cluster.stop();
  }
}

/** These rows get their own cluster, because a million items would affect the other rows. */
async function sdkTurn(round: Round, rows: readonly Row[], directory: string): Promise<void> {
  const cluster = await startCluster(round.context, directory);
  try {
    await measureRows(round, rows, cluster, async (row) => {
      const [figure, ...moreFigures] = await driveSdkCase(round.context, row, addressesOf(cluster.grpcPorts));
      if (figure === undefined) throw new Error('no figure was measured');
      return { ...figureSample(figure.value, figure.unit, 0), moreFigures };
    });
  } finally {
    await cluster.stop();
  }
}

/** Uses certificates from `quorate cert`. `quorate init` and the metrics requests don't use TLS. */
async function tlsTurn(round: Round, rows: readonly Row[], directory: string): Promise<void> {
  const { context } = round;
  for (const args of [['ca'], ['node', '127.0.0.1']]) {
    const command = [process.execPath, context.program, 'cert', ...args];
    await context.children.run('quorate cert', command, COMMAND_MS_MAX, directory);
  }
  const file = (name: string): string => path.join(directory, 'certs', name);
  const ca = file('ca.crt');
  const own = ['--tls-cert', file('127.0.0.1.crt'), '--tls-key', file('127.0.0.1.key'), '--tls-ca', ca];
  const cluster = await startCluster(context, directory, 16, [
    ...own,
    '--tls-grpc',
    'off',
    '--tls-http',
    'off',
  ]);
  try {
    await measureSpread(round, rows, cluster, ca);
  } finally {
    await cluster.stop();
  }
}

/**
 * Measures the cost of ACL checks. The clients connect as the `default` user, whose last key pattern is the only one
 * that matches their keys. The user's quotas are too high to be reached.
 */
function aclTurn(round: Round, rows: readonly Row[], directory: string): Promise<void> {
  const rules = `resetkeys ~session:* ~cart:* ~${keyName(0).replace(/\d+$/, '*')} -flushall requests=1g bytes=1t`;
  return turnAfter(['user', 'set', 'default', '--rules', rules], round, rows, directory);
}

/** Runs a `quorate` command against a new cluster, and then measures the rows with `measureSpread`. */
async function turnAfter(
  args: readonly string[],
  round: Round,
  rows: readonly Row[],
  directory: string,
): Promise<void> {
  const { context } = round;
  const cluster = await startCluster(context, directory, 16);
  try {
    const command = [
      process.execPath,
      context.program,
      ...args,
      '--endpoint',
      addressesOf(cluster.grpcPorts).join(),
    ];
    await context.children.run(`quorate ${args[0]}`, command, COMMAND_MS_MAX, directory);
    await measureSpread(round, rows, cluster, '');
  } finally {
    await cluster.stop();
  }
}

/** Each client sends its commands to the leader for their keys. `ca` is empty if TLS is off. */
async function measureSpread(
  round: Round,
  rows: readonly Row[],
  cluster: RunningQuorate,
  ca: string,
): Promise<void> {
  const { context } = round;
  const { pids, forwardPorts } = cluster;
  if (rows.some((row) => row.load === 'reads')) {
    await fillResp(context, { addresses: addressesOf(forwardPorts), slotMap: false, pids, ca });
  }
  const target = { ...spreadTarget(cluster), ca };
  await measureRows(round, rows, cluster, async (row) => (await driveResp(context, row, target)).sample);
}

/** Measures rows on a running three-node cluster. */
export async function measureCluster(
  round: Round,
  rows: readonly Row[],
  cluster: RunningQuorate,
): Promise<void> {
  const { context } = round;
  const { keys } = context.options;
  const evicting = rows.find((row) => row.turn === 'evicting');
  if (evicting !== undefined) {
    await fillCache(context, evicting, cluster);
  } else if (rows.some((row) => row.load !== 'writes' && row.system !== 'map')) {
    await fillResp(context, {
      addresses: addressesOf(cluster.forwardPorts),
      slotMap: false,
      pids: cluster.pids,
    });
  }
  if (context.hasMoved && rows.some((row) => row.system === 'map' && row.load === 'reads')) {
    // redis-benchmark picks its keys at random, so it takes three writes per key to cover 95 % of the keys.
    await runRedisBenchmark(context, mapTarget(context, cluster), 'SET', 48, 64, 3 * keys);
  }
  await measureRows(round, rows, cluster, (row) => measureClusterRow(round, row, cluster));
}

export async function measureClusterRow(round: Round, row: Row, cluster: RunningQuorate): Promise<Sample> {
  const counters = async (): Promise<ReturnType<typeof readCountersOf>> =>
    readCountersOf(await cluster.metrics());
  let before = await counters();
  const again = async (): Promise<void> => {
    before = await counters();
  };
  const { sample, reads } = await driveClusterRow(round, row, cluster, again);
  // An open loop has no limit on requests in flight.
  const inFlightMax = row.perSecond > 0 ? Infinity : row.clients * row.pipeline;
  const why = findReadProblem(before, await counters(), reads, inFlightMax);
  if (why !== null) throw new Error(why);
  return sample;
}

async function driveClusterRow(
  round: Round,
  row: Row,
  cluster: RunningQuorate,
  beforeMeasuring: () => Promise<void>,
): Promise<Driven> {
  const { context } = round;
  const { pids } = cluster;
  const needsMap = ['map', 'spread', 'oneshard', 'evicting'].includes(row.system);
  if (needsMap && !context.hasMoved) throw new Error('this build has no listener with routing=moved');
  const spread = spreadTarget(cluster);
  if (row.system === 'sdk' && row.load === 'ycsb-b') {
    const [driven] = await driveApplication(context, {
      client: 'sdk',
      endpoints: addressesOf(cluster.grpcPorts),
      pids,
      workloads: [row.load],
      callers: row.clients,
      warmSeconds: warmSecondsOf(context),
    });
    return driven as Driven;
  }
  if (isYcsb(row.load))
    return driveYcsb(context, row, {
      address: spread.addresses[0] ?? '',
      protocol: 'cluster',
      detours: spread.detours,
      pids,
    });
  switch (row.system) {
    case 'map':
      return driveRedisBenchmark(context, row, pids, mapTarget(context, cluster), beforeMeasuring);
    case 'node':
      return drivePlain(context, row, cluster.forwardPorts[0] ?? 0, pids, beforeMeasuring);
    case 'leader':
      return drivePlain(context, row, await leaderPortOf(cluster), pids, beforeMeasuring);
    case 'spread':
    case 'oneshard':
      return driveResp(context, row, spread);
    case 'evicting':
      return driveFullCache(context, row, cluster);
    case 'grpc':
      return driveFromGo(context, row, pids, addressesOf(cluster.grpcPorts), beforeMeasuring);
    case 'grpcjs':
      return driveGrpcJs(context, row, pids, addressesOf(cluster.grpcPorts));
    case 'sdk':
      return driveSdk(context, row, pids, addressesOf(cluster.grpcPorts));
    default:
      throw new Error(`there is no load generator for ${row.system}`);
  }
}

function mapTarget(
  context: BenchContext,
  cluster: RunningQuorate,
): { port: number; cluster: boolean; keys: number } {
  return { port: cluster.movedPorts[0] ?? 0, cluster: true, keys: Math.ceil(context.options.keys / NODES) };
}

function addressesOf(ports: readonly number[]): string[] {
  return ports.map((port) => `127.0.0.1:${port}`);
}

function figureSample(value: number, unit: string, serverCpuSeconds: number): Sample {
  return { ...EMPTY_SAMPLE, serverCpuSeconds, figure: { value, unit } };
}

function describe(sample: Sample): string {
  const figures = figureOf([sample]);
  if (figures !== null) return figures;
  const rate = Math.round(sample.perSecond).toLocaleString('en');
  const cpu = `CPU ${sample.clientCpuSeconds.toFixed(1)} s client, ${sample.serverCpuSeconds.toFixed(1)} s servers`;
  return `${rate}/s, p50 ${sample.p50Ms.toFixed(2)} ms, p99 ${sample.p99Ms.toFixed(2)} ms, ${cpu}`;
}
