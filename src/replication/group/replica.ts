/**
 * One replica of a Raft group. It drives the Raft core and the state machine, and replies to client commands. It
 * knows nothing about keys or memory: `ShardReplica` adds a shard's features through the hooks at the end of the class.
 *
 *   client commands -> batch -> propose ┐                    ┌-> messages to peers, entries to the log
 *   peer messages   -> step ────────────┴-> core -> Ready ───┼-> committed entries -> apply -> replies
 *   ticks ──────────────────────────────────┘                └-> read indexes -> read -> replies
 *
 * A Ready is one batch of the core's output, as in etcd's Raft library. The host calls the methods in the "one turn"
 * section in the order in which they appear. The replica has no timers of its own.
 */
import { acceptsAnyStaleness } from '../../shard/protocol/index.js';
import {
  assert,
  Consistency,
  isError,
  META_GROUP,
  Slab,
  unknownVersionIn,
  type ErrorReason,
  type GroupId,
  type LogIndex,
  type MonoMs,
  type NodeId,
  type ReadyNumber,
  type ReplicaId,
  type Term,
  type ShardMs,
} from '../../foundation/base/index.js';
import type { Logger } from '../../foundation/ports/index.js';
import type {
  ChangeResult,
  Configuration,
  HardState,
  MembershipChange,
  Message,
  Raft,
  Ready,
  RoleChange,
  StepVerdict,
} from '../raft/index.js';
import type { CheckpointMeta, CheckpointPointer } from '../storage/index.js';
import { ApplyBatching } from './apply-batching.js';
import {
  CommandFlag,
  consistencyOf,
  hasFlag,
  NO_QUEUE,
  type CommandSink,
  ReadIndexSource,
} from './commands.js';
import { EntryApplier, Membership } from './entry-applier.js';
import type { HostServices } from './host-services.js';
import { LogClock } from './log-clock.js';
import { LostCommitCheck, LostTailCheck } from './lost-entries.js';
import {
  MachineFailure,
  NO_KEYS,
  NO_SIZE,
  type Halt,
  type Machine,
  type StateReader,
  type StateSize,
} from './machine.js';
import { ReplicaQuiescence } from './quiescence.js';
import { ReadExecutor } from './reads/read-executor.js';
import { ReadIndex } from './reads/read-index.js';
import { isEqualTo, lineOf, ReadQueue } from './reads/read-queue.js';
import type { ReplicaContext } from './replica-context.js';
import { ReplicationLag } from './replication-lag.js';
import { InMemoryCheckpoints } from './snapshots/in-memory-checkpoints.js';
import { ReplicaCheckpoints, type CheckpointLimits } from './snapshots/replica-checkpoints.js';
import { snapshotMessage, type SnapshotOffer, type SnapshotTarget } from './snapshots/snapshot-receiver.js';
import { TailHolds } from './tail-holds.js';
import { ADMIT_ALL, type Admission } from './writes/admission.js';
import type { WriteBatch } from './writes/write-batch.js';
import { Proposals, WriteQueue } from './writes/write-queue.js';

/** A replica's host: the services that the replica's components need, plus callbacks for the replica's events. */
export interface ReplicaHost extends HostServices {
  /** The replica has work for the next turn. */
  markDirty(replica: Replica): void;
  /**
   * Like `markDirty`, but for new writes. They can't be proposed while a log write is in flight, so no turn is
   * scheduled during that time.
   */
  onWriteSubmitted(replica: Replica): void;
  /**
   * The replica has processed a Ready and, if `mustPersist` is set, added its records to the node's next log write.
   * Once the records are durable, the host calls `onPersisted(number)` and sends the messages.
   */
  afterPersist(
    replica: Replica,
    number: ReadyNumber,
    mustPersist: boolean,
    messages: readonly Message[],
  ): void;
  onRoleChange(replica: Replica, change: RoleChange): void;
  /** A new configuration has taken effect on this replica. */
  onConfiguration(replica: Replica): void;
  /** The replica is no longer a member as of this configuration version. */
  onRemoved(replica: Replica, version: number): void;
  /** The replica can no longer be trusted and has stopped. If it was the leader, it has lost that role. */
  onMarkedSuspect(replica: Replica): void;
  /**
   * The state machine threw an exception, so the replica has stopped and must be reloaded. `halt` is null if the
   * exception came from a read.
   */
  onMachineFailed(replica: Replica, halt: Halt | null): void;
  /** The replica is the leader, and one of its followers is suspect and must be replaced. */
  onSuspectFollower(replica: Replica): void;
}

export interface ReplicaOptions {
  readonly group: GroupId;
  readonly id: ReplicaId;
  readonly raft: Raft;
  readonly machine: Machine;
  readonly appliedIndex: LogIndex;
  readonly suspect: string | null;
  /** See `ReplicaContext.halt`. */
  readonly halt?: Halt | null;
  readonly checkpointLimits: CheckpointLimits;
  readonly host: ReplicaHost;
  readonly logger: Logger;
  /** Set if the node runs without fsync, so that a power loss could remove committed entries from a majority. */
  readonly mayLoseCommitted?: boolean;
}

export class Replica implements ReplicaContext, SnapshotTarget {
  readonly group: GroupId;
  readonly id: ReplicaId;
  readonly raft: Raft;
  readonly machine: Machine;
  suspect: string | null;
  halt: Halt | null;
  /** Set if the state machine threw an exception. Closing the state machine may then throw too. */
  hasFailed = false;
  readonly membership: Membership;
  readonly quiescence: ReplicaQuiescence;
  readonly checkpoints: ReplicaCheckpoints;
  readonly admission: Admission = ADMIT_ALL;
  readonly replicationLag = new ReplicationLag();
  protected readonly host: ReplicaHost;
  private readonly logger: Logger;
  readonly logClock: LogClock;
  private readonly reads = new ReadQueue();
  private readonly readIndex: ReadIndex;
  private readonly proposals = new Proposals();
  private readonly tailHolds: TailHolds;
  protected readonly writes: WriteQueue;
  protected readonly applier: EntryApplier;
  private readonly applyBatching: ApplyBatching;
  private readonly lostTailCheck = new LostTailCheck();
  private readonly lostCommitCheck: LostCommitCheck | null;
  /** Set while the replica is scheduled for the host's next turn. */
  isDirty = false;
  /** For the host's `PersistQueue`: the replica's position in the last batch that had one of its Readys. */
  pendingReadyAt = 0;
  /**
   * Allocates memory for small entries from the leader. Each replica has its own allocator. With a shared one, the few
   * entries of an idle group would keep many slabs from being freed. Duplicate appends take space too, so in the worst
   * case each small entry in memory keeps a whole slab alive.
   */
  readonly receivedEntries = new Slab();
  /** Set while a snapshot is replacing the state. No Ready is taken from the core during that time. */
  isInstalling = false;
  snapshotsInstalled = 0;
  private stopped = false;
  /**
   * Hard state that hasn't been written yet. A new commit index alone isn't worth an fsync, so it is written with the
   * next records.
   */
  private unsavedHardState: HardState | null = null;
  /** The fetches that the log store is working on. */
  private readonly fetchIds: number[] = [];
  private wasLeader = false;
  private leadsSinceMs: MonoMs = 0;
  /** For a leader, the last entry of the earlier terms. */
  private inheritedIndex: LogIndex = 0;
  private knownLeader: ReplicaId = 0;

  constructor(
    options: ReplicaOptions,
    readonly reader: StateReader = NO_KEYS,
    readonly size: StateSize = NO_SIZE,
  ) {
    const { host, logger } = options;
    this.group = options.group;
    this.id = options.id;
    this.raft = options.raft;
    this.machine = options.machine;
    this.suspect = options.suspect;
    this.halt = options.halt ?? null;
    this.host = host;
    this.logger = logger;
    this.logClock = new LogClock(host, options.machine, size);
    this.lostCommitCheck = options.mayLoseCommitted === true ? new LostCommitCheck() : null;
    this.membership = new Membership(this, host, () => host.onConfiguration(this));
    const limits = options.checkpointLimits;
    const Checkpoints = limits.inMemoryLogBytes === undefined ? ReplicaCheckpoints : InMemoryCheckpoints;
    this.checkpoints = new Checkpoints(this, host, logger, limits);
    this.tailHolds = new TailHolds(this.raft);
    this.readIndex = new ReadIndex(this, host, this.reads);
    this.writes = new WriteQueue(this, host, this.proposals, this.reads);
    this.applier = new EntryApplier(
      this,
      host,
      {
        proposals: this.proposals,
        reads: new ReadExecutor(this, host, this.reads, this.readIndex, this.writes),
        membership: this.membership,
        checkpoints: this.checkpoints,
        onSkipped: ({ index, term }) => this.onEntrySkipped(index, term),
        onProgress: () => this.onEntriesApplied(),
      },
      options.appliedIndex,
    );
    this.applyBatching = new ApplyBatching(this.raft);
    this.quiescence = new ReplicaQuiescence(this, host, () => this.hasWork);
  }

  // ---- state ---------------------------------------------------------------------------------------------------

  get appliedIndex(): LogIndex {
    return this.applier.appliedIndex;
  }

  /** The state hash at `appliedIndex`, or '' if it is unknown because the next entry is partly applied. */
  get stateHash(): string {
    return this.machine.isPaused ? '' : this.machine.stateHash();
  }

  /** Whether this replica is the leader, and a long entry or read has paused, or a large entry is taking long. */
  get isLeadingLongRequest(): boolean {
    if (this.raft.role !== 'leader') return false;
    return this.machine.isPaused || this.reads.isPaused || this.proposals.isWaitingForLarge(this.host.clock);
  }

  /** Whether this replica is a follower, and a long linearizable read has paused. */
  get isInLongFollowerRead(): boolean {
    return this.reads.pausedQueueId !== NO_QUEUE;
  }

  get configuration(): Configuration {
    return this.raft.configuration;
  }

  get leaderNode(): NodeId {
    const { leader } = this.raft;
    if (leader === 0 || this.stopped) return 0;
    return this.membership.homeOf(leader) || this.host.nodeOf(this.group, leader);
  }

  private get rejectsClients(): boolean {
    return this.stopped || this.halt !== null;
  }

  get serves(): boolean {
    return this.raft.leaderReady && !this.isInstalling && !this.rejectsClients;
  }

  /**
   * Whether the replica is the leader and accepts commands. The commands may have to wait until the leader's first
   * entry is committed (writes/write-queue.ts).
   */
  get accepts(): boolean {
    // `wasLeader` confirms that the log clock, which timestamps commands, has been initialized for this term.
    const leads = this.wasLeader && this.raft.role === 'leader';
    return leads && !this.isInstalling && !this.rejectsClients && this.writes.acceptsMore;
  }

  /** Whether the replica accepts reads that don't require the leader. */
  get servesAnyReads(): boolean {
    return this.suspect === null && !this.isInstalling && !this.rejectsClients;
  }

  /** Whether the replica is a follower that can probably serve a linearizable read sooner than its leader. */
  get servesFollowerReads(): boolean {
    const { raft } = this;
    const follows = raft.role === 'follower' && raft.leader !== 0;
    return follows && this.servesAnyReads && !this.readIndex.isBehind && this.logClock.isFollowerAccurate;
  }

  /** How long a follower's linearizable read waits for entries before it is rejected. */
  get readWaitMsMax(): number {
    return this.readIndex.waitMsMax;
  }

  /** Whether there are commands to propose or reject in the next turn. */
  get hasClientWork(): boolean {
    return this.rejectsClients ? this.writes.hasAny : this.writes.isDue && !this.checkpoints.holdsBackWrites;
  }

  /** Whether there are reads whose read index hasn't been requested yet. */
  get hasOpenReads(): boolean {
    return this.reads.openReadCount > 0;
  }

  /** Whether any work is in progress that should keep the group from quiescing. */
  protected get hasWork(): boolean {
    return (
      this.hasClientWork ||
      this.writes.isPaused ||
      this.writes.waitsForClock ||
      this.reads.hasAny ||
      this.applier.hasEntries ||
      this.isInstalling ||
      !this.checkpoints.isQuiet
    );
  }

  markDirty(): void {
    this.host.markDirty(this);
  }

  /** Like `markDirty`, for the acknowledgments of the disk and of followers. Most of them commit nothing. */
  private markDirtyIfDue(): void {
    if (this.isDirty) return;
    if (this.raft.hasReady() || this.hasClientWork || !this.quiescence.ticking) this.markDirty();
  }

  betweenEntries(run: () => void): void {
    this.applier.betweenEntries(run);
  }

  get knowsLogTime(): boolean {
    return this.wasLeader && this.appliedIndex >= this.inheritedIndex;
  }

  logTimeMs(): ShardMs {
    return this.knowsLogTime ? this.logClock.leaderMs() : this.logClock.followerMs();
  }

  // ---- client commands, submitted between turns ----------------------------------------------------------------

  /**
   * Submits a command that goes through the log: a write, or a read that must see its connection's earlier writes. Of
   * the `flags` (commands.ts), only `afterReads` is used. For `queueId`, see `NO_QUEUE`. A large command (`isLarge`)
   * must not be modified afterward.
   */
  submitWrite(
    command: Uint8Array,
    start: number,
    end: number,
    sink: CommandSink,
    token: number,
    flags = 0,
    queueId = NO_QUEUE,
  ): void {
    const barrier = hasFlag(flags, CommandFlag.afterReads) ? this.reads.barrier : 0;
    this.writes.addWrite(command, start, end, barrier, sink, token, queueId);
    this.host.onWriteSubmitted(this);
  }

  /**
   * Submits a read that bypasses the log. For `flags`, see commands.ts. A follower may reject a linearizable read that has
   * a `queueId` with `NOT_LEADER`, and then rejects the queue's other reads too, in order.
   */
  submitRead(
    command: Uint8Array,
    start: number,
    end: number,
    sink: CommandSink,
    token: number,
    flags = 0,
    queueId = NO_QUEUE,
  ): void {
    const source = acceptsAnyStaleness(command[start] as number)
      ? ReadIndexSource.applied
      : this.readIndex.sourceOf(flags, queueId);
    const needsQuorum = consistencyOf(flags) === Consistency.quorum;
    this.reads.add(command, start, end, sink, token, source, needsQuorum, lineOf(queueId, flags));
    this.markDirty();
  }

  /** Rejects the linearizable reads with this queue ID that this follower hasn't answered, before it returns. */
  withdrawReads(queueId: number): void {
    this.readIndex.withdraw(isEqualTo(queueId));
  }

  /** While writes are paused, they are queued instead of proposed. This includes the leader's internal writes. */
  pauseWrites(isPaused: boolean): void {
    this.writes.isPaused = isPaused;
    if (this.hasClientWork) this.markDirty();
  }

  /** Proposes a membership change if this replica is the leader. See `Raft.proposeChange`. */
  changeMembers(change: MembershipChange): ChangeResult {
    if (this.stopped || this.isInstalling)
      return { kind: 'rejected', reason: 'not_leader', problem: 'the replica is not running' };
    const result = this.raft.proposeChange(change);
    this.markDirty();
    return result;
  }

  // ---- one turn, called by the host ----------------------------------------------------------------------------

  step(message: Message): StepVerdict {
    if (this.stopped) {
      if (this.suspect !== null && message.type === 'heartbeat') this.reportSuspect(message);
      return 'taken';
    }
    if (this.lostCommitCheck?.contradicts(message, this.raft) === true) {
      this.markSuspect('the group lost entries that this replica knows to be committed');
      return 'taken';
    }
    // The leader treats this like a lost message, and sends the entries again after a heartbeat.
    if (message.type === 'append' && this.checkpoints.refusesEntries) return 'taken';
    this.raft.noteTime(this.host.clock.monoMs());
    const verdict = this.raft.step(message);
    if (message.type === 'append') for (const entry of message.entries) this.tailHolds.add(entry);
    this.applyBatching.onMessage(message);
    if (message.type === 'append_response' || message.type === 'append_receipt') this.markDirtyIfDue();
    else this.markDirty();
    if (message.type === 'heartbeat' && this.lostTailCheck.onHeartbeat(message, verdict, this.raft.lastIndex))
      this.markSuspect('the log is missing entries that this replica acknowledged to its leader');
    if (message.type === 'suspect' && verdict === 'taken') this.host.onSuspectFollower(this);
    return verdict;
  }

  /**
   * Processes one tick. If `decide` is false, the election timeout doesn't fire. Returns false if the group is
   * quiesced, in which case the replica needs no ticks until it is woken.
   */
  tick(decide: boolean): boolean {
    if (this.stopped || this.raft.quiesced) return false;
    const nowMs = this.host.clock.monoMs();
    this.raft.noteTime(nowMs);
    this.raft.allowLeases(this.host.usesLeases);
    this.raft.tick(decide);
    if (this.raft.role === 'leader') {
      this.replicationLag.note(this.raft.lastIndex, nowMs);
      this.onLeaderTick(nowMs);
      this.recordLogTime();
      if (this.quiescence.tick()) this.checkpoints.streams.onQuiesced();
    }
    const isApplyBusy = this.applier.hasEntries && !this.mayDelayApply;
    if (!this.hasClientWork && !isApplyBusy) this.onIdleTick();
    this.readIndex.expire();
    this.writes.tick(nowMs);
    this.applyBatching.release();
    if (this.writes.isDue || this.raft.hasReady() || this.applier.hasEntries) this.markDirty();
    return !this.raft.quiesced;
  }

  /** Queues an entry without commands if no other entry will tell the next leader about the log clock's lag. */
  private recordLogTime(): void {
    const isIdle = this.appliedIndex === this.raft.lastIndex && !this.writes.hasAny;
    if (this.logClock.isUnrecorded && isIdle && this.serves) this.writes.seal();
  }

  /** Proposes the submitted commands and returns their size in bytes. Called only while no log write is in flight. */
  propose(): number {
    if (!this.hasClientWork) return 0;
    if (this.rejectsClients) {
      this.rejectUnproposed('UNAVAILABLE');
      return 0;
    }
    this.onProposing();
    const { raft } = this;
    const firstIndex = raft.lastIndex + 1;
    const bytes = this.writes.propose();
    for (let index = firstIndex; index <= raft.lastIndex; index++)
      this.tailHolds.add(raft.recentEntry(index));
    this.checkpoints.onProposed(bytes);
    return bytes;
  }

  /** Requests a read index for the reads that were submitted since the last turn. */
  requestReadIndexes(): void {
    if (!this.hasOpenReads) return;
    if (this.rejectsClients || this.isInstalling) this.readIndex.withdrawAll();
    if (this.rejectsClients) this.reads.rejectUnconfirmed('UNAVAILABLE', 0);
    else if (this.isInstalling) this.reads.rejectUnconfirmed('NOT_LEADER', this.leaderNode);
    else this.readIndex.requestAll();
  }

  get hasReady(): boolean {
    return !this.isInstalling && !this.stopped && this.raft.hasReady();
  }

  /**
   * Processes the core's output: sends messages, adds records to the node's next log write, and queues committed
   * entries to be applied.
   */
  processReady(): void {
    if (this.raft.quiesced && this.writes.waitsForClock) this.raft.wake(false);
    while (this.hasReady) this.handleReady(this.raft.ready());
    if (!this.isInstalling) this.tailHolds.releaseDropped();
  }

  get isNextEntryLarge(): boolean {
    return this.applier.isNextLarge;
  }

  /** Reports that this Ready and all earlier Readys are durable. */
  onPersisted(number: ReadyNumber): void {
    if (this.stopped) return;
    this.raft.onPersisted(number);
    this.markDirtyIfDue();
  }

  /** Applies committed entries and serves reads until `untilMonoMs`. Returns true if work remains for the next turn. */
  applyCommitted(untilMonoMs: MonoMs): boolean {
    if (this.stopped || this.mayDelayApply) return false;
    try {
      const knewLogTime = this.knowsLogTime;
      const hasMore = this.applier.run(untilMonoMs);
      this.readIndex.withdrawLate();
      if (!knewLogTime && this.hasClientWork) this.markDirty();
      this.afterApply();
      return hasMore;
    } catch (error) {
      if (!(error instanceof MachineFailure)) throw error;
      this.onMachineFailure(error);
      return false;
    }
  }

  /**
   * Whether applying can be delayed to form a larger batch (apply-batching.ts). That is true on a follower if no read,
   * proposal or watcher is waiting for the next entries.
   */
  private get mayDelayApply(): boolean {
    return (
      this.raft.role === 'follower' &&
      this.appliedIndex >= this.applyBatching.dueIndex &&
      this.group !== META_GROUP &&
      !this.reads.hasAny &&
      this.proposals.length === 0 &&
      !this.isWatched &&
      !this.machine.isApplying
    );
  }

  private onMachineFailure({ cause, halt }: MachineFailure): void {
    const { host, group, id } = this;
    const unknown = unknownVersionIn(cause);
    if (unknown !== null) {
      // This build doesn't understand the entry, so the node exits without applying any later entry.
      this.stopped = true;
      host.fatal('rejected', `group ${group}, entry ${this.appliedIndex + 1}: ${unknown.message}`, unknown);
      return;
    }
    if (group === META_GROUP) throw cause;
    const error = isError(cause) ? (cause.stack ?? cause.message) : String(cause);
    const what =
      halt === null
        ? 'a read threw an exception; reloading the replica'
        : 'applying an entry threw an exception; halting the replica';
    this.logger.error(what, { group, replica: id, ...halt, error });
    host.observer?.onMachineFailure?.(host.nodeId, group, id, error);
    this.hasFailed = true;
    this.stop();
    host.onMachineFailed(this, halt);
  }

  // ---- Ready ---------------------------------------------------------------------------------------------------

  private handleReady(ready: Ready): void {
    const { host } = this;
    if (ready.snapshot === null) for (const message of ready.messages) host.send(this.group, message);
    if (ready.roleChange !== null) this.onRoleChange(ready.roleChange);
    if (ready.snapshot !== null) {
      this.installSnapshot(ready);
      return;
    }
    this.persist(ready);
    if (ready.committed.length > 0)
      host.observer?.onCommit(host.nodeId, this.group, this.id, this.raft.commit, this.raft.term);
    for (const { id, lo, hi, bytesMax } of ready.fetches) this.fetchEntries(id, lo, hi, bytesMax);
    for (const to of ready.snapshotsWanted) this.checkpoints.streams.streamTo(to);
    this.takeCommitted(ready);
  }

  private persist(ready: Ready): void {
    const { host } = this;
    if (ready.entries.length > 0) {
      host.observer?.onAppend(host.nodeId, this.group, this.id, ready.entries);
      host.store.append(this.group, ready.entries);
    }
    if (ready.promiseMs !== null) host.store.savePromise(this.group, ready.promiseMs);
    if (ready.hardState !== null) this.unsavedHardState = ready.hardState;
    if (ready.mustPersist && this.unsavedHardState !== null) {
      host.store.saveHardState(this.group, this.unsavedHardState);
      this.unsavedHardState = null;
    }
    host.afterPersist(this, ready.number, ready.mustPersist, ready.messagesAfterPersist);
  }

  /** Handles the parts of a Ready other than messages and records. */
  private takeCommitted(ready: Ready): void {
    this.applier.add(ready.committed);
    for (const outcome of ready.reads) this.readIndex.onOutcome(outcome);
    if (ready.removedFromVersion > 0) this.host.onRemoved(this, ready.removedFromVersion);
  }

  /** Reads old entries from the log store for the core, for example for a lagging follower. */
  private fetchEntries(fetchId: number, lo: LogIndex, hi: LogIndex, bytesMax: number): void {
    // The core repeats a fetch after an election timeout, and reading a large entry may take longer than that.
    if (this.fetchIds.includes(fetchId)) return;
    this.fetchIds.push(fetchId);
    this.host.store.fetch(this.group, lo, hi, bytesMax, (error, entries) => {
      this.fetchIds.splice(this.fetchIds.indexOf(fetchId), 1);
      if (this.stopped) return;
      if (error !== null && 'code' in error && error.code === 'CORRUPT_ENTRY') {
        // Old entries are mostly read to rebuild another replica, when the group can least afford to lose this one.
        if (!this.checkpoints.discardCorruptEntry(lo))
          return this.markSuspect(`a log record is corrupt: ${error.message}`);
        this.logger.error('corrupt log records', { error: error.message, isCoveredByCheckpoint: true });
      } else if (error !== null) {
        this.host.fatal('disk', `failed to read the log of group ${this.group}`, error);
        return;
      }
      this.raft.onFetched(fetchId, entries);
      this.markDirty();
    });
  }

  private onRoleChange(change: RoleChange): void {
    const { host } = this;
    this.logger.debug('role changed', { replica: this.id, ...change, lastIndex: this.raft.lastIndex });
    const leads = change.role === 'leader';
    if (leads && !this.wasLeader) this.beginLeadership();
    else if (change.role === 'precandidate') host.metrics.elections('timeout').inc();
    else if (change.role === 'candidate') host.metrics.elections('campaign').inc();
    if (this.wasLeader && !leads) this.endLeadership();
    this.wasLeader = leads;
    this.readIndex.onRoleChange();
    if (change.leader !== 0 && change.leader !== this.knownLeader) {
      host.metrics.leaderChanges.inc();
      this.knownLeader = change.leader;
    }
    host.observer?.onRole(host.nodeId, this.group, this.id, change.role, change.term);
    host.onRoleChange(this, change);
  }

  protected beginLeadership(): void {
    const { host } = this;
    host.metrics.elections('won').inc();
    this.leadsSinceMs = host.clock.monoMs();
    this.inheritedIndex = this.raft.lastIndex - 1;
    this.logClock.restart();
    this.replicationLag.clear();
    this.writes.resetHold();
  }

  protected endLeadership(): void {
    const { clock, metrics } = this.host;
    metrics.leaderTenure.observe((clock.monoMs() - this.leadsSinceMs) / 1000);
    this.rejectUnproposed('NOT_LEADER');
    this.checkpoints.streams.clear();
  }

  /** Rejects the leader-only commands that haven't been appended to the log. */
  protected rejectUnproposed(reason: ErrorReason): void {
    this.writes.reject(reason);
    this.reads.rejectOpenForLeader(reason, this.leaderNode);
  }

  // ---- snapshots -----------------------------------------------------------------------------------------------

  onSnapshotReceived(offer: SnapshotOffer, meta: CheckpointMeta, pointer: CheckpointPointer): void {
    this.checkpoints.onReceived(meta, pointer);
    this.step(snapshotMessage(offer));
  }

  /**
   * Installs a snapshot that the core has accepted. The snapshot replaces first the state and then the log. The rest of
   * the Ready is processed afterward.
   */
  private installSnapshot(ready: Ready): void {
    const { host } = this;
    const { snapshot } = ready;
    assert(snapshot !== null, 'snapshot expected');
    this.isInstalling = true;
    // No reads can be served, because the old state is discarded now and the new state is loaded incrementally.
    this.readIndex.withdrawAll();
    this.reads.rejectUnconfirmed('NOT_LEADER', this.leaderNode);
    this.reads.rejectConfirmed('NOT_LEADER', this.leaderNode);
    this.reader.cancelRead();
    host.largeRequestSlot.release(this.machine);
    this.checkpoints.loadReceived(snapshot, (pointer) => {
      if (this.stopped) return;
      const { index, term } = snapshot;
      // Keep the active configuration. It may be newer than the snapshot's and must never be rolled back.
      host.store.installSnapshot(this.group, { ...snapshot, configuration: this.configuration }, pointer);
      this.applier.reset(index);
      this.halt = null;
      this.onStateReplaced(index, term);
      this.proposals.replyUpTo(index);
      this.snapshotsInstalled++;
      this.logger.info('snapshot installed', { group: this.group, index });
      host.observer?.onSnapshot(host.nodeId, this.group, this.id, index, term, this.machine.stateHash());
      // Outgoing messages carry the snapshot's configuration version, and no peer may rely on that version until it is
      // durable here. All messages therefore wait for the write.
      this.persist({ ...ready, messagesAfterPersist: [...ready.messages, ...ready.messagesAfterPersist] });
      host.whenDurable(() => {
        if (this.stopped) return;
        this.isInstalling = false;
        this.onAvailabilityChange();
        this.takeCommitted(ready);
        host.onConfiguration(this);
        this.markDirty();
      });
    });
  }

  // ---- stopping ------------------------------------------------------------------------------------------------

  /**
   * Marks the replica as suspect because it may have lost acknowledged entries. It stops until the group replaces it.
   * The node's other replicas keep running.
   */
  markSuspect(reason: string): void {
    this.suspect = reason;
    this.host.store.saveSuspect(this.group, reason);
    this.logger.error('replica is suspect and has stopped', { group: this.group, replica: this.id, reason });
    this.stop();
    this.host.onMarkedSuspect(this);
  }

  /**
   * Tells the leader that this replica is suspect and must be replaced. A suspect replica's Raft core no longer runs,
   * so it can't send this response itself.
   */
  private reportSuspect({ from: to, term }: Message): void {
    const configurationVersion = this.configuration.version;
    this.host.send(this.group, { type: 'suspect', from: this.id, to, term, configurationVersion });
  }

  /** Stops the replica when the node shuts down or the replica is removed. Every pending command gets a reply. */
  stop(): void {
    this.rejectUnproposed('UNAVAILABLE');
    this.readIndex.withdrawAll();
    this.reads.rejectUnconfirmed('UNAVAILABLE', 0);
    this.reads.rejectConfirmed('UNAVAILABLE', 0);
    this.proposals.replyToAll('the node is shutting down');
    this.checkpoints.stop();
    this.stopped = true;
    this.applier.stop();
    this.tailHolds.releaseAll();
    this.onAvailabilityChange();
  }

  // ---- hooks, which the meta group doesn't need ----------------------------------------------------------------

  withoutNewerCommands(batch: WriteBatch): WriteBatch {
    return batch;
  }

  /** Whether anyone follows the state's changes, so that entries should be applied without delay. */
  protected get isWatched(): boolean {
    return false;
  }

  protected onLeaderTick(_nowMs: MonoMs): void {}

  /** Called on a tick on which the replica has nothing to propose or apply. */
  protected onIdleTick(): void {}

  /** Called before the queued commands are proposed. */
  protected onProposing(): void {}

  /** Called at the end of every `applyCommitted`, whether or not it applied anything. */
  protected afterApply(): void {}

  /** See `EntryApplierDeps`. */
  protected onEntriesApplied(): void {}

  protected onEntrySkipped(_index: LogIndex, _term: Term): void {}

  /** A snapshot at this entry has replaced the state. */
  protected onStateReplaced(_index: LogIndex, _term: Term): void {}

  /** The replica has stopped, or has finished installing a snapshot. */
  protected onAvailabilityChange(): void {}
}
