/** Tags that are shared with the SDK of 0.1.0 in a cluster that evicts, on real nodes in simulated time. */
import { expect, test } from 'vitest';
import { ConnectedClient } from '../../../src/client/cache-client.js';
import type { Call } from '../../../src/client/calls/call.js';
import type { CacheClient } from '../../../src/client/index.js';
import {
  compareAndSetCall,
  countCall,
  readString,
  readWithMetaCall,
} from '../../../src/client/keys/operations.js';
import { markerKey } from '../../../src/client/keys/tags.js';
import { playing, type CacheWorld } from '../worlds/cache-world.js';

const range = (count: number): number[] => Array.from({ length: count }, (_, i) => i);

/** What the SDK of 0.1.0 does with markers. It has a value for as long as `generationOf` is what `take` returned. */
class OldTags {
  private readonly cache: CacheClient;
  private drawn = 0n;

  constructor(cache: CacheClient) {
    this.cache = cache;
  }

  async generationOf(tag: string): Promise<bigint | null> {
    return (await this.read(tag)).generation;
  }

  async take(tag: string): Promise<bigint> {
    for (;;) {
      const { generation, version } = await this.read(tag);
      if (generation !== null) return generation;
      const drawn = this.draw();
      if ((await this.run(compareAndSetCall(markerKey(tag), version, String(drawn), {}))).applied)
        return drawn;
    }
  }

  async invalidateSoftly(tag: string): Promise<void> {
    await this.run(countCall(markerKey(tag), 1, 1000, String(this.draw())));
  }

  private async read(tag: string): Promise<{ generation: bigint | null; version: number }> {
    const found = await this.run(readWithMetaCall(markerKey(tag), undefined, readString));
    const generation = found !== null && /^[0-9]{1,19}$/.test(found.value) ? BigInt(found.value) : null;
    return { generation, version: found?.version ?? 0 };
  }

  private draw(): bigint {
    return (this.drawn += 2n ** 40n);
  }

  private run<T>(call: Call<T>): Promise<T> {
    return ConnectedClient.depsOf(this.cache).runner.run('tag', undefined, () => call);
  }
}

/** Only `page:` keys may be evicted. */
async function oldTagsOf(world: CacheWorld): Promise<OldTags> {
  world.set('rule:page:*', 'evict=lfu');
  world.set('memory.maxItems', '600');
  await world.sleep(7000);
  return new OldTags(await world.connect());
}

test(
  'neither release loses a protected value, in whatever order they use a tag',
  playing(
    async (cache, world) => {
      const { prng } = world;
      const old = await oldTagsOf(world);
      const [pages, sessions] = [cache.namespace<number>('page'), cache.namespace<number>('session')];
      const oldSessions: [tag: string, generation: bigint][] = [];
      const newSessions = new Set<number>();
      for (const id of range(60)) {
        const tag = `user:${id}`;
        const tags = [tag];
        const steps = [
          () => pages.getOrLoad(-id, () => id, { tags }),
          () => pages.set(-id, id, { tags }),
          async () => oldSessions.push([tag, await old.take(tag)]),
          () => (newSessions.add(id), sessions.set(id, id, { tags })),
        ];
        for (let round = 0; round < 3; round++)
          await Promise.all(range(1 + prng.below(2)).map(() => prng.pick<() => Promise<unknown>>(steps)()));
      }
      const expectAll = async (): Promise<void> => {
        for (const [tag, generation] of oldSessions)
          expect(await old.generationOf(tag), tag).toBe(generation);
        expect(await sessions.getMany([...newSessions])).toEqual([...newSessions]);
      };
      await expectAll();
      // Protected keys push out everything that may be evicted.
      await expect(async () => {
        for (const round of range(20))
          await Promise.all(range(50).map((i) => cache.set(`${round}:${i}`, 'v')));
      }).rejects.toMatchObject({ code: 'OUT_OF_MEMORY' });
      await expectAll();
    },
    { shards: 1 },
  ),
);

test(
  "the releases don't keep replacing each other's markers",
  playing(async (cache, world) => {
    const old = await oldTagsOf(world);
    const generations = new Set<bigint>();
    let loads = 0;
    for (let round = 0; round < 5; round++) {
      await cache.getOrLoad('page:1', () => ++loads, { tags: ['t'] });
      generations.add(await old.take('t'));
    }
    expect([loads, generations.size]).toEqual([2, 1]);
  }),
);

test.for([false, true])(
  'a soft invalidation by 0.1.0 reaches an evictable value (then protected: %s)',
  (protects) =>
    playing(async (cache, world) => {
      const old = await oldTagsOf(world);
      const [pages, tags] = [cache.namespace<string>('page'), ['t']];
      await pages.set(1, 'old', { tags });
      await old.invalidateSoftly('t');
      if (protects) await cache.namespace('session').set(1, 1, { tags });
      expect(await pages.get(1)).toBeUndefined();
      expect(await pages.getOrLoad(1, () => 'new', { tags })).toBe('old');
      await world.sleep(500);
      expect(await pages.get(1)).toBe('new');
    })(),
);
