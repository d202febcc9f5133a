/** The two cases in which a node asks to be drained or removed without an administrator. */
import type { MonoMs, NodeId } from '../../base/index.js';
import { refusalToLeave } from '../../meta/index.js';
import type { Clock, Logger } from '../../ports/index.js';
import { clusterSettingsOf } from '../../settings/index.js';
import type { LogStore } from '../../storage/index.js';
import type { ClusterView, MemberLiveness } from '../cluster/cluster-view.js';
import type { Administration } from './administration.js';

/** Time between two requests. */
const RETRY_MS = 30_000;
/**
 * After a power cut several disks may have failed. Their nodes ask in the order of their ids, so that each hears of the one
 * before.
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
 * Drains this node when its disk fails its checks again (docs/decisions/0016-coordinator.md). After the first failure each
 * damaged replica is replaced on the same node (coordinator/planning/suspect-repair.ts). That also happens after later
 * failures, for as long as other nodes can't take the replicas.
 *
 * Invariants:
 *   - It asks only while all other nodes are well. Else several nodes with the same fault would leave one after the other.
 *   - It asks once for each failure. When an administrator takes the node back, it stays until the next failure.
 */
export class SelfDrain {
  private notBeforeMs: MonoMs = 0;
  /** Since when all other nodes have been well while this one wants to leave; null when that is not so. */
  private dispensableSinceMs: MonoMs | null = null;

  constructor(private readonly deps: SelfDrainDeps) {}

  poll(nowMs: MonoMs): void {
    const { nodeId, view, store, clock, logger, administration } = this.deps;
    if (!store.diskFailures.isUnacknowledged(clock.wallMs())) {
      this.dispensableSinceMs = null;
      return;
    }
    const own = view.state.nodes.find(({ id }) => id === nodeId);
    if (own?.state === 'draining') {
      store.acknowledgeDiskFailures();
      return;
    }
    this.dispensableSinceMs =
      own?.state === 'up' && this.isDispensable() ? (this.dispensableSinceMs ?? nowMs) : null;
    if (this.dispensableSinceMs === null || nowMs < this.notBeforeMs) return;
    if (nowMs - this.dispensableSinceMs < this.position() * TURN_MS) return;
    this.notBeforeMs = nowMs + RETRY_MS;
    logger.error('the disk failed its checks again: this node asks for its replicas to be moved to others');
    const request = { action: 'drain', node: nodeId, dryRun: false, forwarded: false } as const;
    administration.manage(request, (failure) => {
      if (failure !== null) logger.warn('this node is not emptied yet', { reason: failure.message });
    });
  }

  private position(): number {
    const { nodeId, view } = this.deps;
    return view.state.nodes.filter(({ id, state }) => id < nodeId && state === 'up').length;
  }

  private isDispensable(): boolean {
    const { nodeId, view, liveness } = this.deps;
    const { state } = view;
    const others = state.nodes.filter((node) => node.id !== nodeId && node.state !== 'removed');
    return (
      others.every((node) => node.state !== 'draining' && liveness.isAlive(node.id)) &&
      refusalToLeave(state, nodeId) === null &&
      clusterSettingsOf(state).repairAfterMs !== Infinity
    );
  }
}

/** A repeated request finds the plan that is running, or begins another one if that was aborted. */
const REMOVAL_RETRY_MS = 3_000;

export interface SelfRemovalDeps {
  readonly nodeId: NodeId;
  readonly isLeaving: boolean;
  readonly logger: Logger;
  readonly administration: Pick<Administration, 'manage'>;
}

/** Has this node removed from its cluster, as `quorate node remove` would: its server was restarted with fewer processes. */
export class SelfRemoval {
  private notBeforeMs: MonoMs = 0;
  private lastRefusal = '';

  constructor(private readonly deps: SelfRemovalDeps) {}

  poll(nowMs: MonoMs): void {
    const { nodeId, isLeaving, logger, administration } = this.deps;
    if (!isLeaving || nowMs < this.notBeforeMs) return;
    this.notBeforeMs = nowMs + REMOVAL_RETRY_MS;
    administration.manage({ action: 'remove', node: nodeId, dryRun: false, forwarded: false }, (failure) => {
      const reason = failure?.message ?? '';
      if (reason !== '' && reason !== this.lastRefusal)
        logger.info('this surplus process does not leave yet', { reason });
      this.lastRefusal = reason;
    });
  }
}
