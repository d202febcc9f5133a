/**
 * One operation of a caller: what is asked, and the callbacks that get the answer. Each call makes one such object; the
 * dispatcher keeps it in a row of its table.
 */
import { assert, isForAnyReplica } from '../../base/index.js';
import type { QuorateError } from '../../base/index.js';
import type {
  CacheExpiryKind,
  CacheSetCondition,
  Consistency,
  PipelineRequestWriter,
} from '../../codec/cache/index.js';
import { isReadKind, isShardKind, OperationKind } from '../../codec/cache/index.js';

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
  /** The keys of a transaction other than `key`. The dispatcher uses them to keep calls in order, and doesn't send them. */
  readonly otherKeys?: readonly Uint8Array[];
  /** The value to write. A transaction or a scan has its encoded message here. */
  readonly value: Uint8Array;
  readonly expiryKind: CacheExpiryKind;
  readonly expiryMs: number;
  readonly condition: CacheSetCondition;
  readonly keepTtl: boolean;
  readonly expectedVersion: number;
  readonly delta: number | bigint;
  readonly withMeta: boolean;
  readonly ttlOnly?: boolean;
  readonly consistency: Consistency;
  /** With `stale`; absent or 0: the server's default. */
  readonly maxStalenessMs?: number;
  /** W3C `traceparent` of the call's span; absent or empty without one that is sampled. */
  readonly traceParent?: string;
  /** The caller can do without this write: when there is no space, it fails at once, and is not repeated until its deadline. */
  readonly isOptional?: boolean;
  /** A breaker's probe, which is sent also when the stream's window is full. */
  readonly isProbe?: boolean;
  /** One of the two is called, once, and never from inside `submit` or `cancel`. */
  onAnswer(answer: OperationAnswer): void;
  onFailure(error: QuorateError): void;
}

export const NO_KEYS: readonly Uint8Array[] = [];

/** Reads may be sent again whatever became of the first attempt. */
export function isRead(operation: ClientOperation): boolean {
  return isReadKind(operation.kind);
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
      w.ofShard(id, key, kind, value);
      return;
    case OperationKind.none:
      assert(false, 'an operation has a kind');
  }
}
