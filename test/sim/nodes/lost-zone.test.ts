/**
 * When a whole failure domain fails, the meta group keeps its majority, because its voters are spread across domains.
 */
import { expect, test } from 'vitest';
import { PlainWorld } from '../worlds/plain-world.js';

const ZONES = ['a', 'a', 'a', 'b', 'c'];

test('the cluster keeps a coordinator when zones are assigned late and the largest zone then fails', () => {
  const world = new PlainWorld(2, 81, { nodes: ZONES.length });
  world.settle(({ shards }) => shards.find(({ id }) => id === 0)?.replicas.length === 5);
  for (const [i, machine] of world.cluster.machines.entries()) {
    world.cluster.crash(machine, 'kill');
    Object.assign(machine.settings, { label: [`zone=${ZONES[i]}`] });
    world.cluster.start(machine);
    world.until('ready', 30_000, () => (world.cluster.ready ? null : 'not ready'));
  }
  const zoneOf = (node: number): string =>
    ZONES[world.cluster.machines.findIndex(({ nodeId }) => nodeId === node)] ?? '';
  world.settle(({ shards }) => {
    const voters = shards.find(({ id }) => id === 0)?.replicas ?? [];
    return (
      voters
        .map(({ node }) => zoneOf(node))
        .sort()
        .join('') === 'abc'
    );
  });
  for (const machine of world.cluster.machines)
    if (zoneOf(machine.nodeId) === 'a') world.cluster.crash(machine, 'power');
  world.until('coordinated', 20_000, () => (world.look() === null ? 'by nobody' : null));
  world.set('rebalance', 'manual');
  expect(world.cluster.failure).toBeNull();
});
