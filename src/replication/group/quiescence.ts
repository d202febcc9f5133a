/**
 * The per-replica part of quiescence (docs/design/raft.md#idle-groups). It determines when the replica is idle, so
 * that the Raft core can quiesce the group, and it wakes a quiesced leader when items expire.
 *
 * The per-node part is `HostQuiescence` (replication/host/quiescence.ts). It stops ticking quiesced replicas, monitors
 * other nodes on their behalf, and wakes them when a node goes down or comes back.
 */
import type { ReplicaId } from '../../foundation/base/index.js';
import type { HostServices } from './host-services.js';
import type { ReplicaContext } from './replica-context.js';

/** A leader stays awake if an item will expire within this time. */
const DUE_SOON_MS = 1000;

export class ReplicaQuiescence {
  /** Whether the host is ticking this replica. */
  ticking = false;

  constructor(
    private readonly replica: ReplicaContext,
    private readonly host: HostServices,
    /** Whether the replica has commands, entries or checkpoints in progress. */
    private readonly hasWork: () => boolean,
  ) {}

  /** Called on every tick of a leader. Returns true if the group is now quiesced. */
  tick(): boolean {
    const { raft } = this.replica;
    if (this.isIdle) raft.quiesce(this.isOnDownNode);
    return raft.quiesced;
  }

  /** Wakes a quiesced leader if items have expired or its log clock needs an entry, and returns whether it did. */
  wakeToReap(): boolean {
    const { replica } = this;
    const isDue = replica.raft.quiesced && replica.serves && this.needsEntryWithin(0);
    if (isDue) this.wake(false);
    return isDue;
  }

  /**
   * Wakes the replica. If `isLeaderLost` is set, the leader is known to be gone, so the replica waits only for the
   * random part of its election timeout before it campaigns.
   */
  wake(isLeaderLost: boolean): void {
    this.replica.raft.wake(isLeaderLost);
    this.replica.markDirty();
  }

  private get isIdle(): boolean {
    return !this.hasWork() && !this.needsEntryWithin(DUE_SOON_MS);
  }

  private needsEntryWithin(delayMs: number): boolean {
    const { replica } = this;
    return replica.machine.nextDueMs() <= replica.logTimeMs() + delayMs || replica.logClock.isUnrecorded;
  }

  private readonly isOnDownNode = (id: ReplicaId): boolean => {
    const node = this.host.nodeOf(this.replica.group, id);
    return node !== 0 && this.host.isNodeDown(node);
  };
}
