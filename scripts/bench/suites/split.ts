/** `npm run bench -- split`: what clients notice while a large shard splits, and while a long list moves to another shard. */
import { randomBytes, randomInt } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';

import { ReplyError, RespClient, type Reply } from '../../../chaos/clients/resp-client.js';
import { slotOf } from '../../../chaos/slot-ranges.js';
import { SLOT_COUNT } from '../../../src/foundation/base/index.js';
import { numberOption, print, UsageError, type BenchContext } from '../bench-context.js';
import { SteadyWrites, type WriteFigures } from '../load/steady-writes.js';
import { ChangingCluster } from '../systems/changing-cluster.js';

export const HELP = `npm run bench -- split [options]
Splits the only shard of a three-node cluster in half, while standalone Redis clients write at a fixed rate:
  shard  the shard is full of strings, and the clients overwrite random keys in both halves
  list   the moving half has one long list; one client pushes to it, and another blocks on a second key in that half

It reports the longest pause of writes to the moving slots (goal: at most 100 ms), their p99 latency before and during the
split (goal: at most doubled), and how long the split took (goal: at most 45 s for 500 MB).

  --only PART        shard or list (default: both)
  --megabytes N      the size of the shard's keys and values (default 500)
  --value-bytes N    the size of each value (default 1000)
  --elements N       the length of the list (default 10000000)
  --rate N           writes per second, half of them to the moving slots (default 2000)
  --copy-rate SIZE   the setting shards.copyBytesPerSecondMax, such as 8mb (default: the cluster's default)
  --quiet-seconds N  length of the warm-up, and of the baseline measurement before the split (default 15)

Exit codes: 0 no errors and no data loss; 1 otherwise; 2 usage error. A missed goal is printed, but doesn't change the exit code.`;

const PARTS = ['shard', 'list'];
const SECONDS_GOAL = 45;
const GOAL_MEGABYTES = 500;
const PAUSE_MS_GOAL = 100;
const P99_RATIO_GOAL = 2;
/** The first slot that moves to the new shard. */
const SPLIT_SLOT = SLOT_COUNT / 2;
const MOVING_TAG = '{a}';
const STAYING_TAG = '{b}';
const FILL_BATCH_BYTES = 256 * 1024;
const LIST_BATCH = 10_000;
const ELEMENT_BYTES = 16;

type Options = ReturnType<typeof readOptions>;
type Command = readonly (string | number)[];

interface Scenario {
  readonly title: string;
  readonly hasDurationGoal: boolean;
  readonly moving: (n: number) => Command;
  readonly staying: (n: number) => Command;
  /** Returns what is wrong after the split, given how many writes to the moving slots were acknowledged. */
  readonly check: (acknowledged: number) => Promise<string[]>;
}

function readOptions(args: string[]) {
  const { values } = parseArgs({
    args,
    options: {
      only: { type: 'string' },
      megabytes: { type: 'string', default: '500' },
      'value-bytes': { type: 'string', default: '1000' },
      elements: { type: 'string', default: '10000000' },
      rate: { type: 'string', default: '2000' },
      'copy-rate': { type: 'string' },
      'quiet-seconds': { type: 'string', default: '15' },
    },
  });
  if (values.only !== undefined && !PARTS.includes(values.only))
    throw new UsageError(`--only: "${values.only}" is not one of ${PARTS.join(', ')}`);
  return {
    parts: values.only === undefined ? PARTS : [values.only],
    megabytes: numberOption('megabytes', values.megabytes, 1, 1_500),
    valueBytes: numberOption('value-bytes', values['value-bytes'], 16, 10_000),
    elements: numberOption('elements', values.elements, 1, 30_000_000),
    rate: numberOption('rate', values.rate, 200, 100_000),
    copyRate: values['copy-rate'],
    quietMs: 1000 * numberOption('quiet-seconds', values['quiet-seconds'], 1, 600),
  };
}

export async function run(context: BenchContext, args: string[]): Promise<number> {
  const options = readOptions(args);
  const problems: string[] = [];
  for (const part of options.parts) {
    const play = async (cluster: ChangingCluster): Promise<string[]> => {
      if (options.copyRate !== undefined)
        await cluster.ask('config', {
          action: 'set',
          name: 'shards.copyBytesPerSecondMax',
          value: options.copyRate,
        });
      const scenario = await (part === 'shard' ? fillShard : fillList)(cluster, options);
      return measure(cluster, scenario, options);
    };
    problems.push(
      ...(await ChangingCluster.run(context, play, { shards: 1, flags: ['--memory-max', '3gb'] })),
    );
  }
  for (const problem of new Set(problems)) print(`FAILED: ${problem}`);
  return problems.length === 0 ? 0 : 1;
}

function connect(cluster: ChangingCluster): Promise<RespClient> {
  return RespClient.connect(cluster.nodes[0]?.resp ?? '');
}

async function call(client: RespClient, ...args: Command): Promise<Reply> {
  const reply = await client.call(...args);
  if (reply instanceof ReplyError) throw new Error(`${args[0]}: ${reply.text}`);
  return reply;
}

async function fillShard(cluster: ChangingCluster, { megabytes, valueBytes }: Options): Promise<Scenario> {
  const keyOf = (n: number): string => `key:${String(n).padStart(8, '0')}`;
  // Random, so that compression saves little.
  const value = (): string => randomBytes(valueBytes).toString('base64').slice(0, valueBytes);
  const count = Math.ceil((megabytes * 1e6) / (keyOf(0).length + valueBytes));
  const batchKeys = Math.ceil(FILL_BATCH_BYTES / valueBytes);
  const client = await connect(cluster);
  for (let first = 0; first < count; first += batchKeys) {
    const length = Math.min(batchKeys, count - first);
    await Promise.all(Array.from({ length }, (_, i) => call(client, 'SET', keyOf(first + i), value())));
  }
  const overwrite = (isMoving: boolean): Command => {
    for (;;) {
      const key = keyOf(randomInt(count));
      if (slotOf(key) >= SPLIT_SLOT === isMoving) return ['SET', key, value()];
    }
  };
  return {
    title: `a shard of ${megabytes} MB, with ${count.toLocaleString('en-US')} keys`,
    hasDurationGoal: megabytes === GOAL_MEGABYTES,
    moving: () => overwrite(true),
    staying: () => overwrite(false),
    check: async () => {
      const found = await call(client, 'DBSIZE');
      client.close();
      return found === count ? [] : [`DBSIZE is ${JSON.stringify(found)} instead of ${count}`];
    },
  };
}

async function fillList(cluster: ChangingCluster, { elements }: Options): Promise<Scenario> {
  const [list, awaited] = [`${MOVING_TAG}list`, `${MOVING_TAG}awaited`];
  const elementOf = (n: number): string => String(n).padStart(ELEMENT_BYTES, '0');
  const [client, waiter] = [await connect(cluster), await connect(cluster)];
  for (let first = 0; first < elements; first += LIST_BATCH) {
    const length = Math.min(LIST_BATCH, elements - first);
    await call(client, 'RPUSH', list, ...Array.from({ length }, (_, i) => elementOf(first + i)));
  }
  const woken = waiter.call('BLPOP', awaited, 0).catch(String);
  return {
    title: `a list of ${elements.toLocaleString('en-US')} elements`,
    hasDurationGoal: false,
    moving: (n) => ['RPUSH', list, elementOf(elements + n)],
    staying: (n) => ['SET', `${STAYING_TAG}key`, n],
    check: async (acknowledged) => {
      const problems: string[] = [];
      const pushedMs = performance.now();
      await call(client, 'RPUSH', awaited, 'job');
      const reply = await Promise.race([woken, sleep(30_000, 'nothing', { ref: false })]);
      if (String(reply) === `${awaited},job`)
        print(
          `the blocked client got its element ${(performance.now() - pushedMs).toFixed(0)} ms after the push`,
        );
      else problems.push(`the blocked client got ${JSON.stringify(reply)}`);
      const length = elements + acknowledged;
      const found = await call(client, 'LLEN', list);
      if (found !== length)
        problems.push(`the list has ${JSON.stringify(found)} elements instead of ${length}`);
      // Check everything that was pushed during the run, and the first and last pages of the original list.
      const pages = [0];
      for (let first = Math.max(0, elements - LIST_BATCH); first < length; first += LIST_BATCH)
        pages.push(first);
      for (const first of pages) {
        const page = (await call(client, 'LRANGE', list, first, first + LIST_BATCH - 1)) as Reply[];
        if (page.some((element, i) => element !== elementOf(first + i)))
          problems.push(`the list is wrong after index ${first}`);
      }
      client.close();
      waiter.close();
      return problems;
    },
  };
}

/** Prints the results, and returns any problems. */
async function measure(
  cluster: ChangingCluster,
  scenario: Scenario,
  { rate, quietMs }: Options,
): Promise<string[]> {
  print(`\nSplitting ${scenario.title}, at ${rate} writes per second\n`);
  const moving = new SteadyWrites(await connect(cluster), rate / 2, scenario.moving);
  const staying = new SteadyWrites(await connect(cluster), rate / 2, scenario.staying);
  const figuresOf = async (work: Promise<unknown>): Promise<[WriteFigures, WriteFigures]> => {
    await work;
    return [moving.takeFigures(), staying.takeFigures()];
  };
  await figuresOf(sleep(quietMs));
  const before = await figuresOf(sleep(quietMs));

  const beganMs = performance.now();
  const request = { action: 'split', group: 1, at: SPLIT_SLOT, parts: 0, nodes: [], force: false } as const;
  const splitting = cluster.manage(request).then(async ({ plan }) => {
    const { plans } = await cluster.settled(() => true);
    return plans.find(({ id }) => id === plan?.id);
  });
  const during = await figuresOf(splitting).finally(() => Promise.all([moving.stop(), staying.stop()]));
  const seconds = (performance.now() - beganMs) / 1000;
  const plan = await splitting;

  print('| writes | p50 ms | p99 ms | slowest ms | longest pause ms |\n|---|---|---|---|---|');
  for (const [i, slots] of ['moving slots', 'other slots'].entries())
    for (const [when, figures] of Object.entries({ before, during })) {
      const { p50Ms, p99Ms, slowestMs, pauseMs } = figures[i] as WriteFigures;
      print(
        `| ${slots}, ${when} | ${p50Ms.toFixed(1)} | ${p99Ms.toFixed(1)} | ${slowestMs.toFixed(0)} | ${pauseMs.toFixed(0)} |`,
      );
    }
  const [{ pauseMs }, ratio] = [during[0], during[0].p99Ms / before[0].p99Ms];
  const verdict = (value: number, goal: number): string =>
    `goal: at most ${goal}, ${value <= goal ? 'met' : 'MISSED'}`;
  const goal = scenario.hasDurationGoal ? ` (${verdict(seconds, SECONDS_GOAL)})` : '';
  print(
    `\nduration: ${seconds.toFixed(1)} s${goal}, attempts: ${plan?.slotMigration?.attempts}, sealed for ${plan?.slotMigration?.pausedMs} ms`,
  );
  print(`longest pause: ${pauseMs.toFixed(0)} ms (${verdict(pauseMs, PAUSE_MS_GOAL)})`);
  print(`p99: ${ratio.toFixed(2)} times its value before the split (${verdict(ratio, P99_RATIO_GOAL)})`);
  return [
    ...(plan?.state === 'done' ? [] : [`the split is ${plan?.state}: ${plan?.note}`]),
    ...moving.errors,
    ...staying.errors,
    ...(await scenario.check(moving.acknowledged)),
  ];
}
