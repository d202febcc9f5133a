/**
 * Runs the operations of one unary call or stream, whose own class only reads and writes its messages.
 *
 *   beginMessage  checks the header, which sets the deadline and the consistency of the message's operations
 *   prepare       encodes one operation, checks its session, permissions, quota and route, and finds its shard
 *   requestOf     gives it to the caller to submit (or `blockingCallOf`, if it may block)
 *   readResult    decodes the shard's result
 *   finish        charges, audits, limits and counts the outcome, which the caller then sends
 *
 * Invariants:
 * - Each operation ends with one call of `finish`, or of `abandon` if its client is gone.
 * - All calls share `deps.scratch` and `deps.outcome`. So a caller submits a command before it prepares the next one, and
 *   encodes an outcome before it reads the next one.
 */
import { assert, CLUSTER_VERSION_8, type ErrorReason, type MonoMs } from '../../../foundation/base/index.js';
import {
  isReadKind,
  isShardKind,
  OperationKind,
  type RequestHeader,
} from '../../../foundation/cache-codec/index.js';
import type { CacheUnaryMethod, Span } from '../../../foundation/ports/index.js';
import { appendRequeue, REQUEUE_FOR_CLIENT } from '../../../shard/kv/index.js';
import {
  beginCommand,
  hasSession,
  HeaderFlag,
  Op,
  putSessionFields,
  SEQUENCE_MAX,
} from '../../../shard/protocol/index.js';
import { ACROSS_SHARDS, type Home, type Request } from '../../gateway/port.js';
import { BlockingCall, type BlockingCallOwner } from './blocking-call.js';
import { checkValue, valueOfCommand, type CallDeps } from './call-deps.js';
import { CommandCall, NEEDS_LEASE } from './command-call.js';
import type { OperationGuard } from './operation-guard.js';
import { NO_SHARD } from './operation-outcome.js';
import { hasSameRoute, routeRejection, expiredSessionRejection } from './operation-route.js';
import {
  BAD_SEQUENCE,
  clusterRejection,
  encodeOperation,
  invalid,
  readFlagsOf,
  rejectionOfHeader,
  type Compression,
  type Rejection,
} from './operation.js';
import { NOT_AUDITED, type RunningOperation } from './running-operation.js';
import { isLookupDespite } from './session-order.js';
import { ShardOperation } from './shard-operations.js';
import { UnaryOperation, type OperationRequest } from './unary-operation.js';

const NO_SESSION = invalid('the operation has a sequence, but the header has no session');

/**
 * What the caller does with an operation that `prepare` hasn't rejected:
 * - `submit`: submit `requestOf` it.
 * - `block`: start `blockingCallOf` it.
 * - `reply`: finish it. The node has answered it itself, in `deps.outcome`.
 * - `reroute`: tell the client which key to route it by (`CommandCall.isMisrouted`).
 * - `awaitLease`: wait for the `FunctionLease`, and prepare it again.
 */
export type NextStep = 'submit' | 'block' | 'reply' | 'reroute' | 'awaitLease';

/** The checks that depend on a stream's state. They follow those of the permissions and the quota. */
export interface StreamChecks {
  admit(operation: RunningOperation): Rejection | null;
}

export class OperationRunner {
  /** When the current message's operations time out, unless they make progress. */
  deadline: MonoMs = 0;
  /** How long the client waits for them, or Infinity if it has set no limit. */
  askedMs = 0;
  private deadlineMax: MonoMs = 0;
  private readFlags = 0;
  private headerRejection: Rejection | null = null;
  /** A batch has only single-key operations, and one reply. The trace log, slow log and limit hits name it as a whole. */
  private readonly isBatch: boolean;
  private readonly compression: Compression | null;

  constructor(
    private readonly deps: CallDeps,
    private readonly guard: OperationGuard,
    private readonly method: CacheUnaryMethod | 'Pipeline',
    private readonly stream: StreamChecks | null = null,
  ) {
    this.isBatch = method === 'BatchGet' || method === 'BatchWrite';
    this.compression = method === 'Pipeline' ? compressionOf(deps) : null;
  }

  /**
   * Returns why all of the message's operations are rejected, or null. `callMs` is the time left until the gRPC deadline,
   * or Infinity if there is none.
   */
  beginMessage(header: RequestHeader, nowMs: MonoMs, callMs: number): Rejection | null {
    const { directory, sessions, limits } = this.deps;
    this.askedMs = Math.min(header.deadlineMs === 0 ? Infinity : header.deadlineMs, callMs);
    this.deadline = nowMs + Math.min(this.askedMs, limits.requestTimeoutMs);
    this.deadlineMax = nowMs + this.askedMs;
    this.readFlags = readFlagsOf(header);
    const hasSequences = this.isBatch || this.method === 'Pipeline';
    this.headerRejection =
      clusterRejection(header.clusterId, directory) ?? rejectionOfHeader(header, hasSequences, sessions);
    return this.headerRejection;
  }

  // Before the shard.

  /** Encodes the operation's command into `deps.scratch`, and decides what becomes of it. */
  prepare(
    operation: RunningOperation,
    request: OperationRequest,
    hasWaitedForLease = false,
  ): NextStep | Rejection {
    const { scratch, trace, outcome } = this.deps;
    scratch.reset();
    operation.ofShard = this.ofShardFor(operation, request, hasWaitedForLease);
    const rejection = this.headerRejection ?? this.check(operation, request);
    if (rejection === NEEDS_LEASE) return 'awaitLease';
    if (trace.isOn && !this.isBatch) this.trace(operation, request);
    if (rejection !== null) return rejection;

    const { call } = operation;
    if (call?.isMisrouted === true) return 'reroute';
    if (call?.localReply) {
      outcome.succeed(false, call.localReply);
      return 'reply';
    }
    if (request.isResolve) this.encodeResolve(request);
    this.locate(operation, request);
    this.sample(operation, request);
    operation.valueKind = this.isBatch ? null : valueOfCommand(scratch.buffer);
    return call?.blocks === true ? 'block' : 'submit';
  }

  private ofShardFor(
    { context }: RunningOperation,
    request: OperationRequest,
    hasWaitedForLease: boolean,
  ): ShardOperation | CommandCall | null {
    const { deps, guard } = this;
    if (!isShardKind(request.kind) || this.isBatch) return null;
    const checksShards = hasSameRoute(request, deps.directory);
    return request.kind === OperationKind.call
      ? new CommandCall(deps, guard, context, checksShards, hasWaitedForLease)
      : new ShardOperation(request.kind, deps, guard, context, checksShards);
  }

  private check(operation: RunningOperation, request: OperationRequest): Rejection | null {
    const rejection = this.encode(operation, request) ?? this.admit(operation, request);
    if (rejection !== null) {
      if (!isLookupDespite(rejection, request)) return rejection;
      operation.rejectionOfWrite = rejection;
      operation.isInSession = true;
    }
    return this.stream?.admit(operation) ?? routeRejection(operation, request, this.deps.directory);
  }

  private encode(operation: RunningOperation, request: OperationRequest): Rejection | null {
    const { scratch } = this.deps;
    const { header, sequence, lowestPending } = request;
    const asksForSession = sequence !== 0 && !isReadKind(request.kind);
    if (asksForSession && header.session === 0) return NO_SESSION;
    if (lowestPending > sequence || sequence > SEQUENCE_MAX) return BAD_SEQUENCE;
    const rejection = this.encodeCommand(operation, request, asksForSession);
    if (rejection !== null) return rejection;
    // A generic call may turn out to be a read, or to have no command to submit.
    operation.isInSession = asksForSession && scratch.length > 0 && hasSession(scratch.buffer, 0);
    if (operation.isInSession) this.putSession(request);
    return null;
  }

  private encodeCommand(
    { ofShard, startedMs }: RunningOperation,
    request: OperationRequest,
    asksForSession: boolean,
  ): Rejection | null {
    const { scratch, limits } = this.deps;
    const isUnary = request instanceof UnaryOperation;
    if (ofShard === null) {
      const value = isUnary ? request.value : request.bytes;
      const form = asksForSession ? 'inSession' : 'plain';
      return encodeOperation(
        scratch,
        request,
        request.bytes,
        value,
        limits.valueBytesMax,
        form,
        this.compression,
      );
    }
    const flags = asksForSession ? HeaderFlag.session : 0;
    if (!isUnary) return ofShard.encode(scratch, request, flags, startedMs);
    assert(ofShard instanceof CommandCall && request.command !== null, 'a unary call has no command');
    return ofShard.encodeCommand(scratch, request.command, flags, startedMs);
  }

  /** Checks permissions and charges the quota. An `ofShard` has done both while it was encoded. */
  private admit(operation: RunningOperation, request: OperationRequest): Rejection | null {
    if (operation.ofShard !== null) return null;
    // In a batch, a session that has expired takes precedence, and its writes aren't charged.
    const expired =
      this.isBatch && operation.isInSession
        ? expiredSessionRejection(request.header, this.deps.directory)
        : null;
    return expired ?? this.guard.admit(operation.context, request, request.bytes, operation.startedMs);
  }

  /**
   * Replaces the encoded write with a request for its outcome, or to requeue what it took. The write was encoded first so
   * that it goes through the usual checks, including ACLs. The outcome therefore reveals no more to the client than a retry would.
   */
  private encodeResolve(request: OperationRequest): void {
    const { scratch } = this.deps;
    const { session, requeueSequence } = request.header;
    scratch.reset();
    beginCommand(scratch, requeueSequence === 0 ? Op.resolve : Op.requeue, HeaderFlag.session);
    this.putSession(request);
    // The shard runs this only if the session is the user's.
    if (requeueSequence !== 0) appendRequeue(scratch, session, requeueSequence, REQUEUE_FOR_CLIENT);
  }

  /** Fills in `deps.sessionFields`, and those of the command in `deps.scratch`. */
  private putSession({ header, sequence, lowestPending }: OperationRequest): void {
    const { scratch, sessionFields } = this.deps;
    sessionFields.session = header.session;
    sessionFields.grantedMs = header.sessionGrantedMs;
    sessionFields.owner = this.guard.login.principal.owner;
    sessionFields.sequence = sequence;
    sessionFields.lowestPending = lowestPending;
    putSessionFields(scratch, 0, sessionFields);
  }

  private locate(operation: RunningOperation, request: OperationRequest): void {
    const { gateway, directory } = this.deps;
    const { ofShard } = operation;
    if (ofShard?.slot === ACROSS_SHARDS) {
      operation.slot = ACROSS_SHARDS;
      operation.shard = operation.isInSession ? request.shard : NO_SHARD;
    } else if (request.shard === 0) {
      operation.slot =
        ofShard?.slot ?? gateway.placements.slotOf(0, request.bytes, request.keyStart, request.keyEnd);
      operation.shard = directory.map().shardIdOfSlot(operation.slot);
    } else operation.shard = request.shard;
  }

  private sample(operation: RunningOperation, request: OperationRequest): void {
    const { ofShard, context } = operation;
    const event = ofShard === null ? this.guard.sample(context, request, request.bytes) : null;
    operation.audited = event === null ? (ofShard?.audited ?? NOT_AUDITED) : [event];
  }

  private trace({ name, ofShard, call }: RunningOperation, request: OperationRequest): void {
    const key = ofShard === null ? request.bytes.subarray(request.keyStart, request.keyEnd) : null;
    this.guard.traceCommand(this.deps.trace, name, call?.key ?? key);
  }

  // To the shard.

  /** Returns the gateway's request for the command in `deps.scratch`. `flags` are added to the header's. */
  requestOf(operation: RunningOperation, token: number, span: Span | null, flags = 0): Request {
    const { scratch, sessionFields } = this.deps;
    const { slot, shard, call, ofShard } = operation;
    const allFlags = this.readFlags + flags;
    const request = this.deps.request.resetFrom(scratch, token, this.deadline).until(this.deadlineMax);
    request.with(call === null ? allFlags : call.flagsOf(allFlags), span);
    request.staysPlain = ofShard instanceof ShardOperation ? ofShard.staysPlain : operation.staysPlain;
    if (slot === ACROSS_SHARDS && operation.isInSession) request.withHome({ ...sessionFields, shard });
    return slot === null ? request.toShard(shard) : request.toSlot(slot);
  }

  /** Returns a call of the command in `deps.scratch`, which hasn't started yet. */
  blockingCallOf(
    { call }: RunningOperation,
    token: number,
    span: Span | null,
    owner: BlockingCallOwner,
    home?: Home,
  ): BlockingCall {
    const { deps, guard, askedMs: deadlineMs } = this;
    assert(call !== null, 'only a generic call can block');
    const command = deps.scratch.view();
    owner.window.expect(token, call.isWrite);
    return new BlockingCall(deps.blockingCalls, {
      owner,
      home,
      guard,
      call,
      command,
      token,
      deadlineMs,
      span,
    });
  }

  // After the shard.

  /** Decodes the result `bytes[start, end)` into `deps.outcome`. */
  readResult(
    { ofShard, kind, flags }: RunningOperation,
    bytes: Uint8Array,
    start: number,
    end: number,
  ): void {
    if (ofShard === null) this.deps.outcome.read(kind, flags, bytes, start, end);
    else ofShard.readResult(bytes, start, end);
  }

  /**
   * Ends the operation with `deps.outcome`, which becomes a failure if its value doesn't fit in a message. `resultBytes` are
   * charged to the user's quota. Returns the failure or the reason of an error reply, and null after a success.
   */
  finish(operation: RunningOperation, resultBytes: number, nowMs: MonoMs): ErrorReason | null {
    const { outcome, limits } = this.deps;
    const { call, valueKind } = operation;
    const errorReply = call?.error ?? null;
    this.guard.chargeReply(resultBytes + outcome.savedBytes);
    this.record(operation, outcome.failure ?? errorReply);
    const valueBytes = outcome.valueEnd - outcome.valueStart;
    if (valueBytes > 0 && valueKind !== null) {
      const rejection = checkValue(limits, this.guard.output, valueKind, valueBytes);
      if (rejection !== null) outcome.reject(rejection);
    }
    if (outcome.failure !== null) this.reportFailure(operation, outcome.failure, outcome.message);
    this.count(operation, nowMs - operation.startedMs);
    return outcome.failure ?? errorReply;
  }

  /** Ends an operation whose client is gone. A submitted write may still take effect. */
  abandon(operation: RunningOperation): void {
    this.record(operation, 'OUTCOME_UNKNOWN');
  }

  private record({ audited }: RunningOperation, failure: ErrorReason | null): void {
    if (audited.length > 0) for (const event of audited) this.guard.record(event, failure);
  }

  private reportFailure(
    { call, name, context }: RunningOperation,
    reason: ErrorReason,
    message: string,
  ): void {
    if (call === null) this.deps.limitHits.onError(message, this.isBatch ? this.method : name);
    else call.countLimitHit(message);
    this.deps.logFailure(this.method, reason, context.correlationId);
  }

  private count(operation: RunningOperation, durationMs: number): void {
    const { metrics, slowLog, outcome } = this.deps;
    const { call } = operation;
    if (operation.isUncounted) metrics.repliedUncounted(outcome.failure, durationMs);
    else if (call === null) metrics.replied(operation.kind, outcome.failure, outcome.found, durationMs);
    else metrics.completedCall(call, outcome.failure ?? call.error, durationMs);
    if (!this.isBatch && slowLog.isSlow(durationMs))
      slowLog.onSlowOperation(operation.name, call?.key ?? operation.key, durationMs, this.guard.login);
  }
}

function compressionOf(deps: CallDeps): Compression {
  return {
    readsStored: () => deps.clusterVersion() >= CLUSTER_VERSION_8,
    mayCompressKey: (bytes, start, end) => deps.gateway.mayCompressKey(bytes, start, end),
  };
}
