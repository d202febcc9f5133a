/** Nodes that are processes of the same server count as one machine, share its memory, and can be added and removed. */
import { expect, test } from 'vitest';
import { MACHINE_LABEL } from '../../../src/foundation/base/index.js';
import type { ClusterResponse } from '../../../src/foundation/ports/index.js';
import type { Machine } from '../world/cluster.js';
import { PlainWorld } from '../worlds/plain-world.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';

const SHARDS = 6;
const MEMORY_BYTES = 96 * 1024 * 1024;

/**
 * `servers` has one letter per node, which identifies its server. Nodes whose address is in `leaving` request their own
 * removal.
 */
function start(servers: string, seed: number, leaving = new Set<string>()): PlainWorld {
  const world = new PlainWorld(SHARDS, seed, {
    nodes: servers.length,
    skipsBootstrap: true,
    createNode: (ports, settings, ...args) =>
      nodeUnderTest(null, { isLeaving: leaving.has(settings.grpc) })(ports, settings, ...args),
  });
  world.cluster.machines.forEach((node, i) => restart(world, node, servers.charAt(i), 2));
  return world;
}

function restart(world: PlainWorld, node: Machine, server: string, processes: number): void {
  world.cluster.crash(node, 'kill');
  const memory = { ...node.settings.memory, max: MEMORY_BYTES / processes };
  node.settings = { ...node.settings, label: [MACHINE_LABEL + server], processes, memory };
  world.cluster.start(node);
}

function init(world: PlainWorld, replicas: number): string {
  let reply = 'no answer';
  world.run(1000);
  const request = { shards: SHARDS, replicas, waitMs: 500, allowFewer: false };
  world.cluster.call(
    world.cluster.machines[0] as Machine,
    'init',
    request,
    (failure) => (reply = failure?.message ?? ''),
  );
  world.run(5000);
  return reply;
}

/** Returns the servers that host each group's replicas, starting with the meta group. */
function serversOf({ nodes, shards }: ClusterResponse): string[] {
  const serverOf = (node: number): string => nodes.find(({ id }) => id === node)?.labels[0]?.at(-1) ?? '?';
  return shards.map(({ replicas }) =>
    replicas
      .map(({ node }) => serverOf(node))
      .sort()
      .join(''),
  );
}

function until(world: PlainWorld, what: string, holds: (cluster: ClusterResponse) => boolean): void {
  world.until(what, 90_000, () => {
    const cluster = world.look();
    const isQuiet = cluster?.plans.every(({ state }) => state === 'done' || state === 'aborted') === true;
    return cluster !== null && isQuiet && holds(cluster) ? null : JSON.stringify(cluster);
  });
}

test('three replicas need three machines, however many processes there are', () => {
  expect(init(start('aabb', 1), 3)).toContain('3 replicas need 3 machines, but found only 2');
});

test('a dead process is replaced on its own machine, and a dead machine is not replaced on another one', () => {
  const world = start('aabbcc', 2);
  expect(init(world, 3)).toBe('');
  world.set('repair.afterMs', '3000');
  const isSpread = (cluster: ClusterResponse): boolean =>
    serversOf(cluster).every((servers) => servers === 'abc');
  until(world, 'founded', isSpread);
  const [, , , , fifth, sixth] = world.cluster.machines as [
    Machine,
    Machine,
    Machine,
    Machine,
    Machine,
    Machine,
  ];
  world.cluster.leaveOut(fifth);
  until(world, 'repaired', (cluster) => cluster.nodes[4]?.replicas === 0 && isSpread(cluster));
  world.cluster.leaveOut(sixth);
  world.run(30_000);
  until(world, 'waiting', (cluster) =>
    serversOf(cluster)
      .slice(1)
      .every((servers) => servers === 'abc'),
  );
  expect(world.ask(['SET', 'key', 'value']).join()).toContain('OK');
});

test('a single machine gains a third process and then loses two, and keeps its keys and its total memory', () => {
  const leaving = new Set<string>();
  const world = start('aa', 3, leaving);
  expect(init(world, 1)).toBe('');
  const keys = Array.from({ length: 40 }, (_, i) => `key-${i}`);
  world.ask(...keys.map((key) => ['SET', key, key]));
  // An eighth of the limit is reserved for overhead. A share may be off by 10% before it is updated.
  const expectWholeMemoryShared = (): void => {
    const shared = (world.checkers.truth.state?.shares ?? []).reduce(
      (sum, { bytesMax }) => sum + bytesMax,
      0,
    );
    expect(shared).toBeLessThanOrEqual((MEMORY_BYTES * 7) / 8);
    expect(shared).toBeGreaterThan((MEMORY_BYTES * 6) / 8);
  };

  world.cluster.add();
  const [first, ...others] = world.cluster.machines as [Machine, ...Machine[]];
  for (const node of world.cluster.machines) restart(world, node, 'a', 3);
  world.run(8000);
  expectWholeMemoryShared();
  until(
    world,
    'rebalanced',
    ({ nodes }) => nodes.length === 3 && nodes.every(({ replicas }) => replicas >= 2),
  );

  for (const { settings } of others) leaving.add(settings.grpc);
  world.cluster.wasRemoved = () => true;
  for (const node of world.cluster.machines) restart(world, node, 'a', 1);
  for (const node of others) node.isLeftOut = true; // once it has exited
  until(world, 'removed', ({ nodes }) => nodes.map(({ state }) => state).join() === 'up,removed,removed');
  world.until('ended', 10_000, () => (others.every(({ life }) => life === null) ? null : 'they run'));
  expect(world.cluster.status(first)?.replicas).toHaveLength(SHARDS + 1);
  expect(
    world.ask(...keys.map((key) => ['GET', key])).every((reply, i) => reply.includes(`"key-${i}"`)),
  ).toBe(true);
  expectWholeMemoryShared();
});
