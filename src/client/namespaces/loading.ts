/**
 * `getOrLoad`: reads a key, and gets its value loaded where that is needed (docs/decisions/0049-namespaces.md).
 *
 * A process has one flight for a key at a time. It takes the key's lease and calls the loader, or waits for the process that has the
 * lease. Other callers wait for the flight.
 *
 * A caller never gets a value that was invalidated before its call. So it takes a flight's value only if the read or the loader that
 * brought it began after the call. Otherwise it reads the key again, which nearly always finds what the flight has stored.
 */
import { QuorateError } from '../../base/index.js';
import { isFull, isUnavailable } from '../calls/shard-breakers.js';
import type { ClientDeps } from '../client-deps.js';
import { Polling } from '../coordination/polling.js';
import { clusterWasReplaced } from '../dispatch/failures.js';
import type { Draft, EntryStore, Lookup } from './entry-store.js';
import { takeLoadLease, type LoadLease } from './load-lease.js';
import { LoaderBreaker } from './loader-breaker.js';
import type { NamespaceSettings, Policy } from './namespace-options.js';
import type { Loader } from './namespace.js';
import type { StoredTag } from './stored-entry.js';
import { takeGenerations } from './tags.js';

/** A lease lasts this much longer than its loader may take, for the calls before and after it. */
const LEASE_MARGIN_MS = 2000;

export interface Obtained {
  readonly value: unknown;
  readonly outcome: 'hit' | 'stale' | 'miss';
}

interface Request {
  readonly key: string;
  readonly loader: Loader<unknown>;
  readonly policy: Policy;
  /** Begins at `LEASE_MARGIN_MS`, and doubles whenever it was used up before the loader could begin. */
  leaseMarginMs: number;
}

/** The end of a flight: a value, and the moment at which its read or its loader began. Null if it had no lease to load under. */
type FlightResult = { readonly value: unknown; readonly beganAt: number } | null;

export class Loading {
  loads = 0;
  loadErrors = 0;
  /** Calls whose first read is not sent yet. Further calls for the key share all that follows. */
  private readonly unsent = new Map<string, Promise<Obtained>>();
  private readonly flights = new Map<string, Promise<FlightResult>>();
  /** Counts moments, to tell which of two things began first. */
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
    let obtained = this.unsent.get(key);
    if (obtained === undefined) {
      obtained = Promise.resolve().then(() => {
        this.unsent.delete(key);
        return this.readOrLoad({ key, loader, policy, leaseMarginMs: LEASE_MARGIN_MS });
      });
      this.unsent.set(key, obtained);
    }
    return obtained;
  }

  private async readOrLoad(request: Request): Promise<Obtained> {
    const { key, policy } = request;
    const calledAt = ++this.moments;
    for (;;) {
      let seen: Lookup;
      try {
        seen = await this.store.read(key, policy.call);
      } catch (error) {
        return this.withoutCluster(request, calledAt, error);
      }
      const { state, value, freshMs } = seen;
      const isUsable =
        state === 'fresh' || state === 'soft' || (state === 'stale' && -freshMs < policy.revalidateMs);
      if (isUsable) {
        // Nobody waits for this flight. The event `load` tells if its loader fails.
        const isDue = state !== 'fresh' || freshMs <= policy.refreshAheadMs;
        if (isDue) this.joinFlight(key, () => this.refresh(request, seen)).catch(() => undefined);
        return { value, outcome: state === 'fresh' ? 'hit' : 'stale' };
      }
      try {
        const result = await this.joinFlight(key, () => this.loadOrWait(request, seen));
        if (result !== null && result.beganAt > calledAt) return { value: result.value, outcome: 'miss' };
      } catch (error) {
        if (state === 'stale' && -freshMs < policy.ifErrorMs) return { value, outcome: 'stale' };
        throw error;
      }
    }
  }

  /** Joins the key's flight, or begins this one. */
  private joinFlight(key: string, begin: () => Promise<FlightResult>): Promise<FlightResult> {
    let flight = this.flights.get(key);
    if (flight === undefined) {
      flight = begin().finally(() => this.flights.delete(key));
      this.flights.set(key, flight);
    }
    return flight;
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
    const { key, policy } = request;
    const waitMs = policy.waitMs || 2 * (policy.loadTimeoutMs + LEASE_MARGIN_MS);
    const polling = new Polling(this.deps, waitMs);
    for (;;) {
      if (seen.state !== 'loading') this.breaker.check(this.deps.clock.monoMs());
      let lease: LoadLease | null;
      try {
        lease = await this.takeLease(request, seen);
        if (lease === null) {
          if (!(await polling.next())) break;
          const beganAt = ++this.moments;
          seen = await this.store.read(key, policy.call);
          if (seen.state === 'fresh') return { value: seen.value, beganAt };
          continue;
        }
      } catch (error) {
        if (!isFull(error) && !this.maySkipCluster(policy, error)) throw error;
        return this.loadOnly(request, seen.value, error);
      }
      return this.loadAndStore(request, seen, lease);
    }
    throw new QuorateError('DEADLINE_EXCEEDED', `another process has been loading the key for ${waitMs} ms`, {
      waitedFor: 'loader',
    });
  }

  /** The first read has failed. */
  private async withoutCluster(request: Request, calledAt: number, error: unknown): Promise<Obtained> {
    const { key, policy } = request;
    if (!this.maySkipCluster(policy, error)) throw error;
    const copy =
      policy.onUnavailable === 'stale' ? await this.store.readAnyCopy(key, policy.call) : undefined;
    if (copy !== undefined) return { value: copy.value, outcome: 'stale' };
    for (;;) {
      const result = await this.joinFlight(key, () => this.loadOnly(request, undefined, error));
      if (result !== null && result.beganAt > calledAt) return { value: result.value, outcome: 'miss' };
    }
  }

  private maySkipCluster({ onUnavailable }: Policy, error: unknown): boolean {
    return onUnavailable !== 'throw' && isUnavailable(error) && !this.deps.waits.isClosed;
  }

  private takeLease({ key, policy, leaseMarginMs }: Request, seen: Lookup): Promise<LoadLease | null> {
    return takeLoadLease(this.deps, this.store, key, seen, policy.loadTimeoutMs + leaseMarginMs, policy.call);
  }

  /** `reason` is why the cluster can't take the value. */
  private async loadOnly(request: Request, stale: unknown, reason: unknown): Promise<FlightResult> {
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
      // Before the loader: an invalidation while it runs then counts for its value.
      let tags: StoredTag[];
      try {
        const neededMs =
          Math.max(lifetime.freshMs + lifetime.staleMs, policy.negativeTtlMs) + policy.loadTimeoutMs;
        tags = await takeGenerations(deps, store.fullKey(key), policy.tags, neededMs, policy.call);
      } catch (error) {
        if (!isFull(error) && !this.maySkipCluster(policy, error)) throw error;
        return await this.loadOnly(request, seen.value, error);
      }
      // After slow calls the lease could end while the loader runs, and another process would load, too.
      if (deps.clock.monoMs() - lease.askedAt > request.leaseMarginMs) {
        request.leaseMarginMs *= 2;
        return null;
      }
      const result = await this.callLoader(request, lease.token, seen.value);
      const { value } = result;
      const isNegative = (value === undefined || value === null) && policy.negativeTtlMs > 0;
      const coded = value === undefined ? null : store.coder.encode(value);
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
      // Not awaited. The next call for the key comes behind it, or waits a moment.
      if (!isStored) void lease.release();
    }
  }

  private async callLoader(
    { key, loader, policy }: Request,
    token: number,
    stale: unknown,
  ): Promise<NonNullable<FlightResult>> {
    const { clock, waits, events, tracer } = this.deps;
    const { namespace, coder } = this.store;
    const startedMs = clock.monoMs();
    this.breaker.onCall(startedMs);
    const beganAt = ++this.moments;
    const controller = new AbortController();
    const span = tracer?.begin('load') ?? null;
    const load = async (): Promise<unknown> => loader({ key, signal: controller.signal, token, stale });
    const late = (): Error =>
      new QuorateError('DEADLINE_EXCEEDED', `the loader did not finish within ${policy.loadTimeoutMs} ms`, {
        waitedFor: 'loader',
      });
    const end = (error: unknown): void => {
      span?.end(error);
      events.emit('load', { namespace, key, durationMs: clock.monoMs() - startedMs, error });
    };
    this.loads++;
    try {
      const loaded = await waits.within(span === null ? load() : span.run(load), policy.loadTimeoutMs, late);
      const value = loaded === undefined ? undefined : await coder.validate(loaded);
      this.breaker.onSuccess();
      end(undefined);
      return { value, beganAt };
    } catch (error) {
      controller.abort(error);
      this.loadErrors++;
      this.breaker.onFailure(error, clock.monoMs());
      end(error);
      throw error;
    }
  }
}
