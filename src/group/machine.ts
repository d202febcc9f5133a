/**
 * The state machine of a replica. Besides `apply` a replica uses it for reads, expired items, state hashes
 * and memory.
 */
import type { ByteWriter, LinkedKeys, LogIndex, Ownership, Term } from '../base/index.js';
import type {
  Budget,
  ChangeFeed,
  ColdTier,
  DatabaseFigures,
  EvictionPolicy,
  Evictor,
  Item,
  ItemRef,
  KeySampler,
  Rule,
  SessionPops,
  ShardRules,
  ShardTransactions,
  ValueLengths,
  ReadOnlyMode,
  ReadStatus,
} from '../kv/index.js';
import type { StateMachine, StateRehash } from '../ports/index.js';

export interface MachineFigures {
  readonly items: number;
  /** Bytes of keys and values in memory. */
  readonly bytes: number;
  /** The part of `items` that is on disk, and the bytes of their keys and values. */
  readonly coldItems: number;
  readonly coldBytes: number;
  readonly sessions: number;
  /** Writes that clients repeated in their session, since the process started. */
  readonly sessionDuplicates: number;
}

/** Where apply threw (docs/decisions/0073-apply-failures.md). */
export interface Halt {
  readonly index: LogIndex;
  readonly term: Term;
  /** The position of the failing request in the entry; -1 if the failure was outside of any request. */
  readonly position: number;
}

/** The state machine threw `cause`, so its state can't be trusted. `halt` is null if a read threw. */
export class MachineFailure extends Error {
  override readonly name = 'MachineFailure';

  constructor(
    cause: unknown,
    readonly halt: Halt | null,
  ) {
    super('the state machine threw', { cause });
  }
}

export interface Machine extends StateMachine {
  /** The position in its entry of the request that is being applied; -1 outside of any request. */
  readonly runningPosition?: number;
  /**
   * Runs one read. 'needs_time': the answer depends on time that the log has not reached, and nothing was
   * written to `out`. 'paused': the read is long, and `continueRead` does its next part.
   */
  read(bytes: Uint8Array, start: number, end: number, nowMs: number, out: ByteWriter): ReadStatus;
  /** Runs one read as of `stampMs`, the stamp of the entry that is about to be applied. It never needs time. */
  readAt(bytes: Uint8Array, start: number, end: number, stampMs: number, out: ByteWriter): ReadStatus;
  /** See `Kv.prefetchReads`. Has no effect on results. */
  prefetchReads?(bytes: Uint8Array, ends: readonly number[], first: number): number;
  /** See `Kv.wasReadShort`. */
  readonly wasReadShort?: boolean;
  continueRead?(): ReadStatus;
  /** Drops the paused read, if there is one. */
  cancelRead?(): void;
  /** What a paused request or read has allocated, in bytes; 0 if there is none. */
  readonly requestMemoryBytes?: number;
  /** When the next item expires, in milliseconds of log time; Infinity when none does. */
  nextDueMs(): number;
  /** For metrics. Absent if the machine keeps no items. */
  figures?(): MachineFigures;
  /** Figures of each database that has items, for INFO. Absent if the machine keeps no items. */
  databaseFigures?(): readonly DatabaseFigures[];
  /** The hash of the state after this entry; null when it was not recorded, or is recorded no more. */
  hashAt?(index: LogIndex): string | null;
  /** The recorded hashes up to this index, oldest first: u64 index | u64 hash each. */
  hashesUpTo?(index: LogIndex): Uint8Array;
  /** Hashes the present state again, item by item. Absent if there is nothing to hash. */
  rehash?(): StateRehash;
  /** Frees memory, in a step of at most `itemsMax` items, while the replica is idle. Has no effect on results. */
  maintain?(itemsMax: number): boolean;
  /** The replica was removed. The machine frees its memory in steps, and is not used any more. */
  close?(): void;
  /** Whether `maintain` has more to do, so that the group should not quiesce yet. */
  readonly isCompacting?: boolean;
  /** Writes a command that removes up to `countMax` items that have expired at `nowMs`. Returns how many it names. */
  encodeReap(nowMs: number, countMax: number, out: ByteWriter): number;
  /**
   * By how many milliseconds the log's time is ahead of the wall clock. Set by the replica; absent if no item
   * has a time of day.
   */
  aheadOfWallMs?: number;
  /** The cluster version that the group's log has reached. Absent for the meta group, whose state has it. */
  readonly clusterVersion?: number;
  /** The change feed. Absent for the meta group. */
  readonly feed?: ChangeFeed;
  /**
   * Reads the item that an event of the feed left, unless a later event replaced it. `into` is a view, valid
   * until the next call.
   */
  itemOf?(hash: number, version: number, into: Item): boolean;
  /** Visits the items of one page. `cursor` is 0 at first, then what the last call returned, which is 0 at the end. */
  sweep?(cursor: number, into: Item, visit: () => void): number;
  /** Tells the sampler how keys are used, until a snapshot is loaded. */
  setSampler?(sampler: KeySampler | null): void;
  /** Pops that may have to be redelivered, by session. Absent for the meta group. */
  readonly unsettledPops?: ReadonlyMap<number, SessionPops>;
  /** The shard's share of the transactions across shards, and the hash of its keys. Absent for the meta group. */
  readonly transactions?: ShardTransactions;
  hash?(bytes: Uint8Array, start: number, end: number): number;
  /** Absent if the machine keeps no items that could be evicted. */
  readonly memory?: MachineMemory;
}

/** What a leader needs to know to keep a shard within its budget (writes/write-admission.ts). */
export interface MachineMemory extends ValueLengths {
  readonly readOnly: ReadOnlyMode;
  readonly ownership: Ownership;
  /** The record of keys that were used together across slots, including expired entries. */
  readonly links: readonly LinkedKeys[];
  /** Removes and returns the links that reads have shown, for an `addLinks` command; null if there are none. */
  takeReadLinks(): readonly LinkedKeys[] | null;
  /** Whether the leader has to propose `dropStrays`. */
  readonly isDroppingStrays: boolean;
  /** Whether a placement has its slot in this shard. */
  readonly hasPlacedKeys: boolean;
  /** The part of `charge` that is placed keys which are never evicted. */
  readonly queueBytes: number;
  /** The sum of the items' charges. */
  readonly charge: number;
  /** Items in memory, … */
  readonly itemCount: number;
  /** … and the bytes of their keys and values. */
  readonly bytes: number;
  /** All memory that is used for them. */
  readonly memoryBytes: number;
  /**
   * The part of `memoryBytes` for items that were overwritten or removed, but are kept while a checkpoint is
   * being written.
   */
  readonly pinnedBytes: number;
  readonly budget: Budget;
  /** The rules by key prefix, with their usage. */
  readonly rules: ShardRules;
  /** Writes the next command that a rule needs, if it can. Returns false when the next call should wait for a tick. */
  encodeRuleCommand(rule: Rule, out: ByteWriter): boolean;
  /** Chooses the items to evict; null when none may be evicted, and writes are refused when memory is full. */
  readonly evictor: Evictor | null;
  /** Writes the command that frees the memory of items which the evictor has chosen. */
  encodeEviction(items: readonly ItemRef[], out: ByteWriter): void;
  /** Whether the keys of the last `growthOf` can go straight to disk, so that the command may run while memory is full. */
  mayWriteToDisk(): boolean;
  /** Whether that command only replaces a value in memory with one that is no larger. */
  addsNothing(): boolean;
  /** Null unless the shard may have items on disk. */
  readonly coldTier: ColdTier | null;
  /** Whether the key of database 0 is on disk. */
  isCold(key: Uint8Array): boolean;
  setEviction(policy: EvictionPolicy, seed: number): void;
}
