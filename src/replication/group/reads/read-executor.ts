/** Runs the batches of reads that have a read index. */
import { ByteWriter, entryStampMs, type LogIndex, type MonoMs } from '../../../foundation/base/index.js';
import { isLockedResult, releaseResult, type ReadStatus } from '../../../shard/protocol/index.js';
import type { Entry } from '../../raft/index.js';
import { isRejectionFor, NO_QUEUE, ReadIndexSource, type CommandSink } from '../commands.js';
import type { HostServices } from '../host-services.js';
import type { ReplicaContext } from '../replica-context.js';
import type { ReadIndex } from './read-index.js';
import {
  HeldLines,
  isAny,
  isEqualTo,
  queueIdOf,
  ReadBatch,
  WITHDRAWN,
  type ReadQueue,
} from './read-queue.js';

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
    const { reader } = replica;
    reader.isFollower = !leads;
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
          prefetchedTo = reader.prefetchReads(batch.commands.buffer, batch.ends, i);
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
      const isTimed = status !== 'done' || !reader.wasReadShort;
      if (isTimed || batch.replied % SHORT_READS_PER_CLOCK === 0) clockMs = host.clock.monoMs();
      // After a long-running read, stop so that entries can be applied.
      isTimeOver = clockMs >= untilMonoMs || wasPaused || status === 'paused';
      batch.isPaused = status === 'paused';
      if (batch.isPaused && !wasPaused && clockMs - batch.requestedAtMs > LONG_READ_WAIT_MS_MAX) {
        batch.isPaused = false;
        reader.cancelRead();
        if (isAtFollower) {
          withdrawnQueueId = queueIdOf(batch.lines[i] as number);
          batch.replied = i;
        } else sink.onRejected(token, 'OVERLOADED', 0, batch.commands.buffer, start, end);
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
    const { machine, reader } = this.replica;
    const { clock, largeRequestSlot } = this.host;
    const { out } = this;
    let status: ReadStatus = 'paused';
    if (!batch.isPaused) {
      out.reset();
      const { buffer } = batch.commands;
      const readAtMs = batch.stampMs || (batch.source === ReadIndexSource.applied ? nowMs : 0);
      status =
        readAtMs === 0
          ? reader.read(buffer, start, end, nowMs, out)
          : reader.readAt(buffer, start, end, readAtMs, out);
    }
    for (let slices = 0; status === 'paused' && slices < SLICES_PER_TURN_MAX; slices++) {
      if (!largeRequestSlot.mayContinue(machine)) break;
      status = reader.continueRead();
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
    const { commands, ends } = batch;
    return this.replica.reader.keysOfRead(commands.buffer, batch.startOf(position), ends[position] as number);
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
