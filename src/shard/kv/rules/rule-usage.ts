/**
 * Tracks how much space the keys of one prefix rule (shard-rules.ts) use in a shard. Keys that existed before the rule
 * are counted by a scan in hash order, whose progress is tracked here too. All of this is replicated state. It is
 * tracked per database, so that a database can be flushed or swapped in constant time.
 *
 *   for each database: u64 bytes | u64 items | u64 countedTo | u64 scannedTo | u64 orphanedBytes
 *   then:              u64 withheldBytes | u64 nextWithheldBytes
 *
 * Invariant: `bytes` and `items` count the prefix's items, expired or not, whose hashes are below `countedTo`.
 * `coldBytes` and `coldItems` count the subset that is on disk, and `charges` the rest. Those are recomputed from a
 * snapshot's items.
 */
import type { ByteReader, ByteWriter } from '../../../foundation/base/index.js';
import { DATABASE_COUNT } from '../../protocol/index.js';
import { LifetimeCharges } from '../../store/index.js';

/** The exclusive upper bound for hashes. */
export const END_OF_HASHES = 2 ** 32;

class DatabaseUsage {
  bytes = 0;
  items = 0;
  coldBytes = 0;
  coldItems = 0;
  charges = new LifetimeCharges();
  orphanedBytes = 0;
  countedTo = 0;
  /**
   * Items with lower hashes have had the rule's TTL applied. This value is at most `countedTo`, and is reset to 0 when
   * the TTL is shortened.
   */
  scannedTo = 0;
}

export class RuleUsage {
  /** The bytes that count against the rule's limits, summed over all databases. */
  bytes = 0;
  items = 0;
  coldBytes = 0;
  coldItems = 0;
  /**
   * The part of `bytes` in keys that a slot migration is copying to this shard, or has left behind in it. The former
   * are counted, and the latter estimated (`disown`).
   */
  orphanedBytes = 0;
  /** How much of its part of the limit the shard leaves unused, because a slot migration may have put another above its part. */
  withheldBytes = 0;
  /** What is added to that if the prepared slot migration commits. */
  nextWithheldBytes = 0;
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

  /** Records that items already counted by `add` have moved to or from disk. */
  addCold(database: number, bytes: number, items: number): void {
    const usage = this.of(database);
    usage.coldBytes += bytes;
    usage.coldItems += items;
    this.coldBytes += bytes;
    this.coldItems += items;
  }

  /** Records that orphaned keys, which `add` counts too, have been stored or removed. */
  addOrphaned(database: number, bytes: number): void {
    const usage = this.of(database);
    // More may be removed than was estimated.
    const added = Math.max(bytes, -usage.orphanedBytes);
    usage.orphanedBytes += added;
    this.orphanedBytes += added;
  }

  /** Takes this fraction of the shard's own keys to be orphaned from now on. */
  disown(ratio: number): void {
    this.databases.forEach(({ bytes, orphanedBytes }, database) =>
      this.addOrphaned(database, Math.floor((bytes - orphanedBytes) * ratio)),
    );
  }

  clearOrphaned(): void {
    for (let database = 0; database < DATABASE_COUNT; database++) this.addOrphaned(database, -Infinity);
  }

  /** The charges of the database's counted items that are in memory. */
  chargesIn(database: number): LifetimeCharges {
    return this.of(database).charges;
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

  /** Records that all of the database's items below this hash have been scanned. */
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
    this.addOrphaned(database, -Infinity);
    this.of(database).charges = new LifetimeCharges();
    this.advance(database, END_OF_HASHES);
  }

  /** Call this before `clear`. Returns a function that undoes the `clear`. */
  saveForUndo(database: number): () => void {
    const saved = { ...this.of(database) };
    return () => {
      this.add(database, saved.bytes, saved.items);
      this.addCold(database, saved.coldBytes, saved.coldItems);
      this.addOrphaned(database, saved.orphanedBytes);
      Object.assign(this.of(database), saved);
      this.advance(database, 0);
    };
  }

  swap(a: number, b: number): void {
    [this.databases[a], this.databases[b]] = [this.of(b), this.of(a)];
  }

  encode(w: ByteWriter): void {
    for (const { bytes, items, countedTo, scannedTo, orphanedBytes } of this.databases) {
      for (const number of [bytes, items, countedTo, scannedTo, orphanedBytes]) w.u64(number);
    }
    w.u64(this.withheldBytes);
    w.u64(this.nextWithheldBytes);
  }

  /** Fills a new object from a snapshot. */
  load(reader: ByteReader): void {
    for (let database = 0; database < DATABASE_COUNT; database++) {
      this.add(database, reader.u64(), reader.u64());
      this.of(database).countedTo = reader.u64();
      this.advance(database, reader.u64());
      this.addOrphaned(database, reader.u64());
    }
    this.withheldBytes = reader.u64();
    this.nextWithheldBytes = reader.u64();
  }

  private of(database: number): DatabaseUsage {
    return this.databases[database] as DatabaseUsage;
  }
}
