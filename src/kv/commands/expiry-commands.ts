/**
 * Commands that change a key's expiry. A time in the past deletes the key. Every change gives the item a new version.
 */
import { ExpireFlag } from '../encoding/command-encoding.js';
import { EventKind } from '../feed/feed-events.js';
import {
  expectEnd,
  INVALID_EXPIRY,
  malformed,
  NO_EXPIRY,
  readExpiry,
  readFlag,
  readKey,
} from './operands.js';
import { findOnlyKey, putFoundValue } from './items/found-value.js';
import { KvError, putError, putInt } from '../encoding/result.js';
import { stepsForWrite } from '../work/command-costs.js';
import type { CommandContext } from './command-context.js';

const EXPIRE_FLAGS = ExpireFlag.ifNone | ExpireFlag.ifSome | ExpireFlag.ifGreater | ExpireFlag.ifLess;

/** For GT and LT a key without an expiry counts as one that expires never: GT never holds for it, LT always. */
export function runExpire(context: CommandContext): void {
  const { reader, state } = context;
  const flags = reader.u8();
  const expiryMs = readExpiry(reader, state.timestampMs, true);
  const keyStart = readKey(reader);
  const keyEnd = reader.position;
  expectEnd(reader);
  checkExpireFlags(flags);
  if (expiryMs === NO_EXPIRY) throw malformed('expire without a time');
  if (expiryMs === INVALID_EXPIRY) return putError(context.out, KvError.invalidExpire);

  if (!context.find(keyStart, keyEnd) || !expireHolds(flags, state.found.expiryMs, expiryMs)) {
    return putInt(context.out, 0);
  }
  moveFoundTo(context, expiryMs);
  putInt(context.out, 1);
}

export function runPersist(context: CommandContext): void {
  if (!findOnlyKey(context) || !canPersistFound(context)) return putInt(context.out, 0);
  putExpiry(context, 0);
  putInt(context.out, 1);
}

/**
 * Returns the value, then changes the expiry. The result for an absent key is nil, even with an invalid expiry, as in
 * Redis.
 */
export function runGetEx(context: CommandContext): void {
  const { reader, state } = context;
  const expiryMs = readExpiry(reader, state.timestampMs, false);
  const persist = readFlag(reader);
  if (persist && expiryMs !== NO_EXPIRY) throw malformed('PERSIST and an expiry');
  if (!findOnlyKey(context)) return context.putNil();
  if (expiryMs === INVALID_EXPIRY) return putError(context.out, KvError.invalidExpire);
  putFoundValue(context);
  if (expiryMs !== NO_EXPIRY) moveFoundTo(context, expiryMs);
  else if (persist && canPersistFound(context)) putExpiry(context, 0);
}

/** Whether the item has an expiry, and its rules let it be without one. */
function canPersistFound({ state }: CommandContext): boolean {
  return state.found.expiryMs !== 0 && state.rules.mayPersist(state.found);
}

function moveFoundTo(context: CommandContext, expiryMs: number): void {
  const { state } = context;
  if (expiryMs <= state.timestampMs) state.removeFound(EventKind.deleted);
  else putExpiry(context, expiryMs);
}

/** The item is stored again, which costs as much as its value is long. */
function putExpiry({ state }: CommandContext, expiryMs: number): void {
  state.work.ensure(stepsForWrite(state.found));
  state.putFoundWithExpiry(expiryMs);
}

function checkExpireFlags(flags: number): void {
  const { ifNone, ifGreater, ifLess } = ExpireFlag;
  if ((flags & ~EXPIRE_FLAGS) !== 0) throw malformed(`expire flags ${flags}`);
  if ((flags & ifNone) !== 0 && flags !== ifNone) throw malformed('NX with XX, GT or LT');
  if ((flags & ifGreater) !== 0 && (flags & ifLess) !== 0) throw malformed('GT and LT');
}

function expireHolds(flags: number, presentMs: number, wantedMs: number): boolean {
  const endMs = presentMs === 0 ? Infinity : presentMs;
  if ((flags & ExpireFlag.ifNone) !== 0 && presentMs !== 0) return false;
  if ((flags & ExpireFlag.ifSome) !== 0 && presentMs === 0) return false;
  if ((flags & ExpireFlag.ifGreater) !== 0 && wantedMs <= endMs) return false;
  if ((flags & ExpireFlag.ifLess) !== 0 && wantedMs >= endMs) return false;
  return true;
}
