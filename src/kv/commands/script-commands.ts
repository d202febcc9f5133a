/**
 * Scripts: hands a script to the runner, and runs the commands that it calls.
 *
 * A script that fails has changed nothing: its changes are undone, and readers of the change feed never see them. What it
 * may read and write is limited. These limits decide results, and so belong to the cluster version.
 */
import { ByteWriter } from '../../base/index.js';
import { isWriteOp, Op } from '../encoding/command-encoding.js';
import { makeExpiryRelative } from '../encoding/relative-expiry.js';
import { beginReply, endReply, KvError, putError, REPLY_HEAD_BYTES } from '../encoding/result.js';
import { putMessage, putMessagesBefore } from '../encoding/script-messages.js';
import type { ScriptArguments } from '../scripts/script-engine.js';
import { ScriptLimitError, type ScriptCall } from '../scripts/script-runner.js';
import { UndoJournal } from '../state/undo-journal.js';
import { WrongShardError, type CommandContext } from './command-context.js';
import { growth, growthOf } from './growth.js';
import { runNested, runPlainCommand } from './nested-command.js';
import { expectEnd, malformed, readValue } from './operands.js';
import { runRead } from './read-commands.js';

/** Bytes of all values that a script reads, replaces and writes. */
export const SCRIPT_TOUCHED_BYTES_MAX = 64 * 1024 * 1024;
/** Bytes of all messages that a script publishes. They travel with its reply. */
const MESSAGES_BYTES_MAX = 1024 * 1024;
/**
 * The leader made space for as much as the script's keys and arguments, but a script may write more. It may exceed the
 * shard's budget by this much.
 */
const OVERDRAFT_BYTES = 1024 * 1024;

/** Runs `eval` or `evalRead`. */
export function runEval(context: CommandContext, isRead: boolean): void {
  const { reader, state, out } = context;
  const wallMs = reader.u64();
  const scriptStart = readValue(reader);
  const scriptEnd = reader.position;
  const keyCount = reader.u32();
  const argumentCount = reader.u32();
  for (let i = 0; i < keyCount; i++) context.checkSlot(readValue(reader), reader.position);
  for (let i = 0; i < argumentCount; i++) readValue(reader);
  const end = reader.position;
  const rulesStart = reader.remaining > 0 ? readValue(reader) : end;
  expectEnd(reader);
  const { scripts } = context;
  if (scripts === null) throw malformed('a script, and no engine to run it');

  const now = Math.max(context.nowMs, state.timestampMs);
  const call = new ShardScriptCall(
    context,
    isRead,
    scriptStart,
    scriptEnd,
    end,
    rulesStart,
    wallMs === 0 ? now : wallMs,
  );
  const versionBefore = state.lastVersion;
  const wasReading = state.isReading;
  const { aheadOfWallMs } = context;
  // Each replica has measured another value; this one is in the log.
  if (!isRead) context.aheadOfWallMs = wallMs === 0 ? 0 : now - wallMs;
  const journal = isRead ? null : (context.journal ??= new UndoJournal());
  if (journal !== null) state.journal = journal;
  const begunAt = beginReply(out);
  const succeeded = scripts.run(call, out);
  endReply(out, begunAt);
  if (succeeded && call.messages !== null) putMessagesBefore(out, begunAt - REPLY_HEAD_BYTES, call.messages);
  state.isReading = wasReading;
  context.aheadOfWallMs = aheadOfWallMs;
  if (journal === null) return;
  state.journal = null;
  if (succeeded) return journal.commit(state.feed);
  journal.undo(state);
  state.lastVersion = versionBefore;
}

class ShardScriptCall implements ScriptCall {
  readonly bytes: Uint8Array;
  readonly argumentsStart: number;
  readonly rulesEnd: number;
  readonly seed: number;
  readonly firstSlot: number;
  readonly lastSlot: number;
  readonly clusterVersion: number;
  readonly database: number;
  private touchedBytes = 0;
  /** What the script has published; null if nothing. */
  messages: ByteWriter | null = null;

  constructor(
    private readonly context: CommandContext,
    readonly isReadOnly: boolean,
    readonly scriptStart: number,
    readonly scriptEnd: number,
    readonly end: number,
    readonly rulesStart: number,
    readonly nowMs: number,
  ) {
    const { reader, state } = context;
    this.bytes = reader.buffer;
    this.argumentsStart = scriptEnd;
    this.rulesEnd = reader.end;
    this.firstSlot = state.seed.firstSlot;
    this.lastSlot = state.seed.lastSlot;
    this.clusterVersion = state.clusterVersion;
    this.database = state.database;
    this.seed = (Math.imul(state.lastVersion | 0, 0x9e3779b1) ^ (state.timestampMs % 2 ** 32)) >>> 0;
  }

  run(bytes: Uint8Array, start: number, end: number, out: ByteWriter): void {
    const { context } = this;
    const { state } = context;
    const op = bytes[start] as number;
    const mark = out.length;
    if (context.aheadOfWallMs !== 0) makeExpiryRelative(bytes, start, end, this.nowMs);
    if (this.exceedsBudget(bytes, start, end)) return putError(out, KvError.outOfMemory);
    state.found.release();
    state.isReading = !isWriteOp(op);
    try {
      runNested(context, bytes, start, end, out, this.isReadOnly ? runRead : runPlainCommand);
    } catch (error) {
      if (!(error instanceof WrongShardError)) throw error;
      out.length = mark;
      putError(out, KvError.keyOfOtherShard);
    }
    const { found, journal } = state;
    this.touchedBytes += Math.max(out.length - mark, found.valueEnd - found.valueStart);
    if (this.touchedBytes + (journal?.touchedBytes ?? 0) > SCRIPT_TOUCHED_BYTES_MAX)
      throw new ScriptLimitError();
  }

  publish(toShardChannel: boolean, args: ScriptArguments): void {
    this.messages ??= new ByteWriter(64);
    putMessage(this.messages, toShardChannel, args);
    if (this.messages.length > MESSAGES_BYTES_MAX) throw new ScriptLimitError();
  }

  /** As in Redis, only commands that need memory are refused while there is none. */
  private exceedsBudget(bytes: Uint8Array, start: number, end: number): boolean {
    const { state } = this.context;
    const { bytesMax } = state.budget;
    if (bytesMax === 0 || !growthOf(bytes, start, end)) return false;
    return state.charge + growth.bytes > bytesMax + OVERDRAFT_BYTES;
  }
}

/** For a transaction of reads: any of them may be a script. */
export function runReadOrScript(context: CommandContext, op: number): void {
  if (op === Op.evalRead) runEval(context, true);
  else runRead(context, op);
}

/** For a transaction: any of its commands may be a script. */
export function runWriteOrScript(context: CommandContext, op: number): void {
  if (op === Op.eval || op === Op.evalRead) runEval(context, op === Op.evalRead);
  else runPlainCommand(context, op);
}
