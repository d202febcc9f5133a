/** `quorate doctor` findings and metrics for old backups and unfinished restores. */
import { expect, test } from 'vitest';

import { BackupWorld } from '../worlds/backup-world.js';

test('finding backup_old: every node has the time of the last backup, and a new backup clears the finding', async () => {
  const world = new BackupWorld(1, 1);
  await world.untilGone();
  await world.json('config set backup.ageMsMax 20s');
  expect((await world.find('backup_old')).what).toContain('has no backup');
  const { id, beganMs } = await world.json<{ id: string; beganMs: number }>('backup create backups');
  await world.untilGone();
  world.restart(world.three[2]);
  for (const { settings } of world.three)
    expect(world.pageAt(settings.http)).toContain(
      `\nquorate_backup_last_success_timestamp_seconds ${beganMs / 1000}\n`,
    );
  const finding = await world.find('backup_old', 5_000);
  expect(finding.what).toContain(`the last backup, ${id} in backups, is 2`);
  await world.follow(finding);
  await world.untilGone('backup_old');
  await world.json('config reset backup.ageMsMax');
  expect(await world.json('status')).toMatchObject({ backup: { ageMsMax: 48 * 3_600_000 } });
});

test('finding restore_unfinished: the cluster stays closed across a restart, and the command resumes the restore', async () => {
  const source = new BackupWorld(2, 2, undefined, { nodes: 1 });
  const keys = source.fill('key:', 100, 100);
  await source.json('backup create backups');
  const world = new BackupWorld(2, 3, source.store);
  let reads = 0;
  world.store.onStep = (operation, name) => {
    if (operation === 'read' && name.includes('shard-2') && ++reads === 2)
      throw new Error('the disk is away');
  };
  expect((await world.quorate('restore backups --prefix key: --rate 2kb')).code).not.toBe(0);
  for (const machine of world.three) world.restart(machine);
  expect(world.ask(['GET', 'key:1'], ['SET', 'a', 'b'], ['INFO', 'persistence']).join()).toMatch(
    /LOADING.*LOADING.*loading:1/,
  );
  const finding = await world.find('restore_unfinished');
  expect(finding.what).toContain('with 1 of its 2 shards done: the cluster rejects all clients');
  await world.follow(finding);
  await world.untilGone('restore_unfinished');
  expect(world.contents(keys)).toBe(source.contents(keys));
});

test('finding archive_behind: an archive that has stopped is reported until it runs again, or is no longer expected', async () => {
  const world = new BackupWorld(1, 4, undefined, { nodes: 1 });
  await world.json('config set archive.lagMsMax 3m');
  for (const mend of [
    () => world.archive('', [() => undefined]),
    () => world.json('config set archive.lagMsMax off'),
  ]) {
    await world.archive('', [() => undefined]);
    world.run(170_000);
    expect((await world.find('archive_behind', 5_000)).what).toContain(
      'the archive in backups has had no new restore point for',
    );
    await mend();
    await world.untilGone('archive_behind');
  }
});
