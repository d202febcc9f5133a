/**
 * One shard's state. An item is expired, and invisible to every command, once its expiry is at or before the timestamp
 * of the last applied entry. The state never reads a clock, so every replica makes the same decision.
 *
 * Invariants: `timestampMs` and `lastVersion` never decrease; the version of every item that the shard owns is at most
 * `lastVersion`. Two items have the same version only if one of them came from another shard in a slot migration.
 *
 * Fields marked "Not replicated" are local to one replica.
 */
import {
  areSameOwnedKeys,
  assert,
  containsKeys,
  copyBytes,
  EMPTY_BYTES,
  initialOwnership,
  isLoadLease,
  hasKey,
  hasSlot,
  hasSlots,
  KNOWN_VERSIONS,
  must,
  resumes,
  SLOT_COUNT,
  slotCountOf,
  ByteWriter,
  NO_WALL_OFFSET,
  type KeyPlacements,
  type LinkedKeys,
  type Ownership,
  type Slot,
  type SlotRange,
  type ShardMs,
} from '../../../foundation/base/index.js';
import {
  chargeLimit,
  COLD_ITEM_CHARGE_BYTES,
  ColdTier,
  COMPRESSED_STRING_TYPE,
  endMsOf,
  EXPIRING_HASH_TYPE,
  Item,
  ITEM_CHARGE_BYTES,
  itemsLimit,
  KeptVersions,
  KeyHasher,
  MEMORY_COLD_STORE,
  nextExpiryMsOf,
  NO_BUDGET,
  PIECE_BYTES,
  plainLengthOf,
  SEGMENT_BYTES,
  typeNameOf,
  visitExpiredFields,
  type Budget,
  type ColdTierDeps,
  type Evictor,
  type Forest,
  type Lifetime,
  type StoredItem,
  type Table,
} from '../../store/index.js';
import {
  DATABASE_COUNT,
  RESULT_BYTES_MAX,
  SLICED_RESULT_BYTES_MAX,
  type Arguments,
} from '../../protocol/index.js';
import { EventKind, EventName, Prior } from '../feed/feed-events.js';
import { appendField, truncateFields } from '../feed/changed-fields.js';
import { countUse } from './key-uses.js';
import { MovedKey, Origin, storeMovedKey } from './moved-key.js';
import { ChangeFeed, NO_FEED } from '../feed/feed.js';
import type { RuleList } from '../rules/rule-encoding.js';
import { NO_RULES, ShardRules } from '../rules/shard-rules.js';
import { SCRIPT_LIMITS, ScriptTable } from './script-table.js';
import { LONG_REPLY_BYTES_MAX, Sessions, SESSIONS_MAX } from '../sessions/sessions.js';
import type { KeyLookup, KeySampler } from '../key-sampler.js';
import {
  CLEAR_STEPS,
  DETACH_STEPS,
  RULE_STEPS,
  SCAN_START_STEPS,
  stepsForBytes,
  stepsForEdit,
  stepsForRemoval,
  stepsForScannedItem,
  stepsForWrite,
  WORK_LIMITS,
  WorkBudget,
  WorkDebt,
  type Pausable,
  type RemainingWork,
} from '../../compute/index.js';
import { KeyPrefetcher } from './key-prefetcher.js';
import { UndoJournal } from './undo-journal.js';
import { SlotMigrationState } from './slot-migration-state.js';
import type { KeySender } from './key-sender.js';
import { Databases, EMPTY_TABLE } from './databases.js';
import { NEVER_READ_ONLY } from './read-only.js';
import { RequestClock } from './request-clock.js';
import { leasesOf, type LeaseAmount } from './leases.js';
import { hasRoomForResults, keepsResults, resultsOf } from './results.js';
import { NO_LINKS } from './key-links.js';
import type { ShardWorkLimits } from './work-limits.js';
import { ShardTransactions } from './shard-transactions.js';
import { forEachPiece, LONG_VALUE_BYTES, shouldPauseAfter } from '../long-values.js';
import { ConnectionSessions } from '../sessions/connection-sessions.js';
import { FollowerReads } from './follower-reads.js';
import { IdleTimes } from './idle-times.js';
import { KeyWatches } from './key-watches.js';
import { KeyObservers, type ScriptKeyUse } from './key-observers.js';

/** The initial parameters of a shard's state. */
export interface StateSeed extends SlotRange {
  /** Seed of the table's hash, which is the same in all shards of a cluster. */
  readonly hashSeed: number;
}

export const SHARD_LIMITS = {
  ...WORK_LIMITS,
  ...SCRIPT_LIMITS,
  replyBytesMax: RESULT_BYTES_MAX,
  slicedReplyBytesMax: SLICED_RESULT_BYTES_MAX,
  longReplyBytesMax: LONG_REPLY_BYTES_MAX,
  sessionsMax: SESSIONS_MAX,
};
/** These limits affect command results, so they must be the same on all of a shard's replicas. */
export type ShardLimits = Readonly<typeof SHARD_LIMITS>;

const NO_ITEM = new Item();
/** Values of `lookupType` that are no type's code. */
const NOT_STORED = -1;
const EXPIRED = -2;
const NO_OBSERVERS = new KeyObservers();
/** Stands for all of the shard's keys in `WorkBudget.onFound`. */
const ALL_KEYS_HASH = -1;
const ALL_DATABASES = Array.from({ length: DATABASE_COUNT }, (_, database) => database);
/**
 * To undo a flush, a request needs memory for an empty table and for a copy of each rule's usage. That memory is
 * estimated as this many bytes for each step (unit of work, see work-budget.ts) that the flush costs.
 */
const UNDO_BYTES_PER_STEP = 8;
/** A flushed table is kept for the undo. Tables allocate memory in segments, so even a tiny one costs this much. */
const DETACHED_TABLE_BYTES = SEGMENT_BYTES;

/** After a rewind, versions continue at the log's time in microseconds (docs/design/time.md#rewinds). */
const VERSIONS_PER_MS = 1000;
/** How many versions to skip instead, if the log's time is behind a version that is known to have been used. */
const VERSION_MARGIN = 1_000_000_000;
/** The highest version that a shard skips to. It leaves another 2^52 versions for future changes. */
const SKIPPED_VERSION_MAX = 2 ** 52;
/** This much of what a shard keeps for its clients isn't charged, so that ordinary traffic evicts no keys. */
const KEPT_BYTES_FREE = 1024 * 1024;

/** The point in a request that `rollBack` returns to. */
export interface Savepoint {
  readonly changeCount: number;
  readonly messageCount: number;
  readonly lastVersion: number;
  /** The `lastVersion` of the enclosing savepoint, or of this one if it is the outermost. */
  readonly outerVersion: number;
}

export class ShardState {
  readonly databases: Databases;
  /** The database that the current command uses. */
  database = 0;
  /** The selected database's table. */
  table: Table;
  /** The cluster version that this shard's log has reached (`raiseVersion`). It never decreases. */
  clusterVersion = KNOWN_VERSIONS.max;
  /** The highest timestamp of an applied entry. */
  timestampMs: ShardMs = 0;
  /** How that time differs from the wall clock, according to the last applied entry. */
  wallOffset = NO_WALL_OFFSET;
  readonly clock = new RequestClock();
  /** The version of the latest change; 0 before the first. */
  lastVersion = 0;
  readonly sessions: Sessions;
  readonly connections: ConnectionSessions;
  /** The history of the last applied entry that had a timestamp (`historyOfTerm`). */
  history = 0;
  /**
   * How many batches of Pub/Sub messages the shard has published. Nodes detect gaps with it
   * (cluster/bus/shard-messages.ts).
   */
  publishedBatches = 0;
  budget: Budget = NO_BUDGET;
  rules = NO_RULES;
  readOnly = NEVER_READ_ONLY;
  /** The limits for clients' requests. Until they are changed, they are those in `limits`. */
  workLimits: ShardWorkLimits;
  links = NO_LINKS;
  readonly hashSeed: number;
  ownership: Ownership;
  readonly slotMigration = new SlotMigrationState();
  /** Set only on the replica that sends keys to another shard in a slot migration. Not replicated. */
  sender: KeySender | null = null;
  readonly transactions = new ShardTransactions();
  readonly watches: KeyWatches;
  readonly scripts: ScriptTable;
  readonly debt: WorkDebt;
  /** Observes reads and writes to choose items to evict. Null while eviction is off. Not replicated. */
  evictor: Evictor | null = null;
  /** Whether the eviction policy is frequency-based, even while there is no evictor. Not replicated. */
  countsUses = false;
  /** Records every change before it is made, except while a snapshot is being loaded. Not replicated. */
  feed = new ChangeFeed(NO_FEED);
  /**
   * The version of the last SWAPDB. Items from earlier feed events may since have moved to other databases. Not
   * replicated.
   */
  swapVersion = 0;
  /**
   * What the running request has published so far (shard/protocol/messages.ts). Messages are rolled back like changes.
   * The list is empty between requests.
   */
  readonly messages: Uint8Array[] = [];
  /** Samples key usage. Null while sampling is off. Not replicated. */
  sampler: KeySampler | null = null;
  /** Not replicated. */
  observers = NO_OBSERVERS;
  /** The hash fields that the running write has changed, if `observers` wants them. Not replicated. */
  private notedFields: ByteWriter | null = null;
  /** Not replicated. */
  readonly idleTimes = new IdleTimes();
  readonly followerReads = new FollowerReads();
  /** Set while a read runs outside the log at a replica that isn't the leader. */
  isFollowerRead = false;
  /** Keeps one version of each collection that is being copied from this replica. Not replicated. */
  readonly keptVersions = new KeptVersions();
  /**
   * Whether this replica is the one that replies to the running command. The samplers of the other replicas don't count
   * the command.
   */
  hasCaller = false;
  /** Set while a committed part runs again (transactions/parts.ts). Its first run has counted the uses of its keys. */
  isSecondRun = false;
  /** Set while a read command runs. Only lookups by read commands bring a cold item back into memory. */
  isReading = false;

  /**
   * Set once a command pops from a collection. Some of these commands, such as LMOVE, also store data. They are allowed
   * to exceed memory limits by `DRAIN_OVERDRAFT_BYTES`, so that workers can still empty a queue when memory is full.
   */
  isDraining = false;
  /** The result of the last successful `find`, or the current item during a table scan. */
  readonly found = new Item();
  /** The item that `putDraft` stores; the caller fills in key, value and expiry. */
  readonly draft = new Item();
  /** The key that `storeArriving` stores. Whoever fills it in releases it afterward. */
  readonly arriving = new MovedKey();
  /** The immutable data of the entry that is being applied. Null between entries. */
  entryData: Uint8Array | null = null;
  /** Set by `find` and `isLive`; cleared when a read begins. See `find`. */
  needsTime = false;

  /** Hash of the key of the last `find`. */
  lookupHash = 0;
  /** Whether the last `find` read a record of the cold tier, even if the item had expired. */
  lookupWasCold = false;
  /** The type of the item that the last `find` found. */
  private lookupType = NOT_STORED;

  readonly prefetcher: KeyPrefetcher;

  private readonly hasher: KeyHasher;
  /** Set from the first `savepoint` of a request until its `commit`. */
  private journal: UndoJournal | null = null;
  private keptJournal: UndoJournal | null = null;
  /** The shard's size before the running request's first change. See `noteSize`. */
  private itemCountBefore = 0;
  private chargeBefore = 0;

  constructor(
    seed: StateSeed,
    readonly cold: ColdTierDeps = { store: MEMORY_COLD_STORE },
    readonly limits: ShardLimits = SHARD_LIMITS,
    /** The budget of the running request. Scans and changes are charged to it here. */
    readonly work = new WorkBudget(),
  ) {
    this.hashSeed = seed.hashSeed;
    this.ownership = initialOwnership(seed);
    this.sessions = new Sessions(limits.longReplyBytesMax, limits.sessionsMax, () => this.roomToKeep);
    this.connections = new ConnectionSessions(this.sessions);
    this.scripts = new ScriptTable(limits);
    const { requestStepsMax, stepsPerElement, requestMemoryBytesMax } = limits;
    this.workLimits = { version: 0, requestStepsMax, stepsPerElement, requestMemoryBytesMax };
    this.debt = new WorkDebt(limits);
    this.hasher = new KeyHasher(seed.hashSeed);
    this.watches = new KeyWatches(this.hasher);
    this.prefetcher = new KeyPrefetcher(this.hasher);
    this.databases = new Databases(this.hasher);
    this.table = this.databases.toWrite(0);
  }

  /** Every command selects its database before it uses the state. A read-only command passes `isRead`. */
  select(database: number, isRead = false): void {
    if (database === this.database && (isRead || this.table !== EMPTY_TABLE)) return;
    const { databases } = this;
    this.table = isRead ? databases.toRead(database) : databases.toWrite(database);
    this.database = database;
  }

  /**
   * The sum of the items' and indexes' charges. A charge is the number of bytes that count against the memory budget.
   */
  get charge(): number {
    const { databases } = this;
    const charge = databases.contentBytes + ITEM_CHARGE_BYTES * databases.itemCount + this.rules.indexCharge;
    if (databases.tier === null) return charge;
    return (
      charge - databases.coldBytes - (ITEM_CHARGE_BYTES - COLD_ITEM_CHARGE_BYTES) * databases.coldItemCount
    );
  }

  get leases(): LeaseAmount {
    return leasesOf(this.databases, this.rules);
  }

  /** Whether the results of `idempotent` calls are limited instead of evicted (results.ts). */
  get keepsResults(): boolean {
    return keepsResults(this.clusterVersion);
  }

  get results(): LeaseAmount {
    return resultsOf(this.databases, this.rules);
  }

  /** Whether `more` results fit under the key of `item`, into `ratio` of their limits. */
  hasRoomForResults(item: StoredItem, more: LeaseAmount, limit: LeaseAmount | null, ratio: number): boolean {
    return hasRoomForResults(this, this.rules.ruleOf(item), more, limit, ratio);
  }

  /** What the shard keeps for its clients: sessions, stored replies, unacknowledged pops and markers. */
  get keptBytes(): number {
    return this.sessions.bytes + this.watches.bytes;
  }

  /** The part of `keptBytes` that counts against the budget. */
  get keptCharge(): number {
    return Math.max(0, this.keptBytes - KEPT_BYTES_FREE);
  }

  /** How much more the shard may keep for its clients. The leader evicts keys before this runs out, if it may. */
  get roomToKeep(): number {
    return chargeLimit(this.budget) + KEPT_BYTES_FREE - this.charge - this.keptBytes;
  }

  /**
   * Whether a shard with a cold tier can keep another item with this charge in memory. The shard may exceed its budget
   * by a sixteenth until the leader has moved other items to disk.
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

  /** The new rules inherit the usage of existing rules with the same prefixes. */
  replaceRules(list: RuleList): void {
    const rules = new ShardRules(list, this.ownership, this.rules);
    this.rules.releaseIndexes(rules);
    this.setRules(rules);
  }

  // Ownership (docs/design/moving-keys.md#slot-migrations).

  get placements(): KeyPlacements {
    return this.ownership.placements;
  }

  get ownsAllSlots(): boolean {
    return slotCountOf(this.ownership) === SLOT_COUNT;
  }

  get ownsAnySlot(): boolean {
    return hasSlots(this.ownership);
  }

  ownsSlot(slot: Slot): boolean {
    return hasSlot(this.ownership, slot);
  }

  /** Whether the shard serves the key in the selected database. */
  ownsKey(bytes: Uint8Array, start: number, end: number): boolean {
    const { database } = this;
    if (!this.ownsAllSlots && !hasKey(this.ownership, database, bytes, start, end)) return false;
    return !this.slotMigration.isSealed || !this.isSealedKey(database, bytes, start, end);
  }

  /**
   * Whether a slot migration is moving the key to or from this shard, and has sealed the shard. A sealed shard rejects
   * commands on the moving keys.
   */
  isSealedKey(database: number, bytes: Uint8Array, start: number, end: number): boolean {
    const { ownership } = this;
    if (!this.slotMigration.isSealed || ownership.next === null) return false;
    return (
      hasKey(ownership, database, bytes, start, end) !== hasKey(ownership.next, database, bytes, start, end)
    );
  }

  /** Whether a stored item belongs to another shard. */
  isOrphaned(database: number, { keyBytes, keyStart, keyEnd }: StoredItem): boolean {
    return this.slotMigration.mayHaveOrphans && !hasKey(this.ownership, database, keyBytes, keyStart, keyEnd);
  }

  /** Whether the running slot migration attempt moves the item's key to this shard. */
  isIncoming(database: number, item: StoredItem): boolean {
    const { next } = this.ownership;
    const { keyBytes, keyStart, keyEnd } = item;
    return (
      next !== null && hasKey(next, database, keyBytes, keyStart, keyEnd) && this.isOrphaned(database, item)
    );
  }

  /** Whether a stored item may be reaped, evicted or given another expiry. */
  mayChange(database: number, item: StoredItem): boolean {
    if (this.transactions.isLocked(item.hash)) return false;
    return (
      !this.isOrphaned(database, item) &&
      !this.isSealedKey(database, item.keyBytes, item.keyStart, item.keyEnd)
    );
  }

  seal(): void {
    assert(this.ownership.next !== null, 'a shard was sealed outside a slot migration');
    if (!this.slotMigration.isSealed) this.slotMigration.advanceRoutingEpoch();
    this.slotMigration.isSealed = true;
  }

  /**
   * Applies a new ownership, which commits or aborts any running slot migration attempt. Its epoch must be higher than
   * the current epoch.
   */
  setOwnership(ownership: Ownership): void {
    const { slotMigration, ownership: former } = this;
    assert(ownership.epoch > former.epoch, `ownership epoch ${ownership.epoch} follows ${former.epoch}`);
    const gainsKeys = !containsKeys(former, ownership);
    const losesKeys = !containsKeys(ownership, former);
    if (slotMigration.isPrepared && former.next !== null && areSameOwnedKeys(former.next, ownership)) {
      slotMigration.orphans = slotMigration.outgoing;
      if (gainsKeys) this.lastVersion = Math.max(this.lastVersion, slotMigration.versionFloor);
    } else if (gainsKeys && (slotMigration.isDropping || slotMigration.orphans.keyCount > 0)) {
      // The shard was recovered from a replica that had received only part of the slot migration's data, so its
      // collections may be incomplete.
      slotMigration.isBroken = true;
      slotMigration.isPrepared = false;
      if (!slotMigration.isDropping) slotMigration.restartDropping();
      return;
    } else if (losesKeys) slotMigration.areOrphansUncounted = true;

    if (slotMigration.isSealed || !areSameOwnedKeys(former, ownership)) slotMigration.advanceRoutingEpoch();
    this.ownership = ownership;
    slotMigration.endAttempt(resumes(ownership, former));
    const { rules } = this;
    this.rules = rules.withOwnership(ownership);
    this.rules.onKeysMoved(rules, gainsKeys);
    if (!slotMigration.mayHaveOrphans) this.rules.clearOrphaned();
    this.dropSender();
    // A marker sees only this shard's changes, so it must not outlast its key's stay here.
    for (const marker of this.watches.all())
      if (!hasKey(ownership, marker.database, marker.key, 0, marker.key.length)) this.watches.remove(marker);
    if (former.next !== null)
      for (const { ttlMs, usage } of this.rules.list) if (ttlMs !== Infinity) usage.scanAgain();
    if (!gainsKeys && !losesKeys) return;
    if (gainsKeys) this.idleTimes.restart();
    const { epoch } = ownership;
    const attempt = former.next === null ? epoch - 1 : former.epoch;
    this.feed.recordSlotMigration(++this.lastVersion, { attempt, epoch, before: former, after: ownership });
  }

  dropSender(): void {
    this.sender?.close();
    this.sender = null;
  }

  addLinks(links: readonly LinkedKeys[]): void {
    this.links = this.links.with(links, this.timestampMs);
  }

  /** Enables cold items in this shard. */
  useTier(): void {
    if (this.databases.tier !== null) return;
    this.databases.useTier(new ColdTier(this.cold, this));
    this.table = this.databases.toWrite(this.database);
  }

  /** Starts applying an entry with this timestamp. */
  beginEntry(timestampMs: ShardMs): void {
    this.advanceTime(timestampMs);
    this.sender?.beginEntry(this.timestampMs);
  }

  advanceTime(timestampMs: ShardMs): void {
    if (timestampMs <= this.timestampMs) return;
    this.sessions.onTime(this.timestampMs, timestampMs);
    this.debt.onTime(timestampMs - this.timestampMs);
    this.keptVersions.onTime(timestampMs);
    this.watches.onTime(this.timestampMs, timestampMs);
    this.timestampMs = timestampMs;
  }

  /**
   * Skips the versions that a lost history, or another cluster with the same data, may have used. `usedVersion` is the
   * highest version that it is known to have used. The change feed can't have gaps in its versions, so it restarts.
   */
  skipVersions(usedVersion: number): void {
    const byTime = (this.timestampMs + this.wallOffset.lagMs) * VERSIONS_PER_MS;
    const version = Math.min(
      byTime > usedVersion ? byTime : usedVersion + VERSION_MARGIN,
      SKIPPED_VERSION_MAX,
    );
    if (version <= this.lastVersion) return;
    this.lastVersion = version;
    this.feed.restartAt(this.feed.index, this.feed.term, version);
  }

  /** Invalidates all sessions that were granted up to this time, and all change feed positions. */
  beginNewHistory(grantedMs: number): void {
    this.sessions.expireAll(grantedMs);
    this.feed.restartAt(this.feed.index, this.feed.term);
  }

  hash(bytes: Uint8Array, start: number, end: number): number {
    return this.hasher.hash(bytes, start, end);
  }

  /**
   * Finds the item with this key, unless it is expired. If the item is live in the applied state but expired at `nowMs`
   * (the leader's clock), this sets `needsTime`, and the read must wait until the log's time reaches `nowMs`. If the
   * read reported the item as expired without waiting, a later leader with a slower clock could return the item again.
   *
   * For a cold value, only the length is loaded until `loadFound` is called, so that the caller can charge for the read
   * first.
   */
  find(bytes: Uint8Array, start: number, end: number, nowMs: ShardMs): boolean {
    const { found } = this;
    // The hash is a signed integer, because V8 allocates memory for an argument or result above 2^31 unless it inlines
    // the call.
    const signedHash = this.prefetcher.hash32(bytes, start, end);
    this.lookupHash = signedHash >>> 0;
    const isStored = this.table.find(signedHash, bytes, start, end, found, false);
    this.lookupWasCold = isStored && found.isCold;
    const isThere = isStored && this.isLive(nowMs);
    this.lookupType = isThere ? found.type : isStored ? EXPIRED : NOT_STORED;
    return isThere;
  }

  /** Reads the value of the item that `find` has just found, if it is cold. */
  loadFound(): void {
    const { found } = this;
    if (!found.isCold) return;
    const cold = must(this.databases.coldItemsOf(this.database), 'cold items');
    found.show(must(cold.find(found.hash, found.keyBytes, found.keyStart, found.keyEnd), 'the found item'));
  }

  /** Called after a command has called `find`. */
  onLookup(lookup: KeyLookup, isThere: boolean): void {
    if (this.hasCaller) this.sampler?.onLookup(lookup, isThere);
  }

  /** Resets the idle time of the key of the last `find`. */
  touch(clock: { readonly nowMs: ShardMs }): void {
    this.idleTimes.touch(this, clock);
  }

  /** Called when a read has found the key of the last `find`. */
  noteRead(isTouched: boolean): void {
    if (this.isFollowerRead)
      this.followerReads.add(this.lookupHash | 0, isTouched, this.lookupWasCold && this.isReading);
  }

  /**
   * Returns true if a follower is running a read outside the log. Its result is then discarded, and it is repeated
   * after the entries up to its read index, or else at the leader.
   */
  deferAtFollower(): boolean {
    this.needsTime ||= this.isFollowerRead;
    return this.isFollowerRead;
  }

  /** Counts a use of the key of the last `find` for eviction. `isLocal` is true if the other replicas don't run it. */
  countUse(bytes: Uint8Array, start: number, end: number, isLocal: boolean): void {
    if (!this.isSecondRun) countUse(this, this.lookupHash | 0, bytes, start, end, isLocal);
  }

  /** Sets the idle time of the key of the last `find`. */
  setIdleSeconds(seconds: number): void {
    this.idleTimes.setSeconds(this.lookupHash, seconds, this.timestampMs, this.databases.itemCount);
  }

  reportMiss(commandName: string, args: Arguments, keyAt: number): void {
    if (this.hasCaller) this.observers.onMiss?.(commandName, args, keyAt, this.database);
  }

  /** Notes that the running command changes the hash field in argument `at`. */
  noteField(args: Arguments, at: number): void {
    if (this.observers.wantsFields)
      appendField((this.notedFields ??= new ByteWriter(64)), args.bytes, args.start(at), args.end(at));
  }

  /** Notes the first `count` fields of `found`, which must have expired. */
  noteExpiredFields(count: number): void {
    if (!this.observers.wantsFields) return;
    const list = (this.notedFields ??= new ByteWriter(64));
    list.reset();
    visitExpiredFields(this.found, count, (bytes, start, end) => appendField(list, bytes, start, end));
  }

  /** Attaches the noted fields, or the first `count` of them, to the last change. */
  reportFields(count?: number): void {
    const list = this.notedFields;
    if (list === null || list.length === 0) return;
    if (count !== undefined) truncateFields(list, count);
    this.feed.recordFields(this.lastVersion, list);
    list.reset();
  }

  discardFields(): void {
    this.notedFields?.reset();
  }

  reportScriptKey(client: number, use: ScriptKeyUse): void {
    // The leader may already have sent the key's next change, which the client's node would have ignored.
    if (!this.deferAtFollower()) this.observers.onScriptKey?.(client, use);
  }

  /** Sets whether the next lookups count as reads of cold items. */
  countReads(isReading: boolean): void {
    this.isReading = isReading;
  }

  /**
   * Like `Table.scan`, puts each of a database's items in `found` and calls `visit`. For a cold value, only the length
   * is loaded.
   */
  scan(database: number, fromHash: number, visit: () => boolean): void {
    const { found, work } = this;
    work.spend(SCAN_START_STEPS);
    const chargedVisit = (): boolean => {
      work.spend(stepsForScannedItem(found));
      work.onVisited(1, found.keyEnd - found.keyStart);
      return visit();
    };
    this.databases.toRead(database).scan(fromHash, found, chargedVisit, false);
  }

  /**
   * Lets the request's scans together earn as many steps as the keys that are older than the request are worth. Keys
   * may be long, so the whole shard's size counts.
   */
  earnForScans(): void {
    this.noteSize();
    this.work.onFound(ALL_KEYS_HASH, this.itemCountBefore, this.chargeBefore);
  }

  /** A request that both scans and writes has a savepoint before its first change. */
  private noteSize(): void {
    if (this.journal !== null) return;
    this.itemCountBefore = this.databases.itemCount;
    this.chargeBefore = this.charge;
  }

  /**
   * Finds the item with this key and hash in a database, even if it is expired. For a cold value, only the length is
   * loaded.
   */
  findStored(database: number, hash: number, bytes: Uint8Array, start: number, end: number): boolean {
    return this.databases.toRead(database).find(hash, bytes, start, end, this.found, false);
  }

  /** The stored length of the key's value, or 0 if the key is absent. Leaves `database` selected. */
  valueLengthOf(database: number, bytes: Uint8Array, start: number, end: number): number {
    const { found } = this;
    if (database >= DATABASE_COUNT) return 0;
    this.select(database, true);
    return this.find(bytes, start, end, this.timestampMs) ? found.valueEnd - found.valueStart : 0;
  }

  /** The plain length of the key's value if that is compressed and in memory, and otherwise 0. Leaves `database` selected. */
  decompressedLengthOf(database: number, bytes: Uint8Array, start: number, end: number): number {
    const { found } = this;
    const isInMemory = this.valueLengthOf(database, bytes, start, end) > 0 && !found.isCold;
    return isInMemory && found.type === COMPRESSED_STRING_TYPE ? plainLengthOf(found) : 0;
  }

  /** Whether the item in `found` is not expired, by the same rule as in `find`. */
  isLive(nowMs: ShardMs): boolean {
    const { expiryMs, type } = this.found;
    if (type === EXPIRING_HASH_TYPE && !this.hasLiveField(nowMs)) return false;
    if (expiryMs === 0) return true;
    if (expiryMs <= this.timestampMs) return false;
    if (expiryMs <= nowMs) this.needsTime = true;
    return true;
  }

  private hasLiveField(nowMs: ShardMs): boolean {
    const { found, timestampMs } = this;
    if ((endMsOf(found) || Infinity) <= timestampMs) return false;
    this.needsTime ||= nowMs > timestampMs && (nextExpiryMsOf(found, timestampMs) || Infinity) <= nowMs;
    return true;
  }

  /**
   * Stores `draft` under a new version. Its key must be the key of the last `find`. Throws `PREFIX_FULL` before it
   * changes anything. For `moved`, see `ShardRules.beforePut`. `isWatched` is false for a change that WATCH ignores.
   */
  putDraft(moved: StoredItem | null = null, name: EventName = EventName.ofKind, isWatched = true): void {
    const { draft, table } = this;
    draft.hash = this.lookupHash;
    if (!this.rules.isEmpty) this.rules.beforePut(this, draft, moved);
    this.recordWrite(draft, name, isWatched);
    if (draft.valueBytes === this.entryData) draft.isValueRetainable = true;
    this.work.spend(stepsForWrite(draft));
    table.putAtLookup(draft);
  }

  /** See `storeMovedKey`. */
  storeArriving(origin: Origin, checkLimits?: (item: StoredItem) => void): boolean {
    return storeMovedKey(this, origin, this.arriving, checkLimits);
  }

  /** Gives a new version to the item that is about to be stored under the key of the last `find`, and reports the change. */
  recordWrite(item: Item, name: EventName, isWatched: boolean): void {
    item.version = ++this.lastVersion;
    // Watches hide a loader's placeholder. The real value may replace it before they read the event, so the event says so.
    const isLease =
      (name === EventName.ofKind || name === EventName['set expire']) &&
      isLoadLease(item.valueBytes, item.valueStart, item.valueEnd);
    this.onChange(EventKind.set, item, isLease ? EventName.lease : name, this.priorOf(item));
    if (this.watches.clear.size > 0 && isWatched)
      this.watches.onWrite(this.database, item, this.undoableVersion);
    // The lookup has counted the use of an existing key. A loader's placeholder is followed by the value, which counts.
    if (this.lookupType < 0 && !isLease) this.countUse(item.keyBytes, item.keyStart, item.keyEnd, false);
  }

  /** The version of the latest change, or 0 if it can't be rolled back. */
  private get undoableVersion(): number {
    return this.journal === null ? 0 : this.lastVersion;
  }

  private priorOf({ type }: Item): Prior {
    const { lookupType } = this;
    if (lookupType === type) return Prior.sameType;
    if (lookupType < 0) return lookupType === EXPIRED ? Prior.expired : Prior.nothing;
    // A type may have several codes.
    return typeNameOf(lookupType) === typeNameOf(type) ? Prior.sameType : Prior.otherType;
  }

  /** Whether the found item is a large string in memory, which has its own buffer. */
  get canEditFound(): boolean {
    return this.table.canEdit(this.found);
  }

  /**
   * Overwrites part of the found value, starting at `offset`, under a new version. It requires `canEditFound`. Throws
   * `PREFIX_FULL` or `BudgetExceededError` before it changes anything.
   */
  editFound(offset: number, bytes: Uint8Array, start: number, end: number, name: EventName): RemainingWork {
    const { found, table, work, journal } = this;
    const oldLength = found.valueEnd - found.valueStart;
    const length = Math.max(oldLength, offset + end - start);
    work.charge(stepsForEdit(end - start, length - oldLength));
    const recount = this.rules.isEmpty
      ? null
      : this.rules.beforeEdit(this.database, found, length - oldLength);
    this.lastVersion++;
    this.sender?.onChange(this.database, found, false);
    if (journal === null) this.feed.record(EventKind.set, this.lastVersion, this.database, found, name);
    const saving = journal?.saveEdit(name, found, offset, end - start);
    // Whether the value has to be copied differs between replicas, so only its length may decide about a generator.
    if (length > LONG_VALUE_BYTES) {
      // A short part may be in a buffer that other shards use during a pause.
      const part = end - start > PIECE_BYTES ? bytes.subarray(start, end) : copyBytes(bytes, start, end);
      return this.editInPieces(saving, found.position, oldLength, offset, part, recount);
    }
    // Even a cheap edit may have to copy the value: once for each checkpoint, or when it outgrows its buffer.
    work.shortenSlice(stepsForBytes(oldLength) >>> 3);
    const lifetime = table.edit(found.position, this.lastVersion, offset, bytes, start, end, length);
    recount?.(lifetime);
  }

  private *editInPieces(
    saving: RemainingWork,
    position: number,
    oldLength: number,
    offset: number,
    part: Uint8Array,
    recount: ((lifetime: Lifetime) => void) | null,
  ): Pausable<void> {
    const { table, work, lastVersion } = this;
    if (saving !== undefined) yield* saving;
    for (const _ of table.prepareEdit(position, offset, Math.max(oldLength, offset + part.length)))
      if (shouldPauseAfter(work, PIECE_BYTES)) yield;
    const write = (at: number, piece: Uint8Array): void => {
      const length = Math.max(oldLength, at + piece.length);
      const lifetime = table.edit(position, lastVersion, at, piece, 0, piece.length, length);
      recount?.(lifetime);
    };
    if (offset > oldLength) yield* forEachPiece(work, oldLength, offset, (_, to) => write(to, EMPTY_BYTES));
    if (part.length <= PIECE_BYTES) return write(offset, part);
    yield* forEachPiece(work, 0, part.length, (from, to) => write(offset + from, part.subarray(from, to)));
  }

  /** Gives the tables their own copies of all borrowed values now, instead of after the entry. */
  *copyBorrowedValues(): Pausable<void> {
    const { databases, work } = this;
    while (databases.borrowingTable !== null) {
      databases.borrowingTable.finishPiece();
      if (shouldPauseAfter(work, PIECE_BYTES)) yield;
    }
  }

  /**
   * Returns the trees that store the large collection in `found`. The caller changes them in place and then calls
   * `putDraft`. Returns null if the change may still be rejected, in which case the caller must change a clone.
   * Every replica makes the same choice.
   */
  forestToEdit(): Forest | null {
    const { found, journal, rules } = this;
    if (rules.hasLimits || rules.hasTier) return null;
    // A replica with a frozen view gets a clone here, which replaces the trees that were found.
    found.forest = this.table.forestToEdit(found);
    journal?.saveTrees(found, found.forest);
    return found.forest;
  }

  /** Gives the found item a new expiry (0 for none) and a new version. */
  putFoundWithExpiry(expiryMs: ShardMs): void {
    const { found } = this;
    if (this.rules.isEmpty) found.expiryMs = expiryMs;
    else this.rules.setExpiry(this, found, expiryMs);
    found.version = ++this.lastVersion;
    this.onChange(EventKind.expiry, found, found.expiryMs === 0 ? EventName.persist : EventName.ofKind);
    if (this.watches.clear.size > 0) this.watches.onWrite(this.database, found, this.undoableVersion);
    // The table may keep a reference to a large value instead of copying it. The value has its own buffer, which is
    // not written to while the new item borrows it.
    found.isValueRetainable = this.table.canEdit(found);
    this.work.spend(stepsForWrite(found));
    this.table.putAtLookup(found);
  }

  /** Removes the found item, with `kind` as the reason. Like every change, a removal consumes a version. */
  removeFound(kind: EventKind, name: EventName = EventName.ofKind): void {
    this.lastVersion++;
    this.onChange(kind, this.found, name);
    if (!this.rules.isEmpty) this.rules.count(this, this.found, -1);
    this.work.spend(stepsForRemoval(this.found));
    this.table.remove(this.found, kind === EventKind.expired || name === EventName.hexpired);
  }

  /**
   * Records the deletion of the missing key of the last `find`, which a request has created and deleted again on a
   * scratch state (transactions/remote-keys.ts). Without this, a WATCH of the key wouldn't notice that request.
   */
  removeMissing(bytes: Uint8Array, start: number, end: number): void {
    const item = new Item();
    item.setKey(bytes, start, end);
    item.hash = this.lookupHash;
    const prior = this.lookupType === EXPIRED ? Prior.expired : Prior.nothing;
    this.onDatabaseChange(EventKind.deleted, this.database, item, () => undefined, prior);
    this.watches.onWrite(this.database, item, this.undoableVersion);
  }

  /**
   * Moves the found item to the other tier. This is invisible to clients, so the item keeps its version and there is no
   * event.
   */
  moveFound(): void {
    const { found, arriving } = this;
    arriving.item.show(found);
    arriving.item.isCold = !found.isCold;
    this.storeArriving(Origin.otherTier);
    arriving.release();
  }

  /** Call before each change to an item. The change gets the version `lastVersion`. */
  private onChange(kind: EventKind, item: Item, name: EventName, prior: Prior = Prior.sameType): void {
    this.sampler?.onChange(kind, item, this);
    this.sender?.onChange(this.database, item, kind !== EventKind.set && kind !== EventKind.expiry);
    if (this.journal === null) this.feed.record(kind, this.lastVersion, this.database, item, name, prior);
    else this.journal.saveItem(kind, name, item, prior);
  }

  /** Like `Databases.findVersion`, but puts the item in `found` and selects its database, so that it can be removed. */
  findVersion(hash: number, version: number, isWanted: (database: number) => boolean): boolean {
    const database = this.databases.findVersion(hash, version, this.found, isWanted);
    if (database < 0) return false;
    this.select(database);
    return true;
  }

  /** Removes all items of the selected database. */
  clear(): void {
    this.clearDatabases(EventKind.flushed, [this.database]);
  }

  /** Removes all items of all databases. */
  clearAll(): void {
    this.clearDatabases(EventKind.allFlushed, ALL_DATABASES);
  }

  private clearDatabases(kind: EventKind, cleared: readonly number[]): void {
    const { databases, journal, rules } = this;
    const undoSteps: (() => void)[] = [];
    for (const database of cleared) {
      const table = databases.toRead(database);
      const steps = CLEAR_STEPS * Math.min(table.itemCount, 1) + RULE_STEPS * rules.list.length;
      this.work.spend(steps);
      if (journal !== null) this.work.spendMemory(UNDO_BYTES_PER_STEP * steps);
      if (journal !== null) for (const { usage } of rules.list) undoSteps.push(usage.saveForUndo(database));
      if (journal !== null) for (const index of rules.indexes) undoSteps.push(index.saveForUndo(database));
      rules.onCleared(database);
      if (this.slotMigration.mayHaveOrphans) undoSteps.push(this.slotMigration.onCleared(database));
      this.sender?.onReplaced(database);
      if (table.itemCount === 0) continue;
      journal?.onDetached(table.contentBytes);
      if (journal === null) table.clear();
      else undoSteps.push(databases.detach(database));
      if (journal === null) continue;
      this.work.spend(DETACH_STEPS);
      this.work.spendMemory(DETACHED_TABLE_BYTES);
    }
    this.onDatabaseChange(kind, cleared[0] as number, NO_ITEM, () =>
      undoSteps.reverse().forEach((undo) => undo()),
    );
  }

  /** Exchanges the items of two databases. They keep their versions. */
  swap(a: number, b: number): void {
    if (a === b) return;
    // A swap breaks any running slot migration attempt. The shards commit it at different moments, so keys could be
    // copied between a shard that has swapped and one that hasn't yet. That couldn't be repaired, because a shard can't
    // swap only the keys that it has taken over.
    this.slotMigration.isBroken ||= this.ownership.next !== null;
    const { placements } = this.ownership.next ?? this.ownership;
    const moveAlike = placements.ofDatabase(a)?.slot === placements.ofDatabase(b)?.slot;
    const exchange = (): void => {
      this.databases.swap(a, b);
      this.rules.onSwapped(a, b);
      this.slotMigration.onSwapped(a, b, moveAlike);
      this.sender?.onReplaced(a);
      this.sender?.onReplaced(b);
    };
    exchange();
    const other = new Item();
    other.setKey(Uint8Array.of(b), 0, 1);
    this.work.spend(CLEAR_STEPS + RULE_STEPS * this.rules.list.length);
    this.watches.countSwap(a, b, 1);
    this.onDatabaseChange(EventKind.swapped, a, other, () => {
      exchange();
      this.watches.countSwap(a, b, -1);
    });
    const exists = (key: Uint8Array): boolean => {
      const hash = this.hash(key, 0, key.length);
      return [a, b].some((each) => this.findStored(each, hash, key, 0, key.length) && this.isLive(0));
    };
    this.watches.onSwap(a, b, exists, this.undoableVersion);
    this.swapVersion = this.lastVersion;
  }

  /** Call after a change that isn't to a stored item. Records a change feed event. `event` only supplies that event's key. */
  private onDatabaseChange(
    kind: EventKind,
    database: number,
    event: Item,
    undo: () => void,
    prior: Prior = Prior.sameType,
  ): void {
    const selectAgain = (): void => void (this.table = this.databases.toWrite(this.database));
    selectAgain();
    this.lastVersion++;
    if (this.journal === null)
      return this.feed.record(kind, this.lastVersion, database, event, EventName.ofKind, prior);
    this.journal.saveCallback(
      kind,
      database,
      event,
      () => {
        undo();
        selectAgain();
      },
      prior,
    );
  }

  /** Drops the undo journal of a request that will never finish. */
  dropJournal(): void {
    this.messages.length = 0;
    this.journal?.clear();
    this.journal = null;
  }

  /** Whether the changes of the running request can be rolled back. */
  get canRollBack(): boolean {
    return this.journal !== null;
  }

  /** Allows the following changes to be rolled back, until the request calls `commit`. Savepoints may be nested. */
  savepoint(): Savepoint {
    this.noteSize();
    const outerVersion = this.journal?.savepointVersion ?? this.lastVersion;
    this.journal = this.keptJournal ??= new UndoJournal(this);
    this.journal.savepointVersion = this.lastVersion;
    return {
      changeCount: this.journal.length,
      messageCount: this.messages.length,
      lastVersion: this.lastVersion,
      outerVersion,
    };
  }

  /** Ends the innermost savepoint, and frees the memory that only it needs. The enclosing savepoints still work. */
  releaseSavepoint({ changeCount, outerVersion }: Savepoint): void {
    const journal = this.journal as UndoJournal;
    journal.savepointVersion = outerVersion;
    journal.releaseSince(changeCount);
  }

  /** Undoes the changes since the savepoint, and ends it. The caller must select a database again afterward. */
  *rollBack({ changeCount, messageCount, lastVersion, outerVersion }: Savepoint): Pausable<void> {
    this.messages.length = messageCount;
    const journal = this.journal as UndoJournal;
    while (journal.length > changeCount) {
      if (this.databases.borrowingTable !== null && journal.isLastAnEdit) yield* this.copyBorrowedValues();
      journal.undoLast();
      if (this.work.shouldPause) yield;
    }
    journal.savepointVersion = outerVersion;
    this.lastVersion = lastVersion;
    this.sender?.onRollBack(lastVersion);
    this.work.spend(this.watches.onRollBack(lastVersion));
    this.feed.fields?.dropAfter(lastVersion);
  }

  /**
   * Publishes the changes that weren't rolled back to the change feed. Returns false if it paused, in which case it
   * must be called again.
   */
  commit(): boolean {
    const { journal, work } = this;
    if (journal === null) return true;
    while (journal.commitNext()) if (work.shouldPause) return false;
    this.journal = null;
    this.watches.onCommit();
    this.databases.releaseDetached();
    for (const index of this.rules.indexes) index.releaseSaved();
    return true;
  }
}
