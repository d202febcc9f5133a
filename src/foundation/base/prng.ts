/**
 * Seeded pseudorandom numbers, using xoshiro128** (Blackman and Vigna, 2018) seeded by splitmix32. Not
 * cryptographically secure.
 *
 * A named stream such as `prng.stream('network')` depends only on the seed and the name, so drawing an extra number in
 * one component doesn't change the numbers in another.
 */
export class Prng {
  private seed = 0;
  private a = 0;
  private b = 0;
  private c = 0;
  private d = 0;

  constructor(seed: number) {
    this.reset(seed);
  }

  /** Starts over, like a new generator with this seed. */
  reset(seed: number): void {
    this.seed = seed | 0;
    this.a = splitmix(this.seed, 1);
    this.b = splitmix(this.seed, 2);
    this.c = splitmix(this.seed, 3);
    this.d = splitmix(this.seed, 4) | 1; // never the all-zero state
  }

  /** Returns an independent generator for a component. The same seed and name always produce the same numbers. */
  stream(name: string): Prng {
    let h = this.seed ^ 0x811c9dc5;
    for (let i = 0; i < name.length; i++) h = Math.imul(h ^ name.charCodeAt(i), 0x01000193);
    return new Prng(h >>> 0);
  }

  /** Uniform over 0..2^32-1. */
  u32(): number {
    const r = Math.imul(this.b, 5);
    const result = Math.imul((r << 7) | (r >>> 25), 9) >>> 0;
    const t = this.b << 9;
    this.c ^= this.a;
    this.d ^= this.b;
    this.b ^= this.c;
    this.a ^= this.d;
    this.c ^= t;
    this.d = (this.d << 11) | (this.d >>> 21);
    return result;
  }

  /** Uniform over [0, 1). */
  unit(): number {
    return this.u32() / 4294967296;
  }

  /** Uniform integer over [0, limit). `limit` is at least 1 and at most 2^32. */
  below(limit: number): number {
    return Math.floor(this.unit() * limit);
  }

  /** Uniform integer over [low, high], both inclusive. */
  between(low: number, high: number): number {
    return low + this.below(high - low + 1);
  }

  /** True with probability `p`. */
  chance(p: number): boolean {
    return this.unit() < p;
  }

  /** One element of a non-empty list. */
  pick<T>(list: readonly T[]): T {
    return list[this.below(list.length)] as T;
  }

  /** Shuffles in place (Fisher-Yates) and returns the list. */
  shuffle<T>(list: T[]): T[] {
    for (let i = list.length - 1; i > 0; i--) {
      const j = this.below(i + 1);
      const t = list[i] as T;
      list[i] = list[j] as T;
      list[j] = t;
    }
    return list;
  }
}

/** The `n`th number of splitmix32, as a signed integer. */
function splitmix(seed: number, n: number): number {
  let z = (seed + Math.imul(n, 0x9e3779b9)) | 0;
  z = Math.imul(z ^ (z >>> 16), 0x21f0aaad);
  z = Math.imul(z ^ (z >>> 15), 0x735a2d97);
  return z ^ (z >>> 15);
}
