/**
 * Runs the same libraries while a node that leads shards is killed. Each must recover on its own and keep its
 * guarantees: a lock has one holder at a time, a rate limit admits the right number of requests, and no session is
 * lost.
 *
 * The clients are connected to the surviving nodes, so their commands wait for a new leader. Only a command in flight
 * to the dead node may fail, because its outcome is unknown.
 */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { promisify } from 'node:util';
import { createKeyv } from '@keyv/redis';
import { createAdapter } from '@socket.io/redis-adapter';
import { BentoCache, bentostore } from 'bentocache';
import { memoryDriver } from 'bentocache/drivers/memory';
import { redisBusDriver, redisDriver } from 'bentocache/drivers/redis';
import { createCache } from 'cache-manager';
import { RedisStore } from 'connect-redis';
import { RedisPubSub } from 'graphql-redis-subscriptions';
import { Redis } from 'ioredis';
import { RedisStore as LimitStore } from 'rate-limit-redis';
import { RateLimiterRedis, RateLimiterRes } from 'rate-limiter-flexible';
import { createClient } from 'redis';
import Redlock from 'redlock';
import { Server } from 'socket.io';
import { afterAll, beforeAll, expect, it } from 'vitest';

import { createNodes, Sandbox, startCluster, until } from '../../chaos/processes/process-cluster.js';

/** The number of rounds that each program runs before the node is killed, and again after. */
const ROUNDS = 15;
/** The pause between a program's further rounds, which leaves the CPUs to the slower programs. */
const PAUSE_MS = 500;
const MAY_BE_APPLIED = /OUTCOMEUNKNOWN/;
/** The election may take longer than a command waits, and a lock may expire before it is released. */
const NOT_APPLIED = /TRYAGAIN|CLUSTERDOWN|Unable to fully release/;

const PYTHON = '/usr/bin/python3';
/** Runs a round for each line that it reads, and prints "done" or the error. */
const PYTHON_PROGRAM = `
import sys
import redis

client = redis.Redis(port=int(sys.argv[1]))
for line in sys.stdin:
    tag = "py:{%s}" % line.strip()
    try:
        with client.lock(tag, timeout=600):
            assert not client.lock(tag, blocking=False).acquire()
            assert client.pipeline().incr(tag + "a").incr(tag + "a").execute() == [1, 2]
        print("done", flush=True)
    except Exception as error:
        print(repr(error), flush=True)
`;

import { pace } from '../support/real-time.mjs';

const sandbox = new Sandbox().withFastElections();
/** Functions that close what the programs have opened. */
const closing = [];
/** The node that leads the shard of the lock; it is killed. */
let leader;
/** The surviving nodes, and a client for each. */
let others;
let clients;
beforeAll(async () => {
  const nodes = await createNodes(sandbox, 3);
  await startCluster(sandbox, nodes, 8);
  await until(async () => {
    const leads = await Promise.all(nodes.map(leadsLock));
    leader = nodes[leads.indexOf(true)];
    return leader !== undefined;
  }, 'a node leads the shard of the lock');
  others = nodes.filter((node) => node !== leader);
  clients = others.map(clientAt);
});
afterAll(async () => {
  for (const close of closing.reverse()) await close();
  await sandbox.close();
});

function clientAt({ ports }) {
  const client = new Redis(ports.resp);
  closing.push(() => client.disconnect());
  return client;
}

async function nodeRedisAt({ resp }) {
  const client = await createClient({ url: `redis://${resp}` }).connect();
  closing.push(() => client.close());
  return client;
}

/** On its Redis Cluster port, a node serves only the keys whose shards it leads. */
async function leadsLock({ ports }) {
  const client = new Redis(ports.moved);
  const error = await client.get('lock').then(
    () => null,
    ({ message }) => message,
  );
  client.disconnect();
  return error === null;
}

/** Repeats one operation until it is stopped. */
class Program {
  rounds = 0;
  /** Rounds that succeeded, and those whose outcome is unknown. */
  done = 0;
  unknown = 0;
  /** The program runs at full speed until this many rounds have succeeded. */
  goal = 0;
  /** The error that stopped the program. */
  failure = null;
  #isStopped = false;
  #end;

  constructor(name, work) {
    this.name = name;
    this.#end = this.#run(work);
  }

  async #run(work) {
    while (!this.#isStopped && this.failure === null) {
      try {
        await work(this.rounds);
        this.done++;
      } catch (error) {
        const text = `${error.message} ${error.cause?.message}`;
        if (MAY_BE_APPLIED.test(text)) this.unknown++;
        else if (!NOT_APPLIED.test(text)) this.failure ??= error;
      }
      this.rounds++;
      if (this.done >= this.goal) await pace(PAUSE_MS);
    }
  }

  stop() {
    this.#isStopped = true;
    return this.#end;
  }
}

function lockPrograms() {
  let holders = 0;
  return clients.map((client, i) => {
    const redlock = new Redlock([client], { retryCount: -1, retryDelay: 10 });
    return new Program(`redlock ${i}`, async () => {
      const held = await redlock.lock('lock', 5_000);
      expect(++holders).toBe(1);
      await new Promise(setImmediate);
      holders--;
      await held.unlock();
    });
  });
}

function clientPrograms() {
  const [first, second] = clients;
  return [
    new Program('transaction', async () => {
      await second.multi().incr('{t}:a').incr('{t}:b').exec();
      const [a, b] = await first.mget('{t}:a', '{t}:b');
      expect(a).toBe(b);
    }),
    new Program('pipeline', async (round) => {
      const results = await first.pipeline().set(`p:${round}`, round).get(`p:${round}`).exec();
      for (const [error] of results) if (error !== null) throw error;
      expect(results[1][1]).toBe(String(round));
    }),
  ];
}

/** Returns no programs if redis-py isn't installed. redis-py.test.mjs reports that. */
function pythonPrograms() {
  if (spawnSync(PYTHON, ['-c', 'import redis']).status !== 0) return [];
  const words = ['-c', PYTHON_PROGRAM, String(others[0].ports.resp)];
  const python = spawn(PYTHON, words, { stdio: ['pipe', 'pipe', 'inherit'] });
  closing.push(() => python.kill());
  const lines = createInterface(python.stdout);
  const playRound = async (round) => {
    python.stdin.write(`${round}\n`);
    const [line] = await once(lines, 'line');
    if (line !== 'done') throw new Error(line);
  };
  return [new Program('redis-py', playRound)];
}

async function storePrograms() {
  const sessions = new RedisStore({ client: await nodeRedisAt(others[0]) });
  const [save, load] = [sessions.set, sessions.get].map((method) => promisify(method.bind(sessions)));

  const limits = new LimitStore({ sendCommand: (...words) => clients[0].call(...words) });
  await limits.init({ windowMs: 600_000 });

  const keyvs = others.map(({ resp }) => createKeyv(`redis://${resp}`, { throwOnErrors: true }));
  for (const keyv of keyvs) keyv.on('error', () => undefined);
  const managers = keyvs.map((keyv) => createCache({ stores: [keyv] }));
  const bentos = others.map(({ ports }) => {
    const connection = { host: '127.0.0.1', port: ports.resp };
    const store = bentostore({ suppressL2Errors: false })
      .useL1Layer(memoryDriver())
      .useL2Layer(redisDriver({ connection }))
      .useBus(redisBusDriver({ connection }));
    return new BentoCache({ default: 'cache', stores: { cache: store } });
  });
  closing.push(() => Promise.all([...keyvs, ...bentos].map((cache) => cache.disconnect())));
  for (const bento of bentos) bento.use();
  const subscribers = async () => (await clients[0].pubsub('NUMSUB', 'bentocache.notifications:cache'))[1];
  await until(async () => (await subscribers()) === bentos.length, 'the caches have subscribed');

  return [
    new Program('connect-redis', async (round) => {
      const id = `session ${round % 10}`;
      await save(id, { round, cookie: {} });
      expect((await load(id)).round).toBe(round);
    }),
    new Program('rate-limit-redis', async (round) => {
      expect((await limits.increment(`user ${round}`)).totalHits).toBe(1);
      expect((await limits.increment(`user ${round}`)).totalHits).toBe(2);
    }),
    new Program('keyv', async (round) => {
      await keyvs[0].set(`keyv:${round}`, round);
      expect(await keyvs[1].get(`keyv:${round}`)).toBe(round);
    }),
    // cache-manager treats a failed read as a miss.
    new Program('cache-manager', async (round) => {
      await managers[0].set(`manager:${round}`, round);
      await expect.poll(() => managers[1].get(`manager:${round}`)).toBe(round);
    }),
    // The reader keeps an older value in memory until the bus notifies it.
    new Program('bentocache', async (round) => {
      const key = `bento ${round % 10}`;
      await bentos[0].set({ key, value: round });
      await expect.poll(() => bentos[1].get({ key })).toBe(round);
    }),
  ];
}

/** The publishers' and subscribers' nodes survive, so no message may be lost. */
async function messagePrograms() {
  const last = {};
  const sending = (name, send) =>
    new Program(name, async (round) => {
      await send(round);
      await until(() => last[name] === round, `message ${round} of ${name} is heard`);
    });

  const subscriber = clientAt(others[1]);
  subscriber.on('message', (_, text) => (last.ioredis = Number(text)));
  await subscriber.subscribe('news');

  const graphql = new RedisPubSub({ publisher: clientAt(others[0]), subscriber: clientAt(others[1]) });
  await graphql.subscribe('changed', ({ round }) => (last.graphql = round));

  const servers = [];
  for (const node of others) {
    const [publisher, listener] = [await nodeRedisAt(node), await nodeRedisAt(node)];
    servers.push(new Server({ adapter: createAdapter(publisher, listener) }));
  }
  servers[1].on('round', (round) => (last['socket.io'] = round));
  await until(
    async () => (await servers[0].of('/').adapter.serverCount()) === 2,
    'both servers have subscribed',
  );

  return [
    sending('ioredis', (round) => clients[0].publish('news', round)),
    sending('graphql', (round) => graphql.publish('changed', { round })),
    sending('socket.io', (round) => servers[0].serverSideEmit('round', round)),
  ];
}

it('locks, limits, sessions, caches, transactions and messages survive the loss of a leader', async () => {
  const limit = { keyPrefix: 'limit', points: 2 * ROUNDS, duration: 600 };
  const limiters = clients.map((storeClient) => new RateLimiterRedis({ storeClient, ...limit }));
  let passed = 0;
  const all = [
    ...(await storePrograms()),
    ...(await messagePrograms()),
    ...pythonPrograms(),
    ...lockPrograms(),
    ...clientPrograms(),
    ...limiters.map(
      (limiter, i) =>
        new Program(`limiter ${i}`, async () => {
          try {
            await limiter.consume('ada');
            passed++;
          } catch (error) {
            if (!(error instanceof RateLimiterRes)) throw error;
          }
        }),
    ),
  ];
  const failures = () =>
    all.flatMap(({ name, failure }) => (failure === null ? [] : `${name}: ${failure.stack}`));
  const untilMoreRounds = async (rounds, fastRounds = rounds) => {
    for (const program of all) program.goal = program.done + fastRounds;
    const before = all.map(({ done }) => done);
    const late = () => all.filter(({ done }, i) => done < before[i] + rounds).map(({ name }) => name);
    await until(() => late().length === 0 || failures().length > 0, 'all programs go on').catch((error) => {
      throw new Error(`${error.message}, but not: ${late().join(', ')}`);
    });
    expect(failures()).toEqual([]);
  };
  await untilMoreRounds(ROUNDS);
  // No program is pausing when the node dies.
  await untilMoreRounds(1, Infinity);
  await leader.kill();
  await untilMoreRounds(ROUNDS);
  await Promise.all(all.map((program) => program.stop()));
  expect(failures()).toEqual([]);

  const unknown = all.slice(-limiters.length).reduce((sum, program) => sum + program.unknown, 0);
  expect(passed).toBeLessThanOrEqual(limit.points);
  expect(passed + unknown).toBeGreaterThanOrEqual(limit.points);
});
