/**
 * A point-in-time view of the cold (on-disk) items, for a checkpoint or a verification. The items are stored in
 * records, one per key hash, and the view reads the records in hash order. Before a record that the view hasn't reached
 * yet changes, the record is copied to the view's own `ColdSpace`. A view that is read slowly therefore uses disk
 * space, but almost no memory.
 */
import type { ColdStore } from '../../../foundation/ports/index.js';
import type { Item } from '../table/item.js';
import type { FrozenItems } from '../table/table.js';
import { ColdRecords } from './cold-records.js';
import { END_OF_HASHES } from './cuckoo-filter.js';

export class FrozenColdItems implements FrozenItems {
  readonly garbageShare = 0;
  isCutOff = false;
  private isOver = false;
  /**
   * The original contents of the records that have changed. An empty one means that the hash had no items when the view
   * was created.
   */
  private saved: ColdRecords | null = null;
  /** The records of all hashes below this value have been read. */
  private cursor = 0;
  /** The hashes to read next, descending, and the end of their range. */
  private hashes: number[] = [];
  private rangeEnd = 0;
  /** The remaining items of the last record read. */
  private items: Item[] = [];

  constructor(
    private readonly live: ColdRecords,
    private readonly store: ColdStore,
    /** Called when the view has been fully read, released or cut off. */
    private readonly onOver: (view: FrozenColdItems) => void,
  ) {}

  /** Call before the record for this hash changes. `items` are the record's current items. */
  beforeChange(hash: number, items: readonly Item[]): void {
    if (hash < this.cursor) return;
    const saved = (this.saved ??= new ColdRecords(this.store.createSpace()));
    if (saved.filter.stampOf(hash) !== 0) return;
    for (const item of items) this.live.loadValue(item);
    saved.write(hash, items, items);
  }

  next(into: Item): boolean {
    while (!this.isOver) {
      const item = this.items.pop();
      if (item !== undefined) {
        into.show(item);
        return true;
      }
      const hash = this.hashes.pop();
      if (hash !== undefined) this.readRecord(hash);
      else if (this.rangeEnd < END_OF_HASHES) this.listNextRange();
      else this.release();
    }
    return false;
  }

  release(): void {
    if (this.isOver) return;
    this.isOver = true;
    this.items = [];
    this.saved?.drop();
    this.saved = null;
    this.onOver(this);
  }

  /** Called when the table is closed. The reader can see from `isCutOff` that the view is incomplete. */
  cutOff(): void {
    this.isCutOff = true;
    this.release();
  }

  /**
   * Fills `hashes` for the next range of hashes. It combines the live and the saved records, because every record that
   * existed at the freeze is either unchanged or has been saved.
   */
  private listNextRange(): void {
    const from = this.rangeEnd;
    const end = Math.min(this.live.filter.pageEnd(from), this.saved?.filter.pageEnd(from) ?? END_OF_HASHES);
    const saved = this.saved?.filter.hashesIn(from, end) ?? [];
    this.hashes = [...new Set([...this.live.filter.hashesIn(from, end), ...saved])].sort((a, b) => b - a);
    this.rangeEnd = end;
  }

  private readRecord(hash: number): void {
    const { saved } = this;
    const records = saved !== null && saved.filter.stampOf(hash) !== 0 ? saved : this.live;
    this.items = records.read(hash).map((item) => records.loadValue(item));
    this.cursor = hash + 1;
  }
}
