/**
 * One shard's state machine. `apply` is a pure and total function of (state, entry): it asks no clock and no random
 * numbers, and no bytes make it throw. A command that it can't read gets the result `malformed`, and changes nothing.
 *
 * One exception: a `raiseVersion` command, or a snapshot, of a cluster version that this build doesn't know throws
 * `UnknownVersionError`, and the node stops. So it does when a cold item can't be read from its disk.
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
} from '../base/index.js';
import type { EntryResults, SnapshotLoader, SnapshotSource, StateRehash } from '../ports/index.js';
import type { Kv, KvFigures, KvOptions } from './api.js';
import type { ColdTier } from './cold/cold-tier.js';
import { mayWriteToDisk } from './cold/disk-fallback.js';
import type { Budget } from './eviction/budget.js';
import { databaseOf, isNewOp, isWriteOp } from './encoding/command-encoding.js';
import { Digest } from './table/digest.js';
import { createEvictor, type EvictionPolicy, type Evictor } from './eviction/evictor.js';
import type { FeedLimits } from './feed/feed-window.js';
import { ChangeFeed } from './feed/feed.js';
import type { Item } from './table/item.js';
import { hashState } from './state/state-hash.js';
import { hashText, StateHashHistory } from './state/state-hash-history.js';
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
import type { ItemRef } from './table/table.js';
import { beginVersioned, finishVersioned, wantsVersion } from './commands/with-version.js';
import { makeExpiriesRelative } from './encoding/relative-expiry.js';
import { runCommand } from './commands/run-command.js';
import { encodeRuleCommand } from './rules/rule-commands.js';
import type { Rule } from './rules/rule.js';
import type { ShardRules } from './rules/shard-rules.js';
import type { KeySampler } from './usage/key-sampler.js';

export const DEFAULT_FEED: FeedLimits = { bytesMax: 1024 * 1024, eventsMax: 32_768 };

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
  isApplying = false;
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
    while (this.isApplying) this.continueApply();
    this.context.index = index;
    this.feed.advance(index, term);
    if (data.length > 0) this.applyCommands(data, results);
    this.isApplying = !this.context.isMarked && this.state.databases.borrowingTable !== null;
    if (!this.isApplying) this.recordHash();
  }

  continueApply(): void {
    const { databases } = this.state;
    databases.borrowingTable?.copyBorrowedPiece();
    if (!this.isApplying || databases.borrowingTable !== null) return;
    this.isApplying = false;
    this.recordHash();
  }

  private recordHash(): void {
    // The digest of a large value that was appended to is computed later: it costs a pass over the whole value.
    if (!this.state.databases.isSummed && !this.context.isMarked) return;
    this.context.isMarked = false;
    hashState(this.state, this.digest);
    this.hashHistory.record(this.context.index, this.digest.a, this.digest.b);
  }

  private applyCommands(data: Uint8Array, results: EntryResults | null): void {
    const { state } = this;
    const { budget, rules } = state;
    state.hasCaller = results !== null;
    state.entryData = data;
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
    state.entryData = null;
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

  mayWriteToDisk(bytes: Uint8Array, start: number, end: number): boolean {
    return mayWriteToDisk(this.state, bytes, start, end);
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
    this.isApplying = false;
    this.state.found.release();
    this.state.databases.close();
    for (const databases of this.replaced) databases.close();
    this.replaced = [];
    this.feed.close();
  }

  /** Drops the old state; its tables live on until their frozen views are read. */
  private replaceState(state: ShardState): void {
    this.isApplying = false;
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
    this.isApplying = false;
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
