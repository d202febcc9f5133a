/**
 * One operation of a caller: the request, and the callbacks for its answer. Each call makes one such object, which the dispatcher
 * keeps in a row of its table. Also decides whether a failed operation may be retried, and which error its caller gets.
 */
import {
  assert,
  ERROR_REASONS,
  isForAnyReplica,
  QuorateError,
  reasonFromNumber,
  type ErrorReason,
} from '../../base/index.js';
import {
  isReadKind,
  isShardKind,
  OperationKind,
  type CacheExpiryKind,
  type CacheSetCondition,
  type Consistency,
  type ErrorMessage,
  type PipelineRequestWriter,
} from '../../codec/cache/index.js';

/** The answer to an operation. It is read from the response: valid only during `onAnswer`. */
export interface OperationAnswer {
  readonly found: boolean;
  readonly applied: boolean;
  /** The value is `bytes[valueStart, valueEnd)`. */
  readonly bytes: Uint8Array;
  readonly valueStart: number;
  readonly valueEnd: number;
  readonly version: number;
  /** A number where that is exact, else a bigint. */
  readonly number: number | bigint;
  readonly ttlMs: number;
}

/** Fields that the kind does not use are zero or empty. `key` and `value` must not be changed before the answer. */
export interface ClientOperation {
  readonly kind: OperationKind;
  readonly key: Uint8Array;
  /** The database of `key`, or `UNPLACED` if the key only names a shard. Default: 0. It decides the queue, and isn't sent. */
  readonly database?: number;
  /** The keys of a transaction other than `key`. The dispatcher uses them to keep calls in order, and doesn't send them. */
  readonly otherKeys?: readonly Uint8Array[];
  /** The value to write. A transaction, a scan or a generic call has its encoded message here. */
  readonly value: Uint8Array;
  readonly expiryKind: CacheExpiryKind;
  readonly expiryMs: number;
  readonly condition: CacheSetCondition;
  readonly keepTtl: boolean;
  readonly expectedVersion: number;
  readonly delta: number | bigint;
  readonly withMeta: boolean;
  readonly ttlOnly?: boolean;
  /** A generic call whose command is known not to write. */
  readonly isReadCommand?: boolean;
  readonly consistency: Consistency;
  /** With `stale`; absent or 0: the server's default. */
  readonly maxStalenessMs?: number;
  /** W3C `traceparent` of the call's span; absent or empty without one that is sampled. */
  readonly traceParent?: string;
  /** The caller can do without this write: when there is no space, it fails at once, and is not repeated until its deadline. */
  readonly isOptional?: boolean;
  /** A breaker's probe, which is sent also when the stream's window is full. */
  readonly isProbe?: boolean;
  /** For the operations of a call that holds back all later ones: its barrier (`ShardQueues.raiseBarrier`). Otherwise absent or 0. */
  readonly barrier?: number;
  /** One of the two is called, once, and never from inside `submit` or `cancel`. */
  onAnswer(answer: OperationAnswer): void;
  onFailure(error: QuorateError): void;
}

export const NO_KEYS: readonly Uint8Array[] = [];

/** Reads may be sent again whatever became of the first attempt. */
export function isRead(operation: ClientOperation): boolean {
  return isReadKind(operation.kind) || operation.isReadCommand === true;
}

/** A read that any replica may answer: it has no order with the other operations on its key. */
export function isReplicaRead(operation: ClientOperation): boolean {
  return isRead(operation) && isForAnyReplica(operation.consistency);
}

/** Whether the operation may contain a version, a cursor or a shard's slot. Those mean something else in another cluster. */
export function dependsOnCluster({ kind, expectedVersion }: ClientOperation): boolean {
  return expectedVersion !== 0 || isShardKind(kind);
}

/** Counted for each operation besides its key and value. */
const OPERATION_OVERHEAD_BYTES = 64;

export function operationBytes(operation: ClientOperation): number {
  return operation.key.length + operation.value.length + OPERATION_OVERHEAD_BYTES;
}

/** Copies the operation into a message, under this id. */
export function writeOperation(w: PipelineRequestWriter, id: number, operation: ClientOperation): void {
  const { kind, key, value, expiryKind, expiryMs, condition, keepTtl, expectedVersion, delta, withMeta } =
    operation;
  switch (kind) {
    case OperationKind.get:
      w.get(id, key, withMeta, operation.ttlOnly);
      return;
    case OperationKind.set:
      w.set(id, key, value, expiryKind, expiryMs, condition, keepTtl);
      return;
    case OperationKind.delete:
      w.delete(id, key);
      return;
    case OperationKind.compareAndSet:
      w.compareAndSet(id, key, expectedVersion, value, expiryKind, expiryMs, keepTtl);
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

const STATE_MACHINE_ERRORS: ReadonlySet<ErrorReason> = new Set([
  'NOT_A_NUMBER',
  'OVERFLOW',
  'WRONG_TYPE',
  'PREFIX_FULL',
]);

/**
 * Whether the operation may be sent again after this error. A read may always; a write may after a definite refusal (the
 * command was in no log), and in a session also when its outcome is unknown. Neither may when no repetition helps.
 */
export function mayRepeat(operation: ClientOperation, reason: ErrorReason, inSession: boolean): boolean {
  const { retry, definite } = ERROR_REASONS[reason];
  if (retry === 'never') return false;
  // The session would give the same answer again, and operations on other prefixes would wait behind this one.
  if (reason === 'PREFIX_FULL') return false;
  if (operation.isOptional === true && (reason === 'OUT_OF_MEMORY' || reason === 'DISK_FULL')) return false;
  return isRead(operation) || definite || (inSession && reason === 'OUTCOME_UNKNOWN');
}

/**
 * The error for the caller. A write that may have taken effect is `OUTCOME_UNKNOWN`, whatever the server's reason is. A read
 * never has this error: the server may give it to a read that went through the log, but such a read has changed nothing and may
 * be sent again.
 */
export function errorOf(operation: ClientOperation, message: ErrorMessage): QuorateError {
  const given = reasonFromNumber(message.reason);
  const reason = isRead(operation) && given === 'OUTCOME_UNKNOWN' ? 'UNAVAILABLE' : given;
  const isUnknown = !ERROR_REASONS[reason].definite && !isRead(operation);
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
 * The error for a write in doubt whose later attempt was refused for good. An error of the state machine holds for the first
 * attempt, too; any other refusal says nothing of the first attempt.
 */
export function errorInDoubt(error: QuorateError, doubt: QuorateError): QuorateError {
  return STATE_MACHINE_ERRORS.has(error.code) ? error : doubt;
}

/**
 * The error for a refused write that was superseded (key-index.ts). Callers know nothing of sessions, so the refusal of a
 * session is not given as the reason.
 */
export function supersededError(refusal: QuorateError): QuorateError {
  if (!['SESSION_EXPIRED', 'SESSIONS_FULL', 'NOT_APPLIED'].includes(refusal.code)) return refusal;
  return new QuorateError(
    'UNAVAILABLE',
    'the write was not run: it was refused at first, and a later operation on its key was answered meanwhile',
    refusal.details,
    { cause: refusal },
  );
}

/**
 * The deadline passed while the operation was on no stream. `refusal`: why the last attempt failed. `unreachable`: as for
 * `deadlinePassed`.
 */
export function notSentInTime(refusal: QuorateError | null, unreachable = ''): QuorateError {
  if (refusal === null) {
    return deadlinePassed('before the operation could be sent', unreachable);
  }
  if (refusal.code === 'OUTCOME_UNKNOWN' || refusal.code === 'UNAUTHENTICATED') return refusal;
  return new QuorateError(
    'DEADLINE_EXCEEDED',
    `the deadline passed while the operation was refused with ${refusal.code}: ${refusal.message}`,
    { ...refusal.details, lastReason: refusal.code },
    { cause: refusal },
  );
}

/** `unreachable`: why no node can be reached; empty if one can. */
export function deadlinePassed(when: string, unreachable: string): QuorateError {
  const message = `the deadline passed ${when}`;
  if (unreachable === '') return new QuorateError('DEADLINE_EXCEEDED', message);
  const cause = new QuorateError('UNAVAILABLE', unreachable);
  return new QuorateError('DEADLINE_EXCEEDED', `${message} (${unreachable})`, {}, { cause });
}

/** The deadline passed after the operation was sent. */
export function notAnsweredInTime(operation: ClientOperation, address: string): QuorateError {
  if (isRead(operation)) {
    return new QuorateError('DEADLINE_EXCEEDED', `${address} did not answer before the deadline`, {
      address,
    });
  }
  return new QuorateError(
    'OUTCOME_UNKNOWN',
    `${address} did not answer before the deadline: the write may have taken effect, or may yet`,
    { address },
  );
}

/** The stream broke after a write was sent on it. */
export function lostWithStream(address: string, why: string): QuorateError {
  return new QuorateError(
    'OUTCOME_UNKNOWN',
    `the connection to ${address} was lost before the answer: the write may have taken effect (${why})`,
    { address },
  );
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
