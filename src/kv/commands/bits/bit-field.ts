/**
 * BITFIELD: reads, sets and increments integers of any number of bits at any place in a value. The whole command reads the
 * value as if it had zeros behind it, and makes it long enough for all its writes.
 */
import {
  BIT_FIELD_ACTION_BYTES,
  BitFieldAction,
  BitOverflow,
  SIGNED_FIELD,
} from '../../encoding/string-encoding.js';
import { KvError, putArray, putBigInt, putError } from '../../encoding/result.js';
import type { CommandContext } from '../command-context.js';
import { isGrownTooLong, storePart } from '../items/edited-value.js';
import { INT64_MAX } from '../numbers/int64.js';
import { malformed, readKey } from '../operands.js';
import { foundValueLength } from '../items/found-value.js';

/** An action computes with 64-bit integers. */
const ACTION_STEPS = 150;

/** One action of the command. One object is reused for all. */
const action = { kind: 0, overflow: 0, isSigned: false, bits: 0, offset: 0, amount: 0n };

/** The bytes of the value that the command's actions touch, and those that they write: from the first to behind the last. */
const span = { from: 0, to: 0, writtenFrom: 0, writtenTo: 0 };
/** Holds these bytes if they are few. */
const keptPart = new Uint8Array(1024);

/** Only `get`: the value stays where it is. */
export function runBitFieldRead(context: CommandContext): void {
  const { reader, state } = context;
  const keyStart = readKey(reader);
  const keyEnd = reader.position;
  const actionsAt = reader.position;
  checkActions(context);
  if (span.writtenTo > 0) throw malformed('a write in a read of bits');
  const exists = context.find(keyStart, keyEnd);
  const { valueBytes, valueStart, valueEnd } = state.found;
  const value = exists ? valueBytes.subarray(valueStart, valueEnd) : keptPart;
  reader.position = actionsAt;
  runActions(context, value, 0, exists ? value.length : 0);
}

/** The actions change a copy of the part that they touch, and then the part is stored. */
export function runBitField(context: CommandContext): void {
  const { reader, out, state } = context;
  const keyStart = readKey(reader);
  const keyEnd = reader.position;
  const actionsAt = reader.position;
  checkActions(context);
  const { from, to, writtenFrom, writtenTo } = span;
  if (writtenTo === 0) throw malformed('reads alone in a write of bits');
  if (isGrownTooLong(context, writtenTo)) return putError(out, KvError.tooLarge);

  const exists = context.find(keyStart, keyEnd);
  const oldLength = exists ? foundValueLength(context) : 0;
  const length = Math.min(to, Math.max(oldLength, writtenTo)) - from;
  context.chargeBytes(length);
  const part = length > keptPart.length ? new Uint8Array(length) : keptPart;
  const { valueBytes, valueStart } = state.found;
  const present = Math.max(0, Math.min(length, oldLength - from));
  part.set(valueBytes.subarray(valueStart + from, valueStart + from + present));
  part.fill(0, present, length);
  reader.position = actionsAt;
  const writes = runActions(context, part, from, length);
  if (writes === 0 && writtenTo <= oldLength) return;
  storePart(context, exists, writtenFrom, part, writtenFrom - from, writtenTo - from);
}

/** Checks all actions up to the command's end, and fills `span`. */
function checkActions({ reader, state }: CommandContext): void {
  span.from = span.writtenFrom = Infinity;
  span.to = span.writtenTo = 0;
  const count = reader.u32();
  if (reader.remaining !== count * BIT_FIELD_ACTION_BYTES) throw malformed(`${count} actions on bits`);
  state.work.charge(count * ACTION_STEPS);
  for (let left = count; left > 0; left--) {
    readAction(reader);
    const { kind, overflow, isSigned, bits, offset } = action;
    if (kind > BitFieldAction.incrby || overflow > BitOverflow.fail) throw malformed('an action on bits');
    if (bits < 1 || bits > (isSigned ? 64 : 63)) throw malformed(`a field of ${bits} bits`);
    const from = Math.floor(offset / 8);
    const to = Math.floor((offset + bits - 1) / 8) + 1;
    span.from = Math.min(span.from, from);
    span.to = Math.max(span.to, to);
    if (kind === BitFieldAction.get) continue;
    span.writtenFrom = Math.min(span.writtenFrom, from);
    span.writtenTo = Math.max(span.writtenTo, to);
  }
}

function readAction(reader: CommandContext['reader']): void {
  action.kind = reader.u8();
  action.overflow = reader.u8();
  const type = reader.u8();
  action.isSigned = type >= SIGNED_FIELD;
  action.bits = action.isSigned ? type - SIGNED_FIELD : type;
  action.offset = reader.u32();
  action.amount = reader.i64();
}

/**
 * Runs the actions on `part[0, length)`, which begins at byte `from` of the value and is followed by zeros. Writes the result;
 * returns the number of fields that were written.
 */
function runActions(context: CommandContext, part: Uint8Array, from: number, length: number): number {
  const { reader, out } = context;
  const count = reader.u32();
  let writes = 0;
  putArray(out, count);
  for (let left = count; left > 0; left--) {
    readAction(reader);
    action.offset -= from * 8;
    const { kind, overflow } = action;
    const old = readField(part, length);
    if (kind === BitFieldAction.get) {
      putBigInt(out, old);
      continue;
    }
    const wanted = kind === BitFieldAction.set ? amountToSet() : old + action.amount;
    const fitting = fit(wanted, overflow === BitOverflow.saturate);
    if (fitting !== wanted && overflow === BitOverflow.fail) {
      context.putNil();
      continue;
    }
    writeField(part, fitting);
    putBigInt(out, kind === BitFieldAction.set ? old : fitting);
    writes++;
  }
  return writes;
}

/** A negative number for a field without a sign counts as one above 2^63, as in Redis. */
function amountToSet(): bigint {
  return action.isSigned ? action.amount : BigInt.asUintN(64, action.amount);
}

/** The number itself if the field of the action can hold it. Else the nearest one that it can hold, or the lowest bits. */
function fit(number: bigint, saturates: boolean): bigint {
  const { kind, isSigned, bits } = action;
  if (!saturates) return isSigned ? BigInt.asIntN(bits, number) : BigInt.asUintN(bits, number);
  const lowest = isSigned ? -(1n << BigInt(bits - 1)) : 0n;
  const highest = (1n << BigInt(isSigned ? bits - 1 : bits)) - 1n;
  // Redis subtracts 64-bit numbers here, so to it the lowest of them are too high for a smaller field.
  if (kind === BitFieldAction.set && isSigned && bits < 64 && highest - number > INT64_MAX) return highest;
  if (number < lowest) return lowest;
  return number > highest ? highest : number;
}

/** The field of the action in `part[0, length)`, which is followed by zeros. */
function readField(part: Uint8Array, length: number): bigint {
  const { isSigned, bits, offset } = action;
  const lastByte = Math.floor((offset + bits - 1) / 8);
  let number = 0n;
  for (let at = Math.floor(offset / 8); at <= lastByte; at++) {
    number = (number << 8n) | BigInt(at < length ? (part[at] as number) : 0);
  }
  number >>= BigInt(7 - ((offset + bits - 1) % 8));
  return isSigned ? BigInt.asIntN(bits, number) : BigInt.asUintN(bits, number);
}

/** Writes the field of the action from its lowest bit to its highest. */
function writeField(part: Uint8Array, number: bigint): void {
  const { bits, offset } = action;
  const unsigned = BigInt.asUintN(64, number);
  let word = Number(unsigned & 0xffffffffn);
  for (let i = 0; i < bits; i++) {
    if (i === 32) word = Number(unsigned >> 32n);
    const position = offset + bits - 1 - i;
    const at = Math.floor(position / 8);
    const mask = 0x80 >>> (position % 8);
    const isSet = ((word >>> (i & 31)) & 1) === 1;
    part[at] = isSet ? (part[at] as number) | mask : (part[at] as number) & ~mask;
  }
}
