/** A cluster with `--storage memory`. A node always starts with an empty disk, and `init` is never called. */
import { Prng } from '../../../src/foundation/base/index.js';
import type { ReplicaObserver } from '../../../src/foundation/ports/index.js';
import type { NodeSettings } from '../../../src/foundation/settings/index.js';
import { SafetyCheckers } from '../checks/checkers.js';
import type { Machine } from '../world/cluster.js';
import { SimDisk } from '../world/disk.js';
import { WORLD } from '../world/loop.js';
import { DoctorWorld } from './doctor-world.js';
import { nodeUnderTest } from './node-under-test.js';

const BACK_MS_MAX = 60_000;

export class MemoryWorld extends DoctorWorld {
  /** How many times a node detected that its cluster was lost. */
  losses = 0;
  /** Each cluster has its own history, so it needs its own checkers. */
  private readonly checkersOf = new Map<string, SafetyCheckers>();

  static start(
    shards: number,
    seed: number,
    nodes = 3,
    replicas = 3,
    settings: Partial<NodeSettings> = {},
  ): MemoryWorld {
    let world: MemoryWorld | null = null;
    const made: MemoryWorld = new MemoryWorld(shards, seed, {
      nodes,
      skipsBootstrap: true,
      createNode: (ports, own, onRaft, onKv) => {
        const machine = world?.cluster.machines.find((other) => other.settings.grpc === own.grpc);
        if (machine === undefined) return nodeUnderTest(null)(ports, own, onRaft, onKv);
        const onClusterLost = (): void => made.onLost(machine);
        const observer = made.observerOf(machine);
        return nodeUnderTest(null, { onClusterLost })({ ...ports, observer }, own, onRaft, onKv);
      },
    });
    world = made;
    made.loop.afterEvent = () => made.checkersOf.forEach((checkers) => checkers.check());
    for (const machine of made.cluster.machines) {
      machine.settings = { ...machine.settings, storage: 'memory', shards, replicas, ...settings };
      made.renew(machine);
    }
    made.untilWhole();
    return made;
  }

  /** Kills the machine's node, and starts a new node with no data. */
  renew(machine: Machine): void {
    this.cluster.crash(machine, 'kill');
    machine.disk = new SimDisk(this.loop, new Prng(machine.lives), { name: machine.name });
    machine.nodeId = 0;
    this.cluster.start(machine);
  }

  /** Waits until all nodes are serving and the cluster has no other members. Returns the cluster's id. */
  untilWhole(): string {
    let clusterId = '';
    this.until('whole', BACK_MS_MAX, () => {
      const { machines, ready, failure } = this.cluster;
      if (failure !== null) throw new Error(failure);
      const cluster = ready ? this.look() : null;
      if (cluster === null) return 'not ready';
      ({ clusterId } = cluster);
      const members = cluster.nodes.filter(({ state }) => state !== 'removed').map(({ id }) => id);
      const running = machines.map((machine) => this.cluster.status(machine));
      const isWhole =
        members.length === machines.length &&
        running.every((status) => status?.clusterId === clusterId && members.includes(status.nodeId));
      return isWhole ? null : JSON.stringify([cluster.nodes, cluster.plans]);
    });
    return clusterId;
  }

  private onLost(machine: Machine): void {
    this.losses++;
    const { life } = machine;
    this.loop.schedule(WORLD, 0, () => machine.life === life && this.renew(machine));
  }

  private observerOf(machine: Machine): ReplicaObserver {
    // The node reports its first map before its status has the cluster id. Nothing is checked at that point.
    let own: SafetyCheckers | undefined;
    const checkers = (): SafetyCheckers | undefined => {
      const clusterId = own === undefined ? (machine.life?.node.status().clusterId ?? '') : '';
      if (clusterId === '') return own;
      own = this.checkersOf.get(clusterId) ?? new SafetyCheckers(this.loop);
      this.checkersOf.set(clusterId, own);
      return own;
    };
    return {
      onRole: (...args) => checkers()?.onRole(...args),
      onAppend: (...args) => checkers()?.onAppend(...args),
      onCommit: (...args) => checkers()?.onCommit(...args),
      onApply: (...args) => checkers()?.onApply(...args),
      onSnapshot: (...args) => checkers()?.onSnapshot(...args),
      onMachineFailure: (...args) => checkers()?.onMachineFailure(...args),
      onMap: (...args) => checkers()?.onMap(...args),
    };
  }
}
