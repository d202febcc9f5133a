/** `quorate doctor` findings about corrupt replicas, and whether the advice fixes them. */
import { expect, test } from 'vitest';
import { must } from '../../../src/foundation/base/index.js';
import { flipValueBit } from '../../support/memory-rot.js';
import type { Machine } from '../world/cluster.js';
import { DoctorWorld } from '../worlds/doctor-world.js';

function damage(world: DoctorWorld, machine: Machine): void {
  world.set('internal.rehashMs', '2s');
  world.ask(['SET', 'key', 'value']);
  world.run(1000);
  flipValueBit(must(machine.life?.kvs.at(-1), 'a table'), 'key');
}

test('finding replicas_fenced: the replica is rebuilt automatically, and its node is named', async () => {
  const world = await DoctorWorld.settled(1, 31);
  const [, machine] = world.three;
  damage(world, machine);
  expect((await world.find('replicas_fenced')).what).toContain(`node ${machine.nodeId}: 1 replica`);
  await world.untilGone('shards_inconsistent', 'replicas_suspect');
  expect((await world.type(`quorate shard verify all --endpoint ${machine.settings.grpc}`)).code).toBe(0);
});

test('finding shards_inconsistent: a restart repairs a shard with one replica', async () => {
  const world = new DoctorWorld(1, 32, { nodes: 1 });
  world.run(2_000);
  const [machine] = world.three;
  damage(world, machine);
  const [command] = (await world.find('shards_inconsistent')).commands;
  expect((await world.type(`${command} --endpoint ${machine.settings.grpc}`)).out).toContain('corrupt');
  world.restart(machine);
  world.run(10_000);
  await world.untilGone('shards_inconsistent');
  expect(world.ask(['GET', 'key']).join()).toContain('"value"');
});
