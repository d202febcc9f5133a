/** The interface of a shard's state machine, and its options. kv.ts implements it. */
import type { StreamOpener } from './result-source.js';
import type { FollowerReads, ReadReport } from './state/follower-reads.js';
import type {
  ByteWriter,
  LinkedKeys,
  LogIndex,
  Ownership,
  Term,
  VersionRange,
  WallOffset,
  ShardMs,
} from '../../foundation/base/index.js';
import type { StateMachine, StateRehash } from '../../foundation/ports/index.js';
import type {
  Budget,
  ColdTier,
  ColdTierDeps,
  EvictionPolicy,
  Evictor,
  UseTable,
  Item,
  ItemRef,
} from '../store/index.js';
import type { MessageListener, ReadStatus } from '../protocol/index.js';
import type { ChangeFeed, FeedLimits } from './feed/feed.js';
import type { GrowthEstimate, ValueLengths } from './commands/growth-estimate.js';
import type { DatabaseStats } from './state/databases.js';
import type { RetentionCheck } from './state/retained-values.js';
import type { SessionPops } from './sessions/unacknowledged-pops.js';
import type { ReadOnlyMode } from './state/read-only.js';
import type { ShardWorkLimits } from './state/work-limits.js';
import type { ShardLimits } from './state/shard-state.js';
import type { ScriptRunner } from './scripts/script-runner.js';
import type { RuleCommand } from './requests/rule-commands.js';
import type { PendingEvictions } from './rules/rule-evictor.js';
import type { Rule } from './rules/rule.js';
import type { LeaseAmount } from './state/leases.js';
import type { RealGrowth } from './requests/trial-run.js';
import type { ShardRules } from './rules/shard-rules.js';
import type { KeySampler } from './key-sampler.js';
import type { ShardTransactions } from './state/shard-transactions.js';
import type { KeyObservers } from './state/key-observers.js';

export interface KvOptions {
  /**
   * The seed for hashing keys, a safe, non-negative integer. It is replicated state, and is the same in all shards of a
   * cluster.
   */
  readonly hashSeed: number;
  readonly valueBytesMax: number;
  /** The slot range that the shard was created with. Later log entries can change it. */
  readonly firstSlot: number;
  /** The last slot of that range, inclusive. */
  readonly lastSlot: number;
  /**
   * The cluster version at which the shard's log begins. It is replicated state. Default: the newest version that this
   * build knows.
   */
  readonly initialClusterVersion?: number;
  /** Cluster versions that this build knows. Only tests set it. */
  readonly versions?: VersionRange;
  /** Smaller limits for work and stored scripts. They must be the same on every replica. Only tests set this. */
  readonly limits?: Partial<ShardLimits>;
  /** How much of the change feed is kept; not part of the state. Default: `DEFAULT_FEED`. */
  readonly feed?: FeedLimits;
  /** Runs scripts identically on all replicas. Nodes always set it; tests without scripts can omit it. */
  readonly scripts?: ScriptRunner;
  /**
   * Seeds the random numbers of reads. It is below 2^32, isn't part of the state, and should differ between replicas and
   * between starts. Default: 0.
   */
  readonly readSalt?: number;
  /** Takes over the long results of reads with `HeaderFlag.sliced`. Default: they are returned whole. */
  readonly streams?: StreamOpener;
  readonly observers?: KeyObservers;
  /** Where cold items are kept; not part of the state. Default: in memory. */
  readonly cold?: ColdTierDeps;
  /**
   * `apply` and `read` pause after this many steps of work (work-budget.ts), and the caller must continue them.
   * Default: they never pause.
   */
  readonly sliceSteps?: number;
  /**
   * Returns the positions of the entry's requests that an operator has marked to fail instead of being applied. These
   * marks come from the meta group, and are the same on every replica (docs/design/raft.md#apply-failures).
   */
  readonly skippedIn?: (index: LogIndex, term: Term) => readonly number[];
}

/** Counts for metrics. */
export interface KvStats {
  /** Items in both tiers. */
  readonly items: number;
  /** Bytes of keys and values in memory. */
  readonly bytes: number;
  /** How much larger `bytes` would be without compression. */
  readonly savedBytes: number;
  /** How many of the `items` are on disk, and the total size of their keys and values. */
  readonly coldItems: number;
  readonly coldBytes: number;
  readonly sessions: number;
  /** The number of duplicate writes that sessions have detected since the process started. */
  readonly sessionDuplicates: number;
  /** The stored replies of resumable connections. */
  readonly connectionReplies: number;
}

export interface Kv extends StateMachine, ValueLengths {
  /** The bytes that a paused request or read has allocated, or 0 if nothing is paused. */
  readonly requestMemoryBytes: number;
  /** The position of the running request within its entry, or -1 if no request is being applied. */
  readonly runningPosition: number;
  figures(): KvStats;
  /** Like `valueLengthOf`, but a compressed string in memory counts with the length that clients see. */
  plainLengthOf(database: number, bytes: Uint8Array, start: number, end: number): number;
  /** Statistics for each database that has items. */
  databaseStats(): readonly DatabaseStats[];
  /** Items in memory, of all databases, including expired ones that are not reaped yet. */
  readonly itemCount: number;
  /** Total size of those items' keys and values. */
  readonly bytes: number;
  /** Comes from the options, or from the last snapshot that was loaded. */
  readonly hashSeed: number;
  readonly firstSlot: number;
  readonly lastSlot: number;
  /** The version of the latest change. It increases with every change. */
  readonly lastVersion: number;
  /** The cluster version that the shard's log has reached. */
  readonly clusterVersion: number;

  /**
   * Runs the read command `bytes[start, end)` against the applied state and appends its result to `out`.
   *
   * The command may read an item that is still live at the last applied timestamp, but expired at `nowMs` (the leader's
   * log clock). In that case, this writes nothing and returns 'needs_time'. The caller must then get an entry applied
   * whose timestamp is at least `nowMs`, and repeat the read.
   */
  read(bytes: Uint8Array, start: number, end: number, nowMs: ShardMs, out: ByteWriter): ReadStatus;
  /**
   * Runs the read as of `stampMs`, for a read that comes right before an entry with that timestamp. Never returns
   * 'needs_time'.
   */
  readAt(bytes: Uint8Array, start: number, end: number, stampMs: ShardMs, out: ByteWriter): ReadStatus;
  /**
   * Warms the CPU cache with the parts of the table that the next few reads will access. `bytes` holds the read
   * commands, and `first` is the number of the one to start with. `ends` holds the end offset of each read, which is
   * also where the next read starts. Returns the read number to pass as `first` next time. Don't call this while a read
   * is paused. The reads' bytes must never change.
   */
  prefetchReads(bytes: Uint8Array, ends: readonly number[], first: number): number;
  /**
   * Whether the last read took only a few microseconds, judging by its steps of work. For a read that paused, only the
   * steps since its last pause count.
   */
  readonly wasReadShort: boolean;
  /** Set it before reads. A follower's read returns `needs_time` if it depends on something that only the leader has. */
  isFollower: boolean;
  readonly followerReads: FollowerReads;
  /** Called at the leader with what a follower has sent. */
  countFollowerReads(report: ReadReport, nowMs: ShardMs): void;
  /**
   * The locks (`lockOf`) of the keys that the read `bytes[start, end)` uses, or null if it may use any key. The result is
   * valid until the next call.
   */
  keysOfRead(bytes: Uint8Array, start: number, end: number): readonly number[] | null;
  /** See requests/changed-keys.ts. */
  visitChangedKeys(entry: Uint8Array, visit: (lock: number) => void): boolean;
  /** Continues the paused read. Another read, or `apply`, cancels it. */
  continueRead(): ReadStatus;
  /** Drops the paused read, if there is one. */
  cancelRead(): void;
  /**
   * Visits the next few items that have expired at `nowMs`, or have expired fields (`Databases.sweepDue`). An item may
   * not be reaped while it belongs to another shard, is sealed for a slot migration, or is locked.
   */
  sweepDue(cursor: number, nowMs: ShardMs, into: Item, visit: (mayReap: boolean) => void): number;
  /** The steps that clients' writes have used since the last call, in the entries that this replica proposed. */
  takeWriteSteps(): number;
  /** A lower bound for the next expiry, in milliseconds of log time. Infinity if no item has an expiry. */
  nextDueMs(): number;

  /** Memory of the table and the evictor. */
  readonly memoryBytes: number;
  /**
   * The part of `memoryBytes` that is garbage, but can't be freed while a snapshot or a verification still reads it.
   */
  readonly pinnedBytes: number;
  /** `memoryBytes` plus what the shard keeps for its clients, such as stored replies. */
  readonly heldBytes: number;
  /** The bytes that count toward the budget: the items' charges, and `keptCharge`. */
  readonly charge: number;
  /** The charge of the part of a snapshot that has been loaded, until it replaces the state. */
  readonly loadingCharge: number;
  /** The part of `charge` for sessions, stored replies, unacknowledged pops and markers. It expires with the log's time. */
  readonly keptCharge: number;
  readonly budget: Budget;
  readonly rules: ShardRules;
  readonly readOnly: ReadOnlyMode;
  readonly workLimits: ShardWorkLimits;
  readonly ownership: Ownership;
  /**
   * A link records that a request used keys from different slots together (state/key-links.ts). This list includes
   * expired links.
   */
  readonly links: readonly LinkedKeys[];
  /**
   * Removes and returns the links that reads have recorded, for an `addLinks` command. Returns null if there are none.
   */
  takeReadLinks(): readonly LinkedKeys[] | null;
  /** Whether the leader has to propose `dropOrphans`, to remove keys that the shard still stores but doesn't own. */
  readonly isDroppingOrphans: boolean;
  /** How many commands this replica has rejected while applying them, because they didn't fit in the budget. */
  readonly lackOfMemoryCount: number;
  /**
   * The shard's state for cross-shard transactions. Loading a snapshot replaces this object, so don't keep a reference.
   */
  readonly transactions: ShardTransactions;
  /** The hash of the key `bytes[start, end)`. */
  hash(bytes: Uint8Array, start: number, end: number): number;
  /** Popped elements that may not have reached their clients, and so may have to be redelivered. Keyed by session. */
  readonly unacknowledgedPops: ReadonlyMap<number, SessionPops>;
  /** Whether the session belongs to a resumable connection. */
  isResumable(session: number): boolean;
  /** The shard opens the sessions that are granted from this time on, and keeps them long enough. */
  readonly sessionClockMs: number;
  /** Counts the loaded snapshots, and the applied entries that have any command other than `mark`. Not replicated. */
  readonly changeCount: number;
  /** Starts to watch the deleted values that the state retains now, including keys that have expired by `nowMs`. */
  watchRetainedValues(nowMs: ShardMs): RetentionCheck;
  /** Whether an unacknowledged pop's key now belongs to another shard. */
  readonly hasForeignPops: boolean;
  /**
   * Returns the elements of all unacknowledged pops to their keys, and yields every few milliseconds. It bypasses the
   * log, so it is only for a shard that was rebuilt from a backup. No key may be locked.
   */
  undoUnacknowledgedPops(): Generator<unknown, void>;
  /** See `encodeRuleCommand` in shard/kv/requests/rule-commands.ts. */
  encodeRuleCommand(rule: Rule, out: ByteWriter, pending?: PendingEvictions): RuleCommand;
  /** Chooses the items to evict. Null if there is no budget, or if neither the policy nor any rule allows eviction. */
  readonly evictor: Evictor | null;
  /**
   * The part of `charge` that evicting items or moving them to disk can free, by default under the current policy. It
   * is counted with every change, and includes items that a transaction or a slot migration holds for the moment.
   * With `keepsKeys`, only moving to disk counts.
   */
  evictableBytes(policy?: EvictionPolicy, keepsKeys?: boolean): number;
  /** While this returns true, the evictor chooses only items that can move to disk. Not part of the state. */
  keepsKeys: () => boolean;
  /** Whether the shard has a marker of a tag that protected values have had. */
  readonly hasProtectedTags: boolean;
  /** The tables in which uses are counted for eviction, by numbers that are the same at every replica. */
  useTables(): ReadonlyMap<number, UseTable>;
  /** Counts a read of the key that a client served itself. It may be called at any time. */
  countRead(key: Uint8Array): void;
  /** Writes the command that frees the memory of items which the evictor has chosen. */
  encodeEviction(items: readonly ItemRef[], out: ByteWriter): void;
  /**
   * These two methods tell whether the request with this growth may run while memory is full. It may if its
   * keys can go straight to disk, or if it needs no more memory. See requests/admission.ts.
   */
  mayWriteToDisk(growth: GrowthEstimate): boolean;
  addsNothing(growth: GrowthEstimate): boolean;
  /**
   * The charge that a write to the key can reuse, which includes that of an expired value. It is 0 for a value on disk,
   * and while an entry is paused, because the entry's changes may be rolled back.
   */
  storedChargeOf(database: number, hash: number, key: Uint8Array): number;
  /** See state/leases.ts. */
  readonly leases: LeaseAmount;
  /** See state/results.ts. */
  readonly results: LeaseAmount;
  readonly keepsResults: boolean;
  /** Whether an `idempotent` call of this size could start under a prefix without a memory limit. */
  hasRoomForCall(call: LeaseAmount, limit: LeaseAmount): boolean;
  /** What TYPE would reply for a key that has such a charge. */
  storedTypeOf(database: number, hash: number, key: Uint8Array): string;
  /** See requests/trial-run.ts. No entry may be paused. */
  realGrowthOf(bytes: Uint8Array, start: number, end: number, stampMs: ShardMs): RealGrowth | null;
  /** The shard's disk storage for rarely used (cold) items, or null if it has none. */
  readonly coldTier: ColdTier | null;
  /** Whether this key in database 0 is on disk. Doesn't count as an access. */
  isCold(key: Uint8Array): boolean;
  /**
   * Sets the eviction policy, which isn't part of the state. Replaces the evictor, which discards all access
   * statistics. `seed` is for the evictor's random choices.
   */
  setEviction(policy: EvictionPolicy, seed: number): void;
  /**
   * The `stateHash` after the entry at this index, or null if it isn't among the last 1,000 hashes kept. An entry that
   * contains a `mark` command always gets a hash.
   */
  hashAt(index: LogIndex): string | null;
  /** All hashes kept up to this index, in the encoding of state-hash.ts. */
  hashesUpTo(index: LogIndex): Uint8Array;
  /** Starts recomputing the hash of the current items. */
  rehash(): StateRehash;
  /**
   * How far the shard's time is ahead of the wall clock, in milliseconds (0 while they agree, negative if it is
   * behind). Not part of the state.
   * Reads subtract this offset from the times in their replies, to get wall-clock time. Writes get the offset from
   * their log entry.
   */
  aheadOfWallMs: number;
  /** The offset that the last applied entry recorded. */
  readonly wallOffset: WallOffset;
  /** The shard's changes, for readers. After a snapshot was loaded the caller must set its position (`restartAt`). */
  readonly feed: ChangeFeed;
  /** Called during `apply`, before the result of the request that published the messages. */
  onPublished: MessageListener | null;
  /** The number of the last batch of messages, or 0. */
  readonly publishedBatches: number;
  /**
   * Finds the item that a feed event wrote, given the event's key hash and version. Returns false if a later change has
   * replaced the item. Fills `into`, which is valid until the state changes. The event must be newer than the last
   * slot migration between shards. Otherwise, this could find an item from another shard that happens to have the
   * same hash and version.
   */
  itemOf(hash: number, version: number, into: Item): boolean;
  /** Visits the items of one page of one database (`Databases.sweep`). */
  sweep(cursor: number, into: Item, visit: () => void): number;
  /** Visits a database's huge collections (`Table.visitHuge`). */
  visitHuge(database: number, into: Item, visit: () => void): void;
  /** Sets the key sampler, which isn't part of the state. Loading a snapshot removes the sampler. */
  setSampler(sampler: KeySampler | null): void;
  /** Compacts the table by at most `itemsMax` items to release memory. Returns false if there was nothing to do. */
  maintain(itemsMax: number): boolean;
  /**
   * Empties the table and releases its point-in-time views. This must be done explicitly, because the table's memory
   * comes from a pool that all tables share. A snapshot that is still being read then reports that it is incomplete.
   * A snapshot that is being loaded is discarded.
   */
  close(): void;
}
