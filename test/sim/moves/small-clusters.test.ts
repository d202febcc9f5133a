/**
 * Clusters of one and two nodes, in which any node may fail and return. No acknowledged write is lost, and clients get
 * an error while there is no quorum.
 */
import { expect, test } from 'vitest';
import { PlainWorld } from '../worlds/plain-world.js';
import { keysOf, ShardKeys } from '../clients/shard-keys.js';

const SHARDS = 2;
const KEYS = [1, 2].flatMap((group) => keysOf(group, SHARDS, 20));

function isBack(world: PlainWorld): string | null {
  return world.cluster.ready ? null : 'not ready';
}

test('a single-node cluster that is killed recovers automatically with all its data', () => {
  const world = new PlainWorld(SHARDS, 51, { nodes: 1 });
  const keys = new ShardKeys(world, KEYS, 100);
  const [only] = world.cluster.machines;
  if (only === undefined) throw new Error('no machine');
  for (const how of ['kill', 'power'] as const) {
    world.cluster.crash(only, how);
    world.run(1_000);
    world.cluster.start(only);
    world.until('back', 20_000, () => isBack(world));
    keys.check();
    keys.write();
  }
  world.until('coordinated', 10_000, () => (world.look() === null ? 'nobody coordinates' : null));
  expect(world.look()?.nodes.map(({ state, isAlive }) => [state, isAlive])).toEqual([['up', true]]);
  expect(world.cluster.failure).toBeNull();
});

test('a two-node cluster survives the temporary loss of either node', () => {
  const world = new PlainWorld(SHARDS, 52, { nodes: 2 });
  world.run(15_000);
  for (const lost of world.cluster.machines) {
    const keys = new ShardKeys(world, KEYS, 100);
    world.cluster.crash(lost, 'power');
    world.run(3_000);
    // Both nodes hold every shard, so one alone isn't a majority and must not act as one.
    const before = world.writers.length;
    for (const [i, machine] of world.cluster.machines.entries())
      if (machine.life !== null) world.writeTo(i, `lonely-${lost.nodeId}`);
    world.run(8_000);
    const lonely = world.writers.slice(before);
    expect(lonely.map(({ replies }) => replies)).toEqual([[]]);
    expect(lonely[0]?.errors.length).toBeGreaterThan(0);
    for (const writer of lonely) writer.stop();
    world.cluster.start(lost);
    world.until('back', 20_000, () => isBack(world));
    keys.check();
  }
  expect(world.look()?.nodes.map(({ state, isAlive }) => [state, isAlive])).toEqual([
    ['up', true],
    ['up', true],
  ]);
  expect(world.cluster.failure).toBeNull();
});
