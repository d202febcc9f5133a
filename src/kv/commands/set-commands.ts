/**
 * SET, and the two commands that take effect only when the key has an expected version. Versions are unique within a
 * shard and never used again, so an equal version means that the key wasn't changed in between. Version 0 means that
 * the key is absent.
 */
import { SetFlag } from '../encoding/command-encoding.js';
import { EventKind } from '../feed/feed-events.js';
import {
  expectEnd,
  INVALID_EXPIRY,
  malformed,
  NO_EXPIRY,
  readExpiry,
  readKey,
  readValue,
} from './operands.js';
import { putFoundValue } from './items/found-value.js';
import { KvError, putArray, putError, putInt } from '../encoding/result.js';
import type { CommandContext } from './command-context.js';

const SET_FLAGS = SetFlag.ifAbsent | SetFlag.ifPresent | SetFlag.returnOld | SetFlag.keepTtl;
const ABSENT = 0;

export function runSet(context: CommandContext): void {
  const { reader, state } = context;
  const flags = reader.u8();
  const expiryMs = readExpiry(reader, state.timestampMs, false);
  const keyStart = readKey(reader);
  const keyEnd = reader.position;
  const valueStart = readValue(reader);
  const valueEnd = reader.position;
  expectEnd(reader);
  checkSetFlags(flags, SET_FLAGS, expiryMs);
  if (valueEnd - valueStart > context.valueBytesMax) return putError(context.out, KvError.tooLarge);
  if (expiryMs === INVALID_EXPIRY) return putError(context.out, KvError.invalidExpire);

  const exists = context.find(keyStart, keyEnd);
  const returnOld = (flags & SetFlag.returnOld) !== 0;
  const refused = (flags & (exists ? SetFlag.ifAbsent : SetFlag.ifPresent)) !== 0;
  if (returnOld && exists) putFoundValue(context);
  else if (returnOld || refused) context.putNil();
  else context.putOk();
  if (!refused && storeValue(context, exists, flags, expiryMs, valueStart, valueEnd))
    context.setVersion = state.lastVersion;
}

export function runCas(context: CommandContext): void {
  const { reader, state } = context;
  const expectedVersion = reader.u64();
  const flags = reader.u8();
  const expiryMs = readExpiry(reader, state.timestampMs, false);
  const keyStart = readKey(reader);
  const keyEnd = reader.position;
  const valueStart = readValue(reader);
  const valueEnd = reader.position;
  expectEnd(reader);
  checkSetFlags(flags, SetFlag.keepTtl, expiryMs);
  if (valueEnd - valueStart > context.valueBytesMax) return putError(context.out, KvError.tooLarge);
  if (expiryMs === INVALID_EXPIRY) return putError(context.out, KvError.invalidExpire);

  const exists = context.find(keyStart, keyEnd);
  const version = exists ? state.found.version : ABSENT;
  if (version !== expectedVersion) return putCompared(context, false, version);
  const stored = storeValue(context, exists, flags, expiryMs, valueStart, valueEnd);
  putCompared(context, true, stored ? state.lastVersion : ABSENT);
}

/** With an expected version of 0 an absent key matches, and nothing changes. */
export function runCad(context: CommandContext): void {
  const { reader, state } = context;
  const expectedVersion = reader.u64();
  const keyStart = readKey(reader);
  const keyEnd = reader.position;
  expectEnd(reader);

  const exists = context.find(keyStart, keyEnd);
  const version = exists ? state.found.version : ABSENT;
  if (version !== expectedVersion) return putCompared(context, false, version);
  if (exists) state.removeFound(EventKind.deleted);
  putCompared(context, true, ABSENT);
}

function putCompared(context: CommandContext, held: boolean, versionNow: number): void {
  putArray(context.out, 2);
  putInt(context.out, held ? 1 : 0);
  putInt(context.out, versionNow);
}

/**
 * Stores the value under the key of the last `find`, whose result is `exists`. With an expiry in the past it deletes
 * the key instead, and returns false.
 */
export function storeValue(
  context: CommandContext,
  exists: boolean,
  flags: number,
  expiryMs: number,
  valueStart: number,
  valueEnd: number,
): boolean {
  const { reader, state } = context;
  const { found, draft } = state;
  if (expiryMs !== NO_EXPIRY && expiryMs <= state.timestampMs) {
    if (exists) state.removeFound(EventKind.deleted);
    return false;
  }
  const keptMs = exists && (flags & SetFlag.keepTtl) !== 0 ? found.expiryMs : 0;
  draft.setKey(reader.buffer, context.keyStart, context.keyEnd);
  draft.setValue(reader.buffer, valueStart, valueEnd);
  draft.expiryMs = expiryMs === NO_EXPIRY ? keptMs : expiryMs;
  state.putDraft();
  return true;
}

export function checkSetFlags(flags: number, allowed: number, expiryMs: number): void {
  if ((flags & ~allowed) !== 0) throw malformed(`set flags ${flags}`);
  const { ifAbsent, ifPresent, keepTtl } = SetFlag;
  if ((flags & ifAbsent) !== 0 && (flags & ifPresent) !== 0) throw malformed('NX and XX');
  if ((flags & keepTtl) !== 0 && expiryMs !== NO_EXPIRY) throw malformed('KEEPTTL and an expiry');
}
