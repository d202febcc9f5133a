/**
 * One shard's state machine. `apply` is a pure, total function of (state, entry): it never reads a clock or a random
 * source, and no input makes it throw. A command that can't be decoded returns `malformed` and changes nothing.
 *
 * There are two cases in which it does throw, and both stop the node. First, `UnknownVersionError` is thrown if a
 * `raiseVersion` command or a snapshot has a cluster version that this build doesn't support. Second, reading a cold
 * item from disk can fail. Any other exception is a bug and halts the replica (docs/design/raft.md#apply-failures).
 *
 * `valueBytesMax` and `skippedIn` are the only options that affect `apply` but aren't part of the state. They must be
 * the same on every replica. They must also stay the same across restarts, because the log is replayed.
 */
import {
  assert,
  ByteReader,
  ByteWriter,
  ENTRY_HEADER_BYTES,
  ENTRY_VERSION,
  hasCommand,
  hasWallOffset,
  historyOfTerm,
  KNOWN_VERSIONS,
  readU32,
  ShortBytesError,
  aheadOfWallMsOf,
  readWallOffset,
  toWallMs,
  type LinkedKeys,
  type LogIndex,
  type Ownership,
  type Term,
  type VersionRange,
  type WallOffset,
  type ShardMs,
} from '../../foundation/base/index.js';
import type {
  EntryResults,
  SnapshotLoader,
  SnapshotSource,
  StateRehash,
} from '../../foundation/ports/index.js';
import type { Kv, KvStats, KvOptions } from './api.js';
import { visitChangedKeys } from './requests/changed-keys.js';
import { Footprint } from './transactions/footprint.js';
import {
  chargeOfItem,
  createEvictor,
  defragDebt,
  defragmentAfterEntry,
  defragmentAfterSlice,
  Digest,
  PIECE_BYTES,
  reclaimAfterWork,
  type Budget,
  type ColdTier,
  POLICY_PARTS,
  typeNameOf,
  type EvictionPolicy,
  type Evictor,
  type UseTable,
  type Item,
  type ItemRef,
} from '../store/index.js';
import {
  DATABASE_COUNT,
  hasTag,
  isWriteOp,
  KvError,
  Op,
  releaseResult,
  SessionKind,
  Tag,
  type MessageListener,
  type ReadStatus,
} from '../protocol/index.js';
import type { GrowthEstimate } from './commands/growth-estimate.js';
import { addsNothing, mayWriteToDisk } from './requests/admission.js';
import { realGrowthOf, type RealGrowth } from './requests/trial-run.js';
import { ChangeFeed, type FeedLimits } from './feed/feed.js';
import { hashState, hashText, KvRehash, StateHashHistory } from './state/state-hash.js';
import { encodeEvict } from './requests/internal-commands.js';
import { CommandContext, type LocalState } from './commands/command-context.js';
import { KvSnapshotLoader, keepSnapshotShapes, KvSnapshotSource } from './state/snapshot.js';
import type { DatabaseStats, Databases } from './state/databases.js';
import { PREFETCHED_KEYS_MAX, PREFETCHED_KEYS_MIN } from './state/key-prefetcher.js';
import type { ReadOnlyMode } from './state/read-only.js';
import type { ShardWorkLimits } from './state/work-limits.js';
import { SHARD_LIMITS, ShardState } from './state/shard-state.js';
import type { SessionPops } from './sessions/unacknowledged-pops.js';
import { hasForeignPops, undoAllPops } from './requests/pops.js';
import { RequestRunner, STORED_BYTES_PER_STEP } from './requests/request-runner.js';
import { ResultStreamer } from './result-streamer.js';
import { encodeRuleCommand, type RuleCommand } from './requests/rule-commands.js';
import { EvictableItems } from './state/evictable.js';
import type { FollowerReads, ReadReport } from './state/follower-reads.js';
import { countUse, fitUseTables, useTablesOf } from './state/key-uses.js';
import { PendingEvictions } from './rules/rule-evictor.js';
import type { Rule } from './rules/rule.js';
import type { ShardRules } from './rules/shard-rules.js';
import type { KeySampler } from './key-sampler.js';
import { SLICE_STEPS, stepsForBytes, WorkDebt } from '../compute/index.js';
import type { LeaseAmount } from './state/leases.js';
import { hasRoomForResults, NEW_CALL_RATIO } from './state/results.js';
import { NO_LINKS } from './state/key-links.js';
import { RequestClock } from './state/request-clock.js';
import { watchRetainedValues, type RetentionCheck } from './state/retained-values.js';
import { countScripts } from './transactions/transaction.js';
import type { ShardTransactions } from './state/shard-transactions.js';
import { CompressedWrites } from './requests/compressed-writes.js';

/** How long a retry is expected to store as much as the attempt that didn't fit. */
const REJECTED_RESULT_MS = 10_000;

export const DEFAULT_FEED: FeedLimits = { bytesMax: 1024 * 1024, eventsMax: 32_768 };

export function createKv(options: KvOptions): Kv {
  return new ShardKv(options);
}

const SHORT_READ_STEPS_MAX = 1000;
/** Each command in an entry is prefixed with its u32 length. */
const LENGTH_BYTES = 4;

/** An entry that still has requests to run. */
interface RunningEntry {
  readonly index: LogIndex;
  readonly term: Term;
  readonly data: Uint8Array;
  readonly results: EntryResults | null;
  readonly count: number;
  /** The positions of requests that an operator has marked to fail. */
  readonly skipped: readonly number[] | undefined;
  /** The position of the running or next request, and the offset of its length in `data`. */
  position: number;
  at: number;
  /** The keys of the requests before this position have been prefetched. */
  prefetchedTo: number;
  /** The shard's rules before the entry. */
  readonly rules: ShardRules;
}

const footprint = new Footprint();

class ShardKv implements Kv, LocalState {
  state: ShardState;
  aheadOfWallMs = 0;
  isFollower = false;
  readonly readClock = new RequestClock();
  readonly readSalt: number;
  readonly streams: ResultStreamer | null;
  private readonly writes: RequestRunner;
  private readonly reads: RequestRunner;
  private readonly versions: VersionRange;
  private readonly sliceSteps: number;
  /** The process's `defragDebt` when the last entry began. */
  private debtBefore = 0;
  private compressedWrites: CompressedWrites | null = null;
  private readonly mayPause: boolean;
  private readonly skippedIn: KvOptions['skippedIn'];
  private entry: RunningEntry | null = null;
  /**
   * The work debt of reads that run as part of a log entry. Work debt is recent heavy work, which lowers the budget of
   * later requests (work-budget.ts). Each such read runs on only one replica, so this debt isn't part of the state.
   */
  private readonly readDebt: WorkDebt;
  // For the running read: where its result begins, and the time passed to `readAt` (or 0).
  private readOut = new ByteWriter(1);
  private readMark = 0;
  private readAtMs = 0;
  /** Results of `apply`; `read` writes to its caller's buffer. */
  private readonly applyOut = new ByteWriter(4096);
  private readonly frame = new ByteReader(new Uint8Array(0));
  private readonly digest = new Digest();
  keepsKeys = (): boolean => false;
  private policy: EvictionPolicy = 'none';
  private evictionSeed = 0;
  private readonly hashHistory = new StateHashHistory();
  readonly feed: ChangeFeed;
  onPublished: MessageListener | null = null;
  isApplying = false;
  changeCount = 0;
  private writeSteps = 0;
  /** Databases replaced by a loaded snapshot, kept while their frozen views are still being read. */
  private replaced: Databases[] = [];
  private loading: KvSnapshotLoader | null = null;

  constructor(options: KvOptions) {
    const { hashSeed, firstSlot, lastSlot, valueBytesMax, versions = KNOWN_VERSIONS } = options;
    const { initialClusterVersion = versions.max } = options;
    assert(Number.isSafeInteger(hashSeed) && hashSeed >= 0, `hash seed ${hashSeed}`);
    this.readSalt = options.readSalt ?? 0;
    this.streams = options.streams === undefined ? null : new ResultStreamer(options.streams);
    this.feed = new ChangeFeed(options.feed ?? DEFAULT_FEED);
    const limits = { ...SHARD_LIMITS, ...options.limits };
    this.readDebt = new WorkDebt(limits);
    this.state = new ShardState({ hashSeed, firstSlot, lastSlot }, options.cold, limits);
    this.state.clusterVersion = initialClusterVersion;
    this.state.feed = this.feed;
    if (options.observers !== undefined) this.state.observers = options.observers;
    const createRunner = (local: LocalState | null): RequestRunner =>
      new RequestRunner(
        new CommandContext(this.state, local, valueBytesMax),
        this.state,
        versions,
        options.scripts ?? null,
      );
    this.versions = versions;
    this.writes = createRunner(null);
    this.reads = createRunner(this);
    this.skippedIn = options.skippedIn;
    this.mayPause = options.sliceSteps !== undefined;
    this.sliceSteps = options.sliceSteps ?? SLICE_STEPS;
  }

  get itemCount(): number {
    return this.state.databases.itemsInMemory;
  }

  get bytes(): number {
    return this.state.databases.contentBytes - this.state.databases.coldBytes;
  }

  get hashSeed(): number {
    return this.state.hashSeed;
  }

  get firstSlot(): number {
    return this.state.ownership.firstSlot;
  }

  get lastSlot(): number {
    return this.state.ownership.lastSlot;
  }

  get publishedBatches(): number {
    return this.state.publishedBatches;
  }

  get lastVersion(): number {
    return this.state.lastVersion;
  }

  get clusterVersion(): number {
    return this.state.clusterVersion;
  }

  get isPaused(): boolean {
    return this.entry !== null;
  }

  get runningPosition(): number {
    return this.entry?.position ?? -1;
  }

  get requestMemoryBytes(): number {
    return this.writes.memoryBytes + this.reads.memoryBytes;
  }

  /** An empty entry (a new leader's first entry) changes nothing. */
  apply(index: LogIndex, term: Term, data: Uint8Array, results: EntryResults | null): void {
    while (this.isApplying) this.continueApply();
    const { state, writes } = this;
    this.cancelRead();
    writes.context.entry.begin(index);
    if (term !== this.feed.term) state.idleTimes.restart();
    this.feed.advance(index, term);
    const isReadable = data.length > 0 && this.readFrame(data);
    if (isReadable && historyOfTerm(term) > state.history) {
      state.history = historyOfTerm(term);
      state.skipVersions(state.lastVersion);
      state.watches.onRewind(state.timestampMs);
    }
    const count = isReadable ? readU32(data, ENTRY_HEADER_BYTES - 4) : 0;
    if (!hasOnlyMarks(data, count)) this.changeCount++;
    // The commands of a malformed entry don't run, but their callers still get results.
    if (!isReadable && results !== null) replyMalformed(data, results);
    this.entry = {
      index,
      term,
      data,
      results,
      count,
      skipped: this.skippedIn?.(index, term),
      position: 0,
      at: ENTRY_HEADER_BYTES,
      prefetchedTo: 0,
      rules: state.rules,
    };
    state.entryData = data;
    this.isApplying = true;
    this.debtBefore = defragDebt();
    this.continueApply();
  }

  continueApply(): void {
    const { entry } = this;
    const { databases } = this.state;
    if (entry === null) {
      databases.tableWithBacklog?.finishPiece();
      if (!this.reads.isPaused) databases.holds.end();
      reclaimAfterWork(PIECE_BYTES);
    } else {
      while (!this.runRequests(entry)) {
        defragmentAfterSlice(STORED_BYTES_PER_STEP * this.sliceSteps);
        if (this.mayPause) return;
      }
      this.endEntry(entry);
    }
    if (!this.isApplying) return;
    while (!defragmentAfterEntry(this.debtBefore)) if (this.mayPause) return;
    if (databases.tableWithBacklog !== null) return;
    this.isApplying = false;
    this.recordHash();
  }

  /** Runs the requests of the entry for one slice. Returns true when all of them are done. */
  private runRequests(entry: RunningEntry): boolean {
    const { state, writes, reads, applyOut: out } = this;
    const { data, results } = entry;
    let sliceSteps = this.sliceSteps;
    for (; entry.position < entry.count; entry.position++) {
      if (sliceSteps <= 0) return false;
      if (entry.position === entry.prefetchedTo) this.prefetchRequests(entry);
      const start = entry.at + LENGTH_BYTES;
      const end = start + readU32(data, entry.at);
      // A read is in the log only to preserve its client's order. It can be skipped on replicas where no caller is
      // waiting, unless its reply is stored.
      const isRead = start < end && !isWriteOp(data[start] as number) && !hasTag(data, start);
      if (isRead && !reads.isPaused) reads.context.request.ownClock = this.reserveTicks(data, start, end);
      if (!isRead || results !== null) {
        const runner = isRead ? reads : writes;
        runner.sliceSteps = sliceSteps;
        if (runner.isPaused) {
          if (!runner.resume()) return false;
        } else {
          out.reset();
          state.hasCaller = results !== null;
          const debt = isRead ? this.readDebt : state.debt;
          const isSkipped = entry.skipped?.includes(entry.position) === true;
          runner.context.request.nowMs = state.timestampMs;
          if (!runner.start(data, start, end, debt, out, isSkipped)) return false;
        }
        sliceSteps = runner.sliceSteps;
        if (state.messages.length > 0) this.publish();
        if (results !== null && !isRead && isForClient(data[start] as number))
          this.writeSteps += state.work.usedSteps;
        results?.onResult(entry.position, out.buffer, 0, out.length);
        releaseResult(out);
      }
      entry.at = end;
    }
    return !writes.context.entry.isMarked || this.sumUp(sliceSteps);
  }

  /** Hashes large values for one slice, since a `mark` needs the state's hash. Returns true when none is left. */
  private sumUp(sliceSteps: number): boolean {
    const { databases } = this.state;
    for (
      let left = sliceSteps;
      left > 0 && databases.unsummedTable !== null;
      left -= stepsForBytes(PIECE_BYTES)
    )
      databases.unsummedTable.finishPiece();
    return databases.unsummedTable === null;
  }

  private publish(): void {
    const { state } = this;
    for (const messages of state.messages.splice(0)) {
      state.publishedBatches++;
      this.onPublished?.(state.publishedBatches, messages);
    }
  }

  /** Only one replica runs a read in the log, but all of them set aside a tick for each of its scripts. */
  private reserveTicks(data: Uint8Array, start: number, end: number): RequestClock | null {
    const op = data[start];
    const count = op === Op.readTransaction ? countScripts(data, start, end) : Number(op === Op.evalRead);
    const { clock, timestampMs } = this.state;
    return count === 0
      ? null
      : clock.reserve(toWallMs(timestampMs, this.writes.context.entry.aheadOfWallMs), count);
  }

  private prefetchRequests(entry: RunningEntry): void {
    const { data } = entry;
    const { prefetcher, table, evictor } = this.state;
    const count = Math.min(PREFETCHED_KEYS_MAX, entry.count - entry.position);
    entry.prefetchedTo += count;
    if (count < PREFETCHED_KEYS_MIN) return;
    prefetcher.begin(data);
    for (let i = 0, end = entry.at; i < count; i++) {
      const start = end + LENGTH_BYTES;
      end = start + readU32(data, end);
      // Reads that no caller waits for won't run.
      if (entry.results !== null || isWriteOp(data[start] as number)) prefetcher.addRequest(start, end);
    }
    // The next requests most likely use the same database as the last one.
    prefetcher.prefetchIn(table, evictor?.uses ?? null);
  }

  prefetchReads(bytes: Uint8Array, ends: readonly number[], first: number): number {
    const { prefetcher, table, evictor } = this.state;
    const last = Math.min(first + PREFETCHED_KEYS_MAX, ends.length);
    if (last - first < PREFETCHED_KEYS_MIN) return last;
    prefetcher.begin(bytes);
    for (let i = first; i < last; i++)
      prefetcher.addRequest(i === 0 ? 0 : (ends[i - 1] as number), ends[i] as number);
    prefetcher.prefetchIn(table, evictor?.uses ?? null);
    return last;
  }

  private endEntry({ rules }: RunningEntry): void {
    const { state } = this;
    this.entry = state.entryData = null;
    state.prefetcher.release();
    if (state.rules !== rules) this.onRules(rules);
    fitUseTables(state);
  }

  private recordHash(): void {
    const { context } = this.writes;
    // Skip the state hash while a large value hasn't been hashed yet, such as after an append, because hashing the
    // value takes a full pass over it. After an entry with a `mark` command, all values have been hashed.
    if (this.state.databases.unsummedTable !== null) return;
    hashState(this.state, this.digest);
    this.hashHistory.record(context.entry.index, this.digest.a, this.digest.b);
  }

  read(bytes: Uint8Array, start: number, end: number, nowMs: ShardMs, out: ByteWriter): ReadStatus {
    return this.startRead(bytes, start, end, nowMs, 0, out);
  }

  readAt(bytes: Uint8Array, start: number, end: number, stampMs: ShardMs, out: ByteWriter): ReadStatus {
    const readAtMs = Math.max(this.state.timestampMs, stampMs);
    return this.startRead(bytes, start, end, readAtMs, readAtMs, out);
  }

  private startRead(
    bytes: Uint8Array,
    start: number,
    end: number,
    nowMs: ShardMs,
    readAtMs: number,
    out: ByteWriter,
  ): ReadStatus {
    const { state, reads } = this;
    this.assertBetweenEntries();
    const appliedMs = state.timestampMs;
    this.readOut = out;
    this.readMark = out.length;
    this.readAtMs = readAtMs;
    if (readAtMs !== 0) state.timestampMs = readAtMs;
    state.needsTime = false;
    state.isFollowerRead = this.isFollower;
    reads.context.request.ownClock = null;
    state.isReading = state.hasCaller = true;
    reads.sliceSteps = this.sliceSteps;
    reads.context.request.nowMs = nowMs;
    return this.endReadSlice(reads.start(bytes, start, end, null, out), appliedMs);
  }

  get wasReadShort(): boolean {
    return this.sliceSteps - this.reads.sliceSteps <= SHORT_READ_STEPS_MAX;
  }

  continueRead(): ReadStatus {
    const { state, reads } = this;
    const appliedMs = state.timestampMs;
    if (this.readAtMs !== 0) state.timestampMs = this.readAtMs;
    state.isFollowerRead = this.isFollower;
    reads.sliceSteps = this.sliceSteps;
    return this.endReadSlice(reads.resume(), appliedMs);
  }

  private endReadSlice(isDone: boolean, appliedMs: number): ReadStatus {
    const { state, reads } = this;
    while (!isDone && !this.mayPause) isDone = reads.resume();
    state.timestampMs = appliedMs;
    state.isFollowerRead = false;
    if (!isDone) return 'paused';
    if (!state.needsTime) return 'done';
    this.readOut.length = this.readMark;
    this.streams?.discard();
    return 'needs_time';
  }

  cancelRead(): void {
    if (this.entry !== null) return;
    this.state.isFollowerRead = false;
    this.reads.reset(this.state);
    this.state.databases.holds.end();
  }

  sweepDue(cursor: number, nowMs: ShardMs, into: Item, visit: (mayReap: boolean) => void): number {
    const { state } = this;
    const { databases } = state;
    return databases.sweepDue(cursor, nowMs, into, () =>
      visit(state.mayChange(databases.sweptDatabase, into)),
    );
  }

  takeWriteSteps(): number {
    const { writeSteps } = this;
    this.writeSteps = 0;
    return writeSteps;
  }

  get memoryBytes(): number {
    const { databases, evictor, rules, scripts, idleTimes } = this.state;
    return (
      databases.memoryBytes +
      (evictor?.uses?.memoryBytes ?? 0) +
      rules.memoryBytes +
      scripts.bytes +
      idleTimes.memoryBytes
    );
  }

  get heldBytes(): number {
    return this.memoryBytes + this.state.keptBytes;
  }

  get pinnedBytes(): number {
    return this.state.databases.pinnedBytes;
  }

  get loadingCharge(): number {
    return this.loading?.charge ?? 0;
  }

  get charge(): number {
    const { state } = this;
    return state.charge + state.keptCharge + state.transactions.reservedBytes;
  }

  get leases(): LeaseAmount {
    return this.state.leases;
  }

  get results(): LeaseAmount {
    return this.state.results;
  }

  get keepsResults(): boolean {
    return this.state.keepsResults;
  }

  hasRoomForCall(call: LeaseAmount, limit: LeaseAmount): boolean {
    return hasRoomForResults(this.state, null, call, limit, NEW_CALL_RATIO);
  }

  get keptCharge(): number {
    return this.state.keptCharge;
  }

  get budget(): Budget {
    return this.state.budget;
  }

  get readOnly(): ReadOnlyMode {
    return this.state.readOnly;
  }

  get workLimits(): ShardWorkLimits {
    return this.state.workLimits;
  }

  get ownership(): Ownership {
    return this.state.ownership;
  }

  get links(): readonly LinkedKeys[] {
    return this.state.links.list;
  }

  takeReadLinks(): readonly LinkedKeys[] | null {
    const { list } = this.reads.readLinks;
    this.reads.readLinks = NO_LINKS;
    return list.length === 0 ? null : list;
  }

  get isDroppingOrphans(): boolean {
    return this.state.slotMigration.isDropping;
  }

  get lackOfMemoryCount(): number {
    return this.writes.context.lackOfMemoryCount;
  }

  get unacknowledgedPops(): ReadonlyMap<number, SessionPops> {
    return this.state.sessions.pops.bySession;
  }

  isResumable(session: number): boolean {
    return this.state.sessions.get(session)?.kind === SessionKind.connection;
  }

  get sessionClockMs(): number {
    return this.state.sessions.clockMs;
  }

  watchRetainedValues(nowMs: ShardMs): RetentionCheck {
    return watchRetainedValues(() => this.state, nowMs);
  }

  get hasForeignPops(): boolean {
    return hasForeignPops(this.state);
  }

  *undoUnacknowledgedPops(): Generator<unknown, void> {
    const { state, applyOut } = this;
    const { context } = this.writes;
    this.assertBetweenEntries();
    state.slotMigration.isSealed = false;
    context.request.nowMs = state.timestampMs;
    context.beginRequest(applyOut);
    context.request.isWrite = true;
    state.work.beginSlice();
    for (const pause of undoAllPops(context, state)) {
      yield pause;
      context.forgetLookup();
      state.work.beginSlice();
    }
  }

  get transactions(): ShardTransactions {
    return this.state.transactions;
  }

  hash(bytes: Uint8Array, start: number, end: number): number {
    return this.state.hash(bytes, start, end);
  }

  keysOfRead(bytes: Uint8Array, start: number, end: number): readonly number[] | null {
    const { isWholeShard, isUncertain, locks } = footprint.read(this, bytes, start, end);
    return isWholeShard || isUncertain ? null : locks;
  }

  visitChangedKeys(entry: Uint8Array, visit: (lock: number) => void): boolean {
    return visitChangedKeys(this, entry, visit);
  }

  get rules(): ShardRules {
    return this.state.rules;
  }

  encodeRuleCommand(rule: Rule, out: ByteWriter, pending = new PendingEvictions()): RuleCommand {
    return encodeRuleCommand(this.state, rule, out, pending);
  }

  get evictor(): Evictor | null {
    const { evictor, rules, budget, databases } = this.state;
    if (budget.bytesMax === 0 && budget.itemsMax === 0) return null;
    if (this.policy !== 'none' || rules.hasItemsToEvict) return evictor;
    // Tags may be all that is left of a rule's keys.
    return databases.toRead(0).charges.evictableTag > 0 ? evictor : null;
  }

  evictableBytes(policy = this.policy, keepsKeys = false): number {
    return new EvictableItems(this.state, POLICY_PARTS[policy].scope, () => keepsKeys).bytes;
  }

  get hasProtectedTags(): boolean {
    return this.state.databases.toRead(0).charges.protectedTag > 0;
  }

  useTables(): ReadonlyMap<number, UseTable> {
    return useTablesOf(this.state);
  }

  get followerReads(): FollowerReads {
    return this.state.followerReads;
  }

  countFollowerReads({ touched, cold }: ReadReport, nowMs: ShardMs): void {
    const key = { lookupHash: 0, nowMs };
    for (const hash of touched) {
      key.lookupHash = hash >>> 0;
      this.state.idleTimes.touch(key, key);
    }
    for (const hash of cold) this.coldTier?.onUse(hash >>> 0);
  }

  countRead(key: Uint8Array): void {
    countUse(this.state, this.state.hash(key, 0, key.length) | 0, key, 0, key.length, true);
  }

  encodeEviction(items: readonly ItemRef[], out: ByteWriter): void {
    encodeEvict(out, items, POLICY_PARTS[this.policy].scope);
  }

  mayWriteToDisk(growth: GrowthEstimate): boolean {
    return mayWriteToDisk(growth, this.state);
  }

  addsNothing(growth: GrowthEstimate): boolean {
    // `addsNothing` looks up the key, which would disturb a paused request.
    return !this.isPaused && addsNothing(growth, this.state);
  }

  storedChargeOf(database: number, hash: number, key: Uint8Array): number {
    const { state } = this;
    if (this.isPaused || database >= DATABASE_COUNT) return 0;
    const isStored = state.findStored(database, hash, key, 0, key.length);
    return isStored && !state.found.isCold ? chargeOfItem(state.found) : 0;
  }

  storedTypeOf(database: number, hash: number, key: Uint8Array): string {
    const { state } = this;
    return state.findStored(database, hash, key, 0, key.length) ? typeNameOf(state.found.type) : 'none';
  }

  realGrowthOf(bytes: Uint8Array, start: number, end: number, stampMs: ShardMs): RealGrowth | null {
    this.assertBetweenEntries();
    return realGrowthOf(this.state, this.writes.context, bytes, start, end, stampMs);
  }

  get coldTier(): ColdTier | null {
    return this.state.databases.tier;
  }

  isCold(key: Uint8Array): boolean {
    const cold = this.state.databases.coldItemsOf(0);
    return (
      cold !== null && cold.find(this.state.hash(key, 0, key.length), key, 0, key.length, false) !== null
    );
  }

  setEviction(policy: EvictionPolicy, seed: number): void {
    this.policy = policy;
    this.evictionSeed = seed;
    const { state } = this;
    const { scope } = POLICY_PARTS[policy];
    const order = POLICY_PARTS[policy].order ?? state.rules.evictionOrder;
    state.countsUses = POLICY_PARTS[policy].order === 'lfu';
    // There is an evictor even without a budget, so that it knows the hot keys when a limit is set.
    const candidates = new EvictableItems(state, scope, () => this.keepsKeys());
    state.evictor =
      order && createEvictor(order, state.databases.inMemory, seed, candidates, state.evictor?.uses);
  }

  private onRules(former: ShardRules): void {
    if (this.policy === 'none' && former.evictionOrder !== this.rules.evictionOrder)
      this.setEviction(this.policy, this.evictionSeed);
  }

  figures(): KvStats {
    const { count: sessions, duplicates: sessionDuplicates } = this.state.sessions;
    const { itemCount, coldItemCount: coldItems, coldBytes, savedBytes } = this.state.databases;
    const items = itemCount - this.state.slotMigration.orphans.keyCount;
    const connectionReplies = this.state.connections.storedReplies;
    return {
      items,
      bytes: this.bytes,
      savedBytes,
      coldItems,
      coldBytes,
      sessions,
      sessionDuplicates,
      connectionReplies,
    };
  }

  databaseStats(): readonly DatabaseStats[] {
    const { databases, slotMigration } = this.state;
    return databases.figures().flatMap((each) => {
      const items = each.items - slotMigration.orphans.keysIn(each.database);
      return items > 0 ? [{ ...each, items, expiringItems: Math.min(items, each.expiringItems) }] : [];
    });
  }

  nextDueMs(): number {
    return this.state.databases.nextDueMs;
  }

  maintain(itemsMax: number): boolean {
    this.state.found.release(); // the last item found must not keep memory alive
    this.state.select(0);
    return this.state.databases.maintain(itemsMax);
  }

  itemOf(hash: number, version: number, into: Item): boolean {
    const { state } = this;
    return (
      state.databases.findVersion(hash, version, into, (database) => !state.isOrphaned(database, into)) >= 0
    );
  }

  sweep(cursor: number, into: Item, visit: () => void): number {
    const { state } = this;
    const visitOwn = (): void =>
      state.isOrphaned(state.databases.sweptDatabase, into) ? undefined : visit();
    return state.databases.sweep(cursor, into, state.slotMigration.mayHaveOrphans ? visitOwn : visit);
  }

  visitHuge(database: number, into: Item, visit: () => void): void {
    const { state } = this;
    state.databases
      .toRead(database)
      .visitHuge(into, () => (state.isOrphaned(database, into) ? undefined : visit()));
  }

  setSampler(sampler: KeySampler | null): void {
    this.state.sampler = sampler;
  }

  valueLengthOf(database: number, bytes: Uint8Array, start: number, end: number): number {
    return this.state.valueLengthOf(database, bytes, start, end);
  }

  plainLengthOf(database: number, bytes: Uint8Array, start: number, end: number): number {
    const { state } = this;
    return (
      state.decompressedLengthOf(database, bytes, start, end) ||
      state.valueLengthOf(database, bytes, start, end)
    );
  }

  decompressedLengthOf(database: number, bytes: Uint8Array, start: number, end: number): number {
    const { state } = this;
    const stored = state.decompressedLengthOf(database, bytes, start, end);
    return Math.max(stored, this.compressedWrites?.plainLengthOf(state.lookupHash, state.timestampMs) ?? 0);
  }

  onCompressedWrite(bytes: Uint8Array, start: number, end: number, plainLength: number): void {
    (this.compressedWrites ??= new CompressedWrites()).add(
      this.hash(bytes, start, end),
      plainLength,
      this.state.timestampMs,
    );
  }

  rejectedResultBytesOf(bytes: Uint8Array, start: number, end: number): number {
    const result = this.writes.context.rejectedResult;
    const isRecent = this.state.timestampMs - result.timestampMs < REJECTED_RESULT_MS;
    return isRecent && result.hash === this.hash(bytes, start, end) ? result.bytes : 0;
  }

  /** Drops a paused entry or read, and frees what the state holds outside its tables. */
  private dropWork(nextState: ShardState): void {
    this.isApplying = false;
    this.entry = null;
    this.writes.reset(nextState);
    this.reads.reset(nextState);
    this.state.found.release();
    this.state.dropJournal();
    this.state.keptVersions.clear();
    this.state.rules.releaseIndexes();
    this.state.dropSender();
  }

  close(): void {
    this.loading?.cancel();
    this.dropWork(this.state);
    this.state.databases.close();
    for (const databases of this.replaced) databases.close();
    this.replaced = [];
    this.feed.close();
  }

  /** Drops the old state. Its tables are kept while a snapshot or another reader has a point-in-time view of them. */
  private replaceState(state: ShardState): void {
    this.dropWork(state);
    this.state.databases.clear();
    this.replaced = this.replaced.filter((databases) => databases.pinnedBytes > 0);
    this.replaced.push(this.state.databases);
    state.sessions.duplicates = this.state.sessions.duplicates;
    state.observers = this.state.observers;
    this.changeCount++;
    this.state = state;
  }

  get wallOffset(): WallOffset {
    return this.state.wallOffset;
  }

  timestampMs(): ShardMs {
    return this.state.timestampMs;
  }

  stateHash(): string {
    this.assertBetweenEntries();
    hashState(this.state, this.digest);
    return hashText(this.digest.a, this.digest.b);
  }

  hashAt(index: LogIndex): string | null {
    return this.hashHistory.hashAt(index);
  }

  hashesUpTo(index: LogIndex): Uint8Array {
    return this.hashHistory.upTo(index);
  }

  rehash(): StateRehash {
    this.assertBetweenEntries();
    return new KvRehash(this.state);
  }

  snapshot(): SnapshotSource {
    this.assertBetweenEntries();
    keepSnapshotShapes();
    return new KvSnapshotSource(this.state);
  }

  private assertBetweenEntries(): void {
    assert(this.entry === null, 'the shard is read while an entry is partly applied');
  }

  discardState(): void {
    this.dropWork(this.state);
    this.state.databases.clear();
  }

  loader(): SnapshotLoader {
    const install = (state: ShardState): void => {
      this.loading = null;
      this.replaceState(state);
      state.feed = this.feed;
      this.feed.restartAt(0, 0, state.lastVersion);
      this.setEviction(this.policy, this.evictionSeed);
      this.hashHistory.clear();
    };
    return (this.loading = new KvSnapshotLoader(this.versions, install, this.state.cold, this.state.limits));
  }

  /** Checks the whole entry, then advances the shard's time. Returns false, and changes nothing, when it is malformed. */
  private readFrame(data: Uint8Array): boolean {
    const { frame, state } = this;
    frame.reset(data);
    try {
      if (frame.u8() !== ENTRY_VERSION) return false;
      let timestampMs = frame.u64();
      for (let left = frame.u32(); left > 0; left--) frame.skip(frame.u32());
      const offset = readWallOffset(frame, timestampMs);
      // The entry of `shard recover` has the cluster's time, because its node may not have applied the entries that have
      // the offset. Taking that time as it is would shorten the life of every key by the lag.
      if (hasWallOffset(state.wallOffset) && hasCommand(data, Op.recovered))
        timestampMs = state.wallOffset.isEstimated ? state.timestampMs : timestampMs - state.wallOffset.lagMs;
      else state.wallOffset = offset;
      const aheadOfWallMs = aheadOfWallMsOf(state.wallOffset);
      this.writes.context.entry.aheadOfWallMs = aheadOfWallMs;
      this.readDebt.onTime(Math.max(0, timestampMs - state.timestampMs));
      state.beginEntry(timestampMs);
      state.clock.followBack(toWallMs(state.timestampMs, aheadOfWallMs));
      return true;
    } catch (error) {
      if (error instanceof ShortBytesError) return false;
      throw error;
    }
  }
}

function isForClient(op: number): boolean {
  return op < Op.reap || op === Op.decide || op === Op.finish;
}

function hasOnlyMarks(data: Uint8Array, count: number): boolean {
  for (let at = ENTRY_HEADER_BYTES, left = count; left > 0; left--, at += LENGTH_BYTES + readU32(data, at))
    if (data[at + LENGTH_BYTES] !== Op.mark) return false;
  return true;
}

/**
 * Reports the error `malformed` for each command that the entry claims to contain, but for no more commands than could
 * fit in the entry.
 */
function replyMalformed(data: Uint8Array, results: EntryResults): void {
  if (data.length < ENTRY_HEADER_BYTES) return;
  const countMax = Math.floor((data.length - ENTRY_HEADER_BYTES) / LENGTH_BYTES);
  const count = Math.min(readU32(data, ENTRY_HEADER_BYTES - 4), countMax);
  const result = Uint8Array.of(Tag.error, KvError.malformed);
  for (let position = 0; position < count; position++) results.onResult(position, result, 0, result.length);
}
