/** The SDK's calls in the failover run (test/failover/run.ts), where writes within a shard and across shards share seven lists. */
import { expect, test } from 'vitest';

import type { Reply } from '../../../chaos/clients/resp-client.js';
import { NumberedCalls, sendWithSdk } from '../../../chaos/workloads/numbered-calls.js';
import { CacheWorld } from '../worlds/cache-world.js';

const [CALLS, CALLERS] = [400, 50];

test('cross-shard calls on hot keys share log entries, and outlast a failover with the default deadline', async () => {
  const world = new CacheWorld({ requestTimeoutMs: 5_000 });
  world.network.setQuality({ delayMs: [8, 12] });
  await world.play(async () => {
    const cache = await world.connect();
    const calls = new NumberedCalls('sdk', () => true);
    const callUpTo = (count: number, clients = [cache]): Promise<unknown> =>
      Promise.all(
        Array.from({ length: CALLERS }, async (_, i) => {
          const send = sendWithSdk(clients[i % clients.length] ?? cache);
          while (calls.started < count) await calls.call(send);
        }),
      );
    let entries = 0;
    world.checkers.onEntry = (group) => void (entries += Number(group > 0));
    // One client keeps its calls on a key in order, so only those of different clients or keys can share an entry.
    await callUpTo(CALLS / 2, [cache, await world.connect(), await world.connect()]);
    // Alone, half of the calls would need one entry, and the others about seven.
    expect(entries / calls.finished).toBeLessThan(2.5);
    const calling = callUpTo(CALLS);
    await world.sleep(300);
    world.cluster.crash(world.leaderOf(3), 'kill');
    await calling;
    const counts = await calls.audit(([name = '', ...words]) => cache.call<Reply>(name, ...words));
    expect(counts).toMatchObject({ duplicated: 0, lost: 0, wrongReplies: 0 });
    expect(counts.failures).toEqual([]);
  });
});
