/** Reads the items of a snapshot without keeping them, for backups. The loader does the decoding. */
import { KNOWN_VERSIONS } from '../../base/index.js';
import type { Item } from '../table/item.js';
import type { ShardState } from './shard-state.js';
import { KvSnapshotLoader } from './snapshot.js';

export interface SnapshotHeader {
  readonly timestampMs: number;
  readonly lastVersion: number;
  /** Including items that have expired and are not reaped yet. */
  readonly itemCount: number;
}

export class SnapshotReader extends KvSnapshotLoader {
  private itemsRead = 0;

  /** The item is valid during the call. */
  constructor(private readonly onItem: (database: number, item: Item) => void) {
    super(KNOWN_VERSIONS, () => undefined);
  }

  /** Known once the first chunk was pushed. */
  get header(): SnapshotHeader {
    if (this.state === null) throw new RangeError('snapshot: empty');
    const { timestampMs, lastVersion } = this.state;
    return { timestampMs, lastVersion, itemCount: this.expected.itemCount };
  }

  /** Throws a `RangeError` if items are missing. */
  override finish(): void {
    const { itemCount } = this.header;
    this.drop();
    if (this.itemsRead !== itemCount)
      throw new RangeError(`snapshot: ${this.itemsRead} items instead of ${itemCount}`);
  }

  protected override prepareTable(): void {
    // No item is stored.
  }

  protected override prepareTier(): void {
    // Nor is a cold one.
  }

  protected override addItem(state: ShardState, item: Item): void {
    this.itemsRead++;
    this.onItem(state.database, item);
  }
}
