/**
 * `npm run bench -- backup`: how a backup affects clients, and how long a restore takes. Three nodes get a million keys
 * with random values, and their backup is restored into three new nodes. These then take writes at half their peak
 * rate, alternately with and without a backup, to compare the p99. Exits with 1 if a key is missing.
 */
import { randomBytes } from 'node:crypto';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';

import { Redis } from 'ioredis';

import { loopbackAddresses, numberOption, print, type BenchContext } from '../bench-context.js';
import type { LoadResult } from '../load/meter.js';
import { keyName } from '../load/random.js';
import type { RespLoadConfig } from '../load/resp-load.js';
import { cpuSecondsOf, until } from '../processes/children.js';
import { runGenerator } from '../processes/drivers.js';
import { median } from '../results/statistics.js';
import { withCluster, type RunningQuorate } from '../systems/quorate.js';

export const HELP = `npm run bench -- backup [options]

Backs up a three-node cluster, restores the backup into a new cluster, and compares p99 latency with and without a
backup in progress.

  --keys N      number of keys, each with a 128-byte value (default 1000000)
  --rounds N    pairs of measurements with and without a backup (default 5); 0 measures only the restore
  --rate SIZE   the backup's rate limit (default: the same as quorate backup create)

Exit codes: 0 every key was restored; 1 otherwise; 2 usage error.`;

const FILL_KEYS = 2000;
const WARM_SECONDS = 1.5;
/** A load generator takes about this long to start, and the backup command slightly less. */
const START_MS = 1500;
const STEP_MS_MAX = 600_000;

export async function run(defaults: BenchContext, args: string[]): Promise<number> {
  const { values } = parseArgs({
    args,
    options: {
      keys: { type: 'string', default: '1000000' },
      rounds: { type: 'string', default: '5' },
      rate: { type: 'string' },
    },
  });
  const keys = Math.floor(numberOption('keys', values.keys, 100, 10_000_000));
  const rounds = numberOption('rounds', values.rounds, 0, 100);
  const program = path.join(defaults.root, 'dist', 'bin', 'quorate.js');
  const context = { ...defaults, program, options: { ...defaults.options, keys, rounds } };
  const rate = values.rate === undefined ? [] : ['--rate', values.rate];
  const backUp = (nodes: RunningQuorate): Promise<Cost> =>
    quorate(context, nodes, 'backup', 'create', 'backups', '--keep', '1', ...rate);

  const backup = await withCluster(context, async (source) => {
    await withRedis(source, (redis) => fill(context, redis));
    return backUp(source);
  });
  print(`backup of ${keys} keys: ${backup.text}`);
  return withCluster(context, async (copy) => {
    const { text } = await quorate(context, copy, 'restore', 'backups');
    const restored = await withRedis(copy, (redis) => redis.dbsize());
    print(`restore of ${restored} keys: ${text}`);
    if (rounds > 0) await measureLatency(context, copy, backup.seconds, backUp);
    return restored === keys ? 0 : 1;
  });
}

interface Cost {
  /** The command's wall-clock duration. */
  readonly seconds: number;
  readonly text: string;
}

async function quorate(
  { children, program, scratch }: BenchContext,
  { grpcPorts, pids }: RunningQuorate,
  ...args: string[]
): Promise<Cost> {
  const cpuBefore = cpuSecondsOf(pids);
  const beganMs = performance.now();
  const command = [process.execPath, program, ...args, '--endpoint', `127.0.0.1:${grpcPorts[0]}`];
  const { cpuSeconds } = await children.run(`quorate ${args[0]}`, command, STEP_MS_MAX, scratch);
  const seconds = (performance.now() - beganMs) / 1000;
  const cpu = `${cpuSeconds.toFixed(1)} s in the command, ${(cpuSecondsOf(pids) - cpuBefore).toFixed(1)} s in the nodes`;
  return { seconds, text: `${seconds.toFixed(1)} s (CPU: ${cpu})` };
}

async function withRedis<T>(
  { forwardPorts }: RunningQuorate,
  work: (redis: Redis) => Promise<T>,
): Promise<T> {
  const redis = new Redis(forwardPorts[0] ?? 0, '127.0.0.1');
  return work(redis).finally(() => redis.disconnect());
}

async function fill({ options }: BenchContext, redis: Redis): Promise<void> {
  const { keys, valueBytes } = options;
  for (let from = 0; from < keys; from += FILL_KEYS) {
    const random = randomBytes(FILL_KEYS * valueBytes);
    const pairs = Array.from({ length: Math.min(FILL_KEYS, keys - from) }, (_, i) => [
      keyName(from + i),
      random.subarray(i * valueBytes, (i + 1) * valueBytes),
    ]);
    // A leader may change on a busy machine.
    const isWritten = (): Promise<boolean> => redis.mset(...pairs.flat()).then(Boolean, () => false);
    await until(isWritten, 'keys are written', STEP_MS_MAX);
  }
}

/** Runs writes from 48 cluster-aware clients. If `perSecond` is 0, they write as fast as possible. */
async function load(
  context: BenchContext,
  { movedPorts, pids }: RunningQuorate,
  perSecond: number,
  seconds: number,
): Promise<LoadResult> {
  const config: RespLoadConfig = {
    ...{ addresses: loopbackAddresses(movedPorts), slotMap: true, pids },
    ...{ mode: 'writes', clients: 48, pipeline: 1, perSecond, warmSeconds: WARM_SECONDS, seconds },
    ...{ keys: context.options.keys, valueBytes: context.options.valueBytes },
  };
  const result = await runGenerator(context, 'resp-load.ts', config, STEP_MS_MAX);
  if (result.errors > 0)
    print(`  ${result.errors} writes failed, and are not in the p99: ${result.errorText}`);
  return result;
}

async function measureLatency(
  context: BenchContext,
  nodes: RunningQuorate,
  seconds: number,
  backUp: (nodes: RunningQuorate) => Promise<Cost>,
): Promise<void> {
  const perSecond = Math.round((await load(context, nodes, 0, 3)).perSecond / 2);
  const quiet: number[] = [];
  const during: number[] = [];
  for (let round = 1; round <= context.options.rounds; round++) {
    const without = await load(context, nodes, perSecond, seconds);
    const [withBackup, backup] = await Promise.all([
      load(context, nodes, perSecond, seconds),
      sleep(START_MS + WARM_SECONDS * 1000).then(() => backUp(nodes)),
    ]);
    quiet.push(without.p99Ms);
    during.push(withBackup.p99Ms);
    print(
      `  round ${round}: p99 ${without.p99Ms.toFixed(1)} ms, and ${withBackup.p99Ms.toFixed(1)} ms during a backup of ${backup.seconds.toFixed(1)} s`,
    );
  }
  const ratio = median(during) / median(quiet);
  print(
    `p99 at ${perSecond} writes/s: ${median(quiet).toFixed(1)} ms, and ${median(during).toFixed(1)} ms during a backup: ` +
      `${ratio.toFixed(2)} x`,
  );
}
