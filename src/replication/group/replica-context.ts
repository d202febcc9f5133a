/**
 * The view of a replica that its components get. `Replica` creates the components and wires them together. If a
 * component depended on `Replica` directly, it would depend on all the other components too.
 */
import type { GroupId, LogIndex, NodeId, ReplicaId, ShardMs } from '../../foundation/base/index.js';
import type { Configuration, Raft } from '../raft/index.js';
import type { LogClock } from './log-clock.js';
import type { Halt, Machine, StateReader, StateSize } from './machine.js';
import type { Admission } from './writes/admission.js';
import type { WriteBatch } from './writes/write-batch.js';

export interface ReplicaContext {
  readonly group: GroupId;
  readonly id: ReplicaId;
  readonly raft: Raft;
  readonly machine: Machine;
  readonly reader: StateReader;
  readonly size: StateSize;
  readonly admission: Admission;
  /** The index of the last entry that the state machine applied. */
  readonly appliedIndex: LogIndex;
  /** The active configuration. */
  readonly configuration: Configuration;
  /** The node that hosts the group's leader, or 0 if the leader is unknown. */
  readonly leaderNode: NodeId;
  /** Whether this replica is the leader and has committed an entry in its own term. */
  readonly serves: boolean;
  /** The reason why the replica may have lost acknowledged entries, or null if it can be trusted. */
  readonly suspect: string | null;
  /**
   * Set if applying threw an exception. The replica still participates in Raft, but its state machine is empty and
   * receives no entries.
   */
  readonly halt: Halt | null;
  /** A snapshot is replacing the state. */
  readonly isInstalling: boolean;
  readonly logClock: LogClock;
  /** Whether the replica leads, and has applied the entries of all earlier terms. */
  readonly knowsLogTime: boolean;
  /** Returns the time that the leader uses to timestamp log entries and to expire items. Other replicas estimate it. */
  logTimeMs(): ShardMs;
  /** Fails the commands that some of the group's replicas couldn't apply yet, and returns the batch without them. */
  withoutNewerCommands(batch: WriteBatch): WriteBatch;
  /**
   * Calls `run` as soon as no entry is partly applied, which is usually immediately. `run` is also called if the
   * replica stops or a snapshot replaces the state, so `run` must check for both cases.
   */
  betweenEntries(run: () => void): void;
  /**
   * Schedules the replica for the next turn of the loop that processes all of this node's replicas
   * (src/replication/host).
   */
  markDirty(): void;
}
