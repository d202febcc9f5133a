/** `--rule` and `--eviction-policy` set the rules and the policy of a new cluster (docs/design/storage.md#in-memory-storage). */
import { expect, test } from 'vitest';
import { MemoryWorld } from '../worlds/memory-world.js';

const CACHE = { eviction: { policy: 'LFU' }, memory: { max: 0, maxItems: 40 } };

const policyOf = async (world: MemoryWorld): Promise<string> =>
  (await world.quorate('config get eviction.policy')).out;

function startCache(seed: number): MemoryWorld {
  return MemoryWorld.start(2, seed, 3, 3, CACHE);
}

test('a new cluster evicts, also when it is created again after it lost its data', async () => {
  const world = startCache(1);
  world.set('eviction.policy', 'none');
  for (const machine of world.three.slice(0, 2)) world.renew(machine);
  world.untilWhole();
  expect(await policyOf(world)).toContain('lfu');
  world.run(10_000);
  for (let i = 0; i < 100; i++) world.fill(`key:${i}:`, 1);
  expect(world.number('DBSIZE')).toBeLessThanOrEqual(40);
});

test('servers with different policies create no cluster, and say why', async () => {
  const world = startCache(2);
  const [, odd] = world.three;
  odd.settings = { ...odd.settings, eviction: { policy: '' } };
  for (const machine of world.three) world.renew(machine);
  world.run(10_000);
  const statuses = world.three.map((machine) => world.cluster.status(machine));
  expect(statuses.map((status) => status?.nodeId)).toEqual([0, 0, 0]);
  expect(statuses.map((status) => status?.missing).join()).toMatch(
    /its --eviction-policy is (lfu|none), but that of \S+ is (lfu|none); restart the servers with the same value/,
  );
  odd.settings = { ...odd.settings, ...CACHE };
  world.renew(odd);
  world.untilWhole();
  expect(await policyOf(world)).toContain('lfu');
});

test('a node that joins with another policy changes nothing', async () => {
  const world = startCache(3);
  await world.json('config reset eviction.policy --yes');
  for (const machine of world.three) {
    world.renew(machine);
    world.untilWhole();
  }
  expect(await policyOf(world)).toContain('none');
});

const ROWS = { rule: ['rows:*,evict=lfu'], memory: CACHE.memory };

test('a declared rule evicts only its prefix, and returns only with a new cluster', async () => {
  const world = MemoryWorld.start(2, 5, 3, 3, ROWS);
  await world.json('rules remove rows:* --yes');
  world.renew(world.three[0]);
  world.untilWhole();
  expect((await world.quorate('rules list')).out).not.toContain('rows:*');
  for (const machine of world.three.slice(0, 2)) world.renew(machine);
  world.untilWhole();
  world.run(10_000);
  const jobs = Array.from({ length: 10 }, (_, i) => `job:${i}`);
  for (const job of jobs) {
    for (let i = 0; i < 10; i++) world.fill(`rows:${job}:${i}:`, 1);
    expect(world.number('LPUSH', job, 'work')).toBe(1);
  }
  expect(world.number('EXISTS', ...jobs)).toBe(10);
  expect(world.number('DBSIZE')).toBeLessThanOrEqual(40);
});

test('servers with different rules create no cluster, and say why', () => {
  const world = MemoryWorld.start(2, 6, 3, 3, ROWS);
  const [, odd] = world.three;
  odd.settings = { ...odd.settings, rule: [] };
  for (const machine of world.three) world.renew(machine);
  world.run(10_000);
  const statuses = world.three.map((machine) => world.cluster.status(machine));
  expect(statuses.map((status) => status?.nodeId)).toEqual([0, 0, 0]);
  expect(statuses.map((status) => status?.missing).join()).toMatch(
    /its --rule for rows:\* is (evict=lfu|none), but that of \S+ is (evict=lfu|none)/,
  );
});

test('`--reads` declares the cluster setting, which a restart with the flag does not undo', async () => {
  const world = MemoryWorld.start(2, 4, 3, 3, { reads: 'lease' });
  expect((await world.quorate('config get reads')).out).toContain('lease');
  world.set('reads', 'quorum');
  world.renew(world.three[0]);
  world.untilWhole();
  expect((await world.quorate('config get reads')).out).toContain('quorum');
});
