/**
 * Replaces absolute expiries (EXAT, `expireAt`) by relative ones while the shard's time is ahead of the wall clock.
 *
 * A shard's time never goes back. When all clocks jumped ahead and were set right again, it stays ahead for a long
 * time, and items with an absolute expiry would expire too early. So the leader, which knows both clocks, writes the
 * remaining time into the log instead. All replicas apply the same bytes.
 */
import { ENTRY_HEADER_BYTES, readU32, writeU32 } from '../../base/index.js';
import { ExpiryKind, Op } from './command-encoding.js';
import { isScript } from './script-encoding.js';
import { isTransaction, nestedCommandsOf } from './transaction-encoding.js';
import { operandsAt } from './session-fields.js';

const TWO_TO_32 = 4294967296;
/** u8 kind | u64 milliseconds. */
const EXPIRY_BYTES = 9;

/**
 * Changes the commands of an entry in place: an absolute expiry after `wallMs` becomes a relative one. One that has
 * passed by the wall clock has also passed by the shard's time, and stays.
 */
export function makeExpiriesRelative(entry: Uint8Array, wallMs: number): void {
  changeCommands(entry, ENTRY_HEADER_BYTES, entry.length, wallMs);
}

/** Changes the commands `bytes[from, to)`, each of them behind its u32 length. They may be malformed inside. */
function changeCommands(bytes: Uint8Array, from: number, to: number, wallMs: number): void {
  for (let at = from; at + 4 <= to;) {
    const start = at + 4;
    at = start + readU32(bytes, at);
    if (at > to) return;
    if (at > start && isTransaction(bytes[start] as number)) {
      setWallClock(bytes, start, at, wallMs);
      changeCommands(bytes, nestedCommandsOf(bytes, start, at), at, wallMs);
    } else if (at > start && isScript(bytes[start] as number)) {
      setWallClock(bytes, start, at, wallMs);
    } else {
      makeExpiryRelative(bytes, start, at, wallMs);
    }
  }
}

/** Transactions and scripts begin with the wall clock, because their commands may read it, or compute an absolute expiry. */
function setWallClock(bytes: Uint8Array, start: number, end: number, wallMs: number): void {
  const at = operandsAt(bytes, start);
  if (at + 8 > end) return;
  writeU32(bytes, at, Math.floor(wallMs / TWO_TO_32));
  writeU32(bytes, at + 4, wallMs % TWO_TO_32);
}

/** Changes one command, as `makeExpiriesRelative` does. */
export function makeExpiryRelative(bytes: Uint8Array, start: number, end: number, wallMs: number): void {
  const kindAt = placeOfExpiry(bytes, start);
  const isThere = kindAt !== null && kindAt + EXPIRY_BYTES <= end;
  if (!isThere || bytes[kindAt] !== ExpiryKind.absolute) return;
  const leftMs = readU32(bytes, kindAt + 1) * TWO_TO_32 + readU32(bytes, kindAt + 5) - wallMs;
  if (leftMs <= 0) return;
  bytes[kindAt] = ExpiryKind.relative;
  writeU32(bytes, kindAt + 1, Math.floor(leftMs / TWO_TO_32));
  writeU32(bytes, kindAt + 5, leftMs % TWO_TO_32);
}

/** Position of the expiry kind in a command, with the u64 expiry behind it; null for commands without an expiry. */
function placeOfExpiry(bytes: Uint8Array, start: number): number | null {
  const operands = operandsAt(bytes, start);
  switch (bytes[start]) {
    case Op.set:
    case Op.expire:
      return operands + 1;
    case Op.getEx:
      return operands;
    case Op.setIf:
      return operands + 2;
    case Op.cas:
      return operands + 9;
    default:
      return null;
  }
}
