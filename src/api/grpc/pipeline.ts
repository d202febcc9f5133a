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
  InFlightMap,
  type ByteReader,
  type ErrorReason,
  type MonoMs,
} from '../../base/index.js';
import {
  isShardKind,
  MalformedMessage,
  OperationKind,
  Order,
  PipelineRequestReader,
  PipelineResponseWriter,
  type RequestHeader,
  type SessionMessage,
} from '../../codec/cache/index.js';
import {
  ACROSS_SHARDS,
  ClientQueue,
  internalClient,
  Request,
  type GatewayClient,
  type UnorderedWindow,
  type Waiting,
} from '../../gateway/port.js';
import { beginCommand, hasSession, HeaderFlag, Op, putPrevious, SessionKind } from '../../protocol/index.js';
import { encodeAcknowledge } from '../../kv/index.js';
import type { CallerOutput, MessageStream, MessageStreamHandler, Span } from '../../ports/index.js';
import {
  PENDING_COMMANDS_MAX,
  StreamFlowControl,
  type StreamTurns,
  type TurnTaker,
} from '../stream-flow-control.js';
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
const READ_NOT_APPLIED: Rejection = { reason: 'NOT_APPLIED', message: 'the command only reads' };
const NOTHING_TO_RESOLVE = invalid('resolve requires a shard and a write with a sequence');

/** What a stream needs from its server in addition to `CallDeps`. */
export interface PipelineDeps extends CallDeps {
  readonly turns: StreamTurns;
  /** Grants a new session, which is sent to the client with the next response. */
  grantSession(): SessionMessage | null;
  onClosed(pipeline: Pipeline): void;
}

/**
 * A token identifies a pending operation (see `PendingOperations`). An operation that wasn't submitted has this value
 * instead.
 */
const NO_TOKEN = -1;
/** The generation of a blocking call (see pipeline-blocking.ts). */
const NO_GENERATION = -1;
/** A pending operation's flags are its `ResultFlag`s, with the next flag and its `ValueOf` in the bits above them. */
const REPORTS_WAITING = 1 << 5;
const VALUE_OF_SHIFT = 6;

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
  readonly window: UnorderedWindow<ReplyInParts>;

  private phase: Phase = 'open';
  private closesWhenIdle = false;
  /** True once the client has finished sending. */
  private isHalfClosed = false;
  private readonly flow: StreamFlowControl;
  private readonly reader = new PipelineRequestReader();
  private readonly responses = new PipelineResponseWriter();
  private operations = new PendingOperations();
  private readonly blocking: PipelineBlocking;
  private readonly order = new SessionOrder();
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
  /** Operations that the audit trail records once they have their results, by token. */
  private readonly audited = new Map<number, readonly AuditEvent[]>();
  /** The pending transactions, scans, clears and generic calls (Redis commands, see command-call.ts), by token. */
  private readonly shardOperations = new InFlightMap<number, ShardOperation | CommandCall>();
  /** The clients of the pending unordered operations (see `separateClient`). */
  private readonly separateClients = new Set<GatewayClient>();
  /**
   * How many releases the client may send to each shard. It gets one with each value that the shard stores in a session.
   * Six are enough, for the SDK's three current sessions and the previous ones.
   */
  private readonly allowedReleases = new Map<number, number>();
  /** Closing is a write, so the client gets one with each write in a session that it was allowed to make. */
  private allowedCloses = 0;
  /** The keys of pending operations, by token. They are kept only while the slow log needs them. */
  private readonly slowKeys = new InFlightMap<number, Uint8Array>();
  /** The spans of the operations that are traced, by token. */
  private readonly spans = new Map<number, Span>();
  /** The `traceparent` values of operations that have a trace context but aren't traced, by token. */
  private readonly traceParents = new Map<number, string>();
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

  /** The number of pending operations. */
  get pendingCount(): number {
    return this.operations.count;
  }

  /** The current operation's correlation ID. */
  get correlationId(): string {
    return (this.knownId ||= this.idFor(this.span?.traceParent ?? this.reader.header.traceParent));
  }

  private idFor(traceParent = ''): string {
    return this.stream.correlationId ?? this.guard.correlationIdOf(traceParent);
  }

  /** The correlation ID of a submitted operation. */
  private idOfToken(token: number): string {
    const traceParent = this.spans.get(token)?.traceParent ?? this.traceParents.get(token);
    return this.audited.get(token)?.[0]?.correlationId ?? this.idFor(traceParent);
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
    if (this.operations.count > 0 || this.responses.count > 0) return;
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
      if (this.flow.mustPause(this.operations.count, this.pendingBytes, this.responses.byteLength)) {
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
    return this.operations.bytes + this.blocking.waitingBytes;
  }

  private mayReadAgain(): boolean {
    return (
      this.leaseWait !== 'waiting' &&
      !this.window.holdsBackCommands &&
      this.flow.mayResume(this.operations.count, this.pendingBytes, this.responses.byteLength)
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
    if (header.releaseBelow !== 0 && this.rejection === null) this.release(header);
    if (header.closeSession && header.session !== 0 && this.rejection === null) this.closeSession(header);
    if (header.confirmId !== 0 || header.cancelId !== 0) this.endDelivery(header);
    if (!header.wantSession || this.rejection?.reason === 'WRONG_CLUSTER') return;
    this.wantsSession = true;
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
      (call?.blocks === true
        ? this.blocking.rejectionOf(reader.id, reader.header.confirmsPops, this.window.pops)
        : null) ??
      this.shardRejection(ofShard);
    if (rejection !== null) {
      if (rejection === NEEDS_LEASE) return this.waitForLease();
      const isRetried = ERROR_REASONS[rejection.reason].retry !== 'never';
      if (isRetried) this.order.link(reader);
      span?.endWithReply(rejection.reason);
      outcome.reject(rejection);
      this.reply(reader.id, NO_TOKEN, reader.kind, NO_SHARD, this.nowMs, null, call);
      if (this.responses.byteLength > RESPONSE_BYTES_FLUSH) this.flush();
      return;
    }
    if (call?.localReply) {
      span?.endWithReply(null);
      this.guard.chargeReply(call.localReply.length);
      outcome.succeed(false, call.localReply);
      this.reply(reader.id, NO_TOKEN, reader.kind, NO_SHARD, this.nowMs, null, call);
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
    const flags =
      resultFlags(reader) |
      (waits ? REPORTS_WAITING : 0) |
      ((mayBeLarge ? ValueOf.largeRead : valueOfCommand(scratch.buffer)) << VALUE_OF_SHIFT);
    const blocks = call?.blocks === true;
    const token = this.operations.add(
      reader.id,
      reader.kind,
      flags,
      shard,
      blocks ? 0 : scratch.length,
      this.nowMs,
    );
    this.operations.setGeneration(token, blocks ? NO_GENERATION : this.blocking.onSubmitted());
    if (ofShard === null) {
      const event = this.guard.sample(this, reader, reader.bytes);
      if (event !== null) this.audited.set(token, [event]);
    } else {
      this.shardOperations.set(token, ofShard);
      this.audited.set(token, ofShard.audited);
    }
    if (call === null && deps.slowLog.remembersKeys(this.nowMs))
      this.slowKeys.set(token, copyBytes(reader.bytes, reader.keyStart, reader.keyEnd));
    if (span !== null) this.spans.set(token, span);
    else if (reader.header.traceParent !== '') this.traceParents.set(token, reader.header.traceParent);
    if (blocks) return this.addBlocking(call, token);
    const { order } = reader.header;
    if (reader.isResolve && order !== Order.loose) {
      const isAcross = order === Order.strict && ofShard?.spansShards() === true;
      this.order.onLookup(token, unfit ?? (isAcross ? SESSION_ACROSS_SHARDS : null));
    }
    const request = deps.request.resetFrom(scratch, token, this.deadline);
    const renewalMs = waits && reader.kind !== OperationKind.get ? askedMsOf(reader.header, Infinity) : 0;
    request.until(this.deadlineMax, renewalMs);
    request.with(call === null ? this.readFlags : call.flagsOf(this.readFlags), span ?? this.requestSpan);
    if (isAcrossShards) {
      if (isInSession) request.withHome({ ...deps.sessionFields, shard });
      return this.window.submit(this.separateClient(), request, NO_SHARD);
    }
    const client = order === Order.none ? this.separateClient() : this;
    this.window.submit(client, reader.shard === 0 ? request.toSlot(slot) : request.toShard(shard), shard);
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
   * Returns a client for one unordered operation. In the stream's own queue, the operation would hold back all later
   * ones until it finished. That would delay every caller of the SDK client, because they all share this stream.
   */
  private separateClient(): GatewayClient {
    const client: GatewayClient = {
      queue: new ClientQueue(),
      mayCrossShards: true,
      linkOwner: this.linkOwner,
      window: this.window,
      onWaiting: (token, why) => this.onWaiting(token, why),
      onResult: (token, bytes, start, end) => {
        this.onResult(token, bytes, start, end);
        if (client.queue.total === 0) this.separateClients.delete(client);
      },
    };
    this.separateClients.add(client);
    return client;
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
   * Replaces the encoded write with a request for its outcome. The write was encoded first so that it goes through the
   * usual checks, including ACLs. The outcome therefore reveals no more to the client than a retry would.
   */
  private encodeResolve(): void {
    const { scratch, sessionFields } = this.deps;
    scratch.reset();
    beginCommand(scratch, Op.resolve, HeaderFlag.session);
    putSessionOf(scratch, this.reader, sessionFields, this.guard.login.principal.owner);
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
    const { scratch, limits, sessionFields } = this.deps;
    return (
      encodeWithSession(
        scratch,
        reader,
        limits.valueBytesMax,
        sessionFields,
        this.guard.login.principal.owner,
      ) ?? this.guard.admit(this, reader, reader.bytes, this.nowMs)
    );
  }

  private encodeOfShard(operation: ShardOperation | CommandCall): Rejection | null {
    const { reader } = this;
    const { scratch, limits, sessionFields } = this.deps;
    return encodeWithSession(
      scratch,
      reader,
      limits.valueBytesMax,
      sessionFields,
      this.guard.login.principal.owner,
      (headerFlags) => operation.encode(scratch, reader, headerFlags, this.nowMs),
    );
  }

  private isLedElsewhere(shard: number): boolean {
    const { directory } = this.deps;
    const leader = shard < 0 ? 0 : directory.leaderOf(shard);
    return leader !== 0 && leader !== directory.nodeId;
  }

  onUnblocked(token: number, wokenMs: MonoMs): void {
    this.operations.setStartedMs(token, wokenMs);
  }

  onResult(token: number, bytes: Uint8Array, start: number, end: number): void {
    if (this.phase === 'closed' || this.phase === 'ended') return;
    const other = this.order.replacementOf(token, bytes, start);
    if (other === null) this.window.onResult(token, bytes, start, end);
    else this.window.onResult(token, other, 0, other.length);
  }

  encode(token: number, bytes: Uint8Array, start: number, end: number): void {
    const { operations, deps } = this;
    const kind = operations.kindOf(token);
    let call: CommandCall | null = null;
    if (isShardKind(kind)) {
      const operation = this.shardOperations.get(token);
      if (operation instanceof CommandCall) call = operation;
      this.shardOperations.delete(token);
      operation?.readResult(bytes, start, end);
    } else deps.outcome.read(kind, operations.flagsOf(token), bytes, start, end);
    this.finish(token, call, end - start);
  }

  /** Ends an operation with the current outcome (`deps.outcome`), which is `lastPart` of a long reply unless that is 0. */
  private finish(token: number, call: CommandCall | null, resultBytes: number, lastPart = 0): void {
    const { operations, deps } = this;
    const kind = operations.kindOf(token);
    operations.remove(token);
    this.guard.chargeReply(resultBytes);
    const isAudited = this.audited.size > 0;
    if (isAudited)
      for (const event of this.audited.get(token) ?? [])
        this.guard.record(event, deps.outcome.failure ?? call?.error ?? null);
    const key = this.slowKeys.size === 0 ? null : (this.slowKeys.get(token) ?? null);
    if (key !== null) this.slowKeys.delete(token);
    this.reply(
      operations.idOf(token),
      token,
      kind,
      operations.shardOf(token),
      operations.startedMsOf(token),
      call?.key ?? key,
      call,
      lastPart,
    );
    const generation = operations.generationOf(token);
    const confirms = generation === NO_GENERATION && this.blocking.onEncoded(operations.idOf(token));
    if (generation !== NO_GENERATION) this.blocking.onFinished(generation);
    const { pops } = this.window;
    if (deps.outcome.failure !== null) pops?.onFailed(token);
    else if (confirms) pops?.onEncodedToConfirm(token, operations.idOf(token));
    else pops?.onEncoded(token);
    if (this.responses.byteLength > RESPONSE_BYTES_FLUSH) this.flush();
    if (isAudited) this.audited.delete(token);
    if (this.traceParents.size > 0) this.traceParents.delete(token);
    if (this.spans.size === 0) return;
    this.spans.get(token)?.endWithReply(deps.outcome.failure ?? call?.error ?? null);
    this.spans.delete(token);
  }

  /** Adds the current outcome (`deps.outcome`) to the response. */
  private reply(
    id: number,
    token: number,
    kind: OperationKind,
    shard: number,
    startedMs: MonoMs,
    key: Uint8Array | null = null,
    call: CommandCall | null = null,
    lastPart = 0,
  ): void {
    const { deps, responses } = this;
    const { outcome } = deps;
    const valueBytes = outcome.valueEnd - outcome.valueStart;
    // Send a large value by itself, because two may not fit in a message.
    if (valueBytes > RESPONSE_BYTES_FLUSH) this.flush();
    if (valueBytes > 0) {
      const of = (this.operations.flagsOf(token) >> VALUE_OF_SHIFT) as ValueOf;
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
      deps.logFailure(
        CALL,
        outcome.failure,
        outcome.message,
        token === NO_TOKEN ? this.correlationId : this.idOfToken(token),
      );
    }
    const durationMs = deps.clock.monoMs() - startedMs;
    if (call === null) deps.metrics.replied(kind, outcome.failure, outcome.found, durationMs);
    else deps.metrics.completedCall(call, outcome.failure ?? call.error, durationMs);
    if (deps.slowLog.isSlow(durationMs))
      deps.slowLog.onSlowOperation(call?.name ?? OPERATION_NAMES[kind], key, durationMs, this.guard.login);
    if (this.phase === 'open' || this.phase === 'stopping') deps.turns.schedule(this);
  }

  // Long replies.

  acceptsSlices(token: number, tag: number): boolean {
    const operation = this.shardOperations.get(token);
    return operation?.acceptsParts === true && operation.mayHaveResult(tag);
  }

  encodeLong(token: number, result: ByteReader): ReplyInParts {
    const { operations } = this;
    const operation = this.shardOperations.get(token) as ShardOperation | CommandCall;
    const id = operations.idOf(token);
    this.shardOperations.delete(token);
    this.responses.resultOfShard(id, operations.kindOf(token), false, EMPTY_BYTES, 0, true);
    this.wake();
    return operation instanceof CommandCall
      ? new CallInParts(token, result, operation)
      : new TransactionInParts(token, result, operation);
  }

  /** Sends the next part of the oldest long reply, if the part has arrived and the client has read the previous one. */
  private sendPart(): void {
    const { deps, window, operations, responses } = this;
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
    responses.resultOfShard(
      operations.idOf(token),
      operations.kindOf(token),
      isWrite,
      part,
      reply.partCount,
      true,
    );
  }

  private cancelParts(id: number): void {
    const reply = [...this.window.longReplies()].find(
      ({ token }) => this.window.pops?.has(token) === true && this.operations.idOf(token) === id,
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
    this.finish(reply.token, reply.call, reply.resultBytes, reply.partCount);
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
    if (why === 'busy' && (this.operations.flagsOf(token) & REPORTS_WAITING) !== 0 && !this.flow.isFull) {
      this.responses.waiting(this.operations.idOf(token));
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
    this.deps.logFailure(CALL, reason, message, this.idFor(this.stream.traceParent));
    this.stream.end(this.deps.encoder.callFailure(reason, message));
    this.drop();
  }

  private drop(): void {
    for (const event of [...this.audited.values()].flat()) this.guard.record(event, 'OUTCOME_UNKNOWN');
    this.audited.clear();
    this.shardOperations.clear();
    this.guard.streams.delete(this.onLoginEnded);
    for (const client of [this, ...this.separateClients]) this.deps.gateway.forget(client);
    this.separateClients.clear();
    this.blocking.close();
    this.window.close();
    for (const span of this.spans.values()) span.end('CANCELLED');
    this.spans.clear();
    this.traceParents.clear();
    this.slowKeys.clear();
    this.operations = new PendingOperations();
    this.inbox = [];
    this.isInMessage = false;
    this.forwardedShards.clear();
    this.responses.begin();
  }
}

const CAPACITY_INITIAL = 16;

/**
 * One stream's pending operations, stored in parallel arrays so that an operation needs no object. A token is an index
 * into the arrays, and is reused after its operation finishes.
 */
class PendingOperations {
  private capacity = 0;
  private ids = new Uint32Array(0);
  private kinds = new Uint8Array(0);
  private flags = new Uint8Array(0);
  private shards = new Int32Array(0);
  private sizes = new Float64Array(0);
  private startedMs = new Float64Array(0);
  private generations = new Float64Array(0);
  private free = new Int32Array(0);
  private freeCount = 0;
  /** The number of pending operations, and the total size of their commands. */
  count = 0;
  bytes = 0;

  add(id: number, kind: OperationKind, flags: number, shard: number, bytes: number, nowMs: MonoMs): number {
    if (this.freeCount === 0) this.grow();
    const token = this.free[--this.freeCount] as number;
    this.ids[token] = id;
    this.kinds[token] = kind;
    this.flags[token] = flags;
    this.shards[token] = shard;
    this.sizes[token] = bytes;
    this.startedMs[token] = nowMs;
    this.count++;
    this.bytes += bytes;
    return token;
  }

  remove(token: number): void {
    this.count--;
    this.bytes -= this.sizes[token] as number;
    this.free[this.freeCount++] = token;
  }

  idOf(token: number): number {
    return this.ids[token] as number;
  }

  kindOf(token: number): OperationKind {
    return this.kinds[token] as OperationKind;
  }

  flagsOf(token: number): number {
    return this.flags[token] as number;
  }

  /** Returns the operation's shard, or `NO_SHARD` if it spans multiple shards or the shard map was not known. */
  shardOf(token: number): number {
    return this.shards[token] as number;
  }

  startedMsOf(token: number): MonoMs {
    return this.startedMs[token] as number;
  }

  setStartedMs(token: number, startedMs: MonoMs): void {
    this.startedMs[token] = startedMs;
  }

  generationOf(token: number): number {
    return this.generations[token] as number;
  }

  setGeneration(token: number, generation: number): void {
    this.generations[token] = generation;
  }

  private grow(): void {
    const from = this.capacity;
    assert(from < PENDING_COMMANDS_MAX, 'a stream has too many operations');
    const to = Math.min(Math.max(CAPACITY_INITIAL, from * 2), PENDING_COMMANDS_MAX);
    this.ids = grown(new Uint32Array(to), this.ids);
    this.kinds = grown(new Uint8Array(to), this.kinds);
    this.flags = grown(new Uint8Array(to), this.flags);
    this.shards = grown(new Int32Array(to), this.shards);
    this.sizes = grown(new Float64Array(to), this.sizes);
    this.startedMs = grown(new Float64Array(to), this.startedMs);
    this.generations = grown(new Float64Array(to), this.generations);
    this.free = new Int32Array(to);
    this.freeCount = 0;
    for (let token = to - 1; token >= from; token--) this.free[this.freeCount++] = token;
    this.capacity = to;
  }
}

function grown<T extends { set(from: T): void }>(to: T, from: T): T {
  to.set(from);
  return to;
}
