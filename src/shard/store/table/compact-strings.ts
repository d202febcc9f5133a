/**
 * Strings inside records, with a short form for integers (docs/design/data.md#collections). The first byte is
 * the *head*:
 *
 *   0          a negative integer: its magnitude follows, with all bits flipped
 *   1 to 28    an integer below 2^50: 1 + 4 × the number of bytes that follow + its two highest bits
 *   29         an integer in the next eight bytes
 *   30, 31     text, after its u16 or u32 length
 *   32 to 255  text of 0 to 223 bytes
 *
 * An integer is a string that a signed 64-bit number prints as, so `007`, `+7` and `-0` are text. Integers sort bytewise
 * in numeric order, and before all text.
 *
 * A *last* string ends with its record, so text needs no head. Only if it starts with a byte below 32 does it get the
 * head 31, without a length.
 */
import { EMPTY_BYTES, readU32, type ByteWriter } from '../../../foundation/base/index.js';
import type { RecordView } from './pages.js';

const NEGATIVE = 0;
const WIDE_INTEGER = 29;
/** The lowest head of text. */
export const TEXT_HEAD_MIN = 30;
const LONG_TEXT = 31;
const SHORT_TEXT = 32;
const SHORT_TEXT_BYTES_MAX = 255 - SHORT_TEXT;

const WORD = 2 ** 32;
const DIGITS_MAX = 19;
/** This many digits always fit into a double. */
const EXACT_DIGITS = 15;
/** Shorter text is no longer than an integer would be. */
const LAST_INTEGER_BYTES_MIN = 3;
const ZERO = 0x30;
const MINUS = 0x2d;

/** The most bytes that `writeString` needs for a string of this length. */
export function stringBytesMax(length: number): number {
  return length + (length <= SHORT_TEXT_BYTES_MAX ? 1 : 5);
}

export function writeString(w: ByteWriter, bytes: Uint8Array, start: number, end: number): void {
  if (!writeInteger(w, bytes, start, end)) writeText(w, bytes, start, end);
}

/** Like `writeString`, but also writes an integer as text. */
export function writeText(w: ByteWriter, bytes: Uint8Array, start: number, end: number): void {
  const length = end - start;
  if (length <= SHORT_TEXT_BYTES_MAX) w.u8(SHORT_TEXT + length);
  else if (length <= 0xffff) {
    w.u8(TEXT_HEAD_MIN);
    w.u16(length);
  } else {
    w.u8(LONG_TEXT);
    w.u32(length);
  }
  w.bytes(bytes, start, end);
}

/** Takes at most one byte more than the string. */
export function writeLastString(w: ByteWriter, bytes: Uint8Array, start: number, end: number): void {
  if (start === end || (end - start >= LAST_INTEGER_BYTES_MIN && writeInteger(w, bytes, start, end))) return;
  if ((bytes[start] as number) < SHORT_TEXT) w.u8(LONG_TEXT);
  w.bytes(bytes, start, end);
}

/** Returns false, and writes nothing, if the string isn't an integer. */
function writeInteger(w: ByteWriter, bytes: Uint8Array, start: number, end: number): boolean {
  if (start === end) return false;
  const mask = bytes[start] === MINUS ? 0xff : 0;
  let at = mask === 0 ? start : start + 1;
  if (at === end || end - at > DIGITS_MAX || (bytes[at] === ZERO && end - start > 1)) return false;
  let value = 0;
  for (const exactEnd = Math.min(end, at + EXACT_DIGITS); at < exactEnd; at++) {
    const digit = (bytes[at] as number) - ZERO;
    if (digit < 0 || digit > 9) return false;
    value = value * 10 + digit;
  }
  let high = Math.floor(value / WORD);
  let low = value >>> 0;
  for (; at < end; at++) {
    const digit = (bytes[at] as number) - ZERO;
    if (digit < 0 || digit > 9) return false;
    const sum = low * 10 + digit;
    low = sum >>> 0;
    high = high * 10 + (sum - low) / WORD;
  }
  if (high >= WORD / 2 && (mask === 0 || high > WORD / 2 || low > 0)) return false;
  writeMagnitude(w, high | 0, low | 0, mask);
  return true;
}

function writeMagnitude(w: ByteWriter, high: number, low: number, mask: number): void {
  const bits = high === 0 ? 32 - Math.clz32(low) : 64 - Math.clz32(high);
  const count = bits > 50 ? 8 : (bits + 5) >> 3;
  if (mask !== 0) w.u8(NEGATIVE);
  w.u8((count === 8 ? WIDE_INTEGER : 1 + 4 * count + byteOf(high, low, count)) ^ mask);
  for (let i = count - 1; i >= 0; i--) w.u8(byteOf(high, low, i) ^ mask);
}

function byteOf(high: number, low: number, index: number): number {
  return (index < 4 ? low >> (8 * index) : high >> (8 * index - 32)) & 0xff;
}

/** The number of bytes after the head of an integer that isn't negative. */
function byteCountAfter(head: number): number {
  return head === WIDE_INTEGER ? 8 : (head - 1) >> 2;
}

/** The position after the string at `at`. */
export function endOfString(bytes: Uint8Array, at: number): number {
  const head = bytes[at] as number;
  if (head >= SHORT_TEXT) return at + 1 + head - SHORT_TEXT;
  if (head === LONG_TEXT) return at + 5 + readU32(bytes, at + 1);
  if (head === TEXT_HEAD_MIN) return at + 3 + (((bytes[at + 1] as number) << 8) | (bytes[at + 2] as number));
  return head === NEGATIVE
    ? at + 2 + Math.max(0, byteCountAfter((bytes[at + 1] as number) ^ 0xff))
    : at + 1 + byteCountAfter(head);
}

/** Shows the string that was read last. An integer's text is valid only until the next read. */
export class StringReader implements RecordView {
  bytes: Uint8Array = EMPTY_BYTES;
  start = 0;
  end = 0;
  private readonly digits = new Uint8Array(2 + DIGITS_MAX);

  /** Reads the string at `at`, and returns the position after it. */
  read(bytes: Uint8Array, at: number): number {
    const head = bytes[at] as number;
    const end = endOfString(bytes, at);
    if (head < TEXT_HEAD_MIN) this.print(bytes, at, end);
    else this.show(bytes, at + (head >= SHORT_TEXT ? 1 : head === LONG_TEXT ? 5 : 3), end);
    return end;
  }

  /** Reads what `writeLastString` wrote to `bytes[at, end)`. */
  readLast(bytes: Uint8Array, at: number, end: number): void {
    const head = at < end ? (bytes[at] as number) : SHORT_TEXT;
    if (head < TEXT_HEAD_MIN) this.print(bytes, at, end);
    else this.show(bytes, head === LONG_TEXT ? at + 1 : at, end);
  }

  private show(bytes: Uint8Array, start: number, end: number): void {
    this.bytes = bytes;
    this.start = start;
    this.end = end;
  }

  private print(bytes: Uint8Array, at: number, end: number): void {
    const { digits } = this;
    const mask = bytes[at] === NEGATIVE ? 0xff : 0;
    if (mask !== 0) at++;
    let high = 0;
    let low = (((bytes[at++] as number) ^ mask) - 1) & 3;
    for (; at < end; at++) {
      high = (high << 8) | (low >>> 24);
      low = (low << 8) | ((bytes[at] as number) ^ mask);
    }
    let start = digits.length;
    // A long division by a million, whose steps are exact in a double.
    while (high !== 0 || low < 0) {
      const dividend = ((high >>> 0) % 1e6) * WORD + (low >>> 0);
      const quotient = Math.floor(dividend / 1e6);
      high = ((high >>> 0) / 1e6) | 0;
      low = quotient | 0;
      for (let rest = (dividend - quotient * 1e6) | 0, left = 6; left > 0; left--, rest = (rest / 10) | 0)
        digits[--start] = ZERO + (rest % 10);
    }
    do digits[--start] = ZERO + (low % 10);
    while ((low = (low / 10) | 0) > 0);
    if (mask !== 0) digits[--start] = MINUS;
    this.show(digits, start, digits.length);
  }
}
