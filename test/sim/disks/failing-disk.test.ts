/** A disk that fails its checks once has its replicas replaced on it; one that fails again is emptied, where others can take them. */
import { expect, test } from 'vitest';
import { Prng } from '../../../src/base/index.js';
import type { ClusterResponse } from '../../../src/ports/index.js';
import { LogDamage } from '../faults/log-damage.js';
import { PlainWorld } from '../worlds/plain-world.js';
import type { Machine } from '../world/cluster.js';

const SHARDS = 4;
/** What comes sooner is taken for the same failure. */
const APART_MS = 11 * 60_000;

/** Batches are gone from the middle of its log: all its replicas are suspect, and get successors. */
function hurt(world: PlainWorld, machine: Machine): void {
  const before = replicasOf(world, machine);
  world.cluster.crash(machine, 'kill');
  expect(new LogDamage(machine.disk).loseSomeBatch(new Prng(machine.lives))).toBe(true);
  world.cluster.start(machine);
  world.until('replicas are replaced', 60_000, () => {
    const now = replicasOf(world, machine);
    const isReplaced = before.every(
      (old) => !now.some(({ group, id }) => group === old.group && id === old.id),
    );
    return isReplaced && now.every(({ isSound }) => isSound) ? null : JSON.stringify(now);
  });
}

function replicasOf(world: PlainWorld, machine: Machine): { group: number; id: number; isSound: boolean }[] {
  const replicas = world.cluster.status(machine)?.replicas ?? [];
  return replicas.map(({ group, replica, suspect, configuration }) => ({
    group,
    id: replica,
    isSound: suspect === null && configuration.voters.includes(replica),
  }));
}

/** Writes, so that there is something to lose. */
function work(world: PlainWorld): void {
  world.write();
  world.run(3000);
  for (const writer of world.writers) writer.stop();
  world.run(1000);
}

const stateOf = (cluster: ClusterResponse | null, node: number): string =>
  cluster?.nodes.find(({ id }) => id === node)?.state ?? '';

test('E62 the first failure of a disk is mended in place, the second one empties the node; who takes it back has it back', () => {
  const world = new PlainWorld(SHARDS, 21, { nodes: 4 });
  work(world);
  const machine = world.cluster.ofNode(2) as Machine;
  hurt(world, machine);
  hurt(world, machine);
  world.run(APART_MS);
  expect(world.look()?.plans).toEqual([]);
  hurt(world, machine);
  const cluster = world.settle((now) => stateOf(now, 2) === 'drained');
  expect(cluster.plans.map(({ kind, node, state }) => [kind, node, state])).toEqual([['drain', 2, 'done']]);
  expect(world.manage({ action: 'undrain', node: 2 })).toMatchObject({ problems: [] });
  world.run(40_000);
  expect(stateOf(world.look(), 2)).toBe('up');
});

test('E62 where no node can take them, replicas go on being replaced in place, until one comes', () => {
  const world = new PlainWorld(SHARDS, 22);
  work(world);
  const machine = world.cluster.ofNode(2) as Machine;
  hurt(world, machine);
  world.run(APART_MS);
  hurt(world, machine);
  world.run(40_000);
  expect(world.look()?.plans).toEqual([]);
  world.cluster.add();
  world.settle((now) => stateOf(now, 2) === 'drained');
});
