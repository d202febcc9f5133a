/** Where reads get their read index (docs/design/reads.md#linearizable-reads). */
import {
  ANY_STALENESS_MS,
  Consistency,
  type Counter,
  type ErrorReason,
  type LogIndex,
  type MonoMs,
  type ShardMs,
} from '../../../foundation/base/index.js';
import type { ReadOutcome } from '../../raft/index.js';
import { consistencyOf, maxStalenessMsOf, NO_QUEUE, ReadIndexSource } from '../commands.js';
import type { HostServices } from '../host-services.js';
import type { ReplicaContext } from '../replica-context.js';
import { UnappliedWrites } from './unapplied-writes.js';
import { isAny, queueIdOf, type ReadBatch, WITHDRAWN, type ReadQueue } from './read-queue.js';

/** How long a stale read waits for the entries up to its read index. This is well below the usual request timeout. */
export const APPLY_WAIT_MS_MAX = 1000;
/** A linearizable read waits at a follower for two round trips to the leader, plus this much. */
const FOLLOWER_WAIT_MS_MIN = 2;

/**
 * Obtains a read index for each batch of reads. The replica must apply the log up to that index before it serves the
 * batch (docs/design/reads.md#linearizable-reads). `ReadIndexSource` lists the possible sources of an index.
 *
 * Bounded-staleness reads use an index that the replica learned earlier. That index's age is measured only on this
 * node's monotonic clock, so no other node's clock has to be trusted. Once the newest index is older than half the
 * read's staleness bound, the replica requests a new index from the leader in the background. A read that allows any
 * staleness needs no index, so it works without a leader.
 *
 * The entries up to a remote leader's index may not arrive in time, because the link is slow or a snapshot replaces
 * them. Reads that are waiting for those entries are rejected after `waitMsMax` or `APPLY_WAIT_MS_MAX`.
 *
 * A lease is checked once, after the reads have arrived. That gives a read index like any other, so it doesn't matter
 * how long the process pauses before it runs the reads.
 */
export class ReadIndex {
  private readonly learned = new FollowerReadIndex();
  private needsRefresh = false;
  /** The id (Raft read context) of the background request for a new index, or 0 if no such request is in flight. */
  private refreshId = 0;
  private refreshedAtMs: MonoMs = 0;
  /** Whether the host is going to call `endWait`, and `onLateCheck`. */
  private isWaiting = false;
  private isCheckScheduled = false;
  /** After reads were withdrawn because the replica was behind, it takes no more until it has applied this index. */
  private resumeIndex: LogIndex = 0;
  readonly unapplied: UnappliedWrites;

  constructor(
    private readonly replica: ReplicaContext,
    private readonly host: HostServices,
    private readonly reads: ReadQueue,
  ) {
    this.unapplied = new UnappliedWrites(replica);
  }

  /** Whether the replica has recently been too far behind its leader to serve reads. */
  get isBehind(): boolean {
    return this.replica.appliedIndex < this.resumeIndex;
  }

  /** How long a follower's linearizable read may take before it is withdrawn, unless it still lacks its read index. */
  get waitMsMax(): number {
    return 2 * this.replica.raft.roundTripMs + FOLLOWER_WAIT_MS_MIN;
  }

  /** Chooses the read index source for a command's flags (see commands.ts). */
  sourceOf(flags: number, queueId: number): ReadIndexSource {
    if (consistencyOf(flags) === Consistency.stale) return this.sourceOfStale(maxStalenessMsOf(flags));
    if (this.replica.raft.role === 'leader') return ReadIndexSource.quorum;
    return queueId === NO_QUEUE ? ReadIndexSource.leader : ReadIndexSource.follower;
  }

  private sourceOfStale(boundMs: number): ReadIndexSource {
    if (boundMs >= ANY_STALENESS_MS) return ReadIndexSource.applied;
    const nowMs = this.host.clock.monoMs();
    const applied = this.learned.applied(this.replica.appliedIndex);
    const ageMs = nowMs - this.learned.confirmed.asOfMs;
    if (ageMs > boundMs) return ReadIndexSource.leaderForStale;
    if (ageMs > boundMs / 2) this.needsRefresh = true;
    return nowMs - applied.asOfMs > boundMs ? ReadIndexSource.learnedNotApplied : ReadIndexSource.learned;
  }

  /** Requests an index for all reads that were submitted since the last turn. */
  requestAll(): void {
    for (let batch = this.reads.takeOpen(); batch !== null; batch = this.reads.takeOpen())
      this.request(batch);
    if (this.needsRefresh) this.refresh();
  }

  private request(batch: ReadBatch): void {
    const { raft } = this.replica;
    const nowMs = this.host.clock.monoMs();
    batch.requestedAtMs = nowMs;
    raft.noteTime(nowMs);
    raft.allowLeases(this.host.usesLeases);
    if (batch.source === ReadIndexSource.applied) {
      batch.index = this.replica.appliedIndex;
      this.confirm(batch);
    } else if (isLearned(batch)) {
      const { learned } = this;
      const { index, asOfMs } =
        batch.source === ReadIndexSource.learned
          ? learned.applied(this.replica.appliedIndex)
          : learned.confirmed;
      batch.index = index;
      batch.asOfMs = asOfMs;
      this.confirm(batch);
    } else if (!this.confirmByLease(batch)) {
      raft.setNearestNode(this.host.nearestNodeOf(this.replica.group));
      const mayWait = raft.role === 'leader' && this.reads.hasRequested;
      const result = raft.readIndex(batch.id, batch.source !== ReadIndexSource.quorum, mayWait);
      if (result.kind === 'accepted') {
        this.reads.addRequested(batch);
        if (mayWait) this.limitWait();
      } else if (batch.source === ReadIndexSource.follower) {
        this.reads.addRequested(batch);
        this.withdrawAll();
      } else if (result.reason === 'overloaded') {
        this.host.metrics.overloaded('reads').inc(batch.count - batch.replied);
        batch.reject('OVERLOADED', this.nodeOf(result.leader));
      } else batch.reject(rejectionOf(batch), this.nodeOf(result.leader));
    }
  }

  /**
   * If the replica holds a lease, confirms the batch and those that were requested before it, so that they keep their
   * order. Returns false if the batch needs a quorum, or has to follow one that does.
   */
  private confirmByLease(batch: ReadBatch): boolean {
    const { reads, host } = this;
    const { source } = batch;
    if (batch.needsQuorum || (source !== ReadIndexSource.quorum && source !== ReadIndexSource.follower))
      return false;
    const index = this.replica.raft.leaseIndex();
    if (index === 0) return false;
    for (
      let next = reads.takeRequestedForLease(source);
      next !== null;
      next = reads.takeRequestedForLease(source)
    )
      this.confirmAt(next, index, host.metrics.leaseReads);
    if (reads.oldestRequested(source) !== null) return false;
    this.confirmAt(batch, index, host.metrics.leaseReads);
    return true;
  }

  /**
   * Reads that arrive while a round is in flight share the next one, so the number of rounds doesn't depend on how many
   * connections the reads come from. The time limit keeps a distant or stalled follower from delaying them further.
   */
  private limitWait(): void {
    if (this.isWaiting) return;
    this.isWaiting = true;
    this.host.afterReadWait(this.endWait);
  }

  private readonly endWait = (): void => {
    this.isWaiting = false;
    if (!this.reads.hasRequested) return;
    const { replica } = this;
    replica.raft.hurryReads();
    if (replica.raft.hasReady()) replica.markDirty();
  };

  /**
   * Returns the log time for this batch's expiration checks. That is normally the current time. For a batch with a
   * learned index, it is the time at which the state was last known to be up to date.
   */
  logTimeMsOf(batch: ReadBatch): ShardMs {
    const { replica } = this;
    if (!isLearned(batch)) return replica.logTimeMs();
    return replica.logClock.followerMs(this.host.clock.monoMs() - batch.asOfMs);
  }

  onOutcome(outcome: ReadOutcome): void {
    const { appliedIndex } = this.replica;
    if (outcome.context === this.refreshId) {
      this.refreshId = 0;
      if (outcome.kind === 'confirmed') this.learned.learn(outcome.index, this.refreshedAtMs, appliedIndex);
      return;
    }
    const batch = this.reads.takeRequested(outcome.context);
    if (batch === null) return;
    if (outcome.kind === 'aborted') {
      if (batch.source !== ReadIndexSource.follower)
        return batch.reject(rejectionOf(batch), this.nodeOf(outcome.leader));
      this.reads.addRequested(batch);
      return this.withdrawAll();
    }
    const { metrics, clock } = this.host;
    this.learned.learn(outcome.index, batch.requestedAtMs, appliedIndex);
    this.confirmAt(batch, outcome.index, metrics.reads(batch.source));
    if (batch.source === ReadIndexSource.quorum) metrics.readIndex.inc(batch.count);
    metrics.readIndexLatency.observe((clock.monoMs() - batch.requestedAtMs) / 1000);
  }

  /** Called on every tick. Rejects the reads that have waited too long for entries from a remote leader. */
  expire(): void {
    if (!this.reads.hasAny) return;
    const requestedBeforeMs = this.host.clock.monoMs() - APPLY_WAIT_MS_MAX;
    for (;;) {
      const batch = this.reads.takeStuck(requestedBeforeMs, this.replica.appliedIndex);
      if (batch === null) return;
      batch.reject(rejectionOf(batch), this.nodeOf(this.replica.raft.leader));
    }
  }

  /** Withdraws the follower's reads whose queue ID passes the test. See `ReadQueue.withdraw`. */
  withdraw(test: (queueId: number) => boolean): void {
    const { replica, reads } = this;
    if (!reads.hasAny) return;
    reads.withdraw(test, replica.leaderNode, this.cancelPaused);
    replica.markDirty();
  }

  withdrawAll(): void {
    this.withdraw(isAny);
  }

  /** The entries that the follower's reads are waiting for may never be committed now. */
  onRoleChange(): void {
    this.resumeIndex = 0;
    this.withdrawAll();
  }

  private readonly cancelPaused = (): void => this.replica.reader.cancelRead();

  /**
   * Called after the reads that could run have run. Withdraws the follower's reads whose entries are late, or that are
   * held up by another client's long read.
   */
  withdrawLate(): void {
    const { replica, host, unapplied, reads } = this;
    let late: Set<number> | null = null;
    let nextDueMs = Infinity;
    for (const batch of reads.confirmedBatches) {
      const needsEntry = batch.index > replica.appliedIndex || replica.machine.isPaused;
      if (batch.source !== ReadIndexSource.follower || !(needsEntry || reads.isPaused)) continue;
      const leftMs = batch.requestedAtMs + this.waitMsMax - host.clock.monoMs();
      if (leftMs > 0) {
        nextDueMs = Math.min(nextDueMs, leftMs);
        continue;
      }
      for (let i = batch.replied; i < batch.count; i++) {
        const queueId = queueIdOf(batch.lines[i] as number);
        if (batch.sinks[i] !== WITHDRAWN && queueId !== reads.pausedQueueId)
          (late ??= new Set()).add(queueId);
      }
      if (!needsEntry) continue;
      unapplied.examineUpTo(batch.readIndex);
      if (unapplied.mayChangeAll) this.resumeIndex = Math.max(this.resumeIndex, batch.readIndex);
    }
    if (late !== null) this.withdraw(late.has.bind(late));
    if (nextDueMs === Infinity || this.isCheckScheduled) return;
    this.isCheckScheduled = true;
    host.after(Math.ceil(nextDueMs), this.onLateCheck);
  }

  /** The check itself runs in a turn, after the messages that have arrived meanwhile. */
  private readonly onLateCheck = (): void => {
    this.isCheckScheduled = false;
    if (this.reads.confirmedBatches.length > 0) this.replica.markDirty();
  };

  private confirmAt(batch: ReadBatch, index: LogIndex, counter: Counter): void {
    const { leaseReads, followerReads } = this.host.metrics;
    if (batch.source === ReadIndexSource.follower)
      batch.answered = counter === leaseReads ? followerReads.byLease : followerReads.byReadIndex;
    batch.readIndex = index;
    batch.index = batch.source === ReadIndexSource.follower ? this.replica.appliedIndex : index;
    this.reads.addConfirmed(batch);
    counter.inc(batch.count);
  }

  private confirm(batch: ReadBatch): void {
    this.confirmAt(batch, batch.index, this.host.metrics.reads(batch.source));
  }

  private refresh(): void {
    this.needsRefresh = false;
    if (this.refreshId !== 0) return;
    const id = this.reads.nextId();
    if (this.replica.raft.readIndex(id, true).kind !== 'accepted') return;
    this.refreshId = id;
    this.refreshedAtMs = this.host.clock.monoMs();
  }

  private nodeOf(leader: number): number {
    return leader === 0 ? 0 : this.host.nodeOf(this.replica.group, leader);
  }
}

/** Whether the batch uses an index that the replica learned earlier. */
function isLearned({ source }: ReadBatch): boolean {
  return source === ReadIndexSource.learned || source === ReadIndexSource.learnedNotApplied;
}

/** Returns the error for a batch that couldn't get a read index. */
function rejectionOf({ source }: ReadBatch): ErrorReason {
  const isStale = source === ReadIndexSource.leaderForStale || source === ReadIndexSource.learnedNotApplied;
  return isStale ? 'TOO_STALE' : 'NOT_LEADER';
}

export interface IndexAt {
  readonly index: LogIndex;
  /** When the index was requested from the leader. */
  readonly asOfMs: MonoMs;
}

const NEVER: IndexAt = { index: 0, asOfMs: -Infinity };

/**
 * The commit indexes that a replica has learned from its leader, each with the time of the request
 * (docs/design/reads.md#stale-reads). Such an index covers every write that was acknowledged before the request, so a state
 * that has applied it is up to date as of that time.
 *
 * The newest index may not be applied yet, and never will be if its entries don't arrive. `newestApplied` therefore
 * tracks the newest learned index that has been applied. `next` lies between `newestApplied` and `newest`, and stays
 * fixed until it is applied. Without `next`, `newest` could always be replaced before it is applied, and
 * `newestApplied` would never advance.
 */
export class FollowerReadIndex {
  private newestApplied: IndexAt = NEVER;
  /**
   * The next index to become `newestApplied`. It is the same object as `newestApplied` if every learned index has been
   * applied.
   */
  private next: IndexAt = NEVER;
  private newest: IndexAt = NEVER;

  learn(index: LogIndex, asOfMs: MonoMs, appliedIndex: LogIndex): void {
    if (asOfMs <= this.newest.asOfMs) return;
    const applied = this.applied(appliedIndex);
    this.newest = { index, asOfMs };
    if (this.next === applied) this.next = this.newest;
  }

  /** Returns the newest learned index that has been applied. */
  applied(appliedIndex: LogIndex): IndexAt {
    if (this.newest.index <= appliedIndex) {
      this.newestApplied = this.newest;
      this.next = this.newest;
    } else if (this.next.index <= appliedIndex) {
      this.newestApplied = this.next;
      this.next = this.newest;
    }
    return this.newestApplied;
  }

  /** The newest index, applied or not. */
  get confirmed(): IndexAt {
    return this.newest;
  }
}
