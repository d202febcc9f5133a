import type { LogIndex, Term, ShardMs } from '../base/index.js';

/** Receives the result of each command in an applied entry, in order. The bytes are valid only during the call. */
export interface EntryResults {
  onResult(position: number, bytes: Uint8Array, start: number, end: number): void;
}

/** A point-in-time view of the state at one index. It is read in chunks while later entries are applied. */
export interface SnapshotSource {
  /**
   * Returns the next chunk of about `bytesMax` bytes, or null at the end. A chunk contains only whole items and is
   * valid until the next call.
   */
  next(bytesMax: number): Uint8Array | null;
  /**
   * The fraction of the snapshot's items (0 to 1) that have been overwritten since the snapshot was taken. Their memory
   * isn't freed until `release`. The higher this fraction, the more CPU time the reader should spend to finish soon.
   */
  readonly garbageShare?: number;
  /**
   * Frees the snapshot's memory. Always call this, even after reading to the end, and don't call `next` afterward.
   * Calling it again is harmless.
   */
  release(): void;
}

/** Consumes a snapshot's chunks in order. */
export interface SnapshotLoader {
  /**
   * The chunk is valid only during the call. Throws if it is malformed, and throws `UnknownSnapshotFormat` or
   * `UnknownVersionError` if this build doesn't support its layout or cluster version.
   */
  push(chunk: Uint8Array): void;
  /**
   * Whether the next chunk should wait because disk writes are behind. If so, `resume` is called when the loader is
   * ready for that chunk.
   */
  mustWait?(resume: () => void): boolean;
  /**
   * Replaces the state machine's state with the loaded state. If that is incomplete or corrupt, throws a `RangeError`
   * and changes nothing.
   */
  finish(): void;
  /** Discards the pushed chunks and frees their memory. Don't call this after `finish` has succeeded. */
  drop(): void;
}

/**
 * Recomputes the hash of all items at one log index from their bytes in memory, and compares it with the incrementally
 * maintained hash. It runs in steps while later entries are applied. The items as of that index stay in memory until
 * the rehash finishes or is dropped.
 */
export interface StateRehash {
  /** Does a bounded amount of work. Returns false after the last step. */
  step(): boolean;
  /** Stops early, and frees the memory. */
  drop(): void;
  /** After the last step, whether the hashes differ, which means that memory is corrupt. */
  readonly isCorrupt: boolean;
  /** The number of items hashed so far. */
  readonly items: number;
  /** The fraction of items (0 to 1) overwritten since the rehash began. Their memory is pinned until it finishes. */
  readonly garbageShare: number;
}

/**
 * The state that a group replicates. `apply` is a pure function of the state and the entry. It must produce the same
 * state and results on every replica and in every version of Quorate.
 */
export interface StateMachine {
  /**
   * Applies an entry. If the entry is paused partway (`isPaused`), `results` may also be called later, until the entry is
   * fully applied. Pooled `data` is valid only until then, and other `data` must never be modified.
   */
  apply(index: LogIndex, term: Term, data: Uint8Array, results: EntryResults | null): void;
  /**
   * Whether the last entry has work left, because it is paused or has large values that still have to be copied and
   * hashed. If `apply` is called now, it first does all of that work synchronously.
   */
  readonly isApplying: boolean;
  /** The last entry is only partly applied. The state must not be read, hashed or checkpointed. */
  readonly isPaused: boolean;
  /** Does a bounded amount of the remaining work. */
  continueApply(): void;
  /** Returns the timestamp of the last applied entry, which never decreases. */
  timestampMs(): ShardMs;
  /**
   * Returns the hash of the whole state as 16 hex digits. It is maintained incrementally and doesn't depend on item
   * order.
   */
  stateHash(): string;
  /** Returns a snapshot of the state at the last applied index. */
  snapshot(): SnapshotSource;
  loader(): SnapshotLoader;
  /**
   * Frees the state's memory, leaving the state machine unusable until a loader finishes. Called before loading a
   * snapshot, because otherwise a node that receives snapshots for all its shards would need twice the memory.
   */
  discardState(): void;
}
