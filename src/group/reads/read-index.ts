/**
 * Gets a read index for each batch of reads: the log index up to which the replica must have applied before
 * it may answer them (docs/decisions/0007-reads.md). `ReadIndexSource` lists where an index can come from.
 *
 * Reads with a bound on their staleness use an index that the replica learned before. The age of that index
 * is measured with this node's monotonic clock alone, so no other node's clock has to be trusted. Once the
 * newest index is older than half of the bound, the replica asks the leader for another one, and answers
 * without waiting for it. A read that takes any age needs no index, and so no leader.
 *
 * The entries up to an index of a remote leader may not arrive: the link is slow, or a snapshot takes their
 * place. Reads that wait for them are refused after `APPLY_WAIT_MS_MAX`.
 *
 * A lease is checked again after the state was read (`isLeaseValid`): the process may have been stopped in
 * between. What happens after that check does no harm, since the answer was true at the time of the check.
 */
import {
  ANY_STALENESS_MS,
  Consistency,
  type ErrorReason,
  type MonoMs,
  type WallMs,
} from '../../base/index.js';
import type { ReadOutcome } from '../../raft/index.js';
import { consistencyOf, maxStalenessMsOf } from '../command-flags.js';
import type { HostServices } from '../host-services.js';
import type { ReplicaContext } from '../replica-context.js';
import { FollowerReadIndex } from './follower-read-index.js';
import { ReadIndexSource, type ReadBatch, type ReadQueue } from './read-queue.js';

/** How long a read waits for the entries up to its index; well within the usual time-out of a request. */
export const APPLY_WAIT_MS_MAX = 1000;

export class ReadIndex {
  private readonly learned = new FollowerReadIndex();
  private needsRefresh = false;
  /** Context of the request under way that no read waits for; 0: none. */
  private refreshId = 0;
  private refreshedAtMs: MonoMs = 0;

  constructor(
    private readonly replica: ReplicaContext,
    private readonly host: HostServices,
    private readonly reads: ReadQueue,
    private readonly usesLeases: boolean,
  ) {}

  /** `flags`: of command-flags.ts. */
  sourceOf(flags: number): ReadIndexSource {
    switch (consistencyOf(flags)) {
      case Consistency.quorum:
        return ReadIndexSource.quorum;
      case Consistency.linearizable:
      case Consistency.lease:
        return this.usesLeases ? ReadIndexSource.lease : ReadIndexSource.quorum;
      case Consistency.follower:
        return ReadIndexSource.leader;
      case Consistency.stale:
        return this.sourceOfStale(maxStalenessMsOf(flags));
    }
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
    if (this.usesLeases) raft.noteTime(nowMs);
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
    } else if (batch.source === ReadIndexSource.lease && nowMs < raft.leaseUntilMs) {
      batch.index = raft.commit;
      batch.term = raft.term;
      this.confirm(batch);
    } else {
      if (batch.source === ReadIndexSource.lease) batch.source = ReadIndexSource.quorum;
      const result = raft.readIndex(batch.id, batch.source !== ReadIndexSource.quorum);
      if (result.kind === 'accepted') this.reads.addRequested(batch);
      else if (result.reason === 'overloaded') {
        this.host.metrics.overloaded('reads').inc(batch.count - batch.answered);
        batch.refuse('OVERLOADED', this.nodeOf(result.leader));
      } else batch.refuse(refusalOf(batch), this.nodeOf(result.leader));
    }
  }

  /**
   * The wall clock by which the items that the batch reads are judged: now, or when their state was up to
   * date.
   */
  wallMsOf(batch: ReadBatch): WallMs {
    const { host } = this;
    const ageMs = isLearned(batch) ? host.clock.monoMs() - batch.asOfMs : 0;
    return Math.floor(host.trustedWallMs() - ageMs);
  }

  /** Whether the lease under which the batch was confirmed still holds. */
  isLeaseValid(batch: ReadBatch, nowMs: MonoMs): boolean {
    const { raft } = this.replica;
    return batch.term === raft.term && nowMs < raft.leaseUntilMs;
  }

  /**
   * The batch was confirmed under a lease, and can't be answered under it: a quorum is asked for what is left
   * of it.
   */
  requestFromQuorum(batch: ReadBatch): void {
    batch.source = ReadIndexSource.quorum;
    this.request(batch);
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
      batch.refuse(refusalOf(batch), this.nodeOf(outcome.leader));
      return;
    }
    batch.index = outcome.index;
    this.learned.learn(outcome.index, batch.requestedAtMs, appliedIndex);
    this.confirm(batch);
    const { metrics, clock } = this.host;
    if (batch.source === ReadIndexSource.quorum) metrics.readIndex.inc(batch.count);
    metrics.readIndexLatency.observe((clock.monoMs() - batch.requestedAtMs) / 1000);
  }

  /**
   * Once a tick: refuses the reads that have waited too long for the entries up to a remote leader's index.
   */
  expire(): void {
    const requestedBeforeMs = this.host.clock.monoMs() - APPLY_WAIT_MS_MAX;
    for (;;) {
      const batch = this.reads.takeStuck(requestedBeforeMs, this.replica.appliedIndex);
      if (batch === null) return;
      batch.refuse(refusalOf(batch), this.nodeOf(this.replica.raft.leader));
    }
  }

  private confirm(batch: ReadBatch): void {
    this.reads.addConfirmed(batch);
    this.host.metrics.reads(batch.source).inc(batch.count);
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

/** Whether the batch uses an index that the replica learned before. */
export function isLearned({ source }: ReadBatch): boolean {
  return source === ReadIndexSource.learned || source === ReadIndexSource.learnedNotApplied;
}

/** The error for a batch that got no index. */
function refusalOf({ source }: ReadBatch): ErrorReason {
  const isStale = source === ReadIndexSource.leaderForStale || source === ReadIndexSource.learnedNotApplied;
  return isStale ? 'TOO_STALE' : 'NOT_LEADER';
}
