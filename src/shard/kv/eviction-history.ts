/**
 * Remembers when keys were evicted, for `quorate explain` (docs/design/cluster.md#who-deleted-a-key). It isn't part of the
 * replicated state. It keeps two hashes of each key and no names, and takes 2 MiB from the first eviction on.
 */
import { hashBytes, type ShardMs } from '../../foundation/base/index.js';
import type { Item } from '../store/index.js';

const BUCKET_BITS = 15;
/** A bucket's slots are ordered from newest to oldest, and its hashes share a cache line. */
const BUCKET_SLOTS = 4;
const SLOTS = BUCKET_SLOTS << BUCKET_BITS;

export class EvictionHistory {
  private slots: {
    /** The hash that the shard has for the key, which every change comes with. */
    readonly hashes: Int32Array;
    /** Another hash. With only one, a key could be mistaken for another once in 30,000 lookups. */
    readonly checks: Int32Array;
    /** 0 in an empty slot. */
    readonly timesMs: Float64Array;
  } | null = null;

  add({ hash, keyBytes, keyStart, keyEnd }: Item, atMs: ShardMs): void {
    const { hashes, checks, timesMs } = (this.slots ??= {
      hashes: new Int32Array(SLOTS),
      checks: new Int32Array(SLOTS),
      timesMs: new Float64Array(SLOTS),
    });
    const first = firstSlotOf(hash);
    let at = first;
    while (at < first + BUCKET_SLOTS - 1 && timesMs[at] !== 0) at++;
    for (; at > first; at--) {
      hashes[at] = hashes[at - 1] as number;
      checks[at] = checks[at - 1] as number;
      timesMs[at] = timesMs[at - 1] as number;
    }
    hashes[first] = hash;
    checks[first] = hashBytes(keyBytes, keyStart, keyEnd);
    timesMs[first] = atMs;
  }

  /** Call this for every other change, after which the eviction no longer explains why the key is missing. */
  forget(hash: number): void {
    const { slots } = this;
    if (slots === null) return;
    for (let at = firstSlotOf(hash), end = at + BUCKET_SLOTS; at < end; at++)
      if (slots.hashes[at] === (hash | 0)) slots.timesMs[at] = 0;
  }

  /** Returns when the key was evicted, or null if it wasn't, or if that has been forgotten. */
  find(hash: number, key: Uint8Array): ShardMs | null {
    if (this.slots === null) return null;
    const { hashes, checks, timesMs } = this.slots;
    const check = hashBytes(key) | 0;
    for (let at = firstSlotOf(hash), end = at + BUCKET_SLOTS; at < end; at++)
      if (hashes[at] === (hash | 0) && checks[at] === check && timesMs[at] !== 0)
        return timesMs[at] as number;
    return null;
  }

  clear(): void {
    this.slots = null;
  }
}

/** Uses the low bits, because the evictor sweeps a table in the order of the high ones. */
function firstSlotOf(hash: number): number {
  return (hash & ((1 << BUCKET_BITS) - 1)) * BUCKET_SLOTS;
}
