/** The public types of the operations on keys. */
import type { CallOptions, ManyOptions, ReadOptions, WriteOptions } from '../client-options.js';
import type { Duration } from '../arguments.js';
import type { Key, Value } from '../keys-and-values.js';

/** The form in which a value is returned: its bytes (the default), UTF-8 text, or parsed JSON. */
export type ValueForm = 'bytes' | 'string' | 'json';

export interface AsBytes {
  readonly as?: 'bytes';
}
export interface AsString {
  readonly as: 'string';
}
export interface AsJson {
  readonly as: 'json';
}

export interface ValueWithMeta<T> {
  readonly value: T;
  /** Grows with every change of the key; for `compareAndSet` and `compareAndDelete`. */
  readonly version: number;
  /** The remaining time to live; null: the value does not expire. */
  readonly ttlMs: number | null;
}

export interface Written {
  /** The key's version after the write. */
  readonly version: number;
}

export interface Applied {
  /** Whether the condition held and the operation took effect. */
  readonly applied: boolean;
  /** The key's version now; 0: it is absent. */
  readonly version: number;
}

export interface IncrementOptions extends CallOptions {
  /** The time to live of a key that was absent. One that exists keeps its own. */
  readonly ttl?: Duration;
}

/**
 * Each method returns a promise that is settled by its deadline. Errors are `QuorateError`s; only an aborted call rejects with the
 * signal's reason.
 */
export interface KeyClient {
  /** The key's value, or null when it has none. Rejects with WRONG_TYPE when `as: 'json'` meets a value that is no JSON. */
  get(key: Key, options?: ReadOptions & AsBytes): Promise<Uint8Array | null>;
  get(key: Key, options: ReadOptions & AsString): Promise<string | null>;
  get<T = unknown>(key: Key, options: ReadOptions & AsJson): Promise<T | null>;
  /** The same with version and time to live. */
  getWithMeta(key: Key, options?: ReadOptions & AsBytes): Promise<ValueWithMeta<Uint8Array> | null>;
  getWithMeta(key: Key, options: ReadOptions & AsString): Promise<ValueWithMeta<string> | null>;
  getWithMeta<T = unknown>(key: Key, options: ReadOptions & AsJson): Promise<ValueWithMeta<T> | null>;
  has(key: Key, options?: ReadOptions): Promise<boolean>;
  /** The time to live in milliseconds: Infinity if the key does not expire, null if it is absent. */
  ttl(key: Key, options?: ReadOptions): Promise<number | null>;
  /** Sets the value. Without `ttl`, `expireAt` or `keepTtl` it does not expire. */
  set(key: Key, value: Value, options?: WriteOptions): Promise<Written>;
  /** Sets the value if the key is absent. */
  setIfAbsent(key: Key, value: Value, options?: WriteOptions): Promise<Applied>;
  /** Sets the value if the key exists. */
  setIfPresent(key: Key, value: Value, options?: WriteOptions): Promise<Applied>;
  /** Deletes the key. Returns whether it existed. */
  delete(key: Key, options?: CallOptions): Promise<boolean>;
  /** Sets the value if the key's version is the expected one; 0: if the key is absent. */
  compareAndSet(key: Key, expectedVersion: number, value: Value, options?: WriteOptions): Promise<Applied>;
  /** Deletes the key if its version is the expected one. */
  compareAndDelete(key: Key, expectedVersion: number, options?: CallOptions): Promise<Applied>;
  /**
   * Adds to the value, a decimal integer, and returns the sum: as a number where that is exact, else as a bigint. An absent
   * key counts as 0; the time to live stays. Rejects with NOT_A_NUMBER, or OVERFLOW beyond signed 64 bits.
   */
  increment(key: Key, delta?: number | bigint, options?: IncrementOptions): Promise<number | bigint>;
  /** Gives the key a new time to live. Returns whether it existed. */
  touch(key: Key, ttl: Duration, options?: CallOptions): Promise<boolean>;
  /** Removes the key's time to live. Returns whether it had one. */
  persist(key: Key, options?: CallOptions): Promise<boolean>;
  /** Values in the order of the keys. When any read fails it rejects with `BatchError`, which has the results of the others. */
  getMany(keys: Iterable<Key>, options?: ReadOptions & ManyOptions & AsBytes): Promise<(Uint8Array | null)[]>;
  getMany(keys: Iterable<Key>, options: ReadOptions & ManyOptions & AsString): Promise<(string | null)[]>;
  getMany<T = unknown>(
    keys: Iterable<Key>,
    options: ReadOptions & ManyOptions & AsJson,
  ): Promise<(T | null)[]>;
  /** Sets each value; entries may be a `Map`. Results and `BatchError` as with `getMany`. This is no transaction. */
  setMany(entries: Iterable<readonly [Key, Value]>, options?: WriteOptions & ManyOptions): Promise<Written[]>;
  /** Deletes each key. Returns for each whether it existed; `BatchError` as with `getMany`. */
  deleteMany(keys: Iterable<Key>, options?: ManyOptions): Promise<boolean[]>;
}
