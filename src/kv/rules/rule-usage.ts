/**
 * What the keys of one prefix take in a shard, and how far the keys that existed before its rule have been scanned. All of it
 * is replicated state. It is kept for each database, so that one can be emptied or swapped in constant time.
 *
 *   for each database: u64 bytes | u64 items | u64 countedTo | u64 scannedTo
 *
 * Invariant: `bytes` and `items` are those of the prefix's items whose hashes are below `countedTo`, expired or not.
 * `coldBytes` and `coldItems` are the part of them that is on disk; a snapshot's cold items give them.
 */
import type { ByteReader, ByteWriter } from '../../base/index.js';
import { DATABASE_COUNT } from '../encoding/command-encoding.js';

/** Hashes are below this. */
export const END_OF_HASHES = 2 ** 32;

class DatabaseUsage {
  bytes = 0;
  items = 0;
  coldBytes = 0;
  coldItems = 0;
  countedTo = 0;
  /** At most `countedTo`. It goes back to 0 when the rule gets a shorter time to live. */
  scannedTo = 0;
}

export class RuleUsage {
  /** The sum of the charges in all databases. */
  bytes = 0;
  items = 0;
  coldBytes = 0;
  coldItems = 0;
  /** Whether some existing keys have not been scanned yet. */
  isScanning = true;
  private readonly databases = Array.from({ length: DATABASE_COUNT }, () => new DatabaseUsage());

  isCounted(database: number, hash: number): boolean {
    return hash < this.of(database).countedTo;
  }

  add(database: number, bytes: number, items: number): void {
    const usage = this.of(database);
    usage.bytes += bytes;
    usage.items += items;
    this.bytes += bytes;
    this.items += items;
  }

  /** Items that `add` has counted have gone to disk, or left it. */
  addCold(database: number, bytes: number, items: number): void {
    const usage = this.of(database);
    usage.coldBytes += bytes;
    usage.coldItems += items;
    this.coldBytes += bytes;
    this.coldItems += items;
  }

  get bytesInMemory(): number {
    return this.bytes - this.coldBytes;
  }

  get itemsInMemory(): number {
    return this.items - this.coldItems;
  }

  scannedTo(database: number): number {
    return this.of(database).scannedTo;
  }

  /** All items of the database below this hash have been scanned. */
  advance(database: number, hash: number): void {
    const usage = this.of(database);
    usage.countedTo = Math.max(usage.countedTo, hash);
    usage.scannedTo = Math.max(usage.scannedTo, hash);
    this.isScanning = this.databases.some(({ scannedTo }) => scannedTo < END_OF_HASHES);
  }

  scanAgain(): void {
    for (const usage of this.databases) usage.scannedTo = 0;
    this.isScanning = true;
  }

  clear(database: number): void {
    const { bytes, items, coldBytes, coldItems } = this.of(database);
    this.add(database, -bytes, -items);
    this.addCold(database, -coldBytes, -coldItems);
    this.advance(database, END_OF_HASHES);
  }

  /** Returns the function that undoes a `clear` that follows. */
  saveForUndo(database: number): () => void {
    const saved = { ...this.of(database) };
    return () => {
      this.add(database, saved.bytes, saved.items);
      this.addCold(database, saved.coldBytes, saved.coldItems);
      Object.assign(this.of(database), saved);
      this.advance(database, 0);
    };
  }

  swap(a: number, b: number): void {
    [this.databases[a], this.databases[b]] = [this.of(b), this.of(a)];
  }

  encode(w: ByteWriter): void {
    for (const { bytes, items, countedTo, scannedTo } of this.databases) {
      for (const number of [bytes, items, countedTo, scannedTo]) w.u64(number);
    }
  }

  /** Fills a new object from a snapshot. */
  load(reader: ByteReader): void {
    for (let database = 0; database < DATABASE_COUNT; database++) {
      this.add(database, reader.u64(), reader.u64());
      this.of(database).countedTo = reader.u64();
      this.advance(database, reader.u64());
    }
  }

  private of(database: number): DatabaseUsage {
    return this.databases[database] as DatabaseUsage;
  }
}
