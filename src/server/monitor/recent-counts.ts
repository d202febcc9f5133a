/** Keeps the recent increases of the counters that `quorate doctor` checks, so that its findings end with their cause. */
import {
  Histogram,
  SLOW_LOG_WRITE_MS,
  type MetricsRegistry,
  type MonoMs,
  type RecentCounts,
} from '../../foundation/base/index.js';
import type { NodeService } from '../../cluster/membership/index.js';

const STEP_MS = 5000;
const MINUTE_MS = 60_000;
/** Corruption and lost audit lines are reported for as long as their alerts fire (deploy/prometheus/alerts.yml). */
const HOUR_MS = 3_600_000;
/** Clients that are rejected try again sooner than this. */
const RECONNECT_MS = 5000;

/** How much a total has risen within a window, which is accurate to `STEP_MS`. */
class Increase {
  private total = 0;
  private readonly steps: { readonly atMs: MonoMs; by: number }[] = [];

  constructor(
    private readonly windowMs: number,
    private readonly readTotal: () => number,
  ) {}

  read(nowMs: MonoMs): number {
    const { steps } = this;
    const by = this.readTotal() - this.total;
    this.total += by;
    const last = steps.at(-1);
    if (last !== undefined && nowMs - last.atMs < STEP_MS) last.by += by;
    else if (by > 0) steps.push({ atMs: nowMs, by });
    while (nowMs - (steps[0]?.atMs ?? nowMs) >= this.windowMs) steps.shift();
    return steps.reduce((sum, step) => sum + step.by, 0);
  }
}

export class RecentCounter implements NodeService {
  private readonly increases: Readonly<Record<keyof RecentCounts, Increase>>;
  private dueMs: MonoMs = -Infinity;
  private readonly readRejected: () => number;
  private rejected = { total: 0, atMs: -Infinity };

  constructor(metrics: MetricsRegistry) {
    const sum = (name: string, ...reasons: string[]): (() => number) => {
      const matches = ({ reason = '' }): boolean => reasons.length === 0 || reasons.includes(reason);
      return () => metrics.sum(name, matches);
    };
    const logWritesAbove = (seconds: number) => (): number => {
      const cell = metrics.list().find(({ name }) => name === 'log_fsync_seconds')?.cells[0]?.cell;
      if (!(cell instanceof Histogram)) return 0;
      return cell.counts.reduce((all, n, at) => all + ((cell.bounds[at] ?? Infinity) > seconds ? n : 0), 0);
    };
    this.readRejected = sum('connections_rejected_total', 'limit', 'open_files', 'memory');
    this.increases = {
      evictedKeys: new Increase(MINUTE_MS, sum('cache_evicted_total')),
      logWrites: new Increase(MINUTE_MS, logWritesAbove(0)),
      slowLogWrites: new Increase(MINUTE_MS, logWritesAbove(SLOW_LOG_WRITE_MS / 1000)),
      failedCheckpoints: new Increase(MINUTE_MS, sum('snapshots_failed_total', 'write', 'load')),
      rejectedConnections: new Increase(MINUTE_MS, this.readRejected),
      cpuPeriods: new Increase(MINUTE_MS, sum('cpu_periods_total')),
      throttledCpuPeriods: new Increase(MINUTE_MS, sum('cpu_throttled_periods_total')),
      corruptRecords: new Increase(HOUR_MS, sum('log_corrupt_records_total')),
      fencedReplicas: new Increase(HOUR_MS, sum('replicas_fenced_total')),
      lostAuditLines: new Increase(HOUR_MS, sum('audit_lost_total')),
    };
  }

  poll(nowMs: MonoMs): void {
    if (nowMs >= this.dueMs) this.read(nowMs);
    this.isRejectingConnections(nowMs);
  }

  isRejectingConnections(nowMs: MonoMs): boolean {
    const total = this.readRejected();
    if (total !== this.rejected.total) this.rejected = { total, atMs: nowMs };
    return nowMs - this.rejected.atMs < RECONNECT_MS;
  }

  read(nowMs: MonoMs): RecentCounts {
    this.dueMs = nowMs + STEP_MS;
    const counts = Object.entries(this.increases).map(([name, increase]) => [name, increase.read(nowMs)]);
    return Object.fromEntries(counts) as RecentCounts;
  }
}
