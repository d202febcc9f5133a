/**
 * SDK transactions and calls with keys in several shards. With four shards, the keys b, c, d and a are in shards 1, 2,
 * 3 and 4.
 */
import { expect, test } from 'vitest';

import type { CacheClient } from '../../../src/client/index.js';
import { sendRedis } from '../clients/resp-call.js';
import { keysOf } from '../clients/shard-keys.js';
import { playing } from '../worlds/cache-world.js';

const JSON_FORM = { as: 'json' } as const;
const KEYS = ['a', 'b', 'c', 'd'];

function transfer(cache: CacheClient, from: string, to: string): Promise<void> {
  return cache.transaction(
    async (tx) => {
      const [source, target] = await Promise.all([from, to].map((key) => tx.get<number>(key, JSON_FORM)));
      tx.set(from, (source ?? 0) - 1);
      tx.set(to, (target ?? 0) + 1);
    },
    { deadline: '1m' },
  );
}

test(
  'concurrent transactions of one client all take effect, and no MGET sees half of one',
  playing(async (cache, world) => {
    expect(new Set(KEYS.map((key) => world.shardOfKey(key))).size).toBe(4);
    const move = async (from: string, to: string, times: number): Promise<void> => {
      for (let left = times; left > 0; left--) {
        await transfer(cache, from, to);
        const values = await cache.call<(string | null)[]>('MGET', ...KEYS);
        expect(values.reduce((sum, value) => sum + Number(value), 0)).toBe(0);
      }
    };
    await Promise.all([move('a', 'b', 4), move('b', 'c', 3), move('c', 'a', 2), move('d', 'a', 1)]);
    expect(await cache.getMany(KEYS, JSON_FORM)).toEqual([-1, 1, 1, -1]);
  }),
);

test(
  'a transaction runs again if a key that it only read has changed in another shard',
  playing(async (cache) => {
    let runs = 0;
    await cache.transaction(async (tx) => {
      tx.set('b', (await tx.get<number>('a', JSON_FORM)) ?? 0);
      if (++runs === 1) await cache.set('a', 7);
    });
    expect([runs, await cache.get('b', JSON_FORM)]).toEqual([2, 7]);
  }),
);

test(
  'a call is not abandoned because a later call on its key got a response first',
  playing(async (cache) => {
    const [reply] = await Promise.all([cache.call('MSET', 'a', 1, 'b', 2), cache.get('a')]);
    expect([reply, await cache.call('RENAME', 'a', 'c')]).toEqual(['OK', 'OK']);
    await cache.list('d').pushRight(['x']);
    expect(await cache.list('d').move('a')).toBe('x');
    expect(await cache.call('DEL', ...KEYS)).toBe(3);
  }),
);

test(
  'a call with an invalid option is rejected with an error',
  playing(async (cache) => {
    await expect(cache.call('XREAD', 'COUNT', 'many', 'STREAMS', 'a', 'b', 0, 0)).rejects.toMatchObject({
      code: 'INVALID_ARGUMENT',
      message: expect.stringContaining('not an integer'),
    });
  }),
);

test(
  'a near cache keeps its staleness bound while a committed transaction waits for its dead coordinator',
  playing(async (cache, world) => {
    const coordinator = world.cluster.machines[0]!;
    const rows = cache.namespace('rows', { near: true, maxStale: '300ms' });
    const shardOf = (id: number): number => world.shardOfKey(`rows:${id}`);
    const ids = Array.from({ length: 20 }, (_, id) => id);
    const id = ids.find((each) => shardOf(each) !== 4 && world.leaderOf(shardOf(each)) !== coordinator)!;
    await rows.set(id, 'old');
    for (let i = 0; i < 4; i++) await rows.get(id).then(() => world.sleep(100));
    expect(await rows.getEntry(id)).toMatchObject({ source: 'near' });

    sendRedis(world, coordinator, [['DEL', `rows:${id}`, ...keysOf(4, 4, 1)]]);
    world.stepUntil('decided', 1_000, () => (world.checkers.owners.of(4)?.commitRecords ?? 0) > 0);
    world.cluster.crash(coordinator, 'kill');
    // Reads keep the probes going.
    const reads = Array.from({ length: 10 }, (_, i) => world.sleep(100 * i).then(() => rows.get(id)));
    expect((await Promise.all(reads)).slice(4)).toEqual(Array(6).fill(undefined));
  }),
);
