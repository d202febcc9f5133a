/**
 * The vocabulary of the consensus core: entries, messages, configurations, and the Ready that the core hands out.
 * Plain data; nothing here decides anything. Peers are replica ids, never node ids.
 */
import type { LogIndex, MonoMs, NodeId, ReadyNumber, ReplicaId, Term } from '../base/index.js';
import type { RaftTracer } from './trace-events.js';

/** The kind of an entry: data for the state machine, a configuration change, or the empty entry that begins a term. */
export const EntryKind = { normal: 0, configuration: 1, empty: 2 } as const;
export type EntryKind = (typeof EntryKind)[keyof typeof EntryKind];

export interface Entry {
  readonly index: LogIndex;
  readonly term: Term;
  readonly kind: EntryKind;
  readonly data: Uint8Array;
}

/** State that must be durable besides the entries. `vote` 0: no vote in this term. */
export interface HardState {
  readonly term: Term;
  readonly vote: ReplicaId;
  readonly commit: LogIndex;
}

/** The node of a member. The core only stores it with the configuration. */
export interface Home {
  readonly replica: ReplicaId;
  readonly node: NodeId;
}

/**
 * Members of a group. `outgoing` is empty unless the group is in a joint configuration (Raft thesis, section 4.3).
 * Takes effect when applied. `version` grows with every change.
 */
export interface Configuration {
  readonly version: number;
  /** The highest replica id that the group ever had. New members get higher ones. */
  readonly highestId: ReplicaId;
  readonly voters: readonly ReplicaId[];
  readonly outgoing: readonly ReplicaId[];
  readonly learners: readonly ReplicaId[];
  /** Voters of `outgoing` that become learners when the joint configuration is left. */
  readonly learnersNext: readonly ReplicaId[];
  readonly autoLeave: boolean;
  /** One for each member, by replica id. */
  readonly homes: readonly Home[];
}

/** A configuration as the bytes of its log entry. */
export interface ConfigurationCodec {
  readonly encode: (configuration: Configuration) => Uint8Array;
  readonly decode: (data: Uint8Array) => Configuration;
}

/** A change of the listed replicas; the others stay as they are. Each replica may be listed once. */
export interface MembershipChange {
  /** The configuration version for which the change was planned. With any other version the change is refused. */
  readonly expectedVersion: number;
  /** New replicas, which join as learners. */
  readonly addLearners?: readonly Home[];
  /** Learners that become voters. */
  readonly promote?: readonly ReplicaId[];
  /** Voters that become learners. */
  readonly demote?: readonly ReplicaId[];
  /** Members to be removed. */
  readonly remove?: readonly ReplicaId[];
  /**
   * A configuration that other nodes believe to be the group's, although the group never had it. The new configuration
   * gets a higher version than that, and at least its highest id. With this field the lists may be empty.
   */
  readonly supersedes?: Pick<Configuration, 'version' | 'highestId'>;
}

export type ChangeRefusal =
  | 'not_leader'
  | 'transferring'
  | 'overloaded'
  /** No entry of the leader's own term is committed yet. */
  | 'not_ready'
  /** An earlier change is not complete. */
  | 'change_in_progress'
  | 'version_mismatch'
  /** A learner to be promoted doesn't answer, or is too far behind. */
  | 'learner_behind'
  | 'invalid';

export type ChangeResult =
  | { readonly kind: 'appended'; readonly index: LogIndex; readonly term: Term }
  /** Nothing was appended. `problem` is the reason as text for an administrator. */
  | { readonly kind: 'refused'; readonly reason: ChangeRefusal; readonly problem: string };

/** Consecutive log entries of one term, from `index` to the beginning of the next run. */
export interface TermRun {
  readonly index: LogIndex;
  readonly term: Term;
}

export interface SnapshotMeta {
  readonly index: LogIndex;
  readonly term: Term;
  readonly configuration: Configuration;
}

interface Envelope {
  readonly from: ReplicaId;
  readonly to: ReplicaId;
  /** The sender's term. In a prevote request: the term in which it would campaign. */
  readonly term: Term;
  /** The version of the sender's configuration; 0 if it has none. */
  readonly configurationVersion: number;
}

export type Message =
  /** Append request. `entries` come right after `prevIndex`. */
  | (Envelope & {
      readonly type: 'append';
      readonly prevIndex: LogIndex;
      readonly prevTerm: Term;
      readonly commit: LogIndex;
      readonly entries: readonly Entry[];
    })
  /**
   * If accepted, `index` is the last one known to match. If rejected, `index` is the request's `prevIndex`, and the
   * hint is where to continue.
   */
  | (Envelope & {
      readonly type: 'append_response';
      readonly index: LogIndex;
      readonly reject: boolean;
      readonly hintIndex: LogIndex;
      readonly hintTerm: Term;
    })
  | (Envelope & {
      readonly type: 'heartbeat';
      readonly commit: LogIndex;
      /** The leader offers to quiesce. Only a follower whose log ends at `commit` may agree. */
      readonly quiesce: boolean;
    })
  | (Envelope & {
      readonly type: 'heartbeat_response';
      /** The sender agreed to quiesce, and its clock has stopped. */
      readonly quiesced: boolean;
    })
  | (Envelope & {
      readonly type: 'vote';
      readonly lastIndex: LogIndex;
      readonly lastTerm: Term;
      /** A prevote request only asks whether the voter would vote, and doesn't change the voter's state. */
      readonly pre: boolean;
      /** The leader asked for this campaign, so voters don't refuse because they hear from a leader. */
      readonly transfer: boolean;
    })
  /**
   * `commit` and its term are the voter's. The candidate may have that entry without knowing that it is committed,
   * and it may be the configuration with which votes must be counted.
   */
  | (Envelope & {
      readonly type: 'vote_response';
      readonly pre: boolean;
      readonly granted: boolean;
      readonly commit: LogIndex;
      readonly commitTerm: Term;
    })
  /** A round that confirms the leader for ReadIndex. Only a member whose term is exactly `term` answers. */
  | (Envelope & { readonly type: 'read_round'; readonly round: number })
  /** `promised`: the sender votes for no other replica while a lease may rely on its answer (read-state.ts). */
  | (Envelope & {
      readonly type: 'read_round_response';
      readonly round: number;
      readonly promised: boolean;
    })
  /** A follower asks its leader for a read index. The answer is sent after a round has confirmed it. */
  | (Envelope & { readonly type: 'read_request'; readonly context: number })
  /** `ok` false: refused, because too many reads are waiting. `index` is 0. */
  | (Envelope & {
      readonly type: 'read_answer';
      readonly context: number;
      readonly index: LogIndex;
      readonly ok: boolean;
    })
  /** From the leader to the transferee: campaign now. */
  | (Envelope & { readonly type: 'timeout_now' })
  /** The receiving host passes this to the core once the whole snapshot is on disk and verified. */
  | (Envelope & { readonly type: 'snapshot'; readonly snapshot: SnapshotMeta })
  /**
   * Tells a replica that it was removed from the group, by the configuration version in the envelope. Its term is 0.
   */
  | (Envelope & { readonly type: 'removed' })
  /** The only answer of a suspect replica to its leader, which then has it replaced. */
  | (Envelope & { readonly type: 'suspect' });

export type MessageType = Message['type'];

/**
 * Older entries that the core needs from the log store. The host answers with `onFetched`, in any order, late or
 * never.
 */
export interface FetchRequest {
  readonly id: number;
  /** First index, included. */
  readonly lo: LogIndex;
  /** End, excluded. */
  readonly hi: LogIndex;
  readonly bytesMax: number;
  /** 'apply' for committed entries, else the follower to which they will be sent. */
  readonly purpose: 'apply' | ReplicaId;
}

/** A read that may be served once `index` is applied, or one that can't be confirmed any more and must be repeated. */
export type ReadOutcome =
  | { readonly kind: 'confirmed'; readonly context: number; readonly index: LogIndex }
  | { readonly kind: 'aborted'; readonly context: number; readonly leader: ReplicaId };

export type Role = 'follower' | 'precandidate' | 'candidate' | 'leader';

/**
 * Work that the core hands to the host, in this order: send `messages`; persist `hardState`, `snapshot` and `entries`
 * in one atomic batch (entries replace everything from the first one's index on); once that is durable call
 * `onPersisted(number)`, and only then send `messagesAfterPersist`. Several Readys may wait for the disk, in order.
 * `committed` never has entries that are not persisted locally.
 */
export interface Ready {
  readonly number: ReadyNumber;
  /**
   * Whether there is anything to persist. If not, `onPersisted` may be called at once, after that of earlier Readys.
   */
  readonly mustPersist: boolean;
  readonly hardState: HardState | null;
  readonly entries: readonly Entry[];
  /** A snapshot to install, which is on disk. It replaces the log and the applied state. */
  readonly snapshot: SnapshotMeta | null;
  readonly messages: readonly Message[];
  readonly messagesAfterPersist: readonly Message[];
  /** Entries to apply in order, without gaps. Then the host calls `onApplied(last index)`. */
  readonly committed: readonly Entry[];
  readonly reads: readonly ReadOutcome[];
  readonly fetches: readonly FetchRequest[];
  /** Followers that need a snapshot. The host streams one, then calls `onSnapshotSent`. */
  readonly snapshotsWanted: readonly ReplicaId[];
  /** Above 0: the group has removed this replica with this configuration version. */
  readonly removedFromVersion: number;
  /** Set when role, term or leader changed since the last Ready. */
  readonly roleChange: RoleChange | null;
}

export interface RoleChange {
  readonly role: Role;
  readonly term: Term;
  /** 0 when unknown. */
  readonly leader: ReplicaId;
}

/**
 * 'stranger': the message isn't for this replica, or its sender isn't known. 'removed_replica': the sender was
 * removed from the group. 'malformed': the content is impossible. 'leap': it has a term, version, index or id that no
 * correct peer can have reached by now.
 */
export type StepVerdict = 'taken' | 'stranger' | 'removed_replica' | 'malformed' | 'leap';

export type ProposeResult =
  | { readonly kind: 'appended'; readonly index: LogIndex; readonly term: Term }
  /** The entry was not appended, and never will be. */
  | {
      readonly kind: 'dropped';
      readonly reason: 'not_leader' | 'transferring' | 'overloaded';
      /** 0 when unknown. */
      readonly leader: ReplicaId;
    };

export type ReadResult =
  | { readonly kind: 'accepted' }
  | { readonly kind: 'dropped'; readonly reason: 'not_leader' | 'overloaded'; readonly leader: ReplicaId };

export interface RaftOptions {
  readonly id: ReplicaId;
  /** Base election time-out in ticks. The actual one is drawn from [electionTicks, 2 * electionTicks). */
  readonly electionTicks: number;
  readonly heartbeatTicks: number;
  /** Append messages in flight to one follower. */
  readonly inflightMessagesMax: number;
  /** Bytes of entries in flight to one follower. */
  readonly inflightBytesMax: number;
  /**
   * The same limit for a follower so far behind that its entries have to be fetched. It is lower, because all groups
   * of the follower's node wait for the write of these entries.
   */
  readonly catchUpBytesMax: number;
  /** Bytes of entries in one append message. One entry is always allowed, whatever its size. */
  readonly appendBytesMax: number;
  /** Bytes of the leader's uncommitted entries. Above this `propose` returns 'overloaded'. */
  readonly uncommittedBytesMax: number;
  /** Bytes of recent entries kept in memory for followers that are behind; older ones are fetched. */
  readonly tailBytesMax: number;
  /** Bytes of committed entries handed out in one Ready. */
  readonly committedBytesMax: number;
  /** Reads that wait for the first commit or for a round. Above this `readIndex` returns 'overloaded'. */
  readonly pendingReadsMax: number;
  /**
   * Whether the leader sends a new commit index at once, in an empty append if necessary. If not, it is sent with the
   * next entries or heartbeat: fewer messages per write, but followers apply up to a heartbeat later.
   */
  readonly eagerCommitNews: boolean;
  readonly preVote: boolean;
  readonly checkQuorum: boolean;
  /** After this many idle ticks a leader offers its group to quiesce. 0: never, and offers are refused. */
  readonly quiesceTicks: number;
  /** This replica may have lost entries that it acknowledged, so it never votes, campaigns or acknowledges. */
  readonly suspect: boolean;
  /** Leases for reads (read-state.ts), which need `checkQuorum`. Absent or null: every read needs a round. */
  readonly lease?: LeaseOptions | null;
  /** A learner can become a voter if it is at most this many entries behind. */
  readonly promotionLagMax: number;
  /** Returns a uniform random integer in [0, limit). */
  readonly random: (limit: number) => number;
  readonly configurations: ConfigurationCodec;
  /** Gets all events; null in production. */
  readonly tracer?: RaftTracer | null;
}

/** Times on the host's monotonic clock. */
export interface LeaseOptions {
  /** After a leader's round this replica votes for no other one for this long. */
  readonly promiseMs: number;
  /**
   * After it opened a round a leader may use the lease for this long. Shorter than `promiseMs`, by as much as clocks
   * may drift apart.
   */
  readonly holdMs: number;
  /** The present time. A replica that ran before may have given a promise just before it stopped. */
  readonly startedAtMs: MonoMs;
}

/** The state that recovery found on disk. */
export interface RaftInitial {
  readonly hardState: HardState;
  readonly configuration: Configuration;
  /** The index of the entry with `configuration`, which is committed; 0 for the first configuration. */
  readonly configurationIndex: LogIndex;
  /** Entries up to here are only in the snapshot. 0 for a new group. */
  readonly truncatedIndex: LogIndex;
  readonly truncatedTerm: Term;
  /** At least `truncatedIndex`. */
  readonly lastIndex: LogIndex;
  /** Terms of (truncatedIndex, lastIndex], ascending; empty when there are no entries. */
  readonly termRuns: readonly TermRun[];
  /** The last applied index: at least `truncatedIndex`, at most `hardState.commit` or the snapshot's index. */
  readonly appliedIndex: LogIndex;
}

export interface FollowerStatus {
  readonly id: ReplicaId;
  readonly state: 'probe' | 'replicate' | 'snapshot';
  readonly match: LogIndex;
  readonly next: LogIndex;
  readonly recentlyActive: boolean;
  /** The follower reported that its disk lost data, and waits for its replacement. */
  readonly suspect: boolean;
  /** The configuration version in its last message. */
  readonly configurationVersion: number;
  readonly inflightMessages: number;
  readonly inflightBytes: number;
}

export interface RaftStatus {
  readonly id: ReplicaId;
  readonly role: Role;
  readonly term: Term;
  readonly vote: ReplicaId;
  readonly leader: ReplicaId;
  readonly commit: LogIndex;
  readonly applied: LogIndex;
  readonly persisted: LogIndex;
  readonly firstIndex: LogIndex;
  readonly lastIndex: LogIndex;
  readonly configuration: Configuration;
  readonly transferTarget: ReplicaId;
  readonly uncommittedBytes: number;
  /** Bytes of the entries that are in memory. */
  readonly tailBytes: number;
  readonly followers: readonly FollowerStatus[];
}
