/**
 * Encodes one connection's replies, and reports each to the metrics and the listener. Its `window` decides when a result is
 * encoded, and where its reply goes (server/gateway/replies/ordered-window.ts).
 */
import { ByteReader, EMPTY_BYTES, type ByteWriter, type MonoMs } from '../../../../foundation/base/index.js';
import {
  Outcome,
  writeError,
  writePush,
  type RespVersion,
  type ResultEncoder,
} from '../../../../shard/protocol/index.js';
import {
  FIRST_QUERY_TOKEN,
  ReplyKind,
  SLICE_MARGIN_BYTES,
  type CommandGateway,
  type OrderedEncoder,
  type OrderedWindow,
  type WindowLimits,
} from '../../../gateway/port.js';
import { isMuted, versionIn, type ReplyForm } from '../client-state.js';
import { ShardAccess, type CommandSpec } from '../command-context.js';
import { SINGLE_REPLY_SHARE } from '../limits.js';
import type { RespMetrics } from '../stats/metrics.js';
import type { MultiShardCommand } from '../scans/multi-shard-command.js';
import { LongCommandReply, type LongReply } from '../long-reply.js';
import type { RuntimeSettings } from '../node-operations.js';
import type { ServerStatistics } from '../stats/statistics.js';
import { TransactionReply } from '../transactions/transaction-reply.js';
import { PendingQueries } from './pending-queries.js';

/** What the encoder needs from its server. */
export interface ReplyEncoderDeps {
  readonly gateway: CommandGateway;
  readonly encoder: ResultEncoder;
  readonly metrics: RespMetrics;
  readonly commands: readonly CommandSpec[];
  readonly statistics: ServerStatistics;
  readonly settings: RuntimeSettings;
  readonly limits: WindowLimits;
}

export interface ReplyListener {
  /** Called when a command took at least `settings.longMs`. */
  onLongCommand(commandIndex: number, sequence: number, durationMs: number): void;
  /** Called before `onReply` if the command failed. `sequence` and `command` are null for the current command. */
  onError(sequence: number | null, command: string | null, reply: Uint8Array): void;
  /** Called when a reply has been written at `start`. `sequence` is null for the current command. */
  onReply(sequence: number | null, bytes: Uint8Array, start: number): void;
}

export class ReplyEncoder implements OrderedEncoder {
  readonly queries = new PendingQueries();
  readonly window: OrderedWindow<LongReply>;
  private readonly commands: OrderedWindow<LongReply>['commands'];
  /** Whether the client has turned off the reply that is being written. */
  private isReplyMuted = false;
  /** When the current result arrived. */
  private nowMs: MonoMs = 0;
  /** For the long reply that is being sent: the time until its first slice (NaN until then), and its hits and misses. */
  private longDurationMs = NaN;
  private longValues = 0;
  private longNulls = 0;

  /** `wake` asks for a turn of the connection. */
  constructor(
    private readonly deps: ReplyEncoderDeps,
    private readonly listener: ReplyListener,
    wake: () => void,
  ) {
    this.window = deps.gateway.orderedWindow(deps.limits, this, wake);
    this.commands = this.window.commands;
  }

  // Immediate replies.

  /** Returns the writer for the current command's reply, which is sent in its turn. */
  begin(form: ReplyForm): ByteWriter {
    this.isReplyMuted = isMuted(form);
    return this.window.beginImmediate();
  }

  end(outcome: Outcome): void {
    this.finishReply(null, this.window.immediateWriter, outcome);
    this.window.endImmediate();
  }

  private finishReply(sequence: number | null, w: ByteWriter, outcome: Outcome): void {
    const { replyStart } = this.window;
    if (outcome !== Outcome.ok) {
      this.deps.statistics.errors.count(w.buffer, replyStart);
      const command = sequence === null ? null : this.nameOf(sequence);
      this.listener.onError(sequence, command, w.buffer.subarray(replyStart, w.length));
    }
    this.listener.onReply(sequence, w.buffer, replyStart);
    if (this.isReplyMuted) w.length = replyStart;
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
    const { window } = this;
    const isNext = window.count === 0 || isWaiting;
    if (isNext || (isUrgent && !window.hasLongReplies)) writePush(window.output.writer, version, bytes, end);
    if (isNext) return;
    writePush(window.beginPush(), version, bytes, end);
    window.endPush();
  }

  // Later replies.

  /** Adds a command whose reply comes later. Returns its sequence, which is the token of its result. */
  addCommand(commandIndex: number, form: ReplyForm, keys: number, bytes: number, nowMs: MonoMs): number {
    const spec = this.deps.commands[commandIndex] as CommandSpec;
    const sequence = this.window.add(kindOf(spec), commandIndex, form, keys, bytes, nowMs);
    if (spec.returnsValues) this.window.expectValues(sequence, keys);
    return sequence;
  }

  /** Handles one result (shard/protocol/result.ts). A scan's results are only pages from which it makes its reply. */
  onResult(token: number, bytes: Uint8Array, start: number, end: number, nowMs: MonoMs): void {
    const { window } = this;
    this.nowMs = nowMs;
    if (window.pops?.has(token) === true && isMuted(this.commands.formOf(token))) window.pops.onMuted(token);
    if (token < FIRST_QUERY_TOKEN || this.queries.commandOf(token) instanceof TransactionReply)
      window.onResult(token, bytes, start, end);
    else this.encode(token, bytes, start, end);
  }

  encode(token: number, bytes: Uint8Array, start: number, end: number): void {
    if (token >= FIRST_QUERY_TOKEN) return this.onQueryResult(token, new ByteReader(bytes, start, end));
    const w = this.beginReply(token);
    const outcome = this.deps.encoder.encode(w, bytes, start, end, this.versionOf(token), this.nameOf(token));
    this.endReply(token, outcome, this.nowMs);
  }

  encodeLong(token: number, result: ByteReader): void {
    if (token < FIRST_QUERY_TOKEN)
      return this.setLong(token, new LongCommandReply(result, this.versionOf(token), this.nameOf(token)));
    (this.queries.commandOf(token) as TransactionReply).expectSlices();
    this.onQueryResult(token, result);
  }

  private onQueryResult(token: number, result: ByteReader): void {
    const { nowMs } = this;
    const command = this.queries.commandOf(token);
    this.queries.takeResult(token, result, this.window.outputBytesMax * SINGLE_REPLY_SHARE);
    if (command.isComplete) this.encodeCommand(command, nowMs);
  }

  private encodeCommand(command: MultiShardCommand, nowMs: MonoMs): void {
    const { sequence } = command;
    const { encoder, metrics } = this.deps;
    const long = command.longReply?.(this.versionOf(sequence)) ?? null;
    if (long !== null) return this.setLong(sequence, long);
    const w = this.beginReply(sequence);
    const outcome = command.encode(w, this.versionOf(sequence), this.nameOf(sequence), encoder);
    if (command instanceof TransactionReply) metrics.countReads(encoder.values, encoder.nulls);
    this.endReply(sequence, outcome, nowMs);
  }

  /** Replies to a command that was added with `addCommand`, but needed no shard. */
  reply(sequence: number, write: (w: ByteWriter) => Outcome, nowMs: MonoMs): void {
    this.endReply(sequence, write(this.beginReply(sequence)), nowMs);
  }

  replyWithError(sequence: number, text: string, nowMs: MonoMs): void {
    writeError(this.beginReply(sequence), text);
    this.endReply(sequence, Outcome.error, nowMs);
  }

  /** Finishes a command that has no reply, and only served to hold back later replies. */
  endWithoutReply(sequence: number): void {
    this.listener.onReply(sequence, EMPTY_BYTES, 0);
    this.window.begin(sequence);
    this.window.end(sequence);
  }

  private beginReply(sequence: number): ByteWriter {
    this.isReplyMuted = isMuted(this.commands.formOf(sequence));
    return this.window.begin(sequence);
  }

  private endReply(sequence: number, outcome: Outcome, nowMs: MonoMs): void {
    const durationMs = nowMs - this.commands.startOf(sequence);
    this.countReply(sequence, outcome, durationMs);
    this.reportReply(sequence, outcome, durationMs);
    this.window.end(sequence);
  }

  private countReply(sequence: number, outcome: Outcome, durationMs: number): void {
    const { commands, deps } = this;
    const commandIndex = commands.commandIndexOf(sequence);
    deps.metrics.replied(commandIndex, outcome, commands.keysOf(sequence), durationMs, deps.encoder);
  }

  /** Call this when at least the start of the reply has been written. */
  private reportReply(sequence: number, outcome: Outcome, durationMs: number): void {
    if (durationMs >= this.deps.settings.longMs)
      this.listener.onLongCommand(this.commands.commandIndexOf(sequence), sequence, durationMs);
    this.finishReply(sequence, this.window.writerOf(sequence), outcome);
  }

  // Long replies.

  private setLong(sequence: number, reply: LongReply): void {
    if (!isMuted(this.commands.formOf(sequence))) return this.window.setLong(sequence, reply);
    this.deps.encoder.values = this.deps.encoder.nulls = 0;
    this.reply(sequence, () => Outcome.ok, this.nowMs);
  }

  /** Call this when `OrderedWindow.nextSlice` has returned `ready`. */
  writeSlice(nowMs: MonoMs): void {
    const { window, commands } = this;
    const { encoder, metrics } = this.deps;
    const { nextLong: reply, sliceBytes } = window;
    const { first } = commands;
    const w = this.beginReply(first);
    w.reserve(sliceBytes + SLICE_MARGIN_BYTES);
    encoder.values = this.longValues;
    encoder.nulls = this.longNulls;
    reply.writeSlice(w, sliceBytes, encoder);
    this.longValues = encoder.values;
    this.longNulls = encoder.nulls;
    // The time that the client takes to read the reply doesn't count toward the command's duration.
    if (Number.isNaN(this.longDurationMs))
      this.reportReply(first, reply.outcome, (this.longDurationMs = nowMs - commands.startOf(first)));
    if (!reply.isWritten) return window.onSlice(first);
    if (!(reply instanceof LongCommandReply)) metrics.countReads(this.longValues, this.longNulls);
    this.countReply(first, reply.outcome, this.longDurationMs);
    this.longDurationMs = NaN;
    this.longValues = this.longNulls = 0;
    window.end(first);
  }

  /** Call this when the connection is closed. */
  close(): void {
    this.queries.unblock();
    this.window.close();
  }

  private versionOf(sequence: number): RespVersion {
    return versionIn(this.commands.formOf(sequence));
  }

  private nameOf(sequence: number): string {
    return (this.deps.commands[this.commands.commandIndexOf(sequence)] as CommandSpec).name;
  }
}

function kindOf({ isWrite, access }: CommandSpec): ReplyKind {
  if (access === ShardAccess.once) return isWrite ? ReplyKind.write : ReplyKind.once;
  return access === ShardAccess.none ? ReplyKind.local : ReplyKind.read;
}
