/** The public API of `quorate/client`, the class that implements it, and `connectWith`, which builds a client. */
/// <reference lib="esnext.disposable" preserve="true" />
import { QuorateError } from '../foundation/base/index.js';
import { AgeClock } from './age-clock.js';
import { BlockingCalls } from './blocking/blocking-calls.js';
import { afterRejections, asOperation } from './calls/call-errors.js';
import { CallRunner } from './calls/call-runner.js';
import { KeyedQueue } from './calls/multi-step.js';
import { ShardBreakers } from './calls/shard-breakers.js';
import { AbortSignals, Waits } from './calls/waits.js';
import type { ClientDeps, ClientPorts } from './client-deps.js';
import { ClientEvents, type ClientEventMap } from './client-events.js';
import {
  readConnectOptions,
  type CallOptions,
  type ClientSettings,
  type ConnectOptions,
  type ManyOptions,
  type WriteOptions,
} from './client-options.js';
import { CollectionKey, type CollectionOptions, type WriteListener } from './collections/collection-key.js';
import { HashMethods, type Hash } from './collections/hash.js';
import { ListMethods, type List } from './collections/list.js';
import { SortedSetMethods, type SortedSet } from './collections/sorted-set.js';
import { StreamMethods, type Stream } from './collections/stream.js';
import { UnorderedSetMethods, type UnorderedSet } from './collections/unordered-set.js';
import { createElection, type Election, type ElectionOptions } from './coordination/election.js';
import { idempotent, type IdempotentContext, type IdempotentOptions } from './coordination/idempotent.js';
import {
  lock,
  tryLock,
  withLock,
  type Lock,
  type LockOptions,
  type TryLockOptions,
} from './coordination/lock.js';
import { RateLimits, type RateLimitOptions, type RateLimitResult } from './coordination/rate-limit.js';
import { createSemaphore, type Semaphore, type SemaphoreOptions } from './coordination/semaphore.js';
import {
  transaction,
  update,
  type Transaction,
  type UpdateOptions,
  type Updater,
} from './coordination/transaction.js';
import { RequestDispatcher } from './dispatch/request-dispatcher.js';
import type { Key, Value } from './keys-and-values.js';
import { clear, deletePrefix, scan, type ClearOptions, type ScanOptions } from './keys/all-shards.js';
import {
  CommandCalls,
  type CommandArgument,
  type CommandOptions,
  type EvalOptions,
  type Reply,
} from './keys/command-calls.js';
import type { AsBytes, AsJson, AsString, FormOptions, KeyClient, Written } from './keys/key-client.js';
import { KeyOperations } from './keys/key-operations.js';
import { Namespaces } from './namespaces/cached-namespace.js';
import type {
  Loader,
  LoadOptions,
  ManyLoader,
  Namespace,
  NamespaceKey,
  NamespaceOptions,
  WarmOptions,
  WarmResult,
} from './namespaces/namespace.js';
import { KnownTags } from './keys/known-tags.js';
import { SharedReads } from './keys/shared-reads.js';
import type { InvalidateOptions } from './keys/tags.js';
import { Wrappers, type WrapOptions, type WrappedMethods } from './namespaces/wrap.js';
import { KeyWatch, type Watch, type WatchOptions } from './watch/key-watch.js';

/** @inline */
type Awaitable<T> = T | Promise<T>;

/** A connection to a cluster. Call `close` when you are done, because an open client keeps the process running. */
export interface CacheClient extends KeyClient {
  /**
   * Runs any Redis data command that takes keys, such as `call('SETRANGE', key, 5, 'x')`. The last argument may be an
   * options object. A write is applied at most once. An error reply rejects with Redis' error text as the message.
   * A blocking command, such as BLPOP, waits for its own timeout, like a method with `WaitOptions`.
   */
  call<T = Reply<Uint8Array>>(
    command: string,
    ...args: [...CommandArgument[], CommandOptions & { readonly as: 'bytes' }]
  ): Promise<T>;
  /** Runs any Redis data command that takes keys, as above. Strings in the reply must be valid UTF-8. */
  call<T = Reply>(
    command: string,
    ...args: CommandArgument[] | [...CommandArgument[], CommandOptions]
  ): Promise<T>;
  /**
   * Runs a Lua script atomically, and returns its reply as `call` does. A script runs at most once.
   */
  eval<T = Reply<Uint8Array>>(script: string, options: EvalOptions & { readonly as: 'bytes' }): Promise<T>;
  /** Runs a Lua script atomically, at most once. Strings in the reply must be valid UTF-8. */
  eval<T = Reply>(script: string, options?: EvalOptions): Promise<T>;

  /** Returns a handle to the list at this key. It sends no request. Throws INVALID_ARGUMENT. */
  list(key: Key, options?: AsString): List<string>;
  /** The same, with elements that are bytes. */
  list(key: Key, options: { readonly as: 'bytes' }): List<Uint8Array>;
  /** The same, with elements that are stored as JSON. */
  list<T = unknown>(key: Key, options: AsJson): List<T>;
  /** Returns a handle to the hash at this key. It sends no request. Throws INVALID_ARGUMENT. */
  hash(key: Key, options?: AsString): Hash<string>;
  /** The same, with elements that are bytes. */
  hash(key: Key, options: { readonly as: 'bytes' }): Hash<Uint8Array>;
  /** The same, with elements that are stored as JSON. */
  hash<T = unknown>(key: Key, options: AsJson): Hash<T>;
  /** Returns a handle to the set at this key. It sends no request. Throws INVALID_ARGUMENT. */
  unorderedSet(key: Key, options?: AsString): UnorderedSet<string>;
  /** The same, with elements that are bytes. */
  unorderedSet(key: Key, options: { readonly as: 'bytes' }): UnorderedSet<Uint8Array>;
  /** The same, with elements that are stored as JSON. */
  unorderedSet<T = unknown>(key: Key, options: AsJson): UnorderedSet<T>;
  /** Returns a handle to the sorted set at this key. It sends no request. Throws INVALID_ARGUMENT. */
  sortedSet(key: Key, options?: AsString): SortedSet<string>;
  /** The same, with elements that are bytes. */
  sortedSet(key: Key, options: { readonly as: 'bytes' }): SortedSet<Uint8Array>;
  /** The same, with elements that are stored as JSON. */
  sortedSet<T = unknown>(key: Key, options: AsJson): SortedSet<T>;
  /** Returns a handle to the stream at this key. It sends no request. Throws INVALID_ARGUMENT. */
  stream(key: Key, options?: AsString): Stream<string>;
  /** The same, with elements that are bytes. */
  stream(key: Key, options: { readonly as: 'bytes' }): Stream<Uint8Array>;
  /** The same, with elements that are stored as JSON. */
  stream<T = unknown>(key: Key, options: AsJson): Stream<T>;
  /**
   * Returns a typed view of the keys that start with `NAME:`. Calling it again with the same options, or with none,
   * returns the same namespace. Throws INVALID_ARGUMENT for invalid or conflicting options.
   */
  namespace<T = unknown>(name: string, options?: NamespaceOptions<T>): Namespace<T>;
  /**
   * Returns the value. If it is missing, calls the loader and stores the result. See `Namespace.getOrLoad` for the
   * errors.
   */
  getOrLoad<T>(key: NamespaceKey, loader: Loader<T>, options?: LoadOptions): Promise<T>;
  /** Like `getOrLoad` for many keys, with one loader call for the missing ones. See `Namespace.getOrLoadMany`. */
  getOrLoadMany<T>(
    keys: Iterable<NamespaceKey>,
    loader: ManyLoader<T>,
    options?: LoadOptions & ManyOptions,
  ): Promise<(T | undefined)[]>;
  /** Loads each of `keys` that isn't cached, `concurrency` (default 8) at a time. See `Namespace.warm`. */
  warm<T>(
    keys: Iterable<NamespaceKey> | AsyncIterable<NamespaceKey>,
    loader: Loader<T, T | undefined>,
    options?: WarmOptions,
  ): Promise<WarmResult>;
  /**
   * Returns a proxy for the object that caches the results of the listed read methods. The listed write methods
   * invalidate those results. A write method rejects with INCOMPLETE if it ran but the invalidation failed. `wrap`
   * itself throws INVALID_ARGUMENT.
   */
  wrap<Store extends object>(store: Store, methods: WrappedMethods<Store>, options: WrapOptions): Store;
  /**
   * Invalidates all values with this tag, in all namespaces and processes, with a single write. Other processes may
   * still serve a local copy from their near cache for up to its `maxStale`. If the call rejects, the values may not
   * have been invalidated, so call it again.
   */
  invalidateTag(tag: string, options?: InvalidateOptions): Promise<void>;

  /** Streams key changes from all shards. Changes to one key arrive in order. Throws INVALID_ARGUMENT. */
  watch(options: WatchOptions & AsString): Watch<string>;
  /** Streams key changes, with the values as bytes. */
  watch(options: WatchOptions & AsBytes): Watch<Uint8Array>;
  /** Streams key changes. Each value has the type that it was written with. Throws INVALID_ARGUMENT. */
  watch<T = unknown>(options?: WatchOptions): Watch<T>;
  /**
   * Lists keys in byte order. A key that exists during the whole scan is returned exactly once. `deadline` applies
   * to each page.
   */
  scan(options?: ScanOptions & { readonly as?: 'string' }): AsyncIterable<string>;
  /** The same, with the keys as bytes. */
  scan(options: ScanOptions & { readonly as: 'bytes' }): AsyncIterable<Uint8Array>;
  /**
   * Deletes the keys with this prefix, page by page, and returns how many it deleted. Keys written during the call may
   * survive. If the call rejects, some keys may already be deleted.
   */
  deletePrefix(prefix: Key, options?: CallOptions): Promise<number>;
  /**
   * Deletes all keys. Held locks are kept unless `locks` is true. If the call rejects, some keys may already be
   * deleted.
   */
  clear(options?: ClearOptions): Promise<void>;

  /**
   * Waits for the lock, and renews it until it is released. Rejects with DEADLINE_EXCEEDED after `wait` (default 30 s).
   */
  lock(key: Key, options?: LockOptions): Promise<Lock>;
  /** Returns the lock, or undefined if another caller holds it. */
  tryLock(key: Key, options?: TryLockOptions): Promise<Lock | undefined>;
  /**
   * Runs `work` while holding the lock, then releases it. Rejects with INCOMPLETE if `work` ran but the lock may
   * have been lost.
   */
  withLock<T>(key: Key, work: (lock: Lock) => Awaitable<T>, options?: LockOptions): Promise<T>;
  /** Returns a handle to a semaphore that all processes share. It sends no request. Throws INVALID_ARGUMENT. */
  semaphore(name: string, options: SemaphoreOptions): Semaphore;
  /** Returns a handle to the leader election under this key. It sends no request. Throws INVALID_ARGUMENT. */
  election(key: Key, options?: ElectionOptions): Election;
  /** Counts a request against a limit that all processes share. */
  rateLimit(key: Key, options: RateLimitOptions): Promise<RateLimitResult>;
  /**
   * Runs `work` once for this key, and returns its result to every caller. If `work` throws, or the process running it
   * crashes, the next caller runs it again. Rejects with INCOMPLETE if `work` ran but its result couldn't be
   * stored.
   */
  idempotent<T>(
    key: Key,
    work: (context: IdempotentContext) => Awaitable<T>,
    options?: IdempotentOptions,
  ): Promise<T>;
  /**
   * Changes a value atomically, and returns the new value. `change` runs again after each conflict, until the deadline.
   * The key keeps its TTL unless you pass an expiry option.
   */
  update<T = unknown>(key: Key, change: Updater<T>, options?: UpdateOptions): Promise<T | undefined>;
  /**
   * Runs `work`, then applies its writes atomically if none of the keys that it read have changed. Otherwise it runs
   * `work` again, until the deadline. The keys may be in any shards.
   */
  transaction<T>(work: (transaction: Transaction) => Awaitable<T>, options?: CallOptions): Promise<T>;

  /** Adds an event listener, and returns a function that removes it. Errors that a listener throws go to the logger. */
  on<Name extends keyof ClientEventMap>(
    name: Name,
    listener: (event: ClientEventMap[Name]) => void,
  ): () => void;
  /** The number of calls that are waiting for a response. */
  readonly pendingCount: number;
  /**
   * Closes all connections and watches, and stops renewing locks. Pending calls are rejected. A write that was already
   * sent is rejected with OUTCOME_UNKNOWN. If a waiting pop's node has failed, this waits up to 5 s for its shard to requeue
   * what the pop may have taken.
   */
  close(): Promise<void>;
  /** Closes the client at the end of an `await using` block. */
  [Symbol.asyncDispose](): Promise<void>;
}

export class ConnectedClient extends KeyOperations implements CacheClient {
  private readonly namespaces: Namespaces;
  private readonly wrappers: Wrappers;
  private readonly blocking: BlockingCalls;
  private readonly commands: CommandCalls;
  private readonly rateLimits: RateLimits;
  private readonly updates = new KeyedQueue();
  private closed: Promise<void> | null = null;
  private readonly onCommand: WriteListener = (keys, isDone) => this.namespaces.onCommand(keys, isDone);

  constructor(deps: ClientDeps) {
    super(deps);
    this.namespaces = new Namespaces(deps);
    this.wrappers = new Wrappers(this.namespaces);
    this.rateLimits = new RateLimits(deps);
    this.blocking = new BlockingCalls(deps);
    this.commands = new CommandCalls(deps, this.blocking, this.onCommand);
  }

  /** Gives inspect-key.ts and bulk-client.ts access to the client's internals. */
  static depsOf(client: CacheClient): ClientDeps {
    return (client as ConnectedClient).deps;
  }

  override set(key: Key, value: Value, options?: WriteOptions & FormOptions): Promise<Written> {
    this.onWrite(key);
    return super.set(key, value, options);
  }

  override delete(key: Key, options?: CallOptions): Promise<boolean> {
    this.onWrite(key);
    return super.delete(key, options);
  }

  /**
   * Makes sure that a write is ordered after earlier `getOrLoad` calls on the key. A key given as bytes is skipped,
   * because `getOrLoad` doesn't accept such keys.
   */
  private onWrite(key: Key): void {
    if (typeof key === 'string') this.namespaces.withoutPrefix.onWrite(key);
  }

  call<T>(command: string, ...args: unknown[]): Promise<T> {
    return this.commands.call(command, args) as Promise<T>;
  }

  eval<T>(script: string, options?: EvalOptions): Promise<T> {
    return this.commands.eval(script, options) as Promise<T>;
  }

  list<T>(key: Key, options?: CollectionOptions): List<T> {
    return new ListMethods(this.collectionKey(key, options));
  }

  hash<T>(key: Key, options?: CollectionOptions): Hash<T> {
    return new HashMethods(this.collectionKey(key, options));
  }

  unorderedSet<T>(key: Key, options?: CollectionOptions): UnorderedSet<T> {
    return new UnorderedSetMethods(this.collectionKey(key, options));
  }

  sortedSet<T>(key: Key, options?: CollectionOptions): SortedSet<T> {
    return new SortedSetMethods(this.collectionKey(key, options));
  }

  stream<T>(key: Key, options?: CollectionOptions): Stream<T> {
    return new StreamMethods(this.collectionKey(key, options));
  }

  private collectionKey<T>(key: Key, options: CollectionOptions | undefined): CollectionKey<T> {
    return new CollectionKey(this.deps.runner, this.blocking, this.onCommand, key, options);
  }

  namespace<T>(name: string, options?: NamespaceOptions<T>): Namespace<T> {
    return this.namespaces.get(name, options);
  }

  getOrLoad<T>(key: NamespaceKey, loader: Loader<T>, options?: LoadOptions): Promise<T> {
    return (this.namespaces.withoutPrefix as Namespace<T>).getOrLoad(key, loader, options);
  }

  getOrLoadMany<T>(
    keys: Iterable<NamespaceKey>,
    loader: ManyLoader<T>,
    options?: LoadOptions & ManyOptions,
  ): Promise<(T | undefined)[]> {
    return (this.namespaces.withoutPrefix as Namespace<T>).getOrLoadMany(keys, loader, options);
  }

  warm<T>(
    keys: Iterable<NamespaceKey> | AsyncIterable<NamespaceKey>,
    loader: Loader<T, T | undefined>,
    options?: WarmOptions,
  ): Promise<WarmResult> {
    return (this.namespaces.withoutPrefix as Namespace<T>).warm(keys, loader, options);
  }

  wrap<Store extends object>(store: Store, methods: WrappedMethods<Store>, options: WrapOptions): Store {
    return this.wrappers.wrap(store, methods, options);
  }

  invalidateTag(tag: string, options?: InvalidateOptions): Promise<void> {
    return this.namespaces.invalidateTag(tag, options);
  }

  watch<T>(options?: WatchOptions): Watch<T> {
    return new KeyWatch<T>(this.deps, options);
  }

  scan<T>(options?: ScanOptions): AsyncIterable<T> {
    return scan(this.deps, options) as AsyncIterable<T>;
  }

  deletePrefix(prefix: Key, options?: CallOptions): Promise<number> {
    return deletePrefix(this.deps, prefix, options);
  }

  clear(options?: ClearOptions): Promise<void> {
    return clear(this.deps, options).finally(() => this.namespaces.dropNearCopies());
  }

  lock(key: Key, options?: LockOptions): Promise<Lock> {
    return asOperation('lock', options, lock(this.deps, key, options));
  }

  tryLock(key: Key, options?: TryLockOptions): Promise<Lock | undefined> {
    return asOperation('tryLock', options, tryLock(this.deps, key, options));
  }

  withLock<T>(key: Key, work: (lock: Lock) => Awaitable<T>, options?: LockOptions): Promise<T> {
    return asOperation('withLock', options, withLock(this.deps, key, work, options));
  }

  semaphore(name: string, options: SemaphoreOptions): Semaphore {
    return createSemaphore(this.deps, name, options);
  }

  election(key: Key, options?: ElectionOptions): Election {
    return createElection(this.deps, key, options);
  }

  rateLimit(key: Key, options: RateLimitOptions): Promise<RateLimitResult> {
    return this.rateLimits.request(key, options);
  }

  idempotent<T>(
    key: Key,
    work: (context: IdempotentContext) => Awaitable<T>,
    options?: IdempotentOptions,
  ): Promise<T> {
    return asOperation('idempotent', options, idempotent(this.deps, key, work, options));
  }

  update<T>(key: Key, change: Updater<T>, options?: UpdateOptions): Promise<T | undefined> {
    return asOperation('update', options, update(this.deps, this.updates, key, change, options));
  }

  transaction<T>(work: (transaction: Transaction) => Awaitable<T>, options?: CallOptions): Promise<T> {
    return asOperation('transaction', options, transaction(this.deps, work, options));
  }

  on<Name extends keyof ClientEventMap>(
    name: Name,
    listener: (event: ClientEventMap[Name]) => void,
  ): () => void {
    return this.deps.events.on(name, listener);
  }

  get pendingCount(): number {
    return this.deps.runner.pendingCount + this.blocking.count;
  }

  close(): Promise<void> {
    const { waits, dispatcher } = this.deps;
    waits.close();
    dispatcher.acceptsOperations = false;
    // Pending calls are rejected before this promise resolves.
    return (this.closed ??= new Promise<void>((closed) =>
      this.blocking.close(() => dispatcher.close(closed)),
    ).then(afterRejections));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

/**
 * Creates a client, and waits until it has the shard map, unless `lazy` is set. Rejects with INVALID_ARGUMENT or
 * UNAUTHENTICATED, or with UNAVAILABLE if no endpoint sends the map by the deadline. A failed attempt leaves no
 * connection open.
 */
export function connectWith(ports: ClientPorts, options: ConnectOptions): Promise<CacheClient> {
  return new Promise((resolve, reject) => {
    const settings = readConnectOptions(options);
    const deps = createDeps(ports, settings);
    const { dispatcher } = deps;
    const client = new ConnectedClient(deps);
    if (settings.isLazy) {
      dispatcher.start(() => undefined);
      return resolve(client);
    }
    const fail = (error: QuorateError): void => {
      void client.close();
      reject(error);
    };
    const cancelTimer = ports.timers.after(settings.deadlineMs, () =>
      fail(noCluster(settings, dispatcher.lastFailure)),
    );
    dispatcher.start((rejection) => {
      cancelTimer();
      if (rejection === null) resolve(client);
      else fail(rejection);
    });
  });
}

function createDeps(ports: ClientPorts, settings: ClientSettings): ClientDeps {
  const { deadlineMs, hasDefaultDeadline } = settings;
  const dispatcher = new RequestDispatcher(ports, settings);
  const events = new ClientEvents(settings.logger, () => ports.clock.monoMs());
  const signals = new AbortSignals();
  const waits = new Waits(ports.timers, signals);
  const shared = { ...ports, dispatcher, events, deadlineMs, hasDefaultDeadline };
  const breakers = settings.hasBreakers ? new ShardBreakers(shared) : null;
  waits.onClose(() => breakers?.close());
  const mapIsKnown = new Promise<void>((resolve) => {
    dispatcher.onConnection = (isConnected, detail) => {
      if (!isConnected) return events.emit('disconnected', { reason: detail });
      resolve();
      events.emit('connected', { address: detail });
    };
  });
  dispatcher.onClusterReplaced = (previousClusterId) =>
    events.emit('resync', { clusterId: dispatcher.routes.clusterId, previousClusterId });
  dispatcher.routes.onRewind = (shard) => {
    const { clusterId } = dispatcher.routes;
    events.emit('resync', { clusterId, previousClusterId: clusterId, shard });
  };
  const runner = new CallRunner({ ...shared, breakers, signals });
  waits.onClose(() => runner.close());
  const knownTags = new KnownTags(() => dispatcher.pendingCount < settings.pendingCountMax / 2);
  return {
    ...shared,
    knownTags,
    markerReads: new SharedReads(dispatcher),
    ageClock: new AgeClock(ports.clock),
    mapIsKnown,
    waits,
    runner,
  };
}

function noCluster({ endpoints, deadlineMs }: ClientSettings, lastFailure: string): QuorateError {
  return new QuorateError(
    'UNAVAILABLE',
    `can't connect to a cluster at ${endpoints.join(', ')} within ${deadlineMs} ms (${lastFailure})`,
    { endpoints: endpoints.join(',') },
    { cause: new QuorateError('UNAVAILABLE', lastFailure) },
  );
}
