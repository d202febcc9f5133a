/** `npm run bench -- observing`: the overhead of a cluster's self-monitoring when no client reads the data. */
import { once } from 'node:events';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';

import { numberOption, print, type BenchContext } from '../bench-context.js';
import { openSocket } from '../load/open-socket.js';
import { cpuSecondsOf } from '../processes/children.js';
import { withCluster, type RunningQuorate } from '../systems/quorate.js';

export const HELP = `npm run bench -- observing [options]

Measures the overhead of key sampling and the slow log. Two three-node clusters get the same redis-benchmark load at
the same time, so that noise on the machine affects both. One cluster has the default settings, and the other has both
features turned off. They swap settings every two seconds, which cancels out any difference between the clusters. Each
pair of intervals yields one ratio.

Monitoring that can't be turned off (events, load history, the checks for disabled traces) is reported as the "observe"
stage of npm run bench -- profile.

  --pairs N   pairs of intervals per load (default 40); a pair takes four seconds
  --json      print one line of JSON for each load

Exit codes: 0 no load measurably loses more than 2 % of its throughput; 1 otherwise; 2 usage error.`;

const LOADS = [
  { name: 'writes.64x16', command: 'set', pipeline: 16 },
  { name: 'reads.64x16', command: 'get', pipeline: 16 },
  { name: 'writes.64x1', command: 'set', pipeline: 1 },
] as const;
type Load = (typeof LOADS)[number];

const RATE_RATIO_MIN = 0.98;
const WARM_PAIRS = 5;
/** The wait before measuring an interval, so that all nodes have the new settings. */
const SETTLE_MS = 600;
const STRETCH_MS = 1200;
const COMMANDS_MIN = 100;
/** The default of `slowlog-log-slower-than`, and the value that switches the log off. */
const SLOW_MICROS = { on: 10_000, off: -1 };

/** The geometric mean of ratios, and two standard errors around it. */
interface Estimate {
  readonly ratio: number;
  readonly low: number;
  readonly high: number;
}

export async function run(context: BenchContext, args: string[]): Promise<number> {
  const { values } = parseArgs({
    args,
    options: {
      pairs: { type: 'string', default: '40' },
      json: { type: 'boolean', default: false },
    },
  });
  const pairs = numberOption('pairs', values.pairs, 2, 1000);
  return withCluster(context, (first) =>
    withCluster(context, async (second) => {
      let hasPassed = true;
      for (const load of LOADS) {
        const { name } = load;
        const { rate, cpu } = await compare(context, [first, second], load, pairs);
        const line = `${name}: throughput ${describe(rate)}, CPU time per command ${describe(cpu)}`;
        print(values.json ? JSON.stringify({ name, rate, cpu }) : line);
        hasPassed &&= rate.high >= RATE_RATIO_MIN;
      }
      return hasPassed ? 0 : 1;
    }),
  );
}

/** Each ratio compares the cluster with monitoring on to the cluster with monitoring off. */
async function compare(
  context: BenchContext,
  clusters: readonly [RunningQuorate, RunningQuorate],
  load: Load,
  pairs: number,
): Promise<{ rate: Estimate; cpu: Estimate }> {
  const [first, second] = clusters;
  const firstToSecond = async (observing: RunningQuorate) => {
    await Promise.all(clusters.map((cluster) => setObserving(cluster, cluster === observing ? 'on' : 'off')));
    await sleep(SETTLE_MS);
    const [a, b] = await Promise.all([measureStretch(first), measureStretch(second)]);
    return { rate: a.perSecond / b.perSecond, cpu: a.cpuSecondsEach / b.cpuSecondsEach };
  };
  const generators = clusters.map((cluster) => startLoad(context, cluster, load));
  const ratios = { rate: [] as number[], cpu: [] as number[] };
  try {
    for (let pair = 0; pair < WARM_PAIRS + pairs; pair++) {
      const [one, other] = [await firstToSecond(first), await firstToSecond(second)];
      if (pair < WARM_PAIRS) continue;
      ratios.rate.push(Math.sqrt(one.rate / other.rate));
      ratios.cpu.push(Math.sqrt(one.cpu / other.cpu));
    }
  } finally {
    for (const generator of generators) await generator.stop();
  }
  return { rate: estimate(ratios.rate), cpu: estimate(ratios.cpu) };
}

/** The load runs until it is stopped. */
function startLoad(
  context: BenchContext,
  { movedPorts: [port] }: RunningQuorate,
  { command, pipeline }: Load,
) {
  const { keys, valueBytes } = context.options;
  const args = `--cluster -q -p ${port} -t ${command} -c 64 -P ${pipeline} -r ${keys} -d ${valueBytes} -n 2000000000`;
  const log = path.join(context.scratch, `load-${port}.log`);
  return context.children.start(
    'redis-benchmark',
    ['redis-benchmark', ...args.split(' ')],
    log,
    context.scratch,
  );
}

async function setObserving(cluster: RunningQuorate, state: 'on' | 'off'): Promise<void> {
  await sendToAll(cluster, `CONFIG SET slowlog-log-slower-than ${SLOW_MICROS[state]}`);
  const response = await fetch(`http://127.0.0.1:${cluster.httpPorts[0]}/v1/admin/config/set`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify({ name: 'keys.sampling', value: state }),
  });
  const text = await response.text();
  if (!response.ok) throw new Error(`keys.sampling was not set: ${text}`);
}

async function measureStretch(
  cluster: RunningQuorate,
): Promise<{ perSecond: number; cpuSecondsEach: number }> {
  const read = async () => {
    const pages = await sendToAll(cluster, 'INFO stats');
    const counts = pages.map((page) => Number(/total_commands_processed:(\d+)/.exec(page)?.[1]));
    return {
      commands: counts.reduce((a, b) => a + b),
      cpuSeconds: cpuSecondsOf(cluster.pids),
      atMs: performance.now(),
    };
  };
  const from = await read();
  await sleep(STRETCH_MS);
  const to = await read();
  const commands = to.commands - from.commands;
  if (!(commands > COMMANDS_MIN)) throw new Error('the load generator has exited, or a cluster is stalled');
  return {
    perSecond: (1000 * commands) / (to.atMs - from.atMs),
    cpuSecondsEach: (to.cpuSeconds - from.cpuSeconds) / commands,
  };
}

/** Sends each node a command with a short reply, and returns the replies. */
function sendToAll({ forwardPorts }: RunningQuorate, command: string): Promise<string[]> {
  return Promise.all(
    forwardPorts.map(async (port) => {
      const socket = openSocket(`127.0.0.1:${port}`, '');
      socket.write(`${command}\r\n`);
      const reply = String((await once(socket, 'data'))[0]);
      socket.destroy();
      if (reply.startsWith('-')) throw new Error(`${command}: ${reply}`);
      return reply;
    }),
  );
}

function estimate(ratios: readonly number[]): Estimate {
  const logs = ratios.map(Math.log);
  const mean = logs.reduce((sum, each) => sum + each) / logs.length;
  const variance = logs.reduce((sum, each) => sum + (each - mean) ** 2, 0) / (logs.length - 1);
  const margin = 2 * Math.sqrt(variance / logs.length);
  return { ratio: Math.exp(mean), low: Math.exp(mean - margin), high: Math.exp(mean + margin) };
}

function describe({ ratio, low, high }: Estimate): string {
  return `${ratio.toFixed(3)} x (${low.toFixed(3)} to ${high.toFixed(3)})`;
}
