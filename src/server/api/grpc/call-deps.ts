/** The dependencies, limits and shared objects that the server provides to its calls and streams. */
import type { Login } from '../../access/index.js';
import type { ByteWriter, ErrorReason, MonoMs } from '../../../foundation/base/index.js';
import type { CommandGateway, Request, SessionGrants } from '../../gateway/port.js';
import type { ClusterDirectory } from '../../../foundation/topology/index.js';
import { hasSession, isWriteOp, type SessionFieldsSlot } from '../../../shard/protocol/index.js';
import type { CallerOutput, Clock, TraceLog, Tracer } from '../../../foundation/ports/index.js';
import type { LimitHits } from '../limit-hits.js';
import type { ScriptStore } from '../script-store.js';
import type { BlockingCalls } from './blocking-call.js';
import type { GrpcMetrics } from './metrics.js';
import type { Rejection } from './operation.js';
import type { OperationOutcome, OutcomeEncoder } from './operation-outcome.js';

// Fixed limits. The limits on unread results and pending operations are in stream-flow-control.ts.

/** A stream's response is sent as soon as it reaches this size, without waiting for the end of the event loop turn. */
export const RESPONSE_BYTES_FLUSH = 256 * 1024;
/** The space that is reserved in a message for everything other than its values. */
export const MESSAGE_MARGIN_BYTES = 1024;
/** Changes to the shard map are collected for this long before the map is sent to its watchers. */
export const MAP_CHANGE_DELAY_MS = 50;
/** If a watcher hasn't read the previous map yet, sending the new map is retried after this delay. */
export const MAP_RETRY_MS = 500;

/** A larger part of `limits.outputBytesMax` would close the connection, together with the replies before it. */
const VALUE_SHARE_MAX = 15 / 16;
const VALUE_TOO_LARGE: Rejection = {
  reason: 'TOO_LARGE',
  message:
    'the value does not fit in a message (limits.grpcMessageBytesMax and limits.outputBytesMax): ' +
    'use a Pipeline call with accepts_parts, which streams the reply, or POST /v1/call in HTTP',
};

export interface GrpcLimits {
  readonly valueBytesMax: number;
  /** The size limit of a transaction. */
  readonly commandBytesMax: number;
  /** How many bytes of results a client may leave unread (server/gateway/replies/unordered-window.ts). */
  readonly outputBytesMax: number;
  /** The default and maximum request timeout, apart from the time spent waiting for a long request. */
  readonly requestTimeoutMs: number;
  /** The message size limit. A read's result that doesn't fit is replaced by a `TOO_LARGE` error. */
  readonly grpcMessageBytesMax: number;
}

/** The node's slow log. */
export interface SlowOperationLog {
  isSlow(durationMs: number): boolean;
  /**
   * Whether to copy the key of an operation that starts now, in case the operation turns out to be slow. This is true
   * only if another operation was slow recently.
   */
  remembersKeys(nowMs: MonoMs): boolean;
  /** Reports a slow operation. `key` is null if the key was not kept. */
  onSlowOperation(name: string, key: Uint8Array | null, durationMs: number, login: Login): void;
}

export interface CallDeps {
  readonly slowLog: SlowOperationLog;
  readonly gateway: CommandGateway;
  readonly sessions: SessionGrants;
  readonly blockingCalls: BlockingCalls;
  readonly directory: ClusterDirectory;
  /** The time that absolute expiries refer to, which doesn't depend on this node's clock alone. */
  readonly clusterWallMs: () => number;
  readonly clock: Clock;
  readonly limits: GrpcLimits;
  readonly limitHits: LimitHits;
  readonly tracer: Tracer | null;
  readonly trace: TraceLog;
  readonly metrics: GrpcMetrics;
  readonly encoder: OutcomeEncoder;
  /** The buffer for encoding the next command. Valid until the next operation. */
  readonly scratch: ByteWriter;
  /** Reused for every request to the gateway. */
  readonly request: Request;
  /**
   * The current operation's session and sequence number, which identify a retried write. Valid until the next
   * operation.
   */
  readonly sessionFields: SessionFieldsSlot;
  /** The most recently decoded outcome. Valid until the next one is decoded. */
  readonly outcome: OperationOutcome;
  readonly scripts: ScriptStore;
  scriptsEnabled(): boolean;
  clusterVersion(): number;
  /** Writes one line to the debug log. It omits the error's message, which may quote the request. */
  logFailure(call: string, reason: ErrorReason, correlationId: string): void;
}

/** Whose value may exceed the limit on a message: a write's, and that of a read with `accepts_large_values`. */
export const ValueOf = { read: 0, largeRead: 1, write: 2, sessionWrite: 3 } as const;
export type ValueOf = (typeof ValueOf)[keyof typeof ValueOf];

/**
 * Returns an error if a value doesn't fit in a message, or null if it may be sent. Tells `output` about a write's value or
 * a large one, so that it doesn't make the connection exceed its limit.
 */
export function checkValue(
  limits: GrpcLimits,
  output: CallerOutput | undefined,
  of: ValueOf,
  valueBytes: number,
): Rejection | null {
  const isLarge =
    valueBytes + MESSAGE_MARGIN_BYTES > limits.grpcMessageBytesMax ||
    valueBytes > limits.outputBytesMax * VALUE_SHARE_MAX;
  if (isLarge && of === ValueOf.read) return VALUE_TOO_LARGE;
  if (isLarge || of >= ValueOf.write) output?.keep(valueBytes);
  return null;
}

export function valueOfCommand(command: Uint8Array): ValueOf {
  if (!isWriteOp(command[0] as number)) return ValueOf.read;
  return hasSession(command, 0) ? ValueOf.sessionWrite : ValueOf.write;
}
