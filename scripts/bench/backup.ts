/**
 * `npm run bench:backup`: what a backup costs clients, and how long a restore takes. Three nodes get a million keys with random
 * values. Their backup is restored into three new nodes. Then these are written to at half of their top rate, in turn without and
 * with a backup, and the p99 of the two is compared. Ends with 1 if a key is missing; a missed target is only reported.
 */
import { randomBytes } from 'node:crypto';
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';

import { Redis } from 'ioredis';

import type { BenchContext } from './bench-context.js';
import type { LoadResult } from './load/meter.js';
import { keyName } from './load/random.js';
import type { RespLoadConfig } from './load/resp-load.js';
import { parseOptions } from './options.js';
import { Children, cpuSecondsOf, until } from './processes/children.js';
import { median } from './results/statistics.js';
import { startCluster, type RunningQuorate } from './systems/quorate.js';

const HELP = `npm run bench:backup -- [options]
  --keys N      default 1000000, with values of 128 bytes
  --rounds N    pairs of stretches without and with a backup (default 5); 0 measures only the restore
  --rate SIZE   of the backup (default: that of quorate backup create)
  --help`;
const RESTORE_SECONDS_MAX = 10;
const P99_RATIO_MAX = 1.3;
const FILL_KEYS = 2000;
const WARM_SECONDS = 1.5;
/** A load generator takes about this long to start, and the command a little less. */
const START_MS = 1500;
const STEP_MS_MAX = 600_000;

const { values } = parseArgs({
  options: {
    keys: { type: 'string', default: '1000000' },
    rounds: { type: 'string', default: '5' },
    rate: { type: 'string' },
    help: { type: 'boolean', default: false },
  },
});
const parsed = parseOptions(['--keys', values.keys]);
if (values.help || !parsed.ok || !/^\d+$/.test(values.rounds)) {
  console.log(HELP);
  process.exit(values.help ? 0 : 2);
}
const { options } = parsed;
const root = path.resolve(import.meta.dirname, '..', '..');
const scratch = mkdtempSync(path.join(os.tmpdir(), 'quorate-backup-'));
const children = new Children();
const program = path.join(root, 'dist', 'bin', 'quorate.js');
const context: BenchContext = {
  options,
  children,
  scratch,
  root,
  program,
  etcdload: null,
  hasMoved: true,
  nodeWords: [],
};
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => children.killAll());

function cluster(name: string): Promise<RunningQuorate> {
  mkdirSync(path.join(scratch, name));
  return startCluster(context, path.join(scratch, name));
}

interface Cost {
  /** From the start of the command to its end. */
  readonly seconds: number;
  readonly text: string;
}

async function quorate({ grpcPorts, pids }: RunningQuorate, ...words: string[]): Promise<Cost> {
  const cpuBefore = cpuSecondsOf(pids);
  const beganMs = performance.now();
  const command = [process.execPath, program, ...words, '--endpoint', `127.0.0.1:${grpcPorts[0]}`];
  const { cpuSeconds } = await children.run(`quorate ${words[0]}`, command, STEP_MS_MAX, scratch);
  const seconds = (performance.now() - beganMs) / 1000;
  const cpu = `${cpuSeconds.toFixed(1)} s in the command, ${(cpuSecondsOf(pids) - cpuBefore).toFixed(1)} s in the nodes`;
  return { seconds, text: `${seconds.toFixed(1)} s (processor: ${cpu})` };
}

function backUp(nodes: RunningQuorate): Promise<Cost> {
  const rate = values.rate === undefined ? [] : ['--rate', values.rate];
  return quorate(nodes, 'backup', 'create', 'backups', '--keep', '1', ...rate);
}

async function withRedis<T>(
  { forwardPorts }: RunningQuorate,
  work: (redis: Redis) => Promise<T>,
): Promise<T> {
  const redis = new Redis(forwardPorts[0] ?? 0, '127.0.0.1');
  return work(redis).finally(() => redis.disconnect());
}

async function fill(redis: Redis): Promise<void> {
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

/** Writes by 48 clients that know the shards. `perSecond` 0: as many as are answered. */
async function load(
  { movedPorts, pids }: RunningQuorate,
  perSecond: number,
  seconds: number,
): Promise<LoadResult> {
  const config: RespLoadConfig = {
    ...{ addresses: movedPorts.map((port) => `127.0.0.1:${port}`), slotMap: true, pids },
    ...{ mode: 'writes', clients: 48, pipeline: 1, perSecond, warmSeconds: WARM_SECONDS, seconds },
    ...{ keys: options.keys, valueBytes: options.valueBytes },
  };
  const script = path.join(root, 'scripts', 'bench', 'load', 'resp-load.ts');
  const command = [process.execPath, '--import', 'tsx', script, JSON.stringify(config)];
  const { out } = await children.run('the load', command, STEP_MS_MAX, root);
  const result = JSON.parse(out.trim().split('\n').at(-1) ?? '') as LoadResult;
  if (result.errors > 0)
    console.log(`  ${result.errors} writes failed, and are not in the p99: ${result.errorText}`);
  return result;
}

async function measureLatency(nodes: RunningQuorate, seconds: number): Promise<void> {
  const perSecond = Math.round((await load(nodes, 0, 3)).perSecond / 2);
  const quiet: number[] = [];
  const during: number[] = [];
  for (let round = 1; round <= Number(values.rounds); round++) {
    const without = await load(nodes, perSecond, seconds);
    const [withBackup, backup] = await Promise.all([
      load(nodes, perSecond, seconds),
      sleep(START_MS + WARM_SECONDS * 1000).then(() => backUp(nodes)),
    ]);
    quiet.push(without.p99Ms);
    during.push(withBackup.p99Ms);
    console.log(
      `  round ${round}: p99 ${without.p99Ms.toFixed(1)} ms, and ${withBackup.p99Ms.toFixed(1)} ms during a backup of ${backup.seconds.toFixed(1)} s`,
    );
  }
  const ratio = median(during) / median(quiet);
  console.log(
    `p99 at ${perSecond} writes/s: ${median(quiet).toFixed(1)} ms, and ${median(during).toFixed(1)} ms during a backup: ` +
      `${ratio.toFixed(2)} x (target ${P99_RATIO_MAX}: ${ratio <= P99_RATIO_MAX ? 'met' : 'missed'})`,
  );
}

try {
  const source = await cluster('source');
  await withRedis(source, fill);
  const backup = await backUp(source);
  console.log(`backup of ${options.keys} keys: ${backup.text}`);
  await source.stop();
  const copy = await cluster('copy');
  const { seconds, text } = await quorate(copy, 'restore', 'backups');
  const keys = await withRedis(copy, (redis) => redis.dbsize());
  const verdict = seconds < RESTORE_SECONDS_MAX ? 'met' : 'missed';
  console.log(`restore of ${keys} keys: ${text}; target for a million ${RESTORE_SECONDS_MAX} s: ${verdict}`);
  if (keys !== options.keys) process.exitCode = 1;
  if (Number(values.rounds) > 0) await measureLatency(copy, backup.seconds);
} finally {
  await children.endAll();
  rmSync(scratch, { recursive: true, force: true });
}
