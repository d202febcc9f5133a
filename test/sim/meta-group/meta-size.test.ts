/**
 * The meta group grows and shrinks with the cluster. It has 1, 3 or 5 voters, never 2 or 4, and a majority of them is
 * always up.
 */
import { expect, test } from 'vitest';
import type { Configuration } from '../../../src/replication/raft/index.js';
import { PlainWorld } from '../worlds/plain-world.js';
import { WORLD } from '../world/loop.js';

const STEP_MS_MAX = 120_000;
const CHECK_INTERVAL_MS = 5;
/** Voter counts by cluster size, starting at one node. */
const VOTERS = [1, 1, 3, 3, 5, 5];

class GrowingWorld extends PlainWorld {
  /** The voter counts observed so far, in order. */
  readonly sizes: number[] = [];

  /** Checks the configuration continuously from now on. */
  watch(): void {
    const configuration = this.configuration();
    if (configuration !== null) this.check(configuration);
    this.loop.schedule(WORLD, CHECK_INTERVAL_MS, () => this.watch());
  }

  private configuration(): Configuration | null {
    const [leader] = this.cluster.leaders(0);
    const replicas = leader === undefined ? [] : (this.cluster.status(leader)?.replicas ?? []);
    return replicas.find(({ group }) => group === 0)?.configuration ?? null;
  }

  /**
   * Runs until `nodes` nodes are up, no plan is open, and the meta group has its voters and no other replica (except
   * the one that a two-node cluster needs).
   */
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

  /** Checks that a majority is up (in both halves of a joint configuration), then records the size. */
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

test('the meta group has 1, 3 and 5 voters as nodes join, and 5, 3 and 1 as they leave', () => {
  const world = new GrowingWorld(2, 32, { nodes: 1 });
  world.watch();
  world.rest(1);
  for (let nodes = 2; nodes <= VOTERS.length; nodes++) {
    world.cluster.add();
    world.rest(nodes);
  }
  expect(world.sizes).toEqual([1, 3, 5]);
  for (let nodes = VOTERS.length - 1; nodes >= 1; nodes--) {
    // Remove the oldest nodes, because they are voters and one of them is the leader.
    const leaver = VOTERS.length - nodes;
    expect(world.manage({ action: 'remove', node: leaver })).toMatchObject({ plan: { kind: 'remove' } });
    world.until('it ends', STEP_MS_MAX, () =>
      world.cluster.ofNode(leaver)?.life === null ? null : 'it runs',
    );
    world.rest(nodes);
  }
  expect(world.sizes).toEqual([1, 3, 5, 3, 1]);
});
