/** Implements the `Namespace` interface of namespace.ts, and keeps a client's namespaces by name. */
import { QuorateError } from '../../base/index.js';
import { checkFunction, checkOptions, invalidArgument } from '../arguments.js';
import { beforeDeadline, sharedDeadline } from '../calls/multi-step.js';
import { isUnavailable } from '../calls/shard-breakers.js';
import type { ClientDeps } from '../client-deps.js';
import type { ClientEventMap } from '../client-events.js';
import { callOptionsOf, type CallOptions } from '../client-options.js';
import { clientIsClosed } from '../connections/operation.js';
import { deleteAllButLocks } from '../keys/all-shards.js';
import { CALL_OPTIONS } from '../keys/key-operations.js';
import { EntryStore, ttlOf } from './entry-store.js';
import { Loading } from './loading.js';
import {
  GET_OPTIONS,
  LOAD_OPTIONS,
  readKey,
  readName,
  readNamespaceOptions,
  readPolicy,
  SET_OPTIONS,
  type NamespaceSettings,
  type Policy,
} from './namespace-options.js';
import type {
  Entry,
  GetOptions,
  Loader,
  LoadOptions,
  Namespace,
  NamespaceKey,
  NamespaceOptions,
  NamespaceStats,
  SetOptions,
} from './namespace.js';
import type { Copy } from './near-cache.js';
import { invalidateTag, type InvalidateOptions } from './tags.js';

/** With a fallback, each call to the cluster gets this part of the deadline: the leader, a replica and the loader need time. */
const FALLBACK_RATIO = 1 / 3;

type Outcome = ClientEventMap['read']['outcome'];

/** Checks arguments, asks the near cache first, and counts hits and misses. */
class CachedNamespace<T> implements Namespace<T> {
  private readonly store: EntryStore;
  private readonly loading: Loading;
  private readonly counts: Record<Outcome, number> = { near: 0, hit: 0, stale: 0, miss: 0 };
  private isClosed = false;

  /** The empty name stands for keys without a prefix. */
  constructor(
    private readonly deps: ClientDeps,
    readonly name: string,
    readonly settings: NamespaceSettings,
    private readonly onClosed: () => void,
  ) {
    this.store = new EntryStore(deps, name, settings, (key) => this.onWrite(key));
    this.loading = new Loading(deps, this.store, settings);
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
    return entry?.value === undefined ? undefined : (entry as Entry<T>);
  }

  getOrLoad<Result extends T | undefined = T>(
    key: NamespaceKey,
    loader: Loader<T, Result>,
    options?: LoadOptions,
  ): Promise<T | Extract<Result, undefined>> {
    try {
      checkFunction('loader', loader);
      return this.obtain(key, loader as Loader<unknown>, this.policyOf(options, LOAD_OPTIONS)) as Promise<T>;
    } catch (error) {
      return Promise.reject(error);
    }
  }

  async set(key: NamespaceKey, value: T, options?: SetOptions): Promise<void> {
    if (value === undefined) throw invalidArgument('value', value, 'a value; delete() removes a key');
    return this.store.set(readKey(key), value, this.policyOf(options, SET_OPTIONS), callOptionsOf(options));
  }

  async delete(key: NamespaceKey, options?: CallOptions): Promise<boolean> {
    this.policyOf(options, CALL_OPTIONS);
    return this.store.delete(readKey(key), callOptionsOf(options));
  }

  async clear(options?: CallOptions): Promise<void> {
    this.policyOf(options, CALL_OPTIONS);
    await deleteAllButLocks(this.deps, this.store.prefix, options).finally(() => this.dropNearCopies());
  }

  stats(): NamespaceStats {
    const { counts, loading } = this;
    const { near } = this.store;
    return {
      hits: counts.near + counts.hit + counts.stale,
      nearHits: counts.near,
      staleHits: counts.stale,
      misses: counts.miss,
      loads: loading.loads,
      loadErrors: loading.loadErrors,
      nearEntries: near?.size ?? 0,
      nearBytes: near?.bytes ?? 0,
    };
  }

  close(): void {
    if (this.isClosed) return;
    this.isClosed = true;
    this.store.near?.close();
    this.onClosed();
  }

  /** This process has invalidated a tag, and need not wait for the watch to say so. */
  onInvalidated(marker: string): void {
    this.store.near?.dropByMarker(marker);
  }

  dropNearCopies(): void {
    this.store.near?.dropAll();
  }

  /** The program has called a write of the key. */
  onWrite(key: string): void {
    this.loading.onWrite(key);
  }

  onClusterReplaced(): void {
    this.store.near?.reset();
  }

  private obtain(key: NamespaceKey, loader: Loader<unknown>, policy: Policy): Promise<unknown> {
    // A value that is due for a refresh is read from the cluster, where another process may have refreshed it.
    const copy = this.findNear(key, policy, policy.refreshAheadMs);
    if (copy !== undefined) return copy.value.take();
    const { deps } = this;
    const { call, signal } = policy;
    const whole =
      call.deadline === undefined ? null : sharedDeadline(deps, { ...call, ...(signal && { signal }) });
    if (whole !== null && policy.onUnavailable !== 'throw')
      policy = { ...policy, call: { deadline: Math.ceil(FALLBACK_RATIO * deps.runner.timeoutOf(call)) } };
    const obtained = this.loading.obtain(readKey(key), loader, policy).then(({ value, outcome }) => {
      this.count(outcome);
      return value;
    });
    // The load goes on for other callers.
    if (whole !== null) return beforeDeadline(deps, whole, 'the value', obtained);
    return signal === null ? obtained : deps.waits.race(obtained, signal);
  }

  private findNear(key: NamespaceKey, { maxStaleMs }: Policy, freshMs: number): Copy | undefined {
    const copy = this.store.near?.find(typeof key === 'number' ? String(key) : key, maxStaleMs, freshMs);
    if (copy !== undefined) this.count('near');
    return copy;
  }

  private async read(key: string, policy: Policy, options: CallOptions): Promise<Entry<unknown> | undefined> {
    const whole = policy.onUnavailable === 'stale' ? sharedDeadline(this.deps, options) : null;
    try {
      // Half of the time is kept for the replicas.
      const first = whole === null ? options : { ...options, deadline: Math.ceil(whole.deadline / 2) };
      const { state, value, version, freshMs } = await this.store.read(key, first);
      this.count(state === 'fresh' ? 'hit' : 'miss');
      return state === 'fresh'
        ? { value: await value.take(), version, ttlMs: ttlOf(freshMs), source: 'cluster', stalenessMs: 0 }
        : undefined;
    } catch (error) {
      if (policy.onUnavailable === 'throw' || !isUnavailable(error) || this.isClosed) throw error;
      const entry = whole === null ? undefined : await this.store.readAnyCopy(key, whole);
      this.count(entry === undefined ? 'miss' : 'stale');
      return entry;
    }
  }

  private count(outcome: Outcome): void {
    this.counts[outcome]++;
    if (this.deps.events.hasListeners('read'))
      this.deps.events.emit('read', { namespace: this.name, outcome });
  }

  /** Throws for wrong options, a signal that has fired, and a namespace that is closed. */
  private policyOf(options: LoadOptions | undefined, known: readonly string[]): Policy {
    if (this.isClosed) throw clientIsClosed(this.deps.waits.isClosed ? 'client' : 'namespace');
    if (options === undefined) return this.settings.policy;
    checkOptions(options, known);
    const policy = readPolicy(this.settings.policy, options);
    if (policy.signal?.aborted === true) throw policy.signal.reason;
    return policy;
  }
}

/** Markers of tags and leases have keys that begin with this. */
const RESERVED = /^quorate(:|$)/;

/** The namespaces of one client, by their names. A name has one near cache and one set of counts, however often it is asked for. */
export class Namespaces {
  /** For `cache.getOrLoad`: keys as they are. */
  readonly withoutPrefix: CachedNamespace<unknown>;
  private readonly byName = new Map<string, CachedNamespace<unknown>>();

  constructor(private readonly deps: ClientDeps) {
    this.withoutPrefix = this.create('', readNamespaceOptions());
    deps.waits.onClose(() => this.byName.forEach((namespace) => namespace.close()));
    deps.events.on('resync', () => this.byName.forEach((namespace) => namespace.onClusterReplaced()));
  }

  /** Throws INVALID_ARGUMENT. */
  get<T>(name: string, options?: NamespaceOptions<T>): Namespace<T> {
    if (RESERVED.test(readName('name', name)))
      throw invalidArgument('name', name, "one that doesn't begin with 'quorate:'");
    const settings = readNamespaceOptions(options as NamespaceOptions<unknown> | undefined);
    const namespace = this.byName.get(name) ?? this.create(name, settings);
    if (options === undefined || areSame(namespace.settings, settings)) return namespace as Namespace<T>;
    const message = `the namespace ${name} exists with other options; leave them out to get it, or close it first`;
    throw new QuorateError('INVALID_ARGUMENT', message, { argument: 'options' });
  }

  invalidateTag(tag: string, options?: InvalidateOptions): Promise<void> {
    return invalidateTag(this.deps, tag, options, (marker) => {
      for (const namespace of this.byName.values()) namespace.onInvalidated(marker);
    });
  }

  /** This process has cleared the cluster, and need not wait for the watch to say so. */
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
  return a.codec === b.codec && a.schema === b.schema && textOf(a) === textOf(b);
}
