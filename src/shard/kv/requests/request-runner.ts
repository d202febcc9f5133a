/**
 * Runs one request, which is either a command in a log entry or a read outside the log. The runner checks the request's
 * session, gives it a work budget, pauses it at the end of each slice of work (work-budget.ts), and rolls it back if it
 * exceeds the budget.
 *
 * While a request is paused, its partial changes are in the tables, so the shard must not be read. Where it pauses has
 * no effect on its result. No input makes the runner throw. A request that can't be decoded returns `malformed` and
 * changes nothing.
 */
import {
  areTogether,
  ByteWriter,
  NodeTooSmallError,
  ShortBytesError,
  type VersionRange,
} from '../../../foundation/base/index.js';
import { KeysApartError, WrongShardError, type CommandContext } from '../commands/command-context.js';
import { readCall, runCommand } from '../commands/registry.js';
import {
  ArgumentError,
  ARRAY_HEAD_BYTES,
  COMMAND_HEADER_BYTES,
  ConnectionTag,
  databaseOf,
  expectEnd,
  hasCallSession,
  hasSession,
  hasTag,
  hasTaken,
  HeaderFlag,
  isBatch,
  isCall,
  isClientWrite,
  isNoTouch,
  isUncounted,
  isScript,
  isSliced,
  isStreamed,
  isSubjectToWorkSettings,
  isTransaction,
  isWriteOp,
  KvError,
  malformed,
  Op,
  putArray,
  putError,
  putErrorText,
  putFailed,
  putInt,
  putKeysApart,
  readOp,
  Rejection,
  routingEpochOf,
  SessionFieldsSlot,
  Tag,
} from '../../protocol/index.js';
import { ClientMemoryFullError, type ResultStreamer } from '../result-streamer.js';
import { MissingScriptError, runEval, runStoreScript, type ScriptRunner } from '../scripts/script-runner.js';
import { storeUndo } from '../sessions/call-sessions.js';
import type { Session } from '../sessions/session.js';
import type { ShardState } from '../state/shard-state.js';
import { reclaimAfterWork } from '../../store/index.js';
import {
  BudgetExceededError,
  stepsForBytes,
  type Pausable,
  type RemainingWork,
  type WorkDebt,
} from '../../compute/index.js';
import { runChanges } from './changes-command.js';
import {
  runDropOrphans,
  runReadBatch,
  runReadCopy,
  runReceive,
  runSeal,
  runSetOwnership,
} from './slot-migration-commands.js';
import {
  runAddLinks,
  runLimitLeases,
  runMark,
  runPromote,
  runRaiseVersion,
  runRecovered,
  runRemoveItems,
  runSetBudget,
  runSetCeiling,
  runSetReadOnly,
  runSetWorkLimits,
  runSkipVersions,
} from './internal-commands.js';
import {
  hasElements,
  recordPop,
  runAcknowledge,
  runRedeliver,
  runRequeue,
  Taking,
  takingOf,
  UndoPieces,
} from './pops.js';
import { runLowerWithheld, runReadWithheld, runScanForRules, runSetRules } from './rule-commands.js';
import { runRouteStatus } from './route-status.js';
import { runTransaction } from '../transactions/transaction.js';
import { NO_LINKS } from '../state/key-links.js';
import { LockConflict } from '../lock-table.js';
import { PartRunner } from '../transactions/parts.js';
import { makeRoom, needsRoom } from '../long-values.js';
import { runCloseSessions, runConnectionOp, runExpireSessions } from './connection-commands.js';

/** Storing this many bytes costs one step. */
export const STORED_BYTES_PER_STEP = 8;

/** A shorter command doesn't need the steps that its arguments would earn. */
const SHORT_COMMAND_BYTES_MAX = 4096;

/** The errors that a read in the log may get, although it would succeed as a streamed read outside the log. */
const READ_LIMITS: readonly number[] = [
  KvError.tooLarge,
  KvError.transactionTooLarge,
  KvError.tooMuchWork,
  KvError.tooMuchMemory,
  KvError.shardBusy,
];

export class RequestRunner {
  /** The number of steps until the next pause. The caller sets it, and all requests before that pause share it. */
  sliceSteps = 0;
  /**
   * A link records that a script needs keys from several slots in one shard (state/key-links.ts). This field holds the
   * links from reads, which aren't in the replicated state yet. The node proposes them with `addLinks`.
   */
  readLinks = NO_LINKS;
  /** The rest of the request; null unless it is paused. */
  private rest: Pausable<void> | null = null;
  /** Set while the paused request's result is being moved to a larger buffer. */
  private growth: Pausable<void> | null = null;
  private out: ByteWriter;
  /** Where the result begins in `out`. */
  private mark = 0;
  private debt: WorkDebt | null = null;
  /** The steps that the request started with. */
  private allowedSteps = 0;
  /** Whether the debt has lowered the request's budget. */
  private isBudgetReduced = false;
  /** The shard's latest tick when the request began. */
  private clockBeforeUs = 0;
  private isInSession = false;
  /** See `hasCallSession`. */
  private callSession: Session | null = null;
  private readonly callFields = new SessionFieldsSlot();
  /** What the request is, if it belongs to a resumable connection and its reply is stored. */
  private tagged: 'read' | 'write' | 'taking' | null = null;
  private readonly tag = new ConnectionTag();
  /** The request's bytes, if it is a pop whose stored reply says how to undo it. */
  private storedPop: Uint8Array | null = null;
  /**
   * The request's bytes, if it is a pop that may have to be recorded, so that its elements can be requeued if they
   * don't reach the client (pops.ts). Otherwise null. Pops in an SDK client's session aren't recorded.
   */
  private pop: Uint8Array | null = null;
  /** The index of the key argument, if the request has `HeaderFlag.withVersion`. Otherwise 0. */
  private versionedKeyAt = 0;
  // State to restore when a paused request resumes, because other code selects databases and looks up keys in between.
  private database = 0;
  private isReading = false;
  private hasCaller = false;
  private parts: PartRunner;

  constructor(
    readonly context: CommandContext,
    private state: ShardState,
    /** The cluster versions that this build knows. */
    private readonly versions: VersionRange,
    /** Null if this state machine never gets a script. */
    private readonly scripts: ScriptRunner | null,
  ) {
    this.out = context.out;
    this.parts = new PartRunner(context, state, scripts);
  }

  get isPaused(): boolean {
    return this.rest !== null;
  }

  /** The bytes that a paused request uses, including its result. 0 if no request is paused. */
  get memoryBytes(): number {
    if (this.rest === null) return 0;
    const { local } = this.context;
    const { builtBytes } = this.context.command;
    const { script } = this.context.request;
    const resultBytes = this.out.length - this.mark + (local?.streams?.memoryBytes ?? 0);
    return (
      this.state.work.usedBytes + builtBytes + resultBytes + (script === null ? 0 : this.context.out.length)
    );
  }

  /** Drops a paused request without undoing it. Later requests run on `state`. */
  reset(state: ShardState): void {
    const { context } = this;
    if (this.rest !== null) context.abandonRequest();
    this.rest = this.growth = null;
    context.closeCollections();
    if (state !== this.state) this.parts = new PartRunner(context, state, this.scripts);
    this.state = context.state = state;
  }

  /**
   * Begins the request `bytes[start, end)`, and appends its result to `out`. Returns false if it paused; the bytes and
   * `out` must then stay as they are until `resume` returns true. The caller sets `context.request.nowMs` first.
   *
   * @param debt Tracks the shard's recent heavy work. A high debt lowers this request's budget, and this request may
   *   add to the debt. Null for a read outside the log.
   * @param isSkipped True if an operator has marked the request to fail instead of running. Its session stores the
   *   error, so a retry gets the same error.
   */
  start(
    bytes: Uint8Array,
    start: number,
    end: number,
    debt: WorkDebt | null,
    out: ByteWriter,
    isSkipped = false,
  ): boolean {
    const { context, state } = this;
    this.rest = this.growth = null;
    this.out = out;
    this.mark = out.length;
    this.debt = debt;
    this.tagged = this.callSession = null;
    this.isInSession = false;
    this.pop = null;
    this.versionedKeyAt = 0;
    this.clockBeforeUs = state.clock.lastUs;
    state.databases.holds.begin();
    context.beginRequest(out);
    context.usedKeys.clear();
    this.resetBudget(bytes[start] ?? 0);
    let rest: RemainingWork = undefined;
    try {
      rest = this.run(bytes, start, end, isSkipped);
    } catch (error) {
      this.putFailure(error);
    }
    if (rest !== undefined) return this.proceed(this.finishOrRollBack(rest));
    this.finish();
    return true;
  }

  /** Continues the paused request. Returns false if it paused again. */
  resume(): boolean {
    const { state } = this;
    state.work.beginSlice(this.sliceSteps);
    if (!this.growResults()) return false;
    state.select(this.database, !this.context.request.isWrite);
    state.isReading = this.isReading;
    state.hasCaller = this.hasCaller;
    this.context.forgetLookup();
    return this.proceed(this.rest as Pausable<void>);
  }

  /**
   * Makes room for the next slice's output, because a writer that is full would copy its bytes without pausing. In a
   * script, the running command has its own writer. Returns false if it paused.
   */
  private growResults(): boolean {
    const w = needsRoom(this.out) ? this.out : this.context.out;
    if (!needsRoom(w)) return true;
    this.growth ??= makeRoom(this.state.work, w);
    if (this.growth.next().done === true) this.growth = null;
    return false;
  }

  private resetBudget(op: number): void {
    const { state, debt } = this;
    // An operator's low limits must not stop the shard's own work, such as a slot migration.
    const limits = isSubjectToWorkSettings(op) ? state.workLimits : state.limits;
    this.allowedSteps = debt?.allowance(limits) ?? limits.requestStepsMax;
    this.isBudgetReduced = this.allowedSteps < limits.requestStepsMax || debt?.allowsEarning === false;
    const stepsPerElement = debt?.allowsEarning === false ? 0 : limits.stepsPerElement;
    state.work.reset(this.allowedSteps, limits.requestMemoryBytesMax, stepsPerElement);
    state.work.beginSlice(this.sliceSteps);
  }

  private run(bytes: Uint8Array, start: number, end: number, isSkipped: boolean): RemainingWork {
    const { context, state, out } = this;
    const op = readOp(context.reader.reset(bytes, start, end));
    const database = databaseOf(bytes, start);
    context.request.isWrite = isWriteOp(op);
    if (context.request.isWrite && context.local !== null) throw malformed(`op ${op} is not a read`);
    state.select(database, !context.request.isWrite);
    if (hasTag(bytes, start)) {
      if (!this.admitTagged(bytes, start, end)) return;
    } else if (context.request.isWrite && hasSession(bytes, start) && !this.admit(bytes, start, end)) return;
    if (isSkipped) return putError(out, KvError.skipped);
    const routingEpoch = routingEpochOf(bytes, start);
    if (routingEpoch !== state.slotMigration.routingEpoch && routingEpoch !== 0) return this.rejectStale();
    if (this.tagged !== null && !this.mayRunTagged()) return;
    if (state.readOnly.isOn && isClientWrite(bytes, start, end)) return putError(out, KvError.readOnly);
    const wantsVersion = ((bytes[start + 1] as number) & HeaderFlag.withVersion) !== 0;
    context.request.isSliced = isSliced(bytes, start);
    context.request.isNoTouch = isNoTouch(bytes, start);
    context.request.isUncounted = isUncounted(bytes, start);
    if (isCall(op)) return this.call(op, wantsVersion);
    if (wantsVersion) throw malformed(`op ${op} with a version`);
    switch (op) {
      case Op.transaction:
      case Op.readTransaction:
        if (!isBatch(bytes, start)) context.usedKeys.begin(state.placements);
        return this.transaction(op === Op.readTransaction, isStreamed(bytes, start));
      case Op.eval:
      case Op.evalRead:
        return runEval(context, op === Op.evalRead, this.scripts, null);
      case Op.storeScript:
        return runStoreScript(context);
      case Op.changes:
        if (context.local === null || this.debt !== null) throw malformed('changes in the log');
        return runChanges(context, context.local);
      case Op.routeStatus:
        return runRouteStatus(context, state);
      case Op.reap:
        return runRemoveItems(context, 'reap');
      case Op.evict:
        return runRemoveItems(context, 'evict', 'all');
      case Op.evictExpiring:
        return runRemoveItems(context, 'evict', 'expiring');
      case Op.demote:
        return runRemoveItems(context, 'evict', 'none');
      case Op.evictForRules:
        return runRemoveItems(context, 'evictForRules');
      case Op.promote:
        return runPromote(context);
      case Op.setBudget:
        return runSetBudget(context);
      case Op.setCeiling:
        return runSetCeiling(context);
      case Op.limitLeases:
        return runLimitLeases(context);
      case Op.mark:
        return runMark(context);
      case Op.raiseVersion:
        return runRaiseVersion(context, this.versions);
      case Op.recovered:
        return runRecovered(context);
      case Op.setReadOnly:
        return runSetReadOnly(context, state);
      case Op.setWorkLimits:
        return runSetWorkLimits(context, state);
      case Op.setRules:
        return runSetRules(context);
      case Op.setOwnership:
        return runSetOwnership(context, state);
      case Op.readBatch:
        if (context.local === null || this.debt !== null) throw malformed('readBatch in the log');
        return runReadBatch(context, context.local);
      case Op.compareCopy:
      case Op.listCopy:
        if (context.local === null || this.debt !== null) throw malformed('a read of a copy in the log');
        return runReadCopy(context, context.local, op === Op.listCopy);
      case Op.seal:
        return runSeal(context, state);
      case Op.receive:
        return runReceive(context, state);
      case Op.dropOrphans:
        return runDropOrphans(context, state);
      case Op.scanForRules:
        return runScanForRules(context);
      case Op.readWithheld:
        return runReadWithheld(context, state);
      case Op.lowerWithheld:
        return runLowerWithheld(context);
      case Op.addLinks:
        return runAddLinks(context, state);
      case Op.prepare:
        return this.parts.prepare(isBatch(bytes, start));
      case Op.decide:
        return this.parts.decide(isBatch(bytes, start));
      case Op.finish:
        return this.parts.finish();
      case Op.resolveTransaction:
        return this.parts.resolve();
      case Op.forget:
        return this.parts.forget();
      case Op.readPart:
        return this.parts.read(isBatch(bytes, start), isStreamed(bytes, start));
      case Op.validate:
        return this.parts.validate();
      case Op.skipVersions:
        return runSkipVersions(context, state);
      case Op.resolve:
        // `resolve` asks for an earlier write's reply. If the session had that reply, `admit` would have returned it.
        // The session now keeps this error as the reply, so the write can't be applied later.
        expectEnd(context.reader);
        return putError(out, KvError.notApplied);
      case Op.acknowledge:
        return runAcknowledge(context, state);
      case Op.requeue:
        return runRequeue(context, state);
      case Op.redeliver:
        return runRedeliver(context, state);
      case Op.fence:
      case Op.readReply:
      case Op.releaseReplies:
      case Op.endSession:
        return runConnectionOp(context, state, op);
      case Op.closeSessions:
        return runCloseSessions(context, state);
      case Op.expireSessions:
        return runExpireSessions(context, state);
      default:
        throw malformed(`op ${op} is unknown`);
    }
  }

  /**
   * Rejects the request with `STALE_MAP`. It writes the error instead of throwing it, which would be too slow when a
   * whole pipeline of requests is rejected at once.
   */
  private rejectStale(): void {
    this.isInSession = false;
    this.pop = null;
    putFailed(this.out, 'STALE_MAP', '', 0);
  }

  private call(op: number, wantsVersion: boolean): RemainingWork {
    const { context } = this;
    const args = context.decodedArgs;
    const { remaining } = context.reader;
    if (remaining > SHORT_COMMAND_BYTES_MAX) context.work.onArguments(remaining);
    const command = readCall(context.reader, op, args);
    let streams: ResultStreamer | null = null;
    if (wantsVersion && command !== undefined) {
      if (command.onlyKeyAt === 0) throw malformed(`${command.name} with a version`);
      this.versionedKeyAt = command.onlyKeyAt;
      context.request.storedVersion = -1;
      putArray(this.out, 2);
    } else if (op === Op.callRead && context.request.isSliced) streams = this.beginStreaming();
    if (command?.needsOneShard === true) context.usedKeys.begin(this.state.placements);
    context.request.hasOneKey = command?.onlyKeyAt !== 0;
    const rest = runCommand(context, command, args);
    if (streams === null || (rest === undefined && !streams.isNeeded)) return rest;
    return this.finishStreaming(streams, rest);
  }

  private transaction(isRead: boolean, mayStream: boolean): Pausable<void> {
    const streams = isRead && mayStream ? this.beginStreaming() : null;
    const rest = runTransaction(this.context, isRead, this.scripts);
    return streams === null ? rest : this.finishStreaming(streams, rest);
  }

  private beginStreaming(): ResultStreamer | null {
    const { context } = this;
    return (context.request.streams = context.local?.streams?.begin(this.out) ?? null);
  }

  private *finishStreaming(streams: ResultStreamer, rest: RemainingWork): Pausable<void> {
    if (rest !== undefined) yield* rest;
    if (streams.isNeeded) yield* streams.finish(this.state.work);
  }

  /** Returns false, after writing the result, if the write is a duplicate or its session rejects it. */
  private admit(bytes: Uint8Array, start: number, end: number): boolean {
    const { state, out } = this;
    const { reader } = this.context;
    const operandsAt = reader.position;
    const isNodeSession = ((bytes[start + 1] as number) & HeaderFlag.nodeSession) !== 0;
    const taking = takingOf(bytes, start, end);
    reader.position = start + COMMAND_HEADER_BYTES;
    if (!state.sessions.admit(reader, out, isNodeSession, taking !== Taking.nothing)) return false;
    if (hasCallSession(bytes, start)) {
      if (!this.admitCall(bytes[start])) return false;
      this.storedPop = taking === Taking.pop ? bytes.subarray(start, end) : null;
    }
    reader.position = operandsAt;
    if (taking === Taking.pop && isNodeSession && (state.rules.redelivers || state.placements.hasQueues)) {
      if (state.sessions.pops.isFull) {
        putError(out, KvError.popsFull);
        return false;
      }
      this.pop = bytes.subarray(start, end);
    }
    return (this.isInSession = true);
  }

  /** The node would take the errors of the call's session for its own, so they are replaced. */
  private admitCall(op: number | undefined): boolean {
    const { state, context } = this;
    if (op !== Op.call) throw malformed('the session of a blocking call');
    const rejection = new ByteWriter(0);
    this.callSession = state.sessions.check(this.callFields.read(context.reader), rejection, false, true);
    if (this.callSession !== null) return true;
    const [tag, error] = rejection.buffer;
    const isFull = tag === Tag.error && (error === KvError.sessionsFull || error === KvError.repliesFull);
    putError(this.out, isFull ? KvError.popsFull : KvError.connectionEnded);
    return false;
  }

  /** Like `admit`, for a read or write of a resumable connection. */
  private admitTagged(bytes: Uint8Array, start: number, end: number): boolean {
    const { state, out, tag } = this;
    const { reader, local } = this.context;
    const { isWrite } = this.context.request;
    const { connections } = state;
    const op = bytes[start] as number;
    if (local !== null || !(isCall(op) || isScript(op) || isTransaction(op) || op === Op.resolve))
      throw malformed('a tag');
    reader.position = start + COMMAND_HEADER_BYTES;
    const error = connections.check(tag.read(reader), op === Op.resolve);
    if (error !== null) putError(out, error);
    else if (connections.hasStoredReply(tag)) connections.putResult(tag, out);
    else if (op === Op.resolve) putError(out, KvError.notApplied);
    else {
      const taking = takingOf(bytes, start, end);
      this.tagged = isWrite ? (taking === Taking.nothing ? 'write' : 'taking') : 'read';
      this.storedPop = taking === Taking.pop ? bytes.subarray(start, end) : null;
      if (state.rules.redelivers || state.placements.hasQueues) this.pop = this.storedPop;
      state.countReads(!isWrite);
    }
    return this.tagged !== null;
  }

  /** This follows the check of the routing epoch, because a command whose keys have moved must not wait for room here. */
  private mayRunTagged(): boolean {
    const { connections, sessions } = this.state;
    let error: KvError;
    if (connections.isOutOfOrder(this.tag)) error = KvError.notApplied;
    else if (!connections.hasRoom(this.tag, this.tagged !== 'write')) error = KvError.repliesFull;
    else if (this.pop !== null && sessions.pops.isFull) error = KvError.popsFull;
    else return true;
    this.tagged = this.storedPop = this.pop = null;
    putError(this.out, error);
    return false;
  }

  private storeTaggedReply(): void {
    const { state, out, mark, tag } = this;
    const { buffer } = out;
    if (
      this.tagged === 'read' &&
      buffer[mark] === Tag.error &&
      READ_LIMITS.includes(buffer[mark + 1] as number)
    ) {
      out.length = mark;
      return putError(out, KvError.notStored);
    }
    const start = buffer[mark] === Tag.unacknowledged ? mark + 1 : mark;
    const undo = this.undoOfResult(start);
    state.connections.storeReply(tag, out, start, state.ownership, this.tagged !== 'write', undo);
  }

  private storeCallReply(session: Session): void {
    const { state, out, mark } = this;
    const { sequence } = this.callFields;
    const undo = this.undoOfResult(mark);
    state.sessions.store(session, sequence, out.buffer, mark, out.length, true);
    if (undo !== null) storeUndo(state.sessions, session, sequence, undo);
  }

  private undoOfResult(start: number): UndoPieces | null {
    const { out, storedPop } = this;
    if (storedPop === null || !hasElements(out.buffer, start)) return null;
    return UndoPieces.of(storedPop, out.buffer.subarray(start, out.length));
  }

  private *finishOrRollBack(rest: Pausable<void>): Pausable<void> {
    const { state } = this;
    try {
      yield* rest;
    } catch (error) {
      this.putFailure(error);
      const lastVersion = this.context.request.versionBefore;
      const start = { changeCount: 0, messageCount: 0, lastVersion, outerVersion: lastVersion };
      if (state.canRollBack) yield* state.rollBack(start);
    }
    while (!state.commit()) yield;
    if (this.pop !== null) yield* this.recordPop(this.pop);
  }

  private recordPop(call: Uint8Array): Pausable<void> {
    this.pop = null;
    return recordPop(
      this.context,
      this.state,
      call,
      this.mark,
      this.tagged === null ? this.state.sessions.fields : this.tag,
    );
  }

  private proceed(rest: Pausable<void>): boolean {
    const { state } = this;
    this.rest = null;
    if (rest.next().done === true) {
      this.finish();
      return true;
    }
    this.rest = rest;
    this.database = state.database;
    this.isReading = state.isReading;
    this.hasCaller = state.hasCaller;
    state.isReading = false;
    this.reclaim();
    this.checkNodeMemory();
    return false;
  }

  /**
   * Stops a paused request that this node is too small for. Only this replica runs a read, so the read can fail. A
   * write must have the same result everywhere, so the replica has to halt.
   * @throws NodeTooSmallError
   */
  private checkNodeMemory(): void {
    const { work, workLimits } = this.state;
    const neededBytes =
      this.scripts?.nodeMemory?.onPause(this.memoryBytes, workLimits.requestMemoryBytesMax) ?? 0;
    if (neededBytes === 0) return;
    if (this.context.local === null) throw new NodeTooSmallError(neededBytes);
    work.spendMemory(Math.max(0, work.memoryBytesLeft + 1));
  }

  /** Replaces the result with an error. An unexpected exception is a bug, and is rethrown. */
  private putFailure(error: unknown): void {
    const { out } = this;
    // Charge for building the reply, even if it turned out to be too large.
    if (error instanceof Rejection) this.state.work.spend(stepsForBytes(out.length - this.mark));
    out.length = this.mark;
    this.versionedKeyAt = 0;
    this.state.draft.release();
    this.context.local?.streams?.discard();
    if (error instanceof BudgetExceededError && this.context.local === null) {
      // The state must not depend on where the request was stopped, but the next one needs a different first tick.
      this.state.clock.lastUs = this.clockBeforeUs;
      this.state.clock.tick(this.context.wallMs);
    }
    this.context.usedKeys.clear();
    if (error instanceof KeysApartError)
      return putKeysApart(out, { ...error, wasTogether: areTogether(error.link, this.state.placements) });
    if (error instanceof Rejection) return putError(out, error.error);
    if (error instanceof BudgetExceededError) return putError(out, this.errorFor(error));
    if (error instanceof MissingScriptError) return putError(out, KvError.scriptMissing);
    if (error instanceof ArgumentError) return putErrorText(out, error.text);
    // The errors below aren't stored in the session, because they are retryable or the request is malformed.
    this.isInSession = false;
    if (error instanceof LockConflict) putError(out, KvError.locked);
    else if (error instanceof WrongShardError) putFailed(out, 'STALE_MAP', error.message, 0);
    else if (error instanceof ClientMemoryFullError) putFailed(out, 'OVERLOADED', error.message, 0);
    else if (error instanceof ShortBytesError) putError(out, KvError.malformed);
    else throw error;
  }

  private errorFor({ resource }: BudgetExceededError): KvError {
    if (resource === 'size') return KvError.luaValueTooLarge;
    if (resource === 'memory') return KvError.tooMuchMemory;
    return this.isBudgetReduced ? KvError.shardBusy : KvError.tooMuchWork;
  }

  /**
   * Appends the key's version to the array that `call` started. If the result is an error, removes the array header
   * instead.
   */
  private addVersion(): void {
    const { context, state, out, mark, versionedKeyAt: keyAt } = this;
    const resultAt = mark + ARRAY_HEAD_BYTES;
    if (out.buffer[resultAt] === Tag.error) {
      out.buffer.copyWithin(mark, resultAt, out.length);
      out.length -= ARRAY_HEAD_BYTES;
    } else if (context.request.storedVersion === state.lastVersion) {
      putInt(out, context.request.storedVersion);
    } else {
      const { args } = context;
      const { nowMs } = context.request;
      // This second lookup is not a use of the key.
      state.countReads(false);
      putInt(
        out,
        state.find(args.bytes, args.start(keyAt), args.end(keyAt), nowMs) ? state.found.version : 0,
      );
    }
  }

  private finish(): void {
    const { state, out, mark } = this;
    const { work } = state;
    if (this.versionedKeyAt !== 0) this.addVersion();
    // A pop that gets here unrecorded has at most one element, and couldn't pause while copying it either.
    if (this.pop !== null) for (const rest = this.recordPop(this.pop); rest.next().done !== true;);
    if (this.isInSession) state.sessions.storeAdmitted(out.buffer, mark, out.length);
    // A pop that the shard has recorded is redelivered instead.
    if (this.callSession !== null && hasTaken(out.buffer, mark) && out.buffer[mark] !== Tag.unacknowledged)
      this.storeCallReply(this.callSession);
    if (this.tagged !== null) this.storeTaggedReply();
    this.storedPop = null;
    // A request that fails changes nothing, so don't record that it used its keys together.
    if (this.context.usedKeys.isTracking && out.buffer[mark] !== Tag.error) this.recordLinks();
    work.spend(stepsForBytes(out.length - mark));
    this.debt?.onRequest(work.usedSteps, this.allowedSteps, state.workLimits);
    state.isReading = false;
    this.context.closeCollections();
    state.databases.holds.end();
    this.reclaim();
    this.sliceSteps = work.sliceStepsLeft;
  }

  private recordLinks(): void {
    const { state } = this;
    const { usedKeys, local } = this.context;
    const { nowMs } = this.context.request;
    usedKeys.end(state.links, nowMs);
    if (usedKeys.found.length === 0) return;
    if (local === null) state.addLinks(usedKeys.found);
    else this.readLinks = this.readLinks.with(usedKeys.found, nowMs);
  }

  private reclaim(): void {
    const usedSteps = this.sliceSteps - this.state.work.sliceStepsLeft;
    reclaimAfterWork(STORED_BYTES_PER_STEP * usedSteps);
  }
}
