/**
 * Commands that take effect only if the present value is equal to another one, or is not: the options IFEQ, IFNE, IFDEQ and
 * IFDNE of SET, and DELEX. Instead of a long value its digest can be compared, which DIGEST returns.
 */
import { equalBytes, type ByteReader } from '../../../base/index.js';
import { SetFlag } from '../../encoding/command-encoding.js';
import { KvError, putBytes, putError, putInt } from '../../encoding/result.js';
import { ValueCondition } from '../../encoding/string-encoding.js';
import { EventKind } from '../../feed/feed-events.js';
import type { CommandContext } from '../command-context.js';
import { findOnlyKey, foundValueLength, putFoundValue } from '../items/found-value.js';
import { expectEnd, INVALID_EXPIRY, malformed, readExpiry, readKey, readValue } from '../operands.js';
import { checkSetFlags, storeValue } from '../set-commands.js';
import { xxh3 } from './xxh3.js';

/** Digesting a longer value would take more than about 40 ms. */
const DIGESTED_BYTES_MAX = 16 * 1024 * 1024;
/** Digesting takes so many times as long as counting bits. */
const DIGEST_COST = 4;
const DIGEST_BYTES = 8;
const HEX_DIGITS = 16;

/** An absent key is equal to nothing, and is created if the value has to be another one. */
export function runSetIf(context: CommandContext): void {
  const { reader, state, out } = context;
  const condition = readCondition(reader);
  const flags = reader.u8();
  const expiryMs = readExpiry(reader, state.timestampMs, false);
  const keyStart = readKey(reader);
  const keyEnd = reader.position;
  const valueStart = readValue(reader);
  const valueEnd = reader.position;
  const comparedStart = readCompared(reader, condition);
  const comparedEnd = reader.position;
  expectEnd(reader);
  checkSetFlags(flags, SetFlag.returnOld | SetFlag.keepTtl, expiryMs);
  if (valueEnd - valueStart > context.valueBytesMax) return putError(out, KvError.tooLarge);
  if (expiryMs === INVALID_EXPIRY) return putError(out, KvError.invalidExpire);

  const exists = context.find(keyStart, keyEnd);
  if (exists && !mayCompare(context, condition)) return putError(out, KvError.valueTooLong);
  const holds = exists
    ? conditionHolds(context, condition, comparedStart, comparedEnd)
    : condition === ValueCondition.unequal || condition === ValueCondition.digestUnequal;
  const returnOld = (flags & SetFlag.returnOld) !== 0;
  if (returnOld && exists) putFoundValue(context);
  else if (returnOld || !holds) context.putNil();
  else context.putOk();
  if (holds) storeValue(context, exists, flags, expiryMs, valueStart, valueEnd);
}

/** An absent key stays absent, whatever the condition is. */
export function runDelIf(context: CommandContext): void {
  const { reader, state, out } = context;
  const condition = readCondition(reader);
  const keyStart = readKey(reader);
  const keyEnd = reader.position;
  const comparedStart = readCompared(reader, condition);
  const comparedEnd = reader.position;
  expectEnd(reader);
  if (!context.find(keyStart, keyEnd)) return putInt(out, 0);
  if (!mayCompare(context, condition)) return putError(out, KvError.valueTooLong);
  if (!conditionHolds(context, condition, comparedStart, comparedEnd)) return putInt(out, 0);
  state.removeFound(EventKind.deleted);
  putInt(out, 1);
}

export function runDigest(context: CommandContext): void {
  if (!findOnlyKey(context)) return context.putNil();
  if (!mayDigest(context)) return putError(context.out, KvError.valueTooLong);
  const text = digestOfFound(context).toString(16).padStart(HEX_DIGITS, '0');
  putBytes(
    context.out,
    Uint8Array.from(text, (digit) => digit.charCodeAt(0)),
  );
}

function readCondition(reader: ByteReader): number {
  const condition = reader.u8();
  if (condition > ValueCondition.digestUnequal) throw malformed(`condition ${condition} for a value`);
  return condition;
}

function comparesDigests(condition: number): boolean {
  return condition >= ValueCondition.digestEqual;
}

/** Skips the value or digest to be compared with, and returns its position. */
function readCompared(reader: ByteReader, condition: number): number {
  const start = readValue(reader);
  const isDigest = comparesDigests(condition);
  if (isDigest && reader.position - start !== DIGEST_BYTES) throw malformed('the length of a digest');
  return start;
}

function mayCompare(context: CommandContext, condition: number): boolean {
  if (comparesDigests(condition)) return mayDigest(context);
  context.chargeBytes(Math.min(foundValueLength(context), context.reader.end - context.keyStart));
  return true;
}

function mayDigest(context: CommandContext): boolean {
  const length = foundValueLength(context);
  if (length > DIGESTED_BYTES_MAX) return false;
  context.chargeBytes(length * DIGEST_COST);
  return true;
}

function digestOfFound({ state }: CommandContext): bigint {
  const { valueBytes, valueStart, valueEnd } = state.found;
  return xxh3(valueBytes, valueStart, valueEnd);
}

function conditionHolds(context: CommandContext, condition: number, start: number, end: number): boolean {
  const { buffer } = context.reader;
  const { valueBytes, valueStart, valueEnd } = context.state.found;
  if (!comparesDigests(condition)) {
    const isEqual = equalBytes(valueBytes, buffer, valueStart, valueEnd, start, end);
    return isEqual === (condition === ValueCondition.equal);
  }
  let digest = 0n;
  for (let i = start; i < end; i++) digest = (digest << 8n) | BigInt(buffer[i] as number);
  return (digestOfFound(context) === digest) === (condition === ValueCondition.digestEqual);
}
