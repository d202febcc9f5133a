/**
 * The `lru` policy, which evicts the least recently used items. Time is measured in new items, since they are what
 * causes evictions. In a shard with N items, one tick passes for every N/64 new items, which is precise enough to order
 * the items.
 */
import type { Item } from '../table/item.js';
import { HOTNESS_MAX, refit, SCORE_LIMIT, type Ranking } from './ranking.js';
import { BUCKET_CELLS, bucketsFor, SketchBuckets } from './sketch-buckets.js';

const TICKS_PER_TURNOVER = 64;
/**
 * Hotness tells other replicas how recently a key was used. While the key is unused, its hotness drops by one every
 * `HOTNESS_TICKS` ticks.
 */
const HOTNESS_TICKS = 4;

export class RecencyRanking implements Ranking {
  private readonly sketch: RecencySketch;
  private size: number;
  private newItems = 0;

  constructor(itemCount: number) {
    this.size = Math.max(64, itemCount);
    this.sketch = new RecencySketch(this.size);
  }

  get memoryBytes(): number {
    return this.sketch.memoryBytes;
  }

  fit(itemCount: number): void {
    const size = this.sketch.isMoving ? 0 : refit(this.size, itemCount);
    if (size === 0) return;
    this.size = size;
    this.sketch.resize(size);
  }

  onRead(hash: number, hit: boolean): void {
    if (hit) this.sketch.touch(hash);
  }

  onWrite(hash: number, isNew: boolean): void {
    this.sketch.touch(hash);
    if (!isNew) return;
    this.sketch.sweep();
    if (++this.newItems < this.size / TICKS_PER_TURNOVER) return;
    this.newItems = 0;
    this.sketch.tick();
  }

  /**
   * An item whose last use is unknown counts as least recently used. Among such items, the one that was written longest
   * ago is evicted first.
   */
  score(item: Item, recency: number): number {
    const age = this.sketch.age(item.hash);
    return age >= AGE_MAX ? recency : 1 + ((SCORE_LIMIT - 2) * (AGE_MAX - age)) / AGE_MAX;
  }

  hotness(hash: number): number {
    return Math.max(0, HOTNESS_MAX - Math.floor(this.sketch.age(hash) / HOTNESS_TICKS));
  }

  learn(hash: number, hotness: number): void {
    this.sketch.touch(hash, (HOTNESS_MAX - hotness) * HOTNESS_TICKS);
  }

  onRemoteReads(): void {
    // Nothing to do: time is measured in new items, which every replica sees.
  }
}

/**
 * The exclusive upper bound for ages, in ticks. `RecencySketch` stores a key's last use in a cell, as an 8-bit time.
 * Cells that reach this age are freed long before that time would wrap around.
 */
const AGE_MAX = 128;
/**
 * The number of buckets checked for old cells each time an item is added. At this rate, all buckets are checked in far
 * fewer than `AGE_MAX` ticks.
 */
const SWEPT_BUCKETS = 2;
const TAG_FACTOR = 0x9e3779b1;

/**
 * Records when keys were last used, in ticks. Each cell has 8 bits of time, and 8 bits of the key's hash as a tag.
 * Cells are in buckets of eight, selected by the hash's leading bits. A new key replaces the least recently used key in
 * its bucket. Two keys in a bucket with the same tag share a cell, so about one key in 30 appears younger than it is.
 */
export class RecencySketch {
  /** The number of buckets checked so far. Tests use it to measure work. */
  sweptBuckets = 0;
  /** Each cell has 8 bits of tag and 8 of time (1 to 255); 0 marks a free cell. */
  private readonly buckets: SketchBuckets;
  private now = 1;
  /** The next bucket to be checked. */
  private sweeping = 0;

  constructor(itemCount: number) {
    this.buckets = new SketchBuckets(bucketsFor(itemCount), BUCKET_CELLS);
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

  resize(itemCount: number): void {
    this.buckets.resize(bucketsFor(itemCount));
  }

  /** Ticks since the key was used last; AGE_MAX when that is not known. */
  age(hash: number): number {
    const { buckets } = this;
    const tag = tagOf(hash);
    buckets.open(hash);
    const { cells, first } = buckets;
    for (let i = first; i < first + BUCKET_CELLS; i++) {
      const cell = cells[i] as number;
      if (cell !== 0 && (cell & 0xff00) === tag) return this.ageOf(cell);
    }
    return AGE_MAX;
  }

  /** Records that the key was used `age` ticks ago, unless a later use is known. */
  touch(hash: number, age = 0): void {
    const { buckets } = this;
    if (buckets.isMoving) buckets.moveSlice();
    const tag = tagOf(hash);
    buckets.open(hash);
    const { cells, first } = buckets;
    let oldest = first;
    let oldestAge = -1;
    for (let i = first; i < first + BUCKET_CELLS; i++) {
      const cell = cells[i] as number;
      const cellAge = cell === 0 ? AGE_MAX : this.ageOf(cell);
      if (cell !== 0 && (cell & 0xff00) === tag) {
        if (age < cellAge) cells[i] = tag | this.timeOf(age);
        return;
      }
      if (cellAge > oldestAge) {
        oldest = i;
        oldestAge = cellAge;
      }
    }
    if (age < oldestAge) cells[oldest] = tag | this.timeOf(age);
  }

  tick(): void {
    this.now = (this.now % 255) + 1;
  }

  /** Checks the next few buckets, and frees their cells that are too old. Call once per new item. */
  sweep(): void {
    const { buckets } = this;
    if (buckets.isMoving) return;
    const { all: cells, count } = buckets;
    if (this.sweeping >= count) this.sweeping = 0;
    const end = Math.min(count, this.sweeping + SWEPT_BUCKETS);
    for (let i = this.sweeping * BUCKET_CELLS; i < end * BUCKET_CELLS; i++) {
      const cell = cells[i] as number;
      if (cell !== 0 && this.ageOf(cell) >= AGE_MAX) cells[i] = 0;
    }
    this.sweptBuckets += end - this.sweeping;
    this.sweeping = end;
  }

  private ageOf(cell: number): number {
    return (this.now - (cell & 0xff) + 255) % 255;
  }

  private timeOf(age: number): number {
    return ((this.now - 1 - age + 255) % 255) + 1;
  }
}

/**
 * A key's tag, shifted to its place above the time. It is derived from all bits of the hash except the lowest four. The
 * leader replaces those four with the key's hotness when it reports reads to other replicas (evictor.ts).
 */
function tagOf(hash: number): number {
  return (Math.imul(hash >>> 4, TAG_FACTOR) >>> 16) & 0xff00;
}
