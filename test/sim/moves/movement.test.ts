/**
 * The real coordinator moves replicas between real nodes in simulated time. Nodes join, drain and leave while clients
 * write, and the coordinator may fail in any phase.
 */
import { expect, test } from 'vitest';
import type { ClusterResponse, ManageResponse } from '../../../src/foundation/ports/index.js';
import { PlainWorld } from '../worlds/plain-world.js';

const SHARDS = 4;

function replicasOf(cluster: ClusterResponse): number[] {
  return cluster.nodes.map(({ replicas }) => replicas);
}

test('a node that joins gets its share of replicas automatically, and writers are unaffected', () => {
  const world = new PlainWorld(SHARDS, 7);
  world.write(world.restBetweenPlans);
  world.cluster.add();
  const cluster = world.settle(
    ({ nodes }) => nodes.length === 4 && nodes.every(({ replicas }) => replicas >= 3),
  );
  expect(cluster.plans.map(({ kind, state }) => [kind, state])).toEqual([['rebalance', 'done']]);
  // The new node gets its share of leaderships once it has run for a while.
  world.until('leaderships are even', 15_000, () => {
    const leaders = world.look()?.nodes.map((node) => node.leaders) ?? [0, Infinity];
    return Math.max(...leaders) - Math.min(...leaders) <= 1 ? null : leaders.join();
  });
  world.checkWriters();
});

test('a node is drained and removed under load, but the last nodes that are needed cannot be removed', () => {
  const world = new PlainWorld(SHARDS, 8, { nodes: 4 });
  world.write(world.restBetweenPlans);
  const looked = world.manage({ action: 'drain', node: 2 }, true) as ManageResponse;
  expect(looked.plan).toMatchObject({ id: 0, kind: 'drain', node: 2 });
  expect(looked.plan?.moves.length).toBeGreaterThanOrEqual(3);
  expect(world.manage({ action: 'drain', node: 2 })).toMatchObject({ plan: { id: 1, state: 'running' } });
  const drained = world.settle(({ nodes }) => nodes[1]?.state === 'drained');
  expect(replicasOf(drained)[1]).toBe(0);
  expect(world.manage({ action: 'remove', node: 3 })).toMatch(
    /without node 3, there would be 2 nodes for 3 replicas/,
  );
  expect(world.manage({ action: 'drain', node: 3 })).toMatch(/start another node first/);
  expect(world.manage({ action: 'undrain', node: 2 })).toMatchObject({ problems: [] });
  expect(world.look()?.nodes[1]?.state).toBe('up');
  world.checkWriters();
});

test('a draining node first transfers leadership of all groups, including the meta group, and only then its replicas move', () => {
  const world = new PlainWorld(12, 13, { nodes: 4 });
  // No writer may be resting when the first leaderships move.
  let isTransferring = true;
  world.write(() => (isTransferring ? 0 : world.restBetweenPlans()));
  const groups = Array.from({ length: 13 }, (_, group) => group);
  const node = world.leaderOf(0).nodeId;
  const led = (): number =>
    groups.filter((group) => world.cluster.leaders(group).some(({ nodeId }) => nodeId === node)).length;
  expect(led()).toBeGreaterThan(2);
  expect(world.manage({ action: 'drain', node })).toMatchObject({ plan: { kind: 'drain' } });
  const hasBegun = (): boolean =>
    world.look()?.plans[0]?.moves.some(({ phase }) => phase !== 'planned') === true;
  const tookMs = world.until('a move has begun', 10_000, () => (hasBegun() ? null : `it leads ${led()}`));
  isTransferring = false;
  expect(led()).toBe(0);
  expect(tookMs).toBeLessThan(3_000);
  world.settle(({ nodes }) => nodes.find(({ id }) => id === node)?.state === 'drained');
  world.checkWriters();
});

test('removing a draining node aborts the moves in progress, and the removal finishes', () => {
  const world = new PlainWorld(SHARDS, 12, { nodes: 4 });
  world.write(world.restBetweenPlans);
  world.manage({ action: 'drain', node: 2 });
  world.run(300);
  expect(world.manage({ action: 'remove', node: 2 })).toMatchObject({ plan: { id: 2, kind: 'remove' } });
  expect(world.manage({ action: 'drain', node: 2 })).toMatch(/node 2 is being removed by plan 2/);
  const { plans, nodes } = world.settle((cluster) => cluster.nodes[1]?.state === 'removed');
  expect(plans.slice(0, 2).map(({ kind, state }) => [kind, state])).toEqual([
    ['drain', 'aborted'],
    ['remove', 'done'],
  ]);
  expect(nodes[1]?.replicas).toBe(0);
  world.checkWriters();
});

test('a shard is moved manually, and impossible moves are rejected with specific errors', () => {
  const world = new PlainWorld(SHARDS, 9, { nodes: 4 });
  world.write(world.restBetweenPlans);
  const shard = world.look()?.shards.find(({ id }) => id === 1);
  const [from] = shard?.replicas ?? [];
  const to = [1, 2, 3, 4].find((node) => shard?.replicas.every((replica) => replica.node !== node)) ?? 0;
  const move = { action: 'migrate', group: 1, from: from?.node ?? 0, to } as const;
  expect(world.manage({ ...move, to: move.from })).toMatch(/already has a replica of shard 1/);
  expect(world.manage({ ...move, group: 99 })).toMatch(
    /there is no shard 99; the cluster's shards are 1 to 4/,
  );
  expect(world.manage({ ...move, to: 77 })).toMatch(/there is no node 77/);
  expect(world.manage(move)).toMatchObject({ plan: { kind: 'migrate', state: 'running' } });
  const after = world.settle(() => true);
  const nodes = after.shards.find(({ id }) => id === 1)?.replicas.map(({ node }) => node);
  expect(nodes).toContain(to);
  expect(nodes).not.toContain(from?.node);
  world.checkWriters();
});

test('the coordinator is killed repeatedly, and each successor resumes all earlier plans until they finish', () => {
  const world = new PlainWorld(SHARDS, 10, { nodes: 5 });
  expect(world.manage({ action: 'remove', node: 5 })).toMatchObject({ plan: { state: 'running' } });
  for (let i = 0; i < 8; i++) {
    world.run(150 + 130 * i);
    const coordinator = world.cluster.leaders(0)[0];
    if (coordinator === undefined || coordinator.nodeId === 5) continue;
    world.cluster.crash(coordinator, 'kill');
    world.run(700);
    world.cluster.start(coordinator);
  }
  const cluster = world.settle(({ nodes }) => nodes[4]?.state === 'removed');
  expect(cluster.shards.flatMap(({ replicas }) => replicas).some(({ node }) => node === 5)).toBe(false);
});

test('replicas of a node that stays down are rebuilt elsewhere once the other nodes also detect the failure', () => {
  const world = new PlainWorld(SHARDS, 11, { nodes: 4 });
  let isFailingOver = true;
  world.write(() => (isFailingOver ? 0 : world.restBetweenPlans()));
  const [lost] = world.cluster.machines.filter(({ nodeId }) => nodeId === 4);
  if (lost === undefined) throw new Error('no machine 4');
  world.set('repair.afterMs', '5000');
  world.writers.pop();
  world.cluster.leaveOut(lost);
  world.run(1000);
  isFailingOver = false;
  world.run(3000);
  expect(world.look()?.plans).toEqual([]);
  const cluster = world.settle(({ nodes }) => nodes[3]?.replicas === 0);
  expect(cluster.plans.map(({ kind, node, state }) => [kind, node, state])).toContainEqual([
    'repair',
    4,
    'done',
  ]);
  for (const { errors } of world.writers)
    expect(errors.filter((error) => !/OUTCOMEUNKNOWN/.test(error))).toEqual([]);
});

test('a running node is declared down when most nodes cannot reach it, but not when only the coordinator cannot', () => {
  const world = new PlainWorld(SHARDS, 12, { nodes: 5 });
  world.set('repair.afterMs', '5000');
  world.run(15_000);
  const coordinator = world.leaderOf(0).nodeId;
  const [missed = 0, , ...others] = [1, 2, 3, 4, 5].filter((node) => node !== coordinator);
  const unreachableFrom = (): readonly number[] | undefined =>
    world.look()?.nodes.find(({ id }) => id === missed)?.unreachableFrom;

  const repaired = (): number[] =>
    (world.look()?.plans ?? []).filter(({ kind }) => kind === 'repair').map(({ node }) => node);

  world.network.cut(coordinator, missed);
  world.run(30_000);
  expect(world.leaderOf(0).nodeId).toBe(coordinator);
  expect(unreachableFrom()).toEqual([coordinator]);
  expect(repaired()).toEqual([]);

  // The other nodes' reports reach the coordinator by gossip, and one node can still reach the partitioned node.
  for (const node of others) world.network.cut(node, missed);
  world.settle(({ nodes }) => nodes.find(({ id }) => id === missed)?.replicas === 0);
  expect(repaired()).toContain(missed);
  expect(unreachableFrom()).toEqual([coordinator, ...others].sort());

  world.network.heal();
  world.run(15_000);
  expect(unreachableFrom()).toEqual([]);
});

test('a leader that only one other node can reach steps down, and the rest of the cluster accepts writes again', () => {
  const world = new PlainWorld(SHARDS, 13, { nodes: 5 });
  world.run(15_000);
  const shard = world.look()?.shards.find(({ id, leader }) => id > 0 && leader !== world.leaderOf(0).nodeId);
  const [lonely = 0, friend = 0] = [
    shard?.leader,
    shard?.replicas.map(({ node }) => node).find((node) => node !== shard.leader),
  ];
  for (const { nodeId } of world.cluster.machines)
    if (nodeId !== lonely && nodeId !== friend) world.network.cut(lonely, nodeId);
  world.run(15_000);
  const leaders = world.look()?.shards.map(({ leader }) => leader) ?? [];
  expect(leaders.length).toBe(SHARDS + 1);
  expect(leaders).not.toContain(lonely);
  expect(leaders).not.toContain(0);
  world.write(world.restBetweenPlans);
  world.run(3_000);
  const stuck = world.writers.filter(({ replies }) => replies.length === 0);
  // A writer on the isolated node can reach only that node's one remaining peer.
  expect(stuck.length).toBeLessThanOrEqual(1);
});
