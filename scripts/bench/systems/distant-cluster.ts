/** Runs a cluster of three nodes and one shard. The nodes reach each other through a relay, which delays each direction. */
import net from 'node:net';

import { ProxyPipe } from '../../../chaos/cluster/proxy-pipe.js';
import type { BenchContext } from '../bench-context.js';
import { median } from '../results/statistics.js';
import { Client, type Words } from '../sizing/client.js';
import { withCluster, type RunningQuorate } from './quorate.js';

const RELAY_HOST = '127.0.0.2';

/** Between any two nodes. It starts at 0, and may be changed at any time. */
export interface Distance {
  roundTripMs: number;
}

export function withDistantCluster<T>(
  context: BenchContext,
  use: (cluster: RunningQuorate, distance: Distance) => Promise<T>,
  flags: readonly string[] = [],
): Promise<T> {
  const distance: Distance = { roundTripMs: 0 };
  const relays: net.Server[] = [];
  const relay = (port: number): net.Server =>
    net
      .createServer({ noDelay: true }, (near) => {
        const far = net.connect({ host: '127.0.0.1', port, noDelay: true });
        for (const [from, to] of [
          [near, far],
          [far, near],
        ] as const) {
          from.on('error', () => undefined); // `close` follows
          void new ProxyPipe(
            from,
            to,
            () => ({ delayMs: distance.roundTripMs / 2, bytesPerSecond: Infinity }),
            () => undefined,
          );
        }
      })
      .listen(port, RELAY_HOST);
  const flagsOf = (_: number, ports: readonly number[]): string[] => {
    relays.push(...ports.map(relay));
    return ['--advertise-host', RELAY_HOST, ...flags];
  };
  return withCluster(context, (cluster) => use(cluster, distance), 1, flagsOf).finally(() =>
    relays.forEach((each) => each.close()),
  );
}

/** The index of the only node that serves a key without redirecting. */
export async function leaderOf({ movedPorts }: RunningQuorate): Promise<number> {
  for (const [node, port] of movedPorts.entries()) {
    const client = await Client.connect(port);
    const isLeader = await client.call('SET', 'k', 'v').then(
      () => true,
      () => false,
    );
    client.close();
    if (isLeader) return node;
  }
  throw new Error('the shard has no leader');
}

/** The median of `count` calls, in milliseconds. */
export async function latencyOf(client: Client, words: Words, count: number): Promise<number> {
  const samples: number[] = [];
  while (samples.length < count) {
    const startMs = performance.now();
    await client.call(...words);
    samples.push(performance.now() - startMs);
  }
  return median(samples);
}
