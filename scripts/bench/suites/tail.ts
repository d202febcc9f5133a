/** `npm run bench -- tail`: counts the periodic work that causes tail latency, optionally on another commit too. */
import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { parseArgs } from 'node:util';

import { sumOfMetric } from '../../../chaos/processes/parse-metrics.js';
import { table } from '../../docs/table.js';
import {
  inDirectory,
  loopbackAddresses,
  numberOption,
  print,
  UsageError,
  type BenchContext,
} from '../bench-context.js';
import { buildCommit } from '../guard/base-build.js';
import { cpuSecondsOf, until } from '../processes/children.js';
import { driveResp, fillResp, runRedisBenchmark } from '../processes/drivers.js';
import { parseRedisBenchmark } from '../processes/parse-output.js';
import { decimals } from '../results/report.js';
import { ROWS, type Row } from '../results/rows.js';
import { leaderPortOf, startCluster } from '../systems/quorate.js';

export const HELP = `npm run bench -- tail [options]

Counts the causes of tail latency on three nodes: checkpoints, garbage collections and long event loop iterations. The
counts depend much less on the machine's other work than the latencies do. There are two loads:
  one      one client writes to the leader of the only shard
  steady   5,000 requests per second, half writes, at one node of a cluster with 16 shards

  --only LOAD           one or steady (default: both)
  --requests N          number of requests, after a third as many for warming up (default 100000)
  --base COMMIT         also measure that commit
  --base-program FILE   like --base, but with a prebuilt quorate.js

Requires redis-benchmark (Debian: redis-tools). Exit codes: 0 success; 1 a load failed; 2 usage error.`;

const LOADS = ['one', 'steady'];
const PER_REQUESTS = 100_000;
const STEADY = ROWS.find(({ id }) => id === 'node.mix.5000-per-second') as Row;
const PROBE = new URL('../profile/tail-probe.mjs', import.meta.url).href;

type Column = Record<string, number>;

export async function run(context: BenchContext, args: string[]): Promise<number> {
  const { values } = parseArgs({
    args,
    options: {
      only: { type: 'string' },
      requests: { type: 'string', default: '100000' },
      base: { type: 'string' },
      'base-program': { type: 'string' },
    },
  });
  const { only, base, 'base-program': given } = values;
  if (only !== undefined && !LOADS.includes(only)) throw new UsageError('--only: expected one or steady');
  const requests = Math.floor(numberOption('requests', values.requests, 1000, 10_000_000));
  const before = given === undefined ? base && (await buildCommit(context, base)) : path.resolve(given);
  const builds = { ...(before ? { base: before } : null), 'this checkout': context.program };
  const head = ['All three nodes, per 100,000 requests'];
  const columns: Column[] = [];
  for (const load of only === undefined ? LOADS : [only]) {
    for (const [name, program] of Object.entries(builds)) {
      print(`measuring ${load} on ${name}`);
      const probed = { ...context, program, nodeArgs: ['--import', PROBE] };
      head.push(`${load}: ${name}`);
      columns.push(await inDirectory(context, (directory) => measure(probed, directory, load, requests)));
    }
  }
  const lines = Object.keys(columns[0] ?? {}).map((what) => [
    what,
    ...columns.map((column) => decimals(column[what] ?? 0)),
  ]);
  print(`\n${table(head, lines)}`);
  return 0;
}

async function measure(
  context: BenchContext,
  directory: string,
  load: string,
  requests: number,
): Promise<Column> {
  const cluster = await startCluster(context, directory, load === 'one' ? 1 : 16);
  const { pids } = cluster;
  const port = await leaderPortOf(cluster);
  const target = { addresses: loopbackAddresses([port]), slotMap: false, pids };
  const lasting = (seconds: number): BenchContext => ({
    ...context,
    options: { ...context.options, seconds },
  });
  const drive = async (count: number): Promise<{ p50Ms: number; p99Ms: number }> => {
    // The generator's own warm-up sends a quarter of the requests.
    if (load === 'steady')
      return (await driveResp(lasting((0.75 * count) / STEADY.perSecond), STEADY, target)).sample;
    const at = { port, cluster: false, keys: context.options.keys };
    return parseRedisBenchmark(
      (await runRedisBenchmark(lasting(count / 1000), at, 'SET', 1, 1, count)).out,
      'SET',
    );
  };
  await fillResp(context, target);
  await drive(Math.floor(requests / 3));

  const pagesBefore = (await cluster.metrics()).join('\n');
  const cpuBefore = cpuSecondsOf(pids);
  for (const pid of pids) process.kill(pid, 'SIGUSR2');
  const { p50Ms, p99Ms } = await drive(requests);
  const cpuMs = 1000 * (cpuSecondsOf(pids) - cpuBefore);
  for (const pid of pids) process.kill(pid, 'SIGUSR2');
  const files = pids.map((pid) => path.join(directory, `tail-${pid}`));
  await until(() => files.every((file) => existsSync(file)), 'the probes have reported', 30_000);
  const pages = (await cluster.metrics()).join('\n');
  await cluster.stop();

  const scale = PER_REQUESTS / requests;
  const totals = files.map((file) => JSON.parse(readFileSync(file, 'utf8')) as Column);
  const probed = (name: string): number => scale * totals.reduce((sum, each) => sum + (each[name] ?? 0), 0);
  const counted = (name: string): number =>
    scale *
    ((sumOfMetric(pages, `quorate_${name}`) ?? 0) - (sumOfMetric(pagesBefore, `quorate_${name}`) ?? 0));
  return {
    'journal writes': counted('log_batch_bytes_count'),
    checkpoints: counted('snapshot_bytes_count'),
    'checkpoints: ms in progress': 1000 * counted('snapshot_duration_seconds_sum'),
    'MB allocated': probed('allocated') / 1e6,
    'young collections': probed('young'),
    'young collections: ms': probed('youngMs'),
    'young collections: MB that survived': probed('survived') / 1e6,
    'young collections: MB promoted': probed('promoted') / 1e6,
    'full collections': probed('full'),
    'event loop iterations over 1 ms of CPU': probed('long'),
    'those iterations: CPU ms': probed('longMs'),
    'main threads: CPU ms': probed('mainMs'),
    'other threads: CPU ms': scale * cpuMs - probed('mainMs'),
    'p50 latency in ms': p50Ms,
    'p99 latency in ms': p99Ms,
  };
}
