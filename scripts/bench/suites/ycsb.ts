/** `npm run bench -- ycsb`: YCSB's workloads A, B and C through one shared client, on a fast and on a slow disk. */
import { mkdirSync } from 'node:fs';
import path from 'node:path';
import { parseArgs } from 'node:util';

import { loopbackAddresses, numberOption, print, UsageError, type BenchContext } from '../bench-context.js';
import { hasTool, REDIS_PROGRAM } from '../processes/children.js';
import { driveApplication, fillResp } from '../processes/drivers.js';
import { describeConditions, firstLine, readConditions } from '../processes/machine.js';
import { saveFigures, versionIn } from '../results/docs-table.js';
import { decimals, verdictTable } from '../results/report.js';
import { rotate } from '../results/rows.js';
import { Results, type Sample } from '../results/samples.js';
import { checkMeasuredTargets } from '../results/targets.js';
import {
  DISKS,
  workloadsOf,
  YCSB_SETUP_NAMES,
  YCSB_SETUPS,
  ycsbFiguresOf,
  ycsbRowId,
  ycsbTables,
  type Disk,
  type YcsbSetup,
} from '../results/ycsb-figures.js';
import { etcdLeaderOf, fillEtcdOverHttp, startEtcd } from '../systems/etcd.js';
import { startMemcached } from '../systems/memcached.js';
import { leaderPortOf, startCluster } from '../systems/quorate.js';
import { startRedis } from '../systems/single-process.js';
import { SLOW_SYNC_MS, withSlowDisk } from '../systems/slow-disk.js';

const CALLERS = 64;
/** Each generator warms up its client for this share of `--seconds`. */
const CLIENT_WARM_SHARE = 2 / 3;
const OPTIONS = {
  only: { type: 'string' },
  rounds: { type: 'string', default: '3' },
  seconds: { type: 'string', default: '1.5' },
  'warm-seconds': { type: 'string', default: '12' },
  keys: { type: 'string', default: '100000' },
  program: { type: 'string' },
  docs: { type: 'boolean', default: false },
} as const;

export const HELP = `npm run bench -- ycsb [options]

Runs YCSB's workloads A, B and C (50%, 5% and no writes, with Zipf-distributed keys). ${CALLERS} callers share one client of
Quorate, Redis, memcached or etcd. Prints the rates, and the latencies of reads and of writes, on this machine's disk and
on one whose syncs take ${SLOW_SYNC_MS} ms longer. Takes about four minutes.

  --only WORDS       select setups (${YCSB_SETUP_NAMES.join(', ')}), separated by commas.
                     The first two are Quorate's, and --only sdk is enough for the targets
  --rounds N         number of rounds (default ${OPTIONS.rounds.default})
  --seconds N        how long each row is measured (default ${OPTIONS.seconds.default})
  --warm-seconds N   how long each Quorate cluster is warmed up (default ${OPTIONS['warm-seconds'].default})
  --keys N           number of keys (default ${OPTIONS.keys.default})
  --program FILE     the quorate.js to measure, with its SDK, instead of this checkout's build
  --docs             save the results and update docs/reference/benchmarks.md, if every row has a result

Requires Debian's strace, redis-tools, memcached and etcd-server. If one is missing, its rows are reported and skipped.

Exit codes: 0 success; 1 a row has no result; 2 usage error.`;

type ServerName = (typeof YCSB_SETUPS)[YcsbSetup]['server'];

/** A running server that has all the keys. */
interface Server {
  readonly pids: readonly number[];
  /** A client without a shard map connects to the leader. */
  endpointsFor(setup: YcsbSetup): Promise<readonly string[]>;
}

/** A setup on one disk. */
interface Side {
  readonly setup: YcsbSetup;
  readonly disk: Disk;
  readonly server: Server;
}

const TOOLS: Readonly<Record<ServerName | Disk, readonly string[]>> = {
  quorate: [],
  redis: [REDIS_PROGRAM],
  memcached: ['memcached'],
  etcd: ['etcd'],
  fast: [],
  slow: ['strace'],
};

export async function run(defaults: BenchContext, args: string[]): Promise<number> {
  const { values } = parseArgs({ args, options: OPTIONS });
  if (values.docs && values.only !== undefined) throw new UsageError('--docs cannot be combined with --only');
  const setups = values.only === undefined ? YCSB_SETUP_NAMES : values.only.split(',').map(setupNamed);
  const options = {
    ...defaults.options,
    rounds: Math.floor(numberOption('rounds', values.rounds, 1, 100)),
    seconds: numberOption('seconds', values.seconds, 0.1, 600),
    warmSeconds: numberOption('warm-seconds', values['warm-seconds'], 0, 600),
    keys: Math.floor(numberOption('keys', values.keys, 100, 10_000_000)),
  };
  const context = { ...defaults, options, program: path.resolve(values.program ?? defaults.program) };
  const conditions = readConditions(context.scratch, context.root);
  print(`${describeConditions(conditions)}\n`);
  const sides = await startSides(context, setups);
  await warmUp(context, sides);
  const results = new Results();
  for (let round = 0; round < options.rounds; round++) {
    print(`round ${round + 1} of ${options.rounds}`);
    for (const side of rotate(sides, round)) await measure(context, side, round, results);
  }
  const figures = ycsbFiguresOf(results);
  print(`\n${ycsbTables(figures)}\n${verdictTable(checkMeasuredTargets(figures))}`);
  const ids = setups.flatMap((setup) =>
    DISKS.flatMap((disk) => workloadsOf(setup, disk).map((workload) => ycsbRowId(setup, workload, disk))),
  );
  if (ids.some((id) => results.of(id).length < options.rounds)) return 1;
  const memcached = versionIn(firstLine('memcached', ['--version']));
  const method = `Memcached ${memcached}, etcd ${versionIn(conditions.etcd)}, ${options.keys.toLocaleString('en')} keys, ${options.rounds} rounds of ${options.seconds} s`;
  if (values.docs) saveFigures(context.root, 'ycsb', { ...conditions, method }, figures);
  return 0;
}

function setupNamed(word: string): YcsbSetup {
  const setup = YCSB_SETUP_NAMES.find((name) => name === word);
  if (setup !== undefined) return setup;
  throw new UsageError(`--only ${word}: expected one of ${YCSB_SETUP_NAMES.join(', ')}`);
}

/** Starts each server once for each disk. They all run until the suite ends, and are idle between their turns. */
function startSides(context: BenchContext, setups: readonly YcsbSetup[]): Promise<Side[]> {
  const servers = new Map<string, Promise<Server>>();
  const sides: Promise<Side>[] = [];
  for (const setup of setups) {
    for (const disk of DISKS.filter((each) => workloadsOf(setup, each).length > 0)) {
      const name = YCSB_SETUPS[setup].server;
      const missing = [...TOOLS[name], ...TOOLS[disk]].find((tool) => !hasTool(tool));
      if (missing !== undefined) {
        print(`skipping ${setup} on the ${disk} disk: ${missing} is not on PATH`);
        continue;
      }
      const directory = path.join(context.scratch, `${name}-${disk}`);
      const starting =
        servers.get(directory) ??
        startServer(disk === 'slow' ? withSlowDisk(context) : context, name, directory);
      servers.set(directory, starting);
      sides.push(starting.then((server) => ({ setup, disk, server })));
    }
  }
  return Promise.all(sides);
}

async function startServer(context: BenchContext, name: ServerName, directory: string): Promise<Server> {
  mkdirSync(directory);
  switch (name) {
    case 'quorate': {
      const cluster = await startCluster(context, directory, 1);
      const { pids, forwardPorts, grpcPorts } = cluster;
      await fillResp(context, { addresses: loopbackAddresses(forwardPorts), slotMap: false, pids });
      const endpointsFor = async (setup: YcsbSetup): Promise<string[]> =>
        loopbackAddresses(setup === 'sdk' ? grpcPorts : [await leaderPortOf(cluster)]);
      return { pids, endpointsFor };
    }
    case 'redis': {
      const { pids, port } = await startRedis(context, directory);
      const addresses = loopbackAddresses([port]);
      await fillResp(context, { addresses, slotMap: false, pids });
      return { pids, endpointsFor: () => Promise.resolve(addresses) };
    }
    case 'memcached': {
      const { pids, address } = await startMemcached(context, directory);
      return { pids, endpointsFor: () => Promise.resolve([address]) };
    }
    case 'etcd': {
      const etcd = await startEtcd(context, directory);
      await fillEtcdOverHttp(context, etcd);
      return { pids: etcd.pids, endpointsFor: async () => [await etcdLeaderOf(etcd)] };
    }
  }
}

/** Lets V8 compile Quorate's nodes. The clients of a cluster share its warm-up, and run at the same time. */
async function warmUp(context: BenchContext, sides: readonly Side[]): Promise<void> {
  const { warmSeconds } = context.options;
  if (warmSeconds === 0) return;
  for (const disk of DISKS) {
    const ours = sides.filter((side) => side.disk === disk && YCSB_SETUPS[side.setup].server === 'quorate');
    const seconds = warmSeconds / workloadsOf('sdk', disk).length;
    await Promise.all(
      ours.map((side) => drive({ ...context, options: { ...context.options, seconds } }, side, 0)),
    );
  }
}

async function drive(
  context: BenchContext,
  { setup, disk, server }: Side,
  warmSeconds: number,
): Promise<Sample[]> {
  const driven = await driveApplication(context, {
    client: YCSB_SETUPS[setup].client,
    endpoints: await server.endpointsFor(setup),
    pids: server.pids,
    workloads: workloadsOf(setup, disk),
    callers: CALLERS,
    warmSeconds,
  });
  return driven.map(({ sample }) => sample);
}

/** Adds a sample for each of the side's workloads, or prints why there is none. */
async function measure(context: BenchContext, side: Side, round: number, results: Results): Promise<void> {
  const { setup, disk } = side;
  try {
    const samples = await drive(context, side, CLIENT_WARM_SHARE * context.options.seconds);
    for (const [i, workload] of workloadsOf(setup, disk).entries()) {
      const sample = samples[i] as Sample;
      const { perSecond, reads, writes, notes } = sample;
      if (disk === 'slow' && (writes?.p50Ms ?? 0) < SLOW_SYNC_MS)
        throw new Error("the writes didn't wait for the slow disk");
      const id = ycsbRowId(setup, workload, disk);
      results.add(id, round, sample);
      print(
        [`  ${id}: ${decimals(perSecond)}/s, median read ${decimals(reads?.p50Ms ?? 0)} ms`, ...notes].join(
          '; ',
        ),
      );
    }
  } catch (error) {
    print(
      `  ${setup} on the ${disk} disk: INVALID, ${error instanceof Error ? error.message : String(error)}`,
    );
  }
}
