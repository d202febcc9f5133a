/**
 * Gives each of a connection's commands its place among the replies, and writes what needs no shard's result: immediate
 * replies, push messages and MONITOR lines. The connection's window (`replies`) keeps all of it in order.
 */
import type { ByteWriter, MonoMs } from '../../../../foundation/base/index.js';
import { Outcome, writeSimple } from '../../../../shard/protocol/index.js';
import type { ClientQueue, OrderedWindow } from '../../../gateway/port.js';
import type { ClientState } from '../client-state.js';
import type { CommandSpec } from '../command-context.js';
import type { ListenerRouting } from '../listener-routing.js';
import type { LongReply } from '../long-reply.js';
import type { PushReceiver } from '../pubsub/subscriptions.js';
import type { Resumable } from '../resumable.js';
import type { MonitoringClient } from '../stats/monitor-feed.js';
import { CommandObserver, RequestSpans, type CommandAudit } from './command-observer.js';
import type { RespParser } from './parser.js';
import { ReplyEncoder } from './reply-encoder.js';
import type { CommandSource, RunnerDeps } from './runner-deps.js';

/** The index in the command table that stands for an unknown command. */
export const UNKNOWN_COMMAND = -1;

/** An `expelled` client still gets the replies to its commands, but no more push messages. A `closed` one gets nothing. */
type Phase = 'open' | 'expelled' | 'closed';

export class Responder implements PushReceiver, MonitoringClient {
  readonly observer: CommandObserver;
  readonly spans: RequestSpans | null;
  /** These two are replaced when the connection is closed, so that it holds no memory. */
  encoder: ReplyEncoder;
  replies: OrderedWindow<LongReply>;
  /** The current command's index in the command table. */
  commandIndex = UNKNOWN_COMMAND;
  /** When the bytes of the current command were read. */
  nowMs: MonoMs = 0;
  /** Asks for a turn of the connection. */
  readonly wake = (): void => void (this.isClosed || this.source.onReply());
  private phase: Phase = 'open';

  constructor(
    private readonly server: RunnerDeps,
    private readonly source: CommandSource,
    readonly routing: ListenerRouting,
    private readonly client: ClientState,
    private readonly queue: ClientQueue,
    private readonly args: RespParser,
    audit: CommandAudit,
  ) {
    this.spans = server.tracer === null ? null : new RequestSpans(server.tracer, source.remoteAddress);
    this.observer = new CommandObserver({
      spans: this.spans,
      server,
      args,
      client,
      source,
      responder: this,
      audit,
      isSentinel: routing.mode === 'sentinel',
    });
    this.encoder = new ReplyEncoder(server, this.observer, this.wake);
    this.replies = this.encoder.window;
    this.nowMs = server.clock.monoMs();
  }

  get isClosed(): boolean {
    return this.phase === 'closed';
  }

  /** The current command, or undefined if it is unknown. */
  get spec(): CommandSpec | undefined {
    return this.server.commands[this.commandIndex];
  }

  // The current command's reply.

  beginReply(): ByteWriter {
    return this.encoder.begin(this.client.replyForm);
  }

  endReply(outcome: Outcome): void {
    this.encoder.end(outcome);
    if (outcome !== Outcome.ok) this.client.resumable?.setBarrier();
    const { metrics, clock, encoder, settings } = this.server;
    const durationMs = clock.monoMs() - this.nowMs;
    metrics.replied(this.commandIndex, outcome, 0, durationMs, encoder);
    if (durationMs >= settings.longMs) this.observer.onLongCurrentCommand(this.commandIndex, durationMs);
    this.source.onReply();
  }

  /** Sends a resend request in place of the reply. */
  requestResend(resumable: Resumable): void {
    this.encoder.end(resumable.requestResend(this.beginReply()));
    this.source.onReply();
  }

  /** Reserves the place of a reply that comes later. Returns its sequence, which is the token of its result. */
  reserveReply(keys: number, bytes: number): number {
    const { commandIndex, nowMs } = this;
    const sequence = this.encoder.addCommand(commandIndex, this.client.replyForm, keys, bytes, nowMs);
    this.spans?.begin(sequence, this.spec?.command, this.args);
    this.observer.onSent(sequence, nowMs);
    return sequence;
  }

  // Output that isn't a reply.

  push(bytes: Uint8Array, end: number, isUrgent = false): void {
    if (this.phase !== 'open') return;
    this.encoder.push(this.client.version, bytes, end, isUrgent, this.queue.blocking?.mayBlock);
    this.source.onReply();
  }

  sendMonitorLine(line: string): void {
    // RESET ends monitoring.
    if (!this.client.isMonitor || this.phase !== 'open') return this.server.monitors.remove(this);
    writeSimple(this.beginReply(), line);
    this.encoder.end(Outcome.ok);
    this.source.onReply();
  }

  // The end of the connection.

  stopMessages(): void {
    if (this.phase === 'open') this.phase = 'expelled';
  }

  /** Ignores all further messages and results. */
  close(): void {
    this.phase = 'closed';
  }

  /** Drops the pending replies. Call this after `close`, once the gateway has forgotten the connection's requests. */
  dropReplies(): void {
    this.encoder.close();
    this.spans?.close();
    this.server.monitors.remove(this);
    this.encoder = new ReplyEncoder(this.server, this.observer, this.wake);
    this.replies = this.encoder.window;
  }
}
