/** Metrics that show whether a server would benefit from more processes or a higher CPU quota. */
import type { MetricsRegistry } from '../../foundation/base/index.js';
import {
  idleCoresBetween,
  readCpuThrottling,
  readCpuTimes,
  throttlingBetween,
} from '../platform/resources.js';

const SAMPLE_MS = 30_000;
const THROTTLING_SAMPLE_MS = 2_000;

/** The returned function stops the sampling. */
export function registerCpuMetrics(metrics: MetricsRegistry, processesMax: number): () => void {
  const read = () => ({
    atMs: performance.now(),
    loop: performance.eventLoopUtilization(),
    cpu: readCpuTimes(),
  });
  let last = read();
  let [utilization, idleCores] = [0, 0];
  const timer = setInterval(() => {
    const now = read();
    ({ utilization } = performance.eventLoopUtilization(now.loop, last.loop));
    idleCores = idleCoresBetween(last.cpu, now.cpu, (now.atMs - last.atMs) / 1000);
    last = now;
  }, SAMPLE_MS).unref();
  metrics.gaugeValue(
    'event_loop_utilization',
    'Fraction of the time that the event loop was busy, measured over 30 seconds',
    () => utilization,
  );
  metrics.gaugeValue(
    'idle_cores',
    "Unused cores within the process's CPU affinity and cgroup quota, measured over 30 seconds (Linux only)",
    () => idleCores,
  );
  metrics.gaugeValue(
    'processes_max',
    'Processes that `--processes auto` would start on this server',
    () => processesMax,
  );
  const throttlingTimer = countThrottling(metrics);
  return () => {
    clearInterval(timer);
    clearInterval(throttlingTimer);
  };
}

function countThrottling(metrics: MetricsRegistry): NodeJS.Timeout {
  const periods = metrics.counter(
    'cpu_periods_total',
    "Periods of the cgroup's CPU quota in which it had work to do (Linux only)",
  );
  const throttled = metrics.counter(
    'cpu_throttled_periods_total',
    'Periods in which the process was stopped because its cgroup had used up its CPU quota (Linux only)',
  );
  let last = readCpuThrottling();
  return setInterval(() => {
    const now = readCpuThrottling();
    const increase = throttlingBetween(last, now);
    periods.inc(increase.periods);
    throttled.inc(increase.throttledPeriods);
    last = now;
  }, THROTTLING_SAMPLE_MS).unref();
}
