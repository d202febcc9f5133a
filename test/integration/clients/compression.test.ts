/** Large strings are stored compressed, and only the use of memory shows it. */
import { Redis } from 'ioredis';
import { expect, onTestFinished, test } from 'vitest';
import { Prng } from '../../../src/foundation/base/index.js';
import { testCluster, type TestClusterOptions } from '../../../src/roots/testing.js';
import { pageOf, randomBytesOf } from '../../support/compressed-strings.js';

const MIB = 1024 * 1024;

async function start(options: TestClusterOptions) {
  const cluster = await testCluster(options);
  onTestFinished(() => cluster.close());
  const connect = (url: string): Redis => {
    const redis = new Redis(url);
    onTestFinished(() => redis.disconnect());
    return redis;
  };
  return { cluster, connect };
}

test('a pipeline of long and short writes keeps its order across shards, and every node reads the same bytes', async () => {
  const { cluster, connect } = await start({ nodes: 3, shards: 3 });
  const prng = new Prng(1);
  const clients = cluster.nodes.map(({ redisUrl }) => connect(redisUrl));
  const pages = [3000, 70_000, 900_000, 3 * MIB].map((length) => Buffer.from(pageOf(prng, length)));
  const random = Buffer.from(randomBytesOf(prng, 100_000));
  const pipeline = clients[0]!.pipeline();
  for (const [i, page] of pages.entries()) pipeline.set(`last`, page).strlen('last').set(`page:${i}`, page);
  pipeline
    .mset('a', pages[2]!, 'b', random, 'c', 'short', 'd', pages[0]!)
    .append('d', '!')
    .set('last', 'short');
  const replies = (await pipeline.exec())!.map(([error, reply]) => error ?? reply);
  expect(replies).toEqual([...pages.flatMap(({ length }) => ['OK', length, 'OK']), 'OK', 3001, 'OK']);
  expect(await clients[1]!.msetnx('x', pages[0]!, 'y', 'short', 'z', pages[1]!)).toBe(1);
  expect(await clients[1]!.mgetBuffer('x', 'y', 'z')).toEqual([pages[0], Buffer.from('short'), pages[1]]);
  await clients[1]!.multi().set('e', pages[3]!).set('f', pages[1]!).exec();

  const expected = [
    ...pages,
    pages[2],
    random,
    Buffer.from('short'),
    pages[3],
    pages[1],
    Buffer.from('short'),
  ];
  const keys = [...pages.keys()].map((i) => `page:${i}`).concat('a', 'b', 'c', 'e', 'f', 'last');
  for (const redis of clients) expect(await redis.mgetBuffer(keys)).toEqual(expected);
  const isSmaller = async (key: string): Promise<boolean> =>
    ((await clients[2]!.memory('USAGE', key)) as number) < (await clients[2]!.strlen(key)) / 2;
  const stored = await Promise.all(['page:0', 'page:3', 'a', 'e', 'b', 'd'].map(isSmaller));
  expect(stored).toEqual([true, true, true, true, false, false]);
});

test('a full cache evicts for the writes that make strings plain, and holds more than its size', async () => {
  const settings = { memory: { max: '16mb' }, eviction: { policy: 'lru' } } as const;
  const { cluster, connect } = await start({ nodes: 1, settings });
  const redis = connect(cluster.nodes[0]!.redisUrl);
  const page = Buffer.from(pageOf(new Prng(2), 100_000));
  for (let i = 0; i < 600; i++) await redis.set(`page:${i}`, page);
  const count = await redis.dbsize();
  expect(count * page.length).toBeGreaterThan(32 * MIB);
  expect(count).toBeLessThan(600);

  const zeros = Buffer.alloc(2 * MIB);
  const pipeline = redis.pipeline();
  for (let i = 0; i < 12; i++) pipeline.set(`bits:${i}`, zeros).setbit(`bits:${i}`, 7, 1);
  const replies = (await pipeline.exec())!.map(([error, reply]) => error ?? reply);
  expect(replies).toEqual(Array.from({ length: 12 }, () => ['OK', 0]).flat());
  expect(await redis.bitcount('bits:11')).toBe(1);
});
