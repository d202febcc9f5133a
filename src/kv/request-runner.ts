/**
 * Runs one request: a command of an entry, or a read outside the log. It checks the request's session, gives it a work
 * budget, pauses it when its slice is over, and rolls it back if it exceeds the budget.
 *
 * While a request is paused, its changes are in the tables, so the shard must not be read. Where it pauses has no effect on
 * its result. No bytes make this throw: a request that can't be read gets the result `malformed`, and changes nothing.
 */
import { ShortBytesError, TRANSACTIONS_SINCE, SESSIONS_SINCE, type ByteWriter } from '../base/index.js';
import { databaseOf, isNewOp, isWriteOp, Op } from './encoding/command-encoding.js';
import { KvError, putError, putFailed } from './encoding/result.js';
import { COMMAND_HEADER_BYTES, hasSession } from './encoding/session-fields.js';
import { isClientWrite } from './encoding/transaction-encoding.js';
import { runChanges } from './feed/changes-command.js';
import { PREFIX_FULL } from './rules/shard-rules.js';
import type { ShardState } from './state/shard-state.js';
import { stepsForBytes } from './work/command-costs.js';
import { BudgetExceededError, type Pausable, type RestOfWork } from './work/work-budget.js';
import type { WorkDebt } from './work/work-debt.js';
import { WrongShardError, type CommandContext } from './commands/command-context.js';
import { malformed, readOp } from './commands/operands.js';
import { runRead } from './commands/read-commands.js';
import { MissingScriptError, runEval, runStoreScript } from './commands/script-commands.js';
import { runTransaction } from './commands/transaction-commands.js';
import { beginVersioned, finishVersioned, wantsVersion } from './commands/with-version.js';
import { runWrite } from './commands/write-commands.js';

export class RequestRunner {
  /** Steps until the next pause. The caller sets it; all requests until then share it. */
  sliceSteps = 0;
  /** The rest of the request; null unless it is paused. */
  private rest: Pausable<void> | null = null;
  private out: ByteWriter;
  /** Where the result begins in `out`. */
  private mark = 0;
  private debt: WorkDebt | null = null;
  private allowedSteps = 0;
  private isInSession = false;
  private isVersioned = false;
  // What a paused request needs back, since other code selects databases and looks up keys in between.
  private database = 0;
  private isReading = false;
  private hasCaller = false;

  constructor(
    readonly context: CommandContext,
    private state: ShardState,
  ) {
    this.out = context.out;
  }

  get isPaused(): boolean {
    return this.rest !== null;
  }

  /** What a paused request has allocated so far, with its result; 0 if none is paused. */
  get memoryBytes(): number {
    return this.rest === null ? 0 : this.state.work.allocatedBytes + this.out.length - this.mark;
  }

  /** Drops a paused request without undoing it, and runs the next ones on this state. */
  reset(state: ShardState): void {
    this.rest = this.context.sentScripts = null;
    this.state = this.context.state = state;
  }

  /**
   * Begins the request `bytes[start, end)`, and appends its result to `out`. Returns false if it paused; the bytes and `out`
   * must then stay as they are until `resume` returns true.
   *
   * @param debt Limits the budget, and is charged for the request. Null for a read outside the log.
   * @param isSkipped The request gets an error instead of running. Its session keeps that error for a retry.
   */
  start(
    bytes: Uint8Array,
    start: number,
    end: number,
    nowMs: number,
    debt: WorkDebt | null,
    out: ByteWriter,
    isSkipped = false,
  ): boolean {
    const { context, state } = this;
    this.rest = context.sentScripts = null;
    this.out = context.out = out;
    this.mark = out.length;
    this.debt = debt;
    context.versionBefore = state.lastVersion;
    this.isInSession = this.isVersioned = false;
    context.nowMs = nowMs;
    context.aheadOfWallMs = context.local?.aheadOfWallMs ?? 0;
    this.allowedSteps = debt?.allowance ?? state.limits.requestStepsMax;
    state.work.reset(this.allowedSteps, state.limits.requestMemoryBytesMax);
    state.work.beginSlice(this.sliceSteps);
    let rest: RestOfWork = undefined;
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
    state.select(this.database, !this.context.isWrite);
    state.isReading = this.isReading;
    state.hasCaller = this.hasCaller;
    state.work.beginSlice(this.sliceSteps);
    return this.proceed(this.rest as Pausable<void>);
  }

  private run(bytes: Uint8Array, start: number, end: number, isSkipped: boolean): RestOfWork {
    const { context, state, out } = this;
    const op = readOp(context.reader.reset(bytes, start, end));
    const database = databaseOf(bytes, start);
    if ((isNewOp(op) || database !== 0) && state.clusterVersion < TRANSACTIONS_SINCE)
      return putError(out, KvError.notServedYet);
    context.isWrite = isWriteOp(op);
    if (context.isWrite && context.local !== null) throw malformed(`op ${op} is not a read`);
    state.select(database, !context.isWrite);
    if (context.isWrite && hasSession(bytes, start) && !this.admit(start)) return;
    if (isSkipped) return putError(out, KvError.skipped);
    if (state.readOnly.isOn && isClientWrite(bytes, start, end)) return putError(out, KvError.readOnly);
    if (wantsVersion(bytes, start)) {
      beginVersioned(context, op);
      this.isVersioned = true;
    }
    switch (op) {
      case Op.transaction:
      case Op.readTransaction:
        return runTransaction(context, op === Op.readTransaction);
      case Op.eval:
      case Op.evalRead:
        return runEval(context, op === Op.evalRead);
      case Op.storeScript:
        return runStoreScript(context);
      case Op.changes:
        if (context.local === null || this.debt !== null) throw malformed('changes in the log');
        return runChanges(context, context.local);
      default:
        return context.isWrite ? runWrite(context, op) : runRead(context, op);
    }
  }

  /** Returns false when the write is a repetition, or is refused by its session; the result is then written. */
  private admit(commandStart: number): boolean {
    const { state, out } = this;
    if (state.clusterVersion < SESSIONS_SINCE) {
      putError(out, KvError.sessionsFull);
      return false;
    }
    const { reader } = this.context;
    const operandsAt = reader.position;
    reader.position = commandStart + COMMAND_HEADER_BYTES;
    this.isInSession = state.sessions.admit(reader, state.timestampMs, out);
    reader.position = operandsAt;
    return this.isInSession;
  }

  private *finishOrRollBack(rest: Pausable<void>): Pausable<void> {
    const { state } = this;
    try {
      yield* rest;
    } catch (error) {
      this.putFailure(error);
      const lastVersion = this.context.versionBefore;
      if (state.canRollBack) yield* state.rollBack({ changeCount: 0, lastVersion });
    }
    this.context.sentScripts = null;
    while (!state.commit()) yield;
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
    return false;
  }

  /** Replaces the result by an error. Anything unexpected is a bug, and is thrown again. */
  private putFailure(error: unknown): void {
    const { out } = this;
    out.length = this.mark;
    this.isVersioned = false;
    this.state.draft.release();
    if (error === PREFIX_FULL) return putError(out, KvError.prefixFull);
    if (error instanceof BudgetExceededError) return putError(out, this.errorFor(error));
    if (error instanceof MissingScriptError) return putError(out, KvError.scriptMissing);
    // These depend on the request's bytes alone, so its session needn't remember them.
    this.isInSession = false;
    if (error instanceof WrongShardError) putFailed(out, 'STALE_MAP', error.message, 0);
    else if (error instanceof ShortBytesError) putError(out, KvError.malformed);
    else throw error;
  }

  private errorFor({ resource }: BudgetExceededError): KvError {
    if (resource === 'memory') return KvError.tooMuchMemory;
    return this.allowedSteps < this.state.limits.requestStepsMax ? KvError.shardBusy : KvError.tooMuchWork;
  }

  private finish(): void {
    const { context, state, out, mark } = this;
    const { work } = state;
    if (this.isVersioned) finishVersioned(context, mark);
    if (this.isInSession) state.sessions.keep(out.buffer, mark, out.length);
    work.spend(stepsForBytes(out.length - mark));
    this.debt?.onRequest(Math.min(this.allowedSteps, this.allowedSteps - work.stepsLeft));
    this.sliceSteps = work.sliceStepsLeft;
    state.isReading = false;
  }
}
