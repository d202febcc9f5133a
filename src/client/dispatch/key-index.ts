/**
 * Finds superseded writes. A write is superseded when a later operation on its key has completed or may have taken
 * effect. If a superseded write is rejected, it must not be retried, because it would then take effect after that later
 * operation.
 *
 * The index is a hash table of the pending operations. Each bucket is a linked list in call order. Keys are compared
 * byte by byte, so a hash collision never marks the wrong write. Completed operations aren't tracked.
 *
 * An operation is in the bucket of its first key. A transaction's other keys are in a separate map, which costs nothing
 * while it is empty.
 *
 * No lookup is needed while responses arrive in order, as they almost always do. So new operations are kept in a plain
 * list, and their keys are hashed only when a lookup needs them.
 */
import { equalBytes } from '../../base/index.js';

const NONE = -1;
const BUCKET_BITS = 15;
/** The bucket of the operations whose keys aren't hashed yet. */
const UNHASHED = 1 << BUCKET_BITS;
const Superseded = { no: 0, onFirstKey: 1, onOtherKey: 2 } as const;

/** Accesses operations by their index in the table. */
export interface IndexedOperations {
  keyOf(pendingIndex: number): Uint8Array;
  otherKeysOf(pendingIndex: number): readonly Uint8Array[];
  isWrite(pendingIndex: number): boolean;
  /** The operation's number. Operations are numbered in call order. */
  numberOf(pendingIndex: number): number;
}

export class KeyIndex {
  private readonly lastOfBucket = new Int32Array(UNHASHED + 1).fill(NONE);
  /** For each bucket, the transactions that have one of their other keys in it. */
  private readonly byOtherKey = new Map<number, Set<number>>();
  private buckets: Int32Array;
  private before: Int32Array;
  private after: Int32Array;
  private superseded: Uint8Array;

  constructor(
    private readonly operations: IndexedOperations,
    capacity: number,
  ) {
    this.buckets = new Int32Array(capacity);
    this.before = new Int32Array(capacity);
    this.after = new Int32Array(capacity);
    this.superseded = new Uint8Array(capacity);
  }

  grow(capacity: number): void {
    const { buckets, before, after, superseded } = this;
    this.buckets = new Int32Array(capacity);
    this.buckets.set(buckets);
    this.before = new Int32Array(capacity);
    this.before.set(before);
    this.after = new Int32Array(capacity);
    this.after.set(after);
    this.superseded = new Uint8Array(capacity);
    this.superseded.set(superseded);
  }

  /** Adds an operation that was called after all operations already in the index. */
  add(pendingIndex: number): void {
    this.superseded[pendingIndex] = Superseded.no;
    this.append(pendingIndex, UNHASHED);
  }

  private append(pendingIndex: number, bucket: number): void {
    const last = this.lastOfBucket[bucket] as number;
    this.buckets[pendingIndex] = bucket;
    this.before[pendingIndex] = last;
    this.after[pendingIndex] = NONE;
    if (last !== NONE) this.after[last] = pendingIndex;
    this.lastOfBucket[bucket] = pendingIndex;
  }

  /** Moves the unhashed operations to their buckets, in call order. */
  private hashNewKeys(): void {
    let pendingIndex = this.lastOfBucket[UNHASHED] as number;
    if (pendingIndex === NONE) return;
    this.lastOfBucket[UNHASHED] = NONE;
    while (this.before[pendingIndex] !== NONE) pendingIndex = this.before[pendingIndex] as number;
    while (pendingIndex !== NONE) {
      const next = this.after[pendingIndex] as number;
      this.append(pendingIndex, bucketOf(this.operations.keyOf(pendingIndex)));
      for (const key of this.operations.otherKeysOf(pendingIndex)) {
        const indexes = this.byOtherKey.get(bucketOf(key)) ?? new Set<number>();
        this.byOtherKey.set(bucketOf(key), indexes.add(pendingIndex));
      }
      pendingIndex = next;
    }
  }

  remove(pendingIndex: number): void {
    const before = this.before[pendingIndex] as number;
    const after = this.after[pendingIndex] as number;
    if (before !== NONE) this.after[before] = after;
    if (after !== NONE) this.before[after] = before;
    else this.lastOfBucket[this.buckets[pendingIndex] as number] = before;
    if (this.byOtherKey.size === 0) return;
    for (const key of this.operations.otherKeysOf(pendingIndex)) {
      const indexes = this.byOtherKey.get(bucketOf(key));
      if (indexes?.delete(pendingIndex) === true && indexes.size === 0) this.byOtherKey.delete(bucketOf(key));
    }
  }

  /** The operation completed or may have taken effect, so earlier writes to any of its keys are superseded. */
  markEarlier(pendingIndex: number): void {
    const { operations } = this;
    this.hashNewKeys();
    const number = operations.numberOf(pendingIndex);
    this.markOnKey(operations.keyOf(pendingIndex), number, this.before[pendingIndex] as number);
    for (const key of operations.otherKeysOf(pendingIndex)) {
      this.markOnKey(key, number, this.lastOfBucket[bucketOf(key)] as number);
    }
  }

  /**
   * Marks the key's writes whose numbers are below `number`. It walks the key's bucket backward from the index `last`.
   */
  private markOnKey(key: Uint8Array, number: number, last: number): void {
    const { operations, superseded, byOtherKey } = this;
    for (let pendingIndex = last; pendingIndex !== NONE; pendingIndex = this.before[pendingIndex] as number) {
      if (operations.numberOf(pendingIndex) >= number || !operations.isWrite(pendingIndex)) continue;
      if (!equalBytes(operations.keyOf(pendingIndex), key)) continue;
      if (superseded[pendingIndex] === Superseded.onFirstKey) break; // all earlier writes are already marked
      superseded[pendingIndex] = Superseded.onFirstKey;
    }
    if (byOtherKey.size === 0) return;
    for (const pendingIndex of byOtherKey.get(bucketOf(key)) ?? []) {
      if (operations.numberOf(pendingIndex) >= number) return;
      if (this.isSuperseded(pendingIndex)) continue;
      if (operations.otherKeysOf(pendingIndex).some((other) => equalBytes(other, key)))
        superseded[pendingIndex] = Superseded.onOtherKey;
    }
  }

  isSuperseded(pendingIndex: number): boolean {
    return this.superseded[pendingIndex] !== Superseded.no;
  }
}

function bucketOf(key: Uint8Array): number {
  return hashOfKey(key) >>> (32 - BUCKET_BITS);
}

/** Hashes with FNV-1a, and then applies the final mix of MurmurHash3, so that the high bits depend on the whole key. */
export function hashOfKey(key: Uint8Array, length = key.length): number {
  let hash = 0x811c9dc5;
  for (let i = 0; i < length; i++) hash = Math.imul(hash ^ (key[i] as number), 0x01000193);
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return (hash ^ (hash >>> 16)) >>> 0;
}
