/** Callers in one process share reads and loads transparently. Runs on real nodes in simulated time. */
import { describe, expect, test } from 'vitest';
import { gate, playing } from '../worlds/cache-world.js';

describe("a caller's changes to its value", () => {
  const CODEC = { name: 'view', encode: (bytes: Uint8Array) => bytes, decode: (bytes: Uint8Array) => bytes };

  test.for([false, true])('are not visible to other callers, near cache %s', (near) =>
    playing(async (cache, world) => {
      const rows = cache.namespace<{ roles: Set<string> }>('rows', { near });
      const load = (): { roles: Set<string> } => ({ roles: new Set() });
      const request = async (role: string): Promise<string[]> => [
        ...(await rows.getOrLoad(1, load)).roles.add(role),
      ];
      const expectOwnValues = async (): Promise<void> =>
        expect(await Promise.all([request('a'), request('b')])).toEqual([['a'], ['b']]);
      // Covers a load, a hit in the cluster, and hits in the near cache.
      for (let i = 0; i < 4; i++) await expectOwnValues();
      (await rows.getEntry(1))?.value.roles.add('c');
      expect([(await rows.get(1))?.roles.size, rows.stats().loads, rows.stats().nearHits > 0]).toEqual([
        0,
        1,
        near,
      ]);

      const views = cache.namespace('views', { near, codec: CODEC });
      await views.set(1, Uint8Array.of(1));
      for (let i = 0; i < 3; i++) {
        const bytes = await views.get(1);
        expect(bytes).toEqual(Uint8Array.of(1));
        bytes?.fill(0);
      }

      world.killAllBut(0);
      const fallback = () => rows.getOrLoad(2, load, { onUnavailable: 'miss' });
      const [first, second] = await Promise.all([fallback(), fallback()]);
      expect(first.roles).not.toBe(second.roles);
    })(),
  );

  test(
    'do not reach the loader that replaces the value',
    playing(async (cache, world) => {
      const rows = cache.namespace<string[]>('rows', { ttl: '1s', staleWhileRevalidate: '1m' });
      await rows.set(1, ['old']);
      await world.sleep(1100);
      (await rows.getOrLoad(1, ({ stale = [] }) => [...stale, 'new'])).push('private');
      await world.sleep(200);
      expect(await rows.get(1)).toEqual(['old', 'new']);
    }),
  );
});

describe('getOrLoad', () => {
  test.for([false, true])('is ordered before the writes that are called after it, near cache %s', (near) =>
    playing(async (cache) => {
      const rows = cache.namespace('rows', { near });
      let key = 0;
      for (const before of ['old', undefined, 'queued']) {
        for (const after of ['later', undefined]) {
          key++;
          const written = before === undefined ? null : rows.set(key, before, { tags: ['t'] });
          if (before === 'old') await written;
          const [first, , second] = await Promise.all([
            rows.getOrLoad(key, () => 'first'),
            after === undefined ? rows.delete(key) : rows.set(key, after),
            rows.get(key),
          ]);
          expect([first, second, await rows.get(key)]).toEqual([before ?? 'first', after, after]);
        }
      }
      const around = [
        rows.getOrLoad('k', () => 'first'),
        rows.delete('k'),
        rows.getOrLoad('k', () => 'second'),
      ];
      expect([await Promise.all(around), await rows.get('k')]).toEqual([
        ['first', false, 'second'],
        'second',
      ]);

      await Promise.all([cache.getOrLoad('plain', () => 'loaded'), cache.delete('plain')]);
      expect(await cache.has('plain')).toBe(false);
    })(),
  );

  test(
    'keeps its own wait option when it joins another call',
    playing(async (cache, world) => {
      const slow = gate<string>();
      void (await world.connect()).getOrLoad('k', () => slow.promise);
      await world.sleep(100);
      const [first, shorter, longer] = [1000, 200, 5000].map((wait) =>
        cache.getOrLoad('k', () => 'own', { wait }),
      );
      const times = await Promise.all([first, shorter].map((call) => world.timeOf(call as Promise<string>)));
      expect(times.map((ms) => Math.floor(ms / 100))).toEqual([10, 2]);
      slow.open('value');
      expect(await longer).toBe('value');
    }),
  );

  test(
    'keeps its own onUnavailable option when it joins another call',
    playing(async (cache, world) => {
      world.killAllBut(0);
      const calls = (['throw', 'miss', 'throw'] as const).map((onUnavailable) =>
        cache.getOrLoad('k', () => 'loaded', { onUnavailable }),
      );
      expect((await Promise.allSettled(calls)).map(({ status }) => status)).toEqual([
        'rejected',
        'fulfilled',
        'rejected',
      ]);
    }),
  );
});
