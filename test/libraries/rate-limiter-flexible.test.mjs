/**
 * rate-limiter-flexible: consuming points, refunding points and blocking keys are exact, whichever node gets the
 * request.
 */
import { once } from 'node:events';
import { Redis } from 'ioredis';
import { RateLimiterRedis, RateLimiterRes } from 'rate-limiter-flexible';
import { createClient } from 'redis';
import { afterAll, beforeAll, expect, inject, it } from 'vitest';

const [node, other] = inject('nodes');
const ioredis = new Redis(node.url, { enableOfflineQueue: false });
const nodeRedis = createClient({ url: other.url });
const ready = once(ioredis, 'ready');
beforeAll(async () => {
  await nodeRedis.connect();
  await ready;
});
afterAll(() => {
  ioredis.disconnect();
  nodeRedis.destroy();
});

const limiters = (options) => [
  new RateLimiterRedis({ storeClient: ioredis, ...options }),
  new RateLimiterRedis({ storeClient: nodeRedis, useRedisPackage: true, ...options }),
];

it('admits exactly as many concurrent requests as there are points', async () => {
  const both = limiters({ keyPrefix: 'rlf', points: 10, duration: 600 });
  const results = await Promise.allSettled(Array.from({ length: 30 }, (_, i) => both[i % 2].consume('ada')));
  expect(results.filter(({ status }) => status === 'fulfilled')).toHaveLength(10);
  for (const { status, reason } of results)
    if (status === 'rejected') expect(reason).toBeInstanceOf(RateLimiterRes);
  await both[0].delete('ada');
  expect((await both[1].consume('ada', 3)).remainingPoints).toBe(7);
  expect((await both[0].reward('ada', 2)).remainingPoints).toBe(9);
  expect((await both[1].penalty('ada')).consumedPoints).toBe(2);
});

it('blocks a key that exceeds its limit', async () => {
  const [first, second] = limiters({ keyPrefix: 'rlf-block', points: 1, duration: 600, blockDuration: 6000 });
  await first.consume('eve');
  await expect(second.consume('eve')).rejects.toBeInstanceOf(RateLimiterRes);
  expect((await first.get('eve')).msBeforeNext).toBeGreaterThan(600_000);
});
