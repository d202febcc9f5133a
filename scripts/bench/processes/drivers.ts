/**
 * Runs one load generator against a running system and returns one sample. Each generator is a separate process with a
 * warm-up and a time limit. The warm-up's rate determines the number of operations.
 */
import path from 'node:path';

import type { BenchContext } from '../bench-context.js';
import { cpuSecondsOf } from './children.js';
import type { ApplicationLoadConfig, ApplicationResult } from '../load/application-load.js';
import type { GrpcLoadConfig } from '../load/grpc-load.js';
import type { LoadResult } from '../load/meter.js';
import type { RespLoadConfig } from '../load/resp-load.js';
import type { SdkCaseConfig } from '../load/sdk-cases.js';
import type { SdkLoadConfig } from '../load/sdk-load.js';
import { isYcsb, type WorkloadName } from '../load/ycsb.js';
import type { YcsbLoadConfig } from '../load/ycsb-load.js';
import { parseEtcdLoad, parseRedisBenchmark } from './parse-output.js';
import type { Rate } from './parse-output.js';
import type { Row } from '../results/rows.js';
import type { Figure, Sample } from '../results/samples.js';
import { planCount } from '../results/statistics.js';

/** A row with a higher error rate is meaningless. */
const ERROR_SHARE_MAX = 0.01;
/** The timeout for an SDK case. Its million writes take a long time, regardless of `--seconds`. */
const SDK_CASE_MS_MAX = 180_000;
/** A short first run estimates the rate. Its operation count is this multiple of the number of commands in flight. */
const INITIAL_COUNT_PER_IN_FLIGHT = 20;

/** A sample, and the number of reads served between the two readings of the servers' counters. */
export interface Driven {
  readonly sample: Sample;
  readonly reads: number;
}

/** The length of the warm-up before each row. */
export function warmSecondsOf(context: BenchContext): number {
  return Math.max(0.3, context.options.seconds / 3);
}

/**
 * Returns the rate of the first run that lasts most of `seconds`. A shorter one can't size the measurement, because in
 * cluster mode, redis-benchmark rounds its duration up to a multiple of 250 ms.
 */
async function warmUp(
  perSecondOf: (count: number) => Promise<number>,
  seconds: number,
  open: number,
): Promise<number> {
  let perSecond = await perSecondOf(open * INITIAL_COUNT_PER_IN_FLIGHT);
  for (;;) {
    const count = planCount(perSecond, seconds, open);
    perSecond = await perSecondOf(count);
    if (count / perSecond >= 0.6 * seconds) return perSecond;
  }
}

/** Measures a generator that takes an operation count. `run` must perform exactly that many operations. */
async function countedRun(
  context: BenchContext,
  row: Row,
  pids: readonly number[],
  run: (count: number) => Promise<{ readonly rate: Rate; readonly cpuSeconds: number }>,
  beforeMeasuring: () => Promise<void>,
): Promise<Driven> {
  const open = row.clients * row.pipeline;
  const { seconds } = context.options;
  const expected =
    context.lastRates?.get(row.id) ??
    (await warmUp(async (count) => (await run(count)).rate.perSecond, warmSecondsOf(context), open));
  const count = planCount(expected, seconds, open);
  await beforeMeasuring();
  const serverCpuBefore = cpuSecondsOf(pids);
  const { rate, cpuSeconds } = await run(count);
  context.lastRates?.set(row.id, rate.perSecond);
  const sample: Sample = {
    operations: count - rate.errors,
    seconds: count / rate.perSecond,
    perSecond: ((count - rate.errors) / count) * rate.perSecond,
    p50Ms: rate.p50Ms,
    p99Ms: rate.p99Ms,
    clientCpuSeconds: cpuSeconds,
    serverCpuSeconds: cpuSecondsOf(pids) - serverCpuBefore,
    errors: rate.errors,
    notes: [],
  };
  checkErrorRate(rate.errors, count, '');
  return { sample, reads: row.load === 'reads' ? count - rate.errors : 0 };
}

/** Unary gRPC calls from Go, to etcd or to Quorate. */
export function driveFromGo(
  context: BenchContext,
  row: Row,
  pids: readonly number[],
  endpoints: readonly string[],
  beforeMeasuring: () => Promise<void> = () => Promise.resolve(),
): Promise<Driven> {
  const more = row.system === 'grpc' ? ['-quorate'] : [];
  const run = async (count: number): Promise<{ rate: Rate; cpuSeconds: number }> => {
    const mode = row.load === 'writes' ? 'put' : 'get';
    const { out, cpuSeconds } = await runEtcdLoad(context, endpoints, mode, row.clients, count, more);
    return { rate: parseEtcdLoad(out), cpuSeconds };
  };
  return countedRun(context, row, pids, run, beforeMeasuring);
}

/** Writes every key once. */
export async function fillEtcd(context: BenchContext, endpoints: readonly string[]): Promise<void> {
  await runEtcdLoad(context, endpoints, 'fill', 16, context.options.keys);
}

function runEtcdLoad(
  context: BenchContext,
  endpoints: readonly string[],
  mode: string,
  clients: number,
  count: number,
  more: readonly string[] = [],
): Promise<{ readonly out: string; readonly cpuSeconds: number }> {
  const { keys, valueBytes } = context.options;
  // prettier-ignore
  const args = ['-endpoints', endpoints.join(','), '-clients', clients, '-n', count, '-mode', mode,
    '-value', valueBytes, '-keys', keys, ...more];
  const command = [context.etcdload ?? 'etcdload', ...args.map(String)];
  return context.children.run('etcdload', command, limitMs(context), context.scratch);
}

export interface RedisBenchmarkTarget {
  readonly port: number;
  /** Use cluster mode, with one thread and one slot per node. */
  readonly cluster: boolean;
  /** The number of keys per prefix. With `cluster`, each node has its own prefix. */
  readonly keys: number;
}

export function driveRedisBenchmark(
  context: BenchContext,
  row: Row,
  pids: readonly number[],
  target: RedisBenchmarkTarget,
  beforeMeasuring: () => Promise<void> = () => Promise.resolve(),
): Promise<Driven> {
  const test = row.load === 'writes' ? 'SET' : 'GET';
  const run = async (count: number): Promise<{ rate: Rate; cpuSeconds: number }> => {
    const { out, cpuSeconds } = await runRedisBenchmark(
      context,
      target,
      test,
      row.clients,
      row.pipeline,
      count,
    );
    return { rate: parseRedisBenchmark(out, test), cpuSeconds };
  };
  return countedRun(context, row, pids, run, beforeMeasuring);
}

export function runRedisBenchmark(
  context: BenchContext,
  target: RedisBenchmarkTarget,
  test: 'SET' | 'GET',
  clients: number,
  pipeline: number,
  count: number,
): Promise<{ readonly out: string; readonly cpuSeconds: number }> {
  // prettier-ignore
  const args = ['-h', '127.0.0.1', '-p', target.port, '-t', test.toLowerCase(), '-c', clients, '-P', pipeline,
    '-n', count, '-r', target.keys, '-d', context.options.valueBytes, '--csv', '--precision', 3];
  const command = ['redis-benchmark', ...args.map(String), ...(target.cluster ? ['--cluster'] : [])];
  return context.children.run('redis-benchmark', command, limitMs(context), context.scratch);
}

export type RespTarget = Pick<RespLoadConfig, 'addresses' | 'slotMap' | 'detours' | 'pids' | 'ca' | 'seed'>;

export async function driveResp(context: BenchContext, row: Row, target: RespTarget): Promise<Driven> {
  const { clients, pipeline, perSecond } = row;
  const mode = row.load === 'other' || isYcsb(row.load) ? 'reads' : row.load;
  const config = { ...target, ...timing(context), mode, clients, pipeline, perSecond } as const;
  const result = await runGenerator(context, 'resp-load.ts', {
    ...config,
    ...keysOf(context),
  } satisfies RespLoadConfig);
  const notes: string[] = [];
  if (result.isBehind || (perSecond > 0 && result.perSecond < 0.95 * perSecond)) {
    notes.push(
      `the target rate was not reached: ${Math.round(result.perSecond)}/s instead of ${Math.round(perSecond)}/s`,
    );
  }
  return drivenFrom(result, notes, perSecond);
}

/** There are many YCSB rows, so each runs for half the usual time. */
export async function driveYcsb(
  context: BenchContext,
  row: Row,
  target: Pick<YcsbLoadConfig, 'address' | 'protocol' | 'detours' | 'pids'>,
): Promise<Driven> {
  const { warmSeconds, seconds } = timing(context);
  const config: YcsbLoadConfig = {
    ...target,
    ...keysOf(context),
    warmSeconds: warmSeconds / 2,
    seconds: seconds / 2,
    workload: row.load as WorkloadName,
    clients: row.clients,
  };
  return drivenFrom(await runGenerator(context, 'ycsb-load.ts', config), [], 0);
}

/** If a leader moves during a fill, some keys aren't written, and the whole fill is repeated. */
const FILLS_MAX = 3;

/** Writes every key once. */
export async function fillResp(context: BenchContext, target: RespTarget): Promise<void> {
  const shape = { mode: 'fill', clients: 12, pipeline: 64, perSecond: 0 } as const;
  const config: RespLoadConfig = { ...target, ...timing(context), ...shape, ...keysOf(context) };
  let problem = '';
  for (let i = 0; i < FILLS_MAX; i++) {
    const { operations, errorText } = await runGenerator(context, 'resp-load.ts', config);
    if (operations === context.options.keys) return;
    problem = `only ${operations} of ${context.options.keys} keys could be written before the reads: ${errorText}`;
  }
  throw new Error(problem);
}

export async function driveGrpcJs(
  context: BenchContext,
  row: Row,
  pids: readonly number[],
  addresses: readonly string[],
): Promise<Driven> {
  const protoFile = path.join(context.root, 'proto', 'quorate', 'v1', 'cache.proto');
  const mode = row.load === 'writes' ? 'writes' : 'reads';
  const config: GrpcLoadConfig = {
    ...timing(context),
    pids,
    protoFile,
    addresses,
    mode,
    clients: row.clients,
    ...keysOf(context),
  };
  return drivenFrom(await runGenerator(context, 'grpc-load.ts', config), [], 0);
}

export async function driveSdk(
  context: BenchContext,
  row: Row,
  pids: readonly number[],
  endpoints: readonly string[],
): Promise<Driven> {
  const sdkFile = row.system === 'ioredis' ? null : sdkFileOf(context);
  const { clients, pipeline } = row;
  const config: SdkLoadConfig = {
    ...timing(context),
    pids,
    sdkFile,
    endpoints,
    clients,
    pipeline,
    ...keysOf(context),
  };
  return drivenFrom(await runGenerator(context, 'sdk-load.ts', config), [], 0);
}

export type ApplicationLoad = Omit<ApplicationLoadConfig, 'keys' | 'valueBytes' | 'seconds' | 'sdkFile'>;

/** Runs workloads through one shared client. Returns a result for each. */
export async function driveApplication(context: BenchContext, load: ApplicationLoad): Promise<Driven[]> {
  const config: ApplicationLoadConfig = {
    ...load,
    ...keysOf(context),
    seconds: context.options.seconds,
    sdkFile: sdkFileOf(context),
  };
  const results = await runGenerator<ApplicationResult[]>(context, 'application-load.ts', config);
  return results.map((result) => {
    const { sample, reads } = drivenFrom(result.all, [], 0);
    const latencyOf = (kind: 'reads' | 'writes'): Pick<Sample, 'reads' | 'writes'> => {
      const { operations, p50Ms, p99Ms } = result[kind];
      return operations === 0 ? {} : { [kind]: { p50Ms, p99Ms } };
    };
    return { sample: { ...sample, ...latencyOf('reads'), ...latencyOf('writes') }, reads };
  });
}

/** Returns the figures of a row of load/sdk-cases.ts. */
export function driveSdkCase(
  context: BenchContext,
  row: Row,
  endpoints: readonly string[],
): Promise<Figure[]> {
  const { seconds, valueBytes } = context.options;
  const config: SdkCaseConfig = { row: row.id, sdkFile: sdkFileOf(context), endpoints, seconds, valueBytes };
  return runGenerator(context, 'sdk-cases.ts', config, SDK_CASE_MS_MAX + limitMs(context));
}

export function sdkFileOf({ program }: BenchContext): string {
  return path.join(path.dirname(program), '..', 'entries', 'client.js');
}

function timing(context: BenchContext): { readonly warmSeconds: number; readonly seconds: number } {
  return { warmSeconds: warmSecondsOf(context), seconds: context.options.seconds };
}

function keysOf(context: BenchContext): { readonly keys: number; readonly valueBytes: number } {
  return { keys: context.options.keys, valueBytes: context.options.valueBytes };
}

export async function runGenerator<Result = LoadResult>(
  context: BenchContext,
  file: string,
  config: object,
  msMax = limitMs(context),
): Promise<Result> {
  const script = path.join(context.root, 'scripts', 'bench', 'load', file);
  const command = [process.execPath, '--import', 'tsx', script, JSON.stringify(config)];
  const { out } = await context.children.run(file, command, msMax, context.root);
  return JSON.parse(out.trim().split('\n').at(-1) ?? '') as Result;
}

function drivenFrom(result: LoadResult, notes: readonly string[], offeredPerSecond: number): Driven {
  const { operations, seconds, perSecond, p50Ms, p99Ms, clientCpuSeconds, serverCpuSeconds, errors } = result;
  checkErrorRate(errors, operations + errors, result.errorText);
  const figures = {
    operations,
    seconds,
    perSecond,
    p50Ms,
    p99Ms,
    clientCpuSeconds,
    serverCpuSeconds,
    errors,
  };
  const all = errors === 0 ? notes : [...notes, `${errors} errors, the first: ${result.errorText}`];
  const offered = offeredPerSecond > 0 ? { offeredPerSecond } : {};
  return { sample: { ...figures, ...offered, notes: all }, reads: result.readsCompleted };
}

function checkErrorRate(errors: number, of: number, text: string): void {
  if (of === 0) throw new Error('no operation got a reply');
  if (errors > of * ERROR_SHARE_MAX) throw new Error(`${errors} of ${of} operations failed: ${text}`);
}

/** A run that takes ten times as long as expected, plus a margin, is considered hung. */
function limitMs(context: BenchContext): number {
  return (context.options.quick ? 10_000 : 30_000) + context.options.seconds * 10_000;
}
