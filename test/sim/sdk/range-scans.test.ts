/** The SDK's range scans and their cost, on real nodes in simulated time. */
import { afterEach, expect, test, vi } from 'vitest';
import { ShardState } from '../../../src/shard/kv/state/shard-state.js';
import { TreeReader } from '../../../src/shard/store/table/tree.js';
import { all, playing } from '../worlds/cache-world.js';

const direction = 'descending';

afterEach(() => void vi.restoreAllMocks());

test(
  'with an ordered rule, a scan costs one seek per shard plus its result',
  playing(async (cache, world) => {
    const keys = Array.from({ length: 5000 }, (_, i) => `e:${1000 + i}`);
    await cache.setMany([...keys, 'e', 'e;'].map((key) => [key, '']));
    world.set('rule:e:*', 'ordered=true');
    await world.sleep(2000);
    const seeks = vi.spyOn(TreeReader.prototype, 'rankOf');
    const reads = vi.spyOn(TreeReader.prototype, 'read');
    const tableScans = vi.spyOn(ShardState.prototype, 'scan');
    const counts = (): number[] => [seeks, reads, tableScans].map(({ mock }) => mock.calls.length);

    // Each of the four shards also reads the key that ends its range.
    expect(await all(cache.scan({ start: 'e:3000', end: 'e:3100' }))).toEqual(keys.slice(2000, 2100));
    expect(counts()).toEqual([4, 104, 0]);
    vi.clearAllMocks();
    expect(await all(cache.scan({ prefix: 'e:', end: 'e:7', direction, limit: 100 }))).toEqual(
      keys.slice(-100).reverse(),
    );
    expect(counts()).toEqual([4, 172, 0]);
    vi.restoreAllMocks();
    expect(await all(cache.scan({ prefix: 'e:' }))).toEqual(keys);
    expect(await all(cache.scan({ start: 'e:5999' }))).toEqual(['e:5999', 'e;']);
  }),
);

test.each([false, true])(
  'a range stays within its prefix, and may have the longest keys (rule: %s)',
  (hasRule) =>
    playing(
      async (cache, world) => {
        if (hasRule) world.set('rule:*', 'ordered=true');
        await world.sleep(1000);
        const rows = cache.namespace('rows');
        const long = [...'abcdefghi'].map((last) => 'x'.repeat(65_534) + last);
        for (const key of ['a', 'b', 'c', 'd']) await rows.set(key, 1);
        for (const key of ['other', ...long]) await cache.set(key, '');

        expect(await all(rows.scan({ start: 'b', end: 'd', direction }))).toEqual(['c', 'b']);
        expect(await all(rows.scan({ after: 'c', direction }))).toEqual(['b', 'a']);
        expect(await all(cache.scan({ prefix: 'o', start: 'a', end: 'z' }))).toEqual(['other']);
        expect(await all(cache.scan({ start: 'z', end: 'a' }))).toEqual([]);
        expect(await all(cache.scan({ after: long[0] as string }))).toEqual(long.slice(1));
        expect(await all(cache.scan({ prefix: 'x', direction }))).toEqual(long.toReversed());
        await expect(all(cache.scan({ start: 'a', order: 'none' }))).rejects.toThrow('start');
      },
      { shards: 1 },
    )(),
);

test.each([false, true])('a range shows a restricted user only their own keys (rule: %s)', (hasRule) =>
  playing(
    async (cache, world) => {
      if (hasRule) world.set('rule:*', 'ordered=true');
      await cache.setMany(['a', 'm', 'm:1', 'm:2', 'm;', 'z'].map((key) => [key, '']));
      world.ask(['ACL', 'SETUSER', 'default', 'resetkeys', '~m:*']);
      await world.sleep(1000);
      const user = await world.connect();
      const overHttp = (query: string): Promise<unknown> =>
        new Promise((resolve) =>
          world.network.httpGet(
            world.loop.owner(),
            world.leaderOf(0).settings.http,
            `/v1/keys?${query}`,
            (response) => resolve(JSON.parse(Buffer.from((response?.body ?? '') as string).toString())),
          ),
        );

      expect(await all(user.scan({ prefix: 'm:', start: '', end: 'zz' }))).toEqual(['m:1', 'm:2']);
      expect(await all(user.scan({ prefix: 'm:', after: 'zz', direction }))).toEqual(['m:2', 'm:1']);
      expect(await all(user.scan({ prefix: 'm:', start: 'n' }))).toEqual([]);
      expect(await all(user.scan({ prefix: 'm:', end: 'b', direction }))).toEqual([]);
      await expect(all(user.scan({ start: 'm:', end: 'zz' }))).rejects.toThrow('all keys');
      // A cursor would reveal the start of the next key.
      expect(await overHttp('prefix=m:&start=m:2&end=zz&count=1')).toEqual({
        keys: [{ key: 'm:2' }],
        cursor: null,
      });
      expect(JSON.stringify(await overHttp('start=m:'))).toContain('PERMISSION_DENIED');
    },
    { shards: 1, nodes: 1 },
  )(),
);
