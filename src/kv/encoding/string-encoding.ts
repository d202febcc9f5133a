/**
 * Encoders of the commands on bits, and of those that copy or compare values. `command-encoding.ts` describes the header
 * and the notation.
 *
 *   getBit:    u32 offset | key                      setBit:  u32 offset | u8 bit | key
 *   bitCount:  u8 rangeFlags | i64 first | i64 last | key
 *   bitPos:    u8 bit | u8 rangeFlags | i64 first | i64 last | key
 *   bitField, bitFieldRead: key | u32 count | (u8 action | u8 overflow | u8 type | u32 offset | i64 amount)…
 *   bitOp:     u8 operation | u32 count | key of the target | key…
 *   copy:      u8 copyFlags | u8 database of the target | key of the source | key of the target
 *   lcs:       u8 lcsFlags | u32 shortest match | key | key
 *   msetnx:    as mset
 *   itemProperty: u8 property | key                  digest: key
 *   setIf:     u8 condition | u8 setFlags | u8 expiryKind | u64 expiryMs | key | value | value or digest to compare with
 *   delIf:     u8 condition | key | value or digest to compare with
 *
 * A digest has u32 length (8) + 8 bytes. Offsets of bits are below 2^32. `type` is the number of bits, plus 128 for a signed number.
 */
import type { ByteWriter } from '../../base/index.js';
import { beginCommand, Op, putKey } from './command-encoding.js';

/** `inBits`: the range counts bits, not bytes. `hasLast`: the client gave the end of the range. */
export const RangeFlag = { inBits: 1, hasLast: 2 } as const;

export const BitFieldAction = { get: 0, set: 1, incrby: 2 } as const;
/** What happens to a number that doesn't fit: the highest bits are lost, it stays at the limit, or nothing is written. */
export const BitOverflow = { wrap: 0, saturate: 1, fail: 2 } as const;
/** Added to the number of bits of a field with a sign. */
export const SIGNED_FIELD = 128;
/** Bytes of one action of a `bitField`. */
export const BIT_FIELD_ACTION_BYTES = 15;

export const BitOperation = { and: 0, or: 1, xor: 2, not: 3 } as const;

/**
 * `replace`: an existing target is overwritten. `move`: the source is removed. `sourceRequired`: an absent source is an
 * error.
 */
export const CopyFlag = { replace: 1, move: 2, sourceRequired: 4 } as const;

/** Without a flag the result is the common text; else its length, or the places of its parts, with or without lengths. */
export const LcsFlag = { length: 1, places: 2, placesWithLengths: 4 } as const;

/**
 * `encoding`: the name that Redis has for the way in which it would keep the value. `charge`: what the item counts in the
 * shard's budget, in bytes. `frequency`: how often it was used lately, as far as the eviction policy counts that. `references`: how
 * many keys share the value. `idleTime`: an error, since nobody measures it. `version`: the key's version.
 */
export const ItemProperty = {
  encoding: 0,
  charge: 1,
  frequency: 2,
  references: 3,
  idleTime: 4,
  version: 5,
} as const;

/** What must hold for the present value, or for its digest (xxh3.ts). */
export const ValueCondition = { equal: 0, unequal: 1, digestEqual: 2, digestUnequal: 3 } as const;

/** Encodes a `getBit`. Here and below the key is `key[start, end)`. */
export function encodeGetBit(
  w: ByteWriter,
  offset: number,
  key: Uint8Array,
  start = 0,
  end = key.length,
): void {
  beginCommand(w, Op.getBit);
  w.u32(offset);
  putKey(w, key, start, end);
}

export function encodeSetBit(
  w: ByteWriter,
  offset: number,
  bit: number,
  key: Uint8Array,
  start = 0,
  end = key.length,
): void {
  beginCommand(w, Op.setBit);
  w.u32(offset);
  w.u8(bit);
  putKey(w, key, start, end);
}

/** `first` and `last` are inclusive; negative ones count from the end. */
export function encodeBitCount(
  w: ByteWriter,
  rangeFlags: number,
  first: bigint,
  last: bigint,
  key: Uint8Array,
  start = 0,
  end = key.length,
): void {
  beginCommand(w, Op.bitCount);
  w.u8(rangeFlags);
  w.i64(first);
  w.i64(last);
  putKey(w, key, start, end);
}

export function encodeBitPos(
  w: ByteWriter,
  bit: number,
  rangeFlags: number,
  first: bigint,
  last: bigint,
  key: Uint8Array,
  start = 0,
  end = key.length,
): void {
  beginCommand(w, Op.bitPos);
  w.u8(bit);
  w.u8(rangeFlags);
  w.i64(first);
  w.i64(last);
  putKey(w, key, start, end);
}

/** Begins a `bitField`, or a `bitFieldRead`, which has only `get`; `count` calls of `putBitFieldAction` follow. */
export function beginBitField(
  w: ByteWriter,
  op: typeof Op.bitField | typeof Op.bitFieldRead,
  count: number,
  key: Uint8Array,
  start = 0,
  end = key.length,
): void {
  beginCommand(w, op);
  putKey(w, key, start, end);
  w.u32(count);
}

export function putBitFieldAction(
  w: ByteWriter,
  action: number,
  overflow: number,
  type: number,
  offset: number,
  amount: bigint,
): void {
  w.u8(action);
  w.u8(overflow);
  w.u8(type);
  w.u32(offset);
  w.i64(amount);
}

/** Begins a `bitOp`; the caller appends its `count` keys with `putKey`: the target's, and then those of the sources. */
export function beginBitOp(w: ByteWriter, operation: number, count: number): void {
  beginCommand(w, Op.bitOp);
  w.u8(operation);
  w.u32(count);
}

/** Begins a `copy`; the caller appends the keys of source and target with `putKey`. */
export function beginCopy(w: ByteWriter, copyFlags: number, targetDatabase: number): void {
  beginCommand(w, Op.copy);
  w.u8(copyFlags);
  w.u8(targetDatabase);
}

/** Begins an `lcs`; the caller appends both keys with `putKey`. Common parts below `shortestMatch` are not listed. */
export function beginLcs(w: ByteWriter, lcsFlags: number, shortestMatch: number): void {
  beginCommand(w, Op.lcs);
  w.u8(lcsFlags);
  w.u32(shortestMatch);
}

export function encodeItemProperty(
  w: ByteWriter,
  property: number,
  key: Uint8Array,
  start = 0,
  end = key.length,
): void {
  beginCommand(w, Op.itemProperty);
  w.u8(property);
  putKey(w, key, start, end);
}

/** Begins a `setIf`; the caller appends key and value, and with another `putValue` what the present value is compared with. */
export function beginSetIf(
  w: ByteWriter,
  condition: number,
  setFlags: number,
  expiryKind: number,
  expiryMs: number,
): void {
  beginCommand(w, Op.setIf);
  w.u8(condition);
  w.u8(setFlags);
  w.u8(expiryKind);
  w.u64(expiryMs);
}

/** Begins a `delIf`; the caller appends the key and, with `putValue`, what the value is compared with. */
export function beginDelIf(w: ByteWriter, condition: number): void {
  beginCommand(w, Op.delIf);
  w.u8(condition);
}
