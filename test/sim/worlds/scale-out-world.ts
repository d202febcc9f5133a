/** Runs the workloads of `npm run bench -- scale-out` on a simulated cluster without faults. */
import type { Measurement, NodeTotals } from '../../../scripts/bench/scale-out/counts.js';
import { measureAll, type CountedCluster, type Load } from '../../../scripts/bench/scale-out/workloads.js';
import { Histogram, must } from '../../../src/foundation/base/index.js';
import { whatIsAwake } from '../checks/converge.js';
import type { Machine } from '../world/cluster.js';
import { startSimProxy } from '../world/proxy.js';
import { CacheWorld } from './cache-world.js';

/** The coordinator has finished its first round of changes by then. */
const SETTLED_MS = 3000;

/** A cluster that has settled, and whose groups are quiesced. */
export class ScaleOutWorld extends CacheWorld {
  constructor(nodes: number, shardsPerNode: number) {
    super({
      nodes,
      shards: nodes * shardsPerNode,
      reads: 'quorum',
      checkpointEntries: 100_000,
      moreListeners: ['7479,routing=moved'],
      network: { piecesMax: 1 },
    });
    this.set('shards.autoSplit', 'off');
    this.run(SETTLED_MS);
    this.until('quiesced', 30_000, () => whatIsAwake(this.cluster));
  }

  measure(load: Load, onMeasured?: (measurement: Measurement) => void): Promise<Measurement[]> {
    const { loop, network } = this;
    const { addresses, machines } = this.cluster;
    const applications = loop.owner();
    const cluster: CountedCluster = {
      addresses,
      movedAddresses: machines.map(({ name }) => `${name}:7479`),
      dial: (address, onData, onClose) =>
        network.connectStream(applications, address, { onData, onClose, onDrain: () => undefined }),
      startProxy: (node) => {
        const { address, owner } = startSimProxy(this, { seeds: addresses.slice(node, node + 1) });
        const close = async (): Promise<void> => {
          await this.sleep(100); // it closes its sessions
          loop.kill(owner);
          network.nodeDown(owner);
        };
        return Promise.resolve({ address, close });
      },
      connectSdk: (node) => this.connect({ endpoints: [must(machines[node], 'machine').settings.grpc] }),
      readTotals: () => Promise.resolve(this.totals()),
      sleep: (ms) => this.sleep(ms),
    };
    return this.play(async () => {
      const measurements: Measurement[] = [];
      for await (const measurement of measureAll(cluster, load)) {
        measurements.push(measurement);
        onMeasured?.(measurement);
      }
      return measurements;
    });
  }

  totals(): NodeTotals[] {
    return this.cluster.machines.map((machine) => this.totalsOf(machine));
  }

  private totalsOf({ life }: Machine): NodeTotals {
    const { owner, metrics } = must(life, 'running node');
    const histogram = (name: string): Histogram => {
      const cell = metrics.list().find((family) => family.name === name)?.cells[0]?.cell;
      return must(cell instanceof Histogram ? cell : null, name);
    };
    const peers = this.network.peerWorld.all.find((each) => each.owner === owner);
    const { nonRaftFramesSent, ...traffic } = must(peers, 'peer network').traffic;
    return {
      ...traffic,
      messagesSent: metrics.sum('raft_messages_sent_total') + nonRaftFramesSent,
      entries: histogram('log_batch_entries').sum,
      fsyncs: histogram('log_fsync_seconds').count,
    };
  }
}
