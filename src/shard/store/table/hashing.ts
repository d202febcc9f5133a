/**
 * The table's two hash functions: the keyed hash that places an item in the index, and the digest that replicas
 * compare.
 */
import { EMPTY_BYTES } from '../../../foundation/base/index.js';

/** The fields that a digest reads from the B+tree of a large collection (tree.ts). */
interface RecordSums {
  readonly count: number;
  readonly sumA: number;
  readonly sumB: number;
}

/** The fields of an `Item` that a digest reads. */
interface DigestedItem {
  readonly version: number;
  readonly expiryMs: number;
  readonly keyBytes: Uint8Array;
  readonly keyStart: number;
  readonly keyEnd: number;
  readonly valueBytes: Uint8Array;
  readonly valueStart: number;
  readonly valueEnd: number;
  readonly valueView: DataView | null;
  readonly type: number;
  readonly forest: { readonly trees: readonly RecordSums[] } | null;
}

/**
 * The table's hash: HalfSipHash-1-3 (Aumasson and Bernstein) with a 32-bit output, keyed by the shard's seed.
 *
 * The hash needs a secret seed because clients choose the items' keys. With an unseeded hash, a client could send keys
 * that all collide, and stall the event loop. `reap` and `evict` commands refer to items by this hash, so it must not
 * change.
 */
export class KeyHasher {
  private readonly k0: number;
  private readonly k1: number;

  /** `seed` is a safe integer, and all of its bits are used. */
  constructor(readonly seed: number) {
    this.k0 = seed | 0;
    this.k1 = (Math.floor(seed / 4294967296) ^ Math.imul(seed, 0x9e3779b1)) | 0;
  }

  /** Hash of `bytes[start, end)`, 0..2^32-1. */
  hash(bytes: Uint8Array, start: number, end: number): number {
    return this.hash32(bytes, start, end) >>> 0;
  }

  /** The same hash as a signed integer, which V8 can pass around without allocating. */
  hash32(bytes: Uint8Array, start: number, end: number): number {
    let v0 = this.k0;
    let v1 = this.k1;
    let v2 = this.k0 ^ 0x6c796765;
    let v3 = this.k1 ^ 0x74656462;
    const length = end - start;
    const wordsEnd = end - (length & 3);
    // The last word consists of the tail (0 to 3 bytes) and the length. Three finalization rounds follow.
    let last = length << 24;
    for (let i = end - 1; i >= wordsEnd; i--) last |= (bytes[i] as number) << ((i - wordsEnd) * 8);
    for (let i = start; i <= wordsEnd; i += 4) {
      const word =
        i < wordsEnd
          ? (bytes[i] as number) |
            ((bytes[i + 1] as number) << 8) |
            ((bytes[i + 2] as number) << 16) |
            ((bytes[i + 3] as number) << 24)
          : last;
      v3 ^= word;
      v0 = (v0 + v1) | 0;
      v1 = rotate(v1, 5) ^ v0;
      v0 = rotate(v0, 16);
      v2 = (v2 + v3) | 0;
      v3 = rotate(v3, 8) ^ v2;
      v0 = (v0 + v3) | 0;
      v3 = rotate(v3, 7) ^ v0;
      v2 = (v2 + v1) | 0;
      v1 = rotate(v1, 13) ^ v2;
      v2 = rotate(v2, 16);
      v0 ^= word;
    }
    v2 ^= 0xff;
    for (let round = 0; round < 3; round++) {
      v0 = (v0 + v1) | 0;
      v1 = rotate(v1, 5) ^ v0;
      v0 = rotate(v0, 16);
      v2 = (v2 + v3) | 0;
      v3 = rotate(v3, 8) ^ v2;
      v0 = (v0 + v3) | 0;
      v3 = rotate(v3, 7) ^ v0;
      v2 = (v2 + v1) | 0;
      v1 = rotate(v1, 13) ^ v2;
      v2 = rotate(v2, 16);
    }
    return v1 ^ v3;
  }
}

/**
 * Long fields are mixed in blocks of this size. A value that is hashed in parts must be split at multiples of this
 * size, or its digest would differ.
 */
export const DIGEST_BLOCK_BYTES = 4096;
/** The minimum length for using `stripes`. For fewer bytes, merging its four sums would cost more than they save. */
export const STRIPED_BYTES_MIN = 64;
/** The digest's multipliers: xxHash32's primes. They are exported because the bundler inlines only exported constants. */
export const PRIME_A = 0x9e3779b1;
export const PRIME_B = 0x85ebca77;
export const PRIME_C = 0xc2b2ae3d;
export const PRIME_D = 0x27d4eb2f;
const SEED_A = 0x243f6a88;
const SEED_B = 0x85a308d3 | 0;
const NO_VIEW: DataView = new DataView(new ArrayBuffer(0));

/**
 * Computes item digests, which replicas sum to compare their states. A digest is a hash of the key, value, version and
 * expiry. It consists of two 32-bit words, called lanes. The sum of all digests (mod 2^32 in each lane) doesn't depend
 * on their order, so it can be updated as items are added and removed. It detects bugs and bit rot, but doesn't protect
 * against an attacker. Checkpoints contain the sum, so changing the digest requires a new checkpoint format.
 */
export class Digest {
  /** The two lanes, as signed 32-bit integers, which V8 stores without allocating. */
  a = 0;
  b = 0;
  /** The last buffer read, and a view of it. Many consecutive items come from the same buffer. */
  private source: Uint8Array = EMPTY_BYTES;
  private view = NO_VIEW;

  /** Drops the reference to the last buffer read, so that it doesn't keep a block of the table's memory alive. */
  forget(): void {
    this.source = EMPTY_BYTES;
    this.view = NO_VIEW;
  }

  /** Supplies an existing view of these bytes, to avoid creating one. */
  use(bytes: Uint8Array, view: DataView): void {
    if (this.source === bytes) return;
    this.source = bytes;
    this.view = view;
  }

  begin(): void {
    this.a = SEED_A;
    this.b = SEED_B;
  }

  word(word: number): void {
    this.b = mixB(this.b, word, (this.a = mixA(this.a, word)));
  }

  /** Mixes in a safe, non-negative integer. */
  integer(value: number): void {
    this.word((value / 2 ** 32) | 0);
    this.word(value | 0);
  }

  /** Mixes in length and bytes, so that a byte that moves from one field to the next changes the digest. */
  bytes(bytes: Uint8Array, start: number, end: number): void {
    this.word(end - start);
    const wordsEnd = end - ((end - start) & 3);
    this.wholeWords(bytes, start, wordsEnd);
    this.tail(bytes, wordsEnd, end);
  }

  /**
   * Mixes in the whole words of a field whose length was already mixed in. A long field may be passed in several calls,
   * split at multiples of `DIGEST_BLOCK_BYTES`.
   */
  wholeWords(bytes: Uint8Array, start: number, end: number): void {
    if (end - start >= STRIPED_BYTES_MIN) this.longBytes(bytes, start, end);
    else if (bytes === this.source) this.viewedWords(this.view, start, end);
    else {
      // Every field may be in a different buffer, and creating a `DataView` for a short field isn't worth the cost.
      let { a, b } = this;
      for (let i = start | 0; i < end; i = (i + 4) | 0) {
        const word =
          (bytes[i] as number) |
          ((bytes[(i + 1) | 0] as number) << 8) |
          ((bytes[(i + 2) | 0] as number) << 16) |
          ((bytes[(i + 3) | 0] as number) << 24);
        b = mixB(b, word, (a = mixA(a, word)));
      }
      this.a = a;
      this.b = b;
    }
  }

  /** Mixes in the last 0 to 3 bytes of a field, after its whole words. */
  tail(bytes: Uint8Array, start: number, end: number): void {
    let tail = 0;
    for (let i = start; i < end; i++) tail = (tail << 8) | (bytes[i] as number);
    this.word(tail);
  }

  end(): void {
    const a = this.a;
    this.a = avalanche(a ^ this.b);
    this.b = avalanche((Math.imul(this.b, PRIME_A) + rotate(a, 7)) | 0);
  }

  /** The digest of a record in a tree. */
  ofRecord(bytes: Uint8Array, start: number, end: number): void {
    this.begin();
    this.bytes(bytes, start, end);
    this.end();
  }

  ofItem(item: DigestedItem): void {
    if (item.valueView !== null) this.use(item.valueBytes, item.valueView);
    this.beginItem(item);
    if (item.forest !== null) return this.endWithTrees(item.forest.trees);
    const { valueBytes, valueStart, valueEnd } = item;
    const wordsEnd = valueEnd - ((valueEnd - valueStart) & 3);
    this.wholeWords(valueBytes, valueStart, wordsEnd);
    this.tail(valueBytes, wordsEnd, valueEnd);
    this.end();
  }

  /**
   * The same digest as `ofItem`, but faster for a short key and value in one buffer, as in a snapshot. It keeps the lanes
   * in local variables, because a dozen calls would cost more than the mixing.
   */
  ofLoadedItem(item: DigestedItem): void {
    const { version, expiryMs, keyStart, keyEnd, valueStart, valueEnd, type, valueView: view } = item;
    const isShort = keyEnd - keyStart < STRIPED_BYTES_MIN && valueEnd - valueStart < STRIPED_BYTES_MIN;
    if (!isShort || view === null || item.keyBytes !== item.valueBytes || item.forest !== null)
      return this.ofItem(item);
    let a = SEED_A;
    let b = SEED_B;
    let word = (version / 2 ** 32) | 0;
    b = mixB(b, word, (a = mixA(a, word)));
    b = mixB(b, version | 0, (a = mixA(a, version | 0)));
    word = (expiryMs / 2 ** 32) | 0;
    b = mixB(b, word, (a = mixA(a, word)));
    b = mixB(b, expiryMs | 0, (a = mixA(a, expiryMs | 0)));
    for (let field = 0; field < 2; field++) {
      let at = field === 0 ? keyStart : valueStart;
      const end = field === 0 ? keyEnd : valueEnd;
      b = mixB(b, end - at, (a = mixA(a, end - at)));
      if (field === 1 && type !== 0) b = mixB(b, type, (a = mixA(a, type)));
      for (; at + 4 <= end; at += 4) {
        word = view.getInt32(at, true);
        b = mixB(b, word, (a = mixA(a, word)));
      }
      for (word = 0; at < end; at++) word = (word << 8) | view.getUint8(at);
      b = mixB(b, word, (a = mixA(a, word)));
    }
    this.a = a;
    this.b = b;
    this.end();
  }

  /** Starts a digest with all of the item's fields that precede the value's bytes. */
  beginItem(item: DigestedItem): void {
    this.begin();
    this.integer(item.version);
    this.integer(item.expiryMs);
    this.bytes(item.keyBytes, item.keyStart, item.keyEnd);
    this.word(item.valueEnd - item.valueStart);
    if (item.type !== 0) this.word(item.type);
  }

  /** Finishes the digest of a large collection. */
  endWithTrees(trees: readonly RecordSums[]): void {
    for (const { count, sumA, sumB } of trees) {
      this.word(count);
      this.word(sumA);
      this.word(sumB);
    }
    this.end();
  }

  /** A view of all these bytes, which is reused until other bytes are read. */
  viewOf(bytes: Uint8Array): DataView {
    if (this.source !== bytes) this.use(bytes, new DataView(bytes.buffer, bytes.byteOffset, bytes.length));
    return this.view;
  }

  private longBytes(bytes: Uint8Array, start: number, end: number): void {
    const view = this.viewOf(bytes);
    let at = start;
    while (end - at >= STRIPED_BYTES_MIN) {
      const count = Math.min(DIGEST_BLOCK_BYTES, (end - at) & ~15);
      this.stripes(view, at, at + count);
      at += count;
    }
    this.viewedWords(view, at, end);
  }

  private viewedWords(view: DataView, start: number, end: number): void {
    let { a, b } = this;
    for (let at = start | 0; at < end; at = (at + 4) | 0) {
      const word = view.getInt32(at, true);
      b = mixB(b, word, (a = mixA(a, word)));
    }
    this.a = a;
    this.b = b;
  }

  /**
   * Mixes in a multiple of 16 bytes. As in xxHash32, there are four sums that each take every fourth word, so the CPU
   * can compute them in parallel. That shortens restarts, which hash every item. If several words are corrupt and all
   * of them go into the same sum, this goes unnoticed with a probability of 2^-32.
   */
  private stripes(view: DataView, start: number, end: number): void {
    let p = this.a | 0;
    let q = this.b | 0;
    let r = ~p;
    let s = ~q;
    // Without `| 0`, V8 would check each sum for an overflow.
    for (let i = start | 0; i < end; i = (i + 16) | 0) {
      p = (p + Math.imul(view.getInt32(i, true), PRIME_B)) | 0;
      q = (q + Math.imul(view.getInt32((i + 4) | 0, true), PRIME_B)) | 0;
      r = (r + Math.imul(view.getInt32((i + 8) | 0, true), PRIME_B)) | 0;
      s = (s + Math.imul(view.getInt32((i + 12) | 0, true), PRIME_B)) | 0;
      p = Math.imul((p << 13) | (p >>> 19), PRIME_A);
      q = Math.imul((q << 13) | (q >>> 19), PRIME_A);
      r = Math.imul((r << 13) | (r >>> 19), PRIME_A);
      s = Math.imul((s << 13) | (s >>> 19), PRIME_A);
    }
    this.word(p);
    this.word(q);
    this.word(r);
    this.word(s);
  }
}

function mixA(a: number, word: number): number {
  return Math.imul(rotate(a ^ Math.imul(word, PRIME_A), 13), PRIME_B);
}

/** `a` is the first lane, after it has taken the word. */
function mixB(b: number, word: number, a: number): number {
  return Math.imul(rotate((b + Math.imul(word, PRIME_C)) | 0, 15), PRIME_D) ^ a;
}

function rotate(x: number, bits: number): number {
  return (x << bits) | (x >>> (32 - bits));
}

function avalanche(x: number): number {
  let h = Math.imul(x ^ (x >>> 16), PRIME_B);
  h = Math.imul(h ^ (h >>> 13), PRIME_C);
  return h ^ (h >>> 16);
}
