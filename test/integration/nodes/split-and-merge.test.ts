/**
 * Three real nodes go from 1 shard to many and back, while the SDK, a standalone Redis client and two Redis Cluster
 * clients run. Each client knows the exact reply to every request, so any error, lost write, repeated write or stale
 * read fails the test.
 */
import { existsSync } from 'node:fs';
import path from 'node:path';
import { Cluster, Redis } from 'ioredis';
import { createCluster } from 'redis';
import { afterEach, beforeEach, expect, it } from 'vitest';

import { followPlan } from '../../../chaos/cluster/slot-migrations.js';
import { StepLimits } from '../../../chaos/cluster/step-limits.js';
import {
  createNodes,
  Sandbox,
  startCluster,
  until,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { RunningCluster } from '../../../chaos/running/running-cluster.js';
import { shardsWithSlots } from '../../../chaos/slot-ranges.js';
import { checkDisks } from '../../../chaos/verdict/check-disks.js';
import { readDisk } from '../../../chaos/verdict/read-disks.js';
import { slotCountOf } from '../../../src/foundation/base/index.js';
import type { AdminRequest, ClusterResponse } from '../../../src/foundation/ports/index.js';
import { connect } from '../../../src/roots/sdk.js';
import { IS_LONG } from '../../support/runner/run-length.js';

/** Four shards are enough to split a new shard again, and to merge in both directions. */
const SHARDS = IS_LONG ? 16 : 4;
/** The number of keys per client, enough to cover nearly every shard. */
const KEYS = 24;

let sandbox: Sandbox;
let closers: (() => unknown)[];
beforeEach(() => {
  sandbox = new Sandbox();
  closers = [];
});
afterEach(async () => {
  await Promise.all(closers.map(async (close) => close()));
  await sandbox.close();
});

/** Sends some requests and checks their replies. Rounds count from 1. */
type Round = (round: number) => Promise<void>;

const keysOf = (name: string): string[] => Array.from({ length: KEYS }, (_, i) => `${name}:${i}`);

function expectAll(replies: readonly unknown[], round: number): void {
  expect(replies.map(Number)).toEqual(Array.from({ length: KEYS }, () => round));
}

function counting(
  name: string,
  increment: (key: string) => Promise<unknown>,
  get: (key: string) => Promise<unknown>,
): Round {
  return async (round) => {
    expectAll(await Promise.all(keysOf(name).map(increment)), round);
    expectAll(await Promise.all(keysOf(name).map(get)), round);
  };
}

/** Returns a function that runs each request after the previous one has finished. */
function oneAtATime(): <T>(request: () => Promise<T>) => Promise<T> {
  let previous: Promise<unknown> = Promise.resolve();
  return (request) => {
    const result = previous.then(request);
    previous = result;
    return result;
  };
}

async function connectClients(nodes: readonly ServerNode[], errors: unknown[]): Promise<Round[]> {
  const onError = (error: unknown): void => void errors.push(error);
  const sdk = await connect({ endpoints: nodes.map(({ grpc }) => grpc) });
  const [plain, producer, worker] = nodes.map(({ ports }) =>
    new Redis(ports.resp, '127.0.0.1').on('error', onError),
  ) as [Redis, Redis, Redis];
  const ioCluster = new Cluster(nodes.map(({ ports }) => ({ host: '127.0.0.1', port: ports.moved })));
  const nodeCluster = createCluster({ rootNodes: nodes.map(({ moved }) => ({ url: `redis://${moved}` })) });
  ioCluster.on('error', onError);
  nodeCluster.on('error', onError);
  await nodeCluster.connect();
  closers.push(
    () => sdk.close(),
    () => nodeCluster.destroy(),
    ...[plain, producer, worker, ioCluster].map((client) => () => client.disconnect()),
  );
  const queues = keysOf('queue');
  // After a MOVED, node-redis destroys its connection to any node that has no slots left, and fails the commands in flight there. No
  // server can prevent that (docs/guides/redis-cluster.md#failovers-and-resharding), so only ioredis sends concurrent commands.
  const inTurn = oneAtATime();
  return [
    counting(
      'sdk',
      (key) => sdk.increment(key),
      (key) => sdk.get(key, { as: 'string' }),
    ),
    counting(
      'ioredis-cluster',
      (key) => ioCluster.incr(key),
      (key) => ioCluster.get(key),
    ),
    counting(
      'node-redis-cluster',
      (key) => inTurn(() => nodeCluster.incr(key)),
      (key) => inTurn(() => nodeCluster.get(key)),
    ),
    // A pipeline in which each read must see the write before it.
    async (round) => {
      const pipeline = plain.pipeline();
      for (const key of keysOf('pipelined')) pipeline.incr(key).get(key);
      expect(await pipeline.exec()).toEqual(
        keysOf('').flatMap(() => [
          [null, round],
          [null, String(round)],
        ]),
      );
    },
    // Commands with keys in many shards, and a transaction.
    async (round) => {
      const keys = keysOf('many');
      const [deleted, , values, transaction] = await Promise.all([
        plain.del(keys),
        plain.mset(keys.flatMap((key) => [key, round])),
        plain.mget(keys),
        plain.multi().incr('{pair}:1').incr('{pair}:2').exec(),
      ]);
      expect(deleted).toBe(round === 1 ? 0 : KEYS);
      expectAll(values, round);
      expect(transaction).toEqual([
        [null, round],
        [null, round],
      ]);
    },
    // The worker blocks on lists in all shards before the job is pushed.
    async (round) => {
      const queue = queues[round % KEYS] as string;
      const [job] = await Promise.all([
        worker.blpop(queues, 0),
        producer.incr('jobs').then(() => producer.rpush(queue, round)),
      ]);
      expect(job).toEqual([queue, String(round)]);
    },
  ];
}

it(`a cluster goes from 1 shard to ${SHARDS} and back under load, without an error or a lost write`, async () => {
  const nodes = await createNodes(sandbox, 3);
  await startCluster(sandbox, nodes, 1);
  const admin = new RunningCluster(
    nodes.map(({ grpc }) => grpc),
    {},
  );
  closers.push(() => admin.close());
  const replied = <T>(reply: T | null): T => {
    if (reply === null) throw new Error(admin.lastFailure);
    return reply;
  };
  const look = async (): Promise<ClusterResponse> => replied(await admin.fetchStatus());
  const errors: unknown[] = [];
  const clients = await connectClients(nodes, errors);
  const sleeper = new Redis(nodes[0]?.ports.resp ?? 0, '127.0.0.1');
  closers.push(() => sleeper.disconnect());
  const woken = sleeper.blpop('wake', 0).catch(String);

  const rounds = clients.map(() => 0);
  let isOver = false;
  const load = clients.map(async (play, i) => {
    for (let round = 1; !isOver; round++) {
      await play(round);
      rounds[i] = round;
    }
  });
  const finished = Promise.all(load.map((client) => client.catch((error: unknown) => errors.push(error))));
  /** Each client finishes a round after each change. */
  const change = async (request: AdminRequest): Promise<void> => {
    const { plan } = replied(
      await admin.ask('manage', { ...request, dryRun: false, forwarded: false }, 60_000),
    );
    const ended = await followPlan(
      { fetchStatus: () => admin.fetchStatus(), limits: new StepLimits() },
      plan?.id ?? 0,
    );
    expect(ended?.state, JSON.stringify(ended)).toBe('done');
    const before = [...rounds];
    await until(
      () => errors.length > 0 || rounds.every((round, i) => round > (before[i] ?? 0)),
      'every client continues',
    );
    if (errors.length > 0) throw errors[0];
  };

  for (let count = 1; count < SHARDS; count *= 2)
    for (const shard of shardsWithSlots((await look()).shards)) {
      const at = shard.firstSlot + slotCountOf(shard) / 2;
      await change({ action: 'split', group: shard.id, at, parts: 0, nodes: [], force: false });
    }
  const ids = shardsWithSlots((await look()).shards).map(({ id }) => id);
  expect(ids).toHaveLength(SHARDS);
  // Now each group has files that must be deleted with it.
  for (const group of ids) replied(await admin.ask('checkpoint', { group, timeoutMs: 60_000 }, 90_000));
  const directoriesOf = (group: number): string[] =>
    nodes
      .map(({ directory }) => path.join(directory, 'checkpoints', `g${group}`))
      .filter((directory) => existsSync(directory));
  expect(ids.flatMap(directoriesOf)).toHaveLength(SHARDS * nodes.length);

  // Slots move in both directions, and the first shard is among those that are merged away.
  for (let left = ids, toRight = true; left.length > 1; toRight = !toRight) {
    const kept = left.filter((_, i) => i % 2 === Number(toRight));
    const merged = left.filter((id) => !kept.includes(id));
    for (const [i, group] of kept.entries())
      await change({ action: 'merge', group, source: merged[i] ?? 0, force: false });
    left = kept;
  }
  replied(await admin.ask('config', { action: 'set', name: 'internal.retireAfterMs', value: '1000' }));
  await until(async () => (await look()).shards.length === 2, 'the merged shards are retired');
  isOver = true;
  await finished;

  // One more round checks that every key is as the previous round left it.
  await Promise.all(clients.map((play, i) => play((rounds[i] ?? 0) + 1)));
  const checker = sleeper.duplicate();
  closers.push(() => checker.disconnect());
  await checker.rpush('wake', 'up');
  expect(await woken).toEqual(['wake', 'up']);
  expect(await checker.dbsize()).toBe(5 * KEYS + 3);
  expect(errors).toEqual([]);

  const { shards, nodes: members } = await look();
  const last = shardsWithSlots(shards).map(({ id }) => id);
  expect(await admin.verify(last)).toEqual([]);
  await until(async () => (await admin.zombies()).length === 0, 'no node runs a retired replica');
  await until(
    () => ids.flatMap(directoriesOf).length === nodes.length,
    'the checkpoints of the retired groups are deleted',
  );
  await Promise.all(closers.splice(0).map(async (close) => close()));
  await Promise.all(nodes.map((node) => node.kill('SIGTERM')));
  sandbox.withFastElections();
  const disks = await Promise.all(
    nodes.map(({ grpc, directory }) =>
      readDisk(members.find(({ addresses }) => addresses.grpc === grpc)?.id ?? 0, directory),
    ),
  );
  expect(checkDisks(shards, disks).problems).toEqual([]);
});
