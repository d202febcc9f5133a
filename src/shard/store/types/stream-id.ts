/**
 * Stream entry IDs, and the encoding of numbers in a stream's records (docs/design/data.md#streams).
 *
 * An encoded number starts with a bit pattern that gives its length: 0 for one byte, 10 for two bytes, 110 for three,
 * and so on up to seven bytes. The remaining bits hold the value, big-endian. Values of 2^49 and above are encoded as
 * the byte 255 followed by a u64. In their shortest form, encoded numbers sort bytewise in numeric order. An ID
 * consists of two numbers and typically takes seven bytes.
 */
import { EMPTY_BYTES, readU32, type ByteWriter } from '../../../foundation/base/index.js';
import { printInteger } from '../../protocol/index.js';
import type { RecordView } from '../table/pages.js';

const WORD = 2 ** 32;
const WIDE_MARK = 255;
const SHORT_BITS_MAX = 49;
/** A u64 is a safe integer if its high word is less than this. */
const SAFE_HIGH_END = 2 ** 21;
const ZERO = 0x30;
const DASH = 0x2d;
const PLUS = 0x2b;

/** The maximum size in bytes of an encoded number, and of an ID as text. */
export const NUMBER_BYTES_MAX = 9;
export const ID_TEXT_BYTES_MAX = 41;

/** A u64 as two 32-bit words. The words are signed, since V8 stores signed integers without allocating. */
class U64 {
  high = 0;
  low = 0;

  get isZero(): boolean {
    return (this.high | this.low) === 0;
  }

  get isMax(): boolean {
    return (this.high & this.low) === -1;
  }

  get exact(): bigint {
    return (BigInt(this.high >>> 0) << 32n) | BigInt(this.low >>> 0);
  }

  set exact(value: bigint) {
    this.setWords(Number(BigInt.asIntN(32, value >> 32n)), Number(BigInt.asIntN(32, value)));
  }

  /** Exact only for safe integers. */
  get value(): number {
    return (this.high >>> 0) * WORD + (this.low >>> 0);
  }

  set value(value: number) {
    this.setWords((value / WORD) | 0, value | 0);
  }

  setWords(high: number, low: number): void {
    this.high = high;
    this.low = low;
  }

  compare({ high, low }: U64): number {
    if (this.high !== high) return this.high >>> 0 < high >>> 0 ? -1 : 1;
    return this.low === low ? 0 : this.low >>> 0 < low >>> 0 ? -1 : 1;
  }

  /** Adds 1 or -1. Returns false if it wrapped around. */
  step(by: 1 | -1): boolean {
    const wrapped = by > 0 ? 0 : -1;
    if ((this.low = (this.low + by) | 0) !== wrapped) return true;
    return (this.high = (this.high + by) | 0) !== wrapped;
  }

  /** Reads decimal text. As in Redis, it may begin with white space, `+` and zeros. */
  parse(bytes: Uint8Array, start: number, end: number): boolean {
    while (start < end && isSpace(bytes[start] as number)) start++;
    if (start < end && bytes[start] === PLUS) start++;
    let high = 0;
    let low = 0;
    for (let at = start; at < end; at++) {
      const digit = (bytes[at] as number) - ZERO;
      const sum = low * 10 + digit;
      low = sum >>> 0;
      high = high * 10 + (sum - low) / WORD;
      if (digit < 0 || digit > 9 || high >= WORD) return false;
    }
    this.setWords(high | 0, low | 0);
    return start < end;
  }

  /** Writes decimal text that ends at `end`, and returns where it starts. */
  print(into: Uint8Array, end: number): number {
    if (this.high >>> 0 >= SAFE_HIGH_END) return printInteger(this.exact, into, end);
    return printInteger(this.value, into, end);
  }

  /**
   * Appends the encoded number. With `isWide`, it always takes nine bytes, so that replacing the value later never
   * needs more memory.
   */
  write(w: ByteWriter, isWide: boolean): void {
    const { high, low } = this;
    const bits = high === 0 ? 32 - Math.clz32(low) : 64 - Math.clz32(high);
    const more = isWide || bits > SHORT_BITS_MAX ? 8 : ((bits - 1) / 7) | 0;
    w.reserve(NUMBER_BYTES_MAX);
    const { buffer, length: at } = w;
    for (let i = 0; i <= more; i++) buffer[at + more - i] = i < 4 ? low >> (8 * i) : high >> (8 * (i - 4));
    buffer[at] = (buffer[at] as number) | (0xff00 >> more);
    w.length += 1 + more;
  }

  /** Reads the encoded number at `at`, and returns the position after it. */
  read(bytes: Uint8Array, at: number): number {
    const first = bytes[at++] as number;
    if (first === WIDE_MARK) {
      this.setWords(readU32(bytes, at) | 0, readU32(bytes, at + 4) | 0);
      return at + 8;
    }
    const more = Math.clz32(~(first << 24));
    let high = 0;
    let low = first & (0x7f >> more);
    for (const end = at + more; at < end; at++) {
      high = (high << 8) | (low >>> 24);
      low = (low << 8) | (bytes[at] as number);
    }
    this.setWords(high, low);
    return at;
  }
}

function isSpace(byte: number): boolean {
  return byte === 32 || (byte >= 9 && byte <= 13);
}

/** An ID consists of milliseconds and a sequence number. A new instance is 0-0. */
export class StreamId {
  readonly ms = new U64();
  readonly sequence = new U64();

  static of(ms: bigint, sequence: bigint): StreamId {
    const id = new StreamId();
    id.ms.exact = ms;
    id.sequence.exact = sequence;
    return id;
  }

  get isZero(): boolean {
    return this.ms.isZero && this.sequence.isZero;
  }

  get isMax(): boolean {
    return this.ms.isMax && this.sequence.isMax;
  }

  /** Sets this ID to the lowest possible ID if `word` is 0, and to the highest if `word` is -1. */
  fill(word: 0 | -1): this {
    this.ms.setWords(word, word);
    this.sequence.setWords(word, word);
    return this;
  }

  copy({ ms, sequence }: StreamId): this {
    this.ms.setWords(ms.high, ms.low);
    this.sequence.setWords(sequence.high, sequence.low);
    return this;
  }

  clone(): StreamId {
    return new StreamId().copy(this);
  }

  compare(other: StreamId): number {
    return this.ms.compare(other.ms) || this.sequence.compare(other.sequence);
  }

  /** Changes this ID to the next or previous ID. Returns false if there is none. */
  step(by: 1 | -1): boolean {
    return this.sequence.step(by) || this.ms.step(by);
  }

  /**
   * Parses `ms-sequence` or just `ms`. In the second case, `missing` selects the lowest (0) or highest (-1) sequence
   * number. Returns false for any other text.
   */
  parse(bytes: Uint8Array, start: number, end: number, missing: 0 | -1): boolean {
    let dash = start;
    while (dash < end && bytes[dash] !== DASH) dash++;
    this.sequence.setWords(missing, missing);
    return this.ms.parse(bytes, start, dash) && (dash === end || this.sequence.parse(bytes, dash + 1, end));
  }

  /** Writes this ID as text at the end of `into`, and returns where the text starts. */
  print(into: Uint8Array): number {
    const dash = this.sequence.print(into, into.length) - 1;
    into[dash] = DASH;
    return this.ms.print(into, dash);
  }

  toString(): string {
    return `${this.ms.exact}-${this.sequence.exact}`;
  }

  write(w: ByteWriter, isWide = false): void {
    this.ms.write(w, isWide);
    this.sequence.write(w, isWide);
  }
}

const number = new U64();

/** `value` must not be negative. It is capped at 2^53 - 1. */
export function writeNumber(w: ByteWriter, value: number, isWide = false): void {
  if (value < 128 && !isWide) return w.u8(value);
  number.value = Math.min(value, Number.MAX_SAFE_INTEGER);
  number.write(w, isWide);
}

/** The position after the ID at `at`. */
export function endOfId(bytes: Uint8Array, at: number): number {
  return endOfNumber(bytes, endOfNumber(bytes, at));
}

function endOfNumber(bytes: Uint8Array, at: number): number {
  const first = bytes[at] as number;
  return at + (first === WIDE_MARK ? NUMBER_BYTES_MAX : 1 + Math.clz32(~(first << 24)));
}

/** Reads the parts of a record in order. */
export class RecordCursor {
  bytes: Uint8Array = EMPTY_BYTES;
  at = 0;
  end = 0;

  reset({ bytes, start, end }: RecordView, skipped = 0): this {
    this.bytes = bytes;
    this.at = start + skipped;
    this.end = end;
    return this;
  }

  number(): number {
    this.at = number.read(this.bytes, this.at);
    return number.value;
  }

  id(into = new StreamId()): StreamId {
    this.at = into.sequence.read(this.bytes, into.ms.read(this.bytes, this.at));
    return into;
  }
}
