/**
 * A view of cold items as they were at one moment, for a checkpoint or a verification. It goes through the hashes in order.
 * Before a record changes that it has not passed, the record is copied to a space of the view's own. So a view that is read
 * slowly takes disk, and next to no memory.
 */
import type { ColdStore } from '../../ports/index.js';
import type { Item } from '../table/item.js';
import type { FrozenItems } from '../table/table.js';
import { ColdRecords } from './cold-records.js';
import { END_OF_HASHES } from './cuckoo-filter.js';

export class FrozenColdItems implements FrozenItems {
  readonly garbageShare = 0;
  isCutOff = false;
  private isOver = false;
  /** The records that have changed, as they were. An empty one stands for a record that didn't exist. */
  private saved: ColdRecords | null = null;
  /** The records of all lower hashes are read. */
  private cursor = 0;
  /** The hashes to read next, descending, and the end of their range. */
  private hashes: number[] = [];
  private rangeEnd = 0;
  /** What is left of the record that was read last. */
  private items: Item[] = [];

  constructor(
    private readonly live: ColdRecords,
    private readonly store: ColdStore,
    /** The view was read to its end, released, or cut off. */
    private readonly onOver: (view: FrozenColdItems) => void,
  ) {}

  /** To be called before the record of this hash changes; `items` are those that it has now. */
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

  /** The table is closed: `isCutOff` tells the reader that the view is incomplete. */
  cutOff(): void {
    this.isCutOff = true;
    this.release();
  }

  /** A record of the frozen moment is either unchanged, and so in the live filter, or saved. */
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
