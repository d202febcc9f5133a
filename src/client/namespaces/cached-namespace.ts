/** Implements the `Namespace` interface of namespace.ts, and keeps a client's namespaces by name. */
import { decodeUtf8, QuorateError } from '../../foundation/base/index.js';
import {
  readName,
  checkFunction,
  checkOptions,
  invalidArgument,
  listOf,
  parseDuration,
  type Duration,
} from '../arguments.js';
import { BatchError } from '../calls/batch-call.js';
import { asOperation, failed, runCallback, withOperation } from '../calls/call-errors.js';
import { asItemError, runForEachKey } from '../calls/each-key.js';
import { beforeDeadline, KeyedQueue, sharedDeadline, sharedDeadlineIfGiven } from '../calls/multi-step.js';
import { isUnavailable } from '../calls/shard-breakers.js';
import type { ClientDeps } from '../client-deps.js';
import type { ClientEventMap } from '../client-events.js';
import { CALL_OPTIONS, callOptionsOf, type CallOptions, type ManyOptions } from '../client-options.js';
import { clientIsClosed } from '../connections/operation.js';
import { KEY_BYTES_MAX } from '../keys-and-values.js';
import { retryInTurn, type Updater } from '../coordination/transaction.js';
import { deleteAllButLocks, RANGE_OPTIONS, scan } from '../keys/all-shards.js';
import type { Applied, Entry, IncrementOptions, Written } from '../keys/key-client.js';
import { readDelta, readVersion } from '../keys/operations.js';
import { ttlOf } from '../keys/live-values.js';
import { KeyWatch, type Watch } from '../watch/key-watch.js';
import { evaluateNow } from '../evaluate-now.js';
import { EntryStore, type Encoding } from './entry-store.js';
import { LoaderCalls, type Source } from './loader-calls.js';
import { Loading, type Obtained } from './loading.js';
import {
  GET_OPTIONS,
  LOAD_OPTIONS,
  readKey,
  readNamespaceOptions,
  readPolicy,
  SET_OPTIONS,
  type MethodCounts,
  type NamespaceSettings,
  type Policy,
} from './namespace-options.js';
import type {
  GetOptions,
  Loader,
  LoadOptions,
  ManyLoader,
  Namespace,
  NamespaceKey,
  NamespaceOptions,
  NamespaceScanOptions,
  NamespaceStats,
  NamespaceWatchOptions,
  SetOptions,
  WarmNearOptions,
  WarmOptions,
  WarmResult,
} from './namespace.js';
import { hasTags, valueLacksTag } from './named-tags.js';
import type { Copy } from './near-cache.js';
import { invalidateTag, type InvalidateOptions } from '../keys/tags.js';
import { noPrefetches, Prefetching } from './prefetching.js';
import { RefreshAhead } from './refresh-ahead.js';
import { ownShapeOf } from './shapes.js';
import type { SharedValue } from './value-coder.js';
import { warm } from './warm.js';

/**
 * If `onUnavailable` allows a fallback, each request gets only this fraction of the deadline. That leaves time to try
 * the leader, then a replica, and then the loader.
 */
const FALLBACK_RATIO = 1 / 3;

const UPDATE_OPTIONS = [...CALL_OPTIONS, 'ttl'];

type Outcome = ClientEventMap['read']['outcome'];

/** Validates arguments, checks the near cache first, and counts hits and misses. */
export class CachedNamespace<T> implements Namespace<T> {
  private readonly store: EntryStore;
  private readonly loaders: LoaderCalls;
  private readonly refreshAhead: RefreshAhead;
  private readonly loading: Loading;
  private readonly prefetching: Prefetching | null;
  private readonly methods = new Map<string, MethodCounts>();
  private counts: Record<Outcome, number> = { near: 0, hit: 0, stale: 0, miss: 0 };
  private readonly updates = new KeyedQueue();
  private isClosed = false;

  /** An empty name creates the namespace for keys without a prefix. */
  constructor(
    private readonly deps: ClientDeps,
    readonly name: string,
    readonly settings: NamespaceSettings,
    private readonly onClosed: () => void,
  ) {
    this.store = new EntryStore(deps, name, settings, (key) => this.onWrite(key));
    this.loaders = new LoaderCalls(deps, this.store, settings);
    this.refreshAhead = new RefreshAhead(deps.clock);
    this.loading = new Loading(deps, this.store, this.loaders, this.refreshAhead);
    this.prefetching = this.store.near && new Prefetching(deps, this.store, this.store.near, settings);
  }

  get(key: NamespaceKey, options?: GetOptions): Promise<T | undefined> {
    const copy = options === undefined ? this.findNear(key, this.settings.policy, 0) : undefined;
    if (copy !== undefined) return copy.value.take() as Promise<T | undefined>;
    return this.getEntry(key, options).then((entry) => entry?.value);
  }

  async getEntry(given: NamespaceKey, options?: GetOptions): Promise<Entry<T> | undefined> {
    const key = readKey(given);
    const policy = this.policyOf(options, GET_OPTIONS);
    const copy = this.findNear(key, policy, 0);
    const entry = await (copy === undefined
      ? this.read(key, policy, callOptionsOf(options))
      : this.store.entryOf(copy));
    if (entry?.source === 'cluster') this.prefetching?.onRead(key, entry.value);
    return entry?.value === undefined ? undefined : (entry as Entry<T>);
  }

  getOrLoad<Result extends T | undefined = T>(
    key: NamespaceKey,
    loader: Loader<T, Result>,
    options?: LoadOptions,
  ): Promise<T | Extract<Result, undefined>> {
    try {
      checkFunction('loader', loader);
      const policy = this.policyOf(options, LOAD_OPTIONS);
      return (this.takeNear(key, policy) ??
        this.obtain(
          'getOrLoad',
          readKey(key),
          this.loaders.sourceOf(loader as Loader<unknown>),
          policy,
        )) as Promise<T>;
    } catch (error) {
      return Promise.reject(error === options?.signal?.reason ? error : withOperation('getOrLoad', error));
    }
  }

  async getOrLoadMany(
    keys: Iterable<NamespaceKey>,
    loader: ManyLoader<T>,
    options?: LoadOptions & ManyOptions,
  ): Promise<(T | undefined)[]> {
    checkFunction('loader', loader);
    const batch = this.loaders.batchOf(loader);
    const load = (key: string, each: LoadOptions): Promise<T> => {
      const policy = this.policyOf(each, LOAD_OPTIONS);
      return (this.takeNear(key, policy) ??
        this.obtain('getOrLoadMany', key, batch.add(), policy)) as Promise<T>;
    };
    return this.forEachKey('getOrLoadMany', listOf('keys', keys), options, LOAD_OPTIONS, load, (error) =>
      batch.hasThrown(error) ? error : asItemError('UNAVAILABLE', 'the load failed', error),
    );
  }

  warm(
    keys: Iterable<NamespaceKey> | AsyncIterable<NamespaceKey>,
    loader: Loader<T, T | undefined>,
    options?: WarmOptions,
  ): Promise<WarmResult> {
    return warm<T>(this, keys, loader, options);
  }

  async warmNear(options?: WarmNearOptions): Promise<number> {
    this.checkOpen();
    if (this.prefetching === null) throw invalidArgument('near', false, 'a near cache, which warmNear needs');
    return this.prefetching.warm(options);
  }

  async has(key: NamespaceKey, options?: GetOptions): Promise<boolean> {
    return (await this.getEntry(key, options)) !== undefined;
  }

  async ttl(key: NamespaceKey, options?: GetOptions): Promise<number | undefined> {
    const entry = await this.getEntry(key, options);
    return entry && (entry.ttlMs ?? Infinity);
  }

  set(key: NamespaceKey, value: T, options?: SetOptions): Promise<Written> {
    return this.setEncoded(key, () => this.store.encode(value), options);
  }

  private async setEncoded(key: NamespaceKey, value: () => Encoding, options?: SetOptions): Promise<Written> {
    try {
      return await this.store.set(
        readKey(key),
        value,
        this.policyOf(options, SET_OPTIONS),
        callOptionsOf(options),
      );
    } catch (error) {
      return failed('set', error, options);
    }
  }

  setIfAbsent(key: NamespaceKey, value: T, options?: SetOptions): Promise<Applied> {
    return this.setIf('setIfAbsent', key, value, options, (version) => version === 0);
  }

  setIfPresent(key: NamespaceKey, value: T, options?: SetOptions): Promise<Applied> {
    return this.setIf('setIfPresent', key, value, options, (version) => version !== 0);
  }

  async compareAndSet(
    key: NamespaceKey,
    expectedVersion: number,
    value: T,
    options?: SetOptions,
  ): Promise<Applied> {
    readVersion(expectedVersion);
    return this.setIf('compareAndSet', key, value, options, (version, isHidden) => {
      // A caller that takes the version from a read would retry forever.
      if (isHidden && expectedVersion === 0) throw valueLacksTag();
      return version === expectedVersion;
    });
  }

  async compareAndDelete(
    key: NamespaceKey,
    expectedVersion: number,
    options?: CallOptions,
  ): Promise<Applied> {
    this.policyOf(options, CALL_OPTIONS);
    try {
      return await this.store.deleteIf(readKey(key), readVersion(expectedVersion), callOptionsOf(options));
    } catch (error) {
      return failed('compareAndDelete', error, options);
    }
  }

  async touch(key: NamespaceKey, ttl: Duration, options?: CallOptions): Promise<boolean> {
    this.policyOf(options, CALL_OPTIONS);
    try {
      return await this.store.setTtl(readKey(key), parseDuration('ttl', ttl), callOptionsOf(options));
    } catch (error) {
      return failed('touch', error, options);
    }
  }

  async persist(key: NamespaceKey, options?: CallOptions): Promise<boolean> {
    this.policyOf(options, CALL_OPTIONS);
    try {
      return await this.store.setTtl(readKey(key), Infinity, callOptionsOf(options));
    } catch (error) {
      return failed('persist', error, options);
    }
  }

  async update(key: NamespaceKey, change: Updater<T>, options?: IncrementOptions): Promise<T | undefined> {
    checkFunction('change', change);
    const run: Updater<T> = (value) => runCallback(() => change(value));
    return asOperation(
      'update',
      options,
      this.modify(readKey(key), run, options, options?.ttl === undefined),
    );
  }

  async increment(
    key: NamespaceKey,
    delta: number | bigint = 1,
    options?: IncrementOptions,
  ): Promise<number | bigint> {
    readDelta(delta);
    const policy = this.policyOf(options, UPDATE_OPTIONS);
    const { codec, schema, version } = this.settings;
    const hasEnvelope =
      version !== '' || policy.tags.length > 0 || policy.revalidateMs > 0 || policy.ifErrorMs > 0;
    if (!hasEnvelope && schema === null && (codec === 'structured' || codec === 'json')) {
      try {
        return await this.store.increment(readKey(key), delta, policy, callOptionsOf(options));
      } catch (error) {
        // The server can't increment a value that is wrapped in the SDK's metadata (an envelope). Cached misses, leases
        // and numbers with tags are stored that way. Fall back to reading and rewriting the value.
        if (!(error instanceof QuorateError) || error.code !== 'NOT_A_NUMBER')
          return failed('increment', error, options);
      }
    }
    const add = (value: unknown): T => sumOf(value === undefined ? 0 : value, delta) as T;
    return (await asOperation('increment', options, this.modify(readKey(key), add, options, true))) as
      | number
      | bigint;
  }

  async getMany(
    keys: Iterable<NamespaceKey>,
    options?: GetOptions & ManyOptions,
  ): Promise<(T | undefined)[]> {
    return this.forEachKey('getMany', listOf('keys', keys), options, GET_OPTIONS, (key, each) =>
      this.get(key, each),
    );
  }

  async setMany(
    entries: Iterable<readonly [NamespaceKey, T]>,
    options?: SetOptions & ManyOptions,
  ): Promise<Written[]> {
    const values: (() => Encoding)[] = [];
    const keys = listOf('entries', entries).map((entry, i) => {
      if (!Array.isArray(entry)) throw invalidArgument(`entries[${i}]`, entry, 'a [key, value] pair');
      values.push(evaluateNow(() => this.store.encode(entry[1])));
      return entry[0];
    });
    return this.forEachKey('setMany', keys, options, SET_OPTIONS, (key, each, i) =>
      this.setEncoded(key, values[i] as () => Encoding, each),
    );
  }

  async deleteMany(keys: Iterable<NamespaceKey>, options?: ManyOptions): Promise<boolean[]> {
    return this.forEachKey('deleteMany', listOf('keys', keys), options, CALL_OPTIONS, (key, each) =>
      this.delete(key, each),
    );
  }

  watch(options: NamespaceWatchOptions = {}): Watch<T> {
    this.checkOpen();
    checkOptions(options, ['prefix', 'key', 'from', 'values', 'signal']);
    const { prefix, coder } = this.store;
    const inNamespace = (given: unknown): string[] => [given].flat().map((key) => prefix + readKey(key));
    const filters = {
      prefix: inNamespace(options.prefix ?? (options.key === undefined ? '' : [])),
      key: inNamespace(options.key ?? []),
    };
    return new KeyWatch<T>(
      this.deps,
      { ...options, ...filters },
      {
        prefix,
        entryOf: (stored) => ownShapeOf(stored, this.settings.version).entry,
        decode: async (entry) => (await coder.decode(entry)).value,
      },
    );
  }

  async *scan(options: NamespaceScanOptions = {}): AsyncGenerator<string> {
    this.checkOpen();
    checkOptions(options, [...CALL_OPTIONS, ...RANGE_OPTIONS, 'prefix', 'limit', 'order']);
    const { prefix } = this.store;
    const range = {
      prefix: prefix + readKey(options.prefix ?? ''),
      ...(options.start !== undefined && { start: prefix + readKey(options.start) }),
      ...(options.end !== undefined && { end: prefix + readKey(options.end) }),
      ...(options.after !== undefined && { after: prefix + readKey(options.after) }),
    };
    for await (const key of scan(this.deps, { ...options, ...range }, true))
      yield (key as string).slice(prefix.length);
  }

  async delete(key: NamespaceKey, options?: CallOptions): Promise<boolean> {
    this.policyOf(options, CALL_OPTIONS);
    try {
      return await this.store.delete(readKey(key), callOptionsOf(options));
    } catch (error) {
      return failed('delete', error, options);
    }
  }

  async clear(options?: CallOptions): Promise<void> {
    this.policyOf(options, CALL_OPTIONS);
    await deleteAllButLocks(this.deps, this.store.prefix, options).finally(() => this.dropNearCopies());
  }

  stats(): NamespaceStats {
    const { counts, loaders } = this;
    const { near } = this.store;
    return {
      hits: counts.near + counts.hit + counts.stale,
      nearHits: counts.near,
      staleHits: counts.stale,
      misses: counts.miss,
      loads: loaders.loads,
      loadErrors: loaders.loadErrors,
      nearEntries: near?.size ?? 0,
      nearBytes: near?.bytes ?? 0,
      prefetched: { ...(this.prefetching?.related ?? noPrefetches()) },
      warmed: { ...(this.prefetching?.hot ?? noPrefetches()) },
      methods: Object.fromEntries([...this.methods].map(([name, method]) => [name, { ...method }])),
    };
  }

  resetStats(): void {
    this.counts = { near: 0, hit: 0, stale: 0, miss: 0 };
    this.loaders.loads = this.loaders.loadErrors = 0;
    this.prefetching?.resetStats();
    for (const method of this.methods.values()) method.hits = method.misses = 0;
  }

  /** Returns the counters of a wrapped method, for the `METHOD_COUNTS` option. */
  countsOf(method: string): MethodCounts {
    const counts = this.methods.get(method) ?? { hits: 0, misses: 0 };
    this.methods.set(method, counts);
    return counts;
  }

  close(): void {
    if (this.isClosed) return;
    this.isClosed = true;
    this.prefetching?.close();
    this.store.near?.close();
    this.onClosed();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.close();
  }

  /** This process invalidated a tag. Drops the tag's values from the near cache, without waiting for the watch. */
  onInvalidated(marker: string): void {
    this.store.near?.dropByMarker(marker);
  }

  dropNearCopies(): void {
    this.store.near?.dropAll();
  }

  /** The application has started a write to the key. */
  onWrite(key: string): void {
    this.loading.onWrite(key);
  }

  /**
   * Called before a Redis command (from `cache.call` or a collection method) that may change `fullKey`, and again
   * afterward with `isDone` set. `fullKey` may belong to any namespace.
   */
  onCommand(fullKey: string, isDone: boolean): void {
    const { prefix, near } = this.store;
    if (!fullKey.startsWith(prefix)) return;
    near?.drop(fullKey.slice(prefix.length));
    if (!isDone) this.onWrite(fullKey.slice(prefix.length));
  }

  onResync(): void {
    this.store.near?.reset();
  }

  private async setIf(
    operation: string,
    key: NamespaceKey,
    value: T,
    options: SetOptions | undefined,
    holds: (version: number, isHidden: boolean) => boolean,
  ): Promise<Applied> {
    try {
      return await this.store.setIf(
        readKey(key),
        value,
        holds,
        this.policyOf(options, SET_OPTIONS),
        callOptionsOf(options),
      );
    } catch (error) {
      return failed(operation, error, options);
    }
  }

  private modify(
    key: string,
    change: Updater<T>,
    options: IncrementOptions | undefined,
    keepsTtl: boolean,
  ): Promise<T | undefined> {
    const { deps, store } = this;
    const policy = this.policyOf(options, UPDATE_OPTIONS);
    const call = sharedDeadline(deps, options);
    return retryInTurn<T | undefined>(deps, this.updates, key, call, async () => {
      const seen = await store.read(key, call, 'rewrite');
      if (seen.hidesValue === true) throw valueLacksTag();
      const { clusterId } = deps.dispatcher.routes;
      // Decode a private copy, because `change` may modify its argument. `seen.value` is shared, and the near cache may
      // have frozen it.
      const current = async (): Promise<T | undefined> =>
        seen.live === null ? undefined : ((await store.coder.decode(seen.live)).value as T);
      const result = await beforeDeadline(deps, call, 'the function', current().then(change));
      const next =
        result === undefined
          ? null
          : await beforeDeadline(deps, call, 'the schema', store.coder.encodeUpdate(seen.live, result));
      // Versions can't be compared across clusters.
      if (deps.dispatcher.routes.clusterId !== clusterId) return null;
      if (next === null) return { result: await current() };
      const { applied } = await store.update(key, seen, next.coded, policy, keepsTtl, call);
      return applied ? { result: next.value as T } : null;
    });
  }

  private forEachKey<Result>(
    operation: string,
    given: readonly NamespaceKey[],
    options: (LoadOptions & ManyOptions) | undefined,
    known: readonly string[],
    run: (key: string, options: LoadOptions, index: number) => Promise<Result>,
    errorOf = (error: unknown): unknown => asItemError('INVALID_ARGUMENT', 'the value was rejected', error),
  ): Promise<Result[]> {
    this.policyOf(options, [...known, 'onProgress']);
    const { onProgress, ...rest } = options ?? {};
    const call = sharedDeadlineIfGiven(this.deps, options);
    const runOne = async (i: number): Promise<Result> => {
      try {
        return await run(readKey(given[i]), { ...rest, ...call }, i);
      } catch (error) {
        throw options?.signal?.aborted === true && error === options.signal.reason ? error : errorOf(error);
      }
    };
    return runForEachKey(this.deps, given, onProgress, runOne).catch((error: unknown) => {
      throw error instanceof BatchError ? withOperation(operation, error) : error;
    });
  }

  private checkOpen(): void {
    if (this.isClosed) throw clientIsClosed(this.deps.waits.isClosed ? 'client' : 'namespace');
  }

  /**
   * A value that is due for a refresh isn't taken from the near cache, because another process may already have
   * refreshed it in the cluster.
   */
  private takeNear(key: NamespaceKey, policy: Policy): Promise<unknown> | undefined {
    return this.findNear(key, policy, this.refreshAhead.marginMsOf(key, policy))?.value.take();
  }

  private obtain(operation: string, key: string, source: Source, policy: Policy): Promise<unknown> {
    return this.obtainInTime(key, source, policy).then(
      ({ value, outcome }) => {
        this.count(outcome, policy.methodCounts);
        this.prefetching?.onRead(key, value);
        return value;
      },
      (error: unknown) => failed(operation, error, policy),
    );
  }

  /** The deadline and the signal only end this caller's wait. The load continues for other callers. */
  private obtainInTime(key: string, source: Source, policy: Policy): Promise<Obtained> {
    const { deps, loading } = this;
    const { call, signal } = policy;
    if (call.deadline === undefined) {
      const obtained = loading.obtain(key, source, policy);
      return signal === null ? obtained : deps.waits.race(obtained, signal);
    }
    const whole = sharedDeadline(deps, { ...call, ...(signal && { signal }) });
    if (policy.onUnavailable !== 'throw')
      policy = { ...policy, call: { deadline: Math.ceil(FALLBACK_RATIO * deps.runner.timeoutOf(call)) } };
    let fallback: SharedValue | null = null;
    const obtained = loading.obtain(key, source, policy, (value) => (fallback = value));
    return beforeDeadline(deps, whole, 'the value', obtained).catch(async (error: unknown) => {
      if (fallback === null || signal?.aborted === true) throw error;
      return { value: await fallback.take(), outcome: 'stale' };
    });
  }

  private findNear(
    key: NamespaceKey,
    { maxStaleMs, methodCounts, tags }: Policy,
    freshMs: number,
  ): Copy | undefined {
    const copy = this.store.near?.find(typeof key === 'number' ? String(key) : key, maxStaleMs, freshMs);
    if (copy === undefined || !hasTags(copy.tags, tags)) return undefined;
    if (copy.prefetch !== null) this.prefetching?.onFirstUse(copy, copy.prefetch);
    this.count('near', methodCounts);
    this.store.counter.count(copy.key, true);
    return copy;
  }

  private async read(key: string, policy: Policy, options: CallOptions): Promise<Entry<unknown> | undefined> {
    const whole = policy.onUnavailable === 'stale' ? sharedDeadline(this.deps, options) : null;
    try {
      // Reserve half of the time for reading from a replica, in case the leader doesn't respond.
      const first = whole === null ? options : { ...options, deadline: Math.ceil(whole.deadline / 2) };
      const seen = await this.store.read(key, first, 'once');
      const { state, value, version, freshMs } = seen;
      this.store.counter.count(key, state === 'fresh', seen);
      this.count(state === 'fresh' ? 'hit' : 'miss');
      return state === 'fresh'
        ? { value: await value.take(), version, ttlMs: ttlOf(freshMs), source: 'cluster', stalenessMs: 0 }
        : undefined;
    } catch (error) {
      this.store.counter.onError(key, error);
      if (policy.onUnavailable === 'throw' || !isUnavailable(error) || this.isClosed) throw error;
      const entry = whole === null ? undefined : await this.store.readAnyCopy(key, whole, policy.tags);
      this.count(entry === undefined ? 'miss' : 'stale');
      this.store.counter.count(key, entry !== undefined);
      return entry;
    }
  }

  private count(outcome: Outcome, method: MethodCounts | null = null): void {
    if (method !== null) method[outcome === 'miss' ? 'misses' : 'hits']++;
    this.counts[outcome]++;
    if (this.deps.events.hasListeners('read'))
      this.deps.events.emit('read', { namespace: this.name, outcome });
  }

  /** Returns a call's effective options. Throws for invalid options, an aborted signal, or a closed namespace. */
  private policyOf(options: LoadOptions | undefined, known: readonly string[]): Policy {
    this.checkOpen();
    if (options === undefined) return this.settings.policy;
    checkOptions(options, known);
    const policy = readPolicy(this.settings.policy, options);
    if (policy.signal?.aborted === true) throw policy.signal.reason;
    return policy;
  }
}

/** Adds like the server's increment. Throws NOT_A_NUMBER or OVERFLOW. */
function sumOf(value: unknown, delta: number | bigint): number | bigint {
  if (typeof value !== 'bigint' && !Number.isSafeInteger(value))
    throw new QuorateError('NOT_A_NUMBER', "the value isn't an integer");
  const sum = BigInt(value as number | bigint) + BigInt(delta);
  if (BigInt.asIntN(64, sum) !== sum)
    throw new QuorateError('OVERFLOW', "the sum doesn't fit in a signed 64-bit integer");
  return Number.isSafeInteger(Number(sum)) ? Number(sum) : sum;
}

/** Tag markers and leases use keys with this prefix. */
const RESERVED = /^quorate(:|$)/;

/**
 * A client's namespaces by name. Each name has one near cache and one set of counters, no matter how often it is
 * requested.
 */
export class Namespaces {
  /** Serves `cache.getOrLoad` and `cache.warm`, whose keys have no prefix. */
  readonly withoutPrefix: CachedNamespace<unknown>;
  private readonly byName = new Map<string, CachedNamespace<unknown>>();

  constructor(private readonly deps: ClientDeps) {
    this.withoutPrefix = this.create('', readNamespaceOptions());
    deps.waits.onClose(() => this.byName.forEach((namespace) => namespace.close()));
    deps.events.on('resync', () => this.byName.forEach((namespace) => namespace.onResync()));
  }

  /** Throws INVALID_ARGUMENT. */
  get<T>(name: string, options?: NamespaceOptions<T>): CachedNamespace<T> {
    if (RESERVED.test(readName('name', name)))
      throw invalidArgument('name', name, "a name that doesn't start with 'quorate:'");
    const settings = readNamespaceOptions(options as NamespaceOptions<unknown> | undefined);
    const namespace = this.byName.get(name) ?? this.create(name, settings);
    if (options === undefined || areSame(namespace.settings, settings))
      return namespace as CachedNamespace<T>;
    const message = `the namespace ${name} is already open with different options; omit the options to reuse it, or close it first`;
    throw new QuorateError('INVALID_ARGUMENT', message, { argument: 'options' });
  }

  invalidateTag(tag: string, options?: InvalidateOptions): Promise<void> {
    return invalidateTag(this.deps, tag, options, (marker) => {
      for (const namespace of this.byName.values()) namespace.onInvalidated(marker);
    });
  }

  /**
   * Tells the namespaces about a Redis command that may write. Only the server can identify the command's keys, so
   * every argument is treated as a written key.
   */
  onCommand(args: readonly Uint8Array[], isDone: boolean): void {
    for (const argument of args) {
      if (argument.length > KEY_BYTES_MAX) continue;
      const key = decodeUtf8(argument);
      for (const namespace of this.byName.values()) namespace.onCommand(key, isDone);
    }
  }

  /** This process cleared the cluster. Empties the near caches, without waiting for the watch. */
  dropNearCopies(): void {
    for (const namespace of this.byName.values()) namespace.dropNearCopies();
  }

  private create(name: string, settings: NamespaceSettings): CachedNamespace<unknown> {
    const namespace = new CachedNamespace(this.deps, name, settings, () => this.byName.delete(name));
    this.byName.set(name, namespace);
    return namespace;
  }
}

function areSame(a: NamespaceSettings, b: NamespaceSettings): boolean {
  const textOf = (settings: NamespaceSettings): string =>
    JSON.stringify({ ...settings, codec: null, schema: null });
  return a.codec === b.codec && a.schema === b.schema && a.prefetch === b.prefetch && textOf(a) === textOf(b);
}
