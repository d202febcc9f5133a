/** A shard moves while a node that has no part in it is dead for good: its machine refuses connections, again and again. */
import { expect, test } from 'vitest';
import type { ClusterResponse } from '../../../src/ports/index.js';
import { PlainWorld } from '../worlds/plain-world.js';
import { fill, GROUP, holdersOf, SHARDS } from '../worlds/witnessed-moves.js';

/** A node that ended is waited for, since it may only be restarting: for 10 s at most. */
const WAITED_MS = 11_000;

/** How long the move takes, in simulated time. */
function move(isBystanderDead: boolean): number {
  const world = new PlainWorld(SHARDS, 71, { nodes: 5 });
  const { cluster } = world;
  fill(world);
  const holders = holdersOf(world.look() as ClusterResponse);
  const [target, bystander] = cluster.machines.filter(({ nodeId }) => !holders.includes(nodeId));
  if (target === undefined || bystander === undefined) throw new Error('no such nodes');
  const leader = world.leaderOf(GROUP);
  const from = holders.find((node) => node !== leader.nodeId) ?? 0;
  if (isBystanderDead) cluster.crash(bystander, 'kill');
  world.run(WAITED_MS);
  const wish = { action: 'migrate', group: GROUP, from, to: target.nodeId } as const;
  expect(world.manage(wish)).toMatchObject({ plan: { state: 'running' } });
  return world.until('moved', 100_000, () => {
    const plan = world.look()?.plans.find(({ kind }) => kind === 'migrate');
    return plan?.state === 'done' ? null : JSON.stringify(plan?.moves);
  });
}

test('E141 a node that is dead for good is waited for once, and holds up no move after that', () => {
  expect(move(true)).toBeLessThan(move(false) + 2_000);
});
