/**
 * The generic call, which runs a script or any registered data command that has keys
 * (docs/design/clients.md#the-generic-call). The command gets the same checks as one from a Redis client, and its result is
 * converted to a `Reply`. Nothing here is specific to a particular data command.
 *
 * The client's guess of the first key is checked by comparing keys and not shards, so the check doesn't depend on the
 * shard map. Every earlier attempt has then failed it too, and the client can safely send the call as a new operation.
 */
import type { AuditEvent } from '../../access/index.js';
import {
  BUFFERS,
  ByteReader,
  ByteWriter,
  copyBytes,
  writeU32,
  decodeUtf8,
  EMPTY_BYTES,
  equalBytes,
  type Correlated,
  type ErrorReason,
  type MonoMs,
  type Slot,
} from '../../../foundation/base/index.js';
import { WireWriter } from '../../../foundation/base/protobuf/index.js';
import {
  CALL_OPERATION,
  MalformedMessage,
  OperationKind,
  reasonOfErrorReply,
  ReplyEntryTag,
  ReplyListTag,
  ReplyMapTag,
  ReplyTag,
  type CallOperation,
  type PipelineRequestReader,
} from '../../../foundation/cache-codec/index.js';
import { ACROSS_SHARDS, READS_IN_LOG } from '../../gateway/port.js';
import {
  allowSlices,
  argumentsFrom,
  encodeCall,
  EncodedArguments,
  KvError,
  kvErrorText,
  parseDigits,
  putDatabase,
  putValue,
  readErrorText,
  Tag,
  type Arguments,
} from '../../../shard/protocol/index.js';
import {
  COMMANDS,
  findCommandIndex,
  Uncounted,
  uncountedFact,
  validateCommand,
  validateData,
  type Command,
  type CommandCaller,
  type CommandError,
} from '../../../shard/kv/index.js';
import { argumentBytesMaxOf, countKeys, unknownCommandText } from '../command-checks.js';
import type { CacheUse } from '../front-end-metrics.js';
import { NO_LEASE } from '../function-store.js';
import {
  callsFunction,
  encodeScript,
  putFacts,
  runsAsRead,
  ScriptError,
  scriptOfCall,
} from '../script-calls.js';
import type { StoredScript } from '../stored-script.js';
import type { CallDeps } from './call-deps.js';
import type { CallCounts } from './metrics.js';
import type { OperationGuard } from './operation-guard.js';
import { COMMAND_ERRORS, KV_REJECTIONS, SEQUENCE_REUSED, UnexpectedResult } from './operation-outcome.js';
import { hasHome, invalid, SESSION_ACROSS_SHARDS, type Rejection } from './operation.js';
import { EXACT_DIGITS_MAX, open, putScriptReply, scriptErrorOf } from './script-reply.js';

/** A command name is cut off at this length. No real name is that long, and error messages quote no more than this. */
const NAME_LENGTH_MAX = 128;

const BLOCKS_IN_SESSION = invalid('a blocking command needs ORDER_NONE and a shard to use a session');

const SCRIPT_ELSEWHERE = invalid(
  'ERR the script must run in another shard than its request was sent to: make its first key a key that it uses',
);

/** The call must wait for the `FunctionLease`, and then be encoded again with `hasWaited`. */
export const NEEDS_LEASE: Rejection = { reason: NO_LEASE.code, message: NO_LEASE.message };
/** Exports and standbys read the libraries with this command. The node answers it itself. */
const DUMP = 'function|dump';

const REASONS: Readonly<Record<CommandError['check'], ErrorReason>> = {
  arity: 'INVALID_ARGUMENT',
  subcommand: 'INVALID_ARGUMENT',
  context: 'INVALID_ARGUMENT',
  size: 'TOO_LARGE',
  permission: 'PERMISSION_DENIED',
  scripts: 'REJECTED',
  version: 'UNSUPPORTED_VERSION',
};

export type NamedCommand = Pick<CallOperation, 'command' | 'args' | 'database'>;

/** One generic call, from its request to its result. */
export class CommandCall implements CallCounts, CommandCaller {
  /** What the audit trail records once the call has its result. */
  readonly audited: AuditEvent[] = [];
  /** The command's name, once the command has been recognized. */
  name = 'call';
  /** The first key and its index in the arguments. Empty and 0 if there is no key. */
  key: Uint8Array = EMPTY_BYTES;
  keyAt = 0;
  isWrite = false;
  /** True if the command has to be submitted as a `BlockingCall`. */
  blocks = false;
  /** True if a long reply may be sent in parts (reply-parts.ts). */
  acceptsParts = false;
  /**
   * True if the client routed the call by a key other than the command's first key. Such a call must not be submitted.
   */
  isMisrouted = false;
  /** The slot of the first key, or `ACROSS_SHARDS`. */
  slot: Slot = 0;
  /** Set if the reply is an error. */
  error: ErrorReason | null = null;
  use: CacheUse = 'none';
  keyCount = 0;
  hits = 0;
  misses = 0;
  /** The last result of `checkPermissions`. */
  denial: Rejection | null = null;
  /** If set, this is the call's `Reply`, and nothing must be submitted. */
  localReply: Uint8Array | null = null;
  private script: StoredScript | null = null;
  /** True if the client has chosen the shard, by the call's first key. */
  private hasShard = false;
  private hasHome = false;
  private isLookupAcrossShards = false;
  private isResolve = false;

  constructor(
    private readonly deps: CallDeps,
    private readonly guard: OperationGuard,
    private readonly request: Correlated,
    /** Whether this node checks that all keys are in one shard. If false, the shard makes that check. */
    private readonly checksShards: boolean,
    /** See `NEEDS_LEASE`. */
    private readonly hasWaited: boolean,
  ) {}

  /** Whether the call was accepted, but has no command to submit. */
  get staysHere(): boolean {
    return this.isMisrouted || this.localReply !== null;
  }

  /**
   * Like `encodeCommand`, but for the operation that `op` has just read from a pipeline request. Check `isMisrouted`
   * afterward.
   */
  encode(w: ByteWriter, op: PipelineRequestReader, headerFlags: number, nowMs: MonoMs): Rejection | null {
    this.hasShard = op.shard !== 0;
    this.hasHome = hasHome(op);
    this.isResolve = op.isResolve;
    const isRouted = op.sequence !== 0 || op.keyEnd > op.keyStart;
    try {
      const call = CALL_OPERATION.decode(op.bytes.subarray(op.valueStart, op.valueEnd));
      const routedBy = isRouted ? op.bytes.subarray(op.keyStart, op.keyEnd) : null;
      const rejection = this.encodeCommand(w, call, headerFlags, nowMs, routedBy);
      this.acceptsParts = call.acceptsParts && rejection === null && !this.staysHere;
      if (this.acceptsParts) allowSlices(w.buffer, 0);
      return rejection;
    } catch (error) {
      if (!(error instanceof MalformedMessage)) throw error;
      return invalid(`malformed operation: ${error.message}`);
    }
  }

  /**
   * Encodes the command into `w`, which must be empty. Returns why it is rejected, or null if it may be submitted.
   * `headerFlags` apply only to writes.
   */
  encodeCommand(
    w: ByteWriter,
    call: NamedCommand,
    headerFlags: number,
    nowMs: MonoMs,
    routedBy: Uint8Array | null = null,
  ): Rejection | null {
    const { deps, guard, request } = this;
    const { valueBytesMax, commandBytesMax } = deps.limits;
    const bytes = call.args.reduce((sum, { length }) => sum + length, 0);
    if (call.args.some(({ length }) => length > argumentBytesMaxOf(valueBytesMax)))
      return this.rejectOversized(call, `ERR value is longer than ${valueBytesMax} bytes`);
    if (bytes > commandBytesMax)
      return this.rejectOversized(call, `ERR command is longer than ${commandBytesMax} bytes`);

    const args = argumentsOf(call, bytes);
    const command = COMMANDS[findCommandIndex(args)]?.resolve(args);
    if (command === undefined) return invalid(fromByteText(unknownCommandText(args)));
    this.name = command.name;
    const rejection = this.check(command, args) ?? guard.checkDatabase(request, call.database);
    if (rejection !== null) return rejection;

    this.keyAt = command.firstKeyIn(args);
    if (this.keyAt !== 0) this.key = copyBytes(args.bytes, args.start(this.keyAt), args.end(this.keyAt));
    this.slot = deps.gateway.placements.slotOf(call.database, this.key);
    // A script without keys stays in the shard that its client chose. The keys that it uses are moved there.
    const isPinned = this.hasShard || headerFlags !== 0;
    const located =
      this.checksShards && command.name !== DUMP && !(isPinned && this.keyAt === 0)
        ? deps.gateway.locate(call.database, command, args)
        : this.slot;
    this.isLookupAcrossShards =
      this.isResolve && deps.gateway.locate(call.database, command, args) === ACROSS_SHARDS;
    // Only a script can run apart from its first key, if that key is empty or missing.
    const isElsewhere =
      located !== ACROSS_SHARDS && deps.gateway.commonSlot(located, this.slot) === ACROSS_SHARDS;
    if (located === ACROSS_SHARDS || isElsewhere) this.slot = located;
    this.isMisrouted = routedBy !== null && !equalBytes(routedBy, this.key);
    if (this.isMisrouted) return null;
    if (isElsewhere && isPinned) return SCRIPT_ELSEWHERE;
    const isWrite = this.script === null ? command.isWrite : !runsAsRead(command, this.script);
    const flags = isWrite ? headerFlags : 0;
    this.blocks = !this.isResolve && command.blocks(args);
    if (this.blocks && flags !== 0 && !this.hasHome) return BLOCKS_IN_SESSION;
    if (this.blocks && deps.blockingCalls.rejection !== null) return deps.blockingCalls.rejection;
    if (this.slot === ACROSS_SHARDS && flags !== 0 && !this.hasHome) return SESSION_ACROSS_SHARDS;
    const excess = guard.charge(bytes, nowMs);
    if (excess !== null) return excess;

    const event = guard.onCommand(request, command, args, call.database, nowMs);
    if (event !== null) this.audited.push(event);
    this.isWrite = isWrite;
    this.use = command.definition?.metric ?? 'none';
    this.keyCount = countKeys(command, args);
    if (command.name === DUMP) {
      this.localReply = replyOfBytes(deps.scripts.functions.dump);
      return null;
    }
    // A script always includes its text, so that a retry doesn't depend on which scripts the shard still stores.
    if (this.script === null) encodeCall(w, command, args, flags);
    else {
      const { permissions } = guard.login.principal;
      encodeScript(w, this.script, args, permissions, !isWrite, true, flags);
      if (this.script.needs.subscribers !== false)
        putFacts(w, permissions, uncountedFact(Uncounted.otherApi));
    }
    putDatabase(w.buffer, 0, call.database);
    return null;
  }

  /** For a `resolve`, see `ShardOperation.spansShards`. */
  spansShards(): boolean {
    return this.isLookupAcrossShards;
  }

  /** Looks up the command's name without copying its arguments, so that `quorate doctor` can name it. */
  private rejectOversized(call: NamedCommand, message: string): Rejection {
    this.name = COMMANDS[findCommandIndex(argumentsOf({ ...call, args: [] }, 0))]?.name ?? this.name;
    return tooLarge(message);
  }

  private check(command: Command, args: Arguments): Rejection | null {
    const { deps } = this;
    const error =
      validateCommand(command, args, this) ??
      (command.id === 0 ? null : validateData(command, args, deps.limits.valueBytesMax));
    if (error !== null)
      return this.denial ?? { reason: REASONS[error.check], message: fromByteText(error.text) };
    if (callsFunction(command) || command.name === DUMP) {
      const { lease } = deps.scripts.functions;
      if (!this.hasWaited && lease.mustWait()) return NEEDS_LEASE;
      if (lease.isLost) {
        const { code, message } = deps.scripts.functions.whyNoLease();
        return { reason: code, message };
      }
    }
    if (!isScript(command)) return null;
    const script = scriptOfCall(deps.scripts, command, args);
    if (script instanceof ScriptError)
      return (script.isLimit ? tooLarge : invalid)(fromByteText(script.text));
    this.script = script;
    return null;
  }

  /** Returns the gateway flags for the call, given those of the request's reads. */
  flagsOf(readFlags: number): number {
    // Only the log can put a read-only script's time in order with the times of other scripts.
    return this.script?.namesTime === true ? READS_IN_LOG : readFlags;
  }

  get scriptsEnabled(): boolean {
    return this.deps.scriptsEnabled();
  }

  get clusterVersion(): number {
    return this.deps.clusterVersion();
  }

  contextErrorOf(command: Command): string {
    return (command.id !== 0 && command.keys.length > 0) || isScript(command) || command.name === DUMP
      ? ''
      : notCallableText(command);
  }

  denialOf(command: Command, args: Arguments): string {
    return this.checkPermissions(command, args)?.message ?? '';
  }

  checkPermissions(command: Command, args: Arguments): Rejection | null {
    return (this.denial = this.guard.checkCommand(this.request, command, args));
  }

  /**
   * Decodes the result `bytes[start, end)` into `deps.outcome`. The outcome is a `Reply` if the cluster ran the
   * command, and otherwise a failure.
   */
  readResult(bytes: Uint8Array, start: number, end: number): void {
    const { outcome } = this.deps;
    const tag = bytes[start];
    if (tag === Tag.failed || (tag === Tag.error && !isReply(bytes[start + 1] as KvError)))
      return outcome.read(OperationKind.call, 0, bytes, start, end);
    const w = WireWriter.withRoom(end - start + 32, BUFFERS);
    try {
      if (tag === Tag.error) this.putError(w, errorTextOf(new ByteReader(bytes, start + 1, end)));
      else if (tag === Tag.reply && this.script !== null)
        this.putScriptResult(w, new ByteReader(bytes, start + 1, end));
      else this.putReply(w, new ByteReader(bytes, start, end));
    } catch (error) {
      w.discard();
      // A client that reuses a sequence number gets the result of the first write with that number. That write may have
      // been a script, whose result can't be converted here.
      if (!(error instanceof UnexpectedResult) || !this.isWrite) throw error;
      return outcome.reject(SEQUENCE_REUSED);
    }
    outcome.succeed(this.isWrite && this.error === null, w.view());
  }

  /**
   * Whether a long result can be this call's. A client that reuses a sequence number gets the result of the first write
   * with that number.
   */
  mayHaveResult(tag: number): boolean {
    return tag !== Tag.failed && tag !== Tag.error && (tag === Tag.reply) === (this.script !== null);
  }

  /** Call this before a script's reply is sent in parts. */
  onScriptReply(r: ByteReader): void {
    const error = scriptErrorOf(r);
    if (error !== null) this.onErrorReply(error);
  }

  /** Counts the call's error if it is due to a limit. */
  countLimitHit(text: string): void {
    this.deps.limitHits.onError(text, this.name, this.script?.name);
  }

  private onErrorReply(text: string): void {
    this.error = reasonOfErrorReply(text);
    this.countLimitHit(text);
  }

  private putError(w: WireWriter, text: string): void {
    this.onErrorReply(text);
    w.u8(ReplyTag.error);
    w.text(text);
  }

  private putScriptResult(w: WireWriter, r: ByteReader): void {
    r.skip(4); // the reply's length
    const error = scriptErrorOf(r);
    if (error === null) putScriptReply(w, r);
    else this.putError(w, error);
  }

  /** Converts the result at the reader (shard/protocol/result.ts) to the fields of a `Reply`. */
  putReply(w: WireWriter, r: ByteReader): void {
    const tag = r.u8();
    switch (tag) {
      case Tag.nil:
      case Tag.nullArray:
        this.misses++;
        w.u8(ReplyTag.nil);
        return w.u8(1);
      case Tag.ok:
      case Tag.text:
        w.u8(ReplyTag.status);
        return w.text(tag === Tag.ok ? 'OK' : r.utf8(r.u8()));
      case Tag.int:
        w.u8(ReplyTag.integer);
        return w.sint64(r.safeI64());
      case Tag.double:
        w.u8(ReplyTag.real);
        return w.double(readDouble(r));
      case Tag.bytes: {
        // Copy straight from the buffer. Creating a view of each element would stall the node on a long reply.
        const length = r.u32();
        r.skip(length);
        this.hits++;
        w.u8(ReplyTag.value);
        w.uint32(length);
        return w.bytes(r.buffer, r.position - length, r.position);
      }
      case Tag.error:
        w.u8(ReplyTag.error);
        return w.text(errorTextOf(r));
      case Tag.array:
      case Tag.set: {
        const listAt = open(w, tag === Tag.set ? ReplyTag.set : ReplyTag.array);
        for (let left = r.u32(); left > 0; left--) this.putNested(w, ReplyListTag.items, r);
        return w.closeNested(listAt);
      }
      case Tag.pairs: {
        const listAt = open(w, ReplyTag.array);
        for (let left = r.u32(); left > 0; left--) {
          const itemAt = open(w, ReplyListTag.items);
          const pairAt = open(w, ReplyTag.array);
          this.putNested(w, ReplyListTag.items, r);
          this.putNested(w, ReplyListTag.items, r);
          w.closeNested(pairAt);
          w.closeNested(itemAt);
        }
        return w.closeNested(listAt);
      }
      case Tag.table:
      case Tag.map: {
        const mapAt = open(w, ReplyTag.map);
        for (let left = r.u32(); left > 0; left--) {
          const entryAt = open(w, ReplyMapTag.entries);
          this.putNested(w, ReplyEntryTag.key, r);
          this.putNested(w, ReplyEntryTag.value, r);
          w.closeNested(entryAt);
        }
        return w.closeNested(mapAt);
      }
      default:
        throw new UnexpectedResult(`tag ${tag} in the result of a command`);
    }
  }

  private putNested(w: WireWriter, fieldTag: number, r: ByteReader): void {
    const at = open(w, fieldTag);
    this.putReply(w, r);
    w.closeNested(at);
  }
}

/** Reads a double, starting after its tag. Most scores are integers, which can be parsed without creating a string. */
function readDouble(r: ByteReader): number {
  const length = r.u8();
  const digits = length <= EXACT_DIGITS_MAX ? parseDigits(r.buffer, r.position, r.position + length) : -1;
  if (digits < 0) return Number(r.utf8(length).replace('inf', 'Infinity'));
  r.skip(length);
  return digits;
}

function argumentsOf({ command, args }: NamedCommand, bytes: number): Arguments {
  const name = command.slice(0, NAME_LENGTH_MAX);
  const w = new ByteWriter(3 * name.length + bytes + 4 * (args.length + 1));
  w.u32(0);
  w.utf8(name);
  writeU32(w.buffer, 0, w.length - 4);
  for (const argument of args) putValue(w, argument);
  return argumentsFrom(new EncodedArguments().read(w.buffer, 0, w.length), 1);
}

function replyOfBytes(bytes: Uint8Array): Uint8Array {
  const w = new WireWriter(bytes.length + 8);
  w.u8(ReplyTag.value);
  w.uint32(bytes.length);
  w.bytes(bytes, 0, bytes.length);
  return w.view();
}

function tooLarge(message: string): Rejection {
  return { reason: 'TOO_LARGE', message };
}

/** EVALSHA isn't included, because it may have to wait while the node fetches the script from other nodes. */
function isScript(command: Command): boolean {
  return command.name === 'eval' || command.name === 'eval_ro' || callsFunction(command);
}

function notCallableText({ name, id, categories }: Command): string {
  const alternative =
    id !== 0 && !name.includes('|')
      ? 'use the scan or clear operation, or a Redis client'
      : categories.includes('transaction')
        ? 'use the transaction operation, or a Redis client'
        : 'use a Redis client';
  return `ERR the generic call runs only EVAL, FCALL, their _RO forms, FUNCTION DUMP and data commands with keys; for '${name}' ${alternative}`;
}

/**
 * Whether the error is the command's own reply. Other errors concern the cluster, and clients may retry some of them.
 */
function isReply(error: KvError): boolean {
  return COMMAND_ERRORS.has(KV_REJECTIONS[error]?.reason);
}

/** Reads an error, starting after its tag. */
function errorTextOf(r: ByteReader): string {
  const error = r.u8();
  return error === KvError.other ? fromByteText(readErrorText(r)) : kvErrorText(error, '');
}

/**
 * Converts an error text that has one character per byte to the UTF-8 that protobuf requires. As in Redis, line breaks
 * are replaced by spaces.
 */
function fromByteText(text: string): string {
  return decodeUtf8(Uint8Array.from(text, (character) => character.charCodeAt(0))).replace(/[\r\n]/g, ' ');
}
