/** Locks on the keys of one shard (docs/design/transactions.md#across-shards). */
import { assert } from '../../foundation/base/index.js';

/** Maximum number of bytes of a locked key's name that are shown to users. */
export const LOCKED_KEY_NAME_BYTES_MAX = 128;

/** The keys that a request uses, or that a transaction has locked. */
export interface LockSet {
  /** See `lockOf`. */
  readonly locks: readonly number[];
  /** Whether the set covers every key, including keys that don't exist. */
  readonly isWholeShard: boolean;
  /** Whether the locks are read locks, which other reads can share. */
  readonly isRead: boolean;
}

/**
 * The lock for all keys with this hash, in all databases. It has 30 bits, so that V8 doesn't allocate it on the heap.
 */
export function lockOf(hash: number): number {
  return hash & 0x3fffffff;
}

/** Thrown when a request needs a locked key. It isn't an `Error`, so it has no stack trace. Scripts can't catch it. */
export class LockConflict {}
export const LOCK_CONFLICT = new LockConflict();

/**
 * A writer's weight in the counts of lock holders. A reader has weight 1, and fewer readers than this are expected.
 * A count of at least `WRITER` is therefore taken to mean that a writer holds the lock.
 */
const WRITER = 1 << 15;

/** Counts the holders of each lock. Adding a holder doesn't check for conflicts with existing holders. */
export class LockTable {
  private readonly holders = new Map<number, number>();
  private wholeShardHolders = 0;
  private allHolders = 0;

  get isEmpty(): boolean {
    return this.allHolders === 0;
  }

  get hasWholeShardLock(): boolean {
    return this.wholeShardHolders > 0;
  }

  add(set: LockSet): void {
    this.count(set, weightOf(set));
  }

  remove(set: LockSet): void {
    this.count(set, -weightOf(set));
  }

  private count({ locks, isWholeShard }: LockSet, weight: number): void {
    const { holders } = this;
    this.allHolders += weight;
    if (isWholeShard) this.wholeShardHolders += weight;
    for (const lock of locks) {
      const count = (holders.get(lock) ?? 0) + weight;
      assert(count >= 0, 'a lock was released that is not held');
      if (count === 0) holders.delete(lock);
      else holders.set(lock, count);
    }
  }

  clear(): void {
    if (this.isEmpty) return;
    this.holders.clear();
    this.wholeShardHolders = this.allHolders = 0;
  }

  blocksKey(lock: number, isRead: boolean): boolean {
    return blocks((this.holders.get(lock) ?? 0) + this.wholeShardHolders, isRead);
  }

  /**
   * Whether any lock conflicts with locking the whole shard. Ignores `own`, the caller's lock set, which must already
   * be in the table.
   */
  blocksWholeShard(isRead: boolean, own: LockSet | null = null): boolean {
    return blocks(this.allHolders - (own === null ? 0 : weightOf(own)), isRead);
  }

  blocks({ locks, isWholeShard, isRead }: LockSet): boolean {
    if (this.isEmpty) return false;
    if (isWholeShard) return this.blocksWholeShard(isRead);
    for (let i = 0; i < locks.length; i++) if (this.blocksKey(locks[i] as number, isRead)) return true;
    return false;
  }
}

function weightOf({ isRead }: LockSet): number {
  return isRead ? 1 : WRITER;
}

function blocks(holders: number, isRead: boolean): boolean {
  return holders >= (isRead ? WRITER : 1);
}
