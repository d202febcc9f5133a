/** The load of a node between two of its metrics pages, and the table that `quorate top` prints. */
import type { NodeId } from '../../../base/index.js';
import type { MetricsPage } from '../../../operations/metrics-page.js';
import { alignColumns, bytesText } from '../../../operations/text.js';

export interface PageAt {
  readonly atMs: number;
  readonly metrics: MetricsPage;
}

export interface NodeLoad {
  readonly id: NodeId;
  readonly operationsPerSecond: number;
  readonly readsPerSecond: number;
  readonly writesPerSecond: number;
  /** Latency of clients' commands, as the upper bound of its bucket; 0: there were none. */
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly leaders: number;
  /** How far the slowest replica is behind a leader on this node. */
  readonly lagEntries: number;
  readonly memoryBytes: number;
  /** Bytes of keys and values in the cold tier, and reads that found their key there. */
  readonly coldBytes: number;
  readonly coldReadsPerSecond: number;
  /** Time to write and fsync the log, as p99. */
  readonly logWriteMs: number;
}

export function loadOf(id: NodeId, before: PageAt, now: PageAt): NodeLoad {
  const seconds = (now.atMs - before.atMs) / 1000;
  // After a restart counters begin at 0 again.
  const rate = (name: string): number =>
    seconds <= 0 ? 0 : Math.max(0, Math.round((now.metrics.sum(name) - before.metrics.sum(name)) / seconds));
  const latencyMs = (name: string, part: number): number =>
    now.metrics.quantile(name, part, before.metrics) * 1000;
  return {
    id,
    operationsPerSecond: rate('requests_total'),
    readsPerSecond: rate('cache_get_total'),
    writesPerSecond: rate('cache_put_total'),
    p50Ms: latencyMs('request_duration_seconds', 0.5),
    p99Ms: latencyMs('request_duration_seconds', 0.99),
    leaders: now.metrics.sum('raft_led_groups'),
    lagEntries: now.metrics.max('raft_replication_lag_entries'),
    memoryBytes: now.metrics.sum('cache_bytes'),
    coldBytes: now.metrics.sum('cold_bytes'),
    coldReadsPerSecond: rate('cold_hits_total'),
    logWriteMs: latencyMs('log_fsync_seconds', 0.99),
  };
}

const HEADER = ['node', 'ops/s', 'p99', 'leads', 'lag', 'p50', 'reads/s', 'writes/s', 'memory', 'log p99'];
/** These are shown only while there are cold keys. */
const COLD_HEADER = ['cold', 'cold reads/s'];

/** The most important columns first: a narrow terminal cuts the others off. */
export function describeLoads(ids: readonly NodeId[], loads: readonly NodeLoad[]): string[] {
  const hasCold = loads.some(({ coldBytes }) => coldBytes > 0);
  const rows = ids.map((id) => {
    const load = loads.find((other) => other.id === id);
    if (load === undefined) return [String(id), 'silent'];
    return [
      String(id),
      String(load.operationsPerSecond),
      msText(load.p99Ms),
      String(load.leaders),
      String(load.lagEntries),
      msText(load.p50Ms),
      String(load.readsPerSecond),
      String(load.writesPerSecond),
      bytesText(load.memoryBytes),
      msText(load.logWriteMs),
      ...(hasCold ? [bytesText(load.coldBytes), String(load.coldReadsPerSecond)] : []),
    ];
  });
  return alignColumns([hasCold ? [...HEADER, ...COLD_HEADER] : HEADER, ...rows]);
}

function msText(ms: number): string {
  if (ms === 0) return '-';
  return ms === Infinity ? '>10 s' : `${Number(ms.toPrecision(3))} ms`;
}
