/** Reading and checking a command's arguments, and the error texts that several commands share. */
import { copyBytes } from '../../../base/index.js';
import { DATABASE_COUNT, KEY_BYTES_MAX } from '../../../kv/index.js';
import { PATTERN_BYTES_MAX } from '../limits.js';
import { parseInteger } from '../protocol/integers.js';
import type { Arguments } from '../protocol/parser.js';
import type { CommandContext } from './command-context.js';

const STAR = 42;
/** A function takes only so many arguments. */
const TEXT_PIECE_BYTES = 4096;

export const SYNTAX_ERROR = 'ERR syntax error';
export const NOT_AN_INTEGER = 'ERR value is not an integer or out of range';

export const NO_SUCH_DATABASE = 'ERR DB index is out of range';

/** Whether there is a database of this number. */
export function isDatabase(number: number): boolean {
  return number >= 0 && number < DATABASE_COUNT;
}

const INT32_MAX = 2 ** 31 - 1;
const INT32_MIN = -(2 ** 31);

/** The number in argument `index`, which may be that of a database. Replies with an error and returns NaN if it is none. */
export function databaseAt(c: CommandContext, index: number, errorText = ''): number {
  const number = parseInteger(c.args.bytes, c.args.start(index), c.args.end(index));
  if (number >= INT32_MIN && number <= INT32_MAX) return number;
  const ownText = Number.isNaN(number)
    ? NOT_AN_INTEGER
    : `ERR value is out of range, value must between ${INT32_MIN} and ${INT32_MAX}`;
  c.replyError(errorText || ownText);
  return NaN;
}

export function wrongArityText(name: string): string {
  return `ERR wrong number of arguments for '${name}' command`;
}

/** Whether a command with `count` arguments, name included, fits an arity as Redis counts it. */
export function fitsArity(arity: number, count: number): boolean {
  return arity >= 0 ? count === arity : count >= -arity;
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

/** ASCII upper case to lower case; other bytes as they are. */
export function lower(c: number): number {
  return c >= 65 && c <= 90 ? c | 32 : c;
}

/** Argument `index` with one character per byte, cut at `bytesMax`. For names and error texts. */
export function textOf(args: Arguments, index: number, bytesMax = 128): string {
  const start = args.start(index);
  const end = Math.min(args.end(index), start + bytesMax);
  // A text that grows by one character at a time is a chain of as many objects, which the collector has to copy.
  let text = '';
  for (let at = start; at < end; at += TEXT_PIECE_BYTES) {
    const piece = args.bytes.subarray(at, Math.min(end, at + TEXT_PIECE_BYTES));
    text += Reflect.apply(String.fromCharCode, null, piece) as string;
  }
  return text;
}

/** Replies with an error and returns false when argument `index` is too long for a key. */
export function checkKey(c: CommandContext, index: number): boolean {
  if (c.args.end(index) - c.args.start(index) <= KEY_BYTES_MAX) return true;
  c.replyError(`ERR key is longer than ${KEY_BYTES_MAX} bytes`);
  return false;
}

/** Replies with an error and returns false when argument `index` is too long for a value. */
export function checkValue(c: CommandContext, index: number): boolean {
  const bytesMax = c.server.valueBytesMax;
  if (c.args.end(index) - c.args.start(index) <= bytesMax) return true;
  c.replyError(`ERR value is longer than ${bytesMax} bytes`);
  return false;
}

/** Replies with an error and returns false when argument `index` is too long to be matched against many keys. */
export function checkPattern(c: CommandContext, index: number): boolean {
  if (c.args.end(index) - c.args.start(index) <= PATTERN_BYTES_MAX) return true;
  c.replyError(`ERR pattern is longer than ${PATTERN_BYTES_MAX} bytes`);
  return false;
}

/** A copy of the pattern in argument `index`; null for `*`, which matches every key. */
export function patternOf(args: Arguments, index: number): Uint8Array | null {
  const start = args.start(index);
  const end = args.end(index);
  return end - start === 1 && args.bytes[start] === STAR ? null : copyBytes(args.bytes, start, end);
}
