/** The verdict follows a cache's limits on leases and on the results of `idempotent` calls, with or without traffic. */
import { expect, test } from 'vitest';

import { decodeUtf8, RESULT_MARK } from '../../../src/foundation/base/index.js';
import { DoctorWorld } from '../worlds/doctor-world.js';

const LEASE = `held by ${'0'.repeat(32)}`.padEnd(1000);
const RESULT = decodeUtf8(RESULT_MARK).padEnd(1000, '1');

async function cache(limit = 'memory.max', value = '1mb'): Promise<DoctorWorld> {
  const world = await DoctorWorld.settled(1, 1);
  world.set(limit, value);
  world.set('eviction.policy', 'lru');
  world.run(5_000);
  return world;
}

/** Returns how many of the writes were rejected. */
function store(world: DoctorWorld, prefix: string, value: string, keys: number, seconds = 3600): number {
  const commands = Array.from({ length: keys }, (_, i) => [
    'SET',
    `${prefix}${i}`,
    value,
    'EX',
    `${seconds}`,
  ]);
  return world.ask(...commands).filter((reply) => reply.includes('OOM')).length;
}

async function problemsOf(world: DoctorWorld): Promise<string[] | undefined> {
  world.run(3_000);
  return (await world.examine())?.filter(({ severity }) => severity !== 'notice').map(({ kind }) => kind);
}

const CASES = [
  ['leases_full', 'memory.max', '1mb', LEASE],
  ['leases_full', 'memory.maxItems', '400', LEASE],
  ['results_full', 'memory.max', '1mb', RESULT],
  ['results_full', 'memory.maxItems', '400', RESULT],
].map(([kind = '', limit = '', amount = '', value = '']) => ({ kind, limit, amount, value }));

test.each(CASES)(
  'finding leases_full, results_full: $kind under $limit outlasts a failover, and ends with a higher limit',
  async ({ kind, limit, amount, value }) => {
    const world = await cache(limit, amount);
    expect(store(world, 'pay:', value, 90)).toBe(0);
    expect(await problemsOf(world)).toEqual([]);
    expect(store(world, 'pay:', value, 500)).toBeGreaterThan(0);
    world.restart(world.leaderOf(1));
    world.run(70_000);
    expect(await problemsOf(world)).toEqual([kind]);
    expect(JSON.parse((await world.quorate('status --json')).out)).toMatchObject({ health: 'failing' });
    for (const finding of (await world.examine()) ?? [])
      if (finding.kind === kind) await world.follow(finding);
    expect(await problemsOf(world)).toEqual([]);
    expect(store(world, 'pay:', value, 500)).toBe(0);
  },
);

test.each(CASES.filter(({ limit }) => limit === 'memory.max'))(
  '$kind ends when the keys expire, or when their prefix gets a limit of its own',
  async ({ kind, value }) => {
    const world = await cache();
    store(world, 'pay:', value, 500, 10);
    expect(await problemsOf(world)).toEqual([kind]);
    world.run(7_000);
    expect(await problemsOf(world)).toEqual([]);
    store(world, 'pay:', value, 500);
    expect(await problemsOf(world)).toEqual([kind]);
    await world.json('rules set pay:* --max-memory 700kb --evict never');
    expect(await problemsOf(world)).toEqual([]);
    expect(store(world, 'pay:', value, 500)).toBe(0);
  },
);

test('leases and results have no limit of their own without eviction', async () => {
  const world = await cache('memory.max', '2mb');
  world.set('eviction.policy', 'none');
  expect(store(world, 'lock:', LEASE, 900) + store(world, 'pay:', RESULT, 500)).toBe(0);
  expect(await problemsOf(world)).toEqual([]);
});

test('finding results_full: the limit of a prefix that evicts is raised far enough', async () => {
  const world = await cache('memory.max', '8mb');
  await world.json('rules set tiny:* --max-memory 2kb --evict lru --yes');
  await world.json('rules set pay:* --max-memory 400kb --evict lru --yes');
  expect(store(world, 'pay:', RESULT, 50)).toBe(0);
  expect(await problemsOf(world)).toEqual([]);
  expect(store(world, 'pay:', RESULT, 300)).toBeGreaterThan(0);
  const finding = await world.find('results_full');
  expect(finding.what).toContain(' under pay:* ');
  await world.follow(finding);
  expect(await problemsOf(world)).toEqual([]);
});
