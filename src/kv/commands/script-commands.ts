/**
 * Scripts: finds the text of a script, hands it to the runner, and runs the commands that it calls
 * (docs/decisions/0041-scripts.md).
 *
 * A script that fails has changed nothing: its changes are undone, and readers of the change feed never see them.
 */
import { ByteWriter, type ByteReader } from '../../base/index.js';
import { Op } from '../encoding/command-encoding.js';
import { makeExpiryRelative } from '../encoding/relative-expiry.js';
import { beginReply, endReply, KvError, putError, putInt, REPLY_HEAD_BYTES } from '../encoding/result.js';
import { isScript, readDigest, type Script } from '../encoding/script-encoding.js';
import { putMessage, putMessagesBefore } from '../encoding/script-messages.js';
import { chargeLimit, NO_BUDGET } from '../eviction/budget.js';
import type { ScriptArguments } from '../scripts/script-engine.js';
import type { ScriptCall } from '../scripts/script-runner.js';
import type { Pausable, RestOfWork, WorkBudget } from '../work/work-budget.js';
import type { CommandContext } from './command-context.js';
import { growth, growthOf } from './growth.js';
import { runNested, runPlainCommand } from './nested-command.js';
import { expectEnd, malformed, readFlag, readValue } from './operands.js';
import { runRead } from './read-commands.js';

/** Bytes of all messages that a script publishes. They travel with its reply. */
export const SCRIPT_MESSAGES_BYTES_MAX = 1024 * 1024;
/**
 * The leader made space for as much as the script's keys and arguments, but a script may write more. It may exceed the
 * shard's budget by this much.
 */
const OVERDRAFT_BYTES = 1024 * 1024;
/** Finding a script, and starting the interpreter. */
const START_STEPS = 300;

/** The request names a script that the shard does not have. It is rolled back as a whole. */
export class MissingScriptError extends Error {
  override readonly name = 'MissingScriptError';
}

/** Runs `storeScript`. The result is 1 if the shard has the script now, else 0. */
export function runStoreScript({ reader, state, out }: CommandContext): void {
  const digest = readDigest(reader);
  const text = readText(reader);
  expectEnd(reader);
  state.work.spend(text?.length ?? 0);
  putInt(out, state.scripts.store(digest, text, state.timestampMs) ? 1 : 0);
}

/** For a transaction, with the reader at the operands of a script: its text also serves the later commands. */
export function noteSentScript(context: CommandContext): void {
  const { reader } = context;
  reader.skip(8);
  const digest = readDigest(reader);
  const text = readText(reader);
  context.sentScripts ??= new Map();
  if (text !== null) context.sentScripts.set(digest, { digest, text });
}

/** Reads the text that may follow a digest; null if there is none. */
function readText(reader: ByteReader): Uint8Array | null {
  return readFlag(reader) ? reader.buffer.subarray(readValue(reader), reader.position) : null;
}

function readScript(context: CommandContext): Script {
  const { reader, state } = context;
  const digest = readDigest(reader);
  const text = readText(reader);
  // This bounds how much new text a request can bring.
  if (text !== null) state.work.charge(text.length);
  const script =
    text === null ? (context.sentScripts?.get(digest) ?? state.scripts.get(digest)) : { digest, text };
  if (script === undefined) throw new MissingScriptError();
  return script;
}

/** Runs `eval` or `evalRead`. */
export function* runEval(context: CommandContext, isRead: boolean): Pausable<void> {
  const { reader, state, out, scripts } = context;
  const { work } = state;
  context.useWallClock(reader.u64());
  const script = readScript(context);
  const argumentsStart = reader.position;
  const keyCount = reader.u32();
  const count = keyCount + reader.u32();
  for (let i = 0; i < count; i++) {
    const start = readValue(reader);
    if (i < keyCount) context.checkSlot(start, reader.position);
    work.charge(1);
    if (work.shouldPause) yield;
  }
  const rulesStart = reader.remaining > 0 ? readValue(reader) : reader.position;
  expectEnd(reader);
  if (scripts === null) throw malformed('a script, and no engine to run it');
  work.charge(START_STEPS);

  const call = new ShardScriptCall(context, script, isRead, argumentsStart, rulesStart);
  const savepoint = isRead ? null : state.savepoint();
  const begunAt = beginReply(out);
  const succeeded = yield* scripts.run(call, out);
  endReply(out, begunAt);
  if (!succeeded && savepoint !== null) yield* state.rollBack(savepoint);
  if (succeeded && call.messages !== null) putMessagesBefore(out, begunAt - REPLY_HEAD_BYTES, call.messages);
}

class ShardScriptCall implements ScriptCall {
  readonly bytes: Uint8Array;
  readonly transaction: object | null;
  readonly rulesEnd: number;
  readonly nowMs: number;
  readonly seed: number;
  readonly budget: WorkBudget;
  readonly firstSlot: number;
  readonly lastSlot: number;
  readonly clusterVersion: number;
  readonly database: number;
  /** What the script has published; null if nothing. */
  messages: ByteWriter | null = null;

  constructor(
    private readonly context: CommandContext,
    readonly script: Script,
    readonly isReadOnly: boolean,
    readonly argumentsStart: number,
    readonly rulesStart: number,
  ) {
    const { reader, state } = context;
    this.bytes = reader.buffer;
    this.transaction = context.sentScripts;
    this.rulesEnd = reader.end;
    this.nowMs = Math.max(context.nowMs, state.timestampMs) - context.aheadOfWallMs;
    this.budget = state.work;
    this.firstSlot = state.seed.firstSlot;
    this.lastSlot = state.seed.lastSlot;
    this.clusterVersion = state.clusterVersion;
    this.database = state.database;
    this.seed = (Math.imul(state.lastVersion | 0, 0x9e3779b1) ^ (state.timestampMs % 2 ** 32)) >>> 0;
  }

  run(bytes: Uint8Array, start: number, end: number, out: ByteWriter): RestOfWork {
    const { context } = this;
    if (context.aheadOfWallMs !== 0) makeExpiryRelative(bytes, start, end, this.nowMs);
    if (this.exceedsMemory(bytes, start, end)) return putError(out, KvError.outOfMemory);
    return runNested(context, bytes, start, end, out, this.isReadOnly ? runRead : runPlainCommand);
  }

  publish(toShardChannel: boolean, args: ScriptArguments): boolean {
    const messages = (this.messages ??= new ByteWriter(64));
    const length = args.end(1) - args.start(1) + args.end(2) - args.start(2);
    if (messages.length + length > SCRIPT_MESSAGES_BYTES_MAX) return false;
    this.budget.allocate(2 * length);
    putMessage(messages, toShardChannel, args);
    return true;
  }

  /** As in Redis, only commands that need memory are refused while there is none. */
  private exceedsMemory(bytes: Uint8Array, start: number, end: number): boolean {
    if (!growthOf(bytes, start, end)) return false;
    const { budget, charge } = this.context.state;
    const limit = Math.min(chargeLimit(NO_BUDGET), (budget.bytesMax || Infinity) + OVERDRAFT_BYTES);
    return charge + growth.bytes > limit;
  }
}

/** For a transaction of reads: any of them may be a script. */
export function runReadOrScript(context: CommandContext, op: number): RestOfWork {
  return op === Op.evalRead ? runEval(context, true) : runRead(context, op);
}

/** For a transaction: any of its commands may be a script. */
export function runWriteOrScript(context: CommandContext, op: number): RestOfWork {
  return isScript(op) ? runEval(context, op === Op.evalRead) : runPlainCommand(context, op);
}
