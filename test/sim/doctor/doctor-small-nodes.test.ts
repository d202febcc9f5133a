/** Scripts and transactions fit into the smallest member (docs/design/memory.md#small-machines). */
import { expect, test } from 'vitest';
import type { Machine } from '../world/cluster.js';
import { DoctorWorld } from '../worlds/doctor-world.js';

const MIB = 1024 * 1024;
const HOLD_48_MB = "local t, s = {}, string.rep('x', 1e6) for i = 1, 48 do t[i] = s .. i end";
const WRITE = ['EVAL', `${HOLD_48_MB} return redis.call('INCR', KEYS[1])`, '1', 'count'];
const READ = ['EVAL_RO', `${HOLD_48_MB} return #t`, '1', 'count'];
const EXCEEDED = 'exceeded its memory budget';

/** Takes effect at the machine's next start. Below 1 GiB, it has no memory beyond its room for a request. */
function resize(machine: Machine, mib: number): void {
  machine.processMemory = {
    limitBytes: () => mib * MIB,
    residentBytes: () => 100 * MIB,
    collectGarbage: () => undefined,
    makeRoom: () => mib >= 1024,
  };
  Object.assign(machine.settings, { memory: { max: 'auto', maxItems: 0 } });
}

function restartWith(world: DoctorWorld, machine: Machine, mib: number): void {
  resize(machine, mib);
  world.restart(machine);
}

function untilLimit(world: DoctorWorld, mib: number): void {
  world.until(`a limit of ${mib} MiB`, 60_000, () => {
    const limits = world.cluster.machines.flatMap(
      ({ life }) => life?.metrics.gaugeValues('work_memory_limit_bytes') ?? [],
    );
    return limits.every((bytes) => bytes === mib * MIB) ? null : limits.join();
  });
  world.run(2000);
}

test('finding small_nodes: the default follows the smallest member, until that one grows', async () => {
  const world = await DoctorWorld.settled(1, 1);
  const [first, second] = world.three;
  restartWith(world, first, 768);
  untilLimit(world, 114);
  restartWith(world, second, 320);
  untilLimit(world, 32);
  expect((await world.find('small_nodes')).what).toMatch(new RegExp(`^node ${second.nodeId}: .* 32`));
  expect((await world.quorate('config get work.memoryMax')).out).toContain('32mb');

  world.ask(['FUNCTION', 'LOAD', `#!lua name=l\nredis.register_function('f', function() ${HOLD_48_MB} end)`]);
  for (const request of [[WRITE], [READ], [['FCALL', 'f', '1', 'count']], [['MULTI'], WRITE, ['EXEC']]])
    expect(world.ask(...request).join()).toContain(EXCEEDED);
  expect(world.number('EXISTS', 'count')).toBe(0);

  restartWith(world, second, 1024);
  untilLimit(world, 114);
  restartWith(world, first, 1024);
  untilLimit(world, 256);
  expect(world.number(...WRITE)).toBe(1);
  await world.untilGone('small_nodes');
});

test('a small node joins a shard whose log it cannot replay, and lowers the default until it is removed', async () => {
  const world = await DoctorWorld.settled(1, 2);
  expect(world.number(...WRITE)).toBe(1);
  world.checkers.allowsMachineFailures = true;
  const small = world.cluster.add();
  world.cluster.crash(small, 'kill');
  resize(small, 320);
  world.cluster.start(small);
  untilLimit(world, 32);
  world.set('replicas', '4');
  world.until('a replica', 120_000, () => (world.hasReplica(small) ? null : 'none'));
  world.run(30_000);
  await world.untilGone('replicas_halted', 'replicas_suspect');
  expect((await world.quorate('shard verify 1')).code).toBe(0);

  world.set('replicas', '3');
  world.cluster.crash(small, 'kill');
  world.run(10_000);
  expect(world.ask(WRITE).join()).toContain(EXCEEDED);
  expect(await world.quorate(`node remove ${small.nodeId} --yes`)).toMatchObject({ code: 0 });
  untilLimit(world, 256);
  expect(world.number(...WRITE)).toBe(2);
});

test('a node that has become too small for its log is rebuilt from a snapshot', async () => {
  const world = await DoctorWorld.settled(1, 3);
  expect(world.number(...WRITE)).toBe(1);
  world.checkers.allowsMachineFailures = true;
  const [small] = world.three;
  world.cluster.crash(small, 'kill');
  resize(small, 320);
  world.cluster.start(small);
  await world.find('replicas_halted', 100);
  world.accepted.add('small_nodes').add('replicas_fenced');
  await world.untilGone();
  expect((await world.quorate('shard verify 1')).code).toBe(0);
  expect(world.number('INCR', 'count')).toBe(2);
});

test.each([1, 3])('%i nodes that are all too small for their log say what they need', async (nodes) => {
  const world = new DoctorWorld(1, 4, { nodes });
  expect(world.number(...WRITE)).toBe(1);
  world.run(1000);
  world.checkers.allowsMachineFailures = true;
  const startAll = (mib: number): void => {
    for (const machine of world.cluster.machines) {
      if (machine.life !== null) world.cluster.crash(machine, 'kill');
      resize(machine, mib);
      world.cluster.start(machine);
    }
    world.run(20_000);
  };
  startAll(320);
  expect(world.cluster.failure).toMatch(/too little memory to replay .* 1024 MiB/);
  world.cluster.failure = null;
  startAll(1024);
  expect((await world.quorate('shard checkpoint all')).code).toBe(0);
  startAll(320);
  expect(world.number('INCR', 'count')).toBe(2);
});

test("an operator's limit holds, and a read that doesn't fit fails instead of its replica", async () => {
  const world = new DoctorWorld(1, 5, { nodes: 1 });
  world.set('work.memoryMax', '128mb');
  restartWith(world, world.three[0], 320);
  untilLimit(world, 128);
  expect(world.ask(READ).join()).toContain(EXCEEDED);
  const finding = await world.find('small_nodes');
  expect(finding.what).toContain('but work.memoryMax is 128');
  await world.follow(finding);
  untilLimit(world, 32);
});
