/** `npm run bench -- zones`: what a read and a write cost between zones, with and without leases. */
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';

import { valuesOf } from '../../../chaos/processes/parse-metrics.js';
import { numberOption, print, UsageError, type BenchContext } from '../bench-context.js';
import { until } from '../processes/children.js';
import { describeConditions, readConditions } from '../processes/machine.js';
import { parseRedisBenchmark, type Rate } from '../processes/parse-output.js';
import { saveFigures } from '../results/docs-table.js';
import { verdictTable } from '../results/report.js';
import { rotate } from '../results/rows.js';
import { checkMeasuredTargets, type Figures } from '../results/targets.js';
import {
  MODES,
  REQUESTS,
  ROLES,
  ROUND_TRIP_MS,
  zoneFigures,
  zonesTable,
  type Mode,
} from '../results/zone-figures.js';
import { Client } from '../sizing/client.js';
import { withRedis } from '../sizing/servers.js';
import { latencyOf, leaderOf, withDistantCluster, type Distance } from '../systems/distant-cluster.js';
import { setClusterSetting, withCluster, type RunningQuorate } from '../systems/quorate.js';
import { fillerOf } from '../load/filler.js';

export const HELP = `npm run bench -- zones [options]

Measures a read and a write of 1 KB on three nodes, at the leader's node and at a follower's, with and without leases. A relay
between the nodes adds either no delay, or round trips of ${ROUND_TRIP_MS} ms. The difference gives the number of round trips.

The targets for leases are measured without the relay, by redis-benchmark with one client and values of 128 bytes. They compare
the mean read at a follower with Redis, and the median write at the leader in both modes. All nodes have readers throughout, and
the modes alternate.

  --rounds N   number of rounds for the targets, after one that warms up (default 7)
  --docs       save the results and update docs/reference/benchmarks.md; requires the default rounds

Exit codes: 0 success, even if a target is missed; 1 the run failed; 2 usage error.`;

const ROUNDS = '7';
const TABLE_ROUNDS = 3;
const VALUE = fillerOf(1024);
const SAMPLES = { near: 300, far: 9, loneReads: 10_000, loneWrites: 1000 };
/** Nodes that share a few cores would otherwise hold elections. */
const PATIENT = ['--raft-election-ticks', '20'];
/** Often enough to keep a lease, and too rarely to add to the bytes of a request. */
const READ_EVERY_MS = 500;
const WAIT_MS_MAX = 60_000;
const TRIES_MAX = 5;

export async function run(context: BenchContext, args: string[]): Promise<number> {
  const { values } = parseArgs({
    args,
    options: { rounds: { type: 'string', default: ROUNDS }, docs: { type: 'boolean', default: false } },
  });
  const rounds = numberOption('rounds', values.rounds, 1, 100);
  if (values.docs && values.rounds !== ROUNDS)
    throw new UsageError('--docs cannot be combined with --rounds');
  const conditions = readConditions(context.scratch, context.root);
  print(describeConditions(conditions));
  const costs = await withDistantCluster(
    context,
    (cluster, distance) => withZones(context, cluster, (zones) => measureCosts(zones, distance)),
    PATIENT,
  );
  print(`\n${zonesTable(costs)}`);
  const measure = (cluster: RunningQuorate): Promise<Figures> =>
    withRedis(context, ({ port }) =>
      withZones(context, cluster, (zones) => measureTargets(context, zones, port, rounds)),
    );
  const targets = await withCluster(context, measure, 1, PATIENT);
  print(verdictTable(checkMeasuredTargets(targets)));
  if (values.docs) saveFigures(context.root, 'zones', conditions, { ...costs, ...targets });
  return 0;
}

/** A cluster of one shard, with a reader at each node. */
interface Zones {
  readonly ports: Readonly<Record<(typeof ROLES)[number], number>>;
  bytesSent(): Promise<number>;
  /** Repeats the measurement if a follower has lost its lease meanwhile, which would make writes look cheaper. */
  inMode<T>(mode: Mode, measure: () => Promise<T>): Promise<T>;
}

async function withZones<T>(
  context: BenchContext,
  cluster: RunningQuorate,
  use: (zones: Zones) => Promise<T>,
): Promise<T> {
  const leader = await leaderOf(cluster);
  const portOf = (node: number): number => cluster.forwardPorts[node % 3] as number;
  const sumOf = async (name: string): Promise<number> =>
    valuesOf(await cluster.metrics(), name).reduce((sum, value) => sum + value, 0);
  let current: Mode = 'quorum';
  const hasHolders = async (): Promise<boolean> =>
    (await sumOf('follower_holds_lease')) === (current === 'lease' ? 2 : 0);
  const zones: Zones = {
    ports: { leader: portOf(leader), follower: portOf(leader + 1) },
    bytesSent: () => sumOf('peer_bytes_out_total'),
    async inMode(mode, measure) {
      if (mode !== current) await setClusterSetting(context, cluster, context.scratch, 'reads', mode);
      current = mode;
      for (let tries = 0; tries < TRIES_MAX; tries++) {
        await until(hasHolders, `the followers have adopted reads: ${mode}`, WAIT_MS_MAX);
        const result = await measure();
        if (await hasHolders()) return result;
      }
      throw new Error('the followers keep losing their leases');
    },
  };
  const readers = await Promise.all(cluster.forwardPorts.map((port) => Client.connect(port)));
  let isOver = false;
  const read = async (): Promise<void> => {
    for (; !isOver; await sleep(READ_EVERY_MS))
      await Promise.all(readers.map((each) => each.call('GET', 'other')));
  };
  const [result] = await Promise.all([use(zones).finally(() => (isOver = true)), read()]).finally(() =>
    readers.forEach((each) => each.close()),
  );
  if ((await leaderOf(cluster)) !== leader) throw new Error('the leader changed during the measurement');
  return result;
}

async function measureCosts(zones: Zones, distance: Distance): Promise<Figures> {
  const rounds: Figures[] = [];
  for (let round = 0; round < TABLE_ROUNDS; round++) {
    const figures: Record<string, number> = {};
    for (const mode of rotate(MODES, round)) {
      for (const role of ROLES) {
        const client = await Client.connect(zones.ports[role]);
        await client.call('SET', 'k', VALUE);
        for (const request of REQUESTS) {
          const words = request === 'read' ? ['GET', 'k'] : ['SET', 'k', VALUE];
          const name = `${mode}.${request}.${role}`;
          await zones.inMode(mode, async () => {
            const bytesBefore = await zones.bytesSent();
            figures[`${name}.near-ms`] = await latencyOf(client, words, SAMPLES.near);
            figures[`${name}.bytes`] = ((await zones.bytesSent()) - bytesBefore) / SAMPLES.near;
            distance.roundTripMs = ROUND_TRIP_MS;
            figures[`${name}.far-ms`] = await latencyOf(client, words, SAMPLES.far);
            distance.roundTripMs = 0;
          });
        }
        client.close();
      }
    }
    rounds.push(figures);
  }
  return zoneFigures(rounds);
}

async function measureTargets(
  context: BenchContext,
  zones: Zones,
  redisPort: number,
  count: number,
): Promise<Figures> {
  const lone = async (port: number, test: 'GET' | 'SET', requests: number): Promise<Rate> => {
    const flags = `-p ${port} -c 1 -d 128 -n ${requests} -t ${test} --csv`.split(' ');
    const command = ['redis-benchmark', ...flags];
    const { out } = await context.children.run('redis-benchmark', command, WAIT_MS_MAX, context.scratch);
    return parseRedisBenchmark(out, test);
  };
  // The percentiles of redis-benchmark are too coarse for a read.
  const readMsAt = async (port: number): Promise<number> =>
    1000 / (await lone(port, 'GET', SAMPLES.loneReads)).perSecond;
  await lone(redisPort, 'SET', SAMPLES.loneWrites);
  const rounds: Figures[] = [];
  for (let round = 0; round <= count; round++) {
    const writeMs = { quorum: 0, lease: 0 };
    const readMs = { follower: 0, redis: 0 };
    for (const mode of rotate(MODES, round)) {
      writeMs[mode] = (
        await zones.inMode(mode, () => lone(zones.ports.leader, 'SET', SAMPLES.loneWrites))
      ).p50Ms;
      if (mode !== 'lease') continue;
      readMs.follower = await zones.inMode(mode, () => readMsAt(zones.ports.follower));
      readMs.redis = await readMsAt(redisPort);
    }
    print(
      `${round === 0 ? 'warm-up' : `round ${round}`}: read ${readMs.follower.toFixed(3)} ms, Redis ${readMs.redis.toFixed(3)} ms; ` +
        `write ${writeMs.lease.toFixed(3)} ms, without leases ${writeMs.quorum.toFixed(3)} ms`,
    );
    if (round === 0) continue;
    rounds.push({
      'lease.lone-read/redis': readMs.follower / readMs.redis,
      'lease.lone-write/quorum': writeMs.lease / writeMs.quorum,
    });
  }
  return zoneFigures(rounds);
}
