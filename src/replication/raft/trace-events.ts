/**
 * Trace events for checking the core against a formal model of Raft. Names and fields match the model (see
 * docs/internals/testing.md#models-and-traces). This file has only the data types; tracer.ts emits the events.
 */
import type { LogIndex, ReplicaId, Term } from '../../foundation/base/index.js';

export type TracedMessageType =
  | 'MsgApp'
  | 'MsgAppResp'
  | 'MsgHeartbeat'
  | 'MsgHeartbeatResp'
  | 'MsgVote'
  | 'MsgVoteResp'
  | 'MsgSnap';

export interface TracedMessage {
  readonly type: TracedMessageType;
  readonly term: Term;
  readonly from: ReplicaId;
  readonly to: ReplicaId;
  /** The number of entries. For a snapshot message, the snapshot's index. */
  readonly entries: number;
  /** The term at `index`. For a rejection, the term at `rejectHint`. */
  readonly logTerm: Term;
  /**
   * The previous entry's index for an append, the last index for a vote request, the acknowledged or rejected index for
   * a response, and 0 for a snapshot.
   */
  readonly index: LogIndex;
  readonly commit: LogIndex;
  readonly reject: boolean;
  readonly rejectHint: LogIndex;
}

/** A change to one member in a configuration entry. */
export interface TracedChange {
  readonly id: ReplicaId;
  readonly action: 'AddNewServer' | 'RemoveServer' | 'AddLearner';
}

export type TraceDetail =
  | {
      readonly name:
        | 'InitState'
        | 'BecomeFollower'
        | 'BecomeCandidate'
        | 'BecomeLeader'
        | 'Replicate'
        | 'Commit'
        | 'Ready';
    }
  | { readonly name: 'ChangeConf'; readonly changes: readonly TracedChange[] }
  | { readonly name: 'ApplyConfChange'; readonly newVoters: readonly ReplicaId[] }
  | { readonly name: 'Receive'; readonly message: TracedMessage }
  /** `progress` has the receiver's `match` and `next` for MsgApp, and is null for other messages. */
  | {
      readonly name: 'Send';
      readonly message: TracedMessage;
      readonly progress: { readonly match: LogIndex; readonly next: LogIndex } | null;
    };

/**
 * An event together with the replica's state. Most events have the state after the change that they report. `Receive`
 * and `ApplyConfChange` have the state before the message is handled or the configuration is applied.
 */
export type TraceEvent = TraceDetail & {
  readonly id: ReplicaId;
  readonly term: Term;
  readonly vote: ReplicaId;
  readonly commit: LogIndex;
  readonly role: 'follower' | 'candidate' | 'leader';
  readonly lastIndex: LogIndex;
  readonly voters: readonly ReplicaId[];
  /** Empty unless the configuration is joint. */
  readonly outgoing: readonly ReplicaId[];
};

export interface RaftTracer {
  onEvent(event: TraceEvent): void;
}
