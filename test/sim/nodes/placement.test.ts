/** `quorate place` on real nodes in simulated time: the command, crashes in each step, memory, and backups. */
import { expect, test } from 'vitest';

import { META_GROUP } from '../../../src/foundation/base/index.js';
import type { Kv } from '../../../src/shard/kv/index.js';
import { EMPTY_META, openSlotMigration, placementsOf } from '../../../src/cluster/meta/index.js';
import type { PlaceRequest } from '../../../src/foundation/ports/index.js';
import type { CreateSimNode } from '../world/cluster.js';
import { BackupWorld } from '../worlds/backup-world.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import type { PlainWorld } from '../worlds/plain-world.js';

const stateOf = (world: PlainWorld) => world.checkers.truth.state ?? EMPTY_META;
const isMoving = (world: PlainWorld): boolean => openSlotMigration(stateOf(world)) !== undefined;
const countOk = (replies: readonly string[]): number =>
  replies.filter((reply) => reply.includes('OK')).length;

/** Starts the call, and returns a function that reports its current outcome. */
function begin(world: PlainWorld, request: PlaceRequest): () => string {
  let outcome = 'pending';
  world.cluster.call(world.leaderOf(META_GROUP), 'place', request, (failure) => {
    outcome = failure === null ? 'done' : `${failure.code}: ${failure.message}`;
  });
  return () => outcome;
}

test('the advice for SWAPDB also works for databases that a merge has put in one shard', async () => {
  const world = new BackupWorld(3, 1);
  for (const id of [1, 2]) await world.json(`place database ${id} --shard ${id}`);
  world.merge(1, 2);
  const [error = ''] = world.ask(['SWAPDB', '1', '2']);
  const commands = error.match(/place database \d+ --shard/g) ?? [];
  expect(commands).toHaveLength(2);
  for (const command of commands) await world.json(`${command} 1`);
  expect(world.ask(['SWAPDB', '1', '2'])[0]).toContain('OK');
  expect(await world.json('place database 2 --shard 1')).toMatchObject({ changed: false });
});

test('presets place their keys, protect them, and can be run again', async () => {
  const world = new BackupWorld(4, 1);
  world.set('shards.autoPlace', 'off');
  await world.json("rules set 'bull:*' --max-memory 1mb --yes");
  expect(await world.json('place bullmq')).toMatchObject({
    prefix: 'bull:',
    shard: 1,
    changed: true,
    rule: { evict: 'never', redeliver: true, maxMemoryBytes: 2 ** 20 },
  });
  // More than a quarter of the rule's limit.
  const keys = world.fill('bull:', 90, 10_000);
  expect(world.ask(['RENAME', 'bull:1', 'bull:2'])[0]).toContain('OK');
  expect((await world.quorate('place bull')).out).toMatch(/^prefix bull: was already placed in shard 1\n/);
  expect((await world.quorate('place celery --database 1')).out).toMatch(
    /^database 1 is now placed in shard 2\n/,
  );
  expect((await world.quorate('place list')).out).toMatch(
    /\ndatabase 1 +2 +4096 +keys are never evicted.*\nprefix bull: +1 /,
  );

  // The existing keys determine which shard gets a wider placement.
  expect(await world.json('place sidekiq')).toMatchObject({ database: 0, shard: 1, queue: true });
  expect(await world.json('place remove database 0')).toMatchObject({ changed: true });
  expect((await world.quorate('place remove bullmq')).out).toMatch(/^prefix bull: is no longer placed\n/);
  expect(await world.json('place remove bullmq')).toMatchObject({ changed: false });
  expect(world.number('DEL', ...keys)).toBe(89);
  expect(world.ask(['EVAL', "return redis.call('GET', 'bull:2')", '1', 'bull:1'])[0]).toContain(
    'non local key',
  );
  expect((await world.quorate('events')).out).toContain('prefix bull: is placed in shard 1');
  for (const words of [
    'prefix q',
    'prefix {a}',
    'prefix *',
    'database 16',
    'rq --shard 9',
    'remove database',
    'remove rq 1',
  ])
    expect((await world.quorate(`place ${words}`)).code, words).toBe(2);
});

test('a prefix inside a placed prefix is reported in the shard that has its keys', async () => {
  const world = new BackupWorld(4, 1);
  await world.json('place prefix app:old: --shard 2');
  await world.json('place prefix app: --shard 3');
  expect(await world.json('place prefix app:old:')).toMatchObject({ shard: 3, changed: false });
  expect(await world.json('place prefix app:new:')).toMatchObject({ shard: 3, changed: true });
  const rejected = await world.quorate('place prefix app:other: --shard 4');
  expect(rejected.err).toContain('prefix app: already includes these keys and is placed in shard 3');
  world.fill('app:new:', 10, 10);
  expect(await world.json('place remove prefix app:')).toMatchObject({ changed: true });
});

test('a placement over keys in several shards moves them to the shard that has the most, and back', async () => {
  const world = new BackupWorld(4, 2);
  const keys = [
    ...world.fill('rq:', 100, 10),
    ...world.fill('rq:{a}', 100, 10),
    ...world.fill('other:', 100, 10),
  ];
  world.ask(['RPUSH', 'rq:queue', ...keys], ['SELECT', '9'], ['SET', 'rq:{c}', 'nine']);
  const before = world.contents(keys);
  const expectAllKeys = (): void => {
    expect([world.contents(keys), world.number('LLEN', 'rq:queue'), world.number('DBSIZE')]).toEqual([
      before,
      300,
      301,
    ]);
    expect(world.ask(['SELECT', '9'], ['GET', 'rq:{c}'])[1]).toContain('nine');
  };
  expect(await world.json('place rq')).toMatchObject({ shard: 4 });
  expectAllKeys();
  expect(
    world.number('EVAL', "return redis.call('EXISTS', unpack(ARGV))", '1', 'rq:1', ...keys.slice(0, 200)),
  ).toBe(200);
  expect(await world.json('place rq --shard 2')).toMatchObject({ shard: 2 });
  expectAllKeys();
  await world.json('place remove rq');
  expectAllKeys();
});

test('a command waits for another change that is in progress', async () => {
  const world = new BackupWorld(2, 11, undefined, { nodes: 1 });
  begin(world, { action: 'add', prefix: 'rq:' });
  world.stepUntil('begun', 5000, () => isMoving(world));
  await world.json('place bullmq');
  expect(placementsOf(stateOf(world)).list).toHaveLength(2);
});

const CRASHES = (['begun', 'copying', 'committed'] as const).flatMap((step) =>
  (['the coordinator', 'a leader', 'all nodes'] as const).map((victim) => [victim, step] as const),
);

test.each(CRASHES)('after a crash of %s when a placement is %s, all keys arrive', (victim, step) => {
  const kvs: Kv[] = [];
  const createNode: CreateSimNode = (ports, settings, onRaft, onKv) =>
    nodeUnderTest(null)(ports, settings, onRaft, (...args) => {
      kvs.push(args[0]);
      onKv?.(...args);
    });
  const world = new BackupWorld(3, 4, undefined, { createNode });
  const coordinator = world.leaderOf(META_GROUP);
  const leader = [1, 2, 3].map((shard) => world.leaderOf(shard)).find((machine) => machine !== coordinator);
  const victims =
    victim === 'all nodes' ? world.three : [victim === 'a leader' ? (leader ?? coordinator) : coordinator];
  const keys = world.fill('rq:', 30, 10);
  const isPlaced = (): boolean => !placementsOf(stateOf(world)).isEmpty;

  begin(world, { action: 'add', prefix: 'rq:' });
  world.stepUntil('begun', 5000, () => isMoving(world));
  if (step === 'copying')
    world.stepUntil(step, 5000, () => kvs.some(({ ownership }) => ownership.next !== null));
  if (step === 'committed') world.stepUntil(step, 5000, isPlaced);
  for (const machine of victims) world.cluster.crash(machine, 'kill');
  for (const machine of victims) world.cluster.start(machine);
  world.until('moved', 30_000, () => (world.cluster.ready && !isMoving(world) ? null : 'not yet'));
  expect([isPlaced(), world.number('EXISTS', ...keys), world.number('DBSIZE')]).toEqual([true, 30, 30]);
  expect(countOk(world.ask(['RENAME', 'rq:1', 'rq:2']))).toBe(1);
});

test.each(['none', 'lfu'])(
  'a placed queue outgrows its even share without an error, with eviction policy %s',
  async (policy) => {
    const world = new BackupWorld(8, 5);
    await world.json('config set memory.max 32mb --yes');
    await world.json(`config set eviction.policy ${policy} --yes`);
    await world.json(policy === 'none' ? 'place bullmq' : 'place sidekiq --database 1');
    world.run(12000);
    const value = 'v'.repeat(25_000);
    const write = (database: string, prefix: string, count: number): number => {
      let written = 0;
      for (let at = 0; at < count; at += 10) {
        const sets = Array.from({ length: 10 }, (_, i) => ['SET', `${prefix}${at + i}`, value]);
        written += countOk(world.ask(['SELECT', database], ...sets)) - 1;
      }
      return written;
    };
    // A cache fills all memory first.
    if (policy === 'lfu') expect(write('0', 'cache:', 1200)).toBe(1200);
    // This writes 12.5 MB, while an even share is 3.7 MB.
    expect(write('1', 'bull:', 500)).toBe(500);
    expect(world.ask(['SELECT', '1'], ['DBSIZE'])[1]).toContain('500');
  },
);

test('after one wait, writes to a queue that has used all available memory are rejected immediately', async () => {
  const world = new BackupWorld(2, 6, undefined, { nodes: 1 });
  await world.json('config set memory.max 4mb --yes');
  await world.json('place rq');
  world.run(12000);
  let number = 0;
  const push = (): string => world.ask(['SET', `rq:${number++}`, 'v'.repeat(100_000)]).join();
  while (number < 50 && !push().includes('OOM'));
  const beganMs = world.loop.now();
  expect(push()).toContain('OOM');
  expect(world.loop.now() - beganMs).toBeLessThan(100);
});

test('a restore recreates the placements before the keys, with any number of shards', async () => {
  const source = new BackupWorld(4, 7, undefined, { nodes: 1 });
  await source.json('place bullmq --shard 4');
  await source.json('place celery --database 2');
  const keys = [...source.fill('bull:', 50), ...source.fill('other:', 50)];
  source.ask(['SELECT', '2'], ['MSET', 'a', '1', 'b', '2']);
  await source.json('backup create backups');
  const copy = new BackupWorld(3, 8, source.store, { nodes: 1 });
  await copy.json('restore backups');
  expect(copy.contents(keys)).toBe(source.contents(keys));
  expect(copy.ask(['SELECT', '2'], ['RENAME', 'a', 'b'])[1]).toContain('OK');
  expect(await copy.json('place list')).toMatchObject({
    placements: [{ database: 2, queue: true }, { prefix: 'bull:' }],
  });
});

test('a placement does not wait for a backup, and the backup includes it', async () => {
  const world = new BackupWorld(2, 9, undefined, { nodes: 1 });
  const keys = world.fill('rq:', 20);
  world.beforeCall = (method) => {
    if (method !== 'backupCut' || stateOf(world).plans.length > 0) return;
    begin(world, { action: 'add', prefix: 'rq:' });
    world.run(2000);
    expect(stateOf(world).plans[0]?.slotMigration?.isCommitted).toBe(true);
  };
  await world.json('backup create backups');
  const copy = new BackupWorld(3, 10, world.store, { nodes: 1 });
  expect(await copy.json('restore backups')).toMatchObject({ keys: 20 });
  expect([copy.contents(keys), stateOf(copy).placements?.list.length]).toEqual([world.contents(keys), 1]);
});
