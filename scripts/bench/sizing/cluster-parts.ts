/** The parts of the `sizing` suite that need no data: idle CPU time, and latency by the distance between nodes. */
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

import { freePorts } from '../../../chaos/processes/own-ports.js';
import type { BenchContext } from '../bench-context.js';
import { until } from '../processes/children.js';
import { ROUND_TRIPS_MS } from '../results/sizing-tables.js';
import { median } from '../results/statistics.js';
import type { Figures } from '../results/targets.js';
import { latencyOf, leaderOf, withDistantCluster, type Distance } from '../systems/distant-cluster.js';
import { isListening } from '../systems/listening.js';
import { withCluster, type RunningQuorate } from '../systems/quorate.js';
import { Client } from './client.js';
import { threadSecondsOf, withNode, withRedis } from './servers.js';

/** By then, groups have quiesced, garbage is collected, and the proxy has stopped ticking its connections. */
const IDLE_AFTER_MS = 25_000;
/** A sample covers all of a node's frequent timers. The median leaves out V8's one late collection after a burst of work. */
const IDLE_SAMPLE_MS = 5000;
const IDLE_SAMPLES = 3;
/** For each of four systems, so the limit on open files must be above 16,000. */
const CONNECTIONS = 4000;
const LATENCY_SAMPLES = 15;

/** The percentage of a core that each system uses. They run at the same time, since they hardly compete. */
export async function measureIdle(context: BenchContext, scale: number): Promise<Figures> {
  const connections = Math.ceil(Math.min(1, scale) * CONNECTIONS);
  const figures: Record<string, number> = { connections };
  const targets: { name: string; port: number; pid: number; clients: Client[] }[] = [];
  const add = (name: string, port = 0, pid = 0): void => void targets.push({ name, port, pid, clients: [] });
  const sample = async (state: string): Promise<void> => {
    await sleep(IDLE_AFTER_MS);
    const shares = targets.map((): number[] => []);
    for (let round = 0; round < IDLE_SAMPLES; round++) {
      const before = targets.map(({ pid }) => threadSecondsOf(pid));
      await sleep(IDLE_SAMPLE_MS);
      for (const [i, { pid }] of targets.entries())
        shares[i]?.push((1000 * (threadSecondsOf(pid) - (before[i] as number))) / IDLE_SAMPLE_MS);
    }
    for (const [i, { name }] of targets.entries())
      figures[`${name}.${state}`] = 100 * median(shares[i] ?? []);
  };
  const measure = async (): Promise<void> => {
    await sample('none');
    for (const { port, clients } of targets) {
      while (clients.length < connections) clients.push(await Client.connect(port));
      for (const client of clients) await client.call('PING');
    }
    await sample('idle');
    let endedCount = 0;
    for (const { clients } of targets) {
      const onEnded = (): void => void endedCount++;
      clients.forEach((client, i) => void client.call('BLPOP', `queue:${i}`, 0).then(onEnded, onEnded));
    }
    await sample('blocked');
    if (endedCount > 0) throw new Error(`${endedCount} clients stopped waiting`);
  };
  await withCluster(context, (cluster) =>
    withNode(context, (node) =>
      withRedis(context, (redis) =>
        withProxy(context, cluster.forwardPorts[1] as number, (port, pid) => {
          add('single', node.port, node.pid);
          add('cluster', cluster.forwardPorts[0], cluster.pids[0]);
          add('proxy', port, pid);
          add('redis', redis.port, redis.pid);
          return measure().finally(() => targets.forEach(({ clients }) => clients.forEach((c) => c.close())));
        }),
      ),
    ),
  );
  return figures;
}

async function withProxy(
  { children, program, scratch }: BenchContext,
  nodePort: number,
  use: (port: number, pid: number) => Promise<void>,
): Promise<void> {
  const [port = 0] = await freePorts(1);
  const addresses = ['--nodes', `127.0.0.1:${nodePort}`, '--listen', `127.0.0.1:${port}`];
  const command = [process.execPath, program, 'proxy', ...addresses, '--no-discover'];
  const proxy = children.start('proxy', command, path.join(scratch, 'proxy.log'), scratch);
  await until(() => isListening(port), 'the proxy listens', 30_000);
  await use(port, proxy.pid).finally(() => proxy.stop());
}

/** Median latencies in milliseconds. */
export async function measureDistance(context: BenchContext): Promise<Figures> {
  const measure = async (cluster: RunningQuorate, distance: Distance): Promise<Figures> => {
    const figures: Record<string, number> = {};
    const leader = await leaderOf(cluster);
    for (const [role, node] of [
      ['leader', leader],
      ['follower', (leader + 1) % 3],
    ] as const) {
      const client = await Client.connect(cluster.forwardPorts[node] as number);
      distance.roundTripMs = 0;
      for (let i = 0; i < 500; i++) await client.call(...(i % 2 === 0 ? ['SET', 'k', i] : ['GET', 'k']));
      for (const roundTripMs of ROUND_TRIPS_MS) {
        distance.roundTripMs = roundTripMs;
        figures[`${roundTripMs}.${role}.write`] = await latencyOf(client, ['SET', 'k', 'v'], LATENCY_SAMPLES);
        figures[`${roundTripMs}.${role}.read`] = await latencyOf(client, ['GET', 'k'], LATENCY_SAMPLES);
      }
      client.close();
    }
    if ((await leaderOf(cluster)) !== leader) throw new Error('the leader changed during the measurement');
    return figures;
  };
  return withDistantCluster(context, measure);
}
