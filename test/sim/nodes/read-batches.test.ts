/** Consecutive batches of reads share nothing, such as the hashes that were prefetched for their keys. */
import { expect, test } from 'vitest';

import { sendRedis } from '../clients/resp-call.js';
import { CacheWorld } from '../worlds/cache-world.js';

test('a short batch of reads finds a key at the same offset as a key of the batch before it', () => {
  const world = new CacheWorld({ shards: 1 });
  const via = world.leaderOf(1);
  const get = (...keys: string[]): unknown[] =>
    sendRedis(
      world,
      via,
      keys.map((key) => ['GET', key]),
    )();
  sendRedis(world, via, [['SET', 'x', 'value']])();
  for (let length = 1; length <= 40; length++) {
    get('a', 'b', 'c', 'd');
    expect(get('a'.repeat(length), 'x')[1]).toBe('value');
  }
});
