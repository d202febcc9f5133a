import { randomBytes } from 'node:crypto';
import { Redis } from 'ioredis';
import { expect, onTestFinished, test } from 'vitest';
import { testCluster } from '../../../src/roots/testing.js';

const MIB = 1024 * 1024;

test.each([1, 4])('a cluster of %i shards keeps to memory.max from its first write on', async (shards) => {
  const cluster = await testCluster({ nodes: 1, shards, settings: { memory: { max: '4mb' } } });
  onTestFinished(() => cluster.close());
  const redis = new Redis(cluster.nodes[0]!.redisUrl);
  onTestFinished(() => redis.disconnect());
  const value = randomBytes(100_000);
  let [count, error] = [0, ''];
  while (!error.startsWith('OOM'))
    error = await redis.set(`key:${count}`, value).then(
      () => (count++, ''),
      ({ message }: Error) => message,
    );
  expect(count * value.length).toBeGreaterThan(MIB / 2);
  expect(count * value.length).toBeLessThan(4 * MIB);
});
