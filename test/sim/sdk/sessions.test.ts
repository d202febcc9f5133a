/** The SDK's sessions on real nodes (docs/design/sessions.md). */
import { expect, test } from 'vitest';

import type { LocalState } from '../../../src/shard/kv/commands/command-context.js';
import type { Kv } from '../../../src/shard/kv/index.js';
import { SessionKind } from '../../../src/shard/protocol/index.js';
import { CacheWorld, playing } from '../worlds/cache-world.js';

function sessionsOf(world: CacheWorld): LocalState['state']['sessions'] {
  return (world.leaderOf(1).life?.kvs.at(-1) as Kv & LocalState).state.sessions;
}

/** The numbers of stored replies in the open sessions of SDK clients. */
function storedReplies(world: CacheWorld): number[] {
  return [...sessionsOf(world).values()]
    .filter(({ kind, state }) => kind === SessionKind.client && state === 0)
    .map(({ count }) => count);
}

test(
  'writes have a session after the clocks are corrected, which is closed when it is replaced or the client closes',
  playing(
    async (cache, world) => {
      for (const offsetMs of [3_600_000, 0]) {
        for (const { clock } of world.cluster.machines) clock.wallOffsetMs = offsetMs;
        await world.sleep(1000);
        const other = await world.connect();
        await other.increment('n');
        expect(storedReplies(world)).toEqual([1]);
        await other.close();
        await world.sleep(300);
        expect(storedReplies(world)).toEqual([]);
      }
      await cache.increment('n');
      world.run(301_000);
      for (let i = 0; i < 3; i++) await cache.increment('n');
      await world.sleep(300);
      expect(storedReplies(world)).toEqual([1]);
    },
    { shards: 1 },
  ),
);

test('a wait outlasts its first session, but a lost result is unknown once its session has expired', async () => {
  const world = new CacheWorld({ shards: 1, nodes: 1 });
  const connect = (): ReturnType<CacheWorld['connect']> => world.play(() => world.connect());
  const [cache, waiter, mover] = [await connect(), await connect(), await connect()];
  const popped = waiter.list('jobs').popLeft({ wait: Infinity });
  const moved = mover.list('from').move('to', { wait: Infinity });
  await world.play(() => world.sleep(100));
  world.loop.pause(world.ownerOf(mover));
  await world.play(() =>
    cache
      .list('from')
      .pushRight(['first', 'second'])
      .then(() => world.sleep(100)),
  );
  world.network.hideClient(world.ownerOf(mover));
  world.loop.resume(world.ownerOf(mover));
  // Sessions expire only in a shard that gets writes.
  while (world.loop.now() < 650_000)
    await world.play(() => cache.increment('n').then(() => world.sleep(25_000)));
  world.network.hideClient(world.ownerOf(waiter));
  await world.play(async () => {
    await world.sleep(100);
    for (const each of [waiter, mover]) world.network.showClient(world.ownerOf(each), 1);
    await expect(moved).rejects.toMatchObject({
      code: 'OUTCOME_UNKNOWN',
      details: { reason: 'SESSION_EXPIRED' },
    });
    await cache.list('jobs').pushRight(['job']);
    expect([await popped, await cache.list('to').size()]).toEqual(['job', 1]);
  });
});
