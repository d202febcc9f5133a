/** Hash field expiry on several replicas and shards (docs/design/data.md#field-expiry). */
import { expect, test } from 'vitest';

import { ReshardingWorld } from '../worlds/resharding-world.js';
import { splitting } from './requests.js';

const FIELDS = Array.from({ length: 5000 }, (_, i) => `f${i}`);

/** Returns the integers in the replies, none of which may be an error. */
function integersOf(world: ReshardingWorld, lines: string): number[] {
  const replies = world.ask(...lines.split(', ').map((line) => line.split(' '))).join('');
  expect(replies).not.toMatch(/^-/m);
  return Array.from(replies.matchAll(/:(-?\d+)/g), ([, digits]) => Number(digits));
}

test('field expiries survive a split, a rename across shards, a crash and a restore', async () => {
  const world = new ReshardingWorld(1, 1);
  // After the split, the tags a and b are in different shards.
  world.ask(['HSETEX', '{a}large', 'EX', '40', 'FIELDS', '5000', ...FIELDS.flatMap((field) => [field, 'v'])]);
  integersOf(world, 'HSETEX {a}gone EX 40 FIELDS 1 f0 v, HSET {a}small f0 v f1 v f2 v f3 v f4 v');
  for (const key of ['{a}large', '{a}small'])
    integersOf(
      world,
      `MULTI, HEXPIRE ${key} 40 FIELDS 1 f0, HPEXPIRE ${key} 40000 FIELDS 1 f1, HPERSIST ${key} FIELDS 1 f1, ` +
        `HEXPIREAT ${key} 4000000000 FIELDS 1 f2, HPEXPIREAT ${key} 4000000000001 GT FIELDS 1 f2, ` +
        `HGETEX ${key} PX 1 FIELDS 1 f3, HGETDEL ${key} FIELDS 1 f4, HTTL ${key} FIELDS 1 f0, ` +
        `HPTTL ${key} FIELDS 1 f0, HEXPIRETIME ${key} FIELDS 1 f0, HPEXPIRETIME ${key} FIELDS 1 f0, EXEC`,
    );
  expect(world.finish(world.beginSlotMigration(splitting(1, 8192))).state).toBe('done');
  integersOf(world, 'RENAME {a}small {b}small, COPY {a}large {b}large');
  await world.json('backup create backups');
  const leader = world.leaderOf(2);
  world.cluster.crash(leader, 'power');
  world.cluster.start(leader);
  world.run(42_000);

  const stateOf = (each: ReshardingWorld): number[] =>
    integersOf(
      each,
      'DBSIZE, HLEN {a}large, HLEN {b}large, HLEN {b}small, HPEXPIRETIME {b}small FIELDS 2 f1 f2',
    );
  expect(stateOf(world)).toEqual([3, 2, 2, 2, -1, 4_000_000_000_001]);
  // Three trees of one page each, and less than another page for the rest.
  expect(world.number('MEMORY', 'USAGE', '{a}large')).toBeLessThan(4 * 2048);
  for (const shard of [1, 2]) expect((await world.quorate(`shard verify ${shard}`)).code).toBe(0);

  const restore = 'restore backups --prefix {a} --into';
  expect(await world.json(`${restore} kept:`)).toMatchObject({ keys: 1, expiredKeys: 1 });
  expect(await world.json(`${restore} rebased: --ttl rebase`)).toMatchObject({ keys: 2, expiredKeys: 0 });
  expect(integersOf(world, 'HLEN kept:large, HLEN rebased:large, HLEN rebased:gone')).toEqual([2, 4998, 1]);
});
