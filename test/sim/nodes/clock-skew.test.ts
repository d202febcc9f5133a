/** With unsynchronized clocks, every group elects a leader, regardless of the skew and of which node is down. */
import { expect, test } from 'vitest';
import { PlainWorld } from '../worlds/plain-world.js';

const GROUPS = [0, 1, 2, 3, 4];
const APART_MS = 700;

function isLed(world: PlainWorld): string | null {
  const missing = GROUPS.filter((group) => world.cluster.leaders(group).length === 0);
  return missing.length === 0 ? null : `groups without a leader: ${missing.join()}`;
}

/**
 * Sets the clocks `apartMs` apart and stops the node with the median clock. Returns how long groups were leaderless.
 */
function timeWithout(apartMs: number, end: (world: PlainWorld) => void): number {
  const world = new PlainWorld(4, 5);
  world.cluster.machines.forEach((machine, i) => (machine.clock.wallOffsetMs = i * apartMs));
  world.run(20_000);
  expect(isLed(world)).toBe(null);
  end(world);
  return world.until('led again', 60_000, () => isLed(world));
}

test('when the node with the median clock exits, its groups elect leaders as fast as with synchronized clocks', () => {
  const end = (world: PlainWorld): void => {
    const [, middle] = world.cluster.machines;
    if (middle !== undefined) world.cluster.crash(middle, 'kill');
  };
  const equalMs = timeWithout(0, end);
  expect(timeWithout(APART_MS, end)).toBeLessThanOrEqual(equalMs + 300);
});

test('when the node with the median clock becomes unreachable, its groups elect leaders within seconds', () => {
  const world = new PlainWorld(4, 5);
  const { cluster, network } = world;
  cluster.machines.forEach((machine, i) => (machine.clock.wallOffsetMs = i * APART_MS));
  world.run(20_000);
  const [first, middle, last] = cluster.machines;
  if (first === undefined || middle === undefined || last === undefined) throw new Error('three nodes');
  network.isolate(middle.nodeId);
  const isLedByOthers = (): boolean =>
    GROUPS.every((group) => cluster.leaders(group).some((machine) => machine !== middle));
  expect(world.until('led again', 60_000, () => (isLedByOthers() ? null : 'not led'))).toBeLessThan(5000);
});

test('with five widely skewed clocks, groups without a replica near the median still elect a leader', () => {
  const world = new PlainWorld(4, 5, { nodes: 5 });
  const { cluster } = world;
  cluster.machines.forEach((machine, i) => (machine.clock.wallOffsetMs = i * APART_MS));
  for (const machine of cluster.machines) cluster.crash(machine, 'power');
  for (const machine of cluster.machines) cluster.start(machine);
  world.until('led', 20_000, () => isLed(world));
  world.run(20_000);
  expect(isLed(world)).toBe(null);
});
