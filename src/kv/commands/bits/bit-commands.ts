/**
 * GETBIT, SETBIT, BITCOUNT and BITPOS. Bit 0 is the highest bit of the first byte. An absent key counts as an empty value,
 * and every value is followed by zeros.
 */
import { RangeFlag } from '../../encoding/string-encoding.js';
import { KvError, putError, putInt } from '../../encoding/result.js';
import type { CommandContext } from '../command-context.js';
import { isGrownTooLong, storePart } from '../items/edited-value.js';
import { expectEnd, malformed, readFlag, readKey } from '../operands.js';
import { findOnlyKey, foundValueLength } from '../items/found-value.js';
import { countBits, findBit } from './bit-search.js';

const NOT_FOUND = -1;
const changedByte = new Uint8Array(1);

export function runGetBit(context: CommandContext): void {
  const offset = context.reader.u32();
  const { found } = context.state;
  const at = offset >>> 3;
  if (!findOnlyKey(context) || at >= foundValueLength(context)) return putInt(context.out, 0);
  putInt(context.out, bitAt(found.valueBytes, found.valueStart + at, offset));
}

/** A bit beyond the end makes the value longer. Nothing changes if the value has the bit already. */
export function runSetBit(context: CommandContext): void {
  const { reader, state, out } = context;
  const { found } = state;
  const offset = reader.u32();
  const isSet = readFlag(reader);
  const keyStart = readKey(reader);
  const keyEnd = reader.position;
  expectEnd(reader);
  const at = offset >>> 3;
  if (isGrownTooLong(context, at + 1)) return putError(out, KvError.tooLarge);

  const exists = context.find(keyStart, keyEnd);
  const oldLength = exists ? foundValueLength(context) : 0;
  const old = at < oldLength ? bitAt(found.valueBytes, found.valueStart + at, offset) : 0;
  if (at >= oldLength || isSet !== (old === 1)) {
    const present = at < oldLength ? (found.valueBytes[found.valueStart + at] as number) : 0;
    const mask = 0x80 >>> (offset & 7);
    changedByte[0] = isSet ? present | mask : present & ~mask;
    storePart(context, exists, at, changedByte, 0, 1);
  }
  putInt(out, old);
}

function bitAt(bytes: Uint8Array, at: number, offset: number): number {
  return ((bytes[at] as number) >>> (7 - (offset & 7))) & 1;
}

export function runBitCount(context: CommandContext): void {
  const { reader, state, out } = context;
  const inBits = readRangeFlags(context, RangeFlag.inBits);
  const first = reader.safeI64();
  const last = reader.safeI64();
  if (!findOnlyKey(context) || (first < 0 && last < 0 && first > last)) return putInt(out, 0);
  const { valueBytes, valueStart } = state.found;
  readRange(context, first, last, inBits !== 0);
  context.chargeBytes(rangeBytes());
  putInt(out, range.from > range.to ? 0 : countBits(valueBytes, valueStart, range.from, range.to));
}

/**
 * Clear bits are found behind the value, too, but only if the client gave no end. The result for an empty range is -1, also
 * for an empty value.
 */
export function runBitPos(context: CommandContext): void {
  const { reader, state, out } = context;
  const isSet = readFlag(reader);
  const flags = readRangeFlags(context, RangeFlag.inBits | RangeFlag.hasLast);
  const first = reader.safeI64();
  const last = reader.safeI64();
  if (!findOnlyKey(context)) return putInt(out, isSet ? NOT_FOUND : 0);
  const { valueBytes, valueStart } = state.found;
  const hasLast = (flags & RangeFlag.hasLast) !== 0;
  readRange(context, first, hasLast ? last : -1, (flags & RangeFlag.inBits) !== 0);
  if (range.from > range.to) return putInt(out, NOT_FOUND);
  context.chargeBytes(rangeBytes());
  const position = findBit(valueBytes, valueStart, range.from, range.to, isSet);
  if (position !== NOT_FOUND || isSet || hasLast) return putInt(out, position);
  putInt(out, 8 * foundValueLength(context));
}

function readRangeFlags({ reader }: CommandContext, allowed: number): number {
  const flags = reader.u8();
  if ((flags & ~allowed) !== 0) throw malformed(`range flags ${flags}`);
  return flags;
}

/** The range that `readRange` has read: offsets of bits, both inclusive. Empty if `from` is above `to`. */
const range = { from: 0, to: 0 };

function rangeBytes(): number {
  return Math.max(0, range.to - range.from) / 8;
}

/** Offsets that are no safe integers are rounded, but are far beyond the end of any value. */
function readRange(
  context: CommandContext,
  first: number | bigint,
  last: number | bigint,
  inBits: boolean,
): void {
  const unitBits = inBits ? 1 : 8;
  const count = (foundValueLength(context) * 8) / unitBits;
  const from = toOffset(Number(first), count);
  const to = Math.min(toOffset(Number(last), count), count - 1);
  range.from = from * unitBits;
  range.to = (to + 1) * unitBits - 1;
}

function toOffset(index: number, count: number): number {
  return Math.max(0, index < 0 ? count + index : index);
}
