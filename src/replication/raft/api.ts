/**
 * The interface of the Raft core. Every method is synchronous and deterministic, and is defined for every input. Create
 * an instance with `createRaft` (raft.ts).
 */
import type { LogIndex, MonoMs, NodeId, ReadyNumber, ReplicaId, Term } from '../../foundation/base/index.js';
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
  /**
   * The replica's role. This and the following properties are cheap to read, so the host can use them on its hot path.
   */
  readonly role: Role;
  readonly term: Term;
  /** The current leader, or 0 if it is unknown. */
  readonly leader: ReplicaId;
  readonly commit: LogIndex;
  readonly lastIndex: LogIndex;
  /** True on a leader that has committed an entry from its own term. Only then may it serve reads. */
  readonly leaderReady: boolean;
  /** True while the leader rejects proposals because a leadership transfer is nearly complete. See `transferLeader`. */
  readonly isTransferring: boolean;
  /** Whether leases are allowed, and this replica has recently had reads. A follower then sends receipts for appends. */
  readonly hasReaders: boolean;
  /** How long the leader took to respond to this replica's last request for a read index or a lease. */
  readonly roundTripMs: number;
  /** Returns null unless the entry is among the recent ones that are kept in memory. */
  recentEntry(index: LogIndex): Entry | null;
  /** Ticks since this replica last received a message from a leader or granted a vote. */
  readonly silentTicks: number;
  /** True if the group is idle and has stopped its logical clock. It needs no ticks until it wakes up. */
  readonly quiesced: boolean;
  /** The active configuration. */
  readonly configuration: Configuration;

  /**
   * Advances the logical clock by one tick. If `decide` is false, time passes but the election timeout doesn't fire.
   * The host passes false to keep a replica from campaigning, because the node's disk is stalled or its clock is wrong.
   */
  tick(decide: boolean): void;
  /** Processes a message from a peer and returns `taken`. Any other result means that the message was dropped. */
  step(message: Message): StepVerdict;
  /** Appends one entry if this replica is the leader. The log keeps a reference to `data` and doesn't copy it. */
  propose(data: Uint8Array): ProposeResult;
  /**
   * Appends a configuration entry if this replica is the leader. The change takes effect when the entry is applied.
   * Only one change can be in progress at a time; a rejection includes the reason.
   */
  proposeChange(change: MembershipChange): ChangeResult;
  /** Decodes a committed configuration entry. Returns null if it isn't newer than the active configuration. */
  targetOf(entry: Entry): Configuration | null;
  /**
   * Activates the configuration that `targetOf` returned for the next entry to apply. Call this after the host has
   * durably stored that configuration, and before calling `onApplied` for the entry.
   */
  applyConfiguration(configuration: Configuration): void;
  /**
   * Requests a read index for a linearizable read. The outcome arrives in a later Ready, tagged with `context`, which
   * the caller must never reuse. A non-leader rejects the request, or forwards it to the leader if `viaLeader` is set.
   *
   * With `mayWait`, a leader that has rounds in flight lets later reads share this read's round. That round starts when
   * the others are confirmed, with the next append or heartbeat, or after `hurryReads`.
   */
  readIndex(context: number, viaLeader?: boolean, mayWait?: boolean): ReadResult;
  /** Ends the wait of the reads that were requested with `mayWait`. */
  hurryReads(): void;
  /**
   * Until the next tick, sends read rounds only to the voter on `node`, as long as that voter responds and forms a
   * quorum with this replica. Pass 0 to send rounds to all voters.
   */
  setNearestNode(node: NodeId): void;
  /**
   * If this replica holds a lease, returns a read index for the reads that arrived before the last `noteTime`. Otherwise
   * returns 0, and the replica tries to get a lease. A follower's index is the end of its log, so it may include entries
   * that will never be committed.
   */
  leaseIndex(): LogIndex;
  /** Sets whether this replica uses leases, which it initially doesn't. The replicas of a group needn't agree. */
  allowLeases(isAllowed: boolean): void;
  /** Sets the host's monotonic time. Call this before `step`, `tick`, `readIndex` and `leaseIndex`. */
  noteTime(nowMs: MonoMs): void;
  /** Changes the option `tailBytesMax`, which limits the bytes of recent entries that are kept in memory. */
  limitTail(bytesMax: number): void;
  /**
   * Starts a leadership transfer to a voter. Returns false if this replica isn't the leader, or if the target is this
   * replica or isn't a voter. The transfer is aborted after one election timeout.
   */
  transferLeader(to: ReplicaId): boolean;
  /** Aborts a leadership transfer. This replica stays leader unless the transferee has already won an election. */
  cancelTransfer(): void;
  /** Steps down without choosing a transferee, so that the group elects a new leader. Does nothing on a non-leader. */
  stepDown(): void;
  /**
   * Starts an election without waiting for the election timeout. Used to elect the first leaders of new groups, and by
   * tests.
   */
  campaign(): void;

  /**
   * Call this after every tick while the host has no work for the group, so that the group eventually quiesces.
   * `isGone` reports whether a replica's node is known to be down. The host wakes the group when that node comes back.
   */
  quiesce(isGone: (id: ReplicaId) => boolean): void;
  /**
   * Wakes the group if it is quiesced. Set `isLeaderLost` if the leader's node is down or has restarted, or if the
   * leader has stepped down.
   */
  wake(isLeaderLost: boolean): void;
  /**
   * Reports that the leader's process has exited. A follower then grants votes immediately, and campaigns after
   * `timeoutTicks` unless another replica campaigns first. A false report is safe: at worst a live leader loses its
   * leadership, which requires that a majority received the same false report.
   */
  loseLeader(timeoutTicks: number): void;

  hasReady(): boolean;
  /** Returns the next batch of work for the host. Call this only if `hasReady()` is true. */
  ready(): Ready;
  /** Reports that this Ready and all earlier Readys are durable. */
  onPersisted(number: ReadyNumber): void;
  onApplied(index: LogIndex): void;
  /** Delivers fetched log entries, starting at the request's `lo`. Pass null if they have since been compacted. */
  onFetched(fetchId: number, entries: readonly Entry[] | null): void;
  /** Reports that the log store has dropped all entries up to `index`, which must not exceed the applied index. */
  onCompacted(index: LogIndex): void;
  /** Reports that a snapshot stream has finished. `ok` means that the receiver has the whole file. */
  onSnapshotSent(to: ReplicaId, index: LogIndex, ok: boolean): void;
  /** Reports that the connection to a replica was lost. The leader probes it again, and a follower aborts its reads. */
  onUnreachable(to: ReplicaId): void;
  /** Returns the term of a log entry or of the truncation point, or 0 if the term is unknown. */
  termAt(index: LogIndex): Term;
  status(): RaftStatus;
}
