/** Ordered indexes as an operator sees them: with too little memory, and across crashes and restores. */
import { expect, test } from 'vitest';
import type { Kv } from '../../../src/shard/kv/index.js';
import type { RuleReport } from '../../../src/foundation/settings/index.js';
import { checkRuleUsage } from '../checks/rule-usage.js';
import { BackupWorld } from '../worlds/backup-world.js';

const ADD_RULE = "rules set 'e:*' --ordered";
const LONG_PREFIX = `e:{tag}${'x'.repeat(10_000)}`;

const kvsOf = ({ cluster }: BackupWorld): Kv[] => cluster.machines.flatMap(({ life }) => life?.kvs ?? []);

async function untilIndexed(world: BackupWorld): Promise<RuleReport | undefined> {
  world.until('indexed', 60_000, () =>
    kvsOf(world).every(({ rules }) => rules.indexes[0]?.isBuilding === false) ? null : 'not yet',
  );
  kvsOf(world).forEach(checkRuleUsage);
  return ((await world.json('rules list')) as { rules: RuleReport[] }).rules[0];
}

test('finding index_incomplete: an index that does not fit survives a crash, and is finished once it has memory', async () => {
  const world = new BackupWorld(1, 1, undefined, { nodes: 1, checkpointEntries: 16 });
  world.fill(LONG_PREFIX, 70);
  world.set('memory.max', '2mb');
  world.run(5000);
  expect((await world.quorate(ADD_RULE)).err).toContain("if the index doesn't fit in memory");
  await world.json(`${ADD_RULE} --yes`);
  world.run(2000);
  const { out } = await world.quorate('rules list');
  expect(out).toMatch(/INDEX[^]*KiB.*indexing in 1 shard/);
  expect((await world.quorate('doctor')).out).toMatch(/index of e:\* is incomplete in 1 shard/);

  // These entries cause a checkpoint.
  for (let i = 0; i < 20; i++) world.ask(['DEL', 'other']);
  world.run(2000);
  const machine = world.leaderOf(0);
  world.cluster.crash(machine, 'kill');
  world.cluster.start(machine);
  world.run(5000);
  expect((await world.quorate('rules list')).out).toBe(out);
  world.set('memory.max', '4mb');
  expect(await untilIndexed(world)).toMatchObject({ keys: 70, indexingShards: 0 });
});

test('an index gets the memory that other shards do not use', async () => {
  const world = new BackupWorld(2, 1, undefined, { nodes: 1 });
  world.fill(LONG_PREFIX, 134);
  world.set('memory.max', '6mb');
  world.run(5000);
  await world.json(`${ADD_RULE} --yes`);
  expect(await untilIndexed(world)).toMatchObject({ keys: 134 });
});

test.each(['', ' --max-memory 1kb --max-disk 1mb'])(
  'a restored cluster has the same index (options: "%s")',
  async (options) => {
    const source = new BackupWorld(2, 1, undefined, { nodes: 1 });
    await source.json(`${ADD_RULE}${options} --yes`);
    source.fill('e:', 200);
    const { indexBytes = 0 } = (await untilIndexed(source)) ?? {};
    await source.json('backup create backups');
    await source.json('backup verify backups');
    const copy = new BackupWorld(3, 2, source.store, { nodes: 1 });
    await copy.json('restore backups');
    expect(await untilIndexed(copy)).toMatchObject({ keys: 200, indexBytes });
    expect(indexBytes).toBeGreaterThan(0);
  },
);
