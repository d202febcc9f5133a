/**
 * A simulated ordered store with LevelDB's crash behavior. `tables` are durable. `log` holds the batches since the
 * store was opened. A power loss drops unsynced batches, and a flipped bit silently drops any run of batches. Opening
 * the store moves everything into the tables. A lost or misdirected write stays visible to the process that made it,
 * and is gone when the store is reopened.
 */
import { decodeLatin1, type Prng } from '../../../src/foundation/base/index.js';
import type { StoreRange, StoreRecord } from '../../../src/foundation/ports/index.js';

/** Shared by tables, log and index, so that a flipped bit is seen everywhere. */
interface Stored {
  readonly key: Uint8Array;
  value: Uint8Array;
}

interface Operation {
  readonly id: string;
  /** Null deletes the key. */
  readonly stored: Stored | null;
}

interface LoggedBatch {
  readonly operations: readonly Operation[];
  readonly synced: boolean;
  /** The batch was acknowledged, but never reached the disk. */
  isLost: boolean;
}

/** Uses one character per byte, so that the strings sort like the keys. */
function idOf(key: Uint8Array): string {
  return decodeLatin1(key);
}

export class SimBatch {
  readonly operations: Operation[] = [];
  bytes = 0;

  put(key: Uint8Array, value: Uint8Array): void {
    this.operations.push({ id: idOf(key), stored: { key: key.slice(), value: value.slice() } });
    this.bytes += key.length + value.length;
  }

  del(key: Uint8Array): void {
    this.operations.push({ id: idOf(key), stored: null });
    this.bytes += key.length;
  }

  get length(): number {
    return this.operations.length;
  }
}

export class StoreImage {
  private tables = new Map<string, Stored>();
  private log: LoggedBatch[] = [];
  private dropAtOpen: { from: number; count: number } | null = null;
  /** The store's current contents. */
  private index = new Map<string, Stored>();
  /** The sorted keys as of the last scan. `isSorted` is true while the list is still complete. */
  private sorted: readonly string[] = [];
  private isSorted = true;
  /** The life that has the store open, or 0. */
  lockedBy = 0;

  get size(): number {
    return this.index.size;
  }

  /** The number of batches in the log file, which holds those written since the store was last opened. */
  get logLength(): number {
    return this.log.length;
  }

  /** A copy, as if the directory were copied while a process may have it open. */
  copy(): StoreImage {
    const copy = new StoreImage();
    copy.tables = new Map(this.tables);
    copy.log = this.log.map((batch) => ({ ...batch }));
    copy.index = new Map(this.index);
    copy.isSorted = false;
    return copy;
  }

  /** Moves the log file into the tables, and silently drops corrupt batches. */
  open(): void {
    if (this.dropAtOpen) {
      this.log.splice(this.dropAtOpen.from, this.dropAtOpen.count);
      this.dropAtOpen = null;
      this.rebuild();
    }
    this.forgetLost();
    this.compact();
  }

  compact(): void {
    this.dropAtOpen = null;
    this.tables = new Map(this.index);
    this.log = [];
  }

  apply(batch: SimBatch, synced: boolean, isLost = false): void {
    this.log.push({ operations: batch.operations, synced, isLost });
    this.play(batch.operations);
  }

  /** Simulates a misdirected write that overwrites an older batch. Returns false if there is none. */
  loseOlder(prng: Prng): boolean {
    const older = this.log[prng.below(Math.max(1, this.log.length - 1))];
    if (older === undefined) return false;
    older.isLost = true;
    return true;
  }

  /**
   * Treats the log's last batches as written. Losing them looks exactly like a crash before their fsync (see
   * docs/internals/formats.md), so no node could detect it.
   */
  private forgetLost(): void {
    let end = this.log.length;
    while (end > 0 && this.log[end - 1]?.isLost === true) end--;
    const kept = this.log.filter((batch, i) => i >= end || !batch.isLost);
    if (kept.length === this.log.length) return;
    this.log = kept;
    this.rebuild();
  }

  scan(range: StoreRange): StoreRecord[] {
    const from = this.position(idOf(range.gte));
    const to = this.position(idOf(range.lt));
    const records: StoreRecord[] = [];
    let bytes = 0;
    for (let i = from; i < to; i++) {
      const stored = this.index.get(this.ids[i] as string) as Stored;
      records.push({ key: stored.key, value: stored.value });
      bytes += stored.value.length;
      if (records.length >= (range.countMax ?? Infinity) || bytes >= (range.bytesMax ?? Infinity)) break;
    }
    return records;
  }

  /** Everything up to the last synced batch survives, plus a random prefix of the later batches. */
  losePower(prng: Prng): void {
    let safe = 0;
    for (let i = 0; i < this.log.length; i++) if (this.log[i]?.synced) safe = i + 1;
    if (safe === this.log.length) return;
    this.log.length = safe + prng.below(this.log.length - safe + 1);
    this.rebuild();
  }

  /**
   * Simulates a flipped bit in the log file. `count` batches starting at `from` are lost when the store is next opened.
   */
  drop(from: number, count: number): void {
    this.dropAtOpen = { from, count };
  }

  /** Returns the keys in order. */
  keys(): Uint8Array[] {
    return this.ids.map((id) => (this.index.get(id) as Stored).key);
  }

  /** Flips a bit in the first value whose key matches `pick`. Returns false if no key matches. */
  flipValue(pick: (key: Uint8Array) => boolean, prng: Prng): boolean {
    for (const stored of this.index.values()) {
      if (!pick(stored.key) || stored.value.length === 0) continue;
      const value = stored.value.slice();
      const at = prng.below(value.length);
      value[at] = (value[at] as number) ^ (1 << prng.below(8));
      stored.value = value;
      return true;
    }
    return false;
  }

  private rebuild(): void {
    this.index = new Map(this.tables);
    this.isSorted = false;
    for (const batch of this.log) this.play(batch.operations);
  }

  /** Sorting is deferred, because only scans need it and they are rare. */
  private play(operations: readonly Operation[]): void {
    const { index } = this;
    for (const { id, stored } of operations) {
      if (stored === null) this.isSorted = !index.delete(id) && this.isSorted;
      else {
        this.isSorted &&= index.has(id);
        index.set(id, stored);
      }
    }
  }

  /** The ids of all keys, in order. */
  private get ids(): readonly string[] {
    if (!this.isSorted) {
      this.sorted = [...this.index.keys()].sort((a, b) => (a < b ? -1 : 1));
      this.isSorted = true;
    }
    return this.sorted;
  }

  /** How many keys are below `id`. */
  private position(id: string): number {
    const { ids } = this;
    let low = 0;
    let high = ids.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if ((ids[middle] as string) < id) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}
