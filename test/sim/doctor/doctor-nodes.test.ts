/** `quorate doctor` findings about nodes. Each test causes the problem and then follows the advice. */
import { expect, test } from 'vitest';
import { Prng } from '../../../src/foundation/base/index.js';
import { DoctorWorld } from '../worlds/doctor-world.js';
import type { Machine } from '../world/cluster.js';
import { SimDisk } from '../world/disk.js';

/** Replaces the node's disk with an empty one. */
function wipe(world: DoctorWorld, machine: Machine): void {
  world.cluster.crash(machine, 'kill');
  machine.disk = new SimDisk(world.loop, new Prng(1), { name: 'another disk' });
  machine.nodeId = 0;
}

test('finding node_down: the node is restarted, or is replaced and removed', async () => {
  const world = await DoctorWorld.settled(2, 1);
  const [, , third] = world.three;
  world.cluster.crash(third, 'kill');
  const { next } = await world.find('node_down');
  expect(next).toMatch(/^restart it .*\. If it is permanently lost, start a replacement with --join/);
  world.cluster.start(third);
  await world.untilGone();

  world.cluster.leaveOut(third);
  await world.find('node_down');
  world.cluster.add();
  world.until('joined', 20_000, () => (world.cluster.ready ? null : 'not yet'));
  await world.follow(await world.find('node_down'));
  await world.untilGone();
});

test('finding address_taken: without automatic repair, an operator removes the node that a wiped node replaces', async () => {
  const world = await DoctorWorld.settled(2, 2);
  world.set('repair.afterMs', 'off');
  world.accepted.add('repair_off');
  const [, , third] = world.three;
  wipe(world, third);
  world.cluster.start(third);
  world.until('joined', 20_000, () => (world.cluster.status(third)?.nodeId === 4 ? null : 'not yet'));
  const finding = await world.find('address_taken');
  expect(finding).toMatchObject({ severity: 'problem', what: "node 4 is running at node 3's address" });
  expect(finding.commands).toEqual([expect.stringMatching(/^quorate node remove 3 /)]);
  expect((await world.examine())?.map(({ kind }) => kind)).not.toContain('connection_broken');
  await world.follow(finding);
  await world.untilGone();
});

test('finding address_taken: a wiped node joins no cluster, and its old directory is put back', async () => {
  const world = await DoctorWorld.settled(2, 3);
  const [, , third] = world.three;
  const { disk, nodeId } = third;
  const { join } = third.settings;
  wipe(world, third);
  Object.assign(third.settings, { join: [] });
  world.cluster.start(third);
  const finding = await world.find('address_taken');
  expect(finding.what).toMatch(/node 3 should be at .*, but the node there belongs to no cluster/);
  expect(finding.next).toMatch(/^if you still have node 3's data directory, start the node with it/);
  world.cluster.crash(third, 'kill');
  Object.assign(third, { disk, nodeId });
  Object.assign(third.settings, { join });
  world.cluster.start(third);
  await world.untilGone();
});

test('finding connection_broken: both nodes stay, and the connection is repaired', async () => {
  const world = await DoctorWorld.settled(2, 4);
  world.network.cut(1, 2);
  const finding = await world.find('connection_broken');
  expect(finding).toMatchObject({ commands: [], next: expect.stringContaining('firewall') as string });
  world.network.heal();
  await world.untilGone();
});

test('finding dns_failing: DNS is blamed for a broken connection, but not for the name of a stopped node', async () => {
  const world = await DoctorWorld.settled(2, 4);
  const [first, second] = world.three;
  const host = second.settings.peer.replace(/:\d+$/, '');
  first.dnsProblems = [{ host, kind: 'no_answer', text: `DNS doesn't answer for ${host}` }];
  expect(await world.find('dns_failing')).toMatchObject({
    severity: 'notice',
    what: `DNS lookups are slow or fail on node ${first.nodeId} (DNS doesn't answer for ${host})`,
  });
  first.dnsProblems = [{ host, kind: 'not_found', text: `DNS has no address for ${host}` }];
  world.network.cut(first.nodeId, second.nodeId);
  expect((await world.find('connection_broken')).next).toMatch(/^check the DNS servers/);
  world.network.heal();
  world.cluster.crash(second, 'kill');
  await world.find('node_down');
  expect((await world.examine())?.map(({ kind }) => kind)).not.toContain('dns_failing');
  first.dnsProblems = [];
  world.cluster.start(second);
  await world.untilGone();
});

test('finding node_joining: the node is admitted', async () => {
  const world = await DoctorWorld.settled(2, 5);
  world.set('admission', 'manual');
  world.cluster.add();
  await world.follow(await world.find('node_joining'));
  await world.untilGone();
});

test('finding node_flapping: once the node is healthy, the command gives it replicas', async () => {
  const world = await DoctorWorld.settled(4, 6, { nodes: 4 });
  world.set('repair.afterMs', '5000');
  const [, , machine] = world.three;
  for (let i = 0; i < 5; i++) {
    world.cluster.crash(machine, 'kill');
    world.run(16_000);
    world.cluster.start(machine);
    world.run(20_000);
  }
  const finding = await world.find('node_flapping');
  const held = (): number => world.look()?.nodes.find(({ id }) => id === machine.nodeId)?.replicas ?? 0;
  const before = held();
  await world.follow(finding);
  expect(held()).toBeGreaterThan(before);
});

test('finding node_drained: the node is returned to service or removed', async () => {
  const world = await DoctorWorld.settled(2, 7, { nodes: 4 });
  await world.follow(await drained(world));
  await world.untilGone();
  await world.followChoice(await drained(world));
  await world.untilGone();
  expect(world.look()?.nodes.find(({ id }) => id === 4)?.state).toBe('removed');
});

async function drained(world: DoctorWorld): ReturnType<DoctorWorld['find']> {
  const isDrained = world.look()?.nodes.some(({ state }) => state === 'drained') === true;
  if (!isDrained) await world.type('quorate node drain 4 --yes --endpoint n1:7600');
  return world.find('node_drained');
}

test('finding node_unreachable: other nodes can reach it, and the route from this node is repaired', async () => {
  const world = await DoctorWorld.settled(2, 8);
  world.hidden.add('n2:7600');
  const finding = await world.find('node_unreachable');
  expect(finding.severity).toBe('unknown');
  await expect(world.follow(finding)).rejects.toThrow(/n2:7600/);
  world.hidden.clear();
  await world.follow(finding);
  await world.untilGone();
});

test('finding node_not_ready: the node becomes ready once it has loaded its replicas', async () => {
  const world = await DoctorWorld.settled(2, 9);
  const [, , third] = world.three;
  world.cluster.stop(third, () => world.cluster.start(third));
  const finding = await world.find('node_not_ready', 20);
  expect(finding.what).toMatch(/^node 3 is not ready: /);
  await world.untilGone();
});

test('finding wrong_address: the node is started with the correct address to join', async () => {
  const world = await DoctorWorld.settled(2, 11);
  const [, second, third] = world.three;
  const { join } = second.settings;
  world.restart(second, { join: ['nowhere:7600'] });
  world.cluster.crash(third, 'kill');
  const finding = await world.find('wrong_address');
  expect([finding.what, finding.next]).toEqual([
    expect.stringContaining('nowhere:7600'),
    expect.stringContaining('correct address'),
  ]);
  world.restart(second, { join });
  world.cluster.start(third);
  await world.untilGone();
});
