/** The two cases in which a node requests its own drain or removal, without an administrator. */
import type { MonoMs, NodeId } from '../../foundation/base/index.js';
import { rejectionToLeave } from '../../cluster/meta/index.js';
import type { Clock, Logger } from '../../foundation/ports/index.js';
import { clusterSettingsOf } from '../../foundation/settings/index.js';
import type { LogStore } from '../../replication/storage/index.js';
import type { ClusterView, MemberLiveness } from '../../cluster/membership/index.js';
import type { Administration } from './administration.js';

/** Time between two drain requests. */
const RETRY_MS = 30_000;
/**
 * The delay between one node's drain request and the next node's. Several disks may fail in the same power outage, so
 * nodes send their requests in id order, and each node sees the previous node's drain.
 */
const TURN_MS = 2_000;

export interface SelfDrainDeps {
  readonly nodeId: NodeId;
  readonly view: ClusterView;
  readonly store: Pick<LogStore, 'diskFailures' | 'acknowledgeDiskFailures'>;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly liveness: Pick<MemberLiveness, 'isAlive'>;
  readonly administration: Pick<Administration, 'manage'>;
}

/**
 * Drains this node when its disk fails its checks repeatedly (docs/design/cluster.md#moves). The first failure
 * causes no drain: each corrupt replica is rebuilt on this node (cluster/coordinator/planning/suspect-repair.ts). Later
 * failures are repaired that way too if no other node can take the replicas.
 *
 * Invariants:
 *   - The node requests a drain only while all other nodes are healthy. Otherwise, several nodes with the same fault
 *     would leave one after another.
 *   - The node requests one drain per failure. If an administrator undrains the node, it stays until the next failure.
 */
export class SelfDrain {
  private notBeforeMs: MonoMs = 0;
  /**
   * The start of the current period in which this node needs a drain and all other nodes are healthy. Null outside
   * such a period.
   */
  private removableSinceMs: MonoMs | null = null;

  constructor(private readonly deps: SelfDrainDeps) {}

  poll(nowMs: MonoMs): void {
    const { nodeId, view, store, clock, logger, administration } = this.deps;
    if (!store.diskFailures.isUnacknowledged(clock.wallMs())) {
      this.removableSinceMs = null;
      return;
    }
    const own = view.state.nodes.find(({ id }) => id === nodeId);
    if (own?.state === 'draining') {
      store.acknowledgeDiskFailures();
      return;
    }
    this.removableSinceMs =
      own?.state === 'up' && this.isRemovable() ? (this.removableSinceMs ?? nowMs) : null;
    if (this.removableSinceMs === null || nowMs < this.notBeforeMs) return;
    if (nowMs - this.removableSinceMs < this.position() * TURN_MS) return;
    this.notBeforeMs = nowMs + RETRY_MS;
    logger.error('the disk failed its checks again; draining this node');
    const request = { action: 'drain', node: nodeId, dryRun: false, forwarded: false } as const;
    administration.manage(request, (failure) => {
      if (failure !== null) logger.warn("this node can't be drained yet", { reason: failure.message });
    });
  }

  private position(): number {
    const { nodeId, view } = this.deps;
    return view.state.nodes.filter(({ id, state }) => id < nodeId && state === 'up').length;
  }

  private isRemovable(): boolean {
    const { nodeId, view, liveness } = this.deps;
    const { state } = view;
    const others = state.nodes.filter((node) => node.id !== nodeId && node.state !== 'removed');
    return (
      others.every((node) => node.state !== 'draining' && liveness.isAlive(node.id)) &&
      rejectionToLeave(state, nodeId) === null &&
      clusterSettingsOf(state).repairAfterMs !== Infinity
    );
  }
}

/**
 * Time between two removal requests. A repeated request finds the running plan, or starts a new plan if the previous
 * one was aborted.
 */
const REMOVAL_RETRY_MS = 3_000;

export interface SelfRemovalDeps {
  readonly nodeId: NodeId;
  readonly isLeaving: boolean;
  readonly logger: Logger;
  readonly administration: Pick<Administration, 'manage'>;
}

/**
 * Removes this node from its cluster, like `quorate node remove`. Each process of a server is a node, so some nodes
 * must leave when the server is restarted with fewer processes.
 */
export class SelfRemoval {
  private notBeforeMs: MonoMs = 0;
  private lastRejection = '';

  constructor(private readonly deps: SelfRemovalDeps) {}

  poll(nowMs: MonoMs): void {
    const { nodeId, isLeaving, logger, administration } = this.deps;
    if (!isLeaving || nowMs < this.notBeforeMs) return;
    this.notBeforeMs = nowMs + REMOVAL_RETRY_MS;
    administration.manage({ action: 'remove', node: nodeId, dryRun: false, forwarded: false }, (failure) => {
      const reason = failure?.message ?? '';
      if (reason !== '' && reason !== this.lastRejection)
        logger.info("this process is no longer needed, but can't leave the cluster yet", { reason });
      this.lastRejection = reason;
    });
  }
}
