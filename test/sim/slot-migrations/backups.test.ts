/** Backups and restores in a cluster whose shards split and merge (docs/design/moving-keys.md#restores). */
import { expect, test } from 'vitest';

import type { RestoreState } from '../../../src/foundation/ports/index.js';
import type { Manifest } from '../../../src/operations/backups/manifest.js';
import { ReshardingWorld } from '../worlds/resharding-world.js';
import { merging, splitting } from './requests.js';

const CREATE = 'backup create backups';

function newestManifest({ store }: ReshardingWorld): Manifest {
  return JSON.parse(Buffer.from(store.files.get(store.find('manifest.json')) ?? []).toString()) as Manifest;
}

/** Runs `act` once, before the command's first call of this method. */
function before(world: ReshardingWorld, method: string, act: () => void): void {
  world.beforeCall = (called) => {
    if (called !== method) return;
    world.beforeCall = () => undefined;
    act();
  };
}

test('a merge and a split run during a backup, and the backup has the shards as of its cut', async () => {
  const world = new ReshardingWorld(2, 1);
  const keys = world.fill('key:', 300);
  before(world, 'backupCut', () => {
    expect(world.finish(world.beginSlotMigration(merging(2, 1))).state).toBe('done');
    expect(world.finish(world.beginSlotMigration(splitting(2, 100))).state).toBe('done');
  });
  expect(await world.json(CREATE)).toMatchObject({ keys: 300 });
  expect(newestManifest(world).shards.map((shard) => shard.id)).toEqual([2, 3]);
  const copy = new ReshardingWorld(3, 2, world.store, { nodes: 1 });
  copy.merge(3, 2);
  await copy.json('restore backups');
  expect(copy.contents(keys)).toBe(world.contents(keys));
});

test('a backup during a paused slot migration has each key once', async () => {
  const world = new ReshardingWorld(2, 3, undefined, { nodes: 1 });
  const keys = world.fill('key:', 300, 1000);
  world.set('shards.copyBytesPerSecondMax', '20kb');
  const id = world.beginSlotMigration(merging(2, 1));
  world.stepTo('copying');
  world.run(3000);
  world.manage({ action: 'pause', plan: id });
  await world.json(CREATE);
  const copy = new ReshardingWorld(1, 2, world.store, { nodes: 1 });
  expect(await copy.json('restore backups')).toMatchObject({ keys: 300 });
  expect(copy.contents(keys)).toBe(world.contents(keys));
});

test('a new restore queues behind a slot migration that is waiting for another restore', async () => {
  const world = new ReshardingWorld(1, 6, undefined, { nodes: 1 });
  world.fill('key:', 30);
  await world.json(CREATE);
  const askForOther = (action: 'take' | 'release'): void => {
    world.cluster.call(world.leaderOf(0), 'holdSlotMigrations', { action, id: 'other' }, () => undefined);
    world.run(200);
  };
  askForOther('take');
  const id = world.beginSlotMigration(splitting(1));
  let asks = 0;
  world.beforeCall = (method) => {
    if (method === 'holdSlotMigrations' && ++asks === 3) askForOther('release');
  };
  expect((await world.quorate('restore backups --into old:')).err).toContain(
    `plan ${id} is waiting to move keys`,
  );
  expect(world.number('DBSIZE')).toBe(60);
});

test('a restore is rejected during a paused slot migration, and a stalled restore stops blocking slot migrations and fails', async () => {
  const world = new ReshardingWorld(1, 3);
  world.fill('key:', 300);
  await world.json(CREATE);
  world.set('shards.copyBytesPerSecondMax', '1kb');
  const id = world.beginSlotMigration(splitting(1));
  world.stepTo('copying');
  world.manage({ action: 'pause', plan: id });
  expect((await world.quorate('restore backups --into old:')).err).toContain(`quorate plan resume ${id}`);
  const copy = new ReshardingWorld(1, 7, world.store, { nodes: 1 });
  copy.beforeCall = (method, _address, request) => {
    if (method !== 'restoreState' || (request as { restore?: RestoreState }).restore?.shardsDone !== 1)
      return;
    copy.beforeCall = () => undefined;
    const waiting = copy.beginSlotMigration(splitting(1));
    copy.run(50_000);
    copy.finish(waiting);
  };
  expect((await copy.quorate('restore backups --no-settings')).err).toContain(
    'keys may have moved to other shards',
  );
});

test('a slot migration waits for a restore, and an interrupted restore resumes after a slot migration', async () => {
  const world = new ReshardingWorld(2, 4, undefined, { nodes: 1 });
  const keys = world.fill('key:', 300);
  await world.json(CREATE);
  const copy = new ReshardingWorld(1, 5, world.store);
  let id = 0;
  copy.beforeCall = (method, _address, request) => {
    if (id !== 0) throw new Error('killed');
    if (method === 'restoreShard' && (request as { action: string }).action === 'put')
      id = copy.beginSlotMigration(splitting(1));
  };
  await expect(copy.quorate('restore backups')).rejects.toThrow('killed');
  copy.beforeCall = () => undefined;
  copy.run(30_000);
  expect(copy.plan(id)?.slotMigration?.phase).toBe('waiting');
  expect(copy.finish(id).state).toBe('done');
  await copy.json('restore backups');
  expect(copy.contents(keys)).toBe(world.contents(keys));
});
