/**
 * Bitmap commands, except BITFIELD (see bitfield.ts). Bit 0 is the highest bit of the first byte. A missing key counts
 * as an empty value, and every value is treated as zero-padded.
 */
import { EMPTY_BYTES } from '../../../foundation/base/index.js';
import {
  GROWN_VALUE_BYTES_MAX,
  int64At,
  integerAt,
  isWord,
  parseInteger,
  putError,
  putInt,
  reject,
  rejectOverLimit,
  SYNTAX_ERROR,
  wordAt,
  type Arguments,
} from '../../protocol/index.js';
import type { Pausable, RemainingWork } from '../../compute/index.js';
import { NO_EXPIRY, type CommandContext } from './command-context.js';
import { key, keysFrom, storesAll, type CommandDefinition, type Growth } from './command.js';
import { toOffset } from './strings.js';
import { forEachPiece, LONG_VALUE_BYTES } from '../long-values.js';
import { EventName } from '../feed/feed-events.js';

const NOT_FOUND = -1;
/** The number of valid bit offsets, since Redis limits values to 512 MB. */
const BIT_OFFSETS = 2 ** 32;
export const BAD_BIT_OFFSET = 'ERR bit offset is not an integer or out of range';

/** @throws ArgumentError unless the bit `offset` is within a value of `bytesMax` bytes. */
export function checkBitOffset(offset: number, bytesMax = BIT_OFFSETS / 8): number {
  if (!(offset >= 0 && offset < BIT_OFFSETS)) reject(BAD_BIT_OFFSET);
  return offset < 8 * bytesMax ? offset : rejectOverLimit(BAD_BIT_OFFSET);
}

// GETBIT and SETBIT.

function offsetOf(args: Arguments, bytesMax?: number): number {
  return checkBitOffset(parseInteger(args.bytes, args.start(2), args.end(2)), bytesMax);
}

/**
 * Returns the byte that contains bit `offset` of the value that was looked up last, or -1 if the bit is past the end.
 */
function byteWithBit(c: CommandContext, exists: boolean, offset: number): number {
  const at = offset >>> 3;
  return exists && at < c.foundLength ? (c.foundRange(at, at + 1)[0] as number) : -1;
}

function runGetbit(c: CommandContext): void {
  const offset = offsetOf(c.args);
  putInt(c.out, (Math.max(0, byteWithBit(c, c.findString(1), offset)) >>> (7 - (offset & 7))) & 1);
}

const changedByte = new Uint8Array(1);
const BAD_BIT = 'ERR bit is not an integer or out of range';

/** Setting a bit past the end extends the value. Nothing changes if the bit already has that value. */
function runSetbit(c: CommandContext): RemainingWork {
  const offset = offsetOf(c.args, c.grownBytesMax);
  const bit = integerAt(c.args, 3, BAD_BIT);
  if (bit !== 0 && bit !== 1) reject(BAD_BIT);
  const exists = c.findString(1);
  const present = byteWithBit(c, exists, offset);
  const old = Math.max(0, present);
  const mask = 0x80 >>> (offset & 7);
  changedByte[0] = bit === 1 ? old | mask : old & ~mask;
  putInt(c.out, (old & mask) === 0 ? 0 : 1);
  if (changedByte[0] !== present)
    return c.storePart(exists, offset >>> 3, changedByte, 0, 1, EventName.setbit);
}

// BITCOUNT and BITPOS.

/** Whether argument `at` is BIT. The default is BYTE. */
function isInBits(args: Arguments, at: number): boolean {
  if (at >= args.count || isWord(args, at, 'byte')) return false;
  return isWord(args, at, 'bit') || reject(SYNTAX_ERROR);
}

/** The range last computed by `chargeRange`, as inclusive bit offsets. Empty if `from` is greater than `to`. */
const range = { from: 0, to: 0 };

/**
 * Clamps a range to the value that was found, and charges the request's work budget for reading the range. Returns
 * false if the range is empty.
 */
function chargeRange(
  c: CommandContext,
  first: number | bigint,
  last: number | bigint,
  inBits: boolean,
): boolean {
  const unitBits = inBits ? 1 : 8;
  const count = (c.foundLength * 8) / unitBits;
  range.from = toOffset(first, count) * unitBits;
  range.to = (Math.min(toOffset(last, count), count - 1) + 1) * unitBits - 1;
  c.chargeBytes(Math.max(0, range.to - range.from) / 8);
  return range.from <= range.to;
}

function runBitcount(c: CommandContext): RemainingWork {
  const { args, out } = c;
  if (args.count === 3 || args.count > 5) reject(SYNTAX_ERROR);
  const first = args.count > 3 ? int64At(args, 2) : 0;
  const last = args.count > 3 ? int64At(args, 3) : -1;
  const inBits = isInBits(args, 4);
  const isBackwards = first < 0 && last < 0 && first > last;
  if (!c.findString(1) || isBackwards || !chargeRange(c, first, last, inBits)) return putInt(out, 0);
  const bytes = bytesOfRange(c);
  if (range.to - range.from > 8 * LONG_VALUE_BYTES) return countInPieces(c, bytes, range.from, range.to);
  putInt(out, countBits(bytes, -(range.from >>> 3), range.from, range.to));
}

/** The bytes that `range` touches. The value would begin `range.from >>> 3` bytes before them. */
function bytesOfRange(c: CommandContext): Uint8Array {
  return c.foundRange(range.from >>> 3, (range.to >>> 3) + 1);
}

function* countInPieces(c: CommandContext, bytes: Uint8Array, from: number, to: number): Pausable<void> {
  let count = 0;
  yield* forEachPiece(c.work, from >>> 3, (to >>> 3) + 1, (start, end) => {
    count += countBits(bytes, -(from >>> 3), Math.max(from, 8 * start), Math.min(to, 8 * end - 1));
  });
  putInt(c.out, count);
}

/**
 * If the client gave no end for the range, a search for a clear bit also finds the zero padding after the value. The
 * result is -1 if the range or the value is empty.
 */
function runBitpos(c: CommandContext): RemainingWork {
  const { args, out } = c;
  const bit = integerAt(args, 2);
  if (bit !== 0 && bit !== 1) reject('ERR The bit argument must be 1 or 0.');
  if (args.count > 6) reject(SYNTAX_ERROR);
  const first = args.count > 3 ? int64At(args, 3) : 0;
  const inBits = isInBits(args, 5);
  const hasLast = args.count > 4;
  const last = hasLast ? int64At(args, 4) : -1;
  if (!c.findString(1)) return putInt(out, bit === 1 ? NOT_FOUND : 0);
  if (!chargeRange(c, first, last, inBits)) return putInt(out, NOT_FOUND);
  const bytes = bytesOfRange(c);
  const otherwise = bit === 1 || hasLast ? NOT_FOUND : 8 * c.foundLength;
  if (range.to - range.from > 8 * LONG_VALUE_BYTES)
    return findInPieces(c, bytes, range.from, range.to, bit === 1, otherwise);
  const position = findBit(bytes, -(range.from >>> 3), range.from, range.to, bit === 1);
  putInt(out, position === NOT_FOUND ? otherwise : position);
}

function* findInPieces(
  c: CommandContext,
  bytes: Uint8Array,
  from: number,
  to: number,
  isSet: boolean,
  otherwise: number,
): Pausable<void> {
  let position = NOT_FOUND;
  const isMissing = yield* forEachPiece(c.work, from >>> 3, (to >>> 3) + 1, (start, end) => {
    position = findBit(bytes, -(from >>> 3), Math.max(from, 8 * start), Math.min(to, 8 * end - 1), isSet);
    return position === NOT_FOUND;
  });
  putInt(c.out, isMissing ? otherwise : position);
}

/** Number of set bits from `from` to `to`, both inclusive, in the value that begins at `bytes[start]`. */
export function countBits(bytes: Uint8Array, start: number, from: number, to: number): number {
  const firstByte = start + Math.floor(from / 8);
  const lastByte = start + Math.floor(to / 8);
  // The loops count whole bytes, so subtract the bits of the first and last byte that are outside the range.
  let count = -bitsOf((bytes[firstByte] as number) & ~(0xff >>> (from & 7)));
  count -= bitsOf((bytes[lastByte] as number) & (0x7f >>> (to & 7)));
  const view = new DataView(bytes.buffer, bytes.byteOffset + firstByte, lastByte + 1 - firstByte);
  const blocksEnd = view.byteLength & -BLOCK_BYTES;
  for (let at = firstByte + blocksEnd; at <= lastByte; at++) count += bitsOf(bytes[at] as number);
  return count + bitsOfBlocks(view, blocksEnd);
}

const BLOCK_BYTES = 16;

/**
 * Adds the words up in each bit position, with carry-save adders (Harley and Seal). Only the carry of every fourth word
 * then has to be counted.
 */
function bitsOfBlocks(view: DataView, end: number): number {
  let ones = 0;
  let twos = 0;
  let fourCount = 0;
  for (let at = 0; at < end; at += BLOCK_BYTES) {
    const a = view.getInt32(at, true);
    const b = view.getInt32(at + 4, true);
    const c = view.getInt32(at + 8, true);
    const d = view.getInt32(at + 12, true);
    const firstCarry = carryOf(ones, a, b);
    ones ^= a ^ b;
    const secondCarry = carryOf(ones, c, d);
    ones ^= c ^ d;
    fourCount += bitsOf(carryOf(twos, firstCarry, secondCarry));
    twos ^= firstCarry ^ secondCarry;
  }
  return 4 * fourCount + 2 * bitsOf(twos) + bitsOf(ones);
}

/** The bits that are set in at least two of the words. */
function carryOf(a: number, b: number, c: number): number {
  return (a & b) | ((a ^ b) & c);
}

/** Number of set bits in a word of 32 bits. */
function bitsOf(word: number): number {
  const pairs = (word - ((word >>> 1) & 0x55555555)) | 0;
  const fours = (pairs & 0x33333333) + ((pairs >>> 2) & 0x33333333);
  return Math.imul((fours + (fours >>> 4)) & 0x0f0f0f0f, 0x01010101) >>> 24;
}

/** Returns the position of the first set (or clear) bit between `from` and `to` inclusive, or -1. */
function findBit(bytes: Uint8Array, start: number, from: number, to: number, isSet: boolean): number {
  const flip = isSet ? 0 : 0xff;
  const lastByte = Math.floor(to / 8);
  let at = Math.floor(from / 8);
  let byte = ((bytes[start + at] as number) ^ flip) & (0xff >>> (from & 7));
  while (byte === 0 && at < lastByte) byte = (bytes[start + ++at] as number) ^ flip;
  const position = at * 8 + Math.clz32(byte) - 24;
  return byte === 0 || position > to ? NOT_FOUND : position;
}

// BITOP.

const OPERATIONS = ['and', 'or', 'xor', 'not', 'one', 'diff', 'diff1', 'andor'] as const;
const TARGET_AT = 2;
/** A value is combined in pieces of this size, and the command can pause between them. */
const PIECE_BYTES = 512 * 1024;

function* runBitop(c: CommandContext): Pausable<void> {
  const { args, out } = c;
  const operation = wordAt(args, 1, OPERATIONS) ?? reject(SYNTAX_ERROR);
  if (operation === 'not' && args.count !== 4)
    reject('ERR BITOP NOT must be called with a single source key.');
  // These compare the first source with the union of the others, so they take it last.
  const takesFirstLast = operation === 'diff' || operation === 'diff1' || operation === 'andor';
  const sourceCount = args.count - TARGET_AT - 1;
  if (takesFirstLast && sourceCount < 2)
    reject(`ERR BITOP ${operation.toUpperCase()} must be called with at least two source keys.`);
  let length = 0;
  let shortest = Infinity;
  for (let keyAt = TARGET_AT + 1; keyAt < args.count; keyAt++) {
    const sourceLength = c.findString(keyAt) ? c.foundLength : 0;
    length = Math.max(length, sourceLength);
    if (!takesFirstLast || keyAt === TARGET_AT + 1) shortest = Math.min(shortest, sourceLength);
    if (c.shouldPause()) yield;
  }
  if (!c.hasMemoryFor(length) && !c.hasMemoryToReplace(c.find(TARGET_AT), length))
    return putError(out, c.lackOfMemory().error);

  const value = c.scratch(length);
  const seen = operation === 'one' ? new Uint8Array(length) : EMPTY_BYTES;
  c.state.work.spendHeap(length + seen.length);
  for (let i = 0; i < sourceCount; i++) {
    const keyAt = takesFirstLast ? args.count - 1 - i : TARGET_AT + 1 + i;
    // It is safe to keep `source` across a pause. Only a value larger than `PIECE_BYTES` is read again after a pause,
    // and such a value has its own buffer, which stays valid.
    const source = c.findString(keyAt) ? c.foundValue : EMPTY_BYTES;
    const step = (takesFirstLast ? i < sourceCount - 1 : i === 0 && operation === 'and') ? 'or' : operation;
    let at = 0;
    do {
      const end = Math.min(source.length, at + PIECE_BYTES);
      c.chargeBytes(2 * (end - at));
      if (step === 'one') keepUnique(value, seen, source, at, end);
      else combine(value, source, at, end, step);
      if (c.state.work.shouldPause) yield;
    } while ((at += PIECE_BYTES) < source.length);
  }
  if (operation === 'and' || operation === 'andor' || operation === 'diff') value.fill(0, shortest, length);
  const exists = c.find(TARGET_AT);
  if (length > 0) c.store(exists, NO_EXPIRY, value, 0, length);
  else if (exists) c.deleteFound();
  putInt(out, length);
}

function combine(value: Uint8Array, source: Uint8Array, start: number, end: number, operation: string): void {
  if (operation === 'and' || operation === 'andor') {
    for (let i = start; i < end; i++) value[i] = (value[i] as number) & (source[i] as number);
  } else if (operation === 'or') {
    for (let i = start; i < end; i++) value[i] = (value[i] as number) | (source[i] as number);
  } else if (operation === 'xor') {
    for (let i = start; i < end; i++) value[i] = (value[i] as number) ^ (source[i] as number);
  } else if (operation === 'diff') {
    for (let i = start; i < end; i++) value[i] = ~(value[i] as number) & (source[i] as number);
  } else if (operation === 'diff1') {
    for (let i = start; i < end; i++) value[i] = (value[i] as number) & ~(source[i] as number);
  } else {
    for (let i = start; i < end; i++) value[i] = ~(source[i] as number);
  }
}

/** `value` has the bits that exactly one source has set so far, and `seen` those that any has set. */
function keepUnique(
  value: Uint8Array,
  seen: Uint8Array,
  source: Uint8Array,
  start: number,
  end: number,
): void {
  for (let i = start; i < end; i++) {
    const byte = source[i] as number;
    value[i] = ((value[i] as number) & ~byte) | (byte & ~(seen[i] as number));
    seen[i] = (seen[i] as number) | byte;
  }
}

/** The result is as long as the longest source. */
function growthOfBitop(growth: Growth, args: Arguments): void {
  let longest = 0;
  for (let keyAt = TARGET_AT + 1; keyAt < args.count; keyAt++)
    longest = Math.max(longest, growth.valueLengthOf(keyAt));
  growth.extend(TARGET_AT, longest);
}

const BITMAP = { group: 'bitmap', since: '2.6.0', complexity: 'O(N) for a value of N bytes' } as const;
const READ = { ...BITMAP, flags: ['readonly'], keys: [key(1, 'RO access')] } as const;

export const BITMAP_COMMANDS: readonly CommandDefinition[] = [
  {
    ...READ,
    id: 200,
    name: 'getbit',
    arity: 3,
    flags: ['readonly', 'fast'],
    since: '2.2.0',
    complexity: 'O(1)',
    summary: 'Get one bit of a value',
    run: runGetbit,
  },
  {
    ...BITMAP,
    id: 201,
    name: 'setbit',
    editsString: true,
    arity: 4,
    flags: ['write', 'denyoom'],
    keys: [key(1, 'RW access update')],
    since: '2.2.0',
    leastGrowth: storesAll,
    summary: 'Set or clear one bit of a value',
    growth: (growth, args) =>
      growth.extend(1, (offsetOf(args, GROWN_VALUE_BYTES_MAX) >>> 3) + 1, BAD_BIT_OFFSET),
    run: runSetbit,
  },
  {
    ...READ,
    id: 202,
    name: 'bitcount',
    arity: -2,
    summary: 'Count the set bits in a value, or in a part of it',
    run: runBitcount,
  },
  {
    ...READ,
    id: 203,
    name: 'bitpos',
    arity: -3,
    since: '2.8.7',
    summary: 'Find the first set or clear bit in a value',
    run: runBitpos,
  },
  {
    ...BITMAP,
    id: 204,
    name: 'bitop',
    arity: -4,
    flags: ['write', 'denyoom'],
    keys: [key(TARGET_AT, 'OW update'), keysFrom(TARGET_AT + 1, 'RO access')],
    summary: 'Combine values bit by bit, and store the result',
    growth: growthOfBitop,
    run: runBitop,
  },
];
