/**
 * The Raft core's data types: entries, messages, configurations, and the Ready that the core hands to its host. Peers
 * are always identified by replica id, never by node id.
 */
import type { LogIndex, MonoMs, NodeId, ReadyNumber, ReplicaId, Term } from '../../foundation/base/index.js';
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

/** The state that must be persisted in addition to the log. A `vote` of 0 means no vote in this term. */
export interface HardState {
  readonly term: Term;
  readonly vote: ReplicaId;
  readonly commit: LogIndex;
}

/** Maps a member to the node that hosts it. The core only stores this mapping with the configuration. */
export interface Home {
  readonly replica: ReplicaId;
  readonly node: NodeId;
}

/**
 * A group's membership. `outgoing` is empty unless the group is in a joint configuration (Raft thesis, section 4.3). A
 * configuration takes effect when its entry is applied. `version` increases with every change.
 */
export interface Configuration {
  readonly version: number;
  /** The highest replica id that the group has ever used. New members get higher ids. */
  readonly highestId: ReplicaId;
  readonly voters: readonly ReplicaId[];
  readonly outgoing: readonly ReplicaId[];
  readonly learners: readonly ReplicaId[];
  /** The `outgoing` voters that become learners when the group leaves the joint configuration. */
  readonly learnersNext: readonly ReplicaId[];
  readonly autoLeave: boolean;
  /** The node of each member, sorted by replica id. */
  readonly homes: readonly Home[];
}

/** Converts between a configuration and the data of its log entry. */
export interface ConfigurationCodec {
  readonly encode: (configuration: Configuration) => Uint8Array;
  readonly decode: (data: Uint8Array) => Configuration;
}

/** A membership change. Each replica may be listed at most once, and unlisted replicas are unaffected. */
export interface MembershipChange {
  /** The configuration version that the change was planned for. The change is rejected if the version differs. */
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
   * A false configuration that this change corrects: other nodes have recorded it for the group, but the group never
   * had it. The new configuration gets a higher version than the false one, and at least the same `highestId`. If this
   * field is set, the lists above may all be empty.
   */
  readonly supersedes?: Pick<Configuration, 'version' | 'highestId'>;
}

export type ChangeRejection =
  | 'not_leader'
  | 'transferring'
  | 'overloaded'
  /** The leader hasn't committed an entry in its own term yet. */
  | 'not_ready'
  /** An earlier change is not complete. */
  | 'change_in_progress'
  | 'version_mismatch'
  /** A learner to be promoted isn't responding or is too far behind. */
  | 'learner_behind'
  | 'invalid';

export type ChangeResult =
  | { readonly kind: 'appended'; readonly index: LogIndex; readonly term: Term }
  /** Nothing was appended. `problem` explains why, in text for an administrator. */
  | { readonly kind: 'rejected'; readonly reason: ChangeRejection; readonly problem: string };

/** Consecutive log entries with the same term, from `index` to the start of the next run. */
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
  /** The sender's term. In a pre-vote request, the term in which the sender would campaign. */
  readonly term: Term;
  /** The version of the sender's configuration; 0 if it has none. */
  readonly configurationVersion: number;
}

export type Message =
  /** AppendEntries request. `entries` start right after `prevIndex`. */
  | (Envelope & {
      readonly type: 'append';
      readonly prevIndex: LogIndex;
      readonly prevTerm: Term;
      readonly commit: LogIndex;
      readonly entries: readonly Entry[];
    })
  /**
   * On success, `index` is the last index known to match. On rejection, `index` is the request's `prevIndex`, and the
   * hint indicates where the leader should retry.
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
      /**
       * The leader offers to quiesce: to stop ticks and heartbeats while the group is idle. Only a follower whose log
       * ends at `commit` may agree.
       */
      readonly quiesce: boolean;
    })
  | (Envelope & {
      readonly type: 'heartbeat_response';
      /** The sender agreed to quiesce and has stopped ticking. */
      readonly quiesced: boolean;
    })
  | (Envelope & {
      readonly type: 'vote';
      readonly lastIndex: LogIndex;
      readonly lastTerm: Term;
      /** Marks a pre-vote request, which only asks whether the vote would be granted and changes no state. */
      readonly pre: boolean;
      /**
       * The campaign is part of a leadership transfer, so voters must consider the request even if they have a live
       * leader.
       */
      readonly transfer: boolean;
    })
  /**
   * `commit` and `commitTerm` identify the voter's last committed entry. The candidate may have that entry without
   * knowing that it is committed, and the entry may contain the configuration under which votes must be counted.
   */
  | (Envelope & {
      readonly type: 'vote_response';
      readonly pre: boolean;
      readonly granted: boolean;
      readonly commit: LogIndex;
      readonly commitTerm: Term;
    })
  /**
   * Confirms leadership for ReadIndex. Only a member whose term equals `term` acknowledges the round. The leader asks
   * for a promise of `promiseMs` (leases.ts), or for none with 0.
   */
  | (Envelope & { readonly type: 'read_round'; readonly round: number; readonly promiseMs: number })
  /** The sender won't elect another leader for `promiseMs`. */
  | (Envelope & { readonly type: 'read_round_response'; readonly round: number; readonly promiseMs: number })
  /** A follower's request for a read index. The leader responds once a quorum has confirmed the index. */
  | (Envelope & { readonly type: 'read_request'; readonly context: number })
  /** If `ok` is false, the request was rejected because too many reads are waiting, and `index` is 0. */
  | (Envelope & {
      readonly type: 'read_reply';
      readonly context: number;
      readonly index: LogIndex;
      readonly ok: boolean;
    })
  /** A follower that has readers asks for a lease. `context` identifies the request. */
  | (Envelope & { readonly type: 'lease_request'; readonly context: number })
  /**
   * For `durationMs`, the leader commits no entry after `index` that the follower hasn't received. 0 is a refusal.
   * `grant` numbers the follower's leases in this term.
   */
  | (Envelope & {
      readonly type: 'lease_grant';
      readonly context: number;
      readonly grant: number;
      readonly durationMs: number;
      readonly index: LogIndex;
    })
  /** The leader asks the follower to return its leases up to `grant`. */
  | (Envelope & { readonly type: 'lease_revoke'; readonly grant: number })
  /** The follower no longer uses the leases up to `grant`. */
  | (Envelope & { readonly type: 'lease_return'; readonly grant: number })
  /** A follower that has readers has the entries up to `index`, though perhaps not on disk. */
  | (Envelope & { readonly type: 'append_receipt'; readonly index: LogIndex })
  /** Tells a lease holder the commit index. It gets no response. */
  | (Envelope & { readonly type: 'commit'; readonly index: LogIndex })
  /** Sent by the leader to make the transferee campaign immediately. */
  | (Envelope & { readonly type: 'timeout_now' })
  /** The receiving host passes this to the core once the whole snapshot is on disk and verified. */
  | (Envelope & { readonly type: 'snapshot'; readonly snapshot: SnapshotMeta })
  /** Notifies a replica that it isn't a member as of the envelope's configuration version. The term is 0. */
  | (Envelope & { readonly type: 'removed' })
  /**
   * The only response from a replica that may have lost or corrupted data. The leader then arranges for the replica to
   * be replaced.
   */
  | (Envelope & { readonly type: 'suspect' });

export type MessageType = Message['type'];

/**
 * A request for older entries from the log store. The host responds by calling `onFetched`. Responses may be reordered,
 * delayed or lost.
 */
export interface FetchRequest {
  readonly id: number;
  /** The first index, inclusive. */
  readonly lo: LogIndex;
  /** The end index, exclusive. */
  readonly hi: LogIndex;
  readonly bytesMax: number;
  /** 'apply' if the entries are needed for the state machine; otherwise the follower that they will be sent to. */
  readonly purpose: 'apply' | ReplicaId;
}

/** A confirmed read can be served once `index` is applied. An aborted read can't be confirmed and must be retried. */
export type ReadOutcome =
  | { readonly kind: 'confirmed'; readonly context: number; readonly index: LogIndex }
  | { readonly kind: 'aborted'; readonly context: number; readonly leader: ReplicaId };

export type Role = 'follower' | 'precandidate' | 'candidate' | 'leader';

/**
 * A batch of work for the host, which must do the following in order:
 *
 * 1. Send `messages`.
 * 2. Persist `hardState`, `promiseMs`, `snapshot` and `entries` in one atomic batch. The entries overwrite the log from
 *    the first entry's index onward.
 * 3. Once the batch is durable, call `onPersisted(number)`.
 * 4. Send `messagesAfterPersist`.
 *
 * Several Readys can be waiting for the disk, and they must complete in order. `committed` only contains entries that
 * are already persisted locally.
 */
export interface Ready {
  readonly number: ReadyNumber;
  /** If false, there is nothing to persist, and `onPersisted` may be called as soon as earlier Readys are durable. */
  readonly mustPersist: boolean;
  readonly hardState: HardState | null;
  /** A new value for `RaftInitial.promiseMs`, or null. */
  readonly promiseMs: number | null;
  readonly entries: readonly Entry[];
  /** A snapshot to install. Its file is already on disk. It replaces the log and the applied state. */
  readonly snapshot: SnapshotMeta | null;
  readonly messages: readonly Message[];
  readonly messagesAfterPersist: readonly Message[];
  /** Consecutive entries to apply in order. The host then calls `onApplied` with the last index. */
  readonly committed: readonly Entry[];
  readonly reads: readonly ReadOutcome[];
  readonly fetches: readonly FetchRequest[];
  /** Followers that need a snapshot. The host streams one, then calls `onSnapshotSent`. */
  readonly snapshotsWanted: readonly ReplicaId[];
  /** The version of the configuration that removed this replica from the group, or 0. */
  readonly removedFromVersion: number;
  /** Set when role, term or leader changed since the last Ready. */
  readonly roleChange: RoleChange | null;
}

export interface RoleChange {
  readonly role: Role;
  readonly term: Term;
  /** The current leader, or 0 if it is unknown. */
  readonly leader: ReplicaId;
}

/**
 * The result of `Raft.step`.
 *
 * - 'taken': the message was processed.
 * - 'unknown_sender': the message is addressed to another replica, or the sender is unknown.
 * - 'removed_replica': the sender was removed from the group.
 * - 'malformed': a correct peer can't have sent this content.
 * - 'leap': a term, version, index or id is higher than a correct peer could have reached by now.
 */
export type StepVerdict = 'taken' | 'unknown_sender' | 'removed_replica' | 'malformed' | 'leap';

export type ProposeResult =
  | { readonly kind: 'appended'; readonly index: LogIndex; readonly term: Term }
  /** The entry was not appended, and never will be. */
  | {
      readonly kind: 'dropped';
      readonly reason: 'not_leader' | 'transferring' | 'overloaded';
      /** The current leader, or 0 if it is unknown. */
      readonly leader: ReplicaId;
    };

export type ReadResult =
  | { readonly kind: 'accepted' }
  | { readonly kind: 'dropped'; readonly reason: 'not_leader' | 'overloaded'; readonly leader: ReplicaId };

export interface RaftOptions {
  readonly id: ReplicaId;
  /** The base election timeout in ticks. The actual timeout is random in [electionTicks, 2 * electionTicks). */
  readonly electionTicks: number;
  readonly heartbeatTicks: number;
  /** The maximum number of append messages in flight to one follower. */
  readonly inflightMessagesMax: number;
  /** The maximum bytes of entries in flight to one follower. */
  readonly inflightBytesMax: number;
  /**
   * Replaces `inflightBytesMax` for a follower so far behind that its entries must be fetched from the log store. It is
   * lower because every group on the follower's node has to wait while these entries are written.
   */
  readonly catchUpBytesMax: number;
  /** The maximum bytes of entries in one append message. A single entry may exceed it. */
  readonly appendBytesMax: number;
  /** The maximum bytes of uncommitted entries on the leader. Above this limit, `propose` returns 'overloaded'. */
  readonly uncommittedBytesMax: number;
  /** The maximum bytes of recent entries to keep in memory for lagging followers. Older entries are fetched. */
  readonly tailBytesMax: number;
  /** The maximum bytes of committed entries in one Ready. */
  readonly committedBytesMax: number;
  /**
   * The maximum number of reads waiting for the leader's first commit or for a read round. Above this limit,
   * `readIndex` returns 'overloaded'.
   */
  readonly pendingReadsMax: number;
  /**
   * If true, the leader sends a new commit index immediately, in an empty append if necessary. If false, the index goes
   * out with the next entries or heartbeat. That saves messages, but followers apply up to one heartbeat later.
   */
  readonly sendCommitEagerly: boolean;
  readonly preVote: boolean;
  readonly checkQuorum: boolean;
  /** The leader offers to quiesce after this many idle ticks. With 0, the replica neither makes nor accepts offers. */
  readonly quiesceTicks: number;
  /** Set if this replica may have lost acknowledged entries. It then never votes, campaigns or acknowledges entries. */
  readonly suspect: boolean;
  /** Without this, the replica makes no promises and holds no leases (leases.ts). It requires `checkQuorum`. */
  readonly lease?: LeaseOptions | null;
  /** A learner can become a voter if it is at most this many entries behind. */
  readonly promotionLagMax: number;
  /** Returns a uniform random integer in [0, limit). */
  readonly random: (limit: number) => number;
  readonly configurations: ConfigurationCodec;
  /** Receives every trace event. Null in production. */
  readonly tracer?: RaftTracer | null;
}

/** The settings for read leases. All times use the host's monotonic clock. */
export interface LeaseOptions {
  /** The longest time for which this replica promises not to elect another leader, and asks others to. An integer. */
  readonly promiseMs: number;
  /** The largest relative difference between the rates of two clocks that leases are safe with. */
  readonly driftRatio: number;
  /** The time at which the replica starts. */
  readonly startedAtMs: MonoMs;
}

/** The state that recovery found on disk. */
export interface RaftInitial {
  readonly hardState: HardState;
  /** The promise record: the longest that a promise from before the restart may still last. The default is 0. */
  readonly promiseMs?: number;
  readonly configuration: Configuration;
  /** The index of the committed entry that contains `configuration`, or 0 for the initial configuration. */
  readonly configurationIndex: LogIndex;
  /** Entries up to this index exist only in the snapshot. 0 for a new group. */
  readonly truncatedIndex: LogIndex;
  readonly truncatedTerm: Term;
  /** The index of the last log entry, or `truncatedIndex` if the log is empty. */
  readonly lastIndex: LogIndex;
  /** Terms of (truncatedIndex, lastIndex], ascending; empty when there are no entries. */
  readonly termRuns: readonly TermRun[];
  /**
   * The last applied index. It is at least `truncatedIndex`. It exceeds `hardState.commit` only if it comes from a
   * checkpoint or snapshot.
   */
  readonly appliedIndex: LogIndex;
}

export interface FollowerStatus {
  readonly id: ReplicaId;
  readonly state: 'probe' | 'replicate' | 'snapshot';
  readonly match: LogIndex;
  readonly next: LogIndex;
  readonly recentlyActive: boolean;
  /** The follower reported that it lost data on disk, and is waiting to be replaced. */
  readonly suspect: boolean;
  /** The configuration version in the follower's last message. */
  readonly configurationVersion: number;
  readonly holdsLease: boolean;
  /** Leases are on, but the follower gets none, because it would slow writes down. */
  readonly isTooSlowForLease: boolean;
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
