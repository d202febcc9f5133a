/**
 * One shard's state machine. `apply` is a pure and total function of (state, entry): it asks no clock and no random
 * numbers, and no bytes make it throw. A command that it can't read gets the result `malformed`, and changes nothing.
 *
 * One exception: a `raiseVersion` command, or a snapshot, of a cluster version that this build doesn't know throws
 * `UnknownVersionError`, and the node stops.
 *
 * `valueBytesMax` is the only option that `apply` depends on without it being part of the state. It must be the same on
 * every replica, for ever, because a log is applied again after a restart.
 */
import {
  assert,
  ByteReader,
  ByteWriter,
  ENTRY_HEADER_BYTES,
  ENTRY_VERSION,
  KNOWN_VERSIONS,
  readU32,
  SESSIONS_SINCE,
  ShortBytesError,
  TRANSACTIONS_SINCE,
  type LogIndex,
  type Term,
  type VersionRange,
} from '../base/index.js';
import type {
  EntryResults,
  SnapshotLoader,
  SnapshotSource,
  StateMachine,
  StateRehash,
} from '../ports/index.js';
import type { ColdTier, ColdTierDeps } from './cold/cold-tier.js';
import type { Budget } from './eviction/budget.js';
import { databaseOf, isNewOp, isWriteOp } from './encoding/command-encoding.js';
import { Digest } from './table/digest.js';
import { createEvictor, type EvictionPolicy, type Evictor } from './eviction/evictor.js';
import type { FeedLimits } from './feed/feed-window.js';
import { ChangeFeed } from './feed/feed.js';
import type { Item } from './table/item.js';
import { hashState } from './state/state-hash.js';
import { hashText, StateHashHistory } from './state/state-hash-history.js';
import type { ValueLengths } from './commands/growth.js';
import { readOp } from './commands/operands.js';
import { encodeDemote, encodeEvict, encodeReap } from './commands/internal-commands.js';
import { KvRehash } from './state/rehash.js';
import { KvError, putError, putFailed } from './encoding/result.js';
import { CommandContext, WORK_BYTES_MAX, WrongShardError } from './commands/command-context.js';
import { COMMAND_HEADER_BYTES, hasSession } from './encoding/session-fields.js';
import { KvSnapshotLoader, KvSnapshotSource } from './state/snapshot.js';
import type { DatabaseFigures, Databases } from './state/databases.js';
import type { ReadOnlyMode } from './state/read-only.js';
import { isClientWrite } from './encoding/transaction-encoding.js';
import { ShardState } from './state/shard-state.js';
import type { ScriptRunner } from './scripts/script-runner.js';
import type { ItemRef } from './table/table.js';
import { beginVersioned, finishVersioned, wantsVersion } from './commands/with-version.js';
import { makeExpiriesRelative } from './encoding/relative-expiry.js';
import { runCommand } from './commands/run-command.js';
import { encodeRuleCommand } from './rules/rule-commands.js';
import type { Rule } from './rules/rule.js';
import type { ShardRules } from './rules/shard-rules.js';
import type { KeySampler } from './usage/key-sampler.js';

export interface KvOptions {
  /** A safe, non-negative integer. Replicated state: drawn when the shard is created, equal on every replica. */
  readonly hashSeed: number;
  readonly valueBytesMax: number;
  readonly firstSlot: number;
  /** Inclusive. */
  readonly lastSlot: number;
  /** Replicated state: the cluster version at which the shard's log begins. Default: the newest known. */
  readonly initialClusterVersion?: number;
  /** Cluster versions that this build knows. Only tests set it. */
  readonly versions?: VersionRange;
  /** How much of the change feed is kept; not part of the state. Default: `DEFAULT_FEED`. */
  readonly feed?: FeedLimits;
  /** Runs scripts, on all replicas alike. Every node has it; tests without scripts need none. */
  readonly scripts?: ScriptRunner;
  /** Where cold items are kept; not part of the state. Default: in memory. */
  readonly cold?: ColdTierDeps;
}

export const DEFAULT_FEED: FeedLimits = { bytesMax: 1024 * 1024, eventsMax: 32_768 };

/** Counts for metrics. `items` are those of both tiers; `bytes` and `coldBytes` are those of keys and values in each. */
export type KvFigures = Readonly<
  Record<'items' | 'bytes' | 'coldItems' | 'coldBytes' | 'sessions' | 'sessionDuplicates', number>
>;

export interface Kv extends StateMachine, ValueLengths {
  figures(): KvFigures;
  /** Figures of each database that has items. */
  databaseFigures(): readonly DatabaseFigures[];
  /** Items in memory, of all databases, including expired ones that are not reaped yet. */
  readonly itemCount: number;
  /** Bytes of their keys and values. */
  readonly bytes: number;
  /** Hash seed and slots come from the options, or from the last snapshot that was loaded. */
  readonly hashSeed: number;
  readonly firstSlot: number;
  readonly lastSlot: number;
  /** Grows with every mutation. */
  readonly lastVersion: number;
  /** The cluster version that the shard's log has reached. */
  readonly clusterVersion: number;

  /**
   * Runs the read command `bytes[start, end)` against the applied state and appends its result to `out`. Returns
   * 'needs_time', and writes nothing, when the command reads an item that is live at the applied timestamp but expired at
   * `nowMs` (the leader's log clock). The caller then has an entry applied whose timestamp is at least `nowMs`, and
   * repeats the read.
   */
  read(bytes: Uint8Array, start: number, end: number, nowMs: number, out: ByteWriter): 'done' | 'needs_time';
  /**
   * Runs the read at the time `stampMs`: for a read that comes right before an entry with that timestamp. Always
   * writes a result.
   */
  readAt(bytes: Uint8Array, start: number, end: number, stampMs: number, out: ByteWriter): void;
  /** At most `countMax` items that are expired at `nowMs`, for a `reap` command. Returns the same ones until they are reaped. */
  dueForReap(nowMs: number, countMax: number): readonly ItemRef[];
  /**
   * Writes one `reap` command for those items; returns their number (with 0 nothing is written). The entry's timestamp
   * must be `nowMs` or later.
   */
  encodeReap(nowMs: number, countMax: number, out: ByteWriter): number;
  /** A lower bound of when the next item expires (ms, log time); Infinity when no item has an expiry. */
  nextDueMs(): number;

  /** The state machine itself, as the part that write admission uses to keep the shard within its budget. */
  readonly memory: Kv;
  /** Memory of the table and the evictor. */
  readonly memoryBytes: number;
  /** The part of `memoryBytes` that is garbage, but still needed by a snapshot or a verification that is being read. */
  readonly pinnedBytes: number;
  /** The sum of the items' charges. */
  readonly charge: number;
  readonly budget: Budget;
  readonly rules: ShardRules;
  readonly readOnly: ReadOnlyMode;
  /** See `encodeRuleCommand` in rules/rule-commands.ts. */
  encodeRuleCommand(rule: Rule, out: ByteWriter): boolean;
  /** Chooses the items to evict; null without a budget, or if neither the policy nor a rule lets any go. */
  readonly evictor: Evictor | null;
  /** Writes the command that frees the memory of items which the evictor has chosen. */
  encodeEviction(items: readonly ItemRef[], out: ByteWriter): void;
  /** Null unless the shard may have cold items. */
  readonly coldTier: ColdTier | null;
  /** Whether the key of database 0 is on disk. It doesn't count as a use. */
  isCold(key: Uint8Array): boolean;
  /** Not part of the state. Replaces the evictor, and with it all access statistics. `seed` is for its random choices. */
  setEviction(policy: EvictionPolicy, seed: number): void;
  /**
   * `stateHash` after the entry of this index. The last 1,000 are kept; null for any other. An entry with a `mark`
   * always has one.
   */
  hashAt(index: LogIndex): string | null;
  /** All hashes kept up to this index, in the encoding of state-hash-history.ts. */
  hashesUpTo(index: LogIndex): Uint8Array;
  /** Begins to hash the present items again. */
  rehash(): StateRehash;
  /**
   * How far the shard's time is ahead of the wall clock, in milliseconds; 0 while they agree. Not part of the state:
   * `expireTime` subtracts it, to answer by the wall clock.
   */
  aheadOfWallMs: number;
  /** Replaces absolute expiries in an entry that is about to be proposed by relative ones (relative-expiry.ts). */
  makeExpiriesRelative(entry: Uint8Array, wallMs: number): void;
  /** The shard's changes, for readers. After a snapshot was loaded the caller must set its position (`restartAt`). */
  readonly feed: ChangeFeed;
  /**
   * Finds the item that an event of the feed wrote, unless a later change replaced it. Fills `into`, which is valid until
   * the state changes.
   */
  itemOf(hash: number, version: number, into: Item): boolean;
  /** Visits the items of one page of one database (`Databases.sweep`). */
  sweep(cursor: number, into: Item, visit: () => void): number;
  /** Not part of the state. A snapshot that is loaded removes the sampler. */
  setSampler(sampler: KeySampler | null): void;
  /** Compacts the table by at most `itemsMax` items, to give memory back; false when there was nothing to do. */
  maintain(itemsMax: number): boolean;
  /**
   * Empties the table and ends its frozen views. This is needed because all tables share their memory. A snapshot that is
   * being read then reports that it is incomplete.
   */
  close(): void;
  /** `maintain` has begun to compact this table, and has not finished. */
  readonly isCompacting: boolean;
}

export function createKv(options: KvOptions): Kv {
  return new ShardKv(options);
}

/** A larger result buffer is replaced after the entry. */
const OUT_BYTES_KEPT_MAX = 1024 * 1024;
/** Each command in an entry follows its u32 length. */
const LENGTH_BYTES = 4;

class ShardKv implements Kv {
  private state: ShardState;
  private readonly context: CommandContext;
  /** Results of `apply`; `read` writes to its caller's buffer. */
  private applyOut = new ByteWriter(4096);
  private readonly frame = new ByteReader(new Uint8Array(0));
  private readonly digest = new Digest();
  private policy: EvictionPolicy = 'none';
  private evictionSeed = 0;
  private readonly hashHistory = new StateHashHistory();
  readonly feed: ChangeFeed;
  /** What a loaded snapshot replaced, while frozen views of it are still being read. */
  private replaced: Databases[] = [];

  constructor(options: KvOptions) {
    const { hashSeed, firstSlot, lastSlot, valueBytesMax, versions = KNOWN_VERSIONS } = options;
    const { initialClusterVersion = versions.max } = options;
    assert(Number.isSafeInteger(hashSeed) && hashSeed >= 0, `hash seed ${hashSeed}`);
    this.feed = new ChangeFeed(options.feed ?? DEFAULT_FEED);
    this.state = new ShardState({ hashSeed, firstSlot, lastSlot }, options.cold);
    this.state.clusterVersion = initialClusterVersion;
    this.state.feed = this.feed;
    this.context = new CommandContext(this.state, valueBytesMax, versions, options.scripts ?? null);
  }

  get itemCount(): number {
    return this.state.databases.itemsInMemory;
  }

  get bytes(): number {
    return this.state.databases.contentBytes - this.state.databases.coldBytes;
  }

  get hashSeed(): number {
    return this.state.seed.hashSeed;
  }

  get firstSlot(): number {
    return this.state.seed.firstSlot;
  }

  get lastSlot(): number {
    return this.state.seed.lastSlot;
  }

  get lastVersion(): number {
    return this.state.lastVersion;
  }

  get clusterVersion(): number {
    return this.state.clusterVersion;
  }

  get aheadOfWallMs(): number {
    return this.context.aheadOfWallMs;
  }

  set aheadOfWallMs(aheadMs: number) {
    this.context.aheadOfWallMs = aheadMs;
  }

  makeExpiriesRelative(entry: Uint8Array, wallMs: number): void {
    makeExpiriesRelative(entry, wallMs);
  }

  /** An entry without bytes (a new leader's first) changes nothing. */
  apply(index: LogIndex, term: Term, data: Uint8Array, results: EntryResults | null): void {
    this.context.index = index;
    this.feed.advance(index, term);
    if (data.length > 0) this.applyCommands(data, results);
    // The digest of a large value that was appended to is computed later: it costs a pass over the whole value.
    if (!this.state.databases.isSummed && !this.context.isMarked) return;
    this.context.isMarked = false;
    hashState(this.state, this.digest);
    this.hashHistory.record(index, this.digest.a, this.digest.b);
  }

  private applyCommands(data: Uint8Array, results: EntryResults | null): void {
    const { state } = this;
    const { budget, rules } = state;
    state.hasCaller = results !== null;
    const readable = this.readFrame(data);
    // The commands of a malformed entry don't run, but their callers still get results.
    const count = readable ? readU32(data, ENTRY_HEADER_BYTES - 4) : declaredCount(data);
    const out = this.applyOut;
    let at = ENTRY_HEADER_BYTES;
    for (let position = 0; position < count; position++) {
      out.reset();
      if (readable) {
        const start = at + LENGTH_BYTES;
        at = start + readU32(data, at);
        // A read is in the log to keep its client's order. Where no caller waits for the result it needn't run.
        const isNeeded = results !== null || start === at || isWriteOp(data[start] as number);
        if (isNeeded) this.execute(data, start, at, state.timestampMs, true, out);
      } else {
        putError(out, KvError.malformed);
      }
      if (results !== null) results.onResult(position, out.buffer, 0, out.length);
    }
    if (state.rules !== rules) this.onRules(rules);
    if (state.budget !== budget) this.onBudget();
    if (out.buffer.length > OUT_BYTES_KEPT_MAX) this.applyOut = new ByteWriter(4096);
  }

  read(bytes: Uint8Array, start: number, end: number, nowMs: number, out: ByteWriter): 'done' | 'needs_time' {
    const { state } = this;
    const mark = out.length;
    state.needsTime = false;
    state.isReading = state.hasCaller = true;
    this.execute(bytes, start, end, nowMs, false, out);
    state.isReading = false;
    if (!state.needsTime) return 'done';
    out.length = mark;
    return 'needs_time';
  }

  readAt(bytes: Uint8Array, start: number, end: number, stampMs: number, out: ByteWriter): void {
    const { state } = this;
    const appliedMs = state.timestampMs;
    state.timestampMs = Math.max(appliedMs, stampMs);
    state.isReading = state.hasCaller = true;
    this.execute(bytes, start, end, state.timestampMs, false, out);
    state.isReading = false;
    state.timestampMs = appliedMs;
  }

  dueForReap(nowMs: number, countMax: number): readonly ItemRef[] {
    return this.state.databases.due(nowMs, countMax);
  }

  encodeReap(nowMs: number, countMax: number, out: ByteWriter): number {
    const items = this.dueForReap(nowMs, countMax);
    if (items.length > 0) encodeReap(out, items);
    return items.length;
  }

  get memory(): Kv {
    return this;
  }

  get memoryBytes(): number {
    const { databases, evictor, rules } = this.state;
    return databases.memoryBytes + (evictor?.memoryBytes ?? 0) + rules.memoryBytes;
  }

  get pinnedBytes(): number {
    return this.state.databases.pinnedBytes;
  }

  get charge(): number {
    return this.state.charge;
  }

  get budget(): Budget {
    return this.state.budget;
  }

  get readOnly(): ReadOnlyMode {
    return this.state.readOnly;
  }

  get rules(): ShardRules {
    return this.state.rules;
  }

  encodeRuleCommand(rule: Rule, out: ByteWriter): boolean {
    return encodeRuleCommand(this.state, rule, out);
  }

  get evictor(): Evictor | null {
    const { evictor, rules } = this.state;
    return evictor !== null && (this.policy !== 'none' || rules.hasItemsToEvict) ? evictor : null;
  }

  encodeEviction(items: readonly ItemRef[], out: ByteWriter): void {
    if (this.policy === 'none' && this.rules.hasTier) encodeDemote(out, items);
    else encodeEvict(out, items);
  }

  get coldTier(): ColdTier | null {
    return this.state.databases.tier;
  }

  isCold(key: Uint8Array): boolean {
    const cold = this.state.databases.coldItemsOf(0);
    return cold !== null && cold.find(this.state.hash(key, 0, key.length), key, 0, key.length) !== null;
  }

  setEviction(policy: EvictionPolicy, seed: number): void {
    this.policy = policy;
    this.evictionSeed = seed;
    this.state.evictor = null;
    this.state.countsUses = policy === 'lfu';
    this.onBudget();
  }

  private onRules(former: ShardRules): void {
    if (this.policy === 'none' && former.evictionPolicy !== this.rules.evictionPolicy)
      this.setEviction(this.policy, this.evictionSeed);
  }

  /** The evictor takes memory, so it exists only while there is a budget. */
  private onBudget(): void {
    const { state } = this;
    const evictsByDefault = this.policy !== 'none';
    const policy = evictsByDefault ? this.policy : state.rules.evictionPolicy;
    const mayEvict = (item: Item): boolean =>
      state.rules.mayEvict(item, evictsByDefault) || state.rules.mayDemote(item);
    const { bytesMax, itemsMax } = state.budget;
    if (policy === 'none' || (bytesMax === 0 && itemsMax === 0)) state.evictor = null;
    else state.evictor ??= createEvictor(policy, state.databases.inMemory, this.evictionSeed, mayEvict);
  }

  figures(): KvFigures {
    const { count: sessions, duplicates: sessionDuplicates } = this.state.sessions;
    const { itemCount: items, coldItemCount: coldItems, coldBytes } = this.state.databases;
    return { items, bytes: this.bytes, coldItems, coldBytes, sessions, sessionDuplicates };
  }

  databaseFigures(): readonly DatabaseFigures[] {
    return this.state.databases.figures();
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
    return this.state.databases.findVersion(hash, version, into) >= 0;
  }

  sweep(cursor: number, into: Item, visit: () => void): number {
    return this.state.databases.sweep(cursor, into, visit);
  }

  setSampler(sampler: KeySampler | null): void {
    this.state.sampler = sampler;
  }

  valueLengthOf(database: number, bytes: Uint8Array, start: number, end: number): number {
    return this.state.valueLengthOf(database, bytes, start, end);
  }

  close(): void {
    this.state.found.release();
    this.state.databases.close();
    for (const databases of this.replaced) databases.close();
    this.replaced = [];
    this.feed.close();
  }

  /** Drops the old state; its tables live on until their frozen views are read. */
  private replaceState(state: ShardState): void {
    this.state.found.release();
    this.state.databases.clear();
    this.replaced = this.replaced.filter((databases) => databases.pinnedBytes > 0);
    this.replaced.push(this.state.databases);
    state.sessions.duplicates = this.state.sessions.duplicates;
    this.state = state;
  }

  get isCompacting(): boolean {
    return this.state.databases.isCompacting;
  }

  timestampMs(): number {
    return this.state.timestampMs;
  }

  stateHash(): string {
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
    return new KvRehash(this.state);
  }

  snapshot(): SnapshotSource {
    return new KvSnapshotSource(this.state);
  }

  discardState(): void {
    this.state.found.release();
    this.state.databases.clear();
  }

  loader(): SnapshotLoader {
    const install = (state: ShardState): void => {
      this.replaceState(state);
      state.feed = this.feed;
      this.feed.restartAt(0, 0, state.lastVersion);
      this.context.state = state;
      this.setEviction(this.policy, this.evictionSeed);
      this.hashHistory.clear();
    };
    return new KvSnapshotLoader(this.context.versions, install, this.state.cold);
  }

  /** Checks the whole entry, then advances the shard's time. Returns false, and changes nothing, when it is malformed. */
  private readFrame(data: Uint8Array): boolean {
    const { frame, state } = this;
    frame.reset(data);
    try {
      if (frame.u8() !== ENTRY_VERSION) return false;
      const timestampMs = frame.u64();
      for (let left = frame.u32(); left > 0; left--) frame.skip(frame.u32());
      if (frame.remaining !== 0) return false;
      if (timestampMs > state.timestampMs) {
        state.sessions.onTime(state.timestampMs, timestampMs);
        state.timestampMs = timestampMs;
      }
      return true;
    } catch (error) {
      if (error instanceof ShortBytesError) return false;
      throw error;
    }
  }

  /** Returns false when the write is a repetition, or is refused by its session; the result is then written. */
  private admit(commandStart: number, out: ByteWriter): boolean {
    if (this.state.clusterVersion < SESSIONS_SINCE) {
      putError(out, KvError.sessionsFull);
      return false;
    }
    const { reader } = this.context;
    const operandsAt = reader.position;
    reader.position = commandStart + COMMAND_HEADER_BYTES;
    const isAdmitted = this.state.sessions.admit(reader, this.state.timestampMs, out);
    reader.position = operandsAt;
    return isAdmitted;
  }

  /** Runs one command; one that can't be read gets the result `malformed`. */
  private execute(
    bytes: Uint8Array,
    start: number,
    end: number,
    nowMs: number,
    writesAllowed: boolean,
    out: ByteWriter,
  ): void {
    const { context } = this;
    const mark = out.length;
    context.out = out;
    context.nowMs = nowMs;
    context.workLeft = WORK_BYTES_MAX;
    try {
      const op = readOp(context.reader.reset(bytes, start, end));
      const database = databaseOf(bytes, start);
      if ((isNewOp(op) || database !== 0) && this.state.clusterVersion < TRANSACTIONS_SINCE) {
        return putError(out, KvError.notServedYet);
      }
      context.isWrite = isWriteOp(op);
      this.state.select(database, !context.isWrite);
      const inSession = writesAllowed && isWriteOp(op) && hasSession(bytes, start);
      if (inSession && !this.admit(start, out)) return;
      const isRefused = this.state.readOnly.isOn && isClientWrite(bytes, start, end);
      const versioned = !isRefused && wantsVersion(bytes, start);
      if (versioned) beginVersioned(context, op);
      if (isRefused) putError(out, KvError.readOnly);
      else runCommand(context, op, writesAllowed);
      if (versioned) finishVersioned(context, mark);
      if (inSession) this.state.sessions.keep(out.buffer, mark, out.length);
    } catch (error) {
      out.length = mark;
      if (error instanceof WrongShardError) putFailed(out, 'STALE_MAP', error.message, 0);
      else if (error instanceof ShortBytesError) putError(out, KvError.malformed);
      else throw error;
    }
  }
}

/** The number of commands that a malformed entry claims to have, limited by what its bytes could hold. */
function declaredCount(data: Uint8Array): number {
  if (data.length < ENTRY_HEADER_BYTES) return 0;
  const countMax = Math.floor((data.length - ENTRY_HEADER_BYTES) / LENGTH_BYTES);
  return Math.min(readU32(data, ENTRY_HEADER_BYTES - 4), countMax);
}
