/**
 * Measures key usage on one node, across all its shards and protocols (docs/design/cluster.md#key-sampling). It isn't
 * part of the replicated state and never affects a result. There are two samples:
 *
 *   - Accesses are sampled at random. There are a few rounds per second, each with about `SAMPLES_PER_ROUND` samples.
 *     These yield hot keys, load per slot, and reads and misses per prefix. Under light load, every access is sampled.
 *   - Some keys, selected by hash, are tracked to see when they expire or are evicted. This shows why reads miss.
 *
 * The reads and misses per prefix are the application's. A client that judges values itself reports its own counts
 * (docs/design/cluster.md#read-reports).
 *
 * A command that is in neither sample costs a decrement and a few comparisons.
 */
import {
  concatBytes,
  copyBytes,
  decodeLatin1,
  EMPTY_BYTES,
  isSdkKey,
  SLOT_COUNT,
  type KeyPlacements,
  voteForTag,
  type Slot,
  type TagVote,
  type WallMs,
} from '../../foundation/base/index.js';
import { chargeOfItem, plainLengthOf, type Item, type StoredItem } from '../store/index.js';
import { EvictionHistory } from './eviction-history.js';
import { EventKind } from './feed/feed-events.js';

export interface TimeStep<T> {
  /** The start of the step. It is a multiple of the step's length, so that the steps of all nodes line up. */
  readonly atMs: WallMs;
  /** When the first event in this step was counted. */
  readonly firstMs: WallMs;
  readonly counts: T;
}

/** Recent counts, grouped into time steps. A step uses memory only once something is counted in it. */
class TimeWindows<T> {
  private kept: TimeStep<T>[] = [];
  private nowMs: WallMs = 0;

  /** Keeps the current step and the `stepCount` steps before it. */
  constructor(
    private readonly stepMs: number,
    private readonly stepCount: number,
    private readonly create: () => T,
  ) {}

  /** Oldest first. */
  get steps(): readonly TimeStep<T>[] {
    return this.kept;
  }

  /** The time since the oldest event that is still kept. */
  get spanMs(): number {
    return Math.max(0, this.nowMs - (this.kept[0]?.firstMs ?? this.nowMs));
  }

  /** The current step's counts. */
  get present(): T {
    const { nowMs, kept } = this;
    const atMs = nowMs - (nowMs % this.stepMs);
    if (kept.at(-1)?.atMs !== atMs) kept.push({ atMs, firstMs: nowMs, counts: this.create() });
    return (kept.at(-1) as TimeStep<T>).counts;
  }

  /** Drops the steps that are too old. If the clock was set back, also drops the steps that are now in the future. */
  advance(nowMs: WallMs): void {
    this.nowMs = nowMs;
    const oldestMs = nowMs - (nowMs % this.stepMs) - this.stepCount * this.stepMs;
    const isKept = ({ atMs }: TimeStep<T>): boolean => atMs >= oldestMs && atMs <= nowMs;
    if (!this.kept.every(isKept)) this.kept = this.kept.filter(isKept);
  }

  clear(): void {
    this.kept = [];
  }
}

const SAMPLES_PER_ROUND = 24;
/**
 * The sampler tracks one key out of every N. N is chosen so that roughly `FOLLOWED_KEYS` keys are tracked, but it is at
 * least `FOLLOWED_ONE_IN_MIN`.
 */
const FOLLOWED_ONE_IN_MIN = 16;
const FOLLOWED_KEYS = 1024;

/** The command that has just looked up a key. */
export interface KeyLookup {
  readonly command: {
    readonly name: string;
    readonly keyBytes: Uint8Array;
    readonly keyStart: number;
    readonly keyEnd: number;
  };
  readonly request: { readonly nowMs: number; readonly isWrite: boolean; readonly isUncounted: boolean };
  readonly state: {
    readonly database: number;
    readonly lookupHash: number;
    readonly found: StoredItem;
    readonly placements: KeyPlacements;
  };
}

/** The shard in which an item is about to change. */
interface ChangingState {
  readonly database: number;
  readonly timestampMs: number;
  /** True on the replica that proposed the change. */
  readonly hasCaller: boolean;
}

export class KeySampler {
  readonly hotKeys = new HotKeys();
  readonly slotLoad = new SlotLoad();
  readonly prefixes = new PrefixUsage();
  readonly evictions = new EvictionHistory();
  /** Called for the reads that count toward the hit rate. `key` is only valid during the call. */
  onReads: ((key: Uint8Array, hits: number, misses: number) => void) | null = null;
  /** The keys that clients have served from their near caches. No command looks them up. */
  private readonly nearHits = new HotKeys();
  /** The uses of each slot since the last `takeSlotUses`. */
  private slotUses = new Map<Slot, number>();
  /** Created when the first tracked key gets an expiry or is evicted, to save memory. */
  private causes: MissCauses | null = null;
  /** One in `oneIn` accesses is sampled. The next sample is taken when `countdown` reaches 0. */
  private oneIn = 1;
  private countdown = 1;
  private random = 1;
  private roundSamples = 0;
  private roundUses = 0;
  /** A key is tracked if its hash has none of these bits set. */
  private followedMask = FOLLOWED_ONE_IN_MIN - 1;
  private charge = 0;

  /** Call this a few times per second, with the number of items on the node and their total size (`chargeOfItem`). */
  advance(nowMs: WallMs, items: number, charge: number): void {
    this.hotKeys.advance(nowMs);
    this.nearHits.advance(nowMs);
    this.slotLoad.advance(nowMs);
    this.prefixes.advance(nowMs);
    this.charge = charge;
    this.oneIn = Math.max(1, Math.floor(this.roundUses / SAMPLES_PER_ROUND));
    this.roundSamples = this.roundUses = 0;
    if (this.countdown >= 2 * this.oneIn) this.drawNext();
    this.fitFollowedKeys(items);
  }

  takeSlotUses(): ReadonlyMap<Slot, number> {
    const uses = this.slotUses;
    this.slotUses = new Map();
    return uses;
  }

  /** Discards the miss and eviction statistics, which are stale once limits or rules have changed. */
  restartPrefixes(): void {
    this.prefixes.clear();
    this.causes = null;
  }

  clear(): void {
    this.hotKeys.clear();
    this.nearHits.clear();
    this.slotLoad.clear();
    this.evictions.clear();
    this.restartPrefixes();
  }

  /** `keys` don't include the prefix. */
  addNearHits(prefix: Uint8Array, keys: readonly Uint8Array[]): void {
    for (const rest of keys) {
      if (prefix.length + rest.length > KEY_BYTES_SHOWN_MAX) continue;
      const key = concatBytes([prefix, rest]);
      this.nearHits.add({ key, database: 0, slot: 0, kind: 'hit', valueBytes: 0, weight: 1 });
    }
  }

  /** Counts reads whose lookups were left out, now that their client knows how they ended. */
  addReported({ key, hits, absent, stale, invalidated, unreadable, loading, tag }: ReportedReads): void {
    const counts = this.countReads(key, hits, absent + stale + invalidated + unreadable + loading);
    counts.staleMisses += stale;
    counts.invalidatedMisses += invalidated;
    counts.unreadableMisses += unreadable;
    counts.loadingMisses += loading;
    voteForTag(counts, tag.slice(0, TAG_LENGTH_MAX), invalidated);
  }

  /** The most read keys with this prefix, without the prefix (docs/design/clients.md#near-caches). */
  popularKeys(prefix: Uint8Array, limit: number): ScoredKey[] {
    const text = decodeLatin1(prefix);
    return highestScores([...this.hotKeys.hitsUnder(text), ...this.nearHits.hitsUnder(text)], limit);
  }

  /** Called after a command has looked up a key, on the replica that sends the reply. */
  onLookup(lookup: KeyLookup, isThere: boolean): void {
    if (--this.countdown === 0) this.sample(lookup, isThere);
    if (isThere || (lookup.state.lookupHash & this.followedMask) !== 0) return;
    // A write may be a delete, which has no change to report, but would have removed the key from a larger cache too.
    if (lookup.request.isWrite) this.causes?.forgetEviction(lookup.state.lookupHash);
    else this.explain(lookup);
  }

  /** Called on every replica before an item changes. */
  onChange(kind: EventKind, item: Item, state: ChangingState): void {
    if (state.database === 0) {
      if (kind === EventKind.evicted) this.evictions.add(item, state.timestampMs);
      else this.evictions.forget(item.hash);
    }
    if ((item.hash & this.followedMask) === 0) this.follow(kind, item, state);
  }

  private countReads(key: Uint8Array, hits: number, misses: number): PrefixCounts {
    const counts = this.prefixes.of(key);
    counts.reads += hits + misses;
    counts.misses += misses;
    this.onReads?.(key, hits, misses);
    return counts;
  }

  private sample(lookup: KeyLookup, isThere: boolean): void {
    const { found, database, placements } = lookup.state;
    const { keyBytes, keyStart, keyEnd } = lookup.command;
    const weight = this.oneIn;
    const use: SampledUse = {
      key: keyOf(lookup),
      database,
      slot: placements.slotOf(database, keyBytes, keyStart, keyEnd),
      kind: lookup.request.isWrite ? 'write' : isThere ? 'hit' : 'miss',
      valueBytes: !isThere ? 0 : found.isCold ? found.valueEnd - found.valueStart : plainLengthOf(found),
      weight,
    };
    this.hotKeys.add(use);
    this.slotLoad.add(use);
    this.slotUses.set(use.slot, (this.slotUses.get(use.slot) ?? 0) + weight);
    if (isCountedRead(lookup)) this.countReads(use.key, isThere ? weight : 0, isThere ? 0 : weight);
    this.roundUses += weight;
    // Twice as many samples as planned means that the load has grown since the last `advance`, so sample less often.
    if (++this.roundSamples % (2 * SAMPLES_PER_ROUND) === 0) this.oneIn *= 4;
    this.drawNext();
  }

  /**
   * Picks the gap to the next sample. The gaps vary, so that a client with a repeating pattern of commands isn't always
   * sampled at the same command.
   */
  private drawNext(): void {
    this.random = (Math.imul(this.random, 1664525) + 1013904223) | 0;
    this.countdown = 1 + ((this.random >>> 8) % (2 * this.oneIn - 1));
  }

  private follow(kind: EventKind, item: Item, state: ChangingState): void {
    const { hash, expiryMs } = item;
    if (kind === EventKind.expired) return;
    if (kind === EventKind.evicted) {
      const weight = this.followedMask + 1;
      const bytes = weight * chargeOfItem(item);
      (this.causes ??= new MissCauses()).onEvicted(hash, bytes, expiryMs);
      if (!state.hasCaller) return;
      const counts = this.prefixes.of(item.keyBytes.subarray(item.keyStart, item.keyEnd));
      counts.evictedKeys += weight;
      counts.evictedBytes += bytes;
    } else if (kind === EventKind.deleted || expiryMs === 0) this.causes?.forget(hash);
    else (this.causes ??= new MissCauses()).onExpiring(hash, expiryMs, expiryMs - state.timestampMs);
  }

  private explain(lookup: KeyLookup): void {
    const cause = this.causes?.explainMiss(lookup.state.lookupHash, lookup.request.nowMs) ?? null;
    if (cause === null) return;
    const weight = this.followedMask + 1;
    const counts = this.prefixes.of(keyOf(lookup));
    if (cause.kind === 'expired') {
      counts.expiredMisses += weight;
      counts.ttlMsSum += weight * cause.ttlMs;
      counts.lateMsSum += weight * cause.lateMs;
      return;
    }
    counts.evictedMisses += weight;
    const factor = 1 + cause.bytesInFront / this.charge;
    for (let at = 0; at < MEMORY_FACTORS.length; at++) {
      if (factor <= (MEMORY_FACTORS[at] as number))
        counts.savedMisses[at] = (counts.savedMisses[at] as number) + weight;
    }
  }

  /**
   * Adapts the share of tracked keys to the item count. A change discards all tracked keys, so it is made only when the
   * sample is far too large or too small.
   */
  private fitFollowedKeys(items: number): void {
    const oneIn = this.followedMask + 1;
    const wanted = Math.max(FOLLOWED_ONE_IN_MIN, 2 ** Math.ceil(Math.log2(items / FOLLOWED_KEYS)));
    if (wanted <= oneIn && wanted > oneIn / 4) return;
    this.followedMask = wanted - 1;
    this.causes = null;
  }
}

/** Clients send these beside a read or write of the value, so they would count the application's call twice. */
const TTL_COMMANDS = new Set(['ttl', 'pttl', 'expiretime', 'pexpiretime']);

function isCountedRead({ request, command }: KeyLookup): boolean {
  const { name, keyBytes, keyStart, keyEnd } = command;
  return (
    !request.isWrite &&
    !request.isUncounted &&
    !TTL_COMMANDS.has(name) &&
    !isSdkKey(keyBytes, keyStart, keyEnd)
  );
}

function keyOf({ command: { keyBytes, keyStart, keyEnd } }: KeyLookup): Uint8Array {
  return keyBytes.subarray(keyStart, keyEnd);
}

/** Only this many bytes of a hot key are kept. Longer keys are identified by these bytes, their length and slot. */
export const KEY_BYTES_SHOWN_MAX = 256;
const HOT_STEP_MS = 10_000;
const HOT_STEPS = 6;
const HOT_KEYS_MAX = 512;
/** A key needs this many samples to be reported as hot, unless every access to it was sampled. */
const SAMPLES_MIN = 10;

/** One sampled access to a key. */
export interface SampledUse {
  /** A view of the command's bytes. */
  readonly key: Uint8Array;
  readonly database: number;
  readonly slot: Slot;
  readonly kind: 'hit' | 'miss' | 'write';
  /** The length of the value that the command found. For a cold value, this is the stored length. */
  readonly valueBytes: number;
  /** The number of accesses that this sample represents. */
  readonly weight: number;
}

export interface KeyCounts {
  readonly key: Uint8Array;
  readonly keyBytes: number;
  readonly database: number;
  readonly slot: Slot;
  samples: number;
  reads: number;
  misses: number;
  writes: number;
  valueBytes: number;
}

/** These outlive young collections, which have to copy them. To keep them small, the key is only in their name. */
type StepCounts = Omit<KeyCounts, 'key'>;

/**
 * The most accessed keys of the last minute, estimated from a sample. Each 10-second step counts a limited number of
 * keys. When a step reaches that limit, the less frequent half of its keys is dropped (lossy counting).
 */
class HotKeys {
  private readonly windows = new TimeWindows(HOT_STEP_MS, HOT_STEPS, () => ({
    reads: 0,
    writes: 0,
    keys: new Map<string, StepCounts>(),
  }));

  advance(nowMs: WallMs): void {
    this.windows.advance(nowMs);
  }

  add({ key, database, slot, kind, valueBytes, weight }: SampledUse): void {
    const step = this.windows.present;
    const shown = key.subarray(0, KEY_BYTES_SHOWN_MAX);
    // Unlike concatenation, `join` creates a single object.
    const name = [decodeLatin1(shown), database, slot, key.length].join(' ');
    let counts = step.keys.get(name);
    if (counts === undefined) {
      if (step.keys.size === HOT_KEYS_MAX) step.keys = moreFrequentHalf(step.keys);
      counts = {
        keyBytes: key.length,
        database,
        slot,
        samples: 0,
        reads: 0,
        misses: 0,
        writes: 0,
        valueBytes,
      };
      step.keys.set(name, counts);
    }
    const use = kind === 'write' ? 'writes' : 'reads';
    step[use] += weight;
    counts[use] += weight;
    if (kind === 'miss') counts.misses += weight;
    counts.samples++;
    counts.valueBytes = valueBytes;
  }

  /** Yields the sampled hits in database 0, for each step and key. It omits truncated keys. */
  *hitsUnder(prefix: string): Generator<[rest: string, hits: number]> {
    for (const step of this.windows.steps) {
      for (const [name, counts] of step.counts.keys) {
        const { database, keyBytes, samples, reads, misses } = counts;
        if (database !== 0 || keyBytes > KEY_BYTES_SHOWN_MAX || reads === misses) continue;
        if (keyBytes >= prefix.length && name.startsWith(prefix))
          yield [
            name.slice(prefix.length, keyBytes),
            Math.ceil((samples * (reads - misses)) / usesOf(counts)),
          ];
      }
    }
  }

  /** Returns the totals for all keys, and the `limit` most accessed keys. */
  top(limit: number): { windowMs: number; reads: number; writes: number; keys: KeyCounts[] } {
    const sums = new Map<string, StepCounts>();
    let [reads, writes] = [0, 0];
    for (const { counts: step } of this.windows.steps) {
      reads += step.reads;
      writes += step.writes;
      for (const [name, counts] of step.keys) {
        const sum = { ...counts };
        const before = sums.get(name);
        for (const field of HOT_KEY_COUNTS) sum[field] += before?.[field] ?? 0;
        sums.set(name, sum);
      }
    }
    // Under light load every access is sampled, so even a single sample is exact.
    const isCertain = ([, sum]: [string, StepCounts]): boolean =>
      sum.samples >= Math.min(SAMPLES_MIN, usesOf(sum));
    const ranked = [...sums].filter(isCertain).sort((a, b) => usesOf(b[1]) - usesOf(a[1]));
    const keys = ranked.slice(0, limit).map(([name, sum]) => {
      const shown = name.slice(0, Math.min(sum.keyBytes, KEY_BYTES_SHOWN_MAX));
      return { ...sum, key: bytesOfLatin1(shown) };
    });
    return { windowMs: this.windows.spanMs, reads, writes, keys };
  }

  clear(): void {
    this.windows.clear();
  }
}

interface ScoredKey {
  readonly key: Uint8Array;
  readonly score: number;
}

/** Adds up the scores of each key, which is given as Latin-1 text. Returns the best keys first. */
export function highestScores(scores: readonly (readonly [string, number])[], limit: number): ScoredKey[] {
  const sums = new Map<string, number>();
  for (const [key, score] of scores) sums.set(key, (sums.get(key) ?? 0) + score);
  const ranked = [...sums].sort((a, b) => b[1] - a[1]);
  return ranked.slice(0, limit).map(([key, score]) => ({ key: bytesOfLatin1(key), score }));
}

function bytesOfLatin1(text: string): Uint8Array {
  return new Uint8Array(text.length).map((_, at) => text.charCodeAt(at));
}

const HOT_KEY_COUNTS = ['samples', 'reads', 'misses', 'writes'] as const;

export function usesOf({ reads, writes }: Pick<KeyCounts, 'reads' | 'writes'>): number {
  return reads + writes;
}

/** Returns the more frequent half of the keys. Among equally frequent keys, it keeps the newer ones. */
function moreFrequentHalf(keys: ReadonlyMap<string, StepCounts>): Map<string, StepCounts> {
  return new Map([...keys].sort((a, b) => a[1].samples - b[1].samples).slice(keys.size / 2));
}

export const LOAD_STEP_MS = 10_000;
export const SLOTS_PER_RANGE = 128;
const RANGES = SLOT_COUNT / SLOTS_PER_RANGE;
const LOAD_STEPS = 360;

/** Sampled reads and writes of the last hour, by slot range. This is the data for the heat map. */
class SlotLoad {
  private readonly windows = new TimeWindows(LOAD_STEP_MS, LOAD_STEPS, () => ({
    reads: new Uint32Array(RANGES),
    writes: new Uint32Array(RANGES),
  }));

  advance(nowMs: WallMs): void {
    this.windows.advance(nowMs);
  }

  add({ slot, kind, weight }: SampledUse): void {
    const counts = this.windows.present[kind === 'write' ? 'writes' : 'reads'];
    const range = Math.floor(slot / SLOTS_PER_RANGE);
    counts[range] = (counts[range] as number) + weight;
  }

  /** The steps with load that end after `sinceMs`, oldest first. */
  since(sinceMs: WallMs): { atMs: WallMs; reads: number[]; writes: number[] }[] {
    return this.windows.steps
      .filter(({ atMs }) => atMs + LOAD_STEP_MS > sinceMs)
      .map(({ atMs, counts }) => ({ atMs, reads: [...counts.reads], writes: [...counts.writes] }));
  }

  clear(): void {
    this.windows.clear();
  }
}

/** The memory sizes for which avoidable misses are counted, as multiples of the current size. */
export const MEMORY_FACTORS: readonly number[] = [1.25, 1.5, 2, 4];
const PREFIX_STEP_MS = 300_000;
const PREFIX_STEPS = 3;
export const PREFIXES_MAX = 256;
/** The maximum length of a counted prefix. It is the same as for the prefix of a rule. */
const PREFIX_BYTES_MAX = 58;
const COLON = 0x3a;

/** Returns the start of the key, up to and including its first colon. Empty if there is no colon near the start. */
export function prefixOfKey(key: Uint8Array): Uint8Array {
  return key.subarray(0, key.subarray(0, PREFIX_BYTES_MAX).indexOf(COLON) + 1);
}

/** Longer tags are truncated. */
const TAG_LENGTH_MAX = 128;

/** See `ReadCounts` in cache.proto. */
export type ReportedReads = Readonly<
  Record<'hits' | 'absent' | 'stale' | 'invalidated' | 'unreadable' | 'loading', number> & {
    key: Uint8Array;
    tag: string;
  }
>;

/** The counts are estimates from samples, apart from what clients have reported. */
export interface PrefixCounts extends TagVote {
  readonly prefix: Uint8Array;
  reads: number;
  misses: number;
  /** Misses of expired keys, the sum of those keys' TTLs, and the sum of the times since they expired. */
  expiredMisses: number;
  ttlMsSum: number;
  lateMsSum: number;
  evictedKeys: number;
  evictedBytes: number;
  /** Misses of evicted keys, and how many of them would have been hits at each of `MEMORY_FACTORS`. */
  evictedMisses: number;
  readonly savedMisses: number[];
  /** The misses that clients have explained. */
  staleMisses: number;
  invalidatedMisses: number;
  unreadableMisses: number;
  loadingMisses: number;
}

const NO_COUNTS = {
  reads: 0,
  misses: 0,
  expiredMisses: 0,
  ttlMsSum: 0,
  lateMsSum: 0,
  evictedKeys: 0,
  evictedBytes: 0,
  evictedMisses: 0,
  staleMisses: 0,
  invalidatedMisses: 0,
  unreadableMisses: 0,
  loadingMisses: 0,
};
const PREFIX_COUNTS = Object.keys(NO_COUNTS) as (keyof typeof NO_COUNTS)[];

type ReadonlyCounts = Readonly<Omit<PrefixCounts, 'savedMisses'> & { savedMisses: readonly number[] }>;

/**
 * Reads, misses and evictions of the last 15 minutes, by key prefix. A prefix ends with the first colon. Keys without a
 * colon count under the empty prefix, as do new prefixes once `PREFIXES_MAX` is reached.
 */
class PrefixUsage {
  private readonly windows = new TimeWindows(
    PREFIX_STEP_MS,
    PREFIX_STEPS,
    () => new Map<string, PrefixCounts>(),
  );

  get windowMs(): number {
    return this.windows.spanMs;
  }

  advance(nowMs: WallMs): void {
    this.windows.advance(nowMs);
  }

  /** Returns the current counts for the key's prefix, for the caller to increment. */
  of(key: Uint8Array): PrefixCounts {
    const step = this.windows.present;
    const prefix = prefixOfKey(key);
    const name = decodeLatin1(prefix);
    return step.get(name) ?? countsIn(step, step.size < PREFIXES_MAX ? prefix : EMPTY_BYTES);
  }

  all(): PrefixCounts[] {
    return sumByPrefix(this.windows.steps.flatMap(({ counts }) => [...counts.values()]));
  }

  clear(): void {
    this.windows.clear();
  }
}

/** Adds up the rows that have the same prefix. */
export function sumByPrefix(rows: readonly ReadonlyCounts[]): PrefixCounts[] {
  const sums = new Map<string, PrefixCounts>();
  for (const row of rows) {
    const sum = countsIn(sums, row.prefix.subarray(0, PREFIX_BYTES_MAX));
    for (const field of PREFIX_COUNTS) sum[field] += row[field];
    voteForTag(sum, row.tag, row.tagLead);
    for (const [at, saved] of sum.savedMisses.entries())
      sum.savedMisses[at] = saved + (row.savedMisses[at] ?? 0);
  }
  return [...sums.values()];
}

function countsIn(rows: Map<string, PrefixCounts>, prefix: Uint8Array): PrefixCounts {
  const name = decodeLatin1(prefix);
  let counts = rows.get(name);
  if (counts === undefined) {
    counts = {
      ...NO_COUNTS,
      tag: '',
      tagLead: 0,
      prefix: copyBytes(prefix),
      savedMisses: MEMORY_FACTORS.map(() => 0),
    };
    rows.set(name, counts);
  }
  return counts;
}

const SLOTS = 16_384;
/**
 * The ghost list (see `MissCauses`) groups evictions into blocks of this many keys, and stores only a byte total per
 * block.
 */
const BLOCK_KEYS = 32;
const BLOCKS = 512;

const Cause = { unknown: 0, expires: 1, evicted: 2 } as const;

export type MissCause =
  | { readonly kind: 'expired'; readonly ttlMs: number; readonly lateMs: number }
  | { readonly kind: 'evicted'; readonly bytesInFront: number };

/**
 * Records the expiry time or the eviction of sampled keys, so that misses can be explained. Keys are identified by
 * hash, in a fixed-size table where a newer key replaces an older one.
 *
 * The evicted keys form a ghost list: a record of what a larger cache would still hold, without the values. A key's
 * `bytesInFront` is the total size of the keys that were evicted after it and haven't been written since. With that
 * much more memory, the key would still be cached.
 */
class MissCauses {
  private readonly hashes = new Uint32Array(SLOTS);
  private readonly causes = new Uint8Array(SLOTS);
  /** The expiry time, or the number of the block in which the key was evicted. */
  private readonly moments = new Float64Array(SLOTS);
  /** The key's TTL in milliseconds, or its bytes if it was evicted. */
  private readonly amounts = new Float32Array(SLOTS);
  /** When an evicted key would have expired. From then on, more memory wouldn't have kept it. */
  private readonly evictedExpiriesMs = new Float64Array(SLOTS);
  /** Ring buffer with, for each block, the bytes of the keys that haven't been written again. */
  private readonly blockBytes = new Float64Array(BLOCKS);
  private evictions = 0;

  /** The key was written with an expiry. */
  onExpiring(hash: number, expiryMs: number, ttlMs: number): void {
    this.put(hash, Cause.expires, expiryMs, ttlMs);
  }

  onEvicted(hash: number, bytes: number, expiryMs: number): void {
    const block = Math.floor(this.evictions / BLOCK_KEYS);
    if (this.evictions++ % BLOCK_KEYS === 0) this.blockBytes[block % BLOCKS] = 0;
    this.put(hash, Cause.evicted, block, bytes);
    this.evictedExpiriesMs[slotOf(hash)] = expiryMs || Infinity;
    this.addToBlock(block, bytes);
  }

  forgetEviction(hash: number): void {
    if (this.causes[slotOf(hash)] === Cause.evicted) this.forget(hash);
  }

  /** The key was deleted, or written without an expiry. */
  forget(hash: number): void {
    const slot = slotOf(hash);
    if (this.hashes[slot] !== hash) return;
    if (this.causes[slot] === Cause.evicted)
      this.addToBlock(this.moments[slot] as number, -(this.amounts[slot] as number));
    this.causes[slot] = Cause.unknown;
  }

  /**
   * Returns why the key is missing, or null if unknown. An expiry explains only one miss, because clients may keep
   * polling an expired key.
   */
  explainMiss(hash: number, nowMs: number): MissCause | null {
    const slot = slotOf(hash);
    const stored = this.hashes[slot] === hash ? this.causes[slot] : Cause.unknown;
    const moment = this.moments[slot] as number;
    if (stored === Cause.evicted && nowMs < (this.evictedExpiriesMs[slot] as number))
      return { kind: 'evicted', bytesInFront: this.bytesSince(moment) };
    if (stored !== Cause.expires || moment > nowMs) return null;
    this.causes[slot] = Cause.unknown;
    return { kind: 'expired', ttlMs: this.amounts[slot] as number, lateMs: nowMs - moment };
  }

  private put(hash: number, stored: number, moment: number, amount: number): void {
    this.forget(hash);
    const slot = slotOf(hash);
    this.hashes[slot] = hash;
    this.causes[slot] = stored;
    this.moments[slot] = moment;
    this.amounts[slot] = amount;
  }

  private get newestBlock(): number {
    return Math.floor((this.evictions - 1) / BLOCK_KEYS);
  }

  private addToBlock(block: number, bytes: number): void {
    if (this.newestBlock - block >= BLOCKS) return;
    this.blockBytes[block % BLOCKS] = (this.blockBytes[block % BLOCKS] as number) + bytes;
  }

  /** The bytes evicted since a key's own eviction. The key is assumed to be in the middle of `block`. */
  private bytesSince(block: number): number {
    const { newestBlock, blockBytes } = this;
    if (newestBlock - block >= BLOCKS) return Infinity;
    let bytes = (blockBytes[block % BLOCKS] as number) / 2;
    for (let later = block + 1; later <= newestBlock; later++) bytes += blockBytes[later % BLOCKS] as number;
    return bytes;
  }
}

/**
 * The hash's slot in the `MissCauses` table. The hash is mixed first, because all tracked keys have the same low bits.
 */
function slotOf(hash: number): number {
  return Math.imul(hash, 0x9e3779b1) >>> 18;
}
