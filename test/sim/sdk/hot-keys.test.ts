/** The SDK's calls in the failover run (test/failover/run.ts), where writes within a shard and across shards share seven lists. */
import { expect, test } from 'vitest';

import type { Reply } from '../../../chaos/clients/resp-client.js';
import { NumberedCalls, sendWithSdk } from '../../../chaos/workloads/numbered-calls.js';
import type { CacheClient } from '../../../src/client/index.js';
import { META_GROUP, must } from '../../../src/foundation/base/index.js';
import { splitting } from '../slot-migrations/requests.js';
import { currentStep } from '../slot-migrations/steps.js';
import type { Machine } from '../world/cluster.js';
import { CacheWorld } from '../worlds/cache-world.js';

const [CALLS, CALLERS] = [400, 50];
const FAULT_MS = 4_000;
const ROUND_TRIP_MS = 20;
/** How long the slowest call takes without a fault, because it waits for the earlier calls on its list. */
const QUEUE_ROUND_TRIPS = 50;
/** What a fault may add. Most of it is the time until the shards release the locks of the failed node's transactions. */
const RECOVERY_MS_MAX = 2_250;

/** Makes calls until `count` have started, with the callers divided among the clients. */
function callUpTo(calls: NumberedCalls, count: number, clients: CacheClient[]): Promise<unknown> {
  return Promise.all(
    Array.from({ length: CALLERS }, async (_, i) => {
      const send = sendWithSdk(must(clients[i % clients.length], 'a client'));
      while (calls.started < count) await calls.call(send);
    }),
  );
}

function distantWorld(seed: number): CacheWorld {
  const world = new CacheWorld({ seed, requestTimeoutMs: 5_000 });
  world.network.setQuality({ delayMs: [8, 12] });
  return world;
}

test('cross-shard calls on hot keys share log entries', async () => {
  let [entries, finished] = [0, 0];
  // Which calls meet is a matter of chance, so one run's count is off by up to a tenth.
  for (let seed = 1; seed <= 8; seed++) {
    const world = distantWorld(seed);
    await world.play(async () => {
      const calls = new NumberedCalls('sdk', () => true);
      // One client keeps its calls on a key in order, so only those of different clients or keys can share an entry.
      const clients = [await world.connect(), await world.connect(), await world.connect()];
      world.checkers.onEntry = (group) => void (entries += Number(group > 0));
      await callUpTo(calls, CALLS / 2, clients);
      finished += calls.finished;
    });
  }
  // Alone, half of the calls would need one entry, and the others about seven.
  expect(entries / finished).toBeLessThan(2.5);
}, 60_000);

test('cross-shard calls on hot keys outlast a failover with the default deadline', async () => {
  const world = distantWorld(1);
  await world.play(async () => {
    const cache = await world.connect();
    const calls = new NumberedCalls('sdk', () => true);
    await callUpTo(calls, CALLS / 2, [cache, await world.connect(), await world.connect()]);
    const calling = callUpTo(calls, CALLS, [cache]);
    await world.sleep(300);
    world.cluster.crash(world.leaderOf(3), 'kill');
    await calling;
    const counts = await calls.audit(([name = '', ...words]) => cache.call<Reply>(name, ...words));
    expect(counts).toMatchObject({ duplicated: 0, lost: 0, wrongReplies: 0 });
    expect(counts.failures).toEqual([]);
  });
});

/** The failover run's faults. Clients still reach a node that is cut off. */
const FAULTS = {
  async kill(world, machine) {
    world.cluster.crash(machine, 'kill');
    await world.sleep(FAULT_MS);
    world.cluster.start(machine);
  },
  async pause(world, machine) {
    world.cluster.pause(machine);
    await world.sleep(FAULT_MS);
    world.cluster.resume(machine);
  },
  async partition(world, machine) {
    for (const other of world.cluster.machines)
      if (other !== machine) world.network.cut(machine.nodeId, other.nodeId);
    await world.sleep(FAULT_MS);
    world.network.heal();
  },
} satisfies Record<string, (world: CacheWorld, machine: Machine) => Promise<void>>;

const STAGES = [1, 2].flatMap((shard) =>
  (['kill', 'pause', 'partition'] as const).map((fault) => ({ fault, shard })),
);

test.for(STAGES)(
  "during a split, no call waits out a $fault of shard $shard's leader",
  ({ fault, shard }) => {
    const world = new CacheWorld({ shards: 2, requestTimeoutMs: 5_000 });
    world.network.setQuality({ delayMs: [ROUND_TRIP_MS * 0.4, ROUND_TRIP_MS * 0.6] });
    return world.play(async () => {
      const clients = await Promise.all(
        ['a', 'b', 'c'].map(async (name) => ({
          cache: await world.connect(),
          calls: new NumberedCalls(name, (number) => number % 8 < 4),
        })),
      );
      const split = { ...splitting(1), dryRun: false, forwarded: false };
      world.cluster.call(world.leaderOf(META_GROUP), 'manage', split, () => undefined);
      let longestMs = 0;
      const callers = clients.flatMap(({ cache, calls }) =>
        Array.from({ length: CALLERS }, async () => {
          while (calls.started < CALLS)
            longestMs = Math.max(longestMs, await world.timeOf(calls.call(sendWithSdk(cache))));
        }),
      );
      while (currentStep(world.checkers) !== 'sealed') await world.sleep(0.5);
      for (const { calls } of clients) expect(calls.started).toBeLessThan(CALLS);
      await Promise.all([FAULTS[fault](world, world.leaderOf(shard)), ...callers]);
      for (const { cache, calls } of clients) {
        const counts = await calls.audit(([name = '', ...words]) => cache.call<Reply>(name, ...words));
        expect(counts).toMatchObject({ duplicated: 0, lost: 0, wrongReplies: 0, failures: [] });
      }
      while (currentStep(world.checkers) !== null) await world.sleep(100);
      expect(world.checkers.truth.state?.shards).toHaveLength(3);
      expect(longestMs).toBeLessThan(RECOVERY_MS_MAX + QUEUE_ROUND_TRIPS * ROUND_TRIP_MS);
    });
  },
);
