/** Logs one line every five minutes with what the node has served, so that a log tells the load without any metrics server. */
import { latencyQuantileMs, type MonoMs } from '../../base/index.js';
import type { LoadSample, Logger } from '../../ports/index.js';
import type { NodePorts } from '../api.js';
import type { NodeService } from '../node-service.js';

const EVERY_MS = 300_000;

export interface LogStatisticsDeps extends Pick<NodePorts, 'logger' | 'metrics'> {
  /** The last five minutes. */
  readonly samples: () => readonly LoadSample[];
}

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
    const samples = this.deps.samples();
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
      memoryBytes: samples.at(-1)?.memoryBytes ?? 0,
      diskFreeBytes: gauge('disk_free_bytes'),
      connections: gauge('connections'),
      ledGroups: gauge('raft_led_groups'),
    });
  }
}
