/**
 * `quorate shard split`, `merge` and `move-slots` as an administrator types them, and how other commands report them.
 */
import { expect, test } from 'vitest';

import type { SlotMigrationInfo, PlanInfo } from '../../../src/foundation/ports/index.js';
import { DoctorWorld } from '../worlds/doctor-world.js';

type Reply = {
  plan: PlanInfo & { slotMigration: SlotMigrationInfo };
  plans: PlanInfo[];
  later: SlotMigrationInfo[];
};

function slotsOf(world: DoctorWorld): string[] {
  const shards = world.look()?.shards.slice(1) ?? [];
  return shards.map(({ id, firstSlot, lastSlot }) =>
    firstSlot > lastSlot ? `${id}` : `${id}:${firstSlot}-${lastSlot}`,
  );
}

test('a shard is split, its slots are moved, and the parts are merged again', async () => {
  const world = await DoctorWorld.settled(1, 1);
  const keys = world.fill('key:', 300);
  const before = world.contents(keys);

  const preview = await world.json<Reply>('shard split 1 --into 3 --dry-run');
  const parts = [preview.plan.slotMigration, ...preview.later];
  expect(parts.map(({ firstSlot }) => firstSlot)).toEqual([10_922, 5461]);
  for (const { totalKeys } of parts) expect(Math.abs(totalKeys - 100)).toBeLessThan(30);
  expect(slotsOf(world)).toEqual(['1:0-16383']);

  const { plans } = await world.json<Reply>('shard split 1 --into 3');
  expect(plans).toMatchObject(
    parts.map(({ totalKeys }) => ({ state: 'done', slotMigration: { sentKeys: totalKeys } })),
  );
  expect(slotsOf(world)).toEqual(['1:0-5460', '3:5461-10921', '2:10922-16383']);

  expect(await world.quorate('shard merge 1 2')).toMatchObject({
    code: 2,
    err: expect.stringContaining("aren't neighbors"),
  });
  expect((await world.quorate('shard move-slots 100-5460 --to 3')).out).toMatch(
    /^plan \d+ \(move-slots\): done, moved slots 100-5460 from shard 1 to shard 3/,
  );
  await world.json('shard merge 3 1');
  expect((await world.quorate('shard list')).out).toMatch(
    /\n3 +0-10921 .*\n2 +10922-16383 .*\nshard 1 has no slots, and will be deleted\n$/,
  );
  expect((await world.quorate('status')).out).toContain('3 nodes, 2 shards,');
  expect((await world.quorate('shard split 1')).err).toContain('shard 1 has no slots');
  expect(world.contents(keys)).toBe(before);

  world.set('internal.retireAfterMs', '1s');
  world.settle(({ shards }) => shards.length === 3);
  const { out } = await world.quorate('events --kind slot_migration,shard_retired');
  expect(out).toMatch(/slots 10922-16383 moved from shard 1 to shard 2[^]*shard 1 was deleted/);
  const page = world.pageAt(world.leaderOf(0).settings.http);
  expect(page).toContain('quorate_slot_migrations_total{kind="split",outcome="done"} 2');
  expect(page).toMatch(/quorate_slot_migration_copied_bytes_total [1-9]/);
});

test('a split halves the data, and a plan can be paused, resumed and aborted', async () => {
  const world = await DoctorWorld.settled(1, 2);
  // The slots of these tags are 15495 and 11298.
  const keys = [...world.fill('{a}', 20, 30_000), ...world.fill('{d}', 20, 30_000)];
  const before = world.contents(keys);
  world.set('shards.copyBytesPerSecondMax', '64kb');
  const { plan } = await world.json<Reply>('shard split 1 --no-wait');
  expect(plan.slotMigration.firstSlot).toBeGreaterThanOrEqual(11_298);
  expect(plan.slotMigration.firstSlot).toBeLessThanOrEqual(15_495);
  world.run(3000);
  expect((await world.quorate('status')).out).toMatch(
    /shard 2 gets its slots once plan[^]*copying, \d+ keys?, .* of about/,
  );
  expect(await world.quorate('shard split 1 --dry-run')).toMatchObject({
    code: 3,
    out: expect.stringContaining('would be rejected: '),
  });
  expect((await world.quorate('shard split 1')).code).toBe(3);

  expect((await world.quorate(`plan pause ${plan.id}`)).out).toContain('(split): paused, slots');
  expect((await world.quorate('plan list')).out).toMatch(/split +- +paused +\d+% \(copying\)/);
  await world.json(`plan resume ${plan.id}`);
  expect((await world.quorate(`plan abort ${plan.id} --yes --wait`)).out).toContain(
    'aborted, no keys were moved',
  );
  expect((await world.quorate('events --kind slot_migration_aborted')).out).toContain(
    `plan ${plan.id} (split)`,
  );
  expect(slotsOf(world)[0]).toBe('1:0-16383');
  expect(world.contents(keys)).toBe(before);
});
