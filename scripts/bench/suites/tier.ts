/** `npm run bench -- tier`: reads on a Zipf load with all keys in memory, and then with most of them in the cold tier. */
import path from 'node:path';
import { parseArgs } from 'node:util';

import { chargeOf } from '../../../src/shard/store/index.js';
import { loopbackAddresses, numberOption, print, type BenchContext } from '../bench-context.js';
import type { LoadResult } from '../load/meter.js';
import { keyName } from '../load/random.js';
import type { RespLoadConfig } from '../load/resp-load.js';
import { until } from '../processes/children.js';
import { fillResp, runGenerator } from '../processes/drivers.js';
import { sumOfMetric } from '../../../chaos/processes/parse-metrics.js';
import { withCluster, type RunningQuorate } from '../systems/quorate.js';

export const HELP = `npm run bench -- tier [options]

Fills three nodes, and reads the keys from their leaders with a Zipf distribution. Then a rule limits memory so that
most keys move to disk, and the reads are repeated. The cold tier's files stay in the page cache, so this measures the
nodes' overhead rather than the disk's speed.

  --keys N          number of keys (default 1000000)
  --value-bytes N   size of each value (default 100)
  --memory SHARE    fraction of the keys that fit in memory (default 0.1)
  --zipf EXPONENT   skew of the distribution (default 0.99)
  --pipeline N      reads in flight for each of the 12 clients (default 64)
  --seconds N       length of each measurement and of its warm-up (default 15)
  --profiles DIR    write the nodes' CPU profiles to DIR, for Chrome DevTools
  --json            print the results as one line of JSON

Exit codes: 0 the tier kept at least a third of the throughput, no key was lost and no read failed; 1 otherwise;
2 usage error.`;

const NODES = 3;
const CLIENTS = 12;
const RATIO_MIN = 1 / 3;
const DEMOTION_MS_MAX = 600_000;

interface Shape {
  readonly memoryShare: number;
  readonly zipf: number;
  readonly pipeline: number;
}

export async function run(defaults: BenchContext, args: string[]): Promise<number> {
  const { values } = parseArgs({
    args,
    options: {
      keys: { type: 'string', default: '1000000' },
      'value-bytes': { type: 'string', default: '100' },
      memory: { type: 'string', default: '0.1' },
      zipf: { type: 'string', default: '0.99' },
      pipeline: { type: 'string', default: '64' },
      seconds: { type: 'string', default: '15' },
      profiles: { type: 'string' },
      json: { type: 'boolean', default: false },
    },
  });
  const options = {
    ...defaults.options,
    keys: numberOption('keys', values.keys, 10_000, 50_000_000),
    valueBytes: numberOption('value-bytes', values['value-bytes'], 1, 65_536),
    seconds: numberOption('seconds', values.seconds, 1, 600),
  };
  const shape = {
    memoryShare: numberOption('memory', values.memory, 0.01, 0.9),
    zipf: numberOption('zipf', values.zipf, 0.01, 2),
    pipeline: numberOption('pipeline', values.pipeline, 1, 1024),
  };
  const nodeArgs = values.profiles ? ['--cpu-prof', '--cpu-prof-dir', path.resolve(values.profiles)] : [];
  const context = { ...defaults, options, nodeArgs };
  const figures = await withCluster(context, (cluster) => measure(context, cluster, shape));
  print(values.json ? JSON.stringify(figures) : describe(figures));
  const { ratio, inMemory, tiered, keys } = figures;
  return ratio >= RATIO_MIN && inMemory.errors + tiered.errors === 0 && keys === options.keys ? 0 : 1;
}

async function measure(
  context: BenchContext,
  cluster: RunningQuorate,
  { memoryShare, zipf, pipeline }: Shape,
) {
  const { keys, valueBytes, seconds } = context.options;
  const target = { addresses: loopbackAddresses(cluster.movedPorts), slotMap: true, pids: cluster.pids };
  const sum = async (name: string): Promise<number> =>
    (await cluster.metrics()).reduce((total, page) => total + (sumOfMetric(page, `quorate_${name}`) ?? 0), 0);
  const load = { mode: 'reads', clients: CLIENTS, pipeline, perSecond: 0, zipf, keys, valueBytes } as const;
  const config: RespLoadConfig = { ...target, ...load, seconds, warmSeconds: seconds };
  const read = (): Promise<LoadResult> =>
    runGenerator(context, 'resp-load.ts', config, 2000 * seconds + 120_000);

  await fillResp(context, target);
  const inMemory = await read();

  const dataBytes = keys * chargeOf(keyName(0).length, valueBytes);
  const limits = [
    '--max-memory',
    String(Math.floor(dataBytes * memoryShare)),
    '--max-disk',
    String(2 * dataBytes),
  ];
  const endpoint = ['--endpoint', `127.0.0.1:${cluster.grpcPorts[0]}`];
  const command = [process.execPath, context.program, 'rules', 'set', '*', ...limits, ...endpoint];
  await context.children.run('quorate rules set', command, 60_000, context.scratch);
  const beganMs = performance.now();
  const isDemoted = async (): Promise<boolean> =>
    (await sum('cold_items')) / NODES >= keys * (1 - memoryShare);
  await until(isDemoted, 'the keys are on disk', DEMOTION_MS_MAX);
  const demotionSeconds = (performance.now() - beganMs) / 1000;
  const tiered = await read();
  return {
    ratio: tiered.perSecond / inMemory.perSecond,
    inMemory,
    tiered,
    demotionSeconds,
    /** The fraction of reads that went to disk while the tier was enabled, including the warm-up. */
    coldShare: (await sum('cold_hits_total')) / tiered.readsCompleted,
    promoted: Math.round((await sum('cold_promoted_total')) / NODES),
    keys: (await sum('cache_items')) / NODES,
    coldKeys: Math.round((await sum('cold_items')) / NODES),
  };
}

function describe(figures: Awaited<ReturnType<typeof measure>>): string {
  const { ratio, inMemory, tiered, demotionSeconds, coldShare, promoted, keys, coldKeys } = figures;
  const row = ({
    perSecond,
    p50Ms,
    p99Ms,
    serverCpuSeconds,
    operations,
    errors,
    errorText,
  }: LoadResult): string =>
    `${Math.round(perSecond)} reads/s, p50 ${p50Ms.toFixed(1)} ms, p99 ${p99Ms.toFixed(1)} ms, ` +
    `${((1e6 * serverCpuSeconds) / operations).toFixed(2)} µs of server CPU per read, ${errors} errors ${errorText}`;
  return [
    `in memory  ${row(inMemory)}`,
    `with tier  ${row(tiered)}`,
    `ratio      ${ratio.toFixed(2)} (target: at least ${RATIO_MIN.toFixed(2)})`,
    `${coldKeys} of ${keys} keys are on disk, and demotion took ${demotionSeconds.toFixed(1)} s;` +
      `${(100 * coldShare).toFixed(1)} % of the reads were served from disk, and ${promoted} keys were promoted`,
  ].join('\n');
}
