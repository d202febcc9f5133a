/** The hit rates that `quorate doctor` predicts for more memory, compared with those that the memory brings. */
import { expect, test } from 'vitest';
import { Prng } from '../../../src/foundation/base/index.js';
import { DoctorWorld } from '../worlds/doctor-world.js';

const ITEMS = 1000;
const ROUND_KEYS = 200;
const ROUND_MS = 500;

interface Load {
  readonly nextKey: (prng: Prng, count: number) => string;
  readonly ttlSeconds?: number;
  /** How many keys each round deletes, as an application does when their rows change. */
  readonly deleteCount?: number;
}

const uniform = (prng: Prng): string => `row:${prng.below(1.9 * ITEMS)}`;
const skewed = (prng: Prng): string => `row:${Math.floor((20 * ITEMS) ** (0.3 + 0.7 * prng.unit()))}`;

const LOADS = {
  skewed: { nextKey: skewed },
  'one hash tag': { nextKey: (prng) => `{tenant}${uniform(prng)}` },
  expiring: { nextKey: uniform, ttlSeconds: 6 },
  invalidated: { nextKey: uniform, deleteCount: 100 },
} satisfies Record<string, Load>;

/** Returns a function that reads keys and writes those that miss. That function returns the hit rate in percent. */
function application(
  world: DoctorWorld,
  { nextKey, ttlSeconds, deleteCount = 0 }: Load,
): (rounds: number) => number {
  const prng = new Prng(1);
  const expiry = ttlSeconds === undefined ? [] : ['EX', String(ttlSeconds)];
  let count = 0;
  const draw = (length: number): string[] => Array.from({ length }, () => nextKey(prng, count++));
  return (rounds) => {
    let misses = 0;
    for (let round = 0; round < rounds; round++) {
      const endMs = world.loop.now() + ROUND_MS;
      const keys = draw(ROUND_KEYS);
      const found = world.ask(...keys.map((key) => ['GET', key]));
      const missed = keys.filter((_, at) => !found[at]?.includes('cached'));
      misses += missed.length;
      const deletes = draw(deleteCount).map((key) => ['DEL', key]);
      world.ask(['PING'], ...missed.map((key) => ['SET', key, 'cached', ...expiry]), ...deletes);
      world.run(Math.max(0, endMs - world.loop.now()));
    }
    return 100 * (1 - misses / (rounds * ROUND_KEYS));
  };
}

async function startCache(policy: string): Promise<DoctorWorld> {
  const world = await DoctorWorld.settled(4, 1);
  world.set('eviction.policy', policy);
  world.set('memory.maxItems', String(ITEMS));
  world.run(10_000);
  return world;
}

test.each([
  ['lru', 'one hash tag'],
  ['lfu', 'one hash tag'],
  ['lfu', 'skewed'],
  ['lru', 'expiring'],
  ['lru', 'invalidated'],
] as const)('under %s, twice the memory brings the predicted hit rate: %s', async (policy, load) => {
  const world = await startCache(policy);
  for (let i = 0; i < 10; i++) world.fill(`unused:${i}:`, ITEMS / 10);
  const use = application(world, LOADS[load]);
  const before = use(100);
  const { what } = await world.find('more_memory');
  const [, , , predicted = 0] = (what.match(/\d+(?= %)/g) ?? []).map(Number);
  expect(predicted).toBeGreaterThan(before);
  world.set('memory.maxItems', String(2 * ITEMS));
  use(70);
  const after = use(20);
  expect(after).toBeGreaterThan(predicted - 5);
});

test('under volatile-ttl, evictions are reported without a prediction', async () => {
  const world = await startCache('volatile-ttl');
  application(world, { nextKey: uniform, ttlSeconds: 600 })(40);
  await world.find('prefix_evicted');
  expect((await world.examine())?.map(({ kind }) => kind)).not.toContain('more_memory');
});
