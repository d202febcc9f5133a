/**
 * Tests `quorate/unstorage`. unstorage has no test kit, so each `Driver` member is tested through a real storage
 * instance.
 */
import { createStorage, prefixStorage, restoreSnapshot, snapshot } from 'unstorage';
import { expect, it, vi } from 'vitest';

import { quorateDriver } from '../../../src/roots/stores/unstorage.js';
import { closedClient, connected } from './client.mjs';

const [cache, other] = [await connected(), await connected()];
const storageOf = (client, options) => createStorage({ driver: quorateDriver(client, options) });
const sorted = async (keys) => (await keys).sort();

it('items of each type are set, found and removed', async () => {
  const storage = storageOf(cache, { base: 'items' });
  for (const value of ['text', '', 7, false, { list: [1, 'ü'] }]) {
    await storage.setItem('a/b', value);
    expect([await storage.hasItem('a:b'), await storage.getItem('a:b')]).toEqual([true, value]);
  }
  expect(await cache.get('items:a:b', { as: 'json' })).toEqual({ list: [1, 'ü'] });
  await storage.removeItem('a:b');
  expect([await storage.hasItem('a:b'), await storage.getItem('a:b')]).toEqual([false, null]);
  expect(storage.getMount().driver.getInstance()).toBe(cache);
});

it('raw items are stored as their bytes', async () => {
  const storage = storageOf(cache, { base: 'raw' });
  const bytes = Uint8Array.of(0, 255, 128);
  for (const [i, value] of [bytes, Buffer.from(bytes), bytes.buffer].entries()) {
    await storage.setItemRaw(`${i}`, value);
    expect(await storage.getItemRaw(`${i}`)).toEqual(Buffer.from(bytes));
    expect(await cache.get(`raw:${i}`, { as: 'bytes' })).toEqual(bytes);
  }
  expect(await storage.getItemRaw('none')).toBeNull();
});

it('TTLs are in seconds, and come from the item or else from the driver', async () => {
  const storage = storageOf(cache, { base: 'ends', ttl: 7200 });
  await storage.setItems([
    { key: 'default', value: 1 },
    { key: 'own', value: 2, options: { ttl: 3600 } },
    { key: 'never', value: 3, options: { ttl: 0 } },
    { key: 'soon', value: 4, options: { ttl: 0.001 } },
  ]);
  expect((await storage.getMeta('default')).ttl).toSatisfy((ttl) => ttl > 3600 && ttl <= 7200);
  expect((await storage.getMeta('own')).ttl).toSatisfy((ttl) => ttl > 1800 && ttl <= 3600);
  await storage.setMeta('never', { owner: 'ada' });
  expect(await storage.getMeta('never')).toEqual({ owner: 'ada' });
  await expect.poll(() => storage.hasItem('soon')).toBe(false);
  expect(await storage.getMeta('soon')).toEqual({});
});

it('a mounted driver lists, reads and clears its own keys', async () => {
  const driver = quorateDriver(cache, { base: 'listed:' });
  const storage = createStorage().mount('mnt', driver);
  await cache.set('listed-too', 'stays');
  await restoreSnapshot(storage, { top: 1, 'a:x': 2, 'a:b:y': 3, 'ab:z': 4 }, 'mnt');
  expect(await snapshot(storage, 'mnt:a')).toEqual({ x: 2, 'b:y': 3 });
  expect(await sorted(storage.getKeys('mnt', { maxDepth: 2 }))).toEqual(['mnt:a:x', 'mnt:ab:z', 'mnt:top']);
  expect(await prefixStorage(storage, 'mnt').getItems(['none', 'top'])).toEqual([
    { key: 'none', value: null },
    { key: 'top', value: 1 },
  ]);
  // unstorage 1 itself clears only whole mounts.
  await driver.clear('a:');
  expect(await sorted(storage.getKeys())).toEqual(['mnt:ab:z', 'mnt:top']);
  await storage.clear('mnt');
  expect([await storage.getKeys(), await cache.has('listed-too')]).toEqual([[], true]);
});

it('a watch reports expiry and changes by other processes, but not TTL updates', async () => {
  const [storage, elsewhere] = [cache, other].map((client) => storageOf(client, { base: 'watched' }));
  const events = [];
  const unwatch = await storage.watch((event, key) => events.push(`${event} ${key}`));
  await other.set('watched-not', 'x');
  await elsewhere.setItem('a', 1);
  await other.touch('watched:a', '1h');
  await elsewhere.removeItem('a');
  await elsewhere.setItem('a', 2, { ttl: 0.001 });
  await expect.poll(() => events).toEqual(['update a', 'remove a', 'update a', 'remove a']);
  await unwatch();
});

it.each(['unwatch', 'dispose'])('%s ends the watch, and leaves the client open', async (end) => {
  const watch = vi.spyOn(cache, 'watch');
  const storage = storageOf(cache, { base: 'ended' });
  await storage.watch(() => undefined);
  const [{ value: begun }] = watch.mock.results;
  watch.mockRestore();
  await storage[end]();
  await expect(begun.ready()).rejects.toThrow('the watch is closed');
  expect(await storage.hasItem('a')).toBe(false);
});

it('a gap in the watch, and its failure, go to onWatchGap', async () => {
  const failure = new Error('rejected');
  const watch = {
    ready: async () => undefined,
    async *[Symbol.asyncIterator]() {
      yield* [{ type: 'resync' }, { type: 'cleared' }];
      throw failure;
    },
  };
  vi.spyOn(cache, 'watch').mockReturnValueOnce(watch);
  const gaps = [];
  await storageOf(cache, { onWatchGap: (error) => gaps.push(error) }).watch(() => gaps.push('an event'));
  await expect.poll(() => gaps).toEqual([undefined, undefined, failure]);
});

it("passes on the client's errors, and rejects an empty base", async () => {
  const storage = storageOf(await closedClient());
  await expect(storage.getItem('a')).rejects.toMatchObject({ name: 'QuorateError' });
  await expect(storage.watch(() => undefined)).rejects.toMatchObject({ name: 'QuorateError' });
  expect(() => quorateDriver(cache, { base: '' })).toThrow('base: expected a non-empty string');
});
