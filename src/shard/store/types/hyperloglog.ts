/**
 * HyperLogLogs, as strings in Redis' format:
 *
 *   "HYLL" | u8 0 for dense, 1 for sparse | 3 unused bytes | little-endian u64 cached count, stale if its top bit is set
 *   dense:    16,384 registers of 6 bits, from the lowest bit of each byte
 *   sparse:   runs of equal registers. All numbers are stored minus one.
 *               00LLLLLL  zeros        01LLLLLL LLLLLLLL  zeros        1VVVVVLL  the value V
 *
 * Commands always work on the dense form, and convert it when they store it.
 */
import { ByteWriter, encodeUtf8, equalBytes } from '../../../foundation/base/index.js';

const INDEX_BITS = 14;
export const REGISTER_COUNT = 1 << INDEX_BITS;
/** The value of a register for a hash whose other 50 bits are all zero. */
const VALUE_MAX = 64 - INDEX_BITS + 1;
const MAGIC = encodeUtf8('HYLL');
const ENCODING_AT = 4;
const [DENSE, SPARSE] = [0, 1];
const CACHE_AT = 8;
const STALE = 0x80;
const HEADER_BYTES = 16;
export const DENSE_BYTES = HEADER_BYTES + (6 * REGISTER_COUNT) / 8;
/** Redis' default for `hll-sparse-max-bytes`. */
export const SPARSE_BYTES_MAX = 3000;
const SPARSE_VALUE_MAX = 32;
const [LONG_ZEROS, VALUES] = [0x40, 0x80];
export const EMPTY_HYPERLOGLOG = Uint8Array.of(...MAGIC, SPARSE, ...new Uint8Array(10), STALE, 0x7f, 0xff);

/** Checks the header. The runs of a sparse value are checked when they are read. */
export function isHyperLogLog(value: Uint8Array): boolean {
  if (value.length < HEADER_BYTES || !equalBytes(value, MAGIC, 0, MAGIC.length)) return false;
  return isSparse(value) || (value[ENCODING_AT] === DENSE && value.length === DENSE_BYTES);
}

export function isSparse(value: Uint8Array): boolean {
  return value[ENCODING_AT] === SPARSE;
}

/** Null if the cache is stale. */
export function cachedCountOf(value: Uint8Array): bigint | null {
  if ((value[HEADER_BYTES - 1] as number) >= STALE) return null;
  return new DataView(value.buffer, value.byteOffset).getBigInt64(CACHE_AT, true);
}

export function markStale(value: Uint8Array): void {
  value[HEADER_BYTES - 1] = (value[HEADER_BYTES - 1] as number) | STALE;
}

// Registers. Each group of three bytes holds four of them.

function groupAt(index: number): number {
  return HEADER_BYTES + 3 * (index >> 2);
}

function readGroup(dense: Uint8Array, at: number): number {
  return (dense[at] as number) | ((dense[at + 1] as number) << 8) | ((dense[at + 2] as number) << 16);
}

function writeGroup(dense: Uint8Array, at: number, group: number): void {
  dense[at] = group;
  dense[at + 1] = group >> 8;
  dense[at + 2] = group >> 16;
}

export function registerOf(dense: Uint8Array, index: number): number {
  return (readGroup(dense, groupAt(index)) >> (6 * (index & 3))) & 63;
}

/** Returns whether the register was lower. */
function raise(dense: Uint8Array, index: number, value: number): boolean {
  const increase = value - registerOf(dense, index);
  if (increase <= 0) return false;
  const at = groupAt(index);
  writeGroup(dense, at, readGroup(dense, at) + (increase << (6 * (index & 3))));
  return true;
}

/** The first and third register of a group, and the bits just above them. */
const PAIR = 0x3f03f;
const ABOVE_PAIR = 0x40040;

/** Takes the higher value in both registers of `PAIR`, without a jump, which the CPU would mispredict half of the time. */
function higherPair(a: number, b: number): number {
  const isAtLeast = (((a & PAIR) | ABOVE_PAIR) - (b & PAIR)) & ABOVE_PAIR;
  return (b ^ ((a ^ b) & (isAtLeast - (isAtLeast >> 6)))) & PAIR;
}

/** Visits the runs of a sparse value. Returns false unless they cover the registers exactly. */
export function forEachRun<T>(
  sparse: Uint8Array,
  subject: T,
  visit: (subject: T, index: number, length: number, value: number) => void,
): boolean {
  let index = 0;
  for (let at = HEADER_BYTES; at < sparse.length;) {
    const byte = sparse[at++] as number;
    let length = 1 + (byte & (byte >= VALUES ? 3 : 63));
    if (byte >= LONG_ZEROS && byte < VALUES) {
      if (at === sparse.length) return false;
      length = 1 + (((byte & 63) << 8) | (sparse[at++] as number));
    }
    if (index + length > REGISTER_COUNT) return false;
    visit(subject, index, length, byte >= VALUES ? 1 + ((byte >> 2) & 31) : 0);
    index += length;
  }
  return index === REGISTER_COUNT;
}

function raiseRun(dense: Uint8Array, index: number, length: number, value: number): void {
  if (value > 0) for (let i = 0; i < length; i++) raise(dense, index + i, value);
}

/** Makes `dense` the union of both. Returns false if `value` is corrupt. */
export function mergeInto(dense: Uint8Array, value: Uint8Array): boolean {
  if (isSparse(value)) return forEachRun(value, dense, raiseRun);
  for (let at = HEADER_BYTES; at < DENSE_BYTES; at += 3) {
    const a = readGroup(dense, at);
    const b = readGroup(value, at);
    writeGroup(dense, at, higherPair(a, b) | (higherPair(a >> 6, b >> 6) << 6));
  }
  return true;
}

/** Copies `value` with its header into `dense`, which must be all zeros. Returns false if `value` is corrupt. */
export function loadInto(dense: Uint8Array, value: Uint8Array): boolean {
  dense.set(isSparse(value) ? value.subarray(0, HEADER_BYTES) : value);
  dense[ENCODING_AT] = DENSE;
  return !isSparse(value) || mergeInto(dense, value);
}

const sparseWriter = new ByteWriter(SPARSE_BYTES_MAX + 2);

/** Returns null if the registers don't fit the sparse form. The result is valid until the next call. */
export function toSparse(dense: Uint8Array): Uint8Array | null {
  const w = sparseWriter;
  w.reset();
  w.bytes(dense, 0, HEADER_BYTES);
  w.buffer[ENCODING_AT] = SPARSE;
  for (let index = 0, end = 1; index < REGISTER_COUNT; index = end++) {
    const value = registerOf(dense, index);
    const endMax = value === 0 ? REGISTER_COUNT : Math.min(REGISTER_COUNT, index + 4);
    while (end < endMax && registerOf(dense, end) === value)
      end = readGroup(dense, groupAt(end)) === 0 ? (end | 3) + 1 : end + 1;
    const more = end - index - 1;
    if (value > 0) w.u8(VALUES | (((value - 1) & 31) << 2) | more);
    else if (more < LONG_ZEROS) w.u8(more);
    else w.u16((LONG_ZEROS << 8) | more);
    if (value > SPARSE_VALUE_MAX || w.length > SPARSE_BYTES_MAX) return null;
  }
  return w.view();
}

// Counting, with the improved estimator from Otmar Ertl's "New cardinality estimation algorithms for HyperLogLog
// sketches" (2017). It needs only operations that IEEE 754 specifies exactly.

const histogram = new Int32Array(64);

/** The result may be infinite if the registers weren't made by hashing. */
export function estimateOf(dense: Uint8Array): number {
  histogram.fill(0);
  for (let at = HEADER_BYTES; at < DENSE_BYTES; at += 3) {
    const group = readGroup(dense, at);
    if (group === 0) continue;
    (histogram[group & 63] as number)++;
    (histogram[(group >> 6) & 63] as number)++;
    (histogram[(group >> 12) & 63] as number)++;
    (histogram[group >> 18] as number)++;
  }
  let zeros = REGISTER_COUNT;
  for (let value = 1; value < histogram.length; value++) zeros -= histogram[value] as number;
  let sum = REGISTER_COUNT * tau(1 - (histogram[VALUE_MAX] as number) / REGISTER_COUNT);
  for (let value = VALUE_MAX - 1; value > 0; value--) sum = (sum + (histogram[value] as number)) / 2;
  sum += REGISTER_COUNT * sigma(zeros / REGISTER_COUNT);
  return Math.round(((Math.LOG2E / 2) * REGISTER_COUNT * REGISTER_COUNT) / sum);
}

/** x plus the sum of x^(2^k) 2^(k-1), for k from 1. It corrects for the registers that are still zero. */
function sigma(x: number): number {
  if (x === 1) return Infinity;
  let sum = x;
  for (let power = x * x, weight = 1; power > 0; power *= power, weight *= 2) sum += power * weight;
  return sum;
}

/** A third of: 1 - x minus the sum of (1 - x^(2^-k))^2 2^-k, for k from 1. It corrects for saturated registers. */
function tau(x: number): number {
  if (x === 0 || x === 1) return 0;
  let sum = 1 - x;
  for (let root = Math.sqrt(x), weight = 0.5; weight > Number.EPSILON; root = Math.sqrt(root), weight /= 2)
    sum -= (1 - root) * (1 - root) * weight;
  return sum / 3;
}

// Hashing. The format requires MurmurHash64A with this seed.

const SEED = 0xadc83b19;
const [FACTOR_HIGH, FACTOR_LOW] = [0xc6a4a793 | 0, 0x5bd1e995];

/** The upper half of the 64-bit product with the factor. */
function highProduct(high: number, low: number): number {
  const carry = ((low >>> 16) * FACTOR_LOW + Math.floor(((low & 0xffff) * FACTOR_LOW) / 0x10000)) / 0x10000;
  return (Math.imul(high, FACTOR_LOW) + Math.imul(low, FACTOR_HIGH) + (carry | 0)) | 0;
}

/** Reads up to four bytes before `end`, in little-endian order. */
function readWord(bytes: Uint8Array, start: number, end: number): number {
  let word = 0;
  for (let at = Math.min(end, start + 4) - 1; at >= start; at--) word = (word << 8) | (bytes[at] as number);
  return word;
}

function trailingZeros(word: number): number {
  return 31 - Math.clz32(word & -word);
}

/** The hash of one element, which can be computed in pieces. */
export class ElementHash {
  private high = 0;
  private low = 0;

  begin(length: number): this {
    this.setProduct(0, length);
    this.low ^= SEED;
    return this;
  }

  /** The length of each piece but the last must be a multiple of 8. */
  update(bytes: Uint8Array, start: number, end: number): this {
    for (let at = start; at < end; at += 8) {
      const { high, low } = this;
      this.low = readWord(bytes, at, end);
      this.high = readWord(bytes, at + 4, end);
      if (at + 8 <= end) {
        this.setProduct(this.high, this.low);
        this.setProduct(this.high, this.foldedLow);
      }
      this.setProduct(high ^ this.high, low ^ this.low);
    }
    return this;
  }

  /** Finishes the hash, and returns whether it has changed a register. */
  addTo(dense: Uint8Array): boolean {
    this.setProduct(this.high, this.foldedLow);
    const { high, foldedLow: low } = this;
    let value = VALUE_MAX;
    if (low >>> INDEX_BITS !== 0) value = 1 + trailingZeros(low >>> INDEX_BITS);
    else if (high !== 0) value = 1 + 32 - INDEX_BITS + trailingZeros(high);
    return raise(dense, low & (REGISTER_COUNT - 1), value);
  }

  /** The lower half of `h ^ (h >> 47)`. The upper half doesn't change. */
  private get foldedLow(): number {
    return this.low ^ (this.high >>> 15);
  }

  private setProduct(high: number, low: number): void {
    this.high = highProduct(high, low);
    this.low = Math.imul(low, FACTOR_LOW);
  }
}

/** For PFSELFTEST: checks that a thousand elements survive the sparse form, and are counted to within 2%. */
export function passesHyperLogLogTest(): boolean {
  const count = 1000;
  const [dense, copy] = [new Uint8Array(DENSE_BYTES), new Uint8Array(DENSE_BYTES)];
  const hash = new ElementHash();
  for (let i = 0; i < count; i++)
    hash
      .begin(2)
      .update(Uint8Array.of(i, i >> 8), 0, 2)
      .addTo(dense);
  const sparse = toSparse(dense);
  if (sparse === null || !loadInto(copy, sparse) || !equalBytes(dense, copy)) return false;
  return Math.abs(estimateOf(dense) - count) <= 0.02 * count;
}
