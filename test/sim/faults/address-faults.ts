/**
 * Restarts one, most or all nodes at new addresses, or swaps their addresses. The nodes are down at the same time, so
 * that no address is used twice. Clients find a machine by name, and the Redis port doesn't change.
 *
 * Recovery is always possible. After the first change, the nodes can find each other through the nodes that didn't
 * move, the old addresses, or one seed per node. After later changes, a node may have missed an earlier change, so each
 * node that moves is given the addresses of all other nodes.
 */
import type { Prng } from '../../../src/foundation/base/index.js';
import type { NodeSettings } from '../../../src/foundation/settings/index.js';
import type { FaultWorld } from './fault-world.js';
import type { Machine } from '../world/cluster.js';

type Addresses = Pick<NodeSettings, 'grpc' | 'peer'>;

export class AddressFaults {
  private changes = 0;

  constructor(private readonly world: Pick<FaultWorld, 'cluster' | 'swarm'>) {}

  /** Chooses the machines that restart at different addresses. */
  choose(prng: Prng): Machine[] {
    // Until all nodes have reconnected, the node that stayed may be the only contact that some of them have.
    if (this.changes > 0 && !this.world.cluster.ready) return [];
    const machines = prng.shuffle([...this.world.cluster.machines]);
    return machines.slice(0, prng.pick([1, Math.max(1, machines.length - 1), machines.length]));
  }

  /** The machines in `moving` must be down. */
  change(moving: readonly Machine[], prng: Prng): void {
    const { cluster, swarm } = this.world;
    const isExchange = moving.length > 1 && prng.chance(0.4);
    const before = moving.map(({ settings }) => settings);
    const after = moving.map((machine, i): Addresses => {
      const next = before[(i + 1) % before.length];
      return isExchange && next !== undefined ? next : this.newAddresses(machine);
    });
    const mayLoseLead = swarm.weakMachine !== null || swarm.kinds.includes('remove_node');
    const isFirst = this.changes++ === 0 && !mayLoseLead;
    moving.forEach((machine, i) => cluster.readdress(machine, after[i] as Addresses));
    moving.forEach((machine, i) => {
      const others = cluster.machines.filter((other) => other !== machine);
      const nobodyStayed = moving.length === cluster.machines.length && !isExchange;
      const next = moving[(i + 1) % moving.length] as Machine;
      if (!isFirst) cluster.setSeeds(machine, others);
      else if (nobodyStayed) cluster.setSeeds(machine, [next]);
    });
  }

  private newAddresses({ name }: Machine): Addresses {
    const host = `${name}x${this.changes + 1}`;
    return { grpc: `${host}:7600`, peer: `${host}:7650` };
  }
}
