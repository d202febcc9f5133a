/**
 * When a replica's keys were last used, for OBJECT IDLETIME (docs/design/data.md#facts-for-scripts). It isn't
 * replicated. Keys share a few cells until someone asks for an idle time, and get their own cells from then on.
 *
 * Invariant: a key's time is never earlier than its last use here, because programs delete the keys that seem idle.
 */

const SHARED_CELLS = 256;
/** A bucket has the latest second at which any unlisted key was used, an unused word, and seven hashes with their seconds. */
const BUCKET_WORDS = 16;
const FIRST_CELL = 2;
const KEYS_PER_BUCKET = 6;
const BUCKETS_MIN = 16;
const BUCKETS_MAX = 2 ** 19;

export class IdleTimes {
  /** In milliseconds. Null until the first use, which is later than all uses that this replica hasn't seen. */
  private shared: Float64Array | null = null;
  private buckets: Uint32Array | null = null;

  get memoryBytes(): number {
    return this.buckets?.byteLength ?? 0;
  }

  /** Call it when another replica or shard may have served the keys. */
  restart(): void {
    this.shared = null;
  }

  /** The arguments are objects because V8 would allocate such large numbers. */
  touch(key: { readonly lookupHash: number }, clock: { readonly nowMs: number }): void {
    (this.shared ?? this.start(clock.nowMs))[key.lookupHash & (SHARED_CELLS - 1)] = clock.nowMs;
    if (this.buckets !== null) put(this.buckets, key.lookupHash, secondOf(clock.nowMs));
  }

  /** `keyCount` is the number of keys in the shard. */
  secondsOf(hash: number, nowMs: number, keyCount: number): number {
    const sharedMs = (this.shared ?? this.start(nowMs))[hash & (SHARED_CELLS - 1)] as number;
    const buckets = this.bucketsFor(keyCount, nowMs);
    const cell = cellOf(buckets, hash);
    const second = buckets[buckets[cell] === hash ? cell + 1 : bucketOf(buckets, hash)] as number;
    return Math.max(0, secondOf(nowMs) - Math.min(second, secondOf(sharedMs)));
  }

  setSeconds(hash: number, seconds: number, nowMs: number, keyCount: number): void {
    if (this.shared === null) this.start(nowMs);
    put(this.bucketsFor(keyCount, nowMs), hash, Math.max(0, secondOf(nowMs) - seconds));
  }

  private start(nowMs: number): Float64Array {
    this.buckets?.fill(secondOf(nowMs));
    return (this.shared = new Float64Array(SHARED_CELLS).fill(nowMs));
  }

  /** A table grows by repeating itself, which leaves each key's cell in the key's new bucket. */
  private bucketsFor(keyCount: number, nowMs: number): Uint32Array {
    const old = this.buckets;
    let count = BUCKETS_MIN;
    while (count < BUCKETS_MAX && count * KEYS_PER_BUCKET < keyCount) count *= 2;
    if (old !== null && old.length >= count * BUCKET_WORDS) return old;
    const buckets = new Uint32Array(count * BUCKET_WORDS);
    if (old === null) buckets.fill(secondOf(nowMs));
    else for (let at = 0; at < buckets.length; at += old.length) buckets.set(old, at);
    return (this.buckets = buckets);
  }
}

function secondOf(timeMs: number): number {
  return Math.floor(timeMs / 1000);
}

function bucketOf(buckets: Uint32Array, hash: number): number {
  return ((hash >>> 8) * BUCKET_WORDS) & (buckets.length - 1);
}

/** Returns the hash's cell, or else a cell with a hash of another bucket, which is free, or else the oldest cell. */
function cellOf(buckets: Uint32Array, hash: number): number {
  const bucket = bucketOf(buckets, hash);
  let oldest = bucket + FIRST_CELL;
  let free = 0;
  for (let cell = oldest; cell < bucket + BUCKET_WORDS; cell += 2) {
    if (buckets[cell] === hash) return cell;
    if (bucketOf(buckets, buckets[cell] as number) !== bucket) free = cell;
    else if ((buckets[cell + 1] as number) < (buckets[oldest + 1] as number)) oldest = cell;
  }
  return free || oldest;
}

function put(buckets: Uint32Array, hash: number, second: number): void {
  const bucket = bucketOf(buckets, hash);
  const cell = cellOf(buckets, hash);
  const replaced = buckets[cell] as number;
  if (replaced !== hash && bucketOf(buckets, replaced) === bucket)
    buckets[bucket] = Math.max(buckets[bucket] as number, buckets[cell + 1] as number);
  buckets[cell] = hash;
  buckets[cell + 1] = second;
}
