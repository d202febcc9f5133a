/** One call of the public API: the operation for the dispatcher, and the promise that its response settles. */
import { EMPTY_BYTES, QuorateError, type Pieced } from '../../foundation/base/index.js';
import {
  CacheExpiryKind,
  CacheSetCondition,
  Consistency,
  type OperationKind,
} from '../../foundation/cache-codec/index.js';
import { rejectInCaller } from './call-errors.js';
import type { AbortSignals, AbortSource } from './waits.js';
import {
  NO_KEYS,
  type ClientOperation,
  type FurtherReads,
  type OperationReply,
} from '../connections/operation.js';

/** Converts a response to the caller's result. If it throws, the call rejects. */
export type ReplyReader<T> = (reply: OperationReply, key?: Uint8Array) => T;

export interface CallWatcher {
  /** The call has a response, or its shard is known to be working on a long request. */
  onReply(call: Call<unknown>): void;
  /** The call's deadline passed without a response. */
  onLate(call: Call<unknown>): void;
}

export class Call<T> implements ClientOperation {
  // The fields needed to handle a response come first, so that they share cache lines.
  isSettled = false;
  watcher: CallWatcher | null = null;
  private resolve: ((result: never) => void) | null = null;
  private stopListening: (() => void) | null = null;
  isReadCommand = false;
  isScriptTrial = false;
  private reject: ((error: unknown) => void) | null = null;
  database = 0;
  otherKeys = NO_KEYS;
  further: FurtherReads | null = null;
  listsAllKeys = false;
  value: Pieced = EMPTY_BYTES;
  expiryKind: CacheExpiryKind = CacheExpiryKind.none;
  expiryMs = 0;
  condition: CacheSetCondition = CacheSetCondition.none;
  keepTtl = false;
  expectedVersion = 0;
  delta: number | bigint = 0;
  withMeta = false;
  ttlOnly = false;
  envelopeOnly = false;
  isUncounted = false;
  returnsBytes = false;
  staysPlain = false;
  consistency: Consistency = Consistency.linearizable;
  isForAnyReplica = false;
  maxStalenessMs = 0;
  traceParent = '';
  isOptional = false;
  isProbe = false;
  hasDefaultDeadline = false;
  barrier = 0;
  /** The name for the errors of a call that has its own promise. */
  private operation = '';

  constructor(
    readonly kind: OperationKind,
    readonly key: Uint8Array,
    public read: ReplyReader<T>,
  ) {}

  /** Transforms this call's result. It modifies the call and returns it. */
  map<Mapped>(change: (result: T) => Mapped): Call<Mapped> {
    const { read } = this;
    const mapped = this as unknown as Call<Mapped>;
    mapped.read = (reply, key) => change(read(reply, key));
    return mapped;
  }

  /** Makes this write give up early if the shard is full or overloaded (`ClientOperation.isOptional`). */
  asOptional(): this {
    this.isOptional = true;
    return this;
  }

  /** Leaves this get out of the cluster's hit rate. */
  asUncounted(): this {
    this.isUncounted = true;
    return this;
  }

  /** Returns a promise that the call settles. */
  promise(operation = ''): Promise<T> {
    this.operation = operation;
    return new Promise((resolve, reject) => this.settleWith(resolve, reject));
  }

  settleWith(resolve: (result: T) => void, reject: (error: unknown) => void): void {
    this.resolve = resolve;
    this.reject = reject;
  }

  /** When the signal fires, calls `cancel` and then rejects with the signal's reason. */
  abortWith(signals: AbortSignals, signal: AbortSource, cancel: () => void): void {
    this.stopListening = signals.listen(signal, () => {
      cancel();
      this.fail(signal.reason);
    });
  }

  onReply(reply: OperationReply): void {
    this.isSettled = true;
    this.stopListening?.();
    this.watcher?.onReply(this);
    let result: T;
    try {
      result = this.read(reply, this.key);
    } catch (error) {
      this.rejectNamed(error);
      return;
    }
    this.resolve?.(result as never);
  }

  onWaiting(): void {
    this.watcher?.onReply(this);
  }

  onFailure(error: QuorateError): void {
    this.isSettled = true;
    this.stopListening?.();
    this.rejectNamed(error);
    if (error.code === 'DEADLINE_EXCEEDED' || error.code === 'OUTCOME_UNKNOWN') this.watcher?.onLate(this);
  }

  fail(reason: unknown): void {
    this.isSettled = true;
    this.stopListening?.();
    this.reject?.(reason);
  }

  private rejectNamed(error: unknown): void {
    const { operation } = this;
    if (operation === '' || !QuorateError.is(error)) return this.reject?.(error);
    // Unlike a promise, a thenable does nothing if the call has already been settled.
    this.resolve?.({
      then: (resolve: () => void, reject: () => void) =>
        void rejectInCaller(operation, error).then(resolve, reject),
    } as never);
  }
}
