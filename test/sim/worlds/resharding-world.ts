/** A simulated cluster with backups, and helpers for hand-overs that need many keys or certain nodes. */
import type { MetaState } from '../../../src/meta/index.js';
import { BackupWorld } from './backup-world.js';

export class ReshardingWorld extends BackupWorld {
  /** As the meta group has decided it by now. Unknown after the meta group's recovery. */
  get state(): MetaState {
    return this.checkers.truth.state as MetaState;
  }

  /** Waits until the meta group has five members, and returns the nodes with and without one. */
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

  /** Begins to give the upper half of shard 1 to a new shard on these nodes. */
  beginSplitTo(nodes: readonly number[]): number {
    return this.beginHandOver({ action: 'split', group: 1, at: 8192, parts: 0, nodes, force: true });
  }

  /** Writes thousands of keys in commands of a hundred, and returns their names. */
  fillMany(prefix: string, count: number, valueBytes: number): string[] {
    return Array.from({ length: count / 100 }, (_, i) => this.fill(`${prefix}${i}:`, 100, valueBytes)).flat();
  }

  /** The sum of a metric on each node that is up. */
  metric(name: string): number[] {
    return this.cluster.machines.flatMap(({ life }) =>
      life === null
        ? []
        : [life.metrics.gaugeValues(name).reduce((sum, value) => sum + value, life.metrics.sum(name))],
    );
  }
}
