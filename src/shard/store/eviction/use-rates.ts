/**
 * Predicts how much a key will be used, from its *usage*: seven bits that say how often and how long ago it was used
 * (docs/design/memory.md#eviction). Time is measured in *passes* of a clock hand (`use-table.ts`).
 *
 * `lru` looks only at the age. `lfu` measures how soon keys with each usage are used again, so it learns what counts and
 * ages mean in the current workload.
 */
import { SCORE_LIMIT } from './ranking.js';

export type UseOrder = 'lru' | 'lfu';

/** A usage is `count * ONE_USE + age`. Counts start at 1, so a usage below `ONE_USE` means that nothing is known. */
export const ONE_USE = 16;
export const AGE_MAX = 15;
export const COUNT_MAX = 7;
export const USAGE_MASK = 127;

/** The number of passes that a key stays at each age. Each divides the next, so that aging keeps keys in order. */
export const PASSES_AT_AGE = Uint8Array.of(1, 1, 1, 2, 2, 4, 4, 8, 8, 16, 16, 32, 32, 64, 64, 128);

/** The typical number of passes since the last use, for each age. */
export const IDLE_PASSES = Float64Array.from(PASSES_AT_AGE, (passes, age) =>
  PASSES_AT_AGE.subarray(0, age).reduce((sum, earlier) => sum + earlier, passes / 2),
);

/** Without measurements, a key is assumed to get `GUESS_USES * count / (idle passes + GUESS_PASSES)` uses per pass. */
const GUESS_USES = 0.3;
const GUESS_PASSES = 8;
/** The guess weighs as much as this many measured uses. */
const GUESS_WEIGHT = 8;
/**
 * This part of the guess is always added. During a long scan, no key is used again. Without a floor, the hot keys would
 * then seem as worthless as the scanned ones.
 */
const USED_ONCE_FLOOR = 0.01;
const REUSED_FLOOR = 0.25;
/** See `leastRate`. */
const REUSED_LEAD = 1.2;
/** Measurements lose half of their weight in this many passes. */
const HALF_LIFE_PASSES = 128;
/** A usage's measurements weigh at most as much as this many uses, so that they soon yield when the workload changes. */
const USES_MAX = 16;

/** Scores grow with the logarithm of the rate. Those below 1 are left for keys without a usage. */
const SCORE_PER_DOUBLING = 1.6;
const SCORE_OF_ONE = 28;

/** Scratch space of `predict`. By usage: the share of the keys that reach the next age without being used. */
const unusedShares = new Float64Array(USAGE_MASK + 1);

export class UseRates {
  /** By usage: the uses that were seen, and the passes that keys have waited for them. The table adds to both. */
  readonly uses = new Float64Array(USAGE_MASK + 1);
  readonly waits = new Float64Array(USAGE_MASK + 1);
  /** By usage: the uses that keeping the key is expected to serve, for each pass that it is kept. */
  readonly rates = new Float32Array(USAGE_MASK + 1);
  /** The bits of `rates`. No rate is negative, so these integers have the same order. */
  readonly rateBits = new Int32Array(this.rates.buffer);
  /** By usage: the same order as `rates`, in `[1, SCORE_LIMIT - 1]`. */
  readonly scores = new Float32Array(USAGE_MASK + 1);

  constructor(readonly order: UseOrder) {
    this.predict();
  }

  /** Updates the predictions. `passes` is the time since the last call. */
  learn(passes: number): void {
    if (this.order === 'lru') return;
    const { uses, waits } = this;
    const decay = 0.5 ** (passes / HALF_LIFE_PASSES);
    for (let usage = ONE_USE; usage <= USAGE_MASK; usage++) {
      const weight = Math.min(decay, USES_MAX / (uses[usage] as number));
      uses[usage] = (uses[usage] as number) * weight;
      waits[usage] = (waits[usage] as number) * weight;
    }
    this.predict();
  }

  private predict(): void {
    for (let usage = ONE_USE; usage <= USAGE_MASK; usage++)
      unusedShares[usage] = 1 / (1 + this.rateAt(usage) * (PASSES_AT_AGE[usage & AGE_MAX] as number));
    for (let usage = ONE_USE; usage <= USAGE_MASK; usage++) {
      const rate =
        this.order === 'lru'
          ? 1 / (IDLE_PASSES[usage & AGE_MAX] as number)
          : Math.max(this.bestRate(usage), this.leastRate(usage));
      const score = SCORE_OF_ONE + SCORE_PER_DOUBLING * Math.log2(rate);
      this.rates[usage] = rate;
      this.scores[usage] = Math.min(SCORE_LIMIT - 1, Math.max(1, score));
    }
  }

  /**
   * The rate if the key is kept until its next use, but at most until the age that gives the best result. Looking only at
   * the present age would evict the keys of a loop just before they are read again.
   */
  private bestRate(usage: number): number {
    let unusedShare = 1;
    let keptPasses = 0;
    let best = 0;
    for (let later = usage; later <= (usage | AGE_MAX); later++) {
      const passes = PASSES_AT_AGE[later & AGE_MAX] as number;
      unusedShare *= unusedShares[later] as number;
      keptPasses += unusedShare * passes;
      best = Math.max(best, (1 - unusedShare) / keptPasses);
    }
    return best;
  }

  /**
   * A key that was used again is worth more than any that was used once and no more recently. Measurements can say
   * otherwise: when some old keys are read for the first time, the other old keys seem about to be read too.
   */
  private leastRate(usage: number): number {
    if (usage < 2 * ONE_USE) return 0;
    let highest = 0;
    for (let once = ONE_USE + (usage & AGE_MAX); once < 2 * ONE_USE; once++)
      highest = Math.max(highest, this.rates[once] as number);
    return REUSED_LEAD * highest;
  }

  /** The uses per pass of a key while it has this usage. */
  private rateAt(usage: number): number {
    const idlePasses = IDLE_PASSES[usage & AGE_MAX] as number;
    const guess = (GUESS_USES * Math.floor(usage / ONE_USE)) / (idlePasses + GUESS_PASSES);
    const floor = usage < 2 * ONE_USE ? USED_ONCE_FLOOR : REUSED_FLOOR;
    const uses = (this.uses[usage] as number) + GUESS_WEIGHT;
    return uses / ((this.waits[usage] as number) + GUESS_WEIGHT / guess) + floor * guess;
  }
}
