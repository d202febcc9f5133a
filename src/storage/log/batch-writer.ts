/**
 * Group commit: writes the batches of the log store one after the other.
 *
 *   change ─► open batch ─ flush ─► write + fsync ─► done ─► watermark (docs/formats.md)
 *             (changes go to the next batch meanwhile)
 *
 * Invariants:
 * - Only one write is in flight, because LevelDB doesn't order two. So a later batch never overtakes an earlier one.
 * - A write is in flight from `flush` on, also while the pieces of its large entries are added, over several turns.
 * - Every batch has a number, one more than the last (batch-window.ts).
 * - Any error is final: every later flush fails with it, and the caller ends the process.
 */
import {
  assert,
  must,
  type BatchNumber,
  type LogIndex,
  type MetricsRegistry,
  type MonoMs,
} from '../../base/index.js';
import { NODE_GROUP, RecordKind, type EntryPieces } from '../../codec/index.js';
import {
  STORE_BUFFER_BYTES,
  type Clock,
  type Crc32,
  type Done,
  type OrderedStore,
  type Timers,
} from '../../ports/index.js';
import { StorageError } from '../errors.js';
import { BatchWindow } from './batch-window.js';
import { NOTHING_UNWRITTEN, type GroupLog } from './group-log.js';
import type { LogMetrics } from './log-metrics.js';
import { OpenBatch, type TakenBatch } from './open-batch.js';
import { encodeUnsynced, VALUE_UNSYNCED } from './power-loss.js';
import type { Recovery } from './recovery.js';
import type { Watermark } from './watermark.js';

/** Deferred deletes in each batch; twice the number of its entries if that is more, so that they keep up. */
const DEFERRED_DELETES_MIN = 128;
/** Bytes of large entries that are added to a batch in one turn: one or two milliseconds of work. */
const PIECES_BYTES_PER_TURN = 1024 * 1024;

export interface BatchWriterDeps {
  readonly store: OrderedStore;
  readonly recovery: Recovery;
  readonly crc32: Crc32;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly metrics: MetricsRegistry;
  readonly sync: boolean;
}

export class BatchWriter {
  /** The open batch. */
  readonly batch: OpenBatch;
  writing = false;
  /** Null only while the store is being opened: the first batch is durable before the watermark exists. */
  watermark: Watermark | null = null;
  private failure: Error | null = null;

  /** Groups whose logs the open batch changes, and those of the batch in flight. */
  private changed: GroupLog[] = [];
  private inFlight: GroupLog[] = [];

  private nextNumber: BatchNumber;
  private readonly window: BatchWindow;
  private lowMarkMoved = true;
  /** Number records from this one to below `window.low` are to be deleted. */
  private oldestNumber: BatchNumber;

  private inFlightNumber: BatchNumber = 0;
  private inFlightSince: MonoMs = 0;
  private inFlightBytes = 0;
  private inFlightSynced = false;
  private onFlushed: Done | null = null;

  private closed = false;
  private closing: Done | null = null;
  /** With `log.sync` off: the last batch, which says that all writes are safe, was written. */
  private isAllSafe = false;

  constructor(
    private readonly deps: BatchWriterDeps,
    private readonly metrics: LogMetrics,
  ) {
    const { store, crc32, recovery } = deps;
    this.batch = new OpenBatch(store, crc32, recovery.pieces);
    this.nextNumber = recovery.next;
    this.oldestNumber = recovery.oldestNumber;
    // Opening the store moved all earlier batches out of its log file, where they could be dropped.
    this.window = new BatchWindow(recovery.next, STORE_BUFFER_BYTES);
  }

  /** The open batch writes or deletes entries of `log` from index `from` on. */
  onChanged(log: GroupLog, from: LogIndex): void {
    if (log.openFrom === NOTHING_UNWRITTEN) this.changed.push(log);
    log.openFrom = Math.min(log.openFrom, from);
  }

  flush(done: Done): void {
    assert(!this.writing, 'flush while a write is in flight');
    const failure =
      this.failure ??
      this.watermark?.failure ??
      (this.closed ? new StorageError('CLOSED', 'the log is closed') : null);
    if (failure || this.batch.isEmpty) {
      // A write counts as in flight until `done` was called, so that no other can begin before.
      this.writing = true;
      this.deps.timers.soon(() => {
        this.writing = false;
        done(failure);
        if (this.closing) this.closeNow(this.closing);
      });
      return;
    }
    this.writeBatch(done);
  }

  private writeBatch(done: Done): void {
    this.addHousekeeping();
    this.inFlightNumber = this.nextNumber++;
    this.inFlightBytes = this.batch.bufferBytes;
    this.inFlightSince = this.deps.clock.monoMs();
    this.onFlushed = done;
    this.writing = true;
    const emptied = this.inFlight;
    this.inFlight = this.changed;
    this.changed = emptied;
    for (const log of this.inFlight) {
      log.inFlightFrom = log.openFrom;
      log.openFrom = NOTHING_UNWRITTEN;
    }
    this.inFlightSynced = this.deps.sync || this.batch.mustSync;
    this.completeAndWrite(this.batch.take());
  }

  /** The store gets the batch only with all its pieces, so an entry is written whole or not at all. */
  private completeAndWrite(taken: TakenBatch): void {
    const { batch, largeEntries } = taken;
    for (let bytes = 0; largeEntries.length > 0;) {
      if (bytes >= PIECES_BYTES_PER_TURN) return this.deps.timers.soon(() => this.completeAndWrite(taken));
      const large = largeEntries[0] as EntryPieces;
      const { key, value } = large.next();
      batch.put(key, value);
      bytes += value.length;
      if (!large.hasNext) largeEntries.shift();
    }
    this.deps.store.write(batch, this.inFlightSynced, this.onWritten);
  }

  /** Adds to the batch its number, the low mark if it was raised, and some deferred deletes. */
  private addHousekeeping(): void {
    const { batch } = this;
    if (this.lowMarkMoved) {
      this.lowMarkMoved = false;
      batch.records.lowMark(this.window.low);
      batch.putWrite();
    }
    batch.records.batchNumber(this.nextNumber);
    batch.putWrite();
    let left = Math.max(DEFERRED_DELETES_MIN, 2 * batch.entries);
    left -= this.deps.recovery.deferredDeletes.take(left, batch.delEntry);
    for (; left > 0 && this.oldestNumber < this.window.low; left--) {
      batch.delRecord(NODE_GROUP, RecordKind.batchNumber, this.oldestNumber++);
    }
    this.metrics.batchEntries.observe(batch.entries);
    this.metrics.batchBytes.observe(batch.bytes);
  }

  private readonly onWritten: Done = (error) => {
    const done = must(this.onFlushed, 'callback of a flush');
    this.onFlushed = null;
    this.writing = false;
    if (error) {
      this.failure = error;
    } else {
      this.metrics.fsyncSeconds.observe((this.deps.clock.monoMs() - this.inFlightSince) / 1000);
      for (const log of this.inFlight) log.inFlightFrom = NOTHING_UNWRITTEN;
      this.inFlight.length = 0;
      if (this.window.onWritten(this.inFlightNumber, this.inFlightBytes)) this.lowMarkMoved = true;
      if (this.inFlightSynced) this.watermark?.advance(this.inFlightNumber);
    }
    done(error);
    if (this.closing) this.closeNow(this.closing);
  };

  syncWatermark(done: Done): void {
    must(this.watermark, 'watermark of an open log').sync(done);
  }

  close(done: Done): void {
    assert(!this.closed, 'the log is closed already');
    this.closed = true;
    if (this.writing) this.closing = done;
    else this.closeNow(done);
  }

  private closeNow(done: Done): void {
    this.closing = null;
    if (!this.deps.sync && !this.isAllSafe && this.failure === null) {
      // One fsync at the end makes all earlier writes safe, too.
      this.isAllSafe = true;
      this.batch.records.nodeValue(VALUE_UNSYNCED, encodeUnsynced(''));
      this.batch.put();
      this.writeBatch(() => this.closeNow(done));
      return;
    }
    const watermark = this.watermark;
    if (!watermark) return this.deps.store.close(done);
    watermark.sync((settleError) =>
      watermark.close((fileError) =>
        this.deps.store.close((storeError) => done(settleError ?? fileError ?? storeError)),
      ),
    );
  }
}
