/** What a call with one operation and a batch have in common: one header, one span and one reply. */
import type { BufferPool, ErrorReason, MonoMs } from '../../../foundation/base/index.js';
import type { RequestHeader } from '../../../foundation/cache-codec/index.js';
import type { CacheFailure, CacheUnaryMethod, WriteListener } from '../../../foundation/ports/index.js';
import { ClientQueue, type GatewayClient, type ReplyRoom } from '../../gateway/port.js';
import type { CallDeps } from './call-deps.js';
import type { OperationGuard } from './operation-guard.js';
import { OperationRunner } from './operation-runner.js';
import type { Rejection } from './operation.js';
import { TraceContext } from './trace-context.js';

const LATE: Rejection = { reason: 'DEADLINE_EXCEEDED', message: 'the call arrived after its deadline' };
const NO_ROOM: Rejection = { reason: 'OVERLOADED', message: 'the node has too many pending commands' };

export type Reply = (
  failure: CacheFailure | null,
  response: Uint8Array | null,
  onWritten?: WriteListener,
) => void;

interface CallWindow extends ReplyRoom {
  onResult(token: number, bytes: Uint8Array, start: number, end: number): void;
  close(): void;
}

export interface UnaryCallOptions {
  readonly guard: OperationGuard;
  /** From the call's metadata. The request's header overrides it. */
  readonly traceParent: string;
  readonly reply: Reply;
  /** The pool for the response, if `reply` only borrows it. */
  readonly pool: BufferPool | null;
  /** Called once, when the call finishes. */
  readonly onOver: (call: UnaryCall) => void;
}

export abstract class UnaryCall<Method extends CacheUnaryMethod = CacheUnaryMethod> implements GatewayClient {
  readonly queue = new ClientQueue();
  readonly mayCrossShards = true;
  abstract readonly window: CallWindow;
  readonly context: TraceContext;
  protected readonly guard: OperationGuard;
  protected readonly runner: OperationRunner;
  protected isOver = false;

  constructor(
    protected readonly deps: CallDeps,
    protected readonly method: Method,
    protected readonly options: UnaryCallOptions,
  ) {
    this.guard = options.guard;
    this.runner = new OperationRunner(deps, this.guard, method);
    this.context = new TraceContext(this.guard);
    this.context.reset(options.traceParent, null);
  }

  abstract get pendingCount(): number;

  /**
   * Starts the call. Throws `MalformedMessage` if the request can't be parsed, in which case nothing has been
   * submitted. `bytes` are valid only during this call.
   */
  abstract start(bytes: Uint8Array, callMs: number): void;

  /** Ends the call's operations without a reply. */
  protected abstract abandon(): void;

  onResult(token: number, bytes: Uint8Array, start: number, end: number): void {
    if (!this.isOver) this.window.onResult(token, bytes, start, end);
  }

  /** Handles cancellation by the client. Submitted writes may still take effect, but their results are dropped. */
  cancel(): void {
    if (this.isOver) return;
    this.abandon();
    this.deps.gateway.forget(this);
    this.context.span?.end('CANCELLED');
    this.end();
  }

  /** Begins the call's span. Returns why the call is rejected as a whole, or null. */
  protected begin(header: RequestHeader, nowMs: MonoMs, callMs: number): Rejection | null {
    const traceParent = header.traceParent || this.context.traceParent;
    const { address } = this.guard.login.client;
    this.context.reset(
      traceParent,
      this.deps.tracer?.beginRequest('grpc', this.method, traceParent, address) ?? null,
    );
    return this.runner.beginMessage(header, nowMs, callMs) ?? (callMs <= 0 ? LATE : null);
  }

  /** While the gateway is full, a stream stops reading, but a unary call can only be rejected. */
  protected roomRejection(operationCount: number): Rejection | null {
    if (this.deps.gateway.hasRoom) return null;
    this.deps.metrics.rejectedForRoom(operationCount);
    return NO_ROOM;
  }

  /** `error` is the reason of the error reply that the response contains, or null. */
  protected respond(response: Uint8Array, error: ErrorReason | null, onWritten?: WriteListener): void {
    this.deps.metrics.bytesOut.inc(response.length);
    this.end();
    this.options.reply(null, response, onWritten);
    this.options.pool?.give(response);
    this.context.span?.endWithReply(error);
  }

  protected fail(failure: CacheFailure): void {
    this.end();
    this.options.reply(failure, null);
    this.context.span?.endWithReply(failure.code);
  }

  protected end(): void {
    this.isOver = true;
    this.window.close();
    this.options.onOver(this);
  }
}
