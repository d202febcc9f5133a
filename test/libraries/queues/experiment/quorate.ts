/**
 * Quorate for the queue experiment: three nodes and 16 shards with default settings, after one `quorate place` command.
 * In runs with faults, the producer and the worker each have a `quorate proxy`.
 */
import { OPEN_ACCESS } from '../../../../chaos/cluster/access.js';
import { ChaosCluster } from '../../../../chaos/cluster/cluster.js';
import {
  createNodes,
  startCluster,
  until,
  type Sandbox,
} from '../../../../chaos/processes/process-cluster.js';
import { startProxy } from '../../../../chaos/processes/proxy-process.js';
import { busiestNode, connectionsOf, failNode, NODES } from '../../../support/processes/failovers.js';
import type { QueueLibrary } from '../libraries.js';
import type { Fault, System } from './system.js';

const SHARDS = 16;

/** Returns the shard that holds the library's keys. */
async function place(sandbox: Sandbox, library: QueueLibrary, endpoint: string): Promise<number> {
  const { code, out, err } = await sandbox.run('place', ...library.place, '--json', '--endpoint', endpoint);
  if (code !== 0) throw new Error(`quorate place exited with ${code}: ${err}`);
  return (JSON.parse(out) as { shard: number }).shard;
}

export async function startQuorate(sandbox: Sandbox, fault: Fault, library: QueueLibrary): Promise<System> {
  if (fault === 'none') {
    const nodes = await createNodes(sandbox, NODES.length);
    await startCluster(sandbox, nodes, SHARDS);
    await place(sandbox, library, nodes[0]?.grpc ?? '');
    const [producerPort = 0, workerPort = 0] = nodes.map(({ ports }) => ports.resp);
    return { producerPort, workerPort, prepareFault: null, close: () => undefined };
  }
  const servers = { program: sandbox.program, settings: [], access: OPEN_ACCESS };
  const cluster = await ChaosCluster.begin(sandbox, NODES.length, () => undefined, servers);
  const shard = await place(sandbox, library, cluster.grpcAddresses[0] ?? '');
  const [producer, worker] = await Promise.all([
    startProxy(sandbox, cluster.respAddresses),
    startProxy(sandbox, cluster.respAddresses),
  ]);

  async function findLeader(): Promise<number> {
    let leader = 0;
    await until(async () => {
      leader = (await cluster.fetchStatus())?.shards.find(({ id }) => id === shard)?.leader ?? 0;
      return leader !== 0;
    }, `shard ${shard} has a leader`);
    return leader;
  }

  return {
    producerPort: producer.port,
    workerPort: worker.port,
    async prepareFault(round) {
      const leader = await findLeader();
      return async () => {
        // Some libraries connect only when they add their first job.
        const [ofWorker, ofProducer] = await Promise.all([
          connectionsOf(worker, cluster),
          connectionsOf(producer, cluster),
        ]);
        // Every other fault hits the leader. The rest hit the worker's node and the producer's node in turn.
        const victim = round % 2 === 0 ? leader : busiestNode(round % 4 === 1 ? ofWorker : ofProducer);
        const roles = [
          ...(victim === leader ? ['the leader'] : []),
          ...(ofWorker[victim - 1] === 0 ? [] : ["the worker's node"]),
          ...(ofProducer[victim - 1] === 0 ? [] : ["the producer's node"]),
        ];
        await failNode(cluster, fault, victim);
        await cluster.settle();
        return `node ${victim}, ${roles.join(' and ')}`;
      };
    },
    close: () => cluster.close(),
  };
}
