/** Locks, limits and queues, each beside the code that an application would write for Redis. */
import type { Redis } from 'ioredis';

import type { Case, Prepare } from './case.js';
import { KeySet, newKey, times } from './data.js';

const UNSIZED = { unit: '', sizes: [1], callers: [32] };
const PERMITS = 8;
const CONSUMERS = 8;
const WAIT_SECONDS = 10;
const UNLOCK_SCRIPT = `return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1])`;
const PERMIT_SCRIPT = `redis.call('ZREMRANGEBYSCORE', KEYS[1], 0, ARGV[1] - 10000)
return redis.call('ZCARD', KEYS[1]) < ${PERMITS} and redis.call('ZADD', KEYS[1], ARGV[1], 'owner')`;

const lockInRedis: Prepare =
  ({ redis }) =>
  async (key = newKey()) => {
    await redis.set(key, 'owner', 'EX', 10, 'NX');
    return redis.eval(UNLOCK_SCRIPT, 1, key, 'owner');
  };

/** A consumer blocks on a connection of its own, and gets what the shared connection pushes. */
function handOver(via: 'redis' | 'resp' | 'proxy'): Prepare {
  return ({ [via]: producer, opened }) => {
    const idle = times(CONSUMERS, () => opened.adopt(producer.duplicate(), (each) => each.disconnect()));
    return async (key = newKey()) => {
      const consumer = idle.pop() as Redis;
      const [job] = await Promise.all([consumer.blpop(key, WAIT_SECONDS), producer.rpush(key, 'job')]);
      idle.push(consumer);
      return job;
    };
  };
}

export const COORDINATION_CASES: readonly Case[] = [
  {
    name: 'lock',
    ...UNSIZED,
    redis: lockInRedis,
    quorate: {
      sdk:
        ({ sdk }) =>
        () =>
          sdk.withLock(newKey(), () => true),
    },
  },
  {
    name: 'idempotent',
    ...UNSIZED,
    redis:
      ({ redis }) =>
      async (key = newKey()) => {
        await redis.set(key, 'running', 'EX', 10, 'NX');
        return redis.set(key, 'true', 'EX', 600);
      },
    quorate: {
      sdk:
        ({ sdk }) =>
        () =>
          sdk.idempotent(newKey(), () => true),
    },
  },
  {
    name: 'rateLimit',
    ...UNSIZED,
    redis({ redis }) {
      const keys = new KeySet();
      return (key = keys.any()) => redis.multi().incr(key).expire(key, 60, 'NX').exec();
    },
    quorate: {
      sdk({ sdk }) {
        const keys = new KeySet();
        return () => sdk.rateLimit(keys.any(), { limit: 1e9, window: '1m' });
      },
    },
  },
  {
    name: 'semaphore',
    ...UNSIZED,
    redis:
      ({ redis }) =>
      async (key = newKey()) => {
        await redis.eval(PERMIT_SCRIPT, 1, key, Date.now());
        return redis.zrem(key, 'owner');
      },
    quorate: {
      sdk:
        ({ sdk }) =>
        () =>
          sdk.semaphore(newKey(), { permits: PERMITS }).withPermit(() => true),
    },
  },
  {
    name: 'election',
    ...UNSIZED,
    redis: lockInRedis,
    quorate: {
      sdk:
        ({ sdk }) =>
        async () => {
          await (await sdk.election(newKey()).campaign('candidate')).release();
          return true;
        },
    },
  },
  {
    name: 'blocking pop',
    ...UNSIZED,
    callers: [CONSUMERS],
    redis: handOver('redis'),
    quorate: {
      resp: handOver('resp'),
      proxy: handOver('proxy'),
      sdk:
        ({ sdk }) =>
        async (list = sdk.list(newKey())) => {
          const [job] = await Promise.all([
            list.popLeft({ wait: 1000 * WAIT_SECONDS }),
            list.pushRight(['job']),
          ]);
          return job;
        },
    },
  },
];
