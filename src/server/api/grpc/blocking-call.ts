/**
 * A generic call that may block, such as BLPOP (docs/design/clients.md#blocking-calls). The gateway does the waiting. Each
 * call is a gateway client of its own, so that it holds back nothing else on its stream.
 *
 * Invariant: the owner gets exactly one result, unless it calls `close` first.
 */
import { ByteWriter, copyBytes, type MonoMs } from '../../../foundation/base/index.js';
import {
  ClientQueue,
  Request,
  type CommandGateway,
  type GatewayClient,
  type Home,
  type ReplyRoom,
  type Waiting,
} from '../../gateway/port.js';
import { putFailed, Tag, type Arguments } from '../../../shard/protocol/index.js';
import type { Command } from '../../../shard/kv/index.js';
import type { CancelTimer, Clock, Span, Timers } from '../../../foundation/ports/index.js';
import type { OperationGuard } from './operation-guard.js';
import { STOPPING, type Rejection } from './operation.js';
import { NODE_BLOCKING_CALLS_MAX } from './limits.js';

/** Timers can't wait longer than this, so a later deadline is ignored. */
const DEADLINE_MS_MAX = 2 ** 31 - 1;

const NIL = Uint8Array.of(Tag.nullArray);
const TOO_MANY: Rejection = { reason: 'OVERLOADED', message: 'the node has too many blocking calls' };
const LATE: Rejection = {
  reason: 'DEADLINE_EXCEEDED',
  message: 'the deadline passed while the command was blocked',
};
const UNKNOWN: Rejection = {
  reason: 'OUTCOME_UNKNOWN',
  message: 'the wait ended while the command was running in its shard',
};

/** The unary call or the stream that a blocking call belongs to. */
export interface BlockingCallOwner {
  readonly window: ReplyRoom & { expect(token: number, isWrite: boolean): void };
  onWaiting?(token: number, why: Waiting): void;
  /** Called just before the result of a call that had to wait. The time until `wokenMs` isn't part of its duration. */
  onUnblocked(token: number, wokenMs: MonoMs): void;
  onResult(token: number, bytes: Uint8Array, start: number, end: number): void;
}

/** The part of `CommandCall` that checks permissions. */
interface CheckedCall {
  readonly denial: Rejection | null;
  checkPermissions(command: Command, args: Arguments): Rejection | null;
}

/** A node's blocking calls. */
export class BlockingCalls {
  readonly calls = new Set<BlockingCall>();
  private isStopped = false;

  constructor(
    readonly gateway: CommandGateway,
    readonly clock: Clock,
    readonly timers: Timers,
    readonly limits: { readonly requestTimeoutMs: number },
  ) {}

  /** Why the node accepts no more blocking calls, or null if it does. */
  get rejection(): Rejection | null {
    if (this.isStopped) return STOPPING;
    return this.calls.size < NODE_BLOCKING_CALLS_MAX ? null : TOO_MANY;
  }

  /** Ends all waits, and rejects new calls, because the node is shutting down. */
  stop(): void {
    this.isStopped = true;
    for (const call of [...this.calls]) call.stop(STOPPING);
  }
}

interface BlockingCallOptions {
  readonly owner: BlockingCallOwner;
  readonly guard: OperationGuard;
  readonly call: CheckedCall;
  /** The encoded command, which is copied. */
  readonly command: Uint8Array;
  /** Set if the command is in a session. */
  readonly home?: Home | undefined;
  readonly token: number;
  /** How long the caller waits, whatever the command's own timeout is. Infinity for no limit. */
  readonly deadlineMs: number;
  readonly span: Span | null;
}

export class BlockingCall implements GatewayClient {
  readonly queue = new ClientQueue();
  readonly mayCrossShards = true;
  private readonly owner: BlockingCallOwner;
  private readonly guard: OperationGuard;
  private readonly call: CheckedCall;
  private readonly token: number;
  /** Null once the call has started or ended. */
  private request: Request | null;
  private readonly cancelTimers: CancelTimer[] = [];

  constructor(
    private readonly all: BlockingCalls,
    options: BlockingCallOptions,
  ) {
    ({ owner: this.owner, guard: this.guard, call: this.call, token: this.token } = options);
    this.request = Request.of(copyBytes(options.command), 0).with(0, options.span);
    this.request.token = this.token;
    if (options.home !== undefined) this.request.withHome(options.home);
    all.calls.add(this);
    this.guard.streams.add(this.stop);
    if (options.deadlineMs <= DEADLINE_MS_MAX) this.abortAfter(options.deadlineMs, LATE);
  }

  /** Submits the command, unless the call has already ended. */
  start(): void {
    const { request, all } = this;
    if (request === null) return;
    this.request = null;
    request.deadline = all.clock.monoMs() + all.limits.requestTimeoutMs;
    request.until(Infinity).mayBlock = true;
    all.gateway.submit(this, request);
  }

  /**
   * Fails the call, because the node is shutting down or the login has ended. If the command is running in its shard,
   * the caller gets its result instead, provided that it arrives within the request timeout. A move can't be undone.
   */
  readonly stop = (why: Rejection): void => {
    const { blocking } = this.queue;
    if (blocking?.isTaking !== true) return this.cancel(why);
    this.abortAfter(this.all.limits.requestTimeoutMs, why);
    blocking.stop();
  };

  /** Ends the call without a result. If a pop is running in its shard, its elements are requeued. */
  close(): void {
    if (this.end()) this.all.gateway.forget(this);
  }

  private abortAfter(delayMs: number, why: Rejection): void {
    this.cancelTimers.push(this.all.timers.after(Math.ceil(delayMs), () => this.cancel(why)));
  }

  /** Ends the call at once, with this error or with nil. */
  cancel(why: Rejection | null = null): void {
    const { all, owner, token } = this;
    if (!all.calls.has(this)) return;
    const isUnknown = this.queue.blocking?.isTaking === true;
    this.close();
    owner.onUnblocked(token, all.clock.monoMs());
    if (isUnknown || why !== null) this.fail(isUnknown ? UNKNOWN : (why as Rejection));
    else owner.onResult(token, NIL, 0, NIL.length);
  }

  /** Returns false if the call had already ended. */
  private end(): boolean {
    this.request = null;
    for (const cancel of this.cancelTimers.splice(0)) cancel();
    this.guard.streams.delete(this.stop);
    return this.all.calls.delete(this);
  }

  private fail({ reason, message }: Rejection): void {
    const w = new ByteWriter(64);
    putFailed(w, reason, message, 0);
    this.owner.onResult(this.token, w.buffer, 0, w.length);
  }

  // Called by the gateway.

  admitTry(command: Command, args: Arguments): 'now' | { error: string } {
    this.guard.beginChecks();
    const denial = this.call.checkPermissions(command, args);
    return denial === null ? 'now' : { error: denial.message };
  }

  onWaiting(_token: number, why: Waiting): void {
    this.owner.onWaiting?.(this.token, why);
  }

  get window(): ReplyRoom {
    return this.owner.window;
  }

  onResult(_token: number, bytes: Uint8Array, start: number, end: number): void {
    if (!this.end()) return;
    if (this.queue.wokenMs !== null) this.owner.onUnblocked(this.token, this.queue.wokenMs);
    const failure = start === end ? UNKNOWN : this.call.denial;
    if (failure !== null) this.fail(failure);
    else this.owner.onResult(this.token, bytes, start, end);
  }
}
