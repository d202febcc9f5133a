/**
 * Group commit: collects the changes from all groups into batches, and makes the batches durable one at a time. Each
 * batch is written to the journal, a write-ahead file. The watermark file then records the number of the last synced
 * batch. Later, a drain writes the accumulated changes to LevelDB, so that their journal space can be reused.
 *
 *   change ─► open batch ─ flush ─► one synced write to the journal ─► done ─► watermark
 *      └────► entries and state in memory ─ once enough has accumulated ─► drain to LevelDB (drains.ts)
 *
 * Invariants:
 * - Only one batch is in flight, so batches are never reordered. Meanwhile, changes go into the next batch.
 * - Batches are numbered consecutively.
 * - Any error is fatal. Every later flush fails with the same error, and the caller exits the process.
 */
import {
  assert,
  must,
  type BatchNumber,
  type Counter,
  type GroupId,
  type Histogram,
  type MonoMs,
} from '../../../foundation/base/index.js';
import { JournalBatchWriter, RecordWriter, type RecordKind } from '../../codec/index.js';
import {
  NO_TRACE,
  type CancelTimer,
  type Clock,
  type Crc32,
  type Done,
  type TraceLog,
} from '../../../foundation/ports/index.js';
import type { Entry, HardState } from '../../raft/index.js';
import { runSteps, waitUntil, type Step } from '../atomic-file.js';
import { StorageError } from '../errors.js';
import { Drains, type DrainsDeps } from './drains.js';
import type { GroupLog } from './group-log.js';
import { encodeUnsynced, VALUE_UNSYNCED } from './power-loss.js';
import type { Watermark } from './watermark.js';

/**
 * On a lightly loaded node, a drain starts this long after a change. It frees memory and the disk space of truncated
 * logs.
 */
const DRAIN_DELAY_MS = 10_000;

/**
 * A drain is also due when the undrained batches, excluding padding, reach this fraction of a journal segment. Smaller
 * drains save memory. After a drain, the process holds on to several times as much memory as the drain wrote, because
 * each thread that writes to LevelDB has its own malloc arena, which never shrinks.
 */
const DRAIN_DATA_SHARE = 1 / 2;

const BYTES_BUCKETS: readonly number[] = [
  256, 1_024, 4_096, 16_384, 65_536, 262_144, 1_048_576, 4_194_304, 16_777_216,
];
const COUNT_BUCKETS: readonly number[] = [0, 1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024, 4096];

export interface LogWriterDeps extends DrainsDeps {
  readonly crc32: Crc32;
  readonly clock: Clock;
  readonly sync: boolean;
}

export class LogWriter {
  /** To add a record, encode it here and call `put`. */
  readonly records: RecordWriter;
  /**
   * Set if the open batch contains anything other than client writes, so that it must be fsynced even with `log.sync`
   * off (docs/design/storage.md#writes-without-fsync).
   */
  mustSync = false;
  writing = false;
  /**
   * The watermark file (watermark.ts). Null only while the store is opening, because the first batch is made durable
   * before the watermark is opened.
   */
  watermark: Watermark | null = null;
  private failure: Error | null = null;

  private open: JournalBatchWriter;
  private openEntries = 0;
  /** The batch in flight, or the most recently written batch. */
  private spare: JournalBatchWriter;
  private lastNumber: BatchNumber;
  private durableNumber: BatchNumber = 0;
  private inFlightSince: MonoMs = 0;
  private isInFlightSynced = false;
  private onFlushed: Done | null = null;

  private readonly trace: TraceLog;
  private readonly drains: Drains;
  /**
   * Logs whose hard state has changed since the last drain. Hard states change too often to be encoded for the state
   * store on every change, so each drain encodes the latest ones.
   */
  private readonly changedHardStates = new Set<GroupLog>();
  /** The journal's position when the last drain began. */
  private drainPosition = 0;
  /** The size of the batches since the last drain began, without padding. */
  private undrainedBytes = 0;
  private cancelDrainTimer: CancelTimer | null = null;
  private isDrainOverdue = false;
  private isPurging = false;

  private closed = false;
  private closing: Done | null = null;
  /** With `log.sync` off, whether the final batch has been written. That batch records that all writes are durable. */
  private isAllSafe = false;

  private readonly fsyncSeconds: Histogram;
  private readonly batchEntries: Histogram;
  private readonly batchBytes: Histogram;
  private readonly bypasses: Counter;

  /** `lastNumber` must be at least the number of every batch ever written. */
  constructor(
    private readonly deps: LogWriterDeps,
    lastNumber: BatchNumber,
  ) {
    const { metrics, journal } = deps;
    this.records = new RecordWriter(deps.crc32);
    this.open = new JournalBatchWriter(journal.segmentBytes, journal.cipher);
    this.spare = new JournalBatchWriter(journal.segmentBytes, journal.cipher);
    this.lastNumber = lastNumber;
    this.trace = deps.logger.trace ?? NO_TRACE;
    this.drains = new Drains(deps, () => this.drainIfDue());
    metrics.gaugeValue(
      'log_sync_disabled',
      '1 if the log is not fsynced, so a power loss can lose writes.',
      () => (deps.sync ? 0 : 1),
    );
    this.fsyncSeconds = metrics.histogram('log_fsync_seconds', 'Time to write and fsync one log batch.');
    this.batchEntries = metrics.histogram('log_batch_entries', 'Entries per log batch.', {}, COUNT_BUCKETS);
    this.batchBytes = metrics.histogram('log_batch_bytes', 'Bytes per log batch.', {}, BYTES_BUCKETS);
    this.bypasses = metrics.counter(
      'log_journal_bypasses_total',
      'Log batches written directly to LevelDB because they were too large or the journal was full or being erased.',
    );
  }

  // ---- changes ---------------------------------------------------------------------------------------------------

  get openBytes(): number {
    return this.open.bytes;
  }

  append(log: GroupLog, entry: Entry): void {
    log.append(entry);
    this.open.entry(log.group, entry);
    this.openEntries++;
    if (this.trace.isOn) {
      const { index, term, data } = entry;
      this.trace.write('entry appended', {
        batch: this.lastNumber + 1,
        group: log.group,
        index,
        term,
        bytes: data.length,
      });
    }
  }

  /** Drops all entries. */
  clear(log: GroupLog): void {
    log.dropFrom(0);
    this.open.clear(log.group);
  }

  saveHardState(log: GroupLog, state: HardState): void {
    // A lost vote could be cast twice, so it must be fsynced. The commit index is allowed to lag.
    if (state.term !== log.term || state.vote !== log.vote) this.mustSync = true;
    log.term = state.term;
    log.vote = state.vote;
    log.commit = state.commit;
    this.open.hardState(log.group, state);
    this.changedHardStates.add(log);
  }

  /** Called when a replica is removed, so that drains no longer write its hard state. */
  forget(log: GroupLog): void {
    this.changedHardStates.delete(log);
  }

  /** Adds the most recently encoded record to the batch. */
  put(): void {
    const { key, value } = this.records;
    this.open.put(key, value);
    this.deps.state.put(key, value);
    this.mustSync = true;
  }

  delete(group: GroupId, kind: RecordKind, index = 0): void {
    this.records.keyOf(group, kind, index);
    this.open.delete(this.records.key);
    this.deps.state.delete(this.records.key);
    this.mustSync = true;
  }

  // ---- batches ---------------------------------------------------------------------------------------------------

  private get rejection(): Error | null {
    return (
      this.failure ??
      this.drains.failure ??
      this.watermark?.failure ??
      (this.closed ? new StorageError('CLOSED', 'the log is closed') : null)
    );
  }

  flush(done: Done): void {
    assert(!this.writing, 'flush while a write is in flight');
    const failure = this.rejection;
    if (failure === null && this.open.bytes > 0) return this.writeBatch(done);
    // A write counts as in flight until `done` is called, so that no other write can start before then.
    this.writing = true;
    this.deps.timers.soon(() => {
      this.writing = false;
      done(failure);
      if (this.closing && !this.writing) this.closeNow(this.closing);
    });
  }

  /**
   * Writes the first batch after startup. It goes directly to LevelDB in a drain, because a write to the journal could
   * overwrite old batches that haven't been drained yet.
   */
  flushRecovered(done: Done): void {
    this.endBatch(done);
    this.isInFlightSynced = true;
    this.drain(this.onWritten);
  }

  private writeBatch(done: Done): void {
    const { journal } = this.deps;
    const batch = this.endBatch(done);
    if (!journal.hasRoomFor(batch)) {
      this.bypasses.inc();
      this.isInFlightSynced = true;
      return this.drain(this.onWritten);
    }
    journal.write(batch, this.lastNumber, this.durableNumber, this.isInFlightSynced, this.onWritten);
    this.cancelDrainTimer ??= this.deps.timers.after(DRAIN_DELAY_MS, this.onDrainTimer);
    this.drainIfDue();
  }

  /** Closes the open batch, marks it as in flight, and starts the next batch. */
  private endBatch(done: Done): JournalBatchWriter {
    const batch = this.open;
    this.open = this.spare;
    this.spare = batch;
    this.open.reset();
    this.batchEntries.observe(this.openEntries);
    this.batchBytes.observe(batch.bytes);
    this.undrainedBytes += batch.bytes;
    this.openEntries = 0;
    this.isInFlightSynced = this.deps.sync || this.mustSync;
    this.mustSync = false;
    this.inFlightSince = this.deps.clock.monoMs();
    this.onFlushed = done;
    this.writing = true;
    this.lastNumber++;
    return batch;
  }

  private readonly onWritten: Done = (error) => {
    const done = must(this.onFlushed, 'callback of a flush');
    this.onFlushed = null;
    this.writing = false;
    this.failure ??= error;
    if (!error) {
      const durationMs = this.deps.clock.monoMs() - this.inFlightSince;
      this.fsyncSeconds.observe(durationMs / 1000);
      if (this.trace.isOn)
        this.trace.write('batch written', {
          batch: this.lastNumber,
          bytes: this.spare.bytes,
          isSynced: this.isInFlightSynced,
          durationMicros: Math.round(1000 * durationMs),
        });
      if (this.isInFlightSynced) this.watermark?.advance(this.lastNumber);
      if (this.isInFlightSynced) this.durableNumber = this.lastNumber;
    }
    done(error);
    // The callback may have started another write.
    if (this.closing && !this.writing) this.closeNow(this.closing);
  };

  // ---- drains ----------------------------------------------------------------------------------------------------

  private readonly onDrainTimer = (): void => {
    this.isDrainOverdue = true;
    this.drainIfDue();
  };

  /** A drain can start only between batches. If the open batch has changes, the next flush tries again. */
  private drainIfDue(): void {
    const { drains } = this;
    const { position, segmentBytes } = this.deps.journal;
    const isLarge =
      position - this.drainPosition >= segmentBytes || this.undrainedBytes >= segmentBytes * DRAIN_DATA_SHARE;
    const isDue = isLarge || this.isDrainOverdue || drains.isWanted;
    if (!isDue || drains.isBusy || this.open.bytes > 0) return;
    if (!this.closed && this.failure === null && drains.failure === null) this.drain(() => undefined);
  }

  private drain(done: Done): void {
    const { records, deps } = this;
    this.cancelDrainTimer?.();
    this.cancelDrainTimer = null;
    this.isDrainOverdue = false;
    this.drainPosition = deps.journal.position;
    this.undrainedBytes = 0;
    for (const log of this.changedHardStates) {
      records.hardState(log.group, log);
      deps.state.put(records.key, records.value);
    }
    this.changedHardStates.clear();
    this.drains.start(this.lastNumber, done);
  }

  /** See `LogStore.shrink`. */
  shrink(): void {
    this.deps.generations.releaseNewest();
    this.onDrainTimer();
  }

  // ---- erasure ---------------------------------------------------------------------------------------------------

  /** See `LogStore.purge`. */
  purge(done: Done): void {
    const { drains } = this;
    const { journal, generations, timers } = this.deps;
    const until = (isDone: () => boolean, next: Done): void =>
      waitUntil(timers, () => this.rejection ?? isDone(), next);
    const drainAll: Step = (next) => {
      const { startedCount } = drains;
      this.onDrainTimer();
      until(() => drains.finishedCount > startedCount, next);
    };
    // Each drain relocates some runs, and deletes the generations that have none left.
    const deleteRetired: Step = (next) =>
      drainAll((error) => {
        const failure = error ?? generations.retirementFailure;
        if (failure === null && generations.hasRetired) deleteRetired(next);
        else next(failure);
      });
    const lastInJournal = this.lastNumber;
    const steps: Step[] = [
      drainAll,
      (next) => until(() => !this.writing || this.lastNumber > lastInJournal, next),
      // Without the journal, only the watermark can reveal that the state store has lost the drain.
      (next) => must(this.watermark, 'watermark of an open log').sync(next),
      (next) => journal.wipe((error) => next((this.failure ??= error))),
      (next) => {
        journal.isSuspended = false;
        generations.retireAll();
        deleteRetired(next);
      },
    ];
    this.isPurging = journal.isSuspended = true;
    runSteps(steps, (error) => {
      this.isPurging = journal.isSuspended = false;
      timers.soon(() => done(error));
    });
  }

  // ---- closing ---------------------------------------------------------------------------------------------------

  /** Calls back once nothing is in flight and the watermark is up to date. The caller closes the files and stores. */
  stop(done: Done): void {
    assert(!this.closed, 'the log is already closed');
    this.closed = true;
    if (this.writing) this.closing = done;
    else this.closeNow(done);
  }

  private closeNow(done: Done): void {
    this.closing = null;
    if (this.isPurging)
      return waitUntil(
        this.deps.timers,
        () => !this.isPurging && !this.writing,
        () => this.closeNow(done),
      );
    const { watermark } = this;
    const isHealthy = watermark !== null && (this.failure ?? this.drains.failure) === null;
    if (!this.deps.sync && !this.isAllSafe && isHealthy) {
      // One final fsync also makes all earlier writes durable.
      this.isAllSafe = true;
      this.records.nodeValue(VALUE_UNSYNCED, encodeUnsynced(''));
      this.put();
      return this.writeBatch(() => this.closeNow(done));
    }
    this.cancelDrainTimer?.();
    this.drains.stop(() => {
      this.deps.runs.freeUnplaced();
      if (watermark === null) return done(null);
      watermark.sync((syncError) => watermark.close((closeError) => done(syncError ?? closeError)));
    });
  }
}
