/** Nodes with `--storage memory` lose everything when they restart, and their cluster recovers automatically. */
import { expect, test } from 'vitest';
import { Prng } from '../../../src/foundation/base/index.js';
import { askRedis } from '../clients/resp-call.js';
import type { Machine } from '../world/cluster.js';
import { MemoryWorld } from '../worlds/memory-world.js';
import { PlainWorld } from '../worlds/plain-world.js';

function withKey(seed: number, nodes = 3, replicas = 3): [MemoryWorld, clusterId: string] {
  const world = MemoryWorld.start(4, seed, nodes, replicas);
  expect(askRedis(world, world.three[0], ['SET', 'key', 'value'])).toBe('OK');
  return [world, world.untilWhole()];
}

function expectEmptyAndUsable(world: MemoryWorld, formerId: string): void {
  expect(world.untilWhole()).not.toBe(formerId);
  expect(askRedis(world, world.three[1], ['GET', 'key'])).toBe('(nil)');
  expect(askRedis(world, world.three[2], ['SET', 'key', 'again'])).toBe('OK');
}

test('in a rolling restart, each node returns as a new node with new replicas, and nothing is lost', () => {
  const [world, clusterId] = withKey(1);
  expect(clusterId).toMatch(/^memory-/);
  for (const [i, machine] of world.three.entries()) {
    world.renew(machine);
    expect(world.untilWhole()).toBe(clusterId);
    const status = world.cluster.status(machine);
    expect(status?.nodeId).toBe(4 + i);
    expect(status?.replicas.map(({ replica }) => replica > 3)).toEqual([true, true, true, true, true]);
    expect(askRedis(world, machine, ['GET', 'key'])).toBe('value');
  }
  expect(world.look()?.nodes.map(({ id }) => id)).toEqual([1, 4, 5, 6]);
  expect(world.losses).toBe(0);
});

test.each([
  ['all nodes restart', 3, 0],
  ['two of three nodes restart', 2, 1],
])('%s: they create an empty cluster', (_, count, losses) => {
  const [world, clusterId] = withKey(2);
  for (const machine of world.three.slice(0, count)) world.renew(machine);
  expectEmptyAndUsable(world, clusterId);
  expect(world.losses).toBe(losses);
});

test('the cluster starts over if the only replica of a shard restarts while the meta group keeps running', () => {
  const [world, clusterId] = withKey(3, 3, 1);
  world.renew(world.three[1]);
  world.run(1000);
  expectEmptyAndUsable(world, clusterId);
});

test('unresponsive nodes cause no data loss, however long they stay silent', () => {
  const [world, clusterId] = withKey(4);
  const [first, second] = world.three;
  world.renew(first);
  world.cluster.pause(second);
  world.run(30_000);
  world.cluster.resume(second);
  expect(world.untilWhole()).toBe(clusterId);
  expect(askRedis(world, first, ['GET', 'key'])).toBe('value');
});

test.each([5, 7])('after restarts at random moments there is one cluster again (seed %i)', (seed) => {
  const [world] = withKey(seed, seed === 7 ? 5 : 3);
  const prng = new Prng(seed);
  for (let i = 0; i < 6; i++) {
    world.renew(prng.pick(world.cluster.machines));
    world.run(prng.below(prng.chance(0.5) ? 500 : 8000));
  }
  world.untilWhole();
  expect(askRedis(world, world.three[0], ['SET', 'key', 'again'])).toBe('OK');
});

test('an in-memory server does not join an on-disk cluster, and reports why', () => {
  const world = new PlainWorld(1, 8);
  const machine: Machine = world.cluster.add();
  world.cluster.crash(machine, 'power');
  machine.settings = { ...machine.settings, storage: 'memory' };
  world.cluster.start(machine);
  world.run(5000);
  expect(world.cluster.status(machine)?.nodeId).toBe(0);
  expect(world.cluster.status(machine)?.missing.join()).toContain('it runs with --storage disk');
});
