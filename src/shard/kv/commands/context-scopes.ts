/**
 * The fields of a `CommandContext` that don't last as long as the shard, grouped by how long they do last:
 *
 *   entry ⊃ request ⊃ part (only in a cross-shard transaction) ⊃ command
 *
 * A context has one object of each class, and reuses it. In each class, the fields above `begin` are reset by it. Each
 * field below it says who sets it instead.
 */
import {
  EMPTY_BYTES,
  type LogIndex,
  type PlacementHint,
  type ShardMs,
} from '../../../foundation/base/index.js';
import type { StoredItem } from '../../store/index.js';
import type { ResultStreamer } from '../result-streamer.js';
import type { LeaseAmount } from '../state/leases.js';
import type { RequestClock } from '../state/request-clock.js';

/** The log entry that is being applied. The context for reads has no entry, and uses only `aheadOfWallMs`. */
export class EntryScope {
  index: LogIndex = 0;
  /** Set by a `setCeiling` command. See `CommandContext.isAboveCeiling`. */
  ceilingBytes = Infinity;
  /** Set by a `limitLeases` command. */
  leaseLimit: LeaseAmount | null = null;
  /** Set by a `mark` command: the state's hash after this entry has to be recorded. */
  isMarked = false;

  begin(index: LogIndex): void {
    this.index = index;
    this.ceilingBytes = Infinity;
    this.leaseLimit = null;
    this.isMarked = false;
  }

  /** The shard's time minus the wall-clock time. It is read from the entry, and each read takes it from its replica. */
  aheadOfWallMs = 0;
}

/** What commands need to know about the script that runs them. */
export interface RunningScript {
  readonly canCatchOutOfMemory: boolean;
  readonly facts: { idleSecondsOf(item: StoredItem): number | undefined } | null;
  placementHint(): PlacementHint;
}

/** One command of an entry, or a read outside the log. A transaction or script is one request with many commands. */
export class RequestScope {
  /** The shard's last version when the request began. */
  versionBefore = 0;
  /** Gives shards different random numbers for the same tick. */
  salt = 0;
  /** Whether the request has `HeaderFlag.sliced`. */
  isSliced = false;
  /** Whether the whole request is one command on one key. */
  hasOneKey = false;
  script: RunningScript | null = null;
  /** Set while a read runs whose result may be streamed. The command may clear it. */
  streams: ResultStreamer | null = null;

  begin(versionBefore: number, salt: number): void {
    this.versionBefore = versionBefore;
    this.salt = salt;
    this.isSliced = this.hasOneKey = false;
    this.script = this.streams = null;
  }

  // Set by the caller, before the request begins.

  /**
   * For a read, this is the leader's clock. A key's expiry is checked against both this time and the shard's applied
   * timestamp. In `apply`, the two times are equal. V8 would allocate such a large number if it were an argument.
   */
  nowMs: ShardMs = 0;
  /** Set if the request's ticks don't come from the usual clock, but were set aside for it or are being repeated. */
  ownClock: RequestClock | null = null;

  // Set from the request's header. The commands of a transaction have their own headers, which replace the first two.

  isWrite = false;
  /** See `HeaderFlag.noTouch`. */
  isNoTouch = false;
  /** See `HeaderFlag.uncounted`. */
  isUncounted = false;

  /** The version of the key that was stored last. A request with `HeaderFlag.withVersion` clears it, and saves a lookup. */
  storedVersion = 0;
  /** Whether `CommandContext.random` has its seed. `resetRandom` clears it for each write. */
  isSeeded = false;
}

/**
 * Replaces the lock check while the shard runs its part of a cross-shard transaction. Its methods may throw, like
 * `CommandContext.checkKey`.
 */
export interface KeyGuard {
  /** Called for each key that the part uses. The key is in the selected database. */
  onKey(bytes: Uint8Array, start: number, end: number): void;
  onWholeShard(): void;
}

/**
 * This shard's part of a cross-shard transaction. Most requests have none, so these fields aren't reset for each request.
 * Whoever sets one clears it again, unless the request is abandoned.
 */
export class PartScope {
  guard: KeyGuard | null = null;
  /** See `CommandContext.setIgnoresLimits`. */
  ignoresLimits = false;
  /** While the part runs on a scratch state (transactions/remote-keys.ts), that state's context and how to free it. */
  scratch: { readonly context: { forgetLookup(): void }; free(): void } | null = null;

  /** Called when a paused request will never be resumed. */
  abandon(): void {
    this.scratch?.free();
    this.guard = null;
    this.ignoresLimits = false;
  }
}

/** One data command, which may be inside a transaction or a script. */
export class CommandScope {
  name = '';
  /** Whether it must run even when memory is full (its definition has `growth: null`). */
  needsNoMemory = false;
  /** Whether lookups reset the idle times of existing keys. It is false outside a command. */
  touchesKeys = false;
  /** Where its result begins in `CommandContext.out`. */
  resultAt = 0;
  /** Number of elements, fields, values and scores in that result so far. */
  replyElements = 0;
  /** The last argument whose key it has reported as missing. */
  missedAt = 0;
  /** A counter for the functions that `forEachKey` and `repeat` call. */
  count = 0;

  /** Whether its values have the form of compressed-values.ts. */
  hasCompressedValues = false;

  begin(
    command: Pick<CommandScope, 'name' | 'needsNoMemory' | 'hasCompressedValues'>,
    touchesKeys: boolean,
    resultAt: number,
  ): void {
    this.name = command.name;
    this.needsNoMemory = command.needsNoMemory;
    this.hasCompressedValues = command.hasCompressedValues;
    this.touchesKeys = touchesKeys;
    this.resultAt = resultAt;
    this.replyElements = this.missedAt = this.count = 0;
  }

  /** Any other data that the command needs to pass to those functions. The command sets it first. */
  options = 0;
  /** The size of the collection in which it builds its result, if any. `closeCollections` clears it. */
  builtBytes = 0;

  // Set by each lookup, to its key.

  keyBytes: Uint8Array = EMPTY_BYTES;
  keyStart = 0;
  keyEnd = 0;
}
