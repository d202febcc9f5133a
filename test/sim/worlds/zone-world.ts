/** A cluster whose nodes have zone labels. Node 1 is in the first zone of the list, and so on. */
import { must, type GroupId, type NodeId } from '../../../src/foundation/base/index.js';
import type { ClusterEvent } from '../../../src/foundation/ports/index.js';
import { DoctorWorld } from './doctor-world.js';

/** Longer than a leader's tenure, a restarted node's warm-up and the transfers together. */
const CALM_MS = 30_000;

export class ZoneWorld extends DoctorWorld {
  private lastEventId = 0;

  constructor(shards: number, seed: number, zones: readonly string[], leaderZones = '') {
    super(shards, seed, { nodes: zones.length, skipsBootstrap: true });
    for (const [i, machine] of this.cluster.machines.entries()) {
      this.cluster.crash(machine, 'kill');
      Object.assign(machine.settings, { label: [`zone=${zones[i]}`], leader: { zones: leaderZones } });
      this.cluster.start(machine);
    }
    this.cluster.init(() => undefined);
    this.until('created', 60_000, () => (this.cluster.ready ? null : 'not ready'));
  }

  /** The number of shards that each node leads. */
  get counts(): number[] {
    const leaders = this.cluster.shardIds.map((shard) => this.leaderOf(shard));
    return this.cluster.machines.map((machine) => leaders.filter((leader) => leader === machine).length);
  }

  ledBy(node: NodeId): GroupId[] {
    return [0, ...this.cluster.shardIds].filter((group) => this.leaderOf(group).nodeId === node);
  }

  /** Each group's term. */
  get terms(): number[] {
    return [0, ...this.cluster.shardIds].map((id) => {
      const replicas = this.cluster.status(this.leaderOf(id))?.replicas;
      return must(
        replicas?.find(({ group }) => group === id),
        'a replica',
      ).term;
    });
  }

  /** Lets the leaders settle, and throws if they move again afterward. */
  calm(): void {
    this.run(CALM_MS);
    const before = this.terms.join();
    this.run(CALM_MS);
    if (this.terms.join() !== before)
      throw new Error(`the terms went from ${before} to ${this.terms.join()}`);
  }

  /** The texts of the `leader_transfer` events since the last call. */
  async transfers(): Promise<string[]> {
    const { events } = await this.json<{ events: ClusterEvent[] }>('events --limit 2000');
    const fresh = events.filter(({ id, kind }) => id > this.lastEventId && kind === 'leader_transfer');
    this.lastEventId = events.at(-1)?.id ?? 0;
    return fresh.map(({ text }) => text);
  }
}
