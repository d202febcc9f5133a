/**
 * Reads keys into a near cache before the application asks for them: the keys that are related to a key it has read,
 * and the cluster's hot keys (docs/design/clients.md#near-caches).
 *
 * A prefetch is linearizable, but shares the queue of stale reads. In the leader's queue, it could keep an earlier,
 * rejected write to its key from being retried. It isn't ordered with writes, so it skips a key that is being written.
 *
 * Hot keys don't come from `Monitor/TopKeys`, which needs an administrative permission and lists only 100 keys for all
 * prefixes. With a prefix filter there, a monitoring user could guess hidden key names byte by byte. A node counts the
 * reported hits of all users together, so a busy namespace can displace another's hot keys.
 */
import { decodeExactUtf8, encodeUtf8 } from '../../foundation/base/index.js';
import { checkOptions, invalidArgument, readInteger } from '../arguments.js';
import { beforeDeadline, Polling, sharedDeadline } from '../calls/multi-step.js';
import type { AbortSource } from '../calls/waits.js';
import type { ClientDeps } from '../client-deps.js';
import { CALL_OPTIONS } from '../client-options.js';
import { clientIsClosed } from '../connections/operation.js';
import { WatchStream } from '../watch/watch-stream.js';
import type { EntryStore } from './entry-store.js';
import { readKey, type NamespaceSettings } from './namespace-options.js';
import type { WarmNearOptions } from './namespace.js';
import type { Copy, NearCache, Prefetch, PrefetchCounts } from './near-cache.js';

/** The number of keys that are read concurrently, for related keys and for each `warmNear`. */
const CONCURRENCY = 8;
/** The maximum number of related keys that are waiting or being read. */
const RELATED_KEYS_MAX = 256;
const HOT_KEYS_MAX = 1000;
const WARM_PASSES_MAX = 3;

export function noPrefetches(): PrefetchCounts {
  return { fetched: 0, used: 0, dropped: 0, errors: 0 };
}

export class Prefetching {
  related = noPrefetches();
  hot = noPrefetches();
  private readonly waiting = new Set<string>();
  private running = 0;
  private readonly closed = new AbortController();

  constructor(
    private readonly deps: ClientDeps,
    private readonly store: EntryStore,
    private readonly near: NearCache,
    private readonly settings: NamespaceSettings,
  ) {}

  /**
   * The application has read this value. Its `prefetch` function runs after that read has returned. A prefetch doesn't
   * count as a read, so it never triggers another one.
   */
  onRead(key: string, value: unknown): void {
    const { prefetch } = this.settings;
    if (prefetch === null || value === undefined) return;
    this.deps.timers.soon(() => {
      if (this.closed.signal.aborted) return;
      try {
        this.enqueue(prefetch(key, value));
      } catch (error) {
        this.onError(this.related, key, error);
      }
    });
  }

  /** Later hits don't prefetch, because each of them would read the related keys that don't exist. */
  onFirstUse(copy: Copy, { counts }: Prefetch): void {
    counts.used++;
    copy.prefetch = null;
    if (this.settings.prefetch === null) return;
    // The application takes the value first, because a second caller may have to decode it again.
    Promise.resolve()
      .then(async () => this.onRead(copy.key, await copy.value.take()))
      .catch((error: unknown) => this.onError(this.related, copy.key, error));
  }

  /** Returns how many values it added to the near cache. */
  async warm(options: WarmNearOptions | undefined): Promise<number> {
    const { deps } = this;
    checkOptions(options, [...CALL_OPTIONS, 'limit']);
    const limit = readInteger('limit', options?.limit ?? HOT_KEYS_MAX, 1, HOT_KEYS_MAX);
    const call = sharedDeadline(deps, options);
    const ended = new AbortController();
    try {
      const work = deps.waits.race(this.fetchHot(limit, ended.signal), this.closed.signal);
      return await beforeDeadline(deps, call, 'the hot keys', work);
    } finally {
      ended.abort();
    }
  }

  /** Earlier copies keep the old counters, so `used` never exceeds `fetched`. */
  resetStats(): void {
    this.related = noPrefetches();
    this.hot = noPrefetches();
  }

  close(): void {
    this.waiting.clear();
    this.closed.abort(clientIsClosed(this.deps.waits.isClosed ? 'client' : 'namespace'));
  }

  private enqueue(keys: unknown): void {
    const { waiting, related } = this;
    // An async function is a mistake, but its rejection must not end the process.
    if (keys instanceof Promise) keys.catch(() => undefined);
    if (!Array.isArray(keys)) throw invalidArgument('prefetch', keys, 'a function that returns an array');
    related.dropped += Math.max(0, keys.length - RELATED_KEYS_MAX);
    for (const key of keys.slice(0, RELATED_KEYS_MAX).map(readKey)) {
      if (waiting.has(key) || this.near.has(key, false)) continue;
      if (waiting.size + this.running < RELATED_KEYS_MAX) waiting.add(key);
      else related.dropped++;
    }
    while (waiting.size > 0 && this.running < CONCURRENCY) void this.fetchWaiting();
  }

  private async fetchWaiting(): Promise<void> {
    this.running++;
    for (const key of this.waiting) {
      this.waiting.delete(key);
      await this.fetch(key, this.related, false, this.closed.signal);
    }
    this.running--;
  }

  private async fetchHot(limit: number, signal: AbortSource): Promise<number> {
    const { near } = this;
    const keys = await this.hotKeys(limit, signal);
    const added = new Set<string>();
    // A value with a new kind of tag restarts the watch. Earlier copies would then last only for `maxStale`, so another
    // pass reads them again.
    for (let pass = 0, watchCount = -1; pass < WARM_PASSES_MAX && watchCount !== near.watchCount; pass++) {
      await this.untilWatching(signal);
      ({ watchCount } = near);
      const left = keys.values();
      let bytesLeft = this.settings.nearBytesMax;
      const fetchLeft = async (): Promise<void> => {
        for (const key of left) {
          if (bytesLeft <= 0 || signal.aborted) return;
          const copy = await this.fetch(key, this.hot, true, signal);
          if (copy === null) continue;
          bytesLeft -= copy.bytes;
          if (copy.version !== 0) added.add(key);
        }
      };
      await Promise.all(Array.from({ length: CONCURRENCY }, fetchLeft));
    }
    return added.size;
  }

  /** Asks on a temporary watch, because the near cache's own watch may be open already, or restart at any time. */
  private async hotKeys(limit: number, signal: AbortSource): Promise<string[]> {
    const { deps } = this;
    await deps.waits.race(deps.mapIsKnown, signal);
    const prefixes = [encodeUtf8(this.store.prefix)];
    const watched = { prefixes, keys: [], withValues: false, fromOldest: false, hotKeysLimit: limit };
    let stream: WatchStream | undefined;
    const listed = new Promise<readonly Uint8Array[]>((onHotKeys, onFailure) => {
      stream = new WatchStream(deps, watched, new Map(), {
        onChanges: () => undefined,
        onHotKeys,
        onFailure,
      });
      stream.open();
    });
    const keys = await deps.waits.race(listed, signal).finally(() => stream?.close());
    return keys.flatMap((key) => decodeExactUtf8(key) ?? []);
  }

  /** Never rejects. Returns null if the key was skipped or its read failed. */
  private async fetch(
    key: string,
    counts: PrefetchCounts,
    isWarming: boolean,
    signal: AbortSource,
  ): Promise<Copy | null> {
    try {
      await this.untilWatching(signal);
      return await this.store.prefetch(key, { counts, isWarming }, signal);
    } catch (error) {
      if (!signal.aborted) this.onError(counts, key, error);
      return null;
    }
  }

  /** A copy that is read before the watch has started lasts only for `maxStale`. */
  private async untilWatching(signal: AbortSource): Promise<void> {
    const polling = new Polling(this.deps, Infinity, signal);
    while (!this.near.startWatch()) await polling.next();
  }

  private onError(counts: PrefetchCounts, key: string, error: unknown): void {
    counts.errors++;
    this.deps.events.emit('notPrefetched', { namespace: this.store.namespace, key, error });
  }
}
