/** A node says when a key was evicted only while it knows that nothing has happened to the key since. */
import { expect, test } from 'vitest';

import { encodeUtf8 } from '../../../src/foundation/base/index.js';
import { DoctorWorld } from '../worlds/doctor-world.js';

test('an eviction is remembered until the key is written, its shard is split, or sampling stops', async () => {
  const world = await DoctorWorld.settled(1, 1);
  const secondsAgo = (key: string): (number | undefined)[] => {
    const replies: (number | undefined)[] = [];
    for (const node of world.three)
      world.cluster.call(node, 'traceKey', { key: encodeUtf8(key), shard: 1 }, (_, reply) =>
        replies.push(reply?.evictedSecondsAgo),
      );
    world.until('replies', 5_000, () => (replies.length === 3 ? null : 'not yet'));
    return replies;
  };
  const evict = (prefix: string): string[] => {
    const keys = [1, 2, 3, 4, 5, 6].flatMap((round) => {
      world.run(300);
      return world.fill(`${prefix}${round}:`, 20, 100);
    });
    world.run(60_000);
    return keys.filter((key) => world.number('EXISTS', key) === 0);
  };
  const unknown = [undefined, undefined, undefined];
  await world.json('rules set row:* --max-memory 8kb --evict lru --yes');
  world.run(1_000);

  const [rewritten = '', evicted = ''] = evict('row:a');
  for (const seconds of secondsAgo(evicted)) expect(seconds).toBeCloseTo(60, -1);
  expect(secondsAgo('row:never')).toEqual(unknown);
  world.ask(['SET', rewritten, ''], ['DEL', rewritten]);
  world.run(1_000);
  expect(secondsAgo(rewritten)).toEqual(unknown);

  await world.json('shard split 1 --yes');
  expect(secondsAgo(evicted)).toEqual(unknown);

  const [later = ''] = evict('row:b');
  expect(secondsAgo(later)).not.toContain(undefined);
  world.set('keys.sampling', 'off');
  world.run(1_000);
  expect(secondsAgo(later)).toEqual(unknown);
});
