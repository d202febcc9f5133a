/**
 * The interface of a replica's state machine. In addition to `apply`, the replica uses it for reads, expiration, state
 * hashes and memory management.
 */
import type { ByteWriter, LinkedKeys, LogIndex, Ownership, Term } from '../base/index.js';
import type { Budget, ColdTier, EvictionPolicy, Evictor, Item, ItemRef } from '../store/index.js';
import type {
  ChangeFeed,
  DatabaseStats,
  KeySampler,
  ReadOnlyMode,
  ReadStatus,
  RetentionCheck,
  Rule,
  SessionPops,
  ShardRules,
  ShardTransactions,
  ShardWorkLimits,
  ValueLengths,
} from '../kv/index.js';
import type { MessageListener } from '../protocol/index.js';
import type { StateMachine, StateRehash } from '../ports/index.js';

export interface MachineStats {
  readonly items: number;
  /** Bytes of keys and values in memory. */
  readonly bytes: number;
  /** How many of the `items` are on disk, and the total size of their keys and values. */
  readonly coldItems: number;
  readonly coldBytes: number;
  readonly sessions: number;
  /** The number of duplicate writes that sessions have detected since the process started. */
  readonly sessionDuplicates: number;
  /** The stored replies of resumable connections. */
  readonly receipts: number;
}

/** The place in the log where applying threw an exception (docs/decisions/0073-apply-failures.md). */
export interface Halt {
  readonly index: LogIndex;
  readonly term: Term;
  /** The failing request's position in the entry, or -1 if the failure happened outside any request. */
  readonly position: number;
}

/** The state machine threw `cause`, so its state can't be trusted. `halt` is null if the exception came from a read. */
export class MachineFailure extends Error {
  override readonly name = 'MachineFailure';

  constructor(
    cause: unknown,
    readonly halt: Halt | null,
  ) {
    super('the state machine threw an exception', { cause });
  }
}

export interface Machine extends StateMachine {
  /** The current request's position in the entry that is being applied, or -1 outside any request. */
  readonly runningPosition?: number;
  /**
   * Runs one read. Returns 'needs_time', without writing to `out`, if the result depends on a time that the log hasn't
   * reached yet. Returns 'paused' if the read is long-running; call `continueRead` to run its next slice.
   */
  read(bytes: Uint8Array, start: number, end: number, nowMs: number, out: ByteWriter): ReadStatus;
  /** Runs one read as of `stampMs`, the timestamp of the entry about to be applied. Never returns 'needs_time'. */
  readAt(bytes: Uint8Array, start: number, end: number, stampMs: number, out: ByteWriter): ReadStatus;
  /** Speeds up the next few reads without affecting their results. See `Kv.prefetchReads`. */
  prefetchReads?(bytes: Uint8Array, ends: readonly number[], first: number): number;
  /** Whether the last read, or its last slice, took only a few microseconds. */
  readonly wasReadShort?: boolean;
  continueRead?(): ReadStatus;
  /** Cancels the paused read, if there is one. */
  cancelRead?(): void;
  /** The bytes allocated by a paused write or read, or 0 if nothing is paused. */
  readonly requestMemoryBytes?: number;
  /**
   * Returns a lower bound for the time of the next expiration, or Infinity if no item has a TTL. The time is in
   * milliseconds of log time, the clock that the timestamps in log entries define.
   */
  nextDueMs(): number;
  /** Returns statistics for metrics. Absent if the state machine stores no items. */
  figures?(): MachineStats;
  /** Returns statistics for each non-empty database, for INFO. Absent if the state machine stores no items. */
  databaseStats?(): readonly DatabaseStats[];
  /** Returns the state hash after this entry, or null if that hash was never recorded or has been discarded. */
  hashAt?(index: LogIndex): string | null;
  /** Returns the recorded hashes up to this index, oldest first, each encoded as u64 index | u64 hash. */
  hashesUpTo?(index: LogIndex): Uint8Array;
  /** Recomputes the hash of the current state, item by item. Absent if there is nothing to hash. */
  rehash?(): StateRehash;
  /**
   * Compacts the shard's in-memory hash tables to free memory while the replica is idle, moving at most `itemsMax`
   * items per call. Returns false if there was nothing to do. Doesn't affect the results of commands.
   */
  maintain?(itemsMax: number): boolean;
  /** Called when the replica is removed. The state machine frees its memory incrementally and can't be used again. */
  close?(): void;
  /** Whether `maintain` has more work, in which case the group shouldn't quiesce yet. */
  readonly isCompacting?: boolean;
  /** Writes a command that removes up to `countMax` items that have expired by `nowMs`. Returns the number of items. */
  encodeReap(nowMs: number, countMax: number, out: ByteWriter): number;
  /**
   * How many milliseconds the log time is ahead of the wall clock. Set by the replica. Absent if the state machine has
   * no items with absolute expiration times.
   */
  aheadOfWallMs?: number;
  /**
   * The cluster version that the group's log has reached. Absent for the meta group, whose version is a field of the
   * meta state instead.
   */
  readonly clusterVersion?: number;
  /** The change feed. Absent for the meta group. */
  readonly feed?: ChangeFeed;
  /** Receives the Pub/Sub messages that applied requests publish. Set by the replica. Absent for the meta group. */
  onPublished?: MessageListener | null;
  /**
   * Points `into` at the item that a change feed event refers to. Returns false if a later event has replaced the item.
   * `into` is valid only until the next call.
   */
  itemOf?(hash: number, version: number, into: Item): boolean;
  /** Visits one page of items. Start with `cursor` 0, then pass the previous result until it is 0 again. */
  sweep?(cursor: number, into: Item, visit: () => void): number;
  /** Visits a database's collections that have at least `HUGE_COLLECTION_BYTES`. */
  visitHuge?(database: number, into: Item, visit: () => void): void;
  /** Reports key accesses to the sampler. Loading a snapshot detaches the sampler. */
  setSampler?(sampler: KeySampler | null): void;
  /**
   * Pop commands whose replies may not have reached the client, by session. If a reply is lost, the pop may have to be
   * undone so that its elements aren't lost too. Absent for the meta group.
   */
  readonly unacknowledgedPops?: ReadonlyMap<number, SessionPops>;
  /** Whether the session belongs to a resumable connection. */
  isResumable?(session: number): boolean;
  /** For the next two members, see `Kv`. They are absent for the meta group. */
  readonly changeCount?: number;
  watchRetainedValues?(nowMs: number): RetentionCheck;
  /** The shard's part of each cross-shard transaction. Absent for the meta group. */
  readonly transactions?: ShardTransactions;
  /** Hashes a key for transaction locks. Absent for the meta group. */
  hash?(bytes: Uint8Array, start: number, end: number): number;
  /** Absent if the state machine has no evictable items. */
  readonly memory?: MachineMemory;
}

/** The information that a leader needs to keep a shard within its memory budget (writes/write-admission.ts). */
export interface MachineMemory extends ValueLengths {
  readonly readOnly: ReadOnlyMode;
  readonly workLimits: ShardWorkLimits;
  readonly ownership: Ownership;
  /**
   * Each link records that one request used keys from different slots together (base/linked-keys.ts). Expired links are
   * included.
   */
  readonly links: readonly LinkedKeys[];
  /**
   * Removes and returns the links recorded during reads, for use in an `addLinks` command. Null if there are none.
   */
  takeReadLinks(): readonly LinkedKeys[] | null;
  /** Whether the leader has to propose `dropOrphans`, which deletes keys in slots that the shard doesn't own. */
  readonly isDroppingOrphans: boolean;
  /** Whether any placement points to this shard. A placement keeps all keys of a prefix or database in one shard. */
  readonly hasPlacedKeys: boolean;
  /** How many commands this replica has rejected while applying them, because they didn't fit in the budget. */
  readonly lackOfMemoryCount: number;
  /** The part of `charge` used by keys that have a placement and are never evicted. */
  readonly queueBytes: number;
  /** The total number of bytes that the items count against the shard's budget. */
  readonly charge: number;
  /** The number of items in memory. */
  readonly itemCount: number;
  /** The total size of the in-memory keys and values. */
  readonly bytes: number;
  /** All memory used for the items, including overhead. */
  readonly memoryBytes: number;
  /** The part of `memoryBytes` used by overwritten or removed items that a checkpoint in progress still needs. */
  readonly pinnedBytes: number;
  /** `memoryBytes` plus the long replies that sessions keep. */
  readonly heldBytes: number;
  readonly budget: Budget;
  /** The key prefix rules and their current usage. */
  readonly rules: ShardRules;
  /**
   * Writes the next command that enforces a key prefix rule. It either applies new rules to existing keys, or evicts
   * items from a prefix that is over its limit. Writes nothing if no item to evict was found. Returns false if the
   * caller should skip this rule until a later timer tick.
   */
  encodeRuleCommand(rule: Rule, out: ByteWriter): boolean;
  /**
   * Chooses the items to evict. Null if eviction is disabled, in which case writes are rejected when memory is full.
   */
  readonly evictor: Evictor | null;
  /** Writes the command that evicts the items that the evictor chose. */
  encodeEviction(items: readonly ItemRef[], out: ByteWriter): void;
  /**
   * Whether the last command measured by `growthOf` (kv/requests/admission.ts) can write straight to disk. Such a
   * command may run when memory is full.
   */
  mayWriteToDisk(): boolean;
  /** Whether the last command measured by `growthOf` only replaces an in-memory value with one that is no larger. */
  addsNothing(): boolean;
  /** Null unless the shard may have items on disk. */
  readonly coldTier: ColdTier | null;
  /** Whether this key in database 0 is on disk. */
  isCold(key: Uint8Array): boolean;
  setEviction(policy: EvictionPolicy, seed: number): void;
}
