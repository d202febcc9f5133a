/** The SDK's sessions on real nodes (decision 0012). */
import { expect, test } from 'vitest';

import type { LocalState } from '../../../src/kv/commands/command-context.js';
import type { Kv } from '../../../src/kv/index.js';
import { SessionKind } from '../../../src/protocol/index.js';
import { playing, type CacheWorld } from '../worlds/cache-world.js';

/** The numbers of stored replies in the open sessions of SDK clients. */
function storedReplies(world: CacheWorld): number[] {
  const kv = world.leaderOf(1).life?.kvs.at(-1) as Kv & LocalState;
  return [...kv.state.sessions.values()]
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
