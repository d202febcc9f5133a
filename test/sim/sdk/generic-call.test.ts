/** `cache.call` and `cache.eval`, on real nodes in simulated time. */
import { expect, test } from 'vitest';
import { playing, type CacheWorld } from '../worlds/cache-world.js';

test(
  'converts arguments and replies, and rejects with Redis errors',
  playing(async (cache) => {
    expect(await cache.call('SET', 'n', 2n ** 63n - 2n)).toBe('OK');
    expect(await cache.call('incr', 'n')).toBe(2n ** 63n - 1n);
    expect(await cache.call('SETRANGE', '{t}a', 1, Uint8Array.of(255), { deadline: '1s' })).toBe(2);
    expect(await cache.call('MGET', '{t}a', '{t}b', { as: 'bytes' })).toEqual([Uint8Array.of(0, 255), null]);
    expect(await cache.call('OBJECT', 'ENCODING', 'n')).toBe('int');
    const rejected = [
      [cache.call('INCR', 'n'), /^ERR increment or decrement would overflow/],
      [cache.call('NOPE'), /^ERR unknown command/],
      [cache.call('SET', 'k', NaN), /^args\[1\]/],
      [cache.call('SET', 'k', { json: true } as never), /^options/],
    ] as const;
    const errors = await Promise.all(rejected.map(([call]) => call.catch((error: unknown) => error)));
    expect(errors).toMatchObject(
      rejected.map(([, message]) => ({
        code: 'INVALID_ARGUMENT',
        message: expect.stringMatching(message) as string,
      })),
    );
  }),
);

test(
  'is ordered with other calls on its keys, whichever arguments they are',
  playing(async (cache) => {
    const [, , value] = await Promise.all([
      cache.set('{t}b', 'x'),
      cache.call('BITOP', 'OR', '{t}a', '{t}b'),
      cache.get('{t}a', { as: 'string' }),
    ]);
    expect(value).toBe('x');
  }),
);

test(
  'applies each write once while leaders die and responses are lost',
  playing(async (cache, world) => {
    const tags = ['{a}', '{b}', '{c}', '{d}'];
    const options = { deadline: 60_000 };
    // The first argument of BITOP is not a key. Applying any of these writes twice would show in a reply.
    const append = async (tag: string, count: number): Promise<void> =>
      expect(await cache.call('APPEND', `${tag}log`, 'x', options)).toBe(count);
    const flip = async (tag: string, count: number): Promise<void> => {
      await cache.call('BITOP', 'NOT', `${tag}bits`, `${tag}bits`, options);
      expect(await cache.call('GETBIT', `${tag}bits`, 0, options)).toBe(count % 2);
    };
    const script = "return redis.call('INCRBY', KEYS[1], ARGV[1])";
    const add = async (tag: string, count: number): Promise<void> =>
      expect(await cache.eval(script, { ...options, keys: [`${tag}sum`], args: [2] })).toBe(2 * count);
    for (const tag of tags) await cache.set(`${tag}bits`, Uint8Array.of(0), { as: 'bytes' });
    let count = 0;
    for (const victim of [...tags, ...tags]) {
      const done = (async () => {
        for (let round = 0; round < 5; round++) {
          count++;
          await Promise.all(tags.flatMap((tag) => [append(tag, count), flip(tag, count), add(tag, count)]));
        }
      })();
      await world.sleep(1 + world.prng.below(15));
      const leader = world.leaderOf(world.shardOfKey(victim));
      world.cluster.crash(leader, 'kill');
      await done;
      world.cluster.start(leader);
      await world.sleep(2000);
    }
  }),
);

test(
  'leaves no stale copy in a near cache, whichever argument the key is',
  playing(async (cache, world) => {
    const rows = cache.namespace('rows', { near: true, maxStale: '1h' });
    await rows.set('{t}1', 'old');
    await rows.set('{t}2', 'new');
    await world.sleep(100);
    await rows.get('{t}1');
    expect(await rows.getEntry('{t}1')).toMatchObject({ source: 'near' });
    await cache.call('COPY', 'rows:{t}2', 'rows:{t}1', 'REPLACE');
    expect(await rows.get('{t}1')).toBe('new');
  }),
);

test(
  'runs scripts in one shard or several, and delivers what they publish',
  playing(async (cache, world) => {
    expect(world.shardOfKey('a')).not.toBe(world.shardOfKey('b'));
    const subscriber = subscribe(world, 'news');
    await world.sleep(500);
    const swap = `
      local a, b = redis.call('GET', KEYS[1]), redis.call('GET', KEYS[2])
      redis.call('MSET', KEYS[1], b, KEYS[2], a)
      redis.call('PUBLISH', 'news', ARGV[1])
      return {a, b}`;
    await cache.setMany([
      ['a', 'x'],
      ['b', 'y'],
      ['{a}2', 'z'],
    ]);
    await expect(cache.eval("return redis.call('PUBLISH', 'news', 'uncounted')")).rejects.toThrow(
      /result of PUBLISH/,
    );
    expect(await cache.eval(swap, { keys: ['a', 'b'], args: ['first'] })).toEqual(['x', 'y']);
    expect(await cache.call('EVAL', swap, 2, 'a', '{a}2', 'second')).toEqual(['y', 'z']);
    const read = "return {redis.call('MGET', unpack(KEYS)), #redis.call('TIME')}";
    expect(await cache.eval(read, { keys: ['a', 'b'], readOnly: true })).toEqual([['z', 'x'], 2]);
    expect(await cache.eval(read, { keys: ['a'], readOnly: true })).toEqual([['z'], 2]);
    expect(await cache.eval("return '\\255'", { as: 'bytes' })).toEqual(Uint8Array.of(255));
    expect(await cache.call('EVAL', 'return 1', 0)).toBe(1);
    await expect(cache.eval(swap, { keys: ['a', '{a}2'], readOnly: true })).rejects.toThrow(
      'not allowed from read-only',
    );
    await expect(cache.eval('return 1', { keys: ['', 'a'] })).rejects.toMatchObject({
      code: 'INVALID_ARGUMENT',
    });
    await world.sleep(500);
    expect(subscriber().match(/first|second/g)).toEqual(['first', 'second']);
  }),
);

/** Subscribes as a Redis client. Returns a function that returns everything received so far. */
function subscribe(world: CacheWorld, channel: string): () => string {
  let text = '';
  const address = world.cluster.machines[0]?.settings.resp[0]?.address ?? '';
  const stream = world.network.connectStream(world.loop.owner(), address, {
    onData: (bytes) => void (text += Buffer.from(bytes).toString()),
    onDrain: () => undefined,
    onClose: () => undefined,
  });
  stream.write(Buffer.from(`SUBSCRIBE ${channel}\r\n`));
  return () => text;
}
