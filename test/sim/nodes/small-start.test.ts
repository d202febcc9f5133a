/** A cluster that begins on one or two machines, and grows (docs/design/cluster.md#creating-a-cluster). */
import { expect, test } from 'vitest';
import { KNOWN_VERSIONS, must } from '../../../src/foundation/base/index.js';
import { isStartingSmall } from '../../../src/cluster/meta/index.js';
import type { NodeSettings } from '../../../src/foundation/settings/index.js';
import { askRedis } from '../clients/resp-call.js';
import { DoctorWorld } from '../worlds/doctor-world.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';

/** Long enough for any plan that the coordinator wants to have finished. */
const REST_MS = 20_000;

function startSingle(changes: Partial<NodeSettings> = {}): DoctorWorld {
  const create = nodeUnderTest(null);
  const world = new DoctorWorld(2, 3, {
    nodes: 1,
    skipsBootstrap: true,
    createNode: (ports, settings, ...rest) => {
      const own = settings.join.length === 0 ? { single: true, shards: 2, ...changes } : {};
      return create(ports, { ...settings, ...own }, ...rest);
    },
  });
  untilReady(world);
  return world;
}

/** A cluster with one replica at the version of release 0.1.0, and a function that upgrades it. */
function startReleased(nodes: number): [DoctorWorld, () => Promise<unknown>] {
  let create = nodeUnderTest(null, { versions: { ...KNOWN_VERSIONS, max: 7 } });
  const world = new DoctorWorld(2, 4, { nodes, replicas: 1, createNode: (...given) => create(...given) });
  const upgrade = (): Promise<unknown> => {
    create = nodeUnderTest(null);
    for (const machine of world.cluster.machines) world.restart(machine);
    world.run(REST_MS);
    return world.json('upgrade finish --yes');
  };
  return [world, upgrade];
}

function untilReady(world: DoctorWorld): void {
  world.until('ready', 60_000, () => (world.cluster.ready ? null : 'not ready'));
}

/** Adds nodes, and returns each shard's number of replicas once the cluster has settled. */
function grow(world: DoctorWorld, nodes: number): number[] {
  for (let i = 0; i < nodes; i++) world.cluster.add();
  untilReady(world);
  world.run(REST_MS);
  return [1, 2].map((shard) => world.shard(shard).replicas.length);
}

test('a single node gets three replicas with the third node, and then survives its own loss', async () => {
  const world = startSingle();
  const keys = world.fill('k', 20);
  const contents = world.contents(keys);
  expect(grow(world, 1)).toEqual([1, 1]);
  expect(await world.json('config get replicas')).toMatchObject({ value: '1', default: true });
  expect(await world.find('too_few_replicas')).toMatchObject({ severity: 'notice', commands: [] });

  expect(grow(world, 1)).toEqual([3, 3]);
  expect(await world.json('config get replicas')).toMatchObject({ value: '3', default: true });
  expect((await world.quorate('events')).out).toContain('replicas changed from 1 to 3');
  await world.untilGone();

  world.cluster.crash(world.three[0], 'power');
  world.run(REST_MS);
  expect(world.contents(keys)).toBe(contents);
  expect(askRedis(world, world.three[1], ['SET', 'after', 'v'])).toBe('OK');
  expect(world.look()?.replicas).toBe(3);
});

test('a coordinator that crashes just after it ended the small start still adds the replicas', () => {
  const world = startSingle();
  world.cluster.add();
  world.cluster.add();
  const isSmall = (): boolean => isStartingSmall(must(world.checkers.truth.state, 'state'));
  expect(isSmall()).toBe(true);
  world.stepUntil('grown', 60_000, () => !isSmall());
  world.restart(world.three[0]);
  expect(grow(world, 0)).toEqual([3, 3]);
});

test('a single node can be replaced by another without a change of settings', async () => {
  const world = startSingle();
  world.cluster.wasRemoved = () => true;
  grow(world, 1);
  expect((await world.quorate('node drain 1 --yes')).code).toBe(0);
  expect(world.shard(1).replicas.map(({ node }) => node)).toEqual([2]);
});

test.each([1, 2])('--single --replicas %i keeps that number', async (replicas) => {
  const world = startSingle({ replicas });
  expect(grow(world, 2)).toEqual([replicas, replicas]);
  expect((await world.find('too_few_replicas')).severity).toBe('notice');
});

test('a number that was set before the cluster grew is kept until it is reset', async () => {
  const world = startSingle();
  await world.json('config set replicas 1');
  expect(grow(world, 2)).toEqual([1, 1]);
  await world.json('config reset replicas --yes');
  expect(grow(world, 0)).toEqual([3, 3]);
});

test('two nodes that were allowed to be too few get the third replica', async () => {
  const world = new DoctorWorld(2, 5, { nodes: 2, skipsBootstrap: true });
  world.run(2000);
  await world.type(
    `quorate init --shards 2 --nodes 2 --allow-fewer --endpoint ${world.three[0].settings.grpc}`,
  );
  expect(grow(world, 0)).toEqual([2, 2]);
  expect(grow(world, 1)).toEqual([3, 3]);
});

test('a single node of release 0.1.0 gets three replicas if it grows after the upgrade', async () => {
  const [world, upgrade] = startReleased(1);
  await upgrade();
  expect(grow(world, 1)).toEqual([1, 1]);
  expect(grow(world, 1)).toEqual([3, 3]);
});

test('three nodes of release 0.1.0 keep their one replica, which is a problem until it is confirmed', async () => {
  const [world, upgrade] = startReleased(3);
  await upgrade();
  expect(grow(world, 0)).toEqual([1, 1]);
  expect((await world.find('too_few_replicas')).severity).toBe('problem');
  await world.json('config set replicas 1');
  expect((await world.find('too_few_replicas')).severity).toBe('notice');
});
