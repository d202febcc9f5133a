/** Commands that change nothing. Each writes exactly one result, the same as Redis 7. */
import { EMPTY_BYTES } from '../../base/index.js';
import { malformed, expectEnd } from './operands.js';
import { Op } from '../encoding/command-encoding.js';
import { putArray, putBytes, putInt, putText } from '../encoding/result.js';
import { stepsForBytes } from '../work/command-costs.js';
import type { RestOfWork } from '../work/work-budget.js';
import { runBitCount, runBitPos, runGetBit } from './bits/bit-commands.js';
import { runBitFieldRead } from './bits/bit-field.js';
import type { CommandContext } from './command-context.js';
import { runDigest } from './compare/compare-commands.js';
import { runLcs } from './compare/lcs-command.js';
import { runItemProperty } from './items/item-property.js';
import { findOnlyKey, foundValueLength, putFoundValue } from './items/found-value.js';
import { runExists, runMget } from './key-lists.js';
import { runRandomKey, runScan } from './scan-commands.js';

const TTL_ABSENT = -2;
const TTL_NONE = -1;

export function runRead(context: CommandContext, op: number): RestOfWork {
  switch (op) {
    case Op.get:
      return runGet(context);
    case Op.exists:
      return runExists(context);
    case Op.mget:
      return runMget(context);
    case Op.ttl:
      return runTtl(context);
    case Op.type:
      return runType(context);
    case Op.dbsize:
      return runDbsize(context);
    case Op.getMeta:
      return runGetMeta(context);
    case Op.strlen:
      return runStrlen(context);
    case Op.getRange:
      return runGetRange(context);
    case Op.expireTime:
      return runExpireTime(context);
    case Op.scan:
      return runScan(context);
    case Op.randomKey:
      return runRandomKey(context);
    case Op.getBit:
      return runGetBit(context);
    case Op.bitCount:
      return runBitCount(context);
    case Op.bitPos:
      return runBitPos(context);
    case Op.bitFieldRead:
      return runBitFieldRead(context);
    case Op.digest:
      return runDigest(context);
    case Op.itemProperty:
      return runItemProperty(context);
    case Op.lcs:
      return runLcs(context);
    default:
      throw malformed(`op ${op} is unknown`);
  }
}

function runGet(context: CommandContext): void {
  if (findOnlyKey(context)) putFoundValue(context);
  else context.putNil();
}

/** -2 absent, -1 without an expiry, else milliseconds left. */
function runTtl(context: CommandContext): void {
  putInt(context.out, findOnlyKey(context) ? foundTtlMs(context) : TTL_ABSENT);
}

/** -2 absent, -1 without an expiry, else milliseconds since the epoch, by the wall clock. */
function runExpireTime(context: CommandContext): void {
  if (!findOnlyKey(context)) return putInt(context.out, TTL_ABSENT);
  const { expiryMs } = context.state.found;
  putInt(context.out, expiryMs === 0 ? TTL_NONE : Math.max(0, expiryMs - context.aheadOfWallMs));
}

/**
 * Time to live of the item that was found, in milliseconds; -1 without an expiry. It counts from the later of the
 * applied timestamp and the leader's clock, because the applied timestamp of a shard without writes stands still. An
 * item that is expired by the leader's clock has set `needsTime`, and then this result is discarded.
 */
function foundTtlMs(context: CommandContext): number {
  const { expiryMs } = context.state.found;
  if (expiryMs === 0) return TTL_NONE;
  return Math.max(0, expiryMs - Math.max(context.nowMs, context.state.timestampMs));
}

/** Value, version and time to live, all of the same moment. */
function runGetMeta(context: CommandContext): void {
  if (!findOnlyKey(context)) return context.putNil();
  putArray(context.out, 3);
  putFoundValue(context);
  putInt(context.out, context.state.found.version);
  putInt(context.out, foundTtlMs(context));
}

function runStrlen(context: CommandContext): void {
  putInt(context.out, findOnlyKey(context) ? foundValueLength(context) : 0);
}

/**
 * The bytes from offset `first` to offset `last`, both inclusive. A negative offset counts from the end, and one
 * before the beginning counts as 0. So GETRANGE k 0 -100 returns the first byte of a short value, as in Redis.
 */
function runGetRange(context: CommandContext): void {
  const first = context.reader.safeI64();
  const last = context.reader.safeI64();
  if (!findOnlyKey(context)) return putBytes(context.out, EMPTY_BYTES);
  const length = foundValueLength(context);
  const from = toOffset(first, length);
  const end = Math.min(toOffset(last, length) + 1, length);
  const isBackwards = first < 0 && last < 0 && first > last;
  if (from >= end || isBackwards) return putBytes(context.out, EMPTY_BYTES);
  context.state.work.ensure(stepsForBytes(end - from));
  const { valueBytes, valueStart } = context.state.found;
  putBytes(context.out, valueBytes, valueStart + from, valueStart + end);
}

/** An integer that isn't safe is rounded, but is far beyond the end of any value. */
function toOffset(index: number | bigint, length: number): number {
  const offset = Number(index);
  return Math.max(0, offset < 0 ? length + offset : offset);
}

function runType(context: CommandContext): void {
  putText(context.out, findOnlyKey(context) ? 'string' : 'none');
}

/** Counts expired items until they are reaped, as Redis does. */
function runDbsize(context: CommandContext): void {
  expectEnd(context.reader);
  putInt(context.out, context.state.table.itemCount);
}
