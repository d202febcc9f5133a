import type { LogIndex, Term } from '../base/index.js';

/**
 * Gets the result of each command of an applied entry, in order. The bytes are a view that is valid during the
 * call.
 */
export interface EntryResults {
  onResult(position: number, bytes: Uint8Array, start: number, end: number): void;
}

/** The state at one index. It is read in chunks while later entries are applied. */
export interface SnapshotSource {
  /**
   * The next chunk of about `bytesMax` bytes, valid until the next call; null at the end. A chunk holds whole
   * items.
   */
  next(bytesMax: number): Uint8Array | null;
  /**
   * The share of its items that was overwritten since, 0 to 1. Their memory is free only after `release`, so
   * the higher it is, the more time the reader should take.
   */
  readonly garbageShare?: number;
  /**
   * Frees the memory; `next` must not be called afterwards. Has to be called after the end, too, and may be
   * called again.
   */
  release(): void;
}

/** Takes the chunks of a snapshot in order. */
export interface SnapshotLoader {
  /**
   * The chunk is valid only during the call. Throws on malformed bytes, and `UnknownSnapshotFormat` or
   * `UnknownVersionError` if this program does not know their layout or cluster version.
   */
  push(chunk: Uint8Array): void;
  /** Whether the next chunk should wait, because a disk is behind. If so, `resume` is called when it may come. */
  mustWait?(resume: () => void): boolean;
  /**
   * Replaces the state machine's state by the pushed one. Throws a `RangeError`, and replaces nothing, if the
   * pushed state is incomplete or damaged.
   */
  finish(): void;
  /** Discards the pushed chunks and frees their memory. Not to be called after `finish` has succeeded. */
  drop(): void;
}

/**
 * Hashes all items at one index again, from their bytes in memory, and compares the result with the hash that
 * was kept incrementally. It works in steps, while later entries are applied, and keeps the items of its index
 * in memory until it is done or dropped.
 */
export interface StateRehash {
  /** Does a bounded amount of work. Returns false after the last step. */
  step(): boolean;
  /** Stops early, and frees the memory. */
  drop(): void;
  /** After the last step: the hashes differ, so the memory is damaged. */
  readonly isRotten: boolean;
  /** Number of items hashed so far. */
  readonly items: number;
  /** The share of its items that was overwritten since it began, 0 to 1. Their memory is kept until it ends. */
  readonly garbageShare: number;
}

/**
 * The state that a group replicates. `apply` is a pure function of state and entry: it gives the same new state
 * and results on every replica, and in every version of the program.
 */
export interface StateMachine {
  /** `data` must not change afterwards. `results` may be called until `isPaused` is false. */
  apply(index: LogIndex, term: Term, data: Uint8Array, results: EntryResults | null): void;
  /**
   * Work on the last entry is left: it is paused, or it has large values that are still to be copied and hashed. The next
   * `apply` would do the rest at once.
   */
  readonly isApplying?: boolean;
  /** The last entry is only partly applied. The state must not be read, hashed or checkpointed. */
  readonly isPaused?: boolean;
  /** Does a bounded part of the work that is left. */
  continueApply?(): void;
  /** Timestamp of the last applied entry; never decreases. */
  timestampMs(): number;
  /**
   * Hash of the whole state, as 16 hex digits. It does not depend on the order of items, and is kept
   * incrementally.
   */
  stateHash(): string;
  /** The state at the last applied index. */
  snapshot(): SnapshotSource;
  loader(): SnapshotLoader;
  /**
   * Frees the memory of the state, which is unusable until a loader has finished. Called before a snapshot is
   * loaded that replaces the state: otherwise a node that gets one for each of its shards would hold them all
   * twice.
   */
  discardState(): void;
}
