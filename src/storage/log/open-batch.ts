/**
 * The batch that collects changes while another one is being written. Records are encoded into one reused buffer and
 * copied to the store's batch.
 *
 * A large entry is only noted here. Its pieces are added when the batch has been taken, over several turns (batch-writer.ts).
 */
import { equalBytes, type GroupId, type LogIndex } from '../../base/index.js';
import { ENTRY_PIECE_BYTES, EntryPieces, RecordKind, RecordWriter } from '../../codec/index.js';
import type { Crc32, OrderedStore, StoreBatch } from '../../ports/index.js';
import type { Entry } from '../../raft/index.js';
import type { StoredPieces } from './stored-pieces.js';

/** Bytes in the store's write buffer for each operation besides key and value. A lower bound is safe. */
const OPERATION_BYTES_MIN = 24;
/** An entry of up to this size is one record. A full batch of small commands is such an entry. */
const WHOLE_ENTRY_BYTES_MAX = 2 * ENTRY_PIECE_BYTES;

export interface TakenBatch {
  readonly batch: StoreBatch;
  /** These entries belong to the batch, and are still to be added to it. */
  readonly largeEntries: EntryPieces[];
}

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
