/**
 * The `lfu` policy, which evicts the least frequently used items. It counts reads, including misses. The counts are
 * stored separately from the items, so an evicted key that is written again keeps its count.
 *
 * The counts decay over a long or a short window, depending on the workload (`AdaptivePolicy`). With the long window,
 * an item that hasn't been read since it was created scores one point lower, because a write alone is no evidence that
 * the item will be read. The long window also breaks ties by evicting the youngest item. When a client loops over more
 * keys than fit, this keeps some of them cached, whereas evicting the oldest would never produce a hit.
 */
import type { Item } from '../table/item.js';
import { refit, type Ranking } from './ranking.js';
import { BUCKET_CELLS, bucketsFor, SketchBuckets } from './sketch-buckets.js';

/** The size of `FrequencyRanking.missed`. It must be a power of two. */
const MISSED_SLOTS = 512;
/** The weight of an item's age in its score. It is below 1, so age only breaks ties between items with equal counts. */
const AGE_WEIGHT = 0.999;
const NONE = -1;

export class FrequencyRanking implements Ranking {
  private readonly sketch: FrequencySketch;
  private adaptive: AdaptivePolicy;
  private size: number;
  /**
   * Set when another replica serves the reads. The simulated caches (`ShadowCache`) would then see only writes, so they
   * aren't updated.
   */
  private readsAreRemote = false;
  /** Hashes of keys that had a read miss and haven't been written since. Newer hashes replace older ones. */
  private readonly missed = new Uint32Array(MISSED_SLOTS);

  constructor(
    itemCount: number,
    private readonly seed: number,
  ) {
    this.size = Math.max(64, itemCount);
    this.adaptive = new AdaptivePolicy(this.size, seed);
    this.sketch = new FrequencySketch(this.size, this.window, seed);
  }

  get memoryBytes(): number {
    return this.sketch.memoryBytes + this.adaptive.memoryBytes + this.missed.byteLength;
  }

  fit(itemCount: number): void {
    const size = this.sketch.isMoving ? 0 : refit(this.size, itemCount);
    if (size === 0) return;
    this.size = size;
    this.sketch.resize(size);
    this.restartAdaptive();
    this.sketch.window = this.window;
  }

  onRead(hash: number, hit: boolean): void {
    if (this.readsAreRemote) this.restartAdaptive();
    this.sketch.add(hash);
    this.sketch.advance(1);
    if (!hit) this.missed[hash & (MISSED_SLOTS - 1)] = hash;
    if (this.adaptive.onRead(hash)) this.sketch.window = this.window;
  }

  /** The write of a new item isn't counted if it follows a miss on the key, because the miss was already counted. */
  onWrite(hash: number, isNew: boolean): void {
    const slot = hash & (MISSED_SLOTS - 1);
    if (isNew && this.missed[slot] === hash) this.missed[slot] = 0;
    else this.sketch.add(hash);
    if (!this.readsAreRemote) this.adaptive.onWrite(hash);
  }

  score(item: Item, recency: number): number {
    const { readBonus, evictsOldest } = this.adaptive.parameters;
    const read = item.readCount === 0 ? 0 : readBonus;
    return this.sketch.estimate(item.hash) + read + AGE_WEIGHT * (evictsOldest ? recency : 1 - recency);
  }

  hotness(hash: number): number {
    const estimate = this.sketch.estimate(hash);
    return estimate < 2 ? 0 : estimate;
  }

  learn(hash: number, hotness: number): void {
    this.sketch.learn(hash, Math.min(hotness, COUNT_MAX));
  }

  onRemoteReads(count: number): void {
    this.readsAreRemote = true;
    this.sketch.advance(count);
  }

  /** Restarts the shadow caches with the current parameters. */
  private restartAdaptive(): void {
    this.readsAreRemote = false;
    this.adaptive = new AdaptivePolicy(this.size, this.seed, this.adaptive.parameters);
  }

  private get window(): number {
    return this.size * this.adaptive.parameters.windowPerItem;
  }
}

/**
 * This window is so long because, in a small cache of N items, the coldest items worth keeping are read only about once
 * per 10 × N reads.
 */
export const LONG_WINDOW: RankingParameters = { windowPerItem: 100, readBonus: 1, evictsOldest: false };
export const SHORT_WINDOW: RankingParameters = { windowPerItem: 2, readBonus: 0, evictsOldest: true };

/**
 * The maximum number of items in a shadow cache, which is a simulated cache for a sample of the shard's keys. The
 * sample is at most one in four keys (`SHIFT_MIN`), so a small shard's shadow caches stay below this maximum.
 */
const CAPACITY_MAX = 512;
const SHIFT_MIN = 2;
const CAPACITY_MIN = 16;
/**
 * The shadow caches are compared in rounds. A round lasts for `ROUND_READS_PER_SLOT` × capacity sampled reads. After
 * each round, the results of earlier rounds are multiplied by `DECAY`.
 */
const ROUND_READS_PER_SLOT = 4;
const DECAY = 0.85;
/** The number of warm-up rounds before the first choice, during which the shadow caches fill up. */
const ROUNDS_MIN = 6;
/** The difference in hit ratio that is required to switch parameters. */
const LEAD_MIN = 0.005;

/**
 * Chooses whichever of two sets of ranking parameters has the higher hit ratio for the current workload. Two shadow
 * caches (`ShadowCache`) simulate them on the same sample of keys, and the set with clearly more recent hits wins.
 * LONG_WINDOW suits keys that are read repeatedly over a long time, mixed with scans or loops. SHORT_WINDOW suits a
 * changing set of hot keys.
 */
export class AdaptivePolicy {
  private readonly longWindow: ShadowCache;
  private readonly shortWindow: ShadowCache;
  private readonly sampleMask: number;
  private readonly roundReads: number;
  private reads = 0;
  private rounds = 0;
  /**
   * Decaying sums over all rounds. `lead` is the short window's hits minus the long window's hits, and `weight` is the
   * number of reads.
   */
  private lead = 0;
  private weight = 0;

  /** `itemCount` is the shard's item count. `parameters` are used until the first choice is made. */
  constructor(
    itemCount: number,
    seed: number,
    public parameters: RankingParameters = LONG_WINDOW,
  ) {
    const shift = Math.max(SHIFT_MIN, Math.ceil(Math.log2(itemCount / CAPACITY_MAX)));
    const capacity = Math.max(CAPACITY_MIN, Math.round(itemCount / 2 ** shift));
    this.sampleMask = 2 ** shift - 1;
    this.roundReads = capacity * ROUND_READS_PER_SLOT;
    this.longWindow = new ShadowCache(capacity, LONG_WINDOW, seed);
    this.shortWindow = new ShadowCache(capacity, SHORT_WINDOW, seed);
  }

  get memoryBytes(): number {
    return this.longWindow.memoryBytes + this.shortWindow.memoryBytes;
  }

  /** Returns true when `parameters` changed. */
  onRead(hash: number): boolean {
    if ((hash & this.sampleMask) !== 0) return false;
    this.longWindow.onRead(hash);
    this.shortWindow.onRead(hash);
    return ++this.reads >= this.roundReads && this.endRound();
  }

  onWrite(hash: number): void {
    if ((hash & this.sampleMask) !== 0) return;
    this.longWindow.onWrite(hash);
    this.shortWindow.onWrite(hash);
  }

  private endRound(): boolean {
    const { longWindow, shortWindow } = this;
    this.lead = this.lead * DECAY + shortWindow.hits - longWindow.hits;
    this.weight = this.weight * DECAY + this.reads;
    longWindow.hits = shortWindow.hits = this.reads = 0;
    if (++this.rounds < ROUNDS_MIN) return false;
    const share = this.lead / this.weight;
    const before = this.parameters;
    if (share > LEAD_MIN) this.parameters = SHORT_WINDOW;
    else if (share < -LEAD_MIN) this.parameters = LONG_WINDOW;
    return this.parameters !== before;
  }
}

/** Parameters of the frequency ranking. */
export interface RankingParameters {
  /** All counts are halved once per window. The number of reads in a window is this value times the number of items. */
  readonly windowPerItem: number;
  /** Added to the score of an item that was read since it was created. */
  readonly readBonus: number;
  /** Whether the oldest or the youngest item is evicted first when scores are equal. */
  readonly evictsOldest: boolean;
}

/** The number of items that a shadow cache draws at random for each eviction. */
const SAMPLE_SIZE = 16;

/**
 * A small simulated cache, without values, that measures the hit ratio of a set of ranking parameters. It receives the
 * reads for a fraction of all keys, and its capacity is the same fraction of the shard's item count. It evicts the
 * lowest-scoring item from a random sample. Keys are identified by their 32-bit hashes, so two keys with the same hash
 * count as one.
 */
export class ShadowCache {
  /** The number of hits since the caller last reset this field. */
  hits = 0;
  private readonly sketch: FrequencySketch;
  /** Fields of the items, by slot. */
  private readonly hashes: Uint32Array;
  private readonly versions: Float64Array;
  private readonly wasRead: Uint8Array;
  private readonly next: Int16Array;
  /** A chained hash table: the first slot of each chain, indexed by the hash's leading bits. */
  private readonly heads: Int16Array;
  private readonly headShift: number;
  private count = 0;
  private version = 0;
  private random: number;

  /** `capacity` is the number of items, below 32,768. */
  constructor(
    private readonly capacity: number,
    private readonly parameters: RankingParameters,
    seed: number,
  ) {
    this.sketch = new FrequencySketch(capacity, capacity * parameters.windowPerItem, seed);
    this.hashes = new Uint32Array(capacity);
    this.versions = new Float64Array(capacity);
    this.wasRead = new Uint8Array(capacity);
    this.next = new Int16Array(capacity);
    const bits = Math.max(1, Math.ceil(Math.log2(capacity)));
    this.heads = new Int16Array(1 << bits).fill(NONE);
    this.headShift = 32 - bits;
    this.random = seed | 1;
  }

  get memoryBytes(): number {
    return this.sketch.memoryBytes + this.capacity * 15 + this.heads.byteLength;
  }

  /** After a miss the key is inserted, as the client of a cache would do. */
  onRead(hash: number): void {
    this.sketch.add(hash);
    this.sketch.advance(1);
    const slot = this.find(hash);
    if (slot === NONE) {
      this.insert(hash);
      return;
    }
    this.hits++;
    this.wasRead[slot] = 1;
  }

  /** Does nothing if the key is present, since it was most likely just read and counted. */
  onWrite(hash: number): void {
    if (this.find(hash) !== NONE) return;
    this.sketch.add(hash);
    this.insert(hash);
  }

  private find(hash: number): number {
    let slot = this.heads[hash >>> this.headShift] as number;
    while (slot !== NONE && this.hashes[slot] !== hash) slot = this.next[slot] as number;
    return slot;
  }

  private insert(hash: number): void {
    const slot = this.count < this.capacity ? this.count++ : this.evict();
    this.hashes[slot] = hash;
    this.versions[slot] = ++this.version;
    this.wasRead[slot] = 0;
    const head = hash >>> this.headShift;
    this.next[slot] = this.heads[head] as number;
    this.heads[head] = slot;
  }

  private evict(): number {
    const { readBonus, evictsOldest } = this.parameters;
    let lowest = 0;
    let lowestScore = Infinity;
    let lowestVersion = 0;
    for (let i = 0; i < SAMPLE_SIZE; i++) {
      this.random = (Math.imul(this.random, 1664525) + 1013904223) | 0;
      const slot = Math.floor(((this.random >>> 8) / 0x1000000) * this.capacity);
      const score =
        this.sketch.estimate(this.hashes[slot] as number) + (this.wasRead[slot] as number) * readBonus;
      const version = this.versions[slot] as number;
      const isLower =
        score < lowestScore || (score === lowestScore && version < lowestVersion === evictsOldest);
      if (!isLower) continue;
      lowest = slot;
      lowestScore = score;
      lowestVersion = version;
    }
    this.unlink(lowest);
    return lowest;
  }

  private unlink(slot: number): void {
    const head = (this.hashes[slot] as number) >>> this.headShift;
    const after = this.next[slot] as number;
    let before = this.heads[head] as number;
    if (before === slot) {
      this.heads[head] = after;
      return;
    }
    while (this.next[before] !== slot) before = this.next[before] as number;
    this.next[before] = after;
  }
}

const COUNT_BITS = 4;
const COUNT_MAX = 15;
const CONTEST_MASK = 3;
/** The number of buckets halved per access while a halving is in progress. */
const SLICE_BUCKETS = 8;
/** The maximum number of buckets halved by one call that reports many reads. */
const HALVED_BUCKETS_MAX = 8192;
/** The maximum number of resize steps done by one call that reports many reads. */
const MOVES_MAX = 512;
const TAG_FACTOR = 0x9e3779b1;

/**
 * Estimates how often keys were used lately, including keys that are not in the shard. Each counter ranges from 0 to
 * 15, and has a 12-bit tag that is derived from its key's hash. Eight counters form a 16-byte bucket. A key's bucket is
 * chosen by the leading bits of the hash, so the counters for the keys in one page of the shard's hash table fit in a
 * few CPU cache lines.
 *
 * A key without a counter competes with the lowest counter of its bucket: that counter is decremented with a
 * probability of 1/4, and when it reaches 0 the new key takes its place. So keys that are used once hardly affect this
 * sketch, whereas they would fill a count-min sketch of the same size (docs/decisions/0010-eviction.md).
 *
 * All counters are halved after each window of reads, and are moved when the sketch is resized. Both happen in small
 * steps, one with each access. Two keys in a bucket with the same tag share a counter, so an estimate may rarely be too
 * high.
 */
export class FrequencySketch {
  /** The number of buckets halved so far. Tests use it to measure work. */
  halvedBuckets = 0;
  /** Each cell has 12 bits of tag and 4 of count; a cell with count 0 is free. */
  private readonly buckets: SketchBuckets;
  /** The next bucket to halve, or `NONE` if no halving is in progress. */
  private halving = NONE;
  private reads = 0;
  private random: number;

  /** `window` is the number of reads between two halvings; the caller may change it. */
  constructor(
    itemCount: number,
    public window: number,
    seed: number,
  ) {
    this.buckets = new SketchBuckets(bucketsFor(itemCount), BUCKET_CELLS);
    this.random = seed | 1;
  }

  get memoryBytes(): number {
    return this.buckets.memoryBytes;
  }

  /** Number of buckets moved by resizing. */
  get movedBuckets(): number {
    return this.buckets.movedBuckets;
  }

  /** Whether a resize is in progress. Another resize can't start until it finishes. */
  get isMoving(): boolean {
    return this.buckets.isMoving;
  }

  /**
   * Resizes the sketch and keeps its counters. Cancels any halving in progress, leaving the remaining counters
   * unchanged.
   */
  resize(itemCount: number): void {
    if (this.buckets.resize(bucketsFor(itemCount))) this.halving = NONE;
  }

  estimate(hash: number): number {
    const cell = this.find(hash);
    return cell < 0 ? 0 : (this.buckets.cells[cell] as number) & COUNT_MAX;
  }

  /** Counts one access, and returns the previous estimate. */
  add(hash: number): number {
    const { buckets } = this;
    if (buckets.isMoving) buckets.moveSlice();
    else if (this.halving !== NONE) this.halveSlice(SLICE_BUCKETS);
    const cell = this.find(hash);
    const { cells } = buckets;
    if (cell >= 0) {
      const count = (cells[cell] as number) & COUNT_MAX;
      if (count < COUNT_MAX) cells[cell] = (cells[cell] as number) + 1;
      return count;
    }
    this.contest(hash);
    return 0;
  }

  /**
   * Sets the key's estimate to `count`. A key without a counter takes over the lowest counter in its bucket, but only
   * if that counter is below `count`.
   */
  learn(hash: number, count: number): void {
    let cell = this.find(hash);
    const { cells } = this.buckets;
    if (cell < 0) {
      cell = this.lowest();
      if (((cells[cell] as number) & COUNT_MAX) >= count) return;
    }
    cells[cell] = tagOf(hash) | count;
  }

  /**
   * Advances time by this many reads. If the number is large, as in a report from another replica, this also does extra
   * steps of any resize or halving in progress. A new halving starts only when neither is in progress.
   */
  advance(reads: number): void {
    this.reads += reads;
    const { buckets } = this;
    for (let left = Math.min(reads - 1, MOVES_MAX); left > 0 && buckets.isMoving; left--) buckets.moveSlice();
    if (buckets.isMoving) return;
    if (this.halving !== NONE) {
      if (reads > 1) this.halveSlice(Math.min(reads * SLICE_BUCKETS, HALVED_BUCKETS_MAX));
    } else if (this.reads >= this.window) {
      this.reads = 0;
      this.halving = 0;
    }
  }

  private halveSlice(bucketsMax: number): void {
    const { all: cells, count } = this.buckets;
    const end = Math.min(this.halving + bucketsMax, count);
    for (let i = this.halving * BUCKET_CELLS; i < end * BUCKET_CELLS; i++) {
      const cell = cells[i] as number;
      cells[i] = (cell & ~COUNT_MAX) | ((cell & COUNT_MAX) >>> 1);
    }
    this.halvedBuckets += end - this.halving;
    this.halving = end === count ? NONE : end;
  }

  /** Opens the hash's bucket; returns the index of the hash's cell, or -1. */
  private find(hash: number): number {
    const { buckets } = this;
    const tag = tagOf(hash);
    buckets.open(hash);
    const { cells, first } = buckets;
    for (let i = first; i < first + BUCKET_CELLS; i++) {
      const cell = cells[i] as number;
      if ((cell & ~COUNT_MAX) === tag && (cell & COUNT_MAX) !== 0) return i;
    }
    return -1;
  }

  /** The cell with the lowest count in the open bucket. */
  private lowest(): number {
    const { cells, first } = this.buckets;
    let lowest = first;
    for (let i = first + 1; i < first + BUCKET_CELLS; i++) {
      if (((cells[i] as number) & COUNT_MAX) < ((cells[lowest] as number) & COUNT_MAX)) lowest = i;
    }
    return lowest;
  }

  /** Lets a key without a counter compete for the lowest counter in its bucket. That bucket must already be open. */
  private contest(hash: number): void {
    const { cells } = this.buckets;
    const cell = this.lowest();
    const count = (cells[cell] as number) & COUNT_MAX;
    if (count > 0) {
      this.random = (Math.imul(this.random, 1664525) + 1013904223) | 0;
      if (((this.random >>> 24) & CONTEST_MASK) !== 0) return;
    }
    if (count <= 1) cells[cell] = tagOf(hash) | 1;
    else cells[cell] = (cells[cell] as number) - 1;
  }
}

/**
 * A key's tag, shifted to its place above the count. It is derived from all bits of the hash except the lowest four. A
 * leader overwrites those four with the key's hotness when it sends read statistics to other replicas (evictor.ts).
 */
function tagOf(hash: number): number {
  const mixed = Math.imul(hash >>> 4, TAG_FACTOR);
  return ((mixed >>> 20) << COUNT_BITS) & 0xfff0;
}
