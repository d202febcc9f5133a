/** Backups and restores in a cluster whose shards split and merge (docs/decisions/0115-changing-shards.md). */
import { expect, test } from 'vitest';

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

test('a backup and a hand-over wait for each other, and the first backup after one is full', async () => {
  const world = new ReshardingWorld(2, 1);
  const keys = world.fill('key:', 300);
  let id = 0;
  before(world, 'backupCut', () => {
    id = world.beginHandOver(merging(2, 1));
    world.run(3000);
    expect(world.look()?.plans.at(-1)?.handOver).toMatchObject({
      phase: 'waiting',
      note: 'a backup is running',
    });
  });
  await world.json(CREATE);
  expect(world.finish(id).state).toBe('done');

  id = world.beginHandOver(splitting(2, 100));
  world.stepTo('copying');
  expect((await world.quorate(`${CREATE} --incremental`)).err).toContain(
    `plan ${id} is moving keys between shards`,
  );
  const { base, shards } = newestManifest(world);
  expect([base, shards.map((shard) => shard.id)]).toEqual([null, [2, 3]]);
  expect(await world.json(`${CREATE} --incremental`)).toMatchObject({
    base: expect.any(String) as string,
    keys: 300,
  });

  const copy = new ReshardingWorld(3, 2, world.store, { nodes: 1 });
  copy.merge(3, 2);
  await copy.json('restore backups');
  expect(copy.contents(keys)).toBe(world.contents(keys));
});

test('a new backup queues behind a hand-over that waits for another backup', async () => {
  const world = new ReshardingWorld(1, 6, undefined, { nodes: 1 });
  world.fill('key:', 30);
  const askForOther = (action: 'take' | 'release'): void => {
    const request = { action, purpose: 'backup', id: 'other' } as const;
    world.cluster.call(world.leaderOf(0), 'holdHandOvers', request, () => undefined);
    world.run(200);
  };
  askForOther('take');
  const id = world.beginHandOver(splitting(1));
  let asks = 0;
  world.beforeCall = (method) => {
    if (method === 'holdHandOvers' && ++asks === 3) askForOther('release');
  };
  expect((await world.quorate(CREATE)).err).toContain(`plan ${id} is waiting to move keys`);
  expect(newestManifest(world).shards.map((shard) => shard.id)).toEqual([1, 2]);
});

test('a paused hand-over refuses a backup, and a backup that stalls loses its hold and fails', async () => {
  const world = new ReshardingWorld(1, 3);
  world.fill('key:', 300);
  world.set('shards.copyBytesPerSecondMax', '1kb');
  const id = world.beginHandOver(splitting(1));
  world.stepTo('copying');
  world.manage({ action: 'pause', plan: id });
  expect((await world.quorate(CREATE)).err).toContain(`quorate plan resume ${id}`);
  world.manage({ action: 'abort', plan: id });
  world.finish(id);

  before(world, 'backupCut', () => {
    const waiting = world.beginHandOver(splitting(1));
    world.run(50_000);
    world.finish(waiting);
  });
  expect((await world.quorate(CREATE)).err).toContain('keys may have moved to other shards');
  expect(world.store.files.size).toBe(0);
});

test('a hand-over waits for a restore, and an interrupted restore goes on after one', async () => {
  const world = new ReshardingWorld(2, 4, undefined, { nodes: 1 });
  const keys = world.fill('key:', 300);
  await world.json(CREATE);
  const copy = new ReshardingWorld(1, 5, world.store);
  let id = 0;
  copy.beforeCall = (method, _address, request) => {
    if (id !== 0) throw new Error('killed');
    if (method === 'restoreShard' && (request as { action: string }).action === 'put')
      id = copy.beginHandOver(splitting(1));
  };
  await expect(copy.quorate('restore backups')).rejects.toThrow('killed');
  copy.beforeCall = () => undefined;
  copy.run(30_000);
  expect(copy.plan(id)?.handOver?.phase).toBe('waiting');
  expect(copy.finish(id).state).toBe('done');
  await copy.json('restore backups');
  expect(copy.contents(keys)).toBe(world.contents(keys));
});
