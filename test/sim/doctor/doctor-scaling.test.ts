/** `quorate doctor` advice to split and merge shards, and whether following it helps. */
import { expect, test } from 'vitest';
import { DoctorWorld } from '../worlds/doctor-world.js';

test('finding split_shard: a large shard is split into halves', async () => {
  const world = await DoctorWorld.settled(1, 1);
  world.set('shards.autoSplit', 'off');
  world.set('shards.splitBytes', '1mb');
  world.fill('k', 300, 4000);
  await world.follow(await world.find('split_shard'));
  await world.untilGone();
});

test('finding one_shard: once it holds enough data, it is split to use all nodes', async () => {
  const world = await DoctorWorld.settled(1, 2, { nodes: 4 });
  world.set('shards.autoSplit', 'off');
  world.set('shards.splitBytes', '1mb');
  world.fill('k', 50, 4000);
  await world.follow(await world.find('one_shard'));
  expect(world.look()?.nodes.filter(({ replicas }) => replicas === 0)).toEqual([]);
  await world.untilGone();
});

test('finding merge_shards: idle neighbors are merged down to four shards per node', async () => {
  const world = await DoctorWorld.settled(13, 3);
  world.contents(world.fill('k', 200));
  world.run(600_000);
  await world.follow(await world.find('merge_shards', 10_000));
  await world.untilGone();
});
