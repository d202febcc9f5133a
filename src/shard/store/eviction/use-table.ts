/**
 * Remembers how often and how long ago keys were used, in about four bytes per item, and ranks keys by that
 * (docs/design/memory.md#eviction). It has a third more cells than there are items, so it also remembers keys that were
 * evicted lately. Each use moves a clock hand, which ages the cells that it passes.
 *
 * The table isn't part of the replicated state. Every replica has its own, and they tell each other about their reads
 * (cluster/replicas/use-exchange.ts). Hashes may be signed or unsigned. Each call does a bounded amount of work.
 */
import { Item } from '../table/item.js';
import type { Ranking, SweepSource } from './ranking.js';
import {
  AGE_MAX,
  COUNT_MAX,
  IDLE_PASSES,
  ONE_USE,
  PASSES_AT_AGE,
  USAGE_MASK,
  UseRates,
  type UseOrder,
} from './use-rates.js';

const BUCKET_CELLS = 16;
const CELL_BYTES = 3;
const CELLS_PER_ITEM = 4 / CELL_BYTES;
const ITEMS_MIN = 60;
/** The table grows when it has this many times the items that it was made for, and then leaves as much room. */
const GROWTH = 1.1;
/** It shrinks when it was made for this many times its items. */
const SLACK_MAX = 1.25;
/** The most pages of items whose cells one call moves into a resized table. */
const MOVED_PAGES_MAX = 256;
const IDLE_MOVED_PAGES = 64;

/**
 * The hand moves this many cells when a key is used for the first time since the hand passed it, and one cell for any
 * other use. So a pass ends when about 1/16 of the items have been used, however often each of them was.
 */
const HAND_CELLS = 21;
/** The predictions are updated four times per pass, within these bounds on the moves of the hand in between. */
const LEARNING_MOVES_MIN = 256;
const LEARNING_MOVES_MAX = 4096;
/** Among keys with about the same score, the one that was written first is evicted first. */
const RECENCY_WEIGHT = 0.5;

/** The most reads that wait to be sent to the other replicas. Beyond that, a uniform sample is kept. */
export const UNSENT_READS_MAX = 4096;
/** The pages of items in one `Usages`. A page has about 48 items. */
const LISTED_PAGES_MAX = 32;
/** After this many passes, every cell has reached `AGE_MAX`. */
const TIMED_PASSES_MAX = 512;
const IDLE_MS_MIN = 1;

/** The usages of some of a table's items. `next` is the cursor for the rest, or 0 if there are no more. */
export interface Usages {
  readonly hashes: readonly number[];
  readonly usages: readonly number[];
  readonly next: number;
}

export class UseTable implements Ranking {
  /** The uses that have been counted so far. */
  useCount = 0;
  private rates: UseRates;
  private cells: Cells;
  /**
   * The cells from before a resize. A cell doesn't have enough of its hash to find its new bucket, so `fit` visits the
   * items instead, starting at `moveCursor`.
   */
  private formerCells: Cells | null = null;
  private moveCursor = 0;
  private addedCount = 0;
  private readonly item = new Item();

  private hand = 0;
  /** The cells that the hand still has to move. */
  private handDebt = 0;
  private handMoves = 0;
  private pass = 1;
  private random: number;

  private unsent: number[] = [];
  /** Includes the reads that didn't fit. */
  private unsentCount = 0;

  /** For each age, about when the latest use of that age happened, as of `timedPass`. Null before `onTime`. */
  private latestUseMs: Float64Array | null = null;
  private timedPass = 1;

  constructor(
    order: UseOrder,
    private readonly source: SweepSource,
    seed: number,
  ) {
    this.rates = new UseRates(order);
    this.cells = new Cells(source.itemCount);
    this.random = seed | 0;
  }

  /** Ignores a few KiB of overhead. */
  get memoryBytes(): number {
    return CELL_BYTES * (this.cells.length + (this.formerCells?.length ?? 0));
  }

  // ---- counting

  /** Loads the cells of the first `count` hashes into the CPU cache. */
  prefetch(hashes: readonly number[], count: number): void {
    this.cells.prefetch(hashes, count);
  }

  /** Counts a use by a command that every replica runs. */
  onWrite(hash: number): void {
    this.count(hash, 'write');
  }

  /**
   * Counts a read that only this replica serves. It is reported to the other replicas only if it changes the key's usage,
   * so a hot key is reported about once per pass.
   */
  onRead(hash: number): void {
    if (!this.count(hash, 'read')) return;
    const at = this.unsentCount++ < UNSENT_READS_MAX ? this.unsent.length : this.below(this.unsentCount);
    if (at < UNSENT_READS_MAX) this.unsent[at] = hash | 0;
  }

  get unsentReadCount(): number {
    return this.unsent.length;
  }

  takeReads(): readonly number[] {
    const { unsent } = this;
    this.unsent = [];
    this.unsentCount = 0;
    return unsent;
  }

  /** Counts the result of another replica's `takeReads`. */
  onRemoteReads(hashes: readonly number[]): void {
    for (const hash of hashes) this.count(hash | 0, 'remote');
  }

  /** Returns whether the key's usage has changed. */
  private count(hash: number, kind: 'write' | 'read' | 'remote'): boolean {
    const { cells } = this;
    this.useCount++;
    let cell = cells.find(hash);
    const usage = cell < 0 ? this.formerUsageOf(hash) : (cells.usages[cell] as number);
    if (cell < 0) {
      cell = cells.weakest(hash, this.rates.rateBits);
      cells.tags[cell] = hash;
      this.addedCount++;
    }
    const { uses } = this.rates;
    uses[usage] = (uses[usage] as number) + 1;
    // A burst of uses says little about later ones, so each further use within a pass is less likely to count.
    const isFirst = usage === 0 || (usage & AGE_MAX) !== 0;
    // A key that is read has been written before, even if it has lost its cell.
    let count = usage === 0 && kind !== 'write' ? 1 : usage >> 4;
    if (count < COUNT_MAX && (isFirst || kind === 'remote' || this.below(1 << (2 * count - 1)) === 0))
      count++;
    cells.usages[cell] = count * ONE_USE;
    this.handDebt += isFirst ? HAND_CELLS : 1;
    if (this.handDebt >= HAND_CELLS) this.moveHand();
    return count * ONE_USE !== usage;
  }

  private moveHand(): void {
    const { usages } = this.cells;
    const { waits } = this.rates;
    let { hand } = this;
    let aged = agedUsagesIn(this.pass);
    for (let i = 0; i < HAND_CELLS; i++) {
      const usage = usages[hand] as number;
      waits[usage] = (waits[usage] as number) + 1;
      usages[hand] = aged[usage] as number;
      if (++hand < usages.length) continue;
      hand = 0;
      aged = agedUsagesIn(++this.pass);
    }
    this.hand = hand;
    this.handDebt -= HAND_CELLS;
    if (++this.handMoves < LEARNING_MOVES_MIN) return;
    const passes = (this.handMoves * HAND_CELLS) / usages.length;
    if (passes < 1 / 4 && this.handMoves < LEARNING_MOVES_MAX) return;
    this.handMoves = 0;
    this.rates.learn(passes);
  }

  private below(limit: number): number {
    this.random = (Math.imul(this.random, 1664525) + 1013904223) | 0;
    return Math.floor(((this.random >>> 8) / 2 ** 24) * limit);
  }

  // ---- ranking

  /** Keeps the usages, which mean the same for both orders. */
  rankBy(order: UseOrder): void {
    if (order !== this.rates.order) this.rates = new UseRates(order);
  }

  /** The key's usage, or 0 if it isn't known. */
  usageOf(hash: number): number {
    return this.cells.usageOf(hash) || this.formerUsageOf(hash);
  }

  /** From 1 to 7, or 0 if it isn't known. */
  countOf(hash: number): number {
    return Math.floor(this.usageOf(hash) / ONE_USE);
  }

  score(item: Item, recency: number): number {
    return (this.rates.scores[this.usageOf(item.hash | 0)] as number) + RECENCY_WEIGHT * recency;
  }

  /** As of the last `onTime`. A key without a usage counts as used once, before any other. */
  worthOf(item: Item): number {
    const usage = this.usageOf(item.hash | 0) || ONE_USE + AGE_MAX;
    const age = usage & AGE_MAX;
    const [nowMs = 0, latestMs = 0, earliestMs = 0] = [0, age, age + 1].map((at) => this.latestUseMs?.[at]);
    const idleMs = Math.max(IDLE_MS_MIN, nowMs - (latestMs + earliestMs) / 2);
    return ((this.rates.rates[usage] as number) * (IDLE_PASSES[age] as number) * 1000) / idleMs;
  }

  /** Call it regularly, between commands. The passes since the last call are taken to be evenly spaced. */
  onTime(nowMs: number): void {
    const latestUseMs = (this.latestUseMs ??= new Float64Array(AGE_MAX + 2).fill(nowMs));
    const passMs = (nowMs - (latestUseMs[0] as number)) / (this.pass - this.timedPass + 1);
    for (let pass = Math.max(this.timedPass, this.pass - TIMED_PASSES_MAX); pass < this.pass; pass++) {
      latestUseMs[0] = nowMs - (this.pass - pass) * passMs;
      for (let age = AGE_MAX - 1; age >= 0; age--)
        if (endsAge(pass, age)) latestUseMs[age + 1] = latestUseMs[age] as number;
    }
    latestUseMs[0] = nowMs;
    this.timedPass = this.pass;
    this.fit(IDLE_MOVED_PAGES);
  }

  // ---- copying

  /** Pass 0 as `cursor` for the first items. Cursors are valid at every replica. */
  list(cursor: number): Usages {
    const { item } = this;
    const [hashes, usages]: [number[], number[]] = [[], []];
    const visit = (): void => {
      const usage = this.usageOf(item.hash | 0);
      if (usage === 0) return;
      hashes.push(item.hash | 0);
      usages.push(usage);
    };
    let next = this.source.sweep(cursor, item, visit);
    for (let pages = 1; pages < LISTED_PAGES_MAX && next !== 0; pages++)
      next = this.source.sweep(next, item, visit);
    return { hashes, usages, next };
  }

  /**
   * `merge` for an item that has just been added. One entry of a slot migration can add many times the items that the
   * table has room for, so the table can't wait for the entry's end to grow. It visits items, like `fit`.
   */
  adopt(hash: number, usage: number): void {
    if (this.addedCount >= BUCKET_CELLS) this.fit();
    this.merge(hash, usage);
  }

  /** Takes over a usage from another table. If the key has one already, it gets the higher count and the lower age. */
  merge(hash: number, usage: number): void {
    if (usage < ONE_USE || usage > USAGE_MASK) return;
    const { cells } = this;
    const known = this.usageOf(hash) || usage;
    const merged = (Math.max(known, usage) & ~AGE_MAX) | Math.min(known & AGE_MAX, usage & AGE_MAX);
    const { rates, rateBits } = this.rates;
    let cell = cells.find(hash);
    if (cell < 0) {
      this.addedCount++;
      cell = cells.weakest(hash, rateBits);
      if ((rates[cells.usages[cell] as number] as number) > (rates[merged] as number)) return;
    }
    cells.tags[cell] = hash;
    cells.usages[cell] = merged;
  }

  /**
   * Resizes the table in steps, as the number of items changes. Call it after each log entry. It visits items, so it
   * must not come between a lookup and its write. A step is large enough to finish before the next resize is due.
   */
  fit(pagesMin = 1): void {
    const { item, source } = this;
    const { itemCount } = source;
    const room = this.cells.length / CELLS_PER_ITEM;
    let pages = Math.min(MOVED_PAGES_MAX, pagesMin + (this.addedCount >> 2));
    // A few items among many others take long to find, and the table can't wait for that while they multiply.
    if (itemCount > room * (this.formerCells === null ? GROWTH : 2)) this.resize(itemCount * GROWTH);
    else if (this.formerCells === null && room > Math.max(ITEMS_MIN, itemCount) * SLACK_MAX)
      this.resize(itemCount);
    for (; pages > 0 && this.formerCells !== null; pages--) {
      this.moveCursor = source.sweep(this.moveCursor, item, this.moveCell);
      if (this.moveCursor === 0) this.formerCells = null;
    }
    this.addedCount = 0;
  }

  private readonly moveCell = (): void => {
    const hash = this.item.hash | 0;
    this.merge(hash, this.formerUsageOf(hash));
  };

  private resize(itemCount: number): void {
    this.formerCells = this.cells;
    this.cells = new Cells(itemCount);
    this.hand = Math.floor((this.hand / this.formerCells.length) * this.cells.length);
    this.moveCursor = 0;
  }

  private formerUsageOf(hash: number): number {
    return this.formerCells === null ? 0 : this.formerCells.usageOf(hash);
  }
}

/** Whether keys of this age get older in this pass. */
function endsAge(pass: number, age: number): boolean {
  return (pass & ((PASSES_AT_AGE[age] as number) - 1)) === 0;
}

const PASSES_MAX = PASSES_AT_AGE[AGE_MAX] as number;
/** By the number of zeros at the end of a pass's number, which decides the ages that end in it. */
const AGED_USAGES = Array.from({ length: Math.log2(PASSES_MAX) + 1 }, (_, zeros) =>
  new Uint8Array(USAGE_MASK + 1).map((__, usage) => {
    const age = usage & AGE_MAX;
    return usage !== 0 && age < AGE_MAX && endsAge(1 << zeros, age) ? usage + 1 : usage;
  }),
);

/** What each usage becomes when the hand passes it. A lookup is faster than branches that the CPU can't predict. */
function agedUsagesIn(pass: number): Uint8Array {
  const bits = pass | PASSES_MAX;
  return AGED_USAGES[31 - Math.clz32(bits & -bits)] as Uint8Array;
}

/**
 * A cell holds a key's usage (`use-rates.ts`), and the low 16 bits of its hash as a tag. The leading bits select a bucket
 * of cells. Shorter tags won't do: an unused key that shares a hot key's cell is never evicted, so a stream of new keys
 * would fill the cache with such keys.
 */
class Cells {
  readonly length: number;
  readonly tags: Uint16Array;
  /** 0 marks a free cell. */
  readonly usages: Uint8Array;
  /** Keeps the compiler from removing the reads of `prefetch`. */
  prefetchedSum = 0;

  constructor(itemCount: number) {
    this.length = BUCKET_CELLS * Math.ceil((Math.max(ITEMS_MIN, itemCount) * CELLS_PER_ITEM) / BUCKET_CELLS);
    this.tags = new Uint16Array(this.length);
    this.usages = new Uint8Array(this.length);
  }

  /** Returns -1 if the key has no cell. */
  find(hash: number): number {
    const { tags, usages } = this;
    const first = this.bucketOf(hash);
    for (let cell = first; cell < first + BUCKET_CELLS; cell++)
      if (tags[cell] === (hash & 0xffff) && usages[cell] !== 0) return cell;
    return -1;
  }

  usageOf(hash: number): number {
    const cell = this.find(hash);
    return cell < 0 ? 0 : (this.usages[cell] as number);
  }

  /**
   * The cell in the hash's bucket whose usage has the lowest rate. A cell's place in the bucket replaces the last bits of its
   * rate, so that the minimum needs no branches, which the CPU couldn't predict.
   */
  weakest(hash: number, rateBits: Int32Array): number {
    const { usages } = this;
    const first = this.bucketOf(hash);
    let lowest = 0x7fffffff;
    for (let i = 0; i < BUCKET_CELLS; i++) {
      const ranked = ((rateBits[usages[first + i] as number] as number) & -BUCKET_CELLS) | i;
      const difference = (ranked - lowest) | 0;
      lowest = (lowest + (difference & (difference >> 31))) | 0;
    }
    return first + (lowest & (BUCKET_CELLS - 1));
  }

  prefetch(hashes: readonly number[], count: number): void {
    const { tags, usages } = this;
    let sum = 0;
    for (let i = 0; i < count; i++) {
      const first = this.bucketOf(hashes[i] as number);
      sum ^= (tags[first] as number) ^ (usages[first] as number);
    }
    this.prefetchedSum = sum;
  }

  private bucketOf(hash: number): number {
    return BUCKET_CELLS * Math.floor(((hash >>> 0) * (this.length / BUCKET_CELLS)) / 2 ** 32);
  }
}
