/** Backups and restores of lists, hashes, sets, sorted sets and streams, small and large. */
import { expect, test } from 'vitest';

import type { ControlMethods } from '../../../src/foundation/ports/index.js';
import { BackupWorld } from '../worlds/backup-world.js';

const RESTORE = 'restore backups';
/** Large enough to be restored in three pieces. */
const LARGE = Array.from({ length: 9000 }, (_, i) => String(i));

const asked = (world: BackupWorld, lines: string): string[] =>
  world.ask(...lines.split(', ').map((line) => line.split(' ')));

/** Whether a call is a later piece of a large collection. */
function isLaterPiece(method: string, request: unknown): boolean {
  return (
    method === 'restoreShard' &&
    ((request as ControlMethods['restoreShard']['request']).staging?.version ?? 0) > 0
  );
}

test('all data types are restored from checkpoints and logs into a cluster with different shards', async () => {
  const source = new BackupWorld(2, 1, undefined, { nodes: 1 });
  source.ask(
    ['RPUSH', 'list', ...LARGE],
    ['HSET', 'hash', ...LARGE],
    ['ZADD', 'zset', ...LARGE],
    ['SADD', 'set', ...LARGE],
  );
  asked(source, 'HSET small a 1, XADD stream 1-1 f v, XADD stream 2-1 f w, XGROUP CREATE stream g 0');
  asked(source, 'XREADGROUP GROUP g c COUNT 1 STREAMS stream >, PEXPIREAT hash 4102444800000');
  const contentsOf = (world: BackupWorld): string[] =>
    asked(
      world,
      'DBSIZE, LRANGE list 0 -1, HLEN hash, HGET hash 8998, PEXPIRETIME hash, ZRANGE zset 0 -1 WITHSCORES, SCARD set, ' +
        'SISMEMBER set 4321, HGETALL small, PEXPIRETIME small, XINFO STREAM stream FULL',
    );
  source.beforeCall = (method) => {
    if (method === 'backupCut')
      asked(source, 'LPOP list, HSET small b 2, PEXPIREAT small 4102444800000, XACK stream g 1-1');
  };
  await source.json('backup create backups');
  expect((await source.quorate('backup verify backups')).code).toBe(0);

  const copy = new BackupWorld(3, 2, source.store, { nodes: 1 });
  expect(await copy.json(RESTORE)).toMatchObject({ keys: 6 });
  expect(contentsOf(copy)).toEqual(contentsOf(source));
});

test('a restore that is killed in the middle of a large list exposes no partial list, and the next run adds no duplicates', async () => {
  const world = new BackupWorld(2, 3, undefined, { nodes: 1 });
  world.ask(['RPUSH', 'old:list', ...LARGE]);
  await world.json('backup create backups');
  const restore = `${RESTORE} --prefix old: --into new:`;
  const killed = new Error('killed');
  let pieces = 0;
  world.beforeCall = (method, _address, request) => {
    if (isLaterPiece(method, request) && ++pieces === 2) throw killed;
  };
  await expect(world.quorate(restore)).rejects.toBe(killed);
  expect([world.number('EXISTS', 'new:list'), world.number('DBSIZE')]).toEqual([0, 2]);

  expect(await world.json(restore)).toMatchObject({ keys: 1 });
  expect(asked(world, 'LRANGE new:list 0 -1')).toEqual(asked(world, 'LRANGE old:list 0 -1'));
  expect(world.number('DBSIZE')).toBe(2);
  asked(world, 'LPOP new:list');
  expect(await world.json(restore)).toMatchObject({ keys: 0, existingKeys: 1 });
  expect([world.number('LLEN', 'new:list'), world.number('DBSIZE')]).toEqual([LARGE.length - 1, 2]);
});

test('each element is restored once, even if a piece arrives twice or a leader dies', async () => {
  const world = new BackupWorld(1, 4);
  world.ask(['RPUSH', 'old:list', ...LARGE]);
  await world.json('backup create backups');
  const { client } = world.network.control(world.loop.owner());
  let pieces = 0;
  world.beforeCall = (method, address, request) => {
    if (!isLaterPiece(method, request)) return;
    const piece = request as ControlMethods['restoreShard']['request'];
    if (++pieces === 1) {
      client.call(address, 'restoreShard', piece, 1000, () => undefined);
      world.run(200);
    }
    if (pieces !== 3) return;
    const leader = world.leaderOf(piece.shard);
    world.cluster.crash(leader, 'power');
    world.cluster.start(leader);
  };
  await world.json(`${RESTORE} --prefix old: --into new:`);
  world.until('ready', 30_000, () => (world.cluster.ready ? null : 'not yet'));
  expect(pieces).toBeGreaterThan(3);
  expect(asked(world, 'LRANGE new:list 0 -1')).toEqual(asked(world, 'LRANGE old:list 0 -1'));
  expect(world.number('DBSIZE')).toBe(2);
});
