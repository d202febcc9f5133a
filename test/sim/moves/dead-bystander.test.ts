/** A shard moves while an uninvolved node is permanently down and its machine keeps refusing connections. */
import { expect, test } from 'vitest';
import type { ClusterResponse } from '../../../src/foundation/ports/index.js';
import { PlainWorld } from '../worlds/plain-world.js';
import { fill, GROUP, holdersOf, SHARDS } from '../worlds/witnessed-moves.js';

/** The cluster waits up to 10 s for a node that exited, because it may only be restarting. */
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
  const adminRequest = { action: 'migrate', group: GROUP, from, to: target.nodeId } as const;
  expect(world.manage(adminRequest)).toMatchObject({ plan: { state: 'running' } });
  return world.until('moved', 100_000, () => {
    const plan = world.look()?.plans.find(({ kind }) => kind === 'migrate');
    return plan?.state === 'done' ? null : JSON.stringify(plan?.moves);
  });
}

test('a permanently dead node delays one move, but no later ones', () => {
  expect(move(true)).toBeLessThan(move(false) + 2_000);
});
