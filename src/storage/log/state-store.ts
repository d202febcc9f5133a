/**
 * The store with the log's state: all records but the entries (codec/disk/records.ts). Changes are collected here, the last one
 * for each key, until a drain writes them.
 *
 * LevelDB may silently drop batches of its own log file. So every write has a mark with a checksum over all records, which
 * shows any loss that a later write has not made good.
 */
import { copyBytes, type BatchNumber } from '../../base/index.js';
import {
  NODE_GROUP,
  recordDigest,
  recordKey,
  RecordKind,
  RecordReader,
  RecordWriter,
} from '../../codec/index.js';
import type { Crc32, Done, OrderedStore, StoreRecord } from '../../ports/index.js';

/** By `idOf` their keys. A value of null deletes. */
export type StateChanges = Map<string, { readonly key: Uint8Array; readonly value: Uint8Array | null }>;

export interface StateFound {
  /** By `idOf` their keys, in the order of keys. Without the mark. */
  readonly records: Map<string, StoreRecord>;
  readonly isEmpty: boolean;
  /** The last batch that was drained; 0 if that is unknown. */
  readonly drained: BatchNumber;
  /** Why records may be missing or out of date; null if none is. */
  readonly loss: string | null;
}

/** Above every key: the node's group number, and a kind that no record has. */
const END_OF_KEYS = Uint8Array.of(0xff, 0xff, 0xff, 0xff, 0xff);
const MARK_ID = idOf(recordKey(NODE_GROUP, RecordKind.drainMark, 0));

/** A key as a string, for maps. */
export function idOf(key: Uint8Array): string {
  let id = '';
  for (const byte of key) id += String.fromCharCode(byte);
  return id;
}

export class StateStore {
  private changes: StateChanges = new Map();
  /** What each record in the store adds to `checksum`. */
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
      if (!mark && all.length > 0) loss = "the mark of the log's state is missing or damaged";
      else if (mark && mark.checksum !== this.checksum) loss = "records of the log's state are missing";
      done(error, { records, isEmpty: all.length === 0, drained: mark?.batch ?? 0, loss });
    });
  }

  /** Copies key and value. */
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

  /** Writes and syncs the changes up to the end of a batch. One write at a time, in the order in which they were taken. */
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

  private count(id: string, key: Uint8Array, value: Uint8Array | null): void {
    const digest = value === null ? 0 : recordDigest(key, value, this.crc32);
    this.checksum = (this.checksum - (this.digests.get(id) ?? 0) + digest) >>> 0;
    if (value === null) this.digests.delete(id);
    else this.digests.set(id, digest);
  }
}
