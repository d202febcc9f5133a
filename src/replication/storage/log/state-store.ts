/**
 * The state store is a LevelDB store that holds all of the log's records except the entries
 * (replication/codec/disk/records.ts). Changes are buffered here, keeping only the latest for each key, until the next
 * drain. A drain writes them to LevelDB (drains.ts). Until then, they are on disk only in the journal, a write-ahead
 * file that is written in batches.
 *
 * LevelDB can silently drop writes from its own log file. Every write therefore includes a drain mark, a record with
 * the last drained batch and a checksum over all other records. The checksum reveals any lost change, unless a later
 * write has replaced that record anyway.
 */
import { copyBytes, type BatchNumber } from '../../../foundation/base/index.js';
import {
  NODE_GROUP,
  recordDigest,
  recordKey,
  RecordKind,
  RecordReader,
  RecordWriter,
} from '../../codec/index.js';
import type { Crc32, Done, OrderedStore, StoreRecord } from '../../../foundation/ports/index.js';

/** Changes keyed by `idOf(key)`. A null value is a deletion. */
export type StateChanges = Map<string, { readonly key: Uint8Array; readonly value: Uint8Array | null }>;

export interface StateFound {
  /** All records except the drain mark, keyed by `idOf(key)`, in key order. */
  readonly records: Map<string, StoreRecord>;
  readonly isEmpty: boolean;
  /** The last batch that was drained, or 0 if it is unknown. */
  readonly drained: BatchNumber;
  /** The reason why records may be missing or outdated, or null if they are complete. */
  readonly loss: string | null;
}

/**
 * A key that sorts after all real keys. It consists of `NODE_GROUP`, the highest group number, and a record kind that
 * is never used.
 */
const END_OF_KEYS = Uint8Array.of(0xff, 0xff, 0xff, 0xff, 0xff);
const MARK_ID = idOf(recordKey(NODE_GROUP, RecordKind.drainMark, 0));

/** Converts a key to a string for use in maps. */
export function idOf(key: Uint8Array): string {
  let id = '';
  for (const byte of key) id += String.fromCharCode(byte);
  return id;
}

export class StateStore {
  private changes: StateChanges = new Map();
  /** Each stored record's contribution to `checksum`. */
  private readonly digests = new Map<string, number>();
  private checksum = 0;

  constructor(
    private readonly store: OrderedStore,
    private readonly crc32: Crc32,
  ) {}

  /** Reads all records. Must be called first. */
  load(done: (error: Error | null, found: StateFound) => void): void {
    this.store.scan({ gte: new Uint8Array(0), lt: END_OF_KEYS }, (error, all) => {
      const records = new Map(all.map((record) => [idOf(record.key), record]));
      const stored = records.get(MARK_ID);
      records.delete(MARK_ID);
      for (const [id, { key, value }] of records) this.count(id, key, value);
      const mark = stored && new RecordReader(this.crc32).drainMark(stored.key, stored.value);
      let loss: string | null = null;
      if (!mark && all.length > 0) loss = "the drain mark in the log's state store is missing or corrupt";
      else if (mark && mark.checksum !== this.checksum)
        loss = "records are missing from the log's state store";
      done(error, { records, isEmpty: all.length === 0, drained: mark?.batch ?? 0, loss });
    });
  }

  /** Buffers a change. The key and value are copied. */
  put(key: Uint8Array, value: Uint8Array): void {
    this.changes.set(idOf(key), { key: copyBytes(key), value: copyBytes(value) });
  }

  delete(key: Uint8Array): void {
    this.changes.set(idOf(key), { key: copyBytes(key), value: null });
  }

  takeChanges(): StateChanges {
    const { changes } = this;
    this.changes = new Map();
    return changes;
  }

  /**
   * Writes and syncs `changes`, and records `drained` as the last journal batch that they cover. Calls must not
   * overlap, and must pass the changes in the order in which `takeChanges` returned them.
   */
  write(changes: StateChanges, drained: BatchNumber, done: Done): void {
    const batch = this.store.batch();
    for (const [id, { key, value }] of changes) {
      this.count(id, key, value);
      if (value === null) batch.del(key);
      else batch.put(key, value);
    }
    const mark = new RecordWriter(this.crc32);
    mark.drainMark({ batch: drained, checksum: this.checksum });
    batch.put(mark.key, mark.value);
    this.store.write(batch, true, done);
  }

  compact(done: Done): void {
    this.store.compact(done);
  }

  private count(id: string, key: Uint8Array, value: Uint8Array | null): void {
    const digest = value === null ? 0 : recordDigest(key, value, this.crc32);
    this.checksum = (this.checksum - (this.digests.get(id) ?? 0) + digest) >>> 0;
    if (value === null) this.digests.delete(id);
    else this.digests.set(id, digest);
  }
}
