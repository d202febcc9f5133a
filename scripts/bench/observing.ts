/** `npm run bench:observing`: what it costs that a cluster observes itself while nobody looks. */
import { parseArgs } from 'node:util';

import { inFolder, loopbackAddresses, numberOption, runBenchCommand, say } from './bench-command.js';
import type { BenchContext } from './bench-context.js';
import type { LoadResult } from './load/meter.js';
import type { RespLoadConfig } from './load/resp-load.js';
import { fillResp, runGenerator } from './processes/drivers.js';
import { startCluster, type RunningQuorate } from './systems/quorate.js';

const HELP = `npm run bench:observing -- [options]

Two clusters of three nodes get the same load at the same time, so that whatever disturbs the machine disturbs both. One has
the default settings, and the other has the sampling of keys and the slow log switched off. Then they change places, so that
it doesn't matter which cluster is the faster one. Each such pair of runs gives one ratio.

What has no switch (events, the history of the load, traces that are off) is part of the stage "observe" of npm run bench:profile.

  --pairs N     for each load (default 10)
  --seconds N   of each run (default 4)
  --json        one line of JSON for each load

Exit codes: 0 no load is shown to lose more than 2 % of its throughput; 1 otherwise; 2 usage.`;

const LOADS = [
  { mode: 'writes', clients: 64, pipeline: 16 },
  { mode: 'reads', clients: 64, pipeline: 16 },
  { mode: 'writes', clients: 64, pipeline: 1 },
] as const;
type Load = (typeof LOADS)[number];

const RATE_RATIO_MIN = 0.98;
const WARM_SECONDS = 20;
/** The default of `slowlog-log-slower-than`, and the value that switches the log off. */
const SLOW_MICROS = { on: 10_000, off: -1 };

/** The geometric mean of ratios, and two standard errors around it. */
interface Estimate {
  readonly ratio: number;
  readonly low: number;
  readonly high: number;
}

await runBenchCommand('bench:observing', async (defaults) => {
  const { values } = parseArgs({
    options: {
      pairs: { type: 'string', default: '10' },
      seconds: { type: 'string', default: '4' },
      json: { type: 'boolean', default: false },
      help: { type: 'boolean', short: 'h', default: false },
    },
  });
  if (values.help) {
    say(HELP);
    return 0;
  }
  const pairs = numberOption('pairs', values.pairs, 2, 1000);
  const seconds = numberOption('seconds', values.seconds, 1, 600);
  const context = { ...defaults, options: { ...defaults.options, seconds } };
  return withCluster(context, (first) =>
    withCluster(context, async (second) => {
      let hasPassed = true;
      for (const load of LOADS) {
        const name = `${load.mode}.${load.clients}x${load.pipeline}`;
        const { rate, cpu } = await compare(context, [first, second], load, pairs);
        const line = `${name}: throughput ${describe(rate)}, processor time of a command ${describe(cpu)}`;
        say(values.json ? JSON.stringify({ name, rate, cpu }) : line);
        hasPassed &&= rate.high >= RATE_RATIO_MIN;
      }
      return hasPassed ? 0 : 1;
    }),
  );
});

function withCluster<T>(context: BenchContext, use: (cluster: RunningQuorate) => Promise<T>): Promise<T> {
  return inFolder(context, async (folder) => {
    const cluster = await startCluster(context, folder);
    try {
      await fillResp(context, targetOf(cluster));
      return await use(cluster);
    } finally {
      await cluster.stop();
    }
  });
}

/** The ratios are those of the cluster that observes to the one that doesn't. */
async function compare(
  context: BenchContext,
  [first, second]: readonly [RunningQuorate, RunningQuorate],
  load: Load,
  pairs: number,
): Promise<{ rate: Estimate; cpu: Estimate }> {
  // The first cluster's load always starts first, so that the effect of that order is the same in both runs of a pair.
  const firstToSecond = async (observing: RunningQuorate, seconds = context.options.seconds) => {
    await Promise.all(
      [first, second].map((each) => setObserving(context, each, each === observing ? 'on' : 'off')),
    );
    const [a, b] = await Promise.all([
      drive(context, first, load, seconds),
      drive(context, second, load, seconds),
    ]);
    const cpuOf = ({ serverCpuSeconds, operations }: LoadResult): number => serverCpuSeconds / operations;
    return { rate: a.perSecond / b.perSecond, cpu: cpuOf(a) / cpuOf(b), error: a.errorText || b.errorText };
  };
  await firstToSecond(first, WARM_SECONDS / 2);
  await firstToSecond(second, WARM_SECONDS / 2);
  const ratios = { rate: [] as number[], cpu: [] as number[] };
  for (let pair = 0; pair < pairs; pair++) {
    const [one, other] = [await firstToSecond(first), await firstToSecond(second)];
    const error = one.error || other.error;
    if (error !== '') {
      say(`pair ${pair + 1} is left out, since commands failed: ${error}`);
      continue;
    }
    ratios.rate.push(Math.sqrt(one.rate / other.rate));
    ratios.cpu.push(Math.sqrt(one.cpu / other.cpu));
  }
  if (ratios.rate.length < 2) throw new Error('too few pairs were measured');
  return { rate: estimate(ratios.rate), cpu: estimate(ratios.cpu) };
}

async function setObserving(
  context: BenchContext,
  cluster: RunningQuorate,
  state: 'on' | 'off',
): Promise<void> {
  const run = (...words: string[]) => context.children.run(words.join(' '), words, 60_000, context.scratch);
  const endpoint = `127.0.0.1:${cluster.grpcPorts[0]}`;
  await run(
    process.execPath,
    context.program,
    'config',
    'set',
    'keys.sampling',
    state,
    '--endpoint',
    endpoint,
  );
  for (const port of cluster.forwardPorts)
    await run(
      'redis-cli',
      '-e',
      '-p',
      `${port}`,
      'config',
      'set',
      'slowlog-log-slower-than',
      `${SLOW_MICROS[state]}`,
    );
}

async function drive(
  context: BenchContext,
  cluster: RunningQuorate,
  load: Load,
  seconds: number,
): Promise<LoadResult> {
  const { keys, valueBytes } = context.options;
  const config: RespLoadConfig = {
    ...targetOf(cluster),
    ...load,
    perSecond: 0,
    keys,
    valueBytes,
    seconds,
    warmSeconds: 1,
  };
  return runGenerator(context, 'resp-load.ts', config, 1000 * seconds + 120_000);
}

function targetOf({ movedPorts, pids }: RunningQuorate) {
  return { addresses: loopbackAddresses(movedPorts), slotMap: true, pids };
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
