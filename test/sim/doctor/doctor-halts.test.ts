/** `quorate doctor` findings when applying an entry throws, and whether the advice fixes them. */
import { afterEach, beforeEach, expect, test } from 'vitest';
import { must } from '../../../src/foundation/base/index.js';
import { PoisonedKey } from '../bugs/poisoned-key.js';
import { askRedis } from '../clients/resp-call.js';
import {
  expectSkipped,
  followersOf,
  INTERNAL,
  metric,
  POISON,
  replicaOn,
  sendPoisonedEntry,
  start,
  untilHalted,
  untilHealthy,
} from '../worlds/halting-world.js';

let bug: PoisonedKey;
beforeEach(() => void (bug = new PoisonedKey()));
afterEach(() => bug.remove());

test('finding replicas_halted: no replica can apply a request, and it is skipped', async () => {
  const world = start(bug, 1, 3, 3); // a node that can't serve half of the shards is not ready
  bug.plantOn(...world.three);
  const [, failed] = sendPoisonedEntry(world);
  expect(failed).toMatch(INTERNAL);
  const { index } = untilHalted(world, world.three);

  for (const machine of world.three) world.restart(machine);
  untilHalted(world, world.three);
  expect(bug.hits).toBe(6);
  for (const machine of world.three) {
    expect(askRedis(world, machine, ['SET', '{a}other', 'works'])).toBe('OK');
    const gauge = machine.life?.metrics.list().find(({ name }) => name === 'replica_halted');
    expect([...(gauge?.read?.() ?? [])]).toEqual([
      { labels: { shard: '1', entry: String(index) }, value: 1 },
    ]);
  }
  expect(askRedis(world, world.three[0], ['GET', '{b}old'])).toMatch(/^(CLUSTERDOWN|TRYAGAIN)/);
  world.run(5_000);
  for (const machine of world.three)
    expect(world.cluster.status(machine)).toMatchObject({ ready: true, unserved: [1] });
  const status = await world.type(`quorate status --endpoint ${world.three[0].settings.grpc}`);
  expect(status.out).toMatch(/^Partly unavailable: no working leader for 1 of 3 shards/);

  const finding = await world.find('replicas_halted');
  expect(finding.what).toContain(`shard 1: applying entry ${index} failed on nodes 1, 2, 3`);
  await world.follow(finding);
  await world.follow(finding);
  untilHealthy(world);
  expectSkipped(world, world.three[0]);
  await world.untilGone('replicas_halted');
});

test('finding replicas_halted: one of two replicas needs a restart with a fixed build', async () => {
  const world = start(bug, 2, 2);
  const failing = must(followersOf(world)[0], 'a follower');
  bug.plantOn(failing);
  sendPoisonedEntry(world);
  untilHalted(world, [failing]);
  const finding = await world.find('replicas_halted');
  expect(finding.next).toContain(`restart node ${failing.nodeId} with a build that fixes the bug`);

  bug.plantOn();
  world.restart(failing);
  untilHealthy(world);
});

test('finding fencing_stopped: a replica that keeps failing is rebuilt only three times', async () => {
  const world = start(bug, 9);
  const failing = must(followersOf(world).at(-1), 'a follower');
  bug.plantOn(failing);
  for (let round = 1; round <= 3; round++) {
    world.ask(['INCR', POISON]);
    untilHalted(world, [failing]);
    untilHealthy(world);
  }
  world.ask(['INCR', POISON]);
  expect((await world.find('fencing_stopped')).what).toContain(`node ${failing.nodeId}: 1 replica`);
  world.run(30_000);
  expect(metric(failing, 'replicas_fenced_total')).toBe(3);
  expect(replicaOn(world, failing)?.halt?.state).toBe('parked');
  expect(askRedis(world, failing, ['INCR', POISON])).toBe('5');

  bug.plantOn();
  world.restart(failing);
  untilHealthy(world);
  await world.untilGone('fencing_stopped', 'replicas_halted');
});
