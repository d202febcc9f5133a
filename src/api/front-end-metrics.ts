/**
 * Metrics that every front end counts for the operations that it answers: requests and their duration by operation, and the
 * cache's hits, misses, puts and deletes. The cells of an operation and outcome are looked up once, when they are first needed.
 */
import type { Counter, ErrorReason, Histogram, MetricsRegistry } from '../base/index.js';
import { Outcome } from '../kv/index.js';

const MS_A_SECOND = 1000;

/** Values of the label `outcome`, by number. */
const OUTCOME_NAMES: readonly string[] = ['ok', 'error', 'failed', 'unknown'];

/** Which of the cache's metrics an operation counts for. */
export type CacheUse = 'get' | 'put' | 'delete' | 'none';

/** What was counted for one operation since the start. */
export interface OperationTotals {
  readonly durations: Histogram;
  /** Answers with another outcome than `ok`. */
  readonly failures: number;
}

export class FrontEndMetrics {
  readonly bytesIn: Counter;
  readonly bytesOut: Counter;
  readonly hits: Counter;
  readonly misses: Counter;
  /** By row and outcome. One flat array would be so sparse that V8 makes a hash table of it. */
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
    /** The label `operation` of each row; rows are numbered from 0. */
    private readonly nameOf: (row: number) => string,
  ) {
    this.bytesIn = registry.counter('bytes_in_total', 'Bytes received from clients');
    this.bytesOut = registry.counter('bytes_out_total', 'Bytes sent to clients');
    this.gets = registry.counter('cache_get_total', 'Keys read');
    this.hits = registry.counter('cache_get_hits_total', 'Keys read that were there');
    this.misses = registry.counter('cache_get_misses_total', 'Keys read that were not there');
    this.puts = registry.counter('cache_put_total', 'Keys whose write was answered, with whatever outcome');
    this.putSuccesses = registry.counter('cache_put_success_total', 'Keys whose write did not fail');
    this.deletes = registry.counter('cache_delete_total', 'Keys named in answered deletes');
    this.getSeconds = registry.histogram('cache_get_latency_seconds', 'Time to answer a read');
    this.putSeconds = registry.histogram('cache_put_latency_seconds', 'Time to answer a write');
  }

  /** `hits` and `misses` count for successful reads, `reason` for writes that failed or are of unknown outcome. */
  protected count(
    row: number,
    outcome: Outcome,
    use: CacheUse,
    keys: number,
    hits: number,
    misses: number,
    reason: ErrorReason | null,
    durationMs: number,
  ): void {
    const seconds = durationMs / MS_A_SECOND;
    this.requestCell(row, outcome).inc();
    this.durationCell(row).observe(seconds);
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
      else this.putFailed(outcome === Outcome.error ? 'refused' : (reason ?? 'INTERNAL'), keys);
      this.putSeconds.observe(seconds);
    } else if (use === 'delete') {
      this.deletes.inc(keys);
    }
  }

  /** All operations that were answered. */
  get answeredCount(): number {
    return this.durations.reduce((sum, durations) => sum + (durations?.count ?? 0), 0);
  }

  /** Null when no operation of this row was answered. */
  protected totalsOf(row: number): OperationTotals | null {
    const durations = this.durations[row];
    if (durations === undefined) return null;
    let failures = 0;
    for (let outcome = Outcome.ok + 1; outcome < OUTCOME_NAMES.length; outcome++) {
      failures += this.requests[row]?.[outcome]?.value ?? 0;
    }
    return { durations, failures };
  }

  /** Keys were read by commands of a transaction. */
  countReads(hits: number, misses: number): void {
    this.gets.inc(hits + misses);
    this.hits.inc(hits);
    this.misses.inc(misses);
  }

  private putFailed(reason: ErrorReason | 'refused', keys: number): void {
    this.registry
      .counter('cache_put_failures_total', 'Keys whose write failed', { reason: reason.toLowerCase() })
      .inc(keys);
  }

  private requestCell(row: number, outcome: Outcome): Counter {
    const ofRow = (this.requests[row] ??= []);
    return (ofRow[outcome] ??= this.registry.counter('requests_total', 'Commands answered', {
      operation: this.nameOf(row),
      protocol: this.protocol,
      outcome: OUTCOME_NAMES[outcome] as string,
    }));
  }

  private durationCell(row: number): Histogram {
    return (this.durations[row] ??= this.registry.histogram(
      'request_duration_seconds',
      'Time from reading a command to its answer',
      { operation: this.nameOf(row), protocol: this.protocol },
    ));
  }
}
