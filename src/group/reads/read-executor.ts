/**
 * Runs the reads of a replica whose read index is applied, against the state as it is now.
 *
 * A read may depend on time that the log has not reached: an item has expired by the clock, but no entry with
 * a later stamp is applied. Only the leader may let the time of the log advance, by a time entry. So such a
 * read (a "time read") waits at the leader until that entry is applied, and a replica that does not lead
 * refuses it, which sends it to the leader.
 *
 * A long read pauses, and continues in later turns. The state doesn't change meanwhile (entry-applier.ts).
 *
 * Invariants: reads of a connection are answered in their order, so later ones wait behind a time read and
 * behind reads that still ask a quorum; under a lease the clock is checked again after each read, before its
 * answer leaves.
 */
import { ByteWriter, entryStampMs, type MonoMs } from '../../base/index.js';
import type { ReadStatus } from '../../kv/index.js';
import type { Entry } from '../../raft/index.js';
import type { CommandSink } from '../command-sink.js';
import type { HostServices } from '../host-services.js';
import { aheadOfMostClocks } from '../log-clock.js';
import type { ReplicaContext } from '../replica-context.js';
import type { WriteQueue } from '../writes/write-queue.js';
import { isLearned, type ReadIndex } from './read-index.js';
import { ReadBatch, ReadIndexSource, type ReadQueue } from './read-queue.js';

/** Slices of a long read in one turn, whatever the clock says. */
const SLICES_PER_TURN_MAX = 8;
/** A long read is not started once its batch has waited this long, so that a pile of them can't block the shard. */
const LONG_READ_WAIT_MS_MAX = 3000;
/** A larger result buffer is replaced after its batch, or every replica would keep the largest that it ever needed. */
const OUT_BYTES_KEPT_MAX = 1024 * 1024;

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
    if (usesLease && !batch.isPaused && this.reads.isAheadOfRequested(batch)) {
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
        status = mustWait ? 'needs_time' : this.read(batch, start, end, nowMs, untilMonoMs);
      } catch (error) {
        if (host.isExiting === true) throw error;
        timeReads?.refuse('UNAVAILABLE', 0);
        throw batch.fail(i, error);
      }
      // After each read: a single one may take milliseconds (a large value, a page of a scan).
      const clockMs = host.clock.monoMs();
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
      } else if (status === 'done') {
        sink.onResult(token, out.buffer, 0, out.length);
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
