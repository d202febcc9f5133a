/** `quorate doctor` advice under a simulated load, and whether following it has the predicted effect. */
import { afterEach, expect, test, vi } from 'vitest';
import { Prng } from '../../../src/foundation/base/index.js';
import { DoctorWorld } from '../worlds/doctor-world.js';

const ROUND_KEYS = 200;

afterEach(() => void vi.unstubAllEnvs());

/** Reads random keys and writes those that miss, as an application does. Returns the hit rate in percent. */
function useCache(
  world: DoctorWorld,
  prefix: string,
  keyCount: number,
  rounds: number,
  pauseMs = 50,
): number {
  const prng = new Prng(world.loop.now());
  let misses = 0;
  for (let round = 0; round < rounds; round++) {
    const keys = Array.from({ length: ROUND_KEYS }, () => `${prefix}${prng.below(keyCount)}`);
    const found = world.ask(...keys.map((key) => ['GET', key]));
    const missed = keys.filter((_, at) => !found[at]?.includes('cached'));
    if (missed.length > 0) world.ask(['MSET', ...missed.flatMap((key) => [key, 'cached'])]);
    misses += missed.length;
    world.run(pauseMs);
  }
  return 100 * (1 - misses / (rounds * ROUND_KEYS));
}

// The cache holds 2,000 keys. Half more makes room for most of the other keys in the first case, but not in the second.
const ADVICE_CASES = [
  { keyCount: 3200, advisedItems: 3000, seed: 1 },
  { keyCount: 3850, advisedItems: 4000, seed: 5 },
];

test.each(ADVICE_CASES)(
  'finding more_memory, prefix_evicted: the hit rate rises as predicted with $advisedItems items',
  async ({ keyCount, advisedItems, seed }) => {
    const world = await DoctorWorld.settled(2, seed);
    world.set('memory.maxItems', '2000');
    world.set('eviction.policy', 'lfu');
    world.run(40_000);
    useCache(world, 'user:', keyCount, 25);
    // Changing the policy restarts the measurement, this time with a full cache.
    world.set('eviction.policy', 'lru');
    const before = useCache(world, 'user:', keyCount, 75);
    const finding = await world.find('more_memory');
    const [now = 0, , withHalfMore = 0, doubled = 0] = (finding.what.match(/\d+(?= %)/g) ?? []).map(Number);
    expect(before).toBeLessThan(65);
    expect(Math.abs(now - before)).toBeLessThan(6);
    expect(finding.commands).toEqual([
      expect.stringMatching(`^quorate config set memory\\.maxItems ${advisedItems} `),
    ]);
    const isDoubled = advisedItems === 4000;
    // Half more is advised if it gains 80 % of what twice the memory gains. The printed rates are rounded.
    const surplus = withHalfMore - now - 0.8 * (doubled - now);
    expect(isDoubled ? surplus : -surplus).toBeLessThanOrEqual(1);
    const evicted = await world.find('prefix_evicted');
    expect(evicted.what).toMatch(/^user:\*: about \d+ keys .* 100 % of all/);
    expect(evicted.commands).toEqual([expect.stringMatching(/^quorate config set memory\.maxItems 4000 /)]);

    await world.follow(finding);
    world.run(40_000);
    useCache(world, 'user:', keyCount, 50);
    // The estimate is conservative at first, because it ignores keys that were evicted before the measurement began.
    expect(doubled).toBeGreaterThan(before + 20);
    expect(useCache(world, 'user:', keyCount, 10)).toBeGreaterThan((isDoubled ? doubled : withHalfMore) - 5);
    if (!isDoubled) {
      world.set('memory.maxItems', '4000');
      world.run(40_000);
      useCache(world, 'user:', keyCount, 60);
    }
    await world.untilGone('more_memory', 'prefix_evicted');
  },
);

test('finding ttl_short, prefix_misses: a longer TTL halves the misses', async () => {
  const world = await DoctorWorld.settled(2, 2);
  await world.type(`quorate rules set 'page:*' --ttl 2s --yes --endpoint ${world.three[0].settings.grpc}`);
  world.run(2_000);
  const before = useCache(world, 'page:', 500, 60, 250);
  const finding = await world.find('ttl_short');
  expect(finding.what).toMatch(/^page:\*: .*The keys have a TTL of 2s/);
  expect((await world.find('prefix_misses')).what).toMatch(/^page:\*: .* 100 % of all misses/);

  expect(world.ask(['MEMORY', 'DOCTOR']).join()).toContain("quorate rules set 'page:*' --ttl 8s");
  world.ask(['ACL', 'SETUSER', 'eve', 'on', '>pw', '+quorate|metrics', '+quorate|status', '+memory']);
  expect(world.ask(['AUTH', 'eve', 'pw'], ['MEMORY', 'DOCTOR']).join()).toMatch(
    /^(?!.*page:).*don't have permission to read/,
  );
  vi.stubEnv('QUORATE_USER', 'eve');
  vi.stubEnv('QUORATE_PASSWORD', 'pw');
  expect((await world.find('ttl_short')).what).toMatch(/^a prefix that you don't have permission to read: /);
  expect(JSON.stringify(await world.examine())).not.toContain('page:');
  vi.unstubAllEnvs();

  await world.follow(finding);
  useCache(world, 'page:', 500, 10, 250);
  expect(100 - useCache(world, 'page:', 500, 60, 250)).toBeLessThan((100 - before) / 2);
});

test("finding prefix_evicted: a rule's limit is raised only if it is what evicts the keys", async () => {
  const world = await DoctorWorld.settled(2, 4);
  await world.json('rules set user:* --max-memory 1gb --evict lru --yes');
  world.set('memory.maxItems', '500');
  world.run(10_000);
  useCache(world, 'user:', 900, 25);
  const finding = await world.find('prefix_evicted');
  expect(finding.commands).toEqual([expect.stringContaining('config set memory.maxItems 1000')]);
  await world.follow(finding);
  await world.json('rules set user:* --max-memory 16kb --evict lru --yes');
  world.run(10_000);
  const before = useCache(world, 'user:', 900, 25);
  const ofRule = await world.find('prefix_evicted');
  expect(ofRule.commands).toEqual([expect.stringContaining("'user:*' --max-memory 32kb --evict lru")]);
  await world.follow(ofRule);
  useCache(world, 'user:', 900, 15);
  expect(useCache(world, 'user:', 900, 5)).toBeGreaterThan(before + 25);
});

test("the SDK's own keys get no advice, and no command changes the TTL of other prefixes", async () => {
  const world = await DoctorWorld.settled(2, 2);
  await world.json('rules set * --ttl 2s --yes');
  world.run(2_000);
  useCache(world, 'quorate:lease:', 500, 40, 250);
  expect(await world.examine()).toEqual([]);
  useCache(world, 'page:', 500, 40, 250);
  expect(await world.find('ttl_short')).toMatchObject({
    next: expect.stringContaining('the rule for * sets this TTL for other keys too'),
    commands: [],
  });
});

test('finding disk_filling: the remaining time is predicted, and the node is drained', async () => {
  const world = await DoctorWorld.settled(1, 3, { nodes: 4 });
  const { disk, nodeId, settings } = world.three[0];
  const reserve = Number(/quorate_disk_reserve_bytes (\d+)/.exec(world.pageAt(settings.http) ?? '')?.[1]);
  const bytesPerMinute = Math.floor((disk.freeBytes - reserve) / (17 + 600));
  for (let minute = 0; minute < 17; minute++) {
    disk.freeBytes -= bytesPerMinute;
    world.run(60_000);
  }
  const finding = await world.find('disk_filling');
  expect(finding.what).toMatch(new RegExp(`^node ${nodeId}: its disk will be full in about (9|10|11)h`));
  await world.follow(finding);
  await world.find('node_drained');
});

test('a filling disk is not drained if no other node can take its replicas', async () => {
  const world = await DoctorWorld.settled(1, 3);
  const { disk } = world.three[0];
  const bytesPerMinute = Math.floor(disk.freeBytes / 600);
  for (let minute = 0; minute < 17; minute++) {
    disk.freeBytes -= bytesPerMinute;
    world.run(60_000);
  }
  expect(await world.find('disk_filling')).toMatchObject({
    next: expect.stringContaining('add nodes'),
    commands: [],
  });
});
