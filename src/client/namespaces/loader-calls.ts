/** Calls the application's loaders, for one key or for many: timeouts, counters, events and the circuit breaker. */
import { QuorateError, type MonoMs } from '../../foundation/base/index.js';
import type { CancelTimer } from '../../foundation/ports/index.js';
import { checkOptions, invalidArgument } from '../arguments.js';
import { runCallback } from '../calls/call-errors.js';
import type { PlatformSignal } from '../calls/waits.js';
import type { ClientDeps } from '../client-deps.js';
import { messageOf } from '../client-events.js';
import type { EntryStore } from './entry-store.js';
import { LIFETIME, readKey, readPolicy, type NamespaceSettings, type Policy } from './namespace-options.js';
import type { LifetimeOptions, Loader, ManyLoader, NamespaceKey } from './namespace.js';
import type { SharedValue } from './value-coder.js';

/** How long the keys that are ready to load wait for the first reads and leases of their batch's other keys. */
const GATHER_MS = 1000;
/** How long a key that gets its lease later waits for others. All waiting keys are polled within this time. */
const REGATHER_MS = 250;

/** One key of a loader call. The call fills in the fields that aren't read-only. */
export interface Load {
  readonly key: string;
  readonly token: number;
  readonly stale: SharedValue;
  /** Includes what the loader has chosen with `setOptions`. */
  policy: Policy;
  isSkipped: boolean;
  /** Set if a batch's loader has chosen invalid options for this key. */
  failure: { readonly error: unknown } | null;
}

/** Where one call for one key gets its value. */
export interface Source {
  /** The longest time between `load` and the start of the loader. */
  readonly delayMs: number;
  /** Returns the loader's value, or undefined if it found none. */
  load(load: Load): Promise<unknown>;
  /** The key waits for another caller's loader. */
  onWaiting?(): void;
  /** The call, and any load that it started, have ended. */
  onEnded?(): void;
}

/** The keys of one `getOrLoadMany`. */
export interface Batch {
  add(): Source;
  /** Whether a call of the batch's own loader has failed with this error. */
  hasThrown(error: unknown): boolean;
}

export class LoaderCalls {
  loads = 0;
  loadErrors = 0;
  readonly breaker: LoaderBreaker;

  constructor(
    private readonly deps: ClientDeps,
    private readonly store: EntryStore,
    settings: NamespaceSettings,
  ) {
    this.breaker = new LoaderBreaker(settings.loaderBreaker);
  }

  sourceOf(loader: Loader<unknown>): Source {
    return { delayMs: 0, load: (load) => this.callForOne(loader, load) };
  }

  batchOf(loader: ManyLoader<unknown>): Batch {
    return new LoadBatch(this.deps, (loads) => this.callForMany(loader, loads));
  }

  private async callForOne(loader: Loader<unknown>, load: Load): Promise<unknown> {
    const [value] = await this.call([load], async (signal) => [
      await loader({
        key: load.key,
        signal,
        token: load.token,
        stale: await load.stale.take(),
        setOptions: (options) => choose(load, options),
        skip: () => void (load.isSkipped = true),
      }),
    ]);
    return value;
  }

  private callForMany(loader: ManyLoader<unknown>, loads: readonly Load[]): Promise<Promise<unknown>[]> {
    const byKey = new Map<string, Load[]>();
    for (const load of loads) byKey.set(load.key, [...(byKey.get(load.key) ?? []), load]);
    const loadsOf = (key: NamespaceKey): Load[] => byKey.get(readKey(key)) ?? [];
    return this.call(loads, async (signal) => {
      const found = await loader({
        keys: [...byKey.keys()],
        signal,
        setOptions: (key, options) => loadsOf(key).forEach((load) => chooseOrFail(load, options)),
        skip: (key) => loadsOf(key).forEach((load) => (load.isSkipped = true)),
      });
      if (Object.prototype.toString.call(found) !== '[object Map]')
        throw invalidArgument('loader', found, 'a result that is a Map from keys to values');
      const values = new Map([...found].map(([key, value]) => [readKey(key), value]));
      return loads.map(({ key }) => values.get(key));
    });
  }

  /**
   * `run` returns one value for each load. Each value is validated on its own, so the result has a promise for each
   * load. The call counts as failed if no load gets a result.
   */
  private async call(
    loads: readonly Load[],
    run: (signal: PlatformSignal) => Promise<unknown[]>,
  ): Promise<Promise<unknown>[]> {
    const { clock, waits, events, tracer } = this.deps;
    const { namespace, coder } = this.store;
    const { loadTimeoutMs } = (loads[0] as Load).policy;
    const startedMs = clock.monoMs();
    this.breaker.onCall(startedMs);
    const controller = new AbortController();
    const span = tracer?.begin('load') ?? null;
    const start = (): Promise<unknown[]> => runCallback(() => run(controller.signal));
    const late = (): Error =>
      new QuorateError('DEADLINE_EXCEEDED', `the loader did not finish within ${loadTimeoutMs} ms`, {
        waitedFor: 'loader',
      });
    let [endedCount, failedCount] = [0, 0];
    const end = ({ key }: Load, failure: Load['failure']): void => {
      const error = failure?.error;
      if (failure === null) this.breaker.onSuccess();
      else if (++failedCount === loads.length) {
        controller.abort(error);
        this.loadErrors++;
        this.breaker.onFailure(error, clock.monoMs());
      }
      if (++endedCount === loads.length) span?.end(failedCount === loads.length ? error : undefined);
      events.emit('load', { namespace, key, durationMs: clock.monoMs() - startedMs, error });
    };
    const accept = async (load: Load, value: unknown): Promise<unknown> => {
      try {
        if (load.failure !== null) throw load.failure.error;
        const valid = value === undefined ? undefined : await coder.validate(value);
        end(load, null);
        return valid;
      } catch (error) {
        end(load, { error });
        throw error;
      }
    };
    this.loads++;
    let values: unknown[];
    try {
      values = await waits.within(span === null ? start() : span.run(start), loadTimeoutMs, late);
    } catch (error) {
      for (const load of loads) end(load, { error });
      throw error;
    }
    const results = loads.map((load, i) => accept(load, values[i]));
    // Nobody waits for the results once the client is closed.
    for (const result of results) result.catch(() => undefined);
    return results;
  }
}

function choose(load: Load, options: LifetimeOptions): void {
  checkOptions(options, LIFETIME);
  // A TTL that is shorter than `refreshAhead` depends on the data here, so it isn't a mistake.
  load.policy = readPolicy({ ...load.policy, refreshAheadMs: 0 }, options);
}

/** Throwing would end the loader, and with it the loads of all other keys. */
function chooseOrFail(load: Load, options: LifetimeOptions): void {
  try {
    choose(load, options);
  } catch (error) {
    load.failure ??= { error };
  }
}

/**
 * Gathers the keys of one `getOrLoadMany` for its loader. The loader starts as soon as each key is cached, is ready to
 * load, or waits for another caller. It never waits for another caller's load, so overlapping batches can't deadlock.
 */
class LoadBatch implements Batch {
  /** The keys for which it isn't known yet whether they need the loader. */
  private readonly undecided = new Set<Source>();
  /** The number of keys that haven't ended, and are neither gathered nor being loaded. */
  private outsideCount = 0;
  private gathered: Load[] = [];
  private readonly errors = new Set<unknown>();
  private next: { readonly loaded: Promise<Promise<unknown>[]>; readonly start: () => void } | null = null;

  constructor(
    private readonly deps: ClientDeps,
    private readonly call: (loads: readonly Load[]) => Promise<Promise<unknown>[]>,
  ) {}

  add(): Source {
    const source: Source = {
      delayMs: GATHER_MS,
      load: (load) => {
        const { loaded } = (this.next ??= this.gather());
        const index = this.gathered.push(load) - 1;
        this.outsideCount--;
        this.decide(source);
        return loaded.then((values) => values[index]);
      },
      onWaiting: () => this.decide(source),
      onEnded: () => {
        this.outsideCount--;
        this.decide(source);
      },
    };
    this.undecided.add(source);
    this.outsideCount++;
    return source;
  }

  hasThrown(error: unknown): boolean {
    return this.errors.has(error);
  }

  private decide(source: Source): void {
    const wasLast = this.undecided.delete(source) && this.undecided.size === 0;
    if (wasLast || this.outsideCount === 0) this.next?.start();
  }

  private gather(): NonNullable<LoadBatch['next']> {
    const { waits } = this.deps;
    let cancel: CancelTimer = () => undefined;
    let start = (): void => undefined;
    const loaded = new Promise<Promise<unknown>[]>((resolve) => {
      start = () => {
        const loads = this.gathered;
        [this.gathered, this.next] = [[], null];
        cancel();
        resolve(this.call(loads).finally(() => (this.outsideCount += loads.length)));
      };
    });
    loaded.catch((error: unknown) => this.errors.add(error));
    cancel = waits.after(this.undecided.size > 0 ? GATHER_MS : REGATHER_MS, start);
    return { loaded: waits.race(loaded, null), start };
  }
}

/** A circuit breaker around a namespace's loaders, which gives a failing database time to recover. */
class LoaderBreaker {
  private failures = 0;
  private lastError: unknown;
  private pausedUntil: MonoMs = -Infinity;

  constructor(private readonly options: NamespaceSettings['loaderBreaker']) {}

  /** Throws UNAVAILABLE while the breaker is open. */
  check(nowMs: MonoMs): void {
    if (nowMs >= this.pausedUntil) return;
    const message = `the loader was not called because the last ${this.failures} loads failed: ${messageOf(this.lastError)}`;
    const details = { breaker: 'loader', retryAfterMs: Math.ceil(this.pausedUntil - nowMs) };
    throw new QuorateError('UNAVAILABLE', message, details, { cause: this.lastError });
  }

  /**
   * Call this before each loader. An open breaker pauses all loads. Once the pause is over, one loader runs as a trial,
   * and a new pause holds back the others. The new pause ends early if the trial succeeds.
   */
  onCall(nowMs: MonoMs): void {
    this.check(nowMs);
    this.pauseIfFailing(nowMs);
  }

  onSuccess(): void {
    this.failures = 0;
    this.pausedUntil = -Infinity;
  }

  onFailure(error: unknown, nowMs: MonoMs): void {
    this.failures++;
    this.lastError = error;
    this.pauseIfFailing(nowMs);
  }

  private pauseIfFailing(nowMs: MonoMs): void {
    const { options } = this;
    if (options !== null && this.failures >= options.failures) this.pausedUntil = nowMs + options.pauseMs;
  }
}
