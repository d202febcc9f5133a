/**
 * Lists each key's pending operations in call order. That shows which earlier operations a call has to wait for, and which
 * writes are *superseded*, because a later operation on their key has completed or may have taken effect. If a superseded
 * write is rejected, it must not be retried, because it would then take effect after that later operation.
 *
 * No lookup is needed while a client only reads or only writes, and its operations are answered in order. So new operations
 * are kept in a plain list, and their keys are hashed only when a lookup needs them.
 *
 * Writes are superseded by whole keys. With 100,000 operations in flight, hashes alone would collide too often.
 */
import { equalBytes } from '../../foundation/base/index.js';

const NONE = -1;
const BUCKETS_MIN = 1024;

/** Accesses operations by their index in the table. */
export interface IndexedOperations {
  /** The keys on which the operation is ordered. */
  keysOf(pendingIndex: number): readonly Uint8Array[];
  isWrite(pendingIndex: number): boolean;
}

/** What an operation is to a later one on its key. One that is `ahead` runs first in any case, and so do those before it. */
export type Relation = 'awaited' | 'ahead' | 'unrelated';

/** One key of one operation. Keys with the same 32-bit hash share a list. */
class KeyUse {
  after: KeyUse | null = null;
  /** The operation's next key. */
  sibling: KeyUse | null = null;
  /** For the last use of a hash, that of another hash in the same bucket. */
  neighbor: KeyUse | null = null;
  /** The closest write before this one, which may have been removed since. */
  private write: KeyUse | null;
  isRemoved = false;
  isSuperseded = false;

  constructor(
    public pendingIndex: number,
    readonly key: Uint8Array,
    readonly hash: number,
    readonly isWrite: boolean,
    public before: KeyUse | null,
  ) {
    this.write = before?.isWrite === false ? before.earlierWrite() : before;
    if (before !== null) before.after = this;
  }

  earlierWrite(): KeyUse | null {
    while (this.write?.isRemoved === true) this.write = this.write.write;
    return this.write;
  }

  remove(): void {
    const { before, after } = this;
    if (before !== null) before.after = after;
    if (after !== null) after.before = before;
    this.before = this.after = this.sibling = this.neighbor = null;
    this.isRemoved = true;
    // Otherwise a busy key's removed writes would all stay reachable.
    this.earlierWrite();
  }
}

/** The last use of each hash. A `Map` would allocate a new table every few insertions and deletions. */
class LastUses {
  private buckets = emptyBuckets(BUCKETS_MIN);
  private count = 0;

  get(hash: number): KeyUse | null {
    let use = this.buckets[hash & (this.buckets.length - 1)] as KeyUse | null;
    while (use !== null && use.hash !== hash) use = use.neighbor;
    return use;
  }

  add(use: KeyUse): void {
    if (++this.count > this.buckets.length) this.grow();
    this.link(use);
  }

  delete(use: KeyUse): void {
    const { buckets } = this;
    const at = use.hash & (buckets.length - 1);
    let other = buckets[at] as KeyUse;
    if (other === use) buckets[at] = use.neighbor;
    else {
      while (other.neighbor !== use) other = other.neighbor as KeyUse;
      other.neighbor = use.neighbor;
    }
    use.neighbor = null;
    if (--this.count === 0 && buckets.length > BUCKETS_MIN) this.buckets = emptyBuckets(BUCKETS_MIN);
  }

  private link(use: KeyUse): void {
    const at = use.hash & (this.buckets.length - 1);
    use.neighbor = this.buckets[at] as KeyUse | null;
    this.buckets[at] = use;
  }

  private grow(): void {
    const { buckets } = this;
    this.buckets = emptyBuckets(2 * buckets.length);
    for (let use of buckets) {
      while (use !== null) {
        const { neighbor } = use;
        this.link(use);
        use = neighbor;
      }
    }
  }
}

function emptyBuckets(count: number): (KeyUse | null)[] {
  return new Array<KeyUse | null>(count).fill(null);
}

export class KeyIndex {
  private readonly lastUses = new LastUses();
  /**
   * By the operation's index: its first key, or null if it has none. Undefined until its keys are hashed. Such operations are
   * in the list that ends with `lastNew`.
   */
  private readonly uses: (KeyUse | null | undefined)[];
  private lastNew = NONE;
  private before: Int32Array;
  private after: Int32Array;

  constructor(
    private readonly operations: IndexedOperations,
    capacity: number,
  ) {
    this.uses = new Array<undefined>(capacity).fill(undefined);
    this.before = new Int32Array(capacity);
    this.after = new Int32Array(capacity);
  }

  grow(capacity: number): void {
    const { before, after } = this;
    this.before = new Int32Array(capacity);
    this.before.set(before);
    this.after = new Int32Array(capacity);
    this.after.set(after);
    while (this.uses.length < capacity) this.uses.push(undefined);
  }

  /** Adds an operation that was called after all operations already in the index. */
  add(pendingIndex: number): void {
    this.before[pendingIndex] = this.lastNew;
    this.after[pendingIndex] = NONE;
    if (this.lastNew !== NONE) this.after[this.lastNew] = pendingIndex;
    this.lastNew = pendingIndex;
  }

  remove(pendingIndex: number): void {
    let use = this.uses[pendingIndex];
    if (use === undefined) {
      const before = this.before[pendingIndex] as number;
      const after = this.after[pendingIndex] as number;
      if (before !== NONE) this.after[before] = after;
      if (after !== NONE) this.before[after] = before;
      else this.lastNew = before;
      return;
    }
    this.uses[pendingIndex] = undefined;
    while (use !== null) {
      const sibling: KeyUse | null = use.sibling;
      if (use.after === null) {
        if (use.before !== null) this.lastUses.add(use.before);
        this.lastUses.delete(use);
      }
      use.remove();
      use = sibling;
    }
  }

  /**
   * Lets other operations, which `add` wasn't called for, take this one's place on some of its keys. `heirs` has one of them,
   * or -1, for each key after the first.
   */
  handOver(pendingIndex: number, heirs: readonly number[]): void {
    let previous = this.firstUseOf(pendingIndex);
    for (const heir of heirs) {
      const use = previous?.sibling ?? null;
      if (heir === NONE) previous = use;
      else this.uses[heir] = use;
      if (heir === NONE || previous === null || use === null) continue;
      previous.sibling = use.sibling;
      use.sibling = null;
      use.pendingIndex = heir;
    }
  }

  /** Whether a write to this key, or to one with the same hash, is pending. */
  hasWrite(key: Uint8Array): boolean {
    this.hashNewKeys();
    const last = this.lastUses.get(hashOfKey(key) | 0);
    return last !== null && (last.isWrite || last.earlierWrite() !== null);
  }

  /**
   * Returns an earlier operation that shares a key with this one and that `matches`, or -1. Two reads don't count. On each
   * key, it looks no further than the closest write.
   */
  findEarlier(pendingIndex: number, matches: (earlier: number) => boolean): number {
    for (let use = this.firstUseOf(pendingIndex); use !== null; use = use.sibling) {
      let other = use.isWrite ? use.before : use.earlierWrite();
      for (; other !== null; other = other.isWrite ? null : other.before)
        if (other.pendingIndex !== pendingIndex && matches(other.pendingIndex)) return other.pendingIndex;
    }
    return NONE;
  }

  /** Whether an earlier write shares a key with this operation. */
  followsWrite(pendingIndex: number): boolean {
    for (let use = this.firstUseOf(pendingIndex); use !== null; use = use.sibling)
      if (use.earlierWrite() !== null) return true;
    return false;
  }

  /**
   * Returns an earlier operation that shares a key with this one and that it has to wait for, or -1. Reads count too. On each
   * key, it looks only at the closest operation that isn't `unrelated`.
   */
  findClosest(pendingIndex: number, relationOf: (earlier: number, later: number) => Relation): number {
    for (let use = this.firstUseOf(pendingIndex); use !== null; use = use.sibling) {
      for (let other = use.before; other !== null; other = other.before) {
        const relation =
          other.pendingIndex === pendingIndex ? 'unrelated' : relationOf(other.pendingIndex, pendingIndex);
        if (relation === 'awaited') return other.pendingIndex;
        if (relation === 'ahead') break;
      }
    }
    return NONE;
  }

  /** The operation completed or may have taken effect, so earlier writes to any of its keys are superseded. */
  markEarlier(pendingIndex: number): void {
    for (let use = this.firstUseOf(pendingIndex); use !== null; use = use.sibling) {
      for (let write = use.earlierWrite(); write !== null; write = write.earlierWrite()) {
        if (!equalBytes(write.key, use.key)) continue;
        if (write.isSuperseded) break; // so are all earlier ones
        write.isSuperseded = true;
      }
    }
  }

  isSuperseded(pendingIndex: number): boolean {
    for (let use = this.uses[pendingIndex] ?? null; use !== null; use = use.sibling)
      if (use.isSuperseded) return true;
    return false;
  }

  private firstUseOf(pendingIndex: number): KeyUse | null {
    this.hashNewKeys();
    return this.uses[pendingIndex] as KeyUse | null;
  }

  private hashNewKeys(): void {
    let at = this.lastNew;
    this.lastNew = NONE;
    while (at !== NONE && this.before[at] !== NONE) at = this.before[at] as number;
    for (; at !== NONE; at = this.after[at] as number) this.hashKeysOf(at);
  }

  private hashKeysOf(pendingIndex: number): void {
    const { operations, lastUses } = this;
    const isWrite = operations.isWrite(pendingIndex);
    let previous: KeyUse | null = null;
    this.uses[pendingIndex] = null;
    for (const key of operations.keysOf(pendingIndex)) {
      const hash = hashOfKey(key) | 0;
      const use = new KeyUse(pendingIndex, key, hash, isWrite, lastUses.get(hash));
      lastUses.add(use);
      if (use.before !== null) lastUses.delete(use.before);
      if (previous === null) this.uses[pendingIndex] = use;
      else previous.sibling = use;
      previous = use;
    }
  }
}

/** Hashes with FNV-1a, and then applies the final mix of MurmurHash3, so that the high bits depend on the whole key. */
export function hashOfKey(key: Uint8Array, length = key.length): number {
  let hash = 0x811c9dc5;
  for (let i = 0; i < length; i++) hash = Math.imul(hash ^ (key[i] as number), 0x01000193);
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return (hash ^ (hash >>> 16)) >>> 0;
}
