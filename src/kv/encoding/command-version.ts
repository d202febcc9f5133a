/** The cluster version that a command needs, so that a leader can keep newer commands out of its log. */
import { readU32, SESSIONS_SINCE, TRANSACTIONS_SINCE } from '../../base/index.js';
import { databaseOf, isNewOp, isWriteOp, Op } from './command-encoding.js';
import { KvError } from './result.js';
import { COMMAND_HEADER_BYTES, hasSession } from './session-fields.js';
import { isTransaction, NESTED_LENGTH_BYTES, nestedCommandsOf } from './transaction-encoding.js';

/** By op. An op that this build doesn't know may come from a newer build, so no version allows it. */
const OP_SINCE: number[] = new Array<number>(256).fill(Infinity);
for (const op of Object.values(Op)) OP_SINCE[op] = isNewOp(op) ? TRANSACTIONS_SINCE : 1;

/**
 * Returns the error for the command `bytes[start, end)` if it, or a command nested in it, is newer than
 * `clusterVersion`. Returns null otherwise, also for a malformed command: every build rejects that the same way.
 */
export function versionErrorOf(
  bytes: Uint8Array,
  start: number,
  end: number,
  clusterVersion: number,
): KvError | null {
  if (end - start < COMMAND_HEADER_BYTES) return null;
  if (versionOfHeader(bytes, start) > clusterVersion) return KvError.notServedYet;
  const op = bytes[start] as number;
  if (clusterVersion < SESSIONS_SINCE && isWriteOp(op) && hasSession(bytes, start))
    return KvError.sessionsFull;
  if (!isTransaction(op)) return null;
  let at = nestedCommandsOf(bytes, start, end);
  while (at + NESTED_LENGTH_BYTES + COMMAND_HEADER_BYTES <= end) {
    const length = readU32(bytes, at);
    at += NESTED_LENGTH_BYTES;
    if (length >= COMMAND_HEADER_BYTES && versionOfHeader(bytes, at) > clusterVersion)
      return KvError.notServedYet;
    at += length;
  }
  return null;
}

function versionOfHeader(bytes: Uint8Array, start: number): number {
  const since = OP_SINCE[bytes[start] as number] as number;
  return databaseOf(bytes, start) === 0 ? since : Math.max(since, TRANSACTIONS_SINCE);
}
