/**
 * Turns calls into promises: hands them to the dispatcher with their deadlines and signals, and lets breakers, traces and
 * listeners see them.
 */
import { QuorateError } from '../../base/index.js';
import type { ClientSpan, ClientTracer, Clock, Timers } from '../../ports/index.js';
import type { ClientEvents } from '../client-events.js';
import { DEADLINE_MS_MAX, readSignal } from '../client-options.js';
import type { CallOptions, ManyOptions } from '../client-options.js';
import type { OperationBatch } from '../dispatch/operation-table.js';
import type { RequestDispatcher } from '../dispatch/request-dispatcher.js';
import { parseDuration } from '../durations.js';
import { checkFunction } from '../invalid-argument.js';
import type { AbortSignals } from './abort-signals.js';
import { unwrapAll, type ItemResult } from './batch-error.js';
import type { Call } from './call.js';
import type { ShardBreakers } from './shard-breakers.js';

/** `onProgress` is called after every so many items, and after the last. */
const PROGRESS_ITEMS = 1000;

export interface CallRunnerDeps {
  readonly dispatcher: RequestDispatcher;
  readonly breakers: ShardBreakers | null;
  readonly signals: AbortSignals;
  readonly events: ClientEvents;
  readonly tracer: ClientTracer | null;
  readonly clock: Clock;
  readonly timers: Timers;
  /** The time for a call that has no deadline of its own. */
  readonly deadlineMs: number;
}

export class CallRunner {
  constructor(private readonly deps: CallRunnerDeps) {}

  /** `name` is that of the method. Errors of `make` and of the dispatcher reject the promise. */
  run<T>(name: string, options: CallOptions | undefined, make: () => Call<T>): Promise<T> {
    const span = this.deps.tracer?.begin(name) ?? null;
    const result = new Promise<T>((resolve, reject) => {
      const call = make();
      call.settleWith(resolve, reject);
      this.submit(call, options, span, null);
    });
    return this.observe(name, span, result);
  }

  /** When an argument is wrong no item is sent. After that each item succeeds or fails by itself. */
  runMany<T>(name: string, options: ManyOptions | undefined, make: () => readonly Call<T>[]): Promise<T[]> {
    const span = this.deps.tracer?.begin(name) ?? null;
    const result = new Promise<T[]>((resolve, reject) => {
      readSignal(options?.signal);
      const timeoutMs = this.timeoutOf(options);
      const onProgress = options?.onProgress;
      if (onProgress !== undefined) checkFunction('onProgress', onProgress);
      const calls = make();
      const total = calls.length;
      const results = new Array<ItemResult<T>>(total);
      let done = 0;
      let failed = 0;
      const settle = (index: number, item: ItemResult<T>): void => {
        results[index] = item;
        done++;
        if (!item.ok) failed++;
        if (onProgress !== undefined && (done % PROGRESS_ITEMS === 0 || done === total)) {
          this.deps.events.callListener('onProgress', onProgress, { done, failed, total });
        }
        if (done < total) return;
        try {
          resolve(unwrapAll(results, (i) => (calls[i] as Call<T>).key));
        } catch (error) {
          reject(error);
        }
      };
      if (total === 0) resolve([]);
      let batch: OperationBatch | null = null;
      for (const [index, call] of calls.entries()) {
        const fail = (error: unknown): void => {
          if (QuorateError.is(error)) settle(index, { ok: false, error });
          else reject(error); // aborted: the signal's reason
        };
        call.settleWith((value) => settle(index, { ok: true, value }), fail);
        try {
          batch ??= this.deps.dispatcher.beginBatch(timeoutMs, options?.deadline !== undefined);
          this.submit(call, options, span, batch);
        } catch (error) {
          fail(error);
        }
      }
    });
    return this.observe(name, span, result);
  }

  /** In milliseconds. Throws INVALID_ARGUMENT. */
  timeoutOf(options: CallOptions | undefined): number {
    const deadline = options?.deadline;
    return deadline === undefined
      ? this.deps.deadlineMs
      : parseDuration('deadline', deadline, DEADLINE_MS_MAX);
  }

  private submit<T>(
    call: Call<T>,
    options: CallOptions | undefined,
    span: ClientSpan | null,
    batch: OperationBatch | null,
  ): void {
    const { dispatcher, breakers, signals, timers } = this.deps;
    const signal = readSignal(options?.signal);
    if (signal?.aborted === true) throw signal.reason;
    const timeoutMs = this.timeoutOf(options);
    const refusal = breakers?.admit(call) ?? null;
    // In the next turn: a caller that repeats its call in a loop must not keep the breaker from closing.
    if (refusal !== null) return timers.soon(() => call.onFailure(refusal));
    if (span !== null) call.traceParent = span.traceParent;
    const handle = dispatcher.submit(call, timeoutMs, batch);
    if (signal !== null) call.abortWith(signals, signal, () => void dispatcher.cancel(handle, call));
  }

  private observe<T>(operation: string, span: ClientSpan | null, result: Promise<T>): Promise<T> {
    const { events, clock } = this.deps;
    if (span === null && !events.hasListeners('call')) return result;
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
