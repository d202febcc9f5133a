/** The meta group is recovered from a replica that missed a whole split (docs/design/moving-keys.md#recovering-the-meta-group). */
import { expect, test } from 'vitest';

import { splitting } from '../slot-migrations/requests.js';
import type { Machine } from '../world/cluster.js';
import { recoverMetaOf } from '../worlds/offline-edits.js';
import { ReshardingWorld } from '../worlds/resharding-world.js';

test('finding ownership_differs: the split is not undone, and the map is corrected once nodes reach the coordinator', async () => {
  const world = new ReshardingWorld(1, 1, undefined, { nodes: 7 });
  const keys = world.fill('key:', 300);
  const [metaNodes, others] = world.metaAndOtherNodes();
  const homes = [...others, metaNodes[1] ?? 0];
  world.moveShard(1, homes);
  const [stale, ...lost] = metaNodes.map((node) => world.machineOf(node)) as [Machine, ...Machine[]];
  const staleId = stale.nodeId;
  world.run(1000);
  world.cluster.crash(stale, 'kill');
  world.until('coordinated', 20_000, () => (world.look() === null ? 'by nobody' : null));
  world.finish(world.beginSplitTo(homes));
  world.ask(['SET', 'foo', 'after the split']);
  keys.push('foo');
  const before = world.contents(keys);
  for (const machine of lost) world.cluster.crash(machine, 'power');
  expect(recoverMetaOf(world, stale)).toMatchObject({ isAlone: false });

  world.network.isolate(staleId);
  world.cluster.start(stale);
  expect((await world.find('ownership_differs')).what).toMatch(/^shard 1: the leader's slots don't match/);
  expect(world.manage(splitting(1))).toMatch(/REJECTED|UNAVAILABLE/);
  world.network.heal();
  await world.untilGone('ownership_differs');
  world.run(3000);
  expect(world.contents(keys)).toBe(before);
  await world.json(`shard split 2 --nodes ${[...others, staleId].join()}`);
  expect(world.look()?.shards.map(({ id }) => id)).toEqual([0, 1, 2, 102]);
  expect(world.contents(keys)).toBe(before);
});
