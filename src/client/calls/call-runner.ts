/**
 * Turns calls into promises. It passes each call to the dispatcher with its deadline and signal, and reports it to
 * circuit breakers, traces and listeners.
 *
 * Closures are created in separate methods to keep the common path cheap. V8 allocates a closure's scope whenever the
 * enclosing function is called, even if the closure isn't created.
 */
import { QuorateError } from '../../foundation/base/index.js';
import { OperationKind } from '../../foundation/cache-codec/index.js';
import type { ClientSpan, ClientTracer, Clock, Timers } from '../../foundation/ports/index.js';
import type { ClientEvents } from '../client-events.js';
import {
  DEADLINE_MS_MAX,
  DEFAULT_DEADLINE,
  readSignal,
  type CallOptions,
  type ManyOptions,
} from '../client-options.js';
import { clientIsClosed } from '../connections/operation.js';
import type { OperationBatch } from '../dispatch/operation-table.js';
import type { RequestDispatcher } from '../dispatch/request-dispatcher.js';
import { checkFunction, parseDuration } from '../arguments.js';
import type { AbortSignals, AbortSource } from './waits.js';
import { BatchCall, BatchError, type BatchItems } from './batch-call.js';
import { asOperation, withOperation } from './call-errors.js';
import type { Call } from './call.js';
import type { ShardBreakers } from './shard-breakers.js';

export interface CallRunnerDeps {
  readonly dispatcher: RequestDispatcher;
  readonly breakers: ShardBreakers | null;
  readonly signals: AbortSignals;
  readonly events: ClientEvents;
  readonly tracer: ClientTracer | null;
  readonly clock: Clock;
  readonly timers: Timers;
  /** The default deadline for calls. */
  readonly deadlineMs: number;
  readonly hasDefaultDeadline: boolean;
}

export class CallRunner {
  /** The batch calls that still have items to submit, oldest first. */
  private readonly batchCalls = new Set<
    Pick<BatchCall<unknown>, 'waitingCount' | 'submitAll' | 'submitBefore' | 'failWaiting'>
  >();

  constructor(private readonly deps: CallRunnerDeps) {}

  /** The number of calls and batch items that are waiting for a response. */
  get pendingCount(): number {
    return [...this.batchCalls].reduce(
      (sum, { waitingCount }) => sum + waitingCount,
      this.deps.dispatcher.pendingCount,
    );
  }

  /**
   * Builds a call with `make` and starts it. `name` is the public method's name. Errors from `make` and from the
   * dispatcher reject the promise.
   */
  run<T>(name: string, options: CallOptions | undefined, make: () => Call<T>): Promise<T> {
    try {
      return this.start(name, options, make());
    } catch (error) {
      return this.reject(name, error);
    }
  }

  /**
   * Like `run`, for a call that is already built. The most frequently used client methods call `start` and `reject`
   * directly, which saves the `make` closure.
   */
  start<T>(name: string, options: CallOptions | undefined, call: Call<T>): Promise<T> {
    const span = this.deps.tracer?.begin(name) ?? null;
    const result = call.promise(name);
    try {
      const signal = readSignal(options?.signal);
      if (signal?.aborted === true) throw signal.reason;
      const timeoutMs = this.timeoutOf(options);
      call.hasDefaultDeadline = this.hasDefaultDeadline(options);
      if (this.admit(call)) {
        if (this.batchCalls.size > 0) for (const earlier of this.batchCalls) earlier.submitBefore(call);
        this.submit(call, timeoutMs, signal, span, null);
      }
    } catch (error) {
      if (QuorateError.is(error) && error !== options?.signal?.reason) call.onFailure(error);
      else call.fail(error);
    }
    return this.observe(name, span, result);
  }

  /** Rejects a call whose arguments are invalid. Traces and listeners see it like any other call. */
  reject(name: string, error: unknown): Promise<never> {
    return this.observe(
      name,
      this.deps.tracer?.begin(name) ?? null,
      Promise.reject(withOperation(name, error)),
    );
  }

  /**
   * Runs a batch call. If an option is invalid, no item is sent. Otherwise each item succeeds or fails
   * independently.
   */
  runMany<T>(name: string, options: ManyOptions | undefined, make: () => BatchItems<T>): Promise<T[]> {
    const { dispatcher, breakers, events, tracer, clock, timers } = this.deps;
    const span = tracer?.begin(name) ?? null;
    const result = new Promise<T[]>((resolve, reject) => {
      const signal = readSignal(options?.signal);
      const timeoutMs = this.timeoutOf(options);
      const onProgress = options?.onProgress;
      if (onProgress !== undefined) checkFunction('onProgress', onProgress);
      const items = make();
      if (items.keys.length === 0) return resolve([]);
      items.callOf(0); // validates the options
      const batch = { timeoutMs, isForAll: options?.deadline !== undefined, repliedAt: clock.monoMs() };
      const batchCall: BatchCall<T> = new BatchCall(items, batch, {
        clock,
        timers,
        routes: dispatcher.routes,
        resolve,
        reject: (error) => reject(error instanceof BatchError ? withOperation(name, error) : error),
        submit: (call, remainingMs, hasReplied) => {
          if (signal?.aborted === true) throw signal.reason;
          // If this item's shard has responded to an earlier item of the batch, send the item even if the shard's
          // circuit breaker is open. Instead of failing fast, the item then has until its deadline to get a response.
          if (hasReplied) breakers?.admit(call);
          else if (!this.admit(call)) return;
          for (const earlier of this.batchCalls) {
            if (earlier === batchCall) break;
            earlier.submitBefore(call);
          }
          call.hasDefaultDeadline = this.hasDefaultDeadline(options);
          this.submit(call, remainingMs, signal, span, batch);
        },
        adopt: (call, add) => {
          breakers?.admit(call);
          call.hasDefaultDeadline = this.hasDefaultDeadline(options);
          call.traceParent = span?.traceParent ?? '';
          const handle = add(call);
          if (signal !== null) this.cancelOnAbort(call, handle, signal);
        },
        groupOf: (key) => dispatcher.groupOf(key),
        onProgress: (progress) => onProgress && events.callListener('onProgress', onProgress, progress),
        onDrained: () => void this.batchCalls.delete(batchCall),
      });
      try {
        dispatcher.admitBatch();
      } catch (error) {
        return batchCall.failWaiting(error);
      }
      this.batchCalls.add(batchCall);
      batchCall.begin();
    });
    return this.observe(name, span, result);
  }

  /**
   * Runs a call that affects all keys, after all earlier calls and before all later ones. `work` receives a barrier
   * number, and must set it as the `barrier` of each operation that it sends.
   */
  runAsBarrier(work: (barrier: number) => Promise<unknown>): Promise<void> {
    for (const earlier of this.batchCalls) earlier.submitAll();
    return this.deps.dispatcher.withBarrier(work);
  }

  /** Runs a call that doesn't use the dispatcher, and reports it to traces and listeners. */
  runApart<T>(
    name: string,
    options: CallOptions | undefined,
    work: (traceParent: string) => Promise<T>,
  ): Promise<T> {
    const span = this.deps.tracer?.begin(name) ?? null;
    return this.observe(name, span, asOperation(name, options, work(span?.traceParent ?? '')));
  }

  /** Returns a function that tells whether all calls made so far on these keys have ended. */
  watchCallsOn(keys: readonly Uint8Array[]): () => boolean {
    for (const earlier of this.batchCalls)
      for (const key of keys) earlier.submitBefore({ kind: OperationKind.call, key, otherKeys: [] });
    return this.deps.dispatcher.watchOperationsOn(keys);
  }

  /** Fails the batch items that haven't been passed to the dispatcher yet. */
  close(): void {
    for (const batchCall of this.batchCalls) batchCall.failWaiting(clientIsClosed());
  }

  /** Returns the call's timeout in milliseconds. Throws INVALID_ARGUMENT. */
  timeoutOf(options: CallOptions | undefined): number {
    const deadline = options?.deadline;
    return deadline === undefined
      ? this.deps.deadlineMs
      : parseDuration('deadline', deadline, DEADLINE_MS_MAX);
  }

  /** Whether the application has set a deadline neither for the call nor for the client. */
  hasDefaultDeadline(options: CallOptions | undefined): boolean {
    return options?.deadline === undefined ? this.deps.hasDefaultDeadline : DEFAULT_DEADLINE in options;
  }

  /** Returns false if a circuit breaker rejects the call. */
  private admit(call: Call<unknown>): boolean {
    const rejection = this.deps.breakers?.admit(call) ?? null;
    if (rejection !== null) this.failSoon(call, rejection);
    return rejection === null;
  }

  /**
   * Fails the call in the next turn of the event loop. Otherwise, a caller that retries in a loop would block the event
   * loop, and the breaker could never close.
   */
  private failSoon(call: Call<unknown>, error: QuorateError): void {
    this.deps.timers.soon(() => call.onFailure(error));
  }

  private submit<T>(
    call: Call<T>,
    timeoutMs: number,
    signal: AbortSource | null,
    span: ClientSpan | null,
    batch: OperationBatch | null,
  ): void {
    if (span !== null) call.traceParent = span.traceParent;
    const handle = this.deps.dispatcher.submit(call, timeoutMs, batch);
    if (signal !== null) this.cancelOnAbort(call, handle, signal);
  }

  private cancelOnAbort(call: Call<unknown>, handle: number, signal: AbortSource): void {
    const { dispatcher, signals } = this.deps;
    call.abortWith(signals, signal, () => void dispatcher.cancel(handle, call));
  }

  private observe<T>(operation: string, span: ClientSpan | null, result: Promise<T>): Promise<T> {
    const isObserved = span !== null || this.deps.events.hasListeners('call');
    return isObserved ? this.report(operation, span, result) : result;
  }

  private report<T>(operation: string, span: ClientSpan | null, result: Promise<T>): Promise<T> {
    const { events, clock } = this.deps;
    const startedMs = clock.monoMs();
    const end = (error: unknown): void => {
      span?.end(error);
      events.emit('call', { operation, durationMs: clock.monoMs() - startedMs, error });
    };
    return result.then(
      (value) => {
        end(undefined);
        return value;
      },
      (error: unknown) => {
        end(error);
        throw error;
      },
    );
  }
}
