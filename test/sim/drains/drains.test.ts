/** Without a fault, a write delivers its whole reply or changes nothing (docs/design/guarantees.md, C6). */
import { expect, test } from 'vitest';

import { OUTPUT_BYTES_MAX } from '../../support/drain-workload.js';
import { seedsToPlay } from '../../support/runner/run-length.js';
import { askRedis, sendRedis, show } from '../clients/resp-call.js';
import { encodeRequest, RespReplies } from '../clients/resp-replies.js';
import type { Machine } from '../world/cluster.js';
import { CacheWorld } from '../worlds/cache-world.js';
import { runDrains, TinyWorld } from './run.js';

const BATCH = 'x'.repeat(10_000);
const BATCHES = 300;
/** 258 cut off a client that was reading, and 259 gave up on a healthy leader. */
const SEEDS_THAT_FAILED = [258, 259];
const POP_SCRIPT = ['EVAL', "return redis.call('LPOP', KEYS[1])", '1', 'q'];

test('with tiny limits and slow readers, each element is delivered or still stored', async () => {
  const replies: string[] = [];
  const seeds = Array.from({ length: Math.max(3, seedsToPlay(8, 400)) }, (_, i) => i + 1);
  for (const seed of new Set([...seeds, ...SEEDS_THAT_FAILED]))
    replies.push(
      ...(await runDrains(seed).catch((error: unknown) => expect.fail(`seed ${seed}: ${String(error)}`))),
    );
  // The limits were reached.
  for (const error of [
    /the replies of the transaction are larger/,
    /the reply is larger than this server allows/,
  ])
    expect(replies.some((reply) => error.test(reply))).toBe(true);
  expect(replies.some((reply) => reply.length > OUTPUT_BYTES_MAX)).toBe(true);
});

function setUp(where: string): { world: TinyWorld; via: Machine } {
  const world = new TinyWorld(1, 1);
  const leader = world.leaderOf(1);
  sendRedis(
    world,
    leader,
    Array.from({ length: BATCHES }, (_, i) => ['RPUSH', 'q', `${i}${BATCH}`]),
  )();
  return {
    world,
    via: world.cluster.machines.find((each) => (each === leader) === (where === 'leader')) as Machine,
  };
}

test.each([
  ['leader', [POP_SCRIPT]],
  ['follower', [POP_SCRIPT]],
  ['leader', [['LPOP', 'q']]],
  ['follower', [['MULTI'], ['LINDEX', 'q', '0'], ['LTRIM', 'q', '1', '-1'], ['EXEC']]],
])('a pipeline through the %s waits for its client, and others pass it: %j', async (where, take) => {
  const { world, via } = setUp(where);
  const pending = world.pipeline(via, Array.from({ length: BATCHES }, () => take).flat(), 9000);
  world.run(7000);
  // Only what fits in the buffers has been taken.
  expect(Number(askRedis(world, via, ['LLEN', 'q']))).toBeGreaterThan(BATCHES - 30);
  askRedis(world, via, ['RPUSH', 'other', 'job']);
  expect(askRedis(world, via, ['LPOP', 'other'])).toBe('job');
  const replies = (await world.play(() => pending)).filter((_, i) => (i + 1) % take.length === 0);
  expect(replies.map((reply) => /\d+|.*/.exec(reply.replace('[', ''))?.[0])).toEqual(
    Array.from({ length: BATCHES }, (_, i) => `${i}`),
  );
});

test("a client that is owed scripts' replies gets them all, however long it reads nothing", async () => {
  const { world, via } = setUp('follower');
  const replies = await world.play(() => world.pipeline(via, Array(BATCHES).fill(POP_SCRIPT), 30_000));
  expect(replies.map((reply) => /\d+|.*/.exec(reply)?.[0])).toEqual(
    Array.from({ length: BATCHES }, (_, i) => `${i}`),
  );
});

test('a client that reads none of its pops for the grace period is disconnected, and its delayed pops never run', async () => {
  const { world, via } = setUp('follower');
  const replies = await world.play(() => world.pipeline(via, Array(BATCHES).fill(['LPOP', 'q']), 15_000));
  expect(replies.length).toBeLessThan(BATCHES);
  world.run(10_000);
  expect(Number(askRedis(world, via, ['LLEN', 'q']))).toBeGreaterThan(BATCHES - 30);
});

test.each(['leader', 'follower'])(
  "a pipeline of reads through the %s isn't cut off because of the replies in its socket's buffer",
  async (where) => {
    const { world, via } = setUp(where);
    askRedis(world, via, ['SET', 'k', 'x'.repeat(300)]);
    const reads = Array.from({ length: 1000 }, () => ['GET', 'k']);
    expect(await world.play(() => world.pipeline(via, reads, 100))).toHaveLength(reads.length);
  },
);

test.each(['leader', 'follower'])(
  'gRPC reads through the %s wait for their client, and none fails',
  async (where) => {
    const { world, via } = setUp(where);
    askRedis(world, via, ['SET', 'k', BATCH]);
    const lengths = Array.from({ length: 100 }, (_, i) => 3000 + i);
    const reads = lengths.map((length) => ['GETRANGE', 'k', '1', `${length}`]);
    const replies = await world.play(() => world.grpcPipeline(via, reads, 7000));
    expect(replies.map((reply) => /x+$/.exec(reply)?.[0].length ?? reply)).toEqual(lengths);
  },
);

test('a pipeline that ends with QUIT gets all of its replies, however late the client starts reading', async () => {
  const { world, via } = setUp('leader');
  const commands = [...Array.from({ length: 3 }, () => ['LPOP', 'q', '4']), ['QUIT']];
  const replies = await world.play(() => world.pipeline(via, commands, 9000));
  expect(replies.map((reply) => Math.round(reply.length / BATCH.length))).toEqual([4, 4, 4, 0]);
});

test('a transaction whose KEYS has too many results applies nothing', () => {
  const world = new TinyWorld(2, 1);
  const via = world.leaderOf(1);
  const transaction = [['MULTI'], ['KEYS', '*'], ['FLUSHDB'], ['EXEC']];
  world.fill('a', 3000);
  expect(sendRedis(world, via, transaction)().at(-1)?.match(/a\d+/g)).toHaveLength(3000);
  world.fill('b'.repeat(100), 3000);
  expect(sendRedis(world, via, transaction)().at(-1)).toMatch(
    /larger than this server allows; nothing was applied/,
  );
  expect(world.number('DBSIZE')).toBe(3000);
});

test.each([
  ['a pattern that is too long', ['HSCAN', 'h', '0', 'MATCH', '*'.repeat(2000)]],
  ['a reply that is too large', ['HRANDFIELD', 'h', '-100', 'WITHVALUES']],
  ['a script whose reply is too large', ['EVAL', "return string.rep('x', 100000)", '1', 'h']],
  ['a key that is too long', ['GET', 'k'.repeat(70_000)]],
])('%s fails the whole transaction', (_what, read) => {
  const world = new TinyWorld(1, 1);
  const via = world.leaderOf(1);
  askRedis(world, via, ['HSET', 'h', 'f', BATCH]);
  expect(sendRedis(world, via, [['MULTI'], read, ['DEL', 'h'], ['EXEC']])().at(-1)).toMatch(
    /^(ERR|EXECABORT) /,
  );
  expect(world.number('EXISTS', 'h')).toBe(1);
});

test("an idle SDK client doesn't occupy the shard's space for replies", async () => {
  const { world } = setUp('leader');
  await world.play(async () => {
    for (let i = 0; i < 3; i++) {
      const client = await world.connect();
      expect(await client.list('q').popLeft({ count: 4 })).toHaveLength(4);
    }
  });
});

test('waiting pops take no more elements than their client has room for', async () => {
  const POPS = 30;
  const { world, via } = setUp('leader');
  await world.play(async () => {
    const client = await world.connect();
    await client.list('other').popLeft({ wait: 1 });
    const pops = Array.from({ length: POPS }, () => client.list('q').popLeft({ wait: Infinity }));
    await world.sleep(0);
    world.loop.pause(world.ownerOf(client));
    // This is longer than a request's timeout.
    await world.sleep(6000);
    const taken = BATCHES - Number(askRedis(world, via, ['LLEN', 'q']));
    expect(taken).toBeGreaterThan(0);
    expect(taken).toBeLessThan(POPS / 3);
    world.loop.resume(world.ownerOf(client));
    const numbers = (await Promise.all(pops)).map((element) => Number(element?.replace(BATCH, '')));
    expect(numbers.sort((a, b) => a - b)).toEqual(Array.from({ length: POPS }, (_, i) => i));
    expect(Number(askRedis(world, via, ['LLEN', 'q']))).toBe(BATCHES - POPS);
  });
});

test('the SDK waits for a large reply on a slow link', async () => {
  const BYTES_PER_MS = 1500;
  const world = new CacheWorld({ shards: 1 });
  askRedis(world, world.leaderOf(1), ['SETRANGE', 'k', '3000000', 'x']);
  const transport = world.network.cacheTransport(world.loop.owner());
  const openPipeline = transport.openPipeline.bind(transport);
  transport.openPipeline = (address, handler) => {
    let arrived = Promise.resolve();
    const onMessage = (bytes: Uint8Array): void => {
      arrived = arrived
        .then(() => world.sleep(bytes.length / BYTES_PER_MS))
        .then(() => handler.onMessage(bytes));
    };
    return openPipeline(address, { ...handler, borrowsMessages: false, onMessage });
  };
  await world.play(async () => {
    const client = await world.connect({ deadline: '30s' }, { transport });
    expect(await client.call<string>('GETDEL', 'k')).toHaveLength(3_000_001);
  });
});

/** With two shards, `b` and `f` are in shard 1, on either side of `SPLIT_SLOT`, and `a` is in shard 2. */
const SPLIT_SLOT = 3200;

/** Increments a counter, and returns its value followed by enough padding to fill the connection's buffer. */
const count = (key: string): string[] => [
  'EVAL',
  "return redis.call('INCR', KEYS[1]) .. string.rep('x', 800000)",
  '1',
  key,
];

test.each([
  ['scripts', [count('b')]],
  ['transactions that now span two shards', [['MULTI'], count('b'), ['INCR', 'f'], ['EXEC']]],
])('a split reroutes delayed %s, although later commands are delayed too', async (_what, take) => {
  const world = new TinyWorld(2, 1, 2 * 1024 * 1024);
  const numbers = ['1', '2', '3', '4'];
  // The first reply from shard 2 can't be sent before those from shard 1, so the buffer stays full.
  const commands = [...numbers.flatMap(() => take), ...numbers.map(() => count('a'))];
  const pending = world.pipeline(world.leaderOf(1), commands, 4000);
  world.run(500);
  world.split(1, SPLIT_SLOT);
  const replies = (await world.play(() => pending)).filter((reply) => !/^(OK|QUEUED)$/.test(reply));
  expect(replies.map((reply) => /^\[?(\d+)x/.exec(reply)?.[1] ?? reply)).toEqual([...numbers, ...numbers]);
});

test.each([
  ['a key that is too long', "redis.pcall('SET', string.rep('k', 70000), job)"],
  ['a message that is too long', "for i = 1, 3 do redis.pcall('PUBLISH', 'jobs', ('x'):rep(22 * 2^20)) end"],
  ['too many arguments', "redis.pcall('INFO', unpack({string.byte(job, 1, 2000)}))"],
  ['a string that grows too long', "redis.pcall('SETRANGE', 'log', 100000000, job)"],
  ['a bitmap that grows too long', "redis.pcall('SETBIT', 'seen', 4000000000, 1)"],
  ['a bit field beyond the longest string', "redis.pcall('BITFIELD', 'seen', 'SET', 'u8', 4000000000, 1)"],
  [
    'a group name that is too long',
    "redis.pcall('XGROUP', 'CREATE', 's', string.rep('g', 70000), '0', 'MKSTREAM')",
  ],
])('%s rolls back a script that uses pcall', (_what, call) => {
  const world = new CacheWorld({ shards: 1 });
  const via = world.leaderOf(1);
  askRedis(world, via, ['RPUSH', 'q', BATCH]);
  const script = `local job = redis.call('LPOP', KEYS[1]) ${call} return 1`;
  expect(askRedis(world, via, ['EVAL', script, '1', 'q'])).toMatch(/^ERR /);
  expect(world.number('LLEN', 'q')).toBe(1);
});

test.each([
  ['KEYS with a pattern that is too long', ['KEYS', '*'.repeat(2000)]],
  ['SCAN with a pattern that is too long', ['SCAN', '0', 'MATCH', '*'.repeat(2000)]],
  ['a script with a key that is too long', ['EVAL', 'return 1', '1', 'k'.repeat(70_000)]],
  ['a script that is too long', ['EVAL', `return 1${' '.repeat(1024 * 1024)}`, '0']],
])('%s, which the node rejects, fails the whole transaction', (_what, read) => {
  const world = new CacheWorld({ shards: 1 });
  const via = world.leaderOf(1);
  askRedis(world, via, ['SET', 'k', 'v']);
  expect(sendRedis(world, via, [['MULTI'], read, ['DEL', 'k'], ['EXEC']])().at(-1)).toMatch(
    /^(ERR|EXECABORT) /,
  );
  expect(world.number('EXISTS', 'k')).toBe(1);
});

test('a script that locks too many keys fails its cross-shard transaction', () => {
  const world = new CacheWorld({ shards: 2 });
  const via = world.leaderOf(1);
  const script = `for i = 1, 40 do
    local keys = {}
    for j = 1, 7000 do keys[j] = '{b}' .. (i * 7000 + j) end
    redis.call('EXISTS', unpack(keys))
  end`;
  askRedis(world, via, ['SET', 'a', 'v']);
  const transaction = [['MULTI'], ['EVAL', script, '1', 'b'], ['DEL', 'a'], ['EXEC']];
  expect(sendRedis(world, via, transaction)().at(-1)).toMatch(/^CROSSSLOT .* too many/);
  expect(world.number('EXISTS', 'a')).toBe(1);
});

test('the idle timeout does not close a connection whose client is still reading its replies', async () => {
  const world = new CacheWorld({ shards: 1 });
  const via = world.leaderOf(1);
  sendRedis(world, via, [
    ['SETRANGE', 'k', '3000000', 'x'],
    ['CONFIG', 'SET', 'timeout', '1'],
  ])();
  const parser = new RespReplies();
  const reply = await world.play(
    () =>
      new Promise<string>((resolve) => {
        const stream = world.network.connectStream(world.loop.owner(), via.settings.resp[0]?.address ?? '', {
          onData: (bytes) => {
            for (const each of parser.push(bytes)) resolve(show(each));
            stream.pause();
            void world.sleep(bytes.length / 700).then(() => stream.resume());
          },
          onDrain: () => undefined,
          onClose: () => resolve(''),
        });
        stream.write(encodeRequest(['GETDEL', 'k']));
      }),
  );
  expect(reply.length).toBe(3_000_001);
});
