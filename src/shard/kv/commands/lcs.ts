/**
 * LCS: returns the longest common subsequence of two values, its length, or the positions of its parts. Ties are broken
 * as in Redis.
 */
import { EMPTY_BYTES } from '../../../foundation/base/index.js';
import {
  integerAt,
  isWord,
  KvError,
  putArray,
  putBytes,
  putError,
  putInt,
  putMap,
  putString,
  reject,
  SYNTAX_ERROR,
} from '../../protocol/index.js';
import { isStringType, STRING_TYPE } from '../../store/index.js';
import { countBits } from './bitmaps.js';
import type { CommandContext } from './command-context.js';
import { key, type CommandDefinition } from './command.js';

/** Maximum product of the two lengths. At this limit the comparison takes about 15 ms. */
export const LCS_PRODUCT_MAX = 2 ** 26;
/**
 * A shorter value counts as this many bytes when the two lengths are multiplied. Even if one value is tiny, each byte
 * of the other takes some time to process.
 */
const COUNTED_BYTES_MIN = 64;
/** Comparing this many pairs of bytes costs as much as processing one byte in other commands. */
const PAIRS_AS_BYTE = 4;
const WORD_BITS = 32;
const ABSENT = -1;

export const LCS_COMMAND: CommandDefinition = {
  id: 28,
  name: 'lcs',
  arity: -3,
  flags: ['readonly'],
  keys: [key(1, 'RO access', 1)],
  group: 'string',
  since: '7.0.0',
  complexity: 'O(N*M) for values of N and M bytes',
  summary: 'Find the longest common subsequence of two values',
  returnsValues: true,
  run: runLcs,
};

function runLcs(c: CommandContext): void {
  const { args, out } = c;
  let a = valueAt(c, 1);
  let b = valueAt(c, 2);
  let wantsLength = false;
  let wantsPlaces = false;
  let withLengths = false;
  let shortestMatch = 0;
  for (let at = 3; at < args.count; at++) {
    if (isWord(args, at, 'idx')) wantsPlaces = true;
    else if (isWord(args, at, 'len')) wantsLength = true;
    else if (isWord(args, at, 'withmatchlen')) withLengths = true;
    else if (isWord(args, at, 'minmatchlen') && at + 1 < args.count) shortestMatch = integerAt(args, ++at);
    else reject(SYNTAX_ERROR);
  }
  if (wantsLength && wantsPlaces) reject('ERR If you want both the length and indexes, please just use IDX.');

  if (a.length === 0 || b.length === 0) a = b = EMPTY_BYTES;
  const product = Math.max(a.length, COUNTED_BYTES_MIN) * Math.max(b.length, COUNTED_BYTES_MIN);
  if (product > LCS_PRODUCT_MAX) return putError(out, KvError.valueTooLong);
  c.chargeBytes(a.length + b.length + product / PAIRS_AS_BYTE);
  const common = new CommonSubsequence(a, b, !wantsLength);
  if (wantsLength) putInt(out, common.length);
  else if (wantsPlaces) putPlaces(c, common, a.length, b.length, shortestMatch, withLengths);
  else putCommonText(c, common, a, b);
}

function putCommonText(
  { out }: CommandContext,
  common: CommonSubsequence,
  a: Uint8Array,
  b: Uint8Array,
): void {
  const text = new Uint8Array(common.length);
  let left = common.length;
  for (let i = a.length, j = b.length; left > 0;) {
    if (common.isMatch(i, j)) {
      text[--left] = a[--i] as number;
      j--;
    } else if (common.dropsFromA(i, j)) i--;
    else j--;
  }
  putBytes(out, text);
}

/** Writes the IDX reply: the positions of each unbroken run of matching bytes, from the last run to the first. */
function putPlaces(
  { out }: CommandContext,
  common: CommonSubsequence,
  aLength: number,
  bLength: number,
  shortestMatch: number,
  withLength: boolean,
): void {
  putMap(out, 2);
  putString(out, 'matches');
  putArray(out, 0);
  const countAt = out.length - 4;
  let count = 0;
  let i = aLength;
  let j = bLength;
  while (i > 0 && j > 0) {
    if (!common.isMatch(i, j)) {
      if (common.dropsFromA(i, j)) i--;
      else j--;
      continue;
    }
    const [aEnd, bEnd] = [i, j];
    while (i > 0 && j > 0 && common.isMatch(i, j)) {
      i--;
      j--;
    }
    if (aEnd - i < shortestMatch) continue;
    count++;
    putArray(out, withLength ? 3 : 2);
    putPlace(out, i, aEnd);
    putPlace(out, j, bEnd);
    if (withLength) putInt(out, aEnd - i);
  }
  out.putU32(countAt, count);
  putString(out, 'len');
  putInt(out, common.length);
}

function putPlace(out: CommandContext['out'], start: number, end: number): void {
  putArray(out, 2);
  putInt(out, start);
  putInt(out, end - 1);
}

/**
 * Computes the longest common subsequence of two byte strings, 32 cells at a time (Crochemore, Hyyrö).
 *
 * L(i, j) is its length for the first i bytes of `a` and the first j bytes of `b`. Row i of this table is stored as one
 * bit per j. The bit is clear where L(i, j) is greater than L(i, j - 1). Each row takes one multi-word addition. Its
 * inputs are the previous row, and a mask of the positions where `b` has the i-th byte of `a`.
 */
class CommonSubsequence {
  readonly length: number;
  /** Number of words per row. */
  private readonly words: number;
  /** The bits of all rows, if `keepsRows` was set. */
  private readonly rows: Int32Array;

  /** The work is proportional to the product of both lengths. `dropsFromA` can only be used with `keepsRows`. */
  constructor(
    private readonly a: Uint8Array,
    private readonly b: Uint8Array,
    keepsRows: boolean,
  ) {
    const words = (this.words = Math.ceil(b.length / WORD_BITS));
    const rows = (this.rows = new Int32Array(words * (keepsRows ? a.length : 1)));
    const places = new PlacesOfBytes(a, b, words);
    const row = new Int32Array(words).fill(-1);
    for (let i = 0; i < a.length; i++) {
      nextRow(row, places.masks, places.startOf(a[i] as number));
      if (keepsRows) rows.set(row, i * words);
    }
    this.length = a.length === 0 || b.length === 0 ? 0 : clearBitsOf(row, b.length);
  }

  /** When the last bytes of `a[0, i)` and `b[0, j)` differ, whether to drop the byte from `a` rather than from `b`. */
  dropsFromA(i: number, j: number): boolean {
    const word = this.rows[(i - 1) * this.words + ((j - 1) >>> 5)] as number;
    return ((word >>> ((j - 1) & 31)) & 1) === 0;
  }

  isMatch(i: number, j: number): boolean {
    return this.a[i - 1] === this.b[j - 1];
  }
}

/** For each byte that occurs in `a`, a row of bits that are set where `b` has it. */
class PlacesOfBytes {
  readonly masks: Int32Array;
  private readonly starts = new Int32Array(256).fill(ABSENT);

  constructor(a: Uint8Array, b: Uint8Array, words: number) {
    let count = 0;
    for (const byte of a) if (this.starts[byte] === ABSENT) this.starts[byte] = count++ * words;
    this.masks = new Int32Array(count * words);
    for (let j = 0; j < b.length; j++) {
      const start = this.startOf(b[j] as number);
      if (start === ABSENT) continue;
      const at = start + (j >>> 5);
      this.masks[at] = (this.masks[at] as number) | (1 << (j & 31));
    }
  }

  startOf(byte: number): number {
    return this.starts[byte] as number;
  }
}

/** row = (row + (row & mask)) | (row & ~mask), from the lowest word to the highest. */
function nextRow(row: Int32Array, masks: Int32Array, maskAt: number): void {
  let carry = 0;
  for (let word = 0; word < row.length; word++) {
    const bits = row[word] as number;
    const mask = masks[maskAt + word] as number;
    const matches = bits & mask;
    const sum = (bits + matches + carry) | 0;
    carry = ((bits & matches) | ((bits | matches) & ~sum)) >>> 31;
    row[word] = sum | (bits & ~mask);
  }
}

/** Number of clear bits among the first `count`. */
function clearBitsOf(row: Int32Array, count: number): number {
  const last = row.length - 1;
  const unused = row.length * WORD_BITS - count;
  // The bits past the end of `b` count as set.
  if (unused > 0) row[last] = (row[last] as number) | (-1 << (WORD_BITS - unused));
  const bytes = new Uint8Array(row.buffer);
  return row.length * WORD_BITS - countBits(bytes, 0, 0, bytes.length * 8 - 1);
}

function valueAt(c: CommandContext, keyAt: number): Uint8Array {
  if (!c.find(keyAt)) return EMPTY_BYTES;
  const { type } = c.state.found;
  if (!isStringType(type)) reject('ERR The specified keys must contain string values');
  // Reading the other string may overwrite a decompressed one.
  return type === STRING_TYPE ? c.foundValue : c.foundValue.slice();
}
