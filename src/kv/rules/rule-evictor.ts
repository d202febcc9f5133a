/**
 * Chooses the items to evict when a prefix is above its limit. It ranks them as the shard's evictor does, but the keys of a
 * prefix may be rare in the table. So it gathers one sample from many pages, and takes the lowest items of that.
 * Cold items are all little used, so of them those go first that were written first.
 *
 * It is not part of the replicated state. The work of each call is bounded.
 */
import type { SweepSource } from '../eviction/evictor.js';
import { chargeOfItem } from '../eviction/budget.js';
import { FrequencyRanking } from '../eviction/frequency-ranking.js';
import type { Ranking } from '../eviction/ranking.js';
import { RecencyRanking } from '../eviction/recency-ranking.js';
import { Item } from '../table/item.js';
import type { ItemRef } from '../table/table.js';
import type { RuleUsage } from './rule-usage.js';

/** Pages visited in one call, each of about 40 items: enough to keep up with a client that pipelines its writes. */
const PAGES_MAX = 512;
/** The search ends after this many if it finds less than one item on each. */
const SPARSE_PAGES_MAX = 128;
/** Bounds the work of the entry that evicts half of them. */
const SAMPLE_ITEMS_MAX = 4096;
/** A sample is complete with this many times the bytes that are to be evicted, and at least this many items. */
const SAMPLE_FACTOR = 8;
const SAMPLE_ITEMS_MIN = 32;
/** A search that passes the table's end twice has seen all of it. */
const WHOLE_SEARCH_ENDS = 2;
/** The ranking's random choices needn't differ between replicas. */
const RANKING_SEED = 1;

interface Candidate extends ItemRef {
  readonly charge: number;
  readonly score: number;
}

export class RuleEvictor {
  /** Made at the first use, since most shards may have no key of the prefix. */
  private ranking: Ranking | null = null;
  private readonly item = new Item();
  private cursor = 0;
  /** How often the search has passed the table's end since an item was found or written. */
  private endsPassed = 0;

  constructor(
    readonly policy: 'lru' | 'lfu' | 'oldest',
    private readonly usage: RuleUsage,
  ) {}

  get memoryBytes(): number {
    return this.ranking?.memoryBytes ?? 0;
  }

  /** Whether the table has no item that may be evicted. */
  get isExhausted(): boolean {
    return this.endsPassed >= WHOLE_SEARCH_ENDS;
  }

  /** There may be new items to evict. */
  searchAgain(): void {
    this.endsPassed = 0;
  }

  onRead(hash: number, hit: boolean): void {
    this.fittedRanking().onRead(hash, hit);
  }

  onWrite(hash: number, isNew: boolean): void {
    this.fittedRanking().onWrite(hash, isNew);
  }

  /** Items whose charges sum to `chargeMin`, lowest score first; but no more than half of the sample. */
  choose(
    source: SweepSource,
    isCandidate: (item: Item) => boolean,
    chargeMin: number,
    lastVersion: number,
  ): ItemRef[] {
    const { item } = this;
    const ranking = this.policy === 'oldest' ? null : this.fittedRanking();
    const sample: Candidate[] = [];
    let sampledBytes = 0;
    const visit = (): void => {
      if (!isCandidate(item)) return;
      const { hash, version } = item;
      const charge = chargeOfItem(item);
      sample.push({ hash, version, charge, score: ranking?.score(item, version / lastVersion) ?? 0 });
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

  private fittedRanking(): Ranking {
    const items = this.usage.itemsInMemory;
    this.ranking ??=
      this.policy === 'lru' ? new RecencyRanking(items) : new FrequencyRanking(items, RANKING_SEED);
    this.ranking.fit(items);
    return this.ranking;
  }
}
