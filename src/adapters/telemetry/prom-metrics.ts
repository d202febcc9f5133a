/**
 * Renders the metrics registry as Prometheus text. The node only increments plain numbers. On a scrape, this reads
 * them, and prom-client formats them along with its own process metrics (`process_*`, `nodejs_*`).
 */
import { createHistogram } from 'node:perf_hooks';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { collectDefaultMetrics, Registry, type Metric } from 'prom-client';
import {
  Counter,
  type Histogram,
  type Labels,
  type MetricFamily,
  type MetricsRegistry,
} from '../../foundation/base/index.js';
import { sampleWhileBusy } from '../system.js';

const PREFIX = 'quorate_';
/** How long rendering runs before it yields to other work. Rendering all metrics takes 5 to 10 ms with 16 shards. */
const SLICE_MS = 0.5;
const NEVER_MS = 2 ** 31 - 1;

interface Sample {
  readonly labels: Record<string, string | number>;
  readonly value: number;
  readonly metricName?: string;
}

export type RenderMetrics = (done: (text: string, contentType: string) => void) => void;

let sampledProcess: Registry | undefined;

function sampleProcess(): Registry {
  const register = new Registry();
  // prom-client's event loop monitor would wake the process a hundred times a second, and can't be turned off.
  collectDefaultMetrics({ register, eventLoopMonitoringPrecision: NEVER_MS });
  for (const { name } of register.getMetricsAsArray())
    if (name.startsWith('nodejs_eventloop_lag_')) register.removeSingleMetric(name);
  return register;
}

/**
 * Renders one page at a time, so that many callers can't take over the event loop. Those who arrive in the meantime
 * share the next page. prom-client's process sampling can't be stopped, so it is enabled only for a node that owns its
 * process.
 */
export function createPromRenderer(metrics: MetricsRegistry, { ownsProcess = true } = {}): RenderMetrics {
  const processMetrics = ownsProcess ? (sampledProcess ??= sampleProcess()) : new Registry();
  const waiting: Parameters<RenderMetrics>[0][] = [];
  let isRendering = false;
  const renderNext = (): void => {
    const callers = waiting.splice(0);
    isRendering = callers.length > 0;
    if (!isRendering) return;
    const ours = new Registry();
    for (const family of metrics.list()) ours.registerMetric(asPromMetric(family));
    void formatInSlices([ours, processMetrics]).then((page) => {
      renderNext();
      for (const done of callers) done(page, ours.contentType);
    });
  };
  return (done) => {
    waiting.push(done);
    if (!isRendering) renderNext();
  };
}

/** Each metric is read just before it is formatted, so two metrics may be read a few milliseconds apart. */
async function formatInSlices(registries: readonly Registry[]): Promise<string> {
  const parts: string[] = [];
  let untilMs = 0;
  for (const registry of registries) {
    for (const { name } of registry.getMetricsAsArray()) {
      if (performance.now() >= untilMs) {
        await nextTurn();
        untilMs = performance.now() + SLICE_MS;
      }
      // Prometheus accepts an empty page as a successful scrape, so one failure must not take the other metrics with it.
      const failure = (error: unknown): string =>
        `# ${name} could not be read: ${JSON.stringify(String(error))}`;
      parts.push(await registry.getSingleMetricAsString(name).catch(failure));
    }
  }
  return `${parts.join('\n\n')}\n`;
}

/** Registers process metrics that prom-client doesn't provide. The returned function stops the sampling. */
export function registerProcessMetrics(metrics: MetricsRegistry, version: string): () => void {
  metrics.gauge('build_info', 'The Quorate and Node.js versions that this node runs.', () => [
    { labels: { version, node_version: process.version }, value: 1 },
  ]);
  const delay = measureLoopDelay();
  metrics.gauge('event_loop_delay_seconds', 'Event loop delay over the last 30 to 60 seconds.', () =>
    [0.5, 0.9, 0.99, 1].map((quantile) => ({
      labels: { quantile: String(quantile) },
      value: delay.at(quantile),
    })),
  );
  return () => delay.stop();
}

/** Wraps a metric family in an object with only the members that prom-client needs to format it. */
function asPromMetric(family: MetricFamily): Metric {
  const name = PREFIX + family.name;
  const metric = {
    name,
    get: () => Promise.resolve({ name, help: family.help, type: family.kind, values: samples(family, name) }),
  };
  return metric as unknown as Metric;
}

function samples(family: MetricFamily, name: string): Sample[] {
  if (family.read) return family.read().map((row) => ({ labels: { ...row.labels }, value: row.value }));
  return family.cells.flatMap(({ labels, cell }) =>
    cell instanceof Counter
      ? [{ labels: { ...labels }, value: cell.value }]
      : histogramSamples(name, labels, cell),
  );
}

function histogramSamples(name: string, labels: Labels, cell: Histogram): Sample[] {
  const rows: Sample[] = [];
  let cumulative = 0;
  for (const [i, bound] of cell.bounds.entries()) {
    cumulative += cell.counts[i] ?? 0;
    rows.push({ metricName: `${name}_bucket`, labels: { ...labels, le: bound }, value: cumulative });
  }
  rows.push({ metricName: `${name}_bucket`, labels: { ...labels, le: '+Inf' }, value: cell.count });
  rows.push({ metricName: `${name}_sum`, labels: { ...labels }, value: cell.sum });
  rows.push({ metricName: `${name}_count`, labels: { ...labels }, value: cell.count });
  return rows;
}

const RESOLUTION_MS = 10;
const RESET_MS = 30_000;
const MICROSECONDS_PER_SECOND = 1e6;

export interface LoopDelay {
  /** In seconds. `quantile` must be above 0 and at most 1. */
  at(quantile: number): number;
  stop(): void;
}

/**
 * Measures event loop delay over the last 30 to 60 seconds. Reading doesn't reset the measurement, because readers
 * would then hide delays from each other. Instead there are two overlapping measurements, and readers get the older
 * one. Every 30 seconds, the older measurement is reset and the two swap roles.
 */
export function measureLoopDelay(): LoopDelay {
  let [older, younger] = [createHistogram(), createHistogram()];
  const record = (microseconds: number): void => {
    older.record(microseconds);
    younger.record(microseconds);
  };
  const stopSampling = sampleWhileBusy(RESOLUTION_MS, (lateMs, delayMs) => {
    record(Math.max(1, Math.round(1000 * lateMs)));
    // The samples that an idle event loop skips count as on time. Otherwise one stall would decide a high quantile.
    for (let ms = 2 * RESOLUTION_MS; ms <= delayMs; ms += RESOLUTION_MS) record(1);
  });
  const timer = setInterval(() => {
    older.reset();
    [older, younger] = [younger, older];
  }, RESET_MS).unref();
  return {
    at: (quantile) => older.percentile(quantile * 100) / MICROSECONDS_PER_SECOND,
    stop: () => {
      clearInterval(timer);
      stopSampling();
    },
  };
}
