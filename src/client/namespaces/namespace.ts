/** The public types of namespaces. docs/guides/sdk.md explains them with examples. */
import type { PlatformSignal } from '../calls/waits.js';
import type { CallOptions } from '../client-options.js';
import type { Duration } from '../arguments.js';

/** A key inside a namespace. The cluster has it as `NAME:KEY`. */
export type NamespaceKey = string | number;

/** Bytes as an integer, or `'512kb'`, `'64mb'`, `'1gb'` (powers of 1,024). */
export type Size = number | `${number}${'kb' | 'mb' | 'gb'}`;

/**
 * `structured` keeps dates, maps, sets, bigints, bytes and cycles. `json` can be read by any client. `msgpack` is compact, and keeps
 * dates and bytes. `bytes` takes a `Uint8Array` as it is. Each refuses a value that it would not return as it was.
 */
export type CodecName = 'structured' | 'json' | 'msgpack' | 'bytes';

export interface Codec<T> {
  /** Stored with each value. Values with another name count as missing, so change it when the format changes. */
  readonly name: string;
  encode(value: T): Uint8Array;
  decode(bytes: Uint8Array): T;
}

/** The part of Standard Schema (standardschema.dev) that is used. Schemas of Zod, Valibot and ArkType fit. */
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

/** How long a value lives. A call's options replace those of its namespace. */
export interface LifetimeOptions {
  /** How long the value is fresh. Default: for ever. */
  readonly ttl?: Duration;
  /** Each `ttl` is shortened by a random part of up to this, from 0 (default) to 1, so that keys don't end together. */
  readonly jitter?: number;
  /** For this long after the `ttl`, `getOrLoad` returns the old value at once, and loads the new one in the background. */
  readonly staleWhileRevalidate?: Duration;
  /** For this long after the `ttl`, `getOrLoad` returns the old value if the loader fails. */
  readonly staleIfError?: Duration;
  /** `invalidateTag` with any of these invalidates the value. At most 16. Where users have rights by prefix, a tag begins with the user's. */
  readonly tags?: readonly string[];
}

export interface StalenessOptions {
  /** How old an answer of the near cache may be. Default 1 s. With 0 the cluster is asked. */
  readonly maxStale?: Duration;
  /**
   * What a read does when the cluster does not answer. `throw` (default) rejects. `miss` acts as if the key were missing, so
   * `getOrLoad` calls its loader. `stale` first tries any replica, and then the near cache, whatever the age of their copies is.
   */
  readonly onUnavailable?: 'throw' | 'miss' | 'stale';
}

export interface LoaderOptions {
  /** After this time the loader's signal fires, and it counts as failed. Default 10 s. */
  readonly loadTimeout?: Duration;
  /** How long to wait for loaders of other processes. Default: long enough to outlast one that dies, and one that follows it. */
  readonly wait?: Duration;
  /** A hit within this time before the end of the `ttl` loads the value again in the background. */
  readonly refreshAhead?: Duration;
  /** How long it is remembered that a loader returned undefined or null. By default undefined is not, and null like any value. */
  readonly negativeTtl?: Duration;
}

export interface NamespaceOptions<T> extends LifetimeOptions, StalenessOptions, LoaderOptions {
  /** Default `structured`. */
  readonly codec?: CodecName | Codec<T>;
  /** Checks values that are written, and those that are read. It must accept its own output. */
  readonly schema?: StandardSchema<T>;
  /** Values that are larger once encoded are compressed. Default: none are. */
  readonly compressOver?: Size;
  /** Keeps values that were read in this process, up to 32 MiB or `bytesMax`. Values of plain objects and arrays are frozen. */
  readonly near?: boolean | { readonly bytesMax: Size };
  /** After `failures` loaders (default 5) have failed in a row, none is called for `pause` (default 10 s). Default: off. */
  readonly loaderBreaker?: boolean | { readonly failures?: number; readonly pause?: Duration };
}

export interface GetOptions extends CallOptions, StalenessOptions {}
export interface SetOptions extends CallOptions, LifetimeOptions {}
/** `deadline` and `signal` end this caller's wait, also for a loader. The load itself goes on, since others may share it. */
export interface LoadOptions extends GetOptions, SetOptions, LoaderOptions {}

export interface LoaderContext<T> {
  readonly key: string;
  /** Fires at the `loadTimeout`, and when the client is closed. */
  readonly signal: PlatformSignal;
  /** The fencing token of the lease: higher for each load of this key. 0 if the cluster could not give a lease. */
  readonly token: number;
  /** The value that is being replaced, if there is one. */
  readonly stale: T | undefined;
}

export type Loader<T, Result = T> = (context: LoaderContext<T>) => Result | Promise<Result>;

export interface Entry<T> {
  readonly value: T;
  readonly version: number;
  /** How long it is still fresh; null: for ever. */
  readonly ttlMs: number | null;
  /** Who answered. `replica` only with `onUnavailable: 'stale'`. */
  readonly source: 'near' | 'cluster' | 'replica';
  /** The value was the key's at most this long before the call. Infinity if that is not known. */
  readonly stalenessMs: number;
}

/** Counts since the namespace was made, in this process. */
export interface NamespaceStats {
  /** Includes `nearHits` and `staleHits`. */
  readonly hits: number;
  readonly nearHits: number;
  readonly staleHits: number;
  readonly misses: number;
  /** Calls of loaders, including those that failed. */
  readonly loads: number;
  readonly loadErrors: number;
  readonly nearEntries: number;
  readonly nearBytes: number;
}

/** The keys with one prefix, whose values have one type and share their options. */
export interface Namespace<T> {
  readonly name: string;
  /** The value while it is fresh; else undefined. */
  get(key: NamespaceKey, options?: GetOptions): Promise<T | undefined>;
  /** The same, with where it came from and how old it may be. */
  getEntry(key: NamespaceKey, options?: GetOptions): Promise<Entry<T> | undefined>;
  /** A loader that is running for the key can't replace this value. Rejects with INVALID_ARGUMENT if codec or schema refuse it. */
  set(key: NamespaceKey, value: T, options?: SetOptions): Promise<void>;
  /** A loader that is running for the key stores nothing. Returns whether anything was stored under the key. */
  delete(key: NamespaceKey, options?: CallOptions): Promise<boolean>;
  /**
   * The value; if it is missing, what the loader returns. One loader holds a key's lease at a time in the whole cluster, and the
   * other callers wait for it. Rejects with the loader's error, or with DEADLINE_EXCEEDED after `loadTimeout` or `wait`.
   */
  getOrLoad<Result extends T | undefined = T>(
    key: NamespaceKey,
    loader: Loader<T, Result>,
    options?: LoadOptions,
  ): Promise<T | Extract<Result, undefined>>;
  /** Deletes all keys of the namespace except held locks, page by page. */
  clear(options?: CallOptions): Promise<void>;
  stats(): NamespaceStats;
  /** Frees the near cache and the name. Closing the client does so, too. */
  close(): void;
}
