/**
 * In-process copies of a namespace's values (docs/design/clients.md#near-caches).
 *
 * A copy is returned only if it is known to have been the key's value at most `maxStale` ago. A new copy counts as
 * current as of the time when the read that fetched it was sent.
 *
 * The cache also watches its keys, and regularly sends probes on the watch. A shard responds to a probe after it has
 * reported all earlier changes. The response proves that a copy was still current when the probe was sent, on two
 * conditions. The watch must have run without a gap since before the read, and it must have reported no later change to
 * the key or its tag markers (the keys that are changed to invalidate a tag). Without probe responses, the copies
 * simply become too old, so the cache doesn't have to detect a lost stream or a stalled node.
 *
 * When keys move to or from a shard (a slot migration), the shard's copies are removed. New copies don't rely on probes
 * until the client's shard map includes that slot migration.
 */
import {
  decodeUtf8,
  encodeUtf8,
  MARKER_PREFIX,
  type GroupId,
  type MapVersion,
  type QuorateError,
} from '../../foundation/base/index.js';
import { EventType, type ShardChangesMessage } from '../../foundation/cache-codec/index.js';
import type { CancelTimer } from '../../foundation/ports/index.js';
import type { AgeMs } from '../age-clock.js';
import type { ClientDeps } from '../client-deps.js';
import { WatchStream, type WatchStreamOwner } from '../watch/watch-stream.js';
import { HeapSizes, sizeOfString } from './heap-sizes.js';
import type { PrefetchStats } from './namespace.js';
import { NO_VALUE, type SharedValue, type StoredTag } from './value-coder.js';
import { markerScopeOf } from '../keys/tags.js';

/** The memory that keeps track of a copy, and of each of its tag markers. */
const COPY_BYTES = 640;
const MARKER_BYTES = 384;
/** The part of the limit that the shapes of objects may take without being counted (heap-sizes.ts). */
const COMMON_SHAPES_RATIO = 1 / 16;
/** The number of probes per `maxStale` period. There are several, so that one late probe does no harm. */
const PROBES_PER_BOUND = 3;
const PROBE_MS_MIN = 10;
/** After this time without a read, the cache stops sending probes. The watch still sends its own infrequent probes. */
const IDLE_MS = 30_000;
const REWATCH_MS = 10_000;
/** The cache watches tag markers by key prefix. If that takes more prefixes than this, it watches all tag markers. */
const MARKER_SCOPES_MAX = 32;
/** How long prefetches wait for a new watch. */
const WATCH_START_MS = 1000;
/**
 * The cluster doesn't see hits, and would evict the hottest keys. So the cache reports the keys that it has served in
 * each period. If there are too many, it reports the first ones, which tend to be the hottest, and a sample of the rest.
 */
const REPORT_MS = 250;
const REPORTED_KEYS_MAX = 1024;
/** A value is lost with any of its tags' markers, so a hit is a use of them too. */
const REPORTED_MARKERS_MAX = 4096;
const FIRST_KEYS = 256;
const REPORTED_KEY_LENGTH_MAX = 512;

const NO_TAGS: readonly StoredTag[] = [];

export type PrefetchCounts = Record<keyof PrefetchStats, number>;

export interface Prefetch {
  readonly counts: PrefetchCounts;
  /** Warming never evicts, because it reads the hottest keys first. */
  readonly isWarming: boolean;
}

class WatchedShard {
  /**
   * A number that identifies the watch that currently reports this shard's changes, or 0 if there is none. It stays the
   * same after a gap in the changes, because a gap removes the shard's copies anyway.
   */
  run = 0;
  /** The watch has reported all changes that were acknowledged before this time. */
  completeAt: AgeMs = -Infinity;
  readonly copies = new Set<Copy>();

  constructor(readonly id: GroupId) {}
}

/** A cached value, or the pending read that will fetch it. */
export class Copy {
  value = NO_VALUE;
  /** The value's version, or 0 while the read is pending. */
  version = 0;
  /** The highest version of a change to the key that the watch reported during the read. */
  changedVersion = 0;
  freshUntil: AgeMs = 0;
  bytes = 0;
  isUsed = false;
  /** Set from the start of a prefetch until the application first uses the value. */
  prefetch: Prefetch | null = null;
  /** The number of the last report of hits that includes this copy. */
  report = 0;
  tags: readonly StoredTag[] = NO_TAGS;
  /** The markers that were read with the value. They include those of its tags. */
  readonly markers: string[] = [];
  /** The shards that hold the key and its tag markers, each with the `run` that it had just before the read. */
  readonly sources: { readonly shard: WatchedShard; readonly run: number }[] = [];

  constructor(
    readonly key: string,
    readonly shard: WatchedShard,
    readonly readAt: AgeMs,
  ) {}

  dependOn(shard: WatchedShard, run: number): void {
    if (shard.copies.has(this)) return;
    shard.copies.add(this);
    this.sources.push({ shard, run });
  }

  /** The latest time at which this is known to have been the key's value. */
  get knownAt(): AgeMs {
    let completeAt = Infinity;
    for (const { shard, run } of this.sources) {
      if (run === 0 || run !== shard.run) return this.readAt;
      completeAt = Math.min(completeAt, shard.completeAt);
    }
    return Math.max(this.readAt, completeAt);
  }
}

export interface NearCacheOptions {
  readonly namespace: string;
  readonly prefix: string;
  readonly bytesMax: number;
  /** The staleness bound that most reads use. */
  readonly maxStaleMs: number;
}

export class NearCache implements WatchStreamOwner {
  bytes = 0;
  /** How many watches were started. */
  watchCount = 0;
  /** The cached values by key, oldest first. */
  private readonly copies = new Map<string, Copy>();
  private readonly reads = new Map<string, Copy>();
  private readonly byMarker = new Map<string, Set<Copy>>();
  private readonly shards = new Map<GroupId, WatchedShard>();
  private runs = 0;
  /**
   * The highest shard map version seen in the watch's messages. The watch has reported all slot migrations up to that
   * version.
   */
  private epoch: MapVersion = 0;
  private stream: WatchStream | null = null;
  /** The prefixes of the markers that are watched. */
  private markerScopes: string[] = [];
  private mayWatchAt: AgeMs = -Infinity;
  private watchedAt: AgeMs = -Infinity;
  private hitKeys: string[] = [];
  private report = 1;
  /** Includes the keys that aren't in `hitKeys`. */
  private hitKeyCount = 0;
  private cancelReport: CancelTimer | null = null;
  private isClosed = false;
  private usedAt: AgeMs = 0;
  private cancelProbe: CancelTimer | null = null;
  private readonly sizes: HeapSizes;

  constructor(
    private readonly deps: ClientDeps,
    private readonly options: NearCacheOptions,
  ) {
    this.sizes = new HeapSizes(COMMON_SHAPES_RATIO * options.bytesMax);
  }

  get size(): number {
    return this.copies.size;
  }

  /**
   * Returns the key's copy if it was known to be current less than `maxStaleMs` ago, and has more than `freshMs` of its
   * TTL left.
   */
  find(key: string, maxStaleMs: number, freshMs: number): Copy | undefined {
    const copy = this.copies.get(key);
    if (copy === undefined) return undefined;
    const nowMs = (this.usedAt = this.deps.ageClock.nowMs());
    if (nowMs + freshMs >= copy.freshUntil || nowMs - copy.knownAt >= maxStaleMs) return undefined;
    copy.isUsed = true;
    if (copy.report !== this.report) this.noteHit(copy);
    return copy;
  }

  /** Whether the key is being read, or has a usable copy. Unlike `find`, this doesn't count as a use. */
  has(key: string, mustBeWatched: boolean): boolean {
    if (this.reads.has(key)) return true;
    const copy = this.copies.get(key);
    const nowMs = this.deps.ageClock.nowMs();
    if (copy === undefined || nowMs >= copy.freshUntil || nowMs - copy.knownAt >= this.options.maxStaleMs)
      return false;
    return !mustBeWatched || copy.sources.every(({ shard, run }) => run !== 0 && run === shard.run);
  }

  /** Starts the watch if there is none. Returns false while it is worth waiting for shards to confirm it. */
  startWatch(): boolean {
    const nowMs = this.deps.ageClock.nowMs();
    if (this.stream === null && !this.isClosed && nowMs >= this.mayWatchAt) this.watch();
    if (this.stream === null || nowMs - this.watchedAt >= WATCH_START_MS) return true;
    return this.deps.dispatcher.routes.shards.every(({ id }) => (this.shards.get(id)?.run ?? 0) !== 0);
  }

  /** Call this before reading the key, and `endRead` afterward. Returns null if the result won't be cached. */
  beginRead(key: string, fullKey: Uint8Array): Copy | null {
    const { dispatcher, ageClock } = this.deps;
    // A pending prefetch gives way. Otherwise it could cache an older value than this read returns.
    const pending = this.reads.get(key);
    if (pending?.prefetch) this.remove(pending);
    if (this.isClosed || this.reads.has(key) || !dispatcher.routes.isKnown) return null;
    this.usedAt = ageClock.nowMs();
    if (this.stream === null) this.startWatch();
    if (this.cancelProbe === null) this.probeLater();
    // The key may be a slice of a long string, such as a request's body, which it would keep in memory.
    const ownKey = JSON.parse(JSON.stringify(key)) as string;
    const copy = new Copy(ownKey, this.shardOf(dispatcher.routes.shardOfKey(fullKey)), this.usedAt);
    this.reads.set(ownKey, copy);
    this.addSource(copy, copy.shard);
    return copy;
  }

  /** Call this before reading one of the value's tag markers. */
  addMarker(copy: Copy, marker: string): void {
    if (this.reads.get(copy.key) !== copy || copy.markers.includes(marker)) return;
    copy.markers.push(marker);
    this.addSource(copy, this.shardOf(this.deps.dispatcher.routes.shardOfKey(encodeUtf8(marker))));
    this.byMarker.set(marker, (this.byMarker.get(marker) ?? new Set<Copy>()).add(copy));
    // Start watching a marker's prefix only when it is first needed, so that the user doesn't need permission to read
    // other markers.
    if (this.markerScopes.some((scope) => marker.startsWith(scope))) return;
    this.markerScopes.push(markerScopeOf(marker, this.options.prefix));
    if (this.markerScopes.length > MARKER_SCOPES_MAX) this.markerScopes = [MARKER_PREFIX];
    this.watch();
  }

  /** `found` is a fresh value, `missing` if the key has none, or `unknown` if the read failed. */
  endRead(
    copy: Copy,
    found:
      | { value: SharedValue; version: number; freshMs: number; bytes: number; tags: readonly StoredTag[] }
      | 'missing'
      | 'unknown',
  ): void {
    const { key } = copy;
    if (this.reads.get(key) !== copy) return;
    if (found === 'unknown') return this.remove(copy);
    if (found === 'missing' || copy.changedVersion > found.version) return this.drop(key);
    const kept = found.value.toKeep(this.sizes, found.bytes);
    copy.bytes = COPY_BYTES + sizeOfString(key) + kept.bytes;
    for (const marker of copy.markers) copy.bytes += MARKER_BYTES + sizeOfString(marker);
    if (copy.bytes > this.options.bytesMax && copy.prefetch?.isWarming !== true) return this.drop(key);
    const old = this.copies.get(key);
    this.remove(old);
    if (copy.prefetch !== null) {
      const { counts, isWarming } = copy.prefetch;
      if (isWarming && this.bytes + copy.bytes > this.options.bytesMax) {
        counts.dropped++;
        return this.remove(copy);
      }
      if (old?.prefetch?.counts !== counts) counts.fetched++;
    }
    this.reads.delete(key);
    copy.value = kept.value;
    copy.version = found.version;
    if (found.tags.length > 0) copy.tags = found.tags;
    copy.freshUntil = copy.readAt + found.freshMs;
    this.bytes += copy.bytes;
    this.evict();
    this.copies.set(key, copy);
  }

  /** Called when this process changes the key. The result of a read in flight isn't cached either. */
  drop(key: string): void {
    this.remove(this.copies.get(key));
    this.remove(this.reads.get(key));
  }

  dropByMarker(marker: string): void {
    for (const copy of this.byMarker.get(marker) ?? []) this.remove(copy);
  }

  dropAll(): void {
    for (const shard of this.shards.values()) for (const copy of shard.copies) this.remove(copy);
  }

  /** Forgets all copies and shards. The next read starts a new watch. */
  reset(): void {
    this.endWatch();
    this.dropAll();
    this.shards.clear();
    this.epoch = 0;
  }

  close(): void {
    this.isClosed = true;
    this.cancelProbe?.();
    this.cancelReport?.();
    this.reset();
  }

  onChanges(changes: ShardChangesMessage, completeAt: AgeMs | null): void {
    const { shard: id, events, resync, migrated, ended } = changes;
    this.epoch = Math.max(this.epoch, changes.position.epoch);
    const shard = this.shardOf(id);
    const { prefix } = this.options;
    let isInDoubt = resync || migrated || ended;
    for (const { type, key: bytes, position } of events) {
      if (type === EventType.cleared) isInDoubt = true;
      const key = decodeUtf8(bytes);
      if (key.startsWith(prefix)) {
        this.onChange(this.copies.get(key.slice(prefix.length)), position.version);
        this.onChange(this.reads.get(key.slice(prefix.length)), position.version);
      }
      // Ignore a change of a tag marker's TTL, which is extended whenever an entry needs the marker to live longer.
      if (type === EventType.touched) continue;
      this.dropByMarker(key);
    }
    if (isInDoubt) for (const copy of shard.copies) this.remove(copy);
    if (ended) this.shards.delete(id);
    else if (shard.run === 0) shard.run = ++this.runs;
    if (completeAt !== null) shard.completeAt = Math.max(shard.completeAt, completeAt);
  }

  onFailure(error: QuorateError): void {
    this.endWatch();
    this.mayWatchAt = this.deps.ageClock.nowMs() + REWATCH_MS;
    this.deps.events.emit('notWatched', { namespace: this.options.namespace, error });
  }

  private noteHit(copy: Copy): void {
    copy.report = this.report;
    if (copy.key.length > REPORTED_KEY_LENGTH_MAX) return;
    const count = ++this.hitKeyCount;
    const at =
      count <= REPORTED_KEYS_MAX ? count - 1 : FIRST_KEYS + this.deps.entropy.below(count - FIRST_KEYS);
    if (at < REPORTED_KEYS_MAX) this.hitKeys[at] = copy.key;
    this.cancelReport ??= this.deps.waits.after(REPORT_MS, () => this.reportHits());
  }

  private reportHits(): void {
    const markers = new Set(this.hitKeys.flatMap((key) => this.copies.get(key)?.markers ?? []));
    this.stream?.reportHits(
      this.hitKeys.map(encodeUtf8),
      [...markers].slice(0, REPORTED_MARKERS_MAX).map(encodeUtf8),
    );
    this.hitKeys = [];
    this.hitKeyCount = 0;
    this.report++;
    this.cancelReport = null;
  }

  private addSource(copy: Copy, shard: WatchedShard): void {
    // If the watch has reported a slot migration that the client's map doesn't include yet, the key may have left this
    // shard. In that case, don't rely on the shard's probe responses.
    copy.dependOn(shard, this.deps.dispatcher.routes.version >= this.epoch ? shard.run : 0);
  }

  /**
   * Handles a change to the copy's key. A copy already reflects all changes up to its own version, so only a newer
   * change removes it.
   */
  private onChange(copy: Copy | undefined, version: number): void {
    if (copy === undefined) return;
    if (copy.version === 0) copy.changedVersion = Math.max(copy.changedVersion, version);
    else if (version > copy.version) this.remove(copy);
  }

  private remove(copy: Copy | undefined): void {
    if (copy === undefined || !copy.shard.copies.has(copy)) return;
    for (const { shard } of copy.sources) shard.copies.delete(copy);
    if (copy.version === 0) this.reads.delete(copy.key);
    else {
      this.copies.delete(copy.key);
      this.bytes -= copy.bytes;
    }
    for (const marker of copy.markers) {
      const copies = this.byMarker.get(marker);
      if (copies?.delete(copy) === true && copies.size === 0) this.byMarker.delete(marker);
    }
  }

  /**
   * Evicts the oldest copies, but gives a second chance to a copy that had a hit. That way, a hit only has to set a
   * flag.
   */
  private evict(): void {
    if (this.bytes <= this.options.bytesMax) return;
    // Evict a little extra, because finding a Map's first entry gets slower with each deletion at the front.
    const bytesLeft = 0.95 * this.options.bytesMax;
    for (const copy of this.copies.values()) {
      if (this.bytes <= bytesLeft) return;
      if (copy.isUsed) {
        copy.isUsed = false;
        this.copies.delete(copy.key);
        this.copies.set(copy.key, copy);
      } else this.remove(copy);
    }
  }

  private watch(): void {
    this.endWatch();
    this.watchCount++;
    this.watchedAt = this.deps.ageClock.nowMs();
    const prefixes = [this.options.prefix, ...this.markerScopes].map(encodeUtf8);
    const watched = { prefixes, keys: [], withValues: false, fromOldest: false };
    this.stream = new WatchStream(this.deps, watched, new Map(), this);
    this.stream.open();
  }

  private endWatch(): void {
    this.stream?.close();
    this.stream = null;
    for (const shard of this.shards.values()) shard.run = 0;
  }

  private probeLater(): void {
    const { ageClock, waits } = this.deps;
    const { maxStaleMs } = this.options;
    if (maxStaleMs === 0) return;
    this.cancelProbe = waits.after(Math.max(PROBE_MS_MIN, maxStaleMs / PROBES_PER_BOUND), () => {
      this.cancelProbe = null;
      if (ageClock.nowMs() - this.usedAt > IDLE_MS) return;
      const shards = [...this.shards.values()].filter(({ copies }) => copies.size > 0);
      if (shards.length > 0) this.stream?.probe(shards.map(({ id }) => id));
      this.probeLater();
    });
  }

  private shardOf(id: GroupId): WatchedShard {
    let shard = this.shards.get(id);
    if (shard === undefined) this.shards.set(id, (shard = new WatchedShard(id)));
    return shard;
  }
}
