/** What a replica is built from. The class `Replica` is a type parameter here, because it imports this file. */
import type { GroupId, LogIndex, ReadyNumber, ReplicaId } from '../base/index.js';
import type { Logger } from '../ports/index.js';
import type { Message, Raft, RoleChange } from '../raft/index.js';
import type { HostServices } from './host-services.js';
import type { Halt, Machine } from './machine.js';
import type { CheckpointLimits } from './snapshots/replica-checkpoints.js';

/** The host of a replica: what the replica's parts need of it, and what it is told of the replica. */
export interface HostOf<Replica> extends HostServices {
  /** The replica has work for the next turn. */
  markDirty(replica: Replica): void;
  /**
   * The replica persisted a Ready: its records, if `mustPersist`, are in the open write batch. Once they are
   * durable the host calls `onPersisted(number)` and sends the messages.
   */
  afterPersist(
    replica: Replica,
    number: ReadyNumber,
    mustPersist: boolean,
    messages: readonly Message[],
  ): void;
  onRoleChange(replica: Replica, change: RoleChange): void;
  /** Another configuration is in force at this replica. */
  onConfiguration(replica: Replica): void;
  /** From this version of the configuration on the replica is not a member any more. */
  onRemoved(replica: Replica, version: number): void;
  /** The replica can't be trusted any more, and has stopped. If it led its group, that is over too. */
  onMarkedSuspect(replica: Replica): void;
  /** The state machine threw, and the replica has stopped. It must be reloaded. `halt` is null if a read threw. */
  onMachineFailed(replica: Replica, halt: Halt | null): void;
  /** The replica leads, and one of its followers is suspect and needs to be replaced. */
  onSuspectFollower(replica: Replica): void;
}

export interface OptionsOf<Replica> {
  readonly group: GroupId;
  readonly id: ReplicaId;
  readonly raft: Raft;
  readonly machine: Machine;
  readonly appliedIndex: LogIndex;
  readonly suspect: string | null;
  /** See `ReplicaContext.halt`. */
  readonly halt?: Halt | null;
  readonly checkpointLimits: CheckpointLimits;
  readonly host: HostOf<Replica>;
  readonly logger: Logger;
  /** The core uses leases: it is told the time, and reads may be answered under them. */
  readonly usesLeases?: boolean;
  /**
   * The node writes without fsync: a power loss may take committed entries from most replicas of the group.
   */
  readonly mayLoseCommitted?: boolean;
}
