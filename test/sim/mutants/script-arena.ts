/**
 * Runs the differential test's concurrent scripts (test/support/concurrent-scripts.ts) on complete nodes, through
 * all of them at once. A shard leader is killed between two rounds.
 */
import assert from 'node:assert/strict';

import { workloadsOf } from '../../support/concurrent-scripts.js';
import { sendRedis } from '../clients/resp-call.js';
import { CacheWorld } from '../worlds/cache-world.js';

export function runScriptArena(seed: number): void {
  const world = new CacheWorld({ shards: 2, seed });
  const runRound = (round: number): void => {
    const machines = world.cluster.machines.filter(({ life }) => life !== null);
    for (const workload of workloadsOf(2 * seed + round, `round${round}:`)) {
      const replies = workload.pipelines
        .map((pipeline, i) => sendRedis(world, machines[i % machines.length] ?? assert.fail(), pipeline))
        .map((waitForReplies) => waitForReplies().map((reply) => reply.match(/[^\s[\]]+/g) ?? []));
      const violation = workload.check(replies);
      assert.equal(violation, null, `${workload.name}: ${violation}`);
    }
  };
  runRound(0);
  world.cluster.crash(world.leaderOf(1), 'kill');
  world.run(5000);
  runRound(1);
  if (world.cluster.failure !== null) throw new Error(String(world.cluster.failure));
}
