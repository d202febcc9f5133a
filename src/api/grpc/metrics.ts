/** Metrics of the gRPC front end: the metrics that every front end has, and the number of operations without an answer. */
import { OVERLOADED_HELP, type ErrorReason, type MetricsRegistry } from '../../base/index.js';
import { OperationKind } from '../../codec/cache/index.js';
import { Outcome, outcomeOf } from '../../kv/index.js';
import { FrontEndMetrics, type CacheUse } from '../front-end-metrics.js';
import { COMMAND_ERRORS } from './operation-outcome.js';

const PROTOCOL = 'grpc';

/** Values of the label `operation`, by kind. */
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

/** A generic call counts as its command's definition says. */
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
      'Operations taken from clients and not answered yet',
      { protocol: PROTOCOL },
      pendingOperations,
    );
  }

  /** A call was refused since the gateway has no room. */
  refusedForRoom(operations: number): void {
    this.registry.counter('overloaded_total', OVERLOADED_HELP, { reason: 'pending' }).inc(operations);
  }

  /** An operation was answered; `failure` is null when it succeeded. `found` counts for reads only. */
  answered(kind: OperationKind, failure: ErrorReason | null, found: boolean, durationMs: number): void {
    const hits = found ? 1 : 0;
    this.count(kind, outcomeFor(failure), CACHE_USES[kind] ?? 'none', 1, hits, 1 - hits, failure, durationMs);
  }

  /** A generic call was answered. `failure` is also set for an error reply. */
  answeredCall(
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
