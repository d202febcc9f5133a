/**
 * SDK calls that a fault interrupts, a little later in each round. Each call must run once, in order, and return its result.
 * With four shards, the keys b, c, d and a are in shards 1, 2, 3 and 4.
 */
import assert from 'node:assert/strict';

import { encodeUtf8, META_GROUP, must } from '../../../src/foundation/base/index.js';
import type { CacheClient } from '../../../src/client/index.js';
import {
  CALL_OPERATION,
  OperationKind,
  Order,
  PipelineRequestWriter,
  PipelineResponseReader,
  type RequestHeader,
} from '../../../src/foundation/cache-codec/index.js';
import type { LocalState } from '../../../src/shard/kv/commands/command-context.js';
import type { Kv } from '../../../src/shard/kv/index.js';
import { SessionKind } from '../../../src/shard/protocol/index.js';
import { splitting } from '../slot-migrations/requests.js';
import { A, INCREMENT, NEAR_A, TransactionWorld } from '../transactions/transaction-world.js';
import type { Machine } from '../world/cluster.js';
import { CacheWorld, gate } from '../worlds/cache-world.js';
import { LOADER_SCENARIOS } from './loader-scenarios.js';
import { ORDER_SCENARIOS } from './order-scenarios.js';

/** Resolves once the fault has ended. */
type Fault = (world: CacheWorld, cache: CacheClient, round: number) => Promise<void>;
/** `round` starts at 1. Calling `calm` ends the part that may be interrupted, and waits until the cluster has recovered. */
type Work = (cache: CacheClient, round: number, calm: () => Promise<void>) => Promise<void>;

const INCREMENT_BOTH = "return {redis.call('INCR', KEYS[1]), redis.call('INCR', KEYS[2])}";
const OPTIONS = { deadline: '1m', breaker: false } as const;
/** The first rounds are close together, because most calls take only a few messages. */
const DELAY_GROWTH = 1.7;

async function kill(world: CacheWorld, machine: Machine): Promise<void> {
  world.cluster.crash(machine, 'kill');
  await world.sleep(1000);
  world.cluster.start(machine);
}

async function cut(world: CacheWorld, cache: CacheClient, meanwhile: () => Promise<void>): Promise<void> {
  world.network.hideClient(world.ownerOf(cache));
  await meanwhile();
  world.network.showClient(world.ownerOf(cache), 1);
}

/** The calls start in the shard of b, so its leader is their coordinator. */
const homeLeader = (world: CacheWorld): Machine => world.leaderOf(world.shardOfKey('b'));

export const FAULTS = {
  'a broken connection': (world, cache) => cut(world, cache, () => world.sleep(100)),
  'the death of their node': (world) => kill(world, homeLeader(world)),
  "the death of another shard's leader": (world) => kill(world, world.leaderOf(4)),
  // A blocking call leaves its node after six seconds.
  'a long pause of their node': async (world) => {
    const machine = homeLeader(world);
    world.cluster.pause(machine);
    await world.sleep(8000);
    world.cluster.resume(machine);
  },
  'a partition of their node': async (world) => {
    world.network.isolate(homeLeader(world).nodeId);
    await world.sleep(2500);
    world.network.heal();
  },
  // Each split moves b, whose slot is 3,300, to a new shard.
  'a broken connection and a split': (world, cache, round) =>
    cut(world, cache, async () => {
      const home = world.shardOfKey('b');
      const request = { ...splitting(home, 100 * round), dryRun: false, forwarded: false };
      world.cluster.call(world.leaderOf(META_GROUP), 'manage', request, () => undefined);
      while (world.shardOfKey('b') === home) await world.sleep(50);
    }),
} satisfies Record<string, Fault>;

export const WORK = {
  'writes across shards': async (cache, round) => {
    const results = await Promise.all([
      cache.call('MSETNX', `{b}once${round}`, 1, `{c}once${round}`, 1),
      cache.set(`{b}once${round}:near`, 1).then(() => 'set'),
      cache.eval(INCREMENT_BOTH.replace('}', ", string.rep('x', 20000)}"), { keys: ['{b}long', '{a}long'] }),
      cache.transaction(async (tx) => {
        const count = ((await tx.get<number>('{b}count')) ?? 0) + 1;
        for (const key of ['{b}count', '{d}count']) tx.set(key, count);
        return count;
      }),
      // These share a batch.
      ...[1, 2, 3].map((i) => cache.eval(INCREMENT_BOTH, { keys: [`{b}n${i}`, `{a}n${i}`] })),
    ]);
    const pairs = [1, 2, 3].map(() => [round, round]);
    assert.deepEqual(results, [1, 'set', [round, round, 'x'.repeat(20_000)], round, ...pairs]);
  },
  'calls on keys that cross-shard writes share': async (cache, round) => {
    const n = 4 * (round - 1);
    const results = await Promise.all([
      cache.increment('b'),
      cache.increment('a'),
      cache.eval(INCREMENT_BOTH, { keys: ['b', 'a'] }),
      cache.increment('a'),
      cache.call('MGET', 'b', 'a'),
      cache.increment('b'),
      cache.call('EVAL', INCREMENT_BOTH, 2, 'a', 'b'),
    ]);
    const read = [`${n + 2}`, `${n + 3}`];
    assert.deepEqual(results, [n + 1, n + 1, [n + 2, n + 2], n + 3, read, n + 3, [n + 4, n + 4]]);
  },
  'pipelined calls on one key': async (cache, round) => {
    const codeOf = (call: Promise<unknown>): Promise<unknown> =>
      call.catch(({ code }: { code: string }) => code);
    const calls: Promise<unknown>[] = [];
    const expected: unknown[] = [];
    for (let i = 1; i <= 6; i++) {
      const length = 6 * (round - 1) + i;
      calls.push(cache.call('RPUSH', 'b', length));
      calls.push(cache.call<number>('LLEN', 'b').then((seen) => seen >= length));
      expected.push(length, true);
      if (i !== 3) continue;
      calls.push(codeOf(cache.call('NOSUCHCOMMAND', 'b')), codeOf(cache.call('LPOP', 'b', 'many')));
      expected.push('INVALID_ARGUMENT', 'INVALID_ARGUMENT');
    }
    assert.deepEqual(await Promise.all(calls), expected);
  },
  // A read that is called before a write of its key is independent, so it isn't sent with that write.
  'reads before writes': async (cache, round) => {
    const calls = ['b', '{b}near', 'a'].flatMap((key) => [
      cache.get(key).then((count) => count ?? 0),
      cache.increment(key),
      cache.get(key),
    ]);
    assert.deepEqual(
      await Promise.all(calls),
      [0, 1, 2].flatMap(() => [round - 1, round, round]),
    );
  },
  'blocking pops and moves': async (cache, round, calm) => {
    const wait = { wait: '30s' } as const;
    const taken = Promise.all([
      cache.list('{b}jobs').popLeft(wait),
      cache.call<string[]>('BLPOP', '{a}none', '{b}other', 30).then(([, element]) => element),
      cache.list('{b}from').move('{b}to', wait),
      cache.list('{b}far').move('{a}to', wait),
    ]);
    // Each list gets one more element, which a call that ran twice would take.
    const lists = ['{b}jobs', '{b}other', '{b}from', '{b}far'];
    await Promise.all(lists.map((key) => cache.call('RPUSH', key, `first${round}`, `second${round}`)));
    const elements = await taken;
    await calm();
    for (const [i, key] of lists.entries()) {
      const all = [elements[i], ...((await cache.call<string[] | null>('LPOP', key, 9)) ?? [])];
      assert.deepEqual(all, [`first${round}`, `second${round}`]);
    }
  },
} satisfies Record<string, Work>;

/** Repeats the work until it finishes before the fault is due. */
export function interrupt(seed: number, work: keyof typeof WORK, fault: keyof typeof FAULTS): Promise<void> {
  const world = new CacheWorld({ seed });
  return world.play(async () => {
    const cache = await world.connect(OPTIONS);
    const run: Work = WORK[work];
    await run(cache, 1, () => world.sleep(100));
    for (let round = 2, delayMs = 0.2; ; round++, delayMs *= DELAY_GROWTH) {
      const recovered = gate();
      const state = { isDone: false };
      const running = run(cache, round, () => ((state.isDone = true), recovered.promise));
      running.catch(() => undefined).finally(() => (state.isDone = true));
      await world.sleep(delayMs);
      const isLast = state.isDone;
      if (!isLast) await FAULTS[fault](world, cache, round);
      while (!world.cluster.ready) await world.sleep(100);
      await world.sleep(500);
      recovered.open();
      await running;
      if (isLast) return assert.ok(round > 4, 'too few rounds were interrupted');
    }
  });
}

/** A stream of writes goes through a node that forwards them, while that node keeps losing its link to the leader. */
export function forwardedWritesStayInOrder(seed: number): Promise<void> {
  const world = new CacheWorld({ seed });
  const leader = homeLeader(world);
  const via = world.cluster.machines.find((machine) => machine !== leader) as Machine;
  return world.play(async () => {
    const transport = world.network.cacheTransport(world.loop.owner(), () => via.settings.grpc);
    const cache = await world.connect(OPTIONS, { transport });
    const calls: Promise<unknown>[] = [];
    for (let round = 0; round < 4; round++) {
      const victim = homeLeader(world);
      for (let i = 0; i < 60; i++) {
        calls.push(cache.increment('b').catch(({ code }: { code: string }) => code));
        if (i === 10 && victim !== via) void kill(world, victim);
        await world.sleep(i < 20 ? 0.3 : 30);
      }
      while (!world.cluster.ready) await world.sleep(100);
      world.cluster.transfer(homeLeader(world), 1, leader.nodeId);
      await world.sleep(500);
    }
    assert.deepEqual(
      await Promise.all(calls),
      calls.map((_, i) => i + 1),
    );
  });
}

/** A client's first blocking call opens a stream, which breaks before the client hears that the node has accepted it. */
function newStreamBreaks(seed: number): Promise<void> {
  const world = new CacheWorld({ seed, shards: 1 });
  return world.play(async () => {
    for (let round = 1; round <= 16; round++) {
      const cache = await world.connect(OPTIONS);
      await cache.call('RPUSH', `from${round}`, 'first', 'second');
      const moved = cache.list(`from${round}`).move(`to${round}`, { wait: '30s' });
      await world.sleep(0.15 * round);
      await FAULTS['a broken connection'](world, cache);
      assert.deepEqual([await moved, await cache.call('LLEN', `to${round}`)], ['first', 1]);
      await cache.close();
    }
  });
}

/** A lock stays for as long as its transaction's primary shard has no majority. */
export function lockHoldsUpOnlyItsKey(seed: number): Promise<void> {
  const world = new TransactionWorld(seed, 5, 5_000);
  const lost = world.separate().primaryOnly;
  world.sendUntil(lost[0] as Machine, INCREMENT, 'decided');
  for (const machine of lost) world.cluster.crash(machine, 'kill');
  world.run(3_000);
  return world.play(async () => {
    const cache = await world.connect(OPTIONS);
    const waiting = [cache.increment(A), cache.increment(A), cache.get(A, { as: 'json' })];
    for (let i = 1; i <= 1100; i += 100) {
      if (i === 101) await world.sleep(9_000);
      const calls = Array.from({ length: 100 }, () => cache.increment(NEAR_A, 1, { deadline: '500ms' }));
      assert.equal(await Promise.all(calls).then(([first]) => first, String), i);
    }
    for (const machine of lost) world.cluster.start(machine);
    assert.deepEqual(await Promise.all(waiting), [2, 3, 3]);
  });
}

/**
 * The node of a waiting pop takes elements and dies silently. The caller, who may not push, stops waiting before the client
 * notices. The elements are back by the time that the client is closed.
 */
function abandonedPops(seed: number, end: 'deadline' | 'abort' | 'close'): Promise<void> {
  const world = new CacheWorld({ seed, shards: 1 });
  const codes = { deadline: 'OUTCOME_UNKNOWN', abort: 'aborted', close: 'UNAVAILABLE' };
  return world.play(async () => {
    const producer = await world.connect(OPTIONS);
    const pops = [
      ['BLMPOP', 0, 1, 'list', 'LEFT', 'COUNT', 2],
      ['BRPOP', 'list', 0],
      ['BZMPOP', 0, 1, 'set', 'MIN', 'COUNT', 2],
    ] as const;
    for (const [command, ...args] of pops) {
      const worker = await world.connect(OPTIONS);
      await worker.set('warm', 1);
      const abort = new AbortController();
      const options = { deadline: { deadline: 2000 }, abort: { signal: abort.signal }, close: {} }[end];
      const isList = command !== 'BZMPOP';
      const popped = worker.call(command, ...args, options).catch((error: { code: unknown }) => error.code);
      await world.sleep(500);
      // The node takes the elements, but the worker hears nothing more of it.
      const leader = world.leaderOf(1);
      world.network.hideClient(world.ownerOf(worker));
      await (isList
        ? producer.call('RPUSH', 'list', 'x', 'y', 'z')
        : producer.call('ZADD', 'set', 1, 'x', 2.5, 'y'));
      await world.sleep(200);
      const read = (): Promise<unknown> =>
        isList ? producer.call('LRANGE', 'list', 0, -1) : producer.call('ZRANGE', 'set', 0, -1, 'WITHSCORES');
      const all = isList ? 'x,y,z' : 'x,1,y,2.5';
      assert.notEqual(String(await read()), all);
      world.ask(['ACL', 'SETUSER', 'default', '-lpush', '-rpush', '-zadd']);
      world.cluster.crash(leader, 'power');
      abort.abort({ code: 'aborted' });
      if (end === 'close') void worker.close();
      assert.equal(await popped, codes[end]);
      const closed = worker.close();
      await world.sleep(1200);
      world.network.showClient(world.ownerOf(worker), 1);
      await closed;
      assert.equal(String(await read()), all);
      world.ask(['ACL', 'SETUSER', 'default', '+@all']);
      await producer.call('DEL', 'list', 'set');
      world.cluster.start(leader);
      while (!world.cluster.ready) await world.sleep(100);
    }
  });
}

/** Sends a header, with an operation of the call's session unless `sequence` is 0. Returns the list afterward. */
type Send = (header: Partial<RequestHeader>, sequence?: number) => Promise<string>;

/** A gRPC client has popped x from the list x,y, and hasn't confirmed that. */
function afterPop(seed: number, next: (send: Send, node: Machine) => Promise<void>): Promise<void> {
  const world = new CacheWorld({ seed, shards: 1 });
  return world.play(async () => {
    const cache = await world.connect(OPTIONS);
    await cache.call('RPUSH', 'jobs', 'x', 'y');
    const node = world.leaderOf(1);
    const reader = new PipelineResponseReader();
    let grant = {};
    const stream = world.network.cacheTransport(world.loop.owner()).openPipeline(node.settings.grpc, {
      onOpen: () => undefined,
      onMessage(message) {
        // A claim gets NOT_APPLIED.
        for (reader.reset(message); reader.nextResult();)
          assert.equal(reader.errorReason !== 0, reader.id === 2);
        if (reader.hasSession)
          grant = { session: reader.session.session, sessionGrantedMs: reader.session.grantedMs };
      },
      onDrain: () => undefined,
      onEnd: () => undefined,
    });
    const key = encodeUtf8('jobs');
    const pop = CALL_OPERATION.encode({ command: 'BLPOP', args: [key, encodeUtf8('0')] });
    const { mapVersion } = must(world.checkers.truth.state, 'state');
    const send: Send = async (header, sequence = 0) => {
      const w = new PipelineRequestWriter();
      w.begin({ ...grant, mapVersion, order: Order.none, confirmsPops: true, ...header });
      if (sequence !== 0) {
        w.inSession(sequence, 1);
        w.inShard(1, sequence !== 1);
        w.ofShard(sequence, key, OperationKind.call, pop);
      }
      stream.write(w.finish());
      await world.sleep(500);
      return String(await cache.call('LRANGE', 'jobs', 0, -1));
    };
    await world.sleep(100);
    await send({ wantSession: true });
    assert.equal(await send({}, 1), 'y');
    await next(send, node);
  });
}

/** The client has its pop requeued, closes the pop's session, and only then cancels the call. */
function popIsUndoneOnce(seed: number): Promise<void> {
  return afterPop(seed, async (send, node) => {
    assert.equal(await send({ requeueSequence: 1 }, 3), 'x,y');
    await send({ closeSession: true, releaseShard: 1 });
    assert.equal(await send({ cancelId: 1 }), 'x,y');
    assert.equal(node.life?.metrics.sum('pops_requeued_total'), 1);
  });
}

/** The pop's node gives up on it after the client has claimed it, and before the client has closed its session. */
function claimedPopStays(seed: number): Promise<void> {
  return afterPop(seed, async (send) => {
    await send({}, 2);
    assert.equal(await send({ cancelId: 1 }), 'y');
  });
}

/** The shard wouldn't drop the reply for minutes, even if it kept its user from popping more. */
function lookedUpPopIsFreed(seed: number): Promise<void> {
  const world = new CacheWorld({ seed, shards: 1 });
  return world.play(async () => {
    const [worker, producer] = [await world.connect(OPTIONS), await world.connect(OPTIONS)];
    const element = 'x'.repeat(10_000);
    const popped = worker.call<string[]>('BLPOP', 'jobs', 60);
    await world.sleep(500);
    const isStored = (): boolean =>
      world.cluster.machines
        .flatMap(({ life }) => (life?.kvs ?? []) as (Kv & LocalState)[])
        .flatMap(({ state }) => [...state.sessions.values()])
        .some(({ kind, longBytes }) => kind === SessionKind.client && longBytes > element.length);
    await cut(world, worker, async () => {
      await producer.call('RPUSH', 'jobs', element);
      await world.sleep(200);
      assert.ok(isStored());
      world.cluster.crash(world.leaderOf(1), 'power');
    });
    assert.ok((await popped)[1] === element, 'the pop returned another element');
    await world.sleep(1000);
    assert.deepEqual([isStored(), await producer.call('LLEN', 'jobs')], [false, 0]);
  });
}

/** Entries arrive while the client is between two nodes. */
function streamReadContinues(seed: number): Promise<void> {
  const world = new CacheWorld({ seed, shards: 2 });
  world.ask(['ACL', 'SETUSER', 'default', '-xrevrange']);
  return world.play(async () => {
    const [reader, producer] = [await world.connect(OPTIONS), await world.connect(OPTIONS)];
    await producer.call('XADD', 'b', '1-1', 'f', 'old');
    const keys = ['b', 'a', '{b}new'];
    const read = reader.call('XREAD', 'BLOCK', 0, 'STREAMS', ...keys, '$', '$', '+');
    await world.sleep(500);
    world.network.hideClient(world.ownerOf(reader));
    await kill(world, homeLeader(world));
    for (const key of keys) for (const id of ['2-1', '2-2']) await producer.call('XADD', key, id, 'f', 'new');
    world.network.showClient(world.ownerOf(reader), 1);
    const entries = ['2-1', '2-2'].map((id) => [id, ['f', 'new']]);
    assert.deepEqual(await read, new Map(keys.map((key) => [key, entries])));
  });
}

/** A node that shuts down has a long pop that its client hasn't read. Its time is up once it has begun to requeue the pop. */
function longPopInShutdown(seed: number): Promise<void> {
  const world = new CacheWorld({ seed, shards: 1 });
  return world.play(async () => {
    const [worker, producer] = [await world.connect(OPTIONS), await world.connect(OPTIONS)];
    const elements = Array.from({ length: 12 }, (_, i) => `${i}`.padEnd(512 * 1024, '.'));
    for (const element of elements) await producer.call('RPUSH', 'staged', element);
    const popped = worker.list('jobs').popLeft({ wait: '1m', count: elements.length });
    await world.sleep(500);
    const node = world.leaderOf(1);
    world.network.hideClient(world.ownerOf(worker));
    await producer.call('RENAME', 'staged', 'jobs');
    await world.sleep(200);
    assert.equal(await producer.call('LLEN', 'jobs'), 0);
    Object.assign(node.settings.shutdown, { timeoutMs: 1500 });
    world.cluster.stop(node, () => undefined);
    while ((await producer.call('LLEN', 'jobs')) === 0);
    assert.ok(node.life !== null, 'the node has already stopped');
    world.cluster.crash(node, 'kill');
    world.network.showClient(world.ownerOf(worker), 1);
    assert.ok((await popped).join() === elements.join(), 'the pop returned other elements');
    assert.equal(await producer.call('LLEN', 'jobs'), 0);
  });
}

/** The client still reaches the node on which its calls wait, but the other nodes don't. */
function nodeIsCutOff(seed: number): Promise<void> {
  const world = new CacheWorld({ seed, shards: 1 });
  return world.play(async () => {
    const cache = await world.connect(OPTIONS);
    const waiting = [
      cache.list('jobs').popLeft({ wait: '10s' }),
      cache.list('from').move('to', { wait: '10s' }),
    ];
    await world.sleep(500);
    const leader = world.leaderOf(1);
    const others = world.cluster.machines.filter((machine) => machine !== leader);
    for (const { nodeId } of others) world.network.cut(leader.nodeId, nodeId);
    await world.sleep(3000);
    const transport = world.network.cacheTransport(
      world.loop.owner(),
      () => (others[0] as Machine).settings.grpc,
    );
    const producer = await world.connect(OPTIONS, { transport });
    for (const key of ['jobs', 'from', 'later']) await producer.call('RPUSH', key, key);
    assert.deepEqual(await Promise.all(waiting), ['jobs', 'from']);
    assert.equal(await cache.list('later').popLeft({ wait: '1s' }), 'later');
  });
}

/** For the mutants. */
export const SDK_SCENARIOS = {
  ...ORDER_SCENARIOS,
  ...LOADER_SCENARIOS,
  readsBeforeWrites: (seed: number) => interrupt(seed, 'reads before writes', 'a broken connection'),
  acrossShards: (seed: number) => interrupt(seed, 'writes across shards', 'a broken connection'),
  popsAfterDeath: (seed: number) => interrupt(seed, 'blocking pops and moves', 'the death of their node'),
  forwardedWritesStayInOrder,
  lockHoldsUpOnlyItsKey,
  newStreamBreaks,
  ordered: (seed: number) =>
    interrupt(seed, 'calls on keys that cross-shard writes share', 'a broken connection'),
  popAfterDeadline: (seed: number) => abandonedPops(seed, 'deadline'),
  popAfterAbort: (seed: number) => abandonedPops(seed, 'abort'),
  popAfterClose: (seed: number) => abandonedPops(seed, 'close'),
  popIsUndoneOnce,
  claimedPopStays,
  lookedUpPopIsFreed,
  streamReadContinues,
  longPopInShutdown,
  nodeIsCutOff,
};
