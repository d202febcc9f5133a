/**
 * 64-bit and 128-bit XXH3 with the default secret and no seed, following the xxHash specification. Newer Redis servers use
 * these digests to compare long values, and to name idempotent messages.
 *
 * Values of up to 240 bytes are hashed with bigints. For longer values that would take a second per few megabytes, so
 * their loop represents each 64-bit number as two 32-bit words.
 */
import { assert } from '../../../foundation/base/index.js';
import { forEachPiece } from '../long-values.js';
import type { Pausable, WorkBudget } from '../../compute/index.js';
const SECRET = Uint8Array.fromHex(
  'b8fe6c3923a44bbe7c01812cf721ad1cded46de9839097db7240a4a4b7b3671fcb79e64eccc0e578825ad07dccff7221' +
    'b8084674f743248ee03590e6813a264c3c2852bb91c300cb88d0658b1b532ea371644897a20df94e3819ef46a9deacd8a8' +
    'fa763fe39c343ff9dcbbc7c70b4f1d8a51e04bcdb45931c89f7ec9d9787364eac5ac8334d3ebc3c581a0fffa1363eb17' +
    '0ddd51b7f0da49d316552629d4689e2b16be587d47a1fc8ff8b8d17ad031ce45cb3a8f95160428afd7fbcabb4b407e',
);
const PRIME32_1 = 0x9e3779b1;
const PRIME32_2 = 0x85ebca77n;
const PRIME32_3 = 0xc2b2ae3dn;
const PRIME64_1 = 0x9e3779b185ebca87n;
const PRIME64_2 = 0xc2b2ae3d27d4eb4fn;
const PRIME64_3 = 0x165667b19e3779f9n;
const PRIME64_4 = 0x85ebca77c2b2ae63n;
const PRIME64_5 = 0x27d4eb2f165667c5n;
const MIX_1 = 0x165667919e3779f9n;
const MIX_2 = 0x9fb21c651e98df25n;

const SHORT_BYTES_MAX = 16;
const MIDDLE_BYTES_MAX = 128;
const PAIRS_BYTES_MAX = 240;
const STRIPE_BYTES = 64;
const LANES = 8;
/** Each stripe reads the secret at an offset 8 bytes higher than the previous stripe. */
const STRIPES_IN_BLOCK = (SECRET.length - STRIPE_BYTES) / 8;

const TWO_TO_32 = 2 ** 32;
const SECRET_WORDS = wordsFrom(0, SECRET.length / 4);
/** The last stripe uses its own offset in the secret. */
const LAST_SECRET_WORDS = wordsFrom(SECRET.length - STRIPE_BYTES - 7, STRIPE_BYTES / 4);
const SCRAMBLE_WORD = (SECRET.length - STRIPE_BYTES) / 4;

function u64(value: bigint): bigint {
  return BigInt.asUintN(64, value);
}

/** The little-endian 32-bit word at `at`. */
function word(b: Uint8Array, at: number): number {
  return (
    (b[at] as number) |
    ((b[at + 1] as number) << 8) |
    ((b[at + 2] as number) << 16) |
    ((b[at + 3] as number) << 24)
  );
}

function read32(b: Uint8Array, at: number): bigint {
  return BigInt(word(b, at) >>> 0);
}

function read64(b: Uint8Array, at: number): bigint {
  return (read32(b, at + 4) << 32n) | read32(b, at);
}

function avalanche(value: bigint): bigint {
  const a = u64((value ^ (value >> 37n)) * MIX_1);
  return a ^ (a >> 32n);
}

function avalanche64(value: bigint): bigint {
  const a = u64((value ^ (value >> 33n)) * PRIME64_2);
  const b = u64((a ^ (a >> 29n)) * PRIME64_3);
  return b ^ (b >> 32n);
}

/** XORs the two halves of the 128-bit product. */
function foldedProduct(a: bigint, b: bigint): bigint {
  const product = a * b;
  return u64(product) ^ (product >> 64n);
}

function swapBytes(value: bigint): bigint {
  let swapped = 0n;
  for (let i = 0n; i < 64n; i += 8n) swapped = (swapped << 8n) | ((value >> i) & 0xffn);
  return swapped;
}

export function rotateLeft(value: bigint, bits: bigint): bigint {
  return u64(value << bits) | (value >> (64n - bits));
}

/** The digest of `bytes[start, end)`. */
export function xxh3(bytes: Uint8Array, start: number, end: number): bigint {
  const length = end - start;
  if (length <= SHORT_BYTES_MAX) return digestShort(bytes, start, length);
  if (length <= MIDDLE_BYTES_MAX) return digestMiddle(bytes, start, length);
  if (length <= PAIRS_BYTES_MAX) return digestPairs(bytes, start, length);
  const lanes = createLanes();
  addStripes(lanes, bytes, start, length, 0, length);
  return finishLong(lanes, bytes, start, length);
}

/** Like `xxh3`, for a long value. */
export function* xxh3InPieces(work: WorkBudget, value: Uint8Array): Pausable<bigint> {
  const lanes = createLanes();
  yield* forEachPiece(work, 0, value.length, (from, to) =>
    addStripes(lanes, value, 0, value.length, from, to),
  );
  return finishLong(lanes, value, 0, value.length);
}

function digestShort(b: Uint8Array, start: number, length: number): bigint {
  const end = start + length;
  const size = BigInt(length);
  if (length > 8) {
    const low = read64(b, start) ^ read64(SECRET, 24) ^ read64(SECRET, 32);
    const high = read64(b, end - 8) ^ read64(SECRET, 40) ^ read64(SECRET, 48);
    return avalanche(u64(size + swapBytes(low) + high + foldedProduct(low, high)));
  }
  if (length >= 4) {
    const both = read32(b, end - 4) + (read32(b, start) << 32n);
    const mixed = both ^ read64(SECRET, 8) ^ read64(SECRET, 16);
    const turned = u64((mixed ^ rotateLeft(mixed, 49n) ^ rotateLeft(mixed, 24n)) * MIX_2);
    const folded = u64((turned ^ ((turned >> 35n) + size)) * MIX_2);
    return folded ^ (folded >> 28n);
  }
  if (length > 0) {
    const first = b[start] as number;
    const middle = b[start + (length >> 1)] as number;
    const last = b[end - 1] as number;
    const combined = ((first << 16) | (middle << 24) | last | (length << 8)) >>> 0;
    return avalanche64(BigInt(combined) ^ read32(SECRET, 0) ^ read32(SECRET, 4));
  }
  return avalanche64(read64(SECRET, 56) ^ read64(SECRET, 64));
}

function mix16(b: Uint8Array, at: number, secretAt: number): bigint {
  return foldedProduct(
    read64(b, at) ^ read64(SECRET, secretAt),
    read64(b, at + 8) ^ read64(SECRET, secretAt + 8),
  );
}

function digestMiddle(b: Uint8Array, start: number, length: number): bigint {
  const end = start + length;
  let sum = BigInt(length) * PRIME64_1;
  for (let i = Math.floor((length - 1) / 32); i >= 0; i--) {
    sum += mix16(b, start + 16 * i, 32 * i) + mix16(b, end - 16 * (i + 1), 32 * i + 16);
  }
  return avalanche(u64(sum));
}

function digestPairs(b: Uint8Array, start: number, length: number): bigint {
  let sum = BigInt(length) * PRIME64_1;
  for (let i = 0; i < 8; i++) sum += mix16(b, start + 16 * i, 16 * i);
  sum = avalanche(u64(sum));
  for (let i = 8; i < Math.floor(length / 16); i++) sum += mix16(b, start + 16 * i, 16 * (i - 8) + 3);
  return avalanche(u64(sum + mix16(b, start + length - 16, 136 - 17)));
}

/** Eight sums of 64 bits, each as its low and its high word. */
class Lanes {
  private readonly low = new Float64Array(LANES);
  private readonly high = new Int32Array(LANES);

  constructor(values: readonly bigint[]) {
    values.forEach((value, i) => {
      this.low[i] = Number(value & 0xffffffffn);
      this.high[i] = Number(BigInt.asIntN(32, value >> 32n));
    });
  }

  value(lane: number): bigint {
    return (BigInt((this.high[lane] as number) >>> 0) << 32n) | BigInt(this.low[lane] as number);
  }

  private add(lane: number, low: number, high: number): void {
    const sum = (this.low[lane] as number) + low;
    const carry = sum >= TWO_TO_32 ? 1 : 0;
    this.low[lane] = sum - carry * TWO_TO_32;
    this.high[lane] = ((this.high[lane] as number) + high + carry) | 0;
  }

  /**
   * Accumulates a 64-byte stripe. Each 64-bit number is added to the neighboring lane. It is also XORed with the
   * secret, and the product of the result's two halves is added to its own lane.
   */
  accumulate(b: Uint8Array, at: number, secret: Int32Array, secretWord: number): void {
    for (let lane = 0; lane < LANES; lane++) {
      const low = word(b, at + 8 * lane);
      const high = word(b, at + 8 * lane + 4);
      this.add(lane ^ 1, low >>> 0, high);
      const keyLow = (low ^ (secret[secretWord + 2 * lane] as number)) >>> 0;
      const keyHigh = (high ^ (secret[secretWord + 2 * lane + 1] as number)) >>> 0;
      this.add(lane, Math.imul(keyLow, keyHigh) >>> 0, highOfProduct(keyLow, keyHigh));
    }
  }

  /** Called after each block. */
  scramble(): void {
    for (let lane = 0; lane < LANES; lane++) {
      const high = this.high[lane] as number;
      const secretWord = SCRAMBLE_WORD + 2 * lane;
      const low =
        (((this.low[lane] as number) | 0) ^ (high >>> 15) ^ (SECRET_WORDS[secretWord] as number)) >>> 0;
      this.low[lane] = Math.imul(low, PRIME32_1) >>> 0;
      const mixedHigh = high ^ (SECRET_WORDS[secretWord + 1] as number);
      this.high[lane] = (highOfProduct(low, PRIME32_1) + Math.imul(mixedHigh, PRIME32_1)) | 0;
    }
  }
}

/** The upper 32 bits of a product of two 32-bit numbers, from the products of their halves. */
function highOfProduct(a: number, b: number): number {
  const aHigh = a >>> 16;
  const aLow = a & 0xffff;
  const bHigh = b >>> 16;
  const bLow = b & 0xffff;
  const cross = Math.imul(aHigh, bLow) >>> 0;
  const middle = (Math.imul(aLow, bHigh) >>> 0) + (cross & 0xffff) + (Math.imul(aLow, bLow) >>> 16);
  return (Math.imul(aHigh, bHigh) + (cross >>> 16) + Math.floor(middle / 65536)) | 0;
}

function wordsFrom(at: number, count: number): Int32Array {
  return Int32Array.from({ length: count }, (_, i) => word(SECRET, at + 4 * i));
}

function createLanes(): Lanes {
  return new Lanes([
    PRIME32_3,
    PRIME64_1,
    PRIME64_2,
    PRIME64_3,
    PRIME64_4,
    PRIME32_2,
    PRIME64_5,
    BigInt(PRIME32_1),
  ]);
}

/** Accumulates the stripes in the value's bytes `[from, to)`, except for the value's last stripe. */
function addStripes(
  lanes: Lanes,
  b: Uint8Array,
  start: number,
  length: number,
  from: number,
  to: number,
): void {
  const stripes = Math.floor(Math.min(to, length - 1) / STRIPE_BYTES);
  for (let stripe = from / STRIPE_BYTES; stripe < stripes; stripe++) {
    const inBlock = stripe % STRIPES_IN_BLOCK;
    lanes.accumulate(b, start + stripe * STRIPE_BYTES, SECRET_WORDS, 2 * inBlock);
    if (inBlock === STRIPES_IN_BLOCK - 1) lanes.scramble();
  }
}

function finishLong(lanes: Lanes, b: Uint8Array, start: number, length: number): bigint {
  lanes.accumulate(b, start + length - STRIPE_BYTES, LAST_SECRET_WORDS, 0);
  return mergeLanes(lanes, BigInt(length) * PRIME64_1, 11);
}

function mergeLanes(lanes: Lanes, initial: bigint, secretAt: number): bigint {
  let sum = initial;
  for (let pair = 0; pair < LANES; pair += 2) {
    sum += foldedProduct(
      lanes.value(pair) ^ read64(SECRET, secretAt + 8 * pair),
      lanes.value(pair + 1) ^ read64(SECRET, secretAt + 8 * pair + 8),
    );
  }
  return avalanche(u64(sum));
}

// The 128-bit digest.

export type Digest128 = readonly [low: bigint, high: bigint];

/** The digest of the concatenation of `parts`, which must have at least four bytes. Long parts are copied in pieces. */
export function* xxh128(work: WorkBudget, parts: readonly Uint8Array[]): Pausable<Digest128> {
  const length = parts.reduce((sum, part) => sum + part.length, 0);
  assert(length >= 4, 'the input is too short');
  if (length <= SHORT_BYTES_MAX) return digestShort128(rangeOf(parts, 0, length));
  if (length <= PAIRS_BYTES_MAX) return digestPairs128(rangeOf(parts, 0, length));
  const lanes = createLanes();
  yield* forEachPiece(work, 0, length, (from, to) =>
    addStripes(lanes, rangeOf(parts, from, to), -from, length, from, to),
  );
  const lastAt = length - STRIPE_BYTES;
  const low = finishLong(lanes, rangeOf(parts, lastAt, length), -lastAt, length);
  return [low, mergeLanes(lanes, ~(BigInt(length) * PRIME64_2), SECRET.length - STRIPE_BYTES - 11)];
}

/** Copies the bytes `[from, to)` of the concatenation of `parts`. */
function rangeOf(parts: readonly Uint8Array[], from: number, to: number): Uint8Array {
  const range = new Uint8Array(to - from);
  let at = 0;
  for (const part of parts) {
    if (at < to) range.set(part.subarray(Math.max(0, from - at), to - at), Math.max(0, at - from));
    at += part.length;
  }
  return range;
}

function digestShort128(b: Uint8Array): Digest128 {
  const size = BigInt(b.length);
  if (b.length <= 8) {
    const both = read32(b, 0) + (read32(b, b.length - 4) << 32n);
    const product = (both ^ read64(SECRET, 16) ^ read64(SECRET, 24)) * (PRIME64_1 + (size << 2n));
    const high = u64((product >> 64n) + (product << 1n));
    const low = u64(product) ^ (high >> 3n);
    const mixed = u64((low ^ (low >> 35n)) * MIX_2);
    return [mixed ^ (mixed >> 28n), avalanche(high)];
  }
  const last = read64(b, b.length - 8);
  const product = (read64(b, 0) ^ last ^ read64(SECRET, 32) ^ read64(SECRET, 40)) * PRIME64_1;
  const keyed = last ^ read64(SECRET, 48) ^ read64(SECRET, 56);
  const high = u64((product >> 64n) + keyed + (keyed & 0xffffffffn) * (PRIME32_2 - 1n));
  const low = u64(product + ((size - 1n) << 54n)) ^ swapBytes(high);
  const mixed = ((high << 64n) | low) * PRIME64_2;
  return [avalanche(u64(mixed)), avalanche(u64(mixed >> 64n))];
}

function digestPairs128(b: Uint8Array): Digest128 {
  const { length } = b;
  let low = BigInt(length) * PRIME64_1;
  let high = 0n;
  const mix32 = (first: number, second: number, secretAt: number): void => {
    low = u64((low + mix16(b, first, secretAt)) ^ (read64(b, second) + read64(b, second + 8)));
    high = u64((high + mix16(b, second, secretAt + 16)) ^ (read64(b, first) + read64(b, first + 8)));
  };
  if (length <= MIDDLE_BYTES_MAX) {
    for (let i = Math.floor((length - 1) / 32); i >= 0; i--) mix32(16 * i, length - 16 * (i + 1), 32 * i);
  } else {
    for (let i = 0; i < 4; i++) mix32(32 * i, 32 * i + 16, 32 * i);
    [low, high] = [avalanche(low), avalanche(high)];
    for (let i = 4; i < Math.floor(length / 32); i++) mix32(32 * i, 32 * i + 16, 32 * (i - 4) + 3);
    mix32(length - 16, length - 32, 136 - 17 - 16);
  }
  const mixed = low * PRIME64_1 + high * PRIME64_4 + BigInt(length) * PRIME64_2;
  return [avalanche(u64(low + high)), u64(-avalanche(u64(mixed)))];
}
