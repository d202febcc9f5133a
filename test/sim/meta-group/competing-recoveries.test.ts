/**
 * The meta group is recovered on two nodes that can't reach each other (docs/design/cluster.md#lost-majorities). One
 * of the two histories is discarded, and every node adopts the other.
 */
import { expect, test } from 'vitest';
import type { ClusterResponse } from '../../../src/foundation/ports/index.js';
import { recoverMetaOf } from '../worlds/offline-edits.js';
import { PlainWorld } from '../worlds/plain-world.js';
import type { Machine } from '../world/cluster.js';

/** The meta group's leader, as reported by each running machine. */
function coordinators(world: PlainWorld): Set<number> {
  const reported = new Set<number>();
  for (const machine of world.cluster.machines) {
    if (machine.life === null) continue;
    let reply: ClusterResponse | null = null;
    world.cluster.call(
      machine,
      'cluster',
      { forwarded: false, noWait: true },
      (_, response) => (reply = response),
    );
    world.run(50);
    reported.add((reply as ClusterResponse | null)?.coordinator ?? 0);
  }
  return reported;
}

function startAlone(world: PlainWorld, machine: Machine, value: string): void {
  world.cluster.start(machine);
  world.until('coordinated', 20_000, () => (world.look() === null ? 'by nobody' : null));
  world.set('repair.afterMs', value);
}

test('one of two independent recoveries steps down and reports what is lost', () => {
  for (const seed of [71, 72]) {
    const world = new PlainWorld(2, seed);
    const [one, two, three] = world.cluster.machines as [Machine, Machine, Machine];
    for (const machine of [one, two, three]) world.cluster.crash(machine, 'power');
    expect(recoverMetaOf(world, one)).toMatchObject({ isAlone: false });
    expect(recoverMetaOf(world, two)).toMatchObject({ isAlone: false });
    startAlone(world, one, '700s');
    world.cluster.crash(one, 'power');
    startAlone(world, two, '800s');
    world.cluster.start(one);
    world.cluster.start(three);
    world.until('one coordinator', 30_000, () => {
      const reported = coordinators(world);
      return reported.size === 1 && !reported.has(0) ? null : [...reported].join();
    });
    const lost = (): string[] =>
      [one, two]
        .map(({ log }) => log.tail().join('\n'))
        .filter((lines) => lines.includes('this node is discarding its copy of the cluster state'));
    world.until('told', 20_000, () => (lost().length > 0 ? null : 'nobody gave way'));
    expect(lost()).toHaveLength(1);
    expect(lost()[0]).toMatch(/repair.afterMs was [78]00000 and is now [78]00000/);
    // The three nodes form a single meta group again.
    world.settle(({ shards }) => shards.find(({ id }) => id === 0)?.replicas.length === 3);
    expect(world.cluster.failure).toBeNull();
  }
});

test('a second recovery from any node is rejected while the first one is reachable', () => {
  const world = new PlainWorld(1, 73);
  const [one, two, three] = world.cluster.machines as [Machine, Machine, Machine];
  for (const machine of [one, two, three]) world.cluster.crash(machine, 'power');
  expect(recoverMetaOf(world, one)).toMatchObject({ isAlone: false });
  startAlone(world, one, '700s');
  expect(recoverMetaOf(world, two)).toMatch(/the meta group will have a majority.*replica \d+ on node/);
});

test('a meta group that is recovered repeatedly keeps working with versions above 2^32', () => {
  const world = new PlainWorld(1, 74);
  const { machines } = world.cluster;
  const [one, two, three] = machines as [Machine, Machine, Machine];
  world.ask(['SET', 'kept', 'before']);
  for (let version = 0; version <= 2 ** 32;) {
    for (const machine of machines) world.cluster.crash(machine, 'power');
    expect(recoverMetaOf(world, one)).toMatchObject({ isAlone: false });
    startAlone(world, one, '700s');
    world.cluster.start(two);
    world.cluster.start(three);
    world.settle(({ shards }) => shards.find(({ id }) => id === 0)?.replicas.length === 3);
    version = world.shard(0).configurationVersion;
  }
  expect(world.cluster.failure).toBeNull();
  expect(world.ask(['GET', 'kept'])[0]).toContain('before');
});

test('a shard can be recovered after repeated recoveries of the meta group', () => {
  const world = new PlainWorld(1, 74);
  const { machines } = world.cluster;
  const [one, ...others] = machines as [Machine, Machine, Machine];
  world.ask(['SET', 'kept', 'before']);
  // By the last round, the id and the version of the shard's successor are both beyond the limits for jumps.
  for (let seed = 1, isLast = false; !isLast; seed++) {
    isLast = world.shard(0).configurationVersion > 3 * 2 ** 32;
    for (const machine of machines) world.cluster.crash(machine, 'power');
    expect(recoverMetaOf(world, one, false, seed)).toMatchObject({ isAlone: false });
    startAlone(world, one, '700s');
    if (isLast) {
      const replica = world.shard(1).replicas.find(({ node }) => node === one.nodeId)?.replica ?? 0;
      world.manage({ action: 'recover', group: 1, replica });
      world.until('recovered', 20_000, () => {
        const { replicas } = world.shard(1);
        return replicas.length === 1 ? null : JSON.stringify(world.look()?.plans.at(-1));
      });
    }
    for (const machine of others) world.cluster.start(machine);
    world.settle(({ shards }) => shards.every(({ replicas }) => replicas.length === 3));
  }
  expect(world.cluster.failure).toBeNull();
  expect(world.shard(1).replicas.every(({ replica }) => replica > 2 ** 20)).toBe(true);
  expect(world.ask(['GET', 'kept'])[0]).toContain('before');
});
