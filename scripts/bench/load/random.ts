/** Fast, repeatable random numbers for load generators. It uses xorshift, with one stream per seed. */
export class Random {
  private state: number;

  constructor(seed: number) {
    this.state = Math.imul(seed + 1, 0x9e3779b1) | 1;
  }

  /** Returns an integer from 0 to `count` - 1. */
  below(count: number): number {
    this.state ^= this.state << 13;
    this.state ^= this.state >>> 17;
    this.state ^= this.state << 5;
    return (this.state >>> 0) % count;
  }
}

/** Returns `key:` followed by 12 digits, the format that redis-benchmark and the etcd generator use. */
export function keyName(number: number): string {
  return `key:${String(number).padStart(12, '0')}`;
}

/** Picks from the given key numbers, where key n has a weight of 1 / (n + 1) ^ `exponent`. */
export function zipfPicker(keys: Uint32Array, exponent: number, seed: number): () => number {
  const random = new Random(seed);
  let total = 0;
  const sums = Float64Array.from(keys, (key) => (total += (key + 1) ** -exponent));
  return () => {
    const drawn = (random.below(2 ** 32) / 2 ** 32) * total;
    let low = 0;
    for (let high = sums.length - 1; low < high;) {
      const middle = (low + high) >>> 1;
      if ((sums[middle] as number) > drawn) high = middle;
      else low = middle + 1;
    }
    return keys[low] as number;
  };
}
