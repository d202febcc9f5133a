/**
 * One Pipeline stream. It reads the operations in each message from the client, runs them (operation-runner.ts), and sends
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
import {
  assert,
  BUFFERS,
  ByteReader,
  copyBytes,
  EMPTY_BYTES,
  ERROR_REASONS,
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
  type GatewayClient,
  type UnorderedWindow,
  type Waiting,
} from '../../gateway/port.js';
import { isWriteOp, markAsUncounted, putPrevious } from '../../../shard/protocol/index.js';
import type {
  CallerOutput,
  MessageStream,
  MessageStreamHandler,
  Span,
} from '../../../foundation/ports/index.js';
import { StreamFlowControl, type StreamTurns, type TurnTaker } from '../stream-flow-control.js';
import type { BlockingCallOwner } from './blocking-call.js';
import { RESPONSE_BYTES_FLUSH, ValueOf, type CallDeps } from './call-deps.js';
import { addFurtherKeys, writeFurtherResults } from './further-keys.js';
import { OPERATION_NAMES } from './metrics.js';
import type { OperationGuard } from './operation-guard.js';
import { NO_SHARD, SEQUENCE_REUSED } from './operation-outcome.js';
import { OperationRunner, type StreamChecks } from './operation-runner.js';
import { SESSION_ACROSS_SHARDS, STOPPING, type Rejection } from './operation.js';
import { PendingOperations, type PendingOperation } from './pending-operations.js';
import { PipelineBlocking } from './pipeline-blocking.js';
import { countReport, isCountedGet, isReportedGet, type ReadReportDeps } from './read-reports.js';
import { CallInParts, TransactionInParts, type ReplyInParts } from './reply-parts.js';
import type { RunningOperation } from './running-operation.js';
import { SessionCleanup } from './session-cleanup.js';
import { SessionOrder } from './session-order.js';
import type { ShardOperation } from './shard-operations.js';

const CALL = 'Pipeline';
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

/**
 * Reading the clock is expensive compared to a small operation, so small operations are timed in groups of this many.
 */
const QUICK_OPERATIONS_PER_TIMING = 32;
const QUICK_BYTES_MAX = 4096;
/** A larger response is announced (`PipelineResponse.next_bytes`). */
const ANNOUNCED_BYTES_MIN = 2 * RESPONSE_BYTES_FLUSH;
const LEADING_VALUE_BYTES_MIN = RESPONSE_BYTES_FLUSH / 8;
/** The SDK turns to another node after a second without a response. */
const HEARTBEAT_MS = 300;

type Phase = 'open' | 'stopping' | 'ended' | 'closed';

export class Pipeline
  implements MessageStreamHandler, GatewayClient, BlockingCallOwner, TurnTaker, StreamChecks
{
  readonly queue = new ClientQueue();
  readonly mayCrossShards = true;
  isTurnScheduled = false;
  readonly window: UnorderedWindow<ReplyInParts>;

  private phase: Phase = 'open';
  private closesWhenIdle = false;
  /** True once the client has finished sending. */
  private isHalfClosed = false;
  private readonly flow: StreamFlowControl;
  private readonly reader = new PipelineRequestReader();
  private readonly responses: PipelineResponseWriter;
  private readonly runner: OperationRunner;
  private readonly pending = new PendingOperations(this);
  private readonly cleanup: SessionCleanup;
  private readonly blocking: PipelineBlocking;
  /** The gateway's client for the reads with `Operation.independent`, which keeps them apart from the stream's writes. */
  private independentReads: GatewayClient | null = null;
  private readonly order = new SessionOrder(() => this.deps.metrics.requeued());
  readonly wake = (): void => this.deps.turns.schedule(this);
  /**
   * The held messages after the current one. There are at most one or two, because a paused stream delivers no more.
   */
  private readonly inbox: Uint8Array[] = [];
  /** The held message whose operations are being read. They must not keep views of it. */
  private message: Uint8Array | null = null;
  /** True if reading stopped only because this event loop turn's work budget was used up. */
  private waitsForTurn = false;
  /** Whether the current operation waits, or has waited, for the `FunctionLease`. Later operations stay behind it. */
  private leaseWait: 'none' | 'waiting' | 'over' = 'none';
  private nowMs: MonoMs = 0;
  private readonly onLoginEnded = (): void => this.closeWhenIdle();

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
    this.responses = new PipelineResponseWriter(stream.pool);
    this.runner = new OperationRunner(deps, guard, CALL, this);
    this.cleanup = new SessionCleanup(deps);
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

  get pendingCount(): number {
    return this.pending.count;
  }

  get linkOwner(): GatewayClient['linkOwner'] {
    return this.guard.login.principal.permissions.linkOwner;
  }

  correlationIdOf(traceParent = ''): string {
    return this.stream.correlationId ?? this.guard.correlationIdOf(traceParent);
  }

  private get hasEnded(): boolean {
    return this.phase === 'ended' || this.phase === 'closed';
  }

  private get isInMessage(): boolean {
    return this.message !== null;
  }

  // Stream events.

  onMessage(bytes: Uint8Array): void {
    if (this.phase !== 'open') return;
    this.deps.metrics.bytesIn.inc(bytes.length);
    this.arrivingSinceMs = NaN;
    BUFFERS.hold(bytes);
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
    if (!this.hasEnded) this.fail(STOPPING.reason, STOPPING.message);
  }

  // Reading messages.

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
        if (this.leaseWait === 'none') this.nextOperation();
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
    const { kind, keyStart, keyEnd, valueStart, valueEnd, isCompressed } = this.reader;
    const isSmall = keyEnd - keyStart + valueEnd - valueStart <= QUICK_BYTES_MAX && !isCompressed;
    return this.isInMessage && isSmall && !isShardKind(kind) && !this.guard.login.principal.isChecked;
  }

  /** A blocking call counts only until it starts. The gateway then charges it to the node's input budget. */
  private get pendingBytes(): number {
    return this.pending.commandBytes + this.blocking.waitingBytes;
  }

  private mayReadAgain(): boolean {
    return (
      this.leaseWait !== 'waiting' &&
      !this.window.holdsBackCommands &&
      this.flow.mayResume(this.pendingCount, this.pendingBytes, this.responses.byteLength)
    );
  }

  private nextOperation(): void {
    if (this.message === null || this.reader.next()) return;
    BUFFERS.give(this.message);
    this.message = null;
  }

  private beginMessage(message: Uint8Array): void {
    this.message = message;
    const { header } = this.reader.reset(message);
    const { runner, cleanup, guard } = this;
    const rejection = runner.beginMessage(header, this.nowMs, Infinity);
    this.queue.isShared ||= header.order === Order.strict;
    if (rejection === null) {
      if (header.releaseBelow !== 0) cleanup.release(header, runner.deadline);
      if (header.closeSession && header.session !== 0) cleanup.close(header, guard.login.principal.owner);
      if (header.readReport !== undefined) countReport(this.deps, guard, header.readReport);
    }
    if (header.confirmId !== 0 || header.cancelId !== 0) this.endDelivery(header);
    if (!header.wantSession || rejection?.reason === 'WRONG_CLUSTER') return;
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

  // Starting an operation.

  private runOperation(): void {
    const { reader, deps } = this;
    const operation = this.pending.add(reader, this.nowMs);
    operation.context.reset(reader.header.traceParent, this.beginSpan());
    operation.isUncounted = reader.kind === OperationKind.get && !isCountedGet(deps, reader);
    this.guard.beginChecks();
    const next = this.runner.prepare(operation, reader, this.leaseWait === 'over');
    this.leaseWait = 'none';
    if (typeof next !== 'string') return this.reject(operation, next);
    switch (next) {
      case 'submit':
        return this.submit(operation);
      case 'block':
        return this.addBlocking(operation);
      case 'reply':
        this.replyAtOnce(operation, deps.outcome.valueEnd);
        return this.flush();
      case 'reroute':
        return this.reroute(operation);
      case 'awaitLease':
        return this.waitForLease(operation);
    }
  }

  private beginSpan(): Span | null {
    const { tracer } = this.deps;
    if (tracer === null || this.stream.span !== undefined) return null;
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

  admit({ call, isInSession }: RunningOperation): Rejection | null {
    const rejection = call?.blocks === true ? this.blockingRejection() : null;
    if (rejection === null && isInSession) this.cleanup.onWriteAllowed();
    return rejection;
  }

  /** A client that confirms its pops can safely continue on another node. */
  private blockingRejection(): Rejection | null {
    const { id, header } = this.reader;
    if (header.confirmsPops && this.deps.isCutOff()) return CUT_OFF;
    return this.blocking.rejectionOf(id, header.confirmsPops, this.window.pops);
  }

  private reject(operation: PendingOperation, rejection: Rejection): void {
    const { reason } = rejection;
    const isRetried = ERROR_REASONS[reason].retry !== 'never' || reason === 'SEVERAL_SHARDS';
    if (isRetried) this.order.link(this.reader);
    this.deps.outcome.reject(rejection);
    this.replyAtOnce(operation, 0);
    if (this.responses.byteLength > RESPONSE_BYTES_FLUSH) this.flush();
  }

  /** Tells the client which of the call's arguments is its first key. */
  private reroute(operation: PendingOperation): void {
    operation.context.span?.endWithReply(null);
    this.responses.result(operation.id, false, false, null, 0, 0, 0, operation.call?.keyAt ?? 0, 0);
    this.pending.remove(operation);
    this.deps.turns.schedule(this);
  }

  /** The reader stays at the operation, which starts over afterward. */
  private waitForLease(operation: PendingOperation): void {
    this.pending.remove(operation);
    this.leaseWait = 'waiting';
    this.deps.scripts.functions.lease.wait(() => {
      this.leaseWait = 'over';
      if (this.phase === 'open') this.deps.turns.schedule(this);
    });
  }

  private submit(operation: PendingOperation): void {
    const { reader, deps, runner, window } = this;
    const { scratch } = deps;
    const { kind, header } = reader;
    const { token, shard } = operation;
    const span = this.onAccepted(operation);
    if (reader.furtherCount > 0) addFurtherKeys(deps, this.guard, operation, reader);
    this.pending.countCommand(operation, scratch.length);
    operation.generation = this.blocking.onSubmitted();
    if (kind === OperationKind.get && header.acceptsLargeValues) operation.valueKind = ValueOf.largeRead;
    if (reader.isResolve) this.onLookup(operation);
    if (isReportedGet(deps, reader)) markAsUncounted(scratch.buffer);
    // `requestOf` may take the buffer.
    const isIndependent = reader.isIndependent && !isWriteOp(scratch.buffer[0] as number);
    const request = runner.requestOf(operation, token, span, isIndependent ? INDEPENDENT_READ : 0);
    if (header.waitsForLongRequests && kind !== OperationKind.get) request.renewalMs = runner.askedMs;

    if (operation.slot === ACROSS_SHARDS) return window.submit(this.separateClient(), request, NO_SHARD);
    if (header.order === Order.none) return window.submit(this.separateClient(), request, shard);
    if (!isIndependent) return window.submit(this, request, shard);
    this.independentReads ??= this.separateClient();
    this.independentReads.queue.isShared ||= header.order === Order.strict;
    window.submit(this.independentReads, request, shard, true);
  }

  /** The call starts in a later turn. */
  private addBlocking(operation: PendingOperation): void {
    const { deps } = this;
    const { id, shard, header } = this.reader;
    const span = this.onAccepted(operation);
    operation.generation = NO_GENERATION;
    const ofCall = { mapVersion: header.mapVersion, shards: [], used: new Set<number>() };
    const home = operation.isInSession ? { ...deps.sessionFields, shard, call: ofCall } : undefined;
    if (home !== undefined) this.order.onBlockingCall(id, home);
    const call = this.runner.blockingCallOf(operation, operation.token, span, this, home);
    this.blocking.add(id, call, deps.scratch.length, header.confirmsPops);
    deps.turns.schedule(this);
  }

  /** Call this for each operation that goes to a shard. Returns the span that the gateway adds its stages to. */
  private onAccepted(operation: PendingOperation): Span | null {
    const { reader, deps } = this;
    const { shard, call, context } = operation;
    const previous = operation.isInSession ? this.order.link(reader) : 0;
    if (previous !== 0) putPrevious(deps.scratch.buffer, reader.sequence - previous);
    if (shard !== this.lastShard && this.isLedElsewhere(shard)) this.forwardedShards.add(shard);
    this.lastShard = shard;
    if (call !== null) context.span?.setKey(call.key);
    else if (deps.slowLog.remembersKeys(this.nowMs))
      operation.key = copyBytes(reader.bytes, reader.keyStart, reader.keyEnd);
    return context.span ?? this.stream.span ?? null;
  }

  private onLookup({ token, ofShard, rejectionOfWrite }: PendingOperation): void {
    const { order, requeueSequence } = this.reader.header;
    if (requeueSequence !== 0) return this.order.onLookup(token, 'requeue');
    if (order === Order.loose) return;
    const isAcross = order === Order.strict && ofShard?.spansShards() === true;
    this.order.onLookup(token, rejectionOfWrite ?? (isAcross ? SESSION_ACROSS_SHARDS : null));
  }

  /**
   * Returns a client with a queue of its own. In the stream's queue, an unordered operation would hold back all later
   * ones until it finished. That would delay every caller of the SDK client, because they all share this stream.
   */
  private separateClient(): GatewayClient {
    return new SeparateClient(this);
  }

  private isLedElsewhere(shard: number): boolean {
    const { directory } = this.deps;
    const leader = shard < 0 ? 0 : directory.leaderOf(shard);
    return leader !== 0 && leader !== directory.nodeId;
  }

  // Results.

  onUnblocked(token: number, wokenMs: MonoMs): void {
    this.pending.at(token).startedMs = wokenMs;
  }

  onResult(token: number, bytes: Uint8Array, start: number, end: number): void {
    if (this.hasEnded) return;
    const other = this.order.replacementOf(token, bytes, start);
    if (other === null) this.window.onResult(token, bytes, start, end);
    else this.window.onResult(token, other, 0, other.length);
  }

  encode(token: number, bytes: Uint8Array, start: number, end: number): void {
    const operation = this.pending.at(token);
    if (operation.furtherKeyBytes !== null) {
      // See `reply`.
      operation.stage = 'replying';
      if (end - start > LEADING_VALUE_BYTES_MIN) this.flush();
      const result = new ByteReader(bytes, start, end);
      start = writeFurtherResults(this.deps, this.guard, operation, result, this.responses);
    }
    this.runner.readResult(operation, bytes, start, end);
    this.complete(operation, end - start);
  }

  releaseTokens(): void {
    this.pending.clear();
  }

  /** Ends an operation that isn't submitted with `deps.outcome`. */
  private replyAtOnce(operation: PendingOperation, resultBytes: number): void {
    operation.context.span?.endWithReply(this.deps.outcome.failure);
    this.reply(operation, resultBytes, 0);
    if (!this.hasEnded) this.pending.remove(operation);
  }

  /** Ends a submitted operation with `deps.outcome`, which is `lastPart` of a long reply unless that is 0. */
  private complete(operation: PendingOperation, resultBytes: number, lastPart = 0): void {
    const { token, id, generation } = operation;
    const error = this.reply(operation, resultBytes, lastPart);
    operation.context.span?.endWithReply(error);
    if (this.hasEnded) return;
    this.pending.remove(operation);
    const confirms = generation === NO_GENERATION && this.blocking.onEncoded(id);
    if (generation !== NO_GENERATION) this.blocking.onFinished(generation);
    const { pops } = this.window;
    if (this.deps.outcome.failure !== null) pops?.onFailed(token);
    else if (confirms) pops?.onEncodedToConfirm(token, id);
    else pops?.onEncoded(token);
    if (this.responses.byteLength > RESPONSE_BYTES_FLUSH) this.flush();
  }

  /** Adds `deps.outcome` to the response, and returns the result of `OperationRunner.finish`. The stream may end meanwhile. */
  private reply(operation: PendingOperation, resultBytes: number, lastPart: number): ErrorReason | null {
    const { id, kind, shard } = operation;
    const { deps, responses } = this;
    const { outcome } = deps;
    // Writing may evict this client. `drop` would then audit a running operation as abandoned, and `finish` once more.
    operation.stage = 'replying';
    // A large value starts a message. Two may not fit in one, and growing the message would copy its values again.
    if (outcome.valueEnd - outcome.valueStart > LEADING_VALUE_BYTES_MIN) this.flush();
    const isStored = operation.valueKind === ValueOf.sessionWrite;
    if (lastPart > 0) operation.valueKind = null;
    const error = this.runner.finish(operation, resultBytes, deps.clock.monoMs());
    if (isStored && outcome.valueEnd > outcome.valueStart) this.cleanup.onValueStored(shard);
    if (isShardKind(kind) && outcome.bytes !== null)
      responses.resultOfShard(id, kind, outcome.applied, outcome.bytes, lastPart);
    else deps.encoder.writeOutcome(responses, id, outcome, shard);
    outcome.release();
    if (this.hasEnded) responses.begin();
    else deps.turns.schedule(this);
    return error;
  }

  // Long replies.

  acceptsSlices(token: number, tag: number): boolean {
    const { ofShard } = this.pending.at(token);
    return ofShard?.acceptsParts === true && ofShard.mayHaveResult(tag);
  }

  encodeLong(token: number, result: ByteReader): ReplyInParts {
    const { id, kind, call, ofShard } = this.pending.at(token);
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
    const { id, kind } = this.pending.at(token);
    responses.resultOfShard(id, kind, isWrite, part, reply.partCount, true);
  }

  private cancelParts(id: number): void {
    const reply = [...this.window.longReplies()].find(
      ({ token }) => this.window.pops?.has(token) === true && this.pending.at(token).id === id,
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
    this.complete(this.pending.at(reply.token), reply.resultBytes, reply.partCount);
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
    if (why === 'busy' && this.pending.at(token).reportsWaiting && !this.flow.isFull) {
      this.responses.waiting(this.pending.at(token).id);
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
    if (this.hasEnded) return;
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
    this.stream.pool?.give(bytes);
  }

  /** Ends the stream with an error. The client can't know the outcome of the pending operations. */
  private fail(reason: ErrorReason, message: string): void {
    assert(!this.hasEnded, 'the stream has already ended');
    this.phase = 'ended';
    this.deps.logFailure(CALL, reason, this.correlationIdOf(this.stream.traceParent));
    this.stream.end(this.deps.encoder.callFailure(reason, message));
    this.drop();
  }

  private drop(): void {
    for (const operation of this.pending.running()) {
      this.runner.abandon(operation);
      operation.context.span?.end('CANCELLED');
    }
    this.guard.streams.delete(this.onLoginEnded);
    this.deps.gateway.forget(this);
    this.blocking.close();
    this.window.close();
    this.pending.clear();
    for (const message of this.inbox.splice(0)) BUFFERS.give(message);
    // The stream may end in the middle of an operation, which goes on reading its message.
    if (this.message !== null) BUFFERS.disown(this.message);
    this.message = null;
    this.forwardedShards.clear();
    this.responses.begin();
  }
}

class SeparateClient implements GatewayClient {
  readonly queue = new ClientQueue();
  readonly mayCrossShards = true;
  readonly window: Pipeline['window'];

  constructor(private readonly pipeline: Pipeline) {
    this.window = pipeline.window;
  }

  get linkOwner(): GatewayClient['linkOwner'] {
    return this.pipeline.linkOwner;
  }

  onWaiting(token: number, why: Waiting): void {
    this.pipeline.onWaiting(token, why);
  }

  onResult(token: number, bytes: Uint8Array, start: number, end: number): void {
    this.pipeline.onResult(token, bytes, start, end);
  }
}
