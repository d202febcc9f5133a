/** `npm run bench -- hit-ratio`: replays traces through full caches, with equal items and with equal resident memory. */
import { parseArgs } from 'node:util';

import { numberOption, print, UsageError, type BenchContext } from '../bench-context.js';
import { memcachedCache, quorateCache, redisCache, VALUE, type OpenCache } from '../hit-ratio/caches.js';
import { measureCapacity } from '../hit-ratio/capacity.js';
import {
  hitRatioTables,
  ITEMS,
  mean,
  NODE_SIZES,
  SETUPS,
  setupsOf,
  type Comparison,
} from '../hit-ratio/figures.js';
import { exactLru, optimum, percentOfHits, s3Fifo } from '../hit-ratio/references.js';
import { BATCH_REQUESTS, replayBatch } from '../hit-ratio/replay.js';
import { generateTraces, readTraces, type Trace } from '../hit-ratio/traces.js';
import { keyName } from '../load/random.js';
import { hasTool, REDIS_PROGRAM } from '../processes/children.js';
import { firstLine, readConditions } from '../processes/machine.js';
import { saveFigures, versionIn } from '../results/docs-table.js';
import { whole } from '../results/report.js';
import type { Figures } from '../results/targets.js';

const REFERENCES = { lru: exactLru, 's3-fifo': s3Fifo, optimum };
/** How often the items are counted in the second half of a replay. */
const COUNT_EVERY_BATCHES = 8;
const OPTIONS = {
  traces: { type: 'string' },
  requests: { type: 'string', default: '100000' },
  'small-mib': { type: 'string', default: '128' },
  'large-mib': { type: 'string', default: '1024' },
  docs: { type: 'boolean', default: false },
} as const;

export const HELP = `npm run bench -- hit-ratio [options]

Replays traces through Quorate, Redis and memcached, and compares their hit ratios with those of exact LRU, S3-FIFO and
the optimum. The caches have room for ${whole(ITEMS)} items, and then for as many as each holds in the resident memory of a
small and of a large Quorate node, scaled down. Takes about six minutes with seven traces.

  --traces DIR     replay each file NAME.gz in DIR, instead of three generated traces. A file is gzip-compressed, and
                   has a 32-bit big-endian key for each request
  --requests N     the most requests to replay from each trace (default ${OPTIONS.requests.default})
  --small-mib N    the small node's memory.max (default ${OPTIONS['small-mib'].default})
  --large-mib N    the large node's memory.max (default ${OPTIONS['large-mib'].default}). The run needs about three times as much RAM
  --docs           save the results, and update the tables and the chart in docs/reference/benchmarks.md

Requires Debian's redis-tools and memcached.

Exit codes: 0 success; 1 failure; 2 usage error.`;

/** A cache in which the traces are replayed. */
interface Side {
  /** The figures' prefixes. Comparisons that need the same setup with the same number of items share a side. */
  readonly names: string[];
  readonly open: OpenCache;
  readonly itemCounts: number[];
}

export async function run(context: BenchContext, args: string[]): Promise<number> {
  const { values } = parseArgs({ args, options: OPTIONS });
  const requests = Math.floor(numberOption('requests', values.requests, 5000, 10_000_000));
  const memoryMaxMib = {
    small: Math.floor(numberOption('small-mib', values['small-mib'], 16, 8192)),
    large: Math.floor(numberOption('large-mib', values['large-mib'], 16, 8192)),
  };
  if (values.docs && values.traces === undefined) throw new UsageError('--docs needs --traces');
  const traces =
    values.traces === undefined ? generateTraces(requests, ITEMS) : readTraces(values.traces, requests);
  if (traces.size === 0) throw new UsageError(`--traces: ${values.traces} has no .gz files`);
  const missing = [REDIS_PROGRAM, 'memcached'].find((tool) => !hasTool(tool));
  if (missing !== undefined) throw new Error(`${missing} is not on PATH`);
  const conditions = readConditions(context.scratch, context.root);

  const figures: Record<string, number> = {};
  print('filling a small and a large node of each system');
  await Promise.all(
    NODE_SIZES.map(async (size) => {
      const { residentMib, items } = await measureCapacity(context, memoryMaxMib[size]);
      print(`  ${size}: ${whole(residentMib)} MiB, items ${JSON.stringify(items)}`);
      figures[`${size}/resident-mib`] = residentMib;
      for (const setup of setupsOf(size)) {
        const { server } = SETUPS[setup];
        if (server !== null) figures[`${size}/${setup}/capacity`] = items[server];
      }
    }),
  );
  const sides = await startSides(context, figures);
  const startedMs = performance.now();
  for (const [i, [name, trace]] of [...traces].entries()) {
    print(`replaying ${name}, after ${whole(performance.now() / 1000)} s`);
    // A policy may remember evicted keys, so each trace gets keys of its own.
    const percents = await replay(sides, trace, (i + 1) * 2 ** 32);
    for (const [at, { names }] of sides.entries())
      for (const prefix of names) figures[`${prefix}/hits/${name}`] = percents[at] as number;
    for (const [setup, reference] of Object.entries(REFERENCES))
      figures[`items/${setup}/hits/${name}`] = percentOfHits(reference(trace, ITEMS));
  }
  const replayed = [...traces.values()].reduce((sum, trace) => sum + trace.length, 0);
  const perSecond = (1000 * replayed) / (performance.now() - startedMs);
  for (const { names, itemCounts } of sides)
    for (const name of names) figures[`${name}/held`] = mean(itemCounts);

  const method = [
    `Memcached ${versionIn(firstLine('memcached', ['--version']))}`,
    `\`memory.max\` of ${whole(memoryMaxMib.small)} and ${whole(memoryMaxMib.large)} MiB`,
    `up to ${whole(requests)} requests of each trace at ${whole(perSecond)} per second`,
  ].join(', ');
  print(`\n${hitRatioTables(figures)}\n${method}`);
  if (values.docs) saveFigures(context.root, 'hit-ratio', { ...conditions, method }, figures);
  return 0;
}

async function startSides(context: BenchContext, figures: Figures): Promise<Side[]> {
  const sides = new Map<string, { names: string[]; opening: Promise<OpenCache> }>();
  for (const comparison of ['items', ...NODE_SIZES] satisfies Comparison[]) {
    for (const setup of setupsOf(comparison)) {
      const spec = SETUPS[setup];
      if (spec.server === null) continue;
      // The traces have too few keys to fill a real node, so all capacities are scaled to give Redis `ITEMS`.
      const capacityOf = (name: string): number => figures[`${comparison}/${name}/capacity`] ?? ITEMS;
      const items = Math.round((ITEMS * capacityOf(setup)) / capacityOf('redis-lfu'));
      const start = async (): Promise<OpenCache> => {
        if (spec.server === 'quorate')
          return quorateCache(context, spec.policy, items, comparison === 'items' ? 3 : 1);
        return spec.server === 'redis'
          ? redisCache(context, spec.policy, items)
          : memcachedCache(context, items);
      };
      const side = sides.get(`${setup} ${items}`) ?? { names: [], opening: start() };
      sides.set(`${setup} ${items}`, side);
      side.names.push(`${comparison}/${setup}`);
    }
  }
  return Promise.all(
    [...sides.values()].map(async ({ names, opening }) => ({ names, open: await opening, itemCounts: [] })),
  );
}

/**
 * Returns each side's hit ratio. All caches get each batch at the same time.
 * Their policies depend on clocks, so a faster system would otherwise see another workload.
 */
async function replay(sides: readonly Side[], trace: Trace, firstKey: number): Promise<number[]> {
  const replays = await Promise.all(sides.map(async (side) => ({ side, cache: await side.open(), hits: 0 })));
  try {
    for (let batch = 0; batch * BATCH_REQUESTS < trace.length; batch++) {
      const at = batch * BATCH_REQUESTS;
      const keys = Array.from(trace.subarray(at, at + BATCH_REQUESTS), (key) => keyName(firstKey + key));
      const isCounted = 2 * at >= trace.length && batch % COUNT_EVERY_BATCHES === 0;
      await Promise.all(
        replays.map(async (each) => {
          const hits = await replayBatch(each.cache.client, keys, VALUE);
          each.hits += hits;
          if (isCounted) each.side.itemCounts.push(await each.cache.countItems());
        }),
      );
    }
  } finally {
    await Promise.all(replays.map(({ cache }) => cache.close()));
  }
  return replays.map(({ hits }) => (100 * hits) / trace.length);
}
