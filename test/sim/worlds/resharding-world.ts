/** A simulated cluster with backups, and helpers for slot migrations that need many keys or certain nodes. */
import type { MetaState } from '../../../src/cluster/meta/index.js';
import { BackupWorld } from './backup-world.js';

export class ReshardingWorld extends BackupWorld {
  /** The meta group's latest state. It is unavailable after the meta group has been recovered. */
  get state(): MetaState {
    return this.checkers.truth.state as MetaState;
  }

  /**
   * Waits until the meta group has five members. Returns the nodes that have a meta group replica, and the nodes that
   * don't.
   */
  metaAndOtherNodes(): [number[], number[]] {
    this.set('rebalance', 'manual');
    this.settle(({ shards }) => shards[0]?.replicas.length === 5);
    const meta = this.state.metaGroup.replicas.map(({ node }) => node);
    return [meta, this.state.nodes.map(({ id }) => id).filter((node) => !meta.includes(node))];
  }

  /** Moves a shard's replicas to these nodes. */
  moveShard(group: number, nodes: readonly number[]): void {
    const homes = this.shard(group).replicas.map(({ node }) => node);
    const free = nodes.filter((node) => !homes.includes(node));
    for (const from of homes.filter((node) => !nodes.includes(node))) {
      this.manage({ action: 'migrate', group, from, to: free.pop() ?? 0 });
      this.settle(() => true);
    }
  }

  /** Starts moving the upper half of shard 1 to a new shard on these nodes. */
  beginSplitTo(nodes: readonly number[]): number {
    return this.beginSlotMigration({ action: 'split', group: 1, at: 8192, parts: 0, nodes, force: true });
  }

  /** Writes many keys, a hundred per command, and returns their names. */
  fillMany(prefix: string, count: number, valueBytes: number): string[] {
    return Array.from({ length: count / 100 }, (_, i) => this.fill(`${prefix}${i}:`, 100, valueBytes)).flat();
  }

  /** Returns a metric's total for each running node. */
  metric(name: string): number[] {
    return this.cluster.machines.flatMap(({ life }) =>
      life === null
        ? []
        : [life.metrics.gaugeValues(name).reduce((sum, value) => sum + value, life.metrics.sum(name))],
    );
  }
}
