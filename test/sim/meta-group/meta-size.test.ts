/**
 * Group 0 grows and shrinks with the cluster: it has 1, 3 or 5 voters, never two or four, and at each moment a majority of
 * them lives.
 */
import { expect, test } from 'vitest';
import type { Configuration } from '../../../src/raft/index.js';
import { PlainWorld } from '../worlds/plain-world.js';
import { WORLD } from '../world/loop.js';

const STEP_MS_MAX = 120_000;
const LOOK_MS = 5;
/** Voters by the number of nodes, from one on. */
const VOTERS = [1, 1, 3, 3, 5, 5];

class GrowingWorld extends PlainWorld {
  /** Numbers of voters that were in force, one after the other. */
  readonly sizes: number[] = [];

  /** From now on, at every moment. */
  watch(): void {
    const configuration = this.configuration();
    if (configuration !== null) this.check(configuration);
    this.loop.schedule(WORLD, LOOK_MS, () => this.watch());
  }

  private configuration(): Configuration | null {
    const [leader] = this.cluster.leaders(0);
    const replicas = leader === undefined ? [] : (this.cluster.status(leader)?.replicas ?? []);
    return replicas.find(({ group }) => group === 0)?.configuration ?? null;
  }

  /** Until so many nodes are up, and group 0 has its voters, no copy but the one that two nodes need, and no plan is open. */
  rest(nodes: number): void {
    this.until(`${nodes} nodes are up`, STEP_MS_MAX, () => {
      const up = this.look()?.nodes.filter(({ state }) => state === 'up').length;
      return up === nodes ? null : `${up} are`;
    });
    const wanted = `${VOTERS[nodes - 1]} voters, ${nodes === 2 ? 1 : 0} copies, 0 plans`;
    this.until(wanted, STEP_MS_MAX, () => {
      const configuration = this.configuration();
      if (configuration === null) return 'no leader';
      const [leader] = this.cluster.leaders(0);
      const plans = leader === undefined ? null : this.cluster.status(leader)?.openPlans;
      const { voters, learners } = configuration;
      const found = `${voters.length} voters, ${learners.length} copies, ${plans} plans`;
      return found === wanted ? null : found;
    });
  }

  /** A majority lives, under a joint configuration of both halves; then the size is noted. */
  private check({ voters, outgoing, homes }: Configuration): void {
    for (const half of [voters, outgoing]) {
      const living = homes.filter(
        ({ replica, node }) => half.includes(replica) && (this.cluster.ofNode(node)?.life ?? null) !== null,
      );
      if (half.length > 0) expect(living.length).toBeGreaterThan(half.length / 2);
    }
    if (outgoing.length === 0 && this.sizes.at(-1) !== voters.length) this.sizes.push(voters.length);
  }
}

test('group 0 has 1, 3 and 5 voters as nodes come, and 5, 3 and 1 as they leave', () => {
  const world = new GrowingWorld(2, 32, { nodes: 1 });
  world.watch();
  world.rest(1);
  for (let nodes = 2; nodes <= VOTERS.length; nodes++) {
    world.cluster.add();
    world.rest(nodes);
  }
  expect(world.sizes).toEqual([1, 3, 5]);
  for (let nodes = VOTERS.length - 1; nodes >= 1; nodes--) {
    // The oldest go: they have a vote, and one of them leads.
    const leaver = VOTERS.length - nodes;
    expect(world.manage({ action: 'remove', node: leaver })).toMatchObject({ plan: { kind: 'remove' } });
    world.until('it ends', STEP_MS_MAX, () =>
      world.cluster.ofNode(leaver)?.life === null ? null : 'it runs',
    );
    world.rest(nodes);
  }
  expect(world.sizes).toEqual([1, 3, 5, 3, 1]);
});
