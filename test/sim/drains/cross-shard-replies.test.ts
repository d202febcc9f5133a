/** A request with keys in several shards has the same limits on its reply as in one shard (docs/design/guarantees.md, C8). */
import { expect, test } from 'vitest';

import { UNUSED_MS_MAX } from '../../../src/server/gateway/streams/result-sources.js';
import { REROUTE_GRACE_MS } from '../../../src/server/gateway/routing/shard-route.js';
import { RESOLVE_AFTER_MS } from '../../../src/server/gateway/transactions/resolver.js';
import type { Host } from '../../../src/replication/host/index.js';
import { OUTPUT_BYTES_MAX, type Command } from '../../support/drain-workload.js';
import { sendRedis } from '../clients/resp-call.js';
import { encodeRequest } from '../clients/resp-replies.js';
import { keysOf } from '../clients/shard-keys.js';
import { splitting } from '../slot-migrations/requests.js';
import { whatIsUnfinished } from '../transactions/cross-shard-clients.js';
import type { Machine } from '../world/cluster.js';
import { gauge, TinyWorld } from './run.js';

const SHARDS = 3;
const [PARTICIPANT, PRIMARY] = [1, 3];
/** Each collection is larger than the limit on a result that isn't sent in slices. */
const members = Array.from({ length: 150 }, (_, i) => `m${i}`.padEnd(i % 50 === 0 ? 3000 : 400, '.'));
const LIST = `[${members.join(' ')}]`;
/** Enough for one of the collections, but not for two. */
const SLICED_BYTES_MAX = 100_000;

/** A key of each type in each shard. */
const [A, B, C] = [1, 2, 3].map((shard) => {
  const tag = `{${keysOf(shard, SHARDS, 1)[0]}}`;
  return { list: `${tag}list`, set: `${tag}set`, stream: `${tag}stream`, string: `${tag}string` };
}) as [Keys, Keys, Keys];
type Keys = Record<'list' | 'set' | 'stream' | 'string', string>;

/** Their values exceed every limit on a whole result in shards 1 and 3. Shard 2 has only a few. */
const strings = [...keysOf(1, SHARDS, 300), ...keysOf(2, SHARDS, 3), ...keysOf(3, SHARDS, 300)].sort();
const values = strings.map((key, i) => key.padEnd(i % 100 === 0 ? 3000 : 400, '.'));
const MGET = ['MGET', 'none', ...strings];

const ADD_ENTRIES = "for i, each in ipairs(ARGV) do redis.call('XADD', KEYS[1], i, 'a', each, 'b', '') end";
const FILL: Command[] = [
  ['MSET', ...strings.flatMap((key, i) => [key, values[i] as string])],
  ...[A, C].flatMap(({ list, stream }) => [
    ['RPUSH', list, ...members],
    ['EVAL', ADD_ENTRIES, '1', stream, ...members],
  ]),
  ['XADD', B.stream, '1', 'short', 'entry'],
  ['SADD', A.set, ...members, ...members.map((each) => `${each}!`)],
  ['SADD', B.set, 'other', members[1] as string],
];
const STREAMS = ['STREAMS', C.stream, B.stream, 'none', A.stream, '0', '0', '0', '3'];
const STREAMED: Command[] = [
  MGET,
  ['XREAD', ...STREAMS],
  ['XREAD', 'BLOCK', '1', ...STREAMS],
  ['SDIFF', A.set, B.set],
  ['ZUNION', '2', B.set, A.set, 'WITHSCORES'],
];
const DRAIN: Command[] = [
  ['MULTI'],
  ...[A, C].flatMap(({ list }) => [
    ['LRANGE', list, '0', '-1'],
    ['DEL', list],
  ]),
  ['EXEC'],
];
const DRAINED = `[${LIST} 1 ${LIST} 1]`;

function filledWorld(outputBytesMax = OUTPUT_BYTES_MAX, slicedBytesMax = SLICED_BYTES_MAX): TinyWorld {
  const world = new TinyWorld(SHARDS, 1, outputBytesMax, slicedBytesMax);
  sendRedis(world, world.leaderOf(1), FILL)();
  return world;
}

/** A node that leads neither the participant nor the primary shard. */
function bystanderOf(world: TinyWorld): Machine {
  const leaders = [world.leaderOf(PARTICIPANT), world.leaderOf(PRIMARY)];
  return world.cluster.machines.find((each) => !leaders.includes(each)) as Machine;
}

/** A bystander that has to fetch the results of reads too, as it does while its followers are behind. */
function fetcherOf(world: TinyWorld): Machine {
  const machine = bystanderOf(world);
  const { clusterNode } = machine.life?.node as unknown as { clusterNode: { host: Host } };
  for (const replica of clusterNode.host.all())
    Object.defineProperty(replica, 'servesFollowerReads', { value: false });
  return machine;
}

function isLocked(world: TinyWorld): boolean {
  return (world.checkers.owners.of(PARTICIPANT)?.preparedParts ?? 0) > 0;
}

function expectNothingLeft(world: TinyWorld): void {
  world.run(1000);
  expect(whatIsUnfinished(world.checkers)).toBeNull();
  expect([gauge(world, 'streamed_results'), gauge(world, 'client_memory_bytes')]).toEqual([0, 0]);
}

test('Redis clients, the SDK and HTTP get the same replies as if they were short', async () => {
  const script = "redis.call('INCR', KEYS[2]) return {string.rep('x', 70000), redis.call('LLEN', KEYS[1])}";
  const commands = [...STREAMED, ['EVAL', script, '2', A.list, B.string]];
  const reads = [
    ['LRANGE', A.list, '0', '-1'],
    ['MGET', ...strings.slice(0, 40)],
    ['LRANGE', C.list, '0', '-1'],
  ];
  const transactions = [
    ...[['MULTI'], ...reads, ['EXEC']],
    ...[['MULTI'], ['RENAME', B.string, A.string], ['LRANGE', A.list, '0', '-1'], ['EXEC']],
    ...DRAIN,
  ];
  const run = (world: TinyWorld): Promise<unknown[]> =>
    world.play(async () => {
      const via = world.leaderOf(PRIMARY);
      const client = await world.connect({ deadline: '60s' });
      const replies: unknown[] = [];
      for (const [name = '', ...args] of commands) replies.push(await client.call(name, ...args));
      for (const command of commands) replies.push(JSON.parse(await world.post(via, command, 1)));
      return [...replies, ...(await world.pipeline(via, [...commands, ...transactions], 50))];
    });
  const world = filledWorld();
  const replies = await run(world);
  expect(replies).toEqual(await run(filledWorld(32 * 1024 * 1024)));
  expect(replies.at(-1)).toBe(DRAINED);
  expectNothingLeft(world);
});

test('a slow client gets one version of an MGET, while its keys are deleted and move to another shard', async () => {
  // With this limit, a client that only leaves the network's buffers unread isn't disconnected.
  const world = filledWorld(512 * 1024);
  const repeated = Array.from({ length: 6 }, () => strings).flat();
  const pending = world.pipeline(bystanderOf(world), [['MGET', ...repeated], ['PING']], 1.5 * UNUSED_MS_MAX);
  world.run(1000);
  expect(gauge(world, 'streamed_results')).toBe(2);
  expect(world.number('DEL', ...strings)).toBe(strings.length);
  world.split(PARTICIPANT);
  const reply = `[${Array.from({ length: 6 }, () => values.join(' ')).join(' ')}]`;
  expect(await world.play(() => pending)).toEqual([reply, 'PONG']);
  expectNothingLeft(world);
});

test('an MGET is one version while others keep writing its keys, and a shard splits', async () => {
  const world = filledWorld();
  const [first, last] = [keysOf(PARTICIPANT, SHARDS, 1)[0], keysOf(PRIMARY, SHARDS, 1)[0]] as [
    string,
    string,
  ];
  const versions: string[] = [];
  let isDone = false;
  const write = async (via: Machine): Promise<void> => {
    for (let i = 0; !isDone; i++) await world.pipeline(via, [['MSET', first, `${i}`, last, `${i}`]], 0);
  };
  sendRedis(world, world.leaderOf(1), [['MSET', first, '0', last, '0']])();
  world.beginSlotMigration(splitting(PRIMARY));
  await world.play(async () => {
    const writing = write(world.leaderOf(PARTICIPANT));
    for (const via of world.cluster.machines) {
      const [reply = ''] = await world.pipeline(via, [['MGET', first, ...strings, last]], 0);
      const elements = reply.slice(1, -1).split(' ');
      expect([elements.length, elements.at(-1)]).toEqual([strings.length + 2, elements[0]]);
      versions.push(elements[0] as string);
    }
    isDone = true;
    await writing;
  });
  expect(new Set(versions).size).toBe(versions.length);
  expectNothingLeft(world);
});

test.each<[string, Command, string]>([
  ['a read-only transaction', ['EXISTS', A.list, C.list], '2'],
  ['a transaction with KEYS', ['KEYS', A.list], `[${A.list}]`],
  [
    'a transaction whose script reads an undeclared key',
    ['EVAL_RO', "return redis.call('GET', ARGV[1])", '1', B.set, B.string],
    'VERSION',
  ],
])('%s is one version while others keep writing its keys', async (_name, last, lastReply) => {
  const world = filledWorld();
  const reads = [A, C, A].map(({ list }) => ['LRANGE', list, '0', '-1']);
  let isDone = false;
  const write = async (via: Machine): Promise<void> => {
    for (let i = 0; !isDone; i++) {
      const changes = [A, C].map(({ list }) => ['LSET', list, '0', `v${i}`]);
      await world.pipeline(via, [['MULTI'], ...changes, ['SET', B.string, `v${i}`], ['EXEC']], 0);
    }
  };
  await world.play(async () => {
    const writing = write(world.leaderOf(PARTICIPANT));
    await world.sleep(100);
    const replies = await world.pipeline(bystanderOf(world), [['MULTI'], ...reads, last, ['EXEC']], 0);
    isDone = true;
    await writing;
    const version = /v\d+/.exec(replies.at(-1) ?? '')?.[0] ?? '';
    const list = `[${[version, ...members.slice(1)].join(' ')}]`;
    expect(replies.at(-1)).toBe(`[${list} ${list} ${list} ${lastReply.replace('VERSION', version)}]`);
  });
  expectNothingLeft(world);
});

test('a transaction of many short strings is one version while others keep writing its keys', async () => {
  const world = filledWorld(16 * OUTPUT_BYTES_MAX);
  // Nearly all values are too short for a handle, and together they exceed the limit of shards 1 and 3.
  const repeat = (each: string[]): string[] => Array.from({ length: 8 }, () => each).flat();
  const reads = [A.string, ...repeat(strings), C.string].map((key) => ['GET', key]);
  let isDone = false;
  const write = async (via: Machine): Promise<void> => {
    for (let i = 0; !isDone; i++)
      await world.pipeline(via, [['MSET', A.string, `v${i}`, C.string, `v${i}`]], 0);
  };
  await world.play(async () => {
    const writing = write(world.leaderOf(PARTICIPANT));
    await world.sleep(100);
    const replies = await world.pipeline(bystanderOf(world), [['MULTI'], ...reads, ['EXEC']], 0);
    isDone = true;
    await writing;
    const version = /^\[(v\d+)/.exec(replies.at(-1) ?? '')?.[1];
    expect(replies.at(-1)).toBe(`[${[version, ...repeat(values), version].join(' ')}]`);
  });
  expectNothingLeft(world);
});

test('an MGET runs again if recovery has released its locks', async () => {
  const world = filledWorld();
  const via = fetcherOf(world);
  const [first, last] = [keysOf(PARTICIPANT, SHARDS, 1)[0], keysOf(PRIMARY, SHARDS, 1)[0]] as [
    string,
    string,
  ];
  const pending = world.pipeline(via, [['MGET', first, ...strings, last]], 0);
  const pauseReader = (): void => world.loop.pause(via.life?.owner as number);
  const resumeReader = (): void => world.loop.resume(via.life?.owner as number);
  const write = (value: string): unknown =>
    sendRedis(world, world.leaderOf(PRIMARY), [['MSET', first, value, last, value]])();
  world.stepUntil('the first attempt has streams', 1000, () => gauge(world, 'streamed_results') === 2);
  pauseReader();
  write('fails the validation');
  resumeReader();
  world.stepUntil(
    'the keys are locked',
    1000,
    () => gauge(world, 'streamed_results') === 0 && isLocked(world),
  );
  world.stepUntil('the second attempt has streams', 1000, () => gauge(world, 'streamed_results') === 2);
  pauseReader();
  write('new');
  resumeReader();
  const [reply = ''] = await world.play(() => pending);
  expect([reply.slice(0, 5), reply.slice(-5)]).toEqual(['[new ', ' new]']);
  expectNothingLeft(world);
});

test.each([
  ['a participant', A],
  ['the primary shard', C],
])('nothing is applied if the reply of %s exceeds its limit', (_name, { list }) => {
  const world = filledWorld();
  const commands = DRAIN.toSpliced(1, 0, ['LRANGE', list, '0', '-1']);
  expect(sendRedis(world, bystanderOf(world), commands)().at(-1)).toMatch(/nothing was applied/);
  expect(world.number('EXISTS', A.list, C.list)).toBe(2);
  expectNothingLeft(world);
});

test('a transaction keeps its locks and its deadline while its replies arrive', async () => {
  const world = filledWorld();
  world.network.setQuality({ delayMs: [12, 14] });
  const pending = world.pipeline(bystanderOf(world), DRAIN, 0);
  world.stepUntil('prepared', 1000, () => isLocked(world));
  world.run(3.5 * RESOLVE_AFTER_MS);
  expect([isLocked(world), world.checkers.owners.of(PRIMARY)?.commitRecords]).toEqual([true, 0]);
  expect((await world.play(() => pending)).at(-1)).toBe(DRAINED);
  expect(world.number('EXISTS', A.list, C.list)).toBe(0);
  expectNothingLeft(world);
});

test.each([
  ['prepare', PARTICIPANT],
  ['decide', PRIMARY],
])(
  'the reply to %s is fetched from the next leader if the leader dies while sending it',
  async (_name, shard) => {
    const world = filledWorld();
    const leader = world.leaderOf(shard);
    const pending = world.pipeline(bystanderOf(world), DRAIN, 0);
    const isFetched = (): boolean =>
      (leader.life?.metrics
        .list()
        .find(({ name }) => name === 'streamed_results')
        ?.read?.()[0]?.value ?? 0) > 0;
    world.stepUntil('the reply is being fetched', 5000, isFetched);
    world.cluster.crash(leader, 'kill');
    expect((await world.play(() => pending)).at(-1)).toBe(DRAINED);
    expect(world.number('EXISTS', A.list, C.list)).toBe(0);
  },
);

test.each([
  ['continues', null],
  ['runs again if the old leader dies while the route still waits for it', 0],
  ['fails with a retryable error if the old leader dies later', REROUTE_GRACE_MS],
])('when leadership moves while a part of a read is being fetched, the read %s', async (_name, diesInMs) => {
  const world = filledWorld(16 * OUTPUT_BYTES_MAX);
  const [leader, via] = [world.leaderOf(PARTICIPANT), fetcherOf(world)];
  const key = keysOf(PARTICIPANT, SHARDS, 2)[1] as string;
  const reads = Array.from({ length: 1500 }, () => ['GET', key]);
  world.network.setQuality({ delayMs: [12, 14] });
  const pending = world.pipeline(via, [['MULTI'], ...reads, ['LLEN', C.list], ['EXEC']], 0);
  world.run(500);
  // A transfer is refused in the round trip after each of the leader's checks of its quorum.
  for (let i = 0; i < 5; i++) {
    if (world.cluster.leaders(PARTICIPANT).includes(leader))
      world.cluster.transfer(leader, PARTICIPANT, via.nodeId);
    world.run(100);
  }
  // Other clients don't wait for the fetch.
  expect(sendRedis(world, via, [['SET', A.string, 'new']])()).toEqual(['OK']);
  expect([world.leaderOf(PARTICIPANT) === via, gauge(world, 'streamed_results')]).toEqual([true, 1]);
  if (diesInMs !== null) {
    world.run(diesInMs);
    world.cluster.crash(leader, 'kill');
  }
  const reply = (await world.play(() => pending)).at(-1);
  if (diesInMs === REROUTE_GRACE_MS) expect(reply).toMatch(/^-?(CLUSTERDOWN|TRYAGAIN)/);
  else expect(reply).toBe(`[${`${values[strings.indexOf(key)]} `.repeat(reads.length)}${members.length}]`);
  expectNothingLeft(world);
});

test('if the node of one stream dies, a reply that has begun ends the connection, and the SDK reads again', async () => {
  const world = filledWorld();
  const pending = world.pipeline(fetcherOf(world), [MGET], 2000);
  await world.play(async () => {
    const client = await world.connect({ deadline: '60s' });
    const reading = client.call('MGET', ...strings);
    while (gauge(world, 'streamed_results') < 4) await world.sleep(0.1);
    await world.sleep(20);
    world.cluster.crash(world.leaderOf(PARTICIPANT), 'kill');
    expect(await reading).toEqual(values);
    expect(await pending).toEqual([]);
  });
});

test.each([
  ['before its reply', 0],
  ['in the middle of its reply', 500],
])('a client that disconnects %s leaves nothing behind', (_name, afterMs) => {
  const world = filledWorld();
  const ignore = (): void => undefined;
  const address = bystanderOf(world).settings.resp[0]?.address ?? '';
  const stream = world.network.connectStream(world.loop.owner(), address, {
    onData: ignore,
    onDrain: ignore,
    onClose: ignore,
  });
  stream.pause();
  stream.write(encodeRequest(MGET));
  world.stepUntil('a shard has a stream', 1000, () => gauge(world, 'streamed_results') > 0);
  if (afterMs > 0) world.run(afterMs);
  stream.destroy();
  expectNothingLeft(world);
});
