/** ioredis: pipelines, transactions, Lua commands, databases, messages, and keys by a pattern. */
import { Redis } from 'ioredis';
import { afterAll, expect, inject, it } from 'vitest';

const [node, other] = inject('nodes');
const redis = new Redis(node.url);
afterAll(() => redis.disconnect());

it('a pipeline returns one result for each command', async () => {
  const results = await redis.pipeline().set('io:{a}', 'x').get('io:{a}').incr('io:{a}').exec();
  expect(results.map(([error, result]) => error?.message ?? result)).toEqual([
    'OK',
    'x',
    'ERR value is not an integer or out of range',
  ]);
});

it('a transaction is applied as a whole', async () => {
  const results = await redis.multi().set('io:{t}:1', '1').incr('io:{t}:1').get('io:{t}:1').exec();
  expect(results).toEqual([
    [null, 'OK'],
    [null, 2],
    [null, '2'],
  ]);
});

it('a transaction fails when a watched key has changed', async () => {
  const second = new Redis(other.url);
  await redis.set('io:{w}', 'old');
  await redis.watch('io:{w}');
  await second.set('io:{w}', 'new');
  expect(await redis.multi().set('io:{w}', 'mine').exec()).toBeNull();
  expect(await second.get('io:{w}')).toBe('new');
  second.disconnect();
});

it('runs a custom command written in Lua', async () => {
  redis.defineCommand('addUpTo', {
    numberOfKeys: 1,
    lua: `local sum = redis.call('INCRBY', KEYS[1], ARGV[1])
          if sum > tonumber(ARGV[2]) then redis.call('SET', KEYS[1], ARGV[2]) return ARGV[2] end
          return sum`,
  });
  expect(await redis.addUpTo('io:lua', 7, 10)).toBe(7);
  expect(await redis.addUpTo('io:lua', 7, 10)).toBe('10');
});

it('each database has its own keys', async () => {
  const first = new Redis(node.url, { db: 1 });
  const second = new Redis(other.url, { db: 2 });
  await first.set('io:db', 'one');
  await second.set('io:db', 'two');
  await second.flushdb();
  expect([await first.get('io:db'), await second.get('io:db')]).toEqual(['one', null]);
  first.disconnect();
  second.disconnect();
});

it('a message reaches a subscriber of another node', async () => {
  const subscriber = new Redis(other.url);
  await subscriber.subscribe('io:news');
  const message = new Promise((resolve) =>
    subscriber.once('message', (channel, text) => resolve([channel, text])),
  );
  await redis.publish('io:news', 'hello');
  expect(await message).toEqual(['io:news', 'hello']);
  subscriber.disconnect();
});

it('a key stream finds all matching keys, with a key prefix', async () => {
  const prefixed = new Redis(node.url, { keyPrefix: 'io:p:' });
  await prefixed.mset({ 1: 'a', 2: 'b', 3: 'c' });
  const found = [];
  for await (const keys of redis.scanStream({ match: 'io:p:*' })) found.push(...keys);
  expect(found.sort()).toEqual(['io:p:1', 'io:p:2', 'io:p:3']);
  prefixed.disconnect();
});
