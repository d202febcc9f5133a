/**
 * The context in which a command runs: its arguments, the shard's state, and a buffer for its result.
 *
 * A shard has two contexts, one for reads and one for writes, and reuses them for all commands. The write context has
 * no access to state that differs between replicas: its `local` is null, and `state` exposes only replicated data. So
 * nothing that changes the shard or is stored in a session can depend on the replica.
 *
 * Methods throw only before they change anything. The command's caller turns the exception into an error result.
 */
import {
  allocateBytes,
  ByteReader,
  ByteWriter,
  EMPTY_BYTES,
  isLeaseValue,
  Prng,
  RESULT_MARK,
  toShardMs,
  toWallMs,
  type LinkedKeys,
  type WallMs,
  type ShardMs,
} from '../../../foundation/base/index.js';
import {
  EncodedArguments,
  GROWN_VALUE_BYTES_MAX,
  INT64_TEXT_BYTES_MAX,
  KEY_BYTES_MAX,
  KvError,
  LEASES_FULL,
  lengthOf,
  parseInt64,
  PREFIX_FULL,
  Rejection,
  rejectOverLimit,
  reserveResult,
  RESULTS_FULL,
  slicedReplyBytesMaxOf,
  Tag,
  WRONG_TYPE,
  type Arguments,
} from '../../protocol/index.js';
import {
  baseTypeOf,
  chargeLimit,
  chargeOfItem,
  COMPRESSED_STRING_TYPE,
  copyPlain,
  countsAsResult,
  EXPIRING_HASH_TYPE,
  isLargestBudget,
  isLease,
  isStringType,
  lifetimeOf,
  lifetimeWithTtl,
  PACKED_COUNT_MAX,
  plainLengthOf,
  plainRangeOf,
  STRING_TYPE,
  takeCollection,
  type Collection,
  type CollectionHost,
  type Forest,
  type StoredItem,
  type ValueType,
  type StoredString,
} from '../../store/index.js';
import { EventKind, EventName, keepsEntries } from '../feed/feed-events.js';
import type { ResultStreamer } from '../result-streamer.js';
import { DRAIN_OVERDRAFT_BYTES } from '../rules/shard-rules.js';
import { hasMemoryLimit, type LeaseAmount } from '../state/leases.js';
import { NEW_CALL_RATIO } from '../state/results.js';
import type { ReplicatedState } from '../state/replicated-state.js';
import { seedOf, type RequestClock } from '../state/request-clock.js';
import type { ShardState } from '../state/shard-state.js';
import {
  BudgetExceededError,
  stepsForBytes,
  stepsForKey,
  stepsForLoad,
  stepsForLookup,
  type Pausable,
  type RemainingWork,
  type WorkBudget,
} from '../../compute/index.js';
import { CommandScope, EntryScope, PartScope, RequestScope } from './context-scopes.js';
import { UsedKeys } from '../state/used-keys.js';
import { LOCK_CONFLICT, lockOf } from '../lock-table.js';
import { appendLongValue, copyInPieces, isWorthBorrowing, LONG_VALUE_BYTES } from '../long-values.js';
import { CompressedReads } from '../compressed-reads.js';
import { plainLengthOfArgument, showArgument } from './compressed-values.js';

/** The largest scratch buffer that is kept between commands. It is small, since there may be thousands of shards. */
const SCRATCH_KEPT_MAX = 16 * 1024;
/** A command with up to this many arguments and bytes runs without pausing, and so without allocating. */
const SHORT_ARGUMENTS_MAX = 17;
const SHORT_BYTES_MAX = 1024 * 1024;

/** Outside a script, the work on a string in memory up to this size is too little to need earned steps. */
const SMALL_VALUE_BYTES_MAX = 1024;

/** A command may open this many collections without being charged for their memory. */
const FREE_COLLECTIONS = 4;
/** Approximate memory of an open collection, not counting its packed bytes. */
const COLLECTION_BYTES = 1024;
/**
 * A small collection is packed into one value, and is converted to trees when it grows. Trees need more memory, so the
 * conversion may exceed the shard's memory limit by this many bytes. The allowance gives a small shard time to evict
 * other keys.
 */
const UNPACKING_OVERDRAFT_BYTES = 1024 * 1024;
/** A result such as a union may use the shard's free memory while it is built, and this part of `work.memoryMax`. */
const BUILT_MEMORY_SHARE = 1 / 4;

/** The limit on a result's elements, unless it is sent in slices. Other results are encoded in one event loop turn. */
export const REPLY_ELEMENTS_MAX = 2_000_000;
/** The size of an empty string in a result. */
const ELEMENT_BYTES_MIN = 5;

export const KEY_TOO_LONG = `ERR key is longer than ${KEY_BYTES_MAX} bytes`;

export function valueTooLongText(bytesMax: number): string {
  return `ERR value is longer than ${bytesMax} bytes`;
}

/**
 * The largest expiry that a client may give, in milliseconds. Adding it to the shard's time still gives a safe integer.
 */
export const EXPIRY_MS_MAX = 2 ** 52;

export function invalidExpireText(name: string): string {
  return `ERR invalid expire time in '${name}' command`;
}

/** Special expiry values for `store`. Any other value is a `ShardMs`. */
export const NO_EXPIRY = -1;
export const KEEP_EXPIRY = -2;

/** The command uses a key that belongs to another shard. */
export class WrongShardError extends Error {
  override readonly name = 'WrongShardError';

  /**
   * `key` is for the error message. It is null if the command is blocked by a slot migration. With a key, only this
   * command fails. Without one, the whole request fails and can be retried.
   */
  constructor(readonly key: Uint8Array | null = null) {
    super('the key belongs to another shard');
  }
}

/**
 * A script has used a key that it didn't declare and can't reach, or SWAPDB needs its databases in one slot. A script can't
 * catch this, and the whole request fails.
 */
export class KeysApartError {
  constructor(
    /** The client's error, in case the keys can't be moved together. */
    readonly text: string,
    readonly link: LinkedKeys,
  ) {}
}

/** State that differs between replicas. Only reads may use it, because their results only go to one client. */
export interface LocalState {
  readonly state: ShardState;
  /** See `Kv.aheadOfWallMs`. */
  readonly aheadOfWallMs: number;
  /** The clock for reads outside the log, which can't advance the shard's clock. */
  readonly readClock: RequestClock;
  /** Gives this replica's reads different random numbers than other replicas' reads. It is below 2^32. */
  readonly readSalt: number;
  /** Null if long results can't be streamed. */
  readonly streams: ResultStreamer | null;
}

/** What is needed to append a collection's elements to a result. */
export interface ReplyContext extends Pick<
  CommandContext,
  'out' | 'work' | 'replyElementsMax' | 'replyBytesMax'
> {
  readonly request: Pick<RequestScope, 'streams'>;
  readonly command: Pick<CommandScope, 'resultAt' | 'replyElements'>;
}

export class CommandContext implements CollectionHost {
  // What lasts for one entry, request, part or command (context-scopes.ts).

  readonly entry = new EntryScope();
  readonly request = new RequestScope();
  readonly part = new PartScope();
  readonly command = new CommandScope();

  // The input and output, which nearly every command uses.

  /** Reads the request that is running. */
  readonly reader = new ByteReader(EMPTY_BYTES);
  /** Holds the arguments of a command that is read from a request. */
  readonly decodedArgs = new EncodedArguments();
  /** The arguments of the command that is running. */
  args: Arguments = this.decodedArgs;
  /** Takes the request's result. A command inside a script has its own writer. */
  out = new ByteWriter();

  // What lasts as long as the shard, or as a scratch state.

  /** In the context of a scratch state (transactions/remote-keys.ts), the context of the shard's own state. */
  outer: CommandContext | null = null;
  /** In a trial run (requests/trial-run.ts), the shard's own watches. */
  outerWatches: ReplicatedState['watches'] | null = null;
  /** Not replicated. When it rises, the leader asks for a larger budget. */
  lackOfMemoryCount = 0;
  /** Not replicated. The last collection that didn't fit, so that the leader can make room when the command is retried. */
  rejectedResult = { hash: 0, bytes: 0, timestampMs: 0 };
  /**
   * The script that finished last. The next one takes over its buffer. It also serves as a sample
   * (shard/lua/samples.ts).
   */
  lastScript: { readonly result: ByteWriter } | null = null;
  /** The runner clears it for each request. */
  readonly usedKeys = new UsedKeys();
  private readonly compressedReads = new CompressedReads();
  private readonly prng = new Prng(0);
  private keptScratch = EMPTY_BYTES;

  // What the running command holds. `closeCollections` releases its collections, and `beginRequest` its buffer.

  private readonly opened: Collection[] = [];
  /** The collection whose key was looked up last, if the shard's hash table hasn't been used since. */
  private lookedUp: Collection | null = null;
  /** Whether the running command has begun to change a stored collection. */
  private isEditing = false;
  private largeScratch: Uint8Array | null = null;

  constructor(
    public state: ReplicatedState,
    /** Null in the context for writes. */
    readonly local: LocalState | null,
    readonly valueBytesMax: number,
  ) {}

  /** The caller first sets `request.nowMs` and `request.ownClock`. */
  beginRequest(out: ByteWriter): void {
    const { state, local, request } = this;
    // The replica's own ticks may coincide with the shard's, so they need another salt.
    const salt = local !== null && request.ownClock === null ? local.readSalt : state.ownership.firstSlot;
    request.begin(state.lastVersion, salt);
    this.resetRandom();
    this.compressedReads.beginRequest();
    this.out = out;
    this.largeScratch = null;
    this.command.touchesKeys = state.isDraining = false;
    if (local === null) return;
    this.entry.aheadOfWallMs = local.aheadOfWallMs;
    local.streams?.beginRequest();
  }

  /** Called when a paused request will never be resumed. */
  abandonRequest(): void {
    this.part.abandon();
    this.local?.streams?.discard();
    this.request.ownClock = null;
  }

  // Keys.

  /**
   * Looks up the key in argument `keyAt`. If it exists, `state.found` is its item.
   * @throws WrongShardError, ArgumentError, BudgetExceededError
   */
  find(keyAt: number, isSampled = true): boolean {
    const { args } = this;
    if (this.findKey(args.bytes, args.start(keyAt), args.end(keyAt), isSampled)) return true;
    // A command may look up its keys twice, and a committed part has run before.
    if (isSampled && keyAt > this.command.missedAt && !this.part.ignoresLimits)
      this.state.reportMiss(this.command.name, args, (this.command.missedAt = keyAt));
    return false;
  }

  /**
   * Like `find`, for string commands.
   * @throws WRONG_TYPE
   */
  findString(keyAt: number): boolean {
    if (!this.find(keyAt)) return false;
    if (!isStringType(this.state.found.type)) throw WRONG_TYPE;
    return true;
  }

  /** Like `find`, for the key `bytes[start, end)`. */
  findKey(bytes: Uint8Array, start: number, end: number, isSampled = true): boolean {
    this.checkKey(bytes, start, end);
    const { state, request, command } = this;
    command.keyBytes = bytes;
    command.keyStart = start;
    command.keyEnd = end;
    this.lookedUp = null;
    const isThere = state.find(bytes, start, end, request.nowMs);
    state.work.spend(stepsForLookup(end - start, state.lookupWasCold));
    // A write may be about to create a missing key.
    if (isThere ? command.touchesKeys : request.isWrite) state.touch(request);
    if (isThere && command.touchesKeys) state.countUse(bytes, start, end, this.local !== null);
    if (isThere) state.noteRead(command.touchesKeys);
    if (isThere) this.earnForFound();
    if (isThere && state.lookupWasCold) this.loadFound();
    if (isSampled) state.onLookup(this, isThere);
    return isThere;
  }

  /** Repeats a write's last lookup after a pause. Like `lookUpAgain`, it isn't charged. */
  findAgain(): void {
    const { keyBytes, keyStart, keyEnd } = this.command;
    if (this.state.find(keyBytes, keyStart, keyEnd, this.request.nowMs)) this.state.loadFound();
  }

  /** A key and a string value earn their steps at once. A collection's elements earn theirs when they are visited. */
  private earnForFound(): void {
    const { found, work, lookupHash, lookupWasCold } = this.state;
    // A cold value isn't loaded yet.
    const bytes = lookupWasCold ? this.storedLength : this.foundLength;
    const isString = isStringType(found.type);
    if (isString && bytes <= SMALL_VALUE_BYTES_MAX && this.request.script === null && !lookupWasCold) return;
    if (found.version > this.request.versionBefore) return;
    let elements = isString ? 0 : Math.min(PACKED_COUNT_MAX, bytes >>> 1);
    if (found.forest !== null) elements = found.forest.recordCount;
    // The version tells equal keys in different databases apart, and SWAPDB doesn't change it.
    if (!work.onFound(lookupHash ^ found.version, 1 + elements, bytes)) return;
    work.onVisited(1, isString ? bytes : 0);
    work.addEarnedSteps();
  }

  private loadFound(): void {
    const { state } = this;
    const steps = stepsForLoad(state.found);
    if (this.canStop) state.work.ensure(steps);
    state.work.spend(steps);
    state.loadFound();
  }

  /**
   * Checks a key's length, and that this shard owns its slot in the selected database. Otherwise a sender with a stale
   * shard map would read nothing, or write to a shard where no client can find the key.
   * @throws WrongShardError, ArgumentError, LockConflict
   */
  checkKey(bytes: Uint8Array, start: number, end: number): void {
    if (end - start > KEY_BYTES_MAX) rejectOverLimit(KEY_TOO_LONG);
    this.state.work.spend(stepsForKey(end - start));
    if (this.state.ownsKey(bytes, start, end)) {
      const { usedKeys, state } = this;
      const { guard } = this.part;
      if (guard !== null) guard.onKey(bytes, start, end);
      else if (state.transactions.hasLocks) this.checkLock(bytes, start, end);
      if (usedKeys.isTracking) usedKeys.add(state.placements, state.database, bytes, start, end);
      return;
    }
    // A key is sealed while it is being migrated to another shard. A request for it is normally retried. But the
    // committed part of a cross-shard transaction (`ignoresLimits`) can't be retried. That part must repeat the result
    // it had when it was prepared. The shard wasn't sealed then and didn't own the key, so the part gets the error for
    // a key of another shard.
    const isSealed =
      !this.part.ignoresLimits && this.state.isSealedKey(this.state.database, bytes, start, end);
    throw new WrongShardError(isSealed ? null : bytes.subarray(start, end));
  }

  /** @throws LockConflict */
  checkLock(bytes: Uint8Array, start: number, end: number): void {
    const { state } = this;
    if (state.transactions.locks.blocksKey(lockOf(state.hash(bytes, start, end)), !this.request.isWrite))
      throw LOCK_CONFLICT;
  }

  /**
   * For commands that affect all of the shard's keys. They are rejected while the shard is sealed for a slot migration,
   * because some keys may already have a new owner.
   * @throws WrongShardError, LockConflict
   */
  checkWholeShard(): void {
    if (!this.part.ignoresLimits && (this.state.slotMigration.isSealed || !this.state.ownsAnySlot))
      throw new WrongShardError();
    if (this.part.guard !== null) this.part.guard.onWholeShard();
    else if (this.state.transactions.locks.blocksWholeShard(!this.request.isWrite)) throw LOCK_CONFLICT;
  }

  /** Whether the arguments are small enough for the command to run without pausing. */
  get isShort(): boolean {
    const { args } = this;
    return args.count <= SHORT_ARGUMENTS_MAX && args.end(args.count - 1) - args.start(0) <= SHORT_BYTES_MAX;
  }

  /**
   * Calls `visit` for every `step`-th argument from 1 on, and then calls `finish`. If `visit` returns false, it has
   * written the result, and the command ends. A long argument list is processed in a generator that can pause. A short
   * list is processed without allocating.
   */
  forEachKey(
    step: number,
    visit: (c: CommandContext, keyAt: number) => boolean | void,
    finish: (c: CommandContext) => void,
  ): RemainingWork {
    this.command.count = 0;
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

  /** The length that clients see. */
  get foundLength(): number {
    return plainLengthOf(this.state.found);
  }

  /** The length that counts against memory limits. */
  get storedLength(): number {
    return this.state.found.valueEnd - this.state.found.valueStart;
  }

  /** The whole string. See `foundRange`. */
  get foundValue(): Uint8Array {
    return this.foundRange(0, this.foundLength);
  }

  /** The string's bytes `[from, to)`, which must exist. They are valid until the state changes, or another string is read. */
  foundRange(from: number, to: number): Uint8Array {
    const { found, work } = this.state;
    if (found.type === COMPRESSED_STRING_TYPE) this.compressedReads.onUnpaidRead(work, found, from, to);
    return plainRangeOf(found, from, to);
  }

  /** The string as a 64-bit integer, or null if it is none. */
  get foundInteger(): number | bigint | null {
    const { type, valueBytes, valueStart, valueEnd } = this.state.found;
    if (type === STRING_TYPE) return parseInt64(valueBytes, valueStart, valueEnd);
    return this.foundLength > INT64_TEXT_BYTES_MAX ? null : parseInt64(this.foundValue, 0, this.foundLength);
  }

  /**
   * Appends the value's bytes `[from, to)` to the result. Call it before the command changes anything. The command may
   * replace or remove the key before it runs the remaining work, but must not append to the result.
   * @throws BudgetExceededError
   */
  putFoundRange(from = 0, to = this.foundLength): RemainingWork {
    return this.putRange(this.state.found, from, to);
  }

  /** Appends the string that was found as it is stored, even if that is compressed. */
  putFoundStored(): RemainingWork {
    const { version, valueBytes, valueStart, valueEnd } = this.state.found;
    return this.putRange(
      { type: STRING_TYPE, version, valueBytes, valueStart, valueEnd },
      0,
      valueEnd - valueStart,
    );
  }

  private putRange(found: StoredString, from: number, to: number): RemainingWork {
    const { out } = this;
    const { work } = this.state;
    work.ensure(stepsForBytes(to - from));
    // A write's result may be stored, and a script has its own writer, so neither would give the buffer back.
    if (this.local !== null && this.request.script === null) reserveResult(out, to - from);
    if (found.type === COMPRESSED_STRING_TYPE) this.compressedReads.onRead(work, found, from, to);
    out.u8(Tag.bytes);
    out.u32(to - from);
    if (to - from > LONG_VALUE_BYTES)
      return appendLongValue(
        work,
        out,
        found,
        [from, to],
        this.request.hasOneKey && out.length < LONG_VALUE_BYTES,
      );
    out.reserve(to - from);
    copyPlain(out.buffer, out.length, found, from, to);
    out.length += to - from;
  }

  deleteFound(): void {
    this.state.removeFound(EventKind.deleted);
  }

  // Writes. They apply to the key that was last looked up. `exists` is the result of that lookup.

  /**
   * Stores the value `bytes[start, end)`. With an expiry in the past it deletes the key instead, and returns false.
   * The bytes of a long value must never change, because the table may copy them later.
   * @throws PREFIX_FULL
   */
  store(
    exists: boolean,
    expiryMs: ShardMs,
    bytes: Uint8Array,
    start: number,
    end: number,
    event: EventName = EventName.ofKind,
  ): boolean {
    this.state.draft.setValue(bytes, start, end);
    return this.storeDraft(exists, expiryMs, event);
  }

  /** Like `store`, with the value that `state.draft` has. */
  private storeDraft(exists: boolean, expiryMs: ShardMs, event: EventName): boolean {
    const { state } = this;
    const { found, draft } = state;
    if (expiryMs >= 0 && expiryMs <= state.timestampMs) {
      if (exists) this.deleteFound();
      return false;
    }
    draft.setKey(this.command.keyBytes, this.command.keyStart, this.command.keyEnd);
    const { valueBytes, valueStart, valueEnd } = draft;
    // A large scratch buffer is used only once, so the table can keep it.
    draft.isValueRetainable =
      valueBytes === this.largeScratch || isWorthBorrowing(valueBytes, valueStart, valueEnd);
    this.largeScratch = null;
    draft.expiryMs = exists && expiryMs === KEEP_EXPIRY ? found.expiryMs : Math.max(0, expiryMs);
    if (this.hasLimitsByLifetime) this.checkLease(draft, draft.expiryMs, exists);
    state.putDraft(null, event);
    this.request.storedVersion = state.lastVersion;
    return true;
  }

  /** Like `store`, with the value in argument `valueAt`. */
  storeArgument(
    exists: boolean,
    expiryMs: ShardMs,
    valueAt: number,
    eventWithExpiry: EventName = EventName['set expire'],
  ): boolean {
    this.showValue(this.state.draft, valueAt);
    return this.storeDraft(exists, expiryMs, expiryMs < 0 ? EventName.ofKind : eventWithExpiry);
  }

  private showValue(item: StoredItem, valueAt: number): void {
    const { args } = this;
    if (this.command.hasCompressedValues) showArgument(item, args, valueAt);
    else item.setValue(args.bytes, args.start(valueAt), args.end(valueAt));
  }

  /**
   * Overwrites the value at `offset` with `part[start, end)`, and keeps the expiry. A missing value counts as empty,
   * and a short value is padded with zeros. A compressed value becomes plain. For a large plain value, the cost depends
   * only on the size of the part.
   * @throws PREFIX_FULL, BudgetExceededError, `lackOfMemory`
   */
  storePart(
    exists: boolean,
    offset: number,
    part: Uint8Array,
    start: number,
    end: number,
    event: EventName = EventName.ofKind,
  ): RemainingWork {
    if (exists && this.state.canEditFound) {
      if (this.hasLimitsByLifetime) this.checkResultEdit(offset, part, start, end);
      return this.state.editFound(offset, part, start, end, event);
    }
    const length = Math.max(exists ? this.foundLength : 0, offset + end - start);
    if (exists && this.state.found.type === COMPRESSED_STRING_TYPE) this.checkMemoryToDecompress(length);
    this.chargeBytes(length);
    const value = this.scratch(length);
    if (exists) copyPlain(value, 0, this.state.found, 0, this.foundLength);
    if (end - start > LONG_VALUE_BYTES)
      return this.storeLongPart(exists, value, offset, part.subarray(start, end), event);
    value.set(part.subarray(start, end), offset);
    this.store(exists, KEEP_EXPIRY, value, 0, length, event);
  }

  /** The leader has reserved this memory, unless the value reached its key in a way that it can't follow, such as RENAME. */
  private checkMemoryToDecompress(length: number): void {
    if (!this.state.rules.hasTier && !this.hasMemoryToReplace(true, length)) throw this.lackOfMemory();
  }

  private *storeLongPart(
    exists: boolean,
    value: Uint8Array,
    offset: number,
    part: Uint8Array,
    event: EventName,
  ): Pausable<void> {
    yield* copyInPieces(this.work, value, offset, part);
    this.findAgain();
    this.store(exists, KEEP_EXPIRY, value, 0, value.length, event);
  }

  /** A buffer to build a new value in, whose first `count` bytes are zeros. Valid until the next call. */
  scratch(count: number): Uint8Array {
    if (count > SCRATCH_KEPT_MAX) return (this.largeScratch = allocateBytes(count));
    if (this.keptScratch.length < count)
      this.keptScratch = new Uint8Array(Math.min(2 * count, SCRATCH_KEPT_MAX));
    return this.keptScratch.fill(0, 0, count);
  }

  // Collections. They stay open until the command finishes. Unsaved changes to a collection from `create` are then
  // discarded. Changes to a collection from `open` can't be discarded, so a command that makes them must save the
  // collection.

  /**
   * Opens the collection at the key in argument `keyAt`. If the key is missing, the collection is empty and `exists` is
   * false.
   * @throws WRONG_TYPE, and the same errors as `find`
   */
  open<C extends Collection>(keyAt: number, type: ValueType<C>): C {
    if (this.find(keyAt)) return this.openFound(keyAt, type);
    const collection = this.create(type);
    collection.keyAt = keyAt;
    return (this.lookedUp = collection);
  }

  /**
   * Like `open`, after `find` has found the key. If `keyAt` is 0, returns a copy that belongs to no key, like a
   * collection from `create`.
   */
  openFound<C extends Collection>(keyAt: number, type: ValueType<C>): C {
    const { found, work } = this.state;
    if (found.type !== type.code && baseTypeOf(found.type) !== type.code) throw WRONG_TYPE;
    if (this.opened.length >= FREE_COLLECTIONS)
      work.spendHeap(COLLECTION_BYTES + (found.forest === null ? this.foundLength : 0));
    const collection = takeCollection(type, this, found);
    this.opened.push(collection);
    collection.keyAt = keyAt;
    return (this.lookedUp = collection);
  }

  /** An empty collection without a key, for `saveAs` or for intermediate results. */
  create<C extends Collection>(type: ValueType<C>): C {
    const collection = takeCollection(type, this, null);
    this.opened.push(collection);
    return collection;
  }

  /**
   * Call it whenever a result from `create` has grown. A streamed read may also use the node's memory for clients.
   * @throws BudgetExceededError
   */
  onBuilt({ charge }: Collection): void {
    this.command.builtBytes = charge;
    const excessBytes = charge - BUILT_MEMORY_SHARE * this.work.memoryBytesMax;
    if (excessBytes > 0 && !this.hasMemoryFor(excessBytes) && this.request.streams?.canKeep(charge) !== true)
      throw new BudgetExceededError('memory');
  }

  /**
   * Stores a collection from `open` under a new version, or deletes its key if it is empty. Does nothing if it is unchanged.
   * @throws PREFIX_FULL, `lackOfMemory` if the collection has grown and doesn't fit. The stored collection is then
   * unchanged.
   */
  save(collection: Collection, event: EventName, isWatched = !keepsEntries(event)): void {
    if (!collection.isChanged) return;
    const { state } = this;
    const { draft } = state;
    const exists = this.lookUpAgain(collection);
    state.isDraining ||= this.command.needsNoMemory;
    this.lookedUp = null;
    if (collection.isEmpty) {
      if (exists) state.removeFound(EventKind.deleted, event);
      else state.discardFields();
    } else {
      const { args } = this;
      draft.setKey(args.bytes, args.start(collection.keyAt), args.end(collection.keyAt));
      collection.show(draft);
      draft.expiryMs = collection.expiryMs;
      this.checkMemoryOfTrees(draft, exists);
      state.putDraft(null, event, isWatched || !exists);
      this.request.storedVersion = state.lastVersion;
    }
    state.reportFields();
    collection.onSaved();
  }

  /**
   * Replaces the key in argument `keyAt`, whatever its type, with a collection from `create`. The key gets no expiry.
   * @throws PREFIX_FULL, `lackOfMemory`
   */
  saveAs(collection: Collection, keyAt: number, event: EventName, isWatched = true): void {
    const exists = this.find(keyAt);
    this.checkMemoryToSaveAs(collection, keyAt, exists);
    collection.keyAt = keyAt;
    collection.exists = exists;
    collection.isChanged = true;
    this.lookedUp = collection;
    this.save(collection, collection.isEmpty ? EventName.ofKind : event, isWatched);
  }

  /**
   * Checks that a collection from `create` fits in place of the key in argument `keyAt`, which was just looked up.
   * @throws `lackOfMemory`
   */
  checkMemoryToSaveAs(collection: Collection, keyAt: number, exists: boolean): void {
    const addedBytes = this.addedBytesOf(collection.charge, exists);
    if (collection.isEmpty || addedBytes <= 0 || this.hasMemoryFor(addedBytes)) return;
    const { args, timestampMs } = this;
    const hash = this.hash(args.bytes, args.start(keyAt), args.end(keyAt));
    this.rejectedResult = { hash, bytes: collection.charge, timestampMs };
    throw this.lackOfMemory();
  }

  /**
   * Called by a command such as LMOVE, which takes elements from a queue but has to store something to do so. Such a
   * command must run even when memory is full (`growth: null`), so it may exceed the memory limit by
   * `DRAIN_OVERDRAFT_BYTES` (see `ShardState.isDraining`).
   * @throws `lackOfMemory` if that overdraft is used up.
   */
  beginDraining(): void {
    if (!this.hasMemoryFor(-DRAIN_OVERDRAFT_BYTES)) throw this.lackOfMemory();
  }

  get work(): WorkBudget {
    return this.state.work;
  }

  get timestampMs(): ShardMs {
    return this.state.timestampMs;
  }

  hash(bytes: Uint8Array, start: number, end: number): number {
    return this.state.hash(bytes, start, end);
  }

  beginEdit(collection: Collection, hasStoredTrees: boolean): Forest | null {
    if (collection.keyAt === 0) return null;
    this.isEditing = true;
    if (!hasStoredTrees) return null;
    this.lookUpAgain(collection);
    return this.state.forestToEdit();
  }

  /** Closes the collection that was opened last, which must be unchanged. */
  closeLastCollection(): void {
    this.opened.pop()?.close();
    this.lookedUp = null;
  }

  closeCollections(): void {
    const { opened } = this;
    if (opened.length === 0) return;
    while (opened.length > 0) (opened.pop() as Collection).close();
    if (this.local === null) this.state.discardFields();
    this.lookedUp = null;
    this.isEditing = false;
    this.command.builtBytes = 0;
  }

  /** Call after a pause, during which other code may have used the shard's hash table or moved any table's memory. */
  forgetLookup(): void {
    this.lookedUp = null;
    this.part.scratch?.context.forgetLookup();
  }

  /**
   * Looks up the collection's key again if needed, and returns whether the key exists. The lookup isn't charged to the
   * work budget. Charges must be equal on all replicas, but replicas pause at different points, so only some of them
   * may need this lookup.
   */
  private lookUpAgain(collection: Collection): boolean {
    if (this.lookedUp === collection) return collection.exists;
    const { args } = this;
    const { keyAt } = collection;
    this.lookedUp = collection;
    const isLive = this.state.find(args.bytes, args.start(keyAt), args.end(keyAt), this.request.nowMs);
    // A hash that is edited in place looks expired once the command has removed its last live field.
    if (collection.type.code !== EXPIRING_HASH_TYPE) collection.exists = isLive;
    return collection.exists;
  }

  /**
   * Checks that the trees of `item`, if it has any, fit in place of the key that was just looked up. The leader may not
   * have reserved that memory, for two reasons. First, it can't predict when a packed collection is converted to trees.
   * Second, if the shard can move values to disk (a cold tier), the leader admits writes even while memory is full. But
   * trees can't move to disk.
   * @throws PREFIX_FULL, `lackOfMemory`
   */
  checkMemoryOfTrees(item: StoredItem, exists: boolean): void {
    if (item.forest === null) return;
    const { found, rules, isDraining } = this.state;
    const hasNewTrees = !exists || found.forest === null || found.type !== item.type;
    if (!rules.hasTier && !hasNewTrees) return;
    const addedBytes = this.addedBytesOf(item.valueEnd, exists);
    if (addedBytes <= 0 || isDraining || rules.areLimitsSuspended) return;
    if (!this.hasMemoryFor(addedBytes - (rules.hasTier ? 0 : UNPACKING_OVERDRAFT_BYTES)))
      throw this.lackOfMemory();
    if (rules.hasTier && rules.ruleOf(item)?.hasMemoryFor(addedBytes) === false) throw PREFIX_FULL;
  }

  /**
   * Calls `visit` for each number in `[from, to)`, and then calls `finish`. If `visit` returns false, the remaining
   * numbers are skipped. A long loop runs in a generator that can pause. A short loop allocates nothing, so frequently
   * used commands should pass plain functions instead of closures.
   */
  repeat<T>(
    subject: T,
    from: number,
    to: number,
    visit: (c: CommandContext, subject: T, i: number) => boolean | void,
    finish: (c: CommandContext, subject: T) => RemainingWork,
  ): RemainingWork {
    // Whether this method returns a generator must not depend on where a replica pauses, because scripts are charged
    // for each generator.
    if (to - from > SHORT_ARGUMENTS_MAX || !this.isShort)
      return this.repeatPausing(subject, from, to, visit, finish);
    for (let i = from; i < to; i++) if (visit(this, subject, i) === false) break;
    return finish(this, subject);
  }

  private *repeatPausing<T>(
    subject: T,
    from: number,
    to: number,
    visit: (c: CommandContext, subject: T, i: number) => boolean | void,
    finish: (c: CommandContext, subject: T) => RemainingWork,
  ): Pausable<void> {
    for (let i = from; i < to && visit(this, subject, i) !== false; i++) if (this.shouldPause()) yield;
    const rest = finish(this, subject);
    if (rest !== undefined) yield* rest;
  }

  // Limits.

  /**
   * Turns the limits off for writes that must never be rejected: the committed part of a cross-shard transaction, or
   * popped elements that are requeued.
   */
  setIgnoresLimits(ignoresLimits: boolean): void {
    const { rules } = this.state;
    this.part.ignoresLimits = ignoresLimits;
    // All shards without prefix rules share one `rules` object, so that object must not be modified.
    if (rules.list.length > 0) rules.areLimitsSuspended = ignoresLimits;
  }

  /**
   * Call it for each argument that `storeArgument` will get, before the first change.
   * @throws ArgumentError if argument `valueAt` is too long for a value; ShortBytesError
   */
  checkValue(valueAt: number): void {
    const lengthAt = this.command.hasCompressedValues ? plainLengthOfArgument : lengthOf;
    if (lengthAt(this.args, valueAt) > this.valueBytesMax)
      rejectOverLimit(valueTooLongText(this.valueBytesMax));
  }

  /** The size limit of a request's result, or of a result that a script receives. With `streams`, it may be exceeded. */
  get replyBytesMax(): number {
    const { limits } = this.state;
    if (!this.request.isSliced || this.request.script !== null) return limits.replyBytesMax;
    const { state, part } = this.outer ?? this;
    // The shard's budget may have shrunk since a committed part was prepared.
    if (part.ignoresLimits) return Infinity;
    return slicedReplyBytesMaxOf(state.budget.bytesMax, limits.replyBytesMax, limits.slicedReplyBytesMax);
  }

  /** The limit on the elements of the running command's result. */
  get replyElementsMax(): number {
    if (this.request.streams !== null) return Infinity;
    const isSliced = this.request.isSliced && this.request.script === null;
    return isSliced ? this.state.limits.slicedReplyBytesMax / ELEMENT_BYTES_MIN : REPLY_ELEMENTS_MAX;
  }

  /** The longest value that a command may build. A few bytes of arguments can request a very long value. */
  get grownBytesMax(): number {
    return Math.min(this.valueBytesMax, GROWN_VALUE_BYTES_MAX);
  }

  /**
   * Whether `count` more bytes fit into the shard's budget. A command whose growth depends on other values calls this
   * before it changes anything. The leader could only estimate that growth, so a small excess is allowed.
   */
  hasMemoryFor(count: number): boolean {
    return this.part.ignoresLimits || this.state.charge + count <= chargeLimit(this.state.budget);
  }

  /** Like `hasMemoryFor`, for a value that replaces the one that was just looked up. The leader evicts only for the difference. */
  hasMemoryToReplace(exists: boolean, valueBytes: number): boolean {
    return this.hasMemoryFor(this.addedBytesOf(valueBytes, exists));
  }

  /** How much more memory a value takes than the one that was just looked up. */
  addedBytesOf(valueBytes: number, exists: boolean): number {
    return valueBytes - (exists && !this.state.found.isCold ? this.storedLength : 0);
  }

  /**
   * Whether the shard would be too large for a node that is near its memory limit, with `count` more bytes. The leader
   * checks most writes itself, but can't know what a script stores, or whether it drains a queue.
   */
  isAboveCeiling(count: number): boolean {
    const { state } = this;
    const { ceilingBytes } = this.entry;
    const { ignoresLimits } = this.part;
    return ceilingBytes !== Infinity && !ignoresLimits && state.charge + count > ceilingBytes;
  }

  /**
   * Call it before `item` is stored with this expiry. If it `replaces` an item, that must be `state.found`. If it is being moved,
   * `movedBytes` is its `foundLeaseBytes` under the old key.
   * @throws LEASES_FULL, RESULTS_FULL
   */
  checkLease(item: StoredItem, expiryMs: ShardMs, replaces: boolean, movedBytes = 0): void {
    const { found } = this.state;
    if (this.isLimitedAsResult(item, expiryMs)) {
      const isCounted = replaces && countsAsResult(lifetimeOf(found));
      this.checkResults(item, chargeOfItem(item) - (isCounted ? chargeOfItem(found) : 0), isCounted ? 0 : 1);
    }
    if (this.entry.leaseLimit === null || item.type !== STRING_TYPE || !this.countsAsLease(item, expiryMs))
      return;
    const oldBytes = movedBytes + (replaces && isLease(lifetimeOf(found)) ? chargeOfItem(found) : 0);
    if (chargeOfItem(item) > oldBytes)
      this.checkLeases(chargeOfItem(item) - oldBytes, oldBytes === 0 ? 1 : 0);
  }

  /** How much of the limit on leases the item that was just found takes. */
  get foundLeaseBytes(): number {
    const { found, lookupWasCold } = this.state;
    if (this.entry.leaseLimit === null || lookupWasCold || !isLease(lifetimeOf(found))) return 0;
    return this.countsAsLease(found, found.expiryMs) ? chargeOfItem(found) : 0;
  }

  /**
   * Like `checkLease`, for all keys and values in the arguments `[first, end)`, so that none is stored unless all fit.
   * @throws LEASES_FULL, RESULTS_FULL
   */
  checkLeasePairs(first: number, end: number, expiryMs: ShardMs): void {
    if (this.hasLimitsByLifetime) this.checkResultPairs(first, end, expiryMs);
    if (this.entry.leaseLimit === null) return;
    const { args, state } = this;
    let [bytes, items, leaseCount, renewalCount] = [0, 0, 0, 0];
    for (let at = first; at < end; at += 2) {
      const draft = this.draftOfPair(at);
      if (!this.countsAsLease(draft, expiryMs === NO_EXPIRY ? 0 : 1)) continue;
      const exists = state.find(args.bytes, args.start(at), args.end(at), this.request.nowMs);
      const oldBytes = exists ? this.foundLeaseBytes : 0;
      bytes += Math.max(0, chargeOfItem(draft) - oldBytes);
      leaseCount++;
      if (oldBytes === 0) items++;
      else if (oldBytes === chargeOfItem(draft)) renewalCount++;
    }
    // Beyond the limit, only renewals are safe. If a key occurs twice, its lease could end and then not fit again.
    if (leaseCount > 0 && 2 * renewalCount < end - first) this.checkLeases(bytes, items);
  }

  private countsAsLease(item: StoredItem, expiryMs: ShardMs): boolean {
    if (this.part.ignoresLimits || !isLeaseValue(item.valueBytes, item.valueStart, item.valueEnd))
      return false;
    const rule = this.state.rules.ruleOf(item);
    return (expiryMs !== 0 || (rule?.ttlMs ?? Infinity) !== Infinity) && !hasMemoryLimit(rule);
  }

  private checkLeases(moreBytes: number, moreItems: number): void {
    const limit = this.entry.leaseLimit as LeaseAmount;
    const { bytes, items } = this.state.leases;
    if (bytes + moreBytes > limit.bytes || items + moreItems > limit.items) throw LEASES_FULL;
  }

  /**
   * Call it before argument `valueAt` is stored with a TTL, under the key that was just found to be missing. If that starts an
   * `idempotent` call, it must leave room for the calls that are running.
   * @throws RESULTS_FULL
   */
  checkNewCall(valueAt: number): void {
    if (!this.hasLimitsByLifetime) return;
    const draft = this.draftOfPair(valueAt - 1);
    if (this.isLimitedAsResult(draft, 1) && lifetimeWithTtl(draft) === 'running')
      this.checkResults(draft, chargeOfItem(draft), 1, NEW_CALL_RATIO);
  }

  /** Whether leases or results are limited at all. */
  get hasLimitsByLifetime(): boolean {
    return this.entry.leaseLimit !== null || this.state.rules.hasLimits;
  }

  private isLimitedAsResult(item: StoredItem, expiryMs: ShardMs): boolean {
    const { state } = this;
    if (this.part.ignoresLimits || !state.keepsResults || !countsAsResult(lifetimeWithTtl(item)))
      return false;
    return expiryMs !== 0 || !state.rules.mayPersist(item);
  }

  /** It doesn't count what the pairs replace. */
  private checkResultPairs(first: number, end: number, expiryMs: ShardMs): void {
    let [bytes, items] = [0, 0];
    for (let at = first; at < end; at += 2) {
      const draft = this.draftOfPair(at);
      if (this.isLimitedAsResult(draft, expiryMs === NO_EXPIRY ? 0 : 1))
        this.checkResults(draft, (bytes += chargeOfItem(draft)), ++items);
    }
  }

  /** Before the large string that was found is edited in place. */
  private checkResultEdit(offset: number, part: Uint8Array, start: number, end: number): void {
    const { found, keepsResults } = this.state;
    if (this.part.ignoresLimits || !keepsResults || found.expiryMs === 0) return;
    const addedBytes = Math.max(0, offset + end - start - this.foundLength);
    const isResult = lifetimeOf(found) === 'result';
    const becomesResult = RESULT_MARK.every(
      (byte, i) =>
        byte ===
        (i >= offset && i - offset < end - start
          ? part[start + i - offset]
          : found.valueBytes[found.valueStart + i]),
    );
    if (becomesResult)
      this.checkResults(found, addedBytes + (isResult ? 0 : chargeOfItem(found)), isResult ? 0 : 1);
  }

  private checkResults(item: StoredItem, bytes: number, items: number, ratio = 1): void {
    if (bytes > 0 && !this.state.hasRoomForResults(item, { bytes, items }, this.entry.leaseLimit, ratio))
      throw RESULTS_FULL;
  }

  private draftOfPair(keyAt: number): StoredItem {
    const { args } = this;
    const { draft } = this.state;
    draft.setKey(args.bytes, args.start(keyAt), args.end(keyAt));
    this.showValue(draft, keyAt + 1);
    return draft;
  }

  /**
   * Counts a command that doesn't fit, and returns the rejection that names the cause. The replicated state shows that
   * a node's memory is full only if this shard has all of it: it is the only shard, and isn't being split.
   */
  lackOfMemory(): Rejection {
    const { budget, ownsAllSlots, ownership } = this.state;
    this.lackOfMemoryCount++;
    if (isLargestBudget(budget)) return new Rejection(KvError.shardFull);
    const isNodeFull = ownsAllSlots && ownership.next === null;
    return new Rejection(isNodeFull ? KvError.outOfMemory : KvError.shareExceeded);
  }

  /**
   * Charges for computing over this many bytes of values. Call it before the command changes anything.
   * @throws BudgetExceededError
   */
  chargeBytes(bytes: number): void {
    this.state.work.charge(stepsForBytes(bytes));
  }

  /**
   * Whether to yield now. Call it in each iteration of a long loop. It also checks the work budget, except in a write
   * that has already changed something and can't be rolled back. Such a write has to finish, so only the command's size
   * limits its work.
   * @throws BudgetExceededError
   */
  shouldPause(): boolean {
    const { work } = this.state;
    if (this.canStop) work.check();
    else work.addEarnedSteps();
    return work.shouldPause;
  }

  private get canStop(): boolean {
    return (
      this.state.canRollBack || (this.state.lastVersion === this.request.versionBefore && !this.isEditing)
    );
  }

  // Time and randomness.

  /** The wall clock as every replica sees it, in milliseconds since the epoch. */
  get wallMs(): WallMs {
    return toWallMs(Math.max(this.request.nowMs, this.state.timestampMs), this.entry.aheadOfWallMs);
  }

  /**
   * Converts a client's expiry, which is a wall-clock time or a TTL, to the shard's time. The leader can't do that before it
   * logs the command, because options aren't parsed until the entry is applied.
   */
  expiryOf(timeMs: number, isAbsolute: boolean): ShardMs {
    const expiryMs = isAbsolute
      ? toShardMs(timeMs, this.entry.aheadOfWallMs)
      : this.state.timestampMs + timeMs;
    return Math.min(Math.max(0, expiryMs), Number.MAX_SAFE_INTEGER);
  }

  /** Like `expiryOf`, for a key that arrives with its expiry. There, a time of 0 means none. */
  arrivingExpiryOf(timeMs: number, isAbsolute: boolean): ShardMs {
    return timeMs === 0 ? 0 : Math.max(1, this.expiryOf(timeMs, isAbsolute));
  }

  /** The clock that the running request takes its ticks from. */
  get clock(): RequestClock {
    const { local, state } = this;
    const { ownClock } = this.request;
    if (ownClock !== null || local === null) return ownClock ?? state.clock;
    local.readClock.followBack(this.wallMs);
    local.readClock.advanceTo(state.clock.lastUs);
    return local.readClock;
  }

  /** Gives the next write its own seed. In a cross-shard transaction, each of a part's requests gets one. */
  resetRandom(): void {
    if (this.local === null) this.request.isSeeded = false;
  }

  /** Random numbers for commands. A write gets the same ones on every replica. All reads share one generator. */
  get random(): Prng {
    if (!this.request.isSeeded)
      this.prng.reset(this.local?.readSalt ?? seedOf(this.clock.tick(this.wallMs), this.request.salt));
    this.request.isSeeded = true;
    return this.prng;
  }
}
