/**
 * Runs the reads of a replica whose read index is applied, against the state as it is now.
 *
 * A read may depend on time that the log has not reached: an item has expired by the clock, but no entry with
 * a later stamp is applied. Only the leader may let the time of the log advance, by a time entry. So such a
 * read (a "time read") waits at the leader until that entry is applied, and a replica that does not lead
 * refuses it, which sends it to the leader.
 *
 * Invariants: reads of a connection are answered in their order, so later ones wait behind a time read and
 * behind reads that still ask a quorum; under a lease the clock is checked again after each read, before its
 * answer leaves.
 */
import { ByteWriter, entryStampMs, type MonoMs } from '../../base/index.js';
import type { Entry } from '../../raft/index.js';
import type { CommandSink } from '../command-sink.js';
import type { HostServices } from '../host-services.js';
import { aheadOfMostClocks } from '../log-clock.js';
import type { ReplicaContext } from '../replica-context.js';
import type { WriteQueue } from '../writes/write-queue.js';
import { isLearned, type ReadIndex } from './read-index.js';
import { ReadBatch, ReadIndexSource, type ReadQueue } from './read-queue.js';

export class ReadExecutor {
  /** Results are written here, one after the other. */
  private readonly out = new ByteWriter(1024);

  constructor(
    private readonly replica: ReplicaContext,
    private readonly host: HostServices,
    private readonly reads: ReadQueue,
    private readonly readIndex: ReadIndex,
    private readonly writes: WriteQueue,
  ) {}

  /** Whether there is a batch whose read index is applied. */
  get canRun(): boolean {
    return this.reads.isRunnable(this.replica.appliedIndex);
  }

  /** Runs the next batch. Returns false when no batch can run, or the time was over before the batch ended. */
  run(untilMonoMs: MonoMs): boolean {
    const { replica, host, out, readIndex } = this;
    const batch = this.reads.takeRunnable(replica.appliedIndex);
    if (batch === null) return false;
    if (batch.source === ReadIndexSource.lease && this.reads.isAheadOfRequested(batch)) {
      readIndex.requestFromQuorum(batch);
      replica.markDirty();
      return true;
    }
    const leads = replica.raft.role === 'leader';
    const nowMs = leads && !isLearned(batch) ? replica.logTimeMs() : readIndex.wallMsOf(batch);
    const { machine } = replica;
    if (!leads) machine.aheadOfWallMs = aheadOfMostClocks(machine.timestampMs(), nowMs, host);
    host.stages?.onRunning();
    let isTimeOver = false;
    let isLeaseLost = false;
    let timeReads: ReadBatch | null = null;
    while (batch.answered < batch.count && !isTimeOver && !isLeaseLost) {
      const i = batch.answered++;
      const start = batch.startOf(i);
      const end = batch.ends[i] as number;
      const sink = batch.sinks[i] as CommandSink;
      const token = batch.tokens[i] as number;
      out.reset();
      const mustWait = !batch.isTimeRead && (timeReads?.hasSink(sink) === true || this.hasTimeReadOf(sink));
      const isDone = !mustWait && this.read(batch, start, end, nowMs);
      // After each read: a single one may take milliseconds (a large value, a page of a scan).
      const clockMs = host.clock.monoMs();
      isTimeOver = clockMs >= untilMonoMs;
      if (batch.source === ReadIndexSource.lease && !readIndex.isLeaseValid(batch, clockMs)) {
        isLeaseLost = true;
        batch.answered = i;
      } else if (isDone) {
        sink.onResult(token, out.buffer, 0, out.length);
      } else if (leads) {
        timeReads ??= new ReadBatch(batch.id);
        timeReads.isTimeRead = true;
        timeReads.add(batch.commands.buffer, start, end, sink, token);
      } else {
        sink.onRefused(token, 'NOT_LEADER', replica.leaderNode, batch.commands.buffer, start, end);
      }
    }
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

  /** Returns false for a time read. A read of any age can't wait for a leader, and goes by this node's clock. */
  private read({ source, commands }: ReadBatch, start: number, end: number, nowMs: number): boolean {
    const { machine } = this.replica;
    if (source !== ReadIndexSource.applied)
      return machine.read(commands.buffer, start, end, nowMs, this.out) === 'done';
    machine.readAt(commands.buffer, start, end, nowMs, this.out);
    return true;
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
   * Answers a batch of time reads that `entry` must not overtake, as of the entry's stamp. The time entry for
   * which they wait comes later in the log, so `entry` would wait for them for ever. Returns false when there is
   * no such batch.
   */
  runBefore(entry: Entry, barrier: number): boolean {
    const batch = this.writes.takeTimeReadUpTo(barrier) ?? this.reads.takeTimeReadUpTo(barrier, entry.index);
    if (batch === null) return false;
    this.host.stages?.onRunning();
    batch.runAt(entryStampMs(entry.data), this.replica.machine, this.out);
    return true;
  }
}
