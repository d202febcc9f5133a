/** Metrics that show whether a server would benefit from more processes. */
import type { MetricsRegistry } from '../../base/index.js';
import { idleCoresBetween, readCpuTimes } from '../platform/resources.js';

const SAMPLE_MS = 30_000;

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
  return () => clearInterval(timer);
}
