/** What calls and streams get from their server: collaborators, limits, and objects that all of them share. */
import type { Login } from '../../access/index.js';
import type { ByteWriter, ErrorReason, MonoMs } from '../../base/index.js';
import type { RequestHeader } from '../../codec/cache/index.js';
import type { ClusterDirectory, CommandGateway } from '../../gateway/index.js';
import type { SessionFieldsSlot } from '../../kv/index.js';
import type { Clock, Tracer } from '../../ports/index.js';
import type { GrpcMetrics } from './metrics.js';
import type { OperationOutcome, OutcomeEncoder } from './operation-outcome.js';

// Limits that are not settings. Those on unread results and pending operations are in stream-flow-control.ts.

/** A response of a stream that has become this large is sent at once, and not at the end of the turn. */
export const RESPONSE_BYTES_FLUSH = 256 * 1024;
/** Keys or operations of one batch call: few enough that a failure for each of them fits into the smallest message. */
export const BATCH_OPERATIONS_MAX = 4096;
/** What a message needs besides one value that fills it. */
export const MESSAGE_MARGIN_BYTES = 1024;
/** The shard map is sent to its watchers this long after a change, together with other changes that come meanwhile. */
export const MAP_CHANGE_DELAY_MS = 50;
/** When a watcher has not read the map before, the new one is tried again after this time. */
export const MAP_RETRY_MS = 500;

export interface GrpcLimits {
  readonly valueBytesMax: number;
  /** The largest transaction. */
  readonly commandBytesMax: number;
  /** Results that the client of a stream may leave unread; above it the stream ends. */
  readonly outputBytesMax: number;
  /** Default and maximum of a request's deadline. */
  readonly requestTimeoutMs: number;
  /** The largest message. A result that does not fit is answered with `TOO_LARGE`. */
  readonly grpcMessageBytesMax: number;
}

/** The node's slow log. */
export interface SlowOperationLog {
  isSlow(durationMs: number): boolean;
  /** Whether the key of an operation that begins now should be kept, as long as operations are slow. */
  remembersKeys(nowMs: MonoMs): boolean;
  /** `key` is null if it was not kept. */
  onSlowOperation(name: string, key: Uint8Array | null, durationMs: number, login: Login): void;
}

export interface CallDeps {
  readonly slowLog: SlowOperationLog;
  readonly gateway: CommandGateway;
  readonly directory: ClusterDirectory;
  readonly clock: Clock;
  readonly limits: GrpcLimits;
  readonly tracer: Tracer | null;
  readonly metrics: GrpcMetrics;
  readonly encoder: OutcomeEncoder;
  /** Where the next command is encoded; valid until the next operation. */
  readonly scratch: ByteWriter;
  /** The session of the operation at hand; valid until the next one. */
  readonly sessionFields: SessionFieldsSlot;
  /** The outcome read last; valid until the next one. */
  readonly outcome: OperationOutcome;
  clusterVersion(): number;
  /** Writes one line to the debug log. */
  logFailure(call: string, reason: ErrorReason, message: string, correlationId: string): void;
}

/** When a request has to be answered. `callMs` is the time that is left by gRPC's own deadline, Infinity without one. */
export function deadlineOf(deps: CallDeps, header: RequestHeader, nowMs: MonoMs, callMs: number): MonoMs {
  const askedMs = header.deadlineMs === 0 ? Infinity : header.deadlineMs;
  return nowMs + Math.min(askedMs, callMs, deps.limits.requestTimeoutMs);
}
