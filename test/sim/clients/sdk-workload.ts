/**
 * The requests that simulated clients send through the SDK: every client operation, on the same keys as workload.ts.
 * Also maps results to history outcomes, using the SDK's guarantee that a write that fails with any code but
 * OUTCOME_UNKNOWN never took effect.
 *
 * Compare-and-set on registers uses the version that was read. Only expiring keys are touched and persisted.
 */
import {
  decodeUtf8,
  EMPTY_BYTES,
  encodeUtf8,
  type Prng,
  type QuorateError,
} from '../../../src/foundation/base/index.js';
import type { ClientOperation, OperationReply } from '../../../src/client/index.js';
import {
  Consistency,
  CacheExpiryKind,
  CacheSetCondition,
  OperationKind,
} from '../../../src/foundation/cache-codec/index.js';
import type { HistoryOp, HistoryStatus, HistoryValue } from '../../../chaos/history/history-record.js';
import { uniqueValue } from '../checks/checkers.js';
import { COUNTERS, EXPIRING, HOT, PADDING_BYTES_MAX, REGISTERS } from './workload.js';

/** One operation, in both its history form and its SDK form. */
export interface SdkRequest {
  readonly op: HistoryOp;
  readonly key: string;
  readonly value: string | number | null;
  readonly ttlMs: number;
  /** For `cas` and `cad`. */
  readonly expectedVersion?: number;
  /** True for a get that requests the version. */
  readonly withMeta?: boolean;
  /** Applies only to a get. Defaults to linearizable. */
  readonly freshness?: ReadFreshness;
}

/** How fresh a read must be. `maxStalenessMs` applies only to `stale`. */
export interface ReadFreshness {
  readonly consistency: Consistency;
  readonly maxStalenessMs: number;
}

/** Most reads use the default. The smallest bound can rarely be met without contacting the leader. */
const STALENESS_MS = [60, 400, 3_000] as const;

export function drawFreshness(prng: Prng): ReadFreshness {
  const draw = prng.below(100);
  const consistency =
    draw < 70 ? Consistency.linearizable : draw < 85 ? Consistency.quorum : Consistency.stale;
  const isStale = consistency === Consistency.stale;
  return { consistency, maxStalenessMs: isStale ? prng.pick(STALENESS_MS) : 0 };
}

export interface SdkOutput {
  readonly output: HistoryValue;
  /** Set if the response includes it. */
  readonly version: number | undefined;
}

export class SdkWorkload {
  private count = 0;
  /** The last version of each key that the client saw, or 0 if the key was absent. */
  private readonly versions = new Map<string, number>();

  constructor(private readonly prng: Prng) {}

  next(client: number): SdkRequest {
    const draw = this.prng.below(100);
    if (draw < 58) return this.onRegister(this.anyRegister(), client);
    return draw < 78 ? this.counter() : this.expiring(client);
  }

  /** Another operation on the same key, pipelined after one in flight. */
  onSameKey(key: string, client: number): SdkRequest {
    return key.startsWith('r') ? this.onRegister(key, client) : this.next(client);
  }

  /** A write that always changes something. Every client must complete one at the end of a run. */
  certainWrite(client: number): SdkRequest {
    return { op: 'put', key: this.prng.pick(REGISTERS), value: this.value(client), ttlMs: 0 };
  }

  /** Records a returned version for later comparisons. */
  noteVersion(key: string, version: number): void {
    this.versions.set(key, version);
  }

  private anyRegister(): string {
    return this.prng.chance(0.35) ? HOT : this.prng.pick(REGISTERS);
  }

  private onRegister(key: string, client: number): SdkRequest {
    const draw = this.prng.below(100);
    const expectedVersion = this.versions.get(key) ?? 0;
    const write = (op: HistoryOp): SdkRequest => ({ op, key, value: this.value(client), ttlMs: 0 });
    if (draw < 35) return { op: 'get', key, value: null, ttlMs: 0, withMeta: draw < 25 };
    if (draw < 55) return write('put');
    if (draw < 80) return { ...write('cas'), expectedVersion };
    if (draw < 86) return write('put_if_absent');
    if (draw < 91) return write('put_if_present');
    if (draw < 95 || expectedVersion === 0) return { op: 'del', key, value: null, ttlMs: 0 };
    return { op: 'cad', key, value: null, ttlMs: 0, expectedVersion };
  }

  private counter(): SdkRequest {
    const key = this.prng.pick(COUNTERS);
    const draw = this.prng.below(100);
    if (draw < 30) return { op: 'get', key, value: null, ttlMs: 0, withMeta: draw < 10 };
    if (draw < 96) return { op: 'incr', key, value: this.prng.between(1, 3), ttlMs: 0 };
    return { op: 'del', key, value: null, ttlMs: 0 };
  }

  private expiring(client: number): SdkRequest {
    const key = this.prng.pick(EXPIRING);
    const draw = this.prng.below(100);
    const ttlMs = this.prng.between(40, 1200);
    if (draw < 45) return { op: 'get', key, value: null, ttlMs: 0, withMeta: draw < 20 };
    if (draw < 70) return { op: 'put', key, value: this.value(client), ttlMs };
    if (draw < 76) return { op: 'put_if_absent', key, value: this.value(client), ttlMs };
    if (draw < 82) return { op: 'put_if_present', key, value: this.value(client), ttlMs };
    return draw < 93
      ? { op: 'touch', key, value: null, ttlMs }
      : { op: 'persist', key, value: null, ttlMs: 0 };
  }

  private value(client: number): string {
    const padding = this.prng.chance(0.15) ? '.'.repeat(this.prng.below(PADDING_BYTES_MAX)) : '';
    return uniqueValue(client, ++this.count) + padding;
  }
}

const KINDS: Readonly<Record<HistoryOp, OperationKind>> = {
  get: OperationKind.get,
  put: OperationKind.set,
  put_if_absent: OperationKind.set,
  put_if_present: OperationKind.set,
  del: OperationKind.delete,
  cas: OperationKind.compareAndSet,
  cad: OperationKind.compareAndDelete,
  incr: OperationKind.increment,
  touch: OperationKind.touch,
  persist: OperationKind.persist,
};

/** Converts the request to the SDK's form. */
export function toClientOperation(
  request: SdkRequest,
  onReply: (reply: OperationReply) => void,
  onFailure: (error: QuorateError) => void,
): ClientOperation {
  const { op, key, value, ttlMs } = request;
  return {
    kind: KINDS[op],
    key: encodeUtf8(key),
    value: typeof value === 'string' ? encodeUtf8(value) : EMPTY_BYTES,
    expiryKind: ttlMs > 0 ? CacheExpiryKind.ttl : CacheExpiryKind.none,
    expiryMs: ttlMs,
    condition:
      op === 'put_if_absent'
        ? CacheSetCondition.ifAbsent
        : op === 'put_if_present'
          ? CacheSetCondition.ifPresent
          : CacheSetCondition.none,
    keepTtl: false,
    expectedVersion: request.expectedVersion ?? 0,
    delta: typeof value === 'number' ? value : 0,
    withMeta: request.withMeta === true,
    consistency: request.freshness?.consistency ?? Consistency.linearizable,
    maxStalenessMs: request.freshness?.maxStalenessMs ?? 0,
    onReply,
    onFailure,
  };
}

export function readReply(request: SdkRequest, reply: OperationReply): SdkOutput {
  const { found, applied, version } = reply;
  const done = applied ? 1 : 0;
  switch (request.op) {
    case 'get': {
      if (!found) return { output: null, version: undefined };
      const value = decodeUtf8(reply.bytes.subarray(reply.valueStart, reply.valueEnd));
      return { output: value, version: request.withMeta === true ? version : undefined };
    }
    case 'put':
      return { output: null, version };
    case 'incr':
      return { output: Number(reply.number), version };
    case 'put_if_absent':
    case 'put_if_present':
    case 'cas':
    case 'cad':
      return { output: done, version };
    case 'del':
    case 'touch':
      return { output: done, version: undefined };
    case 'persist':
      return { output: found ? done : null, version };
  }
}

/** Returns null for a failure that this request must never have, which fails the run. A failed read reveals nothing. */
export function statusOfFailure(request: SdkRequest, error: QuorateError): HistoryStatus | null {
  if (error.code === 'OUTCOME_UNKNOWN') {
    // Faults don't explain an unknown outcome that was caused by a server bug.
    return request.op === 'get' || error.details['reason'] === 'INTERNAL' ? null : 'unknown';
  }
  return error.retry === 'never' ? null : 'fail';
}
