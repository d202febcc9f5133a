/**
 * The reads of a replica (docs/decisions/0007-reads.md). `ReadQueue` batches them, `ReadIndex` gets an index for
 * each batch, and `ReadExecutor` runs a batch once its index is applied.
 */
import {
  ANY_STALENESS_MS,
  ByteWriter,
  Consistency,
  entryStampMs,
  keepShape,
  type ErrorReason,
  type LogIndex,
  type MonoMs,
  type NodeId,
  type Term,
  type WallMs,
} from '../base/index.js';
import { isLockedResult, type ReadStatus } from '../kv/index.js';
import type { Entry, ReadOutcome } from '../raft/index.js';
import {
  answerInternalError,
  isRefusalFor,
  consistencyOf,
  maxStalenessMsOf,
  ReadIndexSource,
  type CommandSink,
} from './commands.js';
import type { HostServices } from './host-services.js';
import { aheadOfMostClocks } from './log-clock.js';
import { MachineFailure } from './machine.js';
import type { ReplicaContext } from './replica-context.js';

// ---- read queue -------------------------------------------------------------------------------------------------
//
// The reads of one replica that are not answered yet, in batches. Reads of one turn that get their read index
// from the same source share a batch.
//
//   open       collects the reads of this turn
//   requested  waits for its read index
//   confirmed  has its read index, and runs once the replica has applied the log up to it
//
// A read may see an item that has expired by the clock, but not yet by the time of the log. The leader then
// proposes a time entry, which has no commands and only advances the log's time, and the read waits for it.

const SOURCES: readonly ReadIndexSource[] = [
  ReadIndexSource.quorum,
  ReadIndexSource.lease,
  ReadIndexSource.leader,
  ReadIndexSource.leaderForStale,
  ReadIndexSource.learned,
  ReadIndexSource.learnedNotApplied,
  ReadIndexSource.applied,
];

/** Whether the index came from a leader on another node: the entries up to it may arrive late, or never. */
function isFromRemoteLeader(source: ReadIndexSource): boolean {
  return (
    source === ReadIndexSource.leader ||
    source === ReadIndexSource.leaderForStale ||
    source === ReadIndexSource.learnedNotApplied
  );
}

/** V8 allocates a buffer of this size on its heap, which is far cheaper than a larger one. */
const BATCH_BYTES_MIN = 64;
const BATCH_BYTES_RESERVED_MAX = 32 * 1024;

export class ReadBatch {
  readonly commands: ByteWriter;
  readonly ends: number[] = [];
  readonly sinks: CommandSink[] = [];
  readonly tokens: number[] = [];
  /** The read index, once the batch is confirmed. */
  index: LogIndex = 0;
  requestedAtMs: MonoMs = -Infinity;
  /** With a lease: the term in which the leader holds it. */
  term: Term = 0;
  /** With a learned index: the state that the reads see is not older than this. */
  asOfMs: MonoMs = -Infinity;
  /** Every read came with a witness that makes a round unnecessary (`Raft.isConfirmedBy`). */
  isWitnessed = false;
  /** The reads of this batch wait for a time entry. Later reads of their connections wait behind them. */
  isTimeRead = false;
  /** For time reads: the log time that they wait for. */
  awaitedMs = 0;
  /** How many of its reads are answered. A batch with large results runs over several turns. */
  answered = 0;
  /** Its next read is long, and has paused. The batch stays the first to run. */
  isPaused = false;
  /** If not 0, the reads run as of this stamp, right before the entry that has it (`ReadExecutor.runBefore`). */
  stampMs = 0;

  constructor(
    readonly id: number,
    public source: ReadIndexSource = ReadIndexSource.quorum,
    expectedBytes = 0,
  ) {
    this.commands = new ByteWriter(
      Math.max(BATCH_BYTES_MIN, Math.min(BATCH_BYTES_RESERVED_MAX, expectedBytes)),
    );
  }

  get count(): number {
    return this.ends.length;
  }

  add(command: Uint8Array, start: number, end: number, sink: CommandSink, token: number): void {
    this.commands.bytes(command, start, end);
    this.ends.push(this.commands.length);
    this.sinks.push(sink);
    this.tokens.push(token);
  }

  /** Whether an unanswered read of this sink is in the batch. */
  hasSink(sink: CommandSink): boolean {
    return this.sinks.indexOf(sink, this.answered) >= 0;
  }

  startOf(position: number): number {
    return position === 0 ? 0 : (this.ends[position - 1] as number);
  }

  /** The read at this position threw. It gets an error, and the reads after it may go to another replica. */
  fail(position: number, cause: unknown): MachineFailure {
    this.answered = position + 1;
    answerInternalError(this.sinks[position] as CommandSink, this.tokens[position] as number);
    this.refuse('UNAVAILABLE', 0);
    return new MachineFailure(cause, null);
  }

  refuse(reason: ErrorReason, leaderNode: NodeId): void {
    for (let i = this.answered; i < this.count; i++) {
      (this.sinks[i] as CommandSink).onRefused(
        this.tokens[i] as number,
        reason,
        leaderNode,
        this.commands.buffer,
        this.startOf(i),
        this.ends[i] as number,
      );
    }
  }
}

keepShape(new ReadBatch(0));

export class ReadQueue {
  /** By source. */
  private readonly open: (ReadBatch | null)[] = SOURCES.map(() => null);
  private lastId = 0;
  private lastBatchBytes = 0;
  private readonly requested = new Map<number, ReadBatch>();
  /** By read index, and by id where that is the same. */
  private confirmed: ReadBatch[] = [];
  /** Reads in open batches. */
  openReadCount = 0;

  get hasAny(): boolean {
    return this.openReadCount > 0 || this.requested.size > 0 || this.confirmed.length > 0;
  }

  /**
   * The newest batch. A write that must not overtake the reads before it waits until all batches up to this
   * id are answered.
   */
  get barrier(): number {
    return this.lastId;
  }

  add(
    command: Uint8Array,
    start: number,
    end: number,
    sink: CommandSink,
    token: number,
    source: ReadIndexSource = ReadIndexSource.quorum,
    isWitnessed = false,
  ): void {
    const batch = (this.open[source] ??= new ReadBatch(this.nextId(), source, 2 * this.lastBatchBytes));
    batch.isWitnessed = isWitnessed && (batch.isWitnessed || batch.count === 0);
    batch.add(command, start, end, sink, token);
    this.openReadCount++;
  }

  /** An id that was never used before. */
  nextId(): number {
    return ++this.lastId;
  }

  /** The next batch that needs a read index; null when there is none. */
  takeOpen(): ReadBatch | null {
    if (this.openReadCount === 0) return null;
    for (const source of SOURCES) {
      const batch = this.takeOpenFrom(source);
      if (batch !== null) return batch;
    }
    return null;
  }

  private takeOpenFrom(source: ReadIndexSource): ReadBatch | null {
    const batch = this.open[source] ?? null;
    if (batch === null) return null;
    this.open[source] = null;
    this.openReadCount -= batch.count;
    this.lastBatchBytes = batch.commands.length;
    return batch;
  }

  addRequested(batch: ReadBatch): void {
    this.requested.set(batch.id, batch);
  }

  takeRequested(id: number): ReadBatch | null {
    const batch = this.requested.get(id) ?? null;
    this.requested.delete(id);
    return batch;
  }

  /** `batch.index` is set: the batch may run once that is applied. */
  addConfirmed(batch: ReadBatch): void {
    let at = this.confirmed.length;
    while (at > 0 && isBefore(batch, this.confirmed[at - 1] as ReadBatch)) at--;
    if (at === this.confirmed.length) this.confirmed.push(batch);
    else this.confirmed.splice(at, 0, batch);
  }

  /** The batch could not be run to its end in this turn. It is the first to continue. */
  putBack(batch: ReadBatch): void {
    this.confirmed.unshift(batch);
  }

  /** Whether earlier reads of the same sinks still wait for a quorum. */
  isAheadOfRequested(batch: ReadBatch): boolean {
    if (this.requested.size === 0) return false;
    for (const other of this.requested.values()) if (mustFollow(batch, other)) return true;
    return false;
  }

  /** Whether running the batch now would overtake earlier reads of the same sinks. */
  wouldOvertake(batch: ReadBatch): boolean {
    for (const other of this.confirmed) if (mustFollow(batch, other)) return true;
    return this.isAheadOfRequested(batch);
  }

  /** Whether a read of this sink waits for its time entry to be applied. */
  hasTimeReadOf(sink: CommandSink): boolean {
    for (const batch of this.confirmed) if (batch.isTimeRead && batch.hasSink(sink)) return true;
    return false;
  }

  /** Whether a read has paused. */
  get isPaused(): boolean {
    return this.confirmed[0]?.isPaused === true;
  }

  /** Whether the index of the next batch is applied, and its id is at most `barrier`. */
  isRunnable(applied: LogIndex, barrier = Infinity): boolean {
    const first = this.confirmed[0];
    return first !== undefined && first.index <= applied && first.id <= barrier;
  }

  /** The next batch whose index is applied, or null. */
  takeRunnable(applied: LogIndex): ReadBatch | null {
    const first = this.confirmed[0];
    if (first === undefined || first.index > applied) return null;
    this.confirmed.shift();
    return first;
  }

  /**
   * Takes out a batch that has waited since before `requestedBeforeMs` for entries up to an index of a remote
   * leader. Returns null when there is none.
   */
  takeStuck(requestedBeforeMs: MonoMs, applied: LogIndex): ReadBatch | null {
    const at = this.confirmed.findIndex(
      (batch) =>
        batch.requestedAtMs < requestedBeforeMs && batch.index > applied && isFromRemoteLeader(batch.source),
    );
    return at < 0 ? null : (this.confirmed.splice(at, 1)[0] as ReadBatch);
  }

  /**
   * Takes out a batch of time reads that the entry at `index` must not overtake: its id is at most `barrier`.
   * The time entry for which it waits is this entry or a later one, so the two would wait for each other. The
   * caller answers the reads as of the time stamp of the entry at `index`. Returns null when there is none.
   */
  takeTimeReadUpTo(barrier: number, index: LogIndex): ReadBatch | null {
    const at = this.confirmed.findIndex((batch) => batch.id <= barrier && batch.index >= index);
    return at < 0 ? null : (this.confirmed.splice(at, 1)[0] as ReadBatch);
  }

  /** Whether a batch up to this id has unanswered reads. */
  hasAnyUpTo(barrier: number): boolean {
    if (barrier === 0) return false;
    for (const batch of this.open) if (batch !== null && batch.id <= barrier) return true;
    for (const id of this.requested.keys()) if (id <= barrier) return true;
    for (const batch of this.confirmed) if (batch.id <= barrier) return true;
    return false;
  }

  /** Refuses all reads that have no read index yet. */
  refuseUnconfirmed(reason: ErrorReason, leaderNode: NodeId): void {
    const batches = [...this.requested.values()];
    this.requested.clear();
    for (let batch = this.takeOpen(); batch !== null; batch = this.takeOpen()) batches.push(batch);
    for (const batch of batches) batch.refuse(reason, leaderNode);
  }

  /** Refuses the reads in open batches that only a leader may answer. */
  refuseOpenForLeader(reason: ErrorReason, leaderNode: NodeId): void {
    this.takeOpenFrom(ReadIndexSource.quorum)?.refuse(reason, leaderNode);
    this.takeOpenFrom(ReadIndexSource.lease)?.refuse(reason, leaderNode);
  }

  refuseConfirmed(reason: ErrorReason, leaderNode: NodeId): void {
    const batches = this.confirmed;
    this.confirmed = [];
    for (const batch of batches) batch.refuse(reason, leaderNode);
  }
}

/** Whether `other` is an earlier batch that a quorum has to confirm, or has confirmed, and the two share a sink. */
function mustFollow(batch: ReadBatch, other: ReadBatch): boolean {
  if (other.id >= batch.id || other.source !== ReadIndexSource.quorum || other.isTimeRead) return false;
  return [...new Set(other.sinks)].some((sink) => batch.hasSink(sink));
}

function isBefore(a: ReadBatch, b: ReadBatch): boolean {
  if (b.isPaused || b.stampMs !== 0) return false;
  return a.index < b.index || (a.index === b.index && a.id < b.id);
}

/** How long a read waits for the entries up to its index; well within the usual time-out of a request. */
export const APPLY_WAIT_MS_MAX = 1000;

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

  /** `flags`: of commands.ts. */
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
      if (batch.isWitnessed && !this.reads.isAheadOfRequested(batch)) {
        batch.index = raft.commit;
        this.host.metrics.witnessedReads.inc(batch.count);
        return this.confirm(batch);
      }
      raft.setNearestNode(this.host.nearestNode);
      const result = raft.readIndex(batch.id, batch.source !== ReadIndexSource.quorum);
      if (result.kind === 'accepted') this.reads.addRequested(batch);
      else if (result.reason === 'overloaded') {
        this.host.metrics.overloaded('reads').inc(batch.count - batch.answered);
        batch.refuse('OVERLOADED', this.nodeOf(result.leader));
      } else batch.refuse(refusalOf(batch), this.nodeOf(result.leader));
    }
  }

  /** The wall clock by which the items that the batch reads are judged: now, or when their state was up to date. */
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
   * Whether a confirmed batch has to ask a quorum again to stay behind earlier reads. Only leases cause that: a batch
   * that loses its lease gets a new index, after later batches got theirs.
   */
  isOutOfOrder(batch: ReadBatch): boolean {
    if (!this.usesLeases || batch.isPaused || batch.isTimeRead || batch.stampMs !== 0) return false;
    const isAtLeader = batch.source === ReadIndexSource.lease || batch.source === ReadIndexSource.quorum;
    return isAtLeader && this.reads.wouldOvertake(batch);
  }

  /** The batch has lost its lease or is out of order: a quorum is asked for what is left of it. */
  requestFromQuorum(batch: ReadBatch): void {
    batch.source = ReadIndexSource.quorum;
    batch.isWitnessed = false;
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

  /** Once a tick: refuses the reads that have waited too long for the entries up to a remote leader's index. */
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
function isLearned({ source }: ReadBatch): boolean {
  return source === ReadIndexSource.learned || source === ReadIndexSource.learnedNotApplied;
}

/** The error for a batch that got no index. */
function refusalOf({ source }: ReadBatch): ErrorReason {
  const isStale = source === ReadIndexSource.leaderForStale || source === ReadIndexSource.learnedNotApplied;
  return isStale ? 'TOO_STALE' : 'NOT_LEADER';
}

export interface IndexAt {
  readonly index: LogIndex;
  /** When the leader was asked. */
  readonly asOfMs: MonoMs;
}

const NEVER: IndexAt = { index: 0, asOfMs: -Infinity };

/**
 * The commit indexes that a replica learned from its leader, each with the time at which it asked
 * (docs/decisions/0007-reads.md). Such an index covers every write that was acknowledged before the question,
 * so a state that has applied the index is at least as new as the question.
 *
 * The newest index may not be applied yet, and never will be if the entries up to it don't arrive. So the
 * newest index that is applied is kept too. A third index, between the two, waits to be applied: without it,
 * the applied index would never advance while newer indexes keep coming.
 */
export class FollowerReadIndex {
  private newestApplied: IndexAt = NEVER;
  /** The next to become `newestApplied`; the same object when none waits. */
  private next: IndexAt = NEVER;
  private newest: IndexAt = NEVER;

  learn(index: LogIndex, asOfMs: MonoMs, appliedIndex: LogIndex): void {
    if (asOfMs <= this.newest.asOfMs) return;
    const applied = this.applied(appliedIndex);
    this.newest = { index, asOfMs };
    if (this.next === applied) this.next = this.newest;
  }

  /** The newest index that is applied. */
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

/** Slices of a long read in one turn, whatever the clock says. */
const SLICES_PER_TURN_MAX = 8;
const SHORT_READS_PER_CLOCK = 16;
/** A long read is not started once its batch has waited this long, so that a pile of them can't block the shard. */
const LONG_READ_WAIT_MS_MAX = 3000;
/** A larger result buffer is replaced after its batch, or every replica would keep the largest that it ever needed. */
const OUT_BYTES_KEPT_MAX = 1024 * 1024;

/** Where reads that depend on time wait for the next entry: the replica's `WriteQueue`. */
export interface TimeReadQueue {
  addTimeReads(batch: ReadBatch): void;
  hasTimeReadOf(sink: CommandSink): boolean;
  hasTimeReadUpTo(barrier: number): boolean;
  takeTimeReadUpTo(barrier: number): ReadBatch | null;
}

/**
 * Runs the reads of a replica whose read index is applied, against the state as it is now.
 *
 * A read may depend on time that the log has not reached: an item has expired by the clock, but no entry with
 * a later stamp is applied. Only the leader may let the time of the log advance, by a time entry. So such a
 * read (a "time read") waits at the leader until that entry is applied, and a replica that does not lead
 * refuses it, which sends it to the leader.
 *
 * The same goes for a read that meets a lock: only the leader can hold it (lock-queue.ts).
 *
 * A long read pauses, and continues in later turns. The state doesn't change meanwhile (entry-applier.ts).
 *
 * Invariants: reads of a connection are answered in their order, so later ones wait behind a time read and
 * behind reads that still ask a quorum; under a lease the clock is checked again after each read, before its
 * answer leaves.
 */
export class ReadExecutor {
  /** Results are written here, one after the other. */
  private readonly out = new ByteWriter(1024);

  constructor(
    private readonly replica: ReplicaContext,
    private readonly host: HostServices,
    private readonly reads: ReadQueue,
    private readonly readIndex: ReadIndex,
    private readonly writes: TimeReadQueue,
  ) {}

  /** Whether there is a batch whose read index is applied. */
  get canRun(): boolean {
    return this.reads.isRunnable(this.replica.appliedIndex);
  }

  /** See `ReadQueue.barrier`. */
  get barrier(): number {
    return this.reads.barrier;
  }

  /** Whether the next batch can run, and is not newer than `barrier`. */
  canRunUpTo(barrier: number): boolean {
    return this.reads.isRunnable(this.replica.appliedIndex, barrier);
  }

  get isPaused(): boolean {
    return this.reads.isPaused;
  }

  /** Runs the next batch. Returns false when no batch can run, or it has to continue in the next turn. */
  run(untilMonoMs: MonoMs): boolean {
    const { replica, host, out, readIndex } = this;
    const batch = this.reads.takeRunnable(replica.appliedIndex);
    if (batch === null) return false;
    const usesLease = batch.source === ReadIndexSource.lease && batch.stampMs === 0;
    if (readIndex.isOutOfOrder(batch)) {
      readIndex.requestFromQuorum(batch);
      replica.markDirty();
      return true;
    }
    const leads = replica.raft.role === 'leader';
    let nowMs = leads && !isLearned(batch) ? replica.logTimeMs() : readIndex.wallMsOf(batch);
    // Going by the present time, a read of many keys would start over for as long as some of them expire.
    if (leads && batch.isTimeRead) nowMs = batch.awaitedMs;
    const { machine } = replica;
    if (!leads) machine.aheadOfWallMs = aheadOfMostClocks(machine.timestampMs(), nowMs, host);
    host.stages?.onRunning();
    let isTimeOver = false;
    let isLeaseLost = false;
    let timeReads: ReadBatch | null = null;
    let prefetchedTo = 0;
    let clockMs: MonoMs = -Infinity;
    while (batch.answered < batch.count && !isTimeOver && !isLeaseLost) {
      const i = batch.answered++;
      const start = batch.startOf(i);
      const end = batch.ends[i] as number;
      const sink = batch.sinks[i] as CommandSink;
      const token = batch.tokens[i] as number;
      const wasPaused = batch.isPaused;
      const mustWait =
        !wasPaused &&
        !batch.isTimeRead &&
        batch.stampMs === 0 &&
        (timeReads?.hasSink(sink) === true || this.hasTimeReadOf(sink));
      let status: ReadStatus;
      try {
        if (i >= prefetchedTo && !wasPaused)
          prefetchedTo = machine.prefetchReads?.(batch.commands.buffer, batch.ends, i) ?? batch.count;
        status = mustWait ? 'needs_time' : this.read(batch, start, end, nowMs, untilMonoMs);
      } catch (error) {
        if (host.isExiting === true) throw error;
        timeReads?.refuse('UNAVAILABLE', 0);
        throw batch.fail(i, error);
      }
      // A single read may take milliseconds (a large value, a page of a scan). But the clock costs a tenth of a short one.
      const isTimed = usesLease || status !== 'done' || machine.wasReadShort !== true;
      if (isTimed || batch.answered % SHORT_READS_PER_CLOCK === 0) clockMs = host.clock.monoMs();
      // After a long read, entries get their turn.
      isTimeOver = clockMs >= untilMonoMs || wasPaused || status === 'paused';
      batch.isPaused = status === 'paused';
      if (batch.isPaused && !wasPaused && clockMs - batch.requestedAtMs > LONG_READ_WAIT_MS_MAX) {
        batch.isPaused = false;
        machine.cancelRead?.();
        sink.onRefused(token, 'OVERLOADED', 0, batch.commands.buffer, start, end);
      } else if (batch.isPaused) {
        batch.answered = i;
      } else if (usesLease && !readIndex.isLeaseValid(batch, clockMs)) {
        isLeaseLost = true;
        batch.answered = i;
      } else if (status === 'done' && (leads || !isLockedResult(out.buffer, 0))) {
        if (!isRefusalFor(sink, out.buffer, 0)) sink.onResult(token, out.buffer, 0, out.length);
        else sink.onRefused(token, 'STALE_MAP', 0, batch.commands.buffer, start, end);
      } else if (leads) {
        timeReads ??= new ReadBatch(batch.id);
        timeReads.isTimeRead = true;
        timeReads.awaitedMs = nowMs;
        timeReads.requestedAtMs = clockMs;
        timeReads.add(batch.commands.buffer, start, end, sink, token);
      } else {
        sink.onRefused(token, 'NOT_LEADER', replica.leaderNode, batch.commands.buffer, start, end);
      }
    }
    if (!batch.isPaused && out.buffer.length > OUT_BYTES_KEPT_MAX) out.buffer = new Uint8Array(1024);
    if (timeReads !== null) {
      this.writes.addTimeReads(timeReads);
      replica.markDirty();
    }
    if (isLeaseLost) {
      host.metrics.leasesLost.inc();
      readIndex.requestFromQuorum(batch);
      replica.markDirty();
      return true;
    }
    if (batch.answered === batch.count) return true;
    this.reads.putBack(batch);
    return false;
  }

  /** Starts or continues a read. A read of any age can't wait for a leader, and goes by this node's clock. */
  private read(batch: ReadBatch, start: number, end: number, nowMs: number, untilMonoMs: MonoMs): ReadStatus {
    const { machine } = this.replica;
    const { clock, largeRequestSlot } = this.host;
    const { out } = this;
    let status: ReadStatus = 'paused';
    if (!batch.isPaused) {
      out.reset();
      const { buffer } = batch.commands;
      const readAtMs = batch.stampMs || (batch.source === ReadIndexSource.applied ? nowMs : 0);
      status =
        readAtMs === 0
          ? machine.read(buffer, start, end, nowMs, out)
          : machine.readAt(buffer, start, end, readAtMs, out);
    }
    for (let slices = 0; status === 'paused' && slices < SLICES_PER_TURN_MAX; slices++) {
      if (!largeRequestSlot.mayContinue(machine)) break;
      status = machine.continueRead?.() ?? 'done';
      if (clock.monoMs() >= untilMonoMs) break;
    }
    return status;
  }

  private hasTimeReadOf(sink: CommandSink): boolean {
    return this.writes.hasTimeReadOf(sink) || this.reads.hasTimeReadOf(sink);
  }

  /** Whether a batch up to this id (`ReadQueue.barrier`) has unanswered reads. */
  hasUnanswered(barrier: number): boolean {
    if (barrier === 0) return false;
    return this.reads.hasAnyUpTo(barrier) || this.writes.hasTimeReadUpTo(barrier);
  }

  /**
   * Makes a batch of time reads that `entry` must not overtake run next, as of the entry's stamp. The time entry for
   * which they wait comes later in the log, so `entry` would wait for them for ever. Returns false when there is
   * no such batch.
   */
  runBefore(entry: Entry, barrier: number): boolean {
    const batch = this.writes.takeTimeReadUpTo(barrier) ?? this.reads.takeTimeReadUpTo(barrier, entry.index);
    if (batch === null) return false;
    batch.stampMs = entryStampMs(entry.data);
    batch.index = this.replica.appliedIndex;
    this.reads.putBack(batch);
    return true;
  }
}
