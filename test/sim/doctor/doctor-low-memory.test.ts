/** A node that is near its container's memory limit stops its shards from growing (docs/design/memory.md#the-containers-limit). */
import { expect, test } from 'vitest';
import type { Machine } from '../world/cluster.js';
import { DoctorWorld } from '../worlds/doctor-world.js';

const MIB = 1024 * 1024;
// With this limit, the pressure is low above 896 MiB and critical above 960 MiB. Each level ends 32 MiB lower.
const LIMIT_MIB = 1024;
const VALUE = 'v'.repeat(1000);

class FakeProcess {
  mib = 100;
  garbageMib = 0;
  collections = 0;

  constructor(private readonly world: DoctorWorld) {}

  limitBytes = (): number => LIMIT_MIB * MIB;
  residentBytes = (): number => (this.mib + this.garbageMib) * MIB;
  makeRoom = (): boolean => true;
  collectGarbage = (): void => {
    this.collections++;
    this.world.loop.schedule(this.world.loop.owner(), 400, () => (this.garbageMib = 0));
  };

  reach(mib: number): void {
    this.mib = mib;
    this.world.run(3000);
  }
}

/** A cluster of one shard, in which one node has a fake process. */
async function createWorld(role: 'leader' | 'follower', memoryMax = 0) {
  const world = await DoctorWorld.settled(1, 1);
  const leader = world.leaderOf(1);
  const machine = role === 'leader' ? leader : (world.three.findLast((one) => one !== leader) as Machine);
  const process = (machine.processMemory = new FakeProcess(world));
  world.restart(machine, { memory: { max: memoryMax, maxItems: 0 } });
  world.until('led', 60_000, () => (world.cluster.leaders(1)[0] === leader ? null : 'another leader'));
  const ask = (...command: string[]): string => world.ask(command).join();
  return { world, machine, process, ask };
}

test("the limit for resident memory is the bound for memory.max, unless the container's is lower", async () => {
  const { machine, process } = await createWorld('follower', 100 * MIB);
  const limit = (): number | undefined => machine.life?.metrics.gaugeValues('resident_memory_limit_bytes')[0];
  expect((limit() ?? 0) / MIB).toBeCloseTo(115 + 256);
  process.limitBytes = () => 300 * MIB;
  expect(limit()).toBe(300 * MIB);
});

test("with several processes, the bound counts each process's share of memory.max once", async () => {
  const { world, machine, process } = await createWorld('follower');
  world.restart(machine, { processes: 2, memory: { max: 200 * MIB, maxItems: 0 } });
  const gauge = (name: string): number => machine.life?.metrics.gaugeValues(name)[0] ?? NaN;
  // The server's bound is 2 * (230 + 256) = 972 MiB.
  process.reach(950);
  expect(gauge('resident_memory_limit_bytes') / MIB).toBeCloseTo(230 + 256);
  expect(gauge('memory_pressure')).toBe(0);
  process.reach(980);
  expect(gauge('memory_pressure')).toBe(1);
});

test.each(['leader', 'follower'] as const)(
  'finding memory_low: a %s near its limit stops growth, but not reads, deletions, pops or drains',
  async (role) => {
    const { world, machine, process, ask } = await createWorld(role);
    world.fill('k', 10, 1000);
    ask('RPUSH', 'jobs', 'a', 'b', 'c', 'd', 'e');
    process.reach(900);
    expect(ask('SET', 'new', VALUE)).toMatch(
      new RegExp(`OOM .*quorate doctor.*node ${machine.nodeId} is low`),
    );
    expect(ask('SET', 'k0', VALUE)).toContain('OK');
    expect(ask('DEL', 'k1', 'k2')).toContain('2');
    expect(ask('SET', 'new', VALUE)).toContain('OK');
    expect((await world.find('memory_low')).what).toContain(`node ${machine.nodeId}: only 124`);

    process.reach(1000);
    const store = "redis.call('SET', KEYS[1], 'v')";
    const drain = "redis.call('INCR', KEYS[2]) redis.call('SADD', KEYS[3], redis.call('LPOP', KEYS[1]))";
    const keys = ['3', 'jobs', 'taken', 'active'];
    expect(ask('SET', 'k0', VALUE)).toContain('OOM');
    expect(ask('EVAL', store, '1', 'stored')).toContain('OOM a node is near');
    expect(ask('EVAL', "redis.call('SET', 'stored', 'v')", '0')).toContain('OOM a node is near');
    expect(ask('EVAL', drain, ...keys)).not.toContain('OOM');
    expect(world.ask(['MULTI'], ['EVAL', drain, ...keys], ['EXEC']).join()).not.toContain('OOM');
    expect(ask('LMOVE', 'jobs', 'moved', 'LEFT', 'LEFT')).toContain('"c"');
    expect(ask('LPOP', 'jobs')).toContain('"d"');
    expect(ask('GET', 'k0')).toContain(VALUE);
    expect([world.number('DEL', 'k3', 'stored'), world.number('SCARD', 'active')]).toEqual([1, 2]);

    // The others replay the same entries, although they have never been short of memory.
    for (const other of world.three) if (other !== machine) world.restart(other);
    expect((await world.quorate('shard verify 1')).code).toBe(0);
    expect(world.number('EXISTS', 'stored')).toBe(0);

    process.reach(880);
    expect(ask('SET', 'large', VALUE.repeat(5))).toContain('OOM');
    process.reach(860);
    expect(ask('SET', 'large', VALUE.repeat(5))).toContain('OK');
    await world.untilGone('memory_low');
  },
);

test('garbage only delays writes, and a node that is down holds nobody back', async () => {
  const { world, machine, process, ask } = await createWorld('follower');
  process.reach(800);
  process.garbageMib = 200;
  world.until('noticed', 2000, () => (process.collections > 0 ? null : 'no collection'));
  for (let i = 0; i < 10; i++) expect(ask('SET', `k${i}`, VALUE)).toContain('OK');
  expect([process.collections, process.garbageMib]).toEqual([1, 0]);

  process.reach(1000);
  expect(ask('SET', 'new', VALUE)).toContain('OOM');
  world.cluster.crash(machine, 'power');
  world.run(5000);
  expect(ask('SET', 'new', VALUE)).toContain('OK');
});

test('a cache keeps its size by evicting, and shrinks once if the pressure is critical', async () => {
  const { world, machine, process, ask } = await createWorld('follower', 2048 * MIB);
  world.set('eviction.policy', 'lru');
  world.run(7000);
  world.fill('a', 80, 1000);
  process.reach(900);
  for (let i = 10; i < 50; i++) expect(ask('SET', `b${i}`, VALUE)).toContain('OK');
  const keyCount = world.number('DBSIZE');
  expect(keyCount).toBeGreaterThan(76);
  expect(keyCount).toBeLessThanOrEqual(80);

  process.reach(1000);
  for (let i = 0; i < 3; i++) expect(ask('SET', 'c', VALUE)).toContain('OOM');
  world.run(5000);
  expect(world.number('DBSIZE')).toBeGreaterThan(66);
  expect(world.number('DBSIZE')).toBeLessThanOrEqual(71);

  const shrunkCount = world.number('DBSIZE');
  for (let i = 0; i < 3; i++) {
    const leader = world.leaderOf(1);
    const next = world.three.find((one) => one !== leader && (i > 0 || one === machine)) as Machine;
    await world.quorate(`shard transfer 1 --to ${next.nodeId}`);
    expect(world.leaderOf(1)).toBe(next);
    expect(ask('SET', 'c', VALUE)).toContain('OOM');
    world.run(5000);
  }
  expect(world.number('DBSIZE')).toBe(shrunkCount);
});

test('a shard keeps the keys that a split moves into it', async () => {
  const { world, process } = await createWorld('follower', 2048 * MIB);
  world.set('eviction.policy', 'lru');
  world.run(7000);
  world.fill('a', 80, 1000);
  process.reach(900);
  await world.json('shard split 1');
  world.run(10_000);
  expect(world.number('DBSIZE')).toBe(80);
});

test('there is no pressure within the bound for a memory.max that fits', async () => {
  // The bound is 1,003.5 MiB.
  const { process, ask } = await createWorld('leader', 650 * MIB);
  process.reach(1003);
  expect(ask('SET', 'a', VALUE)).toContain('OK');
  expect(process.collections).toBe(0);
  process.reach(1005);
  expect(ask('SET', 'b', VALUE)).toContain('OOM');
  process.reach(1003);
  expect(ask('SET', 'b', VALUE)).toContain('OK');
});
