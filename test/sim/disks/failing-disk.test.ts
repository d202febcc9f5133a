/**
 * After a disk's first failure, its replicas are replaced in place. After a second failure, the node is drained if
 * other nodes can take its replicas.
 */
import { expect, test } from 'vitest';
import { Prng } from '../../../src/foundation/base/index.js';
import type { ClusterResponse } from '../../../src/foundation/ports/index.js';
import { LogDamage } from '../faults/log-damage.js';
import { PlainWorld } from '../worlds/plain-world.js';
import type { Machine } from '../world/cluster.js';

const SHARDS = 4;
/** Failures that are closer together than this count as one. */
const APART_MS = 11 * 60_000;

/** Removes batches from the middle of the node's log, so that all its replicas become suspect and are replaced. */
function corruptLog(world: PlainWorld, machine: Machine): void {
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
  world.run(500);
  for (const writer of world.writers) writer.stop();
  world.run(1000);
}

/** Leaves time for a drain to begin, and then advances the wall clocks, by which failures are dated. */
function endIncident(world: PlainWorld): void {
  world.run(40_000);
  for (const { clock } of world.cluster.machines) clock.wallOffsetMs += APART_MS;
}

const stateOf = (cluster: ClusterResponse | null, node: number): string =>
  cluster?.nodes.find(({ id }) => id === node)?.state ?? '';

test('the first disk failure is repaired in place, the second drains the node, and an operator can undo the drain', () => {
  const world = new PlainWorld(SHARDS, 21, { nodes: 4 });
  work(world);
  const machine = world.cluster.ofNode(2) as Machine;
  corruptLog(world, machine);
  corruptLog(world, machine);
  endIncident(world);
  expect(world.look()?.plans).toEqual([]);
  corruptLog(world, machine);
  const cluster = world.settle((now) => stateOf(now, 2) === 'drained');
  expect(cluster.plans.map(({ kind, node, state }) => [kind, node, state])).toEqual([['drain', 2, 'done']]);
  expect(world.manage({ action: 'undrain', node: 2 })).toMatchObject({ problems: [] });
  world.run(40_000);
  expect(stateOf(world.look(), 2)).toBe('up');
});

test('replicas keep being replaced in place until a node that can take them joins', () => {
  const world = new PlainWorld(SHARDS, 22);
  work(world);
  const machine = world.cluster.ofNode(2) as Machine;
  corruptLog(world, machine);
  endIncident(world);
  corruptLog(world, machine);
  world.run(40_000);
  expect(world.look()?.plans).toEqual([]);
  world.cluster.add();
  world.settle((now) => stateOf(now, 2) === 'drained');
});
