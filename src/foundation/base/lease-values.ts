/**
 * The values by which the server recognizes the SDK's leases (docs/design/memory.md#what-is-evictable). A lease is a
 * key that a client holds for a limited time: a lock, a permit, a leadership, a running `idempotent` call, or the right
 * to load a value. It recognizes the results of `idempotent` calls in the same way. These functions affect the results of commands, so changing them needs a new cluster version.
 */
import { encodeUtf8 } from './utf8.js';

/**
 * A held lock's value starts with this prefix and random hexadecimal digits that identify the owner. If an application
 * uses the lock to elect a leader, the fencing token and the leader's name follow, each after a space.
 */
export const OWNER_PREFIX = 'held by ';
export const OWNER_DIGITS = 32;
const PREFIX_BYTES = encodeUtf8(OWNER_PREFIX);
const OWNER_BYTES = PREFIX_BYTES.length + OWNER_DIGITS;
/** Enough for a leader's longest name. The cold tier keeps values of this length with their keys. */
export const LEASE_VALUE_BYTES_MAX = 1024;
const SPACE = 0x20;
/** Follows the owner in the lease of a running `idempotent` call. Spaces then reserve room for the result. */
export const RUNNING_MARK = encodeUtf8(' running');
/** Precedes the JSON of an `idempotent` call's result. It is white space, so a reader needn't know it. */
export const RESULT_MARK = encodeUtf8('\t\r \n\t\t \r\r\n \t\r  \t');

export function isLeaseValue(bytes: Uint8Array, start: number, end: number): boolean {
  return isLockValue(bytes, start, end) || isLoadLease(bytes, start, end);
}

/** Whether this is the value of a held lock, permit or leadership, or of a running `idempotent` call. */
export function isLockValue(bytes: Uint8Array, start: number, end: number): boolean {
  if (end - start < OWNER_BYTES || end - start > LEASE_VALUE_BYTES_MAX) return false;
  let i = 0;
  for (; i < PREFIX_BYTES.length; i++) if (bytes[start + i] !== PREFIX_BYTES[i]) return false;
  for (; i < OWNER_BYTES; i++) if (!isHexDigit(bytes[start + i] as number)) return false;
  return start + i === end || bytes[start + i] === SPACE;
}

/** Whether this is the placeholder that the SDK stores while it loads a value (docs/design/clients.md#leases-and-outcomes). */
export function isLoadLease(bytes: Uint8Array, start: number, end: number): boolean {
  return (
    end - start === 4 &&
    bytes[start] === 0xff &&
    bytes[start + 1] === 0x51 &&
    bytes[start + 2] === 0x08 &&
    bytes[start + 3] === 0x02
  );
}

export function isRunningCall(bytes: Uint8Array, start: number, end: number): boolean {
  return isLockValue(bytes, start, end) && startsWith(bytes, start + OWNER_BYTES, end, RUNNING_MARK);
}

export function isResultValue(bytes: Uint8Array, start: number, end: number): boolean {
  return startsWith(bytes, start, end, RESULT_MARK);
}

function startsWith(bytes: Uint8Array, start: number, end: number, mark: Uint8Array): boolean {
  if (end - start < mark.length) return false;
  for (let i = 0; i < mark.length; i++) if (bytes[start + i] !== mark[i]) return false;
  return true;
}

function isHexDigit(byte: number): boolean {
  return (byte >= 0x30 && byte <= 0x39) || (byte >= 0x61 && byte <= 0x66);
}
