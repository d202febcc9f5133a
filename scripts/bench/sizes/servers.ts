/** The servers of the `sizes` suite, each of which can run a row's load. */
import { mkdtempSync, rmSync } from 'node:fs';
import path from 'node:path';

import { inDirectory, loopbackAddresses, type BenchContext, type RunningSystem } from '../bench-context.js';
import type { ApplicationLoadConfig } from '../load/application-load.js';
import { VALUE_SIZES, type SizeName } from '../load/value-sizes.js';
import { driveApplication, warmSecondsOf, type ApplicationLoad, type Driven } from '../processes/drivers.js';
import { rotate } from '../results/rows.js';
import type { Sample } from '../results/samples.js';
import { leaderPortOf, startCluster, startProxy, startSingle } from '../systems/quorate.js';
import { startRedis } from '../systems/single-process.js';
import type { Interface, Setup, SizeRow } from './rows.js';

export interface SizeServer extends RunningSystem {
  measure(row: SizeRow, seconds: number): Promise<Sample>;
}

type Target = Pick<ApplicationLoadConfig, 'client' | 'endpoints' | 'pids'>;

/** Auto-pipelining would hold each command back until the large replies of the previous batch have arrived. */
const REDIS_CLIENT = 'ioredis-unbatched';

/** Each sample gets a new Redis, because its append-only file isn't rewritten, and would fill the disk in a whole run. */
export function redisServer(context: BenchContext): SizeServer {
  return {
    pids: [],
    measure: (row, seconds) =>
      inDirectory(context, async (directory) => {
        const redis = await startRedis(context, directory);
        const endpoints = loopbackAddresses([redis.port]);
        const target = { client: REDIS_CLIENT, endpoints, pids: redis.pids, fillsFirst: true } as const;
        return drive(context, target, row, seconds).finally(() => redis.stop());
      }),
    stop: () => Promise.resolve(),
  };
}

/** Starts Quorate with one shard, as Redis has, and writes the keys of these rows. Clients connect to the leader. */
export async function startQuorate(
  context: BenchContext,
  setup: Setup,
  rows: readonly SizeRow[],
  flags: readonly string[] = [],
): Promise<SizeServer> {
  const directory = mkdtempSync(path.join(context.scratch, `sizes-${setup}-`));
  const nodes = await (setup === 'single' ? startSingle : startCluster)(context, directory, 1, flags);
  const { pids, forwardPorts, grpcPorts, httpPorts } = nodes;
  const leaderFirst = async (ports: readonly number[]): Promise<string[]> =>
    loopbackAddresses(rotate(ports, forwardPorts.indexOf(await leaderPortOf(nodes))));
  const proxy = rows.some(({ via }) => via === 'proxy')
    ? await startProxy(context, directory, ['--nodes', (await leaderFirst(forwardPorts)).join()])
    : null;
  // The leader is looked up for each sample, because large writes can cause an election.
  const targetOf = async (via: Interface): Promise<Target> => {
    switch (via) {
      case 'resp':
        return { client: REDIS_CLIENT, endpoints: await leaderFirst(forwardPorts), pids };
      case 'sdk':
        return { client: 'sdk', endpoints: await leaderFirst(grpcPorts), pids };
      case 'http':
        return { client: 'http', endpoints: await leaderFirst(httpPorts), pids };
      case 'proxy':
        if (proxy === null) throw new Error('the proxy was not started');
        return { client: REDIS_CLIENT, endpoints: [proxy.address], pids: [...pids, proxy.pid] };
    }
  };
  for (const size of new Set(rows.map((row) => row.size))) await fill(context, await targetOf('resp'), size);
  return {
    pids,
    measure: async (row, seconds) => drive(context, await targetOf(row.via), row, seconds),
    stop: async () => {
      await proxy?.close();
      await nodes.stop();
      rmSync(directory, { recursive: true, force: true });
    },
  };
}

async function fill(context: BenchContext, target: Target, size: SizeName): Promise<void> {
  const { callers } = VALUE_SIZES[size];
  await driveApplication(context, {
    ...target,
    size,
    callers,
    fillsFirst: true,
    workloads: [],
    warmSeconds: 0,
  });
}

async function drive(
  defaults: BenchContext,
  target: Target & Pick<ApplicationLoad, 'fillsFirst'>,
  { load, size }: SizeRow,
  seconds: number,
): Promise<Sample> {
  const [driven] = await driveApplication(
    { ...defaults, options: { ...defaults.options, seconds } },
    {
      ...target,
      size,
      callers: VALUE_SIZES[size].callers,
      workloads: [load],
      warmSeconds: warmSecondsOf(defaults),
    },
  );
  const { sample } = driven as Driven;
  if (sample.operations === 0) throw new Error(`no operation succeeded within ${seconds} s`);
  return sample;
}
