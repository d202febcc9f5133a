/** When the coordinator removes a learner that belongs to no move. */
import { expect, test } from 'vitest';
import { createMigrationMetrics } from '../../../../../src/cluster/coordinator/moves/migration-metrics.js';
import { Janitor } from '../../../../../src/cluster/coordinator/planning/janitor.js';
import { FakedCoordinatorWorld } from '../../../../support/loop/coordinator-world.js';
import { makeState } from '../../../../support/loop/meta.js';

test('an orphaned learner is removed after five seconds, because it keeps voters off its node', () => {
  const state = makeState(4, 1);
  const shards = state.shards.map((shard) => {
    const node = [1, 2, 3, 4].find((id) => shard.replicas.every((replica) => replica.node !== id)) ?? 0;
    const orphan = { replica: 9, node, isLearner: true };
    return shard.id === 1 ? { ...shard, replicas: [...shard.replicas, orphan] } : shard;
  });
  const faked = new FakedCoordinatorWorld({ ...state, shards });
  const janitor = new Janitor(
    faked.world,
    createMigrationMetrics(
      faked.metrics,
      () => [],
      () => 0,
    ),
  );
  janitor.sweep(faked.state, 0);
  janitor.poll(faked.state, 4_999);
  expect(faked.orders).toEqual([]);
  janitor.poll(faked.state, 5_000);
  expect(faked.orders).toMatchObject([{ group: 1, remove: [9] }]);
});
