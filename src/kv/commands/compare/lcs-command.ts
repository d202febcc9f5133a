/**
 * LCS: the longest common subsequence of two values, its length, or where its parts are. If there are several of the same
 * length, the choice is the same as in Redis.
 */
import { LcsFlag } from '../../encoding/string-encoding.js';
import { KvError, putArray, putBytes, putError, putInt } from '../../encoding/result.js';
import type { CommandContext } from '../command-context.js';
import { expectEnd, malformed, readKey } from '../operands.js';
import { CommonSubsequence } from './common-subsequence.js';

/** The product of both lengths; with this one the comparison takes about 15 ms. */
export const LCS_PRODUCT_MAX = 2 ** 26;
/** A shorter value counts as this long: each byte of the other one has a cost of its own. */
const COUNTED_BYTES_MIN = 64;
/** So many pairs of bytes take as long as going through one byte elsewhere. */
const PAIRS_AS_BYTE = 4;
const LCS_FLAGS = LcsFlag.length | LcsFlag.places | LcsFlag.placesWithLengths;
const EMPTY = new Uint8Array(0);

export function runLcs(context: CommandContext): void {
  const { reader, out } = context;
  const flags = reader.u8();
  const shortestMatch = reader.u32();
  const firstStart = readKey(reader);
  const firstEnd = reader.position;
  const secondStart = readKey(reader);
  const secondEnd = reader.position;
  expectEnd(reader);
  if ((flags & ~LCS_FLAGS) !== 0) throw malformed(`lcs flags ${flags}`);

  let a = valueOf(context, firstStart, firstEnd);
  let b = valueOf(context, secondStart, secondEnd);
  if (a.length === 0 || b.length === 0) a = b = EMPTY;
  const product = Math.max(a.length, COUNTED_BYTES_MIN) * Math.max(b.length, COUNTED_BYTES_MIN);
  if (product > LCS_PRODUCT_MAX) return putError(out, KvError.valueTooLong);
  context.chargeBytes(a.length + b.length + product / PAIRS_AS_BYTE);
  const isLength = flags === LcsFlag.length;
  const common = new CommonSubsequence(a, b, !isLength);
  if (isLength) putInt(out, common.length);
  else if (flags === 0) putText(context, common, a, b);
  else putPlaces(context, common, a.length, b.length, shortestMatch, flags);
}

function valueOf(context: CommandContext, keyStart: number, keyEnd: number): Uint8Array {
  if (!context.find(keyStart, keyEnd)) return EMPTY;
  const { valueBytes, valueStart, valueEnd } = context.state.found;
  return valueBytes.subarray(valueStart, valueEnd);
}

function putText({ out }: CommandContext, common: CommonSubsequence, a: Uint8Array, b: Uint8Array): void {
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

/** Writes the parts that are consecutive in both values, from the last to the first. */
function putPlaces(
  { out }: CommandContext,
  common: CommonSubsequence,
  aLength: number,
  bLength: number,
  shortestMatch: number,
  flags: number,
): void {
  const withLength = (flags & LcsFlag.placesWithLengths) !== 0;
  putArray(out, 2);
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
  putInt(out, common.length);
}

function putPlace(out: CommandContext['out'], start: number, end: number): void {
  putArray(out, 2);
  putInt(out, start);
  putInt(out, end - 1);
}
