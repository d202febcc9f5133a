/** Quorate for the queue experiment: three nodes and 16 shards with default settings, after one `quorate place` command. */
import { setTimeout as sleep } from 'node:timers/promises';

import { OPEN_ACCESS } from '../../../../chaos/cluster/access.js';
import { ChaosCluster } from '../../../../chaos/cluster/cluster.js';
import {
  createNodes,
  startCluster,
  until,
  type Sandbox,
} from '../../../../chaos/processes/process-cluster.js';
import type { QueueLibrary } from '../libraries.js';
import { Balancer } from './balancer.js';
import { changeLinks, NODES, PARTITION_MS, type Fault, type System } from './system.js';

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
  const ports = cluster.respAddresses.map((address) => Number(address.split(':')[1]));
  const producer = await Balancer.start(ports[0] ?? 0);
  const worker = await Balancer.start(ports[1] ?? 0);
  const nodeOf = ({ targetPort }: Balancer): number => ports.indexOf(targetPort) + 1;

  async function findLeader(): Promise<number> {
    let leader = 0;
    await until(async () => {
      leader = (await cluster.fetchStatus())?.shards.find(({ id }) => id === shard)?.leader ?? 0;
      return leader !== 0;
    }, `shard ${shard} has a leader`);
    return leader;
  }

  /** Every other fault hits the leader. The rest hit the worker's node and the producer's node in turn. */
  async function chooseVictim(round: number): Promise<{ victim: number; leader: number }> {
    let leader = await findLeader();
    while (library.losesJobsOnDisconnect && leader === nodeOf(worker)) {
      await sandbox.run('shard', 'transfer', String(shard), '--endpoint', cluster.grpcAddresses.join(','));
      leader = await findLeader();
    }
    if (round % 2 === 0) return { victim: leader, leader };
    return { victim: nodeOf(round % 4 === 1 && !library.losesJobsOnDisconnect ? worker : producer), leader };
  }

  async function kill(victim: number): Promise<void> {
    const spare = ports.find((port) => port !== producer.targetPort && port !== worker.targetPort) ?? 0;
    for (const balancer of [producer, worker]) if (nodeOf(balancer) === victim) balancer.targetPort = spare;
    await cluster.stop(victim, 'SIGKILL');
    await cluster.start(victim);
  }

  async function partition(victim: number): Promise<void> {
    changeLinks(cluster.links, victim, 'cut');
    await sleep(PARTITION_MS);
    changeLinks(cluster.links, victim, 'heal');
  }

  return {
    producerPort: producer.port,
    workerPort: worker.port,
    async prepareFault(round) {
      const { victim, leader } = await chooseVictim(round);
      const roles = [
        ...(victim === leader ? ['the leader'] : []),
        ...(victim === nodeOf(worker) ? ["the worker's node"] : []),
        ...(victim === nodeOf(producer) ? ["the producer's node"] : []),
      ];
      return async () => {
        await (fault === 'kill' ? kill(victim) : partition(victim));
        await cluster.settle();
        const [problem] = [...cluster.errors, ...cluster.machineFailures()];
        if (problem !== undefined) throw new Error(problem);
        return `node ${victim}, ${roles.join(' and ')}`;
      };
    },
    close() {
      for (const part of [producer, worker, cluster]) part.close();
    },
  };
}
