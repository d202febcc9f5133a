/**
 * Puts one connection's replies in command order. A command's number in that order is its sequence. Results arrive in
 * any order, each with a token that identifies its command. A reply goes straight to `output` if all previous commands'
 * replies have already gone there. Otherwise the reply is early, and is buffered until its turn.
 *
 * The replies buffered for a client are bounded, however much it requests at once. If there is no space for a reply,
 * the reply is dropped and its read is postponed. The read is resent once the client has received the earlier replies
 * (docs/decisions/0029-replies-that-wait.md). A write's reply is never dropped. Instead, the gateway delays further writes
 * while there is no space.
 *
 * A long result isn't encoded when it arrives. It waits for its turn, and is then encoded in slices (long-reply.ts).
 */
import {
  assert,
  ByteReader,
  ByteWriter,
  copyBytes,
  EMPTY_BYTES,
  reasonFromNumber,
  type ErrorReason,
  type MonoMs,
  type Slot,
} from '../../../base/index.js';
import {
  heldBytesOf,
  Outcome,
  putFailed,
  Tag,
  writeError,
  writePush,
  type RespVersion,
  type ResultEncoder,
} from '../../../protocol/index.js';
import { COPIED_WRITE_BYTES } from '../../../ports/index.js';
import { UNSENT_BYTES_PAUSE } from '../../stream-flow-control.js';
import { isMuted, type ReplyForm } from '../client-state.js';
import { SLICE_MARGIN_BYTES, type CommandGateway, type Pop } from '../../../gateway/port.js';
import { ShardAccess, type CommandSpec } from '../command-context.js';
import {
  ASSUMED_VALUE_BYTES,
  KEPT_REPLIES_SHARE,
  OUTPUT_PIECE_BYTES,
  SINGLE_REPLY_SHARE,
  UNREPEATABLE_READS_SHARE,
} from '../limits.js';
import type { RespMetrics } from '../stats/metrics.js';
import type { MultiShardCommand, QueryingCommand } from '../scans/multi-shard-command.js';
import { LongCommandReply, type LongReply, type LongReplyState } from '../long-reply.js';
import type { RuntimeSettings } from '../node-operations.js';
import {
  FIRST_PART_TOKEN,
  PendingParts,
  PendingReplies,
  type CommandResender,
  type ScanQuerySender,
} from './pending-replies.js';
import type { ServerStatistics } from '../stats/statistics.js';
import { TransactionReply } from '../transactions/transaction-reply.js';
import { UnwrittenPops } from './unwritten-pops.js';

const TOO_MUCH_UNREAD =
  'ERR the unread replies of this connection are larger than the setting limits.outputBytesMax allows; ' +
  'read them before you send more commands';
/** A result up to this size is never replaced with an error, which wouldn't be any shorter. */
const SHORT_RESULT_BYTES_MAX = 128;
const NOT_WRITING = -1;

/** What the queue needs from its server. */
export interface ReplyQueueDeps {
  readonly gateway: CommandGateway;
  readonly encoder: ResultEncoder;
  readonly metrics: RespMetrics;
  readonly commands: readonly CommandSpec[];
  readonly statistics: ServerStatistics;
  readonly settings: RuntimeSettings;
  readonly limits: { readonly outputBytesMax: number };
}

export interface ReplyListener {
  /** Called when a command took at least `settings.longMs`. */
  onLongCommand(commandIndex: number, sequence: number, durationMs: number): void;
  /** Called before `onReply` if the command failed. `sequence` and `command` are null for the current command. */
  onError(sequence: number | null, command: string | null, reply: Uint8Array): void;
  /** Called when a reply has been written at `start`. `sequence` is null for the current command. */
  onReply(sequence: number | null, bytes: Uint8Array, start: number): void;
}

/** A long reply, and what the metrics need to know when it is complete. */
interface PendingLongReply {
  readonly reply: LongReply;
  /** The part of `ReplyQueue.longBytes` that belongs to this reply. */
  heldBytes: number;
  /** The time until its first slice was written. NaN until then. */
  durationMs: number;
  values: number;
  nulls: number;
}

export class ReplyQueue {
  readonly output = new ReplyOutput();
  /** Pops, such as LPOP, whose replies haven't been written yet. Null until a pop has removed an element. */
  pops: UnwrittenPops | null = null;
  private onOutput: ((sequence: number) => void) | null = null;
  private readonly pending = new PendingReplies();
  private readonly parts = new PendingParts();
  private budget: ReplyBudget;
  /** The sequence of the early reply that is being written between `begin` and `end`, or NOT_WRITING. */
  private writingSequence = NOT_WRITING;
  /** Where the reply that is being written begins. */
  private replyStart = 0;
  /** Whether the client has turned off that reply. */
  private isReplyMuted = false;
  /** All writes before this sequence have their results. */
  private writesCompletedTo = 0;
  /** See `exemptBytes`. */
  private exemptBytesMax = 0;
  /** Like `exemptBytesMax`, for the slices of the long replies to reads. */
  private sliceBytesMax = 0;
  /** The long replies by sequence, or null if there are none. Their commands count as waiting for a result. */
  private long: Map<number, PendingLongReply> | null = null;
  /** The memory that the long replies hold. */
  longBytes = 0;
  private isClosed = false;
  /** The size of the first command's result, if memory was reserved for it before it was resent. */
  reservedBytes = 0;

  /** `wake` asks for a turn of the connection. */
  constructor(
    private readonly deps: ReplyQueueDeps,
    private readonly listener: ReplyListener,
    private readonly wake: () => void,
  ) {
    this.budget = new ReplyBudget(deps.limits.outputBytesMax);
  }

  /** The number of commands whose replies are unsent. */
  get count(): number {
    return this.pending.count;
  }

  /** Like `count`, but includes the parts of multi-shard commands. */
  get inFlight(): number {
    return this.pending.count + this.parts.count;
  }

  /** The total size of the commands in `count`. */
  get commandBytes(): number {
    return this.pending.commandBytes;
  }

  /** The size of all buffered replies, whether ready, early or incomplete. */
  get keptBytes(): number {
    const { output, pending, parts } = this;
    return output.length + pending.earlyBytes + parts.keptBytes + this.longBytes;
  }

  /**
   * How many of `keptBytes` don't count toward `limits.outputBytesMax`, because they may belong to replies that can't be
   * fetched again. This is an upper bound, which returns to 0 when the client has read everything.
   */
  get exemptBytes(): number {
    return this.exemptBytesMax + this.sliceBytesMax + this.longBytes + this.parts.scanBytes;
  }

  /** Whether the connection holds or has reserved memory for a large reply. */
  get hasLargeReply(): boolean {
    return this.longBytes + this.reservedBytes + this.parts.scanBytes > 0;
  }

  /** Whether a write may be waiting for its result, or for its reply to be sent. */
  get mayOweWriteReplies(): boolean {
    return this.exemptBytesMax > 0 || this.hasPendingWrite();
  }

  /** Call this when bytes have been sent. `streamBytes` is how many of them the stream still buffers. */
  onSent(streamBytes: number): void {
    this.exemptBytesMax = Math.min(this.exemptBytesMax, this.keptBytes + streamBytes);
    this.sliceBytesMax = Math.min(this.sliceBytesMax, this.output.length + streamBytes);
    this.followLimit(streamBytes);
  }

  /** The `limits.outputBytesMax` that currently applies to this connection. */
  get outputBytesMax(): number {
    return this.budget.outputBytesMax;
  }

  /** Adopts a changed limit. A lower one waits until the buffered replies fit, or it would close the connection. */
  followLimit(streamBytes: number): void {
    const { outputBytesMax } = this.deps.limits;
    if (outputBytesMax === this.outputBytesMax) return;
    if (
      outputBytesMax > this.outputBytesMax ||
      this.keptBytes + streamBytes <= outputBytesMax * KEPT_REPLIES_SHARE
    )
      this.budget = new ReplyBudget(outputBytesMax);
  }

  /** The size of the dropped replies, which are read again once the client has caught up. */
  get droppedBytes(): number {
    return this.pending.droppedBytes;
  }

  /** Whether some reads may have to be resent, in which case no write may be sent until they finish. */
  get mustReadBeforeWrite(): boolean {
    const { pendingValues } = this.pending;
    return (
      pendingValues > 0 && (this.budget.mayBeExceededBy(pendingValues) || this.deps.gateway.memory.isFull)
    );
  }

  /** Whether any reads have to be resent. */
  get hasReadsToResend(): boolean {
    return this.pending.postponedCount > 0;
  }

  /**
   * Whether later commands have to wait: for a scan or transaction in progress, for reads that have to be resent, or
   * because the values that are being read probably exceed the buffer limit.
   */
  get holdsBackCommands(): boolean {
    return (
      this.parts.isBlocked || this.hasReadsToResend || this.budget.isExceededBy(this.pending.pendingValues)
    );
  }

  // Immediate replies.

  /** True between `begin` and `end` for a reply that is written before its turn. */
  get isWriting(): boolean {
    return this.writingSequence !== NOT_WRITING;
  }

  /** Returns the writer for the current command's reply, which is sent in its turn. */
  begin(form: ReplyForm, nowMs: MonoMs): ByteWriter {
    assert(!this.isWriting, 'a reply was begun inside another reply');
    this.isReplyMuted = isMuted(form);
    if (this.pending.count === 0) return this.startReply(this.output.writer);
    this.writingSequence = this.pending.push(0, form, 0, 0, nowMs);
    return this.startReply(this.pending.beginEarlyReply(this.writingSequence));
  }

  end(outcome: Outcome): void {
    const w = this.isWriting ? this.pending.early : this.output.writer;
    this.finishReply(null, w, outcome);
    if (this.isWriting) this.pending.endEarlyReply(this.writingSequence);
    this.writingSequence = NOT_WRITING;
  }

  private startReply(w: ByteWriter): ByteWriter {
    this.replyStart = w.length;
    return w;
  }

  private finishReply(sequence: number | null, w: ByteWriter, outcome: Outcome): void {
    if (outcome !== Outcome.ok) {
      this.deps.statistics.errors.count(w.buffer, this.replyStart);
      const command = sequence === null ? null : this.spec(this.pending.commandIndexOf(sequence)).name;
      this.listener.onError(sequence, command, w.buffer.subarray(this.replyStart, w.length));
    }
    this.listener.onReply(sequence, w.buffer, this.replyStart);
    this.dropIfMuted(w);
  }

  private dropIfMuted(w: ByteWriter): void {
    if (this.isReplyMuted) w.length = this.replyStart;
  }

  /**
   * Adds a push message. `bytes[0, end)` is a RESP2 array, whose first byte is replaced for RESP3. The message is sent
   * after the replies to all commands so far, and never in the middle of a reply.
   *
   * @param isUrgent If replies are pending, send the message twice: immediately, and again after those replies. The
   *   first copy is skipped while a reply has been partly written.
   * @param isWaiting The client is in a blocking command, so the message goes before that command's reply.
   */
  push(version: RespVersion, bytes: Uint8Array, end: number, isUrgent: boolean, isWaiting = false): void {
    const { pending, output } = this;
    const isNext = pending.count === 0 || isWaiting;
    if (isUrgent && !isNext && this.long === null) writePush(output.writer, version, bytes, end);
    const w = isNext ? output.writer : pending.beginPush();
    writePush(w, version, bytes, end);
    if (!isNext) pending.endPush();
  }

  // Commands for shards.

  /** Adds a command that is about to be submitted. Returns its sequence, which is the token of its result. */
  addCommand(commandIndex: number, form: ReplyForm, keys: number, bytes: number, nowMs: MonoMs): number {
    const sequence = this.pending.push(commandIndex, form, keys, bytes, nowMs);
    if (this.spec(commandIndex).returnsValues) this.pending.expectValues(sequence, keys);
    return sequence;
  }

  /** Whether any write is still waiting for its result. With `sequence`, only the writes before that command count. */
  hasPendingWrite(sequence = this.pending.next): boolean {
    const { pending, deps } = this;
    for (;;) {
      const next = pending.nextWaiting(this.writesCompletedTo, sequence);
      this.writesCompletedTo = next;
      if (next === sequence) return false;
      if (deps.commands[pending.commandIndexOf(next)]?.access === ShardAccess.once) return true;
      this.writesCompletedTo = next + 1;
    }
  }

  /** Sets the time from which the command's duration is measured. */
  setStart(sequence: number, startMs: MonoMs): void {
    this.pending.setStart(sequence, startMs);
  }

  /** Finishes a command that has no reply, and only served to hold back later replies. */
  endWithoutReply(sequence: number): void {
    const { pending } = this;
    this.listener.onReply(sequence, EMPTY_BYTES, 0);
    if (!pending.isFirst(sequence)) {
      pending.beginEarlyReply(sequence);
      return pending.endEarlyReply(sequence);
    }
    this.completeFirst(sequence);
  }

  /** If the encoded command in `w` is a resendable read, keeps it together with its `slot`. */
  keepCommand(sequence: number, slot: Slot, w: ByteWriter): void {
    const { pending } = this;
    if (this.deps.commands[pending.commandIndexOf(sequence)]?.access === ShardAccess.resendable) {
      return pending.retainCommand(sequence, slot, w.buffer, 0, w.length);
    }
    pending.markNotResendable(sequence);
    this.budget.onWritten(w.length / Math.max(1, pending.keysOf(sequence)));
  }

  addPart(): number {
    return this.parts.addPart();
  }

  /**
   * Call this for a command that will be sent in a later event loop turn. It keeps earlier reads from being postponed,
   * because a resent read would see this command's effects.
   */
  markNotResendable(sequence: number): void {
    this.pending.markNotResendable(sequence);
  }

  /** Starts waiting for a transaction's result, after `markNotResendable`. `addPart` returns its token. */
  beginTransaction(sequence: number, reply: TransactionReply, isBlocking: boolean): void {
    reply.sequence = sequence;
    this.parts.beginParts(reply, isBlocking);
  }

  beginScan(sequence: number, scan: QueryingCommand): void {
    scan.sequence = sequence;
    this.pending.markNotResendable(sequence);
    this.parts.beginScan(scan);
  }

  sendScanQueries(sender: ScanQuerySender): void {
    this.parts.sendScanQueries(sender, this.wake);
  }

  // Results.

  /** Handles one result (protocol/result.ts). */
  onResult(token: number, bytes: Uint8Array, start: number, end: number, nowMs: MonoMs): void {
    if (token >= FIRST_PART_TOKEN) return this.onPart(token, new ByteReader(bytes, start, end), nowMs);
    const { pending, deps, budget } = this;
    const size = heldBytesOf(bytes, start, end);
    const spec = this.spec(pending.commandIndexOf(token));
    if (spec.returnsValues) budget.onRead(size, pending.keysOf(token));
    const failure = bytes[start] === Tag.failed ? reasonFromNumber(bytes[start + 1] as number) : null;
    const mustPostpone = this.isWorthResending(token, failure) || this.mustPostpone(token, size);
    if (this.reservedBytes > 0 && pending.isFirst(token)) this.reservedBytes = 0;
    if (mustPostpone) {
      deps.gateway.streams.discard(bytes, start);
      return this.postpone(token, size);
    }
    const isRepeatable = pending.canResend(token);
    const bytesMax = spec.isWrite ? Infinity : this.bytesMaxOfRead(token, isRepeatable);
    if (size > bytesMax && size > SHORT_RESULT_BYTES_MAX) {
      deps.gateway.streams.discard(bytes, start);
      return this.replyWithError(token, TOO_MUCH_UNREAD, nowMs);
    }
    if (deps.gateway.streams.isLong(bytes, start, end) && spec.access !== ShardAccess.none) {
      const stream = deps.gateway.streams.open(bytes, start, end, this.wake, 'strings');
      return this.addLong(token, new LongCommandReply(stream, pending.versionOf(token), spec.name), nowMs);
    }
    const w = this.beginReply(token);
    const outcome = deps.encoder.encode(w, bytes, start, end, pending.versionOf(token), spec.name);
    if (!isRepeatable) this.exemptBytesMax += w.length - this.replyStart;
    this.endReply(token, outcome, nowMs);
  }

  /** Like `onResult`, but for a pop such as LPOP whose elements must be requeued if its reply is never written. */
  onPopResult(
    sequence: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    nowMs: MonoMs,
    pop: Pop,
  ): void {
    if (this.pending.isMuted(sequence)) pop.acknowledge();
    else (this.pops ?? this.createPops()).add(sequence, pop);
    this.onResult(sequence, bytes, start, end, nowMs);
  }

  private createPops(): UnwrittenPops {
    const { output } = this;
    const pops = (this.pops = new UnwrittenPops());
    this.onOutput = (sequence) => pops.onOutput(sequence, output.takenBytes + output.length);
    return pops;
  }

  /** A read that can be repeated has been postponed if it doesn't fit. */
  private bytesMaxOfRead(sequence: number, isRepeatable: boolean): number {
    return isRepeatable || this.pending.isFirst(sequence) ? Infinity : this.roomForRead;
  }

  /** The size limit for the result of a read that can't be repeated. */
  private get roomForRead(): number {
    return this.budget.unrepeatableBytesMax - this.keptBytes;
  }

  /** See `GatewayClient.hasRoomForReply`. */
  hasRoomForReply(token: number): boolean {
    const sequence = token < FIRST_PART_TOKEN ? token : this.parts.commandOf(token).sequence;
    if (!this.hasRoomFor(sequence, 0)) return false;
    if (!this.deps.gateway.memory.isFull) return true;
    // The replies that wait behind this command may be what fills the node's memory.
    return this.pending.isFirst(sequence) && this.output.length === 0 && this.keptBytes > 0;
  }

  private onPart(token: number, reader: ByteReader, nowMs: MonoMs): void {
    const { pending, parts } = this;
    const command = parts.commandOf(token);
    if (command instanceof TransactionReply) {
      this.budget.onRead(reader.remaining, command.length);
      this.exemptBytesMax += reader.remaining;
    }
    parts.takeResult(token, reader, this.roomFor(command));
    if (!command.isComplete) return;
    const { sequence } = command;
    if (command instanceof TransactionReply && command.isLong)
      return this.addLong(sequence, command.inSlices(pending.versionOf(sequence), this.wake), nowMs);
    const longReply = command instanceof TransactionReply ? null : (command.longReply?.() ?? null);
    if (longReply !== null) return this.addLong(sequence, longReply, nowMs);
    const { name } = this.spec(pending.commandIndexOf(sequence));
    const w = this.beginReply(sequence);
    const { encoder, metrics } = this.deps;
    const outcome = command.encode(w, pending.versionOf(sequence), name, encoder);
    if (command instanceof TransactionReply) metrics.countReads(encoder.values, encoder.nulls);
    if (!pending.canResend(sequence)) this.exemptBytesMax += w.length - this.replyStart;
    this.endReply(sequence, outcome, nowMs);
  }

  /** How many bytes may be buffered for a transaction or scan, including those that it has already. */
  private roomFor(command: MultiShardCommand): number {
    if (!(command instanceof TransactionReply)) return this.budget.replyBytesMax;
    // Like any other read, a read-only transaction may exceed the buffer if its reply is the next one.
    if (command.isWrite || this.pending.isFirst(command.sequence)) return Infinity;
    return this.roomForRead + command.keptBytes;
  }

  /** Replies to a command that was added with `addCommand`, but needed no shard. */
  reply(sequence: number, write: (w: ByteWriter) => Outcome, nowMs: MonoMs): void {
    this.endReply(sequence, write(this.beginReply(sequence)), nowMs);
  }

  replyWithError(sequence: number, text: string, nowMs: MonoMs): void {
    writeError(this.beginReply(sequence), text);
    this.endReply(sequence, Outcome.error, nowMs);
  }

  private beginReply(sequence: number): ByteWriter {
    const { pending } = this;
    this.isReplyMuted = pending.isMuted(sequence);
    return this.startReply(
      pending.isFirst(sequence) ? this.output.writer : pending.beginEarlyReply(sequence),
    );
  }

  private endReply(sequence: number, outcome: Outcome, nowMs: MonoMs): void {
    const { pending } = this;
    const isFirst = pending.isFirst(sequence);
    const durationMs = nowMs - pending.startOf(sequence);
    this.countReply(sequence, outcome, durationMs);
    this.reportReply(sequence, isFirst ? this.output.writer : pending.early, outcome, durationMs);
    if (!isFirst) return pending.endEarlyReply(sequence);
    this.completeFirst(sequence);
  }

  private countReply(sequence: number, outcome: Outcome, durationMs: number): void {
    const { pending, deps } = this;
    deps.metrics.replied(
      pending.commandIndexOf(sequence),
      outcome,
      pending.keysOf(sequence),
      durationMs,
      deps.encoder,
    );
  }

  /** Call this when at least the start of the reply has been written to `w`. */
  private reportReply(sequence: number, w: ByteWriter, outcome: Outcome, durationMs: number): void {
    if (durationMs >= this.deps.settings.longMs)
      this.listener.onLongCommand(this.pending.commandIndexOf(sequence), sequence, durationMs);
    this.finishReply(sequence, w, outcome);
  }

  private completeFirst(sequence: number): void {
    this.onOutput?.(sequence);
    this.pending.completeFirst();
    this.pending.moveReadyInto(this.output.writer, this.onOutput);
  }

  // Long replies.

  private addLong(sequence: number, reply: LongReply, nowMs: MonoMs): void {
    // A command inside a transaction may have closed the connection.
    if (this.isClosed) return reply.close();
    if (this.pending.isMuted(sequence)) {
      reply.close();
      this.deps.encoder.values = this.deps.encoder.nulls = 0;
      return this.reply(sequence, () => Outcome.ok, nowMs);
    }
    const { heldBytes } = reply;
    (this.long ??= new Map<number, PendingLongReply>()).set(sequence, {
      reply,
      heldBytes,
      durationMs: NaN,
      values: 0,
      nulls: 0,
    });
    this.longBytes += heldBytes;
  }

  private removeLong(sequence: number, { reply, heldBytes }: PendingLongReply): void {
    reply.close();
    this.longBytes -= heldBytes;
    this.long?.delete(sequence);
    if (this.long?.size === 0) this.long = null;
  }

  get hasLongReplies(): boolean {
    return this.long !== null;
  }

  /**
   * If the next reply is a long one, and the output has room, prepares the reply's next slice. `failed` means that the
   * reply can't be completed, and either has begun or can be asked for again on a new connection.
   */
  prepareSlice(nowMs: MonoMs, isResumable: boolean): LongReplyState {
    const { first } = this.pending;
    const long = this.long?.get(first);
    if (long === undefined || this.output.length > 0) return 'waiting';
    const { memory } = this.deps.gateway;
    if (memory.isFull && Number.isNaN(long.durationMs) && this.keptBytes === 0) {
      memory.waitForRoom(0, this.wake);
      return 'waiting';
    }
    const state = long.reply.prepare();
    if (state !== 'failed' || isResumable || !Number.isNaN(long.durationMs)) return state;
    this.removeLong(first, long);
    const w = new ByteWriter();
    putFailed(w, 'UNAVAILABLE', 'the node that has the reply has dropped it, or is unreachable', 0);
    this.onResult(first, w.buffer, 0, w.length, nowMs);
    this.wake();
    return 'waiting';
  }

  /** Writes the slice that `prepareSlice` has found `ready`. */
  writeSlice(nowMs: MonoMs): void {
    const { pending, deps } = this;
    const { encoder } = deps;
    const { first } = pending;
    const { sliceBytes } = deps.gateway.streams;
    const long = this.long?.get(first) as PendingLongReply;
    const { reply } = long;
    const w = this.beginReply(first);
    w.reserve(sliceBytes + SLICE_MARGIN_BYTES);
    encoder.values = long.values;
    encoder.nulls = long.nulls;
    reply.writeSlice(w, sliceBytes, encoder);
    long.values = encoder.values;
    long.nulls = encoder.nulls;
    if (pending.canResend(first)) this.sliceBytesMax += w.length - this.replyStart;
    else this.exemptBytesMax += w.length - this.replyStart;
    // The time that the client takes to read the reply doesn't count toward the command's duration.
    if (Number.isNaN(long.durationMs))
      this.reportReply(first, w, reply.outcome, (long.durationMs = nowMs - pending.startOf(first)));
    if (!reply.isComplete) {
      // The next slice can travel while the client reads this one.
      reply.prepare();
      this.longBytes += reply.heldBytes - long.heldBytes;
      long.heldBytes = reply.heldBytes;
      return;
    }
    this.removeLong(first, long);
    if (!(reply instanceof LongCommandReply)) deps.metrics.countReads(long.values, long.nulls);
    this.countReply(first, reply.outcome, long.durationMs);
    this.completeFirst(first);
  }

  /** Call this when the connection is closed. */
  close(): void {
    this.isClosed = true;
    for (const command of this.parts.waiting) if (command instanceof TransactionReply) command.discard();
    for (const [sequence, long] of this.long ?? []) this.removeLong(sequence, long);
    this.parts.unblock();
    this.pops?.close(this.output.takenBytes);
  }

  // Resending reads.

  private postpone(sequence: number, bytes: number): void {
    const { pending } = this;
    pending.postpone(sequence, bytes);
    for (const [later, long] of this.long ?? []) {
      if (!pending.isBehindPostponed(later)) continue;
      this.removeLong(later, long);
      pending.postpone(later, long.heldBytes);
    }
  }

  /** Whether to drop a result and resend its read later. */
  private mustPostpone(sequence: number, bytes: number): boolean {
    const { pending } = this;
    const isReserved = this.reservedBytes > 0 && pending.isFirst(sequence);
    const fits = this.hasRoomFor(sequence, bytes) && (isReserved || this.deps.gateway.memory.admits(bytes));
    if (fits && pending.postponedCount === 0) return false;
    return pending.canResend(sequence) && (!fits || pending.isBehindPostponed(sequence));
  }

  private hasRoomFor(sequence: number, bytes: number): boolean {
    if (this.keptBytes + bytes <= this.budget.keptBytesMax) return true;
    return this.pending.isFirst(sequence) && this.output.length <= this.budget.readyBytesEnough;
  }

  /**
   * Whether to resend a failed read. Each read is resent only once. If a client requests a lot at once, the link to a
   * leader may drop some results. The read usually succeeds when it is resent with fewer other reads in flight.
   */
  private isWorthResending(sequence: number, failure: ErrorReason | null): boolean {
    if (failure !== 'UNAVAILABLE' && failure !== 'OVERLOADED') return false;
    return this.pending.canResend(sequence) && !this.pending.wasResent(sequence);
  }

  /** Resends as many postponed reads as there is space for. Call this in every turn while there are any. */
  resendReads(resender: CommandResender): void {
    const { pending, budget } = this;
    if (this.parts.count > 0 || this.output.length > budget.readyBytesEnough) return;
    // First wait for the results that are still in flight. Those of later reads are dropped on arrival, and those reads
    // are resent too. Otherwise a later command's reply could show an older state than the resent read's reply.
    if (pending.pendingCount > 0) return;
    let room = budget.keptBytesMax;
    while (pending.postponedCount > 0) {
      const isFirst = pending.pendingCount === 0;
      const bytes = pending.postponedBytes;
      room -= bytes;
      if (room < 0 && !isFirst) return;
      if (!this.deps.gateway.memory.admits(budget.keptBytesMax - room))
        return isFirst ? this.deps.gateway.memory.waitForRoom(bytes, this.wake) : undefined;
      if (isFirst) this.reservedBytes = bytes;
      pending.resendNext(resender);
    }
  }

  private spec(commandIndex: number): CommandSpec {
    return this.deps.commands[commandIndex] as CommandSpec;
  }
}

/** Each value that is smaller than the estimate lowers the estimate by this fraction of the difference. */
const ESTIMATE_DECAY = 1 / 16;

/**
 * Limits one client's buffered replies to fractions of `limits.outputBytesMax`, and limits how many values may be read
 * for it at a time.
 *
 * A reply's size is known only once the shard has sent it, so the size of upcoming values is estimated from the values
 * that the client has recently read and written.
 */
class ReplyBudget {
  /** The limit for all buffered replies. */
  readonly keptBytesMax: number;
  /** The limit for a reply that is joined from several results. */
  readonly replyBytesMax: number;
  /** The limit for all buffered replies, if a read can't be repeated. */
  readonly unrepeatableBytesMax: number;
  /** If fewer bytes than this are ready to send, the client will soon need more. */
  readonly readyBytesEnough: number;
  private valueBytes = 0;

  constructor(readonly outputBytesMax: number) {
    this.keptBytesMax = outputBytesMax * KEPT_REPLIES_SHARE;
    this.replyBytesMax = outputBytesMax * SINGLE_REPLY_SHARE;
    this.unrepeatableBytesMax = outputBytesMax * UNREPEATABLE_READS_SHARE;
    this.readyBytesEnough = Math.min(UNSENT_BYTES_PAUSE, this.keptBytesMax / 2);
  }

  /** Records that `keys` values with a total of `bytes` bytes were read. */
  onRead(bytes: number, keys: number): void {
    const each = bytes / keys;
    if (each > this.valueBytes) this.valueBytes = each;
    else this.valueBytes -= (this.valueBytes - each) * ESTIMATE_DECAY;
  }

  /** Records that a value of this size was written, because the client may soon read it many times. */
  onWritten(bytes: number): void {
    if (bytes > this.valueBytes) this.valueBytes = bytes;
  }

  /** Whether `valueCount` values will probably exceed the buffer limit. */
  isExceededBy(valueCount: number): boolean {
    return valueCount * this.valueBytes > this.keptBytesMax;
  }

  /**
   * Whether `valueCount` values might exceed the buffer limit. Some reads would then be resent, so later writes must
   * wait. Otherwise a resent read could see a later write.
   */
  mayBeExceededBy(valueCount: number): boolean {
    return valueCount * ASSUMED_VALUE_BYTES > this.keptBytesMax;
  }
}

const BYTES_INITIAL = 128;
/** A larger buffer was reserved for a slice, and an idle connection shouldn't keep it. */
const WRITER_BYTES_KEPT_MAX = 2 * COPIED_WRITE_BYTES;

/**
 * The replies that are ready to send, as bytes for the stream. They are taken in pieces, each after the client has read
 * the previous one.
 */
class ReplyOutput {
  /** Where the next replies are written. */
  writer = new ByteWriter(BYTES_INITIAL);
  /** The replies that are being taken, and how many of their bytes have been taken so far. */
  private sending: Uint8Array = EMPTY_BYTES;
  private sentBytes = 0;
  /** The replies between `sending` and `writer`, and their total size. */
  private readonly backlog: Uint8Array[] = [];
  private backlogBytes = 0;
  /** The total number of bytes ever taken. */
  takenBytes = 0;

  get length(): number {
    return this.writer.length + this.backlogBytes + this.sending.length - this.sentBytes;
  }

  /**
   * Call this between replies while the client doesn't read. It keeps `writer` small, because a buffer that doubles again
   * and again leaves as much garbage as it holds.
   */
  moveToBacklog(): void {
    const { writer } = this;
    if (writer.length < OUTPUT_PIECE_BYTES) return;
    this.backlogBytes += writer.length;
    if (writer.buffer.length > 2 * OUTPUT_PIECE_BYTES) {
      this.backlog.push(writer.view());
      this.writer = new ByteWriter(BYTES_INITIAL);
    } else {
      this.backlog.push(copyBytes(writer.view()));
      writer.reset();
    }
  }

  /**
   * Returns the next piece. Write it to the stream immediately. A short piece is a view of `writer`, so the next reply
   * overwrites it. That is safe after the write, because the stream copies short pieces.
   */
  take(bytesMax = OUTPUT_PIECE_BYTES): Uint8Array {
    if (this.sending.length === 0 && this.backlogBytes > 0) {
      this.sending = this.backlog.shift() as Uint8Array;
      this.backlogBytes -= this.sending.length;
      if (this.backlogBytes + this.writer.length === 0) this.writer = new ByteWriter(BYTES_INITIAL);
    } else if (this.sending.length === 0) {
      if (this.writer.length < COPIED_WRITE_BYTES && this.writer.length <= bytesMax) {
        const piece = this.writer.view();
        if (this.writer.buffer.length > WRITER_BYTES_KEPT_MAX) this.writer = new ByteWriter(BYTES_INITIAL);
        else this.writer.reset();
        this.takenBytes += piece.length;
        return piece;
      }
      this.sending = this.writer.view();
      this.writer = new ByteWriter(BYTES_INITIAL);
    }
    const piece = this.sending.subarray(this.sentBytes, this.sentBytes + bytesMax);
    this.sentBytes += piece.length;
    this.takenBytes += piece.length;
    if (this.sentBytes === this.sending.length) {
      this.sending = EMPTY_BYTES;
      this.sentBytes = 0;
    }
    return piece;
  }
}
