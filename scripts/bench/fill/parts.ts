/** The parts of the `fill` suite. Each part starts its own servers and returns its results. */
import { once } from 'node:events';
import { mkdirSync, readFileSync, realpathSync } from 'node:fs';
import net from 'node:net';
import path from 'node:path';

import { valuesOf } from '../../../chaos/processes/parse-metrics.js';
import { inDirectory, print, type BenchContext } from '../bench-context.js';
import type { LoadResult } from '../load/meter.js';
import type { RespLoadConfig } from '../load/resp-load.js';
import { measureNode } from './node-memory.js';
import { cpuSecondsOf, hasTool, REDIS_PROGRAM, until } from '../processes/children.js';
import { runGenerator } from '../processes/drivers.js';
import { align, whole } from '../results/report.js';
import type { Figures } from '../results/targets.js';
import { startCluster, startSingle, type RunningQuorate } from '../systems/quorate.js';
import { startRedis } from '../systems/single-process.js';
import { kernelWriteBytesOf, traceCommand, WriteCounts } from './write-counts.js';

export interface Fill {
  readonly keys: number;
  readonly valueBytes: number;
  readonly nodes: 1 | 3;
}

const SHARDS = 16;
const SMALL_KEYS = 100_000;
const MEMORY_KEYS = 1_000_000;
/**
 * The length of the warm-up, and of the baseline measurement on a cluster that has few keys. It is shorter for a fill
 * with few keys.
 */
const SMALL_SECONDS_MAX = 8;
const LONG_STALL_MS = 10;
const STEP_MS_MAX = 1_800_000;
/** Redis' default settings. Like Quorate, Redis then restarts from a snapshot and the log that follows it. */
const REDIS_REWRITES = ['--appendfsync', 'everysec', '--auto-aof-rewrite-percentage', '100'];

/** Measures write amplification over the lifetime of all nodes. */
export async function countWrites(context: BenchContext, fill: Fill, directory: string): Promise<Figures> {
  if (!hasTool('strace')) throw new Error('strace is not installed (Debian: strace)');
  const traces = path.join(directory, 'traces');
  const data = path.join(realpathSync(directory), 'data');
  for (const each of [traces, data]) mkdirSync(each);
  const cluster = await start({ ...context, tracer: traceCommand(traces) }, fill, data);
  let logBytes: number;
  let kernelBytes: number;
  try {
    await writeAllKeys(context, fill, cluster.forwardPorts[0] as number, cluster.pids);
    logBytes = valuesOf(await cluster.metrics(), 'log_batch_bytes_sum').reduce((a, b) => a + b, 0);
    kernelBytes = kernelWriteBytesOf(cluster.pids);
  } finally {
    await cluster.stop();
  }
  const counts = new WriteCounts(data);
  await counts.addTraces(traces);
  const { bytes } = counts;
  const lines: [string, number][] = [
    ['the log (log_batch_bytes)', logBytes],
    ['journal', bytes.journal],
    ["LevelDB's logs", bytes.levelLogs],
    ["LevelDB's tables", bytes.tables],
    ['  of these, by compactions', counts.compactedBytes],
    ['value files', bytes.values],
    ['manifests and other small files of the log', bytes.logMetadata],
    ['not counted: first allocation of the journal', bytes.allocation],
    ['not counted: checkpoints and other files', bytes.otherFiles],
    ['all write calls to files', counts.allBytes],
    ["the kernel's write_bytes, before the shutdown", kernelBytes],
  ];
  const cells = lines.map(([what, count]) => [what, whole(count), (count / logBytes).toFixed(3)]);
  print(align([['', 'bytes', 'per byte of log'], ...cells]));
  // Without these checks, a wrong metric or an incomplete trace would pass for a good result.
  if (!(logBytes >= fill.nodes * fill.keys * fill.valueBytes))
    throw new Error('the log is smaller than the values that were written');
  if (bytes.journal === 0 || bytes.levelLogs === 0 || counts.logBytes < logBytes)
    throw new Error('the trace is missing log writes');
  return {
    'fill.written': counts.logBytes / logBytes,
    'fill.compacted': counts.compactedBytes / logBytes,
    'fill.written-in-all': counts.allBytes / logBytes,
  };
}

/** Measures the fill's write rate, and the CPU time of a restart afterward. */
export async function timeFill(context: BenchContext, fill: Fill, directory: string): Promise<Figures> {
  const cluster = await start(context, fill, directory);
  const port = cluster.forwardPorts[0] as number;
  let figures: Record<string, number>;
  try {
    const seconds = smallSeconds(fill);
    const small = await runLoad(context, fill, port, cluster.pids, {
      mode: 'writes',
      keys: Math.min(fill.keys, SMALL_KEYS),
      warmSeconds: seconds,
      seconds,
    });
    const { perSecond } = await writeAllKeys(context, fill, port, cluster.pids);
    const restartSeconds = cpuSecondsOf([await cluster.killAndRestart(0, STEP_MS_MAX)]);
    await untilAllKeys(fill, port);
    figures = {
      'fill.small-rate': small.perSecond,
      'fill.rate': perSecond,
      'fill.rate/small': perSecond / small.perSecond,
      'restart.cpu': restartSeconds,
    };
  } finally {
    await cluster.stop();
  }
  if (!hasTool(REDIS_PROGRAM)) {
    print('skipping the Redis restart: Redis is not installed (Debian: redis-tools)');
    return figures;
  }
  const redisSeconds = await inDirectory(context, (own) => timeRedisRestart(context, fill, own));
  const share = (figures['restart.cpu'] as number) / redisSeconds;
  return { ...figures, 'restart.redis-cpu': redisSeconds, 'restart.cpu/redis': share };
}

/** Makes the nodes record their stalls (stall-probe.mjs). */
export function withStallProbe(context: BenchContext): BenchContext {
  const probe = new URL('stall-probe.mjs', import.meta.url).href;
  return { ...context, nodeArgs: [...context.nodeArgs, '--import', probe] };
}

/** The CPU time of each stall that these nodes have recorded, in milliseconds. */
export function stallsSince(directory: string, pids: readonly number[], sinceMs: number): number[] {
  return pids
    .flatMap((pid) => readFileSync(path.join(directory, `stalls-${pid}`), 'latin1').split('\n'))
    .map((line) => line.split(' ').map(Number))
    .flatMap(([atMs = 0, ms = 0]) => (atMs >= sinceMs ? [ms] : []));
}

/** Measures how long the nodes' event loops are blocked during the fill, in CPU time. This includes serving clients. */
export async function measureStalls(context: BenchContext, fill: Fill, directory: string): Promise<Figures> {
  const cluster = await start(withStallProbe(context), fill, directory);
  const port = cluster.forwardPorts[0] as number;
  try {
    const warmUp = { mode: 'writes', keys: Math.min(fill.keys, SMALL_KEYS), warmSeconds: 0 } as const;
    await runLoad(context, fill, port, cluster.pids, { ...warmUp, seconds: smallSeconds(fill) });
    const sinceMs = Date.now();
    await writeAllKeys(context, fill, port, cluster.pids);
    const nodeMinutes = (fill.nodes * (Date.now() - sinceMs)) / 60_000;
    const stallsMs = stallsSince(directory, cluster.pids, sinceMs);
    return {
      'fill.longest-stall': stallsMs.reduce((a, b) => Math.max(a, b), 0),
      'fill.long-stalls': stallsMs.filter((ms) => ms > LONG_STALL_MS).length / nodeMinutes,
    };
  } finally {
    await cluster.stop();
  }
}

function smallSeconds({ keys }: Fill): number {
  return Math.min(SMALL_SECONDS_MAX, Math.max(0.5, keys / SMALL_KEYS));
}

export async function measureMemory(context: BenchContext, fill: Fill, directory: string): Promise<Figures> {
  return { 'memory.per-key': await measureNode(context, directory, Math.min(fill.keys, MEMORY_KEYS)) };
}

async function timeRedisRestart(context: BenchContext, fill: Fill, directory: string): Promise<number> {
  const first = await startRedis(context, directory, REDIS_REWRITES);
  try {
    await writeAllKeys(context, fill, first.port, first.pids);
    const isIdle = async (): Promise<boolean> =>
      (await ask(first.port, 'INFO persistence')).includes('aof_rewrite_in_progress:0');
    await until(isIdle, 'Redis has rewritten its log', STEP_MS_MAX);
  } finally {
    await first.stop();
  }
  const second = await startRedis(context, directory, REDIS_REWRITES);
  try {
    await untilAllKeys(fill, second.port);
    return cpuSecondsOf(second.pids);
  } finally {
    await second.stop();
  }
}

function start(context: BenchContext, { nodes }: Fill, directory: string): Promise<RunningQuorate> {
  return (nodes === 1 ? startSingle : startCluster)(context, directory, SHARDS);
}

async function writeAllKeys(
  context: BenchContext,
  fill: Fill,
  port: number,
  pids: readonly number[],
): Promise<LoadResult> {
  const load = { mode: 'fill', keys: fill.keys, warmSeconds: 0, seconds: 0 } as const;
  const result = await runLoad(context, fill, port, pids, load);
  await untilAllKeys(fill, port);
  return result;
}

/** Runs a standalone Redis load: 64 connections to one address, each with 16 commands in flight. */
async function runLoad(
  context: BenchContext,
  { valueBytes }: Fill,
  port: number,
  pids: readonly number[],
  load: Pick<RespLoadConfig, 'mode' | 'keys' | 'warmSeconds' | 'seconds'>,
): Promise<LoadResult> {
  const target = { addresses: [`127.0.0.1:${port}`], slotMap: false, pids };
  const config: RespLoadConfig = { ...load, ...target, clients: 64, pipeline: 16, perSecond: 0, valueBytes };
  const result = await runGenerator(context, 'resp-load.ts', config, STEP_MS_MAX);
  if (result.errors > 0)
    throw new Error(`${result.errors} writes failed, the first with ${result.errorText}`);
  return result;
}

/** Waits while the server is loading. Throws if it has lost or evicted keys. */
async function untilAllKeys({ keys }: Fill, port: number): Promise<void> {
  let reply = '';
  await until(async () => (reply = await ask(port, 'DBSIZE')).startsWith(':'), 'DBSIZE works', STEP_MS_MAX);
  if (reply !== `:${keys}\r\n`) throw new Error(`found only ${reply.slice(1).trim()} of ${keys} keys`);
}

/** Sends a command and returns its reply, which must fit in one packet. */
async function ask(port: number, command: string): Promise<string> {
  const socket = net.connect(port, '127.0.0.1');
  socket.write(`${command}\r\n`);
  const [reply] = (await once(socket, 'data').finally(() => socket.destroy())) as [Buffer];
  return reply.toString('latin1');
}
