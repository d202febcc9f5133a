/**
 * One replica's share in quiescence (docs/decisions/0006-quiescence.md). It decides whether the replica has
 * no work left, so that its core may quiesce the group, and wakes a quiesced leader when items have
 * expired.
 *
 * `HostQuiescence` (host/quiescence.ts) has the node's share: it stops the ticks of quiesced replicas,
 * watches other nodes on their behalf, and wakes them when a node goes down or comes back.
 */
import type { ReplicaId } from '../base/index.js';
import type { HostServices } from './host-services.js';
import type { ReplicaContext } from './replica-context.js';

/** A leader stays awake for an item that expires within this time. */
const DUE_SOON_MS = 1000;

/**
 * A leader stays awake while its table is being tidied up, but no longer than this: a minute. The rest is
 * done with the next writes.
 */
const TIDY_TICKS_MAX = 1200;

export class ReplicaQuiescence {
  /** Whether the host gives the replica ticks. */
  ticking = false;
  /** For how many ticks in a row the table has been tidied up. */
  private tidyTicks = 0;

  constructor(
    private readonly replica: ReplicaContext,
    private readonly host: HostServices,
    /** Whether the replica has commands, entries or checkpoints under way. */
    private readonly hasWork: () => boolean,
  ) {}

  /** Once a tick, on the leader. Returns true when the group has quiesced. */
  tick(): boolean {
    const { machine, raft } = this.replica;
    this.tidyTicks = machine.isCompacting === true ? this.tidyTicks + 1 : 0;
    if (this.isIdle) raft.quiesce(this.isOnDownNode);
    return raft.quiesced;
  }

  /** Wakes a quiesced leader when items have expired; true when it did. */
  wakeToReap(): boolean {
    const { replica } = this;
    const isDue =
      replica.raft.quiesced && replica.serves && replica.machine.nextDueMs() <= replica.logTimeMs();
    if (isDue) this.wake(false);
    return isDue;
  }

  /** `isLeaderLost`: the group's leader is known to be gone, so the replica campaigns without waiting for it. */
  wake(isLeaderLost: boolean): void {
    this.replica.raft.wake(isLeaderLost);
    this.replica.markDirty();
  }

  private get isIdle(): boolean {
    const { machine } = this.replica;
    return (
      !this.hasWork() &&
      (this.tidyTicks === 0 || this.tidyTicks > TIDY_TICKS_MAX) &&
      machine.nextDueMs() > this.replica.logTimeMs() + DUE_SOON_MS
    );
  }

  private readonly isOnDownNode = (id: ReplicaId): boolean => {
    const node = this.host.nodeOf(this.replica.group, id);
    return node !== 0 && this.host.isNodeDown(node);
  };
}
