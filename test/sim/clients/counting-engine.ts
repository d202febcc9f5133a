/**
 * A client engine that also increments a private key in a closed loop. The returned totals prove that no increment
 * applies twice and no acknowledged increment is lost:
 *
 * acknowledged <= total <= acknowledged + increments with an unknown outcome
 */
import { encodeUtf8, QuorateError } from '../../../src/foundation/base/index.js';
import {
  Consistency,
  CacheExpiryKind,
  CacheSetCondition,
  OperationKind,
} from '../../../src/foundation/cache-codec/index.js';
import {
  RequestDispatcher,
  type RequestDispatcherOptions,
  type RequestDispatcherPorts,
  type ClientOperation,
  type OperationReply,
} from '../../../src/client/index.js';
import { SdkViolation, type SdkEngine } from './sdk-client.js';

const PAUSE_MS = 15;
const TIMEOUT_MS = 3_000;
const IDLE_MS = 1_000;

/** Totals across all engines in a run. */
export class CountTotals {
  acknowledged = 0;
  unknown = 0;
  rejected = 0;
}

export class CountingEngine implements SdkEngine {
  private readonly inner: RequestDispatcher;
  private readonly key: Uint8Array;
  private acknowledged = 0;
  private unknown = 0;
  private isClosed = false;
  private lastSubmitMs = 0;
  private isCounting = false;

  constructor(
    private readonly ports: RequestDispatcherPorts,
    options: RequestDispatcherOptions,
    private readonly totals: CountTotals,
  ) {
    this.inner = new RequestDispatcher(ports, options);
    this.key = encodeUtf8(`own${ports.entropy.u32()}`);
  }

  get pendingCount(): number {
    return this.inner.pendingCount;
  }

  start(onReady: () => void): void {
    this.inner.start(onReady);
    this.sendNext();
  }

  submit(operation: ClientOperation, timeoutMs: number): number {
    this.sendNext();
    return this.inner.submit(operation, timeoutMs);
  }

  cancel(handle: number, operation: ClientOperation): { readonly wasSent: boolean } | null {
    return this.inner.cancel(handle, operation);
  }

  close(): void {
    this.isClosed = true;
    this.inner.close();
  }

  /** Counts only while its client is active, because a run ends by waiting for all writes to stop. */
  private sendNext(): void {
    this.lastSubmitMs = this.ports.clock.monoMs();
    if (this.isCounting) return;
    this.isCounting = true;
    this.ports.timers.after(PAUSE_MS, () => this.count());
  }

  private count(): void {
    const isIdle = this.inner.pendingCount === 0 && this.ports.clock.monoMs() > this.lastSubmitMs + IDLE_MS;
    if (this.isClosed || isIdle) {
      this.isCounting = false;
      return;
    }
    const next = (): void => void this.ports.timers.after(PAUSE_MS, () => this.count());
    const increment: ClientOperation = {
      ...NOTHING,
      key: this.key,
      onReply: (reply) => {
        this.take(reply);
        next();
      },
      onFailure: (error) => {
        this.fail(error);
        next();
      },
    };
    try {
      this.inner.submit(increment, TIMEOUT_MS);
    } catch (error) {
      if (!QuorateError.is(error)) throw error;
      next(); // the client is full
    }
  }

  private take(reply: OperationReply): void {
    const least = ++this.acknowledged;
    const most = least + this.unknown;
    const sum = Number(reply.number);
    this.totals.acknowledged++;
    if (sum >= least && sum <= most) return;
    throw new SdkViolation(
      `${least} increments acknowledged, ${this.unknown} unknown, and the sum is ${sum}`,
    );
  }

  private fail(error: QuorateError): void {
    if (error.code === 'OUTCOME_UNKNOWN') {
      this.unknown++;
      this.totals.unknown++;
    } else this.totals.rejected++;
  }
}

const NOTHING = {
  kind: OperationKind.increment,
  value: new Uint8Array(0),
  expiryKind: CacheExpiryKind.none,
  expiryMs: 0,
  condition: CacheSetCondition.none,
  keepTtl: false,
  expectedVersion: 0,
  delta: 1,
  withMeta: false,
  consistency: Consistency.linearizable,
} as const;
