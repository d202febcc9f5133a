/** A command's arguments, and helpers that parse them as words and numbers. */
import {
  copyBytes,
  decodeLatin1,
  EMPTY_BYTES,
  readU32,
  ShortBytesError,
} from '../../foundation/base/index.js';

/** Argument `index` is `bytes[start(index), end(index))`. Argument 0 is the command's name, which `count` includes. */
export interface Arguments {
  readonly bytes: Uint8Array;
  readonly count: number;
  start(index: number): number;
  end(index: number): number;
}

/** The maximum number of arguments in a command. */
export const ARGUMENTS_MAX = 1024 * 1024;
const KEPT_ARGUMENTS_MAX = 64;
const LENGTH_BYTES = 4;

/** The arguments of an encoded call (command-encoding.ts). The name is not encoded, so argument 0 is empty. */
export class EncodedArguments implements Arguments {
  bytes: Uint8Array = EMPTY_BYTES;
  count = 1;
  private ends = new Int32Array(8);

  /**
   * Reads the arguments in `bytes[from, to)`, each of which is prefixed with its u32 length.
   * @throws ShortBytesError
   */
  read(bytes: Uint8Array, from: number, to: number): this {
    if (this.ends.length > KEPT_ARGUMENTS_MAX) this.ends = new Int32Array(KEPT_ARGUMENTS_MAX);
    let count = 1;
    this.ends[0] = from;
    this.count = 1;
    for (let at = from; at < to; count++) {
      at += LENGTH_BYTES + (at + LENGTH_BYTES <= to ? readU32(bytes, at) : 0);
      if (at > to || count === ARGUMENTS_MAX) throw new ShortBytesError('command: arguments');
      if (count === this.ends.length) this.grow();
      this.ends[count] = at;
    }
    this.bytes = bytes;
    this.count = count;
    return this;
  }

  // An argument past the end is treated as empty. Otherwise this would return a position left over from an earlier
  // command, which would differ between replicas.

  start(index: number): number {
    return index > 0 && index < this.count
      ? (this.ends[index - 1] as number) + LENGTH_BYTES
      : this.end(index);
  }

  end(index: number): number {
    return this.ends[index < this.count ? index : this.count - 1] as number;
  }

  private grow(): void {
    const ends = new Int32Array(4 * this.ends.length);
    ends.set(this.ends);
    this.ends = ends;
  }
}

/** The arguments starting at `first`, viewed as a separate command. */
export function argumentsFrom(args: Arguments, first: number): Arguments {
  return {
    bytes: args.bytes,
    count: args.count - first,
    start: (index) => args.start(index + first),
    end: (index) => args.end(index + first),
  };
}

/**
 * Rejects a command because of its arguments. The error must depend only on the arguments, and must be thrown before
 * the command changes anything. It doesn't extend `Error`, since capturing a stack trace would cost more than running
 * the command.
 */
export class ArgumentError {
  /** `text` is Redis' reply and starts with the error code. Each character is one byte. */
  constructor(readonly text: string) {}
}

/**
 * Rejects a command because of a limit that Redis doesn't have. A program that was written for Redis doesn't expect this
 * error, so it also fails the transaction or script that the command is part of, if that request writes.
 */
export class LimitError extends ArgumentError {}

export const SYNTAX_ERROR = 'ERR syntax error';
export const NOT_AN_INTEGER = 'ERR value is not an integer or out of range';

export function wrongArityText(name: string): string {
  return `ERR wrong number of arguments for '${name}' command`;
}

/** Throws a `LimitError`. */
export function rejectOverLimit(text: string): never {
  throw new LimitError(text);
}

/** Throws an `ArgumentError`. */
export function reject(text: string): never {
  throw new ArgumentError(text);
}

// Words.

const STAR = 42;
/** The longest glob pattern. Matching a 64 KiB key against a longer pattern would block the event loop for too long. */
export const PATTERN_BYTES_MAX = 1024;

export function lengthOf(args: Arguments, index: number): number {
  return args.end(index) - args.start(index);
}

/** Whether argument `index` is `word` (given in lower case), in any case. */
export function isWord(args: Arguments, index: number, word: string): boolean {
  const start = args.start(index);
  if (args.end(index) - start !== word.length) return false;
  for (let i = 0; i < word.length; i++) {
    if (lower(args.bytes[start + i] as number) !== word.charCodeAt(i)) return false;
  }
  return true;
}

/** Returns the word in `words` (lowercase) that matches argument `index`, ignoring case, or undefined. */
export function wordAt<Word extends string>(
  args: Arguments,
  index: number,
  words: readonly Word[],
): Word | undefined {
  for (const word of words) if (isWord(args, index, word)) return word;
  return undefined;
}

/** Whether any argument from `first` on is one of the lower-case `words`. */
export function hasWord(args: Arguments, first: number, words: readonly string[]): boolean {
  for (let at = first; at < args.count; at++) if (wordAt(args, at, words) !== undefined) return true;
  return false;
}

/** Converts an ASCII letter to lower case, and leaves other bytes as they are. */
export function lower(byte: number): number {
  return byte >= 65 && byte <= 90 ? byte | 32 : byte;
}

/**
 * Argument `index` as a string with one character per byte, truncated to `bytesMax`.
 */
export function textOf(args: Arguments, index: number, bytesMax = 128): string {
  const start = args.start(index);
  return decodeLatin1(args.bytes, start, Math.min(args.end(index), start + bytesMax));
}

/** Argument `index` for an error message. As in Redis, it ends at its first zero byte. */
export function quoted(args: Arguments, index: number): string {
  return textOf(args, index).split('\0', 1)[0] as string;
}

/**
 * A copy of the glob pattern in argument `index`; null for `*`, which matches everything.
 * @throws ArgumentError
 */
export function patternAt(args: Arguments, index: number): Uint8Array | null {
  const start = args.start(index);
  const end = args.end(index);
  if (end - start > PATTERN_BYTES_MAX)
    throw new LimitError(`ERR pattern is longer than ${PATTERN_BYTES_MAX} bytes`);
  return end - start === 1 && args.bytes[start] === STAR ? null : copyBytes(args.bytes, start, end);
}

// Integers are parsed as strictly as in Redis: no spaces, no `+`, no leading zeros, no `-0`. Integers of up to 15
// digits are returned as numbers instead of bigints, so that typical counters allocate nothing.

const ZERO = 0x30;
const MINUS = 0x2d;
/** Any integer with this many digits fits exactly in a number, because 10 ** 15 is below 2 ** 53. */
const NUMBER_DIGITS_MAX = 15;
/** The length of the longest 64-bit integer, -9223372036854775808. */
export const INT64_TEXT_BYTES_MAX = 20;
export const INT64_MIN = -(2n ** 63n);
export const INT64_MAX = 2n ** 63n - 1n;

/**
 * The exact 64-bit integer in argument `index`.
 * @throws ArgumentError
 */
export function int64At(args: Arguments, index: number, errorText = NOT_AN_INTEGER): number | bigint {
  return parseInt64(args.bytes, args.start(index), args.end(index)) ?? reject(errorText);
}

/** Like `int64At`, but values beyond 2^53 are rounded, so they are only suitable for comparisons. */
export function integerAt(args: Arguments, index: number, errorText = NOT_AN_INTEGER): number {
  return Number(int64At(args, index, errorText));
}

/** Like `parseInt64`, but rounds values beyond 2^53, and returns NaN if the bytes aren't a 64-bit integer. */
export function parseInteger(bytes: Uint8Array, start: number, end: number): number {
  return Number(parseInt64(bytes, start, end) ?? NaN);
}

/**
 * Parses `bytes[start, end)` as a 64-bit integer. Returns a number for up to 15 digits, a bigint for more, and null if
 * the bytes aren't such an integer.
 */
export function parseInt64(bytes: Uint8Array, start: number, end: number): number | bigint | null {
  const negative = bytes[start] === MINUS && end > start;
  const digitsAt = negative ? start + 1 : start;
  const digits = end - digitsAt;
  if (digits === 0 || end - start > INT64_TEXT_BYTES_MAX) return null;
  if (bytes[digitsAt] === ZERO && (digits > 1 || negative)) return null;
  // Parse two parts that each fit exactly in a number.
  const split = Math.max(digitsAt, end - NUMBER_DIGITS_MAX);
  const high = parseDigits(bytes, digitsAt, split);
  const low = parseDigits(bytes, split, end);
  if (high < 0 || low < 0) return null;
  if (high === 0) return negative ? -low : low;
  const magnitude = BigInt(high) * 10n ** BigInt(NUMBER_DIGITS_MAX) + BigInt(low);
  const value = negative ? -magnitude : magnitude;
  return value >= INT64_MIN && value <= INT64_MAX ? value : null;
}

/** Parses decimal digits. Returns -1 if a byte isn't a digit, and 0 for an empty range. */
export function parseDigits(bytes: Uint8Array, start: number, end: number): number {
  let value = 0;
  for (let i = start; i < end; i++) {
    const digit = (bytes[i] as number) - ZERO;
    if (digit < 0 || digit > 9) return -1;
    value = value * 10 + digit;
  }
  return value;
}

/** Writes a safe integer, or any 64-bit bigint, before `end` in `into`. Returns where the text starts. */
export function printInteger(value: number | bigint, into: Uint8Array, end = into.length): number {
  let at = end;
  if (typeof value === 'bigint' || Math.abs(value) > Number.MAX_SAFE_INTEGER) {
    const text = value.toString();
    for (let i = text.length - 1; i >= 0; i--) into[--at] = text.charCodeAt(i);
    return at;
  }
  // Two parts of 32 bits are much faster to divide than one double.
  const high = (Math.abs(value) / 1e9) | 0;
  at = printDigits((Math.abs(value) - high * 1e9) | 0, high === 0 ? 1 : 9, into, at);
  at = printDigits(high, 0, into, at);
  if (value < 0) into[--at] = MINUS;
  return at;
}

function printDigits(value: number, digitsMin: number, into: Uint8Array, end: number): number {
  let at = end;
  for (let rest = value; rest > 0 || end - at < digitsMin; rest = (rest / 10) | 0)
    into[--at] = ZERO + (rest % 10);
  return at;
}
