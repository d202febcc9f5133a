/** A cluster that evicts, and a load with more than twice as many keys as fit into it. */
import { sumOfMetric } from '../../../chaos/processes/parse-metrics.js';
import type { BenchContext } from '../bench-context.js';
import { until } from '../processes/children.js';
import { driveResp, type Driven, type RespTarget } from '../processes/drivers.js';
import type { Row } from '../results/rows.js';
import { spreadTarget, type RunningQuorate } from './quorate.js';

const MEMORY_MIB = 32;
export const FULL_CACHE_FLAGS = ['--memory-max', `${MEMORY_MIB}mb`];
/** About what an item takes besides its value. */
const ITEM_BYTES = 32;
const COMMAND_MS_MAX = 20_000;
const FILL_STEP_SECONDS = 5;
const FILL_MS_MAX = 300_000;

function withManyKeys(context: BenchContext): BenchContext {
  const keys = Math.ceil((2 * MEMORY_MIB * 1024 * 1024) / (context.options.valueBytes + ITEM_BYTES));
  return { ...context, options: { ...context.options, keys } };
}

let runs = 0;

/** A run that repeated an earlier one's keys would find them all in the cache. */
function nextTarget(cluster: RunningQuorate): RespTarget {
  return { ...spreadTarget(cluster), seed: ++runs };
}

async function evictedKeys(cluster: RunningQuorate): Promise<number> {
  const pages = await cluster.metrics();
  return pages.reduce((sum, page) => sum + (sumOfMetric(page, 'quorate_cache_evicted_total') ?? 0), 0);
}

/** Sets the policy of a cluster that was started with `FULL_CACHE_FLAGS`, and fills it. */
export async function fillCache(context: BenchContext, row: Row, cluster: RunningQuorate): Promise<void> {
  const args = ['config', 'set', 'eviction.policy', 'lfu', '--endpoint', `127.0.0.1:${cluster.grpcPorts[0]}`];
  await context.children.run(
    'quorate config',
    [process.execPath, context.program, ...args],
    COMMAND_MS_MAX,
    context.scratch,
  );
  // The shards fill up at slightly different times, so the first eviction isn't enough.
  const loaded = withManyKeys(context);
  const fill = async (): Promise<boolean> => {
    const shape = { load: 'writes', clients: 12, pipeline: 64 } as const;
    await driveResp(
      { ...loaded, options: { ...loaded.options, seconds: FILL_STEP_SECONDS } },
      { ...row, ...shape },
      nextTarget(cluster),
    );
    return (await evictedKeys(cluster)) > loaded.options.keys / 20;
  };
  await until(fill, 'the cache evicts', FILL_MS_MAX);
}

export async function driveFullCache(
  context: BenchContext,
  row: Row,
  cluster: RunningQuorate,
): Promise<Driven> {
  const before = await evictedKeys(cluster);
  const driven = await driveResp(withManyKeys(context), row, nextTarget(cluster));
  if ((await evictedKeys(cluster)) === before) throw new Error('the cache evicted nothing');
  return driven;
}
