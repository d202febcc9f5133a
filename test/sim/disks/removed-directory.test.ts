/**
 * The data directory of a running node is removed or replaced. The node's writes would then be lost, so it must exit
 * within a second. A supervisor restarts it.
 */
import { expect, test } from 'vitest';
import { Prng } from '../../../src/foundation/base/index.js';
import { PlainWorld } from '../worlds/plain-world.js';
import type { Machine } from '../world/cluster.js';
import { SimDisk } from '../world/disk.js';

const NOTICED_MS_MAX = 1_000;

test('a node whose data directory is removed exits, and rejoins as a new node', () => {
  const world = new PlainWorld(2, 11);
  const { cluster } = world;
  const [machine] = cluster.machines as [Machine];
  const { lives, nodeId } = machine;
  world.run(2_000);
  machine.isDamaged = true;
  machine.disk.removeAll();
  world.until('it ended', NOTICED_MS_MAX, () => (machine.life === null ? null : 'it runs'));
  expect(machine.endedBy).toBe('DIRECTORY_GONE');
  world.until('another node is there', 30_000, () =>
    (cluster.status(machine)?.nodeId ?? 0) > nodeId ? null : 'it is no member',
  );
  expect(machine.lives).toBe(lives + 1);
});

test('a node whose data directory is replaced with an older copy exits, and the copy is rejected', () => {
  const world = new PlainWorld(2, 12);
  const { cluster, loop } = world;
  const [machine] = cluster.machines as [Machine];
  world.run(2_000);
  const copy = new SimDisk(loop, new Prng(1));
  machine.disk.copyTo(copy);
  // After another restart, the copy dates from an earlier start.
  for (let i = 0; i < 2; i++) {
    cluster.crash(machine, 'kill');
    cluster.start(machine);
    world.until('back', 30_000, () => (cluster.ready ? null : 'not ready'));
  }
  machine.isDamaged = true;
  machine.disk.removeAll();
  copy.copyTo(machine.disk);
  world.until('it ended', NOTICED_MS_MAX, () => (machine.life === null ? null : 'it runs'));
  expect(machine.endedBy).toBe('DIRECTORY_GONE');
  world.until('the copy is rejected', 30_000, () => (machine.isLeftOut ? null : 'not yet'));
  expect(machine.endedBy).toBe('OLD_DATA_DIRECTORY');
});
