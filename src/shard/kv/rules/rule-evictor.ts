/**
 * Chooses the items to evict when a prefix is over its limit. It ranks items as the shard's evictor does. A prefix's
 * keys may be spread thinly over the table's pages, so this evictor collects one sample from many pages and takes the
 * sample's lowest-scoring items. Cold items (those moved to disk) are all rarely used, so they are simply evicted in
 * the order in which they were written.
 *
 * The evictor isn't part of the replicated state. Each call does a bounded amount of work.
 */
import { chargeOfItem, Item, UseTable, type ItemRef, type SweepSource } from '../../store/index.js';
import { comparePrefix } from './rule-encoding.js';
import type { RuleUsage } from './rule-usage.js';

/**
 * The maximum number of pages visited in one call, each with about 40 items. This is enough to keep up with a client
 * that pipelines its writes.
 */
const PAGES_MAX = 512;
/** The search stops after this many pages if it has found less than one candidate per page on average. */
const SPARSE_PAGES_MAX = 128;
/** The maximum number of items in a sample. One log entry evicts up to half of them, so this bounds its work. */
const SAMPLE_ITEMS_MAX = 4096;
/**
 * A sample is complete once it has at least `SAMPLE_ITEMS_MIN` items, and their total size is at least `SAMPLE_FACTOR`
 * times the number of bytes to evict.
 */
const SAMPLE_FACTOR = 8;
const SAMPLE_ITEMS_MIN = 32;
/** A search that wraps around twice has covered the whole table. */
const WHOLE_SEARCH_ENDS = 2;
/** The ranking's random choices needn't differ between replicas. */
const RANKING_SEED = 1;

interface Candidate extends ItemRef {
  readonly charge: number;
  readonly score: number;
}

/** The items of a leader's `evictForRules` commands that are in flight. They mustn't be chosen or counted again. */
export class PendingEvictions {
  private readonly versions = new Set<number>();
  private readonly bytes = new Map<RuleEvictor | null, number>();

  has(item: ItemRef): boolean {
    return this.versions.has(item.version);
  }

  bytesOf(evictor: RuleEvictor | null): number {
    return this.bytes.get(evictor) ?? 0;
  }

  /** Returns a function that takes the victims out again. */
  add(evictor: RuleEvictor, victims: readonly Candidate[]): () => void {
    let bytes = 0;
    for (const { version, charge } of victims) {
      this.versions.add(version);
      bytes += charge;
    }
    this.bytes.set(evictor, this.bytesOf(evictor) + bytes);
    return () => {
      for (const { version } of victims) this.versions.delete(version);
      const left = this.bytesOf(evictor) - bytes;
      if (left > 0) this.bytes.set(evictor, left);
      else this.bytes.delete(evictor);
      // Some of the victims may have stayed, and the searches in the meantime have passed over them.
      evictor.searchAgain();
    };
  }
}

export class RuleEvictor {
  /**
   * A rule has its own table, because a pass of the shard's table takes too long to tell a small prefix's keys apart.
   * It is created on first use, since most shards may have no keys with the prefix.
   */
  uses: UseTable | null = null;
  private readonly item = new Item();
  private cursor = 0;
  /** How many times the search has wrapped around since an item was last found or written. */
  private endsPassed = 0;

  constructor(
    readonly policy: 'lru' | 'lfu' | 'oldest',
    private readonly usage: RuleUsage,
    private readonly prefix: Uint8Array,
  ) {}

  get memoryBytes(): number {
    return this.uses?.memoryBytes ?? 0;
  }

  /** Whether a search of the whole table has found no item that may be evicted. */
  get isExhausted(): boolean {
    return this.endsPassed >= WHOLE_SEARCH_ENDS;
  }

  /** Call when there may be new items to evict. */
  searchAgain(): void {
    this.endsPassed = 0;
  }

  /** Returns `uses`, and creates it if necessary. `shard` has all of the shard's items in memory. */
  usesIn(shard: SweepSource): UseTable {
    return this.uses ?? this.createUses(shard);
  }

  /**
   * Chooses items, lowest score first, until evicting them would free `chargeMin` bytes of the memory budget. Takes at
   * most half of the sample.
   */
  choose(
    source: SweepSource,
    isCandidate: (item: Item) => boolean,
    chargeMin: number,
    lastVersion: number,
  ): Candidate[] {
    const { item, uses } = this;
    const sample: Candidate[] = [];
    let sampledBytes = 0;
    const visit = (): void => {
      if (!isCandidate(item)) return;
      const { hash, version } = item;
      const charge = chargeOfItem(item);
      sample.push({ hash, version, charge, score: uses?.score(item, version / lastVersion) ?? 0 });
      sampledBytes += charge;
    };
    const first = this.cursor;
    let hasWrapped = false;
    for (let pages = 0; pages < PAGES_MAX && sample.length < SAMPLE_ITEMS_MAX; pages++) {
      if (pages >= SPARSE_PAGES_MAX && sample.length < pages) break;
      this.cursor = source.sweep(this.cursor, item, visit);
      if (this.cursor === 0) this.endsPassed++;
      if (this.cursor === 0 && hasWrapped) break;
      hasWrapped ||= this.cursor === 0;
      if (hasWrapped && this.cursor >= first) break;
      if (sample.length >= SAMPLE_ITEMS_MIN && sampledBytes >= SAMPLE_FACTOR * chargeMin) break;
    }
    if (sample.length > 0) this.searchAgain();
    sample.sort((a, b) => a.score - b.score || a.version - b.version);
    let count = 0;
    for (let charge = 0; charge < chargeMin && count < sample.length / 2; count++) {
      charge += (sample[count] as Candidate).charge;
    }
    return sample.slice(0, count);
  }

  private createUses(shard: SweepSource): UseTable {
    const { usage, prefix } = this;
    const source: SweepSource = {
      get itemCount() {
        return usage.itemsInMemory;
      },
      sweep: (cursor, into, visit) =>
        shard.sweep(cursor, into, () => {
          if (comparePrefix(prefix, into.keyBytes, into.keyStart, into.keyEnd) === 0) visit();
        }),
    };
    return (this.uses = new UseTable(this.policy === 'lfu' ? 'lfu' : 'lru', source, RANKING_SEED));
  }
}
