/** The entry `quorate/unstorage`: a driver for unstorage 1. docs/guides/adapters.md shows its use. */
import type { CacheClient, Value, Watch } from '../../sdk.js';
import { checkClient, checkPrefix, expiryOf, keysOf } from './prefixed-keys.js';

export interface ItemOptions {
  /** The time to live in seconds, as everywhere in unstorage; 0: for ever. Default: the driver's, or else for ever. */
  readonly ttl?: number;
}

export interface DriverOptions extends ItemOptions {
  /** The cluster has each key as `BASE:KEY`. Default `unstorage`. */
  readonly base?: string;
  /**
   * Called when a watch can't name the keys that changed, for which unstorage has no event: a shard was cleared, or changes were
   * missed. With an error, the watch has ended. Default: nobody is told.
   */
  readonly onWatchGap?: (error?: unknown) => void;
}

type WatchCallback = (event: 'update' | 'remove', key: string) => unknown;

/** A `Driver` of unstorage. Calls reject with the client's errors. */
export interface QuorateDriver {
  readonly name: string;
  readonly flags: { readonly ttl: boolean };
  readonly options: DriverOptions;
  getInstance(): CacheClient;
  hasItem(key: string): Promise<boolean>;
  getItem(key: string): Promise<string | null>;
  getItems(items: readonly { readonly key: string }[]): Promise<{ key: string; value: string | null }[]>;
  getItemRaw(key: string): Promise<Uint8Array | null>;
  setItem(key: string, value: string, options?: ItemOptions): Promise<void>;
  setItemRaw(key: string, value: Value, options?: ItemOptions): Promise<void>;
  removeItem(key: string): Promise<void>;
  /** The seconds that are left, if the key has an end. */
  getMeta(key: string): Promise<{ ttl?: number } | null>;
  getKeys(base?: string): Promise<string[]>;
  clear(base?: string): Promise<void>;
  /** Tells the changes of all processes, from the moment at which it resolves. */
  watch(callback: WatchCallback): Promise<() => void>;
  /** Ends the watches, and leaves the client open. */
  dispose(): void;
}

/** Throws INVALID_ARGUMENT. */
export function quorateDriver(cache: CacheClient, options: DriverOptions = {}): QuorateDriver {
  const { base = 'unstorage', onWatchGap } = options;
  checkClient(cache);
  checkPrefix('base', base);
  const prefix = base.endsWith(':') ? base : `${base}:`;
  const watches = new Set<Watch>();

  async function setItem(key: string, value: Value, itemOptions?: ItemOptions): Promise<void> {
    const ttlSeconds = itemOptions?.ttl ?? options.ttl ?? 0;
    const stored = value instanceof ArrayBuffer ? new Uint8Array(value) : value;
    const as = typeof stored === 'string' ? 'string' : ArrayBuffer.isView(stored) ? 'bytes' : 'json';
    await cache.set(prefix + key, stored, { ...expiryOf(ttlSeconds * 1000), as });
  }

  function endWatch(watch: Watch): void {
    watches.delete(watch);
    watch.close();
  }

  async function tellChanges(watch: Watch, callback: WatchCallback): Promise<void> {
    for await (const event of watch) {
      if (!('key' in event)) onWatchGap?.();
      else if (event.type !== 'touched') {
        // A callback that throws is an uncaught exception, as with the drivers that listen to events. It doesn't end the loop.
        queueMicrotask(() =>
          callback(event.type === 'set' ? 'update' : 'remove', event.key.slice(prefix.length)),
        );
      }
    }
  }

  return {
    name: 'quorate',
    flags: { ttl: true },
    options,
    getInstance: () => cache,
    hasItem: (key) => cache.has(prefix + key),
    getItem: async (key) => (await cache.get(prefix + key, { as: 'string' })) ?? null,
    async getItems(items) {
      const values = await cache.getMany(
        items.map(({ key }) => prefix + key),
        { as: 'string' },
      );
      return items.map(({ key }, i) => ({ key, value: values[i] ?? null }));
    },
    async getItemRaw(key) {
      const bytes = await cache.get(prefix + key, { as: 'bytes' });
      return bytes === undefined ? null : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
    },
    setItem,
    setItemRaw: setItem,
    async removeItem(key) {
      await cache.delete(prefix + key);
    },
    async getMeta(key) {
      const ttlMs = await cache.ttl(prefix + key);
      if (ttlMs === undefined) return null;
      return ttlMs === Infinity ? {} : { ttl: Math.ceil(ttlMs / 1000) };
    },
    async getKeys(below = '') {
      const keys = [];
      for await (const key of keysOf(cache, prefix + below)) keys.push(below + key);
      return keys;
    },
    async clear(below = '') {
      await cache.deletePrefix(prefix + below);
    },
    async watch(callback) {
      const watch = cache.watch({ prefix, values: false });
      watches.add(watch);
      tellChanges(watch, callback).catch((error: unknown) => onWatchGap?.(error));
      await watch.ready().catch((error: unknown) => {
        endWatch(watch);
        throw error;
      });
      return () => endWatch(watch);
    },
    dispose: () => watches.forEach(endWatch),
  };
}
