/** `quorate/keyv`: a store for Keyv, and therefore for cache-manager. See docs/guides/adapters.md for examples. */
import type { CacheClient } from '../sdk.js';
import { checkClient, entriesOf, store } from './prefixed-keys.js';

/**
 * Stores the values of one `Keyv` under `NAMESPACE:KEY`. Calls reject with the client's errors. `keyv.disconnect()`
 * leaves the client open.
 *
 * There is no `setMany` or `deleteMany`, whose results differ between Keyv's versions. Keyv 5 then calls `set` or
 * `delete` for all keys at once, and the client batches them.
 */
export class KeyvQuorate {
  /** The store claims to be Redis, because Keyv offers `iterator()` only for dialects on its built-in list. */
  readonly opts = { dialect: 'redis' };
  /** A `Keyv` writes its namespace here, so two of them can't share a store. The stores can share one client. */
  namespace: string | undefined;

  /** Throws INVALID_ARGUMENT if `cache` isn't a client. */
  constructor(private readonly cache: CacheClient) {
    checkClient(cache);
  }

  /** Returns what Keyv stored. That is a string, unless its serialization is turned off. */
  async get<Value = string>(key: string): Promise<Value | undefined> {
    return (await this.cache.get(this.prefix + key)) as Value | undefined;
  }

  async getMany<Value = string>(keys: string[]): Promise<(Value | undefined)[]> {
    return (await this.cache.getMany(this.prefixed(keys))) as (Value | undefined)[];
  }

  async set(key: string, value: string, ttlMs?: number): Promise<void> {
    await store(this.cache, this.prefix + key, value, ttlMs);
  }

  has(key: string): Promise<boolean> {
    return this.cache.has(this.prefix + key);
  }

  hasMany(keys: string[]): Promise<boolean[]> {
    return Promise.all(keys.map((key) => this.has(key)));
  }

  delete(key: string): Promise<boolean> {
    return this.cache.delete(this.prefix + key);
  }

  /** Deletes only this namespace's keys. */
  async clear(): Promise<void> {
    await this.cache.deletePrefix(this.prefix);
  }

  iterator(): AsyncGenerator<[key: string, value: string], void> {
    return entriesOf(this.cache, this.prefix);
  }

  /** Keyv listens for errors here. This store reports errors only by rejecting calls. */
  on(_event: string, _listener: (error: unknown) => void): this {
    return this;
  }

  private get prefix(): string {
    return `${this.namespace || 'keyv'}:`;
  }

  private prefixed(keys: readonly string[]): string[] {
    return keys.map((key) => this.prefix + key);
  }
}
