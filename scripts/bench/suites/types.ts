/**
 * `npm run bench -- types`: compares the speed and memory use of collections with Redis, and times the removal of very
 * large collections.
 */
import path from 'node:path';
import { parseArgs } from 'node:util';
import { Redis } from 'ioredis';

import { inDirectory, numberOption, print, UsageError, type BenchContext } from '../bench-context.js';
import type { Command, LongRequest } from '../load/long-requests.js';
import { measureLong, send } from '../load/measure-long.js';
import { residentBytesOf } from '../memory/servers.js';
import { rotate } from '../results/rows.js';
import { median } from '../results/statistics.js';
import { withCluster } from '../systems/quorate.js';
import { startRedis } from '../systems/single-process.js';

export const HELP = `npm run bench -- types [options]
Measures lists, hashes, sets, sorted sets and streams:
  rates     commands per second on one key, on three nodes with one shard, compared with Redis with appendfsync always
  memory    resident bytes per element, for a million elements of 16 bytes, compared with Redis
  removing  trimming and deleting very large collections: duration, longest PING latency, and elections

  --only PARTS    the parts to run, separated by commas (default: all)
  --rounds N      number of rounds for rates (default 5)
  --elements N    the size of the collections that are removed (default 10000000)

Requires redis-benchmark (Debian: redis-tools). Exit codes: 0 no election occurred; 1 otherwise; 2 usage error.`;

const PARTS = ['rates', 'memory', 'removing'];
const RUN_MS_MAX = 600_000;

export async function run(context: BenchContext, args: string[]): Promise<number> {
  const { values } = parseArgs({
    args,
    options: {
      only: { type: 'string', default: PARTS.join() },
      rounds: { type: 'string', default: '5' },
      elements: { type: 'string', default: '10000000' },
    },
  });
  const parts = values.only.split(',');
  const unknown = parts.find((part) => !PARTS.includes(part));
  if (unknown !== undefined) throw new UsageError(`--only: "${unknown}" is not one of ${PARTS.join(', ')}`);
  const rounds = numberOption('rounds', values.rounds, 1, 100);
  const elements = numberOption('elements', values.elements, BATCH, 30_000_000);
  if (parts.includes('rates')) await compareRates(context, rounds);
  if (parts.includes('memory')) await compareMemory(context);
  if (!parts.includes('removing')) return 0;
  return withCluster(
    context,
    async (cluster) => {
      let elections = 0;
      for (const request of removals(elements)) elections += await measureLong(cluster, request);
      return elections === 0 ? 0 : 1;
    },
    1,
    ['--memory-max', '3gb'],
  );
}

// Rates.

/** redis-benchmark replaces this placeholder with 12 random digits. */
const RANDOM = '__rand_int__';
const ELEMENT = `elem${RANDOM}`;
/** The commands in each group run in order, so that the pops find what was pushed. */
const RATE_GROUPS = [
  [`SET ${ELEMENT} ${ELEMENT}`],
  [`LPUSH list ${ELEMENT}`, 'LPOP list'],
  [`HSET hash ${ELEMENT} ${ELEMENT}`],
  [`ZADD zset ${RANDOM} ${ELEMENT}`],
  [`XADD stream * f ${ELEMENT}`],
];
const SHAPES = [
  { name: '64 clients', clients: 64, pipeline: 1, count: 20_000 },
  { name: '24 clients, pipelines of 32', clients: 24, pipeline: 32, count: 100_000 },
];

async function compareRates(context: BenchContext, rounds: number): Promise<void> {
  await inDirectory(context, async (directory) => {
    const redis = await startRedis(context, directory);
    await withCluster(
      context,
      async ({ forwardPorts }) => {
        for (const shape of SHAPES)
          await printRates(context, shape, rounds, [forwardPorts[0] as number, redis.port]);
      },
      1,
    );
    await redis.stop();
  });
}

async function printRates(
  context: BenchContext,
  shape: (typeof SHAPES)[number],
  rounds: number,
  ports: readonly [number, number],
): Promise<void> {
  const rates = new Map(RATE_GROUPS.flat().map((command) => [command, ports.map((): number[] => [])]));
  // Round 0 warms up.
  for (let round = 0; round <= rounds; round++) {
    for (const [system, port] of ports.entries()) {
      for (const command of rotate(RATE_GROUPS, round).flat()) {
        const args = [
          '-p',
          port,
          '-c',
          shape.clients,
          '-P',
          shape.pipeline,
          '-n',
          shape.count,
          '-r',
          1e9,
          '--csv',
        ];
        const line = ['redis-benchmark', ...args.map(String), ...command.split(' ')];
        const { out } = await context.children.run('redis-benchmark', line, RUN_MS_MAX, context.scratch);
        if (round > 0)
          rates.get(command)?.[system]?.push(Number(out.trim().split('\n').at(-1)?.split('","')[1]));
      }
    }
  }
  print(`\n| ${shape.name} | Quorate, per second | relative to SET | Redis, per second |\n|---|---|---|---|`);
  const [[setRates = []] = []] = rates.values();
  for (const [command, [ours = [], theirs = []]] of rates) {
    const ratio = median(ours.map((rate, round) => rate / (setRates[round] as number)));
    print(
      `| ${command.split(' ')[0]} | ${rounded(median(ours))} | ${ratio.toFixed(2)} | ${rounded(median(theirs))} |`,
    );
  }
}

function rounded(rate: number): string {
  return Number(rate.toPrecision(3)).toLocaleString('en-US');
}

// Memory.

const MEMORY_ELEMENTS = 1_000_000;
const BATCH = 10_000;
const ADDING = {
  list: 'RPUSH key ELEMENT',
  hash: 'HSET key ELEMENT ELEMENT',
  set: 'SADD key ELEMENT',
  'sorted set': 'ZADD key SCORE ELEMENT',
  stream: 'XADD key * f ELEMENT',
};

function wordOf(word: string, n: number): string {
  if (word === 'ELEMENT') return `e${String(n).padStart(15, '0')}`;
  return word === 'SCORE' ? String((n * 7919) % 1_000_003) : word;
}

async function compareMemory(context: BenchContext): Promise<void> {
  print('\n| resident bytes per element | Quorate | Redis | ratio |\n|---|---|---|---|');
  const file = path.join(context.root, 'scripts', 'bench', 'memory', 'collection-child.mjs');
  for (const [type, command] of Object.entries(ADDING)) {
    const args = command.split(' ');
    // Use a small nursery, because its size would otherwise vary by megabytes.
    const line = [
      process.execPath,
      '--expose-gc',
      '--max-semi-space-size=1',
      file,
      String(MEMORY_ELEMENTS),
      ...args,
    ];
    const ours =
      Number((await context.children.run(type, line, RUN_MS_MAX, context.root)).out) / MEMORY_ELEMENTS;
    const theirs =
      (await inDirectory(context, (directory) => redisBytes(context, directory, args))) / MEMORY_ELEMENTS;
    print(`| ${type} | ${ours.toFixed(1)} | ${theirs.toFixed(1)} | ${(ours / theirs).toFixed(2)} |`);
  }
}

async function redisBytes(
  context: BenchContext,
  directory: string,
  args: readonly string[],
): Promise<number> {
  const redis = await startRedis(context, directory, ['--appendonly', 'no']);
  const client = new Redis(redis.port, '127.0.0.1');
  await client.ping();
  const before = residentBytesOf(redis.pids[0] as number);
  for (let first = 0; first < MEMORY_ELEMENTS; first += 1000)
    await send(
      client,
      Array.from({ length: 1000 }, (_, i) => args.map((word) => wordOf(word, first + i))),
    );
  const bytes = residentBytesOf(redis.pids[0] as number) - before;
  client.disconnect();
  await redis.stop();
  return bytes;
}

// Removing.

function removals(count: number): LongRequest[] {
  function* batches(name: string, elementOf: (n: number) => (string | number)[]): Generator<Command> {
    for (let first = 0; first < count; first += BATCH)
      yield [name, 'key', ...Array.from({ length: BATCH }, (_, i) => elementOf(first + i)).flat()];
  }
  function* stream(): Generator<Command> {
    const script = `for i = 1, ${BATCH} do redis.call('XADD', KEYS[1], '*', 'f', 'sixteen-byte-val') end`;
    for (let first = 0; first < count; first += BATCH) yield ['EVAL', script, 1, 'key'];
  }
  const list = (): Iterable<Command> => batches('RPUSH', (n) => [wordOf('ELEMENT', n)]);
  const sortedSet = (): Iterable<Command> => batches('ZADD', (n) => [n, wordOf('ELEMENT', n)]);
  const of = `of ${count.toLocaleString('en-US')} elements`;
  return [
    { name: `DEL ${of}`, before: list, commands: () => [['DEL', 'key']] },
    { name: `LTRIM ${of}`, before: list, commands: () => [['LTRIM', 'key', -10, -1]] },
    { name: `XTRIM ${of}`, before: stream, commands: () => [['XTRIM', 'key', 'MAXLEN', 10]] },
    {
      name: `ZREMRANGEBYSCORE ${of}`,
      before: sortedSet,
      commands: () => [['ZREMRANGEBYSCORE', 'key', 10, '+inf']],
    },
  ];
}
