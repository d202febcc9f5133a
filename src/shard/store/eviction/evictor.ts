/**
 * Chooses the items to evict when a shard is over its budget. It cycles through the table's pages like a clock hand,
 * and treats each page as a sample of about 48 items. From each page, it chooses the items whose scores are in the
 * shard's lowest 5%. The policy computes the scores (`ranking.ts`).
 *
 * The evictor isn't part of the replicated state. Its choices are applied through a command in the log. Each call does a
 * bounded amount of work.
 */
import { Item } from '../table/item.js';
import type { ItemRef } from '../table/table.js';
import { chargeOfItem } from './budget.js';
import { ExpiryRanking } from './expiry-ranking.js';
import type { EvictionOrder } from './policies.js';
import { SCORE_LIMIT, type Ranking, type SweepSource } from './ranking.js';
import { UseTable } from './use-table.js';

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
  /** Where the uses of keys are counted. Null if the policy ignores them. */
  readonly uses: UseTable | null;
  /**
   * Appends live items to `into`, lowest score first, until their charges sum to at least `chargeMin`, or there are
   * `countMax` of them. Its work is bounded, so it may choose fewer. Returns the sum of the charges. The caller is
   * expected to evict these items: they are not chosen again soon.
   *
   * An item's charge is the number of bytes that it counts against the shard's budget.
   */
  choose(chargeMin: number, countMax: number, into: ItemRef[]): number;
  /** The charge of the last item that `choose` has appended. */
  readonly lastCharge: number;
  /** Tells that a chosen item won't be evicted, so that it may be chosen again. */
  keep(item: ItemRef): void;
  /** After `choose` has found nothing: whether calling it again may find items, in pages that it hasn't reached yet. */
  readonly isSearching: boolean;
  /**
   * What it would cost to evict `chargeMin` bytes and `countMin` items: the worth of the most valuable item that would
   * have to go, in about uses per second. It is Infinity if a bounded sample finds too little to evict. The amounts
   * matter, because a few unused keys beside one large and busy key make only a little memory cheap. With the order
   * `ttl`, an item is worth the seconds until it expires.
   *
   * Shards with the same policy can be compared by it, whether or not they are evicting. It falls toward 0 while a shard
   * is idle.
   */
  marginalValue(nowMs: number, chargeMin: number, countMin: number): number;
}

/** The fraction of a page's items to choose. It rises up to `SHARE_MAX` when a lot must be freed at once. */
const SHARE = 0.05;
const SHARE_MAX = 0.5;
/** The maximum number of pages sampled in one call. A page has about 48 items. */
const PAGES_MAX = 128;
const VALUED_PAGES_MAX = 8;
/** If too few items have a low score, a call chooses at most this many more, from a sample of at most these sizes. */
const MORE_MAX = 64;
const MORE_PAGES_MAX = 192;
const MORE_SAMPLE_MAX = 1024;
/** A search that wraps around twice has covered the whole table. */
const WHOLE_SEARCH_ENDS = 2;
/** The maximum number of items ranked per page. Only pages with many equal hashes exceed it. */
const PAGE_ITEMS_MAX = 512;
/** `choose` keeps surplus victims for its next call, but drops them if more than this many uses pass. */
const STALE_USES = 4096;

/**
 * The capacity of `RecentVictims`. With more evictions in flight, an item may be chosen twice. The second eviction frees
 * nothing, so the leader then chooses more.
 */
const RECENT_VICTIMS = 2048;

/** `uses` is the table of the evictor that this one replaces, so that a new policy still knows the hot keys. */
export function createEvictor(
  policy: EvictionOrder,
  source: SweepSource,
  seed: number,
  candidates = ALL_ITEMS,
  uses: UseTable | null = null,
): Evictor {
  if (policy === 'ttl') return new SamplingEvictor(source, candidates, null);
  uses?.rankBy(policy);
  return new SamplingEvictor(source, candidates, uses ?? new UseTable(policy, source, seed));
}

class SamplingEvictor implements Evictor {
  lastCharge = 0;
  private readonly ranking: Ranking;
  private readonly item = new Item();
  private cursor = 0;
  private highestVersion = 0;
  /** `UseTable.useCount` at the last call of `choose`. */
  private chosenAtUses = 0;
  private valuedCursor = 0;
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
  /** How often the cursor has wrapped around since it passed a candidate, or since `searchedBytes` changed. */
  private endsPassed = 0;
  /** The candidates' charges at the last call of `choose`. */
  private searchedBytes = 0;

  constructor(
    private readonly source: SweepSource,
    private readonly candidates: EvictionCandidates,
    readonly uses: UseTable | null,
  ) {
    this.ranking = uses ?? new ExpiryRanking(candidates);
  }

  choose(chargeMin: number, countMax: number, into: ItemRef[]): number {
    const { source } = this;
    const { bytes } = this.candidates;
    if (bytes !== this.searchedBytes) this.endsPassed = 0;
    this.searchedBytes = source.itemCount === 0 ? 0 : bytes;
    if (this.searchedBytes === 0 || chargeMin <= 0 || countMax <= 0) return 0;
    const useCount = this.uses?.useCount ?? 0;
    if (useCount - this.chosenAtUses > STALE_USES) this.victims.length = this.nextVictim = 0;
    this.chosenAtUses = useCount;

    const first = into.length;
    const { cursor, endsPassed } = this;
    const wanted = this.meanCharge === 0 ? 1 : Math.min(countMax, chargeMin / this.meanCharge);
    const share = Math.min(SHARE_MAX, Math.max(SHARE, wanted / (PAGES_MAX * 20)));
    let charge = 0;
    for (let pages = 0; ;) {
      charge += this.takeVictims(chargeMin - charge, countMax - (into.length - first), into);
      if (charge >= chargeMin || into.length - first >= countMax) return charge;
      if (pages++ === PAGES_MAX) break;
      this.samplePage(share);
    }
    // Go back, or a lone candidate with a high score could be passed over in every round.
    this.cursor = cursor;
    this.endsPassed = endsPassed;
    charge += this.takeLowest(chargeMin - charge, Math.min(MORE_MAX, countMax - (into.length - first)), into);
    // If none is in the table, the remaining candidates may all have been chosen before but never evicted, because this
    // replica lost its leadership or the command was lost. Allow them to be chosen again.
    if (into.length === first && !this.isSearching && this.recentVictims.clear()) this.endsPassed = 0;
    return charge;
  }

  keep({ version }: ItemRef): void {
    this.recentVictims.delete(version);
  }

  get isSearching(): boolean {
    return this.searchedBytes > 0 && this.endsPassed < WHOLE_SEARCH_ENDS;
  }

  marginalValue(nowMs: number, chargeMin: number, countMin: number): number {
    const { item, ranking, source } = this;
    ranking.onTime(nowMs);
    const sample: { score: number; charge: number; worth: number }[] = [];
    let visitedCount = 0;
    const visit = (): void => {
      visitedCount++;
      if (!this.candidates.has(item)) return;
      sample.push({ score: this.scoreOf(item), charge: chargeOfItem(item), worth: ranking.worthOf(item) });
    };
    for (let pages = 0; pages < VALUED_PAGES_MAX && visitedCount < source.itemCount; pages++)
      this.valuedCursor = source.sweep(this.valuedCursor, item, visit);
    sample.sort((a, b) => a.score - b.score);
    const scale = source.itemCount / visitedCount;
    let [charge, count] = [0, 0];
    for (const each of sample) {
      charge += each.charge * scale;
      count += scale;
      if (charge >= chargeMin && count >= countMin) return each.worth;
    }
    return Infinity;
  }

  private takeVictims(chargeMin: number, countMax: number, into: ItemRef[]): number {
    let charge = 0;
    let count = 0;
    while (this.nextVictim < this.victims.length && charge < chargeMin && count < countMax) {
      const i = this.victims[this.nextVictim++] as number;
      const version = this.versions[i] as number;
      into.push({ hash: this.hashes[i] as number, version });
      this.recentVictims.add(version);
      this.lastCharge = this.charges[i] as number;
      charge += this.lastCharge;
      count++;
    }
    return charge;
  }

  private visitPage(): void {
    this.count = 0;
    this.victims.length = this.nextVictim = 0;
    this.cursor = this.source.sweep(this.cursor, this.item, this.visit);
    if (this.count > 0) this.endsPassed = 0;
    else if (this.cursor === 0) this.endsPassed++;
  }

  /** Visits the next page, and chooses its items with the lowest scores. */
  private samplePage(share: number): void {
    this.visitPage();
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
    if (this.count === PAGE_ITEMS_MAX || this.recentVictims.has(item.version) || !this.candidates.has(item))
      return;
    const i = this.count++;
    const score = this.scoreOf(item);
    const charge = chargeOfItem(item);
    this.hashes[i] = item.hash;
    this.versions[i] = item.version;
    this.charges[i] = charge;
    this.scores[i] = score;
    this.histogram.add(score);
    this.meanCharge += this.meanCharge === 0 ? charge : (charge - this.meanCharge) / 64;
  }

  private scoreOf(item: Item): number {
    if (item.version > this.highestVersion) this.highestVersion = item.version;
    return this.ranking.score(item, this.recencyOf(item.version));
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
   * The fallback when too few items have a low score, usually because few are evictable. A page then has one candidate
   * or none, so this ranks the candidates of many pages together. It leaves the better half, unless they are all there are.
   */
  private takeLowest(chargeMin: number, countMax: number, into: ItemRef[]): number {
    const sample: (ItemRef & { score: number; charge: number })[] = [];
    const from = this.cursor;
    let isWhole = false;
    for (let pages = 0; pages < MORE_PAGES_MAX && sample.length < MORE_SAMPLE_MAX && !isWhole; pages++) {
      this.visitPage();
      for (let i = 0; i < this.count; i++) {
        const [hash, version] = [this.hashes[i] as number, this.versions[i] as number];
        sample.push({ hash, version, score: this.scores[i] as number, charge: this.charges[i] as number });
      }
      isWhole = this.cursor === from;
    }
    if (isWhole && sample.length === 0) this.endsPassed = WHOLE_SEARCH_ENDS;
    sample.sort((a, b) => a.score - b.score);
    const end = into.length + countMax;
    let sum = 0;
    for (const { hash, version, charge } of isWhole
      ? sample
      : sample.slice(0, Math.ceil(sample.length / 2))) {
      if (sum >= chargeMin || into.length === end) break;
      // If `from` is inside a page that has been merged since, a small table is visited several times.
      if (this.recentVictims.has(version)) continue;
      into.push({ hash, version });
      this.recentVictims.add(version);
      this.lastCharge = charge;
      sum += charge;
    }
    return sum;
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

  delete(version: number): void {
    if (this.has(version)) this.versions[version % RECENT_VICTIMS] = 0;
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
