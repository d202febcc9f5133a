/** Long replies arrive whole and consistent, through any node and front end (docs/design/guarantees.md, C8). */
import { describe, expect, test } from 'vitest';

import { UNUSED_MS_MAX } from '../../../src/server/gateway/streams/result-sources.js';
import { OUTPUT_BYTES_MAX, type Command } from '../../support/drain-workload.js';
import { askRedis, sendRedis } from '../clients/resp-call.js';
import { encodeRequest } from '../clients/resp-replies.js';
import { splitting } from '../slot-migrations/requests.js';
import type { Machine } from '../world/cluster.js';
import type { CacheWorld } from '../worlds/cache-world.js';
import { gauge, TinyWorld } from './run.js';

/** Each collection is larger than the shard's limit on a result, and than the simulated network's buffers. */
const SIZE = 300;
const SLICED_BYTES_MAX = 1024 * 1024;
const members = Array.from({ length: SIZE }, (_, i) => `m${i}`.padEnd(i % 100 === 0 ? 3000 : 400, '.'));

const FILL: Command[] = [
  ['RPUSH', 'list', ...members],
  ['HSET', 'hash', ...members.flatMap((each, i) => [`f${i}`, each])],
  ['SADD', 'set', ...members],
  ['ZADD', 'zset', ...members.flatMap((each, i) => [`${i / 4}`, each])],
  [
    'EVAL',
    "for i, each in ipairs(ARGV) do redis.call('XADD', KEYS[1], i, 'a', each, 'b', '') end",
    '1',
    'stream',
    ...members,
  ],
];
const READS: Command[] = [
  ['LRANGE', 'list', '0', '-1'],
  ['LRANGE', 'list', '7', '-9'],
  ['HGETALL', 'hash'],
  ['HVALS', 'hash'],
  ['SMEMBERS', 'set'],
  ['SDIFF', 'set', '{set}none'],
  ['ZRANGE', 'zset', '0', '-1', 'WITHSCORES'],
  ['ZREVRANGEBYSCORE', 'zset', '70', '1'],
  ['ZUNION', '1', 'zset', 'WITHSCORES'],
  ['XRANGE', 'stream', '-', '+'],
  ['XREVRANGE', 'stream', '+', '-', 'COUNT', '200'],
  ['XREAD', 'STREAMS', 'stream', '{stream}none', 'stream', '5', '0', '250'],
  ['XINFO', 'STREAM', 'stream', 'FULL', 'COUNT', '0'],
  ['HMGET', 'hash', 'none', ...members.map((_, i) => `f${i}`)],
];
/** These results are built whole, and are then sent in slices. */
const WHOLE: Command[] = [
  [
    'EVAL',
    "return {redis.call('LRANGE', KEYS[1], 0, 30), false, {string.rep('x', 9000), 1, {}}}",
    '1',
    'list',
  ],
  ['ZPOPMAX', 'zset', '20'],
];
const KEYS = ['list', 'hash', 'set', 'zset', 'stream'];

/** One of its nodes has no replica, and so fetches every reply from the leader. */
function emptyWorld(outputBytesMax = OUTPUT_BYTES_MAX, slicedBytesMax?: number): TinyWorld {
  return new TinyWorld(1, 1, outputBytesMax, slicedBytesMax, 4);
}

function filledWorld(slicedBytesMax?: number, outputBytesMax = OUTPUT_BYTES_MAX): TinyWorld {
  const world = emptyWorld(outputBytesMax, slicedBytesMax);
  sendRedis(world, world.leaderOf(1), FILL)();
  return world;
}

function nodeOf({ cluster }: CacheWorld, where: string): Machine {
  const roleOf = (machine: Machine): string =>
    cluster.status(machine)?.replicas.find(({ group }) => group === 1)?.role ?? 'gateway';
  return cluster.machines.find((machine) => roleOf(machine) === where) as Machine;
}

/** The same data on nodes with default limits, where none of the replies is long. */
const referenceWorld = (): TinyWorld => filledWorld(undefined, 32 * 1024 * 1024);

describe.each(['leader', 'follower', 'gateway'])('through the %s', (where) => {
  test('a slow Redis client gets the version that it asked for, while others change and delete the keys', async () => {
    const reference = referenceWorld();
    const expected = sendRedis(reference, reference.leaderOf(1), READS)();
    // With this limit, a client that only leaves the network's buffers unread isn't disconnected.
    const world = filledWorld(undefined, 512 * 1024);
    const via = nodeOf(world, where);
    const pending = READS.map((read) => world.pipeline(via, [read, ['PING']], 1.5 * UNUSED_MS_MAX));
    world.run(1000);
    expect(gauge(world, 'streamed_results')).toBeGreaterThan(0);
    const changes = [
      ['LSET', 'list', '290', 'new'],
      ['HSET', 'hash', 'new', 'new'],
      ['XTRIM', 'stream', 'MAXLEN', '1'],
      ['DEL', 'set', 'zset'],
    ];
    expect(sendRedis(world, via, changes)()).toEqual(['OK', '1', `${SIZE - 1}`, '2']);
    world.split(1);
    world.run(1000);
    expect(gauge(world, 'streamed_results_old_version_bytes')).toBeGreaterThan(SIZE * 100);
    expect(await world.play(() => Promise.all(pending))).toEqual(expected.map((reply) => [reply, 'PONG']));
    world.run(1000);
    expect(gauge(world, 'streamed_results')).toBe(0);
    expect(gauge(world, 'client_memory_bytes')).toBe(0);
  });

  test('a slow client gets one version of the keys of a large MGET', async () => {
    const world = emptyWorld();
    const via = nodeOf(world, where);
    const keys = members.map((_, i) => `s${i}`);
    sendRedis(world, via, [['MSET', 'empty', '', ...members.flatMap((each, i) => [`s${i}`, each])]])();
    const pending = world.pipeline(via, [['MGET', 'none', 'empty', ...keys, ...keys]], 3000);
    world.run(1000);
    expect(gauge(world, 'streamed_results')).toBe(1);
    expect(sendRedis(world, via, [['DEL', ...keys]])()).toEqual([`${SIZE}`]);
    expect(await world.play(() => pending)).toEqual([`[${['(nil)', '', ...members, ...members].join(' ')}]`]);
    world.run(1000);
    expect(gauge(world, 'client_memory_bytes')).toBe(0);
  });

  test('Redis clients, the SDK and HTTP get the same replies as if they were short', async () => {
    const run = async (world: TinyWorld): Promise<unknown[]> => {
      const via = nodeOf(world, where);
      const commands = [...READS, ...WHOLE];
      const replies: unknown[] = await world.play(() =>
        world.pipeline(via, [...commands, ['MULTI'], ...commands.slice(-3), ['PING'], ['EXEC']], 50),
      );
      await world.play(async () => {
        const client = await world.connect({ deadline: '60s' });
        const call = ([name = '', ...args]: Command): Promise<unknown> => client.call(name, ...args);
        replies.push(...(await Promise.all(READS.map(call))));
        for (const command of WHOLE) replies.push(await call(command));
        for (const command of commands) replies.push(JSON.parse(await world.post(via, command, 1)));
      });
      return replies;
    };
    const world = filledWorld(SLICED_BYTES_MAX);
    expect(await run(world)).toEqual(await run(referenceWorld()));
    world.run(1000);
    expect(gauge(world, 'streamed_results')).toBe(0);
    expect(gauge(world, 'client_memory_bytes')).toBe(0);
  });

  test.each([
    ['XREAD', 'BLOCK', '1', 'STREAMS', 'stream', '0'],
    ['XREADGROUP', 'GROUP', 'group', 'worker', 'BLOCK', '1', 'STREAMS', 'stream', '>'],
  ])('a blocking %s delivers a backlog to the SDK and to HTTP', async (name, ...args) => {
    const run = (world: TinyWorld): Promise<unknown[]> =>
      world.play(async () => {
        const client = await world.connect();
        await client.call('XGROUP', 'CREATE', 'stream', 'group', '0');
        const reply = await client.call(name, ...args);
        await client.call('XGROUP', 'SETID', 'stream', 'group', '0');
        return [reply, JSON.parse(await world.post(nodeOf(world, where), [name, ...args])) as unknown];
      });
    expect(await run(filledWorld(SLICED_BYTES_MAX))).toEqual(await run(referenceWorld()));
  });

  test("a write's reply may be larger than other results, and beyond its own limit nothing is applied", async () => {
    const world = filledWorld(200_000);
    const via = nodeOf(world, where);
    const drain = (...reads: Command[]): Promise<string[]> =>
      world.play(() => world.pipeline(via, [['MULTI'], ...reads, ['DEL', 'list'], ['EXEC']], 5000));
    const read = ['LRANGE', 'list', '0', '-1'];
    expect((await drain(read, read)).at(-1)).toMatch(/nothing was applied/);
    expect((await drain(read)).at(-1)).toBe(`[[${members.join(' ')}] 1]`);
    expect(world.number('EXISTS', ...KEYS)).toBe(KEYS.length - 1);
  });

  test('a client that disconnects leaves nothing behind, and its pop is requeued', () => {
    const world = filledWorld(SLICED_BYTES_MAX);
    const via = nodeOf(world, where);
    const ignore = (): void => undefined;
    const stream = world.network.connectStream(world.loop.owner(), via.settings.resp[0]?.address ?? '', {
      onData: ignore,
      onDrain: ignore,
      onClose: ignore,
    });
    stream.pause();
    stream.write(Buffer.concat([['LPOP', 'list', `${SIZE}`], ...READS.slice(2)].map(encodeRequest)));
    world.run(1000);
    expect(world.number('LLEN', 'list')).toBe(0);
    stream.destroy();
    world.run(2000);
    expect(askRedis(world, via, ['LRANGE', 'list', '0', '-1'])).toBe(`[${members.join(' ')}]`);
    world.run(500);
    expect(gauge(world, 'streamed_results')).toBe(0);
    expect(gauge(world, 'client_memory_bytes')).toBe(0);
  });
});

test("if the reply's node dies, a reply that has begun ends the connection, and the SDK reads again", async () => {
  const world = filledWorld();
  const via = nodeOf(world, 'gateway');
  const pending = world.pipeline(via, [['LRANGE', 'list', '0', '-1']], 2000);
  await world.play(async () => {
    const client = await world.connect({ deadline: '60s' });
    const reading = client.call('LRANGE', 'list', '0', '-1');
    while (gauge(world, 'streamed_results') < 2) await world.sleep(0.1);
    world.cluster.crash(world.leaderOf(1), 'kill');
    expect(await reading).toEqual(members);
    expect(await pending).toEqual([]);
  });
});

test('the SDK gets a DUMP that exceeds the limit on a whole result', async () => {
  const dump = (world: TinyWorld): Promise<unknown> =>
    world.play(async () => (await world.connect({ deadline: '60s' })).call('DUMP', 'list', { as: 'bytes' }));
  expect(await dump(filledWorld())).toEqual(await dump(referenceWorld()));
});

test('the stream of a node that has died is dropped', () => {
  const world = filledWorld();
  const via = nodeOf(world, 'gateway');
  void world.pipeline(via, [['LRANGE', 'list', '0', '-1']], 9000);
  world.run(1000);
  world.cluster.crash(via, 'kill');
  expect(gauge(world, 'streamed_results')).toBe(1);
  world.run(UNUSED_MS_MAX + 1000);
  expect(gauge(world, 'streamed_results')).toBe(0);
});

test("a write's long reply is fetched from the next leader if the leader dies while sending it", async () => {
  const world = filledWorld(SLICED_BYTES_MAX);
  const leader = world.leaderOf(1);
  const commands = [['MULTI'], ['LRANGE', 'list', '0', '-1'], ['DEL', 'list'], ['EXEC']];
  const pending = world.pipeline(nodeOf(world, 'follower'), commands, 0);
  world.stepUntil('the reply is being fetched', 1000, () => gauge(world, 'streamed_results') > 0);
  world.cluster.crash(leader, 'kill');
  expect((await world.play(() => pending)).at(-1)).toBe(`[[${members.join(' ')}] 1]`);
});

test('reads in a pipeline keep their order with writes and with a split', async () => {
  const world = filledWorld();
  const ROUNDS = 6;
  const commands = Array.from({ length: ROUNDS }, () => [
    ['LRANGE', 'list', '0', '-1'],
    ['LPOP', 'list'],
    ['LLEN', 'list'],
  ]).flat();
  world.beginSlotMigration(splitting(1, 0));
  const replies = await world.play(() => world.pipeline(nodeOf(world, 'follower'), commands, 100));
  expect(replies).toEqual(
    Array.from({ length: ROUNDS }, (_, i) => [
      `[${members.slice(i).join(' ')}]`,
      members[i],
      `${SIZE - 1 - i}`,
    ]).flat(),
  );
});
