/**
 * Runs scripts for the state machine: finds a script's text, compiles it, and hands it to the Lua interpreter
 * (docs/design/data.md#scripts). script-host.ts runs the commands that a script calls.
 *
 * A script that fails has changed nothing: its changes are undone, and readers of the change feed never see them.
 */
import { decodeUtf8, equalBytes, type ByteReader } from '../../../foundation/base/index.js';
import { Permissions } from '../acl/index.js';
import type { CommandContext } from '../commands/command-context.js';
import {
  beginReply,
  endReply,
  expectEnd,
  LOW_MEMORY,
  malformed,
  putInt,
  readDigest,
  readFlag,
  readFunctionName,
  readValue,
  rejectOverLimit,
  REPLY_TOO_LARGE,
  writeErrorBytes,
  type Script,
} from '../../protocol/index.js';
import type { Pausable, WorkBudget } from '../../compute/index.js';
import type { CompiledScripts } from './compiled-scripts.js';
import { errorOfReply, isCompileLimit, runScript, type CompiledScript } from '../../lua/index.js';
import { ShardScriptHost, type ScriptObserver } from './script-host.js';
import { ScriptFacts } from './script-facts.js';
import { ScriptTracker } from './script-tracker.js';

/** The cost of looking up a script and starting the interpreter. */
const START_STEPS = 300;
/**
 * The cost of compiling a script, in steps (work-budget.ts) per byte. This cost only makes the request pause sooner to
 * let other work run. It isn't charged to the work budget: all replicas must charge the same amount, and a replica that
 * has the script cached doesn't compile it.
 */
const COMPILE_STEPS_PER_BYTE = 10;
/**
 * If a script is longer than this, each request is charged for compiling the excess bytes, even if the script is
 * cached.
 */
const FREE_TEXT_BYTES = 64 * 1024;
const LONG_TEXT_STEPS_PER_BYTE = 2;
/**
 * `TransactionScripts` doesn't keep the compiled form of a script shorter than this. Compiling such a script again
 * takes only about as long as starting the interpreter.
 */
const KEPT_TEXT_BYTES_MIN = 256;
const COMPILED_RULES_MAX = 32;

/** The request names a script that the shard does not have. The whole request is rolled back. */
export class MissingScriptError extends Error {
  override readonly name = 'MissingScriptError';
}

/** The node's real memory. It differs between replicas, so it may stop a replica, but never changes a write's result. */
export interface NodeMemory {
  /** Whether the paused requests of the node's shards leave no room to start a script. */
  isCrowded(): boolean;
  /**
   * Called when a request pauses, with the memory that it uses and the shard's limit on that. Returns 0 if the request
   * may go on. If that could get the node killed, returns the memory that the node would need.
   */
  onPause(usedBytes: number, limitBytes: number): number;
}

/** The script execution state that all shards on a node share. None of it affects results or the work budget. */
export class ScriptRunner {
  observer: ScriptObserver | null = null;
  nodeMemory: NodeMemory | null = null;
  callCount = 0;
  /** The ACL rules of recent scripts, the newest first. */
  private readonly permissions: Permissions[] = [];

  constructor(readonly compiled: CompiledScripts) {}

  /** Returns the compiled script or an error message. The charge doesn't depend on whether this node has it cached. */
  compile(script: Script, budget: WorkBudget): CompiledScript | string {
    const { length } = script.text;
    budget.charge(LONG_TEXT_STEPS_PER_BYTE * Math.max(0, length - FREE_TEXT_BYTES));
    const { missCount } = this.compiled;
    const compiled = this.compiled.get(script);
    if (this.compiled.missCount !== missCount) budget.shortenSlice(COMPILE_STEPS_PER_BYTE * length);
    return compiled;
  }

  permissionsOf(bytes: Uint8Array, start: number, end: number): Permissions {
    for (const known of this.permissions) if (equalBytes(bytes, known.encodedText, start, end)) return known;
    const permissions = Permissions.parse(decodeUtf8(bytes, start, end));
    if (this.permissions.unshift(permissions) > COMPILED_RULES_MAX) this.permissions.pop();
    return permissions;
  }
}

/** The scripts of one transaction. */
export class TransactionScripts {
  /** The scripts whose text was sent with the transaction, keyed by digest. */
  readonly sent = new Map<string, Script>();
  private readonly kept = new Map<Script, CompiledScript | string>();

  /**
   * Records a script's text so that the transaction's other commands can use it too. `reader` must be positioned at the
   * script's operands.
   */
  noteText(reader: ByteReader): void {
    const digest = readDigest(reader);
    const text = readText(reader);
    if (text !== null) this.sent.set(digest, { digest, text });
  }

  /**
   * Returns the compiled script or an error message. A transaction keeps its compiled scripts, and is charged for their
   * memory. If it relied on the node's cache, its scripts could evict each other and be compiled again and again,
   * without being charged for that work.
   */
  compile(runner: ScriptRunner, script: Script, budget: WorkBudget): CompiledScript | string {
    if (script.text.length < KEPT_TEXT_BYTES_MIN) return runner.compile(script, budget);
    let compiled = this.kept.get(script);
    if (compiled === undefined) {
      this.kept.set(script, (compiled = runner.compile(script, budget)));
      if (typeof compiled !== 'string') budget.retain(compiled.memoryBytes);
    }
    return compiled;
  }
}

/** Reads the text that may follow a digest; null if there is none. */
function readText(reader: ByteReader): Uint8Array | null {
  return readFlag(reader) ? reader.buffer.subarray(readValue(reader), reader.position) : null;
}

/** Runs `storeScript`. The result is 1 if the shard has the script now, else 0. */
export function runStoreScript({ reader, state, out }: CommandContext): void {
  const digest = readDigest(reader);
  const text = readText(reader);
  expectEnd(reader);
  state.work.spend(text?.length ?? 0);
  putInt(out, state.scripts.store(digest, text, state.timestampMs) ? 1 : 0);
}

/**
 * Runs `eval` or `evalRead`. `c.reader` must be positioned at the operands. `transaction` is null outside a
 * transaction.
 */
export function* runEval(
  c: CommandContext,
  isRead: boolean,
  runner: ScriptRunner | null,
  transaction: TransactionScripts | null,
): Pausable<void> {
  const { reader, state, out } = c;
  const { work } = state;
  const { buffer: bytes, end } = reader;
  const digest = readDigest(reader);
  const text = readText(reader);
  // This charge limits how much new script text a request can contain.
  if (text !== null) work.charge(text.length);
  // The shard's part of a cross-shard transaction can't use stored scripts. The part may run again later, when the
  // shard no longer has the script.
  const stored = c.part.guard === null ? state.scripts : null;
  const script = text === null ? (transaction?.sent.get(digest) ?? stored?.get(digest)) : { digest, text };
  if (script === undefined) throw new MissingScriptError();
  const functionName = readFunctionName(reader);
  const argumentsStart = reader.position;
  const keyCount = reader.u32();
  const count = keyCount + reader.u32();
  c.usedKeys.beginScript();
  for (let i = 0; i < count; i++) {
    const start = readValue(reader);
    // Empty keys aren't checked, because BullMQ passes an empty string for a key that it doesn't need.
    if (i < keyCount && start < reader.position) c.checkKey(bytes, start, reader.position);
    if (keyCount === 0) c.usedKeys.onArgument(state.ownership, state.database, bytes, start, reader.position);
    work.charge(1);
    if (work.shouldPause) yield;
  }
  const rulesStart = reader.remaining > 0 ? readValue(reader) : end;
  const rulesEnd = reader.position;
  const facts = reader.remaining > 0 ? new ScriptFacts(reader.view(reader.u32()), work) : null;
  expectEnd(reader);
  if (runner === null) throw malformed('a script, and no engine to run it');
  work.charge(START_STEPS + end - rulesStart);
  if (runner.nodeMemory?.isCrowded() === true) yield;

  const compiled = transaction?.compile(runner, script, work) ?? runner.compile(script, work);
  const begunAt = beginReply(out);
  if (typeof compiled === 'string') {
    if (state.canRollBack && isCompileLimit(compiled)) rejectOverLimit(compiled);
    writeErrorBytes(out, compiled);
    return endReply(out, begunAt);
  }
  const permissions = rulesStart === rulesEnd ? null : runner.permissionsOf(bytes, rulesStart, rulesEnd);
  const input = { bytes, argumentsStart, functionName, budget: work };
  const host = new ShardScriptHost(
    c,
    input,
    isRead,
    transaction !== null,
    permissions,
    runner.compiled.createSha1,
    runner,
  );
  host.facts = facts;
  const tracker = (host.tracker = facts && new ScriptTracker(state, facts, input));
  c.request.script = host;
  c.usedKeys.runScript(state.placements, state.database, permissions?.linkOwner);
  const savepoint = isRead ? null : state.savepoint();
  const succeeded = yield* runScript(compiled, input, host, out);
  c.request.script = null;
  const { messages } = host;
  host.close();
  endReply(out, begunAt);
  if (out.length - begunAt > c.replyBytesMax) throw REPLY_TOO_LARGE;
  if (succeeded && !isRead && host.hasOutgrownCeiling(0)) throw LOW_MEMORY;
  // A script may probe for a command and do without it. If it fails instead, its transaction must not go on to write.
  if (host.hasCalledUnsupported && transaction !== null && state.canRollBack) {
    const error = errorOfReply(out, begunAt);
    if (error !== null) rejectOverLimit(error);
  }
  c.usedKeys.endScript(succeeded, state.links, c.request.nowMs);
  if (savepoint !== null && succeeded) state.releaseSavepoint(savepoint);
  else if (savepoint !== null) yield* state.rollBack(savepoint);
  if (succeeded && transaction === null && c.part.guard === null) tracker?.reportWrites();
  if (succeeded && messages !== null) for (const batch of messages) state.messages.push(batch.view());
}
