/** Finds servers that their CPU quota throttles, or whose processes are busy while their machines have idle cores. */
import { machineOf } from '../../foundation/base/index.js';
import { count } from '../text.js';
import { nodesText, reportOf, type Facts, type NodeFacts } from './facts.js';
import { notice, problem, type Finding } from './finding.js';

/** A server is busy if its processes' event loops are at work for this fraction of the time, on average. */
const BUSY_RATIO = 0.8;
/** A core counts as idle even if this fraction of it is used. */
const USED_RATIO_MAX = 0.25;

/** The fractions of the last minute's quota periods from which throttling is a notice and a problem. */
const THROTTLED_RATIO_NOTICE = 0.05;
const THROTTLED_RATIO_PROBLEM = 0.25;
/** A node that has just started has run in few periods, and used a lot of CPU time in them. This is 30 s by default. */
const PERIODS_MIN = 300;

function throttledRatioOf(node: NodeFacts): number {
  const { cpuPeriods = 0, throttledCpuPeriods = 0 } = reportOf(node).recent ?? {};
  return throttledCpuPeriods / Math.max(cpuPeriods, PERIODS_MIN);
}

/** A throttled process is stopped for the rest of each period, so its disk and its network seem slow to it. */
export function isThrottled(node: NodeFacts): boolean {
  return throttledRatioOf(node) >= THROTTLED_RATIO_NOTICE;
}

export function findThrottledNodes({ nodes }: Facts): Finding[] {
  const throttled = nodes.filter(isThrottled);
  if (throttled.length === 0) return [];
  const ratio = Math.max(...throttled.map(throttledRatioOf));
  const report = ratio >= THROTTLED_RATIO_PROBLEM ? problem : notice;
  return [
    report(
      'cpu_throttled',
      `${nodesText(throttled.map(({ id }) => id))}: throttled by a CPU quota in up to ${Math.round(100 * ratio)}% of its periods in the last minute, which delays commands and can cause elections`,
      "raise or remove the container's CPU limit (`--cpus` in Docker, `resources.limits.cpu` in Kubernetes, `CPUQuota` in systemd), or add nodes",
    ),
  ];
}

export function findIdleCores({ cluster, nodes }: Facts): Finding[] {
  if (cluster === null) return [];
  const machines = new Map(cluster.nodes.map(({ id, labels }) => [id, machineOf(labels, id)]));
  const servers = new Map<unknown, NodeFacts[]>();
  for (const node of nodes) {
    const machine = machines.get(node.id);
    servers.set(machine, [...(servers.get(machine) ?? []), node]);
  }
  const busy = [...servers.values()].filter(
    (server) => averageOf(server, 'event_loop_utilization') >= BUSY_RATIO,
  );
  return busy.flatMap((server) => {
    // Servers on one host all see the same idle cores.
    const sharers = busy.filter((other) => hostOf(other) === hostOf(server)).length;
    const idle = Math.floor(averageOf(server, 'idle_cores') / sharers + USED_RATIO_MAX);
    const processes = Math.min(server.length + idle, Math.floor(averageOf(server, 'processes_max')));
    if (processes <= server.length) return [];
    const percent = Math.round(100 * averageOf(server, 'event_loop_utilization'));
    return notice(
      'cores_idle',
      `${nodesText(server.map(({ id }) => id))}: busy ${percent}% of the time, while the server could use ${count(idle, 'idle core')}`,
      `a process uses about one core, so restart the server with --processes ${processes}. ` +
        'This helps if the load can be spread over several shards (docs/operations/deployment.md#use-all-cpu-cores)',
    );
  });
}

function averageOf(server: readonly NodeFacts[], metric: string): number {
  return server.reduce((sum, { metrics }) => sum + (metrics?.sum(metric) ?? 0), 0) / server.length;
}

function hostOf([first]: readonly NodeFacts[]): string | undefined {
  return first?.address.replace(/:\d+$/, '');
}
