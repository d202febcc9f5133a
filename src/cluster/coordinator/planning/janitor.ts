/**
 * Removes orphaned learners. A learner can be left behind if the coordinator's order to add it arrives late, or if the
 * last steps of a plan, such as draining a node, are never recorded in the meta group.
 *
 * A learner is kept while its shard has an unfinished replica move. It is also kept if it is replacing a suspect
 * replica on the same node. A suspect replica is one that may have lost data.
 *
 * A node may also have a replica that isn't a member of its Raft group. The node removes such a replica itself
 * (cluster/replicas/lifecycle.ts).
 */
import { META_GROUP, type GroupId, type MonoMs, type ReplicaId } from '../../../foundation/base/index.js';
import type { MetaReplica, MetaState } from '../../meta/index.js';
import type { MigrationMetrics } from '../moves/migration-metrics.js';
import { openMoves } from './placement-view.js';
import type { CoordinatorPorts } from '../ports.js';

/** An orphaned learner is removed after this time. Until then, its group can't get a voter on that node. */
const ORPHAN_MS = 5_000;
const RETRY_MS = 5_000;

interface Orphan {
  readonly group: GroupId;
  readonly replica: ReplicaId;
  dueMs: MonoMs;
}

export class Janitor {
  private readonly orphans = new Map<string, Orphan>();

  constructor(
    private readonly ports: CoordinatorPorts,
    private readonly metrics: MigrationMetrics,
  ) {}

  forget(): void {
    this.orphans.clear();
  }

  /** Finds orphaned learners. Call this when the state changes, and periodically. */
  sweep(state: MetaState, nowMs: MonoMs): void {
    const found = new Set<string>();
    const open = openMoves(state);
    for (const { id, replicas } of state.shards) {
      if (open.has(id)) continue;
      for (const learner of replicas) {
        if (!learner.isLearner || isSuccessor(learner, replicas)) continue;
        const key = `${id}/${learner.replica}`;
        found.add(key);
        if (!this.orphans.has(key))
          this.orphans.set(key, { group: id, replica: learner.replica, dueMs: nowMs + ORPHAN_MS });
      }
    }
    for (const key of this.orphans.keys()) if (!found.has(key)) this.orphans.delete(key);
  }

  poll(state: MetaState, nowMs: MonoMs): void {
    for (const orphan of this.orphans.values()) {
      if (orphan.dueMs > nowMs) continue;
      orphan.dueMs = nowMs + RETRY_MS;
      this.remove(state, orphan);
    }
  }

  private remove(state: MetaState, { group, replica }: Orphan): void {
    const shard = state.shards.find(({ id }) => id === group);
    if (shard === undefined || group === META_GROUP) return;
    const order = {
      plan: 0,
      group,
      action: 'change',
      expectedVersion: shard.configurationVersion,
      add: [],
      promote: [],
      remove: [replica],
      pauseMsMax: 0,
    } as const;
    this.ports.order(0, order, (_, response) => {
      if (response === null) return;
      this.orphans.delete(`${group}/${replica}`);
      this.metrics.janitorRemoved.inc();
      this.ports.logger.warn('removed a learner that belongs to no plan', { group, replica });
    });
  }
}

function isSuccessor(learner: MetaReplica, replicas: readonly MetaReplica[]): boolean {
  return replicas.some(({ node, replica }) => node === learner.node && replica !== learner.replica);
}
