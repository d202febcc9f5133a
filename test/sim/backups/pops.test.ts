/** A backup contains the popped elements that its cluster may still redeliver (docs/design/copies.md#what-copies-keep). */
import { expect, test } from 'vitest';

import { REDELIVER_AFTER_MS } from '../../../src/replication/shard-replica/background/redelivery.js';
import { askRedis } from '../clients/resp-call.js';
import { popWithoutReading, UNREAD } from '../clients/unread-pops.js';
import { merging } from '../slot-migrations/requests.js';
import { BackupWorld } from '../worlds/backup-world.js';
import { makeSuspect } from '../worlds/offline-edits.js';

/** The shard that has the key `q`, and the other shard. */
const [SOURCE, TARGET] = [2, 1];

function withUnacknowledgedPops(): { world: BackupWorld; client: { destroy(): void } } {
  const world = new BackupWorld(2, 1);
  world.set('rule:q*', 'redeliver=true');
  world.run(2000);
  world.ask(['RPUSH', 'q', UNREAD, 'b', 'c', 'd'], ['ZADD', 'q:sorted', '1', 'x', '2', 'y']);
  const pops = [
    ['LPOP', 'q'],
    ['LPOP', 'q'],
    ['RPOP', 'q'],
    ['ZPOPMIN', 'q:sorted', '2'],
  ];
  const client = popWithoutReading(world, pops);
  expect([world.number('LLEN', 'q'), world.number('EXISTS', 'q:sorted')]).toEqual([1, 0]);
  return { world, client };
}

async function expectAllElements({ store }: BackupWorld, flags = ''): Promise<void> {
  const copy = new BackupWorld(1, 2, store, { nodes: 1 });
  await copy.json(`restore backups${flags}`);
  const ask = (...command: string[]): string => askRedis(copy, copy.leaderOf(1), command);
  expect(ask('LRANGE', 'q', '0', '-1').replace(UNREAD, 'a')).toBe('[a b c d]');
  expect(ask('ZRANGE', 'q:sorted', '0', '-1', 'WITHSCORES')).toBe('[x 1 y 2]');
}

test('a backup and an archive cut restore the elements of unacknowledged pops, in order', async () => {
  const { world } = withUnacknowledgedPops();
  const { id } = await world.json<{ id: string }>('backup create backups');
  const { cuts } = await world.archive('', [() => undefined]);
  await expectAllElements(world, ` --backup ${id}`);
  await expectAllElements(world, ` --backup ${cuts[1]?.id}`);
});

test.each(['merged', 'split'])(
  'a cut waits until the unacknowledged pops of a %s shard have reached their keys',
  async (kind) => {
    const { world, client } = withUnacknowledgedPops();
    if (kind === 'merged') world.finish(world.beginSlotMigration(merging(TARGET, SOURCE)));
    else world.split(SOURCE, 8193);
    expect((await world.quorate('backup create backups --timeout 2s')).err).toContain(
      `shard ${SOURCE} is still delivering popped elements`,
    );
    client.destroy();
    await world.json(`backup create backups --timeout ${2 * REDELIVER_AFTER_MS}ms`);
    await expectAllElements(world);
  },
);

test("a merged shard that has lost its majority doesn't block backups", async () => {
  const world = new BackupWorld(2, 1);
  world.ask(['RPUSH', 'q', 'a', 'b', 'c', 'd'], ['ZADD', 'q:sorted', '1', 'x', '2', 'y']);
  world.merge(TARGET, SOURCE);
  const lost = world.cluster.machines.slice(0, 2);
  for (const machine of lost) makeSuspect(world, machine, SOURCE);
  for (const machine of lost) world.cluster.start(machine);
  world.run(10_000);
  expect(world.cluster.leaders(SOURCE)).toEqual([]);
  await world.json('backup create backups');
  await expectAllElements(world);
});

test('a cut waits for a merged shard with unacknowledged pops whose leader has just failed', async () => {
  const { world, client } = withUnacknowledgedPops();
  world.merge(TARGET, SOURCE);
  world.cluster.crash(world.leaderOf(SOURCE), 'power');
  client.destroy();
  await world.json(`backup create backups --timeout ${2 * REDELIVER_AFTER_MS}ms`);
  await expectAllElements(world);
});
