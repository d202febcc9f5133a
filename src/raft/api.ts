/** The interface of the consensus core: synchronous, total, deterministic. `createRaft` (raft.ts) creates one. */
import type { LogIndex, MonoMs, NodeId, ReadyNumber, ReplicaId, Term } from '../base/index.js';
import type {
  ChangeResult,
  Configuration,
  MembershipChange,
  Entry,
  Message,
  ProposeResult,
  RaftStatus,
  ReadResult,
  Ready,
  Role,
  StepVerdict,
} from './types.js';

export interface Raft {
  readonly id: ReplicaId;
  /** Cheap getters for the host's hot path. */
  readonly role: Role;
  readonly term: Term;
  /** 0 when unknown. */
  readonly leader: ReplicaId;
  readonly commit: LogIndex;
  readonly lastIndex: LogIndex;
  /** A leader that committed an entry of its own term: it may serve reads. */
  readonly leaderReady: boolean;
  /** The leader refuses proposals because a transfer is nearly complete; ends by itself, see `transferLeader`. */
  readonly isTransferring: boolean;
  /**
   * Until this time, on the host's monotonic clock, no other replica can lead: a read at the present commit index
   * needs no round. 0: no lease.
   */
  readonly leaseUntilMs: MonoMs;
  /** The term in which this replica would answer a read round now; 0 if it would not. */
  readonly witnessTerm: Term;
  /** Ticks since the last message of a leader, or the last vote given. */
  readonly silentTicks: number;
  /** The group is idle and its clock is stopped: no ticks are needed until it wakes. */
  readonly quiesced: boolean;
  /** The configuration in force. */
  readonly configuration: Configuration;

  /** One tick of the group's clock. `decide` false counts time but starts no election (the host has not polled its sockets since the tick fell due). */
  tick(decide: boolean): void;
  /** `taken` if the message was processed. Otherwise it had no effect. */
  step(message: Message): StepVerdict;
  /** Appends one entry when leader. The bytes are kept, not copied. */
  propose(data: Uint8Array): ProposeResult;
  /** Appends a configuration when leader; it takes effect when applied. One at a time, refused clearly otherwise. */
  proposeChange(change: MembershipChange): ChangeResult;
  /** What a committed configuration entry puts in force; null when the configuration in force is as new. */
  targetOf(entry: Entry): Configuration | null;
  /** `targetOf` the entry to be applied next, once its record is durable; before `onApplied` of the entry. */
  applyConfiguration(configuration: Configuration): void;
  /**
   * Asks for a linearizable read point; the outcome with this context comes in a Ready. Contexts are the caller's, never
   * used twice. A replica that does not lead refuses, or asks its leader with `viaLeader`.
   */
  readIndex(context: number, viaLeader?: boolean): ReadResult;
  /** From now on, read rounds go to this node alone wherever its voter and this replica are a quorum. 0: to all voters. */
  setNearestNode(node: NodeId): void;
  /**
   * Whether a read may use the present commit index without a round: the replica `witness` had `term` as its `witnessTerm`
   * after the read arrived, and it and this leader are a quorum.
   */
  isConfirmedBy(witness: ReplicaId, term: Term): boolean;
  /** Sets the host's monotonic time. Must be called before other inputs; only leases need it. */
  noteTime(nowMs: MonoMs): void;
  /** Changes the option `tailBytesMax`. */
  limitTail(bytesMax: number): void;
  /**
   * Transfers leadership to a voter. Returns false when this replica isn't the leader, or the target is no voter or
   * this replica itself. A transfer is given up after one election time-out.
   */
  transferLeader(to: ReplicaId): boolean;
  /**
   * Cancels a transfer that takes too long. The leader goes on, unless the transferee has won an election meanwhile.
   */
  cancelTransfer(): void;
  /**
   * Gives up leadership without a transferee, so that the other replicas elect a leader. Does nothing on other
   * replicas.
   */
  stepDown(): void;
  /** Campaigns at once: for tests, an operator's request, or the start of a sole voter. */
  campaign(): void;

  /**
   * Must be called once after each tick while the host has no work for the group: leads to quiescence. `isGone` tells
   * whether a replica's node is known to be down; the host wakes the group when that ends.
   */
  quiesce(isGone: (id: ReplicaId) => boolean): void;
  /**
   * Ends quiescence, if any. `isLeaderLost`: the leader's node is down or was restarted, or its leadership has ended.
   */
  wake(isLeaderLost: boolean): void;
  /**
   * The leader's process is known to have ended. A follower campaigns after `patienceTicks`, unless another one is
   * faster, and votes for others at once. If the leader is alive after all, it only loses its leadership, and only if
   * a majority was wrong in the same way.
   */
  loseLeader(patienceTicks: number): void;

  hasReady(): boolean;
  /** Returns what is to be done next. Only when `hasReady()`. */
  ready(): Ready;
  /** Everything up to this Ready is durable. */
  onPersisted(number: ReadyNumber): void;
  onApplied(index: LogIndex): void;
  /** Entries from the log, beginning at the request's `lo`; null when they were compacted away meanwhile. */
  onFetched(fetchId: number, entries: readonly Entry[] | null): void;
  /** The log store dropped everything up to `index` (at most applied). */
  onCompacted(index: LogIndex): void;
  /** A snapshot stream ended; `ok` means that the receiver has the whole file. */
  onSnapshotSent(to: ReplicaId, index: LogIndex, ok: boolean): void;
  /** The link to a replica went down: goes back to probing. */
  onUnreachable(to: ReplicaId): void;
  /** Term of a log entry or of the truncation point; 0 when unknown. */
  termAt(index: LogIndex): Term;
  status(): RaftStatus;
}
