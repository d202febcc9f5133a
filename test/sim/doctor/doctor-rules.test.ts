/** `quorate rules` against a simulated cluster, and the `quorate doctor` finding for a full prefix. */
import { expect, test } from 'vitest';
import type { RuleReport } from '../../../src/foundation/settings/index.js';
import { DoctorWorld } from '../worlds/doctor-world.js';

const rules = (world: DoctorWorld, words: string): ReturnType<DoctorWorld['type']> =>
  world.type(`quorate rules ${words} --endpoint ${world.three[1].settings.grpc}`);

async function listed(world: DoctorWorld): Promise<RuleReport[]> {
  world.run(5_000);
  return (JSON.parse((await rules(world, 'list --json')).out) as { rules: RuleReport[] }).rules;
}

/** Writes keys that are charged 32 bytes each, if the prefix has 4 characters. */
function fill(world: DoctorWorld, prefix: string, count: number): string {
  const pairs = Array.from({ length: count }, (_, i) => [`${prefix}${1000 + i}`, '12345678']);
  return world.ask(['MSET', ...pairs.flat()]).join();
}

test('finding prefix_full: existing keys count, and the command raises the limit', async () => {
  const world = await DoctorWorld.settled(2, 1);
  fill(world, 'big:', 5000);
  expect((await rules(world, "set 'big:*' --max-memory 50kb --evict never")).code).toBe(0);
  world.restart(world.three[0]);
  expect(await listed(world)).toMatchObject([{ usedBytes: 160_000, keys: 5000, appliedShards: 2 }]);
  expect(world.ask(['SET', 'big:new', ''], ['SET', 'other', '']).join()).toMatch(/OOM the prefix.*OK/);
  const finding = await world.find('prefix_full');
  expect(finding.commands[0]).toContain("quorate rules set 'big:*' --max-memory 200kb --evict never");
  expect((await rules(world, 'list')).out).toMatch(
    /big:\* +- +never +50.0 KiB +156.3 KiB +5000 +3\d\d % +full in 2 shards/,
  );
  await world.follow(finding);
  world.run(1_000);
  await world.untilGone('prefix_full');
  expect(world.ask(['SET', 'big:new', '']).join()).toContain('OK');
});

test('idle shards evict and expire existing keys; a prefix with a hash tag has its whole limit', async () => {
  const world = await DoctorWorld.settled(2, 2);
  for (const prefix of ['lru:', 'ttl:', '{t}:']) fill(world, prefix, 1000);
  world.run(10_000);
  expect((await rules(world, "set 'ttl:*' --ttl 1s")).err).toContain(
    'including existing keys, will expire within 1s',
  );
  await rules(world, "set 'ttl:*' --ttl 1s --yes");
  for (const prefix of ['lru:', '{t}:'])
    await rules(world, `set '${prefix}*' --max-memory 3200 --evict lru --yes`);
  expect((await listed(world)).map(({ keys }) => keys)).toEqual([100, 0, 100]);
  await rules(world, "remove 'lru:*'");
  expect(await listed(world)).toHaveLength(2);
  expect(fill(world, 'lru:', 1000)).toContain('OK');
});

test('invalid input gets a specific error', async () => {
  const world = await DoctorWorld.settled(1, 3);
  for (const [words, problem] of Object.entries({
    'set a --ttl 1s': 'expected a prefix followed by a single *',
    'set a*b* --ttl 1s': 'expected a prefix followed by a single *',
    'set a*': 'a rule needs one or more of',
    'set a* --ttl 30': 'ttl: expected a duration with a unit',
    'set a* --max-memory much': 'max-memory: expected a size',
    'set a* --evict all': 'evict: expected never, lfu, lru, volatile-lru',
    'remove a*': 'there is no rule for "a*"',
  }))
    expect((await rules(world, words)).err).toContain(problem);
});
