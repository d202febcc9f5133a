/** The gRPC front end's metrics, which are those common to all front ends plus the number of pending operations. */
import {
  OVERLOADED_HELP,
  POPS_REQUEUED_HELP,
  type ErrorReason,
  type MetricsRegistry,
} from '../../../foundation/base/index.js';
import { OperationKind } from '../../../foundation/cache-codec/index.js';
import { Outcome, outcomeOf } from '../../../shard/protocol/index.js';
import { FrontEndMetrics, type CacheUse } from '../front-end-metrics.js';
import { COMMAND_ERRORS } from './operation-outcome.js';

const PROTOCOL = 'grpc';

/** The values of the `operation` label, by kind. */
export const OPERATION_NAMES: Readonly<Record<OperationKind, string>> = {
  [OperationKind.none]: 'unknown',
  [OperationKind.get]: 'get',
  [OperationKind.set]: 'set',
  [OperationKind.delete]: 'delete',
  [OperationKind.compareAndSet]: 'compare_and_set',
  [OperationKind.compareAndDelete]: 'compare_and_delete',
  [OperationKind.increment]: 'increment',
  [OperationKind.touch]: 'touch',
  [OperationKind.persist]: 'persist',
  [OperationKind.transaction]: 'transaction',
  [OperationKind.scan]: 'scan',
  [OperationKind.clear]: 'clear',
  [OperationKind.call]: 'call',
};

/**
 * Which cache metrics each kind of operation counts toward. A generic call (`OperationKind.call`) can run many
 * different commands, so the definition of its command decides.
 */
const CACHE_USES: Readonly<Partial<Record<OperationKind, CacheUse>>> = {
  [OperationKind.get]: 'get',
  [OperationKind.set]: 'put',
  [OperationKind.delete]: 'delete',
  [OperationKind.compareAndSet]: 'put',
  [OperationKind.compareAndDelete]: 'delete',
};

export interface CallCounts {
  readonly use: CacheUse;
  readonly keyCount: number;
  readonly hits: number;
  readonly misses: number;
}

export class GrpcMetrics extends FrontEndMetrics {
  constructor(registry: MetricsRegistry, pendingOperations: () => number) {
    super(registry, PROTOCOL, (kind) => OPERATION_NAMES[kind as OperationKind]);
    registry.gaugeRow(
      'requests_pending',
      'Operations received from clients that are still waiting for a response',
      { protocol: PROTOCOL },
      pendingOperations,
    );
  }

  /** Counts a call that was rejected because this node already had too many pending commands. */
  rejectedForRoom(operations: number): void {
    this.registry.counter('overloaded_total', OVERLOADED_HELP, { reason: 'pending' }).inc(operations);
  }

  /** Counts a pop that was undone at its client's request. */
  requeued(): void {
    this.registry.counter('pops_requeued_total', POPS_REQUEUED_HELP).inc();
  }

  /** Counts a completed operation. `failure` is null if it succeeded. `found` applies only to reads. */
  replied(kind: OperationKind, failure: ErrorReason | null, found: boolean, durationMs: number): void {
    const hits = found ? 1 : 0;
    this.count(kind, outcomeFor(failure), CACHE_USES[kind] ?? 'none', 1, hits, 1 - hits, failure, durationMs);
  }

  /** Counts a completed read that is left out of the hit rate. */
  repliedUncounted(failure: ErrorReason | null, durationMs: number): void {
    this.count(OperationKind.get, outcomeFor(failure), 'get', 0, 0, 0, failure, durationMs);
  }

  /** Counts a completed generic call. `failure` is also set for an error reply. */
  completedCall(
    { use, keyCount, hits, misses }: CallCounts,
    failure: ErrorReason | null,
    durationMs: number,
  ): void {
    this.count(OperationKind.call, outcomeFor(failure), use, keyCount, hits, misses, failure, durationMs);
  }
}

function outcomeFor(failure: ErrorReason | null): Outcome {
  if (failure === null) return Outcome.ok;
  return COMMAND_ERRORS.has(failure) ? Outcome.error : outcomeOf(failure);
}
