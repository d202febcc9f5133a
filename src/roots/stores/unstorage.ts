/** `quorate/unstorage`: a driver for unstorage 1. See docs/guides/adapters.md for examples. */
import { isUtf8 } from 'node:buffer';

import type { CacheClient, Value, Watch } from '../sdk.js';
import { checkClient, checkPrefix, keysOf, store } from './prefixed-keys.js';

export interface ItemOptions {
  /**
   * The TTL in seconds, as everywhere in unstorage. 0 means no expiry. Default: the driver's TTL, or else no expiry.
   */
  readonly ttl?: number;
}

export interface DriverOptions extends ItemOptions {
  /** Each key is stored as `BASE:KEY`. Default: `unstorage`. */
  readonly base?: string;
  /**
   * Called when a watch can't identify the changed keys, because a shard was cleared or changes were missed. unstorage
   * has no event for this. If an error is passed, the watch has stopped. By default, gaps are ignored.
   */
  readonly onWatchGap?: (error?: unknown) => void;
}

type Item = string | Uint8Array | null;
type WatchCallback = (event: 'update' | 'remove', key: string) => unknown;

/** An unstorage `Driver`. Calls reject with the client's errors. */
export interface QuorateDriver {
  readonly name: string;
  readonly flags: { readonly ttl: boolean };
  readonly options: DriverOptions;
  getInstance(): CacheClient;
  hasItem(key: string): Promise<boolean>;
  /** A raw item that isn't text is returned as bytes. */
  getItem(key: string): Promise<Item>;
  getItems(items: readonly { readonly key: string }[]): Promise<{ key: string; value: Item }[]>;
  getItemRaw(key: string): Promise<Uint8Array | null>;
  setItem(key: string, value: string, options?: ItemOptions): Promise<void>;
  setItemRaw(key: string, value: Value, options?: ItemOptions): Promise<void>;
  removeItem(key: string): Promise<void>;
  /** Returns the remaining TTL in seconds, if the key has one. */
  getMeta(key: string): Promise<{ ttl?: number } | null>;
  getKeys(base?: string): Promise<string[]>;
  clear(base?: string): Promise<void>;
  /** Reports changes from all processes, starting when the promise resolves. */
  watch(callback: WatchCallback): Promise<() => void>;
  /** Stops all watches, and leaves the client open. */
  dispose(): void;
}

/** Creates a driver. Throws INVALID_ARGUMENT for an invalid client or `base`. */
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
    await store(cache, prefix + key, stored, ttlSeconds * 1000, { as });
  }

  function endWatch(watch: Watch): void {
    watches.delete(watch);
    watch.close();
  }

  async function reportChanges(watch: Watch, callback: WatchCallback): Promise<void> {
    for await (const event of watch) {
      if (!('key' in event)) onWatchGap?.();
      else if (event.type !== 'touched') {
        // If the callback throws, that is an uncaught exception, as with event-based drivers. It doesn't stop the loop.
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
    getItem: async (key) => itemOf(await cache.get(prefix + key, { as: 'bytes' })),
    async getItems(items) {
      const values = await cache.getMany(
        items.map(({ key }) => prefix + key),
        { as: 'bytes' },
      );
      return items.map(({ key }, i) => ({ key, value: itemOf(values[i]) }));
    },
    async getItemRaw(key) {
      const bytes = await cache.get(prefix + key, { as: 'bytes' });
      return bytes === undefined ? null : bufferOf(bytes);
    },
    // UTF-8 can't represent half of a surrogate pair. JSON can, and unstorage parses every item that it reads.
    setItem: (key, text, itemOptions) =>
      setItem(
        key,
        typeof text === 'string' && !text.isWellFormed() ? JSON.stringify(text) : text,
        itemOptions,
      ),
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
      reportChanges(watch, callback).catch((error: unknown) => onWatchGap?.(error));
      await watch.ready().catch((error: unknown) => {
        endWatch(watch);
        throw error;
      });
      return () => endWatch(watch);
    },
    dispose: () => watches.forEach(endWatch),
  };
}

function itemOf(bytes: Uint8Array | undefined): Item {
  if (bytes === undefined) return null;
  return isUtf8(bytes) ? bufferOf(bytes).toString() : bufferOf(bytes);
}

function bufferOf({ buffer, byteOffset, length }: Uint8Array): Buffer {
  return Buffer.from(buffer, byteOffset, length);
}
