/** After large deletions, a node frees its disk without further writes (docs/design/storage.md#checkpoints). */
import { expect, test } from 'vitest';
import type { Machine } from '../world/cluster.js';
import { ReshardingWorld } from '../worlds/resharding-world.js';

const MIB = 1024 * 1024;
const KEYS = Array.from({ length: 72 }, (_, i) => `k${i}`);

function diskBytesOf({ disk }: Machine): number {
  const generations = disk.names('/data/log').filter((name) => name.startsWith('entries-'));
  return [
    ...disk.filesBelow('/data/checkpoints').map((path) => disk.fileBytes(path)),
    ...generations.flatMap((name) => disk.storeRecords(`/data/log/${name}`).map(({ value }) => value)),
  ].reduce((sum, bytes) => sum + (bytes?.length ?? 0), 0);
}

/** Each shard alone is too small to be worth rewriting. */
function filledWorld(nodes: number): ReshardingWorld {
  const world = new ReshardingWorld(2, 1, undefined, { nodes });
  for (const key of KEYS) world.ask(['SETRANGE', key, String(MIB / 2), 'v']);
  for (const shard of [1, 2])
    world.cluster.call(
      world.leaderOf(shard),
      'checkpoint',
      { group: shard, timeoutMs: 5000 },
      () => undefined,
    );
  world.run(5000);
  return world;
}

const checkpointsOf = (world: ReshardingWorld): string[][] =>
  world.cluster.machines.map(({ disk }) =>
    disk.filesBelow('/data/checkpoints').filter((path) => !path.includes('/g0/')),
  );

test('the checkpoints and the log of quiesced shards shrink after FLUSHALL, and are then left alone', () => {
  const world = filledWorld(3);
  const { machines } = world.cluster;
  world.ask(['SET', 'logged', 'v'.repeat(MIB / 2)]);
  world.run(11_000);
  // This one stays in the newest generation, which isn't full.
  world.ask(['SET', 'logged', 'v'.repeat(24 * 1024)]);
  world.run(15_000);
  expect(Math.min(...machines.map(diskBytesOf))).toBeGreaterThan(36 * MIB);
  world.ask(['FLUSHALL']);
  world.run(30_000);
  expect(Math.max(...machines.map(diskBytesOf))).toBeLessThan(20 * 1024);
  const files = checkpointsOf(world);
  expect(files.map(({ length }) => length)).toEqual([4, 4, 4]);
  world.run(20_000);
  expect(checkpointsOf(world)).toEqual(files);
});

test('smaller deletions cause no checkpoint, and a restart doesn’t forget a large one', () => {
  const world = filledWorld(1);
  const machine = world.cluster.machines[0] as Machine;
  const files = checkpointsOf(world);
  for (const key of KEYS.slice(0, 24)) world.ask(['DEL', key]);
  world.run(20_000);
  expect(checkpointsOf(world)).toEqual(files);
  world.ask(['FLUSHALL']);
  world.restart(machine);
  world.run(30_000);
  expect(diskBytesOf(machine)).toBeLessThan(MIB / 2);
});
