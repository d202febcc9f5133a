/**
 * The generic call: any data command of the registry that has keys (docs/decisions/0097-generic-call.md). It is
 * checked like a command of a Redis client, and its result becomes a `Reply`. Nothing here knows a particular command.
 */
import type { AuditEvent } from '../../access/index.js';
import {
  ByteReader,
  ByteWriter,
  copyBytes,
  decodeUtf8,
  EMPTY_BYTES,
  encodeUtf8,
  equalBytes,
  KNOWN_VERSIONS,
  type Correlated,
  type ErrorReason,
  type MonoMs,
  type Slot,
} from '../../base/index.js';
import { WireWriter } from '../../base/protobuf/index.js';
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
} from '../../codec/cache/index.js';
import {
  argumentsFrom,
  COMMANDS,
  encodeCall,
  EncodedArguments,
  findRow,
  KvError,
  kvErrorText,
  limitErrorOf,
  parseDigits,
  putDatabase,
  putValue,
  readErrorText,
  Tag,
  wrongArityText,
  type Arguments,
  type Command,
} from '../../kv/index.js';
import {
  argumentBytesMaxOf,
  ACROSS_SHARDS,
  countKeys,
  countKeysInShard,
  notServedYetText,
  unknownCommandText,
  unknownSubcommandText,
  writesToOtherShard,
} from '../command-checks.js';
import type { CacheUse } from '../front-end-metrics.js';
import type { CallDeps } from './call-deps.js';
import type { CallCounts } from './metrics.js';
import type { OperationGuard } from './operation-guard.js';
import { COMMAND_ERRORS, KV_REFUSALS, SEQUENCE_REUSED, UnexpectedResult } from './operation-outcome.js';
import { invalid, SESSION_ACROSS_SHARDS, type Refusal } from './operation.js';

/** Longer than any command's name, and as much as an error quotes. */
const NAME_LENGTH_MAX = 128;
const EXACT_DIGITS_MAX = 15;
const REPLY_LOST = kvErrorText(KvError.replyNotKept, '');

/** One generic call, from its request to its result. */
export class CommandCall implements CallCounts {
  /** What the audit trail records once the call has its result. */
  readonly audited: AuditEvent[] = [];
  /** The command's name, once it is known to be one. */
  name = 'call';
  /** The first key, and its index among the arguments; empty and 0 without one. */
  key: Uint8Array = EMPTY_BYTES;
  keyAt = 0;
  isWrite = false;
  /** The client has routed the operation by something else than `key`, so it must not be submitted. */
  isMisrouted = false;
  /** The slot of the first key, or `ACROSS_SHARDS`. */
  slot: Slot = 0;
  /** Set if the reply is an error. */
  error: ErrorReason | null = null;
  use: CacheUse = 'none';
  keyCount = 0;
  hits = 0;
  misses = 0;

  constructor(
    private readonly deps: CallDeps,
    private readonly guard: OperationGuard,
    private readonly request: Correlated,
    /** False leaves it to the shard to refuse keys of other shards. */
    private readonly checksShards = true,
  ) {}

  /** Like `encodeCommand`, for the operation that a stream's reader holds. Check `isMisrouted` afterwards. */
  encode(w: ByteWriter, op: PipelineRequestReader, headerFlags: number, nowMs: MonoMs): Refusal | null {
    const isRouted = op.sequence !== 0 || op.keyEnd > op.keyStart;
    try {
      const call = CALL_OPERATION.decode(op.bytes.subarray(op.valueStart, op.valueEnd));
      const routedBy = isRouted ? op.bytes.subarray(op.keyStart, op.keyEnd) : null;
      return this.encodeCommand(w, call, headerFlags, nowMs, routedBy);
    } catch (error) {
      if (!(error instanceof MalformedMessage)) throw error;
      return invalid(`malformed operation: ${error.message}`);
    }
  }

  /** Writes the command to the empty `w`, and returns null if it may be submitted. `headerFlags` count only for a write. */
  encodeCommand(
    w: ByteWriter,
    call: CallOperation,
    headerFlags: number,
    nowMs: MonoMs,
    routedBy: Uint8Array | null = null,
  ): Refusal | null {
    const { deps, guard, request } = this;
    const { valueBytesMax, commandBytesMax } = deps.limits;
    const bytes = call.args.reduce((sum, { length }) => sum + length, 0);
    if (call.args.some(({ length }) => length > argumentBytesMaxOf(valueBytesMax)))
      return tooLarge(`ERR value is longer than ${valueBytesMax} bytes`);
    if (bytes > commandBytesMax) return tooLarge(`ERR command is longer than ${commandBytesMax} bytes`);

    const args = argumentsOf(call, bytes);
    const command = COMMANDS[findRow(args)]?.resolve(args);
    if (command === undefined) return invalid(fromByteText(unknownCommandText(args)));
    this.name = command.name;
    const refusal = this.check(command, args) ?? guard.checkDatabase(request, call.database);
    if (refusal !== null) return refusal;

    this.keyAt = command.firstKeyIn(args);
    if (this.keyAt !== 0) this.key = copyBytes(args.bytes, args.start(this.keyAt), args.end(this.keyAt));
    this.slot = deps.gateway.placements.slotOf(call.database, this.key);
    const isAcrossShards =
      countKeysInShard(deps.gateway, call.database, this.slot, command, args) < 0 ||
      writesToOtherShard(deps.gateway, call.database, command, args);
    if (isAcrossShards && this.checksShards) this.slot = ACROSS_SHARDS;
    this.isMisrouted = routedBy !== null && !equalBytes(routedBy, this.key);
    if (this.isMisrouted) return null;
    if (this.slot === ACROSS_SHARDS && command.isWrite && headerFlags !== 0) return SESSION_ACROSS_SHARDS;
    const excess = guard.charge(bytes, nowMs);
    if (excess !== null) return excess;

    const event = guard.onCommand(request, command, args, call.database, nowMs);
    if (event !== null) this.audited.push(event);
    this.isWrite = command.isWrite;
    this.use = command.definition?.metric ?? 'none';
    this.keyCount = countKeys(command, args);
    encodeCall(w, command, args, command.isWrite ? headerFlags : 0);
    putDatabase(w.buffer, 0, call.database);
    return null;
  }

  private check(command: Command, args: Arguments): Refusal | null {
    const { deps } = this;
    if (command.subcommands.length > 0 && args.count > 1)
      return invalid(fromByteText(unknownSubcommandText(command, args)));
    const isServed = command.id !== 0 && command.keys.length > 0;
    if (!isServed && command.subcommands.length === 0) return invalid(notCallableText(command));
    if (!command.fitsArity(args.count) || !command.hasWholeKeys(args.count))
      return invalid(wrongArityText(command.name));
    if (!isServed) return invalid(notCallableText(command));
    const refusal =
      tooLarge(command.sizeErrorOf(args)) ?? this.guard.checkCommand(this.request, command, args);
    if (refusal !== null) return refusal;
    if (command.clusterVersion > Math.max(KNOWN_VERSIONS.min, deps.clusterVersion()))
      return { reason: 'UNSUPPORTED_VERSION', message: notServedYetText(command.name) };
    return tooLarge(limitErrorOf(command, args, deps.limits.valueBytesMax));
  }

  /** Puts the result `bytes[start, end)` into `deps.outcome`: a `Reply`, or a failure if the cluster didn't run the command. */
  readResult(bytes: Uint8Array, start: number, end: number): void {
    const { outcome } = this.deps;
    const tag = bytes[start];
    if (tag === Tag.failed || (tag === Tag.error && !isReply(bytes[start + 1] as KvError)))
      return outcome.read(OperationKind.call, 0, bytes, start, end);
    const w = new WireWriter(end - start + 32);
    try {
      if (tag === Tag.error) this.putError(w, errorTextOf(new ByteReader(bytes, start + 1, end)));
      else this.putReply(w, new ByteReader(bytes, start, end));
    } catch (error) {
      // A client that uses a sequence twice gets the first write's result, which may be a script's.
      if (!(error instanceof UnexpectedResult) || !this.isWrite) throw error;
      return outcome.refuse(SEQUENCE_REUSED);
    }
    outcome.succeed(this.isWrite && this.error === null, w.view());
  }

  /** Replaces the reply of a write, which is too large to send. A failure would say that the write had no effect. */
  dropReply(): void {
    const w = new WireWriter(128);
    this.putError(w, REPLY_LOST);
    this.deps.outcome.succeed(true, w.view());
  }

  private putError(w: WireWriter, text: string): void {
    this.error = reasonOfErrorReply(text);
    w.u8(ReplyTag.error);
    w.text(text);
  }

  /** Converts the result at the reader (kv/encoding/result.ts) to the fields of a `Reply`. */
  private putReply(w: WireWriter, r: ByteReader): void {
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
        // A view of each element would stall the node on a long reply.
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

/** The reader is after the tag of a double. Most scores are integers, which need no string. */
function readDouble(r: ByteReader): number {
  const length = r.u8();
  const digits = length <= EXACT_DIGITS_MAX ? parseDigits(r.buffer, r.position, r.position + length) : -1;
  if (digits < 0) return Number(r.utf8(length).replace('inf', 'Infinity'));
  r.skip(length);
  return digits;
}

function open(w: WireWriter, fieldTag: number): number {
  w.u8(fieldTag);
  return w.openNested();
}

function argumentsOf({ command, args }: CallOperation, bytes: number): Arguments {
  const name = encodeUtf8(command.slice(0, NAME_LENGTH_MAX));
  const w = new ByteWriter(name.length + bytes + 4 * (args.length + 1));
  putValue(w, name);
  for (const argument of args) putValue(w, argument);
  return argumentsFrom(new EncodedArguments().read(w.buffer, 0, w.length), 1);
}

/** Null for the empty text. */
function tooLarge(message: string): Refusal | null {
  return message === '' ? null : { reason: 'TOO_LARGE', message };
}

function notCallableText({ name, id, categories }: Command): string {
  const alternative =
    id !== 0 && !name.includes('|')
      ? 'use the scan or clear operation, or a Redis client'
      : categories.includes('transaction')
        ? 'use the transaction operation, or a Redis client'
        : 'use a Redis client';
  return `ERR the generic call runs only data commands with keys; for '${name}' ${alternative}`;
}

/** Whether the error is the command's own reply. The others are about the cluster, and clients may retry after some. */
function isReply(error: KvError): boolean {
  // As a failure, a lost reply would make the SDK retry until its deadline.
  return error === KvError.replyNotKept || COMMAND_ERRORS.has(KV_REFUSALS[error]?.reason);
}

/** The reader is after the tag of an error. */
function errorTextOf(r: ByteReader): string {
  const error = r.u8();
  return error === KvError.other ? fromByteText(readErrorText(r)) : kvErrorText(error, '');
}

/** Error texts quote arguments with one character per byte, and protobuf strings are UTF-8. Like Redis, it drops line breaks. */
function fromByteText(text: string): string {
  return decodeUtf8(Uint8Array.from(text, (character) => character.charCodeAt(0))).replace(/[\r\n]/g, ' ');
}
