/**
 * Computes the most that a command may add to a shard's charge and number of items. The leader needs this before it
 * appends the command, to keep the shard within its budget. It is 0 for commands that only remove or change nothing, so
 * these never wait for space. It is also 0 for malformed commands, which have no effect.
 *
 * For most commands the bytes say enough. What COPY and BITOP add depends on the present values of other keys, and so is an
 * estimate: writes that are not applied yet may change them. The state machine has the last word (`hasMemoryFor`).
 */
import { readU32 } from '../../base/index.js';
import { databaseOf, GROWN_VALUE_BYTES_MAX, HeaderFlag, Op } from '../encoding/command-encoding.js';
import { ITEM_CHARGE_BYTES } from '../eviction/budget.js';
import { SUM_TEXT_BYTES_MAX } from './numbers/decimal.js';
import { BIT_FIELD_ACTION_BYTES, BitFieldAction, CopyFlag } from '../encoding/string-encoding.js';
import { keyCountOfScriptAt } from '../encoding/script-encoding.js';
import { SESSION_FIELDS_BYTES } from '../encoding/session-fields.js';
import { NESTED_LENGTH_BYTES, nestedCommandsOf } from '../encoding/transaction-encoding.js';

const HEADER_BYTES = 4;
/** Bytes of `set` before its key: u8 setFlags | u8 expiryKind | u64 expiryMs. */
const SET_FIXED_BYTES = 10;
const CAS_FIXED_BYTES = 18;
const SET_IF_FIXED_BYTES = 11;
const LENGTHS_BYTES = 6;

/**
 * The result of `growthOf`; one object, so that none is created for each command. `isEstimate`: the command may need less,
 * and must not be refused for want of space. It refuses to write by itself when it is applied.
 */
export const growth = { bytes: 0, items: 0, isEstimate: false };
const KEY_LENGTH_BYTES = 2;
/** Bytes that a field of 64 bits may touch. */
const FIELD_BYTES_MAX = 9;
/** Length of the longest number that INCR writes. */
const INTEGER_BYTES_MAX = 20;

/** The length of the value that a key of a database has now: 0 for an absent one. The key is `bytes[start, end)`. */
export interface ValueLengths {
  valueLengthOf(database: number, bytes: Uint8Array, start: number, end: number): number;
}

/**
 * Fills `growth` for the command `bytes[start, end)`; returns whether the command needs any space. Without `values` the
 * values that it copies don't count.
 */
export function growthOf(
  bytes: Uint8Array,
  start: number,
  end: number,
  values: ValueLengths | null = null,
): boolean {
  growth.bytes = 0;
  growth.items = 0;
  growth.isEstimate = false;
  const flags = bytes[start + 1] as number;
  let at = start + HEADER_BYTES;
  if ((flags & HeaderFlag.session) !== 0) at += SESSION_FIELDS_BYTES;
  if (at >= end) return false;
  const operandBytes = end - at;
  switch (bytes[start]) {
    case Op.set:
      return one(operandBytes - SET_FIXED_BYTES - LENGTHS_BYTES);
    case Op.cas:
      return one(operandBytes - CAS_FIXED_BYTES - LENGTHS_BYTES);
    case Op.setIf:
      return one(operandBytes - SET_IF_FIXED_BYTES - LENGTHS_BYTES);
    case Op.append:
      return one(operandBytes - LENGTHS_BYTES);
    case Op.incrby:
      return one(operandBytes - 10 + INTEGER_BYTES_MAX);
    case Op.incrByFloat:
      // A short text such as 1e300 may stand for a long number.
      return one(operandBytes - 4 + SUM_TEXT_BYTES_MAX);
    case Op.setRange:
      // The offset may make the value longer by as much.
      return grown(operandBytes - 4 - LENGTHS_BYTES, at + 4 <= end ? readU32(bytes, at) : 0);
    case Op.mset:
    case Op.msetnx:
      return many(bytes, at, end);
    case Op.eval:
      return script(bytes, at, end);
    case Op.setBit:
      return grown(operandBytes - 5 - KEY_LENGTH_BYTES, at + 4 <= end ? readU32(bytes, at) / 8 + 1 : 0);
    case Op.bitField:
      return bitField(bytes, at, end);
    case Op.copy:
      return copy(databaseOf(bytes, start), bytes, at, end, values);
    case Op.bitOp:
      return bitOp(databaseOf(bytes, start), bytes, at, end, values);
    case Op.transaction:
      return nested(bytes, start, end, values);
    default:
      return false;
  }
}

function one(contentBytes: number): boolean {
  if (contentBytes < 0) return false;
  growth.bytes = contentBytes + ITEM_CHARGE_BYTES;
  growth.items = 1;
  return true;
}

/** The value may become longer by `offset` bytes. Beyond the limit the command is refused when it is applied. */
function grown(contentBytes: number, offset: number): boolean {
  return offset <= GROWN_VALUE_BYTES_MAX && one(contentBytes + Math.floor(offset));
}

/** Only writes make the value longer. */
function bitField(bytes: Uint8Array, at: number, end: number): boolean {
  const keyEnd = endOfKey(bytes, at, end);
  let grownBytes = 0;
  for (let action = keyEnd + 4; action + BIT_FIELD_ACTION_BYTES <= end; action += BIT_FIELD_ACTION_BYTES) {
    if (bytes[action] === BitFieldAction.get) continue;
    grownBytes = Math.max(grownBytes, readU32(bytes, action + 3) / 8 + FIELD_BYTES_MAX);
  }
  return grownBytes > 0 && grown(keyEnd - at, grownBytes);
}

/** A key that is moved adds at most the bytes by which its name becomes longer, and for a moment one item. */
function copy(
  database: number,
  bytes: Uint8Array,
  at: number,
  end: number,
  values: ValueLengths | null,
): boolean {
  const sourceAt = at + 2;
  const sourceEnd = endOfKey(bytes, sourceAt, end);
  const targetEnd = endOfKey(bytes, sourceEnd, end);
  if (targetEnd !== end) return false;
  const isMove = ((bytes[at] as number) & CopyFlag.move) !== 0;
  const copied =
    isMove || values === null
      ? 0
      : values.valueLengthOf(database, bytes, sourceAt + KEY_LENGTH_BYTES, sourceEnd);
  return one(targetEnd - sourceEnd + copied);
}

/** The result is as long as the longest source. */
function bitOp(
  database: number,
  bytes: Uint8Array,
  at: number,
  end: number,
  values: ValueLengths | null,
): boolean {
  const targetAt = at + 5;
  const targetEnd = endOfKey(bytes, targetAt, end);
  let longest = 0;
  for (let key = targetEnd; values !== null && key + KEY_LENGTH_BYTES <= end;) {
    const keyEnd = endOfKey(bytes, key, end);
    longest = Math.max(longest, values.valueLengthOf(database, bytes, key + KEY_LENGTH_BYTES, keyEnd));
    key = keyEnd;
  }
  return one(targetEnd - targetAt + longest);
}

/** The position behind the key whose length is at `at`; at most `end`. */
function endOfKey(bytes: Uint8Array, at: number, end: number): number {
  if (at + KEY_LENGTH_BYTES > end) return end;
  return Math.min(end, at + KEY_LENGTH_BYTES + ((bytes[at] as number) << 8) + (bytes[at + 1] as number));
}

function many(bytes: Uint8Array, at: number, end: number): boolean {
  if (at + 4 > end) return false;
  const count = Math.min(readU32(bytes, at), Math.floor((end - at) / LENGTHS_BYTES));
  if (count === 0) return false;
  growth.bytes = end - at - 4 + count * (ITEM_CHARGE_BYTES - LENGTHS_BYTES);
  growth.items = count;
  return true;
}

/** Assume that a script writes as many bytes as its arguments, in one item for each key. */
function script(bytes: Uint8Array, at: number, end: number): boolean {
  const keysAt = keyCountOfScriptAt(bytes, at, end);
  if (keysAt + 8 > end) return false;
  const keys = Math.min(readU32(bytes, keysAt), end - keysAt);
  if (keys === 0) return false;
  growth.bytes = end - keysAt + keys * ITEM_CHARGE_BYTES;
  growth.items = keys;
  growth.isEstimate = true;
  return true;
}

/** What the commands of a transaction may add together. */
function nested(bytes: Uint8Array, start: number, end: number, values: ValueLengths | null): boolean {
  let sumBytes = 0;
  let items = 0;
  for (let at = nestedCommandsOf(bytes, start, end); at + NESTED_LENGTH_BYTES < end;) {
    const from = at + NESTED_LENGTH_BYTES;
    at = from + readU32(bytes, at);
    // One that is itself a transaction is malformed, and has no effect.
    if (at > end || bytes[from] === Op.transaction || !growthOf(bytes, from, at, values)) continue;
    sumBytes += growth.bytes;
    items += growth.items;
  }
  growth.bytes = sumBytes;
  growth.items = items;
  growth.isEstimate = false;
  return items > 0;
}
