/**
 * What the parts of a replica see of it. The class `Replica` makes the parts and joins them; a part that took
 * the class itself would depend on all the others.
 */
import type { GroupId, LogIndex, NodeId, ReplicaId, WallMs } from '../base/index.js';
import type { Configuration, Raft } from '../raft/index.js';
import type { Halt, Machine } from './machine.js';

export interface ReplicaContext {
  readonly group: GroupId;
  readonly id: ReplicaId;
  readonly raft: Raft;
  readonly machine: Machine;
  /** The index of the last entry that the state machine applied. */
  readonly appliedIndex: LogIndex;
  /** The configuration in force. */
  readonly configuration: Configuration;
  /** The node whose replica leads the group; 0 when none is known. */
  readonly leaderNode: NodeId;
  /** The replica leads, and has committed an entry of its own term. */
  readonly serves: boolean;
  /** Why the replica may have lost entries that it acknowledged; null while it can be trusted. */
  readonly suspect: string | null;
  /** Set if apply threw. The replica then takes part in Raft, but its machine is empty and gets no entries. */
  readonly halt: Halt | null;
  /** A snapshot is replacing the state. */
  readonly isInstalling: boolean;
  /** The leader's log clock: entries are stamped with it, and items expire by it. */
  logTimeMs(): WallMs;
  /**
   * Calls `run` as soon as no entry is partly applied, which usually is now. It is also called when the replica stops, or a
   * snapshot has replaced the state, so `run` must check for those.
   */
  betweenEntries(run: () => void): void;
  /** Has the host visit the replica in its next turn. */
  markDirty(): void;
}
