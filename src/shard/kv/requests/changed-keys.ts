/**
 * Finds the keys that a log entry may change, without applying it (docs/design/reads.md#reads-at-followers). This never
 * throws, whatever the input.
 */
import { ENTRY_HEADER_BYTES, readU32 } from '../../../foundation/base/index.js';
import { COMMAND_HEADER_BYTES, isWriteOp, Op } from '../../protocol/index.js';
import { lockOf } from '../lock-table.js';
import { Footprint, type KeyHasher } from '../transactions/footprint.js';
import { ITEM_REF_BYTES } from './internal-commands.js';

const footprint = new Footprint();

/**
 * Calls `visit` with the lock (`lockOf`) of each key that the entry's commands may change or lock. Returns false if they
 * may also change what a read of another key returns. Keys that expire at the entry's timestamp aren't included.
 */
export function visitChangedKeys(
  hasher: KeyHasher,
  entry: Uint8Array,
  visit: (lock: number) => void,
): boolean {
  if (entry.length < ENTRY_HEADER_BYTES) return true;
  let at = ENTRY_HEADER_BYTES;
  for (let left = readU32(entry, at - 4); left > 0; left--) {
    const start = at + 4;
    if (start >= entry.length) return false;
    at = start + readU32(entry, at);
    if (at > entry.length || !visitRequest(hasher, entry, start, at, visit)) return false;
  }
  return true;
}

function visitRequest(
  hasher: KeyHasher,
  bytes: Uint8Array,
  start: number,
  end: number,
  visit: (lock: number) => void,
): boolean {
  const op = bytes[start] as number;
  switch (op) {
    case Op.call:
    case Op.transaction:
    case Op.prepare:
    case Op.decide:
      footprint.read(hasher, bytes, start, end);
      for (const lock of footprint.locks) visit(lock);
      return !footprint.isWholeShard && !footprint.isUncertain;
    case Op.reap:
    case Op.evict:
    case Op.evictExpiring:
    case Op.evictForRules:
    case Op.demote:
      // Each item starts with its u64 hash.
      for (let at = start + COMMAND_HEADER_BYTES + 4; at + ITEM_REF_BYTES <= end; at += ITEM_REF_BYTES)
        visit(lockOf(readU32(bytes, at + 4)));
      return true;
    // `finish` changes only keys that its `prepare` has locked, and those can't be read until then.
    case Op.finish:
    case Op.forget:
    case Op.resolve:
    case Op.acknowledge:
    case Op.releaseReplies:
    case Op.storeScript:
    case Op.setBudget:
    case Op.setCeiling:
    case Op.limitLeases:
    case Op.promote:
    case Op.addLinks:
    case Op.mark:
      return true;
    default:
      return !isWriteOp(op);
  }
}
