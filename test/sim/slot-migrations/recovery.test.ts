/** Lost majorities and stopped nodes around a slot migration (docs/design/moving-keys.md#slot-migrations). */
import { expect, test } from 'vitest';

import { recoverMetaOf } from '../worlds/offline-edits.js';
import { ReshardingWorld } from '../worlds/resharding-world.js';
import { splitting } from './requests.js';

/** Recovers each shard that has lost its majority from its replica on a node that is up. */
function recoverShards(world: ReshardingWorld): void {
  for (const { id: group, replicas } of world.look()?.shards.slice(1) ?? []) {
    const up = replicas.filter(({ node }) => world.machineOf(node).life !== null);
    if (up.length === 1) world.manage({ action: 'recover', group, replica: up[0]?.replica ?? 0 });
  }
}

function untilDone(world: ReshardingWorld, id: number): void {
  world.until('done', 60_000, () => {
    const plan = world.look()?.plans.find((each) => each.id === id);
    return plan?.state === 'done' ? null : `${JSON.stringify(plan)}`;
  });
}

test.each(['copying', 'prepared', 'committed'] as const)(
  'a split resumes after all majorities were lost at step %s',
  (step) => {
    const world = new ReshardingWorld(1, 1);
    const keys = world.fill('key:', 300);
    const before = world.contents(keys);
    const id = world.beginSlotMigration(splitting(1));
    world.stepTo(step);
    const left = world.leaderOf(0);
    for (const machine of world.three) world.cluster.crash(machine, 'kill');
    expect(recoverMetaOf(world, left)).toMatchObject({ isAlone: false });
    world.cluster.start(left);
    world.until('coordinated', 20_000, () => (world.look() === null ? 'by nobody' : null));
    expect(world.manage({ action: 'abort', plan: id })).toMatch(/REJECTED/);
    recoverShards(world);
    untilDone(world, id);
    expect(world.contents(keys)).toBe(before);
  },
);

test.each([
  ['source', 'sealed'],
  ['target', 'copying'],
  ['source', 'committed'],
  ['target', 'committed'],
] as const)('a split resumes after its %s was recovered at step %s', (role, step) => {
  const world = new ReshardingWorld(1, 2, undefined, { nodes: 7 });
  const keys = world.fill('key:', 300);
  const before = world.contents(keys);
  const [metaNodes, others] = world.metaAndOtherNodes();
  world.moveShard(1, metaNodes.slice(0, 3));
  const id = world.beginSplitTo([...others, metaNodes[4] ?? 0]);
  world.stepTo(step);
  const group = role === 'source' ? 1 : 2;
  const left = world.leaderOf(group).nodeId;
  for (const { node } of world.state.shards[group - 1]?.replicas ?? [])
    if (node !== left) world.cluster.crash(world.machineOf(node), 'kill');
  world.run(3000);
  recoverShards(world);
  untilDone(world, id);
  expect(world.contents(keys)).toBe(before);
});

test('a shard with no slots and no majority does not block node readiness or shutdown', async () => {
  const world = new ReshardingWorld(1, 3, undefined, { nodes: 7 });
  const [metaNodes, others] = world.metaAndOtherNodes();
  world.moveShard(1, metaNodes.slice(0, 3));
  const nodes = [...others, metaNodes[4] ?? 0];
  world.finish(world.beginSplitTo(nodes));
  world.merge(1, 2);
  for (const node of nodes.slice(0, 2)) world.cluster.crash(world.machineOf(node), 'kill');
  world.run(5000);
  const last = world.machineOf(nodes[2] ?? 0);
  world.restart(last);
  expect(world.cluster.status(last)).toMatchObject({ ready: true, unserved: [] });
  expect((await world.quorate(`node can-stop ${last.nodeId}`)).code).toBe(0);
  expect((await world.quorate('status')).out).not.toMatch(/unavailable/i);
});
