/** The entry `quorate/keyv`: a store for Keyv 5, and so for cache-manager. docs/guides/adapters.md shows its use. */
import type { CacheClient } from '../../sdk.js';
import { checkClient, entriesOf, expiryOf } from './prefixed-keys.js';

/**
 * Keeps the values of one `Keyv` under `NAMESPACE:KEY`. Calls reject with the client's errors. `keyv.disconnect()` leaves the
 * client open.
 *
 * It has no `setMany`: Keyv then calls `set` for all entries at once, and the client sends them together.
 */
export class KeyvQuorate {
  /** Keyv offers `iterator()` only for stores whose dialect is on a list of its own. */
  readonly opts = { dialect: 'redis' };
  /** Keyv sets it. So each `Keyv` needs a store of its own; they can share the client. */
  namespace: string | undefined;

  /** Throws INVALID_ARGUMENT. */
  constructor(private readonly cache: CacheClient) {
    checkClient(cache);
  }

  /** The text that Keyv has made of the value. Keyv's types call it `Value`. */
  async get<Value = string>(key: string): Promise<Value | undefined> {
    return (await this.cache.get(this.prefix + key, { as: 'string' })) as Value | undefined;
  }

  async getMany<Value = string>(keys: string[]): Promise<(Value | undefined)[]> {
    return (await this.cache.getMany(this.prefixed(keys), { as: 'string' })) as (Value | undefined)[];
  }

  async set(key: string, value: string, ttlMs?: number): Promise<void> {
    await this.cache.set(this.prefix + key, value, expiryOf(ttlMs));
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

  /** Returns whether all keys existed, as Keyv does for a store without this method. */
  async deleteMany(keys: string[]): Promise<boolean> {
    return (await this.cache.deleteMany(this.prefixed(keys))).every(Boolean);
  }

  /** Deletes the keys of the namespace, and no others. */
  async clear(): Promise<void> {
    await this.cache.deletePrefix(this.prefix);
  }

  iterator(): AsyncGenerator<[key: string, value: string], void> {
    return entriesOf(this.cache, this.prefix);
  }

  /** Keyv listens for errors here. There are none besides those of calls. */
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
