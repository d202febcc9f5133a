/**
 * Remembers the items that a script replaces or removes, so that a script that fails has changed nothing.
 *
 * Before each change the present item of the key is copied; `undo` puts the items back in the opposite order, with their
 * versions. The events of the change feed are recorded by `commit`, since readers must not see changes that are undone.
 *
 *   u8 event kind | u8 database | u64 version | u32 hash | key | u8 `Before` | unless absent: u64 version | u64 expiryMs | value
 */
import { ByteReader, ByteWriter, EMPTY_BYTES } from '../../base/index.js';
import type { EventKind } from '../feed/feed-events.js';
import type { ChangeFeed } from '../feed/feed.js';
import type { ShardRules } from '../rules/shard-rules.js';
import { Item } from '../table/item.js';
import type { Table } from '../table/table.js';

/** A larger buffer isn't kept between scripts. */
const KEPT_BYTES_MAX = 64 * 1024;
const INITIAL_BYTES = 256;

/** Where the key's item was before a change. */
const Before = { absent: 0, hot: 1, cold: 2 } as const;

/** The table of the selected database. */
interface SelectedTable {
  readonly table: Table;
  readonly rules: ShardRules;
  select(database: number): void;
}

export class UndoJournal {
  /** Bytes of all items that were replaced, removed or written. */
  touchedBytes = 0;
  private out = new ByteWriter(INITIAL_BYTES);
  /** Of the change that was read last. */
  private database = 0;
  /** Where each change begins in `out`. */
  private readonly starts: number[] = [];
  private readonly reader = new ByteReader(EMPTY_BYTES);
  private readonly item = new Item();
  private readonly present = new Item();

  get isEmpty(): boolean {
    return this.starts.length === 0;
  }

  /**
   * Must be called before each change. `changed` has the key and its hash, and the value that will be there; `version` is
   * that of the change.
   */
  save(table: Table, database: number, kind: EventKind, version: number, changed: Item): void {
    const { out, item } = this;
    const { keyBytes, keyStart, keyEnd, hash } = changed;
    this.starts.push(out.length);
    out.u8(kind);
    out.u8(database);
    out.u64(version);
    out.u32(hash);
    putBytes(out, keyBytes, keyStart, keyEnd);
    const exists = table.find(hash, keyBytes, keyStart, keyEnd, item);
    out.u8(!exists ? Before.absent : item.isCold ? Before.cold : Before.hot);
    this.touchedBytes += changed.valueEnd - changed.valueStart;
    if (!exists) return;
    out.u64(item.version);
    out.u64(item.expiryMs);
    putBytes(out, item.valueBytes, item.valueStart, item.valueEnd);
    this.touchedBytes += item.valueEnd - item.valueStart;
    item.release();
  }

  /** Puts all items back as they were. Leaves another database selected. */
  undo(state: SelectedTable): void {
    const { item, reader, starts } = this;
    for (let i = starts.length - 1; i >= 0; i--) {
      this.readChange(starts[i] as number);
      state.select(this.database);
      const { table, rules } = state;
      const { hash, keyBytes, keyStart, keyEnd } = item;
      const exists = table.find(hash, keyBytes, keyStart, keyEnd, this.present);
      if (exists) {
        rules.count(this.database, this.present, -1);
        table.remove(this.present);
      }
      const before = reader.u8();
      if (before !== Before.absent) {
        item.isCold = before === Before.cold;
        item.version = reader.u64();
        item.expiryMs = reader.u64();
        const length = reader.u32();
        item.setValue(reader.buffer, reader.position, reader.position + length);
        rules.count(this.database, item, 1);
        table.put(item);
      }
    }
    this.clear();
  }

  /** The changes stay: records them in the feed. */
  commit(feed: ChangeFeed): void {
    for (const start of this.starts) {
      const kind = this.readChange(start);
      feed.record(kind, this.item.version, this.database, this.item);
    }
    this.clear();
  }

  /** Fills `item` with the key of a change and its version, and leaves the reader behind them. */
  private readChange(start: number): EventKind {
    const { item, out } = this;
    const reader = this.reader.reset(out.buffer, start, out.length);
    const kind = reader.u8() as EventKind;
    this.database = reader.u8();
    item.version = reader.u64();
    item.hash = reader.u32();
    const length = reader.u32();
    item.setKey(reader.buffer, reader.position, reader.position + length);
    reader.skip(length);
    return kind;
  }

  private clear(): void {
    this.item.release();
    this.present.release();
    this.reader.reset(EMPTY_BYTES);
    this.starts.length = 0;
    this.touchedBytes = 0;
    this.out.reset();
    if (this.out.buffer.length > KEPT_BYTES_MAX) this.out = new ByteWriter(INITIAL_BYTES);
  }
}

function putBytes(w: ByteWriter, bytes: Uint8Array, start: number, end: number): void {
  w.u32(end - start);
  w.bytes(bytes, start, end);
}
