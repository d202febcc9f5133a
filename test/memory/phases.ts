/** The commands of the memory run's phases (docs/internals/testing.md#the-memory-run). They depend only on the seed. */
import type { Prng } from '../../src/foundation/base/index.js';
import { EMPTY_STREAM_BYTES } from '../../src/shard/kv/commands/stream-arguments.js';

export type Command = readonly (string | number)[];

const KINDS = ['string', 'appended', 'script', 'hash', 'set', 'integers', 'zset', 'list', 'stream'] as const;
type Kind = (typeof KINDS)[number];

const POOL_BYTES = 1024 * 1024;
const ELEMENT_BYTES_MAX = 256 * 1024;
const COMMAND_BYTES = 128 * 1024;
const COMMAND_ELEMENTS = 256;
/** This many consecutive strings share a hash tag, so that one command can write them. */
const TAGGED_KEYS = 32;
/** The script also leaves garbage on its heap. */
const STORE = `local kept = {}
for i, key in ipairs(KEYS) do kept[i] = {ARGV[i] .. i} redis.call('SET', key, ARGV[i]) end`;

/** Returns a number from `low` to `high`. Every order of magnitude is equally likely. */
function sizeBetween(prng: Prng, low: number, high: number): number {
  return Math.floor(low * (Math.max(low, high) / low) ** prng.unit());
}

function* chunks<T>(items: readonly T[], count: number): Iterable<T[]> {
  for (let at = 0; at < items.length; at += count) yield items.slice(at, at + count);
}

/** Random text, which checkpoints can't compress much. */
export function poolOf(prng: Prng): string {
  return Buffer.from(Array.from({ length: POOL_BYTES }, () => 33 + prng.below(94))).toString('latin1');
}

/** The keys that one phase writes. They all have the same type and sizes. */
export class Batch {
  readonly kind: Kind;
  private readonly keyBytes: number;
  private elementBytes: number;
  private readonly elementCount: number;
  private keptCount: number;
  /** The numbers of the keys that haven't been deleted. */
  private live: number[] = [];

  constructor(
    private readonly id: number,
    private readonly prng: Prng,
    private readonly pool: string,
    collectionBytesMax: number,
  ) {
    this.kind = prng.pick(KINDS);
    this.keyBytes = sizeBetween(prng, 16, prng.chance(0.25) ? 4096 : 64);
    const bytesMax = Math.min(ELEMENT_BYTES_MAX, collectionBytesMax / 8);
    // Tiny elements are slow to write, so fewer phases have them.
    const [low, high] = prng.chance(0.2) ? [8, 512] : [512, bytesMax];
    this.elementBytes = this.kind === 'integers' ? 8 : sizeBetween(prng, low, high);
    const countMax = Math.min(20_000, collectionBytesMax / this.elementBytes);
    this.elementCount = this.keptCount = this.isString ? 1 : sizeBetween(prng, 1, countMax);
  }

  get isEmpty(): boolean {
    return this.live.length === 0;
  }

  /** Roughly how much is left, if nothing was evicted. */
  get bytes(): number {
    return this.live.length * (this.keyBytes + this.keptCount * this.elementBytes);
  }

  get isString(): boolean {
    return this.kind === 'string' || this.kind === 'appended' || this.kind === 'script';
  }

  /**
   * An upper bound on the charge for each byte of long arguments. A small tree is charged two pages beyond its records, and a
   * sorted set has two trees.
   */
  get chargeRatioMax(): number {
    return this.isString ? 2 : this.kind === 'zset' ? 5 : 3;
  }

  /** An upper bound on what a command is charged for a new key, whatever its arguments. A stream is never packed. */
  get keyChargeMax(): number {
    return this.kind === 'stream' ? EMPTY_STREAM_BYTES : 0;
  }

  describe(): string {
    const values = this.isString ? 'values' : `${this.elementCount} elements`;
    return `#${this.id} (${this.kind}, keys of ${this.keyBytes} B, ${values} of ${this.elementBytes} B)`;
  }

  /** Writes new keys for as long as the caller asks. */
  *write(): Iterable<Command> {
    for (let first = 0; ; first += TAGGED_KEYS) {
      const numbers = Array.from({ length: TAGGED_KEYS }, (_, i) => first + i);
      this.live.push(...numbers);
      if (this.isString) yield* this.writeStrings(numbers);
      else for (const number of numbers) yield* this.writeCollection(number);
    }
  }

  /** Overwrites the strings with values of another size. */
  *resize(): Iterable<Command> {
    this.elementBytes = sizeBetween(
      this.prng,
      this.elementBytes / 4 + 8,
      Math.min(ELEMENT_BYTES_MAX, 4 * this.elementBytes),
    );
    for (const numbers of this.byTag(this.live)) yield* this.writeStrings(numbers);
  }

  /** Removes all keys except one in `every`. With Infinity, it removes all of them. */
  *deleteKeys(every: number, how: 'DEL' | 'UNLINK' | 'PEXPIRE'): Iterable<Command> {
    const isKept = (_: number, at: number): boolean => (at + 1) % every === 0;
    const removed = this.live.filter((number, at) => !isKept(number, at));
    this.live = this.live.filter(isKept);
    if (how === 'PEXPIRE') for (const number of removed) yield [how, this.key(number), 1];
    else for (const numbers of this.byTag(removed)) yield [how, ...numbers.map((number) => this.key(number))];
  }

  /** Removes all elements of the collections except one in `every`. */
  *deleteElements(every: number): Iterable<Command> {
    const { kind, elementCount } = this;
    const keptCount = (this.keptCount = Math.min(this.keptCount, Math.ceil(elementCount / every)));
    const removed = this.elements.filter((at) => at % every !== 0);
    for (const number of this.live) {
      const key = this.key(number);
      if (kind === 'list') yield ['LTRIM', key, 0, keptCount - 1];
      else if (kind === 'stream') yield ['XTRIM', key, 'MAXLEN', keptCount];
      else
        for (const part of chunks(removed, this.perCommand)) {
          if (kind === 'hash') yield ['HDEL', key, ...part];
          else yield [kind === 'zset' ? 'ZREM' : 'SREM', key, ...part.map((at) => this.member(at))];
        }
    }
  }

  private get elements(): number[] {
    return Array.from({ length: this.elementCount }, (_, at) => at);
  }

  private get perCommand(): number {
    return Math.min(COMMAND_ELEMENTS, Math.ceil(COMMAND_BYTES / this.elementBytes));
  }

  private *writeStrings(numbers: readonly number[]): Iterable<Command> {
    for (const part of chunks(numbers, this.perCommand)) {
      const keys = part.map((number) => this.key(number));
      const values = part.map((number) => this.text(number));
      if (this.kind === 'script') yield ['EVAL', STORE, keys.length, ...keys, ...values];
      else if (this.kind === 'string')
        yield ['MSET', ...keys.flatMap((key, i) => [key, values[i] as string])];
      else {
        const half = this.elementBytes >> 1;
        yield ['MSET', ...keys.flatMap((key, i) => [key, (values[i] as string).slice(0, half)])];
        for (const [i, key] of keys.entries()) yield ['APPEND', key, (values[i] as string).slice(half)];
      }
    }
  }

  private *writeCollection(number: number): Iterable<Command> {
    const { kind } = this;
    const key = this.key(number);
    for (const part of chunks(this.elements, this.perCommand)) {
      if (kind === 'hash') yield ['HSET', key, ...part.flatMap((at) => [at, this.text(number + at)])];
      else if (kind === 'zset')
        yield ['ZADD', key, ...part.flatMap((at) => [(at * 7919) % 1000, this.member(at)])];
      else if (kind === 'list') yield ['RPUSH', key, ...part.map((at) => this.text(number + at))];
      else if (kind === 'stream')
        for (const at of part) yield ['XADD', key, '*', 'field', this.text(number + at)];
      else yield ['SADD', key, ...part.map((at) => this.member(at))];
    }
  }

  private *byTag(numbers: readonly number[]): Iterable<number[]> {
    let same: number[] = [];
    for (const number of numbers) {
      if (same.length > 0 && this.tag(same[0] as number) !== this.tag(number)) {
        yield same;
        same = [];
      }
      same.push(number);
    }
    if (same.length > 0) yield same;
  }

  /** Collections have their own tags, so that the shards fill evenly. */
  private tag(number: number): number {
    return this.isString ? Math.floor(number / TAGGED_KEYS) : number;
  }

  private key(number: number): string {
    return `{${this.id}:${this.tag(number)}}${number}:`.padEnd(this.keyBytes, 'k');
  }

  private text(number: number): string {
    const at = (number * 7919 + this.id * 104_729) % (POOL_BYTES - ELEMENT_BYTES_MAX);
    return this.pool.slice(at, at + this.elementBytes);
  }

  private member(at: number): string | number {
    return this.kind === 'integers' ? at * 7919 : `${at}:${this.text(at)}`;
  }
}
