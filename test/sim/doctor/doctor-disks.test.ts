/**
 * `quorate doctor` findings about disks, clocks and processes. Each test causes the problem and then follows the
 * advice.
 */
import { expect, test } from 'vitest';
import { Prng } from '../../../src/foundation/base/index.js';
import { RecordKind } from '../../../src/replication/codec/index.js';
import { LogDamage, STATE } from '../faults/log-damage.js';
import { DoctorWorld } from '../worlds/doctor-world.js';
import type { Machine } from '../world/cluster.js';
import { MemoryWorld } from '../worlds/memory-world.js';

/** Disk failures that are closer together than this count as one. */
const APART_MS = 11 * 60_000;

/** Writes for a while so that the logs aren't empty, then stops all writers. */
function work(world: DoctorWorld, ms = 500): void {
  world.write();
  world.run(ms);
  for (const writer of world.writers) writer.stop();
  world.run(1000);
}

/** Corrupts data on the node's disk. */
function corruptDisk(world: DoctorWorld, machine: Machine): void {
  world.cluster.crash(machine, 'kill');
  expect(new LogDamage(machine.disk).loseSomeBatch(new Prng(machine.lives))).toBe(true);
  world.cluster.start(machine);
}

test('finding replicas_suspect: they are replaced automatically', async () => {
  const world = await DoctorWorld.settled(4, 21, { nodes: 4 });
  work(world);
  corruptDisk(world, world.three[1]);
  expect((await world.find('replicas_suspect', 20)).next).toContain('replaced automatically');
  await world.untilGone();
});

test('finding log_corrupt: the replicas are replaced automatically, and the disk gets another chance', async () => {
  const world = await DoctorWorld.settled(2, 31);
  work(world);
  const [, second] = world.three;
  world.cluster.crash(second, 'kill');
  const isReplicaId = (key: Uint8Array): boolean => key[4] === RecordKind.replica;
  expect(second.disk.flipStoredValue(STATE, isReplicaId)).toBe(true);
  world.cluster.start(second);
  const finding = await world.find('log_corrupt');
  expect(finding.next).toMatch(/^its replicas are replaced automatically\. If it happens again/);
  expect(finding).toMatchObject({ severity: 'notice', commands: [] });
  await world.untilGone('replicas_suspect');
  // The finding is reported for an hour, or until the node restarts.
  world.restart(second);
  await world.untilGone();
});

test('finding disk_failing: another node joins, and the affected node is drained and removed', async () => {
  const world = await DoctorWorld.settled(2, 22);
  work(world);
  const [, second] = world.three;
  corruptDisk(world, second);
  world.run(40_000);
  for (const { clock } of world.three) clock.wallOffsetMs += APART_MS;
  corruptDisk(world, second);
  const finding = await world.find('disk_failing');
  expect(finding.next).toMatch(/^start another node with --join, then drain the node and replace the disk/);
  world.cluster.add();
  world.until('joined', 20_000, () => (world.cluster.ready ? null : 'not yet'));
  await world.follow(finding);
  const empty = await world.find('disk_failing');
  expect(empty.next).toMatch(/^it has been drained/);
  await world.follow(empty);
  await world.untilGone('disk_failing', 'node_down');
});

test('finding disk_full, disk_nearly_full: disk space is freed', async () => {
  const world = await DoctorWorld.settled(2, 23);
  const { disk } = world.three[1];
  const { freeBytes } = disk;
  const reserve = Number(/quorate_disk_reserve_bytes (\d+)/.exec(world.pageAt('n2:7700') ?? '')?.[1]);
  disk.freeBytes = Math.floor(1.5 * reserve);
  expect((await world.find('disk_nearly_full')).next).toContain('free up or add disk space');
  disk.freeBytes = Math.floor(0.5 * reserve);
  expect((await world.find('disk_full')).next).toContain('free up or add disk space');
  disk.freeBytes = freeBytes;
  await world.untilGone();
});

test('finding log_stalled: a disk stalls and then recovers', async () => {
  const world = await DoctorWorld.settled(2, 24);
  const { disk } = world.three[1];
  disk.slowSyncFactor = 3000;
  world.write();
  const finding = await world.find('log_stalled', 100);
  expect(finding.next).toContain('check what else is using the disk');
  disk.slowSyncFactor = 1;
  await world.untilGone('log_stalled');
});

test('finding log_stalled: a disk stays stalled, so another node joins and the node is drained', async () => {
  const world = await DoctorWorld.settled(2, 24);
  const { disk, nodeId } = world.three[1];
  disk.hold = () => true;
  world.write();
  const finding = await world.find('log_stalled', 100);
  expect(finding.next).toContain('start another node with --join, then drain the node');
  world.cluster.add();
  world.run(10_000);
  await world.follow(finding);
  expect(world.look()?.nodes.find(({ id }) => id === nodeId)).toMatchObject({
    state: 'drained',
    replicas: 0,
  });
});

test('finding log_slow: it ends when the disk is fast again', async () => {
  const world = await DoctorWorld.settled(2, 25);
  const [, second] = world.three;
  second.disk.slowSyncFactor = 1000;
  work(world, 5000);
  expect((await world.find('log_slow')).severity).toBe('notice');
  second.disk.slowSyncFactor = 1;
  await world.untilGone();
});

test('finding log_not_synced: the node is started with --log-sync true', async () => {
  const world = await DoctorWorld.settled(2, 26);
  const [, second] = world.three;
  const { log } = second.settings;
  world.restart(second, { log: { ...log, sync: false } });
  expect((await world.find('log_not_synced')).next).toBe('restart it with --log-sync true');
  world.restart(second, { log: { ...log, sync: true } });
  await world.untilGone();
});

test('finding checkpoints_failed: a checkpoint is unreadable at startup, and the command writes a new one', async () => {
  const world = await DoctorWorld.settled(2, 27);
  work(world);
  const [, second] = world.three;
  await world.type('quorate shard checkpoint all --yes --endpoint n1:7600');
  world.cluster.crash(second, 'kill');
  for (const file of second.disk.filesBelow('/data/checkpoints')) second.disk.corruptFile(file);
  world.cluster.start(second);
  await world.follow(await world.find('checkpoints_failed'));
});

test('finding clock_skew: the clock is corrected', async () => {
  const world = await DoctorWorld.settled(2, 28);
  const { clock } = world.three[1];
  clock.wallOffsetMs -= 450;
  expect((await world.find('clock_skew')).what).toMatch(/^node 2: its clock is 4\d\d ms behind/);
  clock.wallOffsetMs += 450;
  await world.untilGone();
});

test('finding clock_majority_lost: the node that was down returns, and the clock is corrected', async () => {
  const world = await DoctorWorld.settled(2, 28);
  const [, second, third] = world.three;
  world.cluster.crash(third, 'kill');
  second.clock.wallOffsetMs += 60_000;
  world.run(15_000);
  expect((await world.find('clock_majority_lost')).what).toContain('advances by elapsed time');
  world.cluster.start(third);
  second.clock.wallOffsetMs -= 60_000;
  await world.untilGone();
});

test('finding replicas_behind: a follower with a slow disk catches up once the disk is fixed', async () => {
  const world = await DoctorWorld.settled(2, 29);
  const leader = world.leaderOf(1);
  const follower = world.three.find((machine) => machine !== leader) as Machine;
  follower.disk.slowSyncFactor = 40_000;
  world.write(() => 100);
  const finding = await world.find('replicas_behind');
  expect(finding.what).toMatch(`node ${follower.nodeId} is more than 30 s behind`);
  await world.follow(finding);
  follower.disk.slowSyncFactor = 1;
  world.restart(follower);
  await world.untilGone('replicas_behind');
});

test('finding loop_slow: the process gets more CPU', async () => {
  const world = await DoctorWorld.settled(2, 30);
  let delay = 0.5;
  world.three[1].life?.metrics.gauge('event_loop_delay_seconds', 'As the process measures it', () => [
    { labels: { quantile: '0.99' }, value: delay },
  ]);
  expect((await world.find('loop_slow')).next).toContain('more CPU');
  delay = 0.01;
  await world.untilGone();
});

test('finding connections_rejected: it ends when connections are accepted again', async () => {
  const world = await DoctorWorld.settled(2, 32);
  const [, second] = world.three;
  const labels = { reason: 'open_files' };
  second.life?.metrics.counter('connections_rejected_total', 'Connections rejected', labels).inc(3);
  expect((await world.find('connections_rejected')).next).toContain('ulimit -n');
  await world.untilGone();
});

test('finding storage_in_memory: status, doctor and INFO report it, and there are no other findings', async () => {
  const world = MemoryWorld.start(2, 41);
  world.run(5000);
  const findings = (await world.examine()) ?? [];
  expect(findings.map(({ kind }) => kind)).toEqual(Array(3).fill('storage_in_memory'));
  expect((await world.type('quorate status --endpoint n1:7600')).out).toContain('storage: memory only');
  expect(world.ask(['INFO']).join()).toMatch(/aof_enabled:0.*storage:memory/);
});
