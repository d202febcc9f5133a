/** `npm run bench -- transactions`: what atomicity across shards costs, and how long a backup's cut pauses writes. */
import { parseArgs } from 'node:util';

import { valuesOf } from '../../../chaos/processes/parse-metrics.js';
import { slotOf } from '../../../chaos/slot-ranges.js';
import { SLOT_COUNT } from '../../../src/foundation/base/index.js';
import { table } from '../../docs/table.js';
import { numberOption, print, UsageError, type BenchContext } from '../bench-context.js';
import { measureCuts } from '../load/measure-cuts.js';
import type { LoadResult } from '../load/meter.js';
import { runMultiKeyLoad, type Request } from '../load/multi-key-load.js';
import { keyName, type Random } from '../load/random.js';
import { rotate } from '../results/rows.js';
import { median } from '../results/statistics.js';
import { withCluster, type RunningQuorate } from '../systems/quorate.js';

export const HELP = `npm run bench -- transactions [options]

Connects 64 standalone Redis clients to one of three nodes, and runs these parts with and without pipelines of 16:
  multi  MULTI with two INCRBY in two shards, compared with one shard (goal: at least 0.25 times the rate)
  hot    the same, but all clients use the same two keys
  mset   MSET of 10 random keys, compared with 10 keys in one shard
  mget   the same for MGET
For each side, it prints the log entries that all shards together commit per request.
The last part uses one client that writes at a fixed rate:
  cut    how long the cuts of a continuous archive pause writes (goal: at most 50 ms)

  --only PARTS   the parts to run, separated by commas (default: all)
  --shards N     number of shards, a power of two (default 16)
  --keys N       number of keys; fewer keys cause more conflicts (default 100000)
  --rounds N     number of rounds, after one warm-up round (default 5)
  --seconds N    how long each load is measured in a round (default 2)
  --cuts N       number of cuts to measure, one per second (default 30)

Exit codes: 0 no request failed; 1 otherwise; 2 usage error. A missed goal is printed, but doesn't change the exit code.`;

const PARTS = ['multi', 'hot', 'mset', 'mget', 'cut'] as const;
type Part = (typeof PARTS)[number];

const RATE_RATIO_GOAL = 0.25;
const CLIENTS = 64;
const PIPELINES = [1, 16];
const KEYS_PER_COMMAND = 10;
const VALUE = 'x'.repeat(128);
const WARM_SECONDS = 0.3;

type Options = ReturnType<typeof readOptions>;

/** One side of a comparison. */
type Draw = (random: Random) => Request;

interface Measurement extends LoadResult {
  readonly entriesPerRequest: number;
}

interface Comparison {
  readonly part: Part;
  readonly title: string;
  readonly across: Draw;
  readonly baseline: Draw;
}

function readOptions(args: string[]) {
  const { values } = parseArgs({
    args,
    options: {
      only: { type: 'string', default: PARTS.join(',') },
      shards: { type: 'string', default: '16' },
      keys: { type: 'string', default: '100000' },
      rounds: { type: 'string', default: '5' },
      seconds: { type: 'string', default: '2' },
      cuts: { type: 'string', default: '30' },
    },
  });
  const parts = values.only.split(',');
  const unknown = parts.find((part) => !PARTS.some((known) => known === part));
  if (unknown !== undefined) throw new UsageError(`--only: "${unknown}" is not one of ${PARTS.join(', ')}`);
  const shards = numberOption('shards', values.shards, 2, 256);
  if (!Number.isInteger(Math.log2(shards))) throw new UsageError('--shards: expected a power of two');
  return {
    parts,
    shards,
    keyCount: Math.floor(numberOption('keys', values.keys, 10_000, 10_000_000)),
    rounds: numberOption('rounds', values.rounds, 1, 100),
    seconds: numberOption('seconds', values.seconds, 0.1, 600),
    cuts: numberOption('cuts', values.cuts, 1, 3_600),
  };
}

export async function run(context: BenchContext, args: string[]): Promise<number> {
  const options = readOptions(args);
  const measure = async (cluster: RunningQuorate): Promise<number> => {
    const all = comparisonsOf(options);
    const chosen = all.filter(({ part }) => options.parts.includes(part));
    const errors = [
      ...(options.parts.includes('cut') ? await measureCuts(context, cluster, options.cuts) : []),
      ...(chosen.length > 0 ? await compare(cluster, chosen, options) : []),
    ];
    for (const error of new Set(errors)) print(`FAILED: ${error}`);
    return errors.length === 0 ? 0 : 1;
  };
  return withCluster(context, measure, options.shards);
}

function comparisonsOf({ shards, keyCount }: Options): Comparison[] {
  const counters = Array.from({ length: shards }, (): string[] => []);
  for (let i = 0; i < keyCount; i++)
    counters[Math.floor((slotOf(`counter:${i}`) * shards) / SLOT_COUNT)]?.push(`counter:${i}`);
  const counterIn = (shard: number, random: Random): string => {
    const keys = counters[shard % shards] as string[];
    return keys[random.below(keys.length)] as string;
  };
  const transfer = (from: string, to: string): Request => [
    ['MULTI'],
    ['INCRBY', from, '-1'],
    ['INCRBY', to, '1'],
    ['EXEC'],
  ];
  const across = (random: Random): Request => {
    const shard = random.below(shards);
    return transfer(counterIn(shard, random), counterIn(shard + 1 + random.below(shards - 1), random));
  };
  const within = (random: Random): Request => {
    const shard = random.below(shards);
    return transfer(counterIn(shard, random), counterIn(shard, random));
  };
  const [[hot = '', neighbor = ''] = [], [remote = ''] = []] = counters;
  const keysAcross = (random: Random): string[] =>
    Array.from({ length: KEYS_PER_COMMAND }, () => keyName(random.below(keyCount)));
  const keysWithin = (random: Random): string[] => {
    const shard = random.below(shards);
    return Array.from({ length: KEYS_PER_COMMAND }, () => `{${counterIn(shard, random)}}`);
  };
  const ofManyKeys = (part: Part, requestOf: (keys: string[]) => Request): Comparison => ({
    part,
    title: `\`${part.toUpperCase()}\` of ${KEYS_PER_COMMAND} keys, versus one shard`,
    across: (random) => requestOf(keysAcross(random)),
    baseline: (random) => requestOf(keysWithin(random)),
  });
  return [
    {
      part: 'multi',
      title: '`MULTI` in two shards, versus one shard',
      across,
      baseline: within,
    },
    {
      part: 'hot',
      title: 'the same on only two keys',
      across: () => transfer(hot, remote),
      baseline: () => transfer(hot, neighbor),
    },
    ofManyKeys('mset', (keys) => [['MSET', ...keys.flatMap((key) => [key, VALUE])]]),
    ofManyKeys('mget', (keys) => [['MGET', ...keys]]),
  ];
}

async function measureSide(
  cluster: RunningQuorate,
  draw: Draw,
  pipeline: number,
  seconds: number,
): Promise<Measurement> {
  // Each of the three nodes has a replica of every shard.
  const countEntries = async (): Promise<number> =>
    valuesOf((await cluster.metrics()).slice(0, 1), 'raft_commit_index').reduce(
      (sum, index) => sum + index,
      0,
    );
  const entriesBefore = await countEntries();
  // Both counts include the warm-up. Each client also draws one request that it doesn't send.
  let requests = -CLIENTS;
  const result = await runMultiKeyLoad({
    address: `127.0.0.1:${cluster.forwardPorts[0]}`,
    draw(random) {
      requests++;
      return draw(random);
    },
    pids: cluster.pids,
    seconds,
    warmSeconds: WARM_SECONDS,
    clients: CLIENTS,
    pipeline,
  });
  return { ...result, entriesPerRequest: ((await countEntries()) - entriesBefore) / requests };
}

/** Prints the table, and returns the errors that clients got. */
async function compare(
  cluster: RunningQuorate,
  comparisons: readonly Comparison[],
  { rounds, seconds }: Options,
): Promise<string[]> {
  const rows = comparisons.flatMap((comparison) =>
    PIPELINES.map((pipeline) => ({
      ...comparison,
      pipeline,
      results: { across: [] as Measurement[], baseline: [] as Measurement[] },
    })),
  );
  const errors: string[] = [];
  for (let round = 0; round <= rounds; round++)
    for (const row of rows)
      for (const side of rotate(['across', 'baseline'] as const, round)) {
        const result = await measureSide(cluster, row[side], row.pipeline, seconds);
        if (result.errors > 0) errors.push(`${row.part}, pipeline ${row.pipeline}: ${result.errorText}`);
        if (round > 0) row.results[side].push(result);
      }
  const whole = (values: number[]): string => Math.round(median(values)).toLocaleString('en-US');
  const cellsOf = (results: Measurement[]): string[] => [
    whole(results.map(({ perSecond }) => perSecond)),
    whole(results.map(({ p99Ms }) => p99Ms)),
    whole(results.map(({ serverCpuSeconds, operations }) => (1e6 * serverCpuSeconds) / operations)),
    median(results.map(({ entriesPerRequest }) => entriesPerRequest)).toFixed(2),
  ];
  const ratioOf = ({ across, baseline }: (typeof rows)[number]['results']): number =>
    median(across.map(({ perSecond }, i) => perSecond / (baseline[i] as LoadResult).perSecond));
  const figures = ['per second', 'p99 ms', 'CPU µs', 'log entries'];
  print(
    table(
      ['request', 'pipeline', ...figures, `baseline: ${figures[0]}`, ...figures.slice(1), 'throughput ratio'],
      rows.map(({ title, pipeline, results }) => [
        title,
        String(pipeline),
        ...cellsOf(results.across),
        ...cellsOf(results.baseline),
        ratioOf(results).toFixed(2),
      ]),
    ),
  );
  for (const { pipeline, results } of rows.filter(({ part }) => part === 'multi')) {
    const ratio = ratioOf(results);
    const verdict = `goal: at least ${RATE_RATIO_GOAL}, ${ratio >= RATE_RATIO_GOAL ? 'met' : 'MISSED'}`;
    print(`two shards versus one, pipeline ${pipeline}: ${ratio.toFixed(2)} (${verdict})`);
  }
  return errors;
}
