/**
 * Decides whether a result that has a value may be queued for its client (docs/decisions/0029-replies-that-wait.md). A
 * value's size is known only when the shard returns it. By then, thousands of values may be arriving in one turn,
 * faster than any client can read them.
 *
 * A read whose value doesn't fit is rejected, and the client retries it. A write's value is sent whatever its size,
 * because it may be the only copy. Instead, the gateway delays further writes while `hasRoomForWrite` is false.
 */
import type { ClientMemory } from '../../base/index.js';
import { hasSession, isWriteOp } from '../../protocol/index.js';
import type { CallerOutput } from '../../ports/index.js';
import { MESSAGE_MARGIN_BYTES, type GrpcLimits } from './call-deps.js';
import type { Rejection } from './operation.js';

/**
 * What a result belongs to. A `sessionWrite` is in the client's own session, so the shard keeps its result. A `largeRead`
 * may exceed the limit on a message, because its client has set `accepts_large_values`.
 */
export const ResultOf = { read: 0, write: 1, sessionWrite: 2, largeRead: 3 } as const;
export type ResultOf = (typeof ResultOf)[keyof typeof ResultOf];

/** The output counts as full above this fraction of its limit. */
const FULL_RATIO = 1 / 2;
/** Below this fraction, a read may return a value that fills the output by itself. */
const EMPTY_RATIO = 1 / 32;
/**
 * Above this multiple of the limit, a write in the client's session has to fetch its result again. Otherwise a client
 * could fill the node's memory by repeating one write with a large result.
 */
const SESSION_WRITES_RATIO = 4;

/** A shorter value is sent even if the node's memory for clients is full. */
const CHECKED_BYTES_MIN = 64 * 1024;

export interface AdmissionDeps {
  readonly limits: GrpcLimits;
  readonly gateway: { readonly memory: ClientMemory };
}

const TOO_MUCH_UNREAD: Rejection = {
  reason: 'OVERLOADED',
  message: 'the client has too many unread results: read them, then retry this operation',
};
const NODE_IS_FULL: Rejection = {
  reason: 'OVERLOADED',
  message: "the node's memory for unread results is full: retry this operation later",
};
const RESULT_TOO_LARGE: Rejection = {
  reason: 'TOO_LARGE',
  message:
    'the value does not fit in a message (limits.grpcMessageBytesMax and limits.outputBytesMax): ' +
    'use a Pipeline call with accepts_parts, which streams the reply, or POST /v1/call in HTTP',
};
const RESULT_KEPT: Rejection = {
  reason: 'OUTCOME_UNKNOWN',
  message:
    'the client has too many unread results: read them, then retry this write with the same sequence to get its result',
};

export function resultOfCommand(command: Uint8Array): ResultOf {
  if (!isWriteOp(command[0] as number)) return ResultOf.read;
  return hasSession(command, 0) ? ResultOf.sessionWrite : ResultOf.write;
}

/** `fillRatio` is the size of the client's unread results as a fraction of their limit. */
export function hasRoomForWrite(
  { gateway }: AdmissionDeps,
  output: CallerOutput | undefined,
  fillRatio: number,
): boolean {
  return Math.max(fillRatio, output?.sharedFillRatio ?? 0) <= FULL_RATIO && !gateway.memory.isFull;
}

/**
 * Returns the error that replaces a result with a value of `valueBytes`, or null if the result may be sent. It tells
 * `output` about a write's result or a large value, so that they don't make the connection exceed its limit.
 */
export function admitResult(
  { limits, gateway }: AdmissionDeps,
  output: CallerOutput | undefined,
  fillRatio: number,
  of: ResultOf,
  valueBytes: number,
): Rejection | null {
  // An error would take about as much space as a short value.
  const isShort = valueBytes <= MESSAGE_MARGIN_BYTES;
  if (of === ResultOf.read || of === ResultOf.largeRead) {
    const valueRatio = valueBytes / limits.outputBytesMax;
    const isLarge =
      valueBytes + MESSAGE_MARGIN_BYTES > limits.grpcMessageBytesMax || valueRatio > 1 - 2 * EMPTY_RATIO;
    if (isLarge && of === ResultOf.read) return RESULT_TOO_LARGE;
    if (valueBytes >= CHECKED_BYTES_MIN && !gateway.memory.hasRoomFor(valueBytes)) return NODE_IS_FULL;
    if (!isShort && fillRatio > EMPTY_RATIO && fillRatio + valueRatio > FULL_RATIO) return TOO_MUCH_UNREAD;
    if (!isLarge) return null;
  }
  if (of === ResultOf.sessionWrite && !isShort && fillRatio > SESSION_WRITES_RATIO) return RESULT_KEPT;
  output?.keep(valueBytes);
  return null;
}

/**
 * Like `admitResult`, for a result of `resultBytes` that is sent in parts. `heldBytes` is the size of the stream's other
 * such results.
 */
export function admitLongResult(
  { limits, gateway }: AdmissionDeps,
  of: ResultOf,
  resultBytes: number,
  heldBytes: number,
): Rejection | null {
  if (of === ResultOf.write || resultBytes <= MESSAGE_MARGIN_BYTES) return null;
  if (of === ResultOf.sessionWrite)
    return heldBytes > SESSION_WRITES_RATIO * limits.outputBytesMax ? RESULT_KEPT : null;
  if (heldBytes > 0 && heldBytes + resultBytes > FULL_RATIO * limits.outputBytesMax) return TOO_MUCH_UNREAD;
  return gateway.memory.hasRoomFor(resultBytes) ? null : NODE_IS_FULL;
}
