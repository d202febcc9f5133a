/** The items of a batch call that haven't been submitted yet (batch-call.ts). */
import { ByteWriter, type GroupId } from '../../foundation/base/index.js';
import { NO_SHARD, type RouteTable } from '../connections/routing.js';
import { hashOfKey } from '../dispatch/key-index.js';
import type { Key } from '../keys-and-values.js';

export const NO_ITEM = -1;

export interface ItemList {
  /** The number of items not yet taken. */
  readonly count: number;
  readonly shards: readonly GroupId[];
  shardOf(item: number): GroupId;
  /** The shard's next item, or `NO_ITEM`. */
  takeOfShard(shard: GroupId): number;
  /** The next item that may have this key, or `NO_ITEM`. */
  takeOfKey(key: Uint8Array): number;
}

/** For a batch that is submitted at once, and so needs no index. */
export class OrderedList implements ItemList {
  readonly shards = [NO_SHARD];

  constructor(
    private readonly total: number,
    public count = total,
  ) {}

  shardOf(): GroupId {
    return NO_SHARD;
  }

  takeOfShard(): number {
    return this.count === 0 ? NO_ITEM : this.total - this.count--;
  }

  takeOfKey(): number {
    return this.takeOfShard();
  }
}

/**
 * Indexes a large batch's keys in two ways, without allocating an object per key. The index by shard is for sending
 * items as each shard responds. The index by hash finds the items that a later call must wait for. Each item is taken
 * once, and items with the same key are taken in order.
 */
export class KeyList implements ItemList {
  count: number;
  /** Each item is in two linked lists. An item taken through one list is skipped in the other. */
  private readonly firstOfShard = new Map<GroupId, number>();
  private readonly nextOfShard: Int32Array;
  private readonly firstOfBucket: Int32Array;
  private readonly nextOfBucket: Int32Array;
  private readonly shardsOfItems: Int32Array;
  private readonly isTaken: Uint8Array;

  constructor(keys: readonly Key[], routes: Pick<RouteTable, 'shardOf' | 'placements'>) {
    const count = (this.count = keys.length);
    this.nextOfShard = new Int32Array(count);
    this.firstOfBucket = new Int32Array(count).fill(NO_ITEM);
    this.nextOfBucket = new Int32Array(count);
    this.shardsOfItems = new Int32Array(count);
    this.isTaken = new Uint8Array(count);
    const w = new ByteWriter(256);
    for (let item = count - 1; item >= 0; item--) {
      const key = keys[item] as Key;
      w.reset();
      if (typeof key === 'string') w.utf8(key);
      else w.bytes(key);
      const shard = (this.shardsOfItems[item] = routes.shardOf(
        routes.placements.slotOf(0, w.buffer, 0, w.length),
      ));
      this.nextOfShard[item] = this.firstOfShard.get(shard) ?? NO_ITEM;
      this.firstOfShard.set(shard, item);
      const bucket = hashOfKey(w.buffer, w.length) % count;
      this.nextOfBucket[item] = this.firstOfBucket[bucket] as number;
      this.firstOfBucket[bucket] = item;
    }
  }

  get shards(): GroupId[] {
    return [...this.firstOfShard.keys()];
  }

  shardOf(item: number): GroupId {
    return this.shardsOfItems[item] as GroupId;
  }

  takeOfShard(shard: GroupId): number {
    const item = this.take(this.firstOfShard.get(shard) ?? NO_ITEM, this.nextOfShard);
    this.firstOfShard.set(shard, item);
    return item;
  }

  takeOfKey(key: Uint8Array): number {
    const bucket = hashOfKey(key) % this.firstOfBucket.length;
    return (this.firstOfBucket[bucket] = this.take(this.firstOfBucket[bucket] as number, this.nextOfBucket));
  }

  private take(first: number, next: Int32Array): number {
    let item = first;
    while (item !== NO_ITEM && this.isTaken[item] === 1) item = next[item] as number;
    if (item === NO_ITEM) return NO_ITEM;
    this.isTaken[item] = 1;
    this.count--;
    return item;
  }
}
