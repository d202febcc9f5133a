/**
 * A shard's databases. Each has its own table, so the same key can exist in several databases, and items don't need to
 * store their database number. Flushing a database or swapping two takes constant time, regardless of their size. See
 * docs/design/data.md#databases for the rationale.
 *
 * Database 0 always has a table. Any other database gets a table on its first write, and loses it if it is empty while
 * the shard is idle. A table with any key takes at least 4 KiB.
 */
import {
  CompactTable,
  Digest,
  TieredTable,
  RequestHolds,
  type ColdItems,
  type ColdTier,
  type FrozenItems,
  type Item,
  type ItemRef,
  type KeyHasher,
  type SweepSource,
  type Table,
} from '../../store/index.js';
import { DATABASE_COUNT } from '../../protocol/index.js';

/** A sweep cursor is database * HASH_COUNT + the cursor within that database's table. */
const HASH_COUNT = 2 ** 32;

/** The same for `sweepDue`. */
const DUE_CURSOR_COUNT = 2 ** 33;

/** The database whose items `Databases.sweep` visits for this cursor. */
export function databaseOfCursor(cursor: number): number {
  return Math.floor(cursor / HASH_COUNT);
}

export function firstCursorOf(database: number): number {
  return database * HASH_COUNT;
}

/** The statistics that INFO reports for a database. */
export interface DatabaseStats {
  readonly database: number;
  readonly items: number;
  readonly expiringItems: number;
  /** The average expiry time of the expiring items, in milliseconds since the epoch. */
  readonly averageExpiryMs: number;
}

/** The stand-in for a database without a table. Nothing is ever written to it. */
export const EMPTY_TABLE: Table = new CompactTable({ hash32: () => 0 });

export class Databases {
  private readonly tables: (Table | null)[] = new Array<Table | null>(DATABASE_COUNT).fill(null);
  /** The tables that exist, starting with database 0. Most shards have only database 0. */
  private existing: Table[];
  /** Tables that the running transaction has replaced with empty tables, oldest first. */
  private readonly detached: Table[] = [];
  /** Detached tables whose transaction has committed, but that frozen views (see `freeze`) are still reading. */
  private retired: Table[] = [];
  private readonly digest = new Digest();
  /**
   * Holds the cold items, which have moved to disk. Null until a rule for a key prefix allows keys to move to disk.
   * From then on, every table is a `TieredTable`.
   */
  tier: ColdTier | null = null;
  /** The database of the items that `sweep` or `sweepDue` is visiting. */
  sweptDatabase = 0;
  /** Protects the large items that the running request has read or removed. */
  readonly holds = new RequestHolds();

  constructor(private readonly hasher: KeyHasher) {
    const first = new CompactTable(hasher, this.holds);
    this.tables[0] = first;
    this.existing = [first];
  }

  /** A database's table, for reading. */
  toRead(database: number): Table {
    return this.tables[database] ?? EMPTY_TABLE;
  }

  /** A database's table, for writing. Creates the table if needed. */
  toWrite(database: number): Table {
    const table = this.tables[database] ?? null;
    return table ?? this.createTable(database);
  }

  private createTable(database: number): Table {
    const hot = new CompactTable(this.hasher, this.holds);
    const created = this.tier === null ? hot : new TieredTable(hot, this.tier);
    this.replace(database, created);
    return created;
  }

  /** Enables cold items. This replaces every table, so the caller must look up its current table again. */
  useTier(tier: ColdTier): void {
    this.tier = tier;
    this.tables.forEach((table, database) => this.replace(database, table && new TieredTable(table, tier)));
  }

  /** The database's cold items, or null if it has none. */
  coldItemsOf(database: number): ColdItems | null {
    const table = this.tables[database];
    return table instanceof TieredTable && table.cold.itemCount > 0 ? table.cold : null;
  }

  get coldItemCount(): number {
    let sum = 0;
    if (this.tier !== null)
      for (let i = 0; i < this.existing.length; i++)
        sum += (this.existing[i] as Table as TieredTable).cold.itemCount;
    return sum;
  }

  /** Bytes of the keys and values of cold items; `contentBytes` includes them. */
  get coldBytes(): number {
    let sum = 0;
    if (this.tier !== null)
      for (let i = 0; i < this.existing.length; i++)
        sum += (this.existing[i] as Table as TieredTable).cold.contentBytes;
    return sum;
  }

  get itemsInMemory(): number {
    return this.itemCount - this.coldItemCount;
  }

  /** The items in memory, for evictors to choose from. */
  readonly inMemory: SweepSource = sourceOf(
    () => this.itemsInMemory,
    (cursor, into, visit) => this.sweepInterleaved(cursor, into, visit),
  );
  /** The items on disk, for evictors to choose from. */
  readonly onDisk: SweepSource = sourceOf(
    () => this.coldItemCount,
    (cursor, into, visit) => this.sweep(cursor, into, visit, true),
  );

  /** Number of items in database 0. */
  get firstItemCount(): number {
    return (this.existing[0] as Table).itemCount;
  }

  /** The databases that have items. */
  figures(): DatabaseStats[] {
    return this.tables.flatMap((table, database) => {
      if (table === null || table.itemCount === 0) return [];
      const { itemCount: items, expiringCount: expiringItems, averageExpiryMs } = table;
      return [{ database, items, expiringItems, averageExpiryMs }];
    });
  }

  endLoad(): void {
    for (const table of this.existing) table.endLoad();
  }

  /** Removes all items of all databases. Frozen views still show them. No request may be running or paused. */
  clear(): void {
    for (const table of this.existing) table.clear();
    this.releaseDetached();
    this.holds.end();
  }

  /**
   * Empties a database, but keeps its items until `releaseDetached`. Returns a function that restores them. All later
   * changes must be undone before that function is called.
   */
  detach(database: number): () => void {
    const table = this.toWrite(database);
    this.detached.push(table);
    this.createTable(database);
    return () => {
      this.toWrite(database).clear();
      this.replace(database, this.detached.pop() as Table);
    };
  }

  releaseDetached(): void {
    if (this.detached.length === 0) return;
    for (const table of this.detached) table.clear();
    this.retired = [...this.retired, ...this.detached.splice(0)].filter(({ pinnedBytes }) => pinnedBytes > 0);
  }

  /** Exchanges the items of two databases. */
  swap(a: number, b: number): void {
    const [tableOfA, tableOfB] = [this.toWrite(a), this.toWrite(b)];
    this.replace(a, tableOfB);
    this.replace(b, tableOfA);
  }

  get itemCount(): number {
    let sum = 0;
    for (let i = 0; i < this.existing.length; i++) sum += (this.existing[i] as Table).itemCount;
    return sum;
  }

  get contentBytes(): number {
    let sum = 0;
    for (let i = 0; i < this.existing.length; i++) sum += (this.existing[i] as Table).contentBytes;
    return sum;
  }

  get savedBytes(): number {
    return this.existing.reduce((sum, table) => sum + table.savedBytes, 0);
  }

  get memoryBytes(): number {
    let sum = 0;
    for (const table of this.existing) sum += table.memoryBytes;
    for (const table of this.retired) sum += table.pinnedBytes;
    return sum + (this.tier?.memoryBytes ?? 0);
  }

  get pinnedBytes(): number {
    let sum = 0;
    for (const table of this.existing) sum += table.pinnedBytes;
    for (const table of this.retired) sum += table.pinnedBytes;
    return sum;
  }

  /** `sumA` and `sumB` are the two 32-bit halves of the sum of all items' digests, regardless of their databases. */
  get sumA(): number {
    let sum = 0;
    for (const table of this.existing) sum += table.sumA;
    return sum >>> 0;
  }

  get sumB(): number {
    let sum = 0;
    for (const table of this.existing) sum += table.sumB;
    return sum >>> 0;
  }

  /** A table whose sums aren't up to date, or null. */
  get unsummedTable(): Table | null {
    for (const table of this.existing) if (!table.isSummed) return table;
    return null;
  }

  /** A table that has to copy or hash values before the next entry (`Table.hasBacklog`), or null. */
  get tableWithBacklog(): Table | null {
    for (const table of this.existing) if (table.hasBacklog) return table;
    return null;
  }

  /** A table that hasn't yet copied a value out of the buffer passed to `put` (`Table.isBorrowing`), or null. */
  get borrowingTable(): Table | null {
    for (const table of this.existing) if (table.isBorrowing) return table;
    return null;
  }

  get nextDueMs(): number {
    let least = Infinity;
    for (const table of this.existing) least = Math.min(least, table.nextDueMs);
    return least;
  }

  /**
   * Adds the digests of all items to `sum`. For databases other than 0, the digests are mixed with the database number,
   * so that the same item hashes differently in each database. Cold items' digests are added a second time, so that
   * replicas must also agree on the tiers.
   */
  addDigests(sum: Digest): void {
    const first = this.existing[0] as Table;
    sum.a = (sum.a + first.sumA) | 0;
    sum.b = (sum.b + first.sumB) | 0;
    if (this.existing.length === 1 && this.tier === null) return;
    for (let database = 0; database < DATABASE_COUNT; database++) {
      const table = this.tables[database] ?? null;
      if (table === null || table.itemCount === 0) continue;
      if (database > 0) this.addMixed(sum, database, table);
      const cold = this.coldItemsOf(database);
      if (cold !== null) this.addMixed(sum, DATABASE_COUNT + database, cold);
    }
  }

  private addMixed(sum: Digest, place: number, items: Pick<Table, 'itemCount' | 'sumA' | 'sumB'>): void {
    const { digest } = this;
    digest.begin();
    digest.integer(place);
    digest.integer(items.itemCount);
    digest.word(items.sumA);
    digest.word(items.sumB);
    digest.end();
    sum.a = (sum.a + digest.a) | 0;
    sum.b = (sum.b + digest.b) | 0;
  }

  /** At most `countMax` expired items of any database; see `Table.due`. */
  due(nowMs: number, countMax: number): readonly ItemRef[] {
    const [first] = this.existing as [Table];
    const found = first.due(nowMs, countMax);
    for (let i = 1; i < this.existing.length && found.length < countMax; i++) {
      found.push(...(this.existing[i] as Table).due(nowMs, countMax - found.length));
    }
    return found;
  }

  /** Like `Table.sweepDue`. Successive calls cover all databases. */
  sweepDue(cursor: number, nowMs: number, into: Item, visit: () => void): number {
    const database = (this.sweptDatabase = Math.floor(cursor / DUE_CURSOR_COUNT));
    const next = this.toRead(database).sweepDue(cursor % DUE_CURSOR_COUNT, nowMs, into, visit);
    if (next > 0) return database * DUE_CURSOR_COUNT + next;
    for (let other = database + 1; other < DATABASE_COUNT; other++)
      if (this.toRead(other).nextDueMs <= nowMs) return other * DUE_CURSOR_COUNT;
    return 0;
  }

  /**
   * Finds an item by hash and version, and returns its database, or -1 if there is none. Several items may match,
   * because items that move here from another shard keep their versions. Each match is loaded into `into`, and
   * `isWanted` then accepts or rejects it. `isWanted` must not use the tables.
   */
  findVersion(hash: number, version: number, into: Item, isWanted: (database: number) => boolean): number {
    let database = 0;
    const isWantedHere = (): boolean => isWanted(database);
    for (const table of this.existing) {
      database = this.tables.indexOf(table);
      if (table.findVersion(hash, version, into, isWantedHere)) return database;
    }
    return -1;
  }

  /** Visits one page of items in one database and tier, like `Table.sweep`. Successive calls cover all databases. */
  sweep(cursor: number, into: Item, visit: () => void, isCold = false): number {
    const database = (this.sweptDatabase = databaseOfCursor(cursor));
    const table = isCold ? this.coldItemsOf(database) : (this.tables[database] ?? null);
    const next = table === null ? 0 : table.sweep(cursor % HASH_COUNT, into, visit);
    if (next > 0) return database * HASH_COUNT + next;
    for (let other = database + 1; other < DATABASE_COUNT; other++) {
      if (this.tables[other] !== null) return other * HASH_COUNT;
    }
    return 0;
  }

  /**
   * Like `sweep`, but visits the pages of all databases in the order of their first hashes. An evictor compares an item
   * with those of the last few pages. If they were all of one database, a database of hot keys would lose as large a
   * part as one of unused keys. A page that is merged with the one before it may be left out until the next round.
   */
  private sweepInterleaved(cursor: number, into: Item, visit: () => void): number {
    const swept = (this.sweptDatabase = cursor % DATABASE_COUNT);
    const hash = ((cursor - swept) / DATABASE_COUNT) % HASH_COUNT;
    this.tables[swept]?.sweep(hash, into, visit);
    let next = HASH_COUNT * DATABASE_COUNT;
    for (let database = 0; database < DATABASE_COUNT; database++) {
      const table = this.tables[database] ?? null;
      if (table === null) continue;
      const passedHash = database <= swept ? hash : hash - 1;
      next = Math.min(next, (passedHash < 0 ? 0 : table.pageEnd(passedHash)) * DATABASE_COUNT + database);
    }
    return next % (HASH_COUNT * DATABASE_COUNT);
  }

  /** A point-in-time view that iterates over all databases in turn. */
  freeze(): FrozenDatabases {
    const hotParts: FrozenPart[] = [];
    const coldParts: FrozenPart[] = [];
    this.tables.forEach((table, database) => {
      const cold = this.coldItemsOf(database);
      const itemCount = (table?.itemCount ?? 0) - (cold?.itemCount ?? 0);
      if (table !== null && (itemCount > 0 || database === 0))
        hotParts.unshift({ database, isCold: false, items: table.freeze(), itemCount });
      if (cold !== null)
        coldParts.push({ database, isCold: true, items: cold.freeze(), itemCount: cold.itemCount });
    });
    return new FrozenDatabases([...hotParts, ...coldParts]);
  }

  /** See `Table.maintain`. Also drops empty tables, so the caller must not hold on to any table except database 0's. */
  maintain(itemsMax: number): boolean {
    for (let database = 1; database < DATABASE_COUNT && this.existing.length > 1; database++)
      this.dropIfEmpty(database);
    for (const table of this.existing) if (table.compact(itemsMax)) return true;
    // `Table.maintain` also releases the memory that all tables share, so calling it on one table is enough.
    return (this.existing[0] as Table).maintain(itemsMax);
  }

  /** Frees all memory. Frozen views that are still being read end early (`isCutOff`). */
  close(): void {
    for (const table of [...this.existing, ...this.detached, ...this.retired]) table.close();
    this.holds.end();
  }

  private dropIfEmpty(database: number): void {
    const table = this.tables[database] ?? null;
    if (table === null || table.itemCount > 0 || table.pinnedBytes > 0) return;
    table.clear();
    this.replace(database, null);
  }

  private replace(database: number, table: Table | null): void {
    this.tables[database] = table;
    this.existing = this.tables.filter((each) => each !== null);
  }
}

function sourceOf(countItems: () => number, sweep: SweepSource['sweep']): SweepSource {
  return {
    get itemCount() {
      return countItems();
    },
    sweep,
  };
}

/** The items of one database in one tier. */
export interface FrozenPart {
  readonly database: number;
  readonly isCold: boolean;
  readonly items: FrozenItems;
  readonly itemCount: number;
}

/**
 * A point-in-time view that iterates over all of a shard's databases in turn. Among the items in memory, database 0
 * comes last, because a snapshot doesn't store its item count. The loader computes that count by subtracting the cold
 * items and the databases that it has already loaded from the total. Cold items come after all items in memory. They
 * are slow to read, and the items in memory stay pinned until they have been read. Unread cold items pin no memory.
 */
export class FrozenDatabases implements FrozenItems {
  private index = 0;

  constructor(private readonly parts: readonly FrozenPart[]) {}

  /** The part whose items `next` returns, or undefined after the last part. */
  get part(): FrozenPart | undefined {
    return this.parts[this.index];
  }

  next(into: Item): boolean {
    for (; this.part !== undefined; this.nextPart()) {
      if (this.part.items.next(into)) return true;
      if (this.isCutOff) return false;
    }
    return false;
  }

  nextPart(): void {
    this.index++;
  }

  get isCutOff(): boolean {
    return this.parts.some(({ items }) => items.isCutOff);
  }

  get garbageShare(): number {
    let share = 0;
    for (const { items } of this.parts) share = Math.max(share, items.garbageShare);
    return share;
  }

  release(): void {
    for (const { items } of this.parts) items.release();
  }
}
