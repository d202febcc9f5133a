/**
 * One Pipeline stream. It reads the operations in each message from the client, submits them to the gateway, and sends
 * each result when it is ready.
 *
 *   open --client half-closes-------> open, not reading --all responded--> ended --> closed
 *     |\--node closes idle streams--> open ------------nothing pending---> ended
 *     |\--node shuts down-----------> stopping ----------all responded---> ended
 *     |\--malformed message----------------------------------------------> ended
 *      \--canceled, expired or broken------------------------------------> closed
 *
 * Invariants:
 * - Every operation that was read gets exactly one result, unless the stream ends first. The parts of a long reply count
 *   as one result.
 * - The stream sends the results of one event loop turn in one message, unless that message would get large.
 * - It stops reading while too many operations are pending, too many results are unread, or the gateway is full
 *   (stream-flow-control.ts). It resumes automatically.
 * - A closed stream holds no memory.
 */
import type { AuditEvent } from '../../access/index.js';
import {
  assert,
  copyBytes,
  EMPTY_BYTES,
  ERROR_REASONS,
  type ByteReader,
  type ErrorReason,
  type MonoMs,
} from '../../../foundation/base/index.js';
import {
  isShardKind,
  MalformedMessage,
  OperationKind,
  Order,
  PipelineRequestReader,
  PipelineResponseWriter,
  type RequestHeader,
  type SessionMessage,
} from '../../../foundation/cache-codec/index.js';
import {
  ACROSS_SHARDS,
  ClientQueue,
  INDEPENDENT_READ,
  internalClient,
  Request,
  type GatewayClient,
  type UnorderedWindow,
  type Waiting,
} from '../../gateway/port.js';
import {
  beginCommand,
  hasSession,
  HeaderFlag,
  isWriteOp,
  markAsUncounted,
  Op,
  putPrevious,
  SessionKind,
} from '../../../shard/protocol/index.js';
import { appendRequeue, encodeAcknowledge, REQUEUE_FOR_CLIENT } from '../../../shard/kv/index.js';
import type {
  CallerOutput,
  MessageStream,
  MessageStreamHandler,
  Span,
} from '../../../foundation/ports/index.js';
import { StreamFlowControl, type StreamTurns, type TurnTaker } from '../stream-flow-control.js';
import { BlockingCall, type BlockingCallOwner } from './blocking-call.js';
import {
  askedMsOf,
  checkValue,
  deadlineOf,
  RESPONSE_BYTES_FLUSH,
  ValueOf,
  valueOfCommand,
  type CallDeps,
} from './call-deps.js';
import { CommandCall, NEEDS_LEASE } from './command-call.js';
import { OPERATION_NAMES } from './metrics.js';
import type { OperationGuard } from './operation-guard.js';
import { NO_SHARD, SEQUENCE_REUSED } from './operation-outcome.js';
import {
  encodeWithSession,
  invalid,
  putSessionOf,
  readFlagsOf,
  clusterRejection,
  rejectionOfHeader,
  routingRejection,
  resultFlags,
  SESSION_ACROSS_SHARDS,
  STOPPING,
  type Rejection,
} from './operation.js';
import { PipelineBlocking } from './pipeline-blocking.js';
import { countReport, isCountedGet, isReportedGet, type ReadReportDeps } from './read-reports.js';
import { CallInParts, TransactionInParts, type ReplyInParts } from './reply-parts.js';
import { isLookupDespite, SessionOrder } from './session-order.js';
import { ShardOperation } from './shard-operations.js';

const CALL = 'Pipeline';
const OLD_MAP: Rejection = {
  reason: 'STALE_MAP',
  message: 'keys have moved to another shard: fetch the new shard map',
};
const UNKNOWN_SHARD: Rejection = {
  reason: 'STALE_MAP',
  message: "the shard is not in this node's shard map",
};
const RETIRED_SHARD: Rejection = {
  reason: 'SESSION_EXPIRED',
  message: 'the shard was merged into another shard, and its sessions no longer exist',
};
const PARTS_LOST: Rejection = {
  reason: 'UNAVAILABLE',
  message: 'the node that has the reply has dropped it, or is unreachable',
};
const POP_CANCELED: Rejection = {
  reason: 'OUTCOME_UNKNOWN',
  message: 'the call was canceled while its reply was being sent, and its elements are requeued',
};
const CUT_OFF: Rejection = {
  reason: 'UNAVAILABLE',
  message: 'the node is cut off from the majority: use another node',
};
const READ_NOT_APPLIED: Rejection = { reason: 'NOT_APPLIED', message: 'the command only reads' };
const NOTHING_TO_RESOLVE = invalid('resolve requires a shard and a write with a sequence');

/** What a stream needs from its server in addition to `CallDeps`. */
export interface PipelineDeps extends CallDeps, ReadReportDeps {
  readonly turns: StreamTurns;
  /** Grants a new session, which is sent to the client with the next response. */
  grantSession(): SessionMessage | null;
  /** Whether this node hears no majority, and another node may. */
  isCutOff(): boolean;
  onClosed(pipeline: Pipeline): void;
}

/** The generation of a blocking call (see pipeline-blocking.ts). */
const NO_GENERATION = -1;
const NOT_AUDITED: readonly AuditEvent[] = [];

/**
 * Reading the clock is expensive compared to a small operation, so small operations are timed in groups of this many.
 */
const QUICK_OPERATIONS_PER_TIMING = 32;
const QUICK_BYTES_MAX = 4096;
/** A larger response is announced (`PipelineResponse.next_bytes`). */
const ANNOUNCED_BYTES_MIN = 2 * RESPONSE_BYTES_FLUSH;
/** The SDK turns to another node after a second without a response. */
const HEARTBEAT_MS = 300;

type Phase = 'open' | 'stopping' | 'ended' | 'closed';

export class Pipeline implements MessageStreamHandler, GatewayClient, BlockingCallOwner, TurnTaker {
  readonly queue = new ClientQueue();
  readonly mayCrossShards = true;
  isTurnScheduled = false;
  /** The number of pending operations. */
  pendingCount = 0;
  readonly window: UnorderedWindow<ReplyInParts>;

  private phase: Phase = 'open';
  private closesWhenIdle = false;
  /** True once the client has finished sending. */
  private isHalfClosed = false;
  private readonly flow: StreamFlowControl;
  private readonly reader = new PipelineRequestReader();
  private readonly responses = new PipelineResponseWriter();
  /** The records of the operations by token, and those that aren't in use. */
  private operations: PendingOperation[] = [];
  private unused: PendingOperation[] = [];
  /** The total size of the pending operations' commands. */
  private commandBytes = 0;
  private readonly blocking: PipelineBlocking;
  /** The gateway's client for the reads with `Operation.independent`, which keeps them apart from the stream's writes. */
  private independentReads: GatewayClient | null = null;
  private readonly order = new SessionOrder(() => this.deps.metrics.requeued());
  readonly wake = (): void => this.deps.turns.schedule(this);
  /**
   * The messages queued after the current one. There are at most one or two, because a paused stream delivers no more.
   */
  private inbox: Uint8Array[] = [];
  /** True if reading stopped only because this event loop turn's work budget was used up. */
  private waitsForTurn = false;
  /** Whether the current operation waits, or has waited, for the `FunctionLease`. Later operations stay behind it. */
  private leaseWait: 'none' | 'waiting' | 'over' = 'none';
  private isInMessage = false;
  private nowMs: MonoMs = 0;
  /**
   * How many releases the client may send to each shard. It gets one with each value that the shard stores in a session.
   * Six are enough, for the SDK's three current sessions and the previous ones.
   */
  private readonly allowedReleases = new Map<number, number>();
  /** Closing is a write, so the client gets one with each write in a session that it was allowed to make. */
  private allowedCloses = 0;
  /** See `MessageStream.span`. */
  private readonly requestSpan: Span | null | undefined;
  private readonly onLoginEnded = (): void => this.closeWhenIdle();

  // The deadline from the header of the message that is being read.
  private deadline: MonoMs = 0;
  private deadlineMax: MonoMs = 0;
  private rejection: Rejection | null = null;
  private readFlags = 0;

  // The current operation's span, and its correlation ID once a log line has needed it.
  private span: Span | null = null;
  private knownId = '';

  // True if the next response should include a session.
  private wantsSession = false;
  // True if a response should be sent even without results.
  private wantsHeartbeat = false;
  /** When the first operation was held up after the last response, or NaN. */
  private heldUpSinceMs: MonoMs = NaN;
  /** When the incomplete message began to arrive or last got a heartbeat, or NaN if there is no such message. */
  private arrivingSinceMs: MonoMs = NaN;
  /** The shards whose operations had to be forwarded to other nodes. The next response lists their leaders. */
  private readonly forwardedShards = new Set<number>();
  /**
   * The shard of the latest operation since the last response. If the next operation has the same shard, the leader
   * isn't looked up again. That saves most lookups, because the SDK sends each shard's operations together.
   */
  private lastShard = NO_SHARD;

  constructor(
    private readonly stream: MessageStream,
    private readonly deps: PipelineDeps,
    private readonly guard: OperationGuard,
  ) {
    guard.streams.add(this.onLoginEnded);
    this.requestSpan = stream.span;
    this.blocking = new PipelineBlocking(deps.limits);
    const { turns, gateway, clock } = deps;
    this.window = gateway.unorderedWindow(deps.limits, this, this);
    // The window bounds the unread results, and the connection closes if its client stops reading.
    this.flow = new StreamFlowControl(
      { stream, owner: this, turns, gateway, clock },
      { outputBytesMax: Infinity, outputSoftBytesMax: Infinity },
    );
    this.responses.begin();
  }

  /** The current operation's correlation ID. */
  get correlationId(): string {
    return (this.knownId ||= this.idFor(this.span?.traceParent ?? this.reader.header.traceParent));
  }

  private idFor(traceParent = ''): string {
    return this.stream.correlationId ?? this.guard.correlationIdOf(traceParent);
  }

  private operationOf(token: number): PendingOperation {
    return this.operations[token] as PendingOperation;
  }

  // Stream events.

  onMessage(bytes: Uint8Array): void {
    if (this.phase !== 'open') return;
    this.deps.metrics.bytesIn.inc(bytes.length);
    this.arrivingSinceMs = NaN;
    this.inbox.push(bytes);
    if (this.flow.isReading) this.readOperations();
  }

  /** Without heartbeats, the SDK would abandon a slow upload, and start it again on another node. */
  onMessagePart(): void {
    const nowMs = this.deps.clock.monoMs();
    if (Number.isNaN(this.arrivingSinceMs)) this.arrivingSinceMs = nowMs;
    if (nowMs - this.arrivingSinceMs < HEARTBEAT_MS) return;
    this.arrivingSinceMs = nowMs;
    this.sendHeartbeat();
  }

  onDrain(): void {
    this.flow.onDrain();
  }

  onHalfClose(): void {
    this.isHalfClosed = true;
    this.deps.turns.schedule(this);
  }

  onClose(): void {
    if (this.phase === 'closed') return;
    this.phase = 'closed';
    this.drop();
    this.deps.turns.onResumed(this);
    this.deps.onClosed(this);
  }

  // Called by the server.

  /** Sends the results that are ready, resumes reading if possible, and ends the stream if nothing is left to do. */
  turn(): void {
    if (this.window.hasLongReplies) this.sendPart();
    this.flush();
    this.blocking.startReady();
    const mayRead = this.waitsForTurn || this.mayReadAgain();
    this.waitsForTurn = false;
    if (this.phase === 'open' && !this.flow.isReading && mayRead) this.readOperations();
    if (this.pendingCount > 0 || this.responses.count > 0) return;
    const isIdle = this.phase === 'open' && !this.isInMessage && this.inbox.length === 0;
    // Ending the stream now would requeue elements that the client is about to confirm.
    const awaitsClient = (this.window.pops?.unconfirmedCount ?? 0) > 0 && this.guard.ended === null;
    if (isIdle && this.isHalfClosed) {
      this.phase = 'ended';
      this.stream.end(null);
    } else if (this.phase === 'stopping' || (isIdle && this.closesWhenIdle && !awaitsClient)) {
      const { reason, message } = this.guard.ended ?? STOPPING;
      this.fail(reason, message);
    }
  }

  /** Keeps serving, but ends the stream as soon as no operations are pending. */
  closeWhenIdle(): void {
    this.closesWhenIdle = true;
    this.deps.turns.schedule(this);
  }

  /** Stops reading operations, and ends the stream once the pending ones have finished. */
  quit(): void {
    if (this.phase !== 'open') return;
    this.phase = 'stopping';
    this.deps.turns.schedule(this);
  }

  /** Ends the stream at once, although operations may be pending. */
  disconnect(): void {
    if (this.phase === 'open' || this.phase === 'stopping') this.fail(STOPPING.reason, STOPPING.message);
  }

  // Operations.

  private readOperations(): void {
    const { clock, turns } = this.deps;
    this.nowMs = clock.monoMs();
    turns.startTiming();
    let quickCount = 0;
    while (this.phase === 'open') {
      if (this.leaseWait === 'waiting' || this.window.holdsBackCommands) return this.flow.pause();
      if (this.flow.mustPause(this.pendingCount, this.pendingBytes, this.responses.byteLength)) {
        return this.flow.pause();
      }
      if (turns.isWorkDone && (this.isInMessage || this.inbox.length > 0)) {
        this.waitsForTurn = true;
        return this.flow.pause();
      }
      try {
        if (!this.isInMessage) {
          const message = this.inbox.shift();
          if (message === undefined) return this.flow.resume();
          this.beginMessage(message);
        }
        if (this.leaseWait === 'none') this.isInMessage = this.reader.next();
      } catch (error) {
        if (!(error instanceof MalformedMessage)) throw error;
        return this.fail('INVALID_ARGUMENT', `malformed message: ${error.message}`);
      }
      if (this.isInMessage) this.runOperation();
      if (this.isQuick && ++quickCount % QUICK_OPERATIONS_PER_TIMING !== 0) turns.addQuickStep(0);
      else turns.addStep(0);
    }
  }

  /**
   * Whether the current operation is very cheap, meaning that it is small, has a single key and needs no ACL checks.
   */
  private get isQuick(): boolean {
    const { kind, keyStart, keyEnd, valueStart, valueEnd } = this.reader;
    const isSmall = keyEnd - keyStart + valueEnd - valueStart <= QUICK_BYTES_MAX;
    return this.isInMessage && isSmall && !isShardKind(kind) && !this.guard.login.principal.isChecked;
  }

  /** A blocking call counts only until it starts. The gateway then charges it to the node's input budget. */
  private get pendingBytes(): number {
    return this.commandBytes + this.blocking.waitingBytes;
  }

  private mayReadAgain(): boolean {
    return (
      this.leaseWait !== 'waiting' &&
      !this.window.holdsBackCommands &&
      this.flow.mayResume(this.pendingCount, this.pendingBytes, this.responses.byteLength)
    );
  }

  private beginMessage(message: Uint8Array): void {
    const { header } = this.reader.reset(message);
    this.deadline = deadlineOf(this.deps, header, this.nowMs, Infinity);
    this.deadlineMax = this.nowMs + askedMsOf(header, Infinity);
    this.rejection =
      clusterRejection(header.clusterId, this.deps.directory) ??
      rejectionOfHeader(header, true, this.deps.sessions);
    this.readFlags = readFlagsOf(header);
    this.queue.isShared ||= header.order === Order.strict;
    if (header.releaseBelow !== 0 && this.rejection === null) this.release(header);
    if (header.closeSession && header.session !== 0 && this.rejection === null) this.closeSession(header);
    if (header.readReport !== undefined && this.rejection === null)
      countReport(this.deps, this.guard, header.readReport);
    if (header.confirmId !== 0 || header.cancelId !== 0) this.endDelivery(header);
    if (!header.wantSession || this.rejection?.reason === 'WRONG_CLUSTER') return;
    // This is the SDK's probe. An answer from a node that is cut off would attract calls.
    if (header.confirmsPops && this.deps.isCutOff()) this.blocking.cancelAll(CUT_OFF);
    else this.wantsSession = true;
    this.deps.turns.schedule(this);
  }

  private endDelivery({ confirmId, cancelId }: RequestHeader): void {
    this.order.onCallEnded(confirmId || cancelId, confirmId !== 0, this.deps.gateway);
    if (cancelId !== 0) {
      this.blocking.cancel(cancelId);
      this.window.pops?.onCanceled(cancelId);
      this.cancelParts(cancelId);
    }
    if (confirmId !== 0) {
      this.window.pops?.onConfirmed(confirmId);
      this.responses.result(confirmId, false, false, null, 0, 0, 0, 0, 0);
    }
    this.deps.turns.schedule(this);
  }

  private closeSession({ session, sessionGrantedMs: grantedMs, releaseShard }: RequestHeader): void {
    if (this.allowedCloses === 0 || this.deps.directory.map().shard(releaseShard) === null) return;
    this.allowedCloses--;
    const { owner } = this.guard.login.principal;
    this.deps.gateway.connections.closer.close(releaseShard, SessionKind.client, {
      session,
      grantedMs,
      owner,
    });
  }

  /** Lets a shard drop the stored results that the client has received. If this fails, the next write does the same. */
  private release({ session, releaseShard, releaseBelow }: RequestHeader): void {
    const allowed = this.allowedReleases.get(releaseShard) ?? 0;
    if (allowed === 0) return;
    this.allowedReleases.set(releaseShard, allowed - 1);
    const { gateway, scratch } = this.deps;
    scratch.reset();
    encodeAcknowledge(scratch, session, releaseBelow, []);
    gateway.submit(internalClient(), Request.of(scratch.view(), this.deadline).toShard(releaseShard));
  }

  private waitForLease(): void {
    this.leaseWait = 'waiting';
    this.deps.scripts.functions.lease.wait(() => {
      this.leaseWait = 'over';
      if (this.phase === 'open') this.deps.turns.schedule(this);
    });
  }

  /** Submits the current operation to its shard, or rejects it. */
  private runOperation(): void {
    const { reader, deps } = this;
    const { scratch, gateway, outcome } = deps;
    scratch.reset();
    this.guard.beginChecks();
    const span = (this.span = this.beginSpan());
    this.knownId = '';
    const call =
      reader.kind === OperationKind.call ? new CommandCall(deps, this.guard, this, this.hasSameRoute) : null;
    if (call !== null) {
      call.hasWaited = this.leaseWait === 'over';
      this.leaseWait = 'none';
    }
    const ofShard =
      call ??
      (isShardKind(reader.kind)
        ? new ShardOperation(reader.kind, deps, this.guard, this, this.hasSameRoute)
        : null);
    const unfit = this.rejection ?? (ofShard === null ? this.encodeOfKey() : this.encodeOfShard(ofShard));
    const isLookupOnly = unfit !== null && this.rejection === null && isLookupDespite(unfit, reader);
    if (isLookupOnly) this.encodeResolve();
    const rejection =
      (isLookupOnly ? null : unfit) ??
      (call?.blocks === true ? this.blockingRejection() : null) ??
      this.shardRejection(ofShard);
    if (deps.trace.isOn && rejection !== NEEDS_LEASE) this.traceOperation(call);
    if (rejection !== null) {
      if (rejection === NEEDS_LEASE) return this.waitForLease();
      const isRetried =
        ERROR_REASONS[rejection.reason].retry !== 'never' || rejection.reason === 'SEVERAL_SHARDS';
      if (isRetried) this.order.link(reader);
      span?.endWithReply(rejection.reason);
      outcome.reject(rejection);
      this.replyAtOnce(call);
      if (this.responses.byteLength > RESPONSE_BYTES_FLUSH) this.flush();
      return;
    }
    if (call?.localReply) {
      span?.endWithReply(null);
      this.guard.chargeReply(call.localReply.length);
      outcome.succeed(false, call.localReply);
      this.replyAtOnce(call);
      return this.flush();
    }
    if (call?.isMisrouted === true) {
      span?.endWithReply(null);
      this.responses.result(reader.id, false, false, null, 0, 0, 0, call.keyAt, 0);
      return deps.turns.schedule(this);
    }
    if (call !== null) span?.setKey(call.key);
    if (reader.isResolve) this.encodeResolve();
    let { shard } = reader;
    let slot = 0;
    const isAcrossShards = ofShard?.slot === ACROSS_SHARDS;
    const isInSession = reader.sequence !== 0 && hasSession(scratch.buffer, 0);
    const previous = isInSession ? this.order.link(reader) : 0;
    if (previous !== 0) putPrevious(scratch.buffer, reader.sequence - previous);
    if (isAcrossShards && !isInSession) shard = NO_SHARD;
    else if (shard === 0) {
      slot = ofShard?.slot ?? gateway.placements.slotOf(0, reader.bytes, reader.keyStart, reader.keyEnd);
      shard = deps.directory.map().shardIdOfSlot(slot);
    }
    if (shard !== this.lastShard && this.isLedElsewhere(shard)) this.forwardedShards.add(shard);
    this.lastShard = shard;
    const waits = reader.header.waitsForLongRequests;
    const mayBeLarge = reader.kind === OperationKind.get && reader.header.acceptsLargeValues;
    const blocks = call?.blocks === true;
    const operation = this.begin(ofShard, shard, blocks ? 0 : scratch.length);
    const { token } = operation;
    operation.valueKind = mayBeLarge ? ValueOf.largeRead : valueOfCommand(scratch.buffer);
    operation.generation = blocks ? NO_GENERATION : this.blocking.onSubmitted();
    const event = ofShard === null ? this.guard.sample(this, reader, reader.bytes) : null;
    operation.audited = event === null ? (ofShard?.audited ?? NOT_AUDITED) : [event];
    if (call === null && deps.slowLog.remembersKeys(this.nowMs))
      operation.key = copyBytes(reader.bytes, reader.keyStart, reader.keyEnd);
    operation.span = span;
    if (blocks) return this.addBlocking(call, token);
    const { order } = reader.header;
    if (reader.isResolve && reader.header.requeueSequence !== 0) this.order.onLookup(token, 'requeue');
    else if (reader.isResolve && order !== Order.loose) {
      const isAcross = order === Order.strict && ofShard?.spansShards() === true;
      this.order.onLookup(token, unfit ?? (isAcross ? SESSION_ACROSS_SHARDS : null));
    }
    if (isReportedGet(deps, reader)) markAsUncounted(scratch.buffer);
    const isIndependent = reader.isIndependent && !isWriteOp(scratch.buffer[0] as number);
    const request = deps.request.resetFrom(scratch, token, this.deadline);
    const renewalMs = waits && reader.kind !== OperationKind.get ? askedMsOf(reader.header, Infinity) : 0;
    request.until(this.deadlineMax, renewalMs);
    const flags = this.readFlags + (isIndependent ? INDEPENDENT_READ : 0);
    request.with(call === null ? flags : call.flagsOf(flags), span ?? this.requestSpan);
    if (isAcrossShards) {
      if (isInSession) request.withHome({ ...deps.sessionFields, shard });
      return this.window.submit(this.separateClient(), request, NO_SHARD);
    }
    if (reader.shard === 0) request.toSlot(slot);
    else request.toShard(shard);
    if (order === Order.none) return this.window.submit(this.separateClient(), request, shard);
    if (!isIndependent) return this.window.submit(this, request, shard);
    this.independentReads ??= this.separateClient();
    this.independentReads.queue.isShared ||= order === Order.strict;
    this.window.submit(this.independentReads, request, shard, true);
  }

  /** A client that confirms its pops can safely continue on another node. */
  private blockingRejection(): Rejection | null {
    const { id, header } = this.reader;
    if (header.confirmsPops && this.deps.isCutOff()) return CUT_OFF;
    return this.blocking.rejectionOf(id, header.confirmsPops, this.window.pops);
  }

  /** Returns the record of the current operation. */
  private begin(
    ofShard: ShardOperation | CommandCall | null,
    shard: number,
    bytes: number,
  ): PendingOperation {
    const { reader, operations } = this;
    const operation = this.unused.pop() ?? new PendingOperation(operations.length);
    operations[operation.token] = operation;
    operation.id = reader.id;
    operation.kind = reader.kind;
    operation.flags = resultFlags(reader);
    operation.isUncounted = reader.kind === OperationKind.get && !isCountedGet(this.deps, reader);
    operation.reportsWaiting = reader.header.waitsForLongRequests;
    operation.traceParent = reader.header.traceParent;
    operation.ofShard = ofShard;
    operation.shard = shard;
    operation.bytes = bytes;
    operation.startedMs = this.nowMs;
    this.pendingCount++;
    this.commandBytes += bytes;
    return operation;
  }

  private end(operation: PendingOperation): void {
    operation.audited = NOT_AUDITED;
    operation.ofShard = operation.key = operation.span = null;
    this.pendingCount--;
    this.commandBytes -= operation.bytes;
    this.unused.push(operation);
  }

  releaseTokens(): void {
    this.operations = [];
    this.unused = [];
    this.pendingCount = this.commandBytes = 0;
  }

  /** Responds to the current operation, which isn't submitted, with the current outcome. */
  private replyAtOnce(call: CommandCall | null): void {
    const operation = this.begin(call, NO_SHARD, 0);
    operation.valueKind = ValueOf.read;
    this.reply(operation, this.deps.outcome.failure === null ? '' : this.correlationId);
    // Writing may have evicted this client.
    if (this.pendingCount > 0) this.end(operation);
  }

  get linkOwner(): GatewayClient['linkOwner'] {
    return this.guard.login.principal.permissions.linkOwner;
  }

  /** The call starts in a later turn. */
  private addBlocking(call: CommandCall, token: number): void {
    const { deps, guard } = this;
    const { id, header } = this.reader;
    const command = deps.scratch.view();
    const span = this.span ?? this.requestSpan ?? null;
    const ofCall = { mapVersion: header.mapVersion, shards: [], used: new Set<number>() };
    const home = hasSession(command, 0)
      ? { ...deps.sessionFields, shard: this.reader.shard, call: ofCall }
      : undefined;
    if (home !== undefined) this.order.onBlockingCall(id, home);
    const options = {
      owner: this,
      home,
      guard,
      call,
      command,
      token,
      deadlineMs: askedMsOf(header, Infinity),
      span,
    };
    this.window.expect(token, call.isWrite);
    this.blocking.add(id, new BlockingCall(deps.blockingCalls, options), command.length, header.confirmsPops);
    deps.turns.schedule(this);
  }

  /**
   * Returns a client with a queue of its own. In the stream's queue, an unordered operation would hold back all later
   * ones until it finished. That would delay every caller of the SDK client, because they all share this stream.
   */
  private separateClient(): GatewayClient {
    const { guard } = this;
    return {
      queue: new ClientQueue(),
      mayCrossShards: true,
      get linkOwner() {
        return guard.login.principal.permissions.linkOwner;
      },
      window: this.window,
      onWaiting: (token, why) => this.onWaiting(token, why),
      onResult: (token, bytes, start, end) => this.onResult(token, bytes, start, end),
    };
  }

  /**
   * Whether this node's shard map can be used to check that the operation's keys are all in one shard. If not, the
   * shard makes that check.
   */
  private get hasSameRoute(): boolean {
    const { shard, isResolve, header } = this.reader;
    const { version, routingVersion } = this.deps.directory.map();
    const isSameRouting = header.mapVersion >= routingVersion && header.mapVersion <= version;
    return !isResolve && (shard === 0 || header.mapVersion === 0 || isSameRouting);
  }

  /** Returns why the encoded operation can't be sent to a shard, or null if it can. */
  private shardRejection(operation: ShardOperation | CommandCall | null): Rejection | null {
    const { shard, isResolve, sequence, header } = this.reader;
    const { directory, scratch } = this.deps;
    const isInSession = sequence !== 0 && scratch.length > 0 && hasSession(scratch.buffer, 0);
    if (isInSession) this.allowedCloses++;
    // A resolve request asks for the outcome of an earlier write, so it needs a shard and a session. The exception is a
    // generic call that the client routed by the wrong key (`isMisrouted`). Such a call is never encoded or submitted,
    // so its resolve request gets the same response as the original call did.
    if (isResolve && scratch.length > 0 && (shard === 0 || !isInSession))
      return shard === 0 || header.order === Order.loose ? NOTHING_TO_RESOLVE : READ_NOT_APPLIED;
    if (shard === 0) return isInSession ? routingRejection(header, directory) : null;
    const map = directory.map();
    if (map.shard(shard) === null)
      return isResolve && header.mapVersion <= map.version ? RETIRED_SHARD : UNKNOWN_SHARD;
    // A shard detects an outdated client map from an operation's keys. An operation on the whole shard lists no keys,
    // so check the map's version here.
    const isOnAllKeys = !isResolve && operation instanceof ShardOperation && operation.isOnAllKeys;
    return isOnAllKeys && header.mapVersion !== 0 && header.mapVersion < map.routingVersion ? OLD_MAP : null;
  }

  /**
   * Replaces the encoded write with a request for its outcome, or to requeue what it took. The write was encoded first so
   * that it goes through the usual checks, including ACLs. The outcome therefore reveals no more to the client than a retry would.
   */
  private encodeResolve(): void {
    const { scratch } = this.deps;
    const { session, requeueSequence } = this.reader.header;
    scratch.reset();
    beginCommand(scratch, requeueSequence === 0 ? Op.resolve : Op.requeue, HeaderFlag.session);
    putSessionOf(this.deps, this.reader, this.guard.login.principal.owner);
    // The shard runs this only if the session is the user's.
    if (requeueSequence !== 0) appendRequeue(scratch, session, requeueSequence, REQUEUE_FOR_CLIENT);
  }

  private traceOperation(call: CommandCall | null): void {
    const { kind, bytes, keyStart, keyEnd } = this.reader;
    const key = isShardKind(kind) ? null : bytes.subarray(keyStart, keyEnd);
    this.guard.traceCommand(this.deps.trace, call?.name ?? OPERATION_NAMES[kind], call?.key ?? key);
  }

  private beginSpan(): Span | null {
    const { tracer } = this.deps;
    if (tracer === null || this.requestSpan !== undefined) return null;
    const { kind, header, bytes, keyStart, keyEnd } = this.reader;
    const span = tracer.beginRequest(
      'grpc',
      OPERATION_NAMES[kind],
      header.traceParent,
      this.guard.login.client.address,
    );
    if (!isShardKind(kind)) span?.setKey(bytes, keyStart, keyEnd);
    return span;
  }

  private encodeOfKey(): Rejection | null {
    const { reader } = this;
    return (
      encodeWithSession(this.deps, reader, this.guard.login.principal.owner) ??
      this.guard.admit(this, reader, reader.bytes, this.nowMs)
    );
  }

  private encodeOfShard(operation: ShardOperation | CommandCall): Rejection | null {
    const { reader } = this;
    return encodeWithSession(this.deps, reader, this.guard.login.principal.owner, (headerFlags) =>
      operation.encode(this.deps.scratch, reader, headerFlags, this.nowMs),
    );
  }

  private isLedElsewhere(shard: number): boolean {
    const { directory } = this.deps;
    const leader = shard < 0 ? 0 : directory.leaderOf(shard);
    return leader !== 0 && leader !== directory.nodeId;
  }

  onUnblocked(token: number, wokenMs: MonoMs): void {
    this.operationOf(token).startedMs = wokenMs;
  }

  onResult(token: number, bytes: Uint8Array, start: number, end: number): void {
    if (this.phase === 'closed' || this.phase === 'ended') return;
    const other = this.order.replacementOf(token, bytes, start);
    if (other === null) this.window.onResult(token, bytes, start, end);
    else this.window.onResult(token, other, 0, other.length);
  }

  encode(token: number, bytes: Uint8Array, start: number, end: number): void {
    const operation = this.operationOf(token);
    if (operation.ofShard === null)
      this.deps.outcome.read(operation.kind, operation.flags, bytes, start, end);
    else operation.ofShard.readResult(bytes, start, end);
    this.finish(operation, end - start);
  }

  /** Ends an operation with the current outcome (`deps.outcome`), which is `lastPart` of a long reply unless that is 0. */
  private finish(operation: PendingOperation, resultBytes: number, lastPart = 0): void {
    const { outcome } = this.deps;
    const { token, id, generation, call, audited, span } = operation;
    // Writing may evict this client, and the operation must not count as canceled then.
    operation.audited = NOT_AUDITED;
    operation.span = null;
    this.guard.chargeReply(resultBytes);
    if (audited.length > 0)
      for (const event of audited) this.guard.record(event, outcome.failure ?? call?.error ?? null);
    this.reply(operation, audited[0]?.correlationId ?? '', span, lastPart);
    span?.endWithReply(outcome.failure ?? call?.error ?? null);
    if (this.phase === 'closed' || this.phase === 'ended') return;
    this.end(operation);
    const confirms = generation === NO_GENERATION && this.blocking.onEncoded(id);
    if (generation !== NO_GENERATION) this.blocking.onFinished(generation);
    const { pops } = this.window;
    if (outcome.failure !== null) pops?.onFailed(token);
    else if (confirms) pops?.onEncodedToConfirm(token, id);
    else pops?.onEncoded(token);
    if (this.responses.byteLength > RESPONSE_BYTES_FLUSH) this.flush();
  }

  /** Adds the current outcome (`deps.outcome`) to the response. `knownId` is the correlation ID, or empty. */
  private reply(operation: PendingOperation, knownId: string, span: Span | null = null, lastPart = 0): void {
    const { id, kind, shard, call, valueKind: of } = operation;
    const { deps, responses } = this;
    const { outcome } = deps;
    const valueBytes = outcome.valueEnd - outcome.valueStart;
    // Send a large value by itself, because two may not fit in a message.
    if (valueBytes > RESPONSE_BYTES_FLUSH) this.flush();
    if (valueBytes > 0) {
      const rejection = lastPart > 0 ? null : checkValue(deps.limits, this.guard.output, of, valueBytes);
      if (rejection !== null) outcome.reject(rejection);
      else if (of === ValueOf.sessionWrite)
        this.allowedReleases.set(shard, Math.min(6, (this.allowedReleases.get(shard) ?? 0) + 1));
    }
    if (isShardKind(kind) && outcome.bytes !== null)
      responses.resultOfShard(id, kind, outcome.applied, outcome.bytes, lastPart);
    else deps.encoder.writeOutcome(responses, id, outcome, shard);
    if (outcome.failure !== null) {
      if (call === null) deps.limitHits.onError(outcome.message, OPERATION_NAMES[kind]);
      else call.countLimitHit(outcome.message);
      const correlationId = knownId || this.idFor(span?.traceParent ?? operation.traceParent);
      deps.logFailure(CALL, outcome.failure, correlationId);
    }
    const durationMs = deps.clock.monoMs() - operation.startedMs;
    if (operation.isUncounted) deps.metrics.repliedUncounted(outcome.failure, durationMs);
    else if (call === null) deps.metrics.replied(kind, outcome.failure, outcome.found, durationMs);
    else deps.metrics.completedCall(call, outcome.failure ?? call.error, durationMs);
    if (deps.slowLog.isSlow(durationMs))
      deps.slowLog.onSlowOperation(
        call?.name ?? OPERATION_NAMES[kind],
        call?.key ?? operation.key,
        durationMs,
        this.guard.login,
      );
    if (this.phase === 'open' || this.phase === 'stopping') deps.turns.schedule(this);
  }

  // Long replies.

  acceptsSlices(token: number, tag: number): boolean {
    const { ofShard } = this.operationOf(token);
    return ofShard?.acceptsParts === true && ofShard.mayHaveResult(tag);
  }

  encodeLong(token: number, result: ByteReader): ReplyInParts {
    const { id, kind, call, ofShard } = this.operationOf(token);
    this.responses.resultOfShard(id, kind, false, EMPTY_BYTES, 0, true);
    this.wake();
    return call === null
      ? new TransactionInParts(token, result, ofShard as ShardOperation)
      : new CallInParts(token, result, call);
  }

  /** Sends the next part of the oldest long reply, if the part has arrived and the client has read the previous one. */
  private sendPart(): void {
    const { deps, window, responses } = this;
    const reply = window.longReplies().next().value as ReplyInParts;
    const { token, isWrite } = reply;
    const state = this.flow.isFull ? 'waiting' : window.nextSlice(token);
    if (state === 'failed')
      return this.failParts(reply, isWrite ? { ...PARTS_LOST, reason: 'OUTCOME_UNKNOWN' } : PARTS_LOST);
    if (state === 'waiting' || !deps.turns.takeSlice(this)) return;
    const part = reply.nextPart(Math.min(RESPONSE_BYTES_FLUSH, window.sliceBytes));
    if (part === null) return this.failParts(reply, SEQUENCE_REUSED);
    // Writing may evict this client.
    this.flush();
    if (!window.hasLongReplies) return;
    // A part with one large element may exceed the limits on messages.
    if (isWrite || part.length > window.sliceBytes) this.guard.output?.keep(part.length);
    if (reply.isComplete) {
      deps.outcome.succeed(reply.isApplied, part);
      return this.endParts(reply);
    }
    window.onSlice(token);
    const { id, kind } = this.operationOf(token);
    responses.resultOfShard(id, kind, isWrite, part, reply.partCount, true);
  }

  private cancelParts(id: number): void {
    const reply = [...this.window.longReplies()].find(
      ({ token }) => this.window.pops?.has(token) === true && this.operationOf(token).id === id,
    );
    if (reply !== undefined) this.failParts(reply, POP_CANCELED);
  }

  private failParts(reply: ReplyInParts, rejection: Rejection): void {
    this.deps.outcome.reject(rejection);
    this.endParts(reply);
  }

  /** Ends a long reply with the current outcome. */
  private endParts(reply: ReplyInParts): void {
    this.window.endLong(reply.token);
    this.finish(this.operationOf(reply.token), reply.resultBytes, reply.partCount);
  }

  // What the window knows of the output.

  get connection(): CallerOutput | undefined {
    return this.guard.output;
  }

  get unsentBytes(): number {
    return this.responses.byteLength + this.stream.bufferedBytes();
  }

  get isFull(): boolean {
    return this.flow.isFull;
  }

  evict(): void {
    this.fail('OVERLOADED', "the client didn't read its results while the node's memory for them was full");
  }

  onWaiting(token: number, why: Waiting): void {
    if (why === 'busy' && this.operationOf(token).reportsWaiting && !this.flow.isFull) {
      this.responses.waiting(this.operationOf(token).id);
      return this.wake();
    }
    const nowMs = this.deps.clock.monoMs();
    if (Number.isNaN(this.heldUpSinceMs)) this.heldUpSinceMs = nowMs;
    if (nowMs - this.heldUpSinceMs >= HEARTBEAT_MS) this.sendHeartbeat();
  }

  private sendHeartbeat(): void {
    if (this.flow.isFull) return;
    this.wantsHeartbeat = true;
    this.wake();
  }

  // Output.

  private flush(): void {
    if (this.phase === 'closed' || this.phase === 'ended') return;
    if (this.responses.count === 0 && !this.wantsSession && !this.wantsHeartbeat) return;
    const { deps, responses } = this;
    const { directory } = deps;
    for (const shard of this.forwardedShards) {
      if (this.isLedElsewhere(shard)) {
        responses.hint(shard, directory.leaderOf(shard), directory.leaderTermOf(shard));
      }
    }
    if (this.forwardedShards.size > 0) this.forwardedShards.clear(); // `clear` allocates
    this.lastShard = NO_SHARD;
    const session = this.wantsSession ? deps.grantSession() : null;
    this.wantsSession = this.wantsHeartbeat = false;
    this.heldUpSinceMs = NaN;
    const bytes = responses.finish(directory.map().version, session);
    if (bytes.length > ANNOUNCED_BYTES_MIN) this.flow.write(responses.announce(bytes.length));
    responses.begin();
    deps.metrics.bytesOut.inc(bytes.length);
    this.flow.write(bytes, this.window.pops?.onSending());
  }

  /** Ends the stream with an error. The client can't know the outcome of the pending operations. */
  private fail(reason: ErrorReason, message: string): void {
    assert(this.phase === 'open' || this.phase === 'stopping', 'the stream has already ended');
    this.phase = 'ended';
    this.deps.logFailure(CALL, reason, this.idFor(this.stream.traceParent));
    this.stream.end(this.deps.encoder.callFailure(reason, message));
    this.drop();
  }

  private drop(): void {
    for (const { audited, span } of this.operations) {
      for (const event of audited) this.guard.record(event, 'OUTCOME_UNKNOWN');
      span?.end('CANCELLED');
    }
    this.guard.streams.delete(this.onLoginEnded);
    this.deps.gateway.forget(this);
    this.blocking.close();
    this.window.close();
    this.releaseTokens();
    this.inbox = [];
    this.isInMessage = false;
    this.forwardedShards.clear();
    this.responses.begin();
  }
}

/** The record is reused, so that an operation needs no object. */
class PendingOperation {
  id = 0;
  kind: OperationKind = OperationKind.none;
  /** Its `ResultFlag`s. */
  flags = 0;
  valueKind: ValueOf = ValueOf.read;
  reportsWaiting = false;
  /** It is a get that is left out of the hit rate. */
  isUncounted = false;
  /** `NO_SHARD` if it spans several shards, or the shard map wasn't known. */
  shard = NO_SHARD;
  /** The size of its command. */
  bytes = 0;
  startedMs: MonoMs = 0;
  generation = 0;
  /** Set for a transaction, scan, clear or generic call. */
  ofShard: ShardOperation | CommandCall | null = null;
  /** What the audit trail records once it has its result. */
  audited = NOT_AUDITED;
  /** It is kept only while the slow log needs it. */
  key: Uint8Array | null = null;
  span: Span | null = null;
  traceParent = '';

  constructor(readonly token: number) {}

  get call(): CommandCall | null {
    return this.ofShard instanceof CommandCall ? this.ofShard : null;
  }
}
