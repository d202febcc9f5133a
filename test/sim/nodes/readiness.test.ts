/**
 * A node's readiness matches what its clients experience (docs/design/cluster.md#readiness) through lost
 * majorities, elections, restarts, moves and broken connections.
 */
import { expect, test } from 'vitest';
import type { NodeStatus } from '../../../src/cluster/membership/node-status.js';
import { PlainWorld } from '../worlds/plain-world.js';
import type { Machine } from '../world/cluster.js';

/** Time for idle groups to quiesce. */
const REST_MS = 20_000;
/** Ten election timeouts, plus the time to declare a node dead. */
const NOTICED_MS_MAX = 8_000;
const CHECK_INTERVAL_MS = 50;

class WatchedWorld extends PlainWorld {
  status(machine: Machine): NodeStatus {
    const status = this.cluster.status(machine);
    if (status === null) throw new Error(`${machine.name} is down`);
    return status;
  }

  untilReady(isReady: boolean, ...machines: readonly Machine[]): void {
    this.until(`ready: ${isReady}`, NOTICED_MS_MAX, () => {
      const wrong = machines.find((machine) => this.status(machine).ready !== isReady);
      return wrong === undefined ? null : `${wrong.name}: ${JSON.stringify(this.status(wrong).missing)}`;
    });
  }

  /** Checks that all running nodes stay ready and report no unavailable shard for `ms`. */
  stayReady(ms: number, except: Machine | null = null): void {
    const endMs = this.loop.now() + ms;
    while (this.loop.now() < endMs) {
      this.run(CHECK_INTERVAL_MS);
      for (const machine of this.cluster.machines) {
        if (machine.life === null || machine === except) continue;
        const { missing, unserved } = this.status(machine);
        expect([machine.name, this.loop.now(), missing, unserved]).toEqual([
          machine.name,
          this.loop.now(),
          [],
          [],
        ]);
      }
    }
  }

  /** Nodes with a voting replica of the shard. */
  homesOf(shard: number): Machine[] {
    const replicas = this.look()?.shards.find(({ id }) => id === shard)?.replicas ?? [];
    return replicas.map(({ node }) => this.cluster.ofNode(node) as Machine);
  }
}

test('a node that loses most of its peers is unready within seconds, even with quiesced shards, and is ready when they return', () => {
  for (const [seed, kind] of [
    [1, 'kill'],
    [2, 'power'],
  ] as const) {
    const world = new WatchedWorld(4, seed);
    const { cluster } = world;
    world.run(REST_MS);
    const last = world.leaderOf(1);
    const others = cluster.machines.filter((machine) => machine !== last);
    for (const machine of others) cluster.crash(machine, kind);
    world.untilReady(false, last);
    expect(world.status(last).unserved).toEqual([0, 1, 2, 3, 4]);
    expect(cluster.leaders(1)).toEqual([]);
    world.run(60_000);
    // Restarting doesn't make it ready either.
    cluster.crash(last, kind);
    cluster.start(last);
    for (let i = 0; i < 300; i++) {
      world.run(100);
      expect(world.status(last).ready).toBe(false);
    }
    cluster.start(others[0] as Machine);
    world.untilReady(true, last, others[0] as Machine);
  }
});

test('a node that is cut off from the others is not ready within seconds, and the others stay ready', () => {
  const world = new WatchedWorld(4, 3);
  world.run(REST_MS);
  const alone = world.leaderOf(1);
  world.network.isolate(alone.nodeId);
  world.stayReady(NOTICED_MS_MAX, alone);
  world.untilReady(false, alone);
  world.stayReady(20_000, alone);
  world.network.heal();
  world.untilReady(true, alone);
});

test('losing one of many shards takes no node out of service, and all nodes report it, even those without a replica', () => {
  const world = new WatchedWorld(8, 4, { nodes: 7 });
  const { cluster } = world;
  world.run(REST_MS);
  const lost = world.homesOf(3).slice(0, 2);
  const isLost = (shard: number): boolean =>
    world.homesOf(shard).filter((home) => lost.includes(home)).length >= 2;
  const shards = [1, 2, 3, 4, 5, 6, 7, 8].filter(isLost);
  expect(shards.length).toBeLessThan(4);
  for (const machine of lost) cluster.crash(machine, 'power');
  const up = cluster.machines.filter(({ life }) => life !== null);
  const namesThem = (machine: Machine): boolean =>
    world
      .status(machine)
      .unserved.filter((group) => group !== 0)
      .join() === shards.join();
  world.until(
    'all name it',
    2 * NOTICED_MS_MAX,
    () => up.find((machine) => !namesThem(machine))?.name ?? null,
  );
  for (const machine of up) expect([machine.name, world.status(machine).missing]).toEqual([machine.name, []]);
  // A restart of another node need not wait for a shard that nobody can serve.
  const other = up.find((machine) => !world.homesOf(3).includes(machine)) as Machine;
  cluster.crash(other, 'kill');
  cluster.start(other);
  world.until('ready again', 20_000, () => world.status(other).missing.join() || null);
  for (const machine of lost) cluster.start(machine);
  world.until('all is served', 2 * NOTICED_MS_MAX, () =>
    cluster.machines.every((machine) => world.status(machine).unserved.length === 0) ? null : 'not yet',
  );
});

test('nodes stay ready through elections, restarts, moves and a broken connection', () => {
  const world = new WatchedWorld(6, 5, { nodes: 4 });
  const { cluster } = world;
  world.run(REST_MS);
  for (const machine of cluster.machines.slice(0, 2)) {
    cluster.crash(machine, machine.index === 0 ? 'kill' : 'power');
    world.stayReady(5_000);
    cluster.start(machine);
    world.stayReady(5_000, machine);
    world.untilReady(true, machine);
  }
  const third = cluster.machines[2] as Machine;
  cluster.stop(third, () => undefined);
  world.stayReady(5_000, third);
  cluster.start(third);
  world.stayReady(5_000, third);
  world.untilReady(true, third);
  expect(world.manage({ action: 'drain', node: 4 })).toMatchObject({ plan: { kind: 'drain' } });
  world.stayReady(20_000);
  world.settle(() => true);
  world.network.cut(1, 2);
  world.stayReady(20_000);
});

test('a node with a stalled disk counts as dead after two minutes', () => {
  const world = new WatchedWorld(1, 9);
  world.run(REST_MS);
  const stalled = world.cluster.machines.find((machine) => machine !== world.leaderOf(0)) as Machine;
  const others = world.cluster.machines.filter((machine) => machine !== stalled);
  stalled.disk.slowSyncFactor = 1e9;
  world.set('rebalance', 'manual');
  world.run(100_000);
  expect(world.status(stalled).whyDead).toBe('');
  world.run(30_000);
  expect(world.status(stalled)).toMatchObject({
    ready: false,
    whyDead: expect.stringContaining('log') as string,
  });
  expect(others.map((machine) => world.status(machine).whyDead)).toEqual(['', '']);
});
