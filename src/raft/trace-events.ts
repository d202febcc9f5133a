/**
 * The events with which a replica of the core is compared with a model of Raft. Names and fields are those of the
 * model (docs/internals/testing.md, "A trace for a model check"). Plain data; tracer.ts reports them.
 */
import type { LogIndex, ReplicaId, Term } from '../base/index.js';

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
  /** The number of entries; in a snapshot message its index. */
  readonly entries: number;
  /** The term at `index`; in a rejection the term at the hint. */
  readonly logTerm: Term;
  /**
   * In an append the previous entry's index, in a vote request the last one's, in a response the one that was
   * acknowledged or rejected; 0 for a snapshot.
   */
  readonly index: LogIndex;
  readonly commit: LogIndex;
  readonly reject: boolean;
  readonly rejectHint: LogIndex;
}

/** A change of one member in a configuration entry. */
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
  /** `match` and `next` of the receiver; null except for MsgApp. */
  | {
      readonly name: 'Send';
      readonly message: TracedMessage;
      readonly progress: { readonly match: LogIndex; readonly next: LogIndex } | null;
    };

/**
 * The event and the replica's state: after a change, but before it handles a received message or applies a
 * configuration.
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
