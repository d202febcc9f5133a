/**
 * What an orchestrator may conclude from `/readyz`, `node can-stop`, a graceful shutdown and `status` (docs/design/cluster.md).
 */
import { expect, test } from 'vitest';
import { must } from '../../../src/foundation/base/index.js';
import { askRedis } from '../clients/resp-call.js';
import type { Machine } from '../world/cluster.js';
import { DoctorWorld } from '../worlds/doctor-world.js';
import { MemoryWorld } from '../worlds/memory-world.js';

const WAIT_MS = 60_000;

/** Returns right after the event that makes the node ready. */
function untilReady(world: DoctorWorld, machine: Machine): void {
  world.stepUntil('ready', WAIT_MS, () => world.cluster.status(machine)?.ready === true);
}

function stop(world: DoctorWorld, machine: Machine): void {
  world.cluster.stop(machine, () => undefined);
  world.stepUntil('stopped', WAIT_MS, () => machine.life === null);
}

function withOneDown(seed: number): DoctorWorld {
  const world = new DoctorWorld(2, seed);
  world.cluster.crash(world.three[2], 'kill');
  world.run(10_000);
  return world;
}

const typeAt = (world: DoctorWorld, at: Machine, command: string) =>
  world.type(`quorate ${command} --endpoint ${at.settings.grpc}`);

test.each([3, 5])('a rolling restart of %i nodes in memory, gated on readiness, loses no key', (nodes) => {
  const world = MemoryWorld.start(4, 1, nodes);
  const keys = Array.from({ length: 20 }, (_, i) => `key${i}`);
  for (const key of keys) askRedis(world, world.three[0], ['SET', key, 'kept']);
  for (const machine of world.cluster.machines) {
    world.renew(machine);
    untilReady(world, machine);
  }
  expect(askRedis(world, world.three[0], ['EXISTS', ...keys])).toBe('20');
  expect(world.losses).toBe(0);
});

test('a restarted node is not ready until it has the writes that it missed', () => {
  const world = withOneDown(2);
  const [first, , third] = world.three;
  for (let i = 0; i < 50; i++) askRedis(world, first, ['SET', `key${i}`, 'x'.repeat(1000)]);
  const commits = must(world.cluster.status(first), 'a status').replicas;
  third.disk.slowSyncFactor = 100;
  world.cluster.start(third);
  untilReady(world, third);
  const own = must(world.cluster.status(third), 'a status').replicas;
  for (const { group, commit } of commits)
    expect(own.find((replica) => replica.group === group)?.applied).toBeGreaterThanOrEqual(commit);
});

test('a node that comes back with an empty disk is not ready until the replicas are rebuilt', async () => {
  const world = withOneDown(3);
  const [first, , gone] = world.three;
  world.set('repair.afterMs', 'off');
  world.cluster.leaveOut(gone);
  const added = world.cluster.add(gone);
  world.run(20_000);
  expect(world.cluster.status(added)?.missing.join()).toContain(`quorate node remove ${gone.nodeId}`);
  expect(await typeAt(world, first, `node remove ${gone.nodeId} --yes`)).toMatchObject({ code: 0 });
  untilReady(world, added);
  expect(await typeAt(world, first, `node can-stop ${first.nodeId}`)).toMatchObject({ code: 0 });
});

test('a new cluster accepts settings and reports its state as soon as a node is ready', () => {
  const world = new DoctorWorld(1, 4, { nodes: 1, skipsBootstrap: true });
  const [only] = world.three;
  world.cluster.init(() => undefined);
  untilReady(world, only);
  expect(world.look()).not.toBeNull();
  expect(askRedis(world, only, ['CONFIG', 'SET', 'maxmemory-policy', 'allkeys-lru'])).toBe('OK');
});

test('CONFIG SET waits for a new cluster to commit its first state', () => {
  const world = new DoctorWorld(1, 4, { nodes: 1, skipsBootstrap: true });
  const [only] = world.three;
  world.cluster.init(() => undefined);
  world.stepUntil('the first commit', WAIT_MS, () =>
    (world.cluster.status(only)?.replicas ?? []).some(({ group, applied }) => group === 0 && applied > 0),
  );
  expect(askRedis(world, only, ['CONFIG', 'SET', 'maxmemory-policy', 'allkeys-lru'])).toBe('OK');
});

test('a node that is needed for quorum reports it, and keeps serving until the missing node is back', async () => {
  const world = withOneDown(5);
  const [first, second, third] = world.three;
  const rejected = await typeAt(world, first, `node can-stop ${second.nodeId}`);
  expect(rejected.code).toBe(1);
  expect(rejected.out).toContain(`the node is needed for a quorum while replicas on node ${third.nodeId}`);
  expect(await typeAt(world, first, `node can-stop ${third.nodeId}`)).toMatchObject({ code: 0 });
  expect(await typeAt(world, first, 'node can-stop 9')).toMatchObject({ code: 2 });

  world.cluster.stop(second, () => undefined);
  world.run(15_000);
  expect(second.log.tail().join('\n')).toContain('this node is needed for a quorum');
  expect(askRedis(world, first, ['SET', 'key', 'before'])).toBe('OK');
  world.cluster.start(third);
  world.until('stopped', 8_000, () => (second.life === null ? null : 'it runs'));
  expect(askRedis(world, first, ['SET', 'key', 'after'])).toBe('OK');
});

test('the last node that is needed for quorum stops within its timeout, and warns of the outage', () => {
  const world = withOneDown(6);
  const [, second] = world.three;
  stop(world, second);
  expect(world.cluster.failure).toBeNull();
  expect(second.log.tail().join('\n')).toContain('some groups will have no quorum');
});

test('the last two nodes stop together without waiting for each other', () => {
  const world = withOneDown(7);
  const two = world.three.slice(0, 2);
  for (const machine of two) world.cluster.stop(machine, () => undefined);
  world.run(2_000);
  expect(two.map(({ life }) => life)).toEqual([null, null]);
});

test('with two of three nodes down, status and doctor report the outage first', async () => {
  const world = withOneDown(8);
  const [first, second] = world.three;
  expect((await typeAt(world, first, 'status')).out).not.toContain('navailable');
  world.cluster.crash(second, 'power');
  for (const waitMs of [0, 20_000]) {
    world.run(1_000 + waitMs);
    const { code, out } = await typeAt(world, first, 'status');
    expect([code, out]).toEqual([1, expect.stringMatching(/^Unavailable: 2 of 3 nodes are down\n/)]);
    expect(out).toContain('next: restart nodes 2, 3,');
    expect(out).not.toContain('candidate');
  }
  expect((await typeAt(world, first, 'doctor')).out).toMatch(/^Unavailable: 2 of 3 nodes are down/);
});
