/** Runs the scale-out workloads on clusters of each size, which are either real processes or simulated. */
import { mkdtempSync } from 'node:fs';
import path from 'node:path';
import { createInterface } from 'node:readline';
import type { Readable } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';

import { sumOfMetric } from '../../../chaos/processes/parse-metrics.js';
import { connect } from '../../../src/roots/sdk.js';
import { loopbackAddresses, type BenchContext } from '../bench-context.js';
import { openSocket } from '../load/open-socket.js';
import { startCluster, startProxy } from '../systems/quorate.js';
import type { Measurement, NodeTotals } from './counts.js';
import { measureAll, type CountedCluster, type Load } from './workloads.js';

export interface Plan {
  readonly sizes: readonly number[];
  readonly shardsPerNode: number;
  readonly load: Load;
}

/** Nodes that share a few cores would otherwise hold elections. */
const PATIENT = ['--raft-election-ticks', '50'];
/** A new cluster has finished its first changes by then, and its groups are quiesced. */
const SETTLED_MS = 15_000;

export async function* onProcesses(context: BenchContext, plan: Plan): AsyncGenerator<Measurement> {
  for (const size of plan.sizes) {
    const directory = mkdtempSync(path.join(context.scratch, 'nodes-'));
    const nodes = await startCluster(context, directory, size * plan.shardsPerNode, PATIENT, size);
    await sleep(SETTLED_MS);
    const addresses = loopbackAddresses(nodes.forwardPorts);
    const cluster: CountedCluster = {
      addresses,
      movedAddresses: loopbackAddresses(nodes.movedPorts),
      // An error is followed by 'close'.
      dial: (address, onData, onClose) =>
        openSocket(address, '')
          .on('data', onData)
          .on('close', onClose)
          .on('error', () => undefined),
      startProxy: (node) => startProxy(context, directory, ['--nodes', addresses[node] as string]),
      connectSdk: (node) => connect({ endpoints: loopbackAddresses(nodes.grpcPorts.slice(node, node + 1)) }),
      readTotals: async () => (await nodes.metrics()).map(totalsOf),
      sleep,
    };
    yield* measureAll(cluster, plan.load);
    await nodes.stop();
  }
}

function totalsOf(page: string): NodeTotals {
  const metric = (name: string, lines = page): number => {
    const value = sumOfMetric(lines, `quorate_${name}`);
    if (value === null) throw new Error(`a node has no metric quorate_${name}`);
    return value;
  };
  const nonRaftFrames = metric('peer_frames_sent_total', page.replaceAll(/^.*channel="raft".*$/gm, ''));
  return {
    messagesSent: metric('raft_messages_sent_total') + nonRaftFrames,
    bytesSent: metric('peer_bytes_out_total'),
    bytesReceived: metric('peer_bytes_in_total'),
    socketWrites: metric('peer_writes_total'),
    entries: metric('log_batch_entries_sum'),
    fsyncs: metric('log_fsync_seconds_count'),
  };
}

export async function* inSimulator(
  { children, root }: BenchContext,
  plan: Plan,
): AsyncGenerator<Measurement> {
  const bundled = ['--max-semi-space-size=64', 'scripts/run-bundled.mjs', 'test/sim/scale-out/main.ts'];
  const command = [process.execPath, ...bundled, JSON.stringify(plan)];
  const child = children.spawn('the simulator', command, { stdio: ['ignore', 'pipe', 'inherit'], cwd: root });
  for await (const line of createInterface(child.process.stdout as Readable))
    yield JSON.parse(line) as Measurement;
  await child.ended;
  if (child.code !== 0) throw new Error('the simulator failed');
}
