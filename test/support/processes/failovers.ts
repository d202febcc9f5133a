/** What the failover experiments share: finding the nodes that a proxy uses, and making one node fail. */
import type { ChaosCluster } from '../../../chaos/cluster/cluster.js';
import type { Links } from '../../../chaos/cluster/links.js';
import type { ProxyProcess } from '../../../chaos/processes/proxy-process.js';
import { holdFault } from '../real-time.mjs';

export const NODES = [1, 2, 3] as const;
export const NODE_FAULTS = ['kill', 'pause', 'partition'] as const;
/** The length of a pause or a partition. It is enough for elections, and for a proxy to leave the node. */
export const FAULT_MS = 4_000;

/** The number of connections that the proxy has to each node. */
export async function connectionsOf(proxy: ProxyProcess, cluster: ChaosCluster): Promise<number[]> {
  const lines = (await (await fetch(`${proxy.url}/metrics`)).text()).split('\n');
  return cluster.respAddresses.map((address) => {
    const line = lines.find((each) => each.includes(`proxy_node_connections{address="${address}"}`));
    return Number(line?.split(' ')[1] ?? 0);
  });
}

/** Returns the position of the node with the highest count. */
export function busiestNode(counts: readonly number[]): number {
  if (!counts.some((count) => count > 0)) throw new Error('no node has a connection');
  return counts.indexOf(Math.max(...counts)) + 1;
}

/** Cuts a node off from the other nodes, or reconnects it. Clients still reach it. */
export function changeLinks(links: Links, victim: number, change: 'cut' | 'heal'): void {
  for (const other of NODES.filter((node) => node !== victim)) {
    links[change](victim, other);
    links[change](other, victim);
  }
}

/** Injects the fault immediately, and resolves when it has ended and all nodes are ready. */
export async function failNode(
  cluster: ChaosCluster,
  fault: (typeof NODE_FAULTS)[number],
  victim: number,
): Promise<void> {
  if (fault === 'kill') {
    await cluster.stop(victim, 'SIGKILL');
    await cluster.start(victim);
  } else if (fault === 'pause') {
    cluster.signal(victim, 'SIGSTOP');
    await holdFault(FAULT_MS);
    cluster.signal(victim, 'SIGCONT');
  } else {
    changeLinks(cluster.links, victim, 'cut');
    await holdFault(FAULT_MS);
    changeLinks(cluster.links, victim, 'heal');
  }
  await cluster.untilAllReady();
  const [problem] = [...cluster.errors, ...cluster.machineFailures()];
  if (problem !== undefined) throw new Error(problem);
}
