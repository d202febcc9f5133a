/**
 * The keys of a large call, sorted in two ways without an object for each: by shard, to send them as each shard answers, and by
 * hash, to find those on which a later call has to wait. Each item is taken once, and the items of a key in their order.
 */
import { ByteWriter, slotOfKey, type GroupId, type Slot } from '../../base/index.js';
import { hashOfKey } from '../dispatch/key-index.js';
import type { Key } from '../keys/keys-and-values.js';

export const NO_ITEM = -1;

export class KeyList {
  /** Items that were not taken yet. */
  count: number;
  /** Each item is in two linked lists. Items that were taken through one are skipped in the other. */
  private readonly firstOfShard = new Map<GroupId, number>();
  private readonly nextOfShard: Int32Array;
  private readonly firstOfBucket: Int32Array;
  private readonly nextOfBucket: Int32Array;
  private readonly shardsOfItems: Int32Array;
  private readonly isTaken: Uint8Array;

  constructor(keys: readonly Key[], shardOf: (slot: Slot) => GroupId) {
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
      const shard = (this.shardsOfItems[item] = shardOf(slotOfKey(w.buffer, 0, w.length)));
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

  /** The shard's next item, or `NO_ITEM`. */
  takeOfShard(shard: GroupId): number {
    const item = this.take(this.firstOfShard.get(shard) ?? NO_ITEM, this.nextOfShard);
    this.firstOfShard.set(shard, item);
    return item;
  }

  /** The next item that may have this key, or `NO_ITEM`. */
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
