/**
 * The metrics that all client protocols share: request counts and durations per operation, and cache hits, misses, puts
 * and deletes. Each operation is identified by a number, called its index. The counter for an operation and outcome is
 * looked up once, on first use.
 */
import type { Counter, ErrorReason, Histogram, MetricsRegistry } from '../../foundation/base/index.js';
import { Outcome } from '../../shard/protocol/index.js';

const MS_A_SECOND = 1000;

/** The values of the `outcome` label, by number. */
const OUTCOME_NAMES: readonly string[] = ['ok', 'error', 'failed', 'unknown'];

/** Which cache metrics an operation counts toward. */
export type CacheUse = 'get' | 'put' | 'delete' | 'none';

/** The totals for one operation since the node started. */
export interface OperationTotals {
  readonly durations: Histogram;
  /** The number of responses with any outcome other than `ok`. */
  readonly failures: number;
}

export class FrontEndMetrics {
  readonly bytesIn: Counter;
  readonly bytesOut: Counter;
  readonly hits: Counter;
  readonly misses: Counter;
  /** Indexed by operation and outcome. A flat array would be so sparse that V8 would turn it into a hash table. */
  private readonly requests: (Counter | undefined)[][] = [];
  private readonly durations: (Histogram | undefined)[] = [];
  private readonly gets: Counter;
  private readonly puts: Counter;
  private readonly putSuccesses: Counter;
  private readonly deletes: Counter;
  private readonly getSeconds: Histogram;
  private readonly putSeconds: Histogram;

  constructor(
    protected readonly registry: MetricsRegistry,
    private readonly protocol: string,
    /** Returns the `operation` label for an index. Operations are numbered from 0. */
    private readonly nameOf: (commandIndex: number) => string,
  ) {
    this.bytesIn = registry.counter('bytes_in_total', 'Bytes received from clients');
    this.bytesOut = registry.counter('bytes_out_total', 'Bytes sent to clients');
    this.gets = registry.counter(
      'cache_get_total',
      "Keys that applications read, including the SDK's near-cache hits",
    );
    this.hits = registry.counter('cache_get_hits_total', 'Key reads that got a usable value (cache hits)');
    this.misses = registry.counter(
      'cache_get_misses_total',
      'Key reads that got no usable value (cache misses)',
    );
    this.puts = registry.counter(
      'cache_put_total',
      'Key writes that completed, whether or not they succeeded',
    );
    this.putSuccesses = registry.counter('cache_put_success_total', 'Key writes that succeeded');
    this.deletes = registry.counter('cache_delete_total', 'Keys in completed delete commands');
    this.getSeconds = registry.histogram('cache_get_latency_seconds', 'Latency of reads');
    this.putSeconds = registry.histogram('cache_put_latency_seconds', 'Latency of writes');
  }

  /**
   * `hits` and `misses` apply to successful reads. `reason` applies to writes that failed or whose outcome is unknown.
   */
  protected count(
    commandIndex: number,
    outcome: Outcome,
    use: CacheUse,
    keys: number,
    hits: number,
    misses: number,
    reason: ErrorReason | null,
    durationMs: number,
  ): void {
    const seconds = durationMs / MS_A_SECOND;
    this.requestCell(commandIndex, outcome).inc();
    this.durationCell(commandIndex).observe(seconds);
    if (use === 'get') {
      this.gets.inc(keys);
      if (outcome === Outcome.ok) {
        this.hits.inc(hits);
        this.misses.inc(misses);
      }
      this.getSeconds.observe(seconds);
    } else if (use === 'put') {
      this.puts.inc(keys);
      if (outcome === Outcome.ok) this.putSuccesses.inc(keys);
      else this.putFailed(outcome === Outcome.error ? 'rejected' : (reason ?? 'INTERNAL'), keys);
      this.putSeconds.observe(seconds);
    } else if (use === 'delete') {
      this.deletes.inc(keys);
    }
  }

  /** The total number of completed operations. */
  get completedCount(): number {
    return this.durations.reduce((sum, durations) => sum + (durations?.count ?? 0), 0);
  }

  /** Returns null if no operation with this index has completed. */
  protected totalsOf(commandIndex: number): OperationTotals | null {
    const durations = this.durations[commandIndex];
    if (durations === undefined) return null;
    let failures = 0;
    for (let outcome = Outcome.ok + 1; outcome < OUTCOME_NAMES.length; outcome++) {
      failures += this.requests[commandIndex]?.[outcome]?.value ?? 0;
    }
    return { durations, failures };
  }

  /** Counts the keys that a transaction's commands read, or that a client has reported. */
  countReads(hits: number, misses: number): void {
    this.gets.inc(hits + misses);
    this.hits.inc(hits);
    this.misses.inc(misses);
  }

  private putFailed(reason: ErrorReason | 'rejected', keys: number): void {
    this.registry
      .counter('cache_put_failures_total', 'Key writes that failed', { reason: reason.toLowerCase() })
      .inc(keys);
  }

  private requestCell(commandIndex: number, outcome: Outcome): Counter {
    const ofCommand = (this.requests[commandIndex] ??= []);
    return (ofCommand[outcome] ??= this.registry.counter('requests_total', 'Commands completed', {
      operation: this.nameOf(commandIndex),
      protocol: this.protocol,
      outcome: OUTCOME_NAMES[outcome] as string,
    }));
  }

  private durationCell(commandIndex: number): Histogram {
    return (this.durations[commandIndex] ??= this.registry.histogram(
      'request_duration_seconds',
      'Time from receiving a command to its response',
      { operation: this.nameOf(commandIndex), protocol: this.protocol },
    ));
  }
}
