/**
 * Chooses the items to evict when a shard is over its budget. It cycles through the table's pages like a clock hand,
 * and treats each page as a sample of about 48 items. From each page, it chooses the items whose scores are in the
 * shard's lowest 5%. The policy computes the scores (`ranking.ts`).
 *
 * The evictor isn't part of the replicated state. It sees only its own replica's reads, and its choices are applied
 * through a command in the log.
 *
 * It allocates no memory until it first chooses victims or receives another replica's access stats. After that it uses
 * about 4 bytes per item. Each call does a bounded amount of work.
 */
import { Item } from '../table/item.js';
import type { ItemRef } from '../table/table.js';
import { chargeOfItem } from './budget.js';
import { ExpiryRanking, secondsLeftAt } from './expiry-ranking.js';
import { FrequencyRanking } from './frequency-ranking.js';
import type { EvictionOrder } from './policies.js';
import { HOTNESS_MAX, SCORE_LIMIT, type Ranking } from './ranking.js';
import { RecencyRanking } from './recency-ranking.js';

/** The items that may be evicted. */
export interface EvictionCandidates {
  /** Their charges. It may be too high, but is 0 only if there are none. */
  readonly bytes: number;
  /** The shard's time, to compare with their expiries. */
  readonly timestampMs: number;
  /** Call it only while the item is being swept. */
  has(item: Item): boolean;
}

const ALL_ITEMS: EvictionCandidates = { bytes: Infinity, timestampMs: 0, has: () => true };

export interface Evictor {
  /** Memory usage in bytes, ignoring a few KiB of overhead. */
  readonly memoryBytes: number;
  /** Records a read on this replica, including a miss. */
  onRead(hash: number, hit: boolean): void;
  /** Records an applied write. */
  onWrite(hash: number, isNew: boolean): void;
  /**
   * Appends live items to `into`, lowest score first, until their charges sum to at least `chargeMin`, or there are
   * `countMax` of them. Its work is bounded, so it may choose fewer. Returns the sum of the charges. The caller is
   * expected to evict these items: they are not chosen again soon.
   *
   * An item's charge is the number of bytes that it counts against the shard's budget.
   */
  choose(chargeMin: number, countMax: number, into: ItemRef[]): number;
  /** After `choose` has found nothing: whether calling it again may find items, in pages that it hasn't reached yet. */
  readonly isSearching: boolean;
  /**
   * What it would cost to evict `chargeMin` bytes and `countMin` items: the worth of the most valuable item that would
   * have to go, in about uses per second. It is Infinity if a bounded sample finds too little to evict. The amounts
   * matter, because a few unused keys beside one large and busy key make only a little memory cheap. With the order
   * `ttl`, an item is worth the seconds until it expires.
   *
   * Shards with the same policy can be compared by it, whether or not they are evicting. It falls toward 0 while a shard
   * is idle. Call it regularly, about once a second, because these calls are the evictor's only clock.
   */
  marginalValue(nowMs: number, chargeMin: number, countMin: number): number;
  /**
   * Returns access stats for the other replicas (see `AccessStats`). The array has at most `countMax` elements, and is
   * empty if there are no stats yet.
   */
  takeAccessStats(countMax: number): Uint32Array;
  /** Receives access stats from the shard's leader. */
  onAccessStats(words: Uint32Array): void;
  /** The key's recent access frequency, from 0 to 15, or null if it isn't tracked, as before the first eviction. */
  frequencyOf(hash: number): number | null;
}

/** The fraction of a page's items to choose. It rises up to `SHARE_MAX` when a lot must be freed at once. */
const SHARE = 0.05;
const SHARE_MAX = 0.5;
/** The maximum number of pages sampled in one call. A page has about 48 items. */
const PAGES_MAX = 128;
const VALUED_PAGES_MAX = 8;
/**
 * The maximum number of extra items that a call chooses if sampling found too few. Each extra item is the
 * lowest-scoring one on another page.
 */
const MORE_MAX = 64;
/** A search that wraps around twice has covered the whole table. */
const WHOLE_SEARCH_ENDS = 2;
/** The maximum number of items ranked per page. Only pages with many equal hashes exceed it. */
const PAGE_ITEMS_MAX = 512;
/** `choose` keeps surplus victims for its next call, but drops them if more than this many reads and writes pass. */
const STALE_EVENTS = 4096;

/**
 * The capacity of `RecentVictims`. With more evictions in flight, an item may be chosen twice. The second eviction frees
 * nothing, so the leader then chooses more.
 */
const RECENT_VICTIMS = 2048;

export function createEvictor(
  policy: EvictionOrder,
  source: SweepSource,
  seed: number,
  candidates = ALL_ITEMS,
): Evictor {
  return new SamplingEvictor(policy, source, seed, candidates);
}

class SamplingEvictor implements Evictor {
  private ranking: Ranking | null = null;
  private stats: AccessStats | null = null;
  private readonly item = new Item();
  private cursor = 0;
  private highestVersion = 0;
  private events = 0;
  /** Decaying sums of the uses, and of the time in which they happened. */
  private uses = 0;
  private usesMs = 0;
  private valuedAtMs: number | null = null;
  /** Includes the items that can't be evicted. */
  private visitedCount = 0;
  /** The moving average of the items' charges, or 0 before the first item is visited. */
  private meanCharge = 0;

  private readonly histogram = new ScoreHistogram();
  private readonly recentVictims = new RecentVictims();
  /** The items of the page that was visited last. */
  private count = 0;
  private readonly hashes = new Uint32Array(PAGE_ITEMS_MAX);
  private readonly versions = new Float64Array(PAGE_ITEMS_MAX);
  private readonly charges = new Float64Array(PAGE_ITEMS_MAX);
  private readonly scores = new Float64Array(PAGE_ITEMS_MAX);
  private readonly visit = (): void => this.visitItem();

  /**
   * Indexes of the items chosen from that page, lowest score first. The items before `nextVictim` have already been
   * returned.
   */
  private readonly victims: number[] = [];
  private nextVictim = 0;
  /** The fraction left over when a page's number of victims is rounded down. It carries over to the next page. */
  private carry = 0;
  /**
   * The number of pages that `takeLowest` may still visit in this call. The limit is needed because prefix rules may
   * protect every item on most pages from eviction.
   */
  private pagesLeft = 0;
  /** How often the cursor has wrapped around since it passed a candidate, or since `searchedBytes` changed. */
  private endsPassed = 0;
  /** The candidates' charges at the last call of `choose`. */
  private searchedBytes = 0;

  constructor(
    private readonly policy: EvictionOrder,
    private readonly source: SweepSource,
    private readonly seed: number,
    private readonly candidates: EvictionCandidates,
  ) {}

  get memoryBytes(): number {
    return this.ranking === null ? 0 : this.ranking.memoryBytes;
  }

  onRead(hash: number, hit: boolean): void {
    this.events++;
    this.uses++;
    if (this.ranking === null) return;
    this.ranking.onRead(hash, hit);
    (this.stats as AccessStats).onRead(hash, hit);
  }

  onWrite(hash: number, isNew: boolean): void {
    this.events++;
    this.uses++;
    if (this.ranking !== null) this.ranking.onWrite(hash, isNew);
  }

  choose(chargeMin: number, countMax: number, into: ItemRef[]): number {
    const { source } = this;
    const { bytes } = this.candidates;
    if (bytes !== this.searchedBytes) this.endsPassed = 0;
    this.searchedBytes = source.itemCount === 0 ? 0 : bytes;
    if (this.searchedBytes === 0 || chargeMin <= 0 || countMax <= 0) return 0;
    this.begin().fit(source.itemCount);
    if (this.events > STALE_EVENTS) this.victims.length = this.nextVictim = 0;
    this.events = 0;

    const first = into.length;
    const wanted = this.meanCharge === 0 ? 1 : Math.min(countMax, chargeMin / this.meanCharge);
    const share = Math.min(SHARE_MAX, Math.max(SHARE, wanted / (PAGES_MAX * 20)));
    let charge = 0;
    for (let pages = 0; ;) {
      charge += this.takeVictims(chargeMin - charge, countMax - (into.length - first), into);
      if (charge >= chargeMin || into.length - first >= countMax) return charge;
      if (pages++ === PAGES_MAX) break;
      this.samplePage(share);
    }
    this.pagesLeft = PAGES_MAX + MORE_MAX;
    for (let more = 0; more < MORE_MAX && charge < chargeMin && into.length - first < countMax; more++) {
      const found = this.takeLowest(into);
      if (found === 0) break;
      charge += found;
    }
    // If none is in the table, the remaining candidates may all have been chosen before but never evicted, because this
    // replica lost its leadership or the command was lost. Allow them to be chosen again.
    if (into.length === first && !this.isSearching && this.recentVictims.clear()) this.endsPassed = 0;
    return charge;
  }

  get isSearching(): boolean {
    return this.searchedBytes > 0 && this.endsPassed < WHOLE_SEARCH_ENDS;
  }

  marginalValue(nowMs: number, chargeMin: number, countMin: number): number {
    const elapsedMs = nowMs - (this.valuedAtMs ?? nowMs - 1000);
    this.valuedAtMs = nowMs;
    const { itemCount } = this.source;
    const usesPerSecond = (1000 * this.uses) / Math.max(1, (this.usesMs += elapsedMs));
    const decay = 0.5 ** (elapsedMs / 5000);
    this.uses *= decay;
    this.usesMs *= decay;
    if (itemCount === 0) return Infinity;
    this.begin().fit(itemCount);
    const sample: { score: number; charge: number }[] = [];
    this.visitedCount = 0;
    for (let pages = 0; pages < VALUED_PAGES_MAX && this.visitedCount < itemCount; pages++) {
      this.count = this.victims.length = this.nextVictim = 0;
      this.cursor = this.source.sweep(this.cursor, this.item, this.visit);
      for (let i = 0; i < this.count; i++)
        sample.push({ score: this.scores[i] as number, charge: this.charges[i] as number });
    }
    sample.sort((a, b) => a.score - b.score);
    const scale = itemCount / this.visitedCount;
    const highest = sample.at(-1)?.score ?? 0;
    let [charge, count] = [0, 0];
    for (const each of sample) {
      charge += each.charge * scale;
      count += scale;
      if (charge < chargeMin || count < countMin) continue;
      if (this.policy === 'ttl') return secondsLeftAt(each.score);
      return ((usesPerSecond / itemCount) * (1 + each.score)) / (1 + highest);
    }
    return Infinity;
  }

  takeAccessStats(countMax: number): Uint32Array {
    if (this.ranking === null) return new Uint32Array(0);
    return (this.stats as AccessStats).take(countMax, this.ranking);
  }

  onAccessStats(words: Uint32Array): void {
    if (words.length === 0 || this.source.itemCount === 0) return;
    learnAccessStats(words, this.begin());
  }

  frequencyOf(hash: number): number | null {
    return this.policy === 'lfu' ? (this.ranking?.hotness(hash) ?? null) : null;
  }

  private begin(): Ranking {
    if (this.ranking !== null) return this.ranking;
    const { itemCount } = this.source;
    this.stats = new AccessStats(this.source);
    if (this.policy === 'ttl') return (this.ranking = new ExpiryRanking(this.candidates));
    this.ranking =
      this.policy === 'lfu' ? new FrequencyRanking(itemCount, this.seed) : new RecencyRanking(itemCount);
    return this.ranking;
  }

  private takeVictims(chargeMin: number, countMax: number, into: ItemRef[]): number {
    let charge = 0;
    let count = 0;
    while (this.nextVictim < this.victims.length && charge < chargeMin && count < countMax) {
      const i = this.victims[this.nextVictim++] as number;
      const version = this.versions[i] as number;
      into.push({ hash: this.hashes[i] as number, version });
      this.recentVictims.add(version);
      charge += this.charges[i] as number;
      count++;
    }
    return charge;
  }

  /** Visits the next page, and chooses its items with the lowest scores. */
  private samplePage(share: number): void {
    this.count = 0;
    this.victims.length = this.nextVictim = 0;
    this.cursor = this.source.sweep(this.cursor, this.item, this.visit);
    if (this.count > 0) this.endsPassed = 0;
    else if (this.cursor === 0) this.endsPassed++;
    const { histogram, scores, victims } = this;
    histogram.findLowest(share);
    let most = this.carry;
    for (let i = 0; i < this.count; i++) {
      const score = scores[i] as number;
      if (score < histogram.below) most++;
      else if (score < histogram.upTo) most += histogram.part;
    }
    this.carry = most - Math.floor(most);
    while (victims.length < Math.floor(most)) {
      const lowest = this.lowest();
      if (lowest < 0) return;
      scores[lowest] = SCORE_LIMIT;
      victims.push(lowest);
    }
  }

  /** Called for each item of the page. */
  private visitItem(): void {
    const { item } = this;
    this.visitedCount++;
    if (this.count === PAGE_ITEMS_MAX || this.recentVictims.has(item.version) || !this.candidates.has(item))
      return;
    const i = this.count++;
    if (item.version > this.highestVersion) this.highestVersion = item.version;
    const score = (this.ranking as Ranking).score(item, this.recencyOf(item.version));
    const charge = chargeOfItem(item);
    this.hashes[i] = item.hash;
    this.versions[i] = item.version;
    this.charges[i] = charge;
    this.scores[i] = score;
    this.histogram.add(score);
    this.meanCharge += this.meanCharge === 0 ? charge : (charge - this.meanCharge) / 64;
  }

  /**
   * Returns how recently an item was written. The result is 1 for the newest item, and falls with age. In a full shard
   * of N items, it reaches 1/2 after N newer items have been added. Age is measured by the shard's version counter.
   * Adding an item to a full shard advances that counter twice: once for the write and once for an eviction.
   */
  private recencyOf(version: number): number {
    const turnover = 2 * this.source.itemCount;
    return turnover / (turnover + this.highestVersion - version);
  }

  private lowest(): number {
    const { scores } = this;
    let lowest = -1;
    let score = SCORE_LIMIT;
    for (let i = 0; i < this.count; i++) {
      if ((scores[i] as number) >= score) continue;
      score = scores[i] as number;
      lowest = i;
    }
    return lowest;
  }

  /**
   * The fallback when too few items have a low score. Chooses the lowest-scoring item on the next page that has a
   * candidate.
   */
  private takeLowest(into: ItemRef[]): number {
    for (let pages = 0; pages < PAGES_MAX && this.pagesLeft-- > 0; pages++) {
      this.samplePage(0);
      const lowest = this.victims.length > 0 ? (this.victims[0] as number) : this.lowest();
      if (lowest < 0) continue;
      this.victims.length = 0;
      this.victims.push(lowest);
      return this.takeVictims(1, 1, into);
    }
    return 0;
  }
}

/**
 * The versions of recently chosen items, so that they aren't chosen again before they are evicted. Entries may be
 * dropped early.
 */
class RecentVictims {
  private readonly versions = new Float64Array(RECENT_VICTIMS);

  /** Versions start at 1, so 0 marks an empty slot. */
  add(version: number): void {
    this.versions[version % RECENT_VICTIMS] = version;
  }

  has(version: number): boolean {
    return this.versions[version % RECENT_VICTIMS] === version;
  }

  /** Returns false if there were none. */
  clear(): boolean {
    const hadAny = this.versions.some((version) => version !== 0);
    this.versions.fill(0);
    return hadAny;
  }
}

const STEPS = 16;
const BINS = SCORE_LIMIT * STEPS;
/** All bins are halved once the histogram holds more than this many scores, which is about 60 pages' worth. */
const SCORES_MAX = 2500;

/**
 * A histogram of the scores of recently visited items, in which older samples count less. It estimates which scores are
 * among the shard's lowest.
 */
class ScoreHistogram {
  private readonly bins = new Float64Array(BINS);
  private total = 0;

  /** Result of `findLowest`: all items with a score below this are among the lowest. */
  below = 0;
  /**
   * Of the items with a score in `[below, upTo)`, only the fraction `part` is among the lowest. This is needed because
   * many items may have the same score.
   */
  upTo = 0;
  /** See `upTo`. */
  part = 0;

  add(score: number): void {
    const bin = Math.min(BINS - 1, Math.floor(score * STEPS));
    this.bins[bin] = (this.bins[bin] as number) + 1;
    if (++this.total > SCORES_MAX) this.decay();
  }

  /** Finds the lowest `share` of the items; sets `below`, `upTo` and `part`. */
  findLowest(share: number): void {
    const wanted = this.total * share;
    let sum = 0;
    for (let bin = 0; bin < BINS; bin++) {
      const count = this.bins[bin] as number;
      if (count > 0 && sum + count >= wanted) {
        this.below = bin / STEPS;
        this.upTo = (bin + 1) / STEPS;
        this.part = (wanted - sum) / count;
        return;
      }
      sum += count;
    }
    this.below = this.upTo = 0;
    this.part = 0;
  }

  private decay(): void {
    for (let bin = 0; bin < BINS; bin++) this.bins[bin] = (this.bins[bin] as number) / 2;
    this.total /= 2;
  }
}

/** The number of recent hits that are remembered. It must be a power of two. */
const RECENT_COUNT = 512;
/** The maximum number of table pages visited for one frame of access stats, which bounds the work. */
const FRAME_PAGES_MAX = 64;

export interface SweepSource {
  readonly itemCount: number;
  sweep(cursor: number, into: Item, visit: () => void): number;
}

/**
 * Read statistics that a shard's leader sends to the other replicas, so that a new leader doesn't evict hot items. They
 * are sent in frames of 32-bit words. The first word is the number of reads since the last frame. Each further word
 * describes one key. It is the key's hash, with the lowest four bits replaced by the key's hotness (0 to 15). The
 * rankings don't need these bits to identify a key.
 *
 * Half of each frame holds the most recently read keys, so the hottest keys are sent first. The other half cycles
 * through the table, so every key is eventually sent.
 */
class AccessStats {
  private readonly recent = new Uint32Array(RECENT_COUNT);
  private hits = 0;
  private reads = 0;
  private cursor = 0;
  private readonly item = new Item();

  constructor(private readonly source: SweepSource) {}

  onRead(hash: number, hit: boolean): void {
    this.reads++;
    if (hit) this.recent[this.hits++ & (RECENT_COUNT - 1)] = hash;
  }

  take(countMax: number, ranking: Ranking): Uint32Array {
    if (countMax < 2) return new Uint32Array(0);
    const words = new Uint32Array(countMax);
    let count = 1;
    words[0] = Math.min(this.reads, 0xffffffff);
    const add = (hash: number): void => {
      const hotness = ranking.hotness(hash);
      if (hotness > 0 && count < countMax) words[count++] = ((hash & ~HOTNESS_MAX) | hotness) >>> 0;
    };
    const recentCount = Math.min(this.hits, RECENT_COUNT, countMax >>> 1);
    for (let i = 1; i <= recentCount; i++) {
      add(this.recent[(this.hits - i) & (RECENT_COUNT - 1)] as number);
    }
    this.reads = this.hits = 0;
    const { item, source } = this;
    for (let pages = 0; pages < FRAME_PAGES_MAX && count < countMax && source.itemCount > 0; pages++) {
      this.cursor = source.sweep(this.cursor, item, () => add(item.hash));
      if (this.cursor === 0) break;
    }
    return words.subarray(0, count);
  }
}

function learnAccessStats(words: Uint32Array, ranking: Ranking): void {
  if (words.length === 0) return;
  ranking.onRemoteReads(words[0] as number);
  for (let i = 1; i < words.length; i++) {
    const word = words[i] as number;
    if ((word & HOTNESS_MAX) !== 0) ranking.learn((word & ~HOTNESS_MAX) >>> 0, word & HOTNESS_MAX);
  }
}
