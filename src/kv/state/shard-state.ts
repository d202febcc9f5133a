/**
 * One shard's state. An item is expired, and absent for every command, once its expiry is at or before the timestamp of
 * the last applied entry. No clock is asked, so every replica decides the same.
 *
 * Invariants: `timestampMs` and `lastVersion` never go back; every item's version is at most `lastVersion`, and no
 * version is ever used twice.
 */
import { assert, KNOWN_VERSIONS } from '../../base/index.js';
import { ColdTier, type ColdTierDeps } from '../cold/cold-tier.js';
import { MEMORY_COLD_STORE } from '../cold/memory-cold-store.js';
import { DATABASE_COUNT } from '../encoding/command-encoding.js';
import {
  chargeLimit,
  COLD_ITEM_CHARGE_BYTES,
  ITEM_CHARGE_BYTES,
  itemsLimit,
  NO_BUDGET,
  type Budget,
} from '../eviction/budget.js';
import type { Evictor } from '../eviction/evictor.js';
import { EventKind } from '../feed/feed-events.js';
import { ChangeFeed, NO_FEED } from '../feed/feed.js';
import { NO_RULES, type ShardRules } from '../rules/shard-rules.js';
import { Item } from '../table/item.js';
import { KeyHasher } from '../table/key-hash.js';
import { Sessions } from '../sessions/sessions.js';
import type { Table } from '../table/table.js';
import type { KeySampler } from '../usage/key-sampler.js';
import type { UndoJournal } from './undo-journal.js';
import { Databases, EMPTY_TABLE } from './databases.js';
import { NEVER_READ_ONLY } from './read-only.js';

/** Parameters of a shard that never change; kept in snapshots. */
export interface StateSeed {
  /** Seed of the table's hash; drawn once when the shard is created, the same on every replica. */
  readonly hashSeed: number;
  readonly firstSlot: number;
  /** Inclusive. */
  readonly lastSlot: number;
}

const NO_ITEM = new Item();

export class ShardState {
  readonly databases: Databases;
  /** The database that the present command uses, … */
  database = 0;
  /** … and its table. */
  table: Table;
  /** The cluster version that this shard's log has reached (`raiseVersion`). It never goes back. */
  clusterVersion = KNOWN_VERSIONS.max;
  /** The highest timestamp of an applied entry, in milliseconds since the epoch. */
  timestampMs = 0;
  /** The version of the latest change; 0 before the first. */
  lastVersion = 0;
  readonly sessions = new Sessions();
  budget: Budget = NO_BUDGET;
  rules = NO_RULES;
  readOnly = NEVER_READ_ONLY;
  /** Learns of reads and writes, to choose items to evict; null while nothing is to be evicted. Not part of the state. */
  evictor: Evictor | null = null;
  /** Whether the eviction policy is about how often keys are used, also while there is no evictor. Not part of the state. */
  countsUses = false;
  /** Records every change, before it is made. Not part of the state; while a snapshot is loaded nothing is recorded. */
  feed = new ChangeFeed(NO_FEED);
  /** Set while a script runs that may write: remembers what it changes. */
  journal: UndoJournal | null = null;
  /** Measures how keys are used; null while that is off. Not part of the state. */
  sampler: KeySampler | null = null;
  /** Whether a client waits at this replica for the command that runs. Only there does the sampler count it. */
  hasCaller = false;
  /** Set while a read command runs: only its lookups count as reads for eviction. */
  isReading = false;

  /** The item that the last successful `find` found, or that a scan of the table shows. */
  readonly found = new Item();
  /** The item that `putDraft` stores; the caller fills in key, value and expiry. */
  readonly draft = new Item();
  /** The data of the entry that is being applied, which never changes; null between entries. */
  entryData: Uint8Array | null = null;
  /** Set by `find` and `isLive`; cleared when a read begins. See `find`. */
  needsTime = false;

  /** Hash of the key of the last `find`. */
  lookupHash = 0;

  private readonly hasher: KeyHasher;

  constructor(
    readonly seed: StateSeed,
    readonly cold: ColdTierDeps = { store: MEMORY_COLD_STORE },
  ) {
    this.hasher = new KeyHasher(seed.hashSeed);
    this.databases = new Databases(this.hasher);
    this.table = this.databases.toWrite(0);
  }

  /** Every command selects its database before it uses the state. A command that only reads says so. */
  select(database: number, isRead = false): void {
    if (database === this.database && (isRead || this.table !== EMPTY_TABLE)) return;
    const { databases } = this;
    this.table = isRead ? databases.toRead(database) : databases.toWrite(database);
    this.database = database;
  }

  /** The sum of the items' charges: what they take of the shard's memory. */
  get charge(): number {
    const { databases } = this;
    const charge = databases.contentBytes + ITEM_CHARGE_BYTES * databases.itemCount;
    if (databases.tier === null) return charge;
    return (
      charge - databases.coldBytes - (ITEM_CHARGE_BYTES - COLD_ITEM_CHARGE_BYTES) * databases.coldItemCount
    );
  }

  /**
   * Whether one more item with this charge may be in the memory of a shard with a cold tier. It may exceed the budget by a
   * sixteenth, until the leader has moved other items to disk.
   */
  hasRoomInMemory(charge: number): boolean {
    const { budget } = this;
    if (budget.itemsMax > 0 && this.databases.itemsInMemory >= itemsLimit(budget)) return false;
    return this.charge + charge <= chargeLimit(budget);
  }

  setRules(rules: ShardRules): void {
    this.rules = rules;
    this.draft.isCold = false; // only rules set it
    if (rules.hasTier) this.useTier();
  }

  /** From now on the shard may have cold items. */
  useTier(): void {
    if (this.databases.tier !== null) return;
    this.databases.useTier(new ColdTier(this.cold, this));
    this.table = this.databases.toWrite(this.database);
  }

  hash(bytes: Uint8Array, start: number, end: number): number {
    return this.hasher.hash(bytes, start, end);
  }

  /**
   * Finds the item with this key, unless it is expired. An item that is live in the applied state but expired at `nowMs`,
   * the leader's clock, sets `needsTime`: the read must wait until the log's time has got there. Otherwise a later leader
   * with a slower clock could return an item that this read reported as expired.
   */
  find(bytes: Uint8Array, start: number, end: number, nowMs: number): boolean {
    const { found, evictor, rules } = this;
    // Signed, because V8 allocates for an argument or a result above 2^31 wherever it doesn't inline the call.
    const signedHash = this.hasher.hash32(bytes, start, end);
    const hash = (this.lookupHash = signedHash >>> 0);
    const isThere = this.table.find(signedHash, bytes, start, end, found) && this.isLive(nowMs);
    if (this.isReading && (evictor !== null || rules.hasEvictors)) {
      evictor?.onRead(hash, isThere);
      if (rules.hasEvictors) rules.onRead(hash, bytes, start, end, isThere);
      if (isThere) this.table.countRead(found);
    }
    return isThere;
  }

  /** See `ValueLengths`. Selects the database. */
  valueLengthOf(database: number, bytes: Uint8Array, start: number, end: number): number {
    const { found } = this;
    if (database >= DATABASE_COUNT) return 0;
    this.select(database, true);
    return this.find(bytes, start, end, this.timestampMs) ? found.valueEnd - found.valueStart : 0;
  }

  /** Whether the item in `found` is not expired, by the same rule as in `find`. */
  isLive(nowMs: number): boolean {
    const { expiryMs } = this.found;
    if (expiryMs === 0) return true;
    if (expiryMs <= this.timestampMs) return false;
    if (expiryMs <= nowMs) this.needsTime = true;
    return true;
  }

  /**
   * Stores `draft`, whose key is that of the last `find`, under a new version. Throws `PREFIX_FULL` before it changes
   * anything; `ShardRules.beforePut` explains `moved`.
   */
  putDraft(moved: Item | null = null): void {
    const { draft, evictor, table } = this;
    draft.hash = this.lookupHash;
    if (!this.rules.isEmpty) this.rules.beforePut(this, draft, moved);
    draft.version = ++this.lastVersion;
    this.onChange(EventKind.set, draft);
    const before = table.itemCount;
    draft.isValueLasting = draft.valueBytes === this.entryData;
    table.putAtLookup(draft);
    if (evictor !== null) evictor.onWrite(draft.hash, table.itemCount > before);
  }

  /**
   * Writes bytes over the value that was found, from `offset` on, under a new version. Returns false, and does nothing, where
   * `putDraft` is as cheap. Throws `PREFIX_FULL`.
   */
  editFound(offset: number, bytes: Uint8Array, start: number, end: number): boolean {
    const { found, evictor, table } = this;
    if (this.journal !== null || !table.canEdit(found)) return false;
    const addedBytes = Math.max(0, offset + end - start - (found.valueEnd - found.valueStart));
    if (!this.rules.isEmpty) this.rules.beforeEdit(this.database, found, addedBytes);
    this.feed.record(EventKind.set, ++this.lastVersion, this.database, found);
    table.editAtLookup(this.lastVersion, offset, bytes, start, end);
    if (evictor !== null) evictor.onWrite(found.hash, false);
    return true;
  }

  /** Gives the item that was found another expiry (0: none), and a new version. */
  putFoundWithExpiry(expiryMs: number): void {
    const { found } = this;
    found.expiryMs = expiryMs;
    if (!this.rules.isEmpty) this.rules.beforeExpiry(found, this.timestampMs);
    found.version = ++this.lastVersion;
    this.onChange(EventKind.expiry, found);
    // A large item has a buffer of its own, which nothing writes to once the item is replaced.
    found.isValueLasting = this.table.canEdit(found);
    this.table.putAtLookup(found);
  }

  /** Removes the item that was found; `kind` says why. A removal uses up a version, as every change does. */
  removeFound(kind: EventKind): void {
    this.lastVersion++;
    this.onChange(kind, this.found);
    if (!this.rules.isEmpty) this.rules.count(this.database, this.found, -1);
    this.table.remove(this.found);
  }

  /** Moves the item that was found to the other tier. Clients see no change, so it keeps its version, and has no event. */
  moveFound(): void {
    const { found, rules, database } = this;
    rules.count(database, found, -1);
    found.isCold = !found.isCold;
    rules.count(database, found, 1);
    this.cold.counters?.[found.isCold ? 'demoted' : 'promoted'].inc();
    this.table.put(found);
  }

  /** To be called before each change of an item, which gets the version `lastVersion`. */
  private onChange(kind: EventKind, item: Item): void {
    this.sampler?.onChange(kind, item, this.timestampMs, this.hasCaller);
    if (this.journal === null) this.feed.record(kind, this.lastVersion, this.database, item);
    else this.journal.save(this.table, this.database, kind, this.lastVersion, item);
  }

  /**
   * Finds an item of any database by hash and version, and selects its database, so that it can be removed. Whether it is
   * expired doesn't matter.
   */
  findVersion(hash: number, version: number): boolean {
    const database = this.databases.findVersion(hash, version, this.found);
    if (database < 0) return false;
    this.select(database);
    return true;
  }

  /** Removes all items of the selected database. */
  clear(): void {
    assert(this.journal === null, 'a script can not remove all items');
    this.feed.record(EventKind.flushed, ++this.lastVersion, this.database, NO_ITEM);
    this.table.clear();
    this.rules.onCleared(this.database);
  }

  /** Removes all items of all databases. */
  clearAll(): void {
    this.feed.record(EventKind.allFlushed, ++this.lastVersion, 0, NO_ITEM);
    this.databases.clear();
    for (let database = 0; database < DATABASE_COUNT; database++) this.rules.onCleared(database);
  }

  /** Exchanges the items of two databases. They keep their versions. */
  swap(a: number, b: number): void {
    if (a === b) return;
    const other = new Item();
    other.setKey(Uint8Array.of(b), 0, 1);
    this.feed.record(EventKind.swapped, ++this.lastVersion, a, other);
    this.databases.swap(a, b);
    this.rules.onSwapped(a, b);
    this.table = this.databases.toWrite(this.database);
  }
}
