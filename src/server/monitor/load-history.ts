/**
 * Keeps the last hour of this node's load, so that the console has charts as soon as it is opened. It samples a few
 * metrics every two seconds, and adds no work to requests.
 */
import { LOAD_HISTORY_MS, LOAD_SAMPLE_MS } from '../api/index.js';
import {
  Counter,
  LATENCY_BUCKETS_SECONDS,
  latencyQuantileMs,
  type GaugeRow,
  type GroupId,
  type MetricFamily,
  type MonoMs,
  type NodeId,
} from '../../foundation/base/index.js';
import type { Host } from '../../replication/host/index.js';
import type { LoadSample, Logger, NodeLoadRequest, NodePorts } from '../../foundation/ports/index.js';
import type { NodeService, Replied } from '../../cluster/membership/index.js';

export interface LoadHistoryDeps extends Pick<NodePorts, 'metrics' | 'renderMetrics' | 'readProcess'> {
  readonly host: Pick<Host, 'nodeId' | 'shard'>;
  readonly leaderOf: (group: GroupId) => NodeId;
}

/** A sample's counters, as totals since the node started. */
type Totals = Omit<LoadSample, 'durationMs' | 'dataBytes' | 'residentBytes'> & { readonly atMs: MonoMs };

export class LoadHistory implements NodeService {
  readonly samples: LoadSample[] = [];
  private last: Totals | null = null;
  private dueMs: MonoMs = 0;

  constructor(private readonly deps: LoadHistoryDeps) {}

  poll(nowMs: MonoMs): void {
    if (nowMs < this.dueMs) return;
    this.dueMs = nowMs - (nowMs % LOAD_SAMPLE_MS) + LOAD_SAMPLE_MS;
    const metrics = new Readings(this.deps.metrics.list());
    const { userCpuSeconds, systemCpuSeconds, residentBytes } = this.deps.readProcess();
    const cpuMicros = Math.round(1e6 * (userCpuSeconds + systemCpuSeconds));
    const [before, now] = [this.last, totalsOf(metrics, nowMs, cpuMicros)];
    this.last = now;
    if (before === null) return;
    if (this.samples.length === LOAD_HISTORY_MS / LOAD_SAMPLE_MS) this.samples.shift();
    this.samples.push({
      durationMs: now.atMs - before.atMs,
      requests: now.requests - before.requests,
      errors: now.errors - before.errors,
      reads: now.reads - before.reads,
      hits: now.hits - before.hits,
      writes: now.writes - before.writes,
      evicted: now.evicted - before.evicted,
      cpuMicros: now.cpuMicros - before.cpuMicros,
      residentBytes,
      dataBytes: metrics.sum('cache_bytes') + metrics.sum('cache_overhead_bytes'),
      latencies: now.latencies.map((count, i) => count - (before.latencies[i] ?? 0)),
    });
  }

  handle({ samples, merge = 1, withMetricsPage }: NodeLoadRequest, reply: Replied<'nodeLoad'>): void {
    const { host, leaderOf, renderMetrics } = this.deps;
    const metrics = new Readings(this.deps.metrics.list());
    // Unlike `cache_items`, this leaves out the copies that a slot migration makes.
    const keysOf = (shard: GroupId): number =>
      (host.shard(shard)?.kv.databaseStats() ?? []).reduce((sum, { items }) => sum + items, 0);
    const load = {
      samples: newestSamples(this.samples, samples, Math.max(1, merge)),
      shards: metrics
        .rows('cache_bytes')
        .map(({ labels, value }) => ({
          shard: Number(labels['shard']),
          items: keysOf(Number(labels['shard'])),
          bytes: value,
        }))
        .filter(({ shard }) => leaderOf(shard) === host.nodeId),
      dataLimitBytes: metrics.sum('cache_memory_limit_bytes'),
      residentLimitBytes: metrics.sum('resident_memory_limit_bytes'),
      diskFreeBytes: metrics.sum('disk_free_bytes'),
      logBytes: metrics.sum('log_bytes'),
      connections: metrics.sum('connections'),
      lagEntries: metrics
        .rows('raft_replication_lag_entries')
        .reduce((max, { value }) => Math.max(max, value), 0),
    };
    if (withMetricsPage) renderMetrics((metricsPage) => reply(null, { ...load, metricsPage }));
    else reply(null, { ...load, metricsPage: '' });
  }
}

/**
 * Returns the newest `count` samples at a coarser resolution, oldest first. Each result combines `merge` consecutive
 * samples, or fewer at the start of the history.
 */
export function newestSamples(samples: readonly LoadSample[], count: number, merge: number): LoadSample[] {
  const merged: LoadSample[] = [];
  for (let end = samples.length; end > 0 && merged.length < count; end -= merge)
    merged.push(samples.slice(Math.max(0, end - merge), end).reduce(mergeSamples));
  return merged.reverse();
}

function mergeSamples(earlier: LoadSample, later: LoadSample): LoadSample {
  return {
    durationMs: earlier.durationMs + later.durationMs,
    requests: earlier.requests + later.requests,
    errors: earlier.errors + later.errors,
    reads: earlier.reads + later.reads,
    hits: earlier.hits + later.hits,
    writes: earlier.writes + later.writes,
    evicted: earlier.evicted + later.evicted,
    cpuMicros: earlier.cpuMicros + later.cpuMicros,
    residentBytes: later.residentBytes,
    dataBytes: later.dataBytes,
    latencies: later.latencies.map((count, i) => count + (earlier.latencies[i] ?? 0)),
  };
}

function totalsOf(metrics: Readings, atMs: MonoMs, cpuMicros: number): Totals {
  const replies = metrics.rows('requests_total');
  return {
    atMs,
    cpuMicros,
    requests: sumOf(replies),
    errors: sumOf(replies.filter(({ labels }) => labels['outcome'] !== 'ok')),
    reads: metrics.sum('cache_get_total'),
    hits: metrics.sum('cache_get_hits_total'),
    writes: metrics.sum('cache_put_total'),
    evicted: metrics.sum('cache_evicted_total'),
    latencies: metrics.buckets('request_duration_seconds'),
  };
}

function sumOf(rows: readonly GaugeRow[]): number {
  return rows.reduce((sum, { value }) => sum + value, 0);
}

/** Current metric values by name. */
class Readings {
  constructor(private readonly families: readonly MetricFamily[]) {}

  rows(name: string): readonly GaugeRow[] {
    const family = this.families.find((other) => other.name === name);
    return (
      family?.read?.() ??
      family?.cells.map(({ labels, cell }) => ({
        labels,
        value: cell instanceof Counter ? cell.value : cell.count,
      })) ??
      []
    );
  }

  sum(name: string): number {
    return sumOf(this.rows(name));
  }

  /** A latency histogram's bucket counts, summed over its labels. */
  buckets(name: string): number[] {
    const counts = new Array<number>(LATENCY_BUCKETS_SECONDS.length + 1).fill(0);
    for (const { cell } of this.families.find((other) => other.name === name)?.cells ?? [])
      if (!(cell instanceof Counter) && cell.count > 0)
        cell.counts.forEach((count, i) => (counts[i] = (counts[i] ?? 0) + count));
    return counts;
  }
}

const EVERY_MS = 300_000;

export interface LogStatisticsDeps extends Pick<NodePorts, 'logger' | 'metrics'> {
  readonly samples: () => readonly LoadSample[];
}

/**
 * Logs a summary of the node's load every five minutes, so that the log shows the load even without a metrics server.
 */
export class LogStatistics implements NodeService {
  private readonly logger: Logger;
  private dueMs: MonoMs | null = null;

  constructor(private readonly deps: LogStatisticsDeps) {
    this.logger = deps.logger.child({ component: 'statistics' });
  }

  poll(nowMs: MonoMs): void {
    this.dueMs ??= nowMs + EVERY_MS;
    if (nowMs < this.dueMs) return;
    this.dueMs = nowMs + EVERY_MS;
    const samples = this.deps.samples().slice(-EVERY_MS / LOAD_SAMPLE_MS);
    const sum = (countOf: (sample: LoadSample) => number): number =>
      samples.reduce((total, sample) => total + countOf(sample), 0);
    const gauge = (name: string): number =>
      this.deps.metrics.gaugeValues(name).reduce((total, value) => total + value, 0);
    const latencies = (samples[0]?.latencies ?? []).map((_, i) => sum((sample) => sample.latencies[i] ?? 0));
    this.logger.info('statistics', {
      seconds: Math.round(sum(({ durationMs }) => durationMs) / 1000),
      requests: sum(({ requests }) => requests),
      errors: sum(({ errors }) => errors),
      reads: sum(({ reads }) => reads),
      hits: sum(({ hits }) => hits),
      writes: sum(({ writes }) => writes),
      evicted: sum(({ evicted }) => evicted),
      p50Ms: latencyQuantileMs(latencies, 0.5),
      p99Ms: latencyQuantileMs(latencies, 0.99),
      items: gauge('cache_items'),
      cpuSeconds: Math.round(sum(({ cpuMicros }) => cpuMicros) / 1e6),
      residentBytes: samples.at(-1)?.residentBytes,
      dataBytes: samples.at(-1)?.dataBytes,
      diskFreeBytes: gauge('disk_free_bytes'),
      connections: gauge('connections'),
      ledGroups: gauge('raft_led_groups'),
    });
  }
}
