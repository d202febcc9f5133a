/**
 * What a command needs to run: the shard's state, its operands, and a buffer for its result. One object is reused for
 * all commands of a shard.
 */
import {
  ByteReader,
  ByteWriter,
  EMPTY_BYTES,
  SLOT_COUNT,
  slotOfKey,
  SLOTS_CHECKED_SINCE,
  type LogIndex,
  type VersionRange,
} from '../../base/index.js';
import { chargeLimit } from '../eviction/budget.js';
import { INT64_TEXT_BYTES_MAX } from './numbers/int64.js';
import { Tag } from '../encoding/result.js';
import type { ScriptRunner } from '../scripts/script-runner.js';
import type { ShardState } from '../state/shard-state.js';
import type { UndoJournal } from '../state/undo-journal.js';

/** A larger scratch buffer isn't kept between commands, since there may be thousands of shards. */
const SCRATCH_KEPT_MAX = 16 * 1024;

/** The command has a key of another shard. Thrown before anything is changed. */
export class WrongShardError extends Error {
  override readonly name = 'WrongShardError';

  constructor() {
    super('the key belongs to another shard');
  }
}

/**
 * Bytes that the commands on bits, comparisons and copies may go through: about a quarter of a second of work. The limit
 * decides results, so it must stay the same for ever.
 */
export const WORK_BYTES_MAX = 256 * 1024 * 1024;

export class CommandContext {
  readonly reader = new ByteReader(new Uint8Array(0));
  out = new ByteWriter();
  /**
   * The leader's clock for a read, which decides about expiry together with the applied timestamp. In `apply` both
   * are equal.
   */
  nowMs = 0;
  /** See `Kv.aheadOfWallMs`. */
  aheadOfWallMs = 0;
  /** Index of the entry that is being applied. */
  index: LogIndex = 0;
  /** Set by a `mark` command: the state's hash after this entry has to be recorded. */
  isMarked = false;
  /** The version that a SET gave its key, which spares a second lookup (with-version.ts); 0 after other commands. */
  setVersion = 0;
  /** Buffer for the text of INCR's sum. */
  readonly digits = new Uint8Array(INT64_TEXT_BYTES_MAX);
  /** Whether the command that runs is a write. For a transaction or a script: the command inside it. */
  isWrite = false;
  /** The key of the last `find`, in the reader's buffer. */
  keyStart = 0;
  keyEnd = 0;

  /** Made for the first script that may write. */
  journal: UndoJournal | null = null;
  /** See `mayGoThrough`. Set for each command that is not part of another one. */
  workLeft = WORK_BYTES_MAX;

  private keptScratch = EMPTY_BYTES;

  constructor(
    public state: ShardState,
    readonly valueBytesMax: number,
    /** Cluster versions that this build knows. */
    readonly versions: VersionRange,
    /** Runs scripts; null if this state machine never gets any. */
    readonly scripts: ScriptRunner | null = null,
  ) {}

  /**
   * Finds the key `[start, end)` of the command's bytes; see `ShardState.find`. Throws `WrongShardError` when it
   * belongs to another shard.
   */
  find(start: number, end: number): boolean {
    this.checkSlot(start, end);
    this.keyStart = start;
    this.keyEnd = end;
    const { state } = this;
    const isThere = state.find(this.reader.buffer, start, end, this.nowMs);
    if (state.hasCaller) state.sampler?.onLookup(this, isThere);
    return isThere;
  }

  /**
   * The sender of the command has an old shard map. Without this check a read would find nothing, and a write would
   * be stored where no client looks for it.
   */
  checkSlot(start: number, end: number): void {
    const { firstSlot, lastSlot } = this.state.seed;
    if (lastSlot - firstSlot === SLOT_COUNT - 1 || this.state.clusterVersion < SLOTS_CHECKED_SINCE) return;
    const slot = slotOfKey(this.reader.buffer, start, end);
    if (slot < firstSlot || slot > lastSlot) throw new WrongShardError();
  }

  /** Whether the key of the last `find` exists now. */
  findLastKey(): boolean {
    return this.state.find(this.reader.buffer, this.keyStart, this.keyEnd, this.nowMs);
  }

  /**
   * Whether `count` more bytes fit into the shard's budget. Commands whose result is larger than their own bytes ask this
   * before they change anything: the leader could only estimate what they need (growth.ts), so a little more is allowed.
   */
  hasMemoryFor(count: number): boolean {
    return this.state.charge + count <= chargeLimit(this.state.budget);
  }

  /**
   * To be called before a command goes through `bytes` of values. Returns false, and the command must be refused, when that
   * would take too long. The commands of a transaction or a script count together.
   */
  mayGoThrough(bytes: number): boolean {
    if (bytes > this.workLeft) return false;
    this.workLeft -= bytes;
    return true;
  }

  /** A buffer of at least `count` bytes to build a new value in. Not zeroed; valid until the next call. */
  scratch(count: number): Uint8Array {
    if (count > SCRATCH_KEPT_MAX) return new Uint8Array(count);
    if (this.keptScratch.length < count)
      this.keptScratch = new Uint8Array(Math.min(2 * count, SCRATCH_KEPT_MAX));
    return this.keptScratch;
  }

  putOk(): void {
    this.out.u8(Tag.ok);
  }

  putNil(): void {
    this.out.u8(Tag.nil);
  }
}
