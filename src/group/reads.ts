/**
 * A replica's read path (docs/decisions/0007-reads.md and 0187-local-reads.md). `ReadQueue` batches reads, `ReadIndex`
 * obtains a read index for each batch, and `ReadExecutor` runs a batch once its index has been applied.
 */
import {
  ANY_STALENESS_MS,
  ByteWriter,
  Consistency,
  entryStampMs,
  InFlightMap,
  keepShape,
  type Counter,
  type ErrorReason,
  type LogIndex,
  type MonoMs,
  type NodeId,
  type WallMs,
} from '../base/index.js';
import { isLockedResult, releaseResult } from '../protocol/index.js';
import { Footprint, type KeyHasher, type ReadStatus } from '../kv/index.js';
import type { Entry, ReadOutcome } from '../raft/index.js';
import {
  CommandFlag,
  hasFlag,
  replyWithInternalError,
  isRejectionFor,
  consistencyOf,
  maxStalenessMsOf,
  NO_QUEUE,
  ReadIndexSource,
  type CommandSink,
} from './commands.js';
import type { HostServices } from './host-services.js';
import { MachineFailure } from './machine.js';
import type { ReplicaContext } from './replica-context.js';
import { UnappliedWrites } from './unapplied-writes.js';

// ---- read queue -------------------------------------------------------------------------------------------------
//
// A replica's pending reads, in batches. Reads share a batch if they arrive in the same event loop turn and get their
// read index from the same source. A batch goes through these states:
//
//   open       collecting the reads of the current turn
//   requested  waiting for its read index
//   confirmed  has its read index, and runs once the replica has applied the log up to that index
//
// A read may find an item that has expired by the clock, but not yet by log time (the timestamp of the last applied
// entry). The leader then proposes a "time entry", which has no commands and only advances the log time, and the read
// waits for that entry.
//
// A follower runs its clients' reads as soon as they have a read index. Those that an unapplied entry may change move to
// a batch of their own, which waits for that index. Reads that the follower can't serve are *withdrawn*: they are
// rejected in order, together with their clients' other reads, and the gateway sends them to the leader.

const SOURCES: readonly ReadIndexSource[] = [
  ReadIndexSource.quorum,
  ReadIndexSource.follower,
  ReadIndexSource.leader,
  ReadIndexSource.leaderForStale,
  ReadIndexSource.learned,
  ReadIndexSource.learnedNotApplied,
  ReadIndexSource.applied,
];

/**
 * Whether the read index came from a leader on another node. If so, the entries up to that index may arrive late or
 * never.
 */
function isFromRemoteLeader(source: ReadIndexSource): boolean {
  return (
    source === ReadIndexSource.leader ||
    source === ReadIndexSource.leaderForStale ||
    source === ReadIndexSource.learnedNotApplied
  );
}

/**
 * A batch's smallest buffer size. V8 allocates buffers up to this size on its own heap, which is far cheaper than
 * allocating larger buffers.
 */
const BATCH_BYTES_MIN = 64;
const BATCH_BYTES_RESERVED_MAX = 32 * 1024;

/**
 * A read keeps its order with the reads that have the same sink and *line*, which is its connection's queue ID. An independent
 * read's line is negative, because a forwarded command's queue ID includes its node's ID and leaves no bit free.
 */
export function lineOf(queueId: number, flags: number): number {
  return hasFlag(flags, CommandFlag.independent) ? -1 - queueId : queueId;
}

function queueIdOf(line: number): number {
  return line < 0 ? -1 - line : line;
}

/** Replaces the sink of a read that has been withdrawn. */
const WITHDRAWN: CommandSink = { onResult: () => undefined, onRejected: () => undefined };

/** The connections and keys that a batch of waiting reads holds up. */
class HeldLines {
  /** Each line's keys, as locks (kv/lock-table.ts). Null stands for all keys. */
  private readonly bySink = new Map<CommandSink, Map<number, Set<number> | null>>();

  /** `keys` is null if all of the line's later reads have to follow this one. */
  add(sink: CommandSink, line: number, keys: readonly number[] | null): void {
    const lines = this.bySink.get(sink) ?? new Map<number, Set<number> | null>();
    this.bySink.set(sink, lines);
    const held = keys === null || lines.get(line) === null ? null : (lines.get(line) ?? new Set<number>());
    for (const key of keys ?? []) held?.add(key);
    lines.set(line, held);
  }

  /** Whether a read has to follow one of those that were added. */
  holdsUp(sink: CommandSink, line: number, keysOf: () => readonly number[] | null): boolean {
    const held = this.bySink.get(sink)?.get(line);
    return held !== undefined && (held === null || (keysOf()?.some((key) => held.has(key)) ?? true));
  }
}

const footprint = new Footprint();

export class ReadBatch {
  readonly commands: ByteWriter;
  readonly ends: number[] = [];
  readonly sinks: CommandSink[] = [];
  readonly tokens: number[] = [];
  readonly lines: number[] = [];
  /** Once the batch is confirmed, the index that must be applied before it runs. */
  index: LogIndex = 0;
  /** For a follower's batch, the read index. It is above `index` until a read turns out to depend on those entries. */
  readIndex: LogIndex = 0;
  requestedAtMs: MonoMs = -Infinity;
  /** For a follower's batch, counts the reads that it answers. */
  answered: Counter | null = null;
  /** Whether one of the reads must not rely on a lease. */
  needsQuorum = false;
  /**
   * For reads that reuse an index learned from the leader, the time as of which the state is known to be up to date.
   */
  asOfMs: MonoMs = -Infinity;
  /**
   * Set for reads that have to wait for an entry: a leader's "time reads" for a time entry, and a follower's for their
   * read index. It says which later reads queue behind them.
   */
  heldLines: HeldLines | null = null;
  /** For time reads, the log time that they are waiting for. */
  awaitedMs = 0;
  /** The number of reads answered so far. A batch with large results takes several turns. */
  replied = 0;
  /** Whether the next read is long-running and has paused. The batch then stays at the head of the queue. */
  isPaused = false;
  /**
   * If nonzero, the timestamp of the next entry to be applied. The reads then run just before that entry, as of this
   * time (`ReadExecutor.runBefore`).
   */
  stampMs = 0;

  constructor(
    readonly id: number,
    readonly source: ReadIndexSource = ReadIndexSource.quorum,
    expectedBytes = 0,
  ) {
    this.commands = new ByteWriter(
      Math.max(BATCH_BYTES_MIN, Math.min(BATCH_BYTES_RESERVED_MAX, expectedBytes)),
    );
  }

  get count(): number {
    return this.ends.length;
  }

  get isWaiting(): boolean {
    return this.heldLines !== null;
  }

  add(command: Uint8Array, start: number, end: number, sink: CommandSink, token: number, line: number): void {
    this.lines.push(line);
    this.commands.bytes(command, start, end);
    this.ends.push(this.commands.length);
    this.sinks.push(sink);
    this.tokens.push(token);
  }

  startOf(position: number): number {
    return position === 0 ? 0 : (this.ends[position - 1] as number);
  }

  /**
   * Handles an exception in the read at `position`. That read fails, and the rest can be retried on another replica.
   */
  fail(position: number, cause: unknown): MachineFailure {
    this.replied = position + 1;
    replyWithInternalError(this.sinks[position] as CommandSink, this.tokens[position] as number);
    this.reject('UNAVAILABLE', 0);
    return new MachineFailure(cause, null);
  }

  reject(reason: ErrorReason, leaderNode: NodeId): void {
    for (let i = this.replied; i < this.count; i++) {
      (this.sinks[i] as CommandSink).onRejected(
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
  /** The open batch for each `ReadIndexSource`, or null. */
  private readonly open: (ReadBatch | null)[] = SOURCES.map(() => null);
  private lastId = 0;
  private lastBatchBytes = 0;
  private readonly requested = new InFlightMap<number, ReadBatch>();
  /** The batches that have a read index, sorted by read index and then by id. */
  private confirmed: ReadBatch[] = [];
  /** The number of reads in open batches. */
  openReadCount = 0;
  /**
   * The follower's batch that is running, and the batch for those of its reads that have to wait. A client may respond to a
   * result with a write, and its other reads are then withdrawn from these.
   */
  running: ReadBatch | null = null;
  splitOff: ReadBatch | null = null;

  get hasAny(): boolean {
    const { openReadCount, requested, confirmed, running } = this;
    return openReadCount > 0 || requested.size > 0 || confirmed.length > 0 || running !== null;
  }

  /** Whether a batch is waiting for its read index. */
  get hasRequested(): boolean {
    return this.requested.size > 0;
  }

  /**
   * The id of the newest batch. A write that must not overtake earlier reads waits until all batches up to this id are
   * answered.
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
    needsQuorum = false,
    line = 0,
  ): void {
    const batch = (this.open[source] ??= new ReadBatch(this.nextId(), source, 2 * this.lastBatchBytes));
    if (needsQuorum) batch.needsQuorum = true;
    batch.add(command, start, end, sink, token, line);
    this.openReadCount++;
  }

  /** Returns a new, unique id. */
  nextId(): number {
    return ++this.lastId;
  }

  /** Removes and returns the next batch that needs a read index, or null if there is none. */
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

  /** Adds a batch whose `index` is set. The batch can run once that index is applied. */
  addConfirmed(batch: ReadBatch): void {
    let at = this.confirmed.length;
    while (at > 0 && isBefore(batch, this.confirmed[at - 1] as ReadBatch)) at--;
    if (at === this.confirmed.length) this.confirmed.push(batch);
    else this.confirmed.splice(at, 0, batch);
  }

  /** Puts a batch that couldn't finish in this turn back at the head of the queue. */
  requeue(batch: ReadBatch): void {
    this.confirmed.unshift(batch);
  }

  /**
   * Removes and returns the oldest batch of this source that is waiting for its read index. Returns null if there is none,
   * or if it needs a quorum.
   */
  takeRequestedForLease(source: ReadIndexSource): ReadBatch | null {
    const batch = this.oldestRequested(source);
    return batch === null || batch.needsQuorum ? null : this.takeRequested(batch.id);
  }

  oldestRequested(source: ReadIndexSource): ReadBatch | null {
    if (this.requested.size === 0) return null;
    for (const batch of this.requested.values()) if (batch.source === source) return batch;
    return null;
  }

  /** Whether a batch that is waiting for an entry to be applied passes the test. */
  hasWaiting(test: (batch: ReadBatch) => boolean): boolean {
    for (const batch of this.confirmed) if (batch.isWaiting && test(batch)) return true;
    return false;
  }

  /** The batches that have a read index, in the order in which they will run. */
  get confirmedBatches(): readonly ReadBatch[] {
    return this.confirmed;
  }

  /**
   * Rejects a follower's reads whose queue ID passes the test, in the order in which they were submitted. `cancelPaused`
   * is called if one of them has paused.
   */
  withdraw(test: (queueId: number) => boolean, leaderNode: NodeId, cancelPaused: () => void): void {
    const open = this.open[ReadIndexSource.follower] ?? null;
    // A waiting batch has the id of the batch that it was split from, and has that batch's earlier reads.
    const batches = [this.running, ...this.confirmed, this.splitOff, ...this.requested.values(), open]
      .filter((batch): batch is ReadBatch => batch?.source === ReadIndexSource.follower)
      .sort((a, b) => a.id - b.id || Number(b.isWaiting) - Number(a.isWaiting));
    // A sink may submit reads while it handles a rejection, so all batches are updated first.
    const withdrawn = new ReadBatch(0);
    for (const batch of batches) {
      const { sinks, lines, tokens, ends, commands } = batch;
      let hasOthers = false;
      for (let i = batch.replied; i < batch.count; i++) {
        const sink = sinks[i] as CommandSink;
        if (sink === WITHDRAWN) continue;
        const line = lines[i] as number;
        if (!test(queueIdOf(line))) {
          hasOthers = true;
          continue;
        }
        if (batch.isPaused && i === batch.replied) {
          batch.isPaused = false;
          cancelPaused();
        }
        withdrawn.add(commands.buffer, batch.startOf(i), ends[i] as number, sink, tokens[i] as number, line);
        sinks[i] = WITHDRAWN;
      }
      if (!hasOthers && batch !== this.running && batch !== this.splitOff) this.remove(batch);
    }
    withdrawn.reject('NOT_LEADER', leaderNode);
  }

  private remove(batch: ReadBatch): void {
    if (batch === this.open[batch.source]) this.takeOpenFrom(batch.source);
    else if (batch === this.requested.get(batch.id)) this.requested.delete(batch.id);
    else this.confirmed.splice(this.confirmed.indexOf(batch), 1);
  }

  /** Whether a read has paused. */
  get isPaused(): boolean {
    return this.confirmed[0]?.isPaused === true;
  }

  /** Whether the next batch's index has been applied and its id is at most `barrier`. */
  isRunnable(applied: LogIndex, barrier = Infinity): boolean {
    const first = this.confirmed[0];
    return first !== undefined && first.index <= applied && first.id <= barrier;
  }

  /** Removes and returns the next batch if its index has been applied. Otherwise returns null. */
  takeRunnable(applied: LogIndex): ReadBatch | null {
    const first = this.confirmed[0];
    if (first === undefined || first.index > applied) return null;
    this.confirmed.shift();
    return first;
  }

  /**
   * Removes and returns a batch that was requested before `requestedBeforeMs` and is still waiting for entries from a
   * remote leader. Returns null if there is none.
   */
  takeStuck(requestedBeforeMs: MonoMs, applied: LogIndex): ReadBatch | null {
    const at = this.confirmed.findIndex(
      (batch) =>
        batch.requestedAtMs < requestedBeforeMs && batch.index > applied && isFromRemoteLeader(batch.source),
    );
    return at < 0 ? null : (this.confirmed.splice(at, 1)[0] as ReadBatch);
  }

  /**
   * Removes and returns a batch of time reads that would deadlock with the entry at `index`, or null if there is none.
   * The entry must not overtake earlier reads, so it waits for all batches with an id up to `barrier`. A deadlock
   * arises if one of those batches is waiting for this entry or a later one. The caller serves the reads as of the
   * entry's timestamp.
   */
  takeTimeReadUpTo(barrier: number, index: LogIndex): ReadBatch | null {
    const at = this.confirmed.findIndex((batch) => batch.id <= barrier && batch.index >= index);
    return at < 0 ? null : (this.confirmed.splice(at, 1)[0] as ReadBatch);
  }

  /** Whether a batch up to this id has pending reads. */
  hasAnyUpTo(barrier: number): boolean {
    if (barrier === 0) return false;
    for (const batch of this.open) if (batch !== null && batch.id <= barrier) return true;
    for (const batch of this.requested.values()) if (batch.id <= barrier) return true;
    for (const batch of this.confirmed) if (batch.id <= barrier) return true;
    return false;
  }

  /** Rejects all reads that don't have a read index yet. */
  rejectUnconfirmed(reason: ErrorReason, leaderNode: NodeId): void {
    const batches = [...this.requested.values()];
    this.requested.clear();
    for (let batch = this.takeOpen(); batch !== null; batch = this.takeOpen()) batches.push(batch);
    for (const batch of batches) batch.reject(reason, leaderNode);
  }

  /** Rejects the reads in open batches that only a leader can serve. */
  rejectOpenForLeader(reason: ErrorReason, leaderNode: NodeId): void {
    this.takeOpenFrom(ReadIndexSource.quorum)?.reject(reason, leaderNode);
  }

  rejectConfirmed(reason: ErrorReason, leaderNode: NodeId): void {
    const batches = this.confirmed;
    this.confirmed = [];
    for (const batch of batches) batch.reject(reason, leaderNode);
  }
}

function isAny(): boolean {
  return true;
}

export function isEqualTo(queueId: number): (other: number) => boolean {
  return (other) => other === queueId;
}

function isBefore(a: ReadBatch, b: ReadBatch): boolean {
  if (b.isPaused || b.stampMs !== 0) return false;
  return a.index < b.index || (a.index === b.index && a.id < b.id);
}

/** How long a stale read waits for the entries up to its read index. This is well below the usual request timeout. */
export const APPLY_WAIT_MS_MAX = 1000;
/** A linearizable read waits at a follower for two round trips to the leader, plus this much. */
const FOLLOWER_WAIT_MS_MIN = 2;

/**
 * Obtains a read index for each batch of reads. The replica must apply the log up to that index before it serves the
 * batch (docs/decisions/0007-reads.md). `ReadIndexSource` lists the possible sources of an index.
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
  logTimeMsOf(batch: ReadBatch): WallMs {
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

  private readonly cancelPaused = (): void => this.replica.machine.cancelRead?.();

  /** Called after the reads that could run have run. Withdraws the follower's reads whose entries are late. */
  withdrawLate(): void {
    const { replica, host, unapplied } = this;
    let late: Set<number> | null = null;
    let nextDueMs = Infinity;
    for (const batch of this.reads.confirmedBatches) {
      const isBlocked = batch.index > replica.appliedIndex || replica.machine.isPaused === true;
      if (batch.source !== ReadIndexSource.follower || !isBlocked) continue;
      const leftMs = batch.requestedAtMs + this.waitMsMax - host.clock.monoMs();
      if (leftMs > 0) {
        nextDueMs = Math.min(nextDueMs, leftMs);
        continue;
      }
      late ??= new Set();
      for (let i = batch.replied; i < batch.count; i++)
        if (batch.sinks[i] !== WITHDRAWN) late.add(queueIdOf(batch.lines[i] as number));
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
 * (docs/decisions/0007-reads.md). Such an index covers every write that was acknowledged before the request, so a state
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

/**
 * A long-running read runs in slices, with a pause after each. A turn runs at most this many slices, even if it has
 * time left.
 */
const SLICES_PER_TURN_MAX = 8;
const SHORT_READS_PER_CLOCK = 16;
/**
 * A long-running read is rejected if its batch has already waited this long, so that a backlog can't block the shard.
 */
const LONG_READ_WAIT_MS_MAX = 3000;

/** The queue in which time reads wait for the next entry. Implemented by the replica's `WriteQueue`. */
export interface TimeReadQueue {
  addTimeReads(batch: ReadBatch): void;
  hasTimeReads(test: (batch: ReadBatch) => boolean): boolean;
  hasTimeReadUpTo(barrier: number): boolean;
  takeTimeReadUpTo(barrier: number): ReadBatch | null;
}

/**
 * Runs reads against the replica's current state once their read index has been applied.
 *
 * A read may depend on a time that the log hasn't reached, because an item has expired by the clock but no entry with a
 * later timestamp has been applied. Only the leader can advance the log time, by proposing a time entry. Such a "time
 * read" therefore waits on the leader until that entry is applied. Other replicas reject a time read with `NOT_LEADER`,
 * so that it is retried on the leader.
 *
 * A read of a key that a transaction has locked is also retried on the leader, because only the leader can queue the
 * read until the lock is released (lock-queue.ts).
 *
 * A long-running read pauses and continues in later turns. The state doesn't change in the meantime (entry-applier.ts).
 *
 * Invariant: a connection's reads are answered in order, so its later reads queue behind one that waits for an entry. An
 * independent read does so only if they share a key.
 */
export class ReadExecutor {
  /** The buffer for each read's result, reused from one read to the next. */
  private readonly out = new ByteWriter(1024);

  constructor(
    private readonly replica: ReplicaContext,
    private readonly host: HostServices,
    private readonly reads: ReadQueue,
    private readonly readIndex: ReadIndex,
    private readonly writes: TimeReadQueue,
  ) {}

  /** Whether any batch's read index has been applied. */
  get canRun(): boolean {
    return this.reads.isRunnable(this.replica.appliedIndex);
  }

  /** See `ReadQueue.barrier`. */
  get barrier(): number {
    return this.reads.barrier;
  }

  /** Whether the next batch can run and isn't newer than `barrier`. */
  canRunUpTo(barrier: number): boolean {
    return this.reads.isRunnable(this.replica.appliedIndex, barrier);
  }

  get isPaused(): boolean {
    return this.reads.isPaused;
  }

  /** Runs the next batch. Returns false if no batch can run, or if the batch has to continue in the next turn. */
  run(untilMonoMs: MonoMs): boolean {
    const { replica, host, out, readIndex, reads } = this;
    const batch = reads.takeRunnable(replica.appliedIndex);
    if (batch === null) return false;
    const leads = replica.raft.role === 'leader';
    let nowMs = readIndex.logTimeMsOf(batch);
    // Use the time that the reads waited for. With the current time, a multi-key read could be retried indefinitely
    // while its keys keep expiring.
    if (leads && batch.isWaiting) nowMs = batch.awaitedMs;
    const isAtFollower = batch.source === ReadIndexSource.follower;
    const isAhead = isAtFollower && batch.readIndex > replica.appliedIndex;
    const { unapplied } = readIndex;
    if (isAhead) {
      unapplied.examineUpTo(batch.readIndex);
      // An entry also changes the keys that its timestamp expires. A read of such a key now returns 'needs_time'.
      nowMs = Math.max(nowMs, unapplied.stampMs);
    }
    if (isAtFollower) reads.running = batch;
    const { machine } = replica;
    if (machine.isFollower !== undefined) machine.isFollower = !leads;
    host.stages?.onRunning();
    let isTimeOver = false;
    let withdrawnQueueId = NO_QUEUE;
    let waiting: ReadBatch | null = null;
    const mayWait = !batch.isWaiting && batch.stampMs === 0;
    const hasEarlierWaiting = mayWait && this.hasWaiting(isAny);
    let prefetchedTo = 0;
    let clockMs: MonoMs = -Infinity;
    while (batch.replied < batch.count && !isTimeOver && withdrawnQueueId === NO_QUEUE) {
      const i = batch.replied++;
      const start = batch.startOf(i);
      const end = batch.ends[i] as number;
      const sink = batch.sinks[i] as CommandSink;
      if (sink === WITHDRAWN) continue;
      const token = batch.tokens[i] as number;
      const wasPaused = batch.isPaused;
      const mustWait =
        !wasPaused &&
        mayWait &&
        ((isAhead && unapplied.mayChange(batch.commands.buffer, start, end)) ||
          ((hasEarlierWaiting || waiting !== null) && this.isHeldUp(batch, i, waiting)));
      let status: ReadStatus;
      try {
        if (i >= prefetchedTo && !wasPaused)
          prefetchedTo = machine.prefetchReads?.(batch.commands.buffer, batch.ends, i) ?? batch.count;
        status = mustWait ? 'needs_time' : this.read(batch, start, end, nowMs, untilMonoMs);
      } catch (error) {
        if (host.isExiting === true) throw error;
        readIndex.withdrawAll();
        reads.running = reads.splitOff = null;
        waiting?.reject('UNAVAILABLE', 0);
        throw batch.fail(i, error);
      }
      // One read can take milliseconds (a large value or a scan page), so check the clock after each read. After short
      // reads, check it less often, because reading the clock would add 10% to their cost.
      const isTimed = status !== 'done' || machine.wasReadShort !== true;
      if (isTimed || batch.replied % SHORT_READS_PER_CLOCK === 0) clockMs = host.clock.monoMs();
      // After a long-running read, stop so that entries can be applied.
      isTimeOver = clockMs >= untilMonoMs || wasPaused || status === 'paused';
      batch.isPaused = status === 'paused';
      if (batch.isPaused && !wasPaused && clockMs - batch.requestedAtMs > LONG_READ_WAIT_MS_MAX) {
        batch.isPaused = false;
        machine.cancelRead?.();
        sink.onRejected(token, 'OVERLOADED', 0, batch.commands.buffer, start, end);
      } else if (batch.isPaused) {
        batch.replied = i;
      } else if (status === 'done' && (leads || !isLockedResult(out.buffer, 0))) {
        if (!isRejectionFor(sink, out.buffer, 0)) {
          batch.answered?.inc();
          sink.onResult(token, out.buffer, 0, out.length);
        } else sink.onRejected(token, 'STALE_MAP', 0, batch.commands.buffer, start, end);
      } else if (isAtFollower ? status !== 'done' && (mustWait || isAhead) : leads) {
        reads.splitOff = waiting ??= new ReadBatch(
          batch.id,
          isAtFollower ? batch.source : ReadIndexSource.quorum,
        );
        (waiting.heldLines ??= new HeldLines()).add(sink, batch.lines[i] as number, this.keysOf(batch, i));
        waiting.awaitedMs = nowMs;
        waiting.answered = batch.answered;
        waiting.requestedAtMs = isAtFollower ? batch.requestedAtMs : clockMs;
        waiting.add(batch.commands.buffer, start, end, sink, token, batch.lines[i] as number);
      } else if (isAtFollower) {
        withdrawnQueueId = queueIdOf(batch.lines[i] as number);
        batch.replied = i;
      } else {
        sink.onRejected(token, 'NOT_LEADER', replica.leaderNode, batch.commands.buffer, start, end);
      }
      if (!batch.isPaused) releaseResult(out);
    }
    reads.running = reads.splitOff = null;
    if (waiting !== null) this.addWaiting(waiting, batch.readIndex);
    if (batch.replied === batch.count) return true;
    reads.requeue(batch);
    if (withdrawnQueueId === NO_QUEUE) return false;
    readIndex.withdraw(isEqualTo(withdrawnQueueId));
    return true;
  }

  private addWaiting(batch: ReadBatch, readIndex: LogIndex): void {
    const { reads } = this;
    if (batch.source !== ReadIndexSource.follower) {
      this.writes.addTimeReads(batch);
      return this.replica.markDirty();
    }
    // It must not run before the waiting reads that it follows.
    batch.index = batch.readIndex = readIndex;
    for (const other of reads.confirmedBatches)
      if (other.isWaiting) batch.index = Math.max(batch.index, other.index);
    reads.addConfirmed(batch);
  }

  /**
   * Starts or continues a read. A read that allows any staleness can't wait for a leader, so it checks expiration
   * against the local clock instead of the log time.
   */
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

  private hasWaiting(test: (batch: ReadBatch) => boolean): boolean {
    return this.writes.hasTimeReads(test) || this.reads.hasWaiting(test);
  }

  /** Whether the read at `position` has to follow a waiting read. `newest` has those of its own batch. */
  private isHeldUp(batch: ReadBatch, position: number, newest: ReadBatch | null): boolean {
    const [sink, line] = [batch.sinks[position] as CommandSink, batch.lines[position] as number];
    const holdsUp = ({ heldLines }: ReadBatch): boolean =>
      heldLines?.holdsUp(sink, line, () => this.keysOf(batch, position)) === true;
    return (newest !== null && holdsUp(newest)) || this.hasWaiting(holdsUp);
  }

  /** The keys on which a read keeps its order, or null for all keys. The result is valid until the next call. */
  private keysOf(batch: ReadBatch, position: number): readonly number[] | null {
    if ((batch.lines[position] as number) >= 0) return null;
    const { machine } = this.replica;
    footprint.read(
      machine as KeyHasher,
      batch.commands.buffer,
      batch.startOf(position),
      batch.ends[position] as number,
    );
    return footprint.isWholeShard || footprint.isUncertain ? null : footprint.locks;
  }

  /** Whether a batch up to this id (`ReadQueue.barrier`) has pending reads. */
  hasPending(barrier: number): boolean {
    if (barrier === 0) return false;
    return this.reads.hasAnyUpTo(barrier) || this.writes.hasTimeReadUpTo(barrier);
  }

  /**
   * Resolves a deadlock between `entry` and a batch of time reads. `entry` must wait for those reads, but they are
   * waiting for a time entry that comes later in the log. This method schedules the batch to run next, as of `entry`'s
   * timestamp. Returns false if there is no such batch.
   */
  runBefore(entry: Entry, barrier: number): boolean {
    const batch = this.writes.takeTimeReadUpTo(barrier) ?? this.reads.takeTimeReadUpTo(barrier, entry.index);
    if (batch === null) return false;
    batch.stampMs = entryStampMs(entry.data);
    batch.index = this.replica.appliedIndex;
    this.reads.requeue(batch);
    return true;
  }
}
