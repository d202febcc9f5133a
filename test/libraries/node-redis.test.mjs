/**
 * node-redis: transactions, scripts, messages, a pool, and its client-side cache, which the server keeps up to date.
 */
import { createClient, createClientPool, defineScript, WatchError } from 'redis';
import { afterAll, beforeAll, expect, inject, it } from 'vitest';

const [node, other] = inject('nodes');
const client = createClient({
  url: node.url,
  scripts: {
    add: defineScript({
      NUMBER_OF_KEYS: 1,
      SCRIPT: "return redis.call('GET', KEYS[1]) + ARGV[1];",
      parseCommand(parser, key, toAdd) {
        parser.pushKey(key);
        parser.push(toAdd.toString());
      },
      transformReply: (reply) => reply,
    }),
  },
});

beforeAll(() => client.connect());
afterAll(() => client.destroy());

it('a transaction returns the results of its commands', async () => {
  const [set, value] = await client.multi().set('nr:{t}', 'value').get('nr:{t}').exec();
  expect([set, value]).toEqual(['OK', 'value']);
});

it('runs a transaction with a watched key on a pooled client', async () => {
  const pool = createClientPool({ url: other.url });
  await pool.connect();
  await expect(
    pool.execute(async (own) => {
      await own.watch('nr:{w}');
      await client.set('nr:{w}', 'changed');
      return own.multi().set('nr:{w}', 'mine').exec();
    }),
  ).rejects.toThrow(WatchError);
  pool.destroy();
});

it('a script is sent once, and then called by its hash', async () => {
  await client.set('nr:lua', '1');
  expect([await client.add('nr:lua', 2), await client.add('nr:lua', 3)]).toEqual([3, 4]);
});

it('messages, by channel and by pattern', async () => {
  const subscriber = createClient({ url: other.url });
  await subscriber.connect();
  const seen = [];
  const both = new Promise((resolve) => {
    const see = (message, channel) => seen.push([channel, message]) === 2 && resolve();
    void subscriber
      .subscribe('nr:news', see)
      .then(() => subscriber.pSubscribe('nr:n*', see))
      .then(() => client.publish('nr:news', 'hello'));
  });
  await both;
  expect(seen).toEqual([
    ['nr:news', 'hello'],
    ['nr:news', 'hello'],
  ]);
  subscriber.destroy();
});

it('a client-side cache drops a key that another client changes', async () => {
  const caching = createClient({
    url: other.url,
    RESP: 3,
    clientSideCache: { ttl: 0, maxEntries: 0, evictPolicy: 'LRU' },
  });
  await caching.connect();
  await client.set('nr:cached', 'old');
  expect([await caching.get('nr:cached'), await caching.get('nr:cached')]).toEqual(['old', 'old']);
  await client.set('nr:cached', 'new');
  await expect.poll(() => caching.get('nr:cached')).toBe('new');
  caching.destroy();
});
