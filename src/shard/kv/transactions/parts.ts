/**
 * The ops that a shard runs in a cross-shard transaction (docs/design/transactions.md#across-shards). See
 * shard/protocol/transaction-encoding.ts for their encoding and results.
 *
 * A part is the share of a transaction that one shard runs. A prepared part runs twice: `prepare` runs it and rolls it
 * back, and it runs again once the transaction commits. Invariant: the second run does exactly what the first run did.
 * The part's keys stay locked in between, and both runs get the same time and random numbers. The second run must not
 * fail, so it ignores limits such as the memory budget. If a limit affects the first run, the two runs could differ, so
 * `prepare` rejects the part.
 */
import {
  ALL_SLOTS,
  ByteReader,
  ByteWriter,
  EMPTY_BYTES,
  HIGHEST_WORK_LIMITS,
  type WorkLimits,
} from '../../../foundation/base/index.js';
import { WrongShardError, type CommandContext } from '../commands/command-context.js';
import type { KeyGuard } from '../commands/context-scopes.js';
import { beginNested, checkManyKeys, readCall, runCommand } from '../commands/registry.js';
import {
  ConnectionTag,
  databaseOf,
  expectEnd,
  hasRequestFields,
  HeaderFlag,
  isBatch,
  isCall,
  isClientWrite,
  isNoTouch,
  isScript,
  isTransaction,
  isWriteOp,
  KvError,
  malformed,
  Op,
  PartFlag,
  putArray,
  putBytes,
  putError,
  putInt,
  putOk,
  readFlag,
  readOp,
  readPartHead,
  readShards,
  readTransactionId,
  Rejection,
  REPLY_TOO_LARGE,
  SessionFieldsSlot,
  STREAM_HANDLE_BYTES,
  Tag,
} from '../../protocol/index.js';
import { runTransaction, type TransactionMode } from './transaction.js';
import type { ResultStreamer } from '../result-streamer.js';
import { runEval, type ScriptRunner } from '../scripts/script-runner.js';
import { isFinal } from '../sessions/connection-sessions.js';
import type { Session } from '../sessions/session.js';
import { RequestClock } from '../state/request-clock.js';
import type { ShardState } from '../state/shard-state.js';
import { transactionKeyOf, type PartMoment, type PreparedPart } from '../state/shard-transactions.js';
import { NESTED_COMMAND_STEPS, stepsForBytes, type Pausable } from '../../compute/index.js';
import { runWithRemoteKeys } from './remote-keys.js';
import { CommittedKeys, LockCollector, ReadCollector, TOO_LARGE_ACROSS_SHARDS } from './key-guards.js';
import { LOCK_CONFLICT, type LockSet } from '../lock-table.js';
import { forEachPiece } from '../long-values.js';

// These limits affect command results, so changing them requires a new cluster version.
const PART_BYTES_MAX = 64 * 1024 * 1024;
export const PREPARED_BYTES_MAX = 2 * PART_BYTES_MAX;
export const PREPARED_MAX = 16_384;
export const COMMITS_MAX = 65_536;
const BATCH_STEPS_MAX = 10_000_000;
const BATCH_REPLY_BYTES_MAX = 1024 * 1024;
/** A reply up to this size is stored even if the memory for long replies is full. */
const SHORT_REPLY_BYTES = 32;
/**
 * The budget for a part's second run. Both runs cost about the same, and this is twice the highest budget that the
 * first run can have had, so the second run won't exhaust it.
 */
const SECOND_RUN: WorkLimits = {
  requestStepsMax: 2 * HIGHEST_WORK_LIMITS.requestStepsMax,
  stepsPerElement: 2 * HIGHEST_WORK_LIMITS.stepsPerElement,
  requestMemoryBytesMax: 2 * HIGHEST_WORK_LIMITS.requestMemoryBytesMax - 1,
};

const FULL = new Rejection(KvError.transactionsFull);
const READ_ONLY = new Rejection(KvError.readOnly);

/** Runs the ops of one `RequestRunner`. */
export class PartRunner {
  /** The `PartFlag`s of the running part. */
  private flags = 0;
  /** A further limit on the running part's result. */
  private replyBytesMax = Infinity;
  private isInBatch = false;
  /** Set if the running part's commands may return streams. */
  private streams: ResultStreamer | null = null;

  constructor(
    private readonly c: CommandContext,
    private readonly state: ShardState,
    private readonly scripts: ScriptRunner | null,
  ) {}

  *prepare(isInBatch: boolean): Pausable<void> {
    this.setLimits(isInBatch);
    const { c, state } = this;
    const { reader } = c;
    const { transactions } = state;
    const { id, flags, mapVersion } = readPartHead(reader);
    const primary = reader.u32();
    const part = reader.buffer.subarray(reader.position, reader.end);
    const earlier = this.earlierPart(transactionKeyOf(id), flags);
    const isRead = (flags & PartFlag.read) !== 0;
    if (part.length > PART_BYTES_MAX) throw TOO_LARGE_ACROSS_SHARDS;
    if (transactions.preparedBytes + part.length > PREPARED_BYTES_MAX) throw FULL;
    if (earlier === null && transactions.prepared.size >= PREPARED_MAX) throw FULL;
    state.work.charge(2 * stepsForBytes(part.length));
    state.work.makeRepeatable();

    const moment = this.firstRunMoment(earlier);
    const keys = new LockCollector(state, isRead, earlier);
    const { charge, lastVersion } = state;
    const savepoint = state.savepoint();
    const hasRun = yield* this.runAt(moment, keys, flags);
    const hasChanges = state.lastVersion !== lastVersion || state.messages.length > 0;
    const reservedBytes = Math.max(0, state.charge - charge);
    yield* state.rollBack(savepoint);
    if (!hasRun) return;
    const prepared = {
      id,
      mapVersion,
      primary,
      isRead,
      isWholeShard: keys.isWholeShard,
      ...moment,
      reservedBytes,
      locks: [...keys.locks],
      keyNames: keys.keyNames,
      part: hasChanges ? part : EMPTY_BYTES,
    };
    yield* transactions.prepare(prepared, state.work);
  }

  *decide(isInBatch: boolean): Pausable<void> {
    this.setLimits(isInBatch);
    const { c, state } = this;
    const { reader, out } = c;
    const { transactions } = state;
    const { id, flags, mapVersion } = readPartHead(reader);
    const participants = readShards(reader);
    const key = transactionKeyOf(id);
    const earlier = this.earlierPart(key, flags);
    if (transactions.isCommitted(id)) throw malformed('a second decision');
    // If the transaction held locks here and no longer does, a `finish` has released them and aborted the transaction.
    const hasLostLocks = earlier === null && (flags & PartFlag.holdsLocks) !== 0;
    if (id.sequence <= transactions.floor || hasLostLocks) return putInt(out, transactions.floor);
    if (transactions.commits.size >= COMMITS_MAX) throw FULL;
    if ((flags & PartFlag.replies) !== 0) {
      const isOfClients = (flags & PartFlag.ofClients) !== 0;
      if (!(yield* isOfClients ? this.storeClientReplies() : this.storeConnectionReplies())) return;
    }

    if (reader.remaining > 0) {
      const keys = new LockCollector(state, (flags & PartFlag.read) !== 0, earlier);
      const savepoint = state.savepoint();
      if (!(yield* this.runAt(this.firstRunMoment(earlier), keys, flags)))
        return yield* state.rollBack(savepoint);
    } else {
      if (earlier !== null) yield* this.runAgain(earlier);
      putArray(out, 0);
    }
    transactions.release(key);
    if (participants.length > 0) transactions.commit({ id, mapVersion, participants });
  }

  /** Stores the replies at the end of a `decide`. If any of them is rejected, stores none, and returns false. */
  private *storeConnectionReplies(): Pausable<boolean> {
    const { reader, out } = this.c;
    const { connections, work } = this.state;
    const replies: { tag: ConnectionTag; result: Uint8Array }[] = [];
    while (reader.remaining > 0)
      replies.push({ tag: new ConnectionTag().read(reader), result: reader.view(reader.u32()) });
    for (const { tag, result } of replies) {
      // The `decide` itself is in its node's session, which would take a session's errors for its own.
      let error = connections.check(tag);
      if (error === KvError.sessionsFull) error = KvError.notStored;
      else if (error === null && connections.hasStoredReply(tag)) error = KvError.fenced;
      else if (error === null && !connections.hasRoom(tag, result.length > SHORT_REPLY_BYTES))
        error = KvError.notStored;
      if (error === null) continue;
      putError(out, error);
      return false;
    }
    for (const { tag, result } of replies) {
      const w = new ByteWriter(result.length + SHORT_REPLY_BYTES);
      yield* forEachPiece(work, 0, result.length, (from, to) => w.bytes(result, from, to));
      connections.storeReply(tag, w, 0, ALL_SLOTS, true);
    }
    return true;
  }

  /** Like `storeConnectionReplies`, for gRPC clients. A rejection is wrapped, because the `decide` has a session of its own. */
  private *storeClientReplies(): Pausable<boolean> {
    const { reader, out } = this.c;
    const { sessions, work } = this.state;
    const replies = new Map<string, { session: Session; sequence: number; result: Uint8Array }>();
    const rejection = new ByteWriter(0);
    while (reader.remaining > 0) {
      const fields = new SessionFieldsSlot().read(reader);
      const result = reader.view(reader.u32());
      const key = `${fields.session} ${fields.sequence}`;
      if (replies.has(key)) throw malformed('two replies to one write');
      const session = sessions.check(fields, rejection, false, result.length > SHORT_REPLY_BYTES);
      if (session === null) {
        out.u8(Tag.bytes);
        out.u32(rejection.length);
        yield* forEachPiece(work, 0, rejection.length, (from, to) => out.bytes(rejection.buffer, from, to));
        return false;
      }
      replies.set(key, { session, sequence: fields.sequence, result });
    }
    for (const { session, sequence, result } of replies.values()) {
      if (!isFinal(result, 0, result.length, false)) continue;
      const w = new ByteWriter(result.length);
      yield* forEachPiece(work, 0, result.length, (from, to) => w.bytes(result, from, to));
      sessions.store(session, sequence, w.buffer, 0, w.length, true);
    }
    return true;
  }

  *finish(): Pausable<void> {
    const { reader, out } = this.c;
    const [id, isCommitted] = [readTransactionId(reader), readFlag(reader)];
    expectEnd(reader);
    const prepared = this.state.transactions.release(transactionKeyOf(id));
    if (prepared !== undefined && isCommitted) yield* this.runAgain(prepared);
    putOk(out);
  }

  resolve(): void {
    const { reader, out } = this.c;
    const { transactions } = this.state;
    const id = readTransactionId(reader);
    expectEnd(reader);
    const isCommitted = transactions.isCommitted(id);
    if (!isCommitted) transactions.raiseFloor(id.sequence);
    putInt(out, isCommitted ? 1 : 0);
  }

  forget(): void {
    const { reader, out } = this.c;
    const keys: string[] = [];
    while (reader.remaining > 0) keys.push(transactionKeyOf(readTransactionId(reader)));
    for (const key of keys) this.state.transactions.forget(key);
    putOk(out);
  }

  /** Runs a part of a read-only transaction without taking locks. See `beginReadPart`. */
  *read(isInBatch: boolean, mayStream: boolean): Pausable<void> {
    this.setLimits(isInBatch);
    const { c, state } = this;
    const { out } = c;
    const mark = out.length;
    const keys = new ReadCollector(state);
    const shardCount = mayStream ? Math.max(1, c.reader.u16()) : 0;
    const streams = (this.streams = mayStream ? (c.local?.streams ?? null) : null);
    if (streams !== null) {
      streams.shardCount = shardCount;
      streams.wholeEnd = mark + Math.floor(state.limits.replyBytesMax / shardCount);
    }
    this.flags = PartFlag.read;
    c.part.guard = keys;
    try {
      putArray(out, 2);
      if (!(yield* this.runPart(c, mark))) return streams?.discard();
    } finally {
      c.part.guard = null;
    }
    const stamp = new ByteWriter(32 + 4 * keys.locks.size);
    stamp.u64(state.lastVersion);
    // While an expired key is waiting to be removed (reaped), `nextDueMs` is in the past, and doesn't say when the next
    // key expires. For a read of the whole shard, `validate` may then miss that next expiry until a key is reaped.
    const dueMs = keys.isWholeShard ? state.databases.nextDueMs : Infinity;
    stamp.u64(Math.min(keys.untilMs, dueMs > state.timestampMs ? dueMs : Infinity));
    stamp.u8(keys.isWholeShard ? 1 : 0);
    for (const lock of keys.locks) stamp.u32(lock);
    putBytes(out, stamp.view());
    const handles = streams?.handles ?? [];
    for (const { at } of handles) out.bytes(out.buffer, at, at + STREAM_HANDLE_BYTES);
    out.putU32(mark + 1, 2 + handles.length);
  }

  /**
   * Checks a `ReadStamp`. The result is 1 if repeating the read at any time since would have given the same result, and
   * 0 otherwise.
   */
  validate(): void {
    const { c, state } = this;
    const stamp = readStamp(c.reader);
    if (state.transactions.locks.blocks(stamp)) throw LOCK_CONFLICT;
    // The part was read at a replica that had applied more. Waiting only saves repeating the read. A stamp from a
    // replica that had applied less is harmless, because the check then looks further back.
    if (stamp.version > state.lastVersion) c.local?.state.deferAtFollower();
    const hasExpired = stamp.untilMs <= Math.max(c.request.nowMs, state.timestampMs);
    const hasChanged = stamp.isWholeShard
      ? stamp.version !== state.lastVersion
      : state.feed.mayHaveChanged(stamp.version, stamp.locks);
    putInt(c.out, hasExpired || hasChanged ? 0 : 1);
  }

  /**
   * A batch gets no more than any of its requests would get alone, so none can use another's budget. The limits are low,
   * so that a heavy request is soon separated from the others.
   */
  private setLimits(isInBatch: boolean): void {
    this.replyBytesMax = isInBatch ? BATCH_REPLY_BYTES_MAX : Infinity;
    this.isInBatch = isInBatch;
    this.streams = null;
    if (!isInBatch) return;
    const { work } = this.state;
    const { sliceStepsLeft } = work;
    work.reset(Math.min(work.stepsLeft, BATCH_STEPS_MAX), work.memoryBytesMax);
    work.beginSlice(sliceStepsLeft);
  }

  /** All rounds of a transaction see the keys as of the first round's time, but each round takes new ticks. */
  private firstRunMoment(earlier: PreparedPart | null): PartMoment {
    const { c, state } = this;
    return {
      timeMs: earlier?.timeMs ?? state.timestampMs,
      aheadOfWallMs: earlier?.aheadOfWallMs ?? c.entry.aheadOfWallMs,
      clockUs: state.clock.lastUs,
      salt: c.request.salt,
    };
  }

  /**
   * The part that the transaction has already prepared in this shard, or null. A shard without slots is about to be
   * retired, so it rejects new transactions.
   */
  private earlierPart(key: string, flags: number): PreparedPart | null {
    const earlier = this.state.transactions.prepared.get(key) ?? null;
    if (earlier === null && !this.state.ownsAnySlot) throw new WrongShardError();
    if (earlier?.isRead === ((flags & PartFlag.read) === 0)) throw malformed('a read that becomes a write');
    return earlier;
  }

  /** Applies a committed part. Its results are discarded, because the client gets the results of the first run. */
  private *runAgain(prepared: PreparedPart): Pausable<void> {
    if (prepared.part.length === 0) return;
    const { c, state } = this;
    const { out } = c;
    const { work } = state;
    const { length: mark } = out;
    const { sliceStepsLeft } = work;
    work.reset(SECOND_RUN.requestStepsMax, SECOND_RUN.requestMemoryBytesMax, SECOND_RUN.stepsPerElement);
    work.beginSlice(sliceStepsLeft);
    work.makeRepeatable();
    this.setLimits(false);
    c.reader.reset(prepared.part);
    // The first run may have had the higher limits on its results.
    c.request.isSliced = true;
    c.setIgnoresLimits(true);
    // The part never changes, so the table can borrow its large values, as it does from an entry.
    const { entryData } = state;
    state.entryData = prepared.part;
    try {
      state.savepoint();
      yield* this.runAt(prepared, new CommittedKeys(c, prepared), 0);
    } finally {
      c.setIgnoresLimits(false);
      state.entryData = entryData;
    }
    out.length = mark;
  }

  /**
   * Runs the part at the reader's position as of `moment`. The shard's real time is restored whenever the run pauses.
   */
  private *runAt(moment: PartMoment, guard: KeyGuard, flags: number): Pausable<boolean> {
    const { c, state } = this;
    const { timestampMs } = state;
    const { nowMs, salt } = c.request;
    const { aheadOfWallMs } = c.entry;
    const clock = new RequestClock(moment.clockUs);
    this.flags = flags;
    c.part.guard = guard;
    c.request.nowMs = moment.timeMs;
    c.entry.aheadOfWallMs = moment.aheadOfWallMs;
    c.request.ownClock = clock;
    c.request.salt = moment.salt;
    try {
      for (const rest = this.runPart(c); ; yield) {
        state.timestampMs = moment.timeMs;
        state.isSecondRun = guard instanceof CommittedKeys;
        const { done, value } = rest.next();
        state.timestampMs = timestampMs;
        state.isSecondRun = false;
        if (done === true) return value;
      }
    } finally {
      state.timestampMs = timestampMs;
      state.isSecondRun = false;
      c.part.guard = null;
      c.request.nowMs = nowMs;
      c.entry.aheadOfWallMs = aheadOfWallMs;
      c.request.ownClock = null;
      c.request.salt = salt;
      state.clock.advanceTo(clock.lastUs);
    }
  }

  /**
   * Returns false if a request failed. That request's result then replaces all output from `mark` onward, and the
   * caller must roll back.
   */
  private *runPart(c: CommandContext, mark = c.out.length): Pausable<boolean> {
    const { out, state } = c;
    const requests = new ByteReader(c.reader.buffer, c.reader.position, c.reader.end);
    putArray(out, 0);
    const firstAt = out.length;
    let count = 0;
    for (; requests.remaining > 0; count++) {
      const length = requests.u32();
      requests.skip(length);
      const start = requests.position - length;
      const resultAt = out.length;
      this.checkResultBytes(c, resultAt - firstAt);
      state.work.charge(NESTED_COMMAND_STEPS + stepsForBytes(length));
      c.reader.reset(requests.buffer, start, requests.position);
      // A request with keys in several shards runs on a scratch state, which has its own context (remote-keys.ts). Even
      // a read may write there, because the other shards' keys have to be copied in first.
      c.request.isWrite = c !== this.c || (this.flags & PartFlag.read) === 0;
      yield* this.runRequest(c);
      c.out = out;
      const tag = out.buffer[resultAt];
      if (tag === Tag.error || (tag === Tag.nil && isTransaction(requests.buffer[start] as number))) {
        out.buffer.copyWithin(mark, resultAt, out.length);
        out.length -= resultAt - mark;
        return false;
      }
      if (out.length - firstAt > this.replyBytesMax) throw REPLY_TOO_LARGE;
      if (state.work.shouldPause) yield;
    }
    if (count > 1) this.checkResultBytes(c, out.length - firstAt);
    out.putU32(firstAt - 4, count);
    return true;
  }

  private checkResultBytes(c: CommandContext, bytes: number): void {
    if (bytes > c.replyBytesMax && this.streams?.mayReturnPart(bytes) !== true) throw REPLY_TOO_LARGE;
  }

  /** Runs the request at the reader's position. It may write only if `c.request.isWrite` is set. */
  private *runRequest(c: CommandContext): Pausable<void> {
    const { reader, state } = c;
    const { buffer, position: start, end } = reader;
    const op = readOp(reader);
    const isWrite = isWriteOp(op);
    if (hasRequestFields(buffer, start, op === Op.withRemoteKeys ? HeaderFlag.batch : 0))
      throw malformed('flags in a part');
    if (isWrite && !c.request.isWrite) throw malformed('a write in a transaction of reads');
    if (state.readOnly.isOn && !c.part.ignoresLimits && isClientWrite(buffer, start, end)) throw READ_ONLY;
    c.request.isNoTouch = isNoTouch(buffer, start);
    beginNested(c, databaseOf(buffer, start), isWrite);
    c.resetRandom();
    const streams = isCall(op) || isTransaction(op) ? (this.streams?.begin(c.out) ?? null) : null;
    c.request.streams = streams;
    if (isCall(op)) {
      if ((this.flags & PartFlag.drains) !== 0) c.beginDraining();
      state.isDraining = (this.flags & PartFlag.drains) !== 0;
      state.work.onArguments(reader.remaining);
      const command = readCall(reader, op, c.decodedArgs);
      if ((this.flags & PartFlag.locksOnly) !== 0) {
        if (command !== undefined && command.clusterVersion <= state.clusterVersion)
          yield* checkManyKeys(c, command, c.decodedArgs);
        if (command?.readsOtherKeys?.(c.decodedArgs) === true) c.checkWholeShard();
        return putOk(c.out);
      }
      const rest = runCommand(c, command, c.decodedArgs);
      if (rest !== undefined) yield* rest;
    } else if (isTransaction(op)) yield* runTransaction(c, !isWrite, this.scripts, this.modeIn(c));
    else if (isScript(op)) yield* runEval(c, !isWrite, this.scripts, null);
    else if ((op === Op.withRemoteKeys || op === Op.readWithRemoteKeys) && c === this.c)
      yield* runWithRemoteKeys(c, this.state, isBatch(buffer, start), {
        part: (inner) => this.runPart(inner),
        request: (inner) => this.runRequest(inner),
      });
    else throw malformed(`op ${op} in a part`);
    c.closeCollections();
    if (streams?.isNeeded === true) yield* streams.finish(state.work);
  }

  /** A transaction with remote keys isn't divided, so nobody takes its result apart. */
  private modeIn(c: CommandContext): TransactionMode {
    if ((this.flags & PartFlag.locksOnly) !== 0) return 'locks';
    if (this.isInBatch) return 'batch';
    return c === this.c ? 'piece' : 'alone';
  }
}

/**
 * Lets `validate` check later whether a read that took no locks is still current. Holds the read's keys and the state
 * that it saw.
 */
export interface ReadStamp extends LockSet {
  readonly version: number;
  /** When the first of its keys expires. */
  readonly untilMs: number;
}

/** @throws ShortBytesError */
export function readStamp(reader: ByteReader): ReadStamp {
  const [version, untilMs, isWholeShard] = [reader.u64(), reader.u64(), readFlag(reader)];
  const locks: number[] = [];
  while (reader.remaining > 0) locks.push(reader.u32());
  return { version, untilMs, isWholeShard, locks, isRead: true };
}
