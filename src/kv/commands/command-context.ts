/**
 * What a command gets when it runs: its arguments, the shard's state, and a buffer for its result.
 *
 * A shard has two contexts, which are reused for all commands. The one for writes has no `local`, and `state` shows only
 * what is replicated. So nothing that can change the shard, or is kept in a session, can depend on the replica.
 *
 * The methods throw only before they change anything. The caller of the command turns that into an error result.
 */
import { ByteReader, ByteWriter, EMPTY_BYTES, PlacementHint, Prng, type LogIndex } from '../../base/index.js';
import { EncodedArguments, lengthOf, reject, type Arguments } from '../encoding/arguments.js';
import { GROWN_VALUE_BYTES_MAX, KEY_BYTES_MAX } from '../encoding/command-encoding.js';
import { putBytes } from '../encoding/result.js';
import { chargeLimit } from '../eviction/budget.js';
import { EventKind } from '../feed/feed-events.js';
import type { ReplicatedState } from '../state/replicated-state.js';
import type { ShardState } from '../state/shard-state.js';
import {
  stepsForBytes,
  stepsForKey,
  stepsForLoad,
  stepsForLookup,
  type Pausable,
  type RestOfWork,
} from '../work-budget.js';

/** A larger scratch buffer isn't kept between commands, since there may be thousands of shards. */
const SCRATCH_KEPT_MAX = 16 * 1024;
/** A command with up to this many arguments and bytes runs without pausing, and so without allocating. */
const SHORT_ARGUMENTS_MAX = 17;
const SHORT_BYTES_MAX = 1024 * 1024;

export const KEY_TOO_LONG = `ERR key is longer than ${KEY_BYTES_MAX} bytes`;

export function valueTooLongText(bytesMax: number): string {
  return `ERR value is longer than ${bytesMax} bytes`;
}

/** The largest expiry that a client may give, in milliseconds, so that the shard's time plus it is still a safe integer. */
export const EXPIRY_MS_MAX = 2 ** 52;

export function invalidExpireText(name: string): string {
  return `ERR invalid expire time in '${name}' command`;
}

/** Expiries for `store`, besides a time in milliseconds since the epoch. */
export const NO_EXPIRY = -1;
export const KEEP_EXPIRY = -2;

/** The command has a key of another shard. */
export class WrongShardError extends Error {
  override readonly name = 'WrongShardError';

  /** `hint` has the key. */
  constructor(readonly hint = new PlacementHint()) {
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
  /** Reads the request that is running. */
  readonly reader = new ByteReader(EMPTY_BYTES);
  /** Holds the arguments of a command that is read from a request. */
  readonly decodedArgs = new EncodedArguments();
  /** The name and arguments of the command that is running, which may be inside a transaction or a script. */
  name = '';
  args: Arguments = this.decodedArgs;
  isWrite = false;
  out = new ByteWriter();
  /** For a read, the leader's clock, which decides about expiry together with the applied timestamp. In `apply` both are equal. */
  nowMs = 0;
  /** How far the shard's time is ahead of the wall clock, in milliseconds: from the entry for a write, from `local` for a read. */
  aheadOfWallMs = 0;
  /** The index of the entry that is being applied. */
  index: LogIndex = 0;
  /** The shard's last version when the request began. */
  versionBefore = 0;
  /** Set by a `mark` command: the state's hash after this entry has to be recorded. */
  isMarked = false;
  /** The version that `store` gave its key, which saves `HeaderFlag.withVersion` a second lookup. */
  storedVersion = 0;
  /** The key of the last lookup. */
  keyBytes: Uint8Array = EMPTY_BYTES;
  keyStart = 0;
  keyEnd = 0;
  /** The first key that the running script declared; empty outside a script, or if it has none. */
  scriptKey: Uint8Array = EMPTY_BYTES;
  /** A counter for the functions that `forEachKey` calls. It starts at 0. */
  tally = 0;

  private prng: Prng | null = null;
  private keptScratch = EMPTY_BYTES;
  private largeScratch: Uint8Array | null = null;

  constructor(
    public state: ReplicatedState,
    /** Null in the context for writes. */
    readonly local: LocalState | null,
    readonly valueBytesMax: number,
  ) {}

  beginRequest(out: ByteWriter, nowMs: number): void {
    this.out = out;
    this.nowMs = nowMs;
    this.versionBefore = this.state.lastVersion;
    this.prng = this.largeScratch = null;
    this.scriptKey = EMPTY_BYTES;
    if (this.local !== null) this.aheadOfWallMs = this.local.aheadOfWallMs;
  }

  // Keys.

  /**
   * Looks up the key in argument `keyAt`. If it exists, `state.found` is its item.
   * @throws WrongShardError, ArgumentError, BudgetExceededError
   */
  find(keyAt: number): boolean {
    const { args } = this;
    return this.findKey(args.bytes, args.start(keyAt), args.end(keyAt));
  }

  /** As `find`, for the key `bytes[start, end)`. */
  findKey(bytes: Uint8Array, start: number, end: number): boolean {
    this.checkKey(bytes, start, end);
    this.keyBytes = bytes;
    this.keyStart = start;
    this.keyEnd = end;
    const { state } = this;
    const isThere = state.find(bytes, start, end, this.nowMs);
    state.work.spend(stepsForLookup(end - start, state.lookupWasCold));
    if (isThere && state.lookupWasCold) this.loadFound();
    state.onLookup(this, isThere);
    return isThere;
  }

  private loadFound(): void {
    const { state } = this;
    const steps = stepsForLoad(state.found);
    if (this.canStop) state.work.ensure(steps);
    state.work.spend(steps);
    state.loadFound();
  }

  /**
   * Checks a key's length, and its slot in the selected database. A sender with an old shard map would otherwise read nothing, or write where no client
   * looks.
   * @throws WrongShardError, ArgumentError
   */
  checkKey(bytes: Uint8Array, start: number, end: number): void {
    if (end - start > KEY_BYTES_MAX) reject(KEY_TOO_LONG);
    this.state.work.spend(stepsForKey(end - start));
    if (!this.state.ownsKey(bytes, start, end))
      throw new WrongShardError(new PlacementHint().add(bytes, start, end));
  }

  /** Whether the arguments are so few that the command needn't pause. */
  get isShort(): boolean {
    const { args } = this;
    return args.count <= SHORT_ARGUMENTS_MAX && args.end(args.count - 1) - args.start(0) <= SHORT_BYTES_MAX;
  }

  /**
   * Calls `visit` for every `step`-th argument from 1 on, and then `finish`. If `visit` returns false, it has written the
   * result, and the command ends. A long list pauses; a short one allocates nothing.
   */
  forEachKey(
    step: number,
    visit: (c: CommandContext, keyAt: number) => boolean | void,
    finish: (c: CommandContext) => void,
  ): RestOfWork {
    this.tally = 0;
    if (!this.isShort) return this.forEachKeyPausing(step, visit, finish);
    for (let at = 1; at < this.args.count; at += step) if (visit(this, at) === false) return;
    finish(this);
  }

  private *forEachKeyPausing(
    step: number,
    visit: (c: CommandContext, keyAt: number) => boolean | void,
    finish: (c: CommandContext) => void,
  ): Pausable<void> {
    for (let at = 1; at < this.args.count; at += step) {
      if (visit(this, at) === false) return;
      if (this.shouldPause()) yield;
    }
    finish(this);
  }

  // The item that was found.

  get foundLength(): number {
    return this.state.found.valueEnd - this.state.found.valueStart;
  }

  /** A view of the value, valid until the state changes. */
  get foundValue(): Uint8Array {
    const { valueBytes, valueStart, valueEnd } = this.state.found;
    return valueBytes.subarray(valueStart, valueEnd);
  }

  /**
   * Appends the value to the result. Call it before the command changes anything.
   * @throws BudgetExceededError
   */
  putFoundValue(): void {
    const { found, work } = this.state;
    work.ensure(stepsForBytes(found.valueEnd - found.valueStart));
    putBytes(this.out, found.valueBytes, found.valueStart, found.valueEnd);
  }

  deleteFound(): void {
    this.state.removeFound(EventKind.deleted);
  }

  // Writes. They go to the key of the last lookup, whose result is `exists`.

  /**
   * Stores the value `bytes[start, end)`. With an expiry in the past it deletes the key instead, and returns false.
   * @throws PREFIX_FULL
   */
  store(exists: boolean, expiryMs: number, bytes: Uint8Array, start: number, end: number): boolean {
    const { state } = this;
    const { found, draft } = state;
    if (expiryMs >= 0 && expiryMs <= state.timestampMs) {
      if (exists) this.deleteFound();
      return false;
    }
    draft.setKey(this.keyBytes, this.keyStart, this.keyEnd);
    draft.setValue(bytes, start, end);
    // A large scratch buffer is used only once, so the table can keep it.
    if (bytes === this.largeScratch) draft.isValueLasting = true;
    this.largeScratch = null;
    draft.expiryMs = exists && expiryMs === KEEP_EXPIRY ? found.expiryMs : Math.max(0, expiryMs);
    state.putDraft();
    this.storedVersion = state.lastVersion;
    return true;
  }

  /** As `store`, with the value in argument `valueAt`. */
  storeArgument(exists: boolean, expiryMs: number, valueAt: number): boolean {
    const { args } = this;
    return this.store(exists, expiryMs, args.bytes, args.start(valueAt), args.end(valueAt));
  }

  /**
   * Writes `part[start, end)` over the value at `offset`, and keeps the expiry. An absent value is empty, and a short one is
   * padded with zeros. In a large value only the part costs time.
   * @throws PREFIX_FULL, BudgetExceededError
   */
  storePart(exists: boolean, offset: number, part: Uint8Array, start: number, end: number): void {
    if (exists && this.state.editFound(offset, part, start, end)) return;
    const length = Math.max(exists ? this.foundLength : 0, offset + end - start);
    this.chargeBytes(length);
    const value = this.scratch(length);
    if (exists) value.set(this.foundValue);
    value.set(part.subarray(start, end), offset);
    this.store(exists, KEEP_EXPIRY, value, 0, length);
  }

  /** A buffer to build a new value in, whose first `count` bytes are zeros. Valid until the next call. */
  scratch(count: number): Uint8Array {
    if (count > SCRATCH_KEPT_MAX) return (this.largeScratch = new Uint8Array(count));
    if (this.keptScratch.length < count)
      this.keptScratch = new Uint8Array(Math.min(2 * count, SCRATCH_KEPT_MAX));
    return this.keptScratch.fill(0, 0, count);
  }

  // Limits.

  /** @throws ArgumentError if argument `valueAt` is too long for a value. */
  checkValue(valueAt: number): void {
    if (lengthOf(this.args, valueAt) > this.valueBytesMax) reject(valueTooLongText(this.valueBytesMax));
  }

  /** The longest value that a command may build. A few bytes of arguments can ask for a very long one. */
  get grownBytesMax(): number {
    return Math.min(this.valueBytesMax, GROWN_VALUE_BYTES_MAX);
  }

  /**
   * Whether `count` more bytes fit into the shard's budget. A command whose growth depends on other values asks this before
   * it changes anything: the leader could only estimate it, so a little more is allowed.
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

  /**
   * For each round of a long loop: whether to yield now. A write that has begun and can't be rolled back has to finish, and
   * only the size of its command bounds it.
   * @throws BudgetExceededError
   */
  shouldPause(): boolean {
    const { work } = this.state;
    if (this.canStop) work.check();
    return work.shouldPause;
  }

  private get canStop(): boolean {
    return this.state.canRollBack || this.state.lastVersion === this.versionBefore;
  }

  // Time and chance.

  /** The wall clock as every replica sees it, in milliseconds since the epoch. */
  get wallMs(): number {
    return Math.max(this.nowMs, this.state.timestampMs) - this.aheadOfWallMs;
  }

  /**
   * Converts a client's expiry to the shard's time. That time never goes back, so it stays ahead for a while after all clocks
   * jumped forward and were corrected. An absolute expiry is shifted by as much, or the key would expire too early.
   */
  expiryOf(timeMs: number, isAbsolute: boolean): number {
    const expiryMs = timeMs + (isAbsolute ? this.aheadOfWallMs : this.state.timestampMs);
    return Math.min(Math.max(0, expiryMs), Number.MAX_SAFE_INTEGER);
  }

  /** A seed below 2^32 that is the same on every replica. */
  get seed(): number {
    return (Math.imul(this.state.lastVersion | 0, 0x9e3779b1) ^ (this.state.timestampMs % 2 ** 32)) >>> 0;
  }

  /** Random numbers that are the same on every replica. */
  get random(): Prng {
    return (this.prng ??= new Prng(this.seed));
  }
}
