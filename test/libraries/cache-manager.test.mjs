/** cache-manager: one cache in memory, and Quorate behind it. */
import { createKeyv } from '@keyv/redis';
import { createCache } from 'cache-manager';
import Keyv from 'keyv';
import { expect, inject, it } from 'vitest';

const [node, other] = inject('nodes');

it('a value is computed once for all programs', async () => {
  const caches = [node, other].map(({ url }) => createCache({ stores: [new Keyv(), createKeyv(url)] }));
  let computed = 0;
  const row = () => Promise.resolve({ name: 'Ada', computed: ++computed });
  for (const cache of caches) {
    expect(await cache.wrap('cm:user', row, 600_000)).toEqual({ name: 'Ada', computed: 1 });
  }
  await caches[0].mset([
    { key: 'cm:a', value: 1 },
    { key: 'cm:b', value: 2 },
  ]);
  expect(await caches[1].mget(['cm:a', 'cm:b', 'cm:none'])).toEqual([1, 2, undefined]);
  await caches[0].mdel(['cm:user', 'cm:a', 'cm:b']);
  for (const cache of caches) await cache.disconnect();
});
