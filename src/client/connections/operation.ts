/**
 * One operation: the request, and the callbacks for its response. Each call creates one such object, which the
 * dispatcher keeps in a row of its table. This file also decides whether a failed operation can be retried, and which
 * error its caller gets.
 */
import {
  assert,
  ERROR_REASONS,
  isLackOfMemory,
  piecedLength,
  QuorateError,
  reasonFromNumber,
  type ErrorReason,
  type Pieced,
} from '../../foundation/base/index.js';
import {
  isReadKind,
  isShardKind,
  OperationKind,
  type CacheExpiryKind,
  type CacheSetCondition,
  Consistency,
  type ErrorMessage,
  type PipelineRequestWriter,
} from '../../foundation/cache-codec/index.js';

/** The response to an operation. It is a view of the response message, and is valid only during `onReply`. */
export interface OperationReply {
  readonly found: boolean;
  readonly applied: boolean;
  /** The value is `bytes[valueStart, valueEnd)`. */
  readonly bytes: Uint8Array;
  readonly valueStart: number;
  readonly valueEnd: number;
  /** If the value is the last part of a long reply, the parts before it. */
  readonly earlierParts?: readonly Uint8Array[];
  /** True if `bytes` is exactly the value, and may be kept (see `ClientOperation.returnsBytes`). */
  readonly isOwned?: boolean;
  readonly version: number;
  /**
   * The result's `number` field, such as the sum of an increment. It is a bigint only outside the safe integer range.
   */
  readonly number: number | bigint;
  readonly ttlMs: number;
}

/** Receives the results for the `otherKeys` of a get that asks for them too (docs/design/clients.md#batches-of-reads). */
export interface FurtherReads {
  /** The total size of those keys. */
  readonly bytes: number;
  /** `position` is the key's index in `otherKeys`. */
  onReply(position: number, reply: OperationReply): void;
  /** Calls `add` with a get for each key that has no result. `add` returns the get's handle. */
  separate(add: (position: number, get: ClientOperation) => number): void;
}

/**
 * Fields that the operation's kind doesn't use are zero or empty. `key` and `value` must not change while the operation
 * is pending.
 */
export interface ClientOperation {
  readonly kind: OperationKind;
  readonly key: Uint8Array;
  /**
   * The database of `key`. Default 0. This field isn't sent to the server. It is needed to find the key's shard,
   * because a placement rule can keep a database or prefix in one shard. `UNPLACED` ignores those rules. Use it for a
   * dummy `key` that was chosen only because it hashes to the desired shard.
   */
  readonly database?: number;
  /** Its keys other than `key`. The dispatcher uses them to keep calls in order, and sends them only with `further`. */
  otherKeys?: readonly Uint8Array[];
  /** Set for a get that also asks for its `otherKeys`. The dispatcher clears both fields when it separates them. */
  further?: FurtherReads | null;
  /** Set for a transaction or a `call` that is known to use no keys but `key` and `otherKeys`. */
  readonly listsAllKeys?: boolean;
  /** The value to write. For a transaction, a scan or a `call` (any Redis command), this is the encoded message. */
  readonly value: Pieced;
  readonly expiryKind: CacheExpiryKind;
  readonly expiryMs: number;
  readonly condition: CacheSetCondition;
  readonly keepTtl: boolean;
  readonly expectedVersion: number;
  readonly delta: number | bigint;
  readonly withMeta: boolean;
  readonly ttlOnly?: boolean;
  readonly envelopeOnly?: boolean;
  /** True for a get that the cluster should leave out of the hit rate (see dispatch/read-reports.ts). */
  readonly isUncounted?: boolean;
  /** True for a get whose caller receives the stored bytes. A compressed value is then expanded into a buffer of its own. */
  readonly returnsBytes?: boolean;
  /** True for a write whose value must never be compressed, or has turned out not to shrink. */
  staysPlain?: boolean;
  /** True for a `call` whose command is known not to write. */
  readonly isReadCommand?: boolean;
  /** True for one of a script's first runs. Later operations on `key` aren't sent until it has a response. */
  readonly isScriptTrial?: boolean;
  readonly consistency: Consistency;
  /** True for one of the SDK's own linearizable reads that is routed like a `stale` read (see `isReplicaRead`). */
  readonly isForAnyReplica?: boolean;
  /** Applies to `stale` reads. Undefined or 0 selects the server's default. */
  readonly maxStalenessMs?: number;
  /** The W3C `traceparent` of the call's span. Undefined or empty if there is no sampled span. */
  readonly traceParent?: string;
  /**
   * True if the write isn't essential to the caller. If memory or the disk is full, the write fails immediately instead
   * of being retried until its deadline. If the shard is slow, it fails once there is no time for another whole attempt.
   */
  readonly isOptional?: boolean;
  /** True if the application has set no deadline. The operation then waits for long requests, unless it is a get. */
  readonly hasDefaultDeadline?: boolean;
  /** A circuit breaker's probe, which is sent even when the stream's window is full. */
  readonly isProbe?: boolean;
  /**
   * Set if the operation is part of a call that holds back all later calls (see `ShardQueues.raiseBarrier`). Otherwise
   * undefined or 0.
   */
  readonly barrier?: number;
  /** Called when a node reports that the operation is waiting for a long request. */
  onWaiting?(): void;
  /** Exactly one of these two callbacks is called, once, and never from inside `submit` or `cancel`. */
  onReply(reply: OperationReply): void;
  onFailure(error: QuorateError): void;
}

export const NO_KEYS: readonly Uint8Array[] = [];

/** Whether the operation only reads. A read can be retried regardless of what happened to the first attempt. */
export function isRead(operation: ClientOperation): boolean {
  return isReadKind(operation.kind) || operation.isReadCommand === true;
}

/**
 * Whether the operation is a read that is sent to any replica. Such a read isn't ordered with other operations on its
 * key.
 */
export function isReplicaRead(operation: ClientOperation): boolean {
  return (
    isRead(operation) && (operation.consistency === Consistency.stale || operation.isForAnyReplica === true)
  );
}

export function isOnAllKeys({ kind }: ClientOperation): boolean {
  return kind === OperationKind.clear || kind === OperationKind.scan;
}

/** Whether the operation may use keys that it doesn't list, as a script or a clear does. */
export function hasUnknownKeys({ kind, listsAllKeys }: ClientOperation): boolean {
  return isShardKind(kind) && listsAllKeys !== true;
}

/** The keys on which the operation keeps its place in the call order. */
export function orderedKeysOf(operation: ClientOperation): readonly Uint8Array[] {
  const { key, otherKeys = NO_KEYS } = operation;
  if (isOnAllKeys(operation) || isReplicaRead(operation)) return NO_KEYS;
  return otherKeys.length === 0 ? [key] : [key, ...otherKeys];
}

/**
 * Whether the operation may contain a key's version, a scan cursor or a slot that selects a shard. These would mean
 * something different in another cluster.
 */
export function dependsOnCluster({ kind, expectedVersion }: ClientOperation): boolean {
  return expectedVersion !== 0 || isShardKind(kind);
}

/** The bytes counted for each operation in addition to its key and value. */
const OPERATION_OVERHEAD_BYTES = 64;

export function operationBytes(operation: ClientOperation): number {
  const { key, value, further } = operation;
  return key.length + piecedLength(value) + (further?.bytes ?? 0) + OPERATION_OVERHEAD_BYTES;
}

export function furtherKeysOf({
  further = null,
  otherKeys = NO_KEYS,
}: ClientOperation): readonly Uint8Array[] {
  return further === null ? NO_KEYS : otherKeys;
}

/** How many operations it counts as in limits, where each further key counts as one. */
export function weightOf(operation: ClientOperation): number {
  return 1 + furtherKeysOf(operation).length;
}

/** Writes the operation to a message, with this ID. `compressed` replaces its value. */
export function writeOperation(
  w: PipelineRequestWriter,
  id: number,
  operation: ClientOperation,
  compressed: Uint8Array | null = null,
): void {
  const { kind, key, expiryKind, expiryMs, condition, keepTtl, expectedVersion, delta, withMeta } = operation;
  const value = compressed ?? operation.value;
  const mode = compressed !== null ? 'compressed' : operation.staysPlain === true ? 'staysPlain' : 'usual';
  switch (kind) {
    case OperationKind.get:
      w.get(
        id,
        key,
        withMeta,
        operation.ttlOnly,
        operation.envelopeOnly,
        operation.isUncounted,
        withMeta,
        furtherKeysOf(operation),
      );
      return;
    case OperationKind.set:
      w.set(id, key, value, expiryKind, expiryMs, condition, keepTtl, mode);
      return;
    case OperationKind.delete:
      w.delete(id, key);
      return;
    case OperationKind.compareAndSet:
      w.compareAndSet(id, key, expectedVersion, value, expiryKind, expiryMs, keepTtl, mode);
      return;
    case OperationKind.compareAndDelete:
      w.compareAndDelete(id, key, expectedVersion);
      return;
    case OperationKind.increment:
      w.increment(id, key, delta);
      return;
    case OperationKind.touch:
      w.touch(id, key, expiryKind, expiryMs);
      return;
    case OperationKind.persist:
      w.persist(id, key);
      return;
    case OperationKind.transaction:
    case OperationKind.scan:
    case OperationKind.clear:
    case OperationKind.call:
      w.ofShard(id, key, kind, value);
      return;
    case OperationKind.none:
      assert(false, 'an operation has a kind');
  }
}

// Failures

/** The errors that a `resolve` gets only as the stored reply of its write, or once that is known not to have run. */
const OUTCOMES: ReadonlySet<ErrorReason> = new Set([
  'NOT_A_NUMBER',
  'OVERFLOW',
  'WRONG_TYPE',
  'PREFIX_FULL',
  'TOO_LARGE',
  'INVALID_ARGUMENT',
  'READ_ONLY',
  'REJECTED',
  'PERMISSION_DENIED',
  'UNSUPPORTED_VERSION',
  'INCOMPLETE',
]);

/** Whether this response to a `resolve` tells what became of the write. */
export function isOutcome(reason: ErrorReason): boolean {
  return reason === 'NOT_APPLIED' || reason === 'SEVERAL_SHARDS' || OUTCOMES.has(reason);
}

/** Whether the operation can be sent again after this error. A write can only after a definite rejection. */
export function mayRepeat(operation: ClientOperation, reason: ErrorReason): boolean {
  const { retry, definite } = ERROR_REASONS[reason];
  // The leader has already waited for whatever could bring memory. Retries would only hold up the calls behind this one.
  if (retry === 'never' || reason === 'PREFIX_FULL' || reason === 'OUT_OF_MEMORY') return false;
  if (operation.isOptional === true && (isLackOfMemory(reason) || reason === 'DISK_FULL')) return false;
  return isRead(operation) || definite;
}

/**
 * Returns the error for the caller. A write that may have taken effect gets `OUTCOME_UNKNOWN`, regardless of the
 * server's reason. The server may also return `OUTCOME_UNKNOWN` for a read that went through the log. Such a read gets
 * `UNAVAILABLE` instead, because it changed nothing and can be retried.
 */
export function errorOf(operation: ClientOperation, message: ErrorMessage): QuorateError {
  const given = reasonFromNumber(message.reason);
  const reason = isRead(operation) && given === 'OUTCOME_UNKNOWN' ? 'UNAVAILABLE' : given;
  const isUnknown = !ERROR_REASONS[reason].definite && reason !== 'INCOMPLETE' && !isRead(operation);
  const details: Record<string, string | number> = {};
  if (message.shard !== 0) details['shard'] = message.shard;
  if (message.leaderNode !== 0) details['leaderNode'] = message.leaderNode;
  if (message.leaderAddress !== '') details['leaderAddress'] = message.leaderAddress;
  if (message.mapVersion !== 0) details['mapVersion'] = message.mapVersion;
  if (message.retryAfterMs !== 0) details['retryAfterMs'] = message.retryAfterMs;
  if (isUnknown && reason !== 'OUTCOME_UNKNOWN') details['reason'] = reason;
  return new QuorateError(isUnknown ? 'OUTCOME_UNKNOWN' : reason, message.message || reason, details);
}

/**
 * Returns the error for a rejected write that can't be retried because a later operation superseded it (see
 * key-index.ts). Sessions are internal, so a session error becomes UNAVAILABLE.
 */
export function supersededError(rejection: QuorateError): QuorateError {
  if (!['SESSION_EXPIRED', 'SESSIONS_FULL', 'NOT_APPLIED'].includes(rejection.code)) return rejection;
  return new QuorateError(
    'UNAVAILABLE',
    'the write was not applied: its first attempt was rejected, and a later operation on its key completed before the retry',
    rejection.details,
    { cause: rejection },
  );
}

/**
 * The error for an operation whose deadline passed while it was waiting to be sent. `rejection` is why the last attempt
 * failed, if there was one. `unreachable` is why no node can be reached, or empty if one can. `wasHeld` is true if the
 * operation has had to wait for an earlier one on its keys.
 */
export function notSentInTime(
  rejection: QuorateError | null,
  unreachable = '',
  wasHeld = false,
): QuorateError {
  if (rejection === null) {
    const when = wasHeld
      ? 'after waiting for earlier calls on its keys'
      : 'before the operation could be sent';
    return deadlinePassed(when, unreachable);
  }
  if (rejection.code === 'OUTCOME_UNKNOWN' || rejection.code === 'UNAUTHENTICATED') return rejection;
  return new QuorateError(
    'DEADLINE_EXCEEDED',
    `the deadline passed while retrying after ${rejection.code}: ${rejection.message}`,
    { ...rejection.details, lastReason: rejection.code },
    { cause: rejection },
  );
}

/** Creates a DEADLINE_EXCEEDED error. `unreachable` is why no node can be reached, or empty if one can. */
export function deadlinePassed(when: string, unreachable: string): QuorateError {
  const message = `the deadline passed ${when}`;
  if (unreachable === '') return new QuorateError('DEADLINE_EXCEEDED', message);
  const cause = new QuorateError('UNAVAILABLE', unreachable);
  return new QuorateError('DEADLINE_EXCEEDED', `${message} (${unreachable})`, {}, { cause });
}

/** The error for an operation whose deadline passed after it was sent. */
export function noReplyInTime(operation: ClientOperation, address: string): QuorateError {
  if (isRead(operation)) {
    return new QuorateError('DEADLINE_EXCEEDED', `${address} did not respond before the deadline`, {
      address,
    });
  }
  return new QuorateError(
    'OUTCOME_UNKNOWN',
    `${address} did not respond before the deadline; the write may have taken effect, or may take effect later`,
    { address },
  );
}

/** The error for a write whose stream broke after the write was sent. */
export function lostWithStream(address: string, why: string): QuorateError {
  return new QuorateError(
    'OUTCOME_UNKNOWN',
    `the connection to ${address} was lost before the response arrived; the write may have taken effect (${why})`,
    { address },
  );
}

/** The error for a write in doubt whose outcome can't be looked up, because it has no session or that session is gone. */
export function withoutSession({ message, details }: QuorateError): QuorateError {
  return new QuorateError('OUTCOME_UNKNOWN', message, { reason: 'SESSION_EXPIRED', ...details });
}

export function isWrongType(error: unknown): boolean {
  return QuorateError.is(error) && error.code === 'WRONG_TYPE';
}

export function clusterWasReplaced(): QuorateError {
  return new QuorateError('UNAVAILABLE', 'the cluster was replaced by another one during the call');
}

export function clientIsClosed(what: 'client' | 'namespace' = 'client'): QuorateError {
  return new QuorateError('UNAVAILABLE', `the ${what} is closed`);
}
