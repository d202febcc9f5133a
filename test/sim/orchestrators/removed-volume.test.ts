/** A scale-up starts a server on the volume of a node that an earlier scale-down removed. */
import { expect, test } from 'vitest';
import type { Machine } from '../world/cluster.js';
import { PlainWorld } from '../worlds/plain-world.js';

function untilRejected(world: PlainWorld, machine: Machine): void {
  world.cluster.start(machine);
  world.until('rejected', 30_000, () => (machine.life === null ? null : 'it is running'));
  expect(world.cluster.failure).toMatch(/node 4 was removed/);
  world.cluster.failure = null;
}

test("a removed node's volume joins as a new node only with rejoinIfRemoved, and survives crashes", () => {
  const world = new PlainWorld(4, 1, { nodes: 4 });
  const { cluster } = world;
  const keys = world.fill('key', 100);
  const machine = world.machineOf(4);
  // The node is removed while it is down, so its volume still has replicas.
  cluster.crash(machine, 'kill');
  world.run(5_000);
  world.manage({ action: 'remove', node: 4 });
  world.settle(({ nodes }) => nodes[3]?.state === 'removed');
  world.fill('key', 100, 20);
  const contents = world.contents(keys);
  untilRejected(world, machine);
  untilRejected(world, machine);

  machine.settings = { ...machine.settings, rejoinIfRemoved: true };
  machine.nodeId = 0;
  // Each start runs for one more event before it loses power, until a start has joined.
  for (let events = 1; world.checkers.truth.state?.nodes.length === 4; events++) {
    cluster.start(machine);
    let left = events;
    world.stepUntil('the next crash', 10_000, () => left-- === 0);
    cluster.crash(machine, 'power');
  }
  cluster.start(machine);
  const { nodes } = world.settle((seen) => (seen.nodes[4]?.replicas ?? 0) > 1);
  expect(nodes.map(({ state }) => state)).toEqual(['up', 'up', 'up', 'removed', 'up']);
  expect(cluster.status(machine)).toMatchObject({ nodeId: 5, ready: true });
  expect(world.contents(keys)).toBe(contents);
  expect(cluster.failure).toBeNull();
});
