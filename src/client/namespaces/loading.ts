/**
 * `getOrLoad`: reads a key, and loads its value if necessary (docs/design/clients.md#namespaces).
 *
 * A process runs at most one load per key at a time, called a flight. The flight either takes the key's lease and calls
 * the loader, or waits for the process that holds the lease. Other callers wait for the flight.
 *
 * A caller never gets a value that was invalidated before its call. So it accepts a flight's value only if the read or
 * loader that produced the value started after the call. Otherwise it reads the key again, which almost always finds
 * what the flight stored. A load that stores nothing leaves an outcome for the other processes instead, and the same
 * rule applies to a miss that arrives that way (docs/design/clients.md#leases-and-outcomes).
 *
 * The process may write a key while a `getOrLoad` for that key is running. The `getOrLoad` then counts as happening
 * before the write, because its first read is sent before the write. Once the write has started, the `getOrLoad`
 * doesn't read the key again, because that read would see the write. It doesn't take a lease either, because storing a
 * loaded value would undo the write. If the `getOrLoad` still needs a value, it calls its loader without storing the
 * result.
 */
import { QuorateError } from '../../foundation/base/index.js';
import { Polling } from '../calls/multi-step.js';
import { isFull, isUnavailable } from '../calls/shard-breakers.js';
import type { ClientDeps } from '../client-deps.js';
import { messageOf } from '../client-events.js';
import { clusterWasReplaced } from '../connections/operation.js';
import { isTooLateFor, takeGenerations, takeMarkers, type TakenMarkers } from '../keys/tags.js';
import type { EntryStore } from './entry-store.js';
import type { Lookup } from './lookup.js';
import {
  comparisonsOf,
  LoadLeases,
  NO_OUTCOME,
  type Ending,
  type LoadLease,
  type Outcome,
} from './load-leases.js';
import type { Load, LoaderCalls, Source } from './loader-calls.js';
import { hasTags, naming, withKeptTags } from './named-tags.js';
import { TAGS_MAX, type Policy } from './namespace-options.js';
import type { ReadCounter } from './read-counter.js';
import type { RefreshAhead } from './refresh-ahead.js';
import { NO_VALUE, type CodedValue, type SharedValue, type StoredTag } from './value-coder.js';

/** A lease lasts this much longer than the loader's timeout, to cover the requests before and after the loader. */
const LEASE_MARGIN_MS = 2000;
/**
 * After this many leases have ended without a value or an outcome for a flight, it loads without a lease. Their holder
 * probably has another `version`, and takes each next lease before a waiter can. A single one may just have crashed.
 */
const FRUITLESS_LEASES_MAX = 2;
const SIGHTINGS_MAX = 8;
const KNOWN_TAGS_MAX = 4096;
const NOTHING: Ending = { kind: 'nothing', message: '' };
const SKIPPED: Ending = { kind: 'skipped', message: '' };

export interface Obtained {
  readonly value: unknown;
  readonly outcome: 'hit' | 'stale' | 'miss';
}

interface Request {
  readonly key: string;
  readonly source: Source;
  readonly policy: Policy;
  readonly callers: Callers;
  /**
   * How much longer than the loader's timeout the lease lasts. It starts at `LEASE_MARGIN_MS`, and doubles whenever the
   * requests before the loader take longer than that.
   */
  leaseMarginMs: number;
  /** The request has called its loader, or has learned that another process's loader failed. */
  hasOutcome: boolean;
  /** The number of unfinished calls and flights that use `source`. */
  useCount: number;
}

/**
 * A flight's value, and the logical time at which its read or loader started. Null if the flight didn't get a lease.
 */
type FlightResult = {
  readonly value: SharedValue;
  readonly beganAt: number;
  /** Set if the value comes from a read instead of a loader. */
  readonly storedTags?: readonly StoredTag[];
} | null;

/** What a loader returned. `coded` is null for undefined, and `isNothing` is true for undefined and null. */
interface Loaded extends NonNullable<FlightResult>, Readonly<Pick<Load, 'policy' | 'isSkipped'>> {
  readonly coded: CodedValue | null;
  readonly isNothing: boolean;
}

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
  /**
   * The tokens of the latest leases that these calls have seen, each with the logical time at which the last request
   * that saw it started. A lease with a higher token was taken after that time.
   */
  sightings: Map<number, number> | null;
}

export class Loading {
  private readonly callers = new Map<string, Callers>();
  /** A logical clock, for determining which of two things started first. */
  private moments = 0;
  private readonly leases: LoadLeases;
  /** The generations of the tags that loaders have chosen, and the logical time since which each has been known. */
  private readonly knownTags = new Map<
    string,
    { readonly generation: StoredTag['generation']; readonly since: number }
  >();

  constructor(
    private readonly deps: ClientDeps,
    private readonly store: EntryStore,
    private readonly loaders: LoaderCalls,
    private readonly refreshAhead: RefreshAhead,
  ) {
    this.leases = new LoadLeases(deps, store);
  }

  /** `onFallback` gets the old value that `staleIfError` allows, or null once a later read finds no such value. */
  obtain(
    key: string,
    source: Source,
    policy: Policy,
    onFallback?: (value: SharedValue | null) => void,
  ): Promise<Obtained> {
    const callers = this.callers.get(key) ?? {
      count: 0,
      isOvertaken: false,
      unsent: null,
      flight: null,
      sightings: null,
    };
    this.callers.set(key, callers);
    const request = {
      key,
      source,
      policy,
      callers,
      leaseMarginMs: LEASE_MARGIN_MS,
      hasOutcome: false,
      useCount: 1,
    };
    callers.count++;
    return this.readOrLoad(request, onFallback).finally(() => this.leave(request));
  }

  /** The application has started a write to the key. */
  onWrite(key: string): void {
    if (this.callers.size === 0) return; // skip the lookup, which would hash the key
    const callers = this.callers.get(key);
    if (callers === undefined) return;
    callers.isOvertaken = true;
    this.callers.delete(key);
  }

  private leave(request: Request): void {
    const { key, callers } = request;
    if (--request.useCount === 0) request.source.onEnded?.();
    if (--callers.count === 0 && !callers.isOvertaken) this.callers.delete(key);
  }

  /**
   * Makes a call's first read. All calls made before the next microtask can share one read. That read isn't sent until
   * the end of the event loop's turn, so it still starts after each of those calls.
   */
  private readFirst({ key, policy: { call, tags }, callers }: Request): Promise<Lookup> {
    if (callers.unsent === null || callers.unsent.deadline !== call.deadline) {
      callers.unsent = { deadline: call.deadline, seen: this.store.read(key, call, 'shared', tags) };
      void Promise.resolve().then(() => (callers.unsent = null));
    }
    return callers.unsent.seen;
  }

  private async readOrLoad(
    request: Request,
    onFallback?: (value: SharedValue | null) => void,
  ): Promise<Obtained> {
    const { key, policy, callers } = request;
    const calledAt = ++this.moments;
    let readAt = ++this.moments;
    // The first read decides between a hit and a miss. A later one only fetches what a load has stored.
    let hasMissed = false;
    for (let read = this.readFirst(request); ;) {
      let seen: Lookup;
      try {
        seen = naming(await read, policy.tags);
      } catch (error) {
        return this.withoutCluster(request, calledAt, error, hasMissed ? null : this.store.counter);
      }
      const { state, value, freshMs } = seen;
      if (state === 'loading') noteSighting(callers, seen.version, readAt);
      const isFallback = state === 'stale' && -freshMs < policy.ifErrorMs;
      onFallback?.(isFallback ? value : null);
      const isUsable =
        state === 'fresh' ||
        state === 'soft' ||
        (state === 'stale' && -freshMs < policy.revalidateMs) ||
        (isFallback && !policy.waitsForRefresh && (await this.isFailing(request, seen)));
      const isHit = isUsable && (state === 'fresh' || !policy.waitsForRefresh);
      if (!hasMissed) this.store.counter.count(key, isHit, seen, callers.flight !== null);
      if (isUsable) {
        const taken = await value.take();
        const isOld = state !== 'fresh' || this.refreshAhead.isDue(key, seen, isNothing(taken), policy);
        const isDue = isOld && !callers.isOvertaken;
        const refresh = isDue ? this.flightOf(request, () => this.refresh(request, seen)).result : null;
        if (policy.waitsForRefresh) await refresh;
        // If a background load fails, the `load` event reports it.
        else refresh?.catch(() => undefined);
        return { value: taken, outcome: state !== 'fresh' ? 'stale' : hasMissed ? 'miss' : 'hit' };
      }
      hasMissed = true;
      try {
        const result = await this.joinFlight(request, () => this.loadOrWait(request, seen));
        if (isFor(result, calledAt, policy)) return { value: await result.value.take(), outcome: 'miss' };
      } catch (error) {
        if (isFallback) return { value: await value.take(), outcome: 'stale' };
        throw error;
      }
      if (callers.isOvertaken) continue;
      readAt = ++this.moments;
      read = this.store.read(key, policy.call, 'shared', policy.tags);
    }
  }

  /** Whether the latest attempt to replace this value has failed, in any process. */
  private async isFailing({ key, policy }: Request, { version }: Lookup): Promise<boolean> {
    const { outcome } = await this.leases.readOutcome(key, policy.call).catch(() => NO_OUTCOME);
    return outcome?.kind === 'failed' && outcome.token > version;
  }

  /** Returns the key's current flight, or starts one. */
  private flightOf(request: Request, begin: () => Promise<FlightResult>): Flight {
    const { callers } = request;
    if (callers.flight !== null) {
      request.source.onWaiting?.();
      return callers.flight;
    }
    callers.count++;
    request.useCount++;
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
      if (error === late && !owner.hasOutcome) throw late;
    }
    try {
      return await result;
    } catch (error) {
      const mayGetFurther =
        waitMs > waitMsOf(other) ||
        own.call.deadline !== other.call.deadline ||
        own.onUnavailable !== other.onUnavailable;
      if (mayGetFurther && !owner.hasOutcome) return null;
      throw error;
    }
  }

  private async refresh(request: Request, seen: Lookup): Promise<FlightResult> {
    this.loaders.breaker.check(this.deps.clock.monoMs());
    const lease = await this.takeLease(request, seen).catch((error: unknown) => {
      this.onNotStored(request, error);
      return 0;
    });
    return typeof lease === 'number' ? null : this.loadAndStore(request, seen, lease);
  }

  private async loadOrWait(request: Request, seen: Lookup): Promise<FlightResult> {
    const { key, policy, callers } = request;
    const waitMs = waitMsOf(policy);
    const polling = new Polling(this.deps, waitMs);
    // The token of the first lease that this flight waits for. Older outcomes don't concern it.
    let awaited = Infinity;
    let latest = NO_OUTCOME;
    const tokens = new Set<number>();
    for (;;) {
      if (callers.isOvertaken) return this.callLoader(request, 0, seen.value);
      if (latest.outcome !== null && latest.outcome.token >= awaited)
        return this.adopt(request, seen, latest.outcome);
      if (seen.state !== 'loading') this.loaders.breaker.check(this.deps.clock.monoMs());
      let lease: LoadLease | number;
      try {
        const askedAt = ++this.moments;
        lease = await this.takeLease(request, seen, latest);
        if (typeof lease === 'number') {
          if (lease > 0) awaited = Math.min(awaited, lease);
          if (lease > 0 && seen.state !== 'loading') noteSighting(callers, lease, askedAt);
          if (lease > 0) tokens.add(lease);
          // Not awaited, because the `catch` below is for the cluster's errors.
          if (tokens.size > FRUITLESS_LEASES_MAX && latest !== NO_OUTCOME)
            return this.callLoader(request, 0, seen.value);
          request.source.onWaiting?.();
          if (!(await polling.next())) break;
          if (callers.isOvertaken) continue;
          const beganAt = ++this.moments;
          seen = naming(await this.store.read(key, policy.call, 'shared'), policy.tags);
          if (seen.state === 'fresh') return { value: seen.value, beganAt, storedTags: seen.tags };
          if (seen.state === 'loading') noteSighting(callers, seen.version, beganAt);
          const mayHaveEnded = awaited !== Infinity && seen.version !== awaited;
          if (mayHaveEnded) latest = await this.leases.readOutcome(key, policy.call);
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

  /** Ends a flight with the outcome of another process's load. */
  private async adopt(
    request: Request,
    seen: Lookup,
    { kind, token, message }: Outcome,
  ): Promise<FlightResult> {
    if (kind === 'skipped') return this.callLoader(request, 0, seen.value);
    if (kind === 'nothing') return { value: NO_VALUE, beganAt: takenAfter(request.callers, token) };
    request.hasOutcome = true;
    throw new QuorateError('UNAVAILABLE', `the loader failed in another process: ${message}`, {
      waitedFor: 'loader',
    });
  }

  /**
   * Handles a failed read of the key. Depending on `onUnavailable`, it returns an old copy, calls the loader, or
   * throws. `counter` is null if the call has been counted.
   */
  private async withoutCluster(
    request: Request,
    calledAt: number,
    error: unknown,
    counter: ReadCounter | null,
  ): Promise<Obtained> {
    const { key, policy } = request;
    counter?.onError(key, error);
    if (!this.maySkipCluster(policy, error)) throw error;
    const copy =
      policy.onUnavailable === 'stale'
        ? await this.store.readAnyCopy(key, policy.call, policy.tags)
        : undefined;
    counter?.count(key, copy !== undefined);
    if (copy !== undefined) return { value: copy.value, outcome: 'stale' };
    for (;;) {
      const result = await this.joinFlight(request, () => this.loadOnly(request, NO_VALUE, error));
      if (isFor(result, calledAt, policy)) return { value: await result.value.take(), outcome: 'miss' };
    }
  }

  private maySkipCluster({ onUnavailable }: Policy, error: unknown): boolean {
    const isReadOnly = QuorateError.is(error) && error.code === 'READ_ONLY';
    return onUnavailable !== 'throw' && (isUnavailable(error) || isReadOnly) && !this.deps.waits.isClosed;
  }

  private takeLease(request: Request, seen: Lookup, { unchanged } = NO_OUTCOME): Promise<LoadLease | number> {
    const { key, policy, source, leaseMarginMs } = request;
    const ttlMs = policy.loadTimeoutMs + source.delayMs + leaseMarginMs;
    return this.leases.take(key, seen, unchanged, ttlMs, policy.call);
  }

  private onNotStored({ key }: Request, error: unknown): void {
    this.deps.events.emit('notStored', { namespace: this.store.namespace, key, error });
  }

  /** Loads without storing. `reason` is why the cluster can't store the value. */
  private async loadOnly(request: Request, stale: SharedValue, reason: unknown): Promise<FlightResult> {
    const result = await this.callLoader(request, 0, stale);
    this.onNotStored(request, reason);
    return result;
  }

  private async loadAndStore(request: Request, seen: Lookup, lease: LoadLease): Promise<FlightResult> {
    const { deps, store, leases } = this;
    const { key, policy } = request;
    let isStored = false;
    let ending: Ending | null = null;
    try {
      // Read the tags' generations (see keys/tags.ts) before the loader runs, so that an invalidation during the load
      // also applies to the loaded value. For now their markers only have to outlast the lease, because the loader may
      // find nothing.
      let given: TakenMarkers;
      try {
        // The loader is likely to choose the old value's tags again. If they can't be read, it just runs twice.
        const likely = seen.tags.map(({ name }) => name).filter((name) => !policy.tags.includes(name));
        [given] = await Promise.all([
          takeMarkers(
            deps,
            policy.tags,
            { key: store.prefix + key, ttlMs: markerMsOf(policy) },
            lease.ttlMs,
            policy.call,
            true,
          ),
          this.learnTags(likely, lease.ttlMs, lease, request).catch(() => undefined),
        ]);
      } catch (error) {
        if (!cannotStore(error) && !this.maySkipCluster(policy, error)) throw error;
        ending = SKIPPED;
        return await this.loadOnly(request, seen.value, error);
      }
      // If the requests so far were slow, the lease could expire while the loader runs, and another process would start
      // loading too. Start over with a longer lease.
      if (deps.clock.monoMs() - lease.askedAt > request.leaseMarginMs) {
        request.leaseMarginMs *= 2;
        return null;
      }
      for (let isRepeated = false; ; isRepeated = true) {
        const loaded = await this.callLoader(request, lease.token, seen.value).catch((error: unknown) => {
          if (!isFromBreaker(error)) ending = { kind: 'failed', message: messageOf(error) };
          throw error;
        });
        const { coded } = loaded;
        const isNegative = loaded.isNothing && policy.negativeTtlMs > 0;
        ending = coded === null ? NOTHING : SKIPPED;
        if (loaded.isSkipped) {
          ending = SKIPPED;
          return loaded;
        }
        try {
          if (deps.dispatcher.routes.clusterId !== lease.clusterId) throw clusterWasReplaced();
          if (coded === null && !isNegative) {
            if (seen.state !== 'missing') await store.discard(key, seen.version, policy.call);
            return loaded;
          }
          const names = withKeptTags(loaded.policy.tags, seen);
          const isGiven = loaded.policy === policy && names.length === given.tags.length;
          const markers = isGiven ? given : await this.tagsOf(loaded, names, given.tags, lease, request);
          if (markers === null) {
            if (isRepeated)
              throw new QuorateError('UNAVAILABLE', "the loader's tags changed during both of its calls");
            // A new tag may have been invalidated during the load. Its generation is known now, so load again.
            const renewed = await leases.renew(lease, policy.call);
            ending = null;
            if (renewed === null) return loaded;
            lease = renewed;
            continue;
          }
          const lifetime = isNegative
            ? { freshMs: policy.negativeTtlMs, staleMs: 0 }
            : store.lifetimeOf(loaded.policy);
          await this.extendMarkers(markers, lifetime.freshMs + lifetime.staleMs, request);
          const ownKey = lease.beside && lease.key;
          const stored = await store.commit(
            key,
            seen,
            { coded, tags: markers.tags, ...lifetime },
            comparisonsOf(lease),
            ownKey,
            policy.call,
          );
          isStored = stored !== null;
          if (stored !== null) this.refreshAhead.onStored(key, stored, loaded.isNothing, policy);
          ending = null;
        } catch (error) {
          this.onNotStored(request, error);
        }
        return loaded;
      }
    } finally {
      // The release isn't awaited. The next call for the key either runs after the release, or finds the lease and
      // waits briefly.
      if (!isStored) void leases.release(key, lease, ending, policy.call);
    }
  }

  /**
   * Makes the markers outlive what is about to be stored. It keeps the generations from before the load. If the process then
   * crashes, or its write is rejected, the markers keep their longer TTL without a value.
   */
  private async extendMarkers(
    markers: TakenMarkers,
    lifetimeMs: number,
    { key, policy }: Request,
  ): Promise<void> {
    const ttlMs = lifetimeMs + LEASE_MARGIN_MS;
    if (markers.lastUntil >= this.deps.clock.monoMs() + ttlMs && !isTooLateFor(this.deps, markers)) return;
    const names = markers.tags.map(({ name }) => name);
    await takeGenerations(this.deps, names, { key: this.store.prefix + key, ttlMs }, policy.call, true);
  }

  /**
   * Returns the generations for a value that has other options or more tags than the call gave.
   * Returns null unless each generation was known before the loader started.
   */
  private async tagsOf(
    loaded: Loaded,
    names: readonly string[],
    given: readonly StoredTag[],
    lease: LoadLease,
    request: Request,
  ): Promise<TakenMarkers | null> {
    const { policy } = request;
    const markers = await this.learnTags(names, markerMsOf(loaded.policy), lease, request);
    const chosen = markers.tags.filter(({ name }) => !policy.tags.includes(name));
    const wasKnown = ({ name, generation }: StoredTag): boolean => {
      const known = this.knownTags.get(name);
      return known?.generation === generation && known.since < loaded.beganAt;
    };
    return chosen.every(wasKnown) ? { ...markers, tags: [...given, ...chosen] } : null;
  }

  private async learnTags(
    names: readonly string[],
    ttlMs: number,
    lease: LoadLease,
    { key, policy }: Request,
  ): Promise<TakenMarkers> {
    const { knownTags } = this;
    const markers = await takeMarkers(
      this.deps,
      names,
      { key: this.store.prefix + key, ttlMs },
      lease.ttlMs,
      policy.call,
      true,
    );
    for (const { name, generation } of markers.tags) {
      const known = knownTags.get(name);
      knownTags.delete(name);
      knownTags.set(name, known?.generation === generation ? known : { generation, since: ++this.moments });
    }
    // Running loads need their tags, however many there are.
    for (const name of knownTags.keys()) {
      if (knownTags.size <= KNOWN_TAGS_MAX + TAGS_MAX * this.callers.size) break;
      knownTags.delete(name);
    }
    return markers;
  }

  private async callLoader(request: Request, token: number, stale: SharedValue): Promise<Loaded> {
    const { coder } = this.store;
    request.hasOutcome = true;
    const beganAt = ++this.moments;
    const load: Load = {
      key: request.key,
      token,
      stale,
      policy: request.policy,
      isSkipped: false,
      failure: null,
    };
    const value = await request.source.load(load);
    const { policy, isSkipped } = load;
    const coded = value === undefined ? null : coder.encode(value);
    // Callers get what a hit would return, rather than the loader's own object.
    const shared = coded === null ? NO_VALUE : coder.share(await coder.readBack(coded), () => coded);
    return {
      value: shared,
      beganAt,
      coded,
      isNothing: isNothing(value),
      policy,
      isSkipped,
    };
  }
}

function isNothing(value: unknown): boolean {
  return value === undefined || value === null;
}

/** Whether a flight's value is new enough for a caller, who may name other tags than the flight's owner. */
function isFor(
  result: FlightResult,
  calledAt: number,
  { tags }: Policy,
): result is NonNullable<FlightResult> {
  if (result === null || result.beganAt <= calledAt) return false;
  return result.storedTags === undefined || hasTags(result.storedTags, tags);
}

function noteSighting(callers: Callers, token: number, askedAt: number): void {
  const sightings = (callers.sightings ??= new Map<number, number>());
  sightings.set(token, Math.max(askedAt, sightings.get(token) ?? 0));
  if (sightings.size > SIGHTINGS_MAX) sightings.delete(Math.min(...sightings.keys()));
}

/** Returns the latest logical time that is known to be before the lease with this token was taken. */
function takenAfter({ sightings }: Callers, token: number): number {
  return Math.max(0, ...[...(sightings ?? [])].map(([seen, askedAt]) => (seen < token ? askedAt : 0)));
}

/** The longest that the markers of a value's tags may have to live, from the start of its load. */
function markerMsOf({ ttlMs, revalidateMs, ifErrorMs, negativeTtlMs, loadTimeoutMs }: Policy): number {
  return Math.max(ttlMs + Math.max(revalidateMs, ifErrorMs), negativeTtlMs) + loadTimeoutMs;
}

/** An open breaker says nothing about this key, so other processes may try it. */
function isFromBreaker(error: unknown): boolean {
  return QuorateError.is(error) && error.details['breaker'] === 'loader';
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
