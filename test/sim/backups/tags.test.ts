/** Copies of the SDK's tagged values, which can't be read without their tags' markers. */
import { Readable } from 'node:stream';
import { expect, test } from 'vitest';

import type { CacheClient } from '../../../src/client/index.js';
import { FLAG_WAIT_MS } from '../../../src/foundation/base/index.js';
import { MemoryStore } from '../../support/memory-store.js';
import { BACKUP_ADAPTERS } from '../worlds/backup-world.js';
import { FollowingWorld } from '../worlds/following-world.js';

/** Runs a command that must succeed, and returns its output. */
type Quorate = (line: string, input?: string) => Promise<string>;

function playing(scenario: (cache: CacheClient, quorate: Quorate, world: FollowingWorld) => Promise<void>) {
  return (): Promise<void> => {
    const world = new FollowingWorld(1, 1);
    const stores = new Map<string, MemoryStore>();
    const openStore = (name: string) => Promise.resolve(stores.getOrInsert(name, new MemoryStore()));
    const loadBackupAdapters = () => Promise.resolve({ openStore, ...BACKUP_ADAPTERS });
    const quorate: Quorate = async (line, text = '') => {
      const input = () => Readable.from([Buffer.from(text)]);
      const { code, out, err } = await world.start(line, { loadBackupAdapters, input }).ended;
      if (code !== 0) throw new Error(`${line} ended with ${code}: ${out}${err}`);
      return out;
    };
    return world.play((_source, cache) => scenario(cache, quorate, world));
  };
}

test.for([
  ['backup create backups', 'restore backups --prefix cart: --into cart:'],
  ['backup create backups', 'restore backups --into='],
  ['export --scan --prefix cart:', 'import - --merge'],
  ['export --scan', 'import - --prefix cart: --merge'],
  ['export --scan', 'import - --prefix cart: --replace --yes'],
  ['export --scan', 'import - --prefix cart: --prefix quorate:tag: --replace --yes'],
] as const)('%s, %s: makes valid values readable, and undoes no invalidation', ([save, load]) =>
  playing(async (cache, quorate, world) => {
    const [carts, pages] = [cache.namespace<number>('cart'), cache.namespace<number>('page')];
    const releaseOf = async (version: string) =>
      (await world.target.connect()).namespace<number>('cart', { version });
    const [older, newer] = [await releaseOf('1'), await releaseOf('2')];
    await carts.set('swept', 1, { tags: ['swept', 'kept'] });
    await carts.set('expiring', 2, { tags: ['expired'], ttl: '1h' });
    await carts.set('replaced', 3, { tags: ['replaced'] });
    await carts.set('invalid', 4, { tags: ['kept', 'invalidated'] });
    await carts.set('stale', 5, { tags: ['soft'] });
    await older.getOrLoad('shapes', () => 6, { tags: ['swept'] });
    await newer.getOrLoad('shapes', () => 7, { tags: ['kept'] });
    await cache.invalidateTag('invalidated');
    await cache.invalidateTag('soft', { soft: true });
    const saved = await quorate(save);

    await pages.set('invalid', 8, { tags: ['swept'] });
    await pages.set('valid', 9, { tags: ['kept'] });
    await cache.deletePrefix('cart:');
    for (const tag of ['swept', 'expired', 'replaced', 'soft']) await cache.invalidateTag(tag);
    await pages.set('newer', 10, { tags: ['replaced', 'invalidated'] });
    await quorate(load, saved);

    const read = (space: typeof carts, ...keys: string[]) => Promise.all(keys.map((key) => space.get(key)));
    expect(await read(carts, 'swept', 'expiring', 'replaced', 'invalid')).toEqual([1, 2, 3, undefined]);
    expect([await older.get('shapes'), await newer.get('shapes')]).toEqual([6, 7]);
    expect(await read(pages, 'invalid', 'valid', 'newer')).toEqual([undefined, 9, 10]);
    expect([await carts.get('stale'), await carts.getOrLoad('stale', () => 50)]).toEqual([undefined, 5]);
    expect(await cache.call<number>('TTL', 'quorate:tag:expired')).toBeGreaterThan(3600);
    await cache.invalidateTag('swept');
    expect(await carts.get('swept')).toBeUndefined();
  })(),
);

test(
  'a slow restore loses no tag to the sweep',
  playing(async (cache, quorate, world) => {
    const carts = cache.namespace<string>('cart');
    const value = 'v'.repeat(25_000);
    const ids = Array.from({ length: 8 }, (_, i) => i);
    for (const id of ids) await carts.set(id, value, { tags: [`user:${id}`] });
    await quorate('backup create backups');
    await cache.deletePrefix('cart:');
    const tookMs = await world.target.timeOf(
      quorate('restore backups --prefix cart: --into cart: --rate 1kb'),
    );
    expect(tookMs).toBeGreaterThan(6 * FLAG_WAIT_MS);
    for (const id of ids) expect(await carts.get(id)).toBe(value);
  }),
);

test(
  'a prefix that is restored into a new cluster brings the markers of its tags',
  playing(async (cache, quorate) => {
    await cache.namespace('cart').set('a', 1, { tags: ['needed'] });
    await cache.namespace('page').set('a', 2, { tags: ['other'] });
    await quorate('backup create backups');
    await cache.deletePrefix('cart:');
    await cache.deletePrefix('page:');
    await cache.deletePrefix('quorate:');
    expect(await quorate('restore backups --prefix cart: --dry-run')).toContain('would restore 2 keys');
    expect(await quorate('restore backups --prefix cart:')).toContain('restored 2 keys');
    expect(await cache.namespace('cart').get('a')).toBe(1);
  }),
);

test.for(['', ' --scan'])('export --prefix%s brings the markers of its tags', (flag) =>
  playing(async (cache, quorate) => {
    await cache.namespace('cart').set('a', 1, { tags: ['needed'] });
    await cache.namespace('page').set('a', 2, { tags: ['other'] });
    const exported = await quorate(`export --prefix cart:${flag}`);
    expect(await quorate('import - --replace --yes', exported)).toContain('imported 2 keys');
    expect(await cache.namespace('cart').get('a')).toBe(1);
  })(),
);

test.for(['', ' --merge'])('import%s counts the values whose markers are not in the file', (flag) =>
  playing(async (cache, quorate, world) => {
    for (const tag of ['kept', 'removed']) await cache.namespace('cart').set(tag, 1, { tags: [tag] });
    const lines = (await quorate('export --scan')).split('\n');
    const filtered = lines.filter((line) => /"key":"(cart:|quorate:tag:kept)/.test(line)).join('\n');
    for (const prefix of ['cart:', 'quorate:']) await cache.deletePrefix(prefix);
    const input = () => Readable.from([Buffer.from(filtered)]);
    const { code, err } = await world.start(`import -${flag}`, { input }).ended;
    expect([code, err]).toEqual([0, expect.stringContaining('1 value has a tag whose marker is not in')]);
    expect(await cache.namespace('cart').get('kept')).toBe(1);
  })(),
);

test(
  'import --prefix changes nothing if it selects no key, or only markers',
  playing(async (cache, quorate) => {
    await cache.namespace('cart').set('a', 1, { tags: ['needed'] });
    const exported = await quorate('export --scan');
    await cache.namespace('page').set('a', 2, { tags: ['newer'] });
    for (const flags of ['page:', 'quorate:tag:', 'cart: --database 1'])
      await expect(quorate(`import - --replace --yes --prefix ${flags}`, exported)).rejects.toThrow(
        'has no keys that --prefix selects',
      );
    expect(await cache.namespace('page').get('a')).toBe(2);
  }),
);
