/**
 * Runs one connection's commands, and collects their replies.
 *
 * Each command is looked up in the registry and validated. Then either this node answers it directly, or it is sent to
 * shards through the gateway. Each result comes back with a token that identifies its request, and the connection's
 * window (`replies`) decides when it is encoded.
 */
import {
  assert,
  Consistency,
  EMPTY_BYTES,
  gather,
  isLarge,
  type ByteWriter,
  type ErrorReason,
  type LargeBuffers,
  type MonoMs,
  type NodeId,
  type PreparedBuffer,
  type Slot,
} from '../../../../foundation/base/index.js';
import {
  ACROSS_SHARDS,
  ClientQueue,
  READS_IN_LOG,
  type ConnectionSession,
  type GatewayClient,
  type OrderedWindow,
  type Request,
} from '../../../gateway/port.js';
import { readFlags } from '../../../../replication/group/index.js';
import {
  allowSlices,
  allowStreams,
  encodeCall,
  isWord,
  keepResult,
  KvError,
  kvErrorText,
  markAsNoTouch,
  Outcome,
  putDatabase,
  Tag,
  writeSimple,
  type Arguments,
  type Script,
} from '../../../../shard/protocol/index.js';
import {
  findCommandIndex,
  limitErrorOf,
  validateCommand,
  type Command,
  type CommandCaller,
} from '../../../../shard/kv/index.js';
import type { Timers, TraceLog, Tracer } from '../../../../foundation/ports/index.js';
import { countKeys } from '../../command-checks.js';
import type { TurnTaker } from '../../stream-flow-control.js';
import { ClientAccess } from './client-access.js';
import { ClientKeyspace } from '../client-keyspace.js';
import { ANY_SHARD, ClientState } from '../client-state.js';
import {
  DirectReplies,
  ShardAccess,
  type CommandSpec,
  type ListenerCommands,
  type NodeCommand,
} from '../command-context.js';
import { CommandObserver, RequestSpans } from './command-observer.js';
import { contextErrorOf, dispatch, isPausedAsWrite, monitorErrorOf, unknownErrorOf } from '../dispatch.js';
import { ENCODING_SLACK_BYTES } from '../limits.js';
import type { ListenerRouting } from '../listener-routing.js';
import type { MonitoringClient } from '../stats/monitor-feed.js';
import type { RespParser } from './parser.js';
import type { LongReply } from '../long-reply.js';
import type { ScanQuerySender } from './pending-queries.js';
import type { PushReceiver } from '../pubsub/subscriptions.js';
import type { WriteInvalidations } from '../pubsub/write-invalidations.js';
import { ReplyEncoder, type ReplyEncoderDeps } from './reply-encoder.js';
import type { QueryingCommand } from '../scans/multi-shard-command.js';
import { WATCH_FAILED, WatchedKeys } from '../transactions/watched-keys.js';
import type { TransactionCaller, TransactionServer } from '../transactions/queued-context.js';
import { NO_SLOT, TransactionBuilder } from '../transactions/transaction-builder.js';
import {
  FAILOVER_GRACE_MS,
  Resumable,
  shapeOfCommand,
  UNREPLAYABLE_SHAPE,
  type ResumePosition,
} from '../resumable.js';

/** The index in the command table that stands for an unknown command. */
const UNKNOWN_COMMAND = -1;
const OK_RESULT = Uint8Array.of(Tag.ok);
const NOT_RESENT = Uint8Array.of(Tag.error, KvError.notResent);
const REPLY_DROPPED = Uint8Array.of(Tag.error, KvError.replyDropped);
const REPLY_DROPPED_TEXT = kvErrorText(KvError.replyDropped, 'exec');

/** The dependencies that the server shares among all connections' commands. */
export interface CommandRunnerDeps extends TransactionServer, ReplyEncoderDeps {
  readonly limits: TransactionServer['limits'] & { readonly requestTimeoutMs: number };
  transactions: TransactionBuilder;
  readonly tracer: Tracer | null;
  readonly trace: TraceLog;
  readonly timers: Timers;
  /** Reused for every request to the gateway. */
  readonly request: Request;
  readonly largeBuffers: LargeBuffers;
}

/** What depends on the listener that a client connected to. */
export interface Listener {
  readonly routing: ListenerRouting;
  readonly commandTable: ListenerCommands;
  /** The option `auth=off`. */
  readonly isLoginOff: boolean;
}

/** The connection whose commands are run. */
export interface CommandSource {
  readonly id: number;
  readonly remoteAddress: string;
  /** The subject of the client's certificate, or empty if there is none. */
  readonly subject: string;
  /** Stops reading commands, and closes the connection once all replies have been sent. */
  quit(): void;
  /** Drops the commands in progress, and closes the connection after the replies that are ready. */
  interrupt(reason?: 'revoked'): void;
  /** Called when a reply has been added. It may have to wait for earlier replies. */
  onReply(): void;
  /** Like `onReply`, but for a result from a shard. */
  onResult(): void;
  /** Called when a blocked command has popped something. */
  onUnblocked(): void;
}

/**
 * What the connection's next command waits for:
 * - `pause`: the end of a CLIENT PAUSE.
 * - `earlierReads`: the replies that a write must not overtake (`mustWait`).
 * - `memory`: room in the node's memory for clients, for a read that can't be repeated.
 * - `allReplies`: all earlier replies, because the command may block, or its messages must not overtake others.
 * - `blockingCommand`: the previous command, such as BLPOP.
 * - `callback`: work of this node that ends the wait when it is done, such as a query to other nodes or a large copy.
 */
type WaitReason =
  | 'nothing'
  | 'pause'
  | 'earlierReads'
  | 'memory'
  | 'allReplies'
  | 'blockingCommand'
  | 'callback';

/** A command that is waiting for earlier writes to finish. */
interface Deferred {
  readonly sequence: number;
  readonly start: () => void;
}

export class CommandRunner
  extends DirectReplies
  implements TransactionCaller, CommandCaller, GatewayClient, ScanQuerySender, PushReceiver, MonitoringClient
{
  readonly client = new ClientState();
  readonly queue = new ClientQueue();
  readonly mayCrossShards = true;
  readonly login: ClientAccess;
  readonly routing: ListenerRouting;
  readonly commandTable: ListenerCommands;
  replies: OrderedWindow<LongReply>;
  readonly keyspace: ClientKeyspace;
  nowMs: MonoMs = 0;
  /** When a command last succeeded in a shard, or the client read buffered replies. */
  progressMs: MonoMs = -Infinity;
  /**
   * True if the last command was simply passed on to one shard. Such a command's cost can be estimated from its size.
   */
  wasPassedOn = false;
  /** True once the client has finished sending. It may have disconnected. */
  hasInputEnded = false;
  /** The size of the buffer that the next command is waiting for, or 0. */
  awaitedBufferBytes = 0;
  /** These two are for CLIENT LIST (see `ClientConnection`). */
  lastResolved: Command | null = null;
  commandCount = 0;
  private encoder: ReplyEncoder;
  private waitingFor: WaitReason = 'nothing';
  /** Whether the previous command was a transaction on all shards, such as SWAPDB. */
  private followsSwap = false;
  /** Whether the current command removes keys or elements. */
  private removesData = false;
  /** True if the next command was requeued in the parser, because it had to wait. */
  private isRetry = false;
  /** True if that command has been prepared (`NodeCommand.prepare`). */
  private isPrepared = false;
  /** True if that command has just waited for the `FunctionLease`. */
  private hasAwaitedLease = false;
  /** The buffer that the command has waited for. An EXEC uses it while it runs. */
  private buffer: PreparedBuffer | null = null;
  /** The remaining work of an EXEC that takes more than one turn of the event loop. */
  private continuation: (() => void) | null = null;
  /** True if a PUBLISH may not have its reply yet. */
  private hasPublished = false;
  private isClosed = false;
  /** True once the connection is being closed by `expel`. No more push messages are sent. */
  private isExpelled = false;
  private readonly deferred: Deferred[] = [];
  private readonly observer: CommandObserver;
  private readonly spans: RequestSpans | null;
  private readonly wake = (): void => void (this.isClosed || this.source.onReply());

  // These fields describe the current command.
  private commandIndex = UNKNOWN_COMMAND;
  private deadline: MonoMs = 0;
  /** The current read's consistency (see `readFlags`). */
  private flags = readFlags(Consistency.linearizable);

  constructor(
    readonly server: CommandRunnerDeps,
    listener: Listener,
    readonly args: RespParser,
    private readonly source: CommandSource,
  ) {
    super();
    this.routing = listener.routing;
    this.keyspace = new ClientKeyspace(server.gateway, server.directory, this.routing.history);
    this.commandTable = listener.commandTable;
    this.login = new ClientAccess(server, this, source.remoteAddress, source.subject, listener.isLoginOff);
    this.spans = server.tracer === null ? null : new RequestSpans(server.tracer, source.remoteAddress);
    this.observer = new CommandObserver({
      spans: this.spans,
      server,
      args,
      client: this.client,
      source,
      runner: this,
      audit: this.login.audit,
      isSentinel: this.routing.mode === 'sentinel',
    });
    this.encoder = new ReplyEncoder(server, this.observer, this.wake);
    this.replies = this.encoder.window;
    this.nowMs = server.clock.monoMs();
  }

  get id(): number {
    return this.source.id;
  }

  get keepsOrder(): boolean {
    return this.routing.mode === 'forward' && !this.client.isNoOrder;
  }

  get linkOwner(): GatewayClient['linkOwner'] {
    return this.client.user?.permissions.linkOwner;
  }

  scriptOf(digest: string): Script | undefined {
    return this.server.scripts.findByDigest(digest);
  }

  get window(): GatewayClient['window'] {
    return this.replies;
  }

  get lastCommand(): string {
    return this.server.commands[this.commandIndex]?.name ?? 'NULL';
  }

  /** Whether the commands in progress have to advance before another command may run. */
  get isWaiting(): boolean {
    const { waitingFor, replies } = this;
    if (replies.holdsBackCommands) return true;
    if (waitingFor === 'nothing') return false;
    if (waitingFor === 'allReplies') return replies.count > 0;
    if (waitingFor === 'earlierReads') return this.mustWait;
    if (waitingFor === 'memory') return replies.mustWaitForMemory();
    return waitingFor !== 'pause' || this.server.pause.isActive;
  }

  /** Whether to read on, and discard commands, in order to get to an acknowledgment that an earlier command waits for. */
  get skipsInput(): boolean {
    if (this.client.resumable?.awaitsAcknowledgment !== true) return false;
    return (
      this.waitingFor === 'nothing' || this.waitingFor === 'allReplies' || this.waitingFor === 'earlierReads'
    );
  }

  get waitsForPause(): boolean {
    return this.waitingFor === 'pause';
  }

  /** Whether the next write or EXEC has to wait for the replies to earlier commands. */
  private get mustWait(): boolean {
    const { replies, client, server } = this;
    if (this.removesData && replies.mustReadBeforeRemoval(server.valueBytesMax)) return true;
    return replies.mustReadBeforeWrite || (client.transaction.hasLateCommands && replies.count > 0);
  }

  get tracksKeys(): boolean {
    return this.client.tracking?.options.isBroadcast === false;
  }

  get scriptsEnabled(): boolean {
    return this.server.scriptsEnabled();
  }

  get clusterVersion(): number {
    return this.server.clusterVersion();
  }

  contextErrorOf(command: Command, args: Arguments): string {
    return contextErrorOf(this.commandTable[this.commandIndex] as CommandSpec, command, args, this);
  }

  denialOf(command: Command, args: Arguments): string {
    return this.login.isNeededFor(command) ? this.login.rejectionOf(command, args) : '';
  }

  /** Call this before `run` whenever bytes have been read. Commands are timed from this point. */
  startClock(): void {
    this.nowMs = this.server.clock.monoMs();
    this.deadline = this.nowMs + this.timeoutMs;
  }

  private get timeoutMs(): number {
    return this.server.limits.requestTimeoutMs + (this.client.resumable === null ? 0 : FAILOVER_GRACE_MS);
  }

  /** Runs the parser's current command. If the command has to wait, it is requeued and `isWaiting` becomes true. */
  run(): void {
    const { args, server, client, replies } = this;
    const { isPrepared: wasPrepared, hasAwaitedLease, buffer } = this;
    this.buffer = null;
    if (server.trace.isOn && !this.isRetry) this.observer.traceCommand(server.trace);
    if (client.wantedReplies !== 'on' && !this.isRetry) client.endSkip();
    this.waitingFor = 'nothing';
    this.isRetry = this.isPrepared = this.hasAwaitedLease = this.wasPassedOn = this.removesData = false;
    const spec = this.findCommand();
    const node = spec?.node;
    const { resumable } = client;
    if (node?.managesSession) return this.runSessionCommand(spec as CommandSpec);
    if (resumable !== null && !this.beginNumbered(resumable, spec)) return;
    if (this.followsSwap && !this.hasSwapFinished()) return;
    if (spec === undefined) return isHttp(args) ? this.quit() : this.reject(unknownErrorOf(this));
    const command = (this.lastResolved = spec.command.resolve(args));
    const monitorError = monitorErrorOf(spec, client);
    if (monitorError !== '') return this.reject(monitorError);
    const error = validateCommand(command, args, this);
    if (error?.check === 'size' || error?.check === 'permission') return this.deny(spec, error.text);
    if (error !== null) return this.reject(error.text);
    if (
      server.pause.isActive &&
      this.routing.mode !== 'sentinel' &&
      server.pause.holds(isPausedAsWrite(this, spec, command))
    )
      return this.retryAfter('pause');
    const isChecked = this.login.isNeededFor(command);
    this.flags = readFlags(Consistency.linearizable);
    if (this.routing.mode === 'moved') {
      const anyReplica = client.readOnly && command.flags.includes('readonly');
      const redirect = this.routing.redirectOf(command, args, client.database, anyReplica);
      if (redirect.startsWith('MOVED')) this.keyspace.onRedirect();
      if (redirect !== '') return this.reject(redirect);
    }
    if (node !== undefined && !this.hasFunctions(node, command, hasAwaitedLease || wasPrepared)) return;
    if (node?.prepare !== undefined && !wasPrepared && !this.prepare(node)) return;
    const isQueued = client.transaction.isOpen && !node?.runsInTransaction;
    if (node !== undefined && !this.keepsMessageOrder(node)) return;
    const mayBlock =
      command.waitOf !== undefined && !isQueued && server.gateway.mayBlock(client.database, command, args);
    // Until CLIENT TRACKING has its reply, a key could change after a read without an invalidation.
    if ((mayBlock || client.tracking?.isReady === false) && replies.count > 0)
      return this.retryAfter('allReplies');
    if (resumable !== null && !isQueued && !this.isAdmitted(resumable, spec, mayBlock)) return;
    if (!isQueued && spec.access === ShardAccess.once) {
      this.removesData = node?.runsCommands ? client.transaction.removesData : command.removesData;
      if (this.mustWait) return this.retryAfter('earlierReads');
      if (this.onlyReadsKeys(spec) && replies.mustWaitForMemory()) return this.retryAfter('memory');
    }
    const mayNeedBuffer = isQueued || node !== undefined || isLarge(args.argumentBytes);
    if (mayNeedBuffer && !this.hasBuffer(spec, isQueued, buffer)) return;
    const excess = isChecked ? this.login.admit(command, args, this.nowMs) : '';
    if (excess !== '') return this.deny(spec, excess);
    if (command.isDeleting) this.login.noteDeletion(command, args, this.nowMs);
    if (isQueued) return this.enqueue(spec, command);
    if (client.tracking !== null) server.tracking.onCommand(client.tracking, command, args);
    this.wasPassedOn =
      node === undefined &&
      command.onlyKeyAt !== 0 &&
      !isChecked &&
      client.tracking === null &&
      !server.monitors.isActive;
    if (mayBlock) this.submitBlocking(command);
    else dispatch(this, spec, command);
    this.commandCount++;
    this.buffer = null;
    if (client.tracking !== null) endCaching(client, spec);
    assert(!replies.isWriting, 'a command began a reply but did not end it');
    if (server.monitors.isActive) this.observer.reportToMonitors(command);
  }

  /** Replies to a command that the parser skipped because it is too large. */
  rejectOversized(): void {
    const { args, client, server } = this;
    if (server.trace.isOn) this.observer.traceCommand(server.trace);
    client.endSkip();
    const spec = this.findCommand();
    if (client.resumable !== null && !this.beginNumbered(client.resumable, undefined)) return;
    if (spec === undefined) this.reject(args.excess);
    else this.deny(spec, args.excess);
  }

  /** Sets `commandIndex`. Returns undefined if the listener doesn't have the current command. */
  private findCommand(): CommandSpec | undefined {
    const index = findCommandIndex(this.args);
    const spec = this.commandTable[index];
    this.commandIndex = spec === undefined ? UNKNOWN_COMMAND : index;
    return spec;
  }

  /** Puts the current command back into the parser, so that it runs once the wait is over. */
  private retryAfter(reason: WaitReason): void {
    this.args.requeue();
    this.client.resumable?.cancelCommand();
    this.isRetry = true;
    this.waitingFor = reason;
  }

  private onlyReadsKeys({ node, isWrite, command }: CommandSpec): boolean {
    return node?.runsCommands ? !this.client.transaction.mayWrite : !isWrite && command.keys.length > 0;
  }

  /**
   * Provides mapped memory for copying a large command, or a large transaction's commands. Returns whether the command
   * can run now. If not, it is requeued, and gets a `ready` buffer next time.
   */
  private hasBuffer({ node, access }: CommandSpec, isQueued: boolean, ready: PreparedBuffer | null): boolean {
    const { server, args } = this;
    const { transaction } = this.client;
    const isExec = node?.runsCommands === true;
    let bytes = 0;
    if (isQueued) bytes = transaction.capacityFor(args, server.limits.commandBytesMax);
    else if (isExec) bytes = transaction.encodedCapacity + transaction.scratchCapacity;
    else if (access !== ShardAccess.none && isLarge(args.argumentBytes))
      bytes = args.argumentBytes + ENCODING_SLACK_BYTES;
    if (!isLarge(bytes)) return true;
    if (ready === null) {
      const onReady = (): void => {
        this.isPrepared = true;
        this.buffer = buffer;
        this.awaitedBufferBytes = 0;
        this.endWait();
      };
      const buffer = server.largeBuffers.prepare(
        bytes,
        { isWanted: () => !this.isClosed, onReady },
        isQueued ? transaction.commands.view() : EMPTY_BYTES,
      );
      this.retryAfter('callback');
      this.awaitedBufferBytes = bytes;
    } else if (isQueued) transaction.commands.useBuffer(ready.bytes);
    else if (isExec) this.buffer = ready;
    else server.scratch.buffer = ready.bytes;
    return ready !== null;
  }

  /** Returns whether the command can run now. If not, it is requeued until it can. */
  private prepare(node: NodeCommand): boolean {
    const done = (mustRepeat?: boolean): void => {
      this.isPrepared = mustRepeat !== true;
      this.endWait();
    };
    if (node.prepare?.(this.server, this.args, done, this)) return true;
    this.retryAfter('callback');
    return false;
  }

  /**
   * Like `prepare`, for a command or transaction that may need current function libraries. It comes first, because a
   * function's library determines which facts it needs.
   */
  private hasFunctions(node: NodeCommand, command: Command, hasWaited: boolean): boolean {
    const { transaction, resumable } = this.client;
    if (!(node.runsCommands ? transaction.usesFunctions : node.usesFunctions)) return true;
    const { lease } = this.server.scripts.functions;
    if (!hasWaited && lease.mustWait()) {
      lease.wait(() => {
        this.hasAwaitedLease = true;
        this.endWait();
      });
      this.retryAfter('callback');
      return false;
    }
    // A change gets a definite error here. If it were resent, its outcome would be unknown.
    if (!lease.isLost || resumable === null || command.isWrite || transaction.changesFunctions) return true;
    if (!this.server.health.isWorseThanOthers()) return true;
    if (this.replies.count > 0) this.retryAfter('allReplies');
    else this.source.interrupt();
    return false;
  }

  /**
   * A script's messages are sent by its shard's leader, and those of PUBLISH by this node. To keep the connection's
   * messages in order, each kind waits until the other has arrived. Returns whether the command can run now. If not, it
   * is requeued until it can.
   */
  private keepsMessageOrder({ publishes, mayWrite, runsCommands }: NodeCommand): boolean {
    const { client, server, queue } = this;
    const shards = publishes ? client.scriptShards : null;
    const followsOtherKind = shards !== null || (this.hasPublished && (mayWrite ?? runsCommands) === true);
    if (followsOtherKind && server.shardMessages.isWanted && this.replies.count > 0) {
      this.retryAfter('allReplies');
      return false;
    }
    if (publishes || followsOtherKind) this.hasPublished = publishes === true;
    if (shards === null) return true;
    client.scriptShards = queue.plannedShards = null;
    if (!server.shardMessages.isWanted) return true;
    const ids = shards.has(ANY_SHARD) ? server.gateway.shards().map(({ shard }) => shard) : [...shards];
    const leaders = new Set(ids.map((shard) => server.directory.leaderOf(shard)));
    // This node's own shards use the same links as the PUBLISH, so only unsent messages can be overtaken.
    if (!server.shardMessages.hasBacklog && !queue.isFinishing) leaders.delete(server.directory.nodeId);
    if (leaders.size === 0 && !queue.isFinishing) return true;
    const sync = (leader: NodeId, done: () => void): void => server.shardMessages.sync(leader, 0, done);
    // A shard sends the messages of a cross-shard request when it applies the request, which may be after the reply.
    queue.afterFinishing(() => gather([...leaders], sync, () => this.endWait()));
    this.retryAfter('callback');
    return false;
  }

  /**
   * Requeues the command until every shard has applied the swap before it. The command could otherwise remove the elements
   * that the swap brings to a blocked client.
   */
  private hasSwapFinished(): boolean {
    this.followsSwap = this.replies.count > 0 || this.queue.isFinishing;
    if (this.replies.count > 0) this.retryAfter('allReplies');
    else if (this.followsSwap) {
      this.retryAfter('callback');
      this.queue.afterFinishing(() => this.endWait());
    }
    return !this.followsSwap;
  }

  private endWait(): void {
    this.waitingFor = 'nothing';
    this.wake();
  }

  /** Rejects the command. If it is part of a transaction, the whole transaction will fail. */
  private reject(text: string): void {
    const { transaction } = this.client;
    this.server.statistics.commands.onRejected(this.commandIndex);
    if (this.server.commands[this.commandIndex]?.name === 'exec') {
      transaction.end();
      return this.replyError(`EXECABORT Transaction discarded because of: ${text.replace('ERR ', '')}`);
    }
    transaction.fail();
    this.replyErrorBytes(text);
  }

  /**
   * Rejects a command because of its size, permissions or quotas. It also keeps dependent commands from running, such
   * as the commands that were pipelined after a rejected MULTI or SELECT.
   */
  private deny({ name, node }: CommandSpec, text: string): void {
    const { transaction, user } = this.client;
    // If the client hasn't logged in, the dependent commands will be rejected anyway.
    if (user === null) return this.reject(text);
    if (name === 'multi') transaction.open();
    if (name === 'discard') transaction.end();
    if (name === 'watch') (transaction.watched ??= new WatchedKeys(this)).lose(WATCH_FAILED);
    this.reject(text);
    if (node?.selectsDatabase && !transaction.isOpen) this.quit();
  }

  /** Queues the command for EXEC. */
  private enqueue(spec: CommandSpec, command: Command): void {
    const { access, node } = spec;
    const { server, client, args, commandIndex } = this;
    const { transaction } = client;
    // A command that is too large fails the whole transaction, because later commands may delete the data's only copy.
    const rejection =
      (command.id !== 0 &&
        command.hasWholeKeys(args.count) &&
        limitErrorOf(command, args, server.valueBytesMax)) ||
      transaction.add(commandIndex, args, server.limits.commandBytesMax);
    if (rejection !== '') return this.reject(rejection);
    this.commandCount++;
    transaction.hasLateCommands ||= access === ShardAccess.none;
    transaction.mayWrite ||= access === ShardAccess.once;
    transaction.removesData ||= command.removesData;
    transaction.isPausedAsWrite ||= isPausedAsWrite(this, spec, command);
    this.login.audit.onQueued();
    if (node?.usesFunctions) {
      transaction.usesFunctions = true;
      transaction.changesFunctions ||= command.isWrite;
    }
    // Queuing a command reads no keys, so it counts no hits or misses.
    server.encoder.values = server.encoder.nulls = 0;
    writeSimple(this.beginReply(), 'QUEUED');
    this.endReply(Outcome.ok);
    if (server.monitors.isActive) this.observer.reportToMonitors(command);
  }

  runTransaction(): void {
    const { server } = this;
    const builder = server.transactions;
    const { size, length } = this.client.transaction.commands;
    // Reserve the reply's position first, so that invalidations of tracked keys are sent after it.
    const sequence = this.addCommand(length, size);
    this.replies.runOnce(sequence);
    builder.begin(this, this.buffer);
    if (builder.build()) return this.sendTransaction(builder, sequence);
    server.transactions = new TransactionBuilder(server);
    this.buildNextTurn(builder, sequence);
  }

  private buildNextTurn(builder: TransactionBuilder, sequence: number): void {
    this.continueNextTurn(() => {
      this.deadline = this.server.clock.monoMs() + this.timeoutMs;
      this.server.turns.startTiming();
      if (builder.build()) this.sendTransaction(builder, sequence);
      else this.buildNextTurn(builder, sequence);
    });
  }

  private sendTransaction(builder: TransactionBuilder, sequence: number): void {
    if (builder.needsLog) this.sendThroughLog();
    const { encoder, server } = this;
    const { rejection, reply, encoded, slot, slots } = builder;
    const { resumable } = this.client;
    const hasRun = resumable?.storedReply !== undefined;
    if (rejection !== '') {
      resumable?.setBarrier();
      encoder.replyWithError(sequence, hasRun ? REPLY_DROPPED_TEXT : rejection, server.clock.monoMs());
      return this.source.onReply();
    }
    reply.sequence = sequence;
    this.replies.runOnce(sequence, reply.isWrite);
    encoder.queries.beginParts(reply, builder.isBlocking);
    const token = encoder.queries.addPart();
    this.client.tracking?.writes?.onSent(token);
    if (hasRun && slot === ACROSS_SHARDS) this.client.scriptShards?.add(ANY_SHARD);
    if (hasRun) return this.replay(resumable, token, builder.shape);
    if (slot === NO_SLOT) return this.onResult(token, OK_RESULT, 0, 1);
    if (slot === ACROSS_SHARDS) this.queue.plannedShards = this.client.scriptShards;
    allowSlices(encoded.buffer, 0);
    if (!reply.isWrite) allowStreams(encoded.buffer);
    const request = this.requestOf(encoded, token).toSlot(slot);
    request.slots = slots;
    if (resumable === null || this.prepareNumbered(resumable, request, sequence, builder.shape))
      server.gateway.submit(this, request);
  }

  continueNextTurn(resume: () => void): void {
    if (this.isClosed) return;
    this.continuation = resume;
    this.waitingFor = 'callback';
    this.source.onReply();
  }

  holdReply(): () => void {
    const token = this.encoder.queries.addPart();
    return () => this.onResult(token, OK_RESULT, 0, OK_RESULT.length);
  }

  /** Replies with an error to input that isn't a valid command. */
  rejectInput(text: string): void {
    this.commandIndex = UNKNOWN_COMMAND;
    this.replyErrorBytes(text);
  }

  /**
   * Sends the next requests of the commands in progress. Call this in every turn of the event loop. Spreading the
   * requests over several turns lets other clients' commands run in between.
   */
  continueCommands(): void {
    const { continuation } = this;
    if (continuation !== null) {
      this.continuation = null;
      this.waitingFor = 'nothing';
      continuation();
    }
    this.encoder.queries.sendScanQueries(this, this.wake);
    if (this.replies.hasReadsToRepeat) this.replies.advance(this, this.timeoutMs);
  }

  /** Encodes the next slice of a long reply, if it is due. Returns false if the reply can't be completed. */
  continueLongReply(stream: TurnTaker): boolean {
    const { replies, server } = this;
    const state = replies.nextSlice();
    if (state !== 'ready' || !server.turns.takeSlice(stream)) return state !== 'failed';
    this.encoder.writeSlice((this.progressMs = server.clock.monoMs()));
    if (this.deferred.length > 0) this.startDeferred();
    return true;
  }

  /** Drops all commands in progress and their replies. */
  close(): void {
    if (this.isClosed) return;
    this.isClosed = true;
    this.client.resumable?.onDisconnected();
    this.continuation = null;
    // The client may resume its watch on another node.
    if (this.client.resumable !== null) this.client.transaction.watched?.abandon();
    this.client.transaction.end();
    this.forgetMessages();
    this.client.isClosed = true;
    this.login.close();
    this.server.gateway.forget(this);
    this.encoder.close();
    this.spans?.close();
    this.server.monitors.remove(this);
    this.encoder = new ReplyEncoder(this.server, this.observer, this.wake);
    this.replies = this.encoder.window;
  }

  // Resumable connections.

  makeResumable(position: ResumePosition, session: ConnectionSession | null): void {
    this.client.resumable = new Resumable(this.server, this.queue, this.wake, position, session);
    this.startClock();
  }

  /** SESSION isn't numbered, paused, queued or monitored. */
  private runSessionCommand(spec: CommandSpec): void {
    const command = spec.command.resolve(this.args);
    const error = validateCommand(command, this.args, this);
    // These say that the client has all replies. It would mistake an error for the next one.
    const isEarly = this.replies.count > 0 && (command.word === 'continue' || command.word === 'release');
    if (isEarly && this.client.resumable !== null) return this.quit();
    if (error === null) return dispatch(this, spec, command);
    this.replyErrorBytes(error.text);
    // The client may not expect a reply, and would mistake it for that of its next command.
    if (this.client.resumable !== null || command.word === 'begin') this.quit();
  }

  /**
   * Numbers the current command, and returns whether it has yet to run. A command with a stored reply skips all checks, because
   * their errors would tell the client that it didn't run.
   */
  private beginNumbered(resumable: Resumable, spec: CommandSpec | undefined): boolean {
    const { transaction } = this.client;
    if (resumable.isDiscarding) return false;
    if (!resumable.beginCommand()) return this.requestResend(resumable);
    if (resumable.storedReply === undefined) return true;
    if (spec === undefined) this.replyError(REPLY_DROPPED_TEXT);
    else if (this.mustWait) this.retryAfter('earlierReads');
    else if (!spec.node?.runsCommands) {
      const sequence = this.addCommand(1, 0);
      this.replies.runOnce(sequence);
      this.replay(resumable, sequence, this.shape);
    } else if (transaction.isOpen && !transaction.isFailed) {
      transaction.unwatch();
      transaction.beginRunning();
      this.runTransaction();
    } else {
      transaction.end();
      this.replyError(REPLY_DROPPED_TEXT);
    }
    return false;
  }

  /** See `Request.shape`. Reads such as MEMORY USAGE get no stored reply, because their results may differ between replicas. */
  private get shape(): number {
    const { command, isWrite, access, returnsValues } = this.server.commands[
      this.commandIndex
    ] as CommandSpec;
    const mayHaveStoredReply = isWrite || returnsValues || access === ShardAccess.repeatable;
    return mayHaveStoredReply ? shapeOfCommand(command) : UNREPLAYABLE_SHAPE;
  }

  private replay(resumable: Resumable, token: number, shape: number): void {
    const { storedReply, session } = resumable;
    assert(storedReply !== undefined && session !== null, 'a command without a stored reply was replayed');
    if (resumable.replays(storedReply, shape)) session.replay(storedReply, this, token);
    else this.onResult(token, REPLY_DROPPED, 0, REPLY_DROPPED.length);
  }

  private isAdmitted(resumable: Resumable, { node, isWrite }: CommandSpec, mayBlock: boolean): boolean {
    const { transaction, userName } = this.client;
    const mayWrite = node?.runsCommands ? transaction.mayWrite : isWrite;
    return (
      !(mayWrite || mayBlock) ||
      resumable.admits(mayWrite, mayBlock, userName, this.nowMs) ||
      this.requestResend(resumable)
    );
  }

  private requestResend(resumable: Resumable): false {
    this.encoder.end(resumable.requestResend(this.beginReply()));
    this.source.onReply();
    return false;
  }

  /** Returns false, after replying, if the request must not be submitted. */
  private prepareNumbered(resumable: Resumable, request: Request, sequence: number, shape: number): boolean {
    const mayRun = resumable.prepare(request, shape, this.nowMs);
    if (!mayRun) this.onResult(request.token, NOT_RESENT, 0, NOT_RESENT.length);
    // A read with a stored reply waits for room like a write. If it were repeated, it could differ from that reply.
    else if (request.commandNumber !== 0) this.replies.runOnce(sequence, true);
    return mayRun;
  }

  // Blocking commands.

  private submitBlocking(command: Command): void {
    const { args, server } = this;
    const { scratch } = server;
    scratch.reset();
    encodeCall(scratch, command, args);
    putDatabase(scratch.buffer, 0, this.client.database);
    allowSlices(scratch.buffer, 0);
    const request = this.requestOf(scratch, this.addCommand(countKeys(command, args), args.argumentBytes));
    request.mayBlock = true;
    request.hasInputEnded = this.hasInputEnded;
    this.waitingFor = 'blockingCommand';
    this.submitCommand(request);
  }

  admitTry(command: Command, args: Arguments, isBlocked: boolean): 'now' | 'later' | { error: string } {
    const error = this.denialOf(command, args);
    if (error !== '') return { error };
    return isBlocked && this.server.pause.holds(command.isWrite) ? 'later' : 'now';
  }

  /** The blocking command was interrupted, or its session has expired, so it gets no reply. A resumable client resends it. */
  private closeWithoutReply(sequence: number): void {
    const { resumable } = this.client;
    if (resumable === null) {
      this.encoder.endWithoutReply(sequence);
      this.quit();
    } else this.encoder.reply(sequence, (w) => resumable.requestResend(w), this.nowMs);
    this.source.onReply();
  }

  // Commands for shards.

  submit(slot: Slot, keys: number, script?: string): void {
    const { scratch } = this.server;
    putDatabase(scratch.buffer, 0, this.client.database);
    allowSlices(scratch.buffer, 0);
    if (this.client.isNoTouch) markAsNoTouch(scratch.buffer);
    const sequence = this.addCommand(keys, scratch.length);
    this.followsSwap = slot === ACROSS_SHARDS && keys === 0;
    if (slot === ACROSS_SHARDS) this.queue.plannedShards = this.client.scriptShards;
    if (script !== undefined) this.observer.onScriptSent(sequence, script);
    this.replies.onSubmit(sequence, slot, scratch);
    const { tracking } = this.client;
    const spec = this.server.commands[this.commandIndex];
    if (tracking !== null && spec) this.server.tracking.onSent(tracking, sequence, spec.command, this.args);
    this.submitCommand(this.requestOf(scratch, sequence).toSlot(slot));
  }

  private submitCommand(request: Request): void {
    const { resumable, tracking } = this.client;
    if (tracking !== null) tracking.writes?.onSent(request.token);
    if (resumable === null || this.prepareNumbered(resumable, request, request.token, this.shape))
      this.server.gateway.submit(this, request);
  }

  sendThroughLog(): void {
    if (this.flags === readFlags(Consistency.linearizable)) this.flags = READS_IN_LOG;
  }

  private addCommand(keys: number, bytes: number): number {
    const sequence = this.encoder.addCommand(
      this.commandIndex,
      this.client.replyForm,
      keys,
      bytes,
      this.nowMs,
    );
    this.spans?.begin(sequence, this.server.commands[this.commandIndex]?.command, this.args);
    this.observer.onSent(sequence, this.nowMs);
    return sequence;
  }

  /** Returns the server's request object, filled in for the current command. */
  private requestOf(w: ByteWriter, token: number): Request {
    const request = this.server.request.resetFrom(w, token, this.deadline);
    return request.until(Infinity).with(this.flags, this.spans?.current);
  }

  startScan(scan: QueryingCommand): void {
    const { queries } = this.encoder;
    scan.sequence = this.addCommand(0, this.args.argumentBytes);
    this.client.resumable?.setBarrier();
    scan.database = this.client.database;
    this.replies.runOnce(scan.sequence);
    queries.beginScan(scan);
    queries.sendScanQueries(this, this.wake);
  }

  /** Each query gets the full timeout, because a scan of many keys has no overall time limit. */
  sendScanQuery(scan: QueryingCommand, cursor: number, token: number): void {
    const { gateway, request, scratch, clock } = this.server;
    scratch.reset();
    const slot = scan.encodeQuery(cursor, scratch);
    putDatabase(scratch.buffer, 0, scan.database);
    const { tracking } = this.client;
    // No other command runs during a scan.
    if (tracking !== null && this.server.commands[this.commandIndex]?.isWrite === true) {
      this.server.tracking.onFlush(tracking);
      tracking.writes?.onSent(token);
    }
    const deadline = clock.monoMs() + this.timeoutMs;
    request.reset(scratch.buffer, 0, scratch.length, token, deadline);
    request.isQuery = true;
    gateway.submit(this, request.until(Infinity).toSlot(slot));
  }

  onResult(token: number, bytes: Uint8Array, start: number, end: number): void {
    if (this.isClosed) return;
    if (this.client.resumable !== null && start < end && !this.client.resumable.onResult(bytes, start))
      return this.source.interrupt();
    const { tracking } = this.client;
    if (tracking?.writes?.mustHold(token, bytes, start, end) === true)
      return this.holdResult(tracking.writes, token, keepResult(bytes, start, end));
    const nowMs = this.server.clock.monoMs();
    if (this.waitingFor === 'blockingCommand') {
      this.waitingFor = 'nothing';
      // The time spent blocked doesn't count as idle time.
      this.nowMs = nowMs;
      if (this.queue.wokenMs !== null) {
        this.replies.commands.setStart(token, this.queue.wokenMs);
        if (this.replies.pops?.has(token) === true) this.source.onUnblocked();
      }
      if (start === end || (bytes[start] === Tag.error && bytes[start + 1] === KvError.connectionEnded))
        return this.closeWithoutReply(token);
    }
    if (bytes[start] !== Tag.failed) this.progressMs = nowMs;
    this.encoder.onResult(token, bytes, start, end, nowMs);
    if (tracking !== null) this.server.tracking.onResult(tracking, token, bytes, start);
    if (this.deferred.length > 0) this.startDeferred();
    this.source.onResult();
  }

  /** As a part of `onResult`, the closure would allocate a context for every result. */
  private holdResult(writes: WriteInvalidations, token: number, result: Uint8Array): void {
    writes.hold(token, this.queue, result.length, () => this.onResult(token, result, 0, result.length));
  }

  // Replies that don't come from a shard.

  get receiver(): PushReceiver {
    return this;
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

  push(bytes: Uint8Array, end: number, isUrgent = false): void {
    if (this.isClosed || this.isExpelled) return;
    this.encoder.push(this.client.version, bytes, end, isUrgent, this.queue.blocking?.mayBlock);
    this.source.onReply();
  }

  hasPendingWrites(): boolean {
    return this.replies.hasPendingWrite();
  }

  replyLater(start: (reply: (result: Uint8Array) => void) => void): void {
    const mustWait = this.replies.hasPendingWrite();
    const sequence = this.addCommand(0, this.args.argumentBytes);
    const reply = (result: Uint8Array): void => {
      if (this.isClosed) return;
      if (result.length > 0) return this.onResult(sequence, result, 0, result.length);
      this.encoder.endWithoutReply(sequence);
      this.source.onReply();
    };
    if (mustWait) this.deferred.push({ sequence, start: () => start(reply) });
    else start(reply);
  }

  private startDeferred(): void {
    for (let next = this.deferred[0]; next !== undefined; next = this.deferred[0]) {
      if (this.replies.hasPendingWrite(next.sequence)) return;
      this.deferred.shift();
      next.start();
    }
  }

  // Immediate replies.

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

  replyOnceDone(): (write: (w: ByteWriter) => Outcome) => void {
    const sequence = this.addCommand(0, this.args.argumentBytes);
    this.waitingFor = 'callback';
    return (write) => {
      this.waitingFor = 'nothing';
      if (this.isClosed) return;
      this.encoder.reply(sequence, write, this.server.clock.monoMs());
      this.source.onReply();
    };
  }

  override replyFailure(reason: ErrorReason): void {
    this.server.encoder.reason = reason;
    super.replyFailure(reason);
  }

  quit(): void {
    this.source.quit();
  }

  /** Closes the connection, and sends no more push messages. Commands in progress still get their replies. */
  expel(): void {
    this.isExpelled = true;
    this.quit();
  }

  interrupt(): void {
    this.source.interrupt('revoked');
  }

  // MONITOR.

  startMonitoring(): void {
    this.client.isMonitor = true;
    this.server.monitors.add(this);
  }

  sendMonitorLine(line: string): void {
    // RESET ends monitoring.
    if (!this.client.isMonitor || this.isExpelled) return this.server.monitors.remove(this);
    writeSimple(this.encoder.begin(this.client.replyForm), line);
    this.encoder.end(Outcome.ok);
    this.source.onReply();
  }
}

/** CLIENT CACHING applies to the next command, or to a whole transaction. */
function endCaching({ tracking, transaction }: ClientState, { name }: CommandSpec): void {
  if (tracking !== null && !transaction.isOpen && name !== 'client') tracking.caching = null;
}

/**
 * Whether the command is an HTTP request line or header, which means that a website is making a browser send commands
 * here. Redis also closes such connections.
 */
function isHttp(args: Arguments): boolean {
  return isWord(args, 0, 'post') || isWord(args, 0, 'host:');
}
