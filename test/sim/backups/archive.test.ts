/** `quorate backup archive` and `quorate restore --at` against simulated clusters (docs/design/copies.md#backups-and-the-archive). */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import type { ArchivedCutSummary, TargetListing } from '../../../src/operations/backup.js';
import { timeText } from '../../../src/operations/text.js';
import { BackupWorld } from '../worlds/backup-world.js';
import { merging, splitting } from '../slot-migrations/requests.js';
import { ReshardingWorld } from '../worlds/resharding-world.js';

const ONE_NODE = { nodes: 1 } as const;

const listOf = (world: BackupWorld): Promise<TargetListing> => world.json('backup list backups');
const statesOf = async (world: BackupWorld): Promise<string[]> =>
  (await listOf(world)).backups.map(({ state }) => state);
const asked = (world: BackupWorld, lines: string): string[] =>
  world.ask(...lines.split(', ').map((line) => line.split(' ')));

/** Restores each cut into a cluster with a different topology, and returns the values of these keys. */
async function contentsAt(
  world: BackupWorld,
  cuts: readonly ArchivedCutSummary[],
  keys: readonly string[],
  flags = '',
): Promise<string[]> {
  const copy = new BackupWorld(3, 99, world.store, ONE_NODE);
  const contents: string[] = [];
  for (const { cutMs } of cuts) {
    copy.ask(['FLUSHALL']);
    expect(await copy.json(`restore backups --at ${timeText(cutMs)}${flags}`)).toMatchObject({ cutMs });
    contents.push(copy.contents(keys));
  }
  return contents;
}

test('H9 a restore to just before FLUSHALL has all keys, pending entries and expiries, and the settings of that time', async () => {
  const world = new BackupWorld(3, 1);
  const look = (at: BackupWorld): string[] =>
    asked(at, 'DBSIZE, GET key:7, LRANGE list 0 -1, XPENDING stream g, PEXPIRETIME list');
  let before: string[] = [];
  const { cuts } = await world.archive('', [
    () => {
      world.fill('key:', 100);
      asked(
        world,
        'RPUSH list a b, PEXPIREAT list 4102444800000, XADD stream 1-1 f v, XGROUP CREATE stream g 0',
      );
      asked(world, 'XREADGROUP GROUP g c STREAMS stream >, ACL SETUSER early on >secret +@all');
      before = look(world);
    },
    () => asked(world, 'FLUSHALL, ACL SETUSER late on >secret +@all'),
  ]);
  const [, good, flushed] = cuts as [ArchivedCutSummary, ArchivedCutSummary, ArchivedCutSummary];
  const at = `--at ${timeText(flushed.cutMs - 1)}`;
  const copy = new BackupWorld(2, 2, world.store, ONE_NODE);
  expect((await copy.quorate(`restore backups ${at}`)).out).toContain(`as of ${timeText(good.cutMs)}`);
  expect(look(copy)).toEqual(before);
  expect(asked(copy, 'ACL USERS').join()).toMatch(/^(?![^]*late)[^]*early/);

  expect(await world.json(`restore backups ${at} --prefix key: --into key:`)).toMatchObject({ keys: 100 });
  expect(await world.json(`restore backups ${at} --into ''`)).toMatchObject({ keys: 2, existingKeys: 100 });
  expect(look(world)).toEqual(before);
});

test('H10 the versions in a restored cluster exceed all versions in the archive, including those after the restored cut', async () => {
  const world = new BackupWorld(2, 3, undefined, ONE_NODE);
  world.fill('key:', 5);
  const { cuts } = await world.archive('', [() => world.fill('key:', 500)]);
  const versionsOf = ({ store }: BackupWorld): number[] =>
    [
      ...Buffer.from(store.files.get(store.find('.cut')) ?? [])
        .toString()
        .matchAll(/"version": (\d+)/g),
    ].map(([, n]) => Number(n));
  const highest = Math.max(...versionsOf(world));
  const copy = new BackupWorld(3, 4, world.store, ONE_NODE);
  await copy.json(`restore backups --backup ${cuts[0]?.id}`);
  world.store.files.clear();
  await copy.archive('', [() => copy.fill('key:', 50)]);
  expect([highest > 200, versionsOf(copy).map((version) => version > highest + 1e9)]).toEqual([
    true,
    [true, true, true],
  ]);
});

test('H9 the archive continues through a split, a merge, a leader failure and a new backup, and every cut can be restored', async () => {
  const world = new ReshardingWorld(2, 5);
  const keys = world.fill('key:', 100);
  const expected = [world.contents(keys)];
  const then = (act: () => void) => (): void => {
    act();
    world.fill('key:', 100, 10 + expected.length);
    expected.push(world.contents(keys));
  };
  const { cuts } = await world.archive(' --interval 20s', [
    then(() => world.finish(world.beginSlotMigration(splitting(1)))),
    then(() => world.restart(world.leaderOf(3))),
    then(() => world.finish(world.beginSlotMigration(merging(3, 1)))),
    then(() => world.restart(world.leaderOf(0))),
  ]);
  expect(await contentsAt(world, cuts, keys)).toEqual(expected);
  expect(await listOf(world)).toMatchObject({
    windows: [{ fromMs: cuts[0]?.cutMs, toMs: cuts[4]?.cutMs }],
    gaps: [],
  });
});

test('H9 after shard recover the archive follows the new history, and earlier cuts keep the old one', async () => {
  const world = new ReshardingWorld(1, 6, undefined, { nodes: 5, replicas: 3 });
  const keys = ['key:1', 'lost:1', 'later:1'];
  world.fill('key:', 5);
  const [survivor, ...doomed] = world
    .shard(1)
    .replicas.toSorted(
      (a, b) => Number(a.node === world.leaderOf(1).nodeId) - Number(b.node === world.leaderOf(1).nodeId),
    );
  const expected = [world.contents(keys)];
  const { cuts } = await world.archive('', [
    () => {
      world.cluster.crash(world.machineOf(survivor?.node ?? 0), 'kill');
      world.fill('lost:', 5);
      expected.push(world.contents(keys));
    },
    () => {
      for (const { node } of doomed) world.cluster.crash(world.machineOf(node), 'kill');
      world.cluster.start(world.machineOf(survivor?.node ?? 0));
      world.run(10_000);
      world.manage({ action: 'recover', group: 1, replica: survivor?.replica ?? 0 });
      world.run(10_000);
      world.fill('later:', 5);
      expected.push(world.contents(keys));
    },
  ]);
  expect(expected[2]).not.toContain('lost:1');
  expect(await contentsAt(world, cuts, keys)).toEqual(expected);
});

test('H11 a full target blocks no write, is reported, and leaves a gap in which no point can be restored', async () => {
  const world = new BackupWorld(2, 7, undefined, { ...ONE_NODE, checkpointEntries: 16 });
  const keys = world.fill('key:', 40);
  let failures = 0;
  let page = '';
  const fillUp = (): void => {
    world.store.onStep = (operation) => {
      if (operation !== 'write') return;
      for (const key of keys) expect(world.number('APPEND', key, 'x')).toBeGreaterThan(10);
      world.run(20_000);
      page = world.pageAt(world.three[0].settings.http) ?? '';
      if (++failures === 2) world.store.onStep = () => undefined;
      throw Object.assign(new Error('no space left on device'), { code: 'ENOSPC' });
    };
  };
  const { cuts, err } = await world.archive('', [() => undefined, fillUp, () => undefined]);
  expect(err).toMatch(/the archive is falling behind: .*no space left.*\n.*the target is full/);
  expect(page).toContain(`quorate_archive_last_cut_timestamp_seconds ${(cuts[1]?.cutMs ?? 0) / 1000}\n`);
  expect(page).toContain('quorate_archive_lag_limit_seconds 300\n');

  const { gaps } = await listOf(world);
  const [before, after] = cuts.slice(-2) as [ArchivedCutSummary, ArchivedCutSummary];
  expect(gaps).toMatchObject([{ fromMs: before.cutMs, toMs: after.cutMs }]);
  expect((await world.quorate('backup list backups')).out).toMatch(/restorable .*\ngap .*\nrestorable/);
  const rejected = await world.quorate(`restore backups --into old: --at ${timeText(before.cutMs + 1)}`);
  expect([rejected.code, world.number('DBSIZE')]).toEqual([3, 40]);
  expect(rejected.err).toMatch(new RegExp(`in a gap.*\n.*--backup ${before.id} .*--backup ${after.id} `));
  expect(await contentsAt(world, [after], keys)).toEqual([world.contents(keys)]);
  for (const [ms, what] of [
    [1e12, 'before the first cut'],
    [4e12, 'after the last cut'],
  ] as const)
    expect((await world.quorate(`restore backups --into old: --at ${ms}`)).err).toContain(what);
});

test('H11 an archive whose target keeps failing backs off, and leaves no files from the failed attempts', async () => {
  const world = new BackupWorld(1, 21, undefined, ONE_NODE);
  const failedMs: number[] = [];
  const breakTarget = (): void => {
    world.fill('key:', 5);
    world.store.onStep = (operation, name) => {
      if (operation !== 'read' || !name.endsWith('.log') || failedMs.length === 4) return;
      failedMs.push(world.loop.now());
      throw Object.assign(new Error('i/o error'), { code: 'EIO' });
    };
  };
  await world.archive('', [breakTarget]);
  expect(failedMs.slice(1).map((ms, i) => Math.round((ms - (failedMs[i] ?? 0)) / 1000))).toEqual([1, 2, 4]);
  expect([...world.store.files.keys()].filter((name) => /000001-.*log$/.test(name))).toHaveLength(1);
  expect(await world.json('backup verify backups')).toMatchObject({ good: true, keys: 5 });
});

test('H11 a node that is short of disk space keeps no log for the archive, which copies the shard again', async () => {
  const world = new BackupWorld(1, 8, undefined, { ...ONE_NODE, checkpointEntries: 16 });
  const keys = world.fill('key:', 60);
  const [{ disk, settings }] = world.three;
  const reserve = Number(/quorate_disk_reserve_bytes (\d+)/.exec(world.pageAt(settings.http) ?? '')?.[1]);
  const { cuts } = await world.archive('', [
    () => {
      const { freeBytes } = disk;
      disk.freeBytes = reserve + 50_000;
      world.run(3000);
      for (const key of keys) world.ask(['SET', key, 'x'.repeat(2000)]);
      world.run(3000);
      disk.freeBytes = freeBytes;
    },
  ]);
  expect(world.store.find('.ckpt')).toMatch(/shard-1/);
  expect([...world.store.files.keys()].filter((name) => name.endsWith('.ckpt'))).toHaveLength(2);
  expect(await contentsAt(world, cuts.slice(1), keys)).toEqual([world.contents(keys)]);
});

test('a corrupt or missing archive file is rejected before any write, and the error names the last intact cut', async () => {
  const world = new BackupWorld(2, 9, undefined, ONE_NODE);
  const write = (): unknown => world.fill('key:', 10);
  const { cuts } = await world.archive('', [write, write, write]);
  const { files } = world.store;
  const restore = `restore backups --into old: --backup ${cuts[3]?.id}`;
  for (const [name, bytes] of [...files].filter(([each]) => each.includes('/000002'))) {
    files.set(name, bytes.with(9, (bytes[9] ?? 0) ^ 1));
    expect((await world.quorate(restore)).err).toMatch(
      new RegExp(`${name} is corrupt.*\n.*--backup ${cuts[1]?.id} `),
    );
    files.delete(name);
    expect((await world.quorate(restore)).err).toMatch(
      new RegExp(`is missing.*\n.*--backup ${cuts[1]?.id} `),
    );
    const listing = JSON.parse((await world.quorate('backup list backups --json')).out) as TargetListing;
    expect(listing).toMatchObject({
      backups: [{ state: 'corrupt', cuts: 1 }],
      windows: [{ toMs: cuts[1]?.cutMs }],
    });
    files.set(name, bytes);
  }
  expect(world.number('DBSIZE')).toBe(10);
  expect(await world.json(restore)).toMatchObject({ keys: 10 });
});

test('H8 with --keep and a key, every listed cut can be restored, and new backups leave no gap', async () => {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-keys-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  writeFileSync(path.join(directory, 'key'), 'k'.repeat(32));
  const keyFile = ` --key-file ${path.join(directory, 'key')}`;
  const world = new BackupWorld(1, 10, undefined, ONE_NODE);
  const write = (): unknown => world.ask(['INCR', 'secret-counter']);
  const { cuts } = await world.archive(
    ` --every 11s --keep 1${keyFile}`,
    Array.from({ length: 28 }, () => write),
  );
  const { backups, windows, gaps } = await listOf(world);
  expect([backups.length <= 2, windows.length, gaps]).toEqual([true, 1, []]);
  expect(Buffer.concat([...world.store.files.values()]).toString()).not.toContain('secret-counter');
  const listed = cuts.filter(({ cutMs }) => cutMs >= (windows[0]?.fromMs ?? 0));
  expect(listed.length).toBeLessThan(cuts.length);
  for (const { id } of listed)
    expect(await world.json(`backup verify backups --backup ${id}${keyFile}`)).toMatchObject({
      good: true,
      keysRead: true,
    });
  expect((await world.quorate(`restore backups --into old: --at ${cuts[0]?.cutMs}${keyFile}`)).err).toContain(
    'before the first cut',
  );
});

test('H12 two writers to one target do not interfere, and an archive whose backup was removed starts a new one', async () => {
  const world = new BackupWorld(1, 11, undefined, ONE_NODE);
  const keys = world.fill('key:', 10);
  const other = world.quorate('backup create backups');
  const same = world.quorate('backup create backups');
  expect([(await other).code, (await same).code, await statesOf(world)]).toEqual([
    0,
    0,
    ['complete', 'complete'],
  ]);
  world.store.files.clear();
  const { cuts, err } = await world.archive('', [
    () => world.store.files.delete(world.store.find('manifest.json')),
    () => world.fill('key:', 10, 20),
  ]);
  expect(err).toContain('was removed, so a new backup is being started');
  expect(await contentsAt(world, cuts.slice(-1), keys)).toEqual([world.contents(keys)]);
});

test("H12 another command's --keep spares an archive that is taking cuts, and removes it once it has stopped", async () => {
  const world = new BackupWorld(1, 14, undefined, ONE_NODE);
  const { cuts } = await world.archive('', [() => undefined]);
  expect((await world.archive(' --keep 1', [])).cuts).toMatchObject([{ removed: [] }]);
  world.run(11_000);
  expect((await world.archive(' --keep 1', [])).cuts).toMatchObject([
    { removed: [cuts[0]?.id, expect.any(String)] },
  ]);
  expect([await statesOf(world), world.store.find('.cut')]).toEqual([['complete'], '']);
});

test('H12 --keep on plain backups removes no archive, and --keep on an archive removes no plain backup', async () => {
  const world = new BackupWorld(1, 15, undefined, ONE_NODE);
  const { cuts } = await world.archive('', [() => undefined]);
  world.run(11_000);
  expect(await world.json('backup create backups --keep 1')).toMatchObject({ removed: [] });
  expect((await world.archive(' --keep 2', [])).cuts).toMatchObject([{ removed: [] }]);
  expect((await world.archive(' --keep 1', [])).cuts).toMatchObject([{ removed: [cuts[0]?.id] }]);
});

test('H10 after a second restore of the same archive, versions are above those of the first restored cluster', async () => {
  const old = new BackupWorld(1, 16, undefined, ONE_NODE);
  old.fill('key:', 5);
  const { cuts } = await old.archive('', [() => undefined]);
  const restored = async (seed: number): Promise<number> => {
    const copy = new BackupWorld(1, seed, old.store, ONE_NODE);
    copy.run(seed * 2000);
    if (seed === 18) {
      // The newest backup now belongs to another cluster, which didn't exist at that time.
      const { err } = await copy.quorate(`restore backups --at ${cuts[1]?.cutMs}`);
      expect(err).toMatch(new RegExp(`backups from other clusters.*\n.*--backup ${cuts[1]?.id} `));
    }
    await copy.json(`restore backups --backup ${cuts[1]?.id}`);
    const { id } = await copy.json<{ id: string }>('backup create backups');
    const manifest = Buffer.from(old.store.files.get(`${id}/manifest.json`) ?? []).toString();
    return Number(/"version": (\d+)/.exec(manifest)?.[1]);
  };
  const first = await restored(17);
  // Two seconds have passed, in which the first cluster can have made two million changes.
  expect(await restored(18)).toBeGreaterThan(first + 1.9e6);
  // This cluster's clock is behind the versions in the backups.
  expect(await restored(1)).toBeGreaterThan(first + 1e9);
});

test('two restores of the same backup use different versions, although neither cluster is backed up', async () => {
  const old = new BackupWorld(1, 16, undefined, ONE_NODE);
  old.fill('key:', 5);
  await old.json('backup create backups');
  const versionsAfter = async (waitMs: number): Promise<number[]> => {
    const copy = new BackupWorld(1, 17, old.store, ONE_NODE);
    copy.run(waitMs);
    await copy.json('restore backups');
    const lastVersion = (): number => copy.leaderOf(1).life?.kvs.at(-1)?.lastVersion ?? 0;
    const restored = lastVersion();
    copy.fill('key:', 100);
    return [restored - 5, lastVersion()];
  };
  const [[, highest = 0], [lowest]] = [await versionsAfter(0), await versionsAfter(1000)];
  expect(lowest).toBeGreaterThan(highest);
});

test('after a FLUSHALL, a restore without --at is rejected instead of restoring nothing', async () => {
  const world = new BackupWorld(1, 19, undefined, ONE_NODE);
  await world.archive('', [() => world.fill('key:', 5), () => world.ask(['FLUSHALL'])]);
  const { code, err } = await world.quorate("restore backups --into ''");
  expect([code, err]).toEqual([3, expect.stringMatching(/is empty.*\n.*--at TIME/)]);
});

test('a restore fetches several parts of a log at a time, both to verify and to replay them', async () => {
  const world = new BackupWorld(1, 20, undefined, ONE_NODE);
  await world.archive(
    '',
    Array.from({ length: 20 }, () => () => world.ask(['INCR', 'counter'])),
  );
  const read = world.store.read.bind(world.store);
  const atOnce: number[] = [];
  let open = 0;
  world.store.read = async function* (name, length, offset) {
    if (offset === undefined) return yield* read(name, length);
    atOnce.push(++open);
    yield* read(name, length, offset);
    open--;
  };
  await world.json('restore backups --into old:');
  expect(world.number('INCR', 'old:counter')).toBe(21);
  for (const pass of [atOnce.slice(0, 20), atOnce.slice(20)])
    expect([Math.max(...pass) > 8, Math.max(...pass) <= 16]).toEqual([true, true]);
});

test('H3 an archive that is killed at any step leaves only cuts that can be restored', async () => {
  const world = new BackupWorld(1, 12, undefined, ONE_NODE);
  world.fill('key:', 5);
  for (let steps = 18, cuts = 0; cuts < 2; steps++) {
    world.store.files.clear();
    const sleep = (ms: number): Promise<void> => {
      // A pause counts as a step. Otherwise the command would retry its target forever.
      world.beforeCall('status', '', {});
      world.ask(['INCR', 'counter']);
      return Promise.resolve(world.run(ms));
    };
    world.tty = { sleep };
    await world.kill('backup archive backups --interval 1s', steps);
    world.tty = {};
    const [backup] = (await listOf(world)).backups;
    if (backup === undefined || backup.state === 'unfinished') continue;
    expect(await world.json('backup verify backups')).toMatchObject({ good: true, cutMs: backup.lastCutMs });
    cuts = backup.cuts ?? 0;
  }
});

test('--at requires a time with a time zone', async () => {
  const world = new BackupWorld(1, 13, undefined, ONE_NODE);
  for (const text of [
    '2027-01-15T08:30:00',
    'yesterday',
    '2027-13-45T08:30:00Z',
    '2027-02-30T08:30:00Z',
    '1800000000',
  ])
    expect((await world.quorate(`restore backups --at ${text}`)).err).toContain(
      'Expected a time with a time zone',
    );
  await world.json('backup create backups');
  for (const text of ['2001-03-01T00:30:00,250000000+01:00', '2001-02-28T18:30:00.25-0500'])
    expect((await world.quorate(`backup verify backups --at ${text}`)).err).toContain(
      '2001-02-28T23:30:00.250Z is before',
    );
});
