/** The public types of namespaces. docs/guides/read-through.md explains them with examples. */
/// <reference lib="esnext.disposable" preserve="true" />
import type { Duration } from '../arguments.js';
import type { AbortSource, PlatformSignal } from '../calls/waits.js';
import type { CallOptions, ManyOptions } from '../client-options.js';
import type { Updater } from '../coordination/transaction.js';
import type { Applied, Entry, IncrementOptions, Written } from '../keys/key-client.js';
import type { Watch } from '../watch/key-watch.js';

/** A key within a namespace. It is stored as `NAME:KEY`. */
export type NamespaceKey = string | number;

/** An integer number of bytes, or a string such as `'512kb'`, `'64mb'` or `'1gb'` (powers of 1,024). */
export type Size = number | `${number}${'kb' | 'mb' | 'gb'}`;

/**
 * `structured` is the client's default encoding, and supports dates, maps, sets, bigints, bytes and cycles. `json` is
 * readable by any client. `msgpack` is compact, and supports dates and bytes. `bytes` stores a `Uint8Array` unchanged.
 * Each codec rejects values that wouldn't read back unchanged, except that `json` and `msgpack` drop undefined properties
 * and turn -0 into 0.
 */
export type CodecName = 'structured' | 'json' | 'msgpack' | 'bytes';

/** Your own encoding for a namespace's values. */
export interface Codec<T> {
  /**
   * Stored with each value. Values written under another name are unreadable (see `onUnreadable`), so change the name
   * when the format changes.
   */
  readonly name: string;
  /** Converts a value to the bytes that are stored. */
  encode(value: T): Uint8Array;
  /** Converts stored bytes to a value. If it throws, the value is unreadable (see `onUnreadable`). */
  decode(bytes: Uint8Array): T;
}

/**
 * The part of Standard Schema (standardschema.dev) that the SDK uses. Zod, Valibot and ArkType schemas implement it.
 */
export interface StandardSchema<T> {
  readonly '~standard': {
    readonly validate: (value: unknown) => SchemaResult<T> | Promise<SchemaResult<T>>;
  };
}

type SchemaResult<T> =
  | { readonly value: T; readonly issues?: undefined }
  | {
      readonly issues: readonly {
        readonly message: string;
        readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
      }[];
    };

/** How long a value lives. A call's options override the namespace's options. */
export interface LifetimeOptions {
  /** How long the value is fresh. Default: forever. */
  readonly ttl?: Duration;
  /**
   * Shortens each `ttl` by a random fraction, so that keys don't all expire together. This option is the largest such
   * fraction, from 0 (default) to 1.
   */
  readonly jitter?: number;
  /** For this long after the `ttl`, `getOrLoad` returns the old value immediately and reloads it in the background. */
  readonly staleWhileRevalidate?: Duration;
  /**
   * For this long after the `ttl`, `getOrLoad` returns the old value if a loader fails in any process, or if the
   * `deadline` passes. While loads keep failing, it returns the old value immediately and retries in the background.
   */
  readonly staleIfError?: Duration;
  /**
   * Up to 16 tags. Calling `invalidateTag` with any of them invalidates the value. If your user is limited to a key
   * prefix, start each tag with that prefix.
   *
   * A read names the tags of its call and of its namespace, and treats a value that was stored without one of them as
   * missing. The value that `getOrLoad` then stores keeps the old tags too. For conditional writes, `touch` and
   * `persist`, such a value is present. `update`, `increment`, and `compareAndSet` with version 0 fail with `WRONG_TYPE`.
   *
   * A read takes a second round trip only for a tag that it doesn't name, and that this client hasn't recently seen on
   * the key, or to confirm an invalidation.
   */
  readonly tags?: readonly string[];
}

/** How old a value a namespace's read accepts. A call's options override the namespace's options. */
export interface StalenessOptions {
  /**
   * The maximum age of a value from the near cache (the in-process cache that `near` enables). Default 1 s. With 0,
   * every read goes to the cluster.
   */
  readonly maxStale?: Duration;
  /**
   * What a read does when the cluster doesn't respond. `throw` (default) rejects. `miss` treats the key as missing, so
   * `getOrLoad` calls its loader. `stale` tries any replica and then the near cache, and accepts a value of any age.
   */
  readonly onUnavailable?: 'throw' | 'miss' | 'stale';
}

/** How `getOrLoad` runs loaders. A call's options override the namespace's options. */
export interface LoaderOptions {
  /** After this time, the loader's signal fires and the load fails. Default 10 s. */
  readonly loadTimeout?: Duration;
  /**
   * How long to wait for another process's loader. Default: 2 * (`loadTimeout` + 2 s), enough for one crashed loader
   * and its successor.
   */
  readonly wait?: Duration;
  /**
   * During this period before the `ttl` ends, `getOrLoad` also reloads the value in the background. If `negativeTtl`,
   * the loader or a rule gives a value too short a lifetime for that, it is reloaded after half of its lifetime.
   */
  readonly refreshAhead?: Duration;
  /**
   * How long to cache a loader's undefined or null result. By default, undefined isn't cached, and null is cached like
   * any value.
   */
  readonly negativeTtl?: Duration;
}

/** The options of `cache.namespace`. */
export interface NamespaceOptions<T> extends LifetimeOptions, StalenessOptions, LoaderOptions {
  /**
   * Names the form of the values. Change it whenever their shape, schema or codec changes. A namespace reads only values
   * of its own version, and two versions can be cached under a key at once. Other clients, and the client's own methods,
   * see such values as missing. A string or a whole number. Default: none.
   */
  readonly version?: string | number;
  /** Default `structured`. Change the `version` with it, because plain text doesn't show which codec wrote it. */
  readonly codec?: CodecName | Codec<T>;
  /**
   * Validates values on every write and read. A write is rejected unless the schema accepts its own output and leaves it
   * unchanged, so convert units in the loader.
   */
  readonly schema?: StandardSchema<T>;
  /**
   * What a read does with a stored value that the codec or schema rejects. `throw` (default) rejects with WRONG_TYPE.
   * `miss` treats the key as missing, so `getOrLoad` overwrites the value. Both emit the `unreadable` event.
   */
  readonly onUnreadable?: 'throw' | 'miss';
  /** Compresses values whose encoded size exceeds this, and rejects those above 256 MiB. Default: no compression. */
  readonly compressOver?: Size;
  /**
   * Caches values in this process, up to `bytesMax` (default 32 MiB) of estimated memory. The real memory stays below
   * twice that. All reads and loads then return plain objects and arrays frozen. Off by default.
   */
  readonly near?: boolean | { readonly bytesMax: Size };
  /**
   * Returns the keys that are likely to be read after this one. They are read from the cluster into the near cache in
   * the background, without calling a loader. Requires `near`.
   */
  prefetch?(this: void, key: string, value: T): readonly NamespaceKey[];
  /**
   * After `failures` (default 5) consecutive loader failures, no loader is called for `pause` (default 10 s). Off by
   * default.
   */
  readonly loaderBreaker?: boolean | { readonly failures?: number; readonly pause?: Duration };
}

/** The options of a read in a namespace. */
export interface GetOptions extends CallOptions, StalenessOptions {}
/** The options of a write in a namespace. */
export interface SetOptions extends CallOptions, LifetimeOptions {}
/**
 * `deadline` and `signal` only stop this caller from waiting. The load continues, because other callers may share it.
 */
export interface LoadOptions extends GetOptions, SetOptions, LoaderOptions {}

/** What `getOrLoad` passes to a loader. */
export interface LoaderContext<T> {
  /** The key to load, without the namespace's prefix. A numeric key is passed as a string. */
  readonly key: string;
  /** Fires at the `loadTimeout`, and when the client is closed. */
  readonly signal: PlatformSignal;
  /**
   * A loader normally holds a cluster-wide lease on its key. This is the lease's fencing token, which increases with
   * each load of the key. It is 0 if the loader runs without a lease.
   */
  readonly token: number;
  /** The value that is being replaced, if there is one. */
  readonly stale: T | undefined;
  /**
   * Overrides the call's options for this value. Tags are added to the call's tags. If a tag is new to both the key and
   * this process, the loader is called a second time, because the tag may have been invalidated during the first call.
   */
  readonly setOptions: (options: LifetimeOptions) => void;
  /** Returns the loader's result without caching it. An old value stays as it is. */
  readonly skip: () => void;
}

/**
 * Fetches a value that isn't cached, or returns undefined if there is none. If it throws, the waiting callers in this
 * process get its error, and those in other processes get UNAVAILABLE.
 */
export type Loader<T, Result = T> = (context: LoaderContext<T>) => Result | Promise<Result>;

/** What `getOrLoadMany` passes to a loader. */
export interface ManyLoaderContext {
  /** The keys to load, without duplicates or the namespace's prefix. Numeric keys are passed as strings. */
  readonly keys: string[];
  /** Fires at the `loadTimeout`, and when the client is closed. */
  readonly signal: PlatformSignal;
  /** Overrides the call's options for one key's value. Invalid options fail that key. See `LoaderContext`. */
  readonly setOptions: (key: NamespaceKey, options: LifetimeOptions) => void;
  /** Returns one key's result without caching it. */
  readonly skip: (key: NamespaceKey) => void;
}

/** Fetches the values of several keys, and returns them by key. It leaves out the keys that have no value. */
export type ManyLoader<T> = (
  context: ManyLoaderContext,
) => ReadonlyMap<NamespaceKey, T | undefined> | Promise<ReadonlyMap<NamespaceKey, T | undefined>>;

/** `deadline` applies to each key. */
export interface WarmOptions extends LoadOptions {
  /** The maximum number of keys in progress, from 1 to 10,000. Default 8. */
  readonly concurrency?: number;
}

/** The result of `warm`. */
export interface WarmResult {
  /** The number of keys for which this call ran the loader. */
  readonly loaded: number;
  /** The number of keys that were already cached, or that another caller loaded. */
  readonly skipped: number;
}

/** `deadline` applies to the whole call. */
export interface WarmNearOptions extends CallOptions {
  /** The maximum number of keys, from 1 to 1,000 (default). */
  readonly limit?: number;
}

/** The options of `Namespace.watch`. Keys and prefixes don't include the namespace's prefix. */
export interface NamespaceWatchOptions {
  /**
   * Watches the keys that start with any of these prefixes. Without `prefix` and `key`, it watches the whole namespace.
   */
  readonly prefix?: string | readonly string[];
  /** Watches exactly these keys. */
  readonly key?: NamespaceKey | readonly NamespaceKey[];
  /** The `position` of an earlier event or watch, `'oldest'`, or `'now'` (default). */
  readonly from?: string | undefined;
  /** Whether `set` events include the value. Default true. */
  readonly values?: boolean;
  /** When the signal fires, the `for await` loop over the watch throws the signal's reason. */
  readonly signal?: AbortSource;
}

/** `deadline` applies to each page. */
export interface NamespaceScanOptions extends CallOptions {
  /** Returns only the keys that start with this, after the namespace's prefix. Default: all keys. */
  readonly prefix?: string;
  /** The lowest key to return, in either direction. */
  readonly start?: string;
  /** Returns only keys that sort before this one, in either direction. */
  readonly end?: string;
  /** Default `ascending`. */
  readonly direction?: 'ascending' | 'descending';
  /** The maximum number of keys to return. */
  readonly limit?: number;
  /** Resumes after this key in the scan's direction. */
  readonly after?: string;
  /** `key` (default) sorts by bytes. `none` returns keys as they are found, and allows only `prefix` and `limit`. */
  readonly order?: 'key' | 'none';
}

/** Shows whether prefetching helps. Prefetched values don't count as hits or misses until you read them. */
export interface PrefetchStats {
  /** The number of values that were added to the near cache. */
  readonly fetched: number;
  /** How many of those values the application has read at least once. */
  readonly used: number;
  /** The number of related keys that didn't fit in the queue, or of hot values that didn't fit in the near cache. */
  readonly dropped: number;
  /** The number of failed reads, and of failures of the `prefetch` function. */
  readonly errors: number;
}

/** The number of hits and misses of one method that `wrap` caches. */
export interface MethodStats {
  readonly hits: number;
  readonly misses: number;
}

/** Counters for this process, since the namespace was opened or `resetStats` was called. */
export interface NamespaceStats {
  /** Includes `nearHits` and `staleHits`. */
  readonly hits: number;
  /** The number of reads that the near cache served. */
  readonly nearHits: number;
  /** The number of reads that returned an old value. */
  readonly staleHits: number;
  /** The number of reads that found no value. */
  readonly misses: number;
  /** The number of loader calls, including failed ones. */
  readonly loads: number;
  /** The number of loader calls that failed for all of their keys. */
  readonly loadErrors: number;
  /** The number of entries in the near cache now. */
  readonly nearEntries: number;
  /** The estimated memory of the near cache now, in bytes. */
  readonly nearBytes: number;
  /** For the `prefetch` option. */
  readonly prefetched: PrefetchStats;
  /** For `warmNear`. */
  readonly warmed: PrefetchStats;
  /** For each method that `wrap` caches in this namespace. Failed loads aren't counted. */
  readonly methods: Readonly<Record<string, MethodStats>>;
}

/**
 * The keys under one prefix, with a shared value type and default options. It has the same key-value methods as the
 * client. A key counts as missing once its value is past its `ttl` or has been invalidated. Writes reject with
 * INVALID_ARGUMENT if the codec or schema rejects the value.
 */
export interface Namespace<T> {
  /** The name that was passed to `cache.namespace`. */
  readonly name: string;
  /** Returns the value, or undefined. Rejects with WRONG_TYPE if the value can't be read; see `onUnreadable`. */
  get(key: NamespaceKey, options?: GetOptions): Promise<T | undefined>;
  /** Like `get`, but also returns the version, the TTL, the source and the maximum staleness. */
  getEntry(key: NamespaceKey, options?: GetOptions): Promise<Entry<T> | undefined>;
  /**
   * Returns the values in the order of the keys. If any read fails, it rejects with a `BatchError` that has every
   * result.
   */
  getMany(keys: Iterable<NamespaceKey>, options?: GetOptions & ManyOptions): Promise<(T | undefined)[]>;
  /** Returns whether `get` would return a value. */
  has(key: NamespaceKey, options?: GetOptions): Promise<boolean>;
  /** Returns how many milliseconds the value stays fresh, Infinity if it has no TTL, or undefined if it is missing. */
  ttl(key: NamespaceKey, options?: GetOptions): Promise<number | undefined>;
  /** Stores the value. A loader that is already running for the key can't overwrite it. */
  set(key: NamespaceKey, value: T, options?: SetOptions): Promise<Written>;
  /**
   * Stores `[key, value]` pairs, or the entries of a `Map`. It isn't atomic, and rejects with a `BatchError` if any
   * write fails.
   */
  setMany(
    entries: Iterable<readonly [NamespaceKey, T]>,
    options?: SetOptions & ManyOptions,
  ): Promise<Written[]>;
  /** Stores the value only if the key is missing. */
  setIfAbsent(key: NamespaceKey, value: T, options?: SetOptions): Promise<Applied>;
  /** Stores the value only if the key has a value. */
  setIfPresent(key: NamespaceKey, value: T, options?: SetOptions): Promise<Applied>;
  /** Stores the value only if the key has the expected version. Version 0 means that the key must be missing. */
  compareAndSet(key: NamespaceKey, expectedVersion: number, value: T, options?: SetOptions): Promise<Applied>;
  /** Deletes the key only if it has the expected version. */
  compareAndDelete(key: NamespaceKey, expectedVersion: number, options?: CallOptions): Promise<Applied>;
  /**
   * Deletes the key, and returns whether anything was stored under it. A loader that is already running won't store its
   * value.
   */
  delete(key: NamespaceKey, options?: CallOptions): Promise<boolean>;
  /** Deletes the keys, and returns the result of `delete` for each. Rejects with a `BatchError` if any delete fails. */
  deleteMany(keys: Iterable<NamespaceKey>, options?: ManyOptions): Promise<boolean[]>;
  /**
   * Adds `delta` (default 1) to an integer, and returns the sum. A missing key counts as 0 and gets the namespace's
   * TTL. Rejects with NOT_A_NUMBER or OVERFLOW.
   *
   * This normally takes a single write. It also needs a read if the namespace has tags, `staleWhileRevalidate`,
   * `staleIfError`, a `version`, a schema, or a codec other than `structured` and `json`.
   */
  increment(key: NamespaceKey, delta?: number | bigint, options?: IncrementOptions): Promise<number | bigint>;
  /** Keeps the value fresh for `ttl` from now, and returns whether there was a value. */
  touch(key: NamespaceKey, ttl: Duration, options?: CallOptions): Promise<boolean>;
  /** Removes the value's TTL, and returns whether it had one. */
  persist(key: NamespaceKey, options?: CallOptions): Promise<boolean>;
  /**
   * Changes a value atomically, and returns the new value. `change` runs again after each conflict, until the deadline.
   * An existing value keeps its tags, and also its TTL unless you pass `ttl`. It keeps the properties that the schema
   * drops and the exact text of JSON numbers too, or the call rejects with WRONG_TYPE.
   */
  update(
    key: NamespaceKey,
    change: Updater<T>,
    options?: CallOptions & Pick<LifetimeOptions, 'ttl'>,
  ): Promise<T | undefined>;
  /**
   * Returns the value. If it is missing, calls the loader and stores the result. The loader runs under a cluster-wide
   * lease on the key, and other callers wait for its result instead of calling their own loaders. Rejects with the
   * loader's error, with UNAVAILABLE if the loader failed in another process, with DEADLINE_EXCEEDED after
   * `loadTimeout` or `wait`, or with WRONG_TYPE if the key has a value that can't be read.
   */
  getOrLoad<Result extends T | undefined = T>(
    key: NamespaceKey,
    loader: Loader<T, Result>,
    options?: LoadOptions,
  ): Promise<T | Extract<Result, undefined>>;
  /**
   * Like `getOrLoad` for many keys. It returns the values in the order of the keys, and calls the loader once with the
   * missing keys that no other caller is loading. The loader doesn't wait for the other keys. It is called again for
   * keys that this call has to take over, for keys with new tags, for keys whose shard took more than a second to
   * respond, and for each further 5,000 keys.
   *
   * If the loader throws, the call rejects with that error. Any other failure affects only its key, and the call
   * rejects with a `BatchError` that has every result.
   */
  getOrLoadMany(
    keys: Iterable<NamespaceKey>,
    loader: ManyLoader<T>,
    options?: LoadOptions & ManyOptions,
  ): Promise<(T | undefined)[]>;
  /**
   * Calls `getOrLoad` for each key, `concurrency` keys at a time. After a failure it starts no more keys, waits for
   * those in progress, and rejects with the first error.
   */
  warm(
    keys: Iterable<NamespaceKey> | AsyncIterable<NamespaceKey>,
    loader: Loader<T, T | undefined>,
    options?: WarmOptions,
  ): Promise<WarmResult>;
  /**
   * Fills the near cache with the namespace's keys that all clients have read most in the last minute, and returns how
   * many values it cached. It evicts nothing. Requires `near`, and permission to read the whole namespace. If it rejects
   * with DEADLINE_EXCEEDED, the values that it has read stay cached.
   */
  warmNear(options?: WarmNearOptions): Promise<number>;
  /**
   * Streams changes with decoded values, and with keys that don't include the namespace's prefix. Throws
   * INVALID_ARGUMENT if an option is invalid.
   */
  watch(options?: NamespaceWatchOptions): Watch<T>;
  /** Lists the stored keys without the namespace's prefix. This includes keys that are stale or being loaded. */
  scan(options?: NamespaceScanOptions): AsyncIterable<string>;
  /** Deletes all keys in the namespace except held locks, page by page. */
  clear(options?: CallOptions): Promise<void>;
  /** Returns this process's counters. It sends no request. */
  stats(): NamespaceStats;
  /** Sets the counters of `stats` to zero. The near cache keeps its values. */
  resetStats(): void;
  /**
   * Frees the near cache, and lets the name be opened with other options. Closing the client closes all its namespaces.
   */
  close(): void;
  /** Closes the namespace at the end of a `using` block. */
  [Symbol.dispose](): void;
  /** Closes the namespace at the end of an `await using` block. */
  [Symbol.asyncDispose](): Promise<void>;
}
