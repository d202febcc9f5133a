/**
 * What a command needs to run: the shard's state, its operands, and a buffer for its result.
 *
 * A shard has two contexts, which are reused for all commands. The one for writes has no `local`, and `state` shows only
 * what is replicated. So nothing that can change the shard, or is kept in a session, can depend on the replica.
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
import type { Script } from '../encoding/script-encoding.js';
import type { ReplicatedState } from '../state/replicated-state.js';
import type { ShardState } from '../state/shard-state.js';
import { stepsForBytes, stepsForKey, stepsForLoad, stepsForLookup } from '../work/command-costs.js';

/** A larger scratch buffer isn't kept between commands, since there may be thousands of shards. */
const SCRATCH_KEPT_MAX = 16 * 1024;

/** The command has a key of another shard. Thrown before anything is changed. */
export class WrongShardError extends Error {
  override readonly name = 'WrongShardError';

  constructor() {
    super('the key belongs to another shard');
  }
}

/** What differs between replicas. Only reads may use it: their results go to one client and nowhere else. */
export interface LocalState {
  readonly state: ShardState;
  /** See `Kv.aheadOfWallMs`. */
  readonly aheadOfWallMs: number;
}

export class CommandContext {
  readonly reader = new ByteReader(new Uint8Array(0));
  out = new ByteWriter();
  /**
   * The leader's clock for a read, which decides about expiry together with the applied timestamp. In `apply` both
   * are equal.
   */
  nowMs = 0;
  /**
   * How far the shard's time is ahead of the wall clock, in milliseconds. A write has it from the leader's clock in its
   * command (`useWallClock`), and a read from `local`.
   */
  aheadOfWallMs = 0;
  /** Index of the entry that is being applied. */
  index: LogIndex = 0;
  /** The shard's last version when the request began. */
  versionBefore = 0;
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

  /** What a command on a list of keys has counted so far (key-lists.ts). */
  tally = 0;
  /** The scripts whose text came with the running transaction, by digest; null if it runs no script. */
  sentScripts: Map<string, Script> | null = null;

  private keptScratch = EMPTY_BYTES;

  constructor(
    public state: ReplicatedState,
    /** Null in the context for writes. */
    readonly local: LocalState | null,
    readonly valueBytesMax: number,
    /** Cluster versions that this build knows. */
    readonly versions: VersionRange,
    /** Runs scripts; null if this state machine never gets any. */
    readonly scripts: ScriptRunner | null = null,
  ) {}

  /**
   * Finds the key `[start, end)` of the command's bytes; see `ShardState.find`. Throws `WrongShardError` when it
   * belongs to another shard, and `BudgetExceededError` if the request can't afford a cold value and can still be stopped.
   */
  find(start: number, end: number): boolean {
    this.checkSlot(start, end);
    this.keyStart = start;
    this.keyEnd = end;
    const { state } = this;
    const isThere = state.find(this.reader.buffer, start, end, this.nowMs);
    state.work.spend(stepsForLookup(end - start, state.lookupWasCold));
    if (isThere && state.lookupWasCold) this.loadFound();
    state.onLookup(this, isThere);
    return isThere;
  }

  private loadFound(): void {
    const { state } = this;
    const steps = stepsForLoad(state.found);
    if (state.canRollBack || state.lastVersion === this.versionBefore) state.work.ensure(steps);
    state.work.spend(steps);
    state.loadFound();
  }

  /**
   * The sender of the command has an old shard map. Without this check a read would find nothing, and a write would
   * be stored where no client looks for it.
   */
  checkSlot(start: number, end: number): void {
    const { firstSlot, lastSlot } = this.state.seed;
    this.state.work.spend(stepsForKey(end - start));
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
   * Charges for computing over this many bytes of values. Call it before the command changes anything.
   * @throws BudgetExceededError
   */
  chargeBytes(bytes: number): void {
    this.state.work.charge(stepsForBytes(bytes));
  }

  /** `wallMs` is the leader's wall clock from the command; 0 if it agreed with the shard's time. */
  useWallClock(wallMs: number): void {
    if (wallMs !== 0) this.aheadOfWallMs = Math.max(this.nowMs, this.state.timestampMs) - wallMs;
  }

  /** Makes `value`, which came from `scratch`, the value of the draft. */
  setDraftValue(value: Uint8Array, length: number): void {
    const { draft } = this.state;
    draft.setValue(value, 0, length);
    draft.isValueLasting = value !== this.keptScratch;
  }

  /** A buffer of at least `count` bytes to build a new value in. Its first `count` bytes are zeros. Valid until the next call. */
  scratch(count: number): Uint8Array {
    if (count > SCRATCH_KEPT_MAX) return new Uint8Array(count);
    if (this.keptScratch.length < count)
      this.keptScratch = new Uint8Array(Math.min(2 * count, SCRATCH_KEPT_MAX));
    return this.keptScratch.fill(0, 0, count);
  }

  putOk(): void {
    this.out.u8(Tag.ok);
  }

  putNil(): void {
    this.out.u8(Tag.nil);
  }
}
