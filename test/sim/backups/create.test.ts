/** `quorate backup` against a simulated cluster: schedules, and targets and clusters that fail during a backup. */
import { expect, test } from 'vitest';

import { crc32 } from '../../../src/adapters/hashes.js';
import { decodeManifest, encodeManifest } from '../../../src/operations/backups/manifest.js';
import type { ControlMethods } from '../../../src/foundation/ports/index.js';
import { IncrementingWriter } from '../clients/incrementing-writer.js';
import { BackupWorld } from '../worlds/backup-world.js';

const CREATE = 'backup create backups';

async function states(world: BackupWorld): Promise<string[]> {
  const { backups } = JSON.parse((await world.quorate('backup list backups --json')).out) as {
    backups: { state: string }[];
  };
  return backups.map(({ state }) => state);
}

/** Restores the newest backup into a new single-node cluster. */
async function restored({ store }: BackupWorld): Promise<BackupWorld> {
  const copy = new BackupWorld(3, 99, store, { nodes: 1 });
  await copy.json('restore backups');
  return copy;
}

test('H1 a backup under load has every write that was acknowledged before it', async () => {
  const world = new BackupWorld(2, 1);
  const writer = new IncrementingWriter(world, world.three[0].settings.resp[0]?.address ?? '', 'counter');
  const copy = new BackupWorld(1, 2, world.store, { nodes: 1 });
  for (let run = 0; run < 2; run++) {
    let before = 0;
    world.beforeCall = (method) => {
      if (method !== 'backupCut') return;
      before ||= writer.replies.at(-1) ?? 0;
    };
    world.run(200);
    await world.json(CREATE);
    const after = (writer.replies.at(-1) ?? 0) + 1;
    copy.ask(['FLUSHALL']);
    await copy.json('restore backups');
    const value = copy.number('INCRBY', 'counter', '0');
    expect(before).toBeGreaterThan(0);
    expect(value).toBeGreaterThanOrEqual(before);
    expect(value).toBeLessThanOrEqual(after);
  }
  expect(writer.errors).toEqual([]);
});

test('H1 a replica that missed writes does not supply stale state to a backup', async () => {
  const world = new BackupWorld(1, 3);
  const keys = world.fill('old:', 5);
  const leader = world.leaderOf(1);
  const asked = world.machineOf(
    world.shard(1).replicas.find(({ node }) => node !== leader.nodeId)?.node ?? 0,
  );
  world.beforeCall = (method) => {
    if (method !== 'backupCheckpoint') return;
    world.beforeCall = () => undefined;
    world.cluster.crash(asked, 'kill');
    keys.push(...world.fill('new:', 5));
    world.cluster.start(asked);
  };
  await world.json(CREATE);
  expect((await restored(world)).contents(keys)).toBe(world.contents(keys));
});

test('H2 a backup replays the writes between its checkpoints and its cut: scripts, large values, databases and expiries', async () => {
  const world = new BackupWorld(2, 4);
  const keys = [...world.fill('key:', 200, 100), 'random'];
  world.beforeCall = (method) => {
    if (method !== 'backupCut') return;
    world.beforeCall = () => undefined;
    world.ask(
      ['DEL', 'key:1'],
      ['APPEND', 'key:3', 'b'],
      ['EXPIRE', 'key:4', '5000'],
      ['PEXPIRE', 'key:5', '1'],
    );
    world.ask([
      'EVAL',
      "return redis.call('SET', KEYS[1], math.random(1e9) .. redis.call('TIME')[1])",
      '1',
      'random',
    ]);
    world.ask(['SET', 'large', 'x'.repeat(1 << 20)], ['SELECT', '7'], ['SET', 'key:6', 'seven']);
    keys.push(...world.fill('{a}', 1300, 1));
  };
  await world.json(CREATE);
  const copy = await restored(world);
  expect(copy.contents(keys)).toBe(world.contents(keys));
  expect([copy.number('TTL', 'key:4') > 4000, copy.number('STRLEN', 'large')]).toEqual([true, 1 << 20]);
  expect(copy.ask(['SELECT', '7'], ['GET', 'key:6']).join()).toContain('seven');
});

test('H2 a backup is rejected if its files produce a state that differs from the original', async () => {
  const world = new BackupWorld(1, 4, undefined, { nodes: 1 });
  world.fill('key:', 5);
  await world.json(CREATE);
  const name = world.store.find('manifest.json');
  const manifest = decodeManifest(name, world.store.files.get(name) ?? new Uint8Array(), crc32);
  const shards = manifest.shards.map((shard) => ({ ...shard, stateHash: '0'.repeat(16) }));
  world.store.files.set(name, encodeManifest({ ...manifest, shards }, crc32));
  expect((await world.quorate('backup verify backups')).out).toContain('had at the cut');
  expect([(await world.quorate('restore backups --into a:')).code, world.number('DBSIZE')]).toEqual([1, 5]);
});

test('a schedule keeps the configured number of backups and continues after a failure', async () => {
  const world = new BackupWorld(1, 5);
  world.fill('key:', 10);
  const listeners = new Set<() => void>();
  world.tty = { onInterrupt: (listener) => (listeners.add(listener), () => void listeners.delete(listener)) };
  let begun = 0;
  world.store.onStep = (operation, name) => {
    if (operation !== 'write' || !name.endsWith('/meta')) return;
    if (++begun === 2) throw new Error('the disk is away');
    if (begun < 5) return;
    for (const listener of listeners) listener();
    throw new Error('the process has ended');
  };
  const beganMs = world.loop.now();
  const { code, out, err } = await world.quorate(`${CREATE} --every 5s --keep 2 --json`);
  expect([code, out.trimEnd().split('\n').length]).toEqual([0, 3]);
  expect(err).toMatch(/the backup failed: .*the disk is away.*\n.*retrying in 5 s/);
  expect(Math.round((world.loop.now() - beganMs) / 5000)).toBe(4);
  expect(await states(world)).toEqual(['complete', 'complete']);
});

test('--keep spares a backup that another command is still writing, and removes an abandoned backup', async () => {
  const world = new BackupWorld(1, 12, undefined, { nodes: 1 });
  const { store } = world;
  const other = new BackupWorld(1, 13, store, { nodes: 1 });
  await other.json(CREATE);
  other.run(1_000);
  await other.json(CREATE);
  const name = store.find('manifest.json');
  const manifest = store.files.get(name) ?? new Uint8Array();
  store.files.delete(name);
  const abandoned = '2020-01-01T00-00-00.000Z-0123abcd/meta';
  store.files.set(abandoned, new Uint8Array(1));
  world.run(other.loop.now() + 10_000);
  await world.json(CREATE);
  world.run(1_000);
  await world.json(`${CREATE} --keep 1`);
  store.files.set(name, manifest);
  expect([await states(world), store.files.size]).toEqual([['complete', 'complete', 'complete'], 9]);
});

test('the rate limit is enforced and progress is shown', async () => {
  const world = new BackupWorld(2, 6);
  world.fill('key:', 300, 1000);
  const beganMs = world.loop.now();
  const { err, out } = await world.quorate(`${CREATE} --rate 10kb`);
  expect((world.loop.now() - beganMs) / 1000).toBeGreaterThan(29);
  expect(err).toMatch(/copying shard 2 of 2: [\d.]+ KiB at [\d.]+ KiB\/s, \d+ s left/);
  expect(out).toMatch(/300 keys in 2 shards.* read at (9|10)\.\d KiB\/s/);
});

test('H3 a backup to a target that is full or loses a file fails with a message and leaves nothing behind', async () => {
  const world = new BackupWorld(2, 7);
  const { store } = world;
  world.fill('key:', 100);
  store.onStep = (operation, name) => {
    if (operation === 'chunk' && name.includes('shard-2'))
      throw Object.assign(new Error('no space left on device'), { code: 'ENOSPC' });
  };
  const full = await world.quorate(CREATE);
  expect(full.err).toMatch(/shard-2.ckpt in backups failed: no space left.*\n.*the target is full/);
  expect([full.code, store.files.size]).toEqual([1, 0]);

  store.onStep = (_, name) => void (name.endsWith('/meta') && store.files.delete(store.find('shard-1.ckpt')));
  const lossy = await world.quorate(CREATE);
  expect(lossy.err).toMatch(/backups has lost a file: .*shard-1.ckpt is missing/);
  expect([lossy.code, store.files.size]).toEqual([1, 0]);
  expect(await world.json('status')).toMatchObject({ backup: { last: null } });

  store.onStep = () => undefined;
  await world.json(CREATE);
  store.files.delete(store.find('shard-1.ckpt'));
  await world.json(CREATE);
  expect(await states(world)).toEqual(['corrupt', 'complete']);
  expect(await world.json('backup verify backups')).toMatchObject({ good: true, keys: 100 });
});

test('a backup that fails in the middle of a checkpoint makes the node close that file', async () => {
  const world = new BackupWorld(1, 3, undefined, { nodes: 1 });
  world.fill('key:', 1500, 1000);
  let read: ControlMethods['backupRead']['request'] = { handle: 0, offset: 0, release: false };
  world.beforeCall = (method, _address, request) => {
    if (method === 'backupRead') read = { ...(request as typeof read), release: false };
  };
  world.store.onStep = (operation) => {
    if (operation === 'chunk') throw Object.assign(new Error('no space left on device'), { code: 'ENOSPC' });
  };
  expect((await world.quorate(CREATE)).code).toBe(1);
  world.run(500);
  let reply = '';
  const { client } = world.network.control(world.loop.owner());
  client.call(
    world.three[0].settings.grpc,
    'backupRead',
    read,
    1_000,
    (failure) => (reply = failure?.message ?? 'a page'),
  );
  world.run(1_000);
  expect([read.handle > 0, reply]).toEqual([true, expect.stringContaining('has closed the checkpoint')]);
});

test('H4 a slow target blocks no client, and the log is kept while newer checkpoints are written', async () => {
  const world = new BackupWorld(1, 8, undefined, { checkpointEntries: 16 });
  const keys = world.fill('key:', 600, 1000);
  let checkpoints = 0;
  world.beforeCall = (method) => void (method === 'backupCheckpoint' && checkpoints++);
  world.store.onStep = (operation, name) => {
    if (operation !== 'chunk' || !name.includes('shard')) return;
    for (const key of keys.slice(0, 40)) world.ask(['APPEND', key, 'x']);
    world.run(20_000);
  };
  await world.json(CREATE);
  world.store.onStep = () => undefined;
  expect([checkpoints, (await restored(world)).contents(keys)]).toEqual([1, world.contents(keys)]);
});

test('H4 a backup continues while its node is killed, a node joins and replicas move', async () => {
  const world = new BackupWorld(3, 9);
  const keys = world.fill('key:', 1200, 1000);
  const before = world.contents(keys);
  const asked = new Set<string>();
  world.beforeCall = (method, address, request) => {
    if (method !== 'backupRead' || (request as { offset: number }).offset === 0) return;
    const machine = world.cluster.machines.find(({ settings }) => settings.grpc === address);
    if (asked.add(address).size > 1 || !machine?.life) return;
    world.cluster.crash(machine, 'kill');
    const added = world.cluster.add();
    world.cluster.start(added);
    world.run(3_000);
    world.cluster.start(machine);
    world.until('moved', 60_000, () =>
      (world.cluster.status(added)?.replicas.length ?? 0) >= 2 ? null : 'not yet',
    );
  };
  await world.json(CREATE);
  expect(asked.size).toBeGreaterThan(1);
  expect((await restored(world)).contents(keys)).toBe(before);
});

test('a node that is short of disk space writes no checkpoint for a backup, and another replica is used', async () => {
  const world = new BackupWorld(1, 11);
  const leader = world.leaderOf(1);
  const followers = world.three.filter((machine) => machine !== leader);
  const reserve = Number(
    /quorate_disk_reserve_bytes (\d+)/.exec(world.pageAt(leader.settings.http) ?? '')?.[1],
  );
  world.fill('key:', 100, 1000);
  for (const { disk } of followers) disk.freeBytes = reserve + 50_000;
  world.run(3_000);
  const asked: string[] = [];
  world.beforeCall = (method, address) => void (method === 'backupCheckpoint' && asked.push(address));
  expect(await world.json(CREATE)).toMatchObject({ keys: 100 });
  expect(asked.slice(2)).toEqual([leader.settings.grpc]);
});

test('H3 a backup that is killed at any step is either complete or unfinished, and older backups stay intact', async () => {
  const world = new BackupWorld(2, 10);
  let steps = 0;
  for (let isKilled = true; isKilled; steps++) {
    world.fill('key:', 20);
    await world.json(`${CREATE} --keep 1`);
    expect((await states(world)).filter((state) => state !== 'unfinished')).toEqual(['complete']);
    world.ask(['SET', 'key:1', 'changed']);
    isKilled = await world.kill(`${CREATE} --keep 1`, steps);
    expect((await states(world)).filter((state) => state !== 'unfinished').join()).toMatch(
      /^complete(,complete)?$/,
    );
    expect(await world.json('backup verify backups')).toMatchObject({ good: true, keys: 20 });
  }
  expect(steps).toBeGreaterThan(30);
});

test.each(['shard-1.ckpt', 'meta', 'manifest.json'])(
  'a backup fails if the target returns different bytes for %s',
  async (ending) => {
    const world = new BackupWorld(1, 1, undefined, { nodes: 1 });
    const { store } = world;
    world.fill('key:', 20);
    await world.json('config set rebalance manual');
    store.onStep = (operation, name) => {
      const bytes = store.files.get(name);
      if (operation === 'read' && name.endsWith(ending) && bytes)
        store.files.set(name, bytes.with(0, ~(bytes[0] ?? 0)));
    };
    const { code, err } = await world.quorate('backup create backups');
    expect([code, err, store.files.size]).toEqual([1, expect.stringContaining(`${ending} is corrupt`), 0]);
  },
);

test('list and verify accept the connection options of the other commands', async () => {
  const world = new BackupWorld(1, 1, undefined, { nodes: 1 });
  await world.json('backup create backups');
  for (const verb of ['list', 'verify'])
    expect(
      (await world.type(`quorate backup ${verb} backups --endpoint 10.0.0.1:1 --user ann --tls`)).code,
    ).toBe(0);
});
