/** `getMany` reads a shard's keys with one operation (docs/design/clients.md#batches-of-reads), and nothing else shows that. */
import { expect, test } from 'vitest';

import type { BatchError, CacheClient } from '../../../src/client/index.js';
import { META_GROUP } from '../../../src/foundation/base/index.js';
import { splitting } from '../slot-migrations/requests.js';
import { CacheWorld, playing } from '../worlds/cache-world.js';

const PATIENT = { deadline: '1m', breaker: false } as const;

test(
  'each key gets what a get of its own would, whatever its size or type',
  playing(
    async (cache, world) => {
      const noise = (bytes: number): Uint8Array =>
        Uint8Array.from({ length: bytes }, () => world.prng.below(256));
      const values = [
        'text',
        7,
        { a: [1] },
        '',
        'page '.repeat(9000),
        noise(100_000),
        noise(300_000),
        noise(1_100_000),
      ];
      const keys = values.flatMap((_, i) => [`{a}${i}`, `{b}${i}`]);
      await cache.setMany(keys.map((key, i) => [key, values[i >> 1] as string]));
      await cache.set('', 'empty key');
      await cache.list('{a}list').pushLeft(['element']);
      const tagged = (await world.connect()).namespace('{a}n');
      for (const tag of ['valid', 'gone']) await tagged.set(tag, tag, { tags: [tag] });
      await cache.invalidateTag('gone');
      keys.push('', '{a}list', '{a}missing', '{a}n:valid', '{a}n:gone', 'quorate:tag:valid');
      const sizeOf = (value: unknown): unknown =>
        value instanceof Uint8Array ? Buffer.from(value).toString('base64') : value;
      const alone = new Map<string, unknown>();
      const model = await world.connect();
      for (const key of keys)
        alone.set(key, await model.get(key).then(sizeOf, ({ code }: BatchError) => code));
      expect([alone.get('{a}list'), alone.get('{a}n:valid'), alone.get('{a}n:gone')]).toEqual([
        'WRONG_TYPE',
        'valid',
        undefined,
      ]);
      for (let round = 0; round < 12; round++) {
        const some = Array.from({ length: 14 }, () => world.prng.pick(keys));
        const results = await cache
          .getMany(some, { consistency: round % 3 === 0 ? 'stale' : 'linearizable' })
          .then(
            (found) => found.map(sizeOf),
            ({ results }: BatchError) =>
              results.map((each) => (each.ok ? sizeOf(each.value) : each.error.code)),
          );
        expect(results).toEqual(some.map((key) => alone.get(key)));
      }
      expect(cache.pendingCount).toBe(0);
    },
    { shards: 2 },
  ),
);

/** Both counters are unread in most groups, because they come after a value that fills the group's room. */
test.each([1, 9, 22])(
  'unawaited calls on a key stay in order through a split and a crash, with seed %i',
  (seed) => {
    const world = new CacheWorld({ seed, shards: 1 });
    const { prng, cluster } = world;
    const counters = ['{a}count', '{b}count'];
    let isOver = false;
    /** After a failover, a repeated read may see its client's later writes, so the reader stops writing before the crash. */
    let readerWrites = 0.03;
    const run = async (cache: CacheClient, writeShare: () => number): Promise<number> => {
      const calls: { key: string; isWrite: boolean; count: Promise<unknown> }[] = [];
      while (!isOver) {
        const key = prng.pick(counters);
        if (prng.chance(writeShare())) calls.push({ key, isWrite: true, count: cache.increment(key) });
        else if (prng.chance(0.5)) calls.push({ key, isWrite: false, count: cache.get(key) });
        else {
          const found = cache.getMany([
            '{a}first',
            '{b}first',
            prng.pick(['{a}large', '{b}large', 'none']),
            ...counters,
          ]);
          calls.push(
            ...counters.map((key, i) => ({ key, isWrite: false, count: found.then((all) => all[3 + i]) })),
          );
        }
        if (prng.chance(0.3)) await world.sleep(prng.pick([0.05, 1, 12]));
      }
      const latest = new Map<string, number>();
      for (const { key, isWrite, count } of calls) {
        const seen = Number((await count) ?? 0);
        expect(seen).toBeGreaterThanOrEqual((latest.get(key) ?? 0) + Number(isWrite));
        latest.set(key, seen);
      }
      return calls.length;
    };
    const disturb = async (): Promise<void> => {
      await world.sleep(150);
      const request = { ...splitting(world.shardOfKey('a'), 8192), dryRun: false, forwarded: false };
      cluster.call(world.leaderOf(META_GROUP), 'manage', request, () => undefined);
      while (world.shardOfKey('a') === world.shardOfKey('b')) await world.sleep(10);
      await world.sleep(100);
      readerWrites = 0;
      await world.sleep(100);
      cluster.crash(world.leaderOf(world.shardOfKey('a')), 'kill');
      await world.sleep(50);
      isOver = true;
    };
    return world.play(async () => {
      const [reader, writer] = [await world.connect(PATIENT), await world.connect(PATIENT)];
      const large = Uint8Array.from({ length: 270_000 }, () => prng.below(256));
      await writer.setMany([
        ['{a}large', large],
        ['{b}large', large],
      ]);
      const [count] = await Promise.all([run(reader, () => readerWrites), run(writer, () => 1), disturb()]);
      expect([count > 200, reader.pendingCount]).toEqual([true, 0]);
    });
  },
);

test(
  "a later write doesn't show in a batch's result, even if its key is read in a second round trip",
  playing(async (cache, world) => {
    await cache.setMany([
      ['{a}large', Uint8Array.from({ length: 270_000 }, () => world.prng.below(256))],
      ['{a}n', 1],
    ]);
    const [found] = await Promise.all([
      cache.getMany(['{a}first', '{a}large', '{a}n']),
      cache.increment('{a}n'),
    ]);
    expect([found[2], await cache.get('{a}n')]).toEqual([1, 2]);
  }),
);
