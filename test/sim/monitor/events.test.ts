/** Cluster events in a simulated cluster: what is recorded, that it is recorded only once, and what recording costs. */
import { afterEach, expect, test, vi } from 'vitest';
import { META_GROUP } from '../../../src/foundation/base/index.js';
import type { ClusterEvent, EventsResponse } from '../../../src/foundation/ports/index.js';
import type { Machine } from '../world/cluster.js';
import { DoctorWorld } from '../worlds/doctor-world.js';

afterEach(() => void vi.unstubAllEnvs());

function firstUp(world: DoctorWorld): Machine {
  return world.cluster.machines.find(({ life }) => life !== null) as Machine;
}

async function eventsAt(world: DoctorWorld, machine = firstUp(world)): Promise<EventsResponse> {
  const { out } = await world.type(`quorate events --limit 2000 --json --endpoint ${machine.settings.grpc}`);
  const { stale, ...reply } = JSON.parse(out) as EventsResponse & { stale: boolean };
  return { ...reply, isStale: stale };
}

async function ofKind(world: DoctorWorld, ...kinds: string[]): Promise<ClusterEvent[]> {
  return (await eventsAt(world)).events.filter(({ kind }) => kinds.includes(kind));
}

async function textsOf(world: DoctorWorld, ...kinds: string[]): Promise<string[]> {
  return (await ofKind(world, ...kinds)).map(({ text }) => text);
}

function metaIndex(world: DoctorWorld): number {
  const replicas = world.cluster.status(world.leaderOf(META_GROUP))?.replicas ?? [];
  return replicas.find(({ group }) => group === META_GROUP)?.lastIndex ?? NaN;
}

test('node starts and exits, settings, moves, full disks and alerts are listed once', async () => {
  const world = await DoctorWorld.settled(2, 1);
  const type = (words: string): Promise<unknown> =>
    world.type(`quorate ${words} --yes --endpoint ${firstUp(world).settings.grpc}`);
  await type('config set eviction.policy lfu');
  expect(await textsOf(world, 'setting')).toEqual(['eviction.policy changed from not set to lfu']);

  for (const value of ['moving [writer 1]', 'moving [writer 2]', 'off']) world.set('readOnly', value);
  expect(await textsOf(world, 'read_only', 'writable')).toEqual([
    'the cluster is read-only: moving',
    'the cluster accepts writes again; the reason for read-only mode was: moving',
  ]);

  const leader = world.leaderOf(META_GROUP);
  world.cluster.stop(leader, () => undefined);
  world.run(15_000);
  world.cluster.start(leader);
  world.run(10_000);
  expect((await textsOf(world, 'node_stopping', 'node_down', 'node_started', 'node_up')).sort()).toEqual([
    `node ${leader.nodeId} is responding again`,
    `node ${leader.nodeId} is shutting down`,
    `node ${leader.nodeId} isn't responding`,
    `node ${leader.nodeId} restarted`,
  ]);

  const { disk, nodeId } = world.three[1];
  const { freeBytes } = disk;
  disk.freeBytes = 1;
  world.run(4_000);
  disk.freeBytes = freeBytes;
  world.run(4_000);
  expect(await ofKind(world, 'disk_full', 'disk_freed')).toMatchObject([
    { kind: 'disk_full', severity: 'error', node: nodeId },
    { kind: 'disk_freed', severity: 'info', node: nodeId },
  ]);

  let secondsLeft = 60;
  world.three[2].life?.metrics.gaugeValue('tls_certificate_seconds_left', '', () => secondsLeft);
  world.run(12_000);
  secondsLeft = 1e9;
  world.cluster.add();
  world.run(30_000);
  expect(await textsOf(world, 'alert', 'alert_resolved')).toEqual([
    'QuorateCertificateExpiring on node 3: a certificate expires within two weeks',
    'QuorateCertificateExpiring on node 3 is resolved',
  ]);
  expect((await textsOf(world, 'node_joined', 'plan_started', 'move', 'plan_state')).join('\n')).toMatch(
    /^node 4 joined.*plan \d \(rebalance\) started.*shard \d moved from node \d to node 4.*\(rebalance\) is done/s,
  );
  // The new node has no replica of the meta group.
  const { events } = await eventsAt(world, world.machineOf(4));
  expect(events.map(({ id }) => id)).toEqual(events.map((_, at) => at + 1));
  expect(events[0]?.kind).toBe('cluster_created');
});

test('events survive a power loss, and can be read while the meta group has no majority', async () => {
  const world = await DoctorWorld.settled(2, 2);
  await world.type(`quorate shard checkpoint meta --endpoint ${firstUp(world).settings.grpc}`);
  world.run(3_000);
  const before = await eventsAt(world);
  for (const machine of world.three) world.cluster.crash(machine, 'power');
  for (const machine of world.three) world.cluster.start(machine);
  world.run(10_000);
  for (const machine of world.three.slice(1)) world.cluster.crash(machine, 'kill');
  world.run(10_000);
  const after = await eventsAt(world);
  expect([before.isStale, after.isStale]).toEqual([false, true]);
  expect(after.events.slice(0, before.events.length)).toEqual(before.events);
  expect(after.events.filter(({ kind }) => kind === 'node_started')).toHaveLength(3);
});

test('many elections produce few entries, and an idle cluster produces none', async () => {
  const world = await DoctorWorld.settled(96, 3);
  const [index, { lastId }] = [metaIndex(world), await eventsAt(world)];
  world.cluster.crash(world.three[2], 'kill');
  world.run(15_000);
  const elections = (await ofKind(world, 'election')).filter(({ id }) => id > lastId);
  expect(elections.length).toBeGreaterThan(0);
  expect(elections.length).toBeLessThan(8);
  expect(metaIndex(world) - index).toBeLessThan(12);

  world.cluster.start(world.three[2]);
  world.run(60_000);
  const idleIndex = metaIndex(world);
  world.run(30_000);
  await eventsAt(world);
  expect(metaIndex(world)).toBe(idleIndex);
  const replicas = world.three.flatMap((machine) => world.cluster.status(machine)?.replicas ?? []);
  expect(replicas.filter(({ quiesced }) => !quiesced)).toEqual([]);
});

test('a storm of rejected logins is aggregated, and no password is recorded', async () => {
  const world = await DoctorWorld.settled(1, 4);
  world.ask(['ACL', 'SETUSER', 'ann', 'on', '>right']);
  const index = metaIndex(world);
  let rejected = 0;
  for (let second = 0; second < 40; second++) {
    const replies = world.ask(['AUTH', second % 2 === 0 ? 'ann' : 'hunter2', 'hunter2']);
    rejected += replies.filter((reply) => !reply.includes('OK')).length;
    world.run(1_000);
  }
  world.run(90_000);
  const events = await ofKind(world, 'login_rejected');
  expect(rejected).toBe(40);
  expect(events.reduce((sum, { count }) => sum + count, 0)).toBe(rejected);
  expect(metaIndex(world) - index).toBeLessThan(10);
  expect(events[0]?.text).toMatch(/^a login by user ann from \S+ \(resp\) was rejected$/);
  expect(JSON.stringify(events)).not.toContain('hunter2');
});
