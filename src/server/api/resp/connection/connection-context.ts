/**
 * One connection as its commands see it. It creates the parts that do the work, each of which uses only those before it:
 *
 *   responder     the order of the replies, immediate replies and push messages
 *   wait          what the next command waits for, and where it resumes
 *   results       from results to replies
 *   requests      from commands and scans to the gateway
 *   transactions  EXEC
 */
import type { ByteWriter, ErrorReason, MonoMs, Slot } from '../../../../foundation/base/index.js';
import type { Command } from '../../../../shard/kv/index.js';
import type { Arguments, Outcome } from '../../../../shard/protocol/index.js';
import { ClientQueue, type ConnectionSession, type OrderedWindow } from '../../../gateway/port.js';
import { ClientKeyspace } from '../client-keyspace.js';
import { ClientState } from '../client-state.js';
import { DirectReplies, type ListenerCommands } from '../command-context.js';
import type { ListenerRouting } from '../listener-routing.js';
import type { LongReply } from '../long-reply.js';
import type { PushReceiver } from '../pubsub/subscriptions.js';
import { Resumable, type ResumePosition } from '../resumable.js';
import type { QueryingCommand } from '../scans/multi-shard-command.js';
import type { TransactionCaller } from '../transactions/queued-context.js';
import { ClientAccess, type AccessOwner } from './client-access.js';
import { CommandWait } from './command-wait.js';
import type { RespParser } from './parser.js';
import { RequestSender } from './request-sender.js';
import { Responder } from './responder.js';
import { ResultHandler } from './result-handler.js';
import type { CommandSource, Listener, RunnerDeps } from './runner-deps.js';
import { TransactionSender } from './transaction-sender.js';

export class ConnectionContext extends DirectReplies implements TransactionCaller, AccessOwner {
  readonly client = new ClientState();
  readonly queue = new ClientQueue();
  readonly routing: ListenerRouting;
  readonly commandTable: ListenerCommands;
  readonly keyspace: ClientKeyspace;
  readonly login: ClientAccess;
  readonly responder: Responder;
  readonly wait: CommandWait;
  readonly results: ResultHandler;
  readonly requests: RequestSender;
  private readonly transactions: TransactionSender;

  constructor(
    readonly server: RunnerDeps,
    { routing, commandTable, isLoginOff }: Listener,
    readonly args: RespParser,
    readonly source: CommandSource,
  ) {
    super();
    const { client, queue } = this;
    this.routing = routing;
    this.commandTable = commandTable;
    this.keyspace = new ClientKeyspace(server.gateway, server.directory, routing.history);
    this.login = new ClientAccess(server, this, source.remoteAddress, source.subject, isLoginOff);
    this.responder = new Responder(server, source, routing, client, queue, args, this.login.audit);
    const { login, responder } = this;
    this.wait = new CommandWait(server, client, args, responder);
    this.results = new ResultHandler(server, source, client, queue, login, responder, this.wait);
    const { wait, results } = this;
    this.requests = new RequestSender(server, client, args, responder, wait, results);
    this.transactions = new TransactionSender(server, client, responder, wait, results, this.requests);
  }

  get id(): number {
    return this.source.id;
  }

  get nowMs(): MonoMs {
    return this.responder.nowMs;
  }

  get replies(): OrderedWindow<LongReply> {
    return this.responder.replies;
  }

  // Called by the connection.

  /** Call this whenever bytes have been read. Commands are timed from this point. */
  startClock(): void {
    this.responder.nowMs = this.server.clock.monoMs();
    this.requests.startTimeout(this.responder.nowMs);
  }

  /**
   * Sends the next requests of the commands in progress. Call this in every turn of the event loop. Spreading the
   * requests over several turns lets other clients' commands run in between.
   */
  continueCommands(): void {
    this.transactions.onTurn();
    this.requests.continueRequests();
  }

  /** Closes the connection, and sends no more push messages. Commands in progress still get their replies. */
  expel(): void {
    this.responder.stopMessages();
    this.quit();
  }

  interrupt(): void {
    this.source.interrupt('revoked');
  }

  /** Drops all commands in progress and their replies. */
  close(): void {
    if (this.responder.isClosed) return;
    this.responder.close();
    this.client.resumable?.onDisconnected();
    this.transactions.close();
    this.forgetMessages();
    this.client.isClosed = true;
    this.login.close();
    this.server.gateway.forget(this.results);
    this.responder.dropReplies();
  }

  // Called by commands: replies.

  beginReply(): ByteWriter {
    return this.responder.beginReply();
  }

  endReply(outcome: Outcome): void {
    this.responder.endReply(outcome);
  }

  override replyFailure(reason: ErrorReason): void {
    this.server.encoder.reason = reason;
    super.replyFailure(reason);
  }

  hasPendingWrites(): boolean {
    return this.replies.hasPendingWrite();
  }

  replyLater(start: (reply: (result: Uint8Array) => void) => void): void {
    this.results.replyLater(this.args.argumentBytes, start);
  }

  replyOnceDone(): (write: (w: ByteWriter) => Outcome) => void {
    return this.results.replyOnceDone(this.args.argumentBytes);
  }

  // Called by commands: requests for shards.

  submit(slot: Slot, keys: number, script?: string): void {
    this.requests.submit(slot, keys, script);
  }

  sendThroughLog(): void {
    this.requests.readsInLog = true;
  }

  startScan(scan: QueryingCommand): void {
    this.requests.startScan(scan);
  }

  runTransaction(): void {
    this.transactions.run(this);
  }

  holdReply(): () => void {
    return this.transactions.holdReply();
  }

  continueNextTurn(resume: () => void): void {
    this.transactions.continueNextTurn(resume);
  }

  // Called by commands: the connection's state.

  denialOf(command: Command, args: Arguments): string | null {
    return this.login.denialOf(command, args);
  }

  makeResumable(position: ResumePosition, session: ConnectionSession | null): void {
    this.client.resumable = new Resumable(this.server, this.queue, this.responder.wake, position, session);
    this.startClock();
  }

  get receiver(): PushReceiver {
    return this.responder;
  }

  forgetMessages(): void {
    const { server, client } = this;
    if (this.routing.mode !== 'sentinel') server.messages.leave(client);
    else if (client.subscriptions !== null) {
      server.sentinelEvents.removeAll(client.subscriptions);
      client.subscriptions = null;
    }
    if (client.tracking !== null) server.tracking.remove(client.tracking);
    client.tracking = null;
  }

  startMonitoring(): void {
    this.client.isMonitor = true;
    this.server.monitors.add(this.responder);
  }

  quit(): void {
    this.source.quit();
  }
}
