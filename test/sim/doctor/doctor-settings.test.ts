/**
 * `quorate doctor` findings about settings and versions. Each test causes the problem and then follows the
 * advice.
 */
import { expect, test } from 'vitest';
import { KNOWN_VERSIONS } from '../../../src/foundation/base/index.js';
import { createNode } from '../../../src/server/node/index.js';
import { DoctorWorld } from '../worlds/doctor-world.js';

test('finding repair_off: repairs are switched on again', async () => {
  const world = await DoctorWorld.settled(2, 5);
  world.set('repair.afterMs', 'off');
  await world.follow(await world.find('repair_off'));
  await world.untilGone();
});

test('finding rebalance_manual: the command rebalances the nodes', async () => {
  const world = await DoctorWorld.settled(6, 6);
  world.set('rebalance', 'manual');
  world.cluster.add();
  world.run(20_000);
  const held = (): number => world.look()?.nodes.find(({ id }) => id === 4)?.replicas ?? 0;
  expect(held()).toBe(0);
  await world.follow(await world.find('rebalance_manual'));
  expect(held()).toBeGreaterThan(2);
});

test('finding too_few_replicas: more nodes, then more replicas', async () => {
  const world = new DoctorWorld(2, 7, { nodes: 1 });
  const finding = await world.find('too_few_replicas');
  expect(finding.next).toMatch(/^start more nodes with --join/);
  world.cluster.add();
  world.cluster.add();
  world.until('joined', 20_000, () => (world.cluster.ready ? null : 'not yet'));
  await world.follow(finding);
  await world.untilGone();
});

test('finding too_few_nodes: another node joins', async () => {
  const world = new DoctorWorld(2, 8, { nodes: 4, skipsBootstrap: true });
  const founding = { shards: 2, replicas: 5, waitMs: 2_000, allowFewer: true };
  let why: string | null = 'no answer';
  const found = (): void =>
    world.cluster.call(world.three[0], 'init', founding, (failure) => {
      why = failure?.message ?? null;
      if (failure !== null) found();
    });
  found();
  world.until('founded', 20_000, () => why ?? (world.cluster.ready ? null : 'not ready'));
  expect((await world.find('too_few_nodes')).next).toBe('start more nodes with --join');
  world.cluster.add();
  await world.untilGone();
});

test('finding upgrade_unfinished: the last node gets the newer build, and the upgrade is finished', async () => {
  let isUpgraded = false;
  const newer = { ...KNOWN_VERSIONS, max: KNOWN_VERSIONS.max + 1 };
  const world = await DoctorWorld.settled(2, 9, {
    createNode: (ports, settings) => createNode(ports, settings, isUpgraded ? { versions: newer } : {}),
  });
  isUpgraded = true;
  const [first, ...others] = world.three;
  for (const machine of others) world.restart(machine);
  const half = await world.find('upgrade_unfinished');
  expect(half.next).toBe('continue the upgrade by restarting node 1 with the newer build');
  await world.follow(half);
  world.restart(first);
  world.run(10_000);
  const finding = await world.find('upgrade_unfinished');
  expect(finding.commands).toEqual([expect.stringMatching(/^quorate upgrade finish /)]);
  await world.follow(finding);
  await world.untilGone();
});

test("CONFIG SET maxmemory is rejected if it is above the node's own limit", async () => {
  const world = await DoctorWorld.settled(2, 2);
  for (const machine of world.three) world.restart(machine, { memory: { max: 64 * 2 ** 20, maxItems: 0 } });
  world.run(5000);
  const set = (size: string): string => world.ask(['CONFIG', 'SET', 'maxmemory', size]).join();
  expect(set('65mb')).toContain("argument must be at most 67108864, which is this node's memory.max");
  world.ask(['CONFIG', 'SET', 'maxmemory-policy', 'allkeys-lfu', 'maxmemory', '65mb']);
  expect(world.ask(['CONFIG', 'GET', 'maxmemory-policy']).join()).toContain('noeviction');
  expect([set('32mb'), set('64mb'), set('0')].join()).not.toContain('ERR');
});
