/** A call takes its keys and values when it is made, so the caller may reuse its buffers without waiting for the result. */
import { expect, test } from 'vitest';
import * as z from 'zod';
import type { CacheClient } from '../../../src/client/index.js';
import { all, playing } from '../worlds/cache-world.js';

const CALLS: Record<string, (cache: CacheClient, key: Uint8Array) => Promise<unknown>> = {
  get: (cache, key) => cache.get(key),
  getEntry: async (cache, key) => (await cache.getEntry(key))?.value,
  getMany: (cache, key) => cache.getMany([key]),
  ttl: async (cache, key) => (await cache.ttl(key)) === Infinity,
  set: async (cache, key) => void (await cache.set(key, key)),
  setMany: async (cache, key) => void (await cache.setMany([[key, key]])),
  setIfPresent: async (cache, key) => (await cache.setIfPresent(key, 'new')).applied,
  increment: (cache, key) => cache.increment(key, 1, { ttl: '1h' }),
  persist: (cache, key) => cache.persist(key),
  delete: (cache, key) => cache.delete(key),
  deleteMany: (cache, key) => cache.deleteMany([key]),
  deletePrefix: (cache, key) => cache.deletePrefix(key),
  update: (cache, key) => cache.update<number>(key, (count = 0) => count + 1),
  transaction: (cache, key) => cache.transaction((t) => t.delete(key)),
  call: (cache, key) => cache.call('APPEND', key, key),
  'call with a later key': (cache, key) => cache.call('OBJECT', 'ENCODING', key),
  eval: (cache, key) => cache.eval("return redis.call('INCR', KEYS[1])", { keys: [key] }),
};

test.for(Object.entries(CALLS))('%s ignores a later change of its binary key', ([, call]) =>
  playing(async (cache) => {
    const outcomeOf = async (laterKey: string): Promise<unknown> => {
      await cache.clear();
      await cache.set('given', 1, { ttl: '1h' });
      await cache.set('other', 'untouched');
      const key = Buffer.from('given');
      const result = call(cache, key);
      key.write(laterKey);
      return [await result, await cache.getMany(['given', 'other']), await all(cache.scan())];
    };
    expect(await outcomeOf('other')).toEqual(await outcomeOf('given'));
  })(),
);

test(
  'a namespace stores what a value held at the call, with a schema and in a large batch',
  playing(async (cache) => {
    const schema = z.object({ bytes: z.instanceof(Uint8Array) });
    const rows = cache.namespace('rows', { schema });
    const { version } = await rows.set('swapped', { bytes: Uint8Array.of(0) });
    const value = { bytes: Uint8Array.of(1) };
    const writes = [
      rows.set('set', value),
      rows.compareAndSet('swapped', version, value),
      rows.setMany(Array.from({ length: 5001 }, (_, i) => [i, value])),
    ];
    value.bytes[0] = 2;
    await Promise.all(writes);
    const stored = await rows.getMany(['set', 'swapped', 0, 5000]);
    expect(stored.map((row) => row?.bytes[0])).toEqual([1, 1, 1, 1]);
  }),
);
