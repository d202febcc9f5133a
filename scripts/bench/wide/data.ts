/** The keys and values of the `wide` suite. */
import { Random } from '../load/random.js';

const BYTES_PER_RECORD = 170;
const KEYS_MAX = 1000;
const DATA_BYTES_MAX = 10_000_000;

export const random = new Random(1);

export function times<T>(count: number, make: (index: number) => T): T[] {
  const made: T[] = [];
  for (let i = 0; i < count; i++) made.push(make(i));
  return made;
}

/** A list of records, whose JSON has about this many bytes. */
export function objectOf(bytes: number): { id: number }[] {
  const word = (): string => random.below(2 ** 31).toString(36);
  return times(Math.max(1, Math.round(bytes / BYTES_PER_RECORD)), (id) => ({
    id,
    title: `Article ${word()} ${word()}`,
    url: `https://shop.example/${word()}`,
    cents: random.below(100_000),
    inStock: id % 4 !== 0,
    labels: ['sale', word()],
    seller: { name: word(), rating: random.below(50) / 10 },
  }));
}

/** A fixed set of keys. The larger the values, the fewer keys it has. */
export class KeySet {
  readonly all: readonly string[];

  constructor(valueBytes = 0, prefix = 'key') {
    const count = Math.min(KEYS_MAX, Math.ceil(DATA_BYTES_MAX / valueBytes));
    this.all = times(count, (i) => `${prefix}:${i}`);
  }

  any(): string {
    return this.all[random.below(this.all.length)] as string;
  }

  /** Distinct keys, as long as the set has enough. */
  some(count: number): string[] {
    const first = random.below(this.all.length);
    return times(count, (i) => this.all[(first + i) % this.all.length] as string);
  }

  async fill(write: (key: string) => Promise<unknown>): Promise<this> {
    await Promise.all(this.all.map((key) => write(key)));
    return this;
  }
}

let lastSerial = 0;

/** A key that has never been used. */
export function newKey(): string {
  return `new:${++lastSerial}`;
}
