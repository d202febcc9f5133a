/**
 * `getOrLoad`: reads a key, and loads its value if necessary (docs/decisions/0049-namespaces.md).
 *
 * A process runs at most one load per key at a time, called a flight. The flight either takes the key's lease and calls
 * the loader, or waits for the process that holds the lease. Other callers wait for the flight.
 *
 * A caller never gets a value that was invalidated before its call. So it accepts a flight's value only if the read or
 * loader that produced the value started after the call. Otherwise it reads the key again, which almost always finds
 * what the flight stored.
 *
 * The process may write a key while a `getOrLoad` for that key is running. The `getOrLoad` then counts as happening
 * before the write, because its first read is sent before the write. Once the write has started, the `getOrLoad`
 * doesn't read the key again, because that read would see the write. It doesn't take a lease either, because storing a
 * loaded value would undo the write. If the `getOrLoad` still needs a value, it calls its loader without storing the
 * result.
 */
import { QuorateError, type MonoMs, type Slot } from '../../base/index.js';
import type { Comparison } from '../../codec/cache/index.js';
import { Polling } from '../calls/multi-step.js';
import { isFull, isUnavailable } from '../calls/shard-breakers.js';
import type { ClientDeps } from '../client-deps.js';
import { messageOf } from '../client-events.js';
import type { CallOptions } from '../client-options.js';
import { clusterWasReplaced } from '../connections/operation.js';
import { encodeKey, hashTagOf } from '../keys-and-values.js';
import { compareAndDeleteCall, compareAndSetCall, transactionCall } from '../keys/operations.js';
import type { Draft, EntryStore, Lookup } from './entry-store.js';
import type { NamespaceSettings, Policy } from './namespace-options.js';
import type { Loader } from './namespace.js';
import { takeGenerations } from '../keys/tags.js';
import {
  encodeEntry,
  LOADING,
  NO_VALUE,
  type CodedValue,
  type SharedValue,
  type StoredTag,
} from './value-coder.js';

const LEASE_PREFIX = 'quorate:lease:';
/** A lease lasts this much longer than the loader's timeout, to cover the requests before and after the loader. */
const LEASE_MARGIN_MS = 2000;

export interface Obtained {
  readonly value: unknown;
  readonly outcome: 'hit' | 'stale' | 'miss';
}

interface Request {
  readonly key: string;
  readonly loader: Loader<unknown>;
  readonly policy: Policy;
  readonly callers: Callers;
  /**
   * How much longer than the loader's timeout the lease lasts. It starts at `LEASE_MARGIN_MS`, and doubles whenever the
   * requests before the loader take longer than that.
   */
  leaseMarginMs: number;
  hasCalledLoader: boolean;
}

/**
 * A flight's value, and the logical time at which its read or loader started. Null if the flight didn't get a lease.
 */
type FlightResult = { readonly value: SharedValue; readonly beganAt: number } | null;

interface Flight {
  readonly owner: Request;
  readonly result: Promise<FlightResult>;
}

/**
 * Consecutive `getOrLoad` calls for one key, with no write from this process between them. Only such calls share reads
 * and flights.
 */
interface Callers {
  /** The number of unfinished calls and flights. */
  count: number;
  /** This process started a write to the key after these calls began. */
  isOvertaken: boolean;
  /** The callers' first read of the key, which more calls can share until it is sent. */
  unsent: { readonly deadline: unknown; readonly seen: Promise<Lookup> } | null;
  flight: Flight | null;
}

export class Loading {
  loads = 0;
  loadErrors = 0;
  private readonly callers = new Map<string, Callers>();
  /** A logical clock, for determining which of two things started first. */
  private moments = 0;
  private readonly breaker: LoaderBreaker;

  constructor(
    private readonly deps: ClientDeps,
    private readonly store: EntryStore,
    settings: NamespaceSettings,
  ) {
    this.breaker = new LoaderBreaker(settings.loaderBreaker);
  }

  obtain(key: string, loader: Loader<unknown>, policy: Policy): Promise<Obtained> {
    const callers = this.callers.get(key) ?? { count: 0, isOvertaken: false, unsent: null, flight: null };
    this.callers.set(key, callers);
    const request = { key, loader, policy, callers, leaseMarginMs: LEASE_MARGIN_MS, hasCalledLoader: false };
    callers.count++;
    return this.readOrLoad(request).finally(() => this.leave(request));
  }

  /** The application has started a write to the key. */
  onWrite(key: string): void {
    if (this.callers.size === 0) return; // skip the lookup, which would hash the key
    const callers = this.callers.get(key);
    if (callers === undefined) return;
    callers.isOvertaken = true;
    this.callers.delete(key);
  }

  private leave({ key, callers }: Request): void {
    if (--callers.count === 0 && !callers.isOvertaken) this.callers.delete(key);
  }

  /**
   * Makes a call's first read. All calls made before the next microtask can share one read. That read isn't sent until
   * the end of the event loop's turn, so it still starts after each of those calls.
   */
  private readFirst({ key, policy: { call }, callers }: Request): Promise<Lookup> {
    if (callers.unsent === null || callers.unsent.deadline !== call.deadline) {
      callers.unsent = { deadline: call.deadline, seen: this.store.read(key, call) };
      void Promise.resolve().then(() => (callers.unsent = null));
    }
    return callers.unsent.seen;
  }

  private async readOrLoad(request: Request): Promise<Obtained> {
    const { key, policy, callers } = request;
    const calledAt = ++this.moments;
    for (let read = this.readFirst(request); ;) {
      let seen: Lookup;
      try {
        seen = await read;
      } catch (error) {
        return this.withoutCluster(request, calledAt, error);
      }
      const { state, value, freshMs } = seen;
      const isUsable =
        state === 'fresh' || state === 'soft' || (state === 'stale' && -freshMs < policy.revalidateMs);
      if (isUsable) {
        const isDue = (state !== 'fresh' || freshMs <= policy.refreshAheadMs) && !callers.isOvertaken;
        const refresh = isDue ? this.flightOf(request, () => this.refresh(request, seen)).result : null;
        if (policy.waitsForRefresh) await refresh;
        // If a background load fails, the `load` event reports it.
        else refresh?.catch(() => undefined);
        return { value: await value.take(), outcome: state === 'fresh' ? 'hit' : 'stale' };
      }
      try {
        const result = await this.joinFlight(request, () => this.loadOrWait(request, seen));
        if (result !== null && result.beganAt > calledAt)
          return { value: await result.value.take(), outcome: 'miss' };
      } catch (error) {
        if (state === 'stale' && -freshMs < policy.ifErrorMs)
          return { value: await value.take(), outcome: 'stale' };
        throw error;
      }
      if (!callers.isOvertaken) read = this.store.read(key, policy.call);
    }
  }

  /** Returns the key's current flight, or starts one. */
  private flightOf(request: Request, begin: () => Promise<FlightResult>): Flight {
    const { callers } = request;
    if (callers.flight !== null) return callers.flight;
    callers.count++;
    const result = begin().finally(() => {
      callers.flight = null;
      this.leave(request);
    });
    return (callers.flight = { owner: request, result });
  }

  /**
   * Waits for the key's flight, or starts one. Callers share a loader's outcome, but each has its own `wait`,
   * `deadline` and `onUnavailable`.
   */
  private async joinFlight(request: Request, begin: () => Promise<FlightResult>): Promise<FlightResult> {
    const { owner, result } = this.flightOf(request, begin);
    const [own, other] = [request.policy, owner.policy];
    const waitMs = waitMsOf(own);
    if (waitMs < waitMsOf(other)) {
      const late = waitedTooLong(waitMs);
      const error = await this.deps.waits.within(result, waitMs, () => late).catch((error: unknown) => error);
      if (error === late && !owner.hasCalledLoader) throw late;
    }
    try {
      return await result;
    } catch (error) {
      const mayGetFurther =
        waitMs > waitMsOf(other) ||
        own.call.deadline !== other.call.deadline ||
        own.onUnavailable !== other.onUnavailable;
      if (mayGetFurther && !owner.hasCalledLoader) return null;
      throw error;
    }
  }

  private async refresh(request: Request, seen: Lookup): Promise<FlightResult> {
    this.breaker.check(this.deps.clock.monoMs());
    const lease = await this.takeLease(request, seen).catch((error: unknown) => {
      this.deps.events.emit('notStored', { namespace: this.store.namespace, key: request.key, error });
      return null;
    });
    return lease && this.loadAndStore(request, seen, lease);
  }

  private async loadOrWait(request: Request, seen: Lookup): Promise<FlightResult> {
    const { key, policy, callers } = request;
    const waitMs = waitMsOf(policy);
    const polling = new Polling(this.deps, waitMs);
    for (;;) {
      if (callers.isOvertaken) return this.callLoader(request, 0, seen.value);
      if (seen.state !== 'loading') this.breaker.check(this.deps.clock.monoMs());
      let lease: LoadLease | null;
      try {
        lease = await this.takeLease(request, seen);
        if (lease === null) {
          if (!(await polling.next())) break;
          if (callers.isOvertaken) continue;
          const beganAt = ++this.moments;
          seen = await this.store.read(key, policy.call);
          if (seen.state === 'fresh') return { value: seen.value, beganAt };
          continue;
        }
      } catch (error) {
        if (!cannotStore(error) && !this.maySkipCluster(policy, error)) throw error;
        return this.loadOnly(request, seen.value, error);
      }
      return this.loadAndStore(request, seen, lease);
    }
    throw waitedTooLong(waitMs);
  }

  /**
   * Handles a failed read of the key. Depending on `onUnavailable`, it returns an old copy, calls the loader, or
   * throws.
   */
  private async withoutCluster(request: Request, calledAt: number, error: unknown): Promise<Obtained> {
    const { key, policy } = request;
    if (!this.maySkipCluster(policy, error)) throw error;
    const copy =
      policy.onUnavailable === 'stale' ? await this.store.readAnyCopy(key, policy.call) : undefined;
    if (copy !== undefined) return { value: copy.value, outcome: 'stale' };
    for (;;) {
      const result = await this.joinFlight(request, () => this.loadOnly(request, NO_VALUE, error));
      if (result !== null && result.beganAt > calledAt)
        return { value: await result.value.take(), outcome: 'miss' };
    }
  }

  private maySkipCluster({ onUnavailable }: Policy, error: unknown): boolean {
    const isReadOnly = QuorateError.is(error) && error.code === 'READ_ONLY';
    return onUnavailable !== 'throw' && (isUnavailable(error) || isReadOnly) && !this.deps.waits.isClosed;
  }

  private takeLease({ key, policy, leaseMarginMs }: Request, seen: Lookup): Promise<LoadLease | null> {
    return takeLoadLease(this.deps, this.store, key, seen, policy.loadTimeoutMs + leaseMarginMs, policy.call);
  }

  /** Loads without storing. `reason` is why the cluster can't store the value. */
  private async loadOnly(request: Request, stale: SharedValue, reason: unknown): Promise<FlightResult> {
    const result = await this.callLoader(request, 0, stale);
    this.deps.events.emit('notStored', { namespace: this.store.namespace, key: request.key, error: reason });
    return result;
  }

  private async loadAndStore(request: Request, seen: Lookup, lease: LoadLease): Promise<FlightResult> {
    const { deps, store } = this;
    const { key, policy } = request;
    const lifetime = store.lifetimeOf(policy);
    let isStored = false;
    try {
      // Read the tags' generations (see keys/tags.ts) before the loader runs, so that an invalidation during the load
      // also applies to the loaded value.
      let tags: StoredTag[];
      try {
        const neededMs =
          Math.max(lifetime.freshMs + lifetime.staleMs, policy.negativeTtlMs) + policy.loadTimeoutMs;
        tags = await takeGenerations(deps, policy.tags, neededMs, policy.call, true);
      } catch (error) {
        if (!cannotStore(error) && !this.maySkipCluster(policy, error)) throw error;
        return await this.loadOnly(request, seen.value, error);
      }
      // If the requests so far were slow, the lease could expire while the loader runs, and another process would start
      // loading too. Start over with a longer lease.
      if (deps.clock.monoMs() - lease.askedAt > request.leaseMarginMs) {
        request.leaseMarginMs *= 2;
        return null;
      }
      const result = await this.callLoader(request, lease.token, seen.value);
      const { coded, isNothing } = result;
      const isNegative = isNothing && policy.negativeTtlMs > 0;
      const draft: Draft = {
        coded,
        tags,
        ...(isNegative ? { freshMs: policy.negativeTtlMs, staleMs: 0 } : lifetime),
      };
      try {
        if (deps.dispatcher.routes.clusterId !== lease.clusterId) throw clusterWasReplaced();
        if (coded !== null || isNegative)
          isStored = await store.commit(key, draft, lease.comparisons, lease.ownKey, policy.call);
        else if (lease.ownKey !== null) await store.discard(key, seen.version, policy.call);
      } catch (error) {
        deps.events.emit('notStored', { namespace: store.namespace, key, error });
      }
      return result;
    } finally {
      // The release isn't awaited. The next call for the key either runs after the release, or finds the lease and
      // waits briefly.
      if (!isStored) void lease.release();
    }
  }

  /**
   * Calls the loader. In the result, `coded` is null if the loader returned undefined, and `isNothing` is true if it
   * returned undefined or null.
   */
  private async callLoader(
    request: Request,
    token: number,
    stale: SharedValue,
  ): Promise<NonNullable<FlightResult> & { readonly coded: CodedValue | null; readonly isNothing: boolean }> {
    const { key, loader, policy } = request;
    const { clock, waits, events, tracer } = this.deps;
    const { namespace, coder } = this.store;
    const startedMs = clock.monoMs();
    this.breaker.onCall(startedMs);
    request.hasCalledLoader = true;
    const beganAt = ++this.moments;
    const controller = new AbortController();
    const span = tracer?.begin('load') ?? null;
    const load = async (): Promise<unknown> =>
      loader({ key, signal: controller.signal, token, stale: await stale.take() });
    const late = (): Error =>
      new QuorateError('DEADLINE_EXCEEDED', `the loader did not finish within ${policy.loadTimeoutMs} ms`, {
        waitedFor: 'loader',
      });
    const end = (error: unknown): void => {
      span?.end(error);
      events.emit('load', { namespace, key, durationMs: clock.monoMs() - startedMs, error });
    };
    this.loads++;
    let value: unknown;
    try {
      const loaded = await waits.within(span === null ? load() : span.run(load), policy.loadTimeoutMs, late);
      value = loaded === undefined ? undefined : await coder.validate(loaded);
      this.breaker.onSuccess();
      end(undefined);
    } catch (error) {
      controller.abort(error);
      this.loadErrors++;
      this.breaker.onFailure(error, clock.monoMs());
      end(error);
      throw error;
    }
    const coded = value === undefined ? null : coder.encode(value);
    const shared = coded === null ? NO_VALUE : coder.share(value, coded);
    return { value: shared, beganAt, coded, isNothing: value === undefined || value === null };
  }
}

/** Whether the shard is too full or too slow for a write. The client's own limit on pending calls doesn't count. */
function cannotStore(error: unknown): boolean {
  if (!QuorateError.is(error)) return false;
  const { lastReason = error.code, pendingCount } = error.details;
  if (isFull(error) || error.code === 'NOT_APPLIED') return true;
  return lastReason === 'OVERLOADED' && pendingCount === undefined;
}

function waitMsOf({ waitMs, loadTimeoutMs }: Policy): number {
  return waitMs || 2 * (loadTimeoutMs + LEASE_MARGIN_MS);
}

function waitedTooLong(waitMs: number): QuorateError {
  return new QuorateError('DEADLINE_EXCEEDED', `another process has been loading the key for ${waitMs} ms`, {
    waitedFor: 'loader',
  });
}

/**
 * The exclusive, cluster-wide right to load one key (docs/decisions/0049-namespaces.md).
 *
 * If the key is missing, the lease is a placeholder value stored under that key. If the key has an old value that must
 * stay readable, the lease is a separate key, named after that value's version. Either way, the loaded value is stored
 * only if the key hasn't changed since the lease was taken. So any write or delete, from any client, revokes the lease.
 */
interface LoadLease {
  readonly token: number;
  /** When the lease was requested. It lasts for at least its TTL from this time. */
  readonly askedAt: MonoMs;
  /** The cluster that granted the lease. Versions can't be compared across clusters. */
  readonly clusterId: string;
  /** The conditions for storing the loaded value. */
  readonly comparisons: readonly Comparison[];
  /** The lease's separate key, or null if the lease is stored under the key that is being loaded. */
  readonly ownKey: Uint8Array | null;
  /**
   * Releases the lease, so that other processes can load immediately. It never rejects, because the lease expires
   * anyway.
   */
  release(): Promise<void>;
}

/**
 * Returns the name of a lease's separate key. That key is in the same slot as its entry, so a shard split can't
 * separate them.
 */
export function leaseKeyOf(prefix: string, version: number, slot: Slot): string {
  return LEASE_PREFIX + prefix.replace(/[%{}]/g, encodeURIComponent) + version + hashTagOf(slot);
}

/** Returns null if another loader has the lease, or the key has changed since `seen`. */
async function takeLoadLease(
  deps: ClientDeps,
  store: EntryStore,
  key: string,
  seen: Lookup,
  ttlMs: number,
  options: CallOptions,
): Promise<LoadLease | null> {
  if (seen.state === 'loading') return null;
  const { runner } = deps;
  const entry = { key: store.fullKey(key), version: seen.version };
  const isBeside = seen.state !== 'missing';
  const { routes } = deps.dispatcher;
  const { clusterId, placements } = routes;
  const slot = placements.slotOf(0, entry.key);
  const leaseKey = isBeside ? encodeKey(leaseKeyOf(store.prefix, seen.version, slot)) : entry.key;
  const askedAt = deps.clock.monoMs();
  const taken = runner.run('lease', options, () => {
    const write = compareAndSetCall(leaseKey, isBeside ? 0 : seen.version, encodeEntry(LOADING), {
      ttl: ttlMs,
    });
    return transactionCall([entry], [write]).asOptional();
  });
  const { results } = await taken.catch((error: unknown) => {
    // A new placement rule, which keeps a prefix's keys in one shard, has moved the entry away from the lease's shard.
    const isApart = QuorateError.is(error) && error.code === 'INVALID_ARGUMENT';
    if (isApart && routes.placements.slotOf(0, entry.key) !== slot) return { results: null };
    throw error;
  });
  if (results === null || !results[0].applied) return null;
  const lease = { key: leaseKey, version: results[0].version };
  return {
    token: lease.version,
    askedAt,
    clusterId,
    comparisons: isBeside ? [entry, lease] : [lease],
    ownKey: isBeside ? leaseKey : null,
    async release() {
      if (routes.clusterId !== clusterId) return;
      await runner
        .run('release', options, () => compareAndDeleteCall(leaseKey, lease.version))
        .catch(() => undefined);
    },
  };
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
