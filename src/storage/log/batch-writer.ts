/**
 * Group commit: writes the batches of the log store one after the other.
 *
 *   change ─► open batch ─ flush ─► write + fsync ─► done ─► watermark (docs/formats.md)
 *             (changes go to the next batch meanwhile)
 *
 * Invariants:
 * - Only one write is in flight, because LevelDB doesn't order two. So a later batch never overtakes an earlier one.
 * - A write is in flight from `flush` on, also while the pieces of its large entries are added, over several turns.
 * - Every batch has a number, one more than the last (`BatchWindow`).
 * - Any error is final: every later flush fails with it, and the caller ends the process.
 */
import {
  assert,
  equalBytes,
  must,
  type BatchNumber,
  type Counter,
  type GroupId,
  type Histogram,
  type LogIndex,
  type MetricsRegistry,
  type MonoMs,
} from '../../base/index.js';
import { ENTRY_PIECE_BYTES, EntryPieces, NODE_GROUP, RecordKind, RecordWriter } from '../../codec/index.js';
import {
  STORE_BUFFER_BYTES,
  type Clock,
  type Crc32,
  type Done,
  type OrderedStore,
  type StoreBatch,
  type Timers,
} from '../../ports/index.js';
import type { Entry } from '../../raft/index.js';
import { StorageError } from '../errors.js';
import { NOTHING_UNWRITTEN, type GroupLog, type StoredPieces } from './log-state.js';
import { encodeUnsynced, VALUE_UNSYNCED } from './power-loss.js';
import type { Recovery } from './recovery.js';
import { BatchWindow, type Watermark } from './watermark.js';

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

/** Bytes in the store's write buffer for each operation besides key and value. A lower bound is safe. */
const OPERATION_BYTES_MIN = 24;
/** An entry of up to this size is one record. A full batch of small commands is such an entry. */
const WHOLE_ENTRY_BYTES_MAX = 2 * ENTRY_PIECE_BYTES;

export interface TakenBatch {
  readonly batch: StoreBatch;
  /** These entries belong to the batch, and are still to be added to it. */
  readonly largeEntries: EntryPieces[];
}

/**
 * The batch that collects changes while another one is being written. Records are encoded into one reused buffer and
 * copied to the store's batch.
 *
 * A large entry is only noted here. Its pieces are added when the batch has been taken, over several turns.
 */
export class OpenBatch {
  /** To add a record, encode it here and call `put`. */
  readonly records: RecordWriter;
  /** Bytes of keys and values so far. */
  bytes = 0;
  entries = 0;
  /**
   * The batch holds more than clients' writes, and must be fsynced even with `log.sync` off
   * (docs/decisions/0034-without-fsync.md).
   */
  mustSync = false;
  private batch: StoreBatch | null = null;
  private largeEntries: EntryPieces[] = [];

  constructor(
    private readonly store: OrderedStore,
    private readonly crc32: Crc32,
    private readonly pieces: StoredPieces,
  ) {
    this.records = new RecordWriter(crc32);
  }

  get isEmpty(): boolean {
    return this.batch === null;
  }

  /** A lower bound of the bytes that the batch takes in the store's write buffer. */
  get bufferBytes(): number {
    return this.bytes + (this.batch?.length ?? 0) * OPERATION_BYTES_MIN;
  }

  /** Begins the batch, even if nothing is added to it. */
  begin(): StoreBatch {
    return (this.batch ??= this.store.batch());
  }

  /** Adds the record that was encoded last. */
  put(): void {
    this.mustSync = true;
    this.putWrite();
  }

  /** The same for a record that may be lost with the power when `log.sync` is off. */
  putWrite(): void {
    const { key, value } = this.records;
    this.begin().put(key, value);
    this.bytes += key.length + value.length;
  }

  /** Adds an entry, or replaces the one at its index. The entry's data must not change afterwards. */
  putEntry(group: GroupId, entry: Entry): void {
    this.entries++;
    if (entry.data.length <= WHOLE_ENTRY_BYTES_MAX) {
      this.records.entry(group, entry);
      this.delPieces(this.records.key);
      this.putWrite();
      return;
    }
    const large = new EntryPieces(group, entry, this.crc32);
    this.delPieces(large.key);
    this.begin();
    this.pieces.add(large.key, large.pieceKeys);
    this.largeEntries.push(large);
    this.bytes += entry.data.length;
  }

  /** Deletes a record, with its pieces. */
  del(key: Uint8Array): void {
    this.delPieces(key);
    this.delKey(key);
  }

  /** Bound, so that it can be passed as a callback without a closure. */
  readonly delEntry = (group: GroupId, index: LogIndex): void => {
    this.records.keyOf(group, RecordKind.entry, index);
    this.del(this.records.key);
  };

  delRecord(group: GroupId, kind: RecordKind, index: number): void {
    this.records.keyOf(group, kind, index);
    this.delKey(this.records.key);
  }

  /** Returns the batch, and begins an empty one. */
  take(): TakenBatch {
    const taken = { batch: this.begin(), largeEntries: this.largeEntries };
    this.largeEntries = [];
    this.batch = null;
    this.bytes = 0;
    this.entries = 0;
    this.mustSync = false;
    return taken;
  }

  private delPieces(entryKey: Uint8Array): void {
    const pieceKeys = this.pieces.take(entryKey);
    if (pieceKeys.length === 0) return;
    for (const key of pieceKeys) this.delKey(key);
    // An entry that is only noted must not be added after what replaces it.
    const at = this.largeEntries.findIndex(({ key }) => equalBytes(key, entryKey));
    const [noted] = at < 0 ? [] : this.largeEntries.splice(at, 1);
    this.bytes -= noted?.entry.data.length ?? 0;
  }

  private delKey(key: Uint8Array): void {
    this.begin().del(key);
    this.bytes += key.length;
  }
}

const BYTES_BUCKETS: readonly number[] = [
  256, 1_024, 4_096, 16_384, 65_536, 262_144, 1_048_576, 4_194_304, 16_777_216,
];
const COUNT_BUCKETS: readonly number[] = [0, 1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024, 4096];

export interface LogMetrics {
  readonly fsyncSeconds: Histogram;
  readonly batchEntries: Histogram;
  readonly batchBytes: Histogram;
  readonly damagedRecords: Counter;
}

export function logMetrics(metrics: MetricsRegistry, sync: boolean): LogMetrics {
  metrics.gaugeValue('log_sync_disabled', '1 when the log is not fsynced: power loss takes writes.', () =>
    sync ? 0 : 1,
  );
  return {
    fsyncSeconds: metrics.histogram('log_fsync_seconds', 'Time to write and fsync one batch of the log.'),
    batchEntries: metrics.histogram('log_batch_entries', 'Log entries in a batch.', {}, COUNT_BUCKETS),
    batchBytes: metrics.histogram('log_batch_bytes', 'Bytes in a batch of the log.', {}, BYTES_BUCKETS),
    damagedRecords: metrics.counter(
      'log_corrupt_records_total',
      'Records of the log that were read back damaged.',
    ),
  };
}
