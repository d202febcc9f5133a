/**
 * Nodes that restart at different addresses. The addresses in the meta group's state don't help, because the group has
 * no leader until the nodes have found each other (docs/design/cluster.md#changed-addresses).
 */
import { expect, test } from 'vitest';
import { PlainWorld } from '../worlds/plain-world.js';
import type { Machine } from '../world/cluster.js';

const SHARDS = 4;
const READY_MS_MAX = 15_000;
const STAY_DOWN_MS = 500;

type Addresses = Pick<Machine['settings'], 'grpc' | 'peer'>;

const fresh = ({ index }: Machine): Addresses => ({
  grpc: `new${index + 1}:7600`,
  peer: `new${index + 1}:7650`,
});

/** Stops all nodes and restarts some at new addresses. `seedOf` returns the only seed that a node is given. */
function restartElsewhere(
  world: PlainWorld,
  addressesOf: (machine: Machine) => Addresses | null,
  seedOf: (machine: Machine) => Machine | null = () => null,
): void {
  const { cluster } = world;
  for (const machine of cluster.machines) cluster.crash(machine, 'kill');
  world.run(STAY_DOWN_MS);
  const plans = cluster.machines.map((machine) => ({ machine, addresses: addressesOf(machine) }));
  for (const { machine, addresses } of plans) if (addresses !== null) cluster.readdress(machine, addresses);
  for (const machine of cluster.machines) {
    const seed = seedOf(machine);
    if (seed !== null) cluster.setSeeds(machine, [seed]);
  }
  for (const machine of cluster.machines) cluster.start(machine);
}

/** Checks that every node serves and that the cluster map has the current addresses. */
function expectWhole(world: PlainWorld): void {
  const { cluster } = world;
  world.until('ready', READY_MS_MAX, () => (cluster.ready ? null : 'not ready'));
  world.until('known', READY_MS_MAX, () => {
    const known = world.checkers.truth.state?.nodes ?? [];
    const wrong = cluster.machines.find(
      ({ nodeId, settings }) => known.find(({ id }) => id === nodeId)?.addresses.grpc !== settings.grpc,
    );
    return wrong === undefined ? null : `${wrong.name} is not known at ${wrong.settings.grpc}`;
  });
  expect(cluster.failure).toBeNull();
}

test('all nodes restart at new addresses, each with one seed', () => {
  for (const nodes of [3, 5]) {
    const world = new PlainWorld(SHARDS, 70 + nodes, { nodes });
    const { machines } = world.cluster;
    restartElsewhere(world, fresh, ({ index }) => machines[(index + 1) % nodes] ?? null);
    expectWhole(world);
  }
});

test('all nodes but one restart at new addresses, without seeds', () => {
  const world = new PlainWorld(SHARDS, 76, { nodes: 5 });
  restartElsewhere(world, (machine) => (machine.index === 3 ? null : fresh(machine)));
  expectWhole(world);
});

test('nodes restart at each other’s addresses, without seeds', () => {
  const world = new PlainWorld(SHARDS, 77);
  const before = world.cluster.machines.map(({ settings }) => settings);
  restartElsewhere(world, ({ index }) => before[(index + 1) % before.length] ?? null);
  expectWhole(world);
});

test('the nodes of a two-node cluster swap addresses', () => {
  const world = new PlainWorld(SHARDS, 79, { nodes: 2 });
  const before = world.cluster.machines.map(({ settings }) => settings);
  restartElsewhere(world, ({ index }) => before[1 - index] ?? null);
  expectWhole(world);
});

test('one node restarts at a new address while the others run, without seeds', () => {
  const world = new PlainWorld(SHARDS, 78);
  const { cluster } = world;
  const machine = world.leaderOf(0);
  cluster.crash(machine, 'power');
  world.run(STAY_DOWN_MS);
  cluster.readdress(machine, fresh(machine));
  cluster.start(machine);
  expectWhole(world);
});
